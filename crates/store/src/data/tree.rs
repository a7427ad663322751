//! A sequence of items in which any position, key and byte is found in logarithmic time: a B+ tree
//! whose inner nodes store how much is below them. Sorted by their keys, the items are a map.
//!
//! The standard library's map can't count a range without walking it, and the crates that can
//! aren't persistent. Clones share nodes, and a node is copied when one of them changes it. So
//! cloning a large tree takes no longer than cloning a small one. Items should be cheap to clone.

mod capacity;
mod compare;

use std::cmp::Ordering;
use std::fmt::Debug;
use std::slice;

use triomphe::Arc;

use capacity::{fit, insert_at, insert_by_shifting, trim};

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
    type Key: Clone + Debug;
    /// Its key.
    fn key(&self) -> &Self::Key;
    /// How many bytes it has in a snapshot.
    fn bytes(&self) -> u64;
}

/// The tree. All methods except iteration take logarithmic time.
#[derive(Clone, Debug)]
pub(crate) struct Tree<T: Item> {
    root: Arc<Node<T>>,
}

#[derive(Clone, Debug)]
enum Node<T: Item> {
    Leaf(Vec<T>),
    Inner(Vec<Child<T>>),
}

#[derive(Clone, Debug)]
struct Child<T: Item> {
    /// In a sorted tree a lower bound of the child's keys; all keys of the children before it are
    /// lower.
    first: T::Key,
    /// Number of its items.
    count: usize,
    /// Bytes of its items.
    bytes: u64,
    node: Arc<Node<T>>,
}

/// Where an item is, or would be inserted, as long as the tree doesn't change: the index in each
/// node from the root down.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TreePath([u8; LEVELS]);

impl<T: Item> Default for Tree<T> {
    fn default() -> Tree<T> {
        Tree {
            root: Arc::new(Node::Leaf(Vec::new())),
        }
    }
}

impl<T: Item> Tree<T> {
    /// Number of items.
    pub(crate) fn len(&self) -> usize {
        self.root.count()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.root.width() == 0
    }

    /// Bytes of all items.
    pub(crate) fn bytes(&self) -> u64 {
        self.root.bytes()
    }

    /// Finds an item in a sorted tree. `order` compares a key with the key that is sought. If there
    /// is none, the error is the place where it would be.
    pub(crate) fn find(&self, order: impl Fn(&T::Key) -> Ordering) -> Result<TreePath, TreePath> {
        let mut path = [0; LEVELS];
        let mut node = &*self.root;
        for level in 0.. {
            match node {
                Node::Leaf(items) => {
                    let found = search(items, &order);
                    path[level] = index(found.unwrap_or_else(|at| at));
                    return found.map(|_| TreePath(path)).map_err(|_| TreePath(path));
                }
                Node::Inner(children) => {
                    let at = child_for(children, &order);
                    path[level] = index(at);
                    node = &children[at].node;
                }
            }
        }
        unreachable!("every path ends in a leaf")
    }

    /// The item of a sorted tree that [`Tree::find`] would find.
    #[inline]
    pub(crate) fn lookup(&self, order: impl Fn(&T::Key) -> Ordering) -> Option<&T> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(items) => {
                    let found = search(items, &order);
                    return found.ok().map(|at| &items[at]);
                }
                Node::Inner(children) => node = &children[child_for(children, &order)].node,
            }
        }
    }

    /// The place of a position; the end for positions beyond it.
    pub(crate) fn place(&self, mut position: usize) -> TreePath {
        let mut path = [0; LEVELS];
        let mut node = &*self.root;
        for step in &mut path {
            match node {
                Node::Leaf(items) => {
                    *step = index(position.min(items.len()));
                    break;
                }
                Node::Inner(children) => {
                    let mut at = 0;
                    while position >= children[at].count && at + 1 < children.len() {
                        position -= children[at].count;
                        at += 1;
                    }
                    *step = index(at);
                    node = &children[at].node;
                }
            }
        }
        TreePath(path)
    }

    /// Number of items before a place.
    pub(crate) fn position(&self, place: &TreePath) -> usize {
        let mut node = &*self.root;
        let mut before = 0;
        for at in place.0.map(usize::from) {
            match node {
                Node::Leaf(_) => return before + at,
                Node::Inner(children) => {
                    let counts = children[..at].iter().map(|child| child.count);
                    before += counts.sum::<usize>();
                    node = &children[at].node;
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
        let mut node = &*self.root;
        let mut before = 0;
        for at in place.0.map(usize::from) {
            match node {
                Node::Leaf(items) => {
                    return before + items[..at].iter().map(Item::bytes).sum::<u64>();
                }
                Node::Inner(children) => {
                    before += children[..at].iter().map(|child| child.bytes).sum::<u64>();
                    node = &children[at].node;
                }
            }
        }
        unreachable!("every path ends in a leaf")
    }

    /// The item at a place where one was found.
    pub(crate) fn item(&self, place: &TreePath) -> Option<&T> {
        let mut node = &*self.root;
        for at in place.0.map(usize::from) {
            match node {
                Node::Leaf(items) => return items.get(at),
                Node::Inner(children) => node = &children[at].node,
            }
        }
        None
    }

    /// The item at a position.
    pub(crate) fn get(&self, position: usize) -> Option<&T> {
        self.item(&self.place(position))
    }

    /// The items from a place on.
    pub(crate) fn range(&self, place: &TreePath) -> Range<'_, T> {
        let mut range = Range::default();
        let mut node = &*self.root;
        for at in place.0.map(usize::from) {
            match node {
                Node::Leaf(items) => {
                    range.items = items[at..].iter();
                    break;
                }
                Node::Inner(children) => {
                    range.path.push(children[at + 1..].iter());
                    node = &children[at].node;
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
        let mut node = &*self.root;
        // Skips what ends before the offset.
        let mut ends_before = |bytes: u64| {
            let before = bytes <= offset;
            offset -= if before { bytes } else { 0 };
            before
        };
        for step in &mut path {
            match node {
                Node::Leaf(items) => {
                    let before = |item: &&T| ends_before(item.bytes());
                    *step = index(items.iter().take_while(before).count());
                    break;
                }
                Node::Inner(children) => {
                    let others = &children[..children.len() - 1];
                    let before = |child: &&Child<T>| ends_before(child.bytes);
                    let at = others.iter().take_while(before).count();
                    *step = index(at);
                    node = &children[at].node;
                }
            }
        }
        (self.range(&TreePath(path)), offset)
    }

    /// Inserts an item at a place; in a sorted tree the one that [`Tree::find`] gave.
    pub(crate) fn insert(&mut self, place: &TreePath, item: T) {
        if let Some(right) = insert(&mut self.root, &place.0, item, true) {
            let left = Child::of(Arc::clone(&self.root));
            self.root = Arc::new(Node::Inner(vec![left, right]));
        }
    }

    /// Changes the item at a place, but not its key.
    pub(crate) fn update<R>(&mut self, place: &TreePath, change: impl FnOnce(&mut T) -> R) -> R {
        update(&mut self.root, &place.0, change).0
    }

    /// Removes the item at a place.
    pub(crate) fn remove(&mut self, place: &TreePath) -> T {
        let item = remove(&mut self.root, &place.0);
        while let Node::Inner(children) = &*self.root
            && let [only] = &children[..]
        {
            self.root = Arc::clone(&only.node);
        }
        item
    }

    /// Gives up the tree. Returns what was only in this clone of it, if anything: to free that may
    /// take long.
    pub(crate) fn into_own(self) -> Option<impl Sized + use<T>> {
        Arc::into_unique(self.root)
    }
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

impl<T: Item> Node<T> {
    fn count(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(children) => children.iter().map(|child| child.count).sum(),
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Node::Leaf(items) => items.iter().map(Item::bytes).sum(),
            Node::Inner(children) => children.iter().map(|child| child.bytes).sum(),
        }
    }

    /// Number of its items or children.
    fn width(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(children) => children.len(),
        }
    }

    /// Its lowest key. A node without items is never a child.
    fn first(&self) -> &T::Key {
        match self {
            Node::Leaf(items) => items[0].key(),
            Node::Inner(children) => &children[0].first,
        }
    }
}

impl<T: Item> Child<T> {
    fn of(node: Arc<Node<T>>) -> Child<T> {
        Child {
            first: node.first().clone(),
            count: node.count(),
            bytes: node.bytes(),
            node,
        }
    }
}

/// Finds a key in a leaf, or the place where it would be.
///
/// A leaf is rarely in the cache, and each step of a binary search would wait for memory. This takes
/// two steps, and the loads of one step don't depend on each other.
#[inline]
fn search<T: Item>(items: &[T], order: &impl Fn(&T::Key) -> Ordering) -> Result<usize, usize> {
    const STRIDE: usize = 6;
    let is_before = |item: &T| usize::from(order(item.key()) == Ordering::Less);
    let ends = items.chunks_exact(STRIDE).map(|run| &run[STRIDE - 1]);
    let start = STRIDE * ends.map(is_before).sum::<usize>();
    let run = &items[start..items.len().min(start + STRIDE - 1)];
    let at = start + run.iter().map(is_before).sum::<usize>();
    match items.get(at).map(|item| order(item.key())) {
        Some(Ordering::Equal) => Ok(at),
        _ => Err(at),
    }
}

/// The child below which a key is, or would be.
#[inline]
fn child_for<T: Item>(children: &[Child<T>], order: &impl Fn(&T::Key) -> Ordering) -> usize {
    let after = |child: &Child<T>| order(&child.first) != Ordering::Greater;
    children.partition_point(after).saturating_sub(1)
}

fn index(at: usize) -> u8 {
    u8::try_from(at).expect("nodes are narrow")
}

/// Inserts into a subtree. Returns the node that was split off to the right, if any. `is_last`: no
/// node of this level is further right.
fn insert<T: Item>(
    node: &mut Arc<Node<T>>,
    path: &[u8],
    item: T,
    is_last: bool,
) -> Option<Child<T>> {
    let at = usize::from(path[0]);
    match Arc::make_mut(node) {
        Node::Leaf(items) => {
            insert_at(items, at, item);
            split(items, is_last && at + 1 == items.len(), Node::Leaf)
        }
        Node::Inner(children) => {
            let is_last = is_last && at + 1 == children.len();
            let item = insert_by_shifting(children, path, item)?;
            let child = &mut children[at];
            let bytes = item.bytes();
            // The item comes before all others of the child.
            let first = path[1..].iter().all(|at| *at == 0);
            let first = first.then(|| item.key().clone());
            let right = insert(&mut child.node, &path[1..], item, is_last);
            let Some(right) = right else {
                child.count += 1;
                child.bytes += bytes;
                if let Some(first) = first {
                    child.first = first;
                }
                return None;
            };
            *child = Child::of(Arc::clone(&child.node));
            insert_at(children, at + 1, right);
            split(children, is_last, Node::Inner)
        }
    }
}

/// Splits a node that has become too wide. If that was by an item at the tree's end, only the last
/// one is split off, so that ascending keys leave full nodes behind.
fn split<T: Item, I>(
    items: &mut Vec<I>,
    at_end: bool,
    node: impl Fn(Vec<I>) -> Node<T>,
) -> Option<Child<T>> {
    if items.len() <= MOST {
        return None;
    }
    let half = items.len() / 2;
    let right = items.split_off(if at_end { items.len() - 1 } else { half });
    fit(items);
    Some(Child::of(Arc::new(node(right))))
}

/// Changes an item of a subtree. Returns its bytes before and after, too.
fn update<T: Item, R>(
    node: &mut Arc<Node<T>>,
    path: &[u8],
    change: impl FnOnce(&mut T) -> R,
) -> (R, u64, u64) {
    let at = usize::from(path[0]);
    match Arc::make_mut(node) {
        Node::Leaf(items) => {
            let item = &mut items[at];
            let before = item.bytes();
            (change(item), before, item.bytes())
        }
        Node::Inner(children) => {
            let child = &mut children[at];
            let (result, before, after) = update(&mut child.node, &path[1..], change);
            child.bytes = child.bytes + after - before;
            (result, before, after)
        }
    }
}

/// Removes an item from a subtree.
fn remove<T: Item>(node: &mut Arc<Node<T>>, path: &[u8]) -> T {
    let at = usize::from(path[0]);
    match Arc::make_mut(node) {
        Node::Leaf(items) => {
            let item = items.remove(at);
            trim(items);
            item
        }
        Node::Inner(children) => {
            let child = &mut children[at];
            let item = remove(&mut child.node, &path[1..]);
            child.count -= 1;
            child.bytes -= item.bytes();
            if child.node.width() < LEAST {
                join(children, at);
            }
            item
        }
    }
}

/// Joins a narrow child with a neighbour; if both are too wide together, they are divided evenly. A
/// child without items is removed.
fn join<T: Item>(children: &mut Vec<Child<T>>, at: usize) {
    if children[at].count == 0 {
        children.remove(at);
        return;
    }
    if children.len() == 1 {
        return;
    }
    let at = at.saturating_sub(1);
    let right = children.remove(at + 1);
    let left = &mut children[at];
    let rest = match (Arc::make_mut(&mut left.node), &*right.node) {
        (Node::Leaf(items), Node::Leaf(more)) => {
            items.reserve_exact(more.len());
            items.extend(more.iter().cloned());
            split(items, false, Node::Leaf)
        }
        (Node::Inner(inner), Node::Inner(more)) => {
            inner.reserve_exact(more.len());
            inner.extend(more.iter().cloned());
            split(inner, false, Node::Inner)
        }
        _ => unreachable!("neighbours are equally deep"),
    };
    *left = Child::of(Arc::clone(&left.node));
    if let Some(rest) = rest {
        children.insert(at + 1, rest);
    }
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

impl<'a, T: Item> Iterator for Range<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        loop {
            if let Some(item) = self.items.next() {
                return Some(item);
            }
            match self.path.last_mut()?.next().map(|child| &*child.node) {
                Some(Node::Leaf(items)) => self.items = items.iter(),
                Some(Node::Inner(children)) => self.path.push(children.iter()),
                None => drop(self.path.pop()),
            }
        }
    }
}

#[cfg(test)]
mod tests;
