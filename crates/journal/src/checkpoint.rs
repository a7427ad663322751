//! A checkpoint on disk.
//!
//! ```text
//! record 0        CheckpointHeader: its name, how long its content is, and each piece of it
//! records 1 ...   Piece: the content; all have the same length but for the last one
//! ```
//! It is written under a temporary name, and renamed when all of it is synced. So a crash leaves
//! the checkpoint before it in place, and the log after that one.

use electrode_vr::{Digest, OpNumber, StoredCheckpoint, migrated};
use serde::{Deserialize, Serialize};

use crate::disk_log::{checkpoint_name, parse_name};
use crate::error::DiskError;
use crate::files::{Files, NamedErrors};
use crate::format::same_version;
use crate::format_1;
use crate::pieces::{Content, PieceWriter};
use crate::record::{Kind, decode_at};

/// The name while it is being written.
pub const TEMPORARY: &str = "checkpoint.new";

/// The first record.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct CheckpointHeader {
    pub(crate) op: OpNumber,
    pub(crate) log_digest: Digest,
    pub(crate) digest: Digest,
    pub(crate) length: u64,
    /// Bytes of the content in each record but the last.
    pub(crate) piece: u32,
}

/// A checkpoint that is being written.
#[derive(Debug)]
pub struct CheckpointWriter<F> {
    writer: PieceWriter<F>,
    checkpoint: StoredCheckpoint,
    piece: u32,
    /// The next byte of the content.
    next: u64,
    /// The checkpoints that this one replaces. They leave the page cache as fast as this one enters it, so the kernel
    /// reuses their pages, and a start finds this one there once it is finished.
    replaced: Vec<String>,
}

impl<F: Files> CheckpointWriter<F> {
    /// Begins to write a checkpoint in pieces of so many bytes, and in this version of the format.
    ///
    /// # Errors
    /// As the file system says.
    pub fn begin(
        mut files: F,
        checkpoint: StoredCheckpoint,
        piece: u32,
        version: u16,
    ) -> Result<CheckpointWriter<F>, DiskError> {
        let front = CheckpointHeader {
            op: checkpoint.op,
            log_digest: checkpoint.log_digest,
            digest: checkpoint.content_digest(),
            length: checkpoint.content.length(),
            piece,
        };
        let number = front.op.0;
        let mut replaced = files.try_list()?;
        replaced.retain(|name| parse_name(name, "checkpoint-").is_some_and(|op| op < number));
        let writer = PieceWriter::begin(
            files,
            TEMPORARY,
            number,
            (version, Kind::Checkpoint),
            &front,
        )?;
        Ok(CheckpointWriter {
            writer,
            checkpoint,
            piece,
            next: 0,
            replaced,
        })
    }

    /// The op of the checkpoint.
    #[must_use]
    pub fn op(&self) -> OpNumber {
        self.checkpoint.op
    }

    /// How many bytes of the content are written.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.next
    }

    /// Writes the next piece. After the last one, makes the checkpoint durable under its name, and
    /// returns false.
    ///
    /// # Errors
    /// As the file system says.
    pub fn go_on(&mut self) -> Result<bool, DiskError> {
        let count = usize::try_from(self.piece).unwrap_or(usize::MAX);
        let piece = self.checkpoint.content.read(self.next, count);
        let piece = piece.map_err(|error| self.writer.unreadable(&error))?;
        if piece.is_empty() {
            let name = checkpoint_name(self.checkpoint.op);
            return self.writer.finish(&name).map(|()| false);
        }
        self.next += piece.len() as u64;
        for name in &self.replaced {
            self.writer.files.uncache(name, self.next);
        }
        self.writer.put(&piece).map(|()| true)
    }
}

/// The checkpoint at `op`, whose file is whole. Its content stays in the file until it is read.
pub(crate) fn open_checkpoint<F: Files>(
    files: &F,
    op: OpNumber,
) -> Result<StoredCheckpoint, DiskError> {
    /// More than the first record has.
    const FIRST: usize = 256;
    let name = checkpoint_name(op);
    let bytes = files.try_read_at(&name, 0, FIRST)?;
    same_version(files, &name, &bytes, op.0)?;
    if format_1::starts_checkpoint(&bytes) {
        let file = files.another().try_read(&name)?;
        if let Some(old) = format_1::checkpoint(&file, op) {
            return Ok(migrated::checkpoint(op, old.log_digest, old.snapshot));
        }
    }
    let first = decode_at(&bytes, op.0, 0);
    let front = first.as_ref().and_then(|it| it.read(Kind::Checkpoint));
    let front = front.filter(|front: &CheckpointHeader| front.op == op && front.piece > 0);
    let (Some(first), Some(front)) = (first, front) else {
        return Err(files.damaged(&name, 0, "it isn't the checkpoint that was written"));
    };
    front.open(files, &name, op.0, first.end as u64)
}

impl CheckpointHeader {
    /// The checkpoint, whose content begins here in this file. All of it is read once.
    pub(crate) fn open<F: Files>(
        self,
        files: &F,
        name: &str,
        number: u64,
        begin: u64,
    ) -> Result<StoredCheckpoint, DiskError> {
        let content = Content {
            files: files.another(),
            name: name.to_owned(),
            number,
            begin,
            length: self.length,
            piece: self.piece,
            ahead: std::sync::Mutex::default(),
        };
        content.verify()?;
        Ok(StoredCheckpoint {
            op: self.op,
            log_digest: self.log_digest,
            digest: self.digest,
            content: std::sync::Arc::new(content),
        })
    }
}
