//! How much memory a node has. Allocators round a request up to a size class, with four classes for each
//! power of two. So a node takes a whole class, and a full leaf uses its neighbours' room before it grows.

use triomphe::Arc;

use super::{Child, Item, LEAST, MOST, Node};

/// How many items fit into the size class of so many.
fn capacity_for<I>(items: usize) -> usize {
    let bytes = items * size_of::<I>();
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16)) / size_of::<I>()
}

pub(super) fn insert_at<I>(items: &mut Vec<I>, at: usize, item: I) {
    if items.len() == items.capacity() {
        items.reserve_exact(capacity_for::<I>(items.len() + 1) - items.len());
    }
    items.insert(at, item);
}

/// Moves the items to the smallest class. An allocator that is asked to shrink a block may keep it.
pub(super) fn fit<I>(items: &mut Vec<I>) {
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

/// Inserts into a full leaf, and moves its first or last item to a neighbour. Returns the item if the child
/// on its path is no such leaf, or has no neighbour with room.
pub(super) fn insert_by_shifting<T: Item>(
    children: &mut [Child<T>],
    path: &[u8],
    item: T,
) -> Option<T> {
    let (at, within) = (usize::from(path[0]), usize::from(path[1]));
    let child = &children[at];
    if !matches!(*child.node, Node::Leaf(_)) || child.count < LEAST || room(child) > 0 {
        return Some(item);
    }
    // A leaf that a clone shares would have to be copied.
    let room_of = |at: usize| {
        let neighbour = children
            .get(at)
            .filter(|it| room(it) > 0 && it.node.is_unique());
        neighbour.map_or(0, room)
    };
    let (left, right) = (room_of(at.wrapping_sub(1)), room_of(at + 1));
    if left == 0 && right == 0 {
        return Some(item);
    }
    let (child, bytes) = (&mut children[at], item.bytes());
    let items = leaf(child);
    let mut moved = item;
    if left >= right && within > 0 {
        std::mem::swap(&mut items[0], &mut moved);
        items[..within].rotate_left(1);
    } else if left < right && within < items.len() {
        let last = items.len() - 1;
        std::mem::swap(&mut items[last], &mut moved);
        items[within..].rotate_right(1);
    }
    child.first = items[0].key().clone();
    child.bytes = child.bytes + bytes - moved.bytes();
    let (neighbour, place) = match left >= right {
        true => (at - 1, children[at - 1].count),
        false => (at + 1, 0),
    };
    let neighbour = &mut children[neighbour];
    neighbour.count += 1;
    neighbour.bytes += moved.bytes();
    if place == 0 {
        neighbour.first = moved.key().clone();
    }
    insert_at(leaf(neighbour), place, moved);
    None
}

fn leaf<T: Item>(child: &mut Child<T>) -> &mut Vec<T> {
    match Arc::make_mut(&mut child.node) {
        Node::Leaf(items) => items,
        Node::Inner(_) => unreachable!("neighbours are equally deep"),
    }
}
