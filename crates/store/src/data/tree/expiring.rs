//! The rows that have a [deadline](crate::data::clocks), for formats with [`Row::HAS_DEADLINES`].
//!
//! An inner node stores how many of them are below each child, and the first deadline there on each clock. So a key's
//! deadline costs 8 bytes in its row. A second tree in the order of the deadlines would store each key again.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::node::{Inner, Node};
use super::{Row, Tree};
use crate::data::allocated::{Allocated, rounded};
use crate::data::clocks::clock_of;
use crate::data::defrag::{Pass, Relocate};

/// A summary of some rows' deadlines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expiring {
    /// The number of rows that have one.
    pub(crate) count: usize,
    /// The first one on each clock, or 0.
    pub(crate) first: [u64; 2],
}

/// The earlier of two deadlines on one clock. 0 is none.
#[inline(always)]
fn earlier(one: u64, other: u64) -> u64 {
    let least = one.wrapping_sub(1).min(other.wrapping_sub(1));
    least.wrapping_add(1)
}

impl Expiring {
    #[inline(always)]
    fn add(&mut self, deadline: u64) {
        let first = &mut self.first[clock_of(deadline)];
        *first = earlier(*first, deadline);
        self.count += usize::from(deadline != 0);
    }

    #[inline]
    pub(super) fn joined(self, other: Expiring) -> Expiring {
        Expiring {
            count: self.count + other.count,
            first: [0, 1].map(|clock| earlier(self.first[clock], other.first[clock])),
        }
    }

    /// The summary after one row's deadline has changed. `None`: the old deadline was the first one, so only the rows
    /// know the next.
    #[inline]
    pub(crate) fn after(mut self, [old, new]: [u64; 2]) -> Option<Expiring> {
        self.add(new);
        self.count -= usize::from(old != 0);
        (old == 0 || old != self.first[clock_of(old)]).then_some(self)
    }
}

/// The summary of each child of an inner node. It has no allocation until a row below the node gets a deadline.
#[derive(Clone, Debug, Default)]
pub(super) struct Summaries(Vec<Expiring>);

impl Summaries {
    pub(super) fn of(children: &[Expiring]) -> Summaries {
        if children.iter().all(|child| child.count == 0) {
            return Summaries::default();
        }
        Summaries(children.to_vec())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The summaries of a node with so many children.
    pub(super) fn to_vec(&self, children: usize) -> Vec<Expiring> {
        let mut all = self.0.clone();
        all.resize(children, Expiring::default());
        all
    }

    /// Follows a change of the node's children.
    #[inline]
    pub(super) fn change(&mut self, change: impl FnOnce(&mut Vec<Expiring>)) {
        if !self.is_empty() {
            change(&mut self.0);
            *self = Summaries::of(&self.0);
        }
    }
}

impl Allocated for Summaries {
    #[inline]
    fn allocated(&self) -> usize {
        rounded(size_of_val(&self.0[..]))
    }
}

impl Relocate for Summaries {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.buffer(&mut self.0);
    }
}

impl<T: Row> Inner<T> {
    /// Follows the change of a deadline below a child. Returns the growth of the allocations.
    #[inline(never)]
    pub(super) fn follow_deadline(&mut self, at: usize, deadlines: [u64; 2]) -> isize {
        let before = self.summaries.allocated();
        if self.summaries.is_empty() {
            self.summaries.0 = vec![Expiring::default(); self.children.len()];
        }
        let summary = &mut self.summaries.0[at];
        *summary = (summary.after(deadlines)).unwrap_or_else(|| self.children[at].node.expiring());
        (self.summaries.allocated() - before).cast_signed()
    }
}

impl<T: Row> Node<T> {
    /// The summary of all its rows.
    pub(super) fn expiring(&self) -> Expiring {
        let mut all = Expiring::default();
        match self {
            Node::Leaf(leaf) if T::HAS_DEADLINES => {
                let run = leaf.run();
                (0..run.len()).for_each(|at| all.add(T::deadline(run.page.row(at))));
            }
            Node::Leaf(_) => {}
            Node::Inner(inner) => {
                all = (inner.summaries.0.iter()).fold(all, |all, child| all.joined(*child));
            }
        }
        all
    }
}

/// A node during a walk in the order of the deadlines, with the next of its children or rows.
struct Cursor<'a, T: Row> {
    deadline: u64,
    /// The indexes from the root down to that child or row, the highest bits first. So paths have the tree's order.
    path: u128,
    /// The place of its own index in the path.
    shift: u32,
    node: &'a Node<T>,
}

/// The bits of an index in a path.
const INDEX_BITS: u32 = 7;
const INDEX_MASK: u128 = (1 << INDEX_BITS) - 1;

impl<'a, T: Row> Cursor<'a, T> {
    fn index(&self) -> usize {
        (self.path >> self.shift & INDEX_MASK) as usize
    }

    /// The cursor for the node's first child or row from a deadline and an index on, up to the last deadline.
    fn seek(&self, from: (u64, usize), last: u64) -> Option<Cursor<'a, T>> {
        let mut first = (last, usize::MAX);
        let mut offer = |at: usize, deadline: u64| {
            if from <= (deadline, at) && (deadline, at) < first {
                first = (deadline, at);
            }
        };
        match self.node {
            Node::Inner(inner) => {
                for (at, child) in inner.summaries.0.iter().enumerate() {
                    offer(at, child.first[clock_of(last)]);
                }
            }
            Node::Leaf(leaf) => {
                leaf.prefetch_all();
                let page = leaf.run().page;
                (0..page.len()).for_each(|at| offer(at, T::deadline(page.row(at))));
            }
        }
        let (deadline, at) = first;
        (at != usize::MAX).then(|| Cursor {
            deadline,
            path: self.path & !(INDEX_MASK << self.shift) | (at as u128) << self.shift,
            ..*self
        })
    }
}

/// The earliest cursor is the greatest.
impl<T: Row> Ord for Cursor<'_, T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.deadline, other.path).cmp(&(self.deadline, self.path))
    }
}

impl<T: Row> PartialOrd for Cursor<'_, T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Row> PartialEq for Cursor<'_, T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: Row> Eq for Cursor<'_, T> {}

impl<T: Row> Tree<T> {
    /// The summary of all rows. It reads the root, so a frequent reader should keep it, and use [`Expiring::after`].
    pub(crate) fn expiring(&self) -> Expiring {
        self.root.expiring()
    }

    /// The rows with a deadline from `first` to `last`, in the order of their deadlines, and then in the tree's. Both are
    /// on one clock, and no row has an earlier deadline there. The walk keeps one cursor for each node that it has entered.
    pub(crate) fn by_deadline(&self, first: u64, last: u64) -> impl Iterator<Item = T::View<'_>> {
        let root = Cursor {
            deadline: first,
            path: 0,
            shift: u128::BITS - INDEX_BITS,
            node: &self.root,
        };
        let mut cursors = BinaryHeap::from_iter(root.seek((first, 0), last));
        std::iter::from_fn(move || {
            // A child's first row is its parent's, so the walk goes straight down to that.
            let mut cursor = cursors.pop()?;
            loop {
                let (at, deadline) = (cursor.index(), cursor.deadline);
                cursors.extend(cursor.seek((deadline, at + 1), last));
                let node = match cursor.node {
                    Node::Leaf(leaf) => return leaf.run().get(at),
                    Node::Inner(inner) => &inner.children[at].node,
                };
                let child = Cursor {
                    shift: cursor.shift - INDEX_BITS,
                    node,
                    ..cursor
                };
                cursor = (child.seek((deadline, 0), last)).expect("its summary has that deadline");
            }
        })
    }

    /// The rows with a deadline in the tree's order, from a position among them on.
    pub(crate) fn expiring_from(&self, mut position: usize) -> impl Iterator<Item = T::View<'_>> {
        let mut in_leaf = self.expiring_in_leaf(position);
        std::iter::from_fn(move || {
            let row = in_leaf.next().or_else(|| {
                in_leaf = self.expiring_in_leaf(position);
                in_leaf.next()
            });
            position += 1;
            row
        })
    }

    /// The same up to the end of the first row's leaf.
    fn expiring_in_leaf(&self, mut position: usize) -> impl Iterator<Item = T::View<'_>> {
        let (_, leaf) = self.descend(|inner| {
            let others = inner.summaries.0.iter().take(inner.children.len() - 1);
            let mut at = 0;
            for child in others {
                let Some(later) = position.checked_sub(child.count) else {
                    break;
                };
                (position, at) = (later, at + 1);
            }
            at
        });
        let run = leaf.run();
        let rows = (0..run.len()).filter(move |at| T::deadline(run.page.row(*at)) != 0);
        rows.skip(position).map(move |at| T::read(run.raw(at)))
    }
}
