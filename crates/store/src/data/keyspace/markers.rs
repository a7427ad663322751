//! The markers of [the index for SCAN](super::names), in the order of their numbers.
//!
//! A snapshot has its keys in another order. So while one is loaded, the markers go into a list, and are sorted once.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;

use super::marker_tree::MarkerTree;
use crate::data::allocated::Allocated;
use crate::data::defrag::{Pass, Relocate};

/// A split of the last leaf of the entries replaces some of so many last markers.
const RECENT: usize = 64;

/// Sorting so many takes about two seconds, far less than the watchdog allows. Later ones go into another list.
const MOST_UNSORTED: usize = if cfg!(test) { 3000 } else { 1 << 24 };

/// Sorting so many takes a fraction of a millisecond.
const FEW: usize = if cfg!(test) { 100 } else { 4096 };

/// The markers of a snapshot that is being loaded. Their first reader sorts them, for all clones.
#[derive(Debug, Default)]
struct Unsorted {
    /// Those of full lists before this one.
    earlier: Mutex<Markers>,
    list: Mutex<Vec<u64>>,
    tree: OnceLock<MarkerTree>,
    /// Whether there are more than [`FEW`], and the start of the thread that sorts them then.
    is_long: bool,
    worker: OnceLock<()>,
}

fn take<T: Default>(shared: &Mutex<T>) -> T {
    std::mem::take(&mut shared.lock().unwrap_or_else(PoisonError::into_inner))
}

impl Unsorted {
    #[cold]
    fn tree(&self) -> &MarkerTree {
        self.tree.get_or_init(|| {
            let (mut earlier, mut list) = (take(&self.earlier), take(&self.list));
            list.sort_unstable();
            if earlier.sort().len() == 0 {
                return MarkerTree::of(&list);
            }
            list.iter().for_each(|marker| earlier.tree.insert(*marker));
            earlier.tree
        })
    }
}

/// Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Markers {
    /// It is empty while they are unsorted.
    tree: MarkerTree,
    unsorted: Option<Arc<Unsorted>>,
}

/// Markers that are still being loaded don't count, since sorting them takes long.
impl Allocated for Markers {
    fn allocated(&self) -> usize {
        self.tree.allocated()
    }
}

impl Relocate for Markers {
    fn relocate(&mut self, pass: &mut Pass) {
        self.sort().relocate(pass);
    }
}

impl Markers {
    pub(super) fn of(mut list: Vec<u64>) -> Markers {
        list.sort_unstable();
        Markers {
            tree: MarkerTree::of(&list),
            unsorted: None,
        }
    }

    /// Many markers are about to be added, and there are none yet.
    pub(super) fn begin_loading(&mut self) {
        if self.sort().len() == 0 {
            self.unsorted = Some(Arc::default());
        }
    }

    #[inline]
    pub(super) fn tree(&self) -> &MarkerTree {
        self.unsorted.as_deref().map_or(&self.tree, Unsorted::tree)
    }

    /// Has another thread sort many markers. Returns whether [`Markers::sort`] would return quickly.
    pub(super) fn sort_in_background(&self) -> bool {
        let Some(unsorted) = self.unsorted.as_ref().filter(|it| it.is_long) else {
            return true;
        };
        unsorted.worker.get_or_init(|| {
            let (shared, worker) = (Arc::clone(unsorted), thread::Builder::new());
            let started = worker.name("sort".into()).spawn(move || _ = shared.tree());
            if started.is_err() {
                unsorted.tree();
            }
        });
        unsorted.tree.get().is_some()
    }

    /// Ends the loading.
    #[inline]
    pub(super) fn sort(&mut self) -> &mut MarkerTree {
        if let Some(unsorted) = self.unsorted.take() {
            self.tree = unsorted.tree().clone();
        }
        &mut self.tree
    }

    /// As [`MarkerTree::prefetch`].
    pub(super) fn prefetch(&self, numbers: impl Iterator<Item = u64>, moves: bool) {
        self.tree.prefetch(numbers, moves);
    }

    /// The list, and whether it is long, while this may still change it.
    #[inline]
    fn own_list(&mut self) -> Option<(&mut Vec<u64>, &mut bool)> {
        let own = self.unsorted.as_mut().and_then(Arc::get_mut);
        let own = own.filter(|it| it.tree.get().is_none())?;
        let list = own.list.get_mut().unwrap_or_else(PoisonError::into_inner);
        Some((list, &mut own.is_long))
    }

    pub(super) fn insert(&mut self, marker: u64) {
        let Some((list, is_long)) = self.own_list() else {
            return self.sort().insert(marker);
        };
        list.push(marker);
        if list.len() == FEW + 1 {
            *is_long = true;
            // Growing would copy the list in one step. Pages that it doesn't reach take no memory.
            _ = list.try_reserve_exact(MOST_UNSORTED - list.len());
        } else if list.len() == MOST_UNSORTED {
            let recent = list.split_off(MOST_UNSORTED - RECENT);
            self.sort_in_background();
            self.unsorted = Some(Arc::new(Unsorted {
                earlier: Mutex::new(std::mem::take(self)),
                list: Mutex::new(recent),
                is_long: true,
                ..Unsorted::default()
            }));
        }
    }

    /// Replaces a marker by one with the same number.
    #[inline]
    pub(super) fn replace(&mut self, old: u64, new: u64) {
        let recent = (self.own_list())
            .and_then(|(list, _)| list.iter_mut().rev().take(RECENT).find(|it| **it == old));
        match recent {
            Some(known) => *known = new,
            None => self.sort().replace(old, new),
        }
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::{Pieces as _, SplitMix64};

    use super::*;
    use crate::Kv;
    use crate::data::keyspace::Entry;
    use crate::data::keyspace::marker_tree::ID_BITS;
    use crate::data::value::ValueRef;

    #[test]
    fn a_snapshot_is_ready_when_only_few_markers_are_left_to_sort() {
        for count in [1, FEW, FEW + 1, MOST_UNSORTED + 1, 3 * MOST_UNSORTED] {
            let mut kv = Kv::default();
            for key in (0..count).map(usize::to_be_bytes) {
                assert!(kv.space.add(0, Entry::new(&key, ValueRef::of(b""), 0, 1)));
            }
            while !kv.is_ready_to_restore() {
                thread::yield_now();
            }
            let markers = kv.space.database(0).markers();
            let is_sorted = markers.unsorted.as_ref().unwrap().tree.get().is_some();
            assert_eq!(is_sorted, count > FEW);
            assert_eq!(markers.tree().len(), count);
        }
    }

    #[test]
    fn loaded_markers_equal_inserted_ones_whatever_ends_the_loading() {
        let same = |one: &Markers, other: &Markers| {
            one.tree().starting_at(0).eq(other.tree().starting_at(0))
        };
        for seed in 0..120 {
            let mut random = SplitMix64(seed);
            let count = [0, 1, 191, 192, 2000, 3 * MOST_UNSORTED as u64][seed as usize % 6];
            let (numbers, end) = (
                [3, 500, 1 << 40][seed as usize / 6 % 3],
                random.next() % (2 * count + 1),
            );
            let (mut both, mut known) = ([(); 2].map(|()| Markers::default()), Vec::new());
            let mut clones = None;
            both[0].begin_loading();
            for at in 0..count {
                known.push(((random.next() % numbers) << ID_BITS) | (random.next() % 9));
                let last = known.len() - 1;
                both.iter_mut().for_each(|it| it.insert(known[last]));
                let mut moved = vec![last.saturating_sub(random.next() as usize % RECENT)];
                match (at == end).then(|| random.next() % 5) {
                    Some(0) => assert!(same(&both[0], &both[1]), "{seed}"),
                    Some(1) => clones = Some(both.clone()),
                    Some(2) => {
                        let first = known.swap_remove(0);
                        both.iter_mut().for_each(|it| it.sort().remove(first));
                        moved.clear();
                    }
                    Some(3) => _ = both[0].sort_in_background(),
                    Some(_) => moved.push(0),
                    None => {}
                }
                for at in moved {
                    let (old, new) = (known[at], known[at] ^ 16);
                    both.iter_mut().for_each(|it| it.replace(old, new));
                    known[at] = new;
                }
            }
            // Of equal markers the latest is replaced, which may leave another beyond the recent ones.
            assert!(both[0].unsorted.is_some() || end < count || numbers < 1 << 40);
            assert!(same(&both[0], &both[1]), "{seed}");
            assert!(
                clones.is_none_or(|[one, other]| same(&one, &other)),
                "{seed}"
            );
        }
    }
}
