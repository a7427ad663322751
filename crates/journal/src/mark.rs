//! The marker: how much of the log is durable, in a small file of its own.
//!
//! Each record says how much was durable when it was written, so no later record vouches for the
//! last ones. The marker does. It is a file apart from the log, so that a log file that lost its end,
//! or is gone, is noticed as well. It never claims more than is durable.
//!
//! It has two slots, which are overwritten in turn, so that a power cut tears at most one. Releases
//! before 0.4.0 know only the first.
//!
//! A log without a valid slot is *unverified*: it may have lost its end (protocol.md, rule 42). It gets
//! no marker until it has entered a view, so that it is still unverified at the next start.
//!
//! The file also records its own birth time. A marker with another one was copied, at an unknown time,
//! so its log is unverified too.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{LogEnd, MarkerWrite, OpNumber};
use serde::{Deserialize, Serialize};

use crate::disk_log::{DiskLog, failed};
use crate::error::DiskError;
use crate::files::{Files, NamedErrors, is_missing};
use crate::format::same_version;
use crate::record::{Kind, decode_any, encode};

/// The file's name.
pub(crate) const MARK: &str = "durable";
/// An operator creates this file to have the next start accept an unverified log.
pub const TRUST: &str = "trust";
/// The file number that its check covers.
pub(crate) const NUMBER: u64 = u64::MAX;
/// The offsets of the slots, which share no block.
pub(crate) const SLOTS: [usize; 2] = [0, 4096];
/// The offset of the file's birth time, where releases before 0.5.0 ignore it.
const BIRTH: usize = 6144;

/// The part of the log that is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// This file, and every earlier one that wasn't removed.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) number: u64,
    /// Durable bytes of that file.
    #[serde(with = "postcard::fixint::le")]
    pub(crate) length: u64,
    /// The log is committed up to here. It follows the other fields, where earlier releases ignore it.
    #[serde(skip)]
    pub(crate) committed: Option<LogEnd>,
}

impl Mark {
    fn place(self) -> (u64, u64, Option<OpNumber>) {
        (self.number, self.length, self.committed.map(|end| end.op))
    }

    fn record(self, offset: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        let at = offset as u64;
        match self.committed {
            Some(end) => encode(Kind::Mark, NUMBER, at, 0, &(self, end), &mut bytes),
            None => encode(Kind::Mark, NUMBER, at, 0, &self, &mut bytes),
        }
        bytes
    }

    fn read(bytes: &[u8], offset: usize) -> Option<Mark> {
        let (_, record) = decode_any(bytes.get(offset..)?, NUMBER, offset as u64)?;
        let longer: Option<(Mark, LogEnd)> = record.read(Kind::Mark);
        let committed = longer.map(|(_, end)| end);
        (record.read(Kind::Mark)).map(|mark| Mark { committed, ..mark })
    }
}

/// Whether a log is known to have all that its replica acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    Verified,
    Unverified,
    /// It has entered a view, and is verified after the next sync.
    Entered,
}

/// The content of the file. A slot that is torn or missing is `None`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Slots {
    marks: [Option<Mark>; 2],
    /// The marker was erased. A mark that another thread still holds must not bring it back.
    is_erased: bool,
    /// The birth time that a start has read.
    birth: Option<u128>,
}

impl Slots {
    /// Reads the file; a marker of another version is an error.
    pub(crate) fn read<F: Files>(files: &mut F, names: &[String]) -> Result<Slots, DiskError> {
        if !kept(Rule::MarkRead) || !names.iter().any(|name| name == MARK) {
            return Ok(Slots::default());
        }
        let bytes = files.try_read(MARK)?;
        same_version(files, MARK, &bytes, NUMBER)?;
        Ok(Slots {
            marks: SLOTS.map(|offset| Mark::read(&bytes, offset)),
            is_erased: false,
            birth: read_birth(&bytes),
        })
    }

    pub(crate) fn newest(self) -> Option<Mark> {
        self.marks.into_iter().flatten().max_by_key(|it| it.place())
    }

    /// Makes the bytes that a start has read durable. They may have been in the cache only, and then
    /// the next power cut could tear both slots.
    pub(crate) fn settle<F: Files>(self, files: &mut F) -> Result<(), DiskError> {
        if self.newest().is_none() {
            return Ok(());
        }
        let bytes = files.try_read(MARK)?;
        overwrite(files, 0, &bytes)?;
        match self.birth {
            None => write_birth(files),
            Some(_) => Ok(()),
        }
    }

    fn is_copy<F: Files>(self, files: &F) -> bool {
        let both = self.birth.zip(files.birth(MARK));
        both.is_some_and(|(recorded, real)| recorded != real) && kept(Rule::CopiedLogUnverified)
    }

    /// Zeroes the file in place, which a full disk allows too.
    fn erase<F: Files>(&mut self, files: &mut F) -> Result<(), DiskError> {
        (self.marks, self.is_erased) = ([None; 2], true);
        overwrite(files, 0, &[0; SLOTS.len() * SLOTS[1]])
    }

    /// Overwrites one slot with the newest mark, which the other slot has.
    fn rewrite<F: Files>(&mut self, files: &mut F) -> Result<(), DiskError> {
        let Some(newest) = self.newest() else {
            return Ok(());
        };
        self.marks[usize::from(self.marks[1] != Some(newest))] = None;
        self.write(files, newest)
    }

    /// Overwrites the older slot, unless it has this mark already.
    fn write<F: Files>(&mut self, files: &mut F, mark: Mark) -> Result<(), DiskError> {
        let places = self.marks.map(|slot| slot.map(Mark::place));
        if places == [None; 2] {
            let mut bytes = mark.record(SLOTS[0]);
            bytes.resize(SLOTS[1], 0);
            bytes.extend(mark.record(SLOTS[1]));
            overwrite(files, 0, &bytes)?;
            write_birth(files)?;
            files.try_sync_directory(MARK)?;
            (self.marks, self.is_erased) = ([Some(mark); 2], false);
            return Ok(());
        }
        let older = usize::from(places[1] < places[0]);
        if places[older] < Some(mark.place()) {
            self.marks[older] = None;
            overwrite(files, SLOTS[older], &mark.record(SLOTS[older]))?;
            self.marks[older] = Some(mark);
        }
        Ok(())
    }
}

fn read_birth(bytes: &[u8]) -> Option<u128> {
    let (_, record) = decode_any(bytes.get(BIRTH..)?, NUMBER, BIRTH as u64)?;
    record.read(Kind::Mark)
}

fn write_birth<F: Files>(files: &mut F) -> Result<(), DiskError> {
    let Some(birth) = files.birth(MARK) else {
        return Ok(());
    };
    let mut bytes = Vec::new();
    encode(Kind::Mark, NUMBER, BIRTH as u64, 0, &birth, &mut bytes);
    overwrite(files, BIRTH, &bytes)
}

fn overwrite<F: Files>(files: &mut F, offset: usize, bytes: &[u8]) -> Result<(), DiskError> {
    files.try_overwrite(MARK, offset as u64, bytes)?;
    files.try_sync(MARK)
}

fn lock(slots: &Mutex<Slots>) -> MutexGuard<'_, Slots> {
    // A slot is `None` while it is written, so a panic leaves them true.
    slots.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes a log's marker beside the log's own writes, so that no commit waits for it.
#[derive(Debug)]
pub struct Marker<F> {
    files: F,
    slots: Arc<Mutex<Slots>>,
}

impl<F: Files> Marker<F> {
    /// Stores a result of [`DiskLog::durable`], by a small write and a sync.
    ///
    /// # Errors
    /// As the file system says. The other slot is intact, and the call may be repeated.
    pub fn write(&mut self, mark: Mark) -> Result<(), DiskError> {
        let mut slots = lock(&self.slots);
        if slots.is_erased {
            return Ok(());
        }
        slots.write(&mut self.files, mark)
    }
}

impl<F: Files> DiskLog<F> {
    /// A handle for another thread.
    #[must_use]
    pub fn marker(&self) -> Marker<F> {
        Marker {
            files: self.files.another(),
            slots: Arc::clone(&self.slots),
        }
    }

    /// The part of the log that the marker may vouch for.
    #[must_use]
    pub fn durable(&self) -> Option<Mark> {
        let current = self.current.as_ref().filter(|_| self.is_verified());
        current.map(|current| Mark {
            number: current.number,
            length: current.synced,
            committed: self.known_committed,
        })
    }

    /// Whether it is known to have all that its replica acknowledged.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.proof == Proof::Verified
    }

    /// A start has read the log. The operator's override counts for this start only.
    pub(crate) fn verify(&mut self, names: &[String]) -> Result<(), DiskError> {
        if lock(&self.slots).is_copy(&self.files) {
            *lock(&self.slots) = Slots::default();
        }
        if names.iter().any(|name| name == TRUST) {
            self.mark()?;
            let removed = self.files.remove(TRUST);
            let removed = removed.and_then(|()| self.files.sync_directory());
            removed.map_err(failed(&self.files, "removing", TRUST))?;
        } else if self.mark_on_disk().is_none() {
            self.proof = Proof::Unverified;
        }
        Ok(())
    }

    pub(crate) fn write_marker(&mut self, write: MarkerWrite) -> Result<(), DiskError> {
        match write {
            MarkerWrite::Erase => {
                self.proof = Proof::Unverified;
                lock(&self.slots).erase(&mut self.files)
            }
            MarkerWrite::Probe => match lock(&self.slots).rewrite(&mut self.files) {
                // A copy-on-write file system needs room for this. The log reports that it lacks room.
                Err(error) if error.is_full() => Ok(()),
                written => written,
            },
            MarkerWrite::Restore => {
                self.proof = Proof::Verified;
                self.mark()
            }
        }
    }

    /// Whether the marker covers all that it may.
    #[must_use]
    pub fn marked(&self) -> bool {
        self.mark_on_disk().map(Mark::place) >= self.durable().map(Mark::place)
    }

    pub(crate) fn mark_on_disk(&self) -> Option<Mark> {
        lock(&self.slots).newest()
    }

    /// Brings both slots up to date, so that either is enough, also for an earlier release.
    ///
    /// # Errors
    /// As [`DiskLog::sync`].
    pub fn mark(&mut self) -> Result<(), DiskError> {
        SLOTS.iter().try_for_each(|_| self.mark_one_slot())
    }

    /// Whether the file is a copy, or lacks a slot that was written. It doesn't wait for one that is being written.
    pub(crate) fn has_lost_marker(&mut self) -> bool {
        let Ok(slots) = self.slots.try_lock() else {
            return false;
        };
        let bytes = match self.files.read(MARK) {
            Err(error) if !is_missing(&error) => return false,
            read => read.unwrap_or_default(),
        };
        if slots.newest().is_some()
            && self
                .files
                .birth(MARK)
                .is_some_and(|real| read_birth(&bytes) != Some(real))
        {
            return true;
        }
        let mut slots = slots.marks.into_iter().zip(SLOTS);
        slots.any(|(slot, offset)| slot.is_some() && slot != Mark::read(&bytes, offset))
    }

    /// As [`DiskLog::mark`], also if the file has vanished.
    pub(crate) fn mark_anew(&mut self) -> Result<(), DiskError> {
        if self.has_lost_marker() {
            *lock(&self.slots) = Slots::default();
        }
        self.mark()
    }

    /// Vouches for a file that doesn't exist, so that a start takes the log for damaged.
    pub(crate) fn mark_incomplete(&mut self) -> Result<(), DiskError> {
        let Some(mut mark) = self.durable() else {
            return Ok(());
        };
        mark.number += 1;
        lock(&self.slots).write(&mut self.files, mark)
    }

    pub(crate) fn mark_one_slot(&mut self) -> Result<(), DiskError> {
        match self.durable() {
            Some(mark) => lock(&self.slots).write(&mut self.files, mark),
            None => Ok(()),
        }
    }
}
