//! The differences between a sorted tree and a changed clone of it. The nodes that they share are skipped.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::Range;

use super::prefix::order_of_names;
use super::{Node, Raw, Row, Tree};

/// What is left of a tree, with the next part last.
struct Rest<'a, T: Row>(Vec<Part<'a, T>>);

enum Part<'a, T: Row> {
    /// With its number of items.
    Node(&'a Node<T>, usize),
    Item(Raw<'a, T::Spill>),
}

impl<'a, T: Row> Part<'a, T> {
    fn count(&self) -> usize {
        match self {
            Part::Node(_, count) => *count,
            Part::Item(_) => 1,
        }
    }

    fn item(&self) -> Option<T::View<'a>> {
        match self {
            Part::Node(..) => None,
            Part::Item(item) => Some(T::read(*item)),
        }
    }
}

impl<T: Row> Tree<T> {
    /// The address of each leaf, with the positions of its items.
    fn leaves(&self) -> impl Iterator<Item = (*const u8, Range<usize>)> {
        let (mut rest, mut end) = (Rest::of(self, 0), 0);
        std::iter::from_fn(move || {
            while let Part::Node(Node::Inner(_), _) = rest.0.last()? {
                rest.open();
            }
            let Part::Node(Node::Leaf(leaf), count) = rest.0.pop()? else {
                unreachable!("no leaf was opened");
            };
            end += count;
            Some((leaf.address(), end - count..end))
        })
    }

    /// The runs of items that it shares with a changed clone, by their positions here and there.
    pub(crate) fn shared_runs(&self, other: &Tree<T>) -> Vec<[Range<usize>; 2]> {
        let mut own: HashMap<_, _> = self.leaves().collect();
        let mut runs: Vec<[Range<usize>; 2]> = Vec::new();
        for (address, there) in other
            .leaves()
            .filter(|(_, positions)| !positions.is_empty())
        {
            match (own.remove(&address), runs.last_mut()) {
                (None, _) => {}
                (Some(here), Some([old, new]))
                    if (old.end, new.end) == (here.start, there.start) =>
                {
                    (old.end, new.end) = (here.end, there.end);
                }
                (Some(here), _) => runs.push([here, there]),
            }
        }
        runs
    }
}

impl<'a, T: Row> Rest<'a, T> {
    /// The items from a position on.
    fn of(tree: &'a Tree<T>, mut position: usize) -> Rest<'a, T> {
        let mut rest = Rest(vec![Part::Node(&tree.root, tree.len())]);
        while position > 0 {
            match rest.0.last() {
                Some(Part::Node(_, count)) if *count > position => rest.open(),
                _ => position -= rest.0.pop().expect("the tree has that position").count(),
            }
        }
        rest
    }

    /// Replaces the next part, a node, by what it contains.
    fn open(&mut self) {
        match self.0.pop() {
            Some(Part::Node(Node::Leaf(leaf), _)) => {
                let run = leaf.run();
                self.0
                    .extend((0..run.len()).rev().map(|at| Part::Item(run.raw(at))));
            }
            Some(Part::Node(Node::Inner(inner), _)) => {
                let children = inner.children.iter().rev();
                self.0
                    .extend(children.map(|it| Part::Node(&it.node, it.count)));
            }
            _ => unreachable!("it is a node"),
        }
    }
}

impl<T: Row> Tree<T> {
    /// Gives `differs` an item of each key that only one tree has, or whose items aren't the same. False: it
    /// has given up after so many steps.
    pub(crate) fn compare<'a>(
        &'a self,
        other: &'a Tree<T>,
        steps: usize,
        is_same: impl Fn(T::View<'a>, T::View<'a>) -> bool,
        mut differs: impl FnMut(T::View<'a>),
    ) -> bool {
        self.compare_from(other, (&mut [0; 2], steps), is_same, |old, new| {
            new.or(old).map(&mut differs).is_some()
        })
    }

    /// The same from these positions on, which advance. `differs` gets the item of each tree that has the key, and
    /// returns whether to go on.
    pub(crate) fn compare_from<'a>(
        &'a self,
        other: &'a Tree<T>,
        (at, steps): (&mut [usize; 2], usize),
        is_same: impl Fn(T::View<'a>, T::View<'a>) -> bool,
        mut differs: impl FnMut(Option<T::View<'a>>, Option<T::View<'a>>) -> bool,
    ) -> bool {
        let (mut old, mut new) = (Rest::of(self, at[0]), Rest::of(other, at[1]));
        for _ in 0..steps {
            let order = match (old.0.last(), new.0.last()) {
                (None, None) => return true,
                (Some(Part::Node(one, _)), Some(Part::Node(other, _)))
                    if one.is_shared_with(other) =>
                {
                    Ordering::Equal
                }
                (Some(Part::Node(_, one)), Some(Part::Node(_, other))) => {
                    if one >= other {
                        old.open()
                    } else {
                        new.open()
                    }
                    continue;
                }
                (Some(Part::Item(one)), Some(Part::Item(other))) => order::<T>(*one, *other),
                // A node stays closed while the other tree's items come before it: it may be shared.
                (Some(Part::Item(item)), Some(Part::Node(node, 1..)))
                    if order::<T>(*item, node.first()).is_lt() =>
                {
                    Ordering::Less
                }
                (Some(Part::Node(node, 1..)), Some(Part::Item(item)))
                    if order::<T>(*item, node.first()).is_lt() =>
                {
                    Ordering::Greater
                }
                (Some(Part::Node(..)), _) => {
                    old.open();
                    continue;
                }
                (_, Some(Part::Node(..))) => {
                    new.open();
                    continue;
                }
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            let taken = [
                order.is_le().then(|| old.0.pop()).flatten(),
                order.is_ge().then(|| new.0.pop()).flatten(),
            ];
            for (at, part) in at.iter_mut().zip(&taken) {
                *at += part.as_ref().map_or(0, Part::count);
            }
            let goes_on = match taken.map(|part| part?.item()) {
                [None, None] => true,
                [Some(one), Some(other)] if is_same(one, other) => true,
                [one, other] => differs(one, other),
            };
            if !goes_on {
                return false;
            }
        }
        false
    }
}

fn order<T: Row>(one: Raw<'_, T::Spill>, other: Raw<'_, T::Spill>) -> Ordering {
    // Most rows are unchanged, and a number may be a hash that has to be computed.
    if one.spill.is_none() && (one.bytes, one.prefix) == (other.bytes, other.prefix) {
        return Ordering::Equal;
    }
    (T::number(one).cmp(&T::number(other))).then_with(|| order_of_names::<T>(one, other))
}
