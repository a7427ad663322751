//! Moves a snapshot that is sent slowly into a file, so that its memory is freed (docs/internals/redis-port.md).
//!
//! A peer's recovery over a narrow link may take an hour. Writes can't wait for so long, and each of them copies a
//! leaf that it shares with the snapshot. Only other threads touch the file, so a hung disk doesn't stop the replica's.

use std::fmt::Debug;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use electrode_store::{Kv, Spool};
use electrode_vr::Pieces as _;

/// A snapshot is moved when ops have waited for so long in all since it was first sent, and after a failure for so long again.
const MOST_WAIT: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(5);

/// The replica's thread waits for so long for the pieces that are asked for together. A late piece is in the page cache
/// when the peer asks again.
const READ_WAIT: Duration = Duration::from_millis(20);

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

/// An offset, a number of bytes, and where they go.
type Request = (u64, usize, Sender<Vec<u8>>);

#[derive(Clone, Debug)]
enum Place {
    Memory(Arc<Kv>),
    /// With the queue of the thread that reads it.
    File(Arc<dyn Spool>, SyncSender<Request>),
}

/// The bytes of a snapshot.
#[derive(Debug)]
struct Movable {
    place: Mutex<Place>,
    length: u64,
    /// One that is only written as a checkpoint stays in memory, since a second file would be no faster.
    is_sent: AtomicBool,
    /// By then the replica's thread will have had as much time for other work as it has waited for the file.
    repaid: Mutex<Instant>,
}

impl Movable {
    fn place(&self) -> MutexGuard<'_, Place> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn should_move(&self) -> bool {
        self.is_sent.load(Relaxed) && matches!(*self.place(), Place::Memory(_))
    }
}

impl Spool for Movable {
    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn read_at(&self, offset: u64, count: usize) -> io::Result<Vec<u8>> {
        let place = self.place().clone();
        match place {
            Place::Memory(snapshot) => Ok(snapshot.piece(offset, count)),
            Place::File(file, _) => file.read_at(offset, count),
        }
    }

    fn read_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>> {
        self.is_sent.store(true, Relaxed);
        let place = self.place().clone();
        match place {
            Place::Memory(snapshot) => Some(snapshot.piece(offset, count)),
            Place::File(_, requests) => {
                let (sender, piece) = channel();
                requests.try_send((offset, count, sender)).ok()?;
                let mut repaid = self.repaid.lock().unwrap_or_else(PoisonError::into_inner);
                let start = Instant::now();
                let owed = repaid.saturating_duration_since(start);
                let piece = piece.recv_timeout(READ_WAIT.saturating_sub(owed));
                *repaid = start + owed + 2 * start.elapsed().min(READ_WAIT);
                piece.ok()
            }
        }
    }
}

/// Starts the thread that reads a file. It ends with its queue, or at an error.
fn start_reader(file: Arc<dyn Spool>, failed: Arc<AtomicBool>) -> io::Result<SyncSender<Request>> {
    let (sender, requests) = sync_channel::<Request>(1);
    let work = move || {
        for (offset, count, answer) in requests {
            match file.read_at(offset, count) {
                Ok(piece) => _ = answer.send(piece),
                Err(error) => {
                    failed.store(true, Relaxed);
                    return tracing::warn!(
                        "can't read the snapshot that this replica is sending from its state directory: {error}. Check that disk. The transfer has to start again, and snapshots stay in memory until this replica restarts"
                    );
                }
            }
        }
    };
    let thread = thread::Builder::new().name("snapshot".into()).spawn(work);
    thread.map(|_| sender)
}

/// Writes the file, unless the snapshot is dropped first.
fn spill(known: &Weak<Movable>, spools: &dyn Spools, failed: Arc<AtomicBool>) -> io::Result<()> {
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
    let requests = start_reader(Arc::clone(&file), failed)?;
    if let Some(movable) = known.upgrade() {
        let in_memory = std::mem::replace(&mut *movable.place(), Place::File(file, requests));
        drop(in_memory);
        tracing::info!(
            "moved the snapshot that this replica is sending to its disk ({} MiB), to keep the memory limit",
            length >> 20
        );
    }
    Ok(())
}

/// A replica's snapshots.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// With the time for which ops may still wait before each is moved.
    known: Vec<(Weak<Movable>, Duration)>,
    /// One is moved at a time.
    mover: Option<JoinHandle<()>>,
    /// Whether a file couldn't be read. Each further move could end a transfer in the same way.
    has_failed: Arc<AtomicBool>,
}

impl Snapshots {
    /// The same snapshot in a form that can be moved.
    pub(crate) fn movable(&mut self, snapshot: Kv) -> Kv {
        let snapshot = Arc::new(snapshot);
        let movable = Arc::new(Movable {
            place: Mutex::new(Place::Memory(Arc::clone(&snapshot))),
            length: snapshot.length(),
            is_sent: AtomicBool::new(false),
            repaid: Mutex::new(Instant::now()),
        });
        self.known.retain(|(known, _)| known.strong_count() > 0);
        self.known.push((Arc::downgrade(&movable), MOST_WAIT));
        snapshot.read_from(movable)
    }

    /// Ops have waited for memory for so much longer.
    pub(crate) fn charge(&mut self, waited: Duration, spools: &Arc<dyn Spools>) {
        for (known, left) in &mut self.known {
            if !known.upgrade().is_some_and(|it| it.should_move()) {
                continue;
            }
            *left = left.saturating_sub(waited);
            let is_idle = self.mover.as_ref().is_none_or(JoinHandle::is_finished);
            if !left.is_zero() || !is_idle || self.has_failed.load(Relaxed) {
                continue;
            }
            *left = RETRY;
            let (known, spools, failed) = (known.clone(), spools.clone(), self.has_failed.clone());
            let work = move || spill(&known, &*spools, failed).unwrap_or_else(warn);
            let mover = thread::Builder::new().name("snapshot".into()).spawn(work);
            self.mover = mover.map_err(warn).ok();
        }
    }
}

fn warn(error: io::Error) {
    tracing::warn!(
        "can't move the snapshot that this replica is sending to its disk: {error}. Writes stay slow until it can, or the transfer ends, and the replica may exceed its memory limit"
    );
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use electrode_store::KvOp;
    use electrode_vr::{ClientId, Context, OpNumber, StateMachine as _, UnixTime};

    use super::*;

    #[derive(Debug, Default)]
    struct Faults {
        is_full: AtomicBool,
        is_unreadable: AtomicBool,
        is_slow: AtomicBool,
        /// Reads hang while it is locked.
        gate: Mutex<()>,
        files: AtomicUsize,
    }

    #[derive(Debug)]
    struct File(Mutex<Vec<u8>>, Arc<Faults>);

    impl Spool for File {
        fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            if offset > 0 && self.1.is_full.load(Relaxed) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.0.lock().unwrap().extend(bytes);
            Ok(())
        }

        fn read_at(&self, offset: u64, count: usize) -> io::Result<Vec<u8>> {
            drop(self.1.gate.lock());
            if self.1.is_slow.load(Relaxed) {
                thread::sleep(READ_WAIT / 4);
            }
            if self.1.is_unreadable.load(Relaxed) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Ok(self.0.lock().unwrap()[offset as usize..][..count].to_vec())
        }
    }

    impl Spools for Arc<Faults> {
        fn open(&self, _: u64) -> Option<Arc<dyn Spool>> {
            None
        }

        fn open_on_disk(&self, _: u64) -> io::Result<Arc<dyn Spool>> {
            self.files.fetch_add(1, Relaxed);
            Ok(Arc::new(File(Mutex::default(), self.clone())))
        }
    }

    #[derive(Default)]
    struct Replica {
        store: Kv,
        snapshots: Snapshots,
        disk: Arc<Faults>,
    }

    impl Replica {
        /// Overwrites so many keys of 10 kB, and takes a snapshot.
        fn snapshot(&mut self, keys: u64) -> Kv {
            for key in 0..keys {
                let op = OpNumber(self.store.changes() + 1);
                let put = KvOp::Put {
                    key: &key.to_le_bytes(),
                    value: &[op.0 as u8; 10_000],
                };
                let context = Context::new(op, ClientId(1), UnixTime(1));
                self.store.apply(&context, &put.encode());
            }
            self.snapshots.movable(self.store.snapshot())
        }

        /// Returns the number of files so far, when all of them are written.
        fn wait(&mut self, waited: Duration) -> usize {
            let disk: Arc<dyn Spools> = Arc::new(self.disk.clone());
            self.snapshots.charge(waited, &disk);
            self.snapshots.mover.take().map(JoinHandle::join);
            self.disk.files.load(Relaxed)
        }
    }

    /// Asks again, as a peer does.
    fn fetch(snapshot: &Kv, offset: u64) -> Vec<u8> {
        let mut answers = (0..2000).map(|_| {
            thread::sleep(READ_WAIT / 4);
            snapshot.piece_to_send(offset, usize::MAX)
        });
        answers.find_map(|answer| answer).unwrap()
    }

    #[test]
    fn a_snapshot_that_is_sent_leaves_the_memory_and_keeps_its_bytes() {
        for keys in [1, 104, 105, 1000] {
            let mut replica = Replica::default();
            let snapshot = replica.snapshot(keys);
            let (bytes, digest) = (replica.store.piece(0, usize::MAX), replica.store.digest());
            replica.snapshot(keys);
            assert!(snapshot.piece(0, usize::MAX) == bytes);
            assert_eq!(replica.wait(RETRY), 0, "a checkpoint for the disk");
            assert!(fetch(&snapshot, 0) == bytes);
            assert_eq!(replica.wait(MOST_WAIT / 2), 0);
            assert!(replica.store.has_clones());
            assert_eq!((replica.wait(MOST_WAIT / 2), replica.wait(RETRY)), (1, 1));
            assert!(!replica.store.has_clones());

            let end = bytes.len() - 9;
            assert_eq!(fetch(&snapshot, end as u64), bytes[end..]);
            assert_eq!(snapshot.piece(end as u64 + 10, 10), []);
            assert_eq!(snapshot.digest(), digest);
            replica.store.restore(snapshot).unwrap();
            assert!(replica.store.piece(0, usize::MAX) == bytes);
        }
    }

    #[test]
    fn a_failing_disk_delays_a_move_or_ends_the_transfer_and_stops_nothing_else() {
        let mut replica = Replica::default();
        let (snapshot, disk) = (replica.snapshot(300), replica.disk.clone());
        let bytes = fetch(&snapshot, 0);
        disk.is_full.store(true, Relaxed);
        assert_eq!((replica.wait(MOST_WAIT), replica.wait(MOST_WAIT)), (1, 1));
        assert!(replica.store.has_clones() && fetch(&snapshot, 0) == bytes);
        disk.is_full.store(false, Relaxed);
        assert_eq!(replica.wait(RETRY), 2);

        let hang = disk.gate.lock();
        assert!((0..5).all(|_| snapshot.piece_to_send(0, 10).is_none()));
        drop(hang);
        assert!(!replica.store.has_clones() && fetch(&snapshot, 0) == bytes);

        disk.is_unreadable.store(true, Relaxed);
        while !replica.snapshots.has_failed.load(Relaxed) {
            assert_eq!(snapshot.piece_to_send(0, 10), None);
        }
        let next = replica.snapshot(0);
        assert!(fetch(&next, 0) == bytes);
        assert_eq!(replica.wait(RETRY), 2);
    }

    #[test]
    fn the_replica_does_not_wait_for_each_of_many_slow_reads() {
        let mut replica = Replica::default();
        let snapshot = replica.snapshot(1);
        let bytes = fetch(&snapshot, 0);
        assert_eq!(replica.wait(MOST_WAIT), 1);
        replica.disk.is_slow.store(true, Relaxed);
        let answers = (0..64).filter_map(|_| snapshot.piece_to_send(0, 10));
        assert!(answers.count() < 32);
        assert!(fetch(&snapshot, 0) == bytes);
    }

    #[test]
    fn a_snapshot_that_was_dropped_is_forgotten() {
        let mut replica = Replica::default();
        (0..10).for_each(|_| _ = fetch(&replica.snapshot(1), 0));
        assert!(!replica.store.has_clones());
        assert_eq!((replica.snapshots.known.len(), replica.wait(RETRY)), (1, 0));
    }
}
