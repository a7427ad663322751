//! What lets a search skip the keys, which are mostly elsewhere in memory. An inner node stores the common
//! prefix of its separators and the next eight bytes of each. A leaf stores a byte of each key's hash.

use std::cmp::Ordering;
use std::fmt::Debug;
use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::{MOST, prefetch};

/// The place of a key in a sorted tree: by its number, and then by its bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SortKey<'a> {
    pub(crate) number: u64,
    pub(crate) bytes: &'a [u8],
}

impl<'a> SortKey<'a> {
    #[inline]
    pub(crate) fn new(number: u64, bytes: &'a [u8]) -> SortKey<'a> {
        SortKey { number, bytes }
    }

    /// That of a key which has only bytes.
    #[inline]
    pub(crate) fn of(bytes: &'a [u8]) -> SortKey<'a> {
        SortKey { number: 0, bytes }
    }

    /// A byte of its hash. It is no part of the state.
    #[inline]
    pub(super) fn tag(self) -> u8 {
        FixedState::with_seed(self.number)
            .hash_one(self.bytes)
            .to_be_bytes()[0]
    }
}

/// What a tree is sorted by.
pub(crate) trait Key: Clone + Debug {
    fn sort_key(&self) -> SortKey<'_>;
}

/// For items that have an order of their own.
impl Key for () {
    fn sort_key(&self) -> SortKey<'_> {
        SortKey::default()
    }
}

impl Key for u64 {
    fn sort_key(&self) -> SortKey<'_> {
        SortKey::new(*self, &[])
    }
}

/// The tags of a leaf's items, in their order.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tags(pub(super) [u8; MOST]);

impl Tags {
    /// A bit for each of the first `count` tags that is this one.
    #[inline]
    pub(super) fn matching(&self, tag: u8, count: usize) -> u64 {
        const LOW: u64 = u64::from_le_bytes([0x7f; 8]);
        /// Gathers the lowest bit of each byte in the highest byte.
        const GATHER: u64 = 0x0102_0408_1020_4080;
        let mut bits = 0;
        for (at, word) in self.0.as_chunks().0.iter().enumerate() {
            let differences = u64::from_le_bytes(*word) ^ u64::from_le_bytes([tag; 8]);
            let zeros = !(((differences & LOW) + LOW) | differences | LOW);
            bits |= ((zeros >> 7).wrapping_mul(GATHER) >> 56) << (8 * at);
        }
        bits & ((1 << count) - 1)
    }
}

/// The longest prefix that is stored in the node.
const IN_PLACE: usize = 48;

/// The separators of an inner node, abbreviated. The first child has none.
#[derive(Clone, Debug)]
pub(super) struct Heads {
    /// The number that all separators have. Without one, the heads are their numbers.
    number: Option<u64>,
    /// The bytes that all of them start with: in `short` if they fit.
    length: usize,
    short: [u8; IN_PLACE],
    long: Box<[u8]>,
    /// By the child's position; the highest number behind the last child.
    heads: [u64; MOST],
}

impl Heads {
    /// From the number of children, and the separator of each.
    pub(super) fn new<'a>(count: usize, separator: impl Fn(usize) -> SortKey<'a>) -> Heads {
        let mut heads = Heads {
            number: None,
            length: 0,
            short: [0; IN_PLACE],
            long: Box::default(),
            heads: [u64::MAX; MOST],
        };
        if count < 2 {
            return heads;
        }
        let (low, high) = (separator(1), separator(count - 1));
        if low.number == high.number {
            let pairs = low.bytes.iter().zip(high.bytes);
            heads.length = pairs.take_while(|(low, high)| low == high).count();
            heads.number = Some(low.number);
            let prefix = &low.bytes[..heads.length];
            match heads.short.get_mut(..prefix.len()) {
                Some(short) => short.copy_from_slice(prefix),
                None => heads.long = prefix.into(),
            }
        }
        for at in 1..count {
            heads.heads[at] = heads.head_of(separator(at));
        }
        heads
    }

    /// Where a key is beside all keys with the prefix.
    #[inline]
    fn order_to_prefix(&self, key: SortKey<'_>) -> Ordering {
        let Some(number) = self.number else {
            return Ordering::Equal;
        };
        let prefix = self.short.get(..self.length).unwrap_or(&self.long);
        let start = key.bytes.get(..self.length).unwrap_or(key.bytes);
        key.number.cmp(&number).then_with(|| start.cmp(prefix))
    }

    /// Of a key with the prefix. A higher head means a higher key.
    #[inline]
    fn head_of(&self, key: SortKey<'_>) -> u64 {
        if self.number.is_none() {
            return key.number;
        }
        let rest = key.bytes.get(self.length..).unwrap_or_default();
        match (rest.first_chunk(), key.bytes.last_chunk()) {
            (Some(word), _) => u64::from_be_bytes(*word),
            _ if rest.is_empty() => 0,
            (None, Some(word)) => u64::from_be_bytes(*word) << (8 * (8 - rest.len())),
            (None, None) => {
                let mut word = [0; 8];
                word[..rest.len()].copy_from_slice(rest);
                u64::from_be_bytes(word)
            }
        }
    }

    /// A child has another separator. False: that lacks the prefix, so the heads have to be made again.
    pub(super) fn set(&mut self, at: usize, separator: SortKey<'_>) -> bool {
        let fits = self.order_to_prefix(separator).is_eq();
        if fits {
            self.heads[at] = self.head_of(separator);
        }
        fits || at == 0
    }

    /// The first and the last of so many children below which a key may be. Only the separators themselves can
    /// tell those apart.
    #[inline]
    pub(super) fn candidates(&self, key: SortKey<'_>, count: usize) -> (usize, usize) {
        let head = match self.order_to_prefix(key) {
            Ordering::Less => return (0, 0),
            Ordering::Greater => return (count - 1, count - 1),
            Ordering::Equal => self.head_of(key),
        };
        let (mut last, mut step) = (0, MOST / 2);
        while step > 0 {
            last =
                std::hint::select_unpredictable(self.heads[last + step] <= head, last + step, last);
            step /= 2;
        }
        let last = last.min(count - 1);
        match last > 0 && self.heads[last] == head {
            true => (
                self.heads[1..last].partition_point(|known| *known < head),
                last,
            ),
            false => (last, last),
        }
    }

    /// Starts to load them into the processor's cache.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch(&self.number);
        prefetch(&self.short[IN_PLACE / 2]);
        for at in [1, 8, 16, 24, MOST - 1] {
            prefetch(&self.heads[at]);
        }
    }
}
