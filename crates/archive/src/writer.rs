//! Adds to an archive, and removes what is older than the retention time.
//!
//! Only what the manifest names is part of the archive. A start removes the rest.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use electrode_vr::{LogChunk, LogEnd, OpNumber, UnixTime};
use nix::fcntl::{PosixFadviseAdvice::POSIX_FADV_DONTNEED, posix_fadvise};

use super::manifest::{self, Checkpoint, Manifest, Segment};
use super::record;

/// A checkpoint has this name while it is fetched.
pub(super) const FETCHED: &str = "checkpoint-fetched";

/// A segment ends at so many bytes. A checkpoint is due after at least as many.
const SEGMENT_BYTES: u64 = 256 << 20;

/// A checkpoint is also due after one part in so many of the retention time.
const CHECKPOINTS: u64 = 4;

/// The directory of an archive, which no other process writes.
pub(super) struct Directory {
    pub(super) path: PathBuf,
    _lock: File,
}

impl Directory {
    /// Creates and locks it.
    pub(super) fn take(path: &Path) -> Result<Directory> {
        let name = path.display();
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        let lock = created
            .and_then(|()| File::open(path))
            .with_context(|| name.to_string())?;
        ensure!(
            lock.try_lock().is_ok(),
            "{name}: another `electrode archive` writes it"
        );
        Ok(Directory {
            path: path.to_owned(),
            _lock: lock,
        })
    }

    /// The same for the archive of a group. Also returns its manifest if it has one.
    pub(super) fn lock(path: &Path) -> Result<(Directory, Option<Manifest>)> {
        let (directory, name) = (Directory::take(path)?, path.display());
        ensure!(
            !super::is_of_cluster(path),
            "{name} is the archive of a cluster: give --cluster"
        );
        let manifest = Manifest::read(path)?;
        let is_harmless = |it: &String| it == manifest::NEW_NAME || super::replaced::is_foreign(it);
        ensure!(
            manifest.is_some() || directory.names()?.iter().all(is_harmless),
            "{name} has files, but no {}; name an archive or an empty directory",
            manifest::NAME
        );
        Ok((directory, manifest))
    }

    pub(super) fn names(&self) -> Result<Vec<String>> {
        let names =
            fs::read_dir(&self.path)?.map(|it| Ok(it?.file_name().to_string_lossy().into()));
        names.collect()
    }
}

pub(super) struct Writer {
    pub(super) directory: Directory,
    pub(super) manifest: Manifest,
    /// The last segment, once something was appended to it.
    file: Option<File>,
    /// The last op in the manifest on disk, and the bytes since.
    pub(super) durable: OpNumber,
    pub(super) unsynced: u64,
}

impl Writer {
    /// Frees room first, since the disk may be full. `oldest` is as in [`Writer::expire`].
    pub(super) fn open(
        directory: Directory,
        manifest: Manifest,
        oldest: UnixTime,
    ) -> Result<Writer> {
        let last = *manifest.last();
        let path = directory.path.join(last.name());
        let length = path.metadata().map_or(0, |it| it.len());
        if length < last.bytes {
            bail!(
                "{} has {length} bytes of {}: it is truncated. Keep this archive for the time before, and \
                 start a new one in another directory",
                path.display(),
                last.bytes
            );
        }
        let mut writer = Writer {
            directory,
            manifest,
            file: None,
            durable: last.end,
            unsynced: 0,
        };
        // After a power cut no earlier manifest may return, which could name those files.
        File::open(&writer.directory.path)?.sync_all()?;
        writer.remove_unlisted(true)?;
        if length > last.bytes {
            let cut = File::options()
                .write(true)
                .open(&path)
                .and_then(|file| file.set_len(last.bytes));
            cut.with_context(|| format!("writing {}", path.display()))?;
        }
        writer.expire(oldest)?;
        writer.sync()?;
        Ok(writer)
    }

    pub(super) fn end(&self) -> LogEnd {
        self.manifest.last().log_end()
    }

    fn path_of_last(&self) -> PathBuf {
        self.directory.path.join(self.manifest.last().name())
    }

    /// Appends the chunk that follows [`Writer::end`].
    pub(super) fn append(&mut self, chunk: &LogChunk) -> Result<()> {
        let last = *self.manifest.last();
        let has_checkpoint = |it: &Checkpoint| last.after < it.op && it.op <= last.end;
        if last.bytes >= SEGMENT_BYTES
            || self.manifest.checkpoints.last().is_some_and(has_checkpoint)
        {
            self.begin_segment(Segment::after(last.log_end(), last.complete_until))?;
        }
        let (path, record) = (
            self.path_of_last(),
            record::encode(chunk, self.manifest.group),
        );
        let last = self.manifest.last_mut();
        let mut write = || {
            let file = match &mut self.file {
                Some(file) => file,
                None => {
                    let file = File::options()
                        .append(true)
                        .create(true)
                        .mode(0o600)
                        .open(&path)?;
                    file.set_len(last.bytes)?;
                    self.file.insert(file)
                }
            };
            record.iter().try_for_each(|part| file.write_all(part))?;
            // This starts the write to disk, so the next sync waits less.
            let _ = posix_fadvise(&*file, last.bytes.cast_signed(), 0, POSIX_FADV_DONTNEED);
            io::Result::Ok(())
        };
        write().with_context(|| format!("writing {}", path.display()))?;
        (last.end, last.digest) = (chunk.end.op, chunk.end.digest);
        let bytes: u64 = record.iter().map(|part| part.len() as u64).sum();
        last.bytes += bytes;
        self.unsynced += bytes;
        Ok(())
    }

    fn begin_segment(&mut self, segment: Segment) -> Result<()> {
        self.sync()?;
        self.file = None;
        self.manifest.segments.push(segment);
        Ok(())
    }

    /// Goes on after a gap.
    pub(super) fn skip_to(&mut self, end: LogEnd) -> Result<()> {
        self.begin_segment(Segment::after(end, UnixTime(0)))?;
        self.sync()
    }

    /// Makes everything durable.
    pub(super) fn sync(&mut self) -> Result<()> {
        if let Some(file) = self.file.as_ref().filter(|_| self.unsynced > 0) {
            let synced = file.sync_data();
            synced.with_context(|| format!("writing {}", self.path_of_last().display()))?;
        }
        self.manifest.write(&self.directory.path)?;
        (self.durable, self.unsynced) = (self.end().op, 0);
        Ok(())
    }

    /// Whether a restore would otherwise be impossible or slow, or old files couldn't be removed.
    pub(super) fn needs_checkpoint(&self, now: UnixTime, retention_ms: u64) -> bool {
        let run = self
            .manifest
            .runs()
            .next_back()
            .expect("there is a segment");
        let Some(last) = self
            .manifest
            .checkpoints
            .last()
            .filter(|it| it.op >= run[0].after)
        else {
            return true;
        };
        let since: u64 = run
            .iter()
            .filter(|it| it.after >= last.op)
            .map(|it| it.bytes)
            .sum();
        let is_old = now.0.saturating_sub(last.time.0) >= retention_ms / CHECKPOINTS;
        since >= last.bytes.max(SEGMENT_BYTES) || is_old && self.end().op > last.op
    }

    /// Takes the file [`FETCHED`].
    pub(super) fn add(&mut self, checkpoint: Checkpoint) -> Result<()> {
        let [from, to] = [FETCHED, &checkpoint.name()].map(|it| self.directory.path.join(it));
        fs::rename(from, &to).with_context(|| to.display().to_string())?;
        // The manifest must not name it before a power cut keeps its name.
        File::open(&self.directory.path)?.sync_all()?;
        self.manifest.checkpoints.retain(|it| it.op < checkpoint.op);
        self.manifest.checkpoints.push(checkpoint);
        self.sync()
    }

    /// Removes what no moment from this time on needs.
    pub(super) fn expire(&mut self, oldest: UnixTime) -> Result<()> {
        let Manifest {
            checkpoints,
            segments,
            ..
        } = &mut self.manifest;
        let Some(first) = checkpoints.iter().rposition(|it| it.time <= oldest) else {
            return Ok(());
        };
        let needed = segments
            .iter()
            .rposition(|it| it.after <= checkpoints[first].op);
        if checkpoints.drain(..first).len() + segments.drain(..needed.unwrap_or(0)).len() == 0 {
            return Ok(());
        }
        match self.sync() {
            // Only the expired files can make room for the manifest that no longer names them.
            Err(error) if is_disk_full(&error) && self.unsynced == 0 => {
                self.remove_unlisted(false)?;
                self.sync()
            }
            synced => synced.and_then(|()| self.remove_unlisted(false)),
        }
    }

    fn remove_unlisted(&self, is_start: bool) -> Result<()> {
        let segments = self.manifest.segments.iter().map(Segment::name);
        let listed: Vec<_> = segments
            .chain(self.manifest.checkpoints.iter().map(Checkpoint::name))
            .collect();
        let is_number = |text: &str| text.len() == 20 && text.parse::<u64>().is_ok();
        for name in self.directory.names()? {
            let checkpoint =
                (name.strip_prefix("checkpoint-")).and_then(|it| it.strip_suffix(".backup"));
            let is_ours = checkpoint
                .or(name.strip_prefix("log-"))
                .is_some_and(is_number)
                || is_start && name.starts_with(FETCHED);
            if is_ours && !listed.contains(&name) {
                let path = self.directory.path.join(name);
                fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
            }
        }
        Ok(())
    }
}

fn is_disk_full(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    matches!(
        kind,
        Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
    )
}
