//! The file in the state directory that takes a fetched state under a memory limit. It has no name.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use electrode_redis_machine::Spools;
use electrode_store::Spool;

/// The state directory.
#[derive(Debug)]
pub(super) struct InStateDir(pub(super) PathBuf);

impl InStateDir {
    fn file(&self, bytes: u64) -> io::Result<File> {
        let space = nix::sys::statvfs::statvfs(&self.0)?;
        // In disk mode the checkpoint is written from it.
        if space
            .blocks_available()
            .saturating_mul(space.fragment_size())
            < 2 * bytes
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        tempfile::tempfile_in(&self.0)
    }
}

impl Spools for InStateDir {
    fn open(&self, bytes: u64) -> Option<Arc<dyn Spool>> {
        let file = self.file(bytes).inspect_err(|error| {
            tracing::warn!(
                "{} has no room for twice the data that the memory limit allows ({error}), so this replica fetches it into memory, and may exceed its limit",
                self.0.display()
            );
        });
        Some(Arc::new(Unnamed(file.ok()?)))
    }
}

#[derive(Debug)]
struct Unnamed(File);

impl Spool for Unnamed {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        // The event loop stands still until the whole state is read.
        electrode_replica::feed_watchdog();
        self.0.read_exact_at(buffer, offset)
    }
}
