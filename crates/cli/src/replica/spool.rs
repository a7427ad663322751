//! Files without a name in the state directory. Under a memory limit they take a fetched state, or a snapshot that is sent slowly.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use electrode_redis_machine::{Spools, Workers};
use electrode_store::Spool;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

/// The state directory.
#[derive(Debug)]
pub(super) struct InStateDir(pub(super) PathBuf);

impl InStateDir {
    /// A file, if the disk has so many free bytes.
    fn file(&self, free: u64) -> io::Result<Arc<dyn Spool>> {
        let space = nix::sys::statvfs::statvfs(&self.0)?;
        if space
            .blocks_available()
            .saturating_mul(space.fragment_size())
            < free
        {
            let text = format!("less than {} MiB are free", free.div_ceil(1 << 20));
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        Ok(Arc::new(Unnamed(Some(tempfile::tempfile_in(&self.0)?))))
    }
}

impl Spools for InStateDir {
    fn open(&self, bytes: u64) -> Option<Arc<dyn Spool>> {
        // In disk mode the checkpoint is written from it.
        let file = self.file(2 * bytes).inspect_err(|error| {
            tracing::warn!(
                "{} has no room for twice the data that the memory limit allows ({error}), so this replica fetches it into memory, and may exceed its limit",
                self.0.display()
            );
        });
        file.ok()
    }

    fn open_on_disk(&self, bytes: u64) -> io::Result<Arc<dyn Spool>> {
        let file = match statfs(&self.0) {
            Ok(it) if it.filesystem_type() == TMPFS_MAGIC => {
                Err(io::Error::other("a tmpfs is in memory too"))
            }
            // The next checkpoint, or the state that is saved at a stop, needs as much.
            _ => self.file(2 * bytes),
        };
        file.map_err(|error| io::Error::other(format!("{}: {error}", self.0.display())))
    }
}

/// It has its file until it is dropped.
#[derive(Debug)]
struct Unnamed(Option<File>);

impl Unnamed {
    fn file(&self) -> &File {
        self.0.as_ref().expect("it isn't dropped")
    }
}

impl Spool for Unnamed {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file().write_all_at(bytes, offset)
    }

    fn read_at(&self, offset: u64, count: usize) -> io::Result<Vec<u8>> {
        // The event loop stands still until a whole fetched state is read.
        electrode_replica::feed_watchdog();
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
        let file = self.0.take();
        Workers::Threads.start(0, move || drop(file));
    }
}
