//! A small sorted set of short keys in one allocation. Each key is stored as the length of the prefix that it
//! shares with the one before, the length of the rest, and the rest.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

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

fn lengths(shared: usize, rest: usize) -> [u8; 2] {
    [shared, rest].map(|it| u8::try_from(it).expect("keys are short"))
}

impl FrontCoded {
    /// The set of these keys, which are in order.
    pub(super) fn of(keys: &[ShortKey]) -> FrontCoded {
        let mut bytes = vec![u8::try_from(keys.len()).expect("they were in one set")];
        let mut before: &[u8] = &[];
        for key in keys.iter().map(ShortKey::as_ref) {
            let common = shared(before, key);
            bytes.extend(lengths(common, key.len() - common));
            bytes.extend(&key[common..]);
            before = key;
        }
        FrontCoded((!keys.is_empty()).then(|| bytes.into()))
    }

    fn bytes(&self) -> &[u8] {
        self.0.as_deref().unwrap_or(&[0])
    }

    pub(super) fn len(&self) -> usize {
        self.bytes()[0].into()
    }

    /// The shared length and the rest of the key at an offset.
    fn at(&self, offset: usize) -> Option<(usize, &[u8])> {
        let ([common, length], rest) = self.bytes()[offset..].split_first_chunk()?;
        Some(((*common).into(), &rest[..usize::from(*length)]))
    }

    /// The keys in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = ShortKey> {
        let (mut key, mut offset) = (ShortKey::default(), 1);
        std::iter::from_fn(move || {
            let (common, rest) = self.at(offset)?;
            offset += 2 + rest.len();
            key.bytes[common..][..rest.len()].copy_from_slice(rest);
            key.length = lengths(0, common + rest.len())[1];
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
            offset += 2 + rest.len();
        }
        (offset, matched, false)
    }

    fn spliced(&self, count: u8, old: Range<usize>, new: [&[u8]; 3]) -> FrontCoded {
        let bytes = self.bytes();
        let [first, second, third] = new;
        let (before, after) = (&bytes[1..old.start], &bytes[old.end..]);
        let parts = [&[count], before, first, second, third, after];
        FrontCoded((count > 0).then(|| parts.concat().into()))
    }

    /// Adds a key that is new. False: there is no room for it.
    pub(super) fn add(&mut self, key: &[u8]) -> bool {
        let count = self.bytes()[0].checked_add(1);
        let Some(count) = count.filter(|_| key.len() <= LONGEST) else {
            return false;
        };
        let (offset, matched, _) = self.seek(key);
        let (own, front) = (&key[matched..], lengths(matched, key.len() - matched));
        *self = match self.at(offset).filter(|it| it.0 == matched) {
            None => self.spliced(count, offset..offset, [&front, own, &[]]),
            Some((_, rest)) => {
                let more = shared(rest, own);
                let next = lengths(matched + more, rest.len() - more);
                self.spliced(count, offset..offset + 2 + more, [&front, own, &next])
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
        let (count, end) = (self.bytes()[0] - 1, offset + 2 + rest.len());
        *self = match self.at(end).filter(|next| next.0 > common) {
            None => self.spliced(count, offset..end, [&[]; 3]),
            Some((longer, next)) => {
                let moved = &rest[..longer - common];
                let front = lengths(common, moved.len() + next.len());
                self.spliced(count, offset..end + 2, [&front, moved, &[]])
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
            let length = random.next() % 6;
            let key: Vec<u8> = (0..length).map(|_| (random.next() % 2) as u8).collect();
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
