//! What a start does with the log that it finds: it is used, set aside or refused, but never
//! ignored.

use std::path::PathBuf;

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{OpNumber, Start, Stored, View};

use crate::disk_log::{DiskLog, Identity};
use crate::error::DiskError;
use crate::files::Files;
use crate::replay::Found;

/// A replica that starts in disk mode.
#[derive(Clone, Copy, Debug)]
pub struct Opening {
    /// The owner of the log.
    pub identity: Identity,
    /// Whether the group has no other replica to recover from.
    pub alone: bool,
    /// How the replica starts, by its promise.
    pub start: Start,
    /// The op after which a new group begins.
    pub begins_at: OpNumber,
    /// The [end](electrode_vr::SavedState::end) of the valid state of a stop in memory mode, if there is one.
    pub stopped_at: Option<(View, OpNumber)>,
}

/// The content of a log that a start accepts.
#[derive(Debug)]
pub enum Opened {
    /// There is no log. A replica with a promise recovers from the others.
    Empty,
    /// The beginning of a log, written right before a first promise that was never made. The
    /// replica starts as a new one, without it.
    Abandoned(Stored),
    /// The log that the replica continues.
    Resumed(Found),
}

impl Opening {
    /// Opens the log in `files`. If it is damaged and other replicas can restore it, or is older than the state of the last stop,
    /// `set_aside` gets the reason, moves the files away, and returns an empty directory.
    ///
    /// # Errors
    /// As [`DiskLog::open`] and `set_aside`. A group of one has a damaged log or none; the log has
    /// no promise, or is another group's.
    pub fn open<F: Files>(
        self,
        files: F,
        set_aside: impl FnOnce(&DiskError) -> Result<F, DiskError>,
    ) -> Result<(DiskLog<F>, Opened), DiskError> {
        // Collecting the components drops the trailing slash.
        let directory: PathBuf = files.path("").components().collect();
        let (log, found) = match DiskLog::open_with(files, self.identity, true) {
            Err(damage @ DiskError::Damaged { .. }) => {
                if self.alone || !kept(Rule::DamagedLogSetAside) {
                    let damage = Box::new(damage);
                    return Err(DiskError::Alone { damage });
                }
                DiskLog::open(set_aside(&damage)?, self.identity)?
            }
            Ok((log, Some(found))) if self.is_outdated(&found) => {
                drop((log, found));
                let reason = DiskError::Outdated(directory.clone());
                DiskLog::open(set_aside(&reason)?, self.identity)?
            }
            opened => opened?,
        };
        Ok((log, self.accept(found, directory)?))
    }

    fn is_outdated(self, found: &Found) -> bool {
        let end = (found.stored.last_normal(), found.stored.op());
        matches!(self.start, Start::Recover(promise) if promise.group == found.group)
            && self.stopped_at.is_some_and(|stopped| stopped > end)
    }

    /// Compares the log with the promise.
    fn accept(self, found: Option<Found>, directory: PathBuf) -> Result<Opened, DiskError> {
        match (self.start, found) {
            (Start::Recover(_), None) if self.alone => Err(DiskError::NoLog(directory)),
            (_, None) => Ok(Opened::Empty),
            (Start::Recover(promise), Some(found)) if found.group != promise.group => {
                Err(DiskError::Foreign {
                    path: directory,
                    index: self.identity.index.0,
                    replicas: self.identity.replicas,
                    group: found.group,
                })
            }
            (Start::Recover(_), Some(found)) => Ok(Opened::Resumed(found)),
            (Start::New | Start::Bootstrap(_), Some(Found { stored, .. })) => {
                // A log with more than its beginning means that the replica has sent messages,
                // which takes a promise.
                let used = stored.op() > self.begins_at || stored.last_normal() > View(0);
                if used && kept(Rule::LogNeedsPromise) {
                    return Err(DiskError::NoPromise(directory));
                }
                Ok(Opened::Abandoned(stored))
            }
        }
    }
}
