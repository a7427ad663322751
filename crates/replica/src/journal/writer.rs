//! The writer thread: it takes all writes that have queued up, syncs them once, and reports them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use electrode_journal::{CheckpointWriter, Checkpointer, Files, LogWriter, TEMPORARY};
use electrode_vr::{OpNumber, StoredCheckpoint};

use super::vanished::Checks;
use super::{Command, DiskError, Marking, Room, Shared, failed};
use crate::lock;

/// How many writes are synced together at most, since their acknowledgements wait for the last of
/// them.
pub(super) const GROUP: usize = 1024;

/// Bytes of a checkpoint that are written at a time.
const PIECE: u32 = 1 << 20;

/// How long the log waits at a time for a checkpoint that it has outrun.
const PAUSE: Duration = Duration::from_millis(1);

/// After a checkpoint the disk rests for so many times as long as that took. Otherwise long values would cause one
/// checkpoint after the other, and those would take half of the disk's bandwidth.
const REST: u32 = 4;

/// The longest rest. A start replays the ops that have come during it, which takes at most as long.
const LONGEST_REST: Duration = Duration::from_secs(5);

pub(super) struct Writer<F> {
    pub(super) log: LogWriter<F, CheckpointThread>,
    pub(super) shared: Arc<Shared>,
    pub(super) marking: Marking,
    /// Answers the barrier of the present group. It is kept until an error is reported, so that the
    /// replica's thread finds the error when it notices the disconnection.
    pub(super) barrier: Option<SyncSender<()>>,
    pub(super) checks: Checks,
}

impl<F: Files> Writer<F> {
    /// Runs until it is told to stop, or until an error. After an error the content of the disk
    /// isn't known, so nothing more is reported as durable.
    pub(super) fn run(mut self, commands: &Receiver<Command>) {
        if let Err(error) = self.serve(commands) {
            self.shared.fail(error);
        }
        self.marking.stop();
    }

    fn serve(&mut self, commands: &Receiver<Command>) -> Result<(), DiskError> {
        // Everything that this start has read is durable. The process before may have had no time
        // to make the mark.
        self.log.mark()?;
        loop {
            // The checkpointer has a sender, so the only error is the timeout.
            let idle = self
                .checks
                .all_files
                .saturating_duration_since(Instant::now());
            let first = commands.recv_timeout(idle).unwrap_or(Command::Wake);
            if !self.turn(first, commands)? {
                Checkpointer::<F>::cancel(self.log.checkpointer());
                break;
            }
        }
        self.log.mark()
    }

    /// Writes and syncs one group. Returns false when it was the last.
    fn turn(&mut self, first: Command, commands: &Receiver<Command>) -> Result<bool, DiskError> {
        let (mut goes_on, mut checked) = (true, None);
        let mut next = Some(first);
        let (mut taken, mut answered) = (0, 0);
        while let Some(command) = next {
            answered += u64::from(!matches!(
                command,
                Command::Wake | Command::Bounds(_) | Command::NameCopy(_) | Command::Check(_)
            ));
            match command {
                Command::Write(write, committed) => {
                    self.shared.writes.fetch_add(1, Ordering::Relaxed);
                    self.log.write(&write)?;
                    if let Some(end) = committed {
                        self.log.set_committed(end);
                    }
                }
                Command::Bounds(bounds) => self.log.set_bounds(bounds),
                Command::NameCopy(name) => self.log.name_copy(name),
                Command::Wake => {}
                Command::Check(done) => (self.checks, checked) = (Checks::new(), Some(done)),
                Command::Rewrite(rewrite) => self.rewrite(&rewrite)?,
                Command::Barrier(done) => {
                    self.barrier = Some(done);
                    break;
                }
                Command::Stop => {
                    goes_on = false;
                    break;
                }
            }
            taken += 1;
            next = if taken < GROUP {
                commands.try_recv().ok()
            } else {
                None
            };
        }
        let syncs = u64::from(self.log.log().dirty());
        let persisted = self.log.sync(self.checks.take_due())?;
        self.shared.syncs.fetch_add(syncs, Ordering::Relaxed);
        self.shared.answered.fetch_add(answered, Ordering::Relaxed);
        if persisted.is_some() {
            lock(&self.shared.news).persisted = persisted;
            self.shared.ring();
        }
        if let Some(mark) = self.log.log().durable().filter(|_| answered > 0) {
            self.marking.follow(mark);
        }
        if let Some(done) = &self.barrier {
            self.log.pass_barrier()?;
            // The receiver may be gone, since the replica may be stopping.
            let _ = done.send(());
            self.barrier = None;
            self.shared.ring();
        }
        self.log.poll_checkpoint()?;
        self.report_vanished();
        let _ = checked.map(|done| done.send(()));
        Ok(goes_on)
    }
}

/// Writes each checkpoint in a thread of its own.
pub(super) struct CheckpointThread {
    /// Wakes the writer when a checkpoint is done.
    commands: Sender<Command>,
    /// Stops the thread after its present piece.
    cancelled: Arc<AtomicBool>,
    running: Option<(JoinHandle<()>, Outcome)>,
    /// How many bytes that thread has written.
    written: Arc<AtomicU64>,
    room: Option<Arc<Room>>,
    /// As [`Checkpointer::room_for_log`].
    room_for_log: u64,
    /// When the last checkpoint was started, and when the rest after it ends.
    started: Instant,
    rests_until: Instant,
}

type Outcome = Receiver<Result<OpNumber, DiskError>>;

impl CheckpointThread {
    pub(super) fn new(commands: Sender<Command>, room: Option<Arc<Room>>) -> CheckpointThread {
        CheckpointThread {
            commands,
            cancelled: Arc::default(),
            running: None,
            written: Arc::default(),
            room,
            room_for_log: u64::MAX,
            started: Instant::now(),
            rests_until: Instant::now(),
        }
    }

    fn outcome(&self) -> Result<&Outcome, DiskError> {
        let (_, outcome) = self.running.as_ref().ok_or(DiskError::Gone)?;
        Ok(outcome)
    }

    fn join(&mut self) {
        if let Some((thread, _)) = self.running.take() {
            let _ = thread.join();
            self.rests_until = Instant::now() + LONGEST_REST.min(REST * self.started.elapsed());
        }
    }
}

impl<F: Files> Checkpointer<F> for CheckpointThread {
    fn start(
        &mut self,
        files: F,
        checkpoint: StoredCheckpoint,
        version: u16,
    ) -> Result<(), DiskError> {
        let failed = failed("starting a thread for", &files.path(""));
        let (commands, cancelled) = (self.commands.clone(), self.cancelled.clone());
        if let Some(room) = &self.room {
            self.room_for_log = room.begin_checkpoint(checkpoint.content.estimated_length());
        }
        self.written = Arc::default();
        self.started = Instant::now();
        let progress = self.written.clone();
        let (done, outcome) = sync_channel(1);
        let thread = thread::Builder::new().name("checkpoint".into());
        let started = thread.spawn(move || {
            if let Some(written) =
                write_checkpoint(files, checkpoint, version, &cancelled, &progress).transpose()
            {
                let _ = done.send(written);
                let _ = commands.send(Command::Wake);
            }
        });
        self.running = Some((started.map_err(failed)?, outcome));
        Ok(())
    }

    fn poll(&mut self) -> Result<Option<OpNumber>, DiskError> {
        let written = match self.outcome()?.try_recv() {
            Ok(written) => written,
            Err(TryRecvError::Empty) => return Ok(None),
            Err(TryRecvError::Disconnected) => Err(DiskError::Gone),
        };
        self.join();
        written.map(Some)
    }

    fn wait(&mut self) -> Result<OpNumber, DiskError> {
        let written = self.outcome()?.recv().unwrap_or(Err(DiskError::Gone));
        self.join();
        written
    }

    /// It doesn't wait for a large checkpoint.
    fn cancel(&mut self) {
        std::mem::take(&mut self.cancelled).store(true, Ordering::Relaxed);
        self.join();
    }

    fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    fn advance(&mut self) -> Result<(), DiskError> {
        thread::sleep(PAUSE);
        Ok(())
    }

    fn is_resting(&self) -> bool {
        Instant::now() < self.rests_until && self.room.as_deref().is_none_or(Room::is_mostly_free)
    }

    fn by_room(&self, length: u64) -> Option<bool> {
        self.room.as_ref()?.verdict(length)
    }

    fn room_for_log(&self) -> u64 {
        self.room_for_log
    }

    fn await_room(&mut self, length: u64) -> bool {
        let Some(room) = &self.room else {
            return false;
        };
        // It waits at least once, since a quota may refuse what the file system has room for.
        while room.make_or_wait() {
            if room.has(length) {
                room.go_on();
                return true;
            }
        }
        false
    }
}

/// Writes a checkpoint, piece by piece; `None`: it was given up.
fn write_checkpoint<F: Files>(
    mut files: F,
    checkpoint: StoredCheckpoint,
    version: u16,
    given_up: &AtomicBool,
    written: &AtomicU64,
) -> Result<Option<OpNumber>, DiskError> {
    let mut writer = CheckpointWriter::begin(files.another(), checkpoint, PIECE, version)?;
    while writer.go_on()? {
        written.store(writer.written(), Ordering::Relaxed);
        if given_up.load(Ordering::Relaxed) {
            // Otherwise the next start removes it.
            let _ = files.remove(TEMPORARY);
            return Ok(None);
        }
    }
    Ok(Some(writer.op()))
}
