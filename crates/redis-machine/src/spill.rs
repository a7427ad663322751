//! Moves a snapshot that is sent slowly into a file, so that its memory is freed (docs/internals/redis-port.md).
//!
//! A peer's recovery over a narrow link may take an hour. Writes can't wait for so long, and each of them copies a
//! leaf that it shares with the snapshot.

use std::fmt::Debug;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, ThreadId};
use std::time::Duration;

use electrode_store::{Kv, Spool};
use electrode_vr::Pieces as _;

use crate::job::Workers;

/// A snapshot is moved when ops have waited for so long in all since it was first sent.
const PATIENCE: Duration = Duration::from_millis(500);

/// Bytes that are written at a time, and between two syncs. Unwritten pages count for a container's memory.
const PIECE: usize = 1 << 20;
const UNSYNCED: u64 = 8 << 20;

/// Makes temporary files.
pub trait Spools: Debug + Send + Sync {
    /// A file for a fetched state of up to so many bytes, if there can be one.
    fn open(&self, bytes: u64) -> Option<Arc<dyn Spool>>;

    /// A file for a snapshot of so many bytes. It must not be in memory.
    ///
    /// # Errors
    /// They name the place.
    fn open_on_disk(&self, bytes: u64) -> io::Result<Arc<dyn Spool>>;
}

#[derive(Clone, Debug)]
enum Place {
    Memory(Arc<Kv>),
    File(Arc<dyn Spool>),
}

/// The bytes of a snapshot.
#[derive(Debug)]
struct Movable {
    place: Mutex<Place>,
    length: u64,
    /// The replica's thread reads what it sends. Another thread writes checkpoints, and a second file would be no faster.
    sender: ThreadId,
    is_sent: AtomicBool,
}

impl Movable {
    fn place(&self) -> MutexGuard<'_, Place> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Spool for Movable {
    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn read_at(&self, offset: u64, count: usize) -> io::Result<Vec<u8>> {
        (self.is_sent).fetch_or(thread::current().id() == self.sender, Relaxed);
        let place = self.place().clone();
        match place {
            Place::Memory(snapshot) => Ok(snapshot.piece(offset, count)),
            Place::File(file) => file.read_at(offset, count),
        }
    }
}

/// Writes the file, unless the snapshot is dropped first.
fn spill(known: &Weak<Movable>, spools: &dyn Spools) -> io::Result<()> {
    let Some(length) = known.upgrade().map(|it| it.length) else {
        return Ok(());
    };
    let file = spools.open_on_disk(length)?;
    for offset in (0..length).step_by(PIECE) {
        let Some(piece) = known.upgrade().map(|it| it.read_at(offset, PIECE)) else {
            return Ok(());
        };
        file.write_at(offset, &piece?)?;
        if offset.is_multiple_of(UNSYNCED) {
            file.sync()?;
        }
    }
    // A write that has failed may show only here.
    file.sync()?;
    if let Some(movable) = known.upgrade() {
        let in_memory = std::mem::replace(&mut *movable.place(), Place::File(file));
        drop(in_memory);
        tracing::info!(
            "moved the snapshot that this replica is sending to its disk ({} MiB), to keep the memory limit",
            length >> 20
        );
    }
    Ok(())
}

/// The snapshots that may still be moved, and for how long ops have waited while each was sent.
#[derive(Debug, Default)]
pub(crate) struct Snapshots(Vec<(Weak<Movable>, Duration)>);

impl Snapshots {
    /// The same snapshot in a form that can be moved.
    pub(crate) fn movable(&mut self, snapshot: Kv) -> Kv {
        let snapshot = Arc::new(snapshot);
        let movable = Arc::new(Movable {
            place: Mutex::new(Place::Memory(Arc::clone(&snapshot))),
            length: snapshot.length(),
            sender: thread::current().id(),
            is_sent: AtomicBool::new(false),
        });
        self.0.retain(|(known, _)| known.strong_count() > 0);
        self.0.push((Arc::downgrade(&movable), Duration::ZERO));
        snapshot.read_from(movable)
    }

    /// Ops have waited for memory for so much longer.
    pub(crate) fn charge(&mut self, waited: Duration, spools: &Arc<dyn Spools>) {
        let is_due = |(known, sum): &mut (Weak<Movable>, Duration)| {
            if known.upgrade().is_some_and(|it| it.is_sent.load(Relaxed)) {
                *sum += waited;
            }
            *sum >= PATIENCE
        };
        for (known, _) in self.0.extract_if(.., is_due) {
            let spools = Arc::clone(spools);
            Workers::Threads.start(0, move || {
                if let Err(error) = spill(&known, &*spools) {
                    tracing::warn!(
                        "can't move the snapshot that this replica is sending to its disk: {error}. Writes stay slow until the transfer ends, and the replica may exceed its memory limit"
                    );
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use electrode_store::KvOp;
    use electrode_vr::{ClientId, Context, OpNumber, StateMachine as _, UnixTime};

    use super::*;

    /// It fails beyond so many bytes.
    #[derive(Debug)]
    struct File(Mutex<Vec<u8>>, u64);

    impl Spool for File {
        fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            if offset >= self.1 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.0.lock().unwrap().extend(bytes);
            Ok(())
        }

        fn read_at(&self, offset: u64, count: usize) -> io::Result<Vec<u8>> {
            Ok(self.0.lock().unwrap()[offset as usize..][..count].to_vec())
        }
    }

    /// Reports each file that it makes.
    #[derive(Debug)]
    struct Disk(Sender<()>, u64);

    impl Spools for Disk {
        fn open(&self, _: u64) -> Option<Arc<dyn Spool>> {
            None
        }

        fn open_on_disk(&self, _: u64) -> io::Result<Arc<dyn Spool>> {
            self.0.send(()).unwrap();
            Ok(Arc::new(File(Mutex::default(), self.1)))
        }
    }

    /// Charges a long wait. Returns the number of files, when all of them are written.
    fn files(snapshots: &mut Snapshots, room: u64) -> usize {
        let (sender, made): (_, Receiver<()>) = channel();
        let disk: Arc<dyn Spools> = Arc::new(Disk(sender, room));
        (0..4).for_each(|_| snapshots.charge(PATIENCE / 2, &disk));
        drop(disk);
        made.iter().count()
    }

    fn put(store: &mut Kv, keys: std::ops::Range<u64>, byte: u8) {
        for key in keys {
            let context = Context::new(OpNumber(store.changes() + 1), ClientId(1), UnixTime(1));
            let op = KvOp::Put {
                key: &key.to_le_bytes(),
                value: &[byte; 10_000],
            };
            store.apply(&context, &op.encode());
        }
    }

    #[test]
    fn a_snapshot_that_is_sent_leaves_the_memory_and_keeps_its_bytes() {
        for (keys, room) in [(1, u64::MAX), (1000, u64::MAX), (1000, 2 << 20)] {
            let (mut store, mut snapshots) = (Kv::default(), Snapshots::default());
            put(&mut store, 0..keys, 1);
            let (bytes, digest) = (store.piece(0, usize::MAX), store.digest());
            let snapshot = snapshots.movable(store.snapshot());
            put(&mut store, 0..keys, 2);

            thread::scope(|scope| _ = scope.spawn(|| snapshot.piece(0, 10)));
            assert_eq!(files(&mut snapshots, room), 0, "a checkpoint for the disk");
            assert_eq!(snapshot.piece(0, 10), bytes[..10]);
            assert!(store.has_clones());
            assert_eq!(files(&mut snapshots, room), 1);
            assert_eq!(store.has_clones(), room < u64::MAX);

            assert!(snapshot.piece(0, usize::MAX) == bytes);
            assert_eq!(snapshot.piece(bytes.len() as u64 + 1, 10), []);
            let mut other = Kv::default();
            assert_eq!(snapshot.digest(), digest);
            other.restore(snapshot).unwrap();
            assert_eq!(other.digest(), digest);
        }
    }

    #[test]
    fn a_snapshot_that_was_dropped_is_forgotten() {
        let (mut store, mut snapshots) = (Kv::default(), Snapshots::default());
        put(&mut store, 0..1, 1);
        (0..10).for_each(|_| _ = snapshots.movable(store.snapshot()).piece(0, 10));
        assert!(!store.has_clones());
        assert_eq!((snapshots.0.len(), files(&mut snapshots, u64::MAX)), (1, 0));
    }
}
