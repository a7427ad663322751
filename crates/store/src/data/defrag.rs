//! Moves data out of the allocator's sparse pages, a little at a time, so that those can go back to the system.
//!
//! A pass walks through the data twice. First it adds up the bytes in each page, which an address tells. Then it copies
//! what is in a sparse page to a new allocation. An allocator fills one page before it turns to the next, so some
//! sparse pages become full, and the others empty.
//!
//! No result depends on this. A shared string moves with all of its references; other shared data stays where it is.

use std::collections::BTreeMap;

use triomphe::Arc;

use super::tree::size_class;
use super::value::Bytes;

/// The largest allocation in each kind of mimalloc's pages, and that page's bytes. A larger one has its pages to itself.
const PAGES: [(usize, usize); 2] = [(10 << 10, 64 << 10), (80 << 10, 512 << 10)];

/// A page is sparse below so many percent. One without room for another allocation has more.
const SPARSE: usize = 92;

/// Nothing is moved if that would free less than one part in so many.
const WORTHWHILE: u64 = 48;

/// Visiting an allocation takes as long as copying so many bytes.
const VISIT: usize = 512;

/// Data that a [`Pass`] can move.
pub(crate) trait Relocate {
    /// It calls one of [`Pass::each`], [`Pass::all`] and [`Pass::items`] once at most.
    fn relocate(&mut self, pass: &mut Pass);
}

impl Relocate for () {
    fn relocate(&mut self, _: &mut Pass) {}
}

/// A walk through all allocations of a store, for [`Kv::defragment`](crate::Kv::defragment).
///
/// The data may change between its steps; a few are then missed or moved twice.
#[derive(Debug, Default)]
pub struct Pass {
    /// The index of the part at which it goes on, at each depth.
    path: Vec<usize>,
    depth: usize,
    /// The bytes that this step may still copy.
    budget: usize,
    is_paused: bool,
    /// The bytes in each page, by its address and its size.
    pages: BTreeMap<(usize, usize), usize>,
    /// The sum of all allocations, and of the room in sparse pages.
    counted: u64,
    room: u64,
    is_moving: bool,
    /// The copies of shared strings by their old address, until all references have followed.
    forwarded: BTreeMap<usize, Bytes>,
    /// How many more bytes may exist twice meanwhile. So many fit into the sparse pages.
    forward_room: u64,
    moved_bytes: u64,
}

impl Pass {
    /// The bytes that all its steps have moved.
    #[must_use]
    pub fn moved_bytes(&self) -> u64 {
        self.moved_bytes
    }

    /// Works as long as it takes to copy about so many bytes. Returns whether the pass is over; the next step then begins another.
    pub(crate) fn step(&mut self, parts: &mut [&mut dyn Relocate], bytes: usize) -> bool {
        (self.budget, self.is_paused) = (bytes.max(1), false);
        self.all(parts);
        if self.is_paused {
            return false;
        }
        self.path.clear();
        (self.forwarded, self.forward_room) = (BTreeMap::new(), self.room);
        self.is_moving = !self.is_moving && self.room > self.counted / WORTHWHILE;
        if !self.is_moving {
            (self.pages, self.counted, self.room) = Default::default();
        }
        !self.is_moving
    }

    /// Visits so many parts, from the one on at which the last step has ended.
    pub(crate) fn each(&mut self, count: usize, visit: &mut dyn FnMut(&mut Pass, usize)) {
        let depth = self.depth;
        if self.path.len() == depth {
            self.path.push(0);
        }
        self.depth += 1;
        while self.path[depth] < count {
            self.is_paused = self.budget == 0;
            if !self.is_paused {
                visit(self, self.path[depth]);
            }
            if self.is_paused {
                break;
            }
            self.path.truncate(depth + 1);
            self.path[depth] += 1;
        }
        self.depth = depth;
    }

    pub(crate) fn all(&mut self, parts: &mut [&mut dyn Relocate]) {
        self.each(parts.len(), &mut |pass, at| parts[at].relocate(pass));
    }

    /// Visits an allocation of so many bytes with so many references. If it is to be moved, `copy` does that, and returns the new address.
    #[inline]
    pub(crate) fn offer<T: ?Sized>(
        &mut self,
        address: *const T,
        (bytes, references): (usize, usize),
        copy: impl FnOnce() -> *const T,
    ) {
        if !self.is_paused && self.leaves(address.addr(), bytes, references) {
            self.count(copy().addr(), bytes, 1);
        }
    }

    /// The same for a string, which may be in several trees: a hash whose fields expire, or a member of a sorted set.
    pub(crate) fn offer_string(
        &mut self,
        string: &mut Bytes,
        (bytes, references): (usize, usize),
        copy: impl FnOnce(&Bytes) -> Bytes,
    ) {
        let address = string.as_ptr().addr();
        // The address may have been reused since an earlier step.
        let moved = self
            .forwarded
            .remove(&address)
            .filter(|moved| moved == string);
        let may_forward = self.is_moving && references > 1 && self.forward_room >= bytes as u64;
        if let Some(moved) = moved {
            self.budget = self.budget.saturating_sub(VISIT + bytes);
            *string = moved;
        } else if !self.is_paused
            && self.leaves(address, bytes, if may_forward { 1 } else { references })
        {
            *string = copy(string);
            self.count(string.as_ptr().addr(), bytes, 1);
            self.forward_room -= u64::from(may_forward) * bytes as u64;
        } else {
            return;
        }
        if references > 1 {
            self.forwarded.insert(address, string.clone());
        }
    }

    /// Adds an allocation to its page.
    fn count(&mut self, address: usize, bytes: usize, references: usize) -> usize {
        let Some(page @ (_, size)) = page_of(address, bytes) else {
            return bytes / references;
        };
        let room = |used: usize| {
            if used > 0 && is_sparse(used, size) {
                (size - used) as u64
            } else {
                0
            }
        };
        let (used, share) = (
            self.pages.entry(page).or_default(),
            size_class(bytes) / references,
        );
        self.room = (self.room + room(*used + share)).saturating_sub(room(*used));
        *used += share;
        share
    }

    /// Counts an allocation, or in the second walk takes it out of its page if that is sparse.
    fn leaves(&mut self, address: usize, bytes: usize, references: usize) -> bool {
        self.budget = self.budget.saturating_sub(VISIT);
        if !self.is_moving {
            self.counted += self.count(address, bytes, references) as u64;
        } else if references == 1
            && let Some(page @ (_, size)) = page_of(address, bytes)
            && let Some(used) = self
                .pages
                .get_mut(&page)
                .filter(|used| is_sparse(**used, size))
        {
            *used = used.saturating_sub(size_class(bytes));
            self.budget = self.budget.saturating_sub(VISIT + bytes);
            self.moved_bytes += bytes as u64;
            return true;
        }
        false
    }

    /// Visits the content of an allocation that isn't shared, and then moves that too.
    pub(crate) fn within<T: Clone>(
        &mut self,
        shared: &mut Arc<T>,
        visit: impl FnOnce(&mut Pass, &mut T),
    ) {
        if let Some(own) = Arc::get_mut(shared) {
            visit(self, own);
        }
        let size = (size_of::<usize>() + size_of::<T>(), Arc::count(shared));
        self.offer(Arc::as_ptr(shared), size, || {
            *shared = Arc::new(T::clone(shared));
            Arc::as_ptr(shared)
        });
    }

    /// Visits the items of a vector, and then moves that too.
    pub(crate) fn items<T>(&mut self, items: &mut Vec<T>, visit: impl Fn(&mut T, &mut Pass)) {
        self.each(items.len(), &mut |pass, at| visit(&mut items[at], pass));
        self.buffer(items);
    }

    /// Visits a vector's own allocation.
    pub(crate) fn buffer<T>(&mut self, items: &mut Vec<T>) {
        if items.capacity() == 0 {
            return;
        }
        self.offer(
            items.as_ptr(),
            (items.capacity() * size_of::<T>(), 1),
            || {
                let mut moved = Vec::with_capacity(items.capacity());
                moved.append(items);
                *items = moved;
                items.as_ptr()
            },
        );
    }
}

fn page_of(address: usize, bytes: usize) -> Option<(usize, usize)> {
    let (_, size) = PAGES.into_iter().find(|(largest, _)| bytes <= *largest)?;
    Some((address & !(size - 1), size))
}

fn is_sparse(used: usize, size: usize) -> bool {
    used < size / 100 * SPARSE
}
