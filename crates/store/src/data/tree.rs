//! A sequence of items in which any position, key and byte is found in logarithmic time: a B+ tree
//! whose inner nodes store how much is below them. Sorted by their keys, the items are a map.
//!
//! The standard library's map can't count a range without walking it, and the crates that can
//! aren't persistent. Clones share nodes, and a node is copied when one of them changes it. So
//! cloning a large tree takes no longer than cloning a small one. Items should be cheap to clone.

mod capacity;
mod compare;
mod hints;
mod index;
mod node;
mod search;

use std::fmt::Debug;
use std::slice;

use prefetch_index::prefetch_index;
use triomphe::Arc;

pub(crate) use capacity::{fit, insert_at};
pub(crate) use index::{Key, SortKey};
use node::{Child, Inner, Node};
pub(crate) use search::{TOGETHER, Together};

/// Most items or children of a node.
const MOST: usize = 32;
/// A node with fewer items or children than this is joined with a neighbour.
const LEAST: usize = MOST / 4;
/// Most levels. Only the last node of a level can have fewer than [`LEAST`] children, so this is
/// enough for more items than any memory has.
const LEVELS: usize = 24;

/// An item of a tree.
pub(crate) trait Item: Clone + Debug {
    /// What a sorted tree is sorted by; `()` if the items have an order of their own.
    type Key: Key;
    /// Its key.
    fn key(&self) -> &Self::Key;
    /// How many bytes it has in a snapshot.
    fn bytes(&self) -> u64;
    /// Starts to load what it points to besides its key into the processor's cache.
    fn prefetch(&self) {}
}

/// The tree. All methods except iteration take logarithmic time.
#[derive(Clone, Debug)]
pub(crate) struct Tree<T: Item> {
    root: Node<T>,
    /// Number of its items, and their bytes.
    count: usize,
    bytes: u64,
}

/// Where an item is, or would be inserted, as long as the tree doesn't change: the index in each
/// node from the root down.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TreePath([u8; LEVELS]);

impl<T: Item> Default for Tree<T> {
    fn default() -> Tree<T> {
        Tree {
            root: Node::Leaf(Arc::default()),
            count: 0,
            bytes: 0,
        }
    }
}

impl<T: Item> Tree<T> {
    /// Number of items.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of all items.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The place of a position; the end for positions beyond it.
    pub(crate) fn place(&self, mut position: usize) -> TreePath {
        let mut path = [0; LEVELS];
        let mut node = &self.root;
        for step in &mut path {
            match node {
                Node::Leaf(leaf) => {
                    *step = index(position.min(leaf.items.len()));
                    break;
                }
                Node::Inner(inner) => {
                    let mut at = 0;
                    while position >= inner.children[at].count && at + 1 < inner.children.len() {
                        position -= inner.children[at].count;
                        at += 1;
                    }
                    *step = index(at);
                    node = &inner.children[at].node;
                }
            }
        }
        TreePath(path)
    }

    /// Number of items before a place.
    pub(crate) fn position(&self, place: &TreePath) -> usize {
        let mut node = &self.root;
        let mut before = 0;
        for at in place.0.map(usize::from) {
            match node {
                Node::Leaf(_) => return before + at,
                Node::Inner(inner) => {
                    let counts = inner.children[..at].iter().map(|child| child.count);
                    before += counts.sum::<usize>();
                    node = &inner.children[at].node;
                }
            }
        }
        unreachable!("every path ends in a leaf")
    }

    /// Bytes of the items between two positions.
    pub(crate) fn bytes_between(&self, positions: std::ops::Range<usize>) -> usize {
        let before = |position| self.offset(&self.place(position));
        let bytes = before(positions.end) - before(positions.start);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Bytes of the items before a place.
    fn offset(&self, place: &TreePath) -> u64 {
        let mut node = &self.root;
        let mut before = 0;
        for at in place.0.map(usize::from) {
            match node {
                Node::Leaf(leaf) => {
                    return before + leaf.items[..at].iter().map(Item::bytes).sum::<u64>();
                }
                Node::Inner(inner) => {
                    before += inner.children[..at]
                        .iter()
                        .map(|child| child.bytes)
                        .sum::<u64>();
                    node = &inner.children[at].node;
                }
            }
        }
        unreachable!("every path ends in a leaf")
    }

    /// The item at a place where one was found.
    pub(crate) fn item(&self, place: &TreePath) -> Option<&T> {
        let mut node = &self.root;
        for at in place.0.map(usize::from) {
            match node {
                Node::Leaf(leaf) => return leaf.items.get(at),
                Node::Inner(inner) => node = &inner.children[at].node,
            }
        }
        None
    }

    /// The first item of a tree that has some.
    #[inline]
    pub(crate) fn first(&self) -> &T {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(leaf) => return &leaf.items[0],
                Node::Inner(inner) => node = &inner.children[0].node,
            }
        }
    }

    /// The item at a position.
    pub(crate) fn get(&self, position: usize) -> Option<&T> {
        self.item(&self.place(position))
    }

    /// The items from a place on.
    pub(crate) fn range(&self, place: &TreePath) -> Range<'_, T> {
        let mut range = Range::default();
        let mut node = &self.root;
        for at in place.0.map(usize::from) {
            match node {
                Node::Leaf(leaf) => {
                    range.items = leaf.items[at..].iter();
                    break;
                }
                Node::Inner(inner) => {
                    range.path.push(inner.children[at + 1..].iter());
                    node = &inner.children[at].node;
                }
            }
        }
        range
    }

    /// All items.
    pub(crate) fn iter(&self) -> Range<'_, T> {
        self.range(&TreePath([0; LEVELS]))
    }

    /// The items from the one on that has the byte at `offset`, and how many bytes of that one are
    /// before it.
    pub(crate) fn range_from_byte(&self, mut offset: u64) -> (Range<'_, T>, u64) {
        let mut path = [0; LEVELS];
        let mut node = &self.root;
        // Skips what ends before the offset.
        let mut ends_before = |bytes: u64| {
            let before = bytes <= offset;
            offset -= if before { bytes } else { 0 };
            before
        };
        for step in &mut path {
            match node {
                Node::Leaf(leaf) => {
                    let before = |item: &&T| ends_before(item.bytes());
                    *step = index(leaf.items.iter().take_while(before).count());
                    break;
                }
                Node::Inner(inner) => {
                    let others = &inner.children[..inner.children.len() - 1];
                    let before = |child: &&Child<T>| ends_before(child.bytes);
                    let at = others.iter().take_while(before).count();
                    *step = index(at);
                    node = &inner.children[at].node;
                }
            }
        }
        (self.range(&TreePath(path)), offset)
    }

    /// Inserts an item at a place; in a sorted tree the one that [`Tree::find`] gave.
    pub(crate) fn insert(&mut self, place: &TreePath, item: T) {
        self.count += 1;
        self.bytes += item.bytes();
        if let Some(right) = self.root.insert(&place.0, item, true) {
            let left = Child::of(self.root.clone());
            self.root = Node::Inner(Arc::new(Inner::of(vec![left, right])));
        }
    }

    /// Changes the item at a place, but not its key.
    pub(crate) fn update<R>(&mut self, place: &TreePath, change: impl FnOnce(&mut T) -> R) -> R {
        let (result, growth) = self.root.update(&place.0, change);
        self.bytes = self.bytes.wrapping_add(growth);
        result
    }

    /// Removes the item at a place.
    pub(crate) fn remove(&mut self, place: &TreePath) -> T {
        let mut removed = None;
        self.remove_from_leaf(place, 1, &mut |item| removed = Some(item));
        removed.expect("the place has an item")
    }

    /// Removes the items at these positions, a leaf at a time, and gives them to `take` in order.
    pub(crate) fn drain(&mut self, positions: std::ops::Range<usize>, mut take: impl FnMut(T)) {
        assert!(
            positions.is_empty() || positions.end <= self.count,
            "there are no such items"
        );
        let kept = self.count - positions.len();
        while self.count > kept {
            self.remove_from_leaf(&self.place(positions.start), self.count - kept, &mut take);
        }
    }

    fn remove_from_leaf(&mut self, place: &TreePath, most: usize, take: &mut impl FnMut(T)) {
        let (count, bytes) = self.root.remove(&place.0, most, take);
        self.count -= count;
        self.bytes -= bytes;
        while let Node::Inner(inner) = &self.root
            && let [only] = &inner.children[..]
        {
            self.root = only.node.clone();
        }
    }

    /// Whether something is only in this clone of it: to free that may take long.
    pub(crate) fn has_own_nodes(&self) -> bool {
        self.root.is_unique()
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

/// The same for all of a slice that has a few kilobytes at most.
#[inline]
pub(crate) fn prefetch_all<T>(items: &[T]) {
    const LINE: usize = 64;
    let step = (LINE / size_of::<T>()).max(1);
    items
        .iter()
        .step_by(step)
        .chain(items.last())
        .for_each(prefetch);
}

impl<T: Item> FromIterator<T> for Tree<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Tree<T> {
        let mut tree = Tree::default();
        for (position, item) in items.into_iter().enumerate() {
            tree.insert(&tree.place(position), item);
        }
        tree
    }
}

impl<T: Item + PartialEq> PartialEq for Tree<T> {
    fn eq(&self, other: &Tree<T>) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<T: Item + Eq> Eq for Tree<T> {}

fn index(at: usize) -> u8 {
    u8::try_from(at).expect("nodes are narrow")
}

/// An iterator over items.
#[derive(Debug)]
pub(crate) struct Range<'a, T: Item> {
    /// The unvisited children of each inner node on the path from the root; the deepest is last.
    path: Vec<slice::Iter<'a, Child<T>>>,
    /// The unvisited items of the leaf.
    items: slice::Iter<'a, T>,
}

impl<T: Item> Default for Range<'_, T> {
    fn default() -> Self {
        let (path, items) = Default::default();
        Range { path, items }
    }
}

impl<T: Item> Range<'_, T> {
    /// Skips [`TOGETHER`] items, and starts to load them and what they point to into the processor's cache.
    pub(crate) fn prefetch_next(&mut self) {
        let items: Together<_> = self.take(TOGETHER).collect();
        items.iter().copied().for_each(prefetch);
        items.iter().copied().for_each(search::prefetch_key);
        items.iter().copied().for_each(Item::prefetch);
    }
}

impl<'a, T: Item> Iterator for Range<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        loop {
            if let Some(item) = self.items.next() {
                return Some(item);
            }
            match self.path.last_mut()?.next().map(|child| &child.node) {
                Some(Node::Leaf(leaf)) => self.items = leaf.items.iter(),
                Some(Node::Inner(inner)) => self.path.push(inner.children.iter()),
                None => drop(self.path.pop()),
            }
        }
    }
}

#[cfg(test)]
mod tests;
