//! The free space of the log's disk (docs/internals/storage.md, "A full disk").
//!
//! A thread watches it, since a file system may take long to answer. It also keeps a reserve file, which the
//! log or a checkpoint takes when it finds no other room, and closes removed files, which frees their blocks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use electrode_journal::TEMPORARY;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// The file in the state directory that holds the reserve.
const RESERVE: &str = "reserve";

/// The reserve is one part in so many of the file system, up to so many bytes.
const RESERVED: (u64, u64) = (64, 32 << 20);

/// The margin is so many times the reserve. It takes the writes until the group refuses them, and then
/// deletions and reads.
const MARGIN: u64 = 4;

/// The time between two measurements.
const PERIOD: Duration = Duration::from_millis(100);

/// One measurement, in bytes.
#[derive(Clone, Copy, Debug)]
struct Space {
    /// What is free, or soon will be: all checkpoints but the latest whole one, and removed files.
    free: u64,
    /// The bytes of the log and of that checkpoint.
    used: u64,
    reserve: u64,
    has_reserve: bool,
    /// The length of the reserve file.
    held: u64,
}

impl Space {
    fn margin(self) -> u64 {
        MARGIN * self.reserve
    }

    /// Whether the next checkpoint and the margin have no room. Once it is so, it takes some more.
    fn is_low(self, state: u64, was_low: bool) -> bool {
        let more = if was_low { self.reserve } else { 0 };
        !self.has_reserve || self.free < state + self.margin() + more
    }

    /// Whether that comes near, with the log that is written during a checkpoint; or the log has taken half of
    /// what was free.
    fn is_tight(self, state: u64) -> bool {
        let near = state + state / 2 + 3 * self.margin();
        !self.has_reserve || self.free < near.max(self.used.saturating_sub(state))
    }

    /// The room that a checkpoint needs, with its records' headers and some log.
    fn needed_for(self, state: u64) -> u64 {
        state + (state / 4 + self.reserve / 64).min(self.reserve / 4)
    }

    /// What a checkpoint may take: it frees more than the reserve, which then returns.
    fn free_with_reserve(self) -> u64 {
        self.free + self.held
    }

    /// The bytes of log that may come during a checkpoint. They may add as much to the state, and the next
    /// checkpoint has to fit too.
    fn room_for_log(self, state: u64) -> u64 {
        self.free_with_reserve().saturating_sub(state) / 4
    }

    /// As [`electrode_journal::Checkpointer::by_room`].
    fn verdict(self, state: u64, is_low: bool) -> Option<bool> {
        if self.free_with_reserve() < self.needed_for(state) {
            return Some(false);
        }
        // A log that lives on the reserve has to be freed before it has used that up.
        let worth = match is_low {
            true => self.reserve / 2,
            false => self.reserve.max(state / 4),
        };
        (self.is_tight(state) && self.used.saturating_sub(state) >= worth).then_some(true)
    }
}

/// What the threads of a log know of its disk.
#[derive(Debug)]
pub(crate) struct Room {
    log: PathBuf,
    reserve: PathBuf,
    /// The bytes of the last checkpoint that was offered.
    state: AtomicU64,
    free: AtomicU64,
    is_tight: AtomicBool,
    is_low: AtomicBool,
    /// Whether the log waits for room.
    is_waiting: AtomicBool,
    is_closed: AtomicBool,
    /// False if the file system can't allocate ahead.
    can_reserve: AtomicBool,
    /// Held while the disk is measured, and while a file is removed.
    reserving: Mutex<()>,
    /// Removed files that are still open, and their bytes.
    removed: Sender<(File, u64)>,
    closing: AtomicU64,
}

fn length(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |it| it.len())
}

impl Room {
    /// Watches the log in this directory of a state directory, until the last handle is dropped.
    pub(super) fn watch(state_dir: &Path, log: &Path) -> io::Result<Arc<Room>> {
        let (removed, to_close) = channel::<(File, u64)>();
        let room = Arc::new(Room {
            log: log.to_owned(),
            reserve: state_dir.join(RESERVE),
            state: AtomicU64::new(0),
            free: AtomicU64::new(0),
            is_tight: AtomicBool::new(false),
            is_low: AtomicBool::new(false),
            is_waiting: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            can_reserve: AtomicBool::new(true),
            reserving: Mutex::default(),
            closing: AtomicU64::new(0),
            removed,
        });
        room.state
            .store(room.lengths().0.pop().unwrap_or(0), Relaxed);
        room.follow();
        let watched = Arc::downgrade(&room);
        thread::Builder::new().name("disk".into()).spawn(move || {
            loop {
                let closed = to_close.recv_timeout(PERIOD).map(|(_file, bytes)| bytes);
                let Some(room) = watched.upgrade() else {
                    break;
                };
                room.closing.fetch_sub(closed.unwrap_or(0), Relaxed);
                room.follow();
            }
        })?;
        Ok(room)
    }

    fn measure(&self) -> Option<Space> {
        let space = statvfs(&self.log).ok().filter(|it| it.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
        let (used, superseded) = self.files();
        let held = length(&self.reserve);
        Some(Space {
            free: bytes(space.f_bavail).saturating_add(superseded + self.closing.load(Relaxed)),
            used,
            reserve: (bytes(space.f_blocks) / RESERVED.0).clamp(1, RESERVED.1),
            has_reserve: held > 0 || !self.can_reserve.load(Relaxed),
            held,
        })
    }

    /// The length of each checkpoint, the latest last, and the sum for all other files.
    fn lengths(&self) -> (Vec<u64>, u64) {
        let (mut checkpoints, mut others) = (BTreeMap::new(), 0);
        for file in fs::read_dir(&self.log).into_iter().flatten().flatten() {
            let (name, length) = (file.file_name(), length(&file.path()));
            match name.to_string_lossy().starts_with("checkpoint-") {
                true => drop(checkpoints.insert(name, length)),
                false if name == TEMPORARY => {}
                false => others += length,
            }
        }
        (checkpoints.into_values().collect(), others)
    }

    /// The bytes of the log with its checkpoint, and of the other checkpoints.
    fn files(&self) -> (u64, u64) {
        let unfinished = length(&self.log.join(TEMPORARY));
        let (mut checkpoints, log) = self.lengths();
        let latest = checkpoints.pop().unwrap_or(0);
        (log + latest, unfinished + checkpoints.iter().sum::<u64>())
    }

    /// Measures the disk, and logs a change.
    pub(super) fn follow(&self) {
        let _held = self
            .reserving
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let Some(mut space) = self.measure().filter(|_| !self.is_closed.load(Relaxed)) else {
            return;
        };
        let (state, was_low) = (self.state.load(Relaxed), self.is_low());
        // The reserve must not take the room of a checkpoint.
        if !space.has_reserve
            && space.free >= space.reserve + space.margin().max(space.needed_for(state))
        {
            space.has_reserve = self.make_reserve(space.reserve);
        }
        self.free.store(space.free, Relaxed);
        // Only an offer tells the size of the state, and all of the log since the last one may have added to it.
        let is_tight = space.is_tight(state) || space.is_tight(space.used);
        self.is_tight.store(is_tight, Relaxed);
        self.is_low.store(space.is_low(state, was_low), Relaxed);
        match (was_low, self.reason()) {
            (false, Some(reason)) if self.is_low() => tracing::warn!("{reason}"),
            (true, None) => tracing::info!("the log's disk has room again"),
            _ => {}
        }
    }

    fn make_reserve(&self, bytes: u64) -> bool {
        let Ok(file) = File::create(&self.reserve) else {
            return false;
        };
        let made = fallocate(&file, FallocateFlags::empty(), 0, bytes);
        if made == Err(rustix::io::Errno::OPNOTSUPP) {
            self.can_reserve.store(false, Relaxed);
        }
        if made.is_err() {
            let _ = fs::remove_file(&self.reserve);
        }
        made.is_ok() || !self.can_reserve.load(Relaxed)
    }

    /// The log has found no room. Frees the reserve, or else waits a moment. False: the replica ends.
    pub(super) fn make_or_wait(&self) -> bool {
        let held = self
            .reserving
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if fs::remove_file(&self.reserve).is_err() {
            drop(held);
            if !self.is_waiting.swap(true, Relaxed) {
                tracing::error!("{}", self.reason().unwrap_or_default());
            }
            thread::sleep(PERIOD / 5);
        }
        !self.is_closed.load(Relaxed)
    }

    /// A checkpoint of so many bytes begins. Frees the reserve if it needs that, and returns the bytes of log that
    /// may come meanwhile.
    pub(super) fn begin_checkpoint(&self, state: u64) -> u64 {
        let _held = self
            .reserving
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        self.state.store(state, Relaxed);
        let Some(space) = self.measure() else {
            return u64::MAX;
        };
        if space.free < space.needed_for(state) {
            let _ = fs::remove_file(&self.reserve);
        }
        space.room_for_log(state)
    }

    /// The log has found room.
    pub(super) fn go_on(&self) {
        self.is_waiting.store(false, Relaxed);
    }

    /// Whether so many bytes are free, with some to spare.
    pub(super) fn has(&self, bytes: u64) -> bool {
        self.measure()
            .is_none_or(|it| it.free >= bytes + it.reserve / 4)
    }

    /// As [`electrode_journal::Checkpointer::by_room`].
    pub(super) fn verdict(&self, state: u64) -> Option<bool> {
        self.state.store(state, Relaxed);
        self.measure()?.verdict(state, self.is_low())
    }

    /// Removes a file. Its blocks are freed on the thread: for gigabytes that takes longer than the log may wait.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let (file, bytes) = (File::open(path)?, length(path));
        let _held = self
            .reserving
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        fs::remove_file(path)?;
        self.closing.fetch_add(bytes, Relaxed);
        let _ = self.removed.send((file, bytes));
        Ok(())
    }

    /// Ends any waiting.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Relaxed);
    }

    pub(super) fn is_tight(&self) -> bool {
        self.is_tight.load(Relaxed)
    }

    /// Whether the disk has too little room for more data.
    pub(crate) fn is_low(&self) -> bool {
        self.is_low.load(Relaxed)
    }

    /// Whether the log waits for room.
    pub(crate) fn is_full(&self) -> bool {
        self.is_waiting.load(Relaxed)
    }

    /// What is wrong, and the remedy.
    pub(crate) fn reason(&self) -> Option<String> {
        let place = self.log.display();
        if self.is_waiting.load(Relaxed) {
            return Some(format!(
                "the disk of {place} is full: this replica acknowledges nothing until you free or add space"
            ));
        }
        let [free, state] = [&self.free, &self.state].map(|it| it.load(Relaxed) >> 20);
        self.is_low().then(|| {
            format!(
                "the disk of {place} is nearly full: {free} MiB are free, and the next checkpoint takes {state} MiB. \
                 Free or add space, or delete data"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_frees_the_log_before_the_disk_is_low() {
        let with = |free| Space {
            free,
            used: 1500,
            reserve: 32,
            has_reserve: true,
            held: 32,
        };
        let state = 1000;
        let seen = [2000, 1800, 1100, 970].map(|free| {
            let is_low = with(free).is_low(state, false);
            (is_low, with(free).verdict(state, is_low))
        });
        let expected = [
            (false, None),
            (false, Some(true)),
            (true, Some(true)),
            (true, Some(false)),
        ];
        assert_eq!(seen, expected);
        assert_eq!(
            Space {
                used: state,
                ..with(1100)
            }
            .verdict(state, true),
            None,
            "it would free nothing"
        );
        assert!(with(1140).is_low(state, true) && !with(1140).is_low(state, false));
    }

    #[test]
    fn the_reserve_takes_the_checkpoint_of_a_state_that_has_shrunk() {
        let full = Space {
            free: 0,
            used: 40_000,
            reserve: 2000,
            has_reserve: true,
            held: 2000,
        };
        assert_eq!(full.verdict(2000, true), Some(false));
        assert_eq!(full.verdict(1000, true), Some(true));
        let rest_of_reserve = Space {
            free: 200,
            has_reserve: false,
            held: 0,
            ..full
        };
        assert_eq!(rest_of_reserve.verdict(10, true), Some(true));
    }

    #[test]
    fn the_log_during_a_checkpoint_leaves_room_for_the_next_one() {
        for (free, state) in [(1100, 1000), (5000, 1000), (5000, 0)] {
            let space = Space {
                free,
                used: state + 100,
                reserve: 32,
                has_reserve: true,
                held: 32,
            };
            let log = space.room_for_log(state);
            let after = Space {
                free: free + 100 - log,
                used: state + log,
                ..space
            };
            assert!(log > 0);
            assert_ne!(after.verdict(state + log, true), Some(false));
        }
    }
}
