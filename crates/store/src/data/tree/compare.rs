//! The differences between a sorted tree and a changed clone of it. The nodes that they share are skipped.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::Range;

use super::{Item, Node, Tree};

/// What is left of a tree, with the next part last.
struct Rest<'a, T: Item>(Vec<Part<'a, T>>);

enum Part<'a, T: Item> {
    /// With its number of items.
    Node(&'a Node<T>, usize),
    Item(&'a T),
}

impl<'a, T: Item> Part<'a, T> {
    fn count(&self) -> usize {
        match self {
            Part::Node(_, count) => *count,
            Part::Item(_) => 1,
        }
    }

    fn item(&self) -> Option<&'a T> {
        match self {
            Part::Node(..) => None,
            Part::Item(item) => Some(item),
        }
    }
}

impl<T: Item> Tree<T> {
    /// The address of each leaf, with the positions of its items.
    fn leaves(&self) -> impl Iterator<Item = (*const T, Range<usize>)> {
        let (mut rest, mut end) = (Rest::of(self, 0), 0);
        std::iter::from_fn(move || {
            while let Part::Node(Node::Inner(_), _) = rest.0.last()? {
                rest.open();
            }
            let Part::Node(Node::Leaf(leaf), count) = rest.0.pop()? else {
                unreachable!("no leaf was opened");
            };
            end += count;
            Some((leaf.items.as_ptr(), end - count..end))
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

impl<'a, T: Item> Rest<'a, T> {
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
                self.0.extend(leaf.items.iter().rev().map(Part::Item))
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

impl<T: Item<Key: Ord>> Tree<T> {
    /// Gives `differs` an item of each key that only one tree has, or whose items aren't the same. False: it
    /// has given up after so many steps.
    pub(crate) fn compare(
        &self,
        other: &Tree<T>,
        steps: usize,
        is_same: impl Fn(&T, &T) -> bool,
        mut differs: impl FnMut(&T),
    ) -> bool {
        self.compare_from(other, (&mut [0; 2], steps), is_same, |old, new| {
            new.or(old).inspect(|item| differs(item)).is_some()
        })
    }

    /// The same from these positions on, which advance. `differs` gets the item of each tree that has the key, and
    /// returns whether to go on.
    pub(crate) fn compare_from<'a>(
        &'a self,
        other: &'a Tree<T>,
        (at, steps): (&mut [usize; 2], usize),
        is_same: impl Fn(&T, &T) -> bool,
        mut differs: impl FnMut(Option<&'a T>, Option<&'a T>) -> bool,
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
                (Some(Part::Item(one)), Some(Part::Item(other))) => one.key().cmp(other.key()),
                // A node stays closed while the other tree's items come before it: it may be shared.
                (Some(Part::Item(item)), Some(Part::Node(node, 1..)))
                    if item.key() < node.first() =>
                {
                    Ordering::Less
                }
                (Some(Part::Node(node, 1..)), Some(Part::Item(item)))
                    if item.key() < node.first() =>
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

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use electrode_vr::SplitMix64;

    use super::*;
    use crate::data::tree::Key as _;

    impl Item for (u64, u64) {
        type Key = u64;

        fn key(&self) -> &u64 {
            &self.0
        }

        fn bytes(&self) -> u64 {
            0
        }
    }

    #[test]
    fn exactly_the_changed_keys_are_found_in_steps_that_grow_with_their_number() {
        let (mut tree, mut model, mut random) = (Tree::default(), BTreeMap::new(), SplitMix64(1));
        for (changes, percent) in [
            (30_000, 100),
            (1, 50),
            (40, 50),
            (0, 0),
            (900, 9),
            (99_999, 0),
            (5, 100),
        ] {
            let (before, known) = (tree.clone(), model.clone());
            for _ in 0..changes {
                let (key, value) = (random.next() % 20_000, random.next() % 3);
                if let Ok(place) = tree.find(key.sort_key()) {
                    tree.remove(&place);
                    model.remove(&key);
                }
                if random.next() % 100 < percent {
                    tree.insert(&tree.find(key.sort_key()).unwrap_err(), (key, value));
                    model.insert(key, value);
                }
            }
            let mut found = Vec::new();
            assert!(
                before.compare(&tree, 2 + 300 * changes, PartialEq::eq, |it| found
                    .push(it.0))
            );
            let keys: BTreeSet<u64> = known.keys().chain(model.keys()).copied().collect();
            assert!(
                keys.into_iter()
                    .filter(|key| known.get(key) != model.get(key))
                    .eq(found)
            );
        }
        assert!(!tree.compare(&Tree::default(), 3, PartialEq::eq, |_| {}));
    }
}
