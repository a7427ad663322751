//! The few file operations that the log needs. They are a trait, so that tests can use a file
//! system that loses unsynced bytes.

use std::io;
use std::path::PathBuf;

use crate::DiskError;
use crate::disk_log::failed;

/// Whether this error says that a path no longer leads to a file.
pub(crate) fn is_missing(error: &io::Error) -> bool {
    use io::ErrorKind::{IsADirectory, NotADirectory, NotFound, StaleNetworkFileHandle};
    [
        NotFound,
        NotADirectory,
        IsADirectory,
        StaleNetworkFileHandle,
    ]
    .contains(&error.kind())
}

/// One directory. A file's bytes are durable after `sync`; its existence and its name are durable
/// after `sync_directory`.
pub trait Files: Send + Sync + 'static {
    /// Another handle to the same directory.
    fn another(&self) -> Self;
    /// A file's path, for messages.
    fn path(&self, name: &str) -> PathBuf;
    /// The names of all files.
    ///
    /// # Errors
    /// As the file system says.
    fn list(&mut self) -> io::Result<Vec<String>>;
    /// The whole content of a file.
    ///
    /// # Errors
    /// As the file system says.
    fn read(&mut self, name: &str) -> io::Result<Vec<u8>>;
    /// The bytes of a file from `offset` on: `length` of them, or fewer at its end.
    ///
    /// # Errors
    /// As the file system says.
    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>>;
    /// When the file was created, in Unix nanoseconds, if the file system records that. No copy has the same time.
    fn birth(&self, _name: &str) -> Option<u128> {
        None
    }
    /// The bytes of a file.
    ///
    /// # Errors
    /// As the file system says.
    fn length(&self, name: &str) -> io::Result<u64> {
        Ok(self.read_at(name, 0, usize::MAX)?.len() as u64)
    }
    /// Whether a start may read long files on other threads.
    fn reads_ahead(&self) -> bool {
        false
    }
    /// Says that the first bytes of a file won't be read again soon, so the page cache can keep others.
    fn uncache(&self, _name: &str, _length: u64) {}
    /// Makes an empty file, or empties an existing one.
    ///
    /// # Errors
    /// As the file system says.
    fn create(&mut self, name: &str) -> io::Result<()>;
    /// Writes at the end of a file.
    ///
    /// # Errors
    /// As the file system says.
    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()>;
    /// Fills the file with zeros up to this length. Appends overwrite them, until the file is truncated or
    /// opened anew. A sync is faster if the file's length and blocks stay the same.
    ///
    /// # Errors
    /// As the file system says.
    fn preallocate(&mut self, _name: &str, _length: u64) -> io::Result<()> {
        Ok(())
    }
    /// Overwrites a file from `offset` on, and makes the file if there is none. A crash may tear
    /// the write.
    ///
    /// # Errors
    /// As the file system says.
    fn overwrite(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Truncates a file.
    ///
    /// # Errors
    /// As the file system says.
    fn truncate(&mut self, name: &str, length: u64) -> io::Result<()>;
    /// Makes a file's bytes durable.
    ///
    /// # Errors
    /// As the file system says.
    fn sync(&mut self, name: &str) -> io::Result<()>;
    /// Makes the names in the directory durable.
    ///
    /// # Errors
    /// As the file system says.
    fn sync_directory(&mut self) -> io::Result<()>;
    /// Renames a file, over an existing one if need be.
    ///
    /// # Errors
    /// As the file system says.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// As the file system says.
    fn remove(&mut self, name: &str) -> io::Result<()>;
}

/// The operations of [`Files`], with errors that name the operation and the file.
pub(crate) trait NamedErrors: Files + Sized {
    fn try_list(&mut self) -> Result<Vec<String>, DiskError> {
        self.list().map_err(failed(self, "listing", ""))
    }

    /// Whether the directory has this file.
    fn try_exists(&mut self, name: &str) -> Result<bool, DiskError> {
        Ok(self.try_list()?.iter().any(|listed| listed == name))
    }

    fn try_read(&mut self, name: &str) -> Result<Vec<u8>, DiskError> {
        self.read(name).map_err(failed(self, "reading", name))
    }

    fn try_read_at(&self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>, DiskError> {
        self.read_at(name, offset, length)
            .map_err(failed(self, "reading", name))
    }

    fn try_create(&mut self, name: &str) -> Result<(), DiskError> {
        self.create(name).map_err(failed(self, "creating", name))
    }

    fn try_append(&mut self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.append(name, bytes)
            .map_err(failed(self, "writing", name))
    }

    fn try_overwrite(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.overwrite(name, offset, bytes)
            .map_err(failed(self, "writing", name))
    }

    fn try_truncate(&mut self, name: &str, length: u64) -> Result<(), DiskError> {
        self.truncate(name, length)
            .map_err(failed(self, "cutting", name))
    }

    fn try_sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.sync(name).map_err(failed(self, "syncing", name))
    }

    /// Makes the names durable, for the sake of this one.
    fn try_sync_directory(&mut self, name: &str) -> Result<(), DiskError> {
        self.sync_directory()
            .map_err(failed(self, "syncing the directory of", name))
    }

    fn try_remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.remove(name).map_err(failed(self, "removing", name))
    }

    /// Makes a temporary file durable under its own name.
    fn try_publish(&mut self, temporary: &str, name: &str) -> Result<(), DiskError> {
        self.try_sync(temporary)?;
        self.rename(temporary, name)
            .map_err(failed(self, "renaming", temporary))?;
        self.try_sync_directory(name)
    }

    /// The error for bytes of this file that were durable, and are missing or changed.
    fn damaged(&self, name: &str, offset: u64, what: &str) -> DiskError {
        DiskError::Damaged {
            path: self.path(name),
            offset,
            what: what.into(),
        }
    }
}

impl<F: Files> NamedErrors for F {}
