//! The tree against the standard library's vector and map; its own invariants are checked too.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

impl Key for Vec<u8> {
    /// A high first byte is the key's number, so that numbers and bytes decide.
    fn sort_key(&self) -> SortKey<'_> {
        match &self[..] {
            [first @ 200..=255, rest @ ..] => SortKey::new((*first).into(), rest),
            bytes => SortKey::of(bytes),
        }
    }
}

/// An item has the bytes of its key, and some more.
impl Item for (Vec<u8>, u32) {
    type Key = Vec<u8>;

    fn key(&self) -> &Vec<u8> {
        &self.0
    }

    fn bytes(&self) -> u64 {
        self.0.len() as u64 + u64::from(self.1 % 5)
    }
}

type Map = Tree<(Vec<u8>, u32)>;

/// Checks counts and widths in a subtree, and returns its depth. Only the last node of a level may
/// be narrow.
fn check<T: Item>(node: &Node<T>, is_last: bool) -> usize {
    assert!(node.width() <= MOST && (is_last || node.width() >= LEAST));
    let children = match node {
        Node::Inner(inner) => &inner.children,
        Node::Leaf(leaf) => {
            let tags = leaf.items.iter().map(|item| item.key().sort_key().tag());
            assert!(tags.eq(leaf.tags.0[..leaf.items.len()].iter().copied()));
            return 0;
        }
    };
    let depths = children.iter().enumerate().map(|(at, child)| {
        assert_eq!(child.count, child.node.count());
        assert_eq!(child.bytes, child.node.bytes());
        assert!(child.count > 0);
        check(&child.node, is_last && at + 1 == children.len())
    });
    let depths: Vec<usize> = depths.collect();
    assert!(
        depths.iter().all(|depth| *depth == depths[0]),
        "leaves are equally deep"
    );
    depths[0] + 1
}

/// Checks that each child has its bound.
fn check_order(node: &Node<(Vec<u8>, u32)>) {
    let Node::Inner(inner) = node else {
        return;
    };
    let children = &inner.children;
    for (at, child) in children.iter().enumerate().skip(1) {
        let (first, last) = inner
            .heads
            .candidates(child.first.sort_key(), children.len());
        assert!((first..=last).contains(&at));
    }
    for (at, child) in children.iter().enumerate() {
        let (root, count, bytes) = (child.node.clone(), child.count, child.bytes);
        let end = children.get(at + 1).map(|next| &next.first);
        let within =
            |(key, _): &(Vec<u8>, u32)| *key >= child.first && end.is_none_or(|end| key < end);
        assert!(Tree { root, count, bytes }.iter().all(within));
        check_order(&child.node);
    }
}

fn put(tree: &mut Map, key: &[u8], value: u32) -> Option<u32> {
    match tree.find(key.to_vec().sort_key()) {
        Ok(place) => Some(tree.update(&place, |item| std::mem::replace(&mut item.1, value))),
        Err(place) => {
            tree.insert(&place, (key.to_vec(), value));
            None
        }
    }
}

fn take(tree: &mut Map, key: &[u8]) -> Option<u32> {
    let place = tree.find(key.to_vec().sort_key()).ok()?;
    Some(tree.remove(&place).1)
}

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, u32),
    Take(Vec<u8>),
    TakeAt(usize),
    Keep,
}

fn step() -> impl Strategy<Value = Step> {
    let key = || vec(prop_oneof![0_u8..4, Just(u8::MAX)], 0..5);
    prop_oneof![
        4 => (key(), any::<u32>()).prop_map(|(key, value)| Step::Put(key, value)),
        1 => key().prop_map(Step::Take),
        2 => any::<usize>().prop_map(Step::TakeAt),
        1 => Just(Step::Keep),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn a_sorted_tree_does_what_a_map_does(steps in vec(step(), 0..600)) {
        let mut tree = Map::default();
        let mut model = BTreeMap::new();
        let mut kept = Vec::new();
        for step in steps {
            match step {
                Step::Put(key, value) => {
                    prop_assert_eq!(put(&mut tree, &key, value), model.insert(key, value));
                }
                Step::Take(key) => prop_assert_eq!(take(&mut tree, &key), model.remove(&key)),
                Step::TakeAt(at) => {
                    let key = model.keys().nth(at % model.len().max(1)).cloned();
                    if let Some(key) = key {
                        prop_assert_eq!(take(&mut tree, &key), model.remove(&key));
                    }
                }
                Step::Keep => kept.push((tree.clone(), model.clone())),
            }
        }
        kept.push((tree, model));
        for (tree, model) in kept {
            check(&tree.root, true);
            check_order(&tree.root);
            let all: Vec<_> = model.into_iter().collect();
            prop_assert!(tree.len() == all.len() && tree.iter().eq(&all));
            let mut offset = 0;
            for (at, item) in all.iter().enumerate() {
                let place = tree.find(item.0.sort_key()).unwrap();
                prop_assert_eq!((tree.item(&place), tree.position(&place)), (Some(item), at));
                prop_assert_eq!(tree.get(at), Some(item));
                prop_assert!(tree.range(&place).take(3).eq(all[at..].iter().take(3)));
                prop_assert_eq!(tree.bytes_between(0..at) as u64, offset);
                for byte in 0..item.bytes() {
                    let (mut range, skip) = tree.range_from_byte(offset);
                    prop_assert_eq!((range.next(), skip), (Some(item), byte));
                    offset += 1;
                }
            }
            prop_assert_eq!(tree.bytes(), offset);
            prop_assert_eq!(tree.range_from_byte(offset).0.next(), None);
            prop_assert_eq!(tree.get(all.len()), None);
        }
    }

    #[test]
    fn a_tree_keeps_the_order_of_its_items(steps in vec((any::<usize>(), 0..5_u8), 0..800)) {
        let mut tree = Map::default();
        let mut model = Vec::new();
        for (number, (at, kind)) in steps.into_iter().enumerate() {
            let item = (vec![], u32::try_from(number).unwrap());
            let at = match kind {
                0 => 0,
                1 => model.len(),
                _ => at % (model.len() + 1),
            };
            if kind == 4 && at < model.len() {
                prop_assert_eq!(tree.remove(&tree.place(at)), model.remove(at));
            } else if number % 200 == 199 {
                let (positions, mut drained) = (at..model.len().min(at + number / 5), Vec::new());
                tree.drain(positions.clone(), |item| drained.push(item));
                prop_assert!(model.drain(positions).eq(drained));
                check(&tree.root, true);
            } else {
                tree.insert(&tree.place(at), item.clone());
                model.insert(at, item);
            }
        }
        check(&tree.root, true);
        prop_assert!(tree.iter().eq(&model));
        prop_assert!((0..=model.len()).all(|at| tree.position(&tree.place(at)) == at));
    }
}

#[test]
fn ascending_keys_leave_full_nodes_and_all_of_them_can_go_again() {
    let mut tree = Map::default();
    for number in 0..40_000_u32 {
        put(&mut tree, &number.to_be_bytes(), number);
    }
    assert_eq!((tree.len(), check(&tree.root, true)), (40_000, 3));
    for number in 0..40_000_u32 {
        let key = (number.wrapping_mul(2_654_435_761) % 40_000).to_be_bytes();
        take(&mut tree, &key);
        take(&mut tree, &number.to_be_bytes());
        if number % 999 == 0 {
            check(&tree.root, true);
        }
    }
    assert_eq!((tree.len(), check(&tree.root, true)), (0, 0));
}

#[test]
fn any_range_of_a_deep_tree_can_be_drained() {
    let full: Map = (0..40_000_u32)
        .map(|number| (number.to_be_bytes().to_vec(), number))
        .collect();
    for (start, end) in [
        (0, 40_000),
        (0, 39_999),
        (1, 40_000),
        (31, 32_769),
        (1024, 2048),
        (5, 39_990),
        (9, 9),
    ] {
        let mut tree = full.clone();
        tree.drain(start..end, drop);
        check(&tree.root, true);
        check_order(&tree.root);
        assert!(
            tree.iter()
                .eq(full.iter().take(start).chain(full.iter().skip(end)))
        );
        assert!(
            tree.iter()
                .all(|item| tree.lookup(item.0.sort_key()) == Some(item))
        );
        assert_eq!(tree.bytes(), tree.root.bytes());
    }
}

#[test]
fn keys_that_descend_into_a_gap_leave_no_narrow_nodes() {
    let mut tree = Map::default();
    for number in (0..100).chain((100..30_000).rev()) {
        put(&mut tree, &u32::to_be_bytes(number), number);
    }
    assert!(check(&tree.root, true) <= 4);
}

/// The items that the leaves of a subtree have memory for.
fn capacity<T: Item>(node: &Node<T>) -> usize {
    match node {
        Node::Leaf(leaf) => leaf.items.capacity(),
        Node::Inner(inner) => inner.children.iter().map(|it| capacity(&it.node)).sum(),
    }
}

#[test]
fn leaves_have_little_unused_memory_in_any_order_of_insertion() {
    const COUNT: u64 = 30_000;
    let orders: [fn(u64) -> u64; 4] = [
        |it| it,
        |it| COUNT - it,
        |it| it * 18_541 % COUNT,
        |it| electrode_vr::SplitMix64(it).next(),
    ];
    for order in orders {
        let mut tree = Map::default();
        for number in 0..COUNT {
            put(&mut tree, &order(number).to_be_bytes(), 0);
        }
        check(&tree.root, true);
        check_order(&tree.root);
        let unused = capacity(&tree.root) - tree.len();
        assert!(unused * 20 <= tree.len(), "{unused} of {}", tree.len());
    }
}

/// Searches by the abbreviated keys find what a search by order does, also for keys that are missing.
#[test]
fn keys_of_every_shape_are_found_while_they_come_and_go() {
    let mut random = electrode_vr::SplitMix64(1);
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
            { keys }.find(|key| key.sort_key().tag() == 0).unwrap()
        },
    ];
    for first in 0..=shapes.len() {
        let shapes = shapes.get(first..=first).unwrap_or(&shapes);
        let all: Vec<_> = (0..3000)
            .map(|number| shapes[number % shapes.len()](number as u64))
            .collect();
        let (mut tree, mut model) = (Map::default(), BTreeMap::new());
        for percent in [95, 10, 60, 0] {
            let before = if percent == 10 {
                Map::default()
            } else {
                tree.clone()
            };
            for _ in 0..6000 {
                let key = &all[random.next() as usize % all.len()];
                match random.next() % 100 < percent {
                    true => assert_eq!(put(&mut tree, key, 1), model.insert(key.clone(), 1)),
                    false => assert_eq!(take(&mut tree, key), model.remove(key)),
                }
            }
            check(&tree.root, true);
            check_order(&tree.root);
            for keys in all.chunks(TOGETHER) {
                let sought: Vec<_> = keys.iter().map(Key::sort_key).collect();
                // Hints of the tree before its changes are mostly wrong.
                if random.next().is_multiple_of(2) {
                    before.prefetch(&sought, true);
                } else {
                    tree.prefetch(&sought, true);
                    tree.prefetch_floors(&sought);
                }
                for key in keys {
                    let position = |place| tree.position(&place);
                    let by_order = tree.find_by(|known| known.cmp(key));
                    let found = tree.find(key.sort_key()).map(position).map_err(position);
                    assert_eq!(found, by_order.map(position).map_err(position));
                    assert_eq!(
                        tree.lookup(key.sort_key()).is_some(),
                        model.contains_key(key)
                    );
                    let floor = tree
                        .floor(key.sort_key())
                        .and_then(|place| tree.item(&place));
                    let expected = model.range(..=key.clone()).next_back();
                    assert_eq!(floor.map(|item| &item.0), expected.map(|item| item.0));
                }
            }
        }
    }
}

/// Ops of level 1 have such conditions. The places are those of the search in 0.3.0.
#[test]
fn a_condition_that_is_out_of_order_gives_the_place_that_it_always_gave() {
    let tree: Map = (0..20_u8).map(|number| (vec![number], 0)).collect();
    let place = |lower: &[u8]| {
        let found = tree.find_by(|key| match lower.contains(&key[0]) {
            true => std::cmp::Ordering::Less,
            false => std::cmp::Ordering::Greater,
        });
        tree.position(&found.unwrap_err())
    };
    assert_eq!(
        [
            place(&[3]),
            place(&[10]),
            place(&[17, 8]),
            place(&[5, 11, 17, 19])
        ],
        [1, 0, 7, 19]
    );
}
