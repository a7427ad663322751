//! The two forms of a list, hash, set or sorted set: packed into one allocation while it is small,
//! and trees otherwise. Both have the same digest and snapshot format, and but for a hash the same order.

use std::fmt::Debug;
use std::ops::Range;

use triomphe::Arc;

use super::LENGTH;
use crate::data::tree::{self, Item, Tree};

/// Most cells and bytes of a packed value. Every look-up walks the cells, and every change copies
/// the bytes.
const MOST_CELLS: usize = 128;
const MOST_BYTES: usize = 2048;

/// Most rows that can be read in another order than they are stored in.
pub(super) const MOST_REORDERED: usize = 32;

/// Bytes of the digest, and of the number of cells after it.
const DIGEST: usize = size_of::<u64>();
const HEADER: usize = DIGEST + 1;

/// A value with its digest.
#[derive(Clone, Debug)]
pub(super) enum Form<T> {
    Packed(Packed),
    Trees(Arc<(T, u64)>),
}

impl<T> Default for Form<T> {
    fn default() -> Form<T> {
        Form::Packed(Packed::default())
    }
}

impl<T: Clone> Form<T> {
    pub(super) fn digest(&self) -> u64 {
        match self {
            Form::Packed(packed) => packed
                .0
                .first_chunk()
                .map_or(0, |it| u64::from_le_bytes(*it)),
            Form::Trees(trees) => trees.1,
        }
    }

    #[inline]
    pub(super) fn prefetch(&self) {
        match self {
            Form::Packed(packed) => tree::prefetch_bytes(&packed.0),
            Form::Trees(trees) => tree::prefetch(&trees.0),
        }
    }

    /// Sets the digest after a change.
    pub(super) fn set_digest(&mut self, digest: u64) {
        match self {
            Form::Packed(packed) => {
                if !packed.0.is_unique() {
                    packed.0 = Arc::from(&packed.0[..]);
                }
                let bytes = Arc::get_mut(&mut packed.0).expect("it isn't shared");
                bytes[..DIGEST].copy_from_slice(&digest.to_le_bytes());
            }
            Form::Trees(trees) => Arc::make_mut(trees).1 = digest,
        }
    }

    /// Replaces a term of a digest that is a sum.
    pub(super) fn replace_term(&mut self, old: u64, new: u64) {
        self.set_digest(self.digest().wrapping_sub(old).wrapping_add(new));
    }

    /// The trees, for a change. A packed value is converted first.
    pub(super) fn trees(&mut self, convert: impl FnOnce(&Packed) -> T) -> &mut T {
        if let Form::Packed(packed) = self {
            *self = Form::Trees(Arc::new((convert(packed), self.digest())));
        }
        match self {
            Form::Trees(trees) => &mut Arc::make_mut(trees).0,
            Form::Packed(_) => unreachable!("it was converted"),
        }
    }
}

impl<T: Row> Form<Tree<T>> {
    pub(super) fn rows(&self) -> Rows<'_, T> {
        match self {
            Form::Packed(packed) => Rows::Packed(packed),
            Form::Trees(trees) => Rows::Tree(&trees.0),
        }
    }

    /// The tree, for a change.
    pub(super) fn tree(&mut self) -> &mut Tree<T>
    where
        T::Key: Ord,
    {
        self.trees(Packed::to_tree)
    }
}

impl<T: Row> PartialEq for Form<Tree<T>> {
    fn eq(&self, other: &Form<Tree<T>>) -> bool {
        self.digest() == other.digest() && self.rows().iter().eq(other.rows().iter())
    }
}

/// Short byte strings, the cells, in one allocation: a header, then of each its length (1 byte) and
/// its bytes. A value that never had a cell has no header.
#[derive(Clone, Debug)]
pub(crate) struct Packed(Arc<[u8]>);

impl Default for Packed {
    fn default() -> Packed {
        Packed(Arc::from(&[][..]))
    }
}

/// An iterator over cells.
#[derive(Clone, Debug)]
pub(crate) struct Cells<'a>(&'a [u8]);

impl<'a> Iterator for Cells<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first()?;
        let cell;
        (cell, self.0) = rest.split_at(usize::from(*length));
        Some(cell)
    }
}

impl Cells<'_> {
    fn after(mut self, count: usize) -> Self {
        self.by_ref().take(count).for_each(drop);
        self
    }
}

impl Packed {
    /// Number of cells.
    pub(crate) fn len(&self) -> usize {
        self.0.get(DIGEST).map_or(0, |count| usize::from(*count))
    }

    pub(crate) fn cells(&self) -> Cells<'_> {
        Cells(self.0.get(HEADER..).unwrap_or_default())
    }

    /// Replaces the cells at these positions. If the result is too large to be packed, nothing
    /// changes and it returns false.
    pub(crate) fn splice(&mut self, positions: Range<usize>, cells: &[&[u8]]) -> bool {
        let all = self.cells();
        let from = all.clone().after(positions.start);
        let before = &all.0[..all.0.len() - from.0.len()];
        let after = from.after(positions.len()).0;
        let count = self.len() - positions.len() + cells.len();
        let added: usize = cells.iter().map(|cell| 1 + cell.len()).sum();
        let length = HEADER + before.len() + added + after.len();
        let is_long = |cell: &&[u8]| cell.len() > usize::from(u8::MAX);
        if count > MOST_CELLS || length > MOST_BYTES || cells.iter().any(is_long) {
            return false;
        }
        let byte = |number: usize| [u8::try_from(number).expect("it was checked")];
        let mut new: Arc<[u8]> = std::iter::repeat_n(0, length).collect();
        let mut free = Arc::get_mut(&mut new).expect("it is new");
        let mut write = |bytes: &[u8]| {
            let start = free.split_off_mut(..bytes.len());
            start.expect("it was counted").copy_from_slice(bytes);
        };
        write(self.0.first_chunk().unwrap_or(&[0; DIGEST]));
        write(&byte(count));
        write(before);
        for cell in cells {
            write(&byte(cell.len()));
            write(cell);
        }
        write(after);
        self.0 = new;
        true
    }

    /// Whether these rows are few and short enough in all. One of their cells may still be too long.
    pub(super) fn has_room_for<T: Row>(rows: Rows<'_, T>) -> bool {
        let most_bytes = MOST_BYTES - HEADER + rows.len() * T::UNPACKED;
        rows.len() * T::CELLS <= MOST_CELLS && rows.bytes() <= most_bytes as u64
    }

    /// Its rows, sorted.
    pub(super) fn to_tree<T: Row<Key: Ord>>(&self) -> Tree<T> {
        let mut rows: Vec<T> = Rows::<T>::Packed(self).iter().map(T::own).collect();
        rows.sort_by(|one, other| one.key().cmp(other.key()));
        rows.into_iter().collect()
    }

    /// Removes the cells at these positions.
    pub(crate) fn remove(&mut self, positions: Range<usize>) {
        assert!(self.splice(positions, &[]), "it has become smaller");
    }

    /// Number of rows from the first on for which something holds.
    pub(super) fn partition_point<'a, T: Row>(
        &'a self,
        holds: impl Fn(T::View<'a>) -> bool,
    ) -> usize {
        let (mut cells, mut count, mut left) = (self.cells(), 0, self.len() / T::CELLS);
        while left > 0 {
            let half = left / 2;
            let mut probe = cells.clone().after(half * T::CELLS);
            if T::unpack(&mut probe).is_some_and(&holds) {
                (cells, count, left) = (probe, count + half + 1, left - half - 1);
            } else {
                left = half;
            }
        }
        count
    }
}

/// An element in a tree, which is one or two cells in a packed value.
pub(crate) trait Row: Item + 'static {
    /// What readers see of it.
    type View<'a>: Copy + Debug + PartialEq;
    const CELLS: usize;
    /// How many more bytes it has in a snapshot than in a packed value.
    const UNPACKED: usize = Self::CELLS * (LENGTH - 1);

    fn view(&self) -> Self::View<'_>;
    fn own(view: Self::View<'_>) -> Self;
    fn unpack<'a>(cells: &mut Cells<'a>) -> Option<Self::View<'a>>;
}

/// The elements of a value in some order.
#[derive(Debug)]
pub(crate) enum Rows<'a, T: Row> {
    Packed(&'a Packed),
    /// With the position at which each row is stored.
    Reordered(&'a Packed, [u8; MOST_REORDERED]),
    Tree(&'a Tree<T>),
}

impl<T: Row> Clone for Rows<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T: Row> Copy for Rows<'_, T> {}

impl<'a, T: Row> Rows<'a, T> {
    pub(crate) fn len(self) -> usize {
        match self {
            Rows::Packed(packed) | Rows::Reordered(packed, _) => packed.len() / T::CELLS,
            Rows::Tree(tree) => tree.len(),
        }
    }

    /// Their bytes in a snapshot.
    pub(crate) fn bytes(self) -> u64 {
        match self {
            Rows::Packed(packed) | Rows::Reordered(packed, _) => {
                (packed.cells().0.len() + self.len() * T::UNPACKED) as u64
            }
            Rows::Tree(tree) => tree.bytes(),
        }
    }

    pub(crate) fn get(self, position: usize) -> Option<T::View<'a>> {
        let stored = match self {
            Rows::Packed(packed) => Some((packed, position)),
            Rows::Reordered(packed, order) => {
                let stored = order[..self.len()].get(position);
                stored.map(|at| (packed, usize::from(*at)))
            }
            Rows::Tree(tree) => return tree.get(position).map(T::view),
        };
        let (packed, position) = stored?;
        T::unpack(&mut packed.cells().after(position.saturating_mul(T::CELLS)))
    }

    /// Number of elements from the first on for which something holds, by a binary search that is the
    /// same in every form.
    pub(crate) fn partition_point(self, holds: impl Fn(T::View<'a>) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle).is_some_and(&holds) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    pub(crate) fn iter(self) -> Iter<'a, T> {
        self.iter_from(0)
    }

    /// Those from a position on.
    pub(crate) fn iter_from(self, position: usize) -> Iter<'a, T> {
        match self {
            Rows::Packed(packed) => {
                Iter::Packed(packed.cells().after(position.saturating_mul(T::CELLS)))
            }
            Rows::Reordered(..) => Iter::Positions(self, position),
            Rows::Tree(tree) => Iter::Tree(tree.range(&tree.place(position))),
        }
    }

    /// Those from one on that doesn't start after this byte of their snapshot, and how many bytes
    /// are between its start and that byte.
    pub(crate) fn iter_from_byte(self, offset: u64) -> (Iter<'a, T>, u64) {
        let Rows::Tree(tree) = self else {
            return (self.iter(), offset);
        };
        let (range, skip) = tree.range_from_byte(offset);
        (Iter::Tree(range), skip)
    }
}

/// An iterator over elements.
#[derive(Debug)]
pub(crate) enum Iter<'a, T: Row> {
    Packed(Cells<'a>),
    Positions(Rows<'a, T>, usize),
    Tree(tree::Range<'a, T>),
}

impl<'a, T: Row> Iterator for Iter<'a, T> {
    type Item = T::View<'a>;

    #[inline]
    fn next(&mut self) -> Option<T::View<'a>> {
        match self {
            Iter::Packed(cells) => T::unpack(cells),
            Iter::Positions(rows, position) => rows.get(*position).inspect(|_| *position += 1),
            Iter::Tree(range) => range.next().map(T::view),
        }
    }
}
