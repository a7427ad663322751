//! The schedule of the threads that run the shipped [`LogWriter`] and its checkpoints: when they
//! run, and how many writes share a sync. Each step is recorded for the checkers.

use std::collections::VecDeque;

use electrode_driver::DISK_HANGS;
use electrode_journal::forgetful::Forgetful;
use electrode_journal::{
    Check, CheckpointWriter, Checkpointer, CopyId, CopyName, DiskError, DiskLog, Files as _,
    LogWriter, TEMPORARY, TailCopy, Written,
};
use electrode_vr::{
    LogBounds, LogEnd, MarkerWrite, OpNumber, StoredCheckpoint, TailWrite, View, Write,
};

use super::room::Room;
use crate::disk::{Book, Disk, Volume};
use crate::plan::US;
use crate::random::Random;

/// Per mille of the thread's moments at which the marker's thread runs, whether or not the log is busy.
const MARKS: u64 = 30;

/// Bytes of a checkpoint that are written at a time: so few that the small states here have several
/// pieces.
const PIECE: u32 = 300;

/// After so many writes the log asks for a checkpoint, as on a disk that is short of room.
const WANTS_CHECKPOINT: u32 = 23;

/// The most bytes of a record's or an entry's header.
const HEADER: u64 = 64;

/// The bytes of a checkpoint without keys, which has the sessions and the settings. A small disk's reserve is less.
const EMPTY_STATE: u64 = 8000;

/// On a disk of limited size: the nanoseconds between two offers of a checkpoint, and between two looks for room.
const OFFERS: u64 = 10_000 * US;

/// The thread's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It writes what has queued up.
    Write,
    /// It syncs what it wrote.
    Sync,
}

/// The thread that writes a checkpoint.
struct Pieces {
    room: Room,
    room_for_log: u64,
    /// Why the checkpoint has failed, until the log writer has seen it.
    failed: Option<DiskError>,
    writer: Option<CheckpointWriter<Forgetful>>,
    /// The checkpoint that is durable, until the log writer has seen it.
    finished: Option<OpNumber>,
    /// The latest checkpoint that this thread has made durable.
    durable: OpNumber,
}

impl Pieces {
    /// Writes one piece more.
    fn go_on(&mut self) -> Result<(), DiskError> {
        let writer = self.writer.as_mut().expect("a checkpoint was started");
        if self.room.volume.available(&self.room.files) < u64::from(PIECE) + HEADER {
            self.failed = Some(DiskError::Io {
                what: "writing",
                path: self.room.files.path(TEMPORARY),
                source: std::io::ErrorKind::StorageFull.into(),
            });
            self.writer = None;
            return Ok(());
        }
        let goes_on = writer.go_on();
        if goes_on
            .as_ref()
            .is_err_and(|error| error.vanished().is_some())
        {
            (self.failed, self.writer) = (goes_on.err(), None);
        } else if !goes_on? {
            (self.finished, self.durable) = (Some(writer.op()), writer.op());
            self.writer = None;
        }
        Ok(())
    }
}

impl Checkpointer<Forgetful> for Pieces {
    fn start(
        &mut self,
        files: Forgetful,
        checkpoint: StoredCheckpoint,
        version: u16,
    ) -> Result<(), DiskError> {
        assert!(self.writer.is_none(), "one checkpoint at a time");
        self.room_for_log = self.room.begin_checkpoint(checkpoint.content.length());
        self.writer = Some(CheckpointWriter::begin(files, checkpoint, PIECE, version)?);
        Ok(())
    }

    fn poll(&mut self) -> Result<Option<OpNumber>, DiskError> {
        self.failed.take().map_or(Ok(self.finished.take()), Err)
    }

    fn wait(&mut self) -> Result<OpNumber, DiskError> {
        loop {
            match self.poll()? {
                Some(op) => return Ok(op),
                None => self.go_on()?,
            }
        }
    }

    fn written(&self) -> u64 {
        self.writer.as_ref().map_or(u64::MAX, |it| it.written())
    }

    fn advance(&mut self) -> Result<(), DiskError> {
        match self.writer {
            Some(_) => self.go_on(),
            None => Ok(()),
        }
    }

    fn by_room(&self, length: u64) -> Option<bool> {
        self.room.verdict(length)
    }

    fn room_for_log(&self) -> u64 {
        self.room_for_log
    }

    fn await_room(&mut self, length: u64) -> bool {
        let Room { volume, files, .. } = &self.room;
        if volume.is_limited() {
            volume.set_reserve(0);
            volume.provide(files, length + length / 4 + 8 * HEADER);
        }
        volume.is_limited()
    }
}

/// The most bytes that a write adds to the log.
fn record_bytes(write: &Write) -> u64 {
    match write {
        Write::Append { entries, .. } | Write::Enter { entries, .. } => {
            HEADER
                + entries
                    .iter()
                    .map(|it| HEADER + it.op.len() as u64)
                    .sum::<u64>()
        }
        Write::Checkpoint(_) | Write::Installed(_) | Write::Required(_) => 2 * HEADER,
        Write::Marker(_) => 0,
        Write::Dirty(_) => HEADER,
    }
}

/// The log of a process, and its queue; both go with it.
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Journal {
    writer: LogWriter<Forgetful, Pieces>,
    queue: VecDeque<(Write, Option<LogEnd>)>,
    stage: Stage,
    /// The fetched checkpoint that the next Enter relies on.
    fetched: Option<OpNumber>,
    /// Nanoseconds that one of the thread's moments takes at most.
    delay: u64,
    /// And at least.
    slowness: u64,
    /// Nanoseconds that a sync takes on top of that.
    pub(crate) sync_ns: u64,
    /// The syncs that the writes of the present moment need.
    syncs: u64,
    /// When the thread goes on, in simulated nanoseconds; None: it has nothing to do.
    due: Option<u64>,
    persisted: Option<(View, OpNumber)>,
    failed: Option<DiskError>,
    /// An Enter was written, and the driver hasn't seen yet that it is durable.
    awaited: bool,
    /// Since when the disk hasn't answered, if a write waits.
    unanswered: Option<u64>,
    /// The writes since it last asked for a checkpoint.
    writes: u32,
    offer_at: u64,
    /// As the last measurement had it.
    is_low: bool,
    fits_no_checkpoint: bool,
    waits_for_room: bool,
    /// Whether files were ever removed under this process, and whether the idle thread has to check them.
    is_tampered: bool,
    is_check_due: bool,
    /// The log that replaces them, and the number of queued writes that it includes.
    rewrite: Option<((Option<StoredCheckpoint>, Write), usize)>,
    copy: Option<TailCopy<Forgetful>>,
    /// This process's part of each copy's ID: the time of its first copy.
    process: Option<u64>,
    /// The ID of a new copy, until its flag is queued.
    new_copy: Option<CopyId>,
    /// The copy of each flag in the queue.
    named: VecDeque<Option<CopyId>>,
}

impl Journal {
    pub(crate) fn new(
        log: DiskLog<Forgetful>,
        volume: Volume,
        delay: u64,
        slowness: u64,
    ) -> Journal {
        let pieces = Pieces {
            room: Room::new(volume, log.files().clone()),
            room_for_log: u64::MAX,
            failed: None,
            writer: None,
            finished: None,
            durable: OpNumber(0),
        };
        Journal {
            writer: LogWriter::new(log, pieces),
            queue: VecDeque::new(),
            stage: Stage::Write,
            fetched: None,
            delay,
            slowness,
            sync_ns: 0,
            syncs: 0,
            due: None,
            persisted: None,
            failed: None,
            awaited: false,
            unanswered: None,
            writes: 0,
            offer_at: 0,
            is_low: false,
            fits_no_checkpoint: false,
            waits_for_room: false,
            is_tampered: false,
            is_check_due: false,
            rewrite: None,
            copy: None,
            process: None,
            new_copy: None,
            named: VecDeque::new(),
        }
    }

    /// Changes the copy in the machine's shared memory. Returns whether that has worked.
    pub(super) fn copy_tail(
        &mut self,
        write: TailWrite,
        disk: &mut Disk,
        at: u64,
        is_full: bool,
    ) -> bool {
        match write {
            TailWrite::Begin(_, view, after) => {
                disk.earlier_tail = disk.tail.copy();
                let process = *self.process.get_or_insert(at);
                let id = CopyId { process, after };
                self.copy = TailCopy::begin(disk.tail.clone(), view, id).ok();
                self.new_copy = Some(id);
            }
            TailWrite::Append(append, durable) => {
                let fails =
                    |copy: &mut TailCopy<_>| is_full || copy.append(&append, durable).is_err();
                if let Some(copy) = self.copy.take_if(fails) {
                    copy.close();
                }
            }
        }
        self.copy.is_some()
    }

    pub(super) fn set_bounds(&mut self, bounds: LogBounds) {
        self.writer.set_bounds(bounds);
    }

    pub(crate) fn is_low(&self) -> bool {
        self.is_low
    }

    /// Whether only more space helps: the log waits, or not even the checkpoint of an empty store fits.
    pub(crate) fn is_full(&self) -> bool {
        self.waits_for_room || self.fits_no_checkpoint
    }

    pub(crate) fn waits_for_room(&self) -> bool {
        self.waits_for_room
    }

    pub(super) fn wants_checkpoint(&mut self, at: u64) -> bool {
        let room = &mut self.writer.checkpointer().room;
        if room.volume.is_limited() {
            room.follow();
            self.is_low = room.is_low;
            self.fits_no_checkpoint = room.refuses(EMPTY_STATE);
            let is_prompt = self.unanswered.is_none_or(|since| at < since + OFFERS);
            let wants = room.is_tight && at >= self.offer_at && is_prompt && self.failed.is_none();
            self.offer_at = if wants { at + OFFERS } else { self.offer_at };
            return wants;
        }
        let wants = self.writes >= WANTS_CHECKPOINT && self.failed.is_none() && self.sync_ns == 0;
        self.writes %= WANTS_CHECKPOINT;
        wants
    }

    /// Files have vanished. An idle thread checks them at this time.
    pub(crate) fn check_at(&mut self, at: u64) {
        (self.is_tampered, self.is_check_due) = (true, true);
        self.due.get_or_insert(at);
    }

    pub(super) fn wants_rewrite(&self) -> bool {
        self.writer.vanished().is_some() && self.rewrite.is_none()
    }

    pub(super) fn rewrite(&mut self, log: (Option<StoredCheckpoint>, Write), at: u64) {
        self.rewrite = Some((log, self.queue.len()));
        self.due.get_or_insert(at + self.slowness + self.delay);
    }

    /// When the thread goes on.
    pub(crate) fn due(&self) -> Option<u64> {
        self.due
    }

    /// Whether the thread has rung, and the driver hasn't looked yet.
    pub(crate) fn rings(&self) -> bool {
        self.persisted.is_some() || self.failed.is_some() || (self.awaited && self.quiet())
    }

    /// Takes a write.
    pub(super) fn write(
        &mut self,
        (write, committed): (Write, Option<LogEnd>),
        at: u64,
        random: &mut Random,
    ) -> Result<(), DiskError> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        self.awaited = matches!(write, Write::Enter { .. });
        if let Write::Dirty(Some(_)) = write {
            self.named.push_back(self.new_copy.take());
        }
        self.queue.push_back((write, committed));
        self.writes += 1;
        self.unanswered.get_or_insert(at);
        if self.due.is_none() {
            self.due = Some(at + self.moment(random));
        }
        Ok(())
    }

    /// Whether everything that was written is durable.
    pub(crate) fn quiet(&self) -> bool {
        self.queue.is_empty() && self.stage == Stage::Write && self.rewrite.is_none()
    }

    /// The same, asked by a driver that waits for it.
    pub(super) fn settled(&mut self) -> Result<bool, DiskError> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        let quiet = self.quiet();
        self.awaited &= !quiet;
        Ok(quiet)
    }

    /// Whether the disk hasn't answered for so long that it hangs.
    pub(super) fn hangs(&self, at: u64) -> bool {
        self.unanswered
            .is_some_and(|since| at >= since + DISK_HANGS)
            || self.rewrite.is_some()
    }

    /// The thread goes on no earlier than then.
    pub(crate) fn put_off(&mut self, until: u64) {
        self.due = Some(until);
    }

    /// The disk answers again: the thread goes on at once, and isn't slow any more.
    pub(crate) fn hurry(&mut self, now: u64) {
        self.due = self.due.map(|due| due.min(now));
        self.slowness = 0;
    }

    /// Each of the thread's moments takes at least so long from now on.
    pub(crate) fn slow_down(&mut self, slowness: u64) {
        self.slowness = slowness;
    }

    /// After the thread rang: the last append that is durable, if there is a new one.
    pub(super) fn persisted(&mut self) -> Result<Option<(View, OpNumber)>, DiskError> {
        match self.failed.take() {
            Some(error) => Err(error),
            None => Ok(self.persisted.take()),
        }
    }

    /// The thread goes on.
    pub(crate) fn go_on(&mut self, book: &mut Book, now: u64, random: &mut Random) {
        self.due = None;
        if let Err(error) = self.step(book, random) {
            // Nobody knows what is on disk now, so nothing more is reported as durable.
            self.failed = Some(error);
            self.persisted = None;
            return;
        }
        if self.waits_for_room {
            self.due = Some(now + OFFERS);
            return;
        }
        let waits = !self.queue.is_empty() || self.stage == Stage::Sync;
        self.unanswered = waits.then_some(now);
        let unfinished = self.writer.is_checkpointing() || !self.writer.log().marked();
        if !self.queue.is_empty() || self.stage == Stage::Sync || unfinished {
            let syncing = std::mem::take(&mut self.syncs) * self.sync_ns;
            self.due = Some(now + self.moment(random) + syncing);
        }
    }

    fn step(&mut self, book: &mut Book, random: &mut Random) -> Result<(), DiskError> {
        if let Some(((checkpoint, log), included)) = self.rewrite.take() {
            for (write, _) in self.queue.drain(..included).collect::<Vec<_>>() {
                self.take(&write, book)?;
            }
            self.writer.rewrite(checkpoint.as_ref(), &log)?;
            book.wrote(&log);
            return self.sync(book);
        }
        if std::mem::take(&mut self.is_check_due) && self.quiet() {
            return self.sync(book);
        }
        // The thread that writes the checkpoint gets on by some pieces.
        while self.writer.is_checkpointing() && random.chance(600) {
            self.writer.checkpointer().go_on()?;
            self.writer.poll_checkpoint()?;
        }
        if random.chance(MARKS) {
            self.mark(book)?;
        }
        match self.stage {
            Stage::Write if self.queue.is_empty() => Ok(()),
            // The thread gets no processor for a while, and more writes queue up.
            Stage::Write if random.chance(400) => Ok(()),
            Stage::Write => {
                let group = match random.below(2) {
                    0 => self.queue.len(),
                    _ if self.sync_ns > 0 => self.queue.len(),
                    _ => 1 + random.index(self.queue.len()),
                };
                self.syncs = 1;
                for taken in 0..group {
                    let room = &mut self.writer.checkpointer().room;
                    let Some((write, committed)) = self
                        .queue
                        .pop_front_if(|it| room.takes(record_bytes(&it.0)))
                    else {
                        self.waits_for_room = taken == 0;
                        self.stage = if taken == 0 {
                            Stage::Write
                        } else {
                            Stage::Sync
                        };
                        return Ok(());
                    };
                    self.waits_for_room = false;
                    self.take(&write, book)?;
                    if let Some(end) = committed {
                        self.writer.set_committed(end);
                    }
                }
                self.stage = Stage::Sync;
                Ok(())
            }
            Stage::Sync => self.sync(book),
        }
    }

    fn take(&mut self, write: &Write, book: &mut Book) -> Result<(), DiskError> {
        if *write == Write::Marker(MarkerWrite::Erase) {
            book.unmarked();
        }
        if let Write::Dirty(Some(_)) = write {
            let id = self.named.pop_front().expect("the flag was queued");
            self.writer.name_copy(id.map(|id| CopyName {
                id,
                path: Vec::new(),
                owner: Vec::new(),
                boot: String::new(),
            }));
        }
        match self.writer.write(write)? {
            Written::Record => book.wrote(write),
            Written::Checkpoint => {
                // The old file, the new one, their directory and the marker.
                self.syncs = 5;
                book.synced();
                if self.writer.log().is_verified() {
                    book.marked(self.writer.log().files());
                }
            }
            Written::Skipped | Written::Marker => {}
            Written::Deferred => {
                book.wrote(write);
                self.fetched = None;
                return Ok(());
            }
        }
        match write {
            Write::Installed(checkpoint) => self.fetched = Some(checkpoint.op),
            Write::Enter { .. } => assert!(
                self.fetched.take() <= Some(self.writer.checkpointer().durable),
                "a log is entered before the checkpoint that it follows is durable"
            ),
            Write::Append { .. }
            | Write::Checkpoint(_)
            | Write::Required(_)
            | Write::Marker(_)
            | Write::Dirty(_) => {}
        }
        Ok(())
    }

    fn sync(&mut self, book: &mut Book) -> Result<(), DiskError> {
        self.persisted = self.writer.sync(Some(Check::AllFiles))?.or(self.persisted);
        let vanished = self.writer.vanished();
        assert!(
            self.is_tampered || vanished.is_none(),
            "{vanished:?} is taken for vanished"
        );
        book.synced();
        book.is_unverified = !self.writer.log().is_verified();
        self.stage = Stage::Write;
        Ok(())
    }

    /// Writes one slot of the marker.
    pub(crate) fn mark(&mut self, book: &mut Book) -> Result<(), DiskError> {
        let log = self.writer.log();
        if let Some(mark) = log.durable().filter(|_| !log.marked()) {
            log.marker().write(mark)?;
            book.marked(self.writer.log().files());
        }
        Ok(())
    }

    fn moment(&self, random: &mut Random) -> u64 {
        10 * US + self.slowness + random.below(self.delay)
    }
}
