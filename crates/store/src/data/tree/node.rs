//! The nodes of a tree, and the changes of a subtree.

use triomphe::Arc;

use super::capacity::{fit, insert_at, insert_by_shifting, trim};
use super::index::{Heads, Key as _, Tags};
use super::{Item, LEAST, MOST};

#[derive(Clone, Debug)]
pub(super) enum Node<T: Item> {
    Leaf(Arc<Leaf<T>>),
    Inner(Arc<Inner<T>>),
}

/// With its reference count it is one cache line.
#[derive(Clone, Debug)]
pub(super) struct Leaf<T> {
    pub(super) items: Vec<T>,
    pub(super) tags: Tags,
}

#[derive(Clone, Debug)]
#[repr(C)]
pub(super) struct Inner<T: Item> {
    pub(super) children: Vec<Child<T>>,
    pub(super) heads: Heads,
}

#[derive(Clone, Debug)]
pub(super) struct Child<T: Item> {
    /// In a sorted tree a lower bound of the child's keys; all keys of the children before it are
    /// lower.
    pub(super) first: T::Key,
    /// Number of its items.
    pub(super) count: usize,
    /// Bytes of its items.
    pub(super) bytes: u64,
    pub(super) node: Node<T>,
}

impl<T> Default for Leaf<T> {
    fn default() -> Leaf<T> {
        let (items, tags) = Default::default();
        Leaf { items, tags }
    }
}

impl<T> Leaf<T> {
    /// It must not be full.
    pub(super) fn insert(&mut self, at: usize, item: T, tag: u8) {
        self.tags.0.copy_within(at..self.items.len(), at + 1);
        self.tags.0[at] = tag;
        insert_at(&mut self.items, at, item);
    }

    /// Removes up to so many items from a position on. Returns their number and their bytes.
    fn remove(&mut self, at: usize, most: usize, take: &mut impl FnMut(T)) -> (usize, u64)
    where
        T: Item,
    {
        let (end, mut bytes) = (self.items.len().min(at + most), 0);
        self.tags.0.copy_within(end..self.items.len(), at);
        for item in self.items.drain(at..end) {
            bytes += item.bytes();
            take(item);
        }
        trim(&mut self.items);
        (end - at, bytes)
    }

    fn split_off(&mut self, at: usize) -> Leaf<T> {
        let mut tags = self.tags;
        tags.0.copy_within(at.., 0);
        let items = self.items.split_off(at);
        Leaf { items, tags }
    }

    /// Moves the first items of the next leaf to its end.
    fn take_from(&mut self, next: &mut Leaf<T>, count: usize) {
        self.tags.0[self.items.len()..][..count].copy_from_slice(&next.tags.0[..count]);
        next.tags.0.copy_within(count.., 0);
        self.items.reserve_exact(count);
        self.items.extend(next.items.drain(..count));
    }

    /// Joins it with the next leaf. If both are too wide together, they are divided evenly.
    fn join(&mut self, mut next: Leaf<T>) -> Option<Leaf<T>> {
        let (own, all) = (self.items.len(), self.items.len() + next.items.len());
        if all <= MOST {
            self.take_from(&mut next, all - own);
            return None;
        }
        if own <= all / 2 {
            self.take_from(&mut next, all / 2 - own);
            fit(&mut next.items);
            return Some(next);
        }
        let mut rest = self.split_off(all / 2);
        fit(&mut self.items);
        rest.take_from(&mut next, all - own);
        Some(rest)
    }
}

impl<T: Item> Inner<T> {
    pub(super) fn of(children: Vec<Child<T>>) -> Inner<T> {
        let heads = Heads::new(children.len(), |at| children[at].first.sort_key());
        Inner { children, heads }
    }

    /// Follows a change of the children, of which there may be too many now. If that was by an item at the tree's
    /// end, only the last one is split off, so that ascending keys leave full nodes behind.
    fn settle(&mut self, at_end: bool) -> Option<Child<T>> {
        let mut children = std::mem::take(&mut self.children);
        let count = children.len();
        let right = (count > MOST).then(|| {
            let right = children.split_off(if at_end { count - 1 } else { count / 2 });
            fit(&mut children);
            Child::of(Node::Inner(Arc::new(Inner::of(right))))
        });
        *self = Inner::of(children);
        right
    }

    /// Follows a change of the lower bounds of these children.
    pub(super) fn follow_bounds(&mut self, mut positions: impl Iterator<Item = usize>) {
        if !positions.all(|at| self.heads.set(at, self.children[at].first.sort_key())) {
            self.settle(false);
        }
    }

    /// Joins a narrow child with a neighbour; if both are too wide together, they are divided evenly. A
    /// child without items is removed.
    fn join(&mut self, at: usize) {
        let children = &mut self.children;
        if children[at].count == 0 {
            children.remove(at);
        } else if children.len() > 1 {
            let at = at.saturating_sub(1);
            let right = children.remove(at + 1);
            let left = &mut children[at];
            let rest = match (&mut left.node, right.node) {
                (Node::Leaf(leaf), Node::Leaf(next)) => {
                    let rest = Arc::make_mut(leaf).join(Arc::unwrap_or_clone(next));
                    rest.map(|rest| Child::of(Node::Leaf(Arc::new(rest))))
                }
                (Node::Inner(inner), Node::Inner(next)) => {
                    let (inner, more) = (Arc::make_mut(inner), Arc::unwrap_or_clone(next).children);
                    inner.children.reserve_exact(more.len());
                    inner.children.extend(more);
                    inner.settle(false)
                }
                _ => unreachable!("neighbours are equally deep"),
            };
            *left = Child::of(left.node.clone());
            if let Some(rest) = rest {
                children.insert(at + 1, rest);
            }
        }
        self.settle(false);
    }
}

impl<T: Item> Child<T> {
    pub(super) fn of(node: Node<T>) -> Child<T> {
        Child {
            first: node.first().clone(),
            count: node.count(),
            bytes: node.bytes(),
            node,
        }
    }
}

impl<T: Item> Node<T> {
    pub(super) fn count(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.items.len(),
            Node::Inner(inner) => inner.children.iter().map(|child| child.count).sum(),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        match self {
            Node::Leaf(leaf) => leaf.items.iter().map(Item::bytes).sum(),
            Node::Inner(inner) => inner.children.iter().map(|child| child.bytes).sum(),
        }
    }

    /// Number of its items or children.
    pub(super) fn width(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.items.len(),
            Node::Inner(inner) => inner.children.len(),
        }
    }

    /// Its lowest key. A node without items is never a child.
    pub(super) fn first(&self) -> &T::Key {
        match self {
            Node::Leaf(leaf) => leaf.items[0].key(),
            Node::Inner(inner) => &inner.children[0].first,
        }
    }

    /// Whether no clone of the tree has it.
    pub(super) fn is_unique(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.is_unique(),
            Node::Inner(inner) => inner.is_unique(),
        }
    }

    /// Whether both are the same node, which clones share.
    pub(super) fn is_shared_with(&self, other: &Node<T>) -> bool {
        match (self, other) {
            (Node::Leaf(one), Node::Leaf(other)) => Arc::ptr_eq(one, other),
            (Node::Inner(one), Node::Inner(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// Inserts into the subtree. Returns the node that was split off to the right, if any. `is_last`: no
    /// node of this level is further right.
    pub(super) fn insert(&mut self, path: &[u8], item: T, is_last: bool) -> Option<Child<T>> {
        let at = usize::from(path[0]);
        match self {
            Node::Leaf(leaf) => {
                let (leaf, tag) = (Arc::make_mut(leaf), item.key().sort_key().tag());
                if leaf.items.len() < MOST {
                    leaf.insert(at, item, tag);
                    return None;
                }
                let kept = match is_last && at == MOST {
                    true => MOST,
                    false => MOST / 2 - usize::from(at < MOST / 2),
                };
                let mut right = leaf.split_off(kept);
                match at < MOST / 2 {
                    true => leaf.insert(at, item, tag),
                    false => right.insert(at - kept, item, tag),
                }
                fit(&mut leaf.items);
                Some(Child::of(Node::Leaf(Arc::new(right))))
            }
            Node::Inner(inner) => {
                let inner = Arc::make_mut(inner);
                let is_last = is_last && at + 1 == inner.children.len();
                let item = insert_by_shifting(inner, path, item)?;
                let child = &mut inner.children[at];
                let bytes = item.bytes();
                // The item comes before all others of the child.
                let first = path[1..].iter().all(|at| *at == 0);
                let first = first.then(|| item.key().clone());
                let Some(right) = child.node.insert(&path[1..], item, is_last) else {
                    child.count += 1;
                    child.bytes += bytes;
                    if let Some(first) = first {
                        child.first = first;
                        inner.follow_bounds(at..=at);
                    }
                    return None;
                };
                child.count = child.count + 1 - right.count;
                child.bytes = child.bytes + bytes - right.bytes;
                let has_its_bound = first.map(|first| child.first = first).is_none();
                let has_heads = has_its_bound
                    && (2..MOST).contains(&inner.children.len())
                    && inner.heads.insert(at + 1, right.first.sort_key());
                insert_at(&mut inner.children, at + 1, right);
                if has_heads {
                    None
                } else {
                    inner.settle(is_last)
                }
            }
        }
    }

    /// Changes an item of the subtree. Returns by how much its bytes have grown, too, modulo 2^64.
    pub(super) fn update<R>(&mut self, path: &[u8], change: impl FnOnce(&mut T) -> R) -> (R, u64) {
        let at = usize::from(path[0]);
        match self {
            Node::Leaf(leaf) => {
                let item = &mut Arc::make_mut(leaf).items[at];
                let before = item.bytes();
                (change(item), item.bytes().wrapping_sub(before))
            }
            Node::Inner(inner) => {
                let child = &mut Arc::make_mut(inner).children[at];
                let (result, growth) = child.node.update(&path[1..], change);
                if growth != 0 {
                    child.bytes = child.bytes.wrapping_add(growth);
                }
                (result, growth)
            }
        }
    }

    /// Removes up to so many items of one leaf of the subtree. Returns their number and their bytes.
    pub(super) fn remove(
        &mut self,
        path: &[u8],
        most: usize,
        take: &mut impl FnMut(T),
    ) -> (usize, u64) {
        let at = usize::from(path[0]);
        match self {
            Node::Leaf(leaf) => Arc::make_mut(leaf).remove(at, most, take),
            Node::Inner(inner) => {
                let inner = Arc::make_mut(inner);
                let child = &mut inner.children[at];
                let (count, bytes) = child.node.remove(&path[1..], most, take);
                child.count -= count;
                child.bytes -= bytes;
                if child.node.width() < LEAST {
                    inner.join(at);
                }
                (count, bytes)
            }
        }
    }
}
