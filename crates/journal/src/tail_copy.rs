//! The primary's copy of its unsynced ops (docs/internals/adaptive.md, rule 52).
//!
//! It lies on a file system in memory, so it outlives the process, and vanishes whole with the machine's power. Its two
//! files have records as the log does, and take turns: one is cut back to its header when all of its ops are durable. The
//! header tells such a file from one that somebody has emptied.

use std::io;

use electrode_vr::{OpNumber, Stored, View, Write};

use crate::record::{FRONT_BYTES, Kind, decode, encode, encode_in};
use crate::{DiskError, DiskLog, FORMAT_WITH_XXH3, Files};

/// The header is a record without a payload.
const HEADER_BYTES: u64 = FRONT_BYTES as u64;

/// From this length on, a file gives way to the other.
const TURN_BYTES: u64 = 64 << 10;

/// No file grows beyond this length. Both fit into the 64 MiB of shared memory that containers usually get.
const MOST_BYTES: u64 = 24 << 20;

#[derive(Debug)]
struct Half {
    name: String,
    length: u64,
    last_op: OpNumber,
}

/// The copy of one view, open for writing.
#[derive(Debug)]
pub struct TailCopy<F> {
    files: F,
    view: View,
    /// The first one is being written.
    halves: [Half; 2],
    buffer: Vec<u8>,
}

fn names(view: View) -> [String; 2] {
    ["a", "b"].map(|half| format!("tail-{:016x}-{half}", view.0))
}

fn header(view: View) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(Kind::Header, view.0, 0, 0, &(), &mut bytes);
    bytes
}

fn has_header(files: &impl Files, name: &str, view: View) -> bool {
    let header = header(view);
    (files.read_at(name, 0, header.len())).is_ok_and(|found| found == header)
}

impl<F: Files> TailCopy<F> {
    /// Replaces the copy in this directory by an empty one.
    ///
    /// # Errors
    /// As the file system says.
    pub fn begin(mut files: F, view: View) -> io::Result<TailCopy<F>> {
        let names = names(view);
        for name in files.list()?.iter().filter(|name| !names.contains(name)) {
            files.remove(name)?;
        }
        for name in &names {
            // A start may still need the earlier copy, so a kill must not leave that without a header.
            if has_header(&files, name, view) {
                files.truncate(name, HEADER_BYTES)?;
            } else {
                files.create(name)?;
                files.append(name, &header(view))?;
            }
        }
        let halves = names.map(|name| Half {
            name,
            length: HEADER_BYTES,
            last_op: OpNumber(0),
        });
        Ok(TailCopy {
            files,
            view,
            halves,
            buffer: Vec::new(),
        })
    }

    /// Whether a start would still find both files, which nobody has emptied.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        (self.halves.iter()).all(|half| has_header(&self.files, &half.name, self.view))
    }

    /// Copies a [`Write::Append`]. The log is durable up to this op.
    ///
    /// # Errors
    /// As the file system says, or the disk is too far behind. The ops so far stay, and no more may follow.
    pub fn append(&mut self, append: &Write, durable: OpNumber) -> io::Result<()> {
        let Write::Append { after, entries, .. } = append else {
            unreachable!("only appends are copied")
        };
        let [half, other] = &mut self.halves;
        if half.length >= TURN_BYTES && other.last_op <= durable {
            std::mem::swap(half, other);
            self.files.truncate(&half.name, HEADER_BYTES)?;
            half.length = HEADER_BYTES;
        }
        self.buffer.clear();
        encode_in(
            (FORMAT_WITH_XXH3, Kind::Write),
            self.view.0,
            half.length,
            0,
            append,
            &mut self.buffer,
        );
        half.length += self.buffer.len() as u64;
        half.last_op = OpNumber(after.0 + entries.len() as u64);
        if half.length > MOST_BYTES {
            return Err(io::Error::other("the log's disk is too far behind"));
        }
        self.files.append(&half.name, &self.buffer)
    }
}

/// The appends in the copy of this view, by the op that each follows. `None`: there is no such copy.
fn read(mut files: impl Files, view: View) -> Option<Vec<(OpNumber, Write)>> {
    let mut appends = Vec::new();
    for name in names(view) {
        let (bytes, mut at) = (files.read(&name).ok()?, FRONT_BYTES);
        if !bytes.starts_with(&header(view)) {
            return None;
        }
        // A record that the process didn't finish was never sent.
        while let Some(record) = decode(&bytes, view.0, at) {
            let append @ Write::Append { after, .. } = record.read(Kind::Write)? else {
                return None;
            };
            appends.push((after, append));
            at = record.end;
        }
    }
    appends.sort_by_key(|(after, _)| *after);
    Some(appends)
}

impl<F: Files> DiskLog<F> {
    /// Completes the log of a primary that crashed from the copy in this directory, if there is one, and clears the flag.
    ///
    /// # Errors
    /// As [`DiskLog::sync`].
    pub fn complete_from(
        &mut self,
        copy: impl Files,
        stored: &mut Stored,
    ) -> Result<(), DiskError> {
        let is_wanted = stored.is_incomplete() && !stored.is_unverified();
        let Some(mut appends) = is_wanted
            .then(|| read(copy, stored.last_normal()))
            .flatten()
        else {
            return Ok(());
        };
        // The log's records end where those of the copy do.
        appends.retain(|(after, _)| *after >= stored.op());
        let writes = appends.into_iter().map(|(_, append)| append);
        let writes: Vec<Write> = writes.chain([Write::Dirty(None)]).collect();
        let mut completed = stored.clone();
        // After a gap the log is an old copy, and stays incomplete.
        if writes
            .iter()
            .all(|write| completed.apply(write.clone()).is_ok())
        {
            writes.iter().try_for_each(|write| self.write(write))?;
            self.sync()?;
            *stored = completed;
        }
        Ok(())
    }
}
