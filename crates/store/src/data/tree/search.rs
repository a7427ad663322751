//! Searches in a sorted tree: for one key, and for many together, so that their waits for memory overlap.
//!
//! A prefetch of a page that isn't in the TLB holds up the instructions behind it until the page is found. Only
//! prefetches that are close together look for their pages at the same time. So each step has a loop that does nothing else.

use smallvec::SmallVec;

use super::hints::Hint;
use super::index::SortKey;
use super::leaf::{Leaf, Run, bisect};
use super::node::{Child, Inner, Node};
use super::prefix::has_name;
use super::{Raw, Row, Tags, Tree, TreePath, prefetch};

/// Most keys that descend together.
pub(crate) const TOGETHER: usize = 32;

const CACHED_ROWS: usize = 4096;

/// Something for each of these keys.
pub(crate) type Together<T> = SmallVec<T, TOGETHER>;

/// The row that a prefetch has seen for each key. A few may be those of other keys.
pub(crate) type Seen<'a, T> = [Option<Raw<'a, <T as Row>::Spill>>; TOGETHER];

/// What is about to happen to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Read,
    Write,
    Remove,
}

/// As [`load_all`](super::load_all), for a row of up to about three cache lines.
#[inline(always)]
fn load_row(row: &[u8]) {
    if let Some(last) = row.last() {
        std::hint::black_box(row[0] | row[row.len() / 2] | last);
    }
}

impl<T: Row> Inner<T> {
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
        first + others.partition_point(|child| child.separator.key() <= key)
    }
}

impl<T: Row> Tree<T> {
    /// The start of the leaf in which a key is, or would be.
    #[inline(always)]
    fn leaf_for(&self, key: SortKey<'_>) -> (TreePath, Run<'_, T>) {
        let (place, leaf) = self.descend(|inner| {
            inner.heads.prefetch();
            inner.child_for(key)
        });
        match T::TAGS == Tags::None && !self.is_cached() {
            // Each step of the binary search would wait for memory.
            true => leaf.prefetch_all(),
            false => leaf.prefetch_head(),
        }
        (place, leaf.run())
    }

    /// The leaf and the row to which a key's hint leads, if it has one. `step` gets the index in each inner node.
    #[inline(always)]
    fn by_hint(&self, hash: u64, mut step: impl FnMut(usize)) -> Option<(Run<'_, T>, usize)> {
        if T::TAGS == Tags::None {
            return None;
        }
        let (mut hint, mut node) = (Hint::recall(hash)?, &self.root);
        loop {
            match node {
                Node::Leaf(leaf) => return Some((leaf.run(), hint.rest())),
                Node::Inner(inner) => {
                    let at = hint.pop();
                    step(at);
                    node = &inner.children.get(at)?.node;
                }
            }
        }
    }

    /// Finds a row. If there is none, the error is the place where it would be.
    pub(crate) fn find(&self, key: SortKey<'_>) -> Result<TreePath, TreePath> {
        let (hash, mut place, mut level) = (key.hash_for::<T>(), TreePath::default(), 0);
        let step = |at| {
            place.children.push(level, at);
            level += 1;
        };
        if let Some((run, at)) = self.by_hint(hash, step) {
            if at < run.len() && has_name::<T>(run.raw(at), key.bytes) {
                return Ok(place.at(at));
            }
            // A key between two rows can be in no other leaf.
            if T::TAGS == Tags::Hashed
                && let found @ (Ok(at) | Err(at)) = run.search(0..run.len(), key)
                && (1..run.len()).contains(&at)
            {
                return place.found(found, run.tag(hash));
            }
        }
        let (place, run) = self.leaf_for(key);
        let tag = run.tag(hash);
        place.found(run.find(key, tag), tag)
    }

    /// The row that [`Tree::find`] would find.
    #[inline]
    pub(crate) fn lookup(&self, key: SortKey<'_>) -> Option<T::View<'_>> {
        self.lookup_raw(key).map(T::read)
    }

    fn lookup_raw(&self, key: SortKey<'_>) -> Option<Raw<'_, T::Spill>> {
        let hash = key.hash_for::<T>();
        if let Some((run, at)) = self.by_hint(hash, drop)
            && let Some(raw) = (at < run.len()).then(|| run.raw(at))
            && has_name::<T>(raw, key.bytes)
        {
            return Some(raw);
        }
        let run = self.leaf_for(key).1;
        run.position(key, run.tag(hash)).map(|at| run.raw(at))
    }

    /// The number of rows with a lower key.
    pub(crate) fn count_below(&self, key: SortKey<'_>) -> usize {
        let (Ok(place) | Err(place)) = self.find(key);
        self.position(&place)
    }

    /// The place behind the rows, from the first on, for whose numbers something holds.
    pub(crate) fn place_after(&self, holds: impl Fn(u64) -> bool) -> TreePath {
        let (place, leaf) = self.descend(|inner| {
            inner.children[1..].partition_point(|child| holds(child.separator.number))
        });
        let run = leaf.run();
        place.at(bisect(0..run.len(), |at| holds(T::number(run.raw(at)))))
    }

    /// The leaves of up to [`TOGETHER`] keys, each on its way into the cache, and their level. `step` gets a key's
    /// position, a level, and the children and the index there.
    #[inline(always)]
    pub(super) fn leaves_of<'a>(
        &'a self,
        keys: &[SortKey<'_>],
        mut step: impl FnMut(usize, u32, (&'a [Child<T>], usize)),
    ) -> (Together<&'a Leaf<T>>, u32) {
        let (mut all, mut level) = ([&self.root; TOGETHER], 0);
        let nodes = &mut all[..keys.len()];
        while let Some(Node::Inner(_)) = nodes.first() {
            for (position, (node, key)) in nodes.iter_mut().zip(keys).enumerate() {
                if let Node::Inner(inner) = *node {
                    let at = inner.child_for(*key);
                    step(position, level, (&inner.children, at));
                    *node = &inner.children[at].node;
                }
            }
            level += 1;
            nodes.iter().copied().for_each(prefetch);
            for node in &*nodes {
                match node {
                    Node::Leaf(leaf) => leaf.load_head(),
                    Node::Inner(inner) => {
                        prefetch(&inner.children);
                        inner.heads.prefetch();
                    }
                }
            }
        }
        let leaves = nodes.iter().map(|node| match node {
            Node::Leaf(leaf) => leaf,
            Node::Inner(_) => unreachable!("leaves are equally deep"),
        });
        (leaves.collect(), level)
    }

    /// Loads into the processor's cache what up to [`TOGETHER`] keys will need, level by level. The rows need tags.
    pub(crate) fn prefetch(&self, keys: &[SortKey<'_>], purpose: Purpose) -> Seen<'_, T> {
        let (mut hints, mut seen) = ([Hint::default(); TOGETHER], [None; TOGETHER]);
        let (leaves, level) =
            self.leaves_of(keys, |key, level, (_, at)| hints[key].push(level, at));
        let rows = &mut seen[..keys.len()];
        for (((key, leaf), mut hint), row) in keys.iter().zip(&leaves).zip(hints).zip(&mut *rows) {
            let (hash, run) = (key.hash_for::<T>(), leaf.run());
            if let Some(at) = run.page.next_with(run.tag(hash), 0) {
                *row = Some(run.raw(at));
                hint.push(level, at);
                hint.remember(hash);
            } else if purpose == Purpose::Write && T::TAGS == Tags::Hashed {
                hint.remember(hash);
            }
        }
        for raw in rows.iter().flatten() {
            load_row(raw.bytes);
            raw.spill.into_iter().for_each(prefetch);
        }
        rows.iter()
            .flatten()
            .filter_map(|raw| raw.spill)
            .for_each(T::prefetch);
        if purpose == Purpose::Remove {
            leaves.iter().for_each(|leaf| leaf.load_all());
        } else if purpose == Purpose::Write && rows.iter().any(Option::is_none) {
            // A tag that matches by chance is worth a comparison only among other new keys.
            for ((key, leaf), row) in keys.iter().zip(&leaves).zip(rows) {
                *row = row.filter(|raw| has_name::<T>(*raw, key.bytes));
                if row.is_none() {
                    leaf.load_all();
                }
            }
        }
        seen
    }

    /// Looks up to [`TOGETHER`] keys up. Unlike a prefetch and single lookups, it descends only once for an absent key.
    pub(crate) fn lookup_together(&self, keys: &[SortKey<'_>]) -> Seen<'_, T> {
        let (mut tags, mut found) = ([0; TOGETHER], [None; TOGETHER]);
        let leaves = self.leaves_of(keys, |_, _, _| {}).0;
        for (((key, leaf), tag), row) in keys.iter().zip(&leaves).zip(&mut tags).zip(&mut found) {
            let run = leaf.run();
            *tag = run.tag(key.hash_for::<T>());
            *row = run.page.next_with(*tag, 0).map(|at| run.raw(at));
        }
        for raw in found[..keys.len()].iter().flatten() {
            load_row(raw.bytes);
            raw.spill.into_iter().for_each(prefetch);
        }
        for (((key, leaf), tag), row) in keys.iter().zip(&leaves).zip(tags).zip(&mut found) {
            if row.is_some_and(|raw| !has_name::<T>(raw, key.bytes)) {
                let run = leaf.run();
                *row = run.position(*key, tag).map(|at| run.raw(at));
            }
            row.and_then(|raw| raw.spill)
                .into_iter()
                .for_each(T::prefetch);
        }
        found
    }

    /// Loads the whole leaves of up to [`TOGETHER`] keys.
    pub(crate) fn prefetch_leaves(&self, keys: &[SortKey<'_>]) {
        if keys.len() > 1 && !self.is_cached() {
            self.leaves_of(keys, |_, _, _| {})
                .0
                .iter()
                .for_each(|leaf| leaf.load_all());
        }
    }

    /// Whether it is so small that it is in the processor's cache anyway.
    pub(crate) fn is_cached(&self) -> bool {
        self.count < CACHED_ROWS
    }
}
