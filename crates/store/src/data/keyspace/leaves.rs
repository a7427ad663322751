//! Finds the leaves of a database's entries by their IDs, for [the index for SCAN](super::names).
//!
//! Each leaf has a *signpost*: a short key that leads to it. A reader remembers the route that it took, and the next reader
//! follows that route without comparing keys. Writers ignore the routes, so a reader checks the ID at the end.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use triomphe::Arc;

use super::entry::EntryRow;
use crate::data::allocated::{Allocated, of_shared};
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{Element, Writer};
use crate::data::numbered::ByNumber;
use crate::data::tree::{
    LeafId, Raw, Row, Run, SortKey, TOGETHER, Together, Tree, TreePath, bisect, shortest_above,
};
use crate::data::value::Bytes;

/// The routes in one allocation of a kilobyte.
const ROUTES: usize = 254;

/// An ID and its key. Unlike [`ByNumber`], it owns a long key.
#[derive(Clone, Debug)]
struct Signpost;

impl Row for Signpost {
    type View<'a> = (u64, Element<'a>);
    type Spill = Bytes;

    #[inline]
    fn read(raw: Raw<'_, Bytes>) -> Self::View<'_> {
        ByNumber::read(raw)
    }

    fn write(view: Self::View<'_>, out: &mut Writer) -> Option<Bytes> {
        ByNumber::write(view, out)
    }

    fn bytes(raw: Raw<'_, Bytes>) -> u64 {
        ByNumber::bytes(raw)
    }

    #[inline(always)]
    fn number(raw: Raw<'_, Bytes>) -> u64 {
        ByNumber::number(raw)
    }
}

#[derive(Debug, Default)]
struct KnownRoute(AtomicU32);

impl Clone for KnownRoute {
    fn clone(&self) -> KnownRoute {
        KnownRoute(self.0.load(Relaxed).into())
    }
}

/// Clones share them. A tree that was never split has none.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaves {
    signposts: Tree<Signpost>,
    /// All lower IDs are in use.
    free_from: usize,
    /// By ID. The lowest free ID is used first, so there are no more than the most leaves so far.
    routes: Arc<Vec<Arc<[KnownRoute; ROUTES]>>>,
}

impl Allocated for Leaves {
    fn allocated(&self) -> usize {
        self.signposts.allocated() + self.routes.len() * of_shared::<[KnownRoute; ROUTES]>()
    }
}

impl Relocate for Leaves {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.each(2, &mut |pass, part| match part {
            0 => self.signposts.relocate(pass),
            _ => pass.within(&mut self.routes, |pass, all| {
                pass.items(all, |routes, pass| pass.within(routes, |_, _| {}));
            }),
        });
    }
}

impl Leaves {
    /// All IDs are lower.
    pub(super) fn end(&self) -> usize {
        (self.routes.len() * ROUTES).max(1)
    }

    fn place(&self, id: LeafId) -> Result<TreePath, TreePath> {
        self.signposts.find(SortKey::new(id.into(), &[]))
    }

    fn free_id(&mut self) -> LeafId {
        let is_used = |id: usize| self.signposts.get(id).is_some_and(|it| it.0 == id as u64);
        let mut step = 1;
        while is_used(self.free_from + step - 1) {
            (self.free_from, step) = (self.free_from + step, 2 * step);
        }
        self.free_from = bisect(self.free_from..self.free_from + step - 1, is_used);
        LeafId::try_from(self.free_from).expect("so many leaves would take terabytes")
    }

    /// Gives a leaf that has just been split a new signpost, and returns its ID. Without one it gets a new ID.
    pub(super) fn put(&mut self, leaf: Run<'_, EntryRow>, id: Option<LeafId>) -> LeafId {
        let id = id.unwrap_or_else(|| self.free_id());
        let [first, last] = [0, leaf.len() - 1].map(|at| EntryRow::key(leaf.raw(at)).whole());
        let row = (id.into(), Element::Text(shortest_above(&first, &last)));
        match self.place(id) {
            Ok(place) => self.signposts.replace(&place, row),
            Err(place) => self.signposts.insert(&place, row),
        }
        while self.routes.len() <= id as usize / ROUTES {
            let routes = Arc::new(std::array::from_fn(|_| KnownRoute::default()));
            Arc::make_mut(&mut self.routes).push(routes);
        }
        id
    }

    pub(super) fn remove(&mut self, id: LeafId) {
        let place = self.place(id).expect("every leaf has a signpost");
        self.signposts.remove(&place);
        self.free_from = self.free_from.min(id as usize);
    }

    #[inline]
    fn route_of(&self, id: LeafId) -> Option<&AtomicU32> {
        Some(&self.routes.get(id as usize / ROUTES)?[id as usize % ROUTES].0)
    }

    /// The leaves with up to [`TOGETHER`] IDs, if those exist.
    #[inline]
    pub(super) fn find<'a>(
        &self,
        ids: &[LeafId],
        entries: &'a Tree<EntryRow>,
        found: &mut Together<Option<Run<'a, EntryRow>>>,
    ) {
        let mut routes = [0; TOGETHER];
        for (route, id) in routes.iter_mut().zip(ids) {
            *route = self.route_of(*id).map_or(0, |it| it.load(Relaxed));
        }
        let leaves = entries.leaves_at(&mut routes[..ids.len()]).zip(ids);
        found.clear();
        found.extend(leaves.map(|(leaf, id)| (leaf.id() == *id).then_some(leaf)));
        if found.iter().any(Option::is_none) {
            self.find_by_signposts(ids, entries, found);
        }
    }

    #[inline(never)]
    fn find_by_signposts<'a>(
        &self,
        ids: &[LeafId],
        entries: &'a Tree<EntryRow>,
        found: &mut [Option<Run<'a, EntryRow>>],
    ) {
        let missing: Together<_> = (0..ids.len()).filter(|at| found[*at].is_none()).collect();
        let sought = missing.iter().map(|at| SortKey::new(ids[*at].into(), &[]));
        (self.signposts).prefetch_leaves(&sought.collect::<Together<_>>());
        let signposts = missing.into_iter().filter_map(|at| {
            let (_, key) = self.signposts.item(&self.place(ids[at]).ok()?);
            Some((at, SortKey::of(key.text())))
        });
        let (missing, keys): (Together<_>, Together<_>) = signposts.unzip();
        for (at, (leaf, route)) in missing.into_iter().zip(entries.leaves_for(&keys)) {
            assert_eq!(leaf.id(), ids[at], "a signpost leads to its leaf");
            self.route_of(ids[at])
                .inspect(|it| it.store(route, Relaxed));
            found[at] = Some(leaf);
        }
    }
}
