//! The place in shared memory where a primary copies its unsynced ops (docs/internals/adaptive.md, rule 52).

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use electrode_journal::TailCopy;
use electrode_vr::{GroupId, ReplicaId, TailWrite};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use super::Directory;

/// systemd's directory for the service, or else the machine's shared memory. Only a tmpfs will do: after a power cut, a
/// disk would have a part of the copy.
pub(crate) fn runtime_directory() -> Option<PathBuf> {
    let of_service = std::env::var_os("RUNTIME_DIRECTORY").unwrap_or_default();
    let mut places = std::env::split_paths(&of_service).chain(["/dev/shm".into()]);
    places.find(|place| {
        statfs(place).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC)
            && rustix::fs::access(place, rustix::fs::Access::WRITE_OK).is_ok()
    })
}

/// Anyone can create files in `/dev/shm`.
fn is_own(path: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    fs::symlink_metadata(path)
        .is_ok_and(|found| found.is_dir() && found.uid() == user && found.mode() & 0o022 == 0)
}

/// One replica's copy.
#[derive(Debug, Default)]
pub(super) struct Tail {
    index: ReplicaId,
    /// Its directory, if that exists.
    path: Option<PathBuf>,
    copy: Option<TailCopy<Directory>>,
    has_warned: bool,
}

impl Tail {
    pub(super) fn of(index: ReplicaId) -> Tail {
        Tail {
            index,
            ..Tail::default()
        }
    }

    fn place(&self, group: GroupId) -> Option<PathBuf> {
        Some(runtime_directory()?.join(format!("electrode-{:016x}-{}", group.0, self.index)))
    }

    /// The copy that an earlier process has left.
    pub(super) fn find(&mut self, group: GroupId) -> Option<Directory> {
        self.path = self.place(group).filter(|path| is_own(path));
        self.path.as_deref().map(Directory::new)
    }

    /// The log on disk needs the copy no more.
    pub(super) fn remove(&mut self) {
        self.copy = None;
        // A copy that stays is never used for another view.
        let _ = self.path.take().map(fs::remove_dir_all);
    }

    /// Returns whether the write has worked.
    pub(super) fn write(&mut self, write: TailWrite) -> bool {
        let Err(error) = self.try_to_write(write) else {
            return true;
        };
        self.copy = None;
        if !std::mem::replace(&mut self.has_warned, true) {
            let place = runtime_directory().unwrap_or_default();
            tracing::warn!(
                "unsynced writes can't be copied to {}: {error}. Whenever that happens, writes wait for the disks for 5 s",
                place.display()
            );
        }
        false
    }

    fn try_to_write(&mut self, write: TailWrite) -> io::Result<()> {
        match write {
            TailWrite::Append(append, durable) => {
                (self.copy.as_mut().ok_or(ErrorKind::NotFound)?).append(&append, durable)
            }
            TailWrite::Begin(group, view) => {
                let path = self.place(group).ok_or(ErrorKind::NotFound)?;
                if !is_own(&path) {
                    DirBuilder::new().mode(0o700).create(&path)?;
                }
                self.copy = Some(TailCopy::begin(
                    Directory::new(self.path.insert(path)),
                    view,
                )?);
                Ok(())
            }
        }
    }
}
