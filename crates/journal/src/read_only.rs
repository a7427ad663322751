//! Reads a state directory of any format without changing it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::files::Files;

/// A directory whose changes stay in memory. Opening a log or a promise repairs and migrates it;
/// through this, the result is the same and the disk is only read.
#[derive(Debug)]
pub struct ReadOnly<F> {
    files: F,
    /// Files that were written, or removed (`None`).
    changed: Arc<Mutex<Changes>>,
}

type Changes = BTreeMap<String, Option<Vec<u8>>>;

impl<F: Files> ReadOnly<F> {
    /// A view of `files`.
    pub fn new(files: F) -> ReadOnly<F> {
        let changed = Arc::default();
        ReadOnly { files, changed }
    }

    fn changed(&self) -> MutexGuard<'_, Changes> {
        // Names and bytes are consistent even after a panic.
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&mut self, name: &str) -> io::Result<Vec<u8>> {
        let changed = self.changed().insert(name.to_owned(), None);
        match changed {
            Some(bytes) => Ok(bytes.ok_or(io::ErrorKind::NotFound)?),
            None => self.files.read(name),
        }
    }

    fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.changed().insert(name.to_owned(), Some(bytes));
        Ok(())
    }
}

impl<F: Files> Files for ReadOnly<F> {
    fn another(&self) -> ReadOnly<F> {
        ReadOnly {
            files: self.files.another(),
            changed: self.changed.clone(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path(name)
    }

    fn list(&mut self) -> io::Result<Vec<String>> {
        let mut names = self.files.list()?;
        let changed = self.changed();
        names.retain(|name| !changed.contains_key(name));
        let written = changed.iter().filter(|(_, bytes)| bytes.is_some());
        names.extend(written.map(|(name, _)| name.clone()));
        Ok(names)
    }

    fn read(&mut self, name: &str) -> io::Result<Vec<u8>> {
        if self.changed().contains_key(name) {
            return self.read_at(name, 0, usize::MAX);
        }
        self.files.read(name)
    }

    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let changed = self.changed();
        let Some(bytes) = changed.get(name) else {
            return self.files.read_at(name, offset, length);
        };
        let bytes = bytes.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let rest = usize::try_from(offset).ok().and_then(|at| bytes.get(at..));
        let rest = rest.unwrap_or_default();
        Ok(rest[..length.min(rest.len())].to_vec())
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        self.put(name, Vec::new())
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut file = self.take(name)?;
        file.extend_from_slice(bytes);
        self.put(name, file)
    }

    fn overwrite(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut file = match self.take(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            file => file?,
        };
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        file.resize(file.len().max(start + bytes.len()), 0);
        file[start..][..bytes.len()].copy_from_slice(bytes);
        self.put(name, file)
    }

    fn truncate(&mut self, name: &str, length: u64) -> io::Result<()> {
        let mut file = self.take(name)?;
        file.truncate(usize::try_from(length).unwrap_or(usize::MAX));
        self.put(name, file)
    }

    fn sync(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let file = self.take(from)?;
        self.put(to, file)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.changed().insert(name.to_owned(), None);
        Ok(())
    }
}
