//! The errors of the log on disk.

use std::io;
use std::path::{Path, PathBuf};

use electrode_vr::GroupId;

use crate::files::is_missing;
use crate::format::{FORMAT, release_of};

/// Why the log on disk can't be used, or can't be used any longer.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// A file operation failed.
    #[error("{what} {path}: {source}{hint}", hint = hint(source))]
    Io {
        /// The operation.
        what: &'static str,
        /// Its path.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// Bytes that were durable are missing or changed.
    #[error("{path}, byte {offset}: {what}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The place in it, in bytes.
        offset: u64,
        /// The damage, in words.
        what: String,
    },
    /// The file is intact, but of another version of the format.
    #[error(
        "{path} has disk format {version}, that of {}; this is electrode {}, which reads and \
         writes format {FORMAT}, that of {}. It isn't damaged, and nothing was changed: start a \
         release with that format, or move the state directory away so that this replica recovers \
         from the others",
        release_of(*version),
        env!("CARGO_PKG_VERSION"),
        release_of(FORMAT)
    )]
    OtherVersion {
        /// The file.
        path: PathBuf,
        /// Its version.
        version: u16,
    },
    /// The file isn't a saved state, or its beginning is damaged.
    #[error("{0} has no backup header: it is another kind of file, or damaged")]
    NoSavedState(PathBuf),
    /// A state that was saved by a release with another format.
    #[error(
        "{path} was saved in disk format {version}, that of {}; this release reads format \
         {FORMAT}. It isn't damaged: start the group with a release of that format, then upgrade \
         it",
        release_of(*version)
    )]
    SavedByAnother {
        /// The file.
        path: PathBuf,
        /// Its version.
        version: u16,
    },
    /// The log is that of another group or replica.
    #[error(
        "{path} belongs to replica {index} of {replicas} in group {group:016x}, not to this one: \
         give each replica its own --state-dir",
        group = group.0
    )]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The replica that the log belongs to.
        index: u8,
        /// The number of replicas in its group.
        replicas: usize,
        /// Its group.
        group: GroupId,
    },
    /// The log of a group of one is damaged, and no other replica can repair it.
    #[error(
        "the log on disk is damaged ({damage}), and a group of one has no other replica to recover \
         from. Restore a backup or a copy of the directory, or move it away to start without its \
         data"
    )]
    Alone {
        /// The damage.
        damage: Box<DiskError>,
    },
    /// There is a log on disk, but the replica was started in memory mode.
    #[error(
        "{0} has a log on disk, and without it this replica would forget what it acknowledged: \
         start it with --durability disk or adaptive. To change to memory mode while the other replicas \
         serve, move that directory away"
    )]
    InMemory(PathBuf),
    /// The replica has run in memory mode since it wrote this log.
    #[error("{0} is older than the state that was saved at the last stop")]
    Outdated(PathBuf),
    /// There is a log, but not the promise that belongs to it.
    #[error(
        "{0} has a log on disk, but the file `promise` beside it is missing, and without it this \
         replica must not vote: restore that file, or move both away so that the replica recovers \
         from the others"
    )]
    NoPromise(PathBuf),
    /// Both copies of the replica's promise are damaged.
    #[error(
        "{0}: both copies of this replica's promise are damaged. It must not start as a new \
         replica, since it could vote twice. Restore the file; only if you can't, treat the disk \
         as lost and start with an empty state directory: it then recovers from the others"
    )]
    LostPromise(PathBuf),
    /// There is a promise but no log, and a group of one has no other replica to recover from.
    #[error(
        "{0} has no log, but the file `promise` beside it shows that this group of one has run: \
         its data is lost. Restore a backup or a copy of the directory, or start a new group with \
         an empty state directory and --bootstrap"
    )]
    NoLog(PathBuf),
    /// The writer thread has ended without an error.
    #[error("the thread that writes the log has ended; stopping, as in a crash")]
    Gone,
}

/// Linux' number for an error of the device; the standard library has no kind for it.
const EIO: i32 = 5;

impl DiskError {
    /// The file that was removed or replaced, if that is the cause.
    #[doc(hidden)]
    #[must_use]
    pub fn vanished(&self) -> Option<&Path> {
        match self {
            DiskError::Io { path, source, .. } if is_missing(source) => Some(path),
            _ => None,
        }
    }

    /// The error without its hint, which may advise a restart.
    #[must_use]
    pub fn cause(&self) -> String {
        match self {
            DiskError::Io { what, path, source } => format!("{what} {}: {source}", path.display()),
            other => other.to_string(),
        }
    }

    /// Whether the disk has no room left.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let is_full = |kind| {
            matches!(
                kind,
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            )
        };
        matches!(self, DiskError::Io { source, .. } if is_full(source.kind()))
    }
}

fn hint(source: &io::Error) -> &'static str {
    if source.raw_os_error() == Some(EIO) {
        return ". Its device failed (see dmesg). What couldn't be written was not acknowledged. If \
                reads keep failing, move the directory away: the replica then recovers from the \
                others (a group of one needs a copy of it)";
    }
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            ". There is no room left: free space, or inodes if `df -i` shows none, and restart this replica. \
             What couldn't be written was not acknowledged"
        }
        io::ErrorKind::ReadOnlyFilesystem => {
            ". The file system became read-only, as after an error of its device (see dmesg). What couldn't be written \
             was not acknowledged"
        }
        io::ErrorKind::PermissionDenied => {
            ". The replica's user needs read and write permission there"
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_fails_is_named_as_the_reason() {
        let error = DiskError::Io {
            what: "reading",
            path: "/disk/log".into(),
            source: io::Error::from_raw_os_error(EIO),
        };
        let text = error.to_string();
        assert!(
            text.contains("reading /disk/log: Input/output error"),
            "{text}"
        );
        assert!(text.contains("Its device failed"), "{text}");
    }
}
