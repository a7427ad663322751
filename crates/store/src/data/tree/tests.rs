//! The tree against the standard library's vector and map; its own invariants are checked too.

use std::collections::{BTreeMap, BTreeSet};

use electrode_vr::SplitMix64;

use super::*;
use crate::data::element::Spills;
use crate::data::value::Bytes;

/// A key and a value. Leaves are narrow, so that trees are deep.
#[derive(Clone, Debug)]
struct Pair;

/// A high first byte is the key's number, so that numbers and bytes decide.
fn key_of(key: &[u8]) -> SortKey<'_> {
    SortKey::new(
        key.first()
            .filter(|first| **first >= 200)
            .map_or(0, |first| (*first).into()),
        key,
    )
}

impl Row for Pair {
    type View<'a> = (&'a [u8], &'a [u8]);
    type Spill = Spills<Bytes>;
    const TAGS: Tags = Tags::Hashed;
    const MOST_ROWS: usize = 18;
    const MOST_BYTES: usize = 700;

    fn read(raw: Raw<'_, Self::Spill>) -> Self::View<'_> {
        (raw.name().text(), raw.value().text())
    }

    fn write((key, value): Self::View<'_>, out: &mut Writer) -> Option<Self::Spill> {
        out.pair(Element::Text(key), Element::Text(value))
    }

    fn bytes(raw: Raw<'_, Self::Spill>) -> u64 {
        1 + raw.length() as u64
    }

    fn number(raw: Raw<'_, Self::Spill>) -> u64 {
        key_of(&raw.name()).number
    }

    fn name(raw: Raw<'_, Self::Spill>) -> Element<'_> {
        raw.name()
    }
}

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Checks the sums and widths in a subtree. Returns its depth and the number of its leaves.
fn check_node(node: &Node<Pair>, count: usize, bytes: u64) -> (usize, usize) {
    let children = match node {
        Node::Inner(inner) => &inner.children,
        Node::Leaf(leaf) => {
            assert_eq!(
                (leaf.len(), leaf.run().bytes(0..leaf.len())),
                (count, bytes)
            );
            assert!(count <= Pair::MOST_ROWS);
            return (0, 1);
        }
    };
    assert!(children.len() <= MOST && children.iter().all(|child| child.count > 0));
    assert_eq!(count, children.iter().map(|child| child.count).sum());
    assert_eq!(bytes, children.iter().map(|child| child.bytes).sum());
    let below: Vec<_> = children
        .iter()
        .map(|child| check_node(&child.node, child.count, child.bytes))
        .collect();
    assert!(below.iter().all(|(depth, _)| *depth == below[0].0));
    (below[0].0 + 1, below.iter().map(|(_, leaves)| leaves).sum())
}

/// Adds up the allocations of a subtree.
fn allocated(node: &Node<Pair>) -> usize {
    let below: usize = match node {
        Node::Inner(inner) => (inner.children.iter().map(|child| allocated(&child.node))).sum(),
        Node::Leaf(leaf) => {
            let spills = (0..leaf.len()).filter_map(|at| leaf.run().raw(at).spill);
            spills.map(Allocated::allocated).sum()
        }
    };
    node.own_bytes() + below
}

fn check(tree: &Tree<Pair>) -> (usize, usize) {
    assert_eq!(tree.allocated(), allocated(&tree.root));
    check_node(&tree.root, tree.count, tree.bytes)
}

fn check_against(tree: &Tree<Pair>, model: &Model) {
    check(tree);
    let (rows, mut offset) = (model.iter().map(|(key, value)| (&key[..], &value[..])), 0);
    assert!(tree.iter().eq(rows.clone()) && tree.get(model.len()).is_none());
    for (at, row) in rows.enumerate() {
        assert_eq!(
            (
                tree.get(at),
                tree.count_below(key_of(row.0)),
                tree.bytes_between(0..at)
            ),
            (Some(row), at, offset)
        );
        let last = row.0.len() + row.1.len();
        let (mut range, skip) = tree.range_from_byte((offset + last) as u64);
        assert_eq!((range.next(), skip), (Some(row), last as u64));
        offset += last + 1;
    }
    assert_eq!(tree.range_from_byte(offset as u64).0.next(), None);
}

/// Sets or removes a key. Returns its old value.
fn put(tree: &mut Tree<Pair>, key: &[u8], value: Option<&[u8]>) -> Option<Vec<u8>> {
    let place = tree.find(key_of(key));
    let old = place.ok().map(|place| tree.item(&place).1.to_vec());
    match (place, value) {
        (Ok(place), Some(value)) => tree.replace(&place, (key, value)),
        (Ok(place), None) => drop(tree.remove(&place)),
        (Err(place), Some(value)) => tree.insert(&place, (key, value)),
        (Err(_), None) => {}
    }
    old
}

/// Mostly of one length, and sometimes spilled.
fn value(random: &mut SplitMix64) -> Vec<u8> {
    let length = [0, 40, IN_LEAF, IN_LEAF + 1].get(random.next() as usize % 24);
    vec![random.next() as u8; *length.unwrap_or(&3)]
}

fn change(tree: &mut Tree<Pair>, model: &mut Model, key: &[u8], value: Option<Vec<u8>>) {
    let old = put(tree, key, value.as_deref());
    assert_eq!(
        old,
        match value {
            Some(value) => model.insert(key.to_vec(), value),
            None => model.remove(key),
        }
    );
}

fn filled(numbers: impl Iterator<Item = u32>) -> Tree<Pair> {
    let mut tree = Tree::default();
    numbers.for_each(|number| _ = put(&mut tree, &number.to_be_bytes(), Some(b"")));
    tree
}

#[test]
fn keys_of_every_shape_are_found_while_they_come_and_go() {
    let (mut random, mut pass) = (SplitMix64(1), Pass::default());
    let shapes: [fn(u64) -> Vec<u8>; 8] = [
        |number| format!("shop:session:{number:024}").into(),
        |number| format!("{}{number}", "p".repeat(40 + number as usize % 3 * 8)).into(),
        |number| format!("{}:{}:{}", number % 7, "middle".repeat(3), number / 7).into(),
        |number| vec![0; number as usize % 700],
        |number| [vec![255; number as usize % 12], vec![(number / 12) as u8]].concat(),
        |number| [&[200 + (number % 3) as u8][..], &number.to_be_bytes()].concat(),
        |number| {
            [
                &[200 + (number % 50) as u8][..],
                format!(
                    "{}{number}",
                    ["job:", "job:x", "k"][(number % 97 / 48) as usize]
                )
                .as_bytes(),
            ]
            .concat()
        },
        // All of these have the same tag.
        |number| {
            let keys = (0..).map(|suffix| format!("{number}-{suffix}").into_bytes());
            { keys }.find(|key| key_of(key).tag() == 0).unwrap()
        },
    ];
    for first in 0..=shapes.len() {
        let shapes = shapes.get(first..=first).unwrap_or(&shapes);
        let all: Vec<_> = (0..1500)
            .map(|number| shapes[number % shapes.len()](number as u64))
            .collect();
        let (mut tree, mut model) = (Tree::default(), Model::new());
        for percent in [95, 10, 60, 0] {
            let (before, known) = (tree.clone(), model.clone());
            for _ in 0..3000 {
                let key = &all[random.next() as usize % all.len()];
                change(
                    &mut tree,
                    &mut model,
                    key,
                    (random.next() % 100 < percent).then(|| value(&mut random)),
                );
                pass.step(&mut [&mut tree], 1);
            }
            check_against(&tree, &model);
            check_against(&before, &known);
            for keys in all.chunks(TOGETHER) {
                // Hints of the tree before its changes are mostly wrong.
                let sought: Vec<_> = keys.iter().map(|key| key_of(key)).collect();
                [&before, &tree][random.next() as usize % 2].prefetch(&sought, Purpose::Write);
                for (key, row) in keys.iter().zip(tree.lookup_together(&sought)) {
                    assert_eq!(row.map(Pair::read), tree.lookup(key_of(key)));
                    assert_eq!(
                        tree.lookup(key_of(key)).map(|row| row.1),
                        model.get(key).map(Vec::as_slice)
                    );
                }
            }
        }
    }
    assert!(pass.moved_bytes() > 0);
}

#[test]
fn one_pass_removes_any_share_of_the_rows_and_leaves_a_clone_alone() {
    let mut random = SplitMix64(1);
    for percent in [0, 3, 50, 97, 100] {
        let (mut tree, mut model) = (Tree::default(), Model::new());
        for number in 0..3000_u32 {
            let value = Some(value(&mut random));
            change(&mut tree, &mut model, &number.to_be_bytes(), value);
        }
        let (before, known, mut seen) = (tree.clone(), model.clone(), Vec::new());
        model.retain(|_, _| random.next() % 100 < percent);
        tree.retain(|raw| {
            seen.push(raw.name().to_vec());
            model.contains_key(&*raw.name())
        });
        assert!(seen.iter().eq(known.keys()));
        check_against(&tree, &model);
        check_against(&before, &known);
    }
}

#[test]
fn a_tree_that_is_built_at_once_has_its_rows_and_takes_changes() {
    for (seed, count) in (0..).zip([0, 1, 17, 18, 19, 20, 700, 5000].repeat(3)) {
        let mut random = SplitMix64(seed);
        let key = |number: u64| format!("{number:05}").into_bytes();
        let mut draw = || match seed / 8 {
            0 => value(&mut random),
            1 => vec![1; 60],
            _ => vec![2; random.next() as usize % (2 * IN_LEAF)],
        };
        let mut model: Model = (0..count).map(|at| (key(2 * at), draw())).collect();
        let mut tree = Tree::<Pair>::of(model.iter().map(|(key, value)| (&key[..], &value[..])));
        check_against(&tree, &model);
        for at in 0..count {
            change(
                &mut tree,
                &mut model,
                &key(3 * at),
                (at % 4 > 0).then(&mut draw),
            );
        }
        check_against(&tree, &model);
    }
}

#[test]
fn a_tree_keeps_the_order_of_its_rows() {
    let (mut tree, mut model, mut random) = (Tree::<Pair>::default(), Vec::new(), SplitMix64(1));
    for step in 1..20_000 {
        let at = [0, model.len(), random.next() as usize % (model.len() + 1)]
            [random.next() as usize % 3];
        if step % 1000 == 0 {
            let positions = at..model.len().min(at + step / 20);
            tree.drain(positions.clone());
            model.drain(positions);
            check(&tree);
            assert!(tree.iter().map(|row| row.1).eq(&model));
        } else if step % 3 == 0 && at < model.len() {
            assert_eq!(tree.get(at).unwrap().1, model.remove(at));
            tree.remove(&tree.place(at));
        } else {
            model.insert(at, value(&mut random));
            tree.insert(&tree.place(at), (b"", &model[at]));
        }
    }
    assert!((0..=model.len()).all(|at| tree.position(&tree.place(at)) == at));
}

#[test]
fn keys_in_order_leave_full_leaves_and_sparse_ones_are_joined() {
    assert_eq!(
        [filled(0..18_000), filled((0..18_000).rev())].map(|tree| check(&tree).1),
        // 16 rows fill a size class.
        [18_000 / 16, 1000]
    );
    let mut tree = filled((0..100).chain((100..18_000).rev()));
    assert!(check(&tree).1 <= 2000);
    let mut keys = (0..18_000_u32).map(|number| (number * 7919 % 18_000).to_be_bytes());
    assert!(
        keys.by_ref()
            .take(17_000)
            .all(|key| put(&mut tree, &key, None).is_some())
    );
    assert!(check(&tree) < (2, 200));
    assert!(keys.all(|key| put(&mut tree, &key, None).is_some()));
    assert_eq!((tree.len(), check(&tree)), (0, (0, 1)));
}

#[test]
fn any_range_of_a_deep_tree_can_be_drained() {
    let full = filled(0..20_000);
    assert_eq!(check(&full).0, 3);
    for (start, end) in [
        (0, 20_000),
        (0, 19_999),
        (1, 20_000),
        (17, 18_433),
        (576, 1152),
        (5, 19_990),
        (9, 9),
    ] {
        let mut tree = full.clone();
        tree.drain(start..end);
        check(&tree);
        assert!(
            tree.iter()
                .eq(full.iter().take(start).chain(full.iter().skip(end)))
        );
        assert!(
            tree.iter()
                .all(|row| tree.lookup(key_of(row.0)) == Some(row))
        );
    }
}

#[test]
fn exactly_the_changed_keys_are_found_in_steps_that_grow_with_their_number() {
    let (mut tree, mut model, mut random) = (Tree::default(), Model::new(), SplitMix64(1));
    for (changes, percent) in [
        (15_000, 100),
        (1, 50),
        (40, 50),
        (0, 0),
        (900, 9),
        (50_000, 0),
        (5, 100),
    ] {
        let (before, known) = (tree.clone(), model.clone());
        for _ in 0..changes {
            let key = (random.next() % 10_000).to_be_bytes();
            change(
                &mut tree,
                &mut model,
                &key,
                (random.next() % 100 < percent).then(|| value(&mut random)),
            );
        }
        let mut found = Vec::new();
        assert!(before.compare(
            &tree,
            2 + 300 * changes,
            |one, other| one == other,
            |row| found.push(row.0)
        ));
        let keys: BTreeSet<_> = known.keys().chain(model.keys()).collect();
        assert!(
            keys.into_iter()
                .filter(|key| known.get(*key) != model.get(*key))
                .eq(found)
        );
    }
    assert!(!tree.compare(&Tree::default(), 3, |one, other| one == other, |_| {}));
}
