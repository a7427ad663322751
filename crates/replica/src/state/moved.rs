//! A directory that is moved or unmounted under a running replica is written again at its old path. The moved one
//! then looks whole and lacks later writes, so it gets a file that keeps replicas from starting with it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;

use super::{StateError, failed};

const OUTDATED: &str = "outdated";

/// A path, and the directory that it last led to.
#[derive(Debug)]
pub(super) struct Followed {
    path: PathBuf,
    opened: Option<File>,
}

/// What identifies a file for as long as it is open.
pub(super) fn inode(file: io::Result<fs::Metadata>) -> Option<(u64, u64)> {
    file.ok().map(|file| (file.dev(), file.ino()))
}

impl Followed {
    /// Fails if this directory was moved away from a running replica.
    pub(super) fn new(path: &Path) -> Result<Followed, StateError> {
        match path.join(OUTDATED) {
            file if file.exists() => Err(StateError::Outdated(file)),
            _ => Ok(Followed {
                path: path.to_owned(),
                opened: None,
            }),
        }
    }

    /// Marks the last directory if the path no longer leads to it.
    pub(super) fn check(&mut self) -> Result<(), StateError> {
        if let Some(opened) = &self.opened {
            if inode(opened.metadata()) == inode(fs::metadata(&self.path)) {
                return Ok(());
            }
            let flags = OFlags::CREATE | OFlags::WRONLY | OFlags::CLOEXEC;
            let marked = match openat(opened, OUTDATED, flags, Mode::RUSR | Mode::WUSR) {
                Ok(_) => opened.sync_all(),
                // It was removed, or is no directory.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::STALE) => Ok(()),
                Err(errno) => Err(errno.into()),
            };
            marked.map_err(failed("marking what was moved away from", &self.path))?;
        }
        self.opened = File::open(&self.path).ok();
        // One that is moved back is brought up to date.
        let _ = fs::remove_file(self.path.join(OUTDATED));
        Ok(())
    }
}
