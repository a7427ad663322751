//! The nodes of a tree, and the changes of a subtree.

use triomphe::Arc;

use super::expiring::Summaries;
use super::ids::Observer;
use super::index::{Heads, SortKey};
use super::leaf::{Growth, Leaf, capacity_for, fit, insert_at};
use super::prefix::shared_length;
use super::route::Route;
use super::sums::Term;
use super::{MOST, Raw, Row};
use crate::data::allocated::{Allocated, of_shared, rounded};
use crate::data::defrag::{Pass, Relocate};
use crate::data::value::Bytes;

#[derive(Clone, Debug)]
pub(super) enum Node<T: Row> {
    Leaf(Leaf<T>),
    Inner(Arc<Inner<T>>),
}

#[derive(Clone, Debug)]
#[repr(C)]
pub(super) struct Inner<T: Row> {
    pub(super) children: Vec<Child<T>>,
    pub(super) heads: Heads,
    pub(super) summaries: Summaries,
}

/// It is one cache line.
#[derive(Clone, Debug)]
pub(super) struct Child<T: Row> {
    /// That of a node's first child means nothing.
    pub(super) separator: Separator,
    /// Number of its rows, which isn't 0.
    pub(super) count: usize,
    /// Their bytes in a snapshot.
    pub(super) bytes: u64,
    pub(super) node: Node<T>,
}

impl<T: Row> Child<T> {
    pub(super) fn above(inner: Inner<T>) -> Child<T> {
        Child {
            separator: inner.children[0].separator.clone(),
            count: inner.children.iter().map(|child| child.count).sum(),
            bytes: inner.children.iter().map(|child| child.bytes).sum(),
            node: Node::Inner(Arc::new(inner)),
        }
    }
}

/// In a sorted tree a lower bound of a child's keys. All keys of the children before it are lower.
#[derive(Clone, Debug, Default)]
pub(super) struct Separator {
    pub(super) number: u64,
    bytes: Bytes,
}

impl Separator {
    #[inline]
    pub(super) fn key(&self) -> SortKey<'_> {
        SortKey::new(self.number, &self.bytes)
    }

    /// For two rows of one leaf.
    pub(super) fn between<T: Row>(low: Raw<'_, T::Spill>, high: Raw<'_, T::Spill>) -> Separator {
        let number = T::number(high);
        let bytes = match T::number(low) == number {
            true => [high.prefix, shortest_above(&T::name(low), &T::name(high))]
                .concat()
                .into(),
            false => Bytes::default(),
        };
        Separator { number, bytes }
    }
}

/// The shortest prefix of `high` that is above `low`.
pub(crate) fn shortest_above<'a>(low: &[u8], high: &'a [u8]) -> &'a [u8] {
    high.get(..=shared_length(low, high)).unwrap_or(high)
}

/// Whether a change is at the start or at the end of the tree. A node is split near that edge, so that queues and
/// ascending keys leave full nodes behind.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edges {
    pub(super) is_first: bool,
    pub(super) is_last: bool,
}

/// Changes a leaf at a position.
pub(super) struct Change<'a, T: Row> {
    pub(super) apply: &'a mut dyn FnMut(&mut Leaf<T>, usize) -> Growth,
    /// With this, the halves of a split leaf get their sums.
    pub(super) term: Option<Term<'a, T>>,
    pub(super) observer: Option<&'a mut (dyn Observer<T> + 'static)>,
}

impl<T: Row> Inner<T> {
    pub(super) fn of(children: Vec<Child<T>>, summaries: Summaries) -> Inner<T> {
        let heads = Heads::new(children.len(), &|at| children[at].separator.key());
        Inner {
            children,
            heads,
            summaries,
        }
    }

    /// Its allocations, without those of its children. The children always have the smallest size class, as in a copy.
    fn own_bytes(&self) -> usize {
        let children = self.children.iter();
        let separators = children.map(|child| child.separator.bytes.allocated());
        of_shared::<Inner<T>>()
            + rounded(size_of_val(&self.children[..]))
            + self.heads.allocated()
            + self.summaries.allocated()
            + separators.sum::<usize>()
    }

    fn renew_heads(&mut self) {
        if self.children.capacity() > capacity_for::<Child<T>>(self.children.len()) {
            fit(&mut self.children);
        }
        let children = &self.children;
        self.heads = Heads::new(children.len(), &|at| children[at].separator.key());
    }

    /// Adds what was split off a child. Returns what is split off this node in turn.
    #[inline(never)]
    fn add_after(&mut self, at: usize, right: Child<T>, edges: Edges) -> Option<Child<T>> {
        let children = &mut self.children;
        children[at].count -= right.count;
        children[at].bytes -= right.bytes;
        let has_heads =
            (2..MOST).contains(&children.len()) && self.heads.insert(at + 1, right.separator.key());
        self.summaries.change(|all| {
            all[at] = children[at].node.expiring();
            all.insert(at + 1, right.node.expiring());
        });
        insert_at(children, at + 1, right);
        let upper = (children.len() > MOST).then(|| {
            let upper = children.split_off(if edges.is_last { MOST } else { MOST / 2 });
            fit(children);
            let mut summaries = Summaries::default();
            (self.summaries)
                .change(|all| summaries = Summaries::of(&all.split_off(children.len())));
            Child::above(Inner::of(upper, summaries))
        });
        if !has_heads {
            self.renew_heads();
        }
        upper
    }

    /// Removes an empty child. Returns the growth of the allocations.
    #[inline(never)]
    fn remove(&mut self, at: usize, change: &mut Change<'_, T>) -> isize {
        if let (Node::Leaf(leaf), Some(observer)) = (&self.children[at].node, &mut change.observer)
        {
            observer.remove(leaf.run().id());
        }
        let before = self.own_bytes() + self.children[at].node.own_bytes();
        self.children.remove(at);
        self.summaries.change(|all| _ = all.remove(at));
        self.renew_heads();
        growth_of(before, self.own_bytes())
    }

    /// Joins a sparse child with a neighbour that has room for it. Returns the growth of the allocations.
    #[inline(never)]
    fn join(&mut self, at: usize, change: &mut Change<'_, T>) -> isize {
        let children = &self.children;
        let mut pairs = at.saturating_sub(1)..(at + 1).min(children.len() - 1);
        let Some(at) = pairs.find(|at| children[*at].node.can_join(&children[at + 1].node)) else {
            return 0;
        };
        let before =
            self.own_bytes() + children[at].node.own_bytes() + children[at + 1].node.own_bytes();
        let children = &mut self.children;
        let right = children.remove(at + 1);
        let left = &mut children[at];
        left.count += right.count;
        left.bytes += right.bytes;
        self.summaries.change(|all| {
            let next = all.remove(at + 1);
            all[at] = all[at].joined(next);
        });
        match (&mut left.node, right.node) {
            (Node::Leaf(leaf), Node::Leaf(next)) => {
                let id = (change.observer.as_mut()).map(|it| it.join([leaf.run(), next.run()]));
                leaf.join(next);
                id.inspect(|id| leaf.set_id(*id));
            }
            (Node::Inner(inner), Node::Inner(next)) => {
                let inner = Arc::make_mut(inner);
                let both = [&*inner, &*next].map(|one| one.summaries.to_vec(one.children.len()));
                inner.summaries = Summaries::of(&both.concat());
                let mut more = Arc::unwrap_or_clone(next).children;
                more[0].separator = right.separator;
                inner.children.reserve_exact(more.len());
                inner.children.extend(more);
                inner.renew_heads();
            }
            _ => unreachable!("neighbours are equally deep"),
        }
        self.renew_heads();
        growth_of(
            before,
            self.own_bytes() + self.children[at].node.own_bytes(),
        )
    }
}

#[inline(always)]
fn growth_of(before: usize, after: usize) -> isize {
    after.wrapping_sub(before).cast_signed()
}

#[inline(never)]
fn split<T: Row>(
    leaf: &mut Leaf<T>,
    changed: usize,
    edges: Edges,
    change: &mut Change<'_, T>,
) -> Child<T> {
    let at = match changed {
        0 if edges.is_first => 1,
        _ if edges.is_last && changed + 1 == leaf.len() => leaf.densest_end(),
        _ => leaf.middle(),
    };
    let separator = Separator::between::<T>(leaf.run().raw(at - 1), leaf.run().raw(at));
    let sums = change.term.map(|term| leaf.sums_around(at, term));
    let mut right = leaf.split_off(at);
    if let Some(observer) = &mut change.observer {
        let [lower, upper] = observer.split([leaf.run(), right.run()]);
        leaf.set_id(lower);
        right.set_id(upper);
    }
    leaf.set_sum(sums.map(|[lower, _]| lower));
    right.set_sum(sums.map(|[_, upper]| upper));
    Child {
        separator,
        count: right.len(),
        bytes: right.run().bytes(0..right.len()),
        node: Node::Leaf(right),
    }
}

impl<T: Row> Node<T> {
    /// The first row of a node that has some.
    #[inline]
    pub(super) fn first(&self) -> Raw<'_, T::Spill> {
        let mut node = self;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.run().raw(0),
                Node::Inner(inner) => node = &inner.children[0].node,
            }
        }
    }

    /// Its allocations, without those of its children and its spills.
    pub(super) fn own_bytes(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.own_bytes(),
            Node::Inner(inner) => inner.own_bytes(),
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
            (Node::Leaf(one), Node::Leaf(other)) => one.address() == other.address(),
            (Node::Inner(one), Node::Inner(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    fn is_sparse(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.is_sparse(),
            Node::Inner(inner) => inner.children.len() < MOST / 3,
        }
    }

    fn can_join(&self, next: &Node<T>) -> bool {
        match (self, next) {
            (Node::Leaf(leaf), Node::Leaf(next)) => leaf.can_join(next),
            (Node::Inner(inner), Node::Inner(next)) => {
                inner.children.len() + next.children.len() < MOST
            }
            _ => unreachable!("neighbours are equally deep"),
        }
    }

    /// Changes a row of the subtree. `right` gets the node that is split off this one, if any. The caller counts its own bytes.
    pub(super) fn change(
        &mut self,
        (mut path, row): (Route, usize),
        edges: Edges,
        change: &mut Change<'_, T>,
        right: &mut Option<Child<T>>,
    ) -> Growth {
        let inner = match self {
            Node::Inner(inner) => Arc::make_mut(inner),
            Node::Leaf(leaf) => {
                let before = leaf.own_bytes();
                let mut growth = (change.apply)(leaf, row);
                if leaf.is_overfull() {
                    let last = row + (growth.rows - 1).max(0).cast_unsigned();
                    *right = Some(split(leaf, last, edges, change));
                }
                growth.allocated += growth_of(before, leaf.own_bytes());
                return growth;
            }
        };
        let at = path.pop();
        let edges = Edges {
            is_first: edges.is_first && at == 0,
            is_last: edges.is_last && at + 1 == inner.children.len(),
        };
        let child = &mut inner.children[at];
        let mut growth = child.node.change((path, row), edges, change, right);
        if growth.rows != 0 || growth.bytes != 0 {
            child.count = child.count.wrapping_add_signed(growth.rows);
            child.bytes = child.bytes.wrapping_add_signed(growth.bytes);
        }
        if T::HAS_DEADLINES && growth.deadlines[0] != growth.deadlines[1] {
            growth.allocated += inner.follow_deadline(at, growth.deadlines);
        }
        let child = &inner.children[at];
        if right.is_some() {
            let new = right.take().expect("it was checked");
            let (before, of_new) = (inner.own_bytes(), new.node.own_bytes());
            *right = inner.add_after(at, new, edges);
            growth.allocated += growth_of(before, inner.own_bytes() + of_new);
        } else if child.count == 0 {
            growth.allocated += inner.remove(at, change);
        } else if growth.rows < 0 && child.node.is_sparse() {
            growth.allocated += inner.join(at, change);
        }
        growth
    }
}

impl<T: Row> Relocate for Node<T> {
    fn relocate(&mut self, pass: &mut Pass) {
        match self {
            Node::Leaf(leaf) => leaf.relocate(pass),
            Node::Inner(inner) => pass.within(inner, |pass, inner| {
                for child in &inner.children {
                    if let Node::Leaf(leaf) = &child.node {
                        leaf.prefetch_count();
                    }
                }
                pass.items(&mut inner.children, |child, pass| {
                    child.node.relocate(pass);
                    child.separator.bytes.relocate(pass);
                });
                inner.summaries.relocate(pass);
            }),
        }
    }
}
