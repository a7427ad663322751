//! The place in shared memory where a primary copies its unsynced ops (docs/internals/adaptive.md, rule 52).

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use electrode_journal::TailCopy;
use electrode_vr::{GroupId, ReplicaId, TailWrite};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use super::Directory;

/// While ops are copied, the files are checked at this interval.
const CHECKS: Duration = Duration::from_millis(100);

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
    /// The device and the inode of the state directory. A clone of the group on this machine has other ones.
    state_dir: (u64, u64),
    /// Its directory, if that exists.
    path: Option<PathBuf>,
    copy: Option<TailCopy<Directory>>,
    checked: Option<Instant>,
    has_warned: bool,
}

impl Tail {
    pub(super) fn of(index: ReplicaId, state_dir: &Path) -> io::Result<Tail> {
        let found = fs::metadata(state_dir)?;
        Ok(Tail {
            index,
            state_dir: (found.dev(), found.ino()),
            ..Tail::default()
        })
    }

    fn place(&self, GroupId(group): GroupId) -> Option<PathBuf> {
        let ((device, inode), index) = (self.state_dir, self.index);
        let name = format!("electrode-{group:016x}-{device:x}.{inode:x}-{index}");
        Some(runtime_directory()?.join(name))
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
                let copy = self.copy.as_mut().ok_or(ErrorKind::NotFound)?;
                if self.checked.is_none_or(|at| at.elapsed() >= CHECKS) {
                    self.checked = Some(Instant::now());
                    if !copy.is_intact() {
                        return Err(io::Error::other("the copy was removed or emptied"));
                    }
                }
                copy.append(&append, durable)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copied_state_directory_has_another_place_and_a_renamed_one_the_same() {
        let parent = tempfile::tempdir().unwrap();
        let [first, clone, renamed] =
            ["first", "clone", "renamed"].map(|it| parent.path().join(it));
        let place = |path: &Path| Tail::of(ReplicaId(0), path).unwrap().place(GroupId(7));
        fs::create_dir(&first).unwrap();
        fs::create_dir(&clone).unwrap();
        let before = place(&first);
        fs::rename(first, &renamed).unwrap();
        assert_eq!(before, place(&renamed));
        // A machine without shared memory has no place.
        assert_eq!(before == place(&clone), runtime_directory().is_none());
    }
}
