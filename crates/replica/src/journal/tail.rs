//! Where a primary copies its unsynced ops, and how a start finds that copy (docs/internals/adaptive.md, rule 52).

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use electrode_journal::{CopyId, CopyName, DiskError, DiskLog, Found, TailCopy};
use electrode_vr::{GroupId, ReplicaId, Stored, TailWrite};

use super::shared_memory::{self, boot_id, runtime_directory};
use super::{Directory, directory};
use crate::clock::Entropy;

/// While ops are copied, the files are checked at this interval.
const CHECKS: Duration = Duration::from_millis(100);

fn path_of(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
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
    state_dir: PathBuf,
    /// The same for another process: absolute, unless the directories above it can't be reached.
    owner: PathBuf,
    /// The device and the inode of the state directory. A clone of the group on this machine has other ones.
    inode: (u64, u64),
    /// This process's part of each copy's ID.
    process: u64,
    boot: String,
    /// The directories of this replica's copies, those of an earlier process too.
    paths: BTreeSet<PathBuf>,
    copy: Option<TailCopy<Directory>>,
    /// The name of a new copy, until a flag records it.
    name: Option<CopyName>,
    /// The place from which a copy has vanished with the last process, while the machine kept running.
    lost_in: Option<PathBuf>,
    checked: Option<Instant>,
    has_warned: bool,
}

impl Tail {
    pub(super) fn of(index: ReplicaId, state_dir: &Path) -> io::Result<Tail> {
        let found = fs::metadata(state_dir)?;
        Ok(Tail {
            index,
            state_dir: state_dir.to_owned(),
            owner: fs::canonicalize(state_dir).unwrap_or_else(|_| state_dir.to_owned()),
            inode: (found.dev(), found.ino()),
            process: Entropy::from_kernel()?.next().0,
            boot: boot_id(),
            ..Tail::default()
        })
    }

    fn place(&self, GroupId(group): GroupId) -> Option<PathBuf> {
        let ((device, inode), index) = (self.inode, self.index);
        let name = format!("electrode-{group:016x}-{device:x}.{inode:x}-{index}");
        Some(runtime_directory()?.join(name))
    }

    /// Completes the log from the copy that an earlier process has left, if it needs that.
    pub(super) fn complete(
        &mut self,
        log: &mut DiskLog<Directory>,
        found: &mut Found,
    ) -> Result<(), DiskError> {
        let own = self.place(found.group).filter(|path| is_own(path));
        self.paths.extend(own.clone());
        let copies = match log.copy_name() {
            Some(name) => self.find(name, &found.stored),
            None => own.into_iter().collect(),
        };
        for path in copies {
            if let Some(fault) = log.complete_from(Directory::new(&path), &mut found.stored)? {
                tracing::warn!(
                    "the copy of unsynced writes in {} can't complete the log: {fault}",
                    path.display()
                );
            }
        }
        Ok(())
    }

    /// The directories that may have the copy of this name.
    fn find(&mut self, name: &CopyName, stored: &Stored) -> BTreeSet<PathBuf> {
        let path = path_of(&name.path);
        // The same tmpfs may be mounted elsewhere now.
        let moved = runtime_directory()
            .zip(path.file_name())
            .map(|(place, name)| place.join(name));
        let mut copies: BTreeSet<_> = moved.into_iter().chain([path.to_owned()]).collect();
        copies.retain(|path| is_own(path));

        let owner = path_of(&name.owner);
        let is_needed = stored.is_incomplete();
        let is_heir = owner == self.owner || matches!(directory(owner).try_exists(), Ok(false));
        if stored.is_unverified() && !is_heir {
            // The original may be running, and have ops that its clone never had.
            return BTreeSet::new();
        }
        // A clone leaves the copy to the original, also if it has taken the original's path: the operator may go back.
        if is_heir && !(is_needed && stored.is_unverified()) {
            self.paths.extend(copies.clone());
        }
        if is_needed && copies.is_empty() {
            tracing::warn!(
                "the copy of unsynced writes in {} is gone, so the log may lack them",
                path.display()
            );
            if owner == self.owner && name.boot == self.boot && !self.boot.is_empty() {
                self.lost_in = path.parent().map(Path::to_owned);
            }
        }
        copies
    }

    /// As [`super::Journal::check_shared_memory`].
    pub(super) fn check_place(&self) -> bool {
        shared_memory::check(
            &directory(&self.state_dir),
            self.lost_in.as_deref(),
            self.process,
        )
    }

    /// The name of the copy that was just begun.
    pub(super) fn take_name(&mut self) -> Option<CopyName> {
        self.name.take()
    }

    /// The log on disk needs the copy no more.
    pub(super) fn remove(&mut self) {
        self.copy = None;
        for path in std::mem::take(&mut self.paths) {
            // A copy that stays is never used for a later flag.
            let _ = fs::remove_dir_all(path);
        }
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
                let appended = copy.append(&append, durable);
                if let Some(copy) = self.copy.take_if(|_| appended.is_err()) {
                    copy.close();
                }
                appended
            }
            TailWrite::Begin(group, view, after) => {
                let path = self.place(group).ok_or(ErrorKind::NotFound)?;
                if !is_own(&path) {
                    DirBuilder::new().mode(0o700).create(&path)?;
                }
                self.paths.insert(path.clone());
                let id = CopyId {
                    process: self.process,
                    after,
                };
                self.copy = Some(TailCopy::begin(Directory::new(&path), view, id)?);
                self.name = Some(CopyName {
                    id,
                    path: path.as_os_str().as_bytes().into(),
                    owner: self.owner.as_os_str().as_bytes().into(),
                    boot: self.boot.clone(),
                });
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
