//! A file system that forgets unsynced bytes, or keeps only a part of them: for tests, and for the
//! simulator's disks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::files::Files;

/// The preallocated zeros of a file: more than a record has, and few enough to be quick.
const ZEROS: usize = 200;

/// One directory: as programs see it, and as it would be after a power cut.
#[derive(Clone, Debug, Default)]
pub struct Forgetful(Arc<Mutex<Disk>>);

/// The state of the directory.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// Each file's bytes as programs see them.
    pub seen: BTreeMap<String, Vec<u8>>,
    /// Bytes of each file as last synced, even if the name isn't durable yet.
    synced: BTreeMap<String, Vec<u8>>,
    /// The part of each file that a program was told is durable.
    confirmed: BTreeMap<String, Confirmed>,
    /// The start of each append to a file since its last sync.
    appended: BTreeMap<String, Vec<usize>>,
    /// Ranges of each file that were synced together with a later append.
    together: BTreeMap<String, Vec<Range<usize>>>,
    /// Bytes of each file that a failed sync has left in the cache only. Linux marks such pages
    /// clean: programs still read them, but no later sync writes them unless they are written again.
    clean: BTreeMap<String, BTreeSet<usize>>,
    /// The files that have zeros behind their bytes; false if those are truncated, but that isn't synced.
    preallocated: BTreeMap<String, bool>,
    /// Names as last synced.
    names: Vec<String>,
    /// Operations that still succeed, all if None. The ones after them fail with `error`.
    pub left: Option<usize>,
    /// The error of a failing operation: a full disk, unless a test sets another.
    pub error: Failing,
    /// The birth time of all files. A test changes it to make them copies.
    pub birth: Option<u128>,
    /// How many bytes of each file were last dropped from the page cache.
    #[cfg(test)]
    pub(crate) uncached: BTreeMap<String, u64>,
}

/// The error that operations fail with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failing(pub io::ErrorKind);

impl Default for Failing {
    fn default() -> Failing {
        Failing(io::ErrorKind::StorageFull)
    }
}

/// How much of a file a program was told is durable, whatever the file itself says. A power cut
/// doesn't change it: bytes that survive by luck were never confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Confirmed {
    /// Bytes.
    pub length: usize,
    /// Bytes that were confirmed before the last sync that confirmed more.
    pub before: usize,
}

impl Disk {
    /// The part of a file that a program was told is durable.
    #[must_use]
    pub fn confirmed(&self, name: &str) -> Confirmed {
        self.confirmed.get(name).copied().unwrap_or_default()
    }

    /// The ranges of a file that were synced together with a later append.
    #[must_use]
    pub fn synced_together(&self, name: &str) -> &[Range<usize>] {
        self.together.get(name).map_or(&[], Vec::as_slice)
    }

    /// Forgets what was confirmed for a file of this name.
    fn forget(&mut self, name: &str) {
        self.confirmed.remove(name);
        self.appended.remove(name);
        self.together.remove(name);
        self.clean.remove(name);
        self.preallocated.remove(name);
    }

    /// A sync has failed: the file's unsynced bytes aren't dirty any more.
    fn mark_clean(&mut self, name: &str) {
        let synced = self.synced.get(name).map_or(&[][..], Vec::as_slice);
        let seen = self.seen.get(name).into_iter().flatten().enumerate();
        let unsynced = seen.filter(|(at, byte)| synced.get(*at) != Some(byte));
        let clean = unsynced.map(|(at, _)| at).collect();
        self.clean.insert(name.to_owned(), clean);
    }

    fn spend(&mut self) -> io::Result<()> {
        match &mut self.left {
            Some(0) => Err(self.error.0.into()),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn file(&mut self, name: &str) -> io::Result<&mut Vec<u8>> {
        self.seen
            .get_mut(name)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Cuts the power. Files keep their synced bytes. Of unsynced bytes a part may be there, with
    /// wrong bytes in it. `below` draws a number below its argument, or 0.
    pub fn lose_power(&mut self, mut below: impl FnMut(usize) -> usize) {
        let mut after = BTreeMap::new();
        for (name, seen) in &self.seen {
            let kept = self.names.contains(name);
            if !kept && below(2) == 0 {
                continue;
            }
            let mut bytes = self.synced.get(name).cloned().unwrap_or_default();
            let front = bytes.len().min(seen.len());
            let differs = |at: &usize| bytes[*at] != seen[*at];
            let changed = (0..front).find(differs).zip((0..front).rfind(differs));
            if let Some((first, last)) = changed {
                // An overwrite that wasn't synced is on disk not at all, wholly, or in part.
                let new = match below(3) {
                    0 => first,
                    1 => last + 1,
                    _ => first + below(last + 2 - first),
                };
                bytes[first..new].copy_from_slice(&seen[first..new]);
            }
            if let Some(since) = seen.get(bytes.len()..) {
                // The length may be on disk without all of the bytes.
                let length = match below(3) {
                    0 => since.len(),
                    _ => below(since.len() + 1),
                };
                let mut since = since[..length].to_vec();
                if !since.is_empty() && below(2) == 0 {
                    let at = below(since.len());
                    let end = match below(2) {
                        0 => since.len(),
                        _ => at + 1 + below(since.len() - at),
                    };
                    since[at..end].fill(0);
                }
                bytes.extend(since);
            }
            if self.preallocated.contains_key(name) {
                bytes.resize(bytes.len() + below(ZEROS + 1), 0);
            }
            after.insert(name.clone(), bytes);
        }
        self.names = after.keys().cloned().collect();
        self.confirmed.retain(|name, _| after.contains_key(name));
        self.together.retain(|name, _| after.contains_key(name));
        self.appended.clear();
        self.preallocated.clear();
        self.clean.clear();
        self.synced = after.clone();
        self.seen = after;
        self.left = None;
    }
}

impl Forgetful {
    /// The state of the directory, for tests that look at it or tamper with it.
    pub fn disk(&self) -> MutexGuard<'_, Disk> {
        // Bytes and names are consistent even after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Another directory with the same files.
    #[must_use]
    pub fn copy(&self) -> Forgetful {
        Forgetful(Arc::new(Mutex::new(self.disk().clone())))
    }

    /// Changes or removes a file without the program's knowledge; confirmed bytes stay confirmed.
    pub fn tamper(&self, name: &str, bytes: Option<Vec<u8>>) {
        let mut disk = self.disk();
        disk.clean.remove(name);
        disk.preallocated.remove(name);
        match bytes {
            Some(bytes) => {
                disk.seen.insert(name.to_owned(), bytes.clone());
                disk.synced.insert(name.to_owned(), bytes);
            }
            None => {
                disk.seen.remove(name);
                disk.synced.remove(name);
            }
        }
    }

    /// The newest file of the log, if there is one.
    #[must_use]
    pub fn last_log(&self) -> Option<String> {
        let disk = self.disk();
        let mut names = disk.seen.keys().filter(|name| name.starts_with("log-"));
        names.next_back().cloned()
    }
}

impl Files for Forgetful {
    fn another(&self) -> Forgetful {
        self.clone()
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("/disk").join(name)
    }

    fn birth(&self, _name: &str) -> Option<u128> {
        self.disk().birth
    }

    #[cfg(test)]
    fn uncache(&self, name: &str, length: u64) {
        self.disk().uncached.insert(name.to_owned(), length);
    }

    fn list(&mut self) -> io::Result<Vec<String>> {
        Ok(self.disk().seen.keys().cloned().collect())
    }

    fn read(&mut self, name: &str) -> io::Result<Vec<u8>> {
        let mut disk = self.disk();
        let mut bytes = disk.file(name)?.clone();
        if disk.preallocated.get(name) == Some(&true) {
            bytes.resize(bytes.len() + ZEROS, 0);
        }
        Ok(bytes)
    }

    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut disk = self.disk();
        let file = disk.file(name)?;
        let start = usize::try_from(offset).map_or(file.len(), |at| at.min(file.len()));
        let end = start.saturating_add(length).min(file.len());
        Ok(file[start..end].to_vec())
    }

    fn reads_ahead(&self) -> bool {
        cfg!(test)
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend()?;
        disk.seen.insert(name.to_owned(), Vec::new());
        disk.synced.remove(name);
        disk.forget(name);
        Ok(())
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend()?;
        let file = disk.file(name)?;
        let start = file.len();
        file.extend_from_slice(bytes);
        disk.appended
            .entry(name.to_owned())
            .or_default()
            .push(start);
        Ok(())
    }

    fn preallocate(&mut self, name: &str, _: u64) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend()?;
        disk.preallocated.insert(name.to_owned(), true);
        Ok(())
    }

    fn overwrite(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend()?;
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let end = start + bytes.len();
        let file = disk.seen.entry(name.to_owned()).or_default();
        file.resize(file.len().max(end), 0);
        file[start..end].copy_from_slice(bytes);
        if let Some(clean) = disk.clean.get_mut(name) {
            clean.retain(|at| !(start..end).contains(at));
        }
        Ok(())
    }

    fn truncate(&mut self, name: &str, length: u64) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend()?;
        let length = usize::try_from(length).map_err(io::Error::other)?;
        disk.file(name)?.truncate(length);
        if let Some(has_zeros) = disk.preallocated.get_mut(name) {
            *has_zeros = false;
        }
        if let Some(confirmed) = disk.confirmed.get_mut(name) {
            confirmed.length = confirmed.length.min(length);
            confirmed.before = confirmed.before.min(length);
        }
        if let Some(clean) = disk.clean.get_mut(name) {
            clean.retain(|at| *at < length);
        }
        disk.appended.remove(name);
        if let Some(together) = disk.together.get_mut(name) {
            together.retain(|range| range.end <= length);
        }
        Ok(())
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend().inspect_err(|_| disk.mark_clean(name))?;
        let mut bytes = disk.file(name)?.clone();
        for at in disk.clean.get(name).into_iter().flatten() {
            let old = disk.synced.get(name).and_then(|synced| synced.get(*at));
            bytes[*at] = old.copied().unwrap_or(0);
        }
        (disk.preallocated).retain(|known, has_zeros| *has_zeros || known != name);
        let appended = disk.appended.remove(name).unwrap_or_default();
        if let [first, .., last] = appended[..] {
            let together = disk.together.entry(name.to_owned()).or_default();
            together.push(first..last);
        }
        let known = disk.confirmed(name);
        if known.length < bytes.len() {
            let confirmed = Confirmed {
                length: bytes.len(),
                before: known.length,
            };
            disk.confirmed.insert(name.to_owned(), confirmed);
        }
        disk.synced.insert(name.to_owned(), bytes);
        Ok(())
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend()?;
        disk.names = disk.seen.keys().cloned().collect();
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend()?;
        let bytes = std::mem::take(disk.file(from)?);
        disk.seen.remove(from);
        disk.seen.insert(to.to_owned(), bytes);
        if let Some(bytes) = disk.synced.remove(from) {
            disk.synced.insert(to.to_owned(), bytes);
        }
        let clean = disk.clean.remove(from).unwrap_or_default();
        disk.clean.insert(to.to_owned(), clean);
        if let Some(confirmed) = disk.confirmed.remove(from) {
            disk.confirmed.insert(to.to_owned(), confirmed);
        }
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.spend()?;
        disk.seen.remove(name);
        disk.forget(name);
        Ok(())
    }
}
