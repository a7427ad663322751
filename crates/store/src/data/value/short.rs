//! Byte strings that are mostly short: keys, strings and elements.

use std::cmp::Ordering;
use std::fmt;
use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use electrode_vr::Payload;
use triomphe::{Arc, HeaderSlice};
use twox_hash::XxHash3_64;

use super::hash_of;
use crate::data::allocated::{Allocated, rounded};
use crate::data::defrag::{Pass, Relocate};
use crate::data::footprint::allocation;

/// The longest string that is stored in place.
const MOST: usize = 22;

/// From this length on a string is stored behind its checksum.
const LONG: usize = 256;

/// An op of so many bytes may become a string's memory, if the rest of it is at most this part of the string.
const SHARED_OP: usize = 8 << 10;
const OF_STRING: usize = 64;

/// A byte string that is stored in place if it is short, and shared by its clones otherwise.
#[derive(Clone)]
pub(crate) struct ShortBytes(Form);

#[derive(Clone)]
enum Form {
    Here {
        length: u8,
        bytes: [u8; MOST],
    },
    Elsewhere(Arc<[u8]>),
    Long(Arc<HeaderSlice<Header, [u8]>>),
    /// A chunk of a long string, behind its checksum alone. No search needs its hash.
    Chunk(Arc<HeaderSlice<u64, [u8]>>),
    InOp(Arc<InOp>),
}

/// The bytes in front of a string in its allocation, with the reference count.
pub(crate) const LONG_OVERHEAD: usize = size_of::<usize>() + size_of::<Header>();
pub(crate) const CHUNK_OVERHEAD: usize = size_of::<usize>() + size_of::<u64>();

struct Header {
    checksum: u64,
    /// Its [`hash_of`], or 0 until a search has needed that.
    hash: AtomicU64,
}

impl Header {
    fn new(checksum: u64) -> Header {
        Header {
            checksum,
            hash: AtomicU64::new(0),
        }
    }
}

/// A string in the op that has set it.
struct InOp {
    checksum: u64,
    op: Payload,
    place: Range<usize>,
}

impl InOp {
    #[cold]
    fn bytes(&self) -> &[u8] {
        &self.op[self.place.clone()]
    }
}

/// The op that is being executed, if it is long. It is no part of the state: any two are equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedOp(Option<Payload>);

impl PartialEq for SharedOp {
    fn eq(&self, _: &SharedOp) -> bool {
        true
    }
}

impl SharedOp {
    #[inline]
    pub(crate) fn of(op: &Payload) -> SharedOp {
        SharedOp((op.len() >= SHARED_OP).then(|| op.clone()))
    }

    /// These bytes without a copy, if they are nearly all of the op. A smaller part would keep the rest in memory,
    /// and so would a larger size class than the memory limit counts.
    #[inline]
    pub(crate) fn share(&self, bytes: &[u8]) -> Option<ShortBytes> {
        let op = self.0.as_ref()?;
        if op.len() > bytes.len() + bytes.len() / OF_STRING
            || allocation(op.len() as u64) > allocation(bytes.len() as u64)
        {
            return None;
        }
        let start = bytes.as_ptr().addr().checked_sub(op.as_ptr().addr())?;
        let place = Some(start..start + bytes.len()).filter(|it| it.end <= op.len())?;
        Some(ShortBytes(Form::InOp(Arc::new(InOp {
            checksum: XxHash3_64::oneshot(bytes),
            op: op.clone(),
            place,
        }))))
    }
}

impl ShortBytes {
    /// A chunk of a long string.
    pub(crate) fn chunk(bytes: &[u8]) -> ShortBytes {
        let checksum = XxHash3_64::oneshot(bytes);
        ShortBytes(Form::Chunk(Arc::from_header_and_slice(checksum, bytes)))
    }

    /// A string of this length that `fill` writes over zeros. A long one is written in its own allocation, so it never
    /// exists twice.
    pub(crate) fn filled_by(length: usize, fill: impl FnOnce(&mut [u8])) -> ShortBytes {
        if length < LONG {
            let short = &mut [0; LONG][..length];
            fill(short);
            return ShortBytes::from(&*short);
        }
        let mut long = Arc::from_header_and_iter(Header::new(0), std::iter::repeat_n(0, length));
        let own = Arc::get_mut(&mut long).expect("it is new");
        fill(&mut own.slice);
        own.header.checksum = XxHash3_64::oneshot(&own.slice);
        ShortBytes(Form::Long(long))
    }

    /// Takes other bytes. It keeps its allocation if they are as long, and no clone shares it.
    #[inline]
    pub(crate) fn assign(&mut self, bytes: &[u8]) {
        match &mut self.0 {
            Form::Elsewhere(own) if own.len() == bytes.len() => {
                if let Some(own) = Arc::get_mut(own) {
                    return own.copy_from_slice(bytes);
                }
            }
            Form::Long(own) if own.slice.len() == bytes.len() => {
                if let Some(own) = Arc::get_mut(own) {
                    own.slice.copy_from_slice(bytes);
                    own.header = Header::new(XxHash3_64::oneshot(bytes));
                    return;
                }
            }
            _ => {}
        }
        // A change of a reference count waits for all earlier writes, so the old string goes before the copy.
        *self = ShortBytes::default();
        *self = bytes.into();
    }

    /// Its [`hash_of`]. A long string is hashed only once.
    pub(crate) fn cached_hash(&self) -> u64 {
        let Form::Long(long) = &self.0 else {
            return hash_of(self);
        };
        if long.header.hash.load(Relaxed) == 0 {
            long.header.hash.store(hash_of(self), Relaxed);
        }
        long.header.hash.load(Relaxed)
    }

    /// Its XXH3, in time that doesn't grow with it.
    #[inline]
    pub(crate) fn checksum(&self) -> u64 {
        match &self.0 {
            Form::Long(long) => long.header.checksum,
            Form::Chunk(chunk) => chunk.header,
            Form::InOp(long) => long.checksum,
            _ => XxHash3_64::oneshot(self),
        }
    }
}

impl Allocated for ShortBytes {
    #[inline]
    fn allocated(&self) -> usize {
        rounded(match &self.0 {
            Form::Here { .. } => return 0,
            Form::Elsewhere(bytes) => size_of::<usize>() + bytes.len(),
            Form::Long(long) => LONG_OVERHEAD + long.slice.len(),
            Form::Chunk(chunk) => CHUNK_OVERHEAD + chunk.slice.len(),
            // The op has the size class of a copy, and defragmentation may replace it by one.
            Form::InOp(long) => LONG_OVERHEAD + long.place.len(),
        })
    }
}

impl Relocate for ShortBytes {
    fn relocate(&mut self, pass: &mut Pass) {
        let size = match &self.0 {
            Form::Here { .. } => return,
            Form::Elsewhere(bytes) => (size_of::<usize>() + bytes.len(), Arc::count(bytes)),
            Form::Long(long) => (LONG_OVERHEAD + long.slice.len(), Arc::count(long)),
            Form::Chunk(chunk) => (CHUNK_OVERHEAD + chunk.slice.len(), Arc::count(chunk)),
            Form::InOp(long) => (2 * size_of::<usize>() + long.op.len(), Arc::count(long)),
        };
        pass.offer_string(self, size, |old| {
            ShortBytes(match &old.0 {
                Form::Elsewhere(bytes) => Form::Elsewhere(bytes[..].into()),
                Form::Chunk(chunk) => Form::Chunk(Arc::from_header_and_slice(chunk.header, old)),
                _ => Form::Long(Arc::from_header_and_slice(Header::new(old.checksum()), old)),
            })
        });
    }
}

impl Default for ShortBytes {
    #[inline]
    fn default() -> ShortBytes {
        ShortBytes(Form::Here {
            length: 0,
            bytes: [0; MOST],
        })
    }
}

impl From<Vec<u8>> for ShortBytes {
    fn from(from: Vec<u8>) -> ShortBytes {
        ShortBytes::from(&from[..])
    }
}

impl Deref for ShortBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Form::Here { length, bytes } => &bytes[..usize::from(*length)],
            Form::Elsewhere(bytes) => bytes,
            Form::Long(long) => &long.slice,
            Form::Chunk(chunk) => &chunk.slice,
            Form::InOp(long) => long.bytes(),
        }
    }
}

impl AsRef<[u8]> for ShortBytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<&[u8]> for ShortBytes {
    fn from(from: &[u8]) -> ShortBytes {
        let mut bytes = [0; MOST];
        ShortBytes(match bytes.get_mut(..from.len()) {
            Some(start) => {
                start.copy_from_slice(from);
                let length = u8::try_from(from.len()).expect("at most MOST");
                Form::Here { length, bytes }
            }
            None if from.len() >= LONG => {
                // The copy's writes reach memory while the checksum is computed.
                let mut long = Arc::from_header_and_slice(Header::new(0), from);
                let own = Arc::get_mut(&mut long).expect("it is new");
                own.header.checksum = XxHash3_64::oneshot(from);
                Form::Long(long)
            }
            None => Form::Elsewhere(from.into()),
        })
    }
}

impl fmt::Debug for ShortBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl PartialEq for ShortBytes {
    fn eq(&self, other: &ShortBytes) -> bool {
        **self == **other
    }
}

impl Eq for ShortBytes {}

impl PartialOrd for ShortBytes {
    fn partial_cmp(&self, other: &ShortBytes) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ShortBytes {
    fn cmp(&self, other: &ShortBytes) -> Ordering {
        (**self).cmp(&**other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_shares_only_an_op_of_which_it_is_nearly_all() {
        let op: Payload = (0..2 * SHARED_OP + 150).map(|at| at as u8).collect();
        let (shared, most) = (SharedOp::of(&op), &op[100..]);
        let mut string = shared.share(most).unwrap();
        assert_eq!(
            (string.as_ptr(), string.len(), string.checksum()),
            (most.as_ptr(), most.len(), XxHash3_64::oneshot(most))
        );
        string.assign(&op[..most.len()]);
        assert!(*string == op[..most.len()] && op[100] == 100);
        let (elsewhere, short) = (most.to_vec(), Payload::from(&op[..SHARED_OP - 1]));
        assert!(shared.share(&op[1000..]).is_none() && shared.share(&elsewhere).is_none());
        assert!(shared.share(&op[200..]).is_none(), "a smaller size class");
        assert!(SharedOp::of(&short).share(&short).is_none());
    }

    #[test]
    fn strings_of_every_length_are_what_they_were_made_of_and_in_order() {
        assert_eq!(size_of::<ShortBytes>(), 24);
        let ending = |length, (byte, last)| [vec![byte; length], vec![last]].concat();
        let ends = [(0, 0), (0, 1), (7, 0), (7, 7), (7, 255)];
        let lengths = (0..30).chain(LONG - 2..=LONG);
        let strings = lengths.flat_map(|length| ends.map(|end| ending(length, end)));
        let strings: Vec<Vec<u8>> = strings.chain([vec![]]).collect();
        for one in &strings {
            let short = ShortBytes::from(&one[..]);
            assert_eq!((&*short, &*short.clone()), (&one[..], &one[..]));
            assert_eq!(short.checksum(), XxHash3_64::oneshot(one));
            for other in &strings {
                for mut assigned in [short.clone(), ShortBytes::from(&one[..])] {
                    assert_eq!(assigned.cached_hash(), hash_of(one));
                    assigned.assign(other);
                    assert_eq!(assigned.cached_hash(), hash_of(other));
                    assert_eq!(
                        (&*assigned, assigned.checksum(), &*short),
                        (&other[..], XxHash3_64::oneshot(other), &one[..])
                    );
                }
                assert_eq!(short.cmp(&ShortBytes::from(&other[..])), one.cmp(other));
            }
        }
    }
}
