//! The mark: how much of the log is durable, in a small file of its own.
//!
//! Each record says how much was durable when it was written, so no later record vouches for the
//! last ones. The mark does, as soon as the writer thread has time. It is a file apart from the
//! log, so that a log file that lost its end, or is gone, is noticed as well. It is written in
//! place. If it is lost or torn it says nothing; it never claims more than is durable.

use electrode_vr::rules::{Rule, kept};
use serde::{Deserialize, Serialize};

use crate::disk_log::{DiskLog, failed};
use crate::error::DiskError;
use crate::files::Files;
use crate::format::same_version;
use crate::record::{Kind, decode_any, encode};

/// The file's name.
pub(crate) const MARK: &str = "durable";
/// The file number that its check covers.
pub(crate) const NUMBER: u64 = u64::MAX;

/// The part of the log that is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// This file, and every earlier one that wasn't removed.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) number: u64,
    /// Durable bytes of that file.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) length: u64,
}

impl<F: Files> DiskLog<F> {
    /// Whether the mark covers everything that is durable.
    #[must_use]
    pub fn marked(&self) -> bool {
        self.mark == self.durable()
    }

    /// Writes down how much is durable, so that the next start doesn't take damage to the last
    /// records for a torn write. It costs a small write and a sync of another file, and nothing if
    /// the mark is up to date. Call it when nobody waits for the disk.
    ///
    /// # Errors
    /// As [`DiskLog::sync`].
    pub fn mark(&mut self) -> Result<(), DiskError> {
        let Some(mark) = self.durable().filter(|_| !self.marked()) else {
            return Ok(());
        };
        self.buffer.clear();
        encode(Kind::Mark, NUMBER, 0, 0, &mark, &mut self.buffer);
        self.files.overwrite(MARK, 0, &self.buffer).map_err(failed(
            &self.files,
            "writing",
            MARK,
        ))?;
        self.files
            .sync(MARK)
            .map_err(failed(&self.files, "syncing", MARK))?;
        if self.mark.is_none() {
            let what = "syncing the directory of";
            self.files
                .sync_directory()
                .map_err(failed(&self.files, what, MARK))?;
        }
        self.mark = Some(mark);
        Ok(())
    }

    fn durable(&self) -> Option<Mark> {
        self.current.as_ref().map(|current| Mark {
            number: current.number,
            length: current.synced,
        })
    }
}

/// The mark, if there is a readable one; a mark of another version is an error.
pub(crate) fn read_mark<F: Files>(
    files: &mut F,
    names: &[String],
) -> Result<Option<Mark>, DiskError> {
    if !kept(Rule::MarkRead) || !names.iter().any(|name| name == MARK) {
        return Ok(None);
    }
    let bytes = files.read(MARK).map_err(failed(files, "reading", MARK))?;
    same_version(files, MARK, &bytes, NUMBER)?;
    Ok(decode_any(&bytes, NUMBER, 0).and_then(|(_, record)| record.read(Kind::Mark)))
}
