//! A sequence of rows in which any position, key and byte is found in logarithmic time: a B+ tree
//! whose inner nodes store how much is below them. Sorted by their keys, the rows are a map.
//!
//! A leaf packs its rows into one allocation. What is too long for that, a row *spills* into an allocation of its own.
//!
//! The standard library's map can't count a range without walking it, and the crates that can
//! aren't persistent. Clones share nodes, and a node is copied when one of them changes it. So
//! cloning a large tree takes no longer than cloning a small one.

mod build;
mod compare;
mod expiring;
mod hints;
mod ids;
mod index;
mod leaf;
mod node;
mod page;
mod prefix;
mod route;
mod search;
mod sums;

use std::fmt::Debug;
use std::slice;

use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use triomphe::Arc;

use super::allocated::Allocated;
use super::defrag::{Pass, Relocate};
use super::element::{Element, IN_LEAF, Writer};

pub(crate) use build::Written;
pub(crate) use expiring::Expiring;
use expiring::Summaries;
pub(crate) use ids::{LeafId, Observer};
pub(crate) use index::SortKey;
use leaf::{Growth, Leaf};
pub(crate) use leaf::{Run, bisect};
pub(crate) use node::shortest_above;
use node::{Change, Child, Edges, Inner, Node};
pub(crate) use page::{Block, Page, Preamble, size_class};
pub(crate) use prefix::SPILLED_NAME;
use route::Route;
pub(crate) use search::{Purpose, Seen, TOGETHER, Together};
use sums::Term;
pub(crate) use sums::{inverse, power};

/// The bytes of a cache line.
const LINE: usize = 64;

/// Most children of a node.
const MOST: usize = 32;

/// The byte that a leaf stores for each row, so that a search reads few rows. With tags, a row's name alone identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tags {
    None,
    /// A byte of the name's hash.
    Hashed,
    /// For rows whose number is a hash, and isn't stored: a byte that has the order of the numbers.
    Ordered,
}

/// A row as it is stored.
#[derive(Clone, Debug)]
pub(crate) struct Raw<'a, S> {
    pub(crate) bytes: &'a [u8],
    pub(crate) spill: Option<&'a S>,
    /// The start of its name, which its bytes lack.
    pub(crate) prefix: &'a [u8],
}

impl<'a, S> Raw<'a, S> {
    /// A row as it was written.
    #[inline(always)]
    pub(crate) fn new(bytes: &'a [u8], spill: Option<&'a S>) -> Self {
        let prefix = &[];
        Raw {
            bytes,
            spill,
            prefix,
        }
    }

    /// The same row with this spill.
    #[inline(always)]
    pub(crate) fn with(self, spill: Option<&'a S>) -> Self {
        Raw { spill, ..self }
    }
}

impl<S: Clone> Copy for Raw<'_, S> {}

/// A format of rows.
pub(crate) trait Row: Clone + Debug + 'static {
    /// What readers and writers see of a row.
    type View<'a>: Copy + Debug + PartialEq;
    /// It should be cheap to clone.
    type Spill: Clone + Debug + Default + Relocate + Allocated;

    const TAGS: Tags = Tags::None;
    /// The limits of a leaf.
    const MOST_ROWS: usize = 64;
    const MOST_BYTES: usize = 2048;
    /// The longest string that isn't spilled.
    const LONGEST: usize = IN_LEAF;
    /// Whether a leaf stores the start of its names only once. Such rows have no number, and begin as [`prefix`] says.
    const HAS_PREFIX: bool = false;
    /// Whether its spills count as [`Allocated`]. A second order of the same names shares them with the first.
    const OWNS_SPILLS: bool = true;
    /// Whether rows have a [`Row::deadline`]. Such a tree changes one row at a time.
    const HAS_DEADLINES: bool = false;
    /// The odd base of its leaves' [`sums`], or 0 if they have none. Such rows have no [`Tags::Ordered`].
    const BASE: u64 = 0;

    fn read(raw: Raw<'_, Self::Spill>) -> Self::View<'_>;
    fn write(view: Self::View<'_>, out: &mut Writer) -> Option<Self::Spill>;

    /// How many bytes it has in a snapshot.
    fn bytes(raw: Raw<'_, Self::Spill>) -> u64;

    /// The first part of its [`SortKey`].
    #[inline]
    fn number(_: Raw<'_, Self::Spill>) -> u64 {
        0
    }

    /// The second part, without the prefix.
    #[inline]
    fn name(_: Raw<'_, Self::Spill>) -> Element<'_> {
        Element::default()
    }

    /// The deadline in a row's bytes, or 0.
    #[inline]
    fn deadline(_: &[u8]) -> u64 {
        0
    }

    /// The bytes of a row that a leaf holds in place, although [`Row::write`] would spill it.
    #[inline]
    fn long_row(_: Self::View<'_>) -> Option<Vec<u8>> {
        None
    }

    /// The string at the end of a row that has spilled only that. A small collection stores it in place.
    fn last_string(_: Raw<'_, Self::Spill>) -> Option<&[u8]> {
        None
    }

    /// Starts to load what a spill points to into the processor's cache.
    #[inline]
    fn prefetch(_: &Self::Spill) {}
}

/// The tree. All methods except iteration take logarithmic time.
#[derive(Clone, Debug)]
pub(crate) struct Tree<T: Row> {
    root: Node<T>,
    /// Number of its rows, and their bytes in a snapshot.
    count: usize,
    bytes: u64,
    /// The allocations of its nodes and spills.
    allocated: usize,
}

/// Where a row is, or would be inserted, as long as the tree doesn't change in any way.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TreePath {
    /// The index in each inner node from the root down, and in the leaf.
    children: Route,
    row: u16,
    /// The tag of a key that wasn't found.
    pub(crate) tag: Option<u8>,
}

impl TreePath {
    /// Another place in the same leaf.
    #[inline(always)]
    pub(crate) fn at(self, row: usize) -> TreePath {
        TreePath {
            row: u16::try_from(row).expect("leaves are small"),
            ..self
        }
    }

    /// The result of a search in its leaf.
    #[inline(always)]
    pub(crate) fn found(self, row: Result<usize, usize>, tag: u8) -> Result<TreePath, TreePath> {
        let tag = Some(tag);
        row.map(|row| self.at(row)).map_err(|row| TreePath {
            tag,
            ..self.at(row)
        })
    }

    #[inline(always)]
    pub(crate) fn row(&self) -> usize {
        self.row.into()
    }
}

impl<T: Row> Default for Tree<T> {
    fn default() -> Tree<T> {
        let root = Node::Leaf(Leaf::default());
        Tree {
            allocated: root.own_bytes(),
            root,
            count: 0,
            bytes: 0,
        }
    }
}

impl<T: Row> Tree<T> {
    /// Number of rows.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of all rows in a snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Goes down to the start of a leaf.
    #[inline(always)]
    fn descend(&self, mut child_for: impl FnMut(&Inner<T>) -> usize) -> (TreePath, &Leaf<T>) {
        let (mut place, mut node, mut level) = (TreePath::default(), &self.root, 0);
        loop {
            match node {
                Node::Leaf(leaf) => return (place, leaf),
                Node::Inner(inner) => {
                    let at = child_for(inner);
                    place.children.push(level, at);
                    (node, level) = (&inner.children[at].node, level + 1);
                }
            }
        }
    }

    /// Goes down to a place's leaf. `step` gets the children of each node, and the index among them.
    #[inline(always)]
    fn follow<'a>(
        &'a self,
        place: &TreePath,
        step: impl FnMut(&'a [Child<T>], usize),
    ) -> Run<'a, T> {
        self.follow_to_leaf(place, step).run()
    }

    #[inline(always)]
    fn follow_to_leaf<'a>(
        &'a self,
        place: &TreePath,
        mut step: impl FnMut(&'a [Child<T>], usize),
    ) -> &'a Leaf<T> {
        let (mut node, mut route) = (&self.root, place.children);
        loop {
            match node {
                Node::Leaf(leaf) => return leaf,
                Node::Inner(inner) => {
                    let at = route.pop();
                    step(&inner.children, at);
                    node = &inner.children[at].node;
                }
            }
        }
    }

    /// The place of a position; the end for positions beyond it.
    pub(crate) fn place(&self, mut position: usize) -> TreePath {
        let mut count = self.count;
        let (place, _) = self.descend(|Inner { children, .. }| {
            let mut at = children.len() - 1;
            if let Some(within) = position.checked_sub(count - children[at].count) {
                position = within;
            } else {
                at = 0;
                while position >= children[at].count {
                    position -= children[at].count;
                    at += 1;
                }
            }
            count = children[at].count;
            at
        });
        place.at(position.min(count))
    }

    /// Number of rows before a place.
    pub(crate) fn position(&self, place: &TreePath) -> usize {
        let (mut before, mut count) = (place.row(), self.count);
        let sum = |children: &[Child<T>]| children.iter().map(|child| child.count).sum::<usize>();
        self.follow(place, |children, at| {
            // Each child is a cache line, so it reads the fewer ones.
            before += match 2 * at < children.len() {
                true => sum(&children[..at]),
                false => count - sum(&children[at..]),
            };
            count = children[at].count;
        });
        before
    }

    /// Bytes of the rows between two positions.
    pub(crate) fn bytes_between(&self, positions: std::ops::Range<usize>) -> usize {
        let [start, end] = [positions.start, positions.end].map(|position| self.place(position));
        let bytes = match start.children == end.children {
            true => self.follow(&start, |_, _| {}).bytes(start.row()..end.row()),
            false => self.offset(&end) - self.offset(&start),
        };
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Bytes of the rows before a place.
    pub(crate) fn offset(&self, place: &TreePath) -> u64 {
        let (mut before, mut of_leaf) = (0, self.bytes);
        let run = self.follow(place, |children, at| {
            before += children[..at].iter().map(|child| child.bytes).sum::<u64>();
            of_leaf = children[at].bytes;
        });
        match place.row() {
            at if 2 * at < run.len() => before + run.bytes(0..at),
            at => before + of_leaf - run.bytes(at..run.len()),
        }
    }

    /// The row at a place where one was found.
    #[inline]
    pub(crate) fn item(&self, place: &TreePath) -> T::View<'_> {
        self.follow(place, |_, _| {})
            .get(place.row())
            .expect("the place has a row")
    }

    /// The first row of a tree that has some.
    #[inline]
    pub(crate) fn first(&self) -> T::View<'_> {
        T::read(self.root.first())
    }

    /// The row at a position.
    pub(crate) fn get(&self, position: usize) -> Option<T::View<'_>> {
        (position < self.count).then(|| self.item(&self.place(position)))
    }

    /// The leaf of the row at a position, and the row's index there.
    pub(crate) fn run_at(&self, position: usize) -> (Run<'_, T>, usize) {
        let place = self.place(position);
        (self.follow(&place, |_, _| {}), place.row())
    }

    /// The rows from a place on.
    pub(crate) fn range(&self, place: &TreePath) -> Range<'_, T> {
        let mut path = SmallVec::new();
        let run = self.follow(place, |children, at| path.push(children[at + 1..].iter()));
        Range {
            path,
            run,
            at: place.row(),
        }
    }

    /// All rows.
    pub(crate) fn iter(&self) -> Range<'_, T> {
        self.range(&TreePath::default())
    }

    /// The rows from a position on.
    pub(crate) fn iter_from(&self, position: usize) -> Range<'_, T> {
        self.range(&self.place(position))
    }

    /// The rows from the one on that has the byte at `offset`, and how many bytes of that one are
    /// before it.
    pub(crate) fn range_from_byte(&self, mut offset: u64) -> (Range<'_, T>, u64) {
        // Skips what ends before the offset.
        let mut ends_before = |bytes: u64| {
            let before = bytes <= offset;
            offset -= if before { bytes } else { 0 };
            before
        };
        let (place, leaf) = self.descend(|inner| {
            let others = &inner.children[..inner.children.len() - 1];
            others
                .iter()
                .take_while(|child| ends_before(child.bytes))
                .count()
        });
        let run = leaf.run();
        let at = (0..run.len())
            .take_while(|at| ends_before(T::bytes(run.raw(*at))))
            .count();
        (self.range(&place.at(at)), offset)
    }

    #[inline(always)]
    fn change(&mut self, place: &TreePath, change: impl FnOnce(&mut Leaf<T>, usize) -> Growth) {
        self.change_observed(place, None, change);
    }

    #[inline(always)]
    fn change_observed(
        &mut self,
        place: &TreePath,
        observer: Option<&mut (dyn Observer<T> + 'static)>,
        change: impl FnOnce(&mut Leaf<T>, usize) -> Growth,
    ) {
        self.change_with(place, (None, observer), |leaf, at| {
            let growth = change(leaf, at);
            leaf.set_sum(None);
            growth
        });
    }

    /// The same for a change that sets the leaf's sum.
    #[inline(always)]
    fn change_with(
        &mut self,
        place: &TreePath,
        (term, observer): (
            Option<Term<'_, T>>,
            Option<&mut (dyn Observer<T> + 'static)>,
        ),
        change: impl FnOnce(&mut Leaf<T>, usize) -> Growth,
    ) {
        let mut change = Some(change);
        let apply =
            &mut |leaf: &mut Leaf<T>, at| change.take().expect("a place has one leaf")(leaf, at);
        self.change_by(
            place,
            &mut Change {
                apply,
                term,
                observer,
            },
        );
    }

    fn change_by(&mut self, place: &TreePath, change: &mut Change<'_, T>) {
        let (edges, mut right) = (
            Edges {
                is_first: true,
                is_last: true,
            },
            None,
        );
        let growth = self
            .root
            .change((place.children, place.row()), edges, change, &mut right);
        self.count = self.count.wrapping_add_signed(growth.rows);
        self.bytes = self.bytes.wrapping_add_signed(growth.bytes);
        self.allocated = self.allocated.wrapping_add_signed(growth.allocated);
        if let Some(right) = right {
            self.allocated += right.node.own_bytes();
            let left = Child {
                separator: Default::default(),
                count: self.count - right.count,
                bytes: self.bytes - right.bytes,
                node: self.root.clone(),
            };
            let summaries = Summaries::of(&[left.node.expiring(), right.node.expiring()]);
            self.root = Node::Inner(Arc::new(Inner::of(vec![left, right], summaries)));
            self.allocated += self.root.own_bytes();
        }
        while let Node::Inner(inner) = &self.root
            && let [only] = &inner.children[..]
        {
            self.allocated -= self.root.own_bytes();
            self.root = only.node.clone();
        }
    }

    /// Inserts a row at a place; in a sorted tree the one that [`Tree::find`] gave, or the end.
    pub(crate) fn insert(&mut self, place: &TreePath, view: T::View<'_>) {
        self.insert_observed(place, None, view);
    }

    pub(crate) fn insert_observed(
        &mut self,
        place: &TreePath,
        observer: Option<&mut (dyn Observer<T> + 'static)>,
        view: T::View<'_>,
    ) {
        Tree::<T>::write_row(view, |row, spill| {
            self.change_observed(place, observer, |leaf, at| {
                leaf.insert(at, place.tag, row, spill)
            })
        });
    }

    /// Gives `store` the bytes and the spill of a new row.
    #[inline(always)]
    fn write_row(view: T::View<'_>, store: impl FnOnce(&mut [u8], Option<T::Spill>)) {
        if let Some(mut row) = T::long_row(view) {
            return store(&mut row, None);
        }
        let mut out = Writer::new(T::LONGEST);
        let spill = T::write(view, &mut out);
        store(&mut out, spill);
    }

    /// Changes the row at a place, but not its key. `change` gets the row and its spill apart, and writes the whole new row.
    /// It returns [`Row::bytes`] before and after.
    #[inline]
    pub(crate) fn update(
        &mut self,
        place: &TreePath,
        change: impl FnOnce(Raw<'_, T::Spill>, &mut Option<T::Spill>, &mut Writer) -> [u64; 2],
    ) {
        self.update_observed(place, None, change);
    }

    #[inline]
    pub(crate) fn update_observed(
        &mut self,
        place: &TreePath,
        observer: Option<&mut (dyn Observer<T> + 'static)>,
        change: impl FnOnce(Raw<'_, T::Spill>, &mut Option<T::Spill>, &mut Writer) -> [u64; 2],
    ) {
        self.change_observed(place, observer, |leaf, at| leaf.update(at, change));
    }

    /// Replaces the row at a place by one with the same key.
    pub(crate) fn replace(&mut self, place: &TreePath, view: T::View<'_>) {
        self.update(place, |raw, spill, out| {
            let old = std::mem::replace(spill, T::write(view, out));
            [raw.with(old.as_ref()), Raw::new(out, spill.as_ref())].map(T::bytes)
        });
    }

    /// Removes the row at a place, and returns its spill.
    pub(crate) fn remove(&mut self, place: &TreePath) -> Option<T::Spill> {
        self.remove_observed(place, None)
    }

    pub(crate) fn remove_observed(
        &mut self,
        place: &TreePath,
        observer: Option<&mut (dyn Observer<T> + 'static)>,
    ) -> Option<T::Spill> {
        let mut removed = None;
        self.change_observed(place, observer, |leaf, at| {
            leaf.remove(at..at + 1, |spill| removed = Some(spill))
        });
        removed
    }

    /// Removes the rows at these positions, a leaf at a time.
    pub(crate) fn drain(&mut self, positions: std::ops::Range<usize>) {
        assert!(
            positions.is_empty() || positions.end <= self.count,
            "there are no such rows"
        );
        let kept = self.count - positions.len();
        while let left @ 1.. = self.count - kept {
            let (place, mut bytes) = (self.place(positions.start), self.bytes);
            self.follow(&place, |children, at| bytes = children[at].bytes);
            self.change(&place, |leaf, at| match at == 0 && leaf.len() <= left {
                true => leaf.clear(bytes),
                false => leaf.remove(at..leaf.len().min(at + left), drop),
            });
        }
    }

    /// Removes the rows for which `keeps` is false. It sees each row once, in order, and this changes each leaf once.
    pub(crate) fn retain(&mut self, mut keeps: impl FnMut(Raw<'_, T::Spill>) -> bool) {
        let mut position = 0;
        while position < self.count {
            position = self.retain_in_leaf(position, &mut keeps);
        }
    }

    /// The same from a position to the end of its leaf. Returns the position of the next row.
    pub(crate) fn retain_in_leaf(
        &mut self,
        mut position: usize,
        keeps: impl FnMut(Raw<'_, T::Spill>) -> bool,
    ) -> usize {
        self.change(&self.place(position), |leaf, at| {
            let growth = leaf.retain(at, keeps);
            position += leaf.len() - at;
            growth
        });
        position
    }

    /// Whether something is only in this clone of it: to free that may take long.
    pub(crate) fn has_own_nodes(&self) -> bool {
        self.root.is_unique()
    }
}

impl<T: Row> Allocated for Tree<T> {
    #[inline]
    fn allocated(&self) -> usize {
        self.allocated
    }
}

impl<T: Row> Relocate for Tree<T> {
    fn relocate(&mut self, pass: &mut Pass) {
        self.root.relocate(pass);
    }
}

/// Starts to load the first bytes of a value into the processor's cache.
#[inline]
pub(crate) fn prefetch<T>(value: &T) {
    prefetch_index(slice::from_ref(value), 0);
}

/// The same for a string: all of a short one, and both ends of a longer one.
#[inline]
pub(crate) fn prefetch_bytes(bytes: &[u8]) {
    if let Some(last) = bytes.len().checked_sub(1) {
        prefetch_index(bytes, 0);
        prefetch_index(bytes, last);
    }
}

/// The same for all of a few kilobytes.
#[inline]
pub(crate) fn prefetch_all(bytes: &[u8]) {
    bytes.iter().step_by(LINE).for_each(prefetch);
    bytes.last().into_iter().for_each(prefetch);
}

/// Loads a few kilobytes into the processor's cache. A processor drops prefetches while many are under way, and doesn't drop reads.
#[inline]
pub(crate) fn load_all<N: Copy + Into<u64>>(numbers: &[N]) {
    let lines = numbers
        .iter()
        .step_by(LINE / size_of::<N>())
        .chain(numbers.last());
    std::hint::black_box(lines.fold(0, |all, number| all | (*number).into()));
}

impl<T: Row> PartialEq for Tree<T> {
    fn eq(&self, other: &Tree<T>) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

/// An iterator over rows.
#[derive(Debug)]
pub(crate) struct Range<'a, T: Row> {
    /// The unvisited children of each inner node on the path from the root; the deepest is last.
    path: SmallVec<slice::Iter<'a, Child<T>>, 4>,
    /// The leaf, and the position of the next row in it.
    run: Run<'a, T>,
    at: usize,
}

impl<'a, T: Row> Range<'a, T> {
    /// The rows of one run, from a position on.
    pub(crate) fn within(run: Run<'a, T>, at: usize) -> Self {
        Range {
            path: SmallVec::new(),
            run,
            at,
        }
    }

    /// The later leaves of the same node.
    fn next_leaves(&self) -> impl Iterator<Item = &'a Leaf<T>> {
        let children = self.path.last().cloned().unwrap_or_default();
        children.filter_map(|child| match &child.node {
            Node::Leaf(leaf) => Some(leaf),
            Node::Inner(_) => None,
        })
    }

    fn enter_next_leaf(&mut self) -> Option<()> {
        loop {
            match self.path.last_mut()?.next().map(|child| &child.node) {
                Some(Node::Leaf(leaf)) => {
                    (self.run, self.at) = (leaf.run(), 0);
                    return Some(());
                }
                Some(Node::Inner(inner)) => self.path.push(inner.children.iter()),
                None => drop(self.path.pop()),
            }
        }
    }

    /// The next row as it is stored.
    #[inline(always)]
    pub(crate) fn next_raw(&mut self) -> Option<Raw<'a, T::Spill>> {
        if self.at >= self.run.len() {
            self.enter_next_leaf()?;
        }
        self.at += 1;
        Some(self.run.raw(self.at - 1))
    }

    /// Starts to load the beginnings of the next rows of its leaf into the processor's cache.
    pub(crate) fn prefetch_rows(&self, count: usize) {
        let rows = (self.at..self.run.len()).take(count);
        rows.filter_map(|at| self.run.page.row(at).first())
            .for_each(prefetch);
    }

    /// For a long walk, after each row: starts to load the spills of a new leaf, and the next leaf, into the processor's cache.
    #[inline]
    pub(crate) fn prefetch_ahead(&self) {
        if self.at == 1 {
            (0..self.run.len())
                .filter_map(|at| self.run.raw(at).spill)
                .for_each(T::prefetch);
            self.next_leaves().take(1).for_each(Leaf::prefetch_all);
        }
    }
}

impl<'a, T: Row> Iterator for Range<'a, T> {
    type Item = T::View<'a>;

    #[inline]
    fn next(&mut self) -> Option<T::View<'a>> {
        self.next_raw().map(T::read)
    }
}

#[cfg(test)]
mod tests;
