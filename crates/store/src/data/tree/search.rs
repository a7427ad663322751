//! Searches in a sorted tree: for one key, and for many together, so that their waits for memory overlap.

use std::cmp::Ordering;

use prefetch_index::prefetch_index;

use super::index::{Key as _, SortKey};
use super::node::{Inner, Leaf, Node};
use super::{Item, LEVELS, Tree, TreePath, index, prefetch, prefetch_bytes};

/// Most keys that descend together.
pub(crate) const TOGETHER: usize = 32;

/// A leaf is rarely in the cache, and each step of a binary search would wait for memory. So a search by order
/// takes two steps: to a run of so many items, and within it. The loads of one step don't depend on each other.
const STRIDE: usize = 6;

/// Most items that are tried for their tag. Keys that are chosen to have the same are searched by order.
const TRIED: usize = 3;

impl<T: Item> Inner<T> {
    /// The child below which a key is, or would be.
    #[inline]
    fn child_for(&self, key: SortKey<'_>) -> usize {
        match self.heads.candidates(key, self.children.len()) {
            (first, last) if first == last => first,
            (first, last) => {
                let others = &self.children[first + 1..=last];
                first + others.partition_point(|child| child.first.sort_key() <= key)
            }
        }
    }
}

impl<T: Item> Leaf<T> {
    /// The position of a key.
    #[inline]
    fn position(&self, key: SortKey<'_>) -> Option<usize> {
        let mut candidates = self.tags.matching(key.tag(), self.items.len());
        for _ in 0..TRIED {
            let at = candidates.trailing_zeros() as usize;
            let item = self.items.get(at)?;
            item.prefetch();
            if item.key().sort_key() == key {
                return Some(at);
            }
            candidates &= candidates - 1;
        }
        self.search(&|known| known.sort_key().cmp(&key)).ok()
    }

    /// The last item of each run.
    fn ends(&self) -> impl Iterator<Item = &T> {
        self.items.chunks_exact(STRIDE).map(|run| &run[STRIDE - 1])
    }

    /// The start of the run in which a key is or would be, and its items but the last.
    #[inline]
    fn run(&self, order: &impl Fn(&T::Key) -> Ordering) -> (usize, &[T]) {
        let before = self.ends().filter(|item| order(item.key()).is_lt());
        let start = STRIDE * before.count();
        let end = self.items.len().min(start + STRIDE - 1);
        (start, &self.items[start..end])
    }

    /// Finds a key by order, or the position where it would be.
    fn search(&self, order: &impl Fn(&T::Key) -> Ordering) -> Result<usize, usize> {
        self.ends().for_each(prefetch_key);
        let (start, run) = self.run(order);
        run.iter().for_each(prefetch_key);
        let at = start + run.iter().filter(|item| order(item.key()).is_lt()).count();
        match self.items.get(at).map(|item| order(item.key())) {
            Some(Ordering::Equal) => Ok(at),
            _ => Err(at),
        }
    }
}

/// A leaf's items aren't aligned to cache lines.
#[inline]
fn prefetch_ends<T>(item: &T) {
    prefetch(item);
    prefetch_index(std::slice::from_ref(item), 1);
}

#[inline]
fn prefetch_key<T: Item>(item: &T) {
    prefetch_bytes(item.key().sort_key().bytes);
}

impl<T: Item> Tree<T> {
    /// Goes down to a leaf, and returns the place that `within` finds there.
    #[inline]
    fn descend(
        &self,
        child_for: impl Fn(&Inner<T>) -> usize,
        within: impl FnOnce(&Leaf<T>) -> Result<usize, usize>,
    ) -> Result<TreePath, TreePath> {
        let (mut path, mut node, mut level) = ([0; LEVELS], &self.root, 0);
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let found = within(leaf);
                    path[level] = index(found.unwrap_or_else(|at| at));
                    return found.map(|_| TreePath(path)).map_err(|_| TreePath(path));
                }
                Node::Inner(inner) => {
                    let at = child_for(inner);
                    (path[level], node) = (index(at), &inner.children[at].node);
                    level += 1;
                }
            }
        }
    }

    /// Finds an item. If there is none, the error is the place where it would be.
    pub(crate) fn find(&self, key: SortKey<'_>) -> Result<TreePath, TreePath> {
        let within = |leaf: &Leaf<T>| match leaf.position(key) {
            Some(at) => Ok(at),
            None => leaf.search(&|known| known.sort_key().cmp(&key)),
        };
        self.descend(|inner| inner.child_for(key), within)
    }

    /// The same by a function that compares a key with what is sought. This is slower.
    pub(crate) fn find_by(
        &self,
        order: impl Fn(&T::Key) -> Ordering,
    ) -> Result<TreePath, TreePath> {
        let child_for = |inner: &Inner<T>| {
            let after = inner
                .children
                .partition_point(|child| order(&child.first).is_le());
            after.saturating_sub(1)
        };
        self.descend(child_for, |leaf| leaf.search(&order))
    }

    /// The place of the last item that isn't higher than a key.
    pub(crate) fn floor(&self, key: SortKey<'_>) -> Option<TreePath> {
        let within = |leaf: &Leaf<T>| match leaf.search(&|known| known.sort_key().cmp(&key)) {
            Err(after @ 1..) => Ok(after - 1),
            found => found,
        };
        match self.descend(|inner| inner.child_for(key), within) {
            Ok(place) => Some(place),
            Err(next) => Some(self.place(self.position(&next).checked_sub(1)?)),
        }
    }

    /// The item that [`Tree::find`] would find.
    #[inline]
    pub(crate) fn lookup(&self, key: SortKey<'_>) -> Option<&T> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.position(key).map(|at| &leaf.items[at]),
                Node::Inner(inner) => {
                    inner.heads.prefetch();
                    node = &inner.children[inner.child_for(key)].node;
                }
            }
        }
    }

    /// The leaves of up to [`TOGETHER`] keys, each on its way into the cache.
    fn leaves_of(&self, keys: &[SortKey<'_>]) -> [Option<&Leaf<T>>; TOGETHER] {
        let mut all = [&self.root; TOGETHER];
        let nodes = &mut all[..keys.len()];
        while let Some(Node::Inner(_)) = nodes.first() {
            for (node, key) in nodes.iter_mut().zip(keys) {
                if let Node::Inner(inner) = *node {
                    *node = &inner.children[inner.child_for(*key)].node;
                    prefetch(*node);
                }
            }
            for node in &*nodes {
                match node {
                    Node::Leaf(leaf) => prefetch(&leaf.tags),
                    Node::Inner(inner) => {
                        prefetch(&inner.children);
                        inner.heads.prefetch();
                    }
                }
            }
        }
        all.map(|node| match node {
            Node::Leaf(leaf) => Some(&**leaf),
            Node::Inner(_) => None,
        })
    }

    /// Loads into the processor's cache what searches for up to [`TOGETHER`] keys will read, level by level.
    /// With `inserts`, it also loads what finds a missing key's place.
    pub(crate) fn prefetch(&self, keys: &[SortKey<'_>], inserts: bool) {
        let (leaves, mut missing) = (self.leaves_of(keys), 0_u64);
        let all = || keys.iter().zip(leaves.iter().flatten()).enumerate();
        let mut items = [None; TOGETHER];
        for (at, (key, leaf)) in all() {
            let candidates = leaf.tags.matching(key.tag(), leaf.items.len());
            items[at] = leaf.items.get(candidates.trailing_zeros() as usize);
            match items[at] {
                Some(item) => prefetch_ends(item),
                None if inserts => {
                    missing |= 1 << at;
                    leaf.ends().for_each(prefetch);
                }
                None => {}
            }
        }
        for item in items.iter().flatten() {
            prefetch_key(*item);
            item.prefetch();
        }
        if missing != 0 {
            let absent = || {
                all()
                    .filter(|(at, _)| missing >> at & 1 == 1)
                    .map(|(_, both)| both)
            };
            absent().for_each(|(_, leaf)| leaf.ends().for_each(prefetch_key));
            let mut runs = [&[][..]; TOGETHER];
            for (run, (key, leaf)) in runs.iter_mut().zip(absent()) {
                *run = leaf.run(&|known| known.sort_key().cmp(key)).1;
                leaf.items.iter().for_each(prefetch);
            }
            runs.into_iter().flatten().for_each(prefetch_key);
        }
    }
}
