//! The free space of the log's disk (docs/internals/storage.md, "A full disk").
//!
//! A thread watches it, since a file system may take long to answer. It also keeps a reserve file, which the
//! log or a checkpoint takes when it finds no other room, and closes removed files, which frees their blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use electrode_journal::space::{Space, Usage};
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::lock;

/// The file in the state directory that holds the reserve.
const RESERVE: &str = "reserve";

/// The time between two measurements.
const PERIOD: Duration = Duration::from_millis(100);

/// A checkpoint needs so many inodes: for its file, the next one of the log, and the reserve.
const INODES: u64 = 3;

/// What the threads of a log know of its disk.
#[derive(Debug)]
pub(crate) struct Room {
    log: PathBuf,
    reserve: PathBuf,
    /// The bytes of the last checkpoint that was offered.
    state: AtomicU64,
    free: AtomicU64,
    /// The available and the total bytes of the filesystem, at the last measurement.
    filesystem: [AtomicU64; 2],
    is_tight: AtomicBool,
    is_low: AtomicBool,
    lacks_inodes: AtomicBool,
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
            filesystem: Default::default(),
            is_tight: AtomicBool::new(false),
            is_low: AtomicBool::new(false),
            lacks_inodes: AtomicBool::new(false),
            is_waiting: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            can_reserve: AtomicBool::new(true),
            reserving: Mutex::default(),
            closing: AtomicU64::new(0),
            removed,
        });
        room.state.store(room.usage().checkpoint, Relaxed);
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
        let available = bytes(space.f_bavail).saturating_add(self.closing.load(Relaxed));
        self.filesystem[0].store(available, Relaxed);
        self.filesystem[1].store(bytes(space.f_blocks), Relaxed);
        // Some file systems count no inodes, and some make them of free blocks.
        let lacks_inodes = space.f_files > 0 && space.f_favail < INODES && available >= 1 << 20;
        if !self.lacks_inodes.swap(lacks_inodes, Relaxed) && lacks_inodes {
            tracing::warn!("{}", self.reason().unwrap_or_default());
        }
        let held = self
            .can_reserve
            .load(Relaxed)
            .then(|| length(&self.reserve));
        Some(Space::new(
            (bytes(space.f_blocks), available),
            self.usage(),
            held,
        ))
    }

    /// The available and the total bytes of the filesystem, without waiting for it.
    pub(crate) fn filesystem(&self) -> Option<[u64; 2]> {
        let [available, size] = self.filesystem.each_ref().map(|it| it.load(Relaxed));
        (size > 0).then_some([available, size])
    }

    fn usage(&self) -> Usage {
        let files = fs::read_dir(&self.log).into_iter().flatten().flatten();
        Usage::of(files.map(|it| {
            (
                it.file_name().to_string_lossy().into_owned(),
                length(&it.path()),
            )
        }))
    }

    /// Measures the disk, and logs a change.
    pub(super) fn follow(&self) {
        let _held = lock(&self.reserving);
        let Some(mut space) = self.measure().filter(|_| !self.is_closed.load(Relaxed)) else {
            return;
        };
        let (state, was_low) = (self.state.load(Relaxed), self.is_low());
        if space
            .reserve_to_make(state)
            .is_some_and(|bytes| self.make_reserve(bytes))
        {
            space = self.measure().unwrap_or(space);
        }
        self.free.store(space.free, Relaxed);
        self.is_tight.store(space.wants_offers(state), Relaxed);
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
        let held = lock(&self.reserving);
        if fs::remove_file(&self.reserve).is_err() {
            // The reason depends on what is lacking.
            self.measure();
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
        let _held = lock(&self.reserving);
        self.state.store(state, Relaxed);
        let Some(space) = self.measure() else {
            return u64::MAX;
        };
        if space.needs_reserve_for(state) {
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
        self.measure().is_none_or(|it| it.has(bytes))
    }

    /// Whether more of the file system is available than is used. All shards on it can then write a checkpoint at once.
    pub(super) fn is_mostly_free(&self) -> bool {
        statvfs(&self.log)
            .is_ok_and(|space| space.f_bavail > space.f_blocks.saturating_sub(space.f_bfree))
    }

    /// As [`electrode_journal::Checkpointer::by_room`].
    pub(super) fn verdict(&self, state: u64) -> Option<bool> {
        self.state.store(state, Relaxed);
        self.measure()?.verdict(state, self.is_low())
    }

    /// Removes a file. Its blocks are freed on the thread: for gigabytes that takes longer than the log may wait.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let (file, bytes) = (File::open(path)?, length(path));
        let _held = lock(&self.reserving);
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
        if self.lacks_inodes.load(Relaxed) {
            let effect = match self.is_full() {
                true => "acknowledges nothing",
                false => "may be unable to write a checkpoint",
            };
            return Some(format!(
                "the disk of {place} is out of inodes (`df -i`): this replica {effect} until you free inodes, by removing \
                 other programs' files"
            ));
        }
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
