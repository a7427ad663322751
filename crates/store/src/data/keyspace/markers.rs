//! The markers of [the index for SCAN](super::names), in the order of their numbers.
//!
//! A snapshot has its keys in another order. So while one is loaded, the markers go into a list, and are sorted once.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;

use smallvec::SmallVec;

use crate::data::allocated::Allocated;
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{IN_LEAF, Writer, little_endian};
use crate::data::tree::{Raw, Row, SortKey, Together, Tree};
use crate::data::value::Bytes;

/// The bytes of a marker's hash and tag, and those of its section's ID.
const NUMBER: usize = 5;
pub(super) const ID: usize = 3;

pub(super) type Id = [u8; ID];

/// Sorting so many takes about two seconds, far less than the watchdog allows. Later ones go into another list.
const MOST_UNSORTED: usize = if cfg!(test) { 3000 } else { 1 << 24 };

/// Sorting so many takes a fraction of a millisecond.
const FEW: usize = if cfg!(test) { 100 } else { 4096 };

/// The markers with one hash and tag: those as a number, and the ID of each key's section. Mostly there is one.
#[derive(Clone, Debug)]
pub(super) struct MarkerRow;

impl Row for MarkerRow {
    type View<'a> = (u64, &'a [Id]);
    type Spill = Bytes;
    const MOST_ROWS: usize = 120;

    #[inline]
    fn read(raw: Raw<'_, Bytes>) -> Self::View<'_> {
        let ids = raw.spill.map_or(&raw.bytes[NUMBER..], |ids| ids);
        (MarkerRow::number(raw), ids.as_chunks().0)
    }

    #[inline]
    fn write((number, ids): Self::View<'_>, out: &mut Writer) -> Option<Bytes> {
        out.little_endian(number, NUMBER);
        if ids.len() * ID > IN_LEAF {
            return Some(ids.as_flattened().into());
        }
        ids.iter().for_each(|id| out.put(id));
        None
    }

    /// Each key counts as one byte, so the tree finds a key by its position.
    #[inline]
    fn bytes(raw: Raw<'_, Bytes>) -> u64 {
        MarkerRow::read(raw).1.len() as u64
    }

    #[inline(always)]
    fn number(raw: Raw<'_, Bytes>) -> u64 {
        little_endian(&raw.bytes[..NUMBER])
    }
}

/// A marker as one number, which sorts as the tree's rows and their IDs do.
fn pack(number: u64, [a, b, c]: Id) -> u64 {
    number << (8 * ID) | u64::from(u32::from_be_bytes([0, a, b, c]))
}

/// The markers of a snapshot that is being loaded. Their first reader sorts them, for all clones.
#[derive(Debug, Default)]
struct Unsorted {
    /// Those of full lists before this one.
    earlier: Mutex<Markers>,
    list: Mutex<Vec<u64>>,
    tree: OnceLock<Tree<MarkerRow>>,
    /// Whether there are more than [`FEW`], and the start of the thread that sorts them then.
    is_long: bool,
    worker: OnceLock<()>,
}

fn take<T: Default>(shared: &Mutex<T>) -> T {
    std::mem::take(&mut shared.lock().unwrap_or_else(PoisonError::into_inner))
}

impl Unsorted {
    #[cold]
    fn tree(&self) -> &Tree<MarkerRow> {
        self.tree.get_or_init(|| {
            let (mut earlier, mut list) = (take(&self.earlier), take(&self.list));
            list.sort_unstable();
            let id = |packed: &u64| *packed.to_be_bytes().last_chunk().expect("it has 8 bytes");
            if !earlier.sort().is_empty() {
                for packed in &list {
                    earlier.mark(
                        SortKey::new(packed >> (8 * ID), &[]),
                        None,
                        Some(id(packed)),
                    );
                }
                return earlier.tree;
            }
            let rows = list.chunk_by(|one, other| one >> (8 * ID) == other >> (8 * ID));
            Tree::written(rows.map(|same| {
                |out: &mut Writer| {
                    let ids: SmallVec<Id, 4> = same.iter().map(id).collect();
                    MarkerRow::write((same[0] >> (8 * ID), &ids), out)
                }
            }))
        })
    }
}

/// Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Markers {
    /// It is empty while they are unsorted.
    tree: Tree<MarkerRow>,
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
    /// Many markers are about to be added, and there are none yet.
    pub(super) fn begin_loading(&mut self) {
        if self.sort().is_empty() {
            self.unsorted = Some(Arc::default());
        }
    }

    #[inline]
    pub(super) fn is_loading(&self) -> bool {
        self.unsorted.is_some()
    }

    #[inline]
    pub(super) fn tree(&self) -> &Tree<MarkerRow> {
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
    pub(super) fn sort(&mut self) -> &mut Tree<MarkerRow> {
        if let Some(unsorted) = self.unsorted.take() {
            self.tree = unsorted.tree().clone();
        }
        &mut self.tree
    }

    /// Loads the leaves of up to [`TOGETHER`](crate::data::tree::TOGETHER) markers into the processor's cache.
    pub(super) fn prefetch(&self, markers: impl Iterator<Item = SortKey<'static>>) {
        if !self.tree.is_cached() {
            self.tree.prefetch_leaves(&markers.collect::<Together<_>>());
        }
    }

    /// Adds a marker to the list, or moves the last one. Returns whether that was possible.
    #[inline]
    fn mark_unsorted(&mut self, number: u64, old: Option<Id>, new: Option<Id>) -> bool {
        let own = self.unsorted.as_mut().and_then(Arc::get_mut);
        let (Some(own), Some(new)) = (own.filter(|it| it.tree.get().is_none()), new) else {
            return false;
        };
        let list = own.list.get_mut().unwrap_or_else(PoisonError::into_inner);
        if old.is_none() && list.len() == MOST_UNSORTED {
            self.sort_in_background();
            self.unsorted = Some(Arc::new(Unsorted {
                earlier: Mutex::new(std::mem::take(self)),
                is_long: true,
                ..Unsorted::default()
            }));
            return self.mark_unsorted(number, old, Some(new));
        }
        let fits = old.is_none_or(|old| list.pop_if(|last| *last == pack(number, old)).is_some());
        if list.len() == FEW {
            own.is_long = true;
            // Growing would copy the list in one step. Pages that it doesn't reach take no memory.
            _ = list.try_reserve_exact(MOST_UNSORTED - FEW);
        }
        list.extend(fits.then(|| pack(number, new)));
        fits
    }

    /// Takes a marker out of a section, puts it into one, or both.
    pub(super) fn mark(&mut self, marker: SortKey<'_>, old: Option<Id>, new: Option<Id>) {
        const MARKED: &str = "every key has a marker";
        if self.mark_unsorted(marker.number, old, new) {
            return;
        }
        let tree = self.sort();
        let place = match tree.find(marker) {
            Ok(place) => place,
            Err(place) => {
                assert!(old.is_none(), "{MARKED}");
                return tree.insert(&place, (marker.number, new.as_slice()));
            }
        };
        match (tree.item(&place).1, new) {
            ([only], None) if old == Some(*only) => drop(tree.remove(&place)),
            ([only], Some(new)) if old == Some(*only) => {
                tree.replace(&place, (marker.number, &[new]))
            }
            (ids, _) => {
                let mut ids = ids.to_vec();
                if let Some(old) = old {
                    ids.remove(ids.binary_search(&old).expect(MARKED));
                }
                if let Some(new) = new {
                    ids.insert(ids.partition_point(|id| *id < new), new);
                }
                tree.replace(&place, (marker.number, &ids));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::{Pieces as _, SplitMix64};

    use super::*;
    use crate::Kv;
    use crate::data::keyspace::Entry;
    use crate::data::value::ValueRef;

    #[test]
    fn any_number_of_keys_can_share_a_marker() {
        let (mut markers, marker) = (Markers::default(), SortKey::new(7, &[]));
        (0..200).for_each(|number| markers.mark(marker, None, Some([number % 9; ID])));
        assert_eq!((markers.tree().len(), markers.tree().bytes()), (1, 200));
        (0..200).for_each(|number| markers.mark(marker, Some([number % 9; ID]), None));
        assert!(markers.tree().is_empty());
    }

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
            assert_eq!(markers.tree().bytes(), count as u64);
        }
    }

    #[test]
    fn loaded_markers_equal_inserted_ones_whatever_ends_the_loading() {
        let same = |one: &Markers, other: &Markers| {
            one.tree().iter().eq(other.tree().iter()) && one.tree().bytes() == other.tree().bytes()
        };
        for seed in 0..120 {
            let mut random = SplitMix64(seed);
            let count = [0, 1, 120, 121, 2000, 3 * MOST_UNSORTED as u64][seed as usize % 6];
            let (numbers, end) = (
                [3, 500, 1 << 40][seed as usize / 6 % 3],
                random.next() % (2 * count + 1),
            );
            let (mut loaded, mut inserted, mut known) =
                (Markers::default(), Markers::default(), Vec::new());
            let mut clones = None;
            loaded.begin_loading();
            for at in 0..count {
                let marker = SortKey::new(random.next() % numbers, &[]);
                let [id, other] =
                    [(); 2].map(|()| *random.next().to_le_bytes().first_chunk().unwrap());
                let mut changes = vec![(marker, None, Some(id))];
                let is_moved = at % 50 == 0;
                changes.extend(is_moved.then_some((marker, Some(id), Some(other))));
                known.push((marker, if is_moved { other } else { id }));
                match (at == end).then(|| random.next() % 5) {
                    Some(0) => assert!(same(&loaded, &inserted), "{seed}"),
                    Some(1) => clones = Some((loaded.clone(), inserted.clone())),
                    Some(2) => changes.push((known[0].0, Some(known[0].1), None)),
                    Some(3) => _ = loaded.sort_in_background(),
                    Some(_) => changes.push((known[0].0, Some(known[0].1), Some(other))),
                    None => {}
                }
                for (marker, old, new) in changes {
                    loaded.mark(marker, old, new);
                    inserted.mark(marker, old, new);
                }
            }
            assert!(loaded.is_loading() || end < count);
            assert!(same(&loaded, &inserted), "{seed}");
            assert!(
                clones.is_none_or(|(one, other)| same(&one, &other)),
                "{seed}"
            );
        }
    }
}
