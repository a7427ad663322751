//! Notices files of an open log that were removed, truncated or replaced.
//!
//! An open file takes writes whatever has become of its name, and inode numbers are reused. So the log remembers
//! the last bytes of each file, and reads them again by its name.

use std::collections::BTreeMap;
use std::io;

use electrode_vr::rules::{Rule, kept};

use crate::disk_log::{DiskLog, failed, log_name, parse_name};
use crate::error::DiskError;
use crate::files::{Files, NamedErrors, is_missing};

/// No record is shorter. The last so many bytes of one have the log's digest.
const BYTES: usize = 32;

/// How much of a log is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// The file that is being written.
    LastFile,
    /// Each file of the log, the checkpoint and the marker.
    AllFiles,
}

/// Bytes that a file has to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Witness {
    offset: u64,
    bytes: [u8; BYTES],
}

impl Witness {
    /// The last of these bytes, which end at this offset.
    pub(crate) fn of(bytes: &[u8], end: u64) -> Option<Witness> {
        Some(Witness {
            offset: end.checked_sub(BYTES as u64)?,
            bytes: *bytes.last_chunk()?,
        })
    }

    /// Other errors, such as a lack of file descriptors, say nothing about the file.
    fn check<F: Files>(self, files: &F, name: &str) -> Result<(), DiskError> {
        let read = files.read_at(name, self.offset, BYTES);
        match read.map_or_else(|error| is_missing(&error), |bytes| bytes != self.bytes) {
            true => Err(vanished(files, name)),
            false => Ok(()),
        }
    }
}

fn vanished<F: Files>(files: &F, name: &str) -> DiskError {
    failed(files, "checking", name)(io::ErrorKind::NotFound.into())
}

/// The witnesses of one log.
#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    /// The end of each file at its last check. A file that was truncated and then written again has a hole there.
    pub(crate) checked: BTreeMap<String, Witness>,
    /// The end of the last file, if that has grown since.
    pub(crate) newest: Option<Witness>,
}

impl<F: Files> DiskLog<F> {
    /// Remembers the present end of a file.
    pub(crate) fn witness(&mut self, name: String) -> Result<(), DiskError> {
        let read = self.files.length(&name).and_then(|end| {
            let bytes = self
                .files
                .read_at(&name, end.saturating_sub(BYTES as u64), BYTES)?;
            Witness::of(&bytes, end).ok_or(io::ErrorKind::NotFound.into())
        });
        let witness = read.map_err(failed(&self.files, "reading", &name))?;
        self.witnesses.checked.insert(name, witness);
        Ok(())
    }

    /// Renames the log files and checkpoints that this log hasn't written. They may be an operator's only copy.
    pub(crate) fn keep_foreign_files(&mut self) -> Result<(), DiskError> {
        let names = self.files.try_list()?;
        for name in &names {
            let is_data = parse_name(name, "log-")
                .or(parse_name(name, "checkpoint-"))
                .is_some();
            let witness = self.witnesses.checked.get(name);
            if is_data && witness.is_none_or(|witness| witness.check(&self.files, name).is_err()) {
                let mut free = (1_u64..).map(|number| format!("replaced-{number}-{name}"));
                let to = free
                    .find(|to| !names.contains(to))
                    .expect("some number is free");
                let renamed = self.files.rename(name, &to);
                renamed.map_err(failed(&self.files, "renaming", name))?;
            }
        }
        Ok(())
    }

    /// Fails for a file that has vanished. The marker is written again at once.
    pub(crate) fn check(&mut self, check: Check) -> Result<(), DiskError> {
        let Witnesses { checked, newest } = &mut self.witnesses;
        if let Some(current) = &self.current {
            let name = log_name(current.number);
            for witness in checked.get(&name).into_iter().chain(&*newest) {
                witness.check(&self.files, &name)?;
            }
            checked.extend(newest.take().map(|witness| (name, witness)));
        }
        if check == Check::AllFiles && kept(Rule::AllFilesChecked) {
            // A file from an old copy would count as a part of the log.
            let mut names = self.files.list().unwrap_or_default().into_iter();
            if let Some(name) =
                names.find(|name| parse_name(name, "log-").is_some() && !checked.contains_key(name))
            {
                return Err(vanished(&self.files, &name));
            }
            for (name, witness) in checked {
                witness.check(&self.files, name)?;
            }
            if self.has_lost_marker() {
                self.mark_anew()?;
            }
        }
        Ok(())
    }
}
