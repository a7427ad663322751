//! Leaves with IDs, so that another index can point to a row's leaf.
//!
//! An [`Observer`] gives the IDs. A tree's first leaf has 0. A leaf keeps all keys that lead to it until it is split,
//! so one of those keys finds it again.

use super::leaf::Run;
use super::node::Node;
use super::search::{TOGETHER, Together};
use super::{MOST, Row, SortKey, Tree, TreePath, prefetch};

pub(crate) type LeafId = u32;

/// Follows the leaves of a tree that has neither sums nor [`Tags::Ordered`](super::Tags::Ordered). It has to see every change.
pub(crate) trait Observer<T: Row> {
    /// A leaf was split into these, which both have its ID. Returns their new IDs.
    fn split(&mut self, halves: [Run<'_, T>; 2]) -> [LeafId; 2];

    /// These are about to be joined. Returns the ID of the result.
    fn join(&mut self, leaves: [Run<'_, T>; 2]) -> LeafId;

    /// An empty leaf is removed.
    fn remove(&mut self, id: LeafId);
}

/// The index in each inner node above a leaf, for up to six levels. A change of the tree may make it lead to another leaf.
pub(crate) type ShortRoute = u32;

impl<T: Row> Tree<T> {
    #[inline]
    pub(crate) fn leaf_id(&self, place: &TreePath) -> LeafId {
        self.follow(place, |_, _| {}).id()
    }

    /// All leaves.
    pub(crate) fn runs(&self) -> impl Iterator<Item = Run<'_, T>> {
        let mut rows = self.iter();
        std::iter::successors(Some(rows.run), move |_| {
            rows.enter_next_leaf().map(|()| rows.run)
        })
    }

    /// The leaves at the ends of up to [`TOGETHER`] routes.
    #[inline]
    pub(crate) fn leaves_at(&self, routes: &mut [ShortRoute]) -> impl Iterator<Item = Run<'_, T>> {
        let (mut all, count) = ([&self.root; TOGETHER], routes.len());
        let nodes = &mut all[..count];
        while let Some(Node::Inner(_)) = nodes.first() {
            for (node, route) in nodes.iter_mut().zip(&mut *routes) {
                if let Node::Inner(inner) = *node {
                    let at = (*route as usize % MOST).min(inner.children.len() - 1);
                    (*node, *route) = (&inner.children[at].node, *route >> MOST.ilog2());
                }
            }
            nodes.iter().copied().for_each(prefetch);
            for node in &*nodes {
                match node {
                    Node::Leaf(leaf) => leaf.load_head(),
                    Node::Inner(inner) => prefetch(&inner.children),
                }
            }
        }
        all.into_iter().take(count).map(|node| match node {
            Node::Leaf(leaf) => leaf.run(),
            Node::Inner(_) => unreachable!("leaves are equally deep"),
        })
    }

    /// The leaves to which up to [`TOGETHER`] keys lead, and their routes.
    pub(crate) fn leaves_for(&self, keys: &[SortKey<'_>]) -> Together<(Run<'_, T>, ShortRoute)> {
        let mut routes = [0; TOGETHER];
        let (leaves, _) = self.leaves_of(keys, |key, level, (_, at)| {
            routes[key] |= (at as ShortRoute).unbounded_shl(level * MOST.ilog2());
        });
        leaves.iter().map(|leaf| leaf.run()).zip(routes).collect()
    }
}
