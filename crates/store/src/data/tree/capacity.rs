//! How much memory a node has. Allocators round a request up to a size class, with four classes for each
//! power of two. So a node takes a whole class, and a full leaf uses its neighbours' room before it grows.

use triomphe::Arc;

use super::index::Key as _;
use super::node::{Child, Inner, Leaf, Node};
use super::{Item, LEAST, MOST};

/// How many items fit into the size class of so many.
fn capacity_for<I>(items: usize) -> usize {
    let bytes = items * size_of::<I>();
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16)) / size_of::<I>()
}

pub(crate) fn insert_at<I>(items: &mut Vec<I>, at: usize, item: I) {
    if items.len() == items.capacity() {
        items.reserve_exact(capacity_for::<I>(items.len() + 1) - items.len());
    }
    items.insert(at, item);
}

/// Moves the items to the smallest class. An allocator that is asked to shrink a block may keep it.
pub(crate) fn fit<I>(items: &mut Vec<I>) {
    let mut smaller = Vec::with_capacity(capacity_for::<I>(items.len()));
    smaller.append(items);
    *items = smaller;
}

/// Gives back memory that a node is unlikely to need soon.
pub(super) fn trim<I>(items: &mut Vec<I>) {
    if items.capacity() > capacity_for::<I>(items.len() + 2) {
        fit(items);
    }
}

/// The number of items that a leaf takes before it grows or is split.
fn room<T: Item>(leaf: &Child<T>) -> usize {
    capacity_for::<T>(leaf.count).min(MOST) - leaf.count
}

/// How many leaves away there may be room.
const REACH: usize = 4;

/// Inserts into a full leaf, which passes its first or last item on towards a leaf with room. Returns the item
/// if the child on its path is no full leaf, or there is no room nearby.
pub(super) fn insert_by_shifting<T: Item>(
    inner: &mut Inner<T>,
    path: &[u8],
    mut item: T,
) -> Option<T> {
    let children = &mut inner.children;
    let (mut at, mut within) = (usize::from(path[0]), usize::from(path[1]));
    let child = &children[at];
    if !matches!(child.node, Node::Leaf(_)) || child.count < LEAST || room(child) > 0 {
        return Some(item);
    }
    // Each leaf on the way gets another separator, and a long key has to be loaded for that.
    let reach = if item.key().is_in_place() { REACH } else { 1 };
    let roomiest = |distance: usize| {
        let both = [at.wrapping_sub(distance), at + distance].into_iter();
        let rooms = both.filter_map(|at| Some((room(children.get(at)?), at)));
        rooms.max().filter(|it| it.0 > 0).map(|it| it.1)
    };
    // A leaf that a clone shares would have to be copied.
    let is_cheap = |end: &usize| {
        (at.min(*end)..=at.max(*end)).all(|it| it == at || children[it].node.is_unique())
    };
    let Some(end) = (1..=reach).find_map(roomiest).filter(is_cheap) else {
        return Some(item);
    };
    let (mut tag, changed) = (item.key().sort_key().tag(), at.min(end)..=at.max(end));
    while at != end {
        exchange(&mut children[at], within, (&mut item, &mut tag), end < at);
        (at, within) = match end < at {
            true => (at - 1, children[at - 1].count),
            false => (at + 1, 0),
        };
    }
    let child = &mut children[end];
    child.count += 1;
    child.bytes += item.bytes();
    if within == 0 {
        child.first = item.key().clone();
    }
    leaf(child).insert(within, item, tag);
    inner.follow_bounds(changed);
    None
}

/// Inserts an item with its tag into a leaf, and takes the first or the last one out in its place.
fn exchange<T: Item>(
    child: &mut Child<T>,
    at: usize,
    (item, tag): (&mut T, &mut u8),
    takes_first: bool,
) {
    let added = item.bytes();
    let Leaf { items, tags } = leaf(child);
    exchange_in(&mut tags.0[..items.len()], at, tag, takes_first);
    exchange_in(items, at, item, takes_first);
    child.first = items[0].key().clone();
    child.bytes = child.bytes + added - item.bytes();
}

fn exchange_in<I>(items: &mut [I], at: usize, item: &mut I, takes_first: bool) {
    if takes_first && at > 0 {
        std::mem::swap(&mut items[0], item);
        items[..at].rotate_left(1);
    } else if !takes_first && let Some(last) = items[at..].last_mut() {
        std::mem::swap(last, item);
        items[at..].rotate_right(1);
    }
}

fn leaf<T: Item>(child: &mut Child<T>) -> &mut Leaf<T> {
    match &mut child.node {
        Node::Leaf(leaf) => Arc::make_mut(leaf),
        Node::Inner(_) => unreachable!("neighbours are equally deep"),
    }
}
