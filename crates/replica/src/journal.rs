//! The log on disk, in disk mode. A thread of its own, the writer, writes and syncs it, so that the
//! replica's thread never waits for the disk while requests are flowing. `electrode-journal`
//! decides what is written and read, and in which order.
//!
//! Group commit comes by itself: the writer takes all writes that queued up while the disk was
//! busy, and syncs them once. Then it signals an eventfd that the reactor watches.

mod directory;
mod marking;
mod room;
mod shared_memory;
mod tail;
#[cfg(test)]
mod tests;
mod vanished;
mod writer;

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{
    Receiver, RecvTimeoutError, Sender, SyncSender, TryRecvError, channel, sync_channel,
};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use electrode_driver::DISK_HANGS;
pub use electrode_journal::DiskError;
pub(crate) use electrode_journal::Identity;
use electrode_journal::{CopyName, DiskLog, Files, LogWriter, Opened, Opening};
use electrode_vr::{Limits, LogBounds, LogEnd, OpNumber, Time, View, Write};
use rustix::event::{EventfdFlags, eventfd};

use crate::calls::counted;
use crate::lock;
pub(crate) use directory::{Directory, READS};
use marking::Marking;
use room::Room;
use vanished::{Rewrite, Vanished};
use writer::{CheckpointThread, Writer};

/// The directory in the state directory.
const DIRECTORY: &str = "log";
/// The marker is written so long after a sync of the log, and so at most 20 times a second.
const MARKER_DELAY: Duration = Duration::from_millis(50);
/// How long a replica that leaves waits for its disk: longer than a slow disk takes for all writes
/// that may wait for it, and shorter than a service manager waits.
const LEAVING: Duration = Duration::from_secs(10);
/// How often a disk that is short of room is offered a checkpoint, in nanoseconds.
const OFFERS: u64 = 50_000_000;

/// A command to the writer thread.
enum Command {
    /// With how much of the log is committed.
    Write(Write, Option<LogEnd>),
    Bounds(LogBounds),
    /// The copy that the next dirty flag names.
    NameCopy(Option<CopyName>),
    /// Answer when everything before this is durable.
    Barrier(SyncSender<()>),
    /// Check all files with the next sync, and answer then.
    Check(SyncSender<()>),
    Rewrite(Box<Rewrite>),
    /// The thread that writes a checkpoint is about to end.
    Wake,
    /// Write what came before this, and end.
    Stop,
}

/// The news of the writer thread.
#[derive(Debug)]
struct Shared {
    event: OwnedFd,
    news: Mutex<News>,
    syncs: AtomicU64,
    writes: AtomicU64,
    /// Commands of the replica's thread that are done.
    answered: AtomicU64,
    vanished: Vanished,
}

#[derive(Debug, Default)]
struct News {
    /// The last append that is durable.
    persisted: Option<(View, OpNumber)>,
    failed: Option<DiskError>,
}

/// The replica's end: it takes writes, and has news when its event is readable.
#[derive(Debug)]
pub(crate) struct Journal {
    /// The channel has no bound, so sending never waits. The core limits how much may be on its way
    /// to the disk (`Limits::undurable_ops`).
    commands: Sender<Command>,
    shared: Arc<Shared>,
    /// Receives a message when the Enter that was written last is durable.
    entering: Option<Receiver<()>>,
    waits: Waits,
    /// Never receives a message. It is disconnected when the thread ends.
    ended: Receiver<!>,
    leaving: Duration,
    room: Option<Arc<Room>>,
    /// When the disk is next offered a checkpoint.
    offer_at: Time,
    tail: tail::Tail,
    /// Whether the dirty flag is set, as of the last write that the thread was given.
    is_dirty: bool,
    /// How many commands were given up to the last append under the flag. Its ops may be acknowledged before they are durable.
    flagged_until: u64,
}

/// For how long the writer thread has answered nothing.
#[derive(Debug, Default)]
struct Waits {
    /// Commands given so far.
    given: u64,
    /// Commands that were done at the last look.
    answered: u64,
    /// When a command was last seen done, or first seen waiting.
    since: Time,
    /// Whether one was waiting at the last look. The replica may have spent any time since in a slow op.
    was_busy: bool,
}

impl Waits {
    /// Whether a command has been waiting for [`DISK_HANGS`] while none was done.
    fn hangs(&mut self, answered: u64, now: Time) -> bool {
        let was_busy = std::mem::replace(&mut self.was_busy, answered != self.given);
        if answered != self.answered || !was_busy {
            (self.answered, self.since) = (answered, now);
        }
        now >= self.since.plus(DISK_HANGS)
    }
}

/// The directory of the log in a state directory.
pub(crate) fn directory(state_dir: &Path) -> PathBuf {
    state_dir.join(DIRECTORY)
}

/// Refuses a start in memory mode if there is a log on disk, which the replica would forget.
pub(crate) fn refuse_leftover(state_dir: &Path, identity: Identity) -> Result<(), DiskError> {
    let directory = directory(state_dir);
    if !directory.exists() {
        return Ok(());
    }
    match DiskLog::open(Directory::new(&directory), identity) {
        Ok((_, None)) => Ok(()),
        Ok((_, Some(_))) | Err(DiskError::Damaged { .. }) => Err(DiskError::InMemory(directory)),
        Err(error) => Err(error),
    }
}

/// Moves a log aside, so that a person can look at it. The replica then begins a new one.
/// Returns the new path.
fn set_aside(state_dir: &Path, kind: &str) -> Result<PathBuf, DiskError> {
    let from = directory(state_dir);
    let mut names = (1_u32..).map(|number| state_dir.join(format!("{DIRECTORY}.{kind}-{number}")));
    let to = names
        .find(|path| !path.exists())
        .expect("some number is free");
    std::fs::rename(&from, &to).map_err(failed("renaming", &from))?;
    sync_directory(state_dir)?;
    Ok(to)
}

/// The log's directory, which is created if necessary.
fn create(state_dir: &Path) -> Result<Directory, DiskError> {
    let directory = directory(state_dir);
    std::fs::create_dir_all(&directory).map_err(failed("creating", &directory))?;
    sync_directory(state_dir)?;
    Ok(Directory::new(&directory))
}

fn sync_directory(path: &Path) -> Result<(), DiskError> {
    let synced = Directory::new(path).sync_directory();
    synced.map_err(failed("syncing", path))
}

fn failed(what: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> DiskError + use<> {
    let path = path.to_owned();
    move |source| DiskError::Io { what, path, source }
}

impl Journal {
    /// Opens the log of this state directory, and starts the writer thread.
    pub(crate) fn open(
        state_dir: &Path,
        opening: Opening,
        limits: &Limits,
    ) -> Result<(Journal, Opened), DiskError> {
        let files = create(state_dir)?;
        let thread_failed = || failed("starting a thread for", &directory(state_dir));
        let room = Room::watch(state_dir, &directory(state_dir)).map_err(thread_failed())?;
        let (mut log, mut opened) = opening.open(files.waiting_for(&room), |reason| {
            if matches!(reason, DiskError::Outdated(_)) {
                let place = set_aside(state_dir, "outdated")?;
                tracing::warn!("{reason}, so this replica continues from that state; the log is in {}", place.display());
            } else {
                let place = set_aside(state_dir, "damaged")?;
                tracing::error!(
                    "the log on disk is damaged: {reason}. This replica recovers from the others; the damaged log is in {}",
                    place.display()
                );
            }
            Ok(create(state_dir)?.waiting_for(&room))
        })?;
        let tail = tail::Tail::of(opening.identity.index, state_dir);
        let mut tail = tail.map_err(failed("reading", state_dir))?;
        if let Opened::Resumed(found) = &mut opened {
            tail.complete(&mut log, found)?;
        }
        let mut journal = Journal::start_in(log.within(limits), MARKER_DELAY, Some(room))
            .map_err(thread_failed())?;
        journal.tail = tail;
        journal.is_dirty =
            matches!(&opened, Opened::Resumed(found) if found.stored.is_incomplete());
        Ok((journal, opened))
    }

    #[cfg(test)]
    fn start<F: Files>(log: DiskLog<F>, marker_delay: Duration) -> std::io::Result<Journal> {
        Journal::start_in(log, marker_delay, None)
    }

    fn start_in<F: Files>(
        log: DiskLog<F>,
        marker_delay: Duration,
        room: Option<Arc<Room>>,
    ) -> std::io::Result<Journal> {
        let (commands, receiver) = channel();
        let shared = Arc::new(Shared {
            event: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            news: Mutex::default(),
            syncs: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            vanished: Vanished::default(),
        });
        let writer = Writer {
            marking: Marking::start(log.marker(), marker_delay, shared.clone())?,
            log: LogWriter::new(log, CheckpointThread::new(commands.clone(), room.clone())),
            shared: shared.clone(),
            barrier: None,
            checks: vanished::Checks::new(),
        };
        let (ending, ended) = channel();
        thread::Builder::new().name("log".into()).spawn(move || {
            writer.run(&receiver);
            drop(ending);
        })?;
        Ok(Journal {
            commands,
            shared,
            entering: None,
            waits: Waits::default(),
            ended,
            leaving: LEAVING,
            room,
            offer_at: Time(0),
            tail: tail::Tail::default(),
            is_dirty: false,
            flagged_until: 0,
        })
    }

    #[cfg(test)]
    fn write(&mut self, write: Write) -> Result<(), DiskError> {
        self.write_with(write, None)
    }

    /// Takes a write. [`Journal::entered`] says when an Enter is durable, and all before it.
    pub(crate) fn write_with(
        &mut self,
        write: Write,
        committed: Option<LogEnd>,
    ) -> Result<(), DiskError> {
        let enters = matches!(write, Write::Enter { .. });
        if matches!(write, Write::Marker(electrode_vr::MarkerWrite::Probe)) {
            self.release_tail();
        }
        if matches!(write, Write::Dirty(Some(_))) {
            let command = Command::NameCopy(self.tail.take_name());
            // If the thread has ended, the write reports why.
            let _ = counted(|| self.commands.send(command));
        }
        match write {
            Write::Dirty(view) => self.is_dirty = view.is_some(),
            Write::Enter { .. } => self.is_dirty = false,
            Write::Append { .. } if self.is_dirty => self.flagged_until = self.waits.given + 1,
            _ => {}
        }
        self.tell(Command::Write(write, committed))?;
        if enters {
            self.entering = Some(self.barrier()?);
        }
        Ok(())
    }

    /// Changes the copy of the log's tail. Returns whether that has worked.
    pub(crate) fn copy_tail(&mut self, write: electrode_vr::TailWrite) -> bool {
        counted(|| self.tail.write(write))
    }

    /// Whether a copy of the tail may outlive this process. It warns if that is in doubt. Call it once, at the start.
    pub(crate) fn check_shared_memory(&self) -> bool {
        self.tail.check_place()
    }

    /// Frees the copy once the disk has cleared the flag.
    fn release_tail(&mut self) {
        let is_idle = self.shared.answered.load(Ordering::Relaxed) == self.waits.given;
        if is_idle && !self.is_dirty && !self.has_vanished() {
            self.tail.remove();
        }
    }

    /// Waits at a stop for the ops that may have been acknowledged before their sync, and returns whether they are
    /// durable. The wait counts towards that for a disk that hangs.
    pub(crate) fn sync_acknowledged(&mut self) -> bool {
        let is_synced = |journal: &Journal| {
            journal.shared.answered.load(Ordering::Relaxed) >= journal.flagged_until
        };
        if !is_synced(self) {
            match self.barrier().map(|done| done.recv_timeout(self.leaving)) {
                Ok(Ok(())) => {}
                Ok(Err(RecvTimeoutError::Timeout)) => self.leaving = Duration::ZERO,
                Ok(Err(RecvTimeoutError::Disconnected)) => tracing::error!("{}", self.error()),
                Err(error) => tracing::error!("{error}"),
            }
        }
        is_synced(self)
    }

    /// The receiver gets a message when everything that was written before is durable. It is
    /// disconnected if that will never be.
    pub(crate) fn barrier(&mut self) -> Result<Receiver<()>, DiskError> {
        let (done, wait) = sync_channel(1);
        self.tell(Command::Barrier(done))?;
        Ok(wait)
    }

    /// Whether the Enter that was written last is durable. The event is signalled when it is.
    pub(crate) fn entered(&mut self) -> Result<bool, DiskError> {
        let _ = counted(|| rustix::io::read(&self.shared.event, &mut [0; 8]));
        match self.entering.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return Ok(false),
            Some(Err(TryRecvError::Disconnected)) => return Err(self.error()),
            Some(Ok(())) | None => {}
        }
        self.entering = None;
        Ok(true)
    }

    /// Whether the disk hasn't answered for [`DISK_HANGS`], or the log is being rewritten. To be called often,
    /// since answers are noticed only here.
    pub(crate) fn hangs(&mut self, now: Time) -> bool {
        let answered = self.shared.answered.load(Ordering::Relaxed);
        self.waits.hangs(answered, now) || self.has_vanished() && !self.wants_rewrite()
    }

    /// Takes the bounds that follow from the group's settings.
    pub(crate) fn set_bounds(&mut self, bounds: LogBounds) {
        // If the thread has ended, the next write reports why.
        let _ = counted(|| self.commands.send(Command::Bounds(bounds)));
    }

    /// Whether the disk is short of room, and should be offered a checkpoint now.
    pub(crate) fn wants_checkpoint(&mut self, now: Time) -> bool {
        // A snapshot that waited for a stalled writer would keep what is overwritten meanwhile.
        let is_wanted = now >= self.offer_at
            && self.room().is_some_and(Room::is_tight)
            && now < self.waits.since.plus(OFFERS);
        if is_wanted {
            self.offer_at = now.plus(OFFERS);
        }
        is_wanted
    }

    /// The free space of its disk.
    pub(crate) fn room(&self) -> Option<&Room> {
        self.room.as_deref()
    }

    fn tell(&mut self, command: Command) -> Result<(), DiskError> {
        self.waits.given += 1;
        counted(|| self.commands.send(command)).map_err(|_| self.error())
    }

    /// After the event was signalled: the last append that is durable, if there is a new one.
    pub(crate) fn persisted(&mut self) -> Result<Option<(View, OpNumber)>, DiskError> {
        // The level-triggered event is read before the news, so that later news signal it again.
        let _ = counted(|| rustix::io::read(&self.shared.event, &mut [0; 8]));
        let mut news = lock(&self.shared.news);
        match news.failed.take() {
            Some(error) => Err(error),
            None => Ok(news.persisted.take()),
        }
    }

    /// Writes and syncs so far.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        (read(&self.shared.writes), read(&self.shared.syncs))
    }

    /// The error after which nothing becomes durable any more.
    pub(crate) fn error(&self) -> DiskError {
        lock(&self.shared.news)
            .failed
            .take()
            .unwrap_or(DiskError::Gone)
    }
}

impl AsFd for Journal {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.shared.event.as_fd()
    }
}

impl Drop for Journal {
    /// Waits until all writes are durable, so that a replica that is told to stop loses nothing. A
    /// disk that hangs isn't waited for: it then has what a crash would have left.
    fn drop(&mut self) {
        self.waits.given += 1;
        let _ = self.commands.send(Command::Stop);
        self.room.as_ref().inspect(|room| room.close());
        if let Err(RecvTimeoutError::Timeout) = self.ended.recv_timeout(self.leaving) {
            tracing::error!(
                "the log's disk hasn't responded for {} ms: this replica exits with {} writes and fsyncs pending",
                LEAVING.as_millis(),
                (self.waits.given - 1).saturating_sub(self.shared.answered.load(Ordering::Relaxed))
            );
        }
        self.release_tail();
    }
}

impl Shared {
    /// Reports an error, unless an earlier one is waiting.
    fn fail(&self, error: DiskError) {
        lock(&self.news).failed.get_or_insert(error);
        self.ring();
    }

    fn ring(&self) {
        // If the counter is full, the event is signalled already.
        let _ = rustix::io::write(&self.event, &1_u64.to_ne_bytes());
    }
}
