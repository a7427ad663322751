//! A leaf: a page of rows, and what those have spilled.

use std::cmp::Ordering;
use std::hint::select_unpredictable;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::ids::LeafId;
use super::index::{SortKey, order_of_bytes, tag_of};
use super::page::{Block, Page, Preamble, size_class};
use super::prefix::{behind, cut, has_name, put_whole, shared_length};
use super::{Raw, Row, Tags, load_all, prefetch, prefetch_all};
use crate::data::allocated::Allocated;
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::Writer;

/// Most rows that are tried for their tag. Keys that are chosen to have the same are searched by order.
const TRIED: usize = 4;

/// A spill counts as so many bytes of its leaf, since a copy of the leaf has to visit it.
const SPILL_BYTES: usize = 48;

/// Gives numbers tags in their order: their distance from a base, shifted right. The lowest byte is the shift.
#[derive(Clone, Copy, Debug)]
struct Scale(u64);

impl Default for Scale {
    fn default() -> Scale {
        Scale::between(0, u64::MAX)
    }
}

impl Scale {
    #[inline]
    fn between(low: u64, high: u64) -> Scale {
        let bits = (high - low).bit_width();
        Scale(low & !0xff | u64::from(bits.saturating_sub(u8::BITS)))
    }

    #[inline]
    fn tag(self, number: u64) -> u8 {
        u8::try_from(number.saturating_sub(self.0) >> (self.0 & 0xff)).unwrap_or(u8::MAX)
    }
}

#[derive(Clone, Debug, Default)]
struct Head<S> {
    /// In the order of their rows.
    spills: Vec<S>,
    /// A bit for each row that has one. As a number it would need padding.
    spilled: [u8; 16],
    word: Word,
}

/// The [`Scale`] of [`Tags::Ordered`], or the leaf's [sum](super::sums) or [ID](super::ids). No format needs two. A reader stores
/// the sum, also in a leaf that clones share, and 0 means that it isn't known.
#[derive(Debug, Default)]
struct Word(AtomicU64);

impl Clone for Word {
    fn clone(&self) -> Word {
        Word(self.0.load(Relaxed).into())
    }
}

#[inline]
fn below(at: usize) -> u128 {
    !u128::MAX.unbounded_shl(at as u32)
}

impl<S> Head<S> {
    #[inline]
    fn scale(&self) -> Scale {
        Scale(self.word.0.load(Relaxed))
    }

    #[inline]
    fn bits(&self) -> u128 {
        u128::from_le_bytes(self.spilled)
    }

    #[inline]
    fn spills_before(&self, at: usize) -> usize {
        (self.bits() & below(at)).count_ones() as usize
    }

    #[inline(always)]
    fn spill_of(&self, at: usize) -> Option<usize> {
        (self.spilled[at / 8] >> (at % 8) & 1 == 1).then(|| self.spills_before(at))
    }

    #[inline]
    fn insert(&mut self, at: usize, spill: Option<S>) {
        if spill.is_none() && self.spills.is_empty() {
            return;
        }
        let (bits, own) = (self.bits(), u128::from(spill.is_some()) << at);
        self.spilled = (bits & below(at) | own | (bits & !below(at)) << 1).to_le_bytes();
        if let Some(spill) = spill {
            let before = self.spills_before(at);
            insert_at(&mut self.spills, before, spill);
        }
    }

    fn remove(&mut self, rows: Range<usize>, take: impl FnMut(S)) {
        if self.spills.is_empty() {
            return;
        }
        let spills = self.spills_before(rows.start)..self.spills_before(rows.end);
        let later = (self.bits() & !below(rows.end)).unbounded_shr(rows.len() as u32);
        self.spilled = (self.bits() & below(rows.start) | later).to_le_bytes();
        self.spills.drain(spills).for_each(take);
        if self.spills.is_empty()
            || self.spills.capacity() > capacity_for::<S>(self.spills.len() + 2)
        {
            fit(&mut self.spills);
        }
    }
}

/// How many items fit into the size class of so many.
pub(super) fn capacity_for<I>(items: usize) -> usize {
    size_class(items * size_of::<I>()) / size_of::<I>()
}

pub(super) fn insert_at<I>(items: &mut Vec<I>, at: usize, item: I) {
    if items.len() == items.capacity() {
        items.reserve_exact(capacity_for::<I>(items.len() + 1) - items.len());
    }
    items.insert(at, item);
}

/// Moves the items to the smallest class. An allocator that is asked to shrink a block may keep it.
pub(super) fn fit<I>(items: &mut Vec<I>) {
    let mut smaller = Vec::with_capacity(capacity_for::<I>(items.len()));
    smaller.append(items);
    *items = smaller;
}

/// The allocations of a row's spill, as its tree counts them.
#[inline(always)]
pub(super) fn spilled<T: Row>(spill: Option<&T::Spill>) -> isize {
    match spill {
        Some(spill) if T::OWNS_SPILLS => spill.allocated().cast_signed(),
        _ => 0,
    }
}

/// The end of the positions, from the first on, for which something holds.
#[inline]
pub(crate) fn bisect(positions: Range<usize>, holds: impl Fn(usize) -> bool) -> usize {
    let Range {
        start: mut low,
        end: mut high,
    } = positions;
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = select_unpredictable(holds(middle), (middle + 1, high), (low, middle));
    }
    low
}

/// The rows of a leaf or of a small collection, for reading.
#[derive(Clone, Debug)]
pub(crate) struct Run<'a, T: Row> {
    pub(crate) page: Page<'a>,
    head: Option<&'a Head<T::Spill>>,
    prefix: &'a [u8],
}

impl<T: Row> Copy for Run<'_, T> {}

impl<'a, T: Row> Run<'a, T> {
    /// Rows without spills.
    #[inline(always)]
    pub(crate) fn of(page: Page<'a>) -> Self {
        Run {
            page,
            head: None,
            prefix: &[],
        }
    }

    #[inline(always)]
    pub(crate) fn len(&self) -> usize {
        self.page.len()
    }

    #[inline(always)]
    pub(crate) fn id(&self) -> LeafId {
        self.head.map_or(0, |it| it.word.0.load(Relaxed) as LeafId)
    }

    #[inline(always)]
    pub(crate) fn raw(&self, at: usize) -> Raw<'a, T::Spill> {
        let spill = match self.head {
            Some(head) if !head.spills.is_empty() => head.spill_of(at).map(|at| &head.spills[at]),
            _ => None,
        };
        Raw {
            bytes: self.page.row(at),
            spill,
            prefix: if T::HAS_PREFIX { self.prefix } else { &[] },
        }
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<T::View<'a>> {
        (at < self.len()).then(|| T::read(self.raw(at)))
    }

    /// What these rows have in a snapshot.
    pub(crate) fn bytes(&self, rows: Range<usize>) -> u64 {
        rows.map(|at| T::bytes(self.raw(at))).sum()
    }

    /// The tag of a key with this [`SortKey::hash_for`].
    #[inline(always)]
    pub(crate) fn tag(&self, hash: u64) -> u8 {
        match T::TAGS {
            Tags::None => 0,
            Tags::Hashed => tag_of(hash),
            Tags::Ordered => self.head.map_or(Scale::default(), Head::scale).tag(hash),
        }
    }

    #[inline(always)]
    fn order(&self, at: usize, key: SortKey<'_>) -> Ordering {
        let raw = self.raw(at);
        (T::number(raw).cmp(&key.number)).then_with(|| order_of_bytes(&T::name(raw), key.bytes))
    }

    /// Finds a key by order, or the position where it would be.
    pub(crate) fn search(&self, rows: Range<usize>, mut key: SortKey<'_>) -> Result<usize, usize> {
        if T::HAS_PREFIX {
            let outside = || {
                if key.bytes < self.prefix {
                    rows.start
                } else {
                    rows.end
                }
            };
            key.bytes = behind(self.prefix, key.bytes).ok_or_else(outside)?;
        }
        let Range {
            start: mut low,
            end: mut high,
        } = rows;
        while low < high {
            let middle = low.midpoint(high);
            match self.order(middle, key) {
                Ordering::Equal => return Ok(middle),
                order => {
                    (low, high) =
                        select_unpredictable(order.is_lt(), (middle + 1, high), (low, middle))
                }
            }
        }
        Err(low)
    }

    /// Finds a name among rows in any order. The error says whether it has given up after so many with its tag.
    #[inline(always)]
    pub(crate) fn scan(&self, name: &[u8], tag: u8, most: usize) -> Result<usize, bool> {
        let mut from = 0;
        for _ in 0..most {
            let at = self.page.next_with(tag, from).ok_or(false)?;
            let raw = self.raw(at);
            raw.spill.into_iter().for_each(prefetch);
            if has_name::<T>(raw, name) {
                return Ok(at);
            }
            from = at + 1;
        }
        Err(true)
    }

    /// The position of a key in sorted rows.
    #[inline(always)]
    pub(crate) fn position(&self, key: SortKey<'_>, tag: u8) -> Option<usize> {
        if T::TAGS == Tags::Ordered
            && self.len() > T::MOST_ROWS
            && let mut rows = self.candidates(tag)
            && rows.len() <= 2 * TRIED
        {
            // A page of a small collection has too many tags to scan them all.
            return rows.find(|at| has_name::<T>(self.raw(*at), key.bytes));
        }
        match (T::TAGS != Tags::None).then(|| self.scan(key.bytes, tag, TRIED)) {
            Some(Ok(at)) => Some(at),
            Some(Err(false)) => None,
            _ => self.search(self.candidates(tag), key).ok(),
        }
    }

    /// The same, or the position where it would be.
    #[inline]
    pub(crate) fn find(&self, key: SortKey<'_>, tag: u8) -> Result<usize, usize> {
        match (T::TAGS != Tags::None).then(|| self.scan(key.bytes, tag, TRIED)) {
            Some(Ok(at)) => Ok(at),
            _ => self.search(self.candidates(tag), key),
        }
    }

    /// The rows among which a key with this tag has its place.
    #[inline]
    fn candidates(&self, tag: u8) -> Range<usize> {
        if T::TAGS != Tags::Ordered {
            return 0..self.len();
        }
        let tags = self.page.tags();
        let start = tags.partition_point(|known| *known < tag);
        start
            ..start
                + tags[start..]
                    .iter()
                    .take_while(|known| **known == tag)
                    .count()
    }
}

/// By how much a change has raised the number of rows, their bytes in a snapshot, and the allocations. A leaf reports
/// those of its spills, and the nodes add their own.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    pub(super) rows: isize,
    pub(super) bytes: i64,
    pub(super) allocated: isize,
    /// The changed row's [`Row::deadline`] before and after.
    pub(super) deadlines: [u64; 2],
}

#[derive(Clone, Debug)]
pub(super) struct Leaf<T: Row>(Block<Head<T::Spill>, T>);

impl<T: Row> Default for Leaf<T> {
    fn default() -> Leaf<T> {
        const {
            assert!(
                T::MOST_ROWS < u128::BITS as usize,
                "a leaf has one more before it is split"
            );
            assert!(T::BASE == 0 || !matches!(T::TAGS, Tags::Ordered));
        };
        let mut head = Head::default();
        if T::TAGS == Tags::Ordered {
            head.word = Word(Scale::default().0.into());
        }
        Leaf(Block::new(head, &[], T::TAGS != Tags::None, &[]))
    }
}

impl<T: Row> Leaf<T> {
    #[inline(always)]
    pub(super) fn run(&self) -> Run<'_, T> {
        Run {
            page: self.0.page(),
            head: Some(self.0.head()),
            prefix: self.prefix(),
        }
    }

    #[inline(always)]
    fn prefix(&self) -> &[u8] {
        self.0.front().get(1..).unwrap_or_default()
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.0.page().len()
    }

    #[inline]
    pub(super) fn known_sum(&self) -> Option<u64> {
        Some(self.0.head().word.0.load(Relaxed)).filter(|sum| *sum != 0)
    }

    #[inline(always)]
    pub(super) fn set_sum(&self, sum: Option<u64>) {
        if T::BASE != 0 {
            self.0.head().word.0.store(sum.unwrap_or(0), Relaxed);
        }
    }

    pub(super) fn set_id(&mut self, id: LeafId) {
        self.0.parts_mut().0.word = Word(u64::from(id).into());
    }

    pub(super) fn address(&self) -> *const u8 {
        self.0.bytes().as_ptr()
    }

    pub(super) fn is_unique(&self) -> bool {
        self.0.is_unique()
    }

    /// Its allocations, without those of its spills.
    #[inline(always)]
    pub(super) fn own_bytes(&self) -> usize {
        match self.0.head().spills.capacity() {
            0 => self.0.allocated(),
            spills => self.0.allocated() + size_class(spills * size_of::<T::Spill>()),
        }
    }

    /// Starts to load its reference count and its list of spills into the processor's cache.
    #[inline(always)]
    pub(super) fn prefetch_count(&self) {
        prefetch(self.0.head());
    }

    /// Starts to load all but its rows into the processor's cache.
    #[inline(always)]
    pub(super) fn prefetch_head(&self) {
        prefetch(self.0.head());
        for offset in [8, 72] {
            self.0.bytes().get(offset).into_iter().for_each(prefetch);
        }
    }

    #[inline]
    pub(super) fn prefetch_all(&self) {
        prefetch_all(self.0.bytes());
    }

    /// As [`load_all`], for all but its rows.
    #[inline(always)]
    pub(super) fn load_head(&self) {
        let [first, later] = [8, 72].map(|at| self.0.bytes().get(at).copied().unwrap_or(0));
        std::hint::black_box(self.0.head().spills.len() as u8 | first | later);
    }

    #[inline]
    pub(super) fn load_all(&self) {
        load_all(self.0.bytes());
    }

    /// Its bytes if each row had the prefix. So a shorter prefix doesn't make it overfull.
    #[inline]
    fn size(&self) -> usize {
        Block::<Head<T::Spill>, T>::OVERHEAD
            + self.0.page().used()
            + self.prefix().len() * self.len()
            + SPILL_BYTES * self.0.head().spills.len()
    }

    #[inline]
    pub(super) fn is_overfull(&self) -> bool {
        self.len() > T::MOST_ROWS || self.size() > T::MOST_BYTES
    }

    pub(super) fn is_sparse(&self) -> bool {
        self.len() < T::MOST_ROWS / 3 && self.size() < T::MOST_BYTES / 3
    }

    pub(super) fn can_join(&self, other: &Leaf<T>) -> bool {
        self.len() + other.len() < T::MOST_ROWS && self.size() + other.size() < T::MOST_BYTES
    }

    #[inline]
    fn tag_for(&self, raw: Raw<'_, T::Spill>) -> u8 {
        match T::TAGS {
            Tags::None => 0,
            _ => (self.run()).tag(SortKey::new(T::number(raw), &T::name(raw)).hash_for::<T>()),
        }
    }

    /// How many of the next rows a new leaf takes: all if they fit, and otherwise as [`Leaf::densest_end`] says.
    pub(super) fn rows_to_take(rows: &[(u64, Raw<'_, T::Spill>)]) -> usize {
        // For each number of rows, the bytes of the block and the number of spills.
        let mut sizes = [(0, 0); u128::BITS as usize];
        let (mut bytes, mut spills, mut is_even) = (0, 0, true);
        for (count, (_, raw)) in (1..).zip(rows) {
            (bytes, spills) = (
                bytes + raw.bytes.len(),
                spills + usize::from(raw.spill.is_some()),
            );
            is_even &= raw.bytes.len() == rows[0].1.bytes.len();
            let front = Page::front_for(count, is_even, T::TAGS != Tags::None);
            let block = Block::<Head<T::Spill>, T>::OVERHEAD + front + bytes;
            if count > T::MOST_ROWS || block + SPILL_BYTES * spills > T::MOST_BYTES {
                return Leaf::<T>::densest(count - 1, |count| sizes[count]);
            }
            sizes[count] = (block, spills);
        }
        rows.len()
    }

    /// A leaf of rows without a prefix. With [`Tags::Ordered`] each comes behind its number.
    pub(super) fn of(rows: &[(u64, Raw<'_, T::Spill>)]) -> Leaf<T> {
        let (Some((low, _)), Some((high, _))) = (rows.first(), rows.last()) else {
            return Leaf::default();
        };
        let (mut head, scale) = (Head::default(), Scale::between(*low, *high));
        if T::TAGS == Tags::Ordered {
            head.word = Word(scale.0.into());
        }
        let tagged = rows.iter().enumerate().map(|(at, (number, raw))| {
            head.insert(at, raw.spill.cloned());
            let tag = match T::TAGS {
                Tags::None => 0,
                Tags::Hashed => SortKey::new(T::number(*raw), &T::name(*raw)).tag(),
                Tags::Ordered => scale.tag(*number),
            };
            (tag, raw.bytes)
        });
        let tagged: Vec<_> = tagged.collect();
        Leaf(Block::new(head, &[], T::TAGS != Tags::None, &tagged))
    }

    pub(super) fn insert(
        &mut self,
        at: usize,
        tag: Option<u8>,
        bytes: &mut [u8],
        spill: Option<T::Spill>,
    ) -> Growth {
        let raw = Raw::new(bytes, spill.as_ref());
        let tag = tag.unwrap_or_else(|| self.tag_for(raw));
        let growth = Growth {
            rows: 1,
            bytes: T::bytes(raw).cast_signed(),
            allocated: spilled::<T>(raw.spill),
            deadlines: [0, T::deadline(bytes)],
        };
        if T::HAS_PREFIX && behind(self.prefix(), &T::name(raw)).is_none() {
            self.set_prefix(&T::name(raw)[..shared_length(self.prefix(), &T::name(raw))]);
        }
        self.0.insert(at, (tag, cut(bytes, self.prefix().len())));
        self.0.parts_mut().0.insert(at, spill);
        growth
    }

    /// As [`Tree::update`](super::Tree::update).
    #[inline]
    pub(super) fn update(
        &mut self,
        at: usize,
        change: impl FnOnce(Raw<'_, T::Spill>, &mut Option<T::Spill>, &mut Writer) -> [u64; 2],
    ) -> Growth {
        let (head, bytes) = self.0.parts_mut();
        let (front, page) = bytes.split_at(<T as Preamble>::length(bytes));
        let raw = Raw {
            bytes: Page::new(page).row(at),
            spill: None,
            prefix: front.get(1..).unwrap_or_default(),
        };
        let (known, mut out) = (head.spill_of(at), Writer::new(T::LONGEST));
        let mut spill = known.map(|known| std::mem::take(&mut head.spills[known]));
        let old = spilled::<T>(spill.as_ref());
        let [before, after] = change(raw, &mut spill, &mut out);
        let allocated = spilled::<T>(spill.as_ref()) - old;
        let deadlines = [T::deadline(raw.bytes), T::deadline(&out)];
        match (known, spill) {
            (None, None) => {}
            (Some(known), Some(spill)) => head.spills[known] = spill,
            (_, spill) => {
                head.remove(at..at + 1, drop);
                head.insert(at, spill);
            }
        }
        self.0.replace(at, cut(&mut out, self.prefix().len()));
        Growth {
            rows: 0,
            bytes: after.wrapping_sub(before).cast_signed(),
            allocated,
            deadlines,
        }
    }

    pub(super) fn remove(&mut self, rows: Range<usize>, mut take: impl FnMut(T::Spill)) -> Growth {
        let bytes = -self.run().bytes(rows.clone()).cast_signed();
        debug_assert!(!T::HAS_DEADLINES || rows.len() == 1);
        let deadline = T::HAS_DEADLINES.then(|| T::deadline(self.0.page().row(rows.start)));
        self.0.remove(rows.clone());
        let mut allocated = 0;
        self.0.parts_mut().0.remove(rows.clone(), |spill| {
            allocated -= spilled::<T>(Some(&spill));
            take(spill);
        });
        Growth {
            rows: -rows.len().cast_signed(),
            bytes,
            allocated,
            deadlines: [deadline.unwrap_or(0), 0],
        }
    }

    /// Removes all its rows, which have so many bytes in a snapshot, without reading them.
    pub(super) fn clear(&mut self, bytes: u64) -> Growth {
        const { assert!(!T::HAS_DEADLINES) };
        let old = std::mem::take(self);
        let spills = old.0.head().spills.iter();
        Growth {
            rows: -old.len().cast_signed(),
            bytes: -bytes.cast_signed(),
            allocated: -spills.map(|it| spilled::<T>(Some(it))).sum::<isize>(),
            ..Growth::default()
        }
    }

    /// Removes the rows from a position on for which `keeps` is false.
    pub(super) fn retain(
        &mut self,
        from: usize,
        mut keeps: impl FnMut(Raw<'_, T::Spill>) -> bool,
    ) -> Growth {
        const { assert!(!T::HAS_DEADLINES) };
        let run = self.run();
        let (kept, removed): (Vec<_>, Vec<_>) =
            (0..run.len()).partition(|at| *at < from || keeps(run.raw(*at)));
        let bytes: u64 = removed.iter().map(|at| T::bytes(run.raw(*at))).sum();
        let mut allocated = 0;
        if !removed.is_empty() {
            let (mut head, page) = (self.0.take_head(), self.0.page());
            for at in removed.iter().rev() {
                head.remove(*at..at + 1, |spill| allocated -= spilled::<T>(Some(&spill)));
            }
            let rows: Vec<_> = kept.iter().map(|at| page.tagged_row(*at)).collect();
            self.0 = Block::new(head, self.0.front(), T::TAGS != Tags::None, &rows);
        }
        Growth {
            rows: -removed.len().cast_signed(),
            bytes: -bytes.cast_signed(),
            allocated,
            ..Growth::default()
        }
    }

    /// The position that halves an overfull leaf.
    pub(super) fn middle(&self) -> usize {
        let (page, head) = (self.0.page(), self.0.head());
        let each = 1 + self.prefix().len();
        let before = |at| page.start(at) + at * each + SPILL_BYTES * head.spills_before(at);
        bisect(1..page.len() - 1, |at| 2 * before(at) < before(page.len()))
    }

    /// The position, near the end of an overfull leaf, before which its rows take the least memory each. With all rows
    /// but one, every leaf of a queue or of a loaded checkpoint could just exceed a size class.
    pub(super) fn densest_end(&self) -> usize {
        let front = Block::<Head<T::Spill>, T>::OVERHEAD + self.0.front().len();
        Leaf::<T>::densest(self.len() - 1, |rows| {
            let shared = self.further_prefix(rows) * (rows - 1);
            let block = (front + self.0.page().used_by(rows)).saturating_sub(shared);
            (block, self.0.head().spills_before(rows))
        })
    }

    /// The same up to a position. `size` gives the bytes of a block of so many rows, and the number of its spills.
    fn densest(most: usize, size: impl Fn(usize) -> (usize, usize)) -> usize {
        /// A leaf's share of the nodes above it.
        const ABOVE: usize = 80;
        let cost = |rows: &usize| {
            let (block, spills) = size(*rows);
            ((ABOVE + size_class(block) + size_class(spills * size_of::<T::Spill>())) << 8) / rows
        };
        (most - most / 4..=most)
            .rev()
            .min_by_key(cost)
            .unwrap_or(most)
    }

    pub(super) fn split_off(&mut self, at: usize) -> Leaf<T> {
        let (mut head, page) = (self.0.take_head(), self.0.page());
        let mut upper = Head {
            spills: Vec::with_capacity(head.spills.len() - head.spills_before(at)),
            spilled: (head.bits() >> at).to_le_bytes(),
            word: head.word.clone(),
        };
        head.remove(at..page.len(), |spill| upper.spills.push(spill));
        let rows: Vec<_> = page.tagged_rows(0..page.len()).collect();
        let leaf = |head, rows| {
            Leaf(Block::new(
                head,
                self.0.front(),
                T::TAGS != Tags::None,
                rows,
            ))
        };
        let mut right = leaf(upper, &rows[at..]);
        *self = leaf(head, &rows[..at]);
        self.extend_prefix();
        right.extend_prefix();
        if T::TAGS == Tags::Ordered {
            // Keys that ascend will fill a range like that of the leaf before.
            let range = self.number(at - 1) - self.number(0);
            right.rescale(if 2 * right.len() < at { range } else { 0 });
            let tags = self.0.page().tags();
            if tags.chunk_by(u8::eq).count() < tags.len() * 2 / 3 {
                self.rescale(0);
            }
        }
        right
    }

    /// Stores the rows behind another prefix, with which all of their names start.
    #[inline(never)]
    fn set_prefix(&mut self, prefix: &[u8]) {
        if prefix.len() == self.prefix().len() {
            return;
        }
        let (run, mut bytes) = (self.run(), Vec::with_capacity(self.size()));
        let mut put = |at| {
            let start = bytes.len();
            put_whole(&run.raw(at), &mut bytes);
            let length = cut(&mut bytes[start..], prefix.len()).len();
            bytes.len() - length..bytes.len()
        };
        let places: Vec<_> = (0..run.len()).map(&mut put).collect();
        let tagged =
            |(at, place): (usize, Range<usize>)| (run.page.tagged_row(at).0, &bytes[place]);
        let rows: Vec<_> = places.into_iter().enumerate().map(tagged).collect();
        let front = [&[prefix.len() as u8], prefix].concat();
        self.0 = Block::new(self.0.take_head(), &front, T::TAGS != Tags::None, &rows);
    }

    /// How many bytes the prefix of its first rows could gain. A single row would lose them to the next one, and spilled
    /// names gain nothing by them.
    fn further_prefix(&self, rows: usize) -> usize {
        if !T::HAS_PREFIX || rows < 2 {
            return 0;
        }
        let [first, last] = [0, rows - 1].map(|at| T::name(self.run().raw(at)));
        match self.prefix().len() + first.len().max(last.len()) <= T::LONGEST {
            true => shared_length(&first, &last),
            false => 0,
        }
    }

    /// Takes the longest prefix.
    fn extend_prefix(&mut self) {
        if let more @ 1.. = self.further_prefix(self.len()) {
            self.set_prefix(&[self.prefix(), &T::name(self.run().raw(0))[..more]].concat());
        }
    }

    pub(super) fn join(&mut self, mut next: Leaf<T>) {
        let shared = self.prefix()[..shared_length(self.prefix(), next.prefix())].to_vec();
        self.set_prefix(&shared);
        next.set_prefix(&shared);
        let (mut head, mut more) = (self.0.take_head(), next.0.take_head());
        head.spilled = (head.bits() | more.bits() << self.len()).to_le_bytes();
        head.spills.reserve_exact(more.spills.len());
        head.spills.append(&mut more.spills);
        let [own, others] =
            [self.0.page(), next.0.page()].map(|page| page.tagged_rows(0..page.len()));
        self.0 = Block::new(
            head,
            self.0.front(),
            T::TAGS != Tags::None,
            &own.chain(others).collect::<Vec<_>>(),
        );
        self.extend_prefix();
        self.set_sum(None);
        if T::TAGS == Tags::Ordered {
            self.rescale(0);
        }
    }

    fn number(&self, at: usize) -> u64 {
        T::number(self.run().raw(at))
    }

    /// Spreads the tags over the numbers of its rows, and over so many more.
    fn rescale(&mut self, more: u64) {
        let numbers: Vec<_> = (0..self.len()).map(|at| self.number(at)).collect();
        let scale = Scale::between(numbers[0], numbers[numbers.len() - 1].saturating_add(more));
        self.0.parts_mut().0.word = Word(scale.0.into());
        for (tag, number) in self.0.tags_mut().iter_mut().zip(numbers) {
            *tag = scale.tag(number);
        }
    }
}

impl<T: Row> Relocate for Leaf<T> {
    fn relocate(&mut self, pass: &mut Pass) {
        if self.is_unique() && !self.0.head().spills.is_empty() {
            let spills = &mut self.0.parts_mut().0.spills;
            spills.iter().for_each(T::prefetch);
            pass.items(spills, Relocate::relocate);
        }
        self.0.relocate(pass);
    }
}
