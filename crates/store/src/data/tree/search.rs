//! Searches in a sorted tree: for one key, and for many together, so that their waits for memory overlap.
//!
//! A prefetch of a page that isn't in the TLB holds up the instructions behind it until the page is found. Only
//! prefetches that are close together look for their pages at the same time. So each step has a loop that does nothing else.

use std::cmp::Ordering;
use std::hint::select_unpredictable;

use smallvec::SmallVec;

use super::hints::Hint;
use super::index::{Key as _, SortKey, tag_of};
use super::node::{Inner, Leaf, Node};
use super::{Item, LEVELS, Tree, TreePath, index, prefetch, prefetch_all, prefetch_bytes};

/// Most keys that descend together.
pub(crate) const TOGETHER: usize = 32;

const CACHED_ITEMS: usize = 4096;

/// Something for each of these keys.
pub(crate) type Together<T> = SmallVec<[T; TOGETHER]>;

/// What a prefetch has seen. It may be wrong about a key.
pub(crate) struct Prefetched<'t, 'k, T> {
    /// The item of each key.
    pub(crate) items: [Option<&'t T>; TOGETHER],
    /// The keys without one, if they are to be inserted.
    pub(crate) missing: Together<SortKey<'k>>,
}

/// Most items that are tried for their tag. Keys that are chosen to have the same are searched by order.
const TRIED: usize = 3;

impl<T: Item> Inner<T> {
    /// The child below which a key is, or would be.
    #[inline(always)]
    fn child_for(&self, key: SortKey<'_>) -> usize {
        match self.heads.candidates(key, self.children.len()) {
            (first, last) if first == last => first,
            (first, last) => self.child_among(first, last, key),
        }
    }

    #[cold]
    fn child_among(&self, first: usize, last: usize, key: SortKey<'_>) -> usize {
        let others = &self.children[first + 1..=last];
        first + others.partition_point(|child| child.first.sort_key() <= key)
    }
}

impl<T: Item> Leaf<T> {
    /// The position of a key.
    #[inline]
    fn position(&self, key: SortKey<'_>, hash: u64) -> Option<usize> {
        let mut candidates = self.tags.matching(tag_of(hash), self.items.len());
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

    /// Finds a key by order, or the position where it would be.
    fn search(&self, order: &impl Fn(&T::Key) -> Ordering) -> Result<usize, usize> {
        let mut search = Bisection::of(&self.items);
        while let Some(item) = search.next() {
            match order(item.key()) {
                Ordering::Equal => return Ok(search.middle()),
                order => search.narrow(order.is_lt()),
            }
        }
        Err(search.low)
    }

    /// The same in two steps: to a run of items, and within it. Level 1 searches a sorted set by its members even if
    /// they aren't in order, so these comparisons are part of its results.
    fn search_by_runs(&self, order: &impl Fn(&T::Key) -> Ordering) -> Result<usize, usize> {
        const RUN: usize = 6;
        let is_before = |item: &&T| order(item.key()).is_lt();
        let ends = self.items.iter().skip(RUN - 1).step_by(RUN);
        let start = RUN * ends.filter(is_before).count();
        let at = start
            + self.items[start..]
                .iter()
                .take(RUN - 1)
                .filter(is_before)
                .count();
        match self.items.get(at).map(|item| order(item.key())) {
            Some(Ordering::Equal) => Ok(at),
            _ => Err(at),
        }
    }
}

/// A binary search that can stop after each step.
struct Bisection<'a, T> {
    items: &'a [T],
    low: usize,
    high: usize,
}

impl<'a, T> Bisection<'a, T> {
    fn of(items: &'a [T]) -> Bisection<'a, T> {
        let (low, high) = (0, items.len());
        Bisection { items, low, high }
    }

    fn middle(&self) -> usize {
        self.low.midpoint(self.high)
    }

    /// The item to compare with.
    fn next(&self) -> Option<&'a T> {
        self.items[..self.high].get(self.middle())
    }

    /// That item is lower than what is sought, or it isn't.
    fn narrow(&mut self, is_lower: bool) {
        let middle = self.middle();
        self.low = select_unpredictable(is_lower, middle + 1, self.low);
        self.high = select_unpredictable(is_lower, self.high, middle);
    }
}

/// Searches for each key among its items, all in step. Each ends behind the last item that isn't higher.
fn bisect<T: Item>(searches: &mut [Bisection<'_, T>], keys: &[SortKey<'_>]) {
    while searches.iter().any(|it| it.low < it.high) {
        let items: Together<_> = searches.iter().filter_map(Bisection::next).collect();
        items.iter().copied().for_each(prefetch);
        items.iter().copied().for_each(prefetch_key);
        for (search, key) in searches.iter_mut().zip(keys) {
            if let Some(item) = search.next() {
                search.narrow(item.key().sort_key() <= *key);
            }
        }
    }
}

#[inline]
pub(super) fn prefetch_key<T: Item>(item: &T) {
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

    /// The item with a key, if it is where its hint says. `step` gets the index in each node.
    #[inline]
    fn by_hint(&self, key: SortKey<'_>, hash: u64, mut step: impl FnMut(usize)) -> Option<&T> {
        let (mut hint, mut node) = (Hint::recall(hash)?, &self.root);
        loop {
            let at = hint.pop();
            step(at);
            match node {
                Node::Leaf(leaf) => {
                    return leaf.items.get(at).filter(|it| it.key().sort_key() == key);
                }
                Node::Inner(inner) => node = &inner.children.get(at)?.node,
            }
        }
    }

    /// Finds an item. If there is none, the error is the place where it would be.
    pub(crate) fn find(&self, key: SortKey<'_>) -> Result<TreePath, TreePath> {
        let (hash, mut path) = (key.hashed(), [0; LEVELS]);
        let mut steps = path.iter_mut();
        if self
            .by_hint(key, hash, |at| {
                steps.next().into_iter().for_each(|it| *it = index(at))
            })
            .is_some()
        {
            return Ok(TreePath(path));
        }
        let within = |leaf: &Leaf<T>| match leaf.position(key, hash) {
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
        self.descend(child_for, |leaf| leaf.search_by_runs(&order))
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
        let (hash, mut node) = (key.hashed(), &self.root);
        if let Some(item) = self.by_hint(key, hash, drop) {
            return Some(item);
        }
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.position(key, hash).map(|at| &leaf.items[at]),
                Node::Inner(inner) => {
                    inner.heads.prefetch();
                    node = &inner.children[inner.child_for(key)].node;
                }
            }
        }
    }

    /// The leaves of up to [`TOGETHER`] keys, each on its way into the cache. Also the paths to them, and their level.
    fn leaves_of(&self, keys: &[SortKey<'_>]) -> (Together<&Leaf<T>>, [Hint; TOGETHER], u32) {
        let (mut all, mut hints, mut level) =
            ([&self.root; TOGETHER], [Hint::default(); TOGETHER], 0);
        let nodes = &mut all[..keys.len()];
        while let Some(Node::Inner(_)) = nodes.first() {
            for ((node, key), hint) in nodes.iter_mut().zip(keys).zip(&mut hints) {
                if let Node::Inner(inner) = *node {
                    let at = inner.child_for(*key);
                    hint.push(level, at);
                    *node = &inner.children[at].node;
                }
            }
            level += 1;
            nodes.iter().copied().for_each(prefetch);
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
        let leaves = nodes.iter().map(|node| match node {
            Node::Leaf(leaf) => &**leaf,
            Node::Inner(_) => unreachable!("leaves are equally deep"),
        });
        (leaves.collect(), hints, level)
    }

    /// Loads into the processor's cache what searches for up to [`TOGETHER`] keys will read, level by level.
    /// With `inserts`, it also loads what inserting the missing keys takes.
    pub(crate) fn prefetch<'k>(
        &self,
        keys: &[SortKey<'k>],
        inserts: bool,
    ) -> Prefetched<'_, 'k, T> {
        let ((leaves, hints, level), mut items) = (self.leaves_of(keys), [None; TOGETHER]);
        for (((key, leaf), mut hint), item) in keys.iter().zip(&leaves).zip(hints).zip(&mut items) {
            let hash = key.hashed();
            let at = leaf
                .tags
                .matching(tag_of(hash), leaf.items.len())
                .trailing_zeros() as usize;
            *item = leaf.items.get(at);
            if item.is_some() {
                hint.push(level, at);
                hint.remember(hash);
            }
        }
        let found = || items[..keys.len()].iter().flatten().copied();
        found().for_each(prefetch);
        found().for_each(prefetch_key);
        found().for_each(Item::prefetch);
        let (mut missing, mut searches) = (Together::new(), Together::new());
        // A tag that matches by chance is worth a comparison only among other new keys.
        if inserts && items[..keys.len()].iter().any(Option::is_none) {
            for ((key, leaf), item) in keys.iter().zip(&leaves).zip(items) {
                if item.is_none_or(|item| item.key().sort_key() != *key) {
                    missing.push(*key);
                    searches.push(Bisection::of(&leaf.items));
                }
            }
            bisect(&mut searches, &missing);
            (searches.iter()).for_each(|it| prefetch_all(&it.items[it.low..]));
        }
        Prefetched { items, missing }
    }

    /// Loads what it takes to remove the items of up to [`TOGETHER`] keys.
    pub(crate) fn prefetch_removals(&self, keys: &[SortKey<'_>]) {
        if keys.len() > 1 && !self.is_cached() {
            let leaves = self.leaves_of(keys).0;
            self.prefetch(keys, false);
            leaves.iter().for_each(|leaf| prefetch_all(&leaf.items));
        }
    }

    /// Whether it is so small that it is in the processor's cache anyway.
    pub(crate) fn is_cached(&self) -> bool {
        self.count < CACHED_ITEMS
    }

    /// Loads what [`Tree::floor`] will read for up to [`TOGETHER`] keys. Returns most of the items that it will find.
    pub(crate) fn prefetch_floors(&self, keys: &[SortKey<'_>]) -> Together<&T> {
        let leaves = self.leaves_of(keys).0.into_iter();
        let mut searches: Together<_> = leaves.map(|leaf| Bisection::of(&leaf.items)).collect();
        bisect(&mut searches, keys);
        let floors = searches.iter();
        (floors.filter_map(|it| it.items.get(it.low.checked_sub(1)?))).collect()
    }
}
