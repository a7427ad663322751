//! Files without a name in the state directory. Under a memory limit they take a fetched state, or a snapshot that is sent slowly.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use electrode_redis_machine::{Spools, Workers};
use electrode_store::Spool;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

/// A snapshot's file leaves so many more bytes free. That is above the margin at which a log refuses writes.
const LOG_MARGIN: u64 = 256 << 20;

/// The state directory.
#[derive(Debug)]
pub(super) struct InStateDir(pub(super) PathBuf);

impl InStateDir {
    fn ensure_free(&self, bytes: u64) -> io::Result<()> {
        let space = nix::sys::statvfs::statvfs(&self.0)?;
        let missing = bytes.saturating_sub(
            space
                .blocks_available()
                .saturating_mul(space.fragment_size()),
        );
        match missing.div_ceil(1 << 20) {
            0 => Ok(()),
            mib => Err(io::Error::other(format!(
                "it needs {mib} MiB more of free space"
            ))),
        }
    }

    fn allocate(&self, bytes: u64) -> io::Result<File> {
        if statfs(&self.0)?.filesystem_type() == TMPFS_MAGIC {
            return Err(io::Error::other("a tmpfs is in memory too"));
        }
        // The next checkpoint, or the state that is saved at a stop, needs as much.
        let spare = bytes + LOG_MARGIN;
        self.ensure_free(bytes + spare)?;
        let file = tempfile::tempfile_in(&self.0)?;
        // Other shards may do this at the same time, and count the same free space.
        match fallocate(&file, FallocateFlags::empty(), 0, bytes.cast_signed()) {
            Ok(()) | Err(Errno::EOPNOTSUPP) => self.ensure_free(spare).map(|()| file),
            Err(error) => Err(error.into()),
        }
    }
}

impl Spools for InStateDir {
    fn open(&self, bytes: u64) -> Option<Arc<dyn Spool>> {
        // In disk mode the checkpoint is written from it.
        let file = (self.ensure_free(2 * bytes)).and_then(|()| tempfile::tempfile_in(&self.0));
        let file = file.inspect_err(|error| {
            tracing::warn!(
                "{} has no room for twice the data that the memory limit allows ({error}), so this replica fetches it into memory, and may exceed its limit",
                self.0.display()
            );
        });
        Some(Unnamed::spool(file.ok()?, true))
    }

    fn open_on_disk(&self, bytes: u64) -> io::Result<Arc<dyn Spool>> {
        let named = |error| io::Error::other(format!("{}: {error}", self.0.display()));
        Ok(Unnamed::spool(self.allocate(bytes).map_err(named)?, false))
    }
}

#[derive(Debug)]
struct Unnamed {
    /// It is there until this is dropped.
    file: Option<File>,
    /// The event loop is blocked until a whole fetched state is read.
    feeds_watchdog: bool,
}

impl Unnamed {
    fn spool(file: File, feeds_watchdog: bool) -> Arc<dyn Spool> {
        let file = Some(file);
        Arc::new(Unnamed {
            file,
            feeds_watchdog,
        })
    }

    fn file(&self) -> &File {
        self.file.as_ref().expect("it isn't dropped")
    }
}

impl Spool for Unnamed {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file().write_all_at(bytes, offset)
    }

    fn read_at(&self, offset: u64, count: usize) -> io::Result<Vec<u8>> {
        if self.feeds_watchdog {
            electrode_replica::feed_watchdog();
        }
        let mut bytes = vec![0; count];
        self.file().read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.file().sync_data()
    }
}

impl Drop for Unnamed {
    /// Closing it frees its blocks, which may take seconds.
    fn drop(&mut self) {
        let file = self.file.take();
        Workers::Threads.start(0, move || drop(file));
    }
}
