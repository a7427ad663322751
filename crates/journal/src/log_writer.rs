//! The log writer: the order in which a replica's writes, syncs and checkpoints reach the disk, and
//! when an append counts as durable. Its caller decides when it runs: a thread in a replica, the
//! schedule in the simulator.

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{OpNumber, StoredCheckpoint, View, Write};

use crate::disk_log::DiskLog;
use crate::error::DiskError;
use crate::files::Files;

/// Runs one [`CheckpointWriter`](crate::CheckpointWriter) at a time beside the log, since a
/// checkpoint may be large.
pub trait Checkpointer<F> {
    /// Starts to write a checkpoint.
    ///
    /// # Errors
    /// It can't be started.
    fn start(&mut self, files: F, checkpoint: StoredCheckpoint) -> Result<(), DiskError>;
    /// The op of the started checkpoint, if that is durable by now.
    ///
    /// # Errors
    /// It can't be written.
    fn poll(&mut self) -> Result<Option<OpNumber>, DiskError>;
    /// Waits until the started checkpoint is durable, and returns its op.
    ///
    /// # Errors
    /// It can't be written.
    fn wait(&mut self) -> Result<OpNumber, DiskError>;
}

/// What became of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// It is a record of the log, and durable after the next [`LogWriter::sync`].
    Record,
    /// It is a checkpoint, and started or queued. The log so far is durable and marked, and
    /// continues in a new file.
    Checkpoint,
    /// It is a checkpoint that isn't worth its bytes yet.
    Skipped,
}

/// Writes a log and its checkpoints. After any error the content of the disk is unknown: the writer
/// must not be used again, and nothing more may be reported as durable.
#[derive(Debug)]
pub struct LogWriter<F, C> {
    log: DiskLog<F>,
    checkpointer: C,
    /// Whether a checkpoint is being written.
    checkpointing: bool,
    /// The next checkpoint. A newer one replaces it.
    queued: Option<StoredCheckpoint>,
    /// Whether the log that is entered next begins where a checkpoint ends.
    installed: bool,
    /// The last append since the last sync.
    appended: Option<(View, OpNumber)>,
}

impl<F: Files, C: Checkpointer<F>> LogWriter<F, C> {
    /// A writer that continues this log.
    pub fn new(log: DiskLog<F>, checkpointer: C) -> LogWriter<F, C> {
        LogWriter {
            log,
            checkpointer,
            checkpointing: false,
            queued: None,
            installed: false,
            appended: None,
        }
    }

    /// The log.
    pub fn log(&self) -> &DiskLog<F> {
        &self.log
    }

    /// The checkpointer.
    pub fn checkpointer(&mut self) -> &mut C {
        &mut self.checkpointer
    }

    /// Whether a checkpoint is being written.
    pub fn is_checkpointing(&self) -> bool {
        self.checkpointing
    }

    /// Takes the next write.
    ///
    /// # Errors
    /// As the file system says.
    pub fn write(&mut self, write: &Write) -> Result<Written, DiskError> {
        match write {
            Write::Checkpoint(checkpoint)
                if !self.log.checkpoint_is_due(checkpoint.content.length()) =>
            {
                return Ok(Written::Skipped);
            }
            Write::Checkpoint(checkpoint)
            | Write::Installed(checkpoint)
            | Write::Required(checkpoint) => {
                self.log.rotate()?;
                self.queued = Some(checkpoint.clone());
                self.installed |= matches!(write, Write::Installed(_));
                self.poll_checkpoint()?;
                return Ok(Written::Checkpoint);
            }
            Write::Enter { .. } => {
                // Without the checkpoint that it follows, a start couldn't use this log.
                if std::mem::take(&mut self.installed) && kept(Rule::CheckpointBeforeEnter) {
                    self.finish_checkpoints()?;
                }
            }
            Write::Append {
                view,
                after,
                entries,
                ..
            } => {
                if self.log.is_full() {
                    self.finish_checkpoints()?;
                }
                self.appended = Some((*view, OpNumber(after.0 + entries.len() as u64)));
            }
        }
        self.log.write(write)?;
        Ok(Written::Record)
    }

    /// Makes all records durable with one sync. Returns the last append since the previous call.
    ///
    /// # Errors
    /// As the file system says.
    pub fn sync(&mut self) -> Result<Option<(View, OpNumber)>, DiskError> {
        if self.log.dirty() && kept(Rule::SyncedBeforeReported) {
            self.log.sync()?;
        }
        Ok(self.appended.take())
    }

    /// As [`DiskLog::mark`].
    ///
    /// # Errors
    /// As the file system says.
    pub fn mark(&mut self) -> Result<(), DiskError> {
        self.log.mark()
    }

    /// If a checkpoint has become durable, removes the log that it covers. Starts the next one.
    ///
    /// # Errors
    /// As the file system says.
    pub fn poll_checkpoint(&mut self) -> Result<(), DiskError> {
        if !self.checkpointing {
            return self.start_checkpoint();
        }
        match self.checkpointer.poll()? {
            Some(op) => self.checkpointed(op),
            None => Ok(()),
        }
    }

    fn finish_checkpoints(&mut self) -> Result<(), DiskError> {
        while self.checkpointing {
            let op = self.checkpointer.wait()?;
            self.checkpointed(op)?;
        }
        Ok(())
    }

    fn checkpointed(&mut self, op: OpNumber) -> Result<(), DiskError> {
        self.checkpointing = false;
        self.log.trim(op)?;
        self.start_checkpoint()
    }

    fn start_checkpoint(&mut self) -> Result<(), DiskError> {
        if let Some(checkpoint) = self.queued.take() {
            let files = self.log.files().another();
            self.checkpointer.start(files, checkpoint)?;
            self.checkpointing = true;
        }
        Ok(())
    }
}
