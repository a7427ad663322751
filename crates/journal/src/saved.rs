//! A saved state: the checkpoint of a running group in a file of its own, with which another group
//! can begin (docs/operating/maintenance.md, "Backups").
//!
//! ```text
//! record 0        Saved: what it is a state of, and the front of a checkpoint
//! records 1 ...   Piece: the checkpoint's content
//! ```

use electrode_vr::{GroupId, Shown, StoredCheckpoint, UnixTime};
use serde::{Deserialize, Serialize};

use crate::checkpoint::Front;
use crate::disk_log::failed;
use crate::error::DiskError;
use crate::files::Files;
use crate::format::FORMAT;
use crate::pieces::PieceWriter;
use crate::record::{Kind, decode_any};

/// The file number that the records' checks cover.
const NUMBER: u64 = u64::MAX - 1;

/// Bytes of the content in a record.
pub const PIECE: u32 = 1 << 20;

/// The longest first record.
const FIRST: usize = 4096;

/// What a saved state is a state of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// The state machine's name, as the group's replicas give it.
    pub app: String,
    /// The group.
    pub group: GroupId,
    /// When it was saved.
    pub saved: UnixTime,
}

/// A state that is being saved.
#[derive(Debug)]
pub struct SavedWriter<F> {
    writer: PieceWriter<F>,
    name: String,
}

impl<F: Files> SavedWriter<F> {
    /// Begins the file. The checkpoint's content isn't read, but comes by [`SavedWriter::put`].
    ///
    /// # Errors
    /// As the file system says.
    pub fn begin(
        files: F,
        name: &str,
        about: &About,
        checkpoint: &Shown,
    ) -> Result<SavedWriter<F>, DiskError> {
        let front = Front {
            op: checkpoint.op,
            log_digest: checkpoint.log_digest,
            digest: checkpoint.digest,
            length: checkpoint.length,
            piece: PIECE,
        };
        let temporary = temporary(name);
        let first = (about, front);
        Ok(SavedWriter {
            writer: PieceWriter::begin(files, &temporary, NUMBER, Kind::Saved, &first)?,
            name: name.to_owned(),
        })
    }

    /// Writes the next [`PIECE`] bytes of the content, or the last ones.
    ///
    /// # Errors
    /// As the file system says.
    pub fn put(&mut self, piece: &[u8]) -> Result<(), DiskError> {
        self.writer.put(piece)
    }

    /// Makes the file durable under its name.
    ///
    /// # Errors
    /// As the file system says.
    pub fn finish(mut self) -> Result<(), DiskError> {
        self.writer.finish(&self.name)
    }
}

/// The name of a saved state while it is being written.
#[must_use]
pub fn temporary(name: &str) -> String {
    format!("{name}.new")
}

/// Reads a saved state, all of it once. Its content stays in the file until it is read again.
///
/// # Errors
/// [`DiskError::NoSavedState`], or [`DiskError::Damaged`] with the place; of another version; as the
/// file system says.
pub fn open_saved<F: Files>(files: &F, name: &str) -> Result<(About, StoredCheckpoint), DiskError> {
    let bytes = files
        .read_at(name, 0, FIRST)
        .map_err(failed(files, "reading", name))?;
    let path = files.path(name);
    let (version, first) =
        decode_any(&bytes, NUMBER, 0).ok_or_else(|| DiskError::NoSavedState(path.clone()))?;
    if version != FORMAT {
        return Err(DiskError::SavedByAnother { path, version });
    }
    let read: Option<(About, Front)> = first.read(Kind::Saved);
    let (about, front) = read
        .filter(|(_, front)| front.piece > 0)
        .ok_or(DiskError::NoSavedState(path))?;
    let checkpoint = front.open(files, name, NUMBER, first.end as u64)?;
    Ok((about, checkpoint))
}
