//! The differences between a sorted tree and a changed clone of it. The nodes that they share are skipped.

use std::cmp::Ordering;

use super::{Item, Node, Tree};

/// What is left of a tree, with the next part last.
struct Rest<'a, T: Item>(Vec<Part<'a, T>>);

enum Part<'a, T: Item> {
    /// With its number of items.
    Node(&'a Node<T>, usize),
    Item(&'a T),
}

impl<'a, T: Item> Rest<'a, T> {
    fn of(tree: &'a Tree<T>) -> Rest<'a, T> {
        Rest(vec![Part::Node(&tree.root, tree.len())])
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
        let (mut old, mut new) = (Rest::of(self), Rest::of(other));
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
                (Some(Part::Item(one)), Some(Part::Item(other))) => {
                    let order = one.key().cmp(other.key());
                    if order.is_eq() && !is_same(one, other) {
                        differs(other);
                    }
                    order
                }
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
            let taken = (
                order.is_le().then(|| old.0.pop()),
                order.is_ge().then(|| new.0.pop()),
            );
            if let (Some(Some(Part::Item(item))), None) | (None, Some(Some(Part::Item(item)))) =
                taken
            {
                differs(item);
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
