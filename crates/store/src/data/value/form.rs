//! The two forms of a list, hash, set or sorted set: a single page while it is small, and trees otherwise. Both have
//! the same rows, and no result depends on the form.

use std::borrow::Cow;
use std::ops::Range;

use bitflags::bitflags;
use smallvec::SmallVec;
use triomphe::Arc;

use crate::data::allocated::{Allocated, of_shared};
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{IN_ROW, Writer, unspilled};
use crate::data::tree::{
    self, Block, Page, Preamble, Raw, Row, Run, SortKey, Tags, Tree, TreePath, bisect,
};

/// The rows and the bytes at which a page becomes a tree.
pub(super) const PAGE: (usize, usize) = (512, 4000);

/// The longest element in a page. Beside a longer one, the nodes of trees are a small part of the memory.
const IN_PAGE: usize = 4000;

/// More than a row adds to a page besides its last string: a field's name, and the offsets of rows that had one length.
const BESIDE_STRING: usize = IN_ROW + 2 * PAGE.0 + 32;

/// Where a new element comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    Command,
    /// A saved page may have passed its limit by the element that came last, which a load adds at another turn. It has to
    /// stay a page, since trees take up to twice the memory.
    Snapshot,
}

/// A tree with at most so many rows, and bytes in a snapshot, can become a page again. Every tiny hash is within these.
const SHRUNK: (usize, u64) = (64, 2560);

/// In front of a page: the digest (8), the bytes in a snapshot (2), and the flags (1). With [`Flags::ANNEX`] a length (2)
/// and so many bytes follow.
const BYTES: usize = size_of::<u64>();
const FLAGS: usize = BYTES + size_of::<u16>();
const FRONT: usize = FLAGS + 1;
const ANNEX: usize = FRONT + size_of::<u16>();

/// That front.
#[derive(Clone, Debug)]
pub(super) struct Sums;

impl Preamble for Sums {
    #[inline(always)]
    fn length(block: &[u8]) -> usize {
        match block.get(FLAGS) {
            Some(flags) if flags & Flags::ANNEX.bits() != 0 => {
                ANNEX + usize::from(u16::from_le_bytes([block[FRONT], block[FRONT + 1]]))
            }
            _ => FRONT,
        }
    }
}

bitflags! {
    #[derive(Clone, Copy, Debug)]
    pub(super) struct Flags: u8 {
        /// It has exceeded the limits of [`is_tiny`]. Only a hash loses this flag again.
        const OUTGROWN = 1;
        /// It stores numbers as text, so readers can borrow them.
        const TEXT = 2;
        /// Its page has another small form in its front: the deadlines of a hash.
        const ANNEX = 4;
    }
}

/// Whether a collection is *tiny*, with so many strings of so many bytes in all and at most. The order of a hash depends on
/// that, and below level 3 so do some replies. So these numbers are fixed.
#[inline]
pub(super) fn is_tiny(strings: usize, bytes: usize, longest: usize) -> bool {
    strings <= 128 && strings + bytes <= 2039 && longest <= 255
}

/// The rows of a collection, and what else it needs when it is large.
#[derive(Clone, Debug)]
pub(super) enum Form<T: Row, X = ()> {
    Small(Block<(), Sums>),
    Large(Arc<Large<T, X>>),
}

#[derive(Clone, Debug)]
pub(super) struct Large<T: Row, X> {
    pub(super) rows: Tree<T>,
    pub(super) extra: X,
    digest: u64,
    flags: Flags,
    /// The most rows that it has had, up to 255.
    peak: u8,
}

/// A form for reading. A small one may be a part of its key's row.
#[derive(Clone, Debug)]
pub(super) enum FormRef<'a, T: Row, X = ()> {
    Small(&'a [u8]),
    Large(&'a Arc<Large<T, X>>),
}

impl<T: Row, X: Clone> Copy for FormRef<'_, T, X> {}

/// A small form without its spare room.
#[inline]
fn trimmed(small: &[u8]) -> &[u8] {
    let front = Sums::length(small);
    &small[..front + Page::new(&small[front..]).used()]
}

#[inline(always)]
fn run_of<T: Row>(small: &[u8]) -> Run<'_, T> {
    Run::of(Page::new(&small[Sums::length(small)..]))
}

#[inline]
fn bytes_of(small: &[u8]) -> u64 {
    u16::from_le_bytes([small[BYTES], small[BYTES + 1]]).into()
}

/// Follows a change of the bytes that a small form has in a snapshot.
fn recount(block: &mut Block<(), Sums>, old: u64, new: u64) {
    let front = block.parts_mut().1;
    let bytes = u16::try_from(bytes_of(front) + new - old).expect("it is small");
    front[BYTES..FLAGS].copy_from_slice(&bytes.to_le_bytes());
}

impl<'a, T: Row, X: Clone> FormRef<'a, T, X> {
    #[inline]
    pub(super) fn digest(self) -> u64 {
        match self {
            FormRef::Small(small) => {
                u64::from_le_bytes(*small.first_chunk().expect("it has a front"))
            }
            FormRef::Large(large) => large.digest,
        }
    }

    #[inline]
    pub(super) fn flags(self) -> Flags {
        match self {
            FormRef::Small(small) => Flags::from_bits_retain(small[FLAGS]),
            FormRef::Large(large) => large.flags,
        }
    }

    #[inline]
    pub(super) fn rows(self) -> Rows<'a, T> {
        match self {
            FormRef::Small(small) => Rows::Small(small),
            FormRef::Large(large) => Rows::Tree(&large.rows),
        }
    }

    /// All its bytes, if it is small.
    #[inline]
    pub(super) fn small(self) -> Option<&'a [u8]> {
        match self {
            FormRef::Small(small) => Some(trimmed(small)),
            FormRef::Large(_) => None,
        }
    }

    /// The small form in the front of its page.
    #[inline]
    pub(super) fn annex(self) -> Option<&'a [u8]> {
        match self {
            FormRef::Small(small) => small.get(ANNEX..Sums::length(small)),
            FormRef::Large(_) => None,
        }
    }

    pub(super) fn owned(self) -> Form<T, X> {
        match self {
            FormRef::Small(small) => {
                Form::Small(Block::copy_of((), trimmed(small), trimmed(small).len()))
            }
            FormRef::Large(large) => Form::Large(large.clone()),
        }
    }

    /// The row with a name, whose hash is the key's number. A page may be in any order.
    #[inline]
    pub(super) fn lookup(self, key: SortKey<'_>) -> Option<T::View<'a>> {
        match self {
            FormRef::Small(small) => run_of::<T>(small).get(self.locate(key)?.row()),
            FormRef::Large(large) => large.rows.lookup(key),
        }
    }

    /// Whether there is such a row, among rows in the order of their hashes.
    #[inline]
    pub(super) fn has_sorted(self, key: SortKey<'_>) -> bool {
        match self {
            FormRef::Small(small) => {
                let run = run_of::<T>(small);
                run.position(key, run.tag(key.number)).is_some()
            }
            FormRef::Large(large) => large.rows.lookup(key).is_some(),
        }
    }

    /// The place of that row.
    pub(super) fn locate(self, key: SortKey<'_>) -> Option<TreePath> {
        let FormRef::Small(small) = self else {
            return self.find(key).ok();
        };
        let run = run_of::<T>(small);
        let at = run.scan(key.bytes, run.tag(key.number), usize::MAX).ok()?;
        Some(TreePath::default().at(at))
    }

    /// As [`Tree::find`], for rows in the order of their hashes.
    pub(super) fn find(self, key: SortKey<'_>) -> Result<TreePath, TreePath> {
        match self {
            FormRef::Small(small) => {
                let run = run_of::<T>(small);
                let tag = run.tag(key.number);
                TreePath::default().found(run.find(key, tag), tag)
            }
            FormRef::Large(large) => large.rows.find(key),
        }
    }

    /// The place of a position, for a row with this hash if rows have tags.
    #[inline]
    pub(super) fn place(self, position: usize, hash: u64) -> TreePath {
        match self {
            FormRef::Small(small) => {
                let mut place = TreePath::default().at(position);
                place.tag = Some(run_of::<T>(small).tag(hash));
                place
            }
            FormRef::Large(large) => large.rows.place(position),
        }
    }

    #[inline]
    pub(super) fn item(self, place: &TreePath) -> T::View<'a> {
        match self {
            FormRef::Small(small) => run_of::<T>(small)
                .get(place.row())
                .expect("the place has a row"),
            FormRef::Large(large) => large.rows.item(place),
        }
    }
}

impl<T: Row> PartialEq for FormRef<'_, T> {
    fn eq(&self, other: &Self) -> bool {
        self.digest() == other.digest() && self.rows().iter().eq(other.rows().iter())
    }
}

impl<T: Row, X> Default for Form<T, X> {
    fn default() -> Self {
        Form::Small(Block::new((), &[], T::TAGS != Tags::None, &[]))
    }
}

/// Writes a row of a page, and returns it with its bytes in a snapshot.
#[inline]
fn write<'a, T: Row>(view: T::View<'_>, out: &'a mut Writer) -> (Cow<'a, [u8]>, u64) {
    let spill = T::write(view, out);
    let raw = Raw::new(out, spill.as_ref());
    let bytes = T::bytes(raw);
    if spill.is_none() {
        return (Cow::Borrowed(out), bytes);
    }
    let string = T::last_string(raw).expect("only the last string of a page's row is long");
    (unspilled(out, string).into(), bytes)
}

impl<T: Row, X: Clone + Default> Form<T, X> {
    #[inline(always)]
    pub(super) fn view(&self) -> FormRef<'_, T, X> {
        match self {
            Form::Small(block) => FormRef::Small(block.bytes()),
            Form::Large(large) => FormRef::Large(large),
        }
    }

    #[inline]
    pub(super) fn prefetch(&self) {
        match self {
            Form::Small(block) => {
                tree::prefetch_all(&block.bytes()[..block.bytes().len().min(256)])
            }
            Form::Large(large) => tree::prefetch(&large.rows),
        }
    }

    /// Sets the digest after a change.
    pub(super) fn set_digest(&mut self, digest: u64) {
        match self {
            Form::Small(block) => {
                block.parts_mut().1[..BYTES].copy_from_slice(&digest.to_le_bytes())
            }
            Form::Large(large) => Arc::make_mut(large).digest = digest,
        }
    }

    /// Replaces a term of a digest that is a sum.
    pub(super) fn replace_term(&mut self, old: u64, new: u64) {
        self.set_digest(self.view().digest().wrapping_sub(old).wrapping_add(new));
    }

    pub(super) fn set_flags(&mut self, changed: Flags, value: bool) {
        let mut flags = self.view().flags();
        flags.set(changed, value);
        match self {
            Form::Small(block) => block.parts_mut().1[FLAGS] = flags.bits(),
            Form::Large(large) => Arc::make_mut(large).flags = flags,
        }
    }

    /// Puts a small form into the front of its page, or removes that.
    pub(super) fn set_annex(&mut self, annex: Option<&[u8]>) {
        let Form::Small(block) = self else {
            unreachable!("only a page has an annex");
        };
        let old = trimmed(block.bytes());
        let (page, mut bytes) = (&old[Sums::length(old)..], Vec::with_capacity(old.len()));
        bytes.extend_from_slice(&old[..FRONT]);
        bytes[FLAGS] &= !Flags::ANNEX.bits();
        if let Some(annex) = annex {
            bytes[FLAGS] |= Flags::ANNEX.bits();
            bytes.extend(
                u16::try_from(annex.len())
                    .expect("it is small")
                    .to_le_bytes(),
            );
            bytes.extend_from_slice(annex);
        }
        bytes.extend_from_slice(page);
        *block = Block::copy_of((), &bytes, bytes.len());
    }

    /// Whether it is a page that has reached these limits, or can't take an element of this length.
    #[inline]
    pub(super) fn is_full(
        &self,
        (rows, bytes): (usize, usize),
        length: usize,
        source: Source,
    ) -> bool {
        let bytes = match source {
            Source::Command => bytes,
            Source::Snapshot => (bytes + IN_PAGE + BESIDE_STRING).saturating_sub(length),
        };
        matches!(self, Form::Small(block) if block.page().len() >= rows || block.page().used() >= bytes || length > IN_PAGE)
    }

    /// Prepares for an element of this length. Earlier places become invalid.
    #[inline]
    pub(super) fn make_room(&mut self, length: usize, source: Source) {
        if self.is_full(PAGE, length, source) {
            self.large();
        }
    }

    /// The trees, for a change. A page is converted first; it has to be in the tree's order, and have no annex.
    pub(super) fn large(&mut self) -> &mut Large<T, X> {
        if let form @ FormRef::Small(_) = self.view() {
            *self = Form::Large(Arc::new(Large {
                rows: Tree::of(form.rows().iter()),
                extra: X::default(),
                digest: form.digest(),
                flags: form.flags(),
                peak: 0,
            }));
        }
        let Form::Large(large) = self else {
            unreachable!("it was converted");
        };
        let large = Arc::make_mut(large);
        large.peak = (large.peak).max(large.rows.len().try_into().unwrap_or(u8::MAX));
        large
    }

    /// Puts the rows of a page into the order of their hashes.
    pub(super) fn sort(&mut self) {
        if let Form::Small(block) = self {
            let run = run_of::<T>(block.bytes());
            let rows: Vec<_> = by_hash(run, |_| true)
                .iter()
                .map(|at| run.page.tagged_row((*at).into()))
                .collect();
            *block = Block::new(
                (),
                &block.bytes()[..Sums::length(block.bytes())],
                true,
                &rows,
            );
        }
    }

    /// Whether it is a tree that should become a page. It has to lose half of its rows first, so those removals pay for both
    /// conversions. Otherwise one long element that comes and goes would rebuild it each time.
    #[inline]
    pub(super) fn has_shrunk(&self) -> bool {
        let Form::Large(large) = self else {
            return false;
        };
        large.rows.len() <= SHRUNK.0.min(usize::from(large.peak) / 2)
            && large.rows.bytes() <= SHRUNK.1
    }

    /// The same value as a page with its rows in this order. They have to fit.
    pub(super) fn as_page<'a>(&self, rows: impl Iterator<Item = T::View<'a>>) -> Self {
        let mut page = Form::default();
        rows.enumerate()
            .for_each(|(at, row)| page.insert(&TreePath::default().at(at), row));
        page.set_digest(self.view().digest());
        page.set_flags(self.view().flags(), true);
        page
    }

    /// Turns a tree that has shrunk into a page, without its extra.
    #[inline]
    pub(super) fn shrink(&mut self) {
        if self.has_shrunk() {
            *self = self.as_page(self.view().rows().iter());
        }
    }

    /// Inserts a row for which there is room.
    pub(super) fn insert(&mut self, place: &TreePath, view: T::View<'_>) {
        let Form::Small(block) = self else {
            return self.large().rows.insert(place, view);
        };
        let mut out = Writer::new(IN_ROW);
        let (row, bytes) = write::<T>(view, &mut out);
        let tag = || run_of::<T>(block.bytes()).tag(T::number(Raw::new(&row, None)));
        let tag = place.tag.unwrap_or_else(tag);
        block.insert(place.row(), (tag, &row));
        recount(block, 0, bytes);
    }

    /// Replaces a row by one with the same key, for which there is room.
    pub(super) fn replace(&mut self, place: &TreePath, view: T::View<'_>) {
        let Form::Small(block) = self else {
            return self.large().rows.replace(place, view);
        };
        let (old, mut out) = (
            T::bytes(run_of::<T>(block.bytes()).raw(place.row())),
            Writer::new(IN_ROW),
        );
        let (row, new) = write::<T>(view, &mut out);
        block.replace(place.row(), &row);
        recount(block, old, new);
    }

    pub(super) fn remove(&mut self, place: &TreePath) {
        match self {
            Form::Small(_) => self.drain(place.row()..place.row() + 1),
            Form::Large(_) => drop(self.large().rows.remove(place)),
        }
    }

    /// Removes the rows at these positions.
    pub(super) fn drain(&mut self, positions: Range<usize>) {
        let Form::Small(block) = self else {
            return self.large().rows.drain(positions);
        };
        let old = run_of::<T>(block.bytes()).bytes(positions.clone());
        block.remove(positions);
        recount(block, old, 0);
    }
}

impl<T: Row, X: Allocated> Allocated for Form<T, X> {
    #[inline]
    fn allocated(&self) -> usize {
        match self {
            Form::Small(block) => block.allocated(),
            Form::Large(large) => {
                of_shared::<Large<T, X>>() + large.rows.allocated() + large.extra.allocated()
            }
        }
    }
}

impl<T: Row, X: Clone + Relocate> Relocate for Form<T, X> {
    fn relocate(&mut self, pass: &mut Pass) {
        match self {
            Form::Small(block) => block.relocate(pass),
            Form::Large(large) => pass.within(large, |pass, large| {
                pass.all(&mut [&mut large.rows, &mut large.extra])
            }),
        }
    }
}

/// The positions of the rows with some tags, in the order of their hashes. There are at most 256 rows.
fn by_hash<T: Row>(run: Run<'_, T>, is_wanted: impl Fn(u8) -> bool) -> Vec<u8> {
    let tags = run
        .page
        .tags()
        .iter()
        .zip(0..=u8::MAX)
        .filter(|(tag, _)| is_wanted(**tag));
    let mut tagged: SmallVec<u16, 128> = tags
        .map(|(tag, at)| u16::from_be_bytes([*tag, at]))
        .collect();
    tagged.sort_unstable();
    let mut order: Vec<u8> = tagged.iter().map(|both| both.to_be_bytes()[1]).collect();
    let tag = |at: &u8| run.page.tags()[usize::from(*at)];
    for tied in order.chunk_by_mut(|one, other| tag(one) == tag(other)) {
        sort_tied(run, tied);
    }
    order
}

fn sort_tied<T: Row>(run: Run<'_, T>, tied: &mut [u8]) {
    let key = |at: &u8| {
        let raw = run.raw((*at).into());
        (T::number(raw), T::name(raw))
    };
    for next in 1..tied.len() {
        let own = key(&tied[next]);
        let at = tied[..next].partition_point(|known| key(known) < own);
        tied[at..=next].rotate_right(1);
    }
}

/// The elements of a value in some order.
#[derive(Clone, Debug)]
pub(crate) enum Rows<'a, T: Row> {
    /// A small form, as it is stored.
    Small(&'a [u8]),
    /// A small form by its hashes, although it is stored in another order.
    Reordered(&'a [u8]),
    Tree(&'a Tree<T>),
}

impl<T: Row> Copy for Rows<'_, T> {}

impl<'a, T: Row> Rows<'a, T> {
    #[inline]
    pub(crate) fn len(self) -> usize {
        match self {
            Rows::Small(small) | Rows::Reordered(small) => run_of::<T>(small).len(),
            Rows::Tree(tree) => tree.len(),
        }
    }

    /// Their bytes in a snapshot.
    #[inline]
    pub(crate) fn bytes(self) -> u64 {
        match self {
            Rows::Small(small) | Rows::Reordered(small) => bytes_of(small),
            Rows::Tree(tree) => tree.bytes(),
        }
    }

    /// Whether their value is [tiny](is_tiny).
    #[inline]
    pub(crate) fn is_tiny(self) -> bool {
        matches!(self, Rows::Small(small) | Rows::Reordered(small) if small[FLAGS] & Flags::OUTGROWN.bits() == 0)
    }

    pub(crate) fn get(self, position: usize) -> Option<T::View<'a>> {
        match self {
            Rows::Small(small) => run_of::<T>(small).get(position),
            Rows::Reordered(small) => {
                let run = run_of::<T>(small);
                let below = |tag: u8| {
                    usize::from(
                        run.page
                            .tags()
                            .iter()
                            .map(|known| u8::from(*known < tag))
                            .sum::<u8>(),
                    )
                };
                let tag = (bisect(1..256, |tag| below(tag as u8) <= position) - 1) as u8;
                let tied = by_hash(run, |known| known == tag);
                run.get((*tied.get(position - below(tag))?).into())
            }
            Rows::Tree(tree) => tree.get(position),
        }
    }

    /// Number of elements from the first on for which something holds, by a binary search that is the
    /// same in every form.
    pub(crate) fn partition_point(self, holds: impl Fn(T::View<'a>) -> bool) -> usize {
        bisect(0..self.len(), |at| self.get(at).is_some_and(&holds))
    }

    /// Number of sorted elements from the first on for whose [numbers](Row::number) something holds.
    pub(crate) fn count_while(self, holds: impl Fn(u64) -> bool) -> usize {
        let (run, order) = match self {
            Rows::Tree(tree) => return tree.position(&tree.place_after(holds)),
            Rows::Small(small) => (run_of::<T>(small), None),
            Rows::Reordered(small) => (run_of(small), Some(by_hash::<T>(run_of(small), |_| true))),
        };
        let stored = |at: usize| order.as_ref().map_or(at, |order| order[at].into());
        bisect(0..run.len(), |at| holds(T::number(run.raw(stored(at)))))
    }

    /// Number of elements below a key, if they are stored in order.
    pub(super) fn count_below(self, key: SortKey<'_>) -> usize {
        match self {
            Rows::Tree(tree) => tree.count_below(key),
            Rows::Small(small) | Rows::Reordered(small) => {
                let run = run_of::<T>(small);
                run.search(0..run.len(), key).unwrap_or_else(|at| at)
            }
        }
    }

    pub(crate) fn iter(self) -> Iter<'a, T> {
        self.iter_from(0)
    }

    /// Those from a position on.
    pub(crate) fn iter_from(self, position: usize) -> Iter<'a, T> {
        match self {
            Rows::Small(small) => Iter::Stored(tree::Range::within(run_of(small), position)),
            Rows::Reordered(small) => Iter::Reordered(
                run_of(small),
                by_hash::<T>(run_of(small), |_| true),
                position,
            ),
            Rows::Tree(tree) => Iter::Stored(tree.iter_from(position)),
        }
    }

    /// The page or the leaf with the row that is stored at a position, and the row's index there.
    pub(super) fn run_at(self, position: usize) -> (Run<'a, T>, usize) {
        match self {
            Rows::Small(small) | Rows::Reordered(small) => (run_of(small), position),
            Rows::Tree(tree) => tree.run_at(position),
        }
    }

    /// Those before a position, the last one first.
    pub(crate) fn iter_back(self, end: usize) -> impl Iterator<Item = T::View<'a>> {
        let mut leaf = None;
        (0..end).rev().filter_map(move |position| {
            let Rows::Tree(tree) = self else {
                return self.get(position);
            };
            leaf.take_if(|(_, first)| position < *first);
            let (run, first) = leaf.get_or_insert_with(|| {
                let (run, at) = tree.run_at(position);
                (run, position - at)
            });
            run.get(position - *first)
        })
    }

    /// Those from one on that doesn't start after this byte of their snapshot, and how many bytes
    /// are between its start and that byte.
    pub(crate) fn iter_from_byte(self, offset: u64) -> (Iter<'a, T>, u64) {
        let Rows::Tree(tree) = self else {
            return (self.iter(), offset);
        };
        let (range, skip) = tree.range_from_byte(offset);
        (Iter::Stored(range), skip)
    }

    /// The bytes in a snapshot of the rows that are stored at these positions.
    pub(crate) fn bytes_between(self, positions: Range<usize>) -> usize {
        match self {
            Rows::Tree(tree) => tree.bytes_between(positions),
            Rows::Small(small) | Rows::Reordered(small) => {
                let run = run_of::<T>(small);
                let others = run.bytes(0..positions.start) + run.bytes(positions.end..run.len());
                (self.bytes() - others) as usize
            }
        }
    }
}

/// An iterator over elements.
#[derive(Debug)]
pub(crate) enum Iter<'a, T: Row> {
    Stored(tree::Range<'a, T>),
    /// With the position of each row, and the index of the next one among those.
    Reordered(Run<'a, T>, Vec<u8>, usize),
}

impl<'a, T: Row> Iterator for Iter<'a, T> {
    type Item = T::View<'a>;

    #[inline]
    fn next(&mut self) -> Option<T::View<'a>> {
        match self {
            Iter::Stored(range) => range.next(),
            Iter::Reordered(run, order, next) => {
                run.get((*order.get(*next)?).into()).inspect(|_| *next += 1)
            }
        }
    }
}
