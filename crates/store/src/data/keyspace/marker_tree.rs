//! Sorted markers of [the index for SCAN](super::names): a persistent B+ tree of words, in which a word may repeat.
//!
//! Every new key changes it twice, so it is plainer than [`Tree`](crate::data::tree::Tree). It splits and joins nodes on its
//! only way down. Its numbers are hashes, so their distance from a leaf's bounds tells roughly where they are in that leaf.

use std::iter::repeat_n;
use std::ops::Range;

use smallvec::SmallVec;
use triomphe::Arc;

use crate::data::allocated::{Allocated, of_shared};
use crate::data::defrag::{Pass, Relocate};
use crate::data::tree::{Together, load_all, prefetch, size_class};

/// A marker is a *number* in its upper bits, and so many bits of a leaf's ID. Markers with one number stay in one node.
pub(super) const ID_BITS: u32 = 24;

const ALL_NUMBERS: Range<u64> = 0..1 << (u64::BITS - ID_BITS);

/// Most markers of a leaf, unless they have one number. With the reference count they fill a size class.
const MOST_MARKERS: usize = 191;
const MOST_CHILDREN: usize = 32;

/// The markers in a cache line.
const LINE: usize = 8;

/// So many markers are in the processor's cache anyway.
const CACHED: usize = 4096;

#[derive(Clone, Debug)]
enum Node {
    /// The markers, and spare room.
    Leaf(Arc<[u64]>),
    Inner(Arc<Inner>),
}

#[derive(Clone, Debug)]
#[repr(C)]
struct Inner {
    /// The lowest possible number of each child, and then the highest `u64`.
    lows: [u64; MOST_CHILDREN],
    children: SmallVec<Subtree, MOST_CHILDREN>,
}

#[derive(Clone, Debug)]
struct Subtree {
    /// The number of its markers, which may be 0.
    count: usize,
    node: Node,
}

/// Clones share it.
#[derive(Clone, Debug)]
pub(super) struct MarkerTree {
    root: Subtree,
    allocated: usize,
}

/// The markers that fit into the size class of a leaf with so many.
fn capacity_for(count: usize) -> usize {
    size_class(size_of::<u64>() * (1 + count).max(LINE)) / size_of::<u64>() - 1
}

/// A leaf with these markers, and room for so many in all.
fn leaf_of(markers: &[u64], room: usize) -> Arc<[u64]> {
    let mut leaf: Arc<[u64]> = repeat_n(0, capacity_for(room)).collect();
    Arc::get_mut(&mut leaf).expect("it is new")[..markers.len()].copy_from_slice(markers);
    leaf
}

/// Where a number would be among so many that are spread evenly.
#[inline]
fn estimate(number: u64, bounds: &Range<u64>, count: usize) -> usize {
    ((number - bounds.start) * count.min(1 << ID_BITS) as u64 / (bounds.end - bounds.start))
        as usize
}

/// How many of a leaf's markers are below one.
#[inline]
fn position(markers: &[u64], marker: u64, bounds: &Range<u64>) -> usize {
    let at = estimate(marker >> ID_BITS, bounds, markers.len());
    let (lower, upper) = markers.split_at(at);
    at + upper.iter().take_while(|it| **it < marker).count()
        - lower.iter().rev().take_while(|it| **it >= marker).count()
}

impl Inner {
    #[inline]
    fn child_for(&self, number: u64) -> usize {
        (0..MOST_CHILDREN.ilog2()).rev().fold(0, |at, bit| {
            at | usize::from(self.lows[(at | 1 << bit) % MOST_CHILDREN] <= number) << bit
        })
    }

    /// A child's bounds, from its own.
    #[inline]
    fn bounds_of(&self, at: usize, own: &Range<u64>) -> Range<u64> {
        self.lows[at]..own.end.min(*self.lows.get(at + 1).unwrap_or(&u64::MAX))
    }

    /// Splits a child that is full. Returns the growth of the allocations.
    #[inline(never)]
    fn split(&mut self, at: usize) -> isize {
        let (child, before) = (&self.children[at], self.children[at].own_bytes());
        let (halves, low) = match &child.node {
            Node::Leaf(leaf) => {
                let markers = &leaf[..child.count];
                let number = markers[markers.len() / 2] >> ID_BITS;
                let ends = [number, number + 1]
                    .map(|end| markers.partition_point(|it| it >> ID_BITS < end));
                let Some(middle) = ends.into_iter().find(|it| (1..markers.len()).contains(it))
                else {
                    return 0;
                };
                let halves = [&markers[..middle], &markers[middle..]];
                (halves.map(Subtree::leaf), markers[middle] >> ID_BITS)
            }
            Node::Inner(inner) => {
                let halves = [0..MOST_CHILDREN / 2, MOST_CHILDREN / 2..MOST_CHILDREN];
                let half =
                    |it: Range<usize>| Subtree::inner(inner.pairs().take(it.end).skip(it.start));
                (halves.map(half), inner.lows[MOST_CHILDREN / 2])
            }
        };
        let [lower, upper] = halves;
        let growth = lower.own_bytes() + upper.own_bytes() - before;
        self.children[at] = lower;
        self.children.insert(at + 1, upper);
        self.lows[at + 1..].rotate_right(1);
        self.lows[at + 1] = low;
        growth
    }

    /// Joins a child with a neighbour, if that leaves room. Returns the growth of the allocations.
    #[inline(never)]
    fn join(&mut self, at: usize) -> isize {
        let mut pairs = at.saturating_sub(1)..(at + 1).min(self.children.len() - 1);
        let fits = |at: &usize| {
            let [(lower, most), (upper, _)] = [*at, at + 1].map(|at| self.children[at].fill());
            lower + upper <= most * 3 / 4
        };
        let Some(at) = pairs.find(fits) else {
            return 0;
        };
        self.lows[at + 1] = u64::MAX;
        self.lows[at + 1..].rotate_left(1);
        let (upper, lower) = (self.children.remove(at + 1), &mut self.children[at]);
        let before = lower.own_bytes() + upper.own_bytes();
        *lower = match (&lower.node, &upper.node) {
            (Node::Inner(one), Node::Inner(other)) => {
                Subtree::inner(one.pairs().chain(other.pairs()))
            }
            _ => Subtree::leaf(&[lower.markers(), upper.markers()].concat()),
        };
        lower.own_bytes() - before
    }

    fn pairs(&self) -> impl Iterator<Item = (u64, Subtree)> {
        self.lows.iter().copied().zip(self.children.iter().cloned())
    }
}

impl Subtree {
    fn leaf(markers: &[u64]) -> Subtree {
        Subtree {
            count: markers.len(),
            node: Node::Leaf(leaf_of(markers, markers.len())),
        }
    }

    fn inner(pairs: impl Iterator<Item = (u64, Subtree)>) -> Subtree {
        let (mut lows, mut children) = ([u64::MAX; _], SmallVec::new());
        for (low, child) in pairs {
            lows[children.len()] = low;
            children.push(child);
        }
        Subtree {
            count: children.iter().map(|child| child.count).sum(),
            node: Node::Inner(Arc::new(Inner { lows, children })),
        }
    }

    #[inline]
    fn markers(&self) -> &[u64] {
        match &self.node {
            Node::Leaf(leaf) => &leaf[..self.count],
            Node::Inner(_) => unreachable!("leaves are equally deep"),
        }
    }

    /// The number of its node's markers or children, and their limit.
    #[inline]
    fn fill(&self) -> (usize, usize) {
        match &self.node {
            Node::Leaf(_) => (self.count, MOST_MARKERS),
            Node::Inner(inner) => (inner.children.len(), MOST_CHILDREN),
        }
    }

    #[inline]
    fn is_full(&self) -> bool {
        let (used, most) = self.fill();
        used >= most
    }

    #[inline]
    fn is_sparse(&self) -> bool {
        let (used, most) = self.fill();
        used <= most / 3
    }

    /// The allocation of its node.
    fn own_bytes(&self) -> isize {
        match &self.node {
            Node::Leaf(leaf) => size_of::<u64>() * (1 + leaf.len()),
            Node::Inner(_) => of_shared::<Inner>(),
        }
        .cast_signed()
    }
}

impl Default for MarkerTree {
    fn default() -> MarkerTree {
        MarkerTree::of(&[])
    }
}

impl MarkerTree {
    /// A tree of markers that are in order.
    pub(super) fn of(mut markers: &[u64]) -> MarkerTree {
        let (mut level, mut allocated) = (Vec::new(), 0);
        while !markers.is_empty() || level.is_empty() {
            let mut count = markers.len().min(MOST_MARKERS);
            while (markers.get(count)).is_some_and(|it| (it ^ markers[count - 1]) >> ID_BITS == 0) {
                count += 1;
            }
            let low = level.first().map_or(0, |_| markers[0] >> ID_BITS);
            level.push((low, Subtree::leaf(&markers[..count])));
            markers = &markers[count..];
        }
        loop {
            allocated += level.iter().map(|(_, it)| it.own_bytes()).sum::<isize>();
            if let Some((_, root)) = level.pop_if(|(low, _)| *low == 0) {
                let allocated = allocated.cast_unsigned();
                return MarkerTree { root, allocated };
            }
            let inner = |all: &[(u64, Subtree)]| (all[0].0, Subtree::inner(all.iter().cloned()));
            level = level.chunks(MOST_CHILDREN).map(inner).collect();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.root.count
    }

    /// The leaf for a number, and its bounds. `step` gets the children to the left of the way there.
    #[inline]
    fn leaf_for(&self, number: u64, mut step: impl FnMut(&[Subtree])) -> (&[u64], Range<u64>) {
        let (mut subtree, mut bounds) = (&self.root, ALL_NUMBERS);
        while let Node::Inner(inner) = &subtree.node {
            let at = inner.child_for(number);
            step(&inner.children[..at]);
            (subtree, bounds) = (&inner.children[at], inner.bounds_of(at, &bounds));
        }
        (subtree.markers(), bounds)
    }

    /// How many markers have a lower number.
    pub(super) fn count_below(&self, number: u64) -> usize {
        let mut count = 0;
        let (markers, bounds) = self.leaf_for(number, |before| {
            count += before.iter().map(|child| child.count).sum::<usize>();
        });
        count + position(markers, number << ID_BITS, &bounds)
    }

    /// The marker at a position.
    pub(super) fn get(&self, mut position: usize) -> Option<u64> {
        let mut subtree = &self.root;
        while let Node::Inner(inner) = &subtree.node {
            subtree = inner.children.iter().find(|child| {
                let rest = position.checked_sub(child.count);
                position = rest.unwrap_or(position);
                rest.is_none()
            })?;
        }
        subtree.markers().get(position).copied()
    }

    /// The markers from a number on.
    pub(super) fn starting_at(&self, mut number: u64) -> impl Iterator<Item = u64> {
        let leaves = std::iter::from_fn(move || {
            let start = ALL_NUMBERS.contains(&number).then_some(number)?;
            let (markers, bounds) = self.leaf_for(start, |_| {});
            number = bounds.end;
            Some(&markers[position(markers, start << ID_BITS, &bounds)..])
        });
        leaves.flatten().copied()
    }

    /// Loads the places of a few numbers into the processor's cache. With `moves`, also the markers behind them.
    pub(super) fn prefetch(&self, numbers: impl Iterator<Item = u64>, moves: bool) {
        if self.len() < CACHED {
            return;
        }
        let mut all: Together<_> = numbers.map(|it| (it, &self.root, ALL_NUMBERS)).collect();
        while let Some(Node::Inner(_)) = all.first().map(|(_, subtree, _)| &subtree.node) {
            for (number, subtree, bounds) in &mut all {
                if let Node::Inner(inner) = &subtree.node {
                    let at = inner.child_for(*number);
                    (*subtree, *bounds) = (&inner.children[at], inner.bounds_of(at, bounds));
                    prefetch(*subtree);
                }
            }
            for (number, subtree, bounds) in &all {
                match &subtree.node {
                    Node::Inner(inner) => {
                        inner.lows.iter().step_by(LINE).for_each(prefetch);
                        prefetch(&inner.children);
                    }
                    Node::Leaf(leaf) => {
                        prefetch(&leaf[0]);
                        prefetch(&leaf[estimate(*number, bounds, subtree.count)]);
                    }
                }
            }
        }
        for (number, subtree, bounds) in &all {
            let (at, count) = (estimate(*number, bounds, subtree.count), subtree.count);
            let end = if moves { count } else { count.min(at + LINE) };
            load_all(&subtree.markers()[at.saturating_sub(LINE)..end]);
        }
    }

    /// Prepares the leaf of a marker for so many more. Returns its markers, with room for those, and the marker's position.
    #[inline(always)]
    fn change(&mut self, marker: u64, more: isize) -> (&mut [u64], usize) {
        let mut growth = 0;
        if more > 0 && self.root.is_full() {
            self.root = Subtree::inner([(0, self.root.clone())].into_iter());
            growth += self.root.own_bytes();
        }
        while more < 0
            && let Node::Inner(inner) = &self.root.node
            && let [only] = &inner.children[..]
        {
            growth -= self.root.own_bytes();
            self.root = only.clone();
        }
        let (number, mut subtree, mut bounds) = (marker >> ID_BITS, &mut self.root, ALL_NUMBERS);
        let (leaf, count) = loop {
            let count = subtree.count;
            subtree.count = count.wrapping_add_signed(more);
            let inner = match &mut subtree.node {
                Node::Leaf(leaf) => break (leaf, count),
                Node::Inner(inner) => Arc::make_mut(inner),
            };
            let mut at = inner.child_for(number);
            if more > 0 && inner.children[at].is_full() {
                growth += inner.split(at);
                at = inner.child_for(number);
            } else if more < 0 && inner.children[at].is_sparse() {
                growth += inner.join(at);
                at = inner.child_for(number);
            }
            bounds = inner.bounds_of(at, &bounds);
            subtree = &mut inner.children[at];
        };
        let (used, capacity) = (count + usize::from(more > 0), leaf.len());
        // The margin keeps a marker that comes and goes from moving the leaf each time.
        if used > capacity || more < 0 && capacity_for(used + used / 16) < capacity {
            *leaf = leaf_of(&leaf[..count], used);
        } else if !leaf.is_unique() {
            *leaf = leaf_of(&leaf[..count], capacity);
        }
        growth += (size_of::<u64>() * leaf.len()).cast_signed();
        growth -= (size_of::<u64>() * capacity).cast_signed();
        self.allocated = self.allocated.wrapping_add_signed(growth);
        let markers = &mut Arc::get_mut(leaf).expect("it isn't shared")[..used];
        let at = position(&markers[..count], marker, &bounds);
        assert!(
            more > 0 || markers.get(at) == Some(&marker),
            "every key has a marker"
        );
        (markers, at)
    }

    pub(super) fn insert(&mut self, marker: u64) {
        let (markers, at) = self.change(marker, 1);
        markers.copy_within(at..markers.len() - 1, at + 1);
        markers[at] = marker;
    }

    pub(super) fn remove(&mut self, marker: u64) {
        let (markers, at) = self.change(marker, -1);
        markers.copy_within(at + 1.., at);
    }

    /// Replaces a marker by one with the same number.
    pub(super) fn replace(&mut self, old: u64, new: u64) {
        let (markers, mut at) = self.change(old, 0);
        while at > 0 && markers[at - 1] > new {
            (markers[at], at) = (markers[at - 1], at - 1);
        }
        while markers.get(at + 1).is_some_and(|next| *next < new) {
            markers[at] = markers[at + 1];
            at += 1;
        }
        markers[at] = new;
    }
}

impl Allocated for MarkerTree {
    fn allocated(&self) -> usize {
        self.allocated
    }
}

impl Relocate for MarkerTree {
    fn relocate(&mut self, pass: &mut Pass) {
        self.root.relocate(pass);
    }
}

impl Relocate for Subtree {
    fn relocate(&mut self, pass: &mut Pass) {
        let bytes = self.own_bytes().cast_unsigned();
        match &mut self.node {
            Node::Leaf(leaf) => pass.offer(leaf.as_ptr(), (bytes, Arc::count(leaf)), || {
                *leaf = leaf_of(leaf, leaf.len());
                leaf.as_ptr()
            }),
            Node::Inner(inner) => pass.within(inner, |pass, Inner { children, .. }| {
                for child in &*children {
                    if let Node::Leaf(leaf) = &child.node {
                        prefetch(&leaf[0]);
                    }
                }
                pass.each(children.len(), &mut |pass, at| children[at].relocate(pass));
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::SplitMix64;

    use super::*;

    fn allocated_by(subtree: &Subtree) -> isize {
        let below = match &subtree.node {
            Node::Leaf(_) => 0,
            Node::Inner(inner) => {
                assert!(!inner.children.spilled());
                inner.children.iter().map(allocated_by).sum()
            }
        };
        subtree.own_bytes() + below
    }

    fn check(tree: &MarkerTree, model: &[u64]) {
        let mut sorted = model.to_vec();
        sorted.sort_unstable();
        assert!(tree.starting_at(0).eq(sorted.iter().copied()));
        assert_eq!((tree.len(), tree.get(sorted.len())), (sorted.len(), None));
        assert_eq!(tree.allocated.cast_signed(), allocated_by(&tree.root));
        assert!(tree.allocated <= 12 * sorted.len() + 8000);
        for (at, marker) in sorted.iter().enumerate().step_by(13) {
            let number = marker >> ID_BITS;
            let below = sorted.partition_point(|it| it >> ID_BITS < number);
            assert_eq!(
                (tree.get(at), tree.count_below(number)),
                (Some(*marker), below)
            );
            assert_eq!(tree.starting_at(number).next(), Some(sorted[below]));
        }
        for markers in model.chunks(32).take(50) {
            tree.prefetch(markers.iter().map(|it| it >> ID_BITS), true);
        }
    }

    /// The masks give even numbers, crowded ones, a few that fill many leaves, and equal markers.
    #[test]
    fn markers_stay_in_order_and_clones_keep_theirs_however_the_numbers_are_spread() {
        const ID: u64 = (1 << ID_BITS) - 1;
        for (mask, most) in [
            (u64::MAX, 40_000),
            (0xc000_0fff_ff00_00ff, 40_000),
            (0x8000_0000_03ff_ffff, 4000),
            (1, 1000),
        ] {
            let (mut tree, mut model, mut random) = (MarkerTree::default(), vec![], SplitMix64(1));
            for (round, wanted) in [most, most / 50, most, most / 2, 0, 200]
                .into_iter()
                .enumerate()
            {
                let before = (tree.clone(), model.clone());
                while model.len() != wanted {
                    let (at, new) = (random.next() as usize, random.next() & mask);
                    match (random.next() % 4, at.checked_rem(model.len())) {
                        (0, Some(at)) => {
                            let old: u64 = model[at];
                            model[at] = old & !ID | new & ID;
                            tree.replace(old, model[at]);
                        }
                        (_, Some(at)) if model.len() > wanted => tree.remove(model.swap_remove(at)),
                        _ => {
                            model.push(if round == 2 { !new } else { new });
                            tree.insert(model[model.len() - 1]);
                        }
                    }
                }
                check(&tree, &model);
                check(&before.0, &before.1);
                if round == 2 {
                    model.sort_unstable();
                    tree = MarkerTree::of(&model);
                    check(&tree, &model);
                }
            }
        }
    }
}
