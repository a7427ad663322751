//! What lets a search skip the keys, which are mostly elsewhere in memory. An inner node stores what its
//! separators have in common, and the next 64 bits of each. A leaf stores a byte of each key's hash.

use std::cmp::Ordering;
use std::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::{MOST, Row, Tags, prefetch, prefetch_bytes};
use crate::data::allocated::{Allocated, rounded};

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

    /// Its hash. That is no part of the state.
    #[inline]
    fn hashed(self) -> u64 {
        FixedState::with_seed(self.number).hash_one(self.bytes)
    }

    /// The hash from which rows of a format get their tags and hints.
    #[inline(always)]
    pub(super) fn hash_for<T: Row>(self) -> u64 {
        match T::TAGS {
            Tags::Hashed => self.hashed(),
            Tags::None | Tags::Ordered => self.number,
        }
    }

    /// Its tag among [`Tags::Hashed`].
    #[inline]
    pub(crate) fn tag(self) -> u8 {
        tag_of(self.hashed())
    }
}

/// The byte of a key's hash that its leaf stores.
#[inline]
pub(super) fn tag_of(hash: u64) -> u8 {
    hash.to_be_bytes()[0]
}

/// The longest prefix that is stored in the node.
const IN_PLACE: usize = 56;

/// Numbers that are so many bits apart are rarely equal, so their bytes are left out.
const SPARSE: u32 = 40;

/// The separators of an inner node, abbreviated. The first child has none.
///
/// A search in a large tree is bound by the cache lines that it loads. So the fields are in the order of their use,
/// and the lower halves of the heads are read only after a tie.
#[derive(Clone, Debug)]
#[repr(C)]
pub(super) struct Heads {
    /// A head has its number's distance from this one in so many of its highest bits. The others are those of
    /// the bytes behind the prefix.
    base: u64,
    number_bits: u32,
    /// The bytes that all of them start with: in `short` if they fit.
    length: usize,
    short: [u8; IN_PLACE],
    long: Box<[u8]>,
    /// By the child's position; the highest number behind the last child, and for the first one.
    upper: [i32; MOST],
    lower: [u32; MOST],
}

impl Allocated for Heads {
    fn allocated(&self) -> usize {
        rounded(self.long.len())
    }
}

/// Eight bytes from an offset, padded with zeros, as a number that has their order.
#[inline]
fn word_at(bytes: &[u8], offset: usize) -> u64 {
    let rest = bytes.get(offset..).unwrap_or_default();
    match (rest.first_chunk(), bytes.last_chunk()) {
        (Some(word), _) => u64::from_be_bytes(*word),
        _ if rest.is_empty() => 0,
        (None, Some(word)) => u64::from_be_bytes(*word) << (8 * (8 - rest.len())),
        (None, None) => {
            let word = (rest.iter()).fold(0, |word, byte| word << 8 | u64::from(*byte));
            word << (8 * (8 - rest.len()))
        }
    }
}

/// Whether two strings of the same length are equal. For short ones a call would cost more than the comparison.
#[inline]
pub(super) fn is_same(one: &[u8], other: &[u8]) -> bool {
    let (Some(end), Some(other_end)) = (one.last_chunk::<8>(), other.last_chunk()) else {
        return one.iter().zip(other).all(|(one, other)| one == other);
    };
    let mut words = one.as_chunks::<8>().0.iter().zip(other.as_chunks().0);
    end == other_end && words.all(|(one, other)| one == other)
}

/// The order of two strings. Neighbours in a leaf mostly differ in their first word, which needs no call.
#[inline(always)]
pub(super) fn order_of_bytes(one: &[u8], other: &[u8]) -> Ordering {
    match (one.first_chunk(), other.first_chunk()) {
        (Some(one), Some(other)) if one != other => {
            u64::from_be_bytes(*one).cmp(&u64::from_be_bytes(*other))
        }
        _ => one.cmp(other),
    }
}

/// The upper one is signed, since every processor with vectors can compare those.
#[inline]
fn halves(head: u64) -> (i32, u32) {
    let [a, b, c, d, lower @ ..] = (head ^ 1 << 63).to_be_bytes();
    (i32::from_be_bytes([a, b, c, d]), u32::from_be_bytes(lower))
}

impl Heads {
    /// From the number of children, and the separator of each.
    pub(super) fn new<'a>(count: usize, separator: &dyn Fn(usize) -> SortKey<'a>) -> Heads {
        let mut heads = Heads {
            base: 0,
            number_bits: u64::BITS,
            length: 0,
            short: [0; IN_PLACE],
            long: Box::default(),
            upper: [i32::MAX; MOST],
            lower: [u32::MAX; MOST],
        };
        if count < 2 {
            return heads;
        }
        heads.base = separator(1).number;
        let distance = separator(count - 1).number.wrapping_sub(heads.base);
        heads.number_bits = distance.bit_width();
        if heads.number_bits < SPARSE {
            (1..count).for_each(|at| prefetch_bytes(separator(at).bytes));
            // Separators with the same number are in the order of their bytes.
            let others = if heads.number_bits == 0 { count - 1 } else { 2 }..count;
            let prefix = others.fold(separator(1).bytes, |prefix, at| {
                let pairs = prefix.iter().zip(separator(at).bytes);
                &prefix[..pairs.take_while(|(one, other)| one == other).count()]
            });
            heads.length = prefix.len();
            match heads.short.get_mut(..prefix.len()) {
                Some(short) => short.copy_from_slice(prefix),
                None => heads.long = prefix.into(),
            }
        }
        for at in 1..count {
            heads.set(at, separator(at));
        }
        heads
    }

    /// A higher head means a higher key. The error is a head too, but one that all keys share which are as far outside
    /// of the separators' numbers or prefix.
    #[inline(always)]
    fn head_of(&self, key: SortKey<'_>) -> Result<u64, u64> {
        let distance = key.number.checked_sub(self.base).ok_or(0_u64)?;
        if distance.unbounded_shr(self.number_bits) != 0 {
            return Err(u64::MAX);
        }
        let head = |word: u64| {
            distance.unbounded_shl(u64::BITS - self.number_bits)
                | word.unbounded_shr(self.number_bits)
        };
        if self.number_bits >= SPARSE {
            return Ok(head(0));
        }
        let prefix = self.short.get(..self.length).unwrap_or(&self.long);
        match key.bytes.get(..self.length) {
            Some(start) if is_same(start, prefix) => Ok(head(word_at(key.bytes, self.length))),
            _ => Err(head(if key.bytes < prefix { 0 } else { u64::MAX })),
        }
    }

    /// A child has another separator. False: that is outside of the others, so the heads have to be made again.
    fn set(&mut self, at: usize, separator: SortKey<'_>) -> bool {
        let head = self.head_of(separator).ok();
        if let (Some(head), 1..) = (head, at) {
            (self.upper[at], self.lower[at]) = halves(head);
        }
        head.is_some() || at == 0
    }

    /// There is a new child, behind the first one. The last place must have been free. The result is that of `set`.
    pub(super) fn insert(&mut self, at: usize, separator: SortKey<'_>) -> bool {
        self.upper.copy_within(at..MOST - 1, at + 1);
        self.lower.copy_within(at..MOST - 1, at + 1);
        self.set(at, separator)
    }

    /// The first and the last of so many children below which a key may be. Only the separators themselves can
    /// tell those apart.
    #[inline(always)]
    pub(super) fn candidates(&self, key: SortKey<'_>, count: usize) -> (usize, usize) {
        let (Ok(head) | Err(head)) = self.head_of(key);
        let (upper, lower) = halves(head);
        let lower_ones: u32 = self.upper.iter().map(|it| u32::from(*it < upper)).sum();
        let before = lower_ones as usize;
        if self.upper.get(before + 1) != Some(&upper) {
            return (before, before);
        }
        let last = before + self.upper[before + 1..count].partition_point(|it| *it == upper);
        let tied = &self.lower[before + 1..=last];
        (
            before + tied.partition_point(|known| *known < lower),
            before + tied.partition_point(|known| *known <= lower),
        )
    }

    /// Starts to load them into the processor's cache.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch(&self.short[IN_PLACE / 2]);
        prefetch(&self.upper[MOST / 4]);
        prefetch(&self.upper[MOST * 3 / 4]);
    }
}
