//! Rows of bytes in one allocation: the content of a leaf, or of a small collection.
//!
//! ```text
//! number of rows (2) | their length (2) | a tag for each (1) | the end of each (2) | rows | spare room
//! ```
//!
//! Tags are optional. The ends are left out while all rows have the same length.

use std::marker::PhantomData;
use std::ops::Range;

use triomphe::{Arc, HeaderSlice};

use crate::data::allocated::Allocated;
use crate::data::defrag::Pass;

const HEADER: usize = 4;

/// The bit of the number of rows that says that they have tags.
const TAGGED: usize = 1 << 15;

/// The length of rows that differ in it.
const VARIED: usize = 0xffff;

/// Tags and ends have room for a multiple of so many rows, so most changes don't move the rows before them.
const SLOTS: usize = 8;

/// The smallest allocation.
const LEAST_BYTES: usize = 128;

/// No page is larger.
static ZEROS: [u8; 16 << 10] = [0; _];

/// A row's tag and its bytes.
pub(crate) type TaggedRow<'a> = (u8, &'a [u8]);

#[inline(always)]
fn get(bytes: &[u8], at: usize) -> usize {
    let pair = &bytes[at..at + 2];
    u16::from_le_bytes([pair[0], pair[1]]).into()
}

#[inline]
fn set(bytes: &mut [u8], at: usize, number: usize) {
    let number = u16::try_from(number).expect("pages are small");
    bytes[at..at + 2].copy_from_slice(&number.to_le_bytes());
}

/// The size class of an allocation. Allocators have four for each power of two.
pub(crate) const fn size_class(bytes: usize) -> usize {
    let eighth = bytes.next_power_of_two() / 8;
    let step = if eighth < 16 { 16 } else { eighth };
    (bytes + step - 1) & !(step - 1)
}

#[derive(Clone, Copy, Debug)]
struct Layout {
    count: usize,
    width: usize,
    has_tags: bool,
    /// The offsets of the ends and of the rows.
    ends: usize,
    rows: usize,
}

impl Layout {
    #[inline(always)]
    fn new(count: usize, width: usize, has_tags: bool) -> Layout {
        let slots = if count < SLOTS {
            count
        } else {
            (count + SLOTS - 1) & !(SLOTS - 1)
        };
        let ends = HEADER + if has_tags { slots } else { 0 };
        let rows = ends + if width == VARIED { 2 * slots } else { 0 };
        Layout {
            count,
            width,
            has_tags,
            ends,
            rows,
        }
    }

    fn write(self, page: &mut [u8]) {
        set(page, 0, self.count + if self.has_tags { TAGGED } else { 0 });
        set(page, 2, self.width);
    }

    /// The layout of these rows, and the bytes of their page.
    fn of(has_tags: bool, rows: &[TaggedRow<'_>]) -> (Layout, usize) {
        let lengths = rows.iter().map(|(_, row)| row.len());
        let width = lengths
            .clone()
            .reduce(|one, other| if one == other { one } else { VARIED });
        let layout = Layout::new(rows.len(), width.unwrap_or(0), has_tags);
        (layout, layout.rows + lengths.sum::<usize>())
    }

    fn fill(self, page: &mut [u8], rows: &[TaggedRow<'_>]) {
        self.write(page);
        let mut start = 0;
        for (at, row) in rows.iter().enumerate() {
            self.put(page, at, start, *row);
            start += row.1.len();
        }
    }

    #[inline]
    fn put(self, page: &mut [u8], at: usize, start: usize, (tag, row): TaggedRow<'_>) {
        if self.has_tags {
            page[HEADER + at] = tag;
        }
        if self.width == VARIED {
            set(page, self.ends + 2 * at, start + row.len());
        }
        page[self.rows + start..][..row.len()].copy_from_slice(row);
    }
}

/// A page for reading.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Page<'a> {
    bytes: &'a [u8],
    layout: Layout,
}

impl<'a> Page<'a> {
    #[inline(always)]
    pub(crate) fn new(bytes: &'a [u8]) -> Page<'a> {
        let (width, count) = (get(bytes, 2), get(bytes, 0));
        let layout = Layout::new(count % TAGGED, width, count >= TAGGED);
        Page { bytes, layout }
    }

    #[inline(always)]
    pub(crate) fn len(&self) -> usize {
        self.layout.count
    }

    /// The bytes of the rows before a position.
    #[inline(always)]
    pub(super) fn start(&self, at: usize) -> usize {
        match self.layout.width {
            VARIED if at > 0 => get(self.bytes, self.layout.ends + 2 * at - 2),
            width => at * width,
        }
    }

    /// Its bytes without the spare room.
    #[inline]
    pub(crate) fn used(&self) -> usize {
        self.layout.rows + self.start(self.len())
    }

    /// The bytes before so many rows, which may have one length.
    #[inline]
    pub(super) fn front_for(rows: usize, is_even: bool, has_tags: bool) -> usize {
        Layout::new(rows, if is_even { 0 } else { VARIED }, has_tags).rows
    }

    /// The bytes of a page of its first rows.
    pub(super) fn used_by(&self, rows: usize) -> usize {
        Layout::new(rows, self.layout.width, self.layout.has_tags).rows + self.start(rows)
    }

    #[inline(always)]
    pub(super) fn row(&self, at: usize) -> &'a [u8] {
        debug_assert!(at < self.len());
        &self.bytes[self.layout.rows + self.start(at)..self.layout.rows + self.start(at + 1)]
    }

    #[inline(always)]
    pub(crate) fn tags(&self) -> &'a [u8] {
        &self.bytes[HEADER..self.layout.ends.min(HEADER + self.len())]
    }

    #[inline]
    pub(crate) fn tagged_row(&self, at: usize) -> TaggedRow<'a> {
        (self.tags().get(at).copied().unwrap_or(0), self.row(at))
    }

    pub(super) fn tagged_rows(
        self,
        positions: Range<usize>,
    ) -> impl Iterator<Item = TaggedRow<'a>> {
        positions.map(move |at| self.tagged_row(at))
    }

    /// The first position from one on that has this tag.
    #[inline(always)]
    pub(crate) fn next_with(&self, tag: u8, mut at: usize) -> Option<usize> {
        const ONES: u64 = u64::from_le_bytes([1; 8]);
        while at < self.len() {
            let Some(word) = self.bytes[HEADER + at..].first_chunk() else {
                return (at..self.len()).find(|at| self.bytes[HEADER + at] == tag);
            };
            let differences = u64::from_le_bytes(*word) ^ (ONES * u64::from(tag));
            // The lowest bit of these is in the first byte that is 0.
            let zeros = differences.wrapping_sub(ONES) & !differences & ONES << 7;
            if zeros != 0 {
                return Some(at + zeros.trailing_zeros() as usize / 8)
                    .filter(|at| *at < self.len());
            }
            at += 8;
        }
        None
    }
}

/// Replaces rows within a page that has room for its old layout and for the new one.
fn splice(page: &mut [u8], new: Layout, positions: Range<usize>, row: Option<TaggedRow<'_>>) {
    let (known, at) = (Page::new(page), positions.start);
    let old = known.layout;
    let (start, end, all) = (
        known.start(at),
        known.start(positions.end),
        known.start(old.count),
    );
    let (next, new_end) = (
        at + usize::from(row.is_some()),
        start + row.map_or(0, |(_, row)| row.len()),
    );
    let later = old.count - positions.end;
    let (tag_bytes, end_bytes) = (
        usize::from(new.has_tags),
        if new.width == VARIED { 2 } else { 0 },
    );
    let moves = [
        (HEADER + positions.end, HEADER + next, later * tag_bytes),
        (old.ends, new.ends, at * end_bytes),
        (
            old.ends + 2 * positions.end,
            new.ends + 2 * next,
            later * end_bytes,
        ),
        (old.rows, new.rows, start),
        (old.rows + end, new.rows + new_end, all - end),
    ];
    let shift = |&(from, to, length): &(usize, usize, usize)| {
        if from != to && length > 0 {
            page.copy_within(from..from + length, to);
        }
    };
    // All go the same way, so in this order none overwrites another.
    match new.count > old.count {
        true => moves.iter().rev().for_each(shift),
        false => moves.iter().for_each(shift),
    }
    if new.width == VARIED {
        let growth = new_end.wrapping_sub(end) as u16;
        for end in page[new.ends + 2 * next..][..2 * later].as_chunks_mut().0 {
            *end = u16::from_le_bytes(*end).wrapping_add(growth).to_le_bytes();
        }
    }
    new.write(page);
    if let Some(row) = row {
        new.put(page, at, start, row);
    }
}

/// A block's front: the bytes that its owner keeps before the page.
pub(crate) trait Preamble {
    /// Their number, from the start of the block. Missing bytes count as zeros.
    fn length(block: &[u8]) -> usize;
}

/// An allocation with a head, a front, and a page. Clones share it until one changes it.
#[derive(Clone, Debug)]
pub(crate) struct Block<H, F>(Arc<HeaderSlice<H, [u8]>>, PhantomData<F>);

/// What the head points to is left out.
impl<H: Clone + Default, F: Preamble> Allocated for Block<H, F> {
    #[inline(always)]
    fn allocated(&self) -> usize {
        Self::OVERHEAD + self.bytes().len()
    }
}

impl<H: Clone + Default, F: Preamble> Block<H, F> {
    /// The bytes of the reference count and of the head.
    pub(super) const OVERHEAD: usize = size_of::<usize>() + size_of::<H>();

    fn capacity_for(bytes: usize) -> usize {
        size_class((Self::OVERHEAD + bytes).max(LEAST_BYTES)) - Self::OVERHEAD
    }

    /// A block that starts with these bytes, and has room for so many.
    pub(crate) fn copy_of(head: H, start: &[u8], bytes: usize) -> Self {
        let mut block = Arc::from_header_and_slice(head, &ZEROS[..Self::capacity_for(bytes)]);
        Arc::get_mut(&mut block).expect("it is new").slice[..start.len()].copy_from_slice(start);
        Block(block, PhantomData)
    }

    /// `front` is padded with zeros.
    pub(crate) fn new(head: H, front: &[u8], has_tags: bool, rows: &[TaggedRow<'_>]) -> Self {
        let (layout, bytes) = Layout::of(has_tags, rows);
        let mut block = Self::copy_of(head, front, F::length(front) + bytes);
        layout.fill(block.page_mut(), rows);
        block
    }

    #[inline(always)]
    pub(super) fn head(&self) -> &H {
        &self.0.header
    }

    /// The front, the page and the spare room.
    #[inline(always)]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0.slice
    }

    #[inline(always)]
    pub(crate) fn page(&self) -> Page<'_> {
        Page::new(&self.0.slice[F::length(self.bytes())..])
    }

    #[inline(always)]
    pub(super) fn front(&self) -> &[u8] {
        &self.bytes()[..F::length(self.bytes())]
    }

    #[inline(always)]
    fn page_mut(&mut self) -> &mut [u8] {
        let bytes = self.parts_mut().1;
        bytes.split_at_mut(F::length(bytes)).1
    }

    pub(super) fn is_unique(&self) -> bool {
        self.0.is_unique()
    }

    /// The head, for a block that replaces this one.
    pub(super) fn take_head(&mut self) -> H {
        match Arc::get_mut(&mut self.0) {
            Some(own) => std::mem::take(&mut own.header),
            None => self.0.header.clone(),
        }
    }

    /// Moves it to an allocation of its own, with room for a page of at least so many bytes.
    #[inline(never)]
    fn reallocate(&mut self, bytes: usize) {
        let (head, used) = (self.take_head(), self.page().used());
        let front = self.front().len();
        *self = Self::copy_of(head, &self.bytes()[..front + used], front + used.max(bytes));
    }

    #[inline]
    pub(crate) fn parts_mut(&mut self) -> (&mut H, &mut [u8]) {
        if !self.is_unique() {
            self.reallocate(0);
        }
        let own = Arc::get_mut(&mut self.0).expect("it isn't shared");
        (&mut own.header, &mut own.slice)
    }

    pub(super) fn tags_mut(&mut self) -> &mut [u8] {
        let count = self.page().tags().len();
        &mut self.page_mut()[HEADER..][..count]
    }

    /// Replaces a row, which keeps its tag.
    #[inline]
    pub(crate) fn replace(&mut self, at: usize, row: &[u8]) {
        let page = self.page();
        assert!(at < page.len(), "there is no such row");
        if page.row(at).len() != row.len() {
            return self.splice(at..at + 1, Some((page.tagged_row(at).0, row)));
        }
        let start = page.layout.rows + page.start(at);
        self.page_mut()[start..][..row.len()].copy_from_slice(row);
    }

    pub(crate) fn insert(&mut self, at: usize, row: TaggedRow<'_>) {
        self.splice(at..at, Some(row));
    }

    pub(crate) fn remove(&mut self, positions: Range<usize>) {
        self.splice(positions, None);
    }

    fn splice(&mut self, positions: Range<usize>, row: Option<TaggedRow<'_>>) {
        let page = self.page();
        let Layout {
            count,
            width,
            has_tags,
            ..
        } = page.layout;
        assert!(positions.end <= count, "there are no such rows");
        let width = match row {
            Some((_, row)) if positions.len() == count => row.len(),
            Some((_, row)) if width != row.len() => VARIED,
            _ => width,
        };
        let new = Layout::new(
            count - positions.len() + usize::from(row.is_some()),
            width,
            has_tags,
        );
        let kept = page.start(count) - (page.start(positions.end) - page.start(positions.start));
        let bytes = new.rows + kept + row.map_or(0, |(_, row)| row.len());
        let (shrinks, known, front) = (bytes < page.used(), page.layout, self.front().len());
        if width == VARIED && known.width != VARIED {
            self.add_ends(known);
        }
        if front + bytes > self.bytes().len() || !self.is_unique() {
            self.reallocate(bytes);
        }
        splice(self.page_mut(), new, positions, row);
        // The margin keeps a row that comes and goes from moving the page each time.
        if shrinks && Self::capacity_for(front + bytes + bytes / 16) < self.bytes().len() {
            self.reallocate(0);
        }
    }

    /// Lets rows of one length be joined by others.
    fn add_ends(&mut self, old: Layout) {
        let (new, bytes) = (
            Layout::new(old.count, VARIED, old.has_tags),
            old.count * old.width,
        );
        if self.front().len() + new.rows + bytes > self.bytes().len() || !self.is_unique() {
            self.reallocate(new.rows + bytes);
        }
        let page = self.page_mut();
        page.copy_within(old.rows..old.rows + bytes, new.rows);
        (0..old.count).for_each(|at| set(page, new.ends + 2 * at, (at + 1) * old.width));
        new.write(page);
    }

    pub(crate) fn relocate(&mut self, pass: &mut Pass) {
        let size = (self.allocated(), Arc::count(&self.0));
        pass.offer(self.bytes().as_ptr(), size, || {
            // The block keeps its size, which the trees above it have counted.
            self.reallocate(self.bytes().len() - self.front().len());
            self.bytes().as_ptr()
        });
    }
}
