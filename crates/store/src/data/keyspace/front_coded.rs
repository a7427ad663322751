//! A small sorted set of short keys in one allocation. Each key is stored as the length of the prefix that it
//! shares with the one before, the length of the rest, and the rest. Both lengths share a byte if the rest is short.

use std::cmp::Ordering;
use std::ops::Range;

use triomphe::{Arc, UniqueArc};

use crate::data::tree::prefetch_all;

/// The longest key.
pub(super) const LONGEST: usize = 22;

/// A key of such a set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShortKey {
    length: u8,
    bytes: [u8; LONGEST],
}

impl AsRef<[u8]> for ShortKey {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// The set: the number of keys in one byte, then the keys. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct FrontCoded(Option<Arc<[u8]>>);

fn shared(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

/// A rest of at least this length has a byte of its own for it.
const LONG_REST: usize = 10;

/// The one or two bytes in front of a key's rest.
struct Lengths([u8; 2], usize);

impl Lengths {
    fn new(shared: usize, rest: usize) -> Lengths {
        let bytes = [shared * (LONG_REST + 1) + rest.min(LONG_REST), rest].map(byte);
        Lengths(bytes, Lengths::size(rest))
    }

    fn size(rest: usize) -> usize {
        1 + usize::from(rest >= LONG_REST)
    }

    fn bytes(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

fn byte(length: usize) -> u8 {
    u8::try_from(length).expect("keys are short")
}

/// The bytes of a key with this rest.
fn size(rest: &[u8]) -> usize {
    Lengths::size(rest.len()) + rest.len()
}

/// These parts in one allocation.
fn joined(parts: &[&[u8]]) -> Arc<[u8]> {
    let length = parts.iter().map(|part| part.len()).sum();
    let mut all: UniqueArc<[u8]> = std::iter::repeat_n(0, length).collect();
    let mut free = &mut all[..];
    for part in parts {
        let start = free.split_off_mut(..part.len());
        start.expect("it was counted").copy_from_slice(part);
    }
    all.shareable()
}

impl FrontCoded {
    /// The set of these keys, which are in order.
    pub(super) fn of(keys: &[ShortKey]) -> FrontCoded {
        let mut bytes = vec![u8::try_from(keys.len()).expect("they were in one set")];
        let mut before: &[u8] = &[];
        for key in keys.iter().map(ShortKey::as_ref) {
            let common = shared(before, key);
            bytes.extend(Lengths::new(common, key.len() - common).bytes());
            bytes.extend(&key[common..]);
            before = key;
        }
        FrontCoded((!keys.is_empty()).then(|| bytes.into()))
    }

    fn bytes(&self) -> &[u8] {
        self.0.as_deref().unwrap_or(&[0])
    }

    /// Starts to load it into the processor's cache.
    pub(super) fn prefetch(&self) {
        prefetch_all(self.0.as_deref().unwrap_or_default());
    }

    pub(super) fn len(&self) -> usize {
        self.bytes()[0].into()
    }

    /// The shared length and the rest of the key at an offset.
    #[inline]
    fn at(&self, offset: usize) -> Option<(usize, &[u8])> {
        let (both, after) = self.bytes()[offset..].split_first()?;
        let both = usize::from(*both);
        let rest = match both % (LONG_REST + 1) {
            LONG_REST => &after[1..][..usize::from(after[0])],
            length => &after[..length],
        };
        Some((both / (LONG_REST + 1), rest))
    }

    /// The keys in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = ShortKey> {
        let (mut key, mut offset) = (ShortKey::default(), 1);
        std::iter::from_fn(move || {
            let (common, rest) = self.at(offset)?;
            offset += size(rest);
            key.bytes[common..][..rest.len()].copy_from_slice(rest);
            key.length = byte(common + rest.len());
            Some(key)
        })
    }

    /// The offset of the first key that isn't lower, what the one before shares with `key`, and whether it is equal.
    fn seek(&self, key: &[u8]) -> (usize, usize, bool) {
        let (mut offset, mut matched) = (1, 0);
        while let Some((common, rest)) = self.at(offset).filter(|it| it.0 >= matched) {
            if common == matched {
                let more = shared(rest, &key[matched..]);
                match rest.get(more).cmp(&key.get(matched + more)) {
                    Ordering::Less => matched += more,
                    order => return (offset, matched, order.is_eq()),
                }
            }
            offset += size(rest);
        }
        (offset, matched, false)
    }

    fn spliced(&self, count: u8, old: Range<usize>, new: [&[u8]; 3]) -> FrontCoded {
        let bytes = self.bytes();
        let [first, second, third] = new;
        let (before, after) = (&bytes[1..old.start], &bytes[old.end..]);
        let parts = [&[count], before, first, second, third, after];
        FrontCoded((count > 0).then(|| joined(&parts)))
    }

    /// Adds a key that is new. False: there is no room for it.
    pub(super) fn add(&mut self, key: &[u8]) -> bool {
        let count = self.bytes()[0].checked_add(1);
        let Some(count) = count.filter(|_| key.len() <= LONGEST) else {
            return false;
        };
        let (offset, matched, _) = self.seek(key);
        let (own, front) = (&key[matched..], Lengths::new(matched, key.len() - matched));
        *self = match self.at(offset).filter(|it| it.0 == matched) {
            None => self.spliced(count, offset..offset, [front.bytes(), own, &[]]),
            Some((_, rest)) => {
                let more = shared(rest, own);
                let next = Lengths::new(matched + more, rest.len() - more);
                let end = offset + Lengths::size(rest.len()) + more;
                self.spliced(count, offset..end, [front.bytes(), own, next.bytes()])
            }
        };
        true
    }

    /// Removes a key. False: it isn't there.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let (offset, _, is_there) = self.seek(key);
        let Some((common, rest)) = self.at(offset).filter(|_| is_there) else {
            return false;
        };
        let (count, end) = (self.bytes()[0] - 1, offset + size(rest));
        *self = match self.at(end).filter(|next| next.0 > common) {
            None => self.spliced(count, offset..end, [&[]; 3]),
            Some((longer, next)) => {
                let moved = &rest[..longer - common];
                let front = Lengths::new(common, moved.len() + next.len());
                let end = end + Lengths::size(next.len());
                self.spliced(count, offset..end, [front.bytes(), moved, &[]])
            }
        };
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use electrode_vr::SplitMix64;

    use super::*;

    #[test]
    fn keys_that_are_prefixes_of_each_other_come_and_go() {
        let (mut set, mut model, mut random) =
            (FrontCoded::default(), BTreeSet::new(), SplitMix64(1));
        for _ in 0..5000 {
            // Runs of one byte give prefixes and rests of every length.
            let mut key = Vec::new();
            for _ in 0..random.next() % 3 {
                let byte = (random.next() % 2) as u8;
                key.resize(key.len() + 1 + random.next() as usize % (LONGEST / 2), byte);
            }
            if model.len() == 200 && !model.contains(&key) {
                continue;
            }
            assert_eq!(set.remove(&key), model.contains(&key));
            if !model.remove(&key) {
                assert!(set.add(&key) && model.insert(key));
            }
            let keys: Vec<ShortKey> = set.iter().collect();
            assert!(keys.iter().map(ShortKey::as_ref).eq(&model));
            assert_eq!(set.bytes(), FrontCoded::of(&keys).bytes());
        }
    }

    #[test]
    fn a_long_key_and_a_full_set_are_refused() {
        let mut set = FrontCoded::default();
        assert!(!set.add(&[0; LONGEST + 1]));
        assert!((0..u8::MAX).all(|byte| set.add(&[byte; LONGEST])));
        assert!(!set.add(b"more") && set.len() == 255);
    }
}
