//! The primary's copy of its unsynced ops (docs/internals/adaptive.md, rule 52).
//!
//! It lies on a file system in memory, so it outlives the process, and vanishes whole with the machine's power. Its two
//! files have records as the log does, and take turns: one is cut back to its header when all of its ops are durable. The
//! header tells such a file from one that somebody has emptied.
//!
//! The copy's ID is the name of a third, empty file, the *label*. That changes atomically and in a full file system, and
//! 0.5.0 can still read the copy.

use std::io;

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{OpNumber, Stored, View, Write};
use serde::{Deserialize, Serialize};

use crate::record::{FRONT_BYTES, Kind, decode, encode, encode_in, is_unfinished};
use crate::{DiskError, DiskLog, FORMAT_WITH_XXH3, Files};

/// The header is a record without a payload.
const HEADER_BYTES: u64 = FRONT_BYTES as u64;

/// From this length on, a file gives way to the other.
const TURN_BYTES: u64 = 64 << 10;

/// No file grows beyond this length. Both fit into the 64 MiB of shared memory that containers usually get.
const MOST_BYTES: u64 = 24 << 20;

/// The identity of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyId {
    /// A random number of the process that made the copy.
    pub process: u64,
    /// The op after which the copy begins.
    pub after: OpNumber,
}

/// What a primary's dirty flag records of its copy. Only the ID decides whether a copy completes the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyName {
    /// The copy's ID.
    pub id: CopyId,
    /// The path of the copy's directory.
    pub path: Vec<u8>,
    /// The path of the state directory. A clone of that directory has the same flag, but doesn't own the copy.
    pub owner: Vec<u8>,
    /// The machine's boot ID, or nothing if it is unknown.
    pub boot: String,
}

/// Why a copy doesn't complete a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CopyFault {
    /// The flag names another copy, or the log has ops that the copy never got.
    #[error("it is outdated")]
    Outdated,
    /// A file is missing, or has changed.
    #[error("it is damaged")]
    Damaged,
    /// The log is an old copy itself.
    #[error("the log ends before it begins")]
    Gap,
}

#[derive(Clone, Copy, Debug)]
struct Label {
    id: CopyId,
    /// Whether the primary has given up the copy. It has counted no receipts for later ops, which its log may have.
    is_closed: bool,
}

impl Label {
    fn name(self) -> String {
        let state = if self.is_closed { "closed" } else { "open" };
        format!(
            "id-{:016x}-{:016x}-{state}",
            self.id.process, self.id.after.0
        )
    }

    fn parse(name: &str) -> Option<Label> {
        let mut parts = name.strip_prefix("id-")?.split('-');
        let process = u64::from_str_radix(parts.next()?, 16).ok()?;
        let after = OpNumber(u64::from_str_radix(parts.next()?, 16).ok()?);
        Some(Label {
            id: CopyId { process, after },
            is_closed: parts.next()? == "closed",
        })
    }

    /// A later copy of the same process serves too: a primary may begin it while its disk has the earlier flag, if the
    /// disk also has every op.
    fn serves(self, named: CopyId) -> bool {
        self.id.process == named.process && self.id.after >= named.after
    }
}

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
    label: Label,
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
    pub fn begin(mut files: F, view: View, id: CopyId) -> io::Result<TailCopy<F>> {
        let names = names(view);
        let label = Label {
            id,
            is_closed: false,
        };
        // The label comes first: with it, whatever a kill leaves of the earlier copy counts as an empty one.
        files.create(&label.name())?;
        for name in files.list()? {
            if name != label.name() && !names.contains(&name) {
                files.remove(&name)?;
            }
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
            label,
            halves,
            buffer: Vec::new(),
        })
    }

    /// Whether a start would still find all files, which nobody has emptied.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.files.length(&self.label.name()).is_ok()
            && (self.halves.iter()).all(|half| has_header(&self.files, &half.name, self.view))
    }

    /// Records that the copy ends here, after an append has failed.
    pub fn close(mut self) {
        let closed = Label {
            is_closed: true,
            ..self.label
        };
        // If this fails too, a start takes the copy for outdated, which is safe.
        let _ = self.files.rename(&self.label.name(), &closed.name());
    }

    /// Copies a [`Write::Append`]. The log is durable up to this op.
    ///
    /// # Errors
    /// As the file system says, or the disk is too far behind. The ops so far stay, and only [`TailCopy::close`] may follow.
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

/// The appends in the copy of this view, each with the ops after which it begins and with which it ends, in order.
fn read(files: &mut impl Files, view: View) -> Option<Vec<(OpNumber, OpNumber, Write)>> {
    let mut appends = Vec::new();
    for name in names(view) {
        let bytes = files.read(&name).ok()?;
        if !bytes.starts_with(&header(view)) {
            return None;
        }
        let mut at = FRONT_BYTES;
        while let Some(record) = decode(&bytes, view.0, at) {
            let append = record.read(Kind::Write)?;
            let Write::Append { after, entries, .. } = &append else {
                return None;
            };
            appends.push((*after, OpNumber(after.0 + entries.len() as u64), append));
            at = record.end;
        }
        // A record that the process didn't finish was never sent.
        if !is_unfinished::<Write>(&bytes[at..]) && kept(Rule::DamagedCopyRefused) {
            return None;
        }
    }
    appends.sort_by_key(|(after, ..)| *after);
    Some(appends)
}

/// The appends that this log lacks, from the copy that its flag names.
fn missing_appends(
    mut files: impl Files,
    named: Option<CopyId>,
    stored: &Stored,
) -> Result<Vec<Write>, CopyFault> {
    let names = files.list().map_err(|_| CopyFault::Damaged)?;
    let mut labels = names.iter().filter_map(|name| Label::parse(name));
    let (label, is_named) = if let Some(named) = named {
        let serving = labels.filter(|label| label.serves(named));
        let label = serving.max_by_key(|label| label.id.after);
        (label, label.is_some())
    } else {
        // The flags and copies of 0.5.0 have no ID.
        (None, labels.next().is_none())
    };
    if !is_named && kept(Rule::OutdatedCopyRefused) {
        return Err(CopyFault::Outdated);
    }
    let mut appends = read(&mut files, stored.last_normal()).ok_or(CopyFault::Damaged)?;
    let last = appends.last().map(|(_, last, _)| *last);
    let end = last
        .max(label.map(|label| label.id.after))
        .unwrap_or(stored.op());
    // Each op is copied before the log gets it.
    let is_closed = label.is_some_and(|label| label.is_closed);
    if end < stored.op() && !is_closed && kept(Rule::OutdatedCopyRefused) {
        return Err(CopyFault::Outdated);
    }
    // The log's records end where those of the copy do.
    appends.retain(|(after, ..)| *after >= stored.op());
    if appends.is_empty() && end > stored.op() {
        return Err(CopyFault::Gap);
    }
    Ok(appends.into_iter().map(|(.., append)| append).collect())
}

impl<F: Files> DiskLog<F> {
    /// The copy that the last flag has named, even if that flag is cleared.
    #[must_use]
    pub fn copy_name(&self) -> Option<&CopyName> {
        self.copy_name.as_ref()
    }

    /// Sets the name that the next flag records. A backup has no copy.
    pub fn name_copy(&mut self, name: Option<CopyName>) {
        self.copy_name = name;
    }

    /// Completes the log of a primary that crashed from the copy in this directory, and clears the flag. Returns the
    /// copy's fault if the log needs a copy, and stays incomplete.
    ///
    /// An unverified log gets the ops too, but keeps the flag: the original may have had later flags.
    ///
    /// # Errors
    /// As [`DiskLog::sync`].
    pub fn complete_from(
        &mut self,
        copy: impl Files,
        stored: &mut Stored,
    ) -> Result<Option<CopyFault>, DiskError> {
        if !stored.is_incomplete() {
            return Ok(None);
        }
        let named = self.copy_name().map(|name| name.id);
        let mut writes = match missing_appends(copy, named, stored) {
            Ok(appends) => appends,
            Err(fault) => return Ok(Some(fault)),
        };
        if !stored.is_unverified() {
            writes.push(Write::Dirty(None));
        }
        let mut completed = stored.clone();
        if writes
            .iter()
            .any(|write| completed.apply(write.clone()).is_err())
        {
            return Ok(Some(CopyFault::Gap));
        }
        writes.iter().try_for_each(|write| self.write(write))?;
        self.sync()?;
        *stored = completed;
        Ok(None)
    }
}
