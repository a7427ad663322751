//! Files of the log that vanish (docs/internals/storage.md, "Files that vanish"): when the writer checks them, and
//! how it gets the log from the replica's thread.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use electrode_journal::{Check, Files};
use electrode_vr::{StoredCheckpoint, Write};

use super::{Command, DiskError, Journal, Room, Writer, create};
use crate::lock;
use crate::state::{CHECK_PERIOD, Restorer, unrestored};

/// The shortest time between two checks of the last file. One takes some microseconds.
const CHECK_PAUSE: Duration = Duration::from_millis(1);

/// A rewrite counts as failed after so many attempts. The first ones may meet the job that removes the files.
const ATTEMPTS: u64 = 4;

/// When the next checks are due.
pub(super) struct Checks {
    last_file: Instant,
    pub(super) all_files: Instant,
}

impl Checks {
    pub(super) fn new() -> Checks {
        let now = Instant::now();
        Checks {
            last_file: now,
            all_files: now,
        }
    }

    pub(super) fn take_due(&mut self) -> Option<Check> {
        let now = Instant::now();
        if now >= self.all_files {
            self.all_files = now + CHECK_PERIOD;
            Some(Check::AllFiles)
        } else if now >= self.last_file {
            self.last_file = now + CHECK_PAUSE;
            Some(Check::LastFile)
        } else {
            None
        }
    }
}

/// All that the writer needs to replace the log.
pub(super) struct Rewrite {
    checkpoint: Option<StoredCheckpoint>,
    log: Write,
    state: Restorer,
}

/// What the two threads know of such files.
#[derive(Debug, Default)]
pub(super) struct Vanished {
    /// Set until the log is rewritten, like `reason`.
    is_lost: AtomicBool,
    reason: Mutex<Option<String>>,
    /// Set until the replica's thread has supplied the log.
    wants_log: AtomicBool,
    /// Whether the attempts to write it have failed.
    has_failed: AtomicBool,
}

impl Vanished {
    fn report(&self, reason: Option<String>) {
        self.is_lost.store(reason.is_some(), SeqCst);
        *lock(&self.reason) = reason;
    }
}

impl Journal {
    pub(crate) fn has_vanished(&self) -> bool {
        self.shared.vanished.is_lost.load(SeqCst)
    }

    pub(crate) fn vanished_reason(&self) -> Option<String> {
        self.shared.vanished.reason.lock().ok()?.clone()
    }

    /// As [`electrode_driver::Storage::wants_rewrite`].
    pub(crate) fn wants_rewrite(&self) -> bool {
        self.shared.vanished.wants_log.load(SeqCst)
    }

    /// Whether the rewrite waits for an operator.
    pub(crate) fn cannot_rewrite(&self) -> bool {
        self.shared.vanished.has_failed.load(SeqCst) || self.room().is_some_and(Room::is_full)
    }

    /// As [`electrode_driver::Storage::rewrite`].
    pub(crate) fn rewrite(
        &mut self,
        checkpoint: Option<StoredCheckpoint>,
        log: Write,
        state: Restorer,
    ) {
        self.shared.vanished.wants_log.store(false, SeqCst);
        self.waits.given += 1;
        let rewrite = Box::new(Rewrite {
            checkpoint,
            log,
            state,
        });
        // A thread that has ended has reported why.
        let _ = self.commands.send(Command::Rewrite(rewrite));
    }

    /// Has all files checked before a stop. The wait counts towards that for a disk that hangs.
    pub(crate) fn check(&mut self) {
        let (done, checked) = sync_channel(1);
        let _ = self.commands.send(Command::Check(done));
        // A writer that is stuck for a known reason isn't waited for.
        while !self.leaving.is_zero()
            && !self.cannot_rewrite()
            && checked.recv_timeout(CHECK_PERIOD) == Err(RecvTimeoutError::Timeout)
            && !self.has_vanished()
        {
            self.leaving = self.leaving.saturating_sub(CHECK_PERIOD);
        }
    }
}

impl<F: Files> Writer<F> {
    /// Asks for the log if a file has just vanished.
    pub(super) fn report_vanished(&self) {
        let vanished = &self.shared.vanished;
        if let Some(path) = self
            .log
            .vanished()
            .filter(|_| !vanished.is_lost.load(SeqCst))
        {
            let reason = format!(
                "{} was removed or replaced: this replica acknowledges no writes until it has written its log again \
                 from memory. Keep clean-up jobs away from the state directory",
                path.display()
            );
            tracing::error!("{reason}");
            vanished.wants_log.store(true, SeqCst);
            vanished.report(Some(reason));
            self.shared.ring();
        }
    }

    /// Retries for as long as the replica runs: its memory may have the only copy.
    pub(super) fn rewrite(&mut self, rewrite: &Rewrite) -> Result<(), DiskError> {
        let (vanished, directory) = (&self.shared.vanished, self.log.log().files().path(""));
        let state_dir = directory.parent().ok_or(DiskError::Gone)?;
        for attempt in (1_u64..).take_while(|_| !rewrite.state.has_ended()) {
            let written = rewrite.state.restore().then(|| {
                create(state_dir)?;
                self.log.rewrite(rewrite.checkpoint.as_ref(), &rewrite.log)
            });
            match written {
                Some(Ok(())) => {
                    tracing::warn!("the log in {} is written again", directory.display());
                    vanished.has_failed.store(false, SeqCst);
                    vanished.report(None);
                    self.checks = Checks::new();
                    return Ok(());
                }
                Some(Err(error)) if attempt >= ATTEMPTS => {
                    let reason = unrestored(directory.display(), &error.cause());
                    vanished.report(Some(reason.clone()));
                    if !vanished.has_failed.swap(true, SeqCst) {
                        tracing::error!("{reason}");
                    }
                }
                _ => {}
            }
            thread::sleep(CHECK_PERIOD);
        }
        Err(DiskError::Gone)
    }
}
