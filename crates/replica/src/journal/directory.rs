//! The file system that a replica's log is on.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use electrode_journal::Files;
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use rustix::io::Errno;

use super::room::Room;

/// Bytes that are allocated ahead of the log.
const AHEAD: u64 = 1 << 20;

/// The same on a disk that is nearly full, where a checkpoint needs the room.
const AHEAD_IF_LOW: u64 = 16 << 10;

/// Most bytes of one read. Longer ones of a file that isn't cached take up to twice the time.
const READ_AT_ONCE: usize = 2 << 20;

/// A read of at most so many bytes doesn't ask for the file's length. After a `stat`, Linux gives the next write a new
/// timestamp, and its sync may have to write the inode too. The log's end is read after most syncs.
const SHORT_READ: usize = 4096;

/// Zeros are written a page at a time. Longer writes get larger folios, of which each sync writes more.
static ZEROS: [u8; 4096] = [0; 4096];

/// The reads of this process so far. While they grow, a start makes progress.
pub(crate) static READS: AtomicU64 = AtomicU64::new(0);

/// A directory of the real file system. The file that was written last stays open.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    open: Option<(String, Open)>,
    /// With this, a write first allocates its blocks, and waits while there are none.
    room: Option<Arc<Room>>,
}

#[derive(Debug)]
struct Open {
    file: File,
    /// Where the next append goes, and up to where blocks are allocated.
    end: u64,
    allocated: u64,
}

fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

/// Repeats something that writes no data, while it fails for lack of room.
fn with_room<T>(room: Option<&Room>, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match (work(), room) {
            (Err(error), Some(room)) if is_full(&error) && room.make_or_wait() => {}
            (result, room) => {
                room.inspect(|room| room.go_on());
                return result;
            }
        }
    }
}

/// Allocates a range of a file without changing its length.
fn allocate(file: &File, room: &Room, (from, to): (u64, u64)) -> io::Result<()> {
    match fallocate(file, FallocateFlags::KEEP_SIZE, from, to - from) {
        Err(Errno::OPNOTSUPP) if room.has(to - from) => Ok(()),
        Err(Errno::OPNOTSUPP) => Err(ErrorKind::StorageFull.into()),
        Err(Errno::INTR) => allocate(file, room, (from, to)),
        result => Ok(result?),
    }
}

impl Directory {
    /// The directory has to exist.
    pub(crate) fn new(path: &Path) -> Directory {
        Directory {
            path: path.to_owned(),
            open: None,
            room: None,
        }
    }

    /// The same directory, whose writes wait for room. Other handles to it don't.
    pub(super) fn waiting_for(self, room: &Arc<Room>) -> Directory {
        let room = Some(Arc::clone(room));
        Directory { room, ..self }
    }

    fn file(&mut self, name: &str) -> io::Result<&mut Open> {
        if self.open.as_ref().is_none_or(|(open, _)| open != name) {
            let file = File::options().write(true).open(self.path.join(name))?;
            let end = file.metadata()?.len();
            let allocated = end;
            self.open = Some((
                name.to_owned(),
                Open {
                    file,
                    end,
                    allocated,
                },
            ));
        }
        let (_, open) = self.open.as_mut().expect("it was just opened");
        Ok(open)
    }

    /// The file, with blocks for so many more bytes.
    fn file_with_room(&mut self, name: &str, bytes: u64, waits: bool) -> io::Result<&mut Open> {
        let room = self.room.clone();
        let open = self.file(name)?;
        let end = open.end + bytes;
        if let Some(room) = room.as_deref().filter(|_| end > open.allocated) {
            let up_to = |end| allocate(&open.file, room, (open.allocated, end)).map(|()| end);
            let exactly = |_| with_room(waits.then_some(room), || up_to(end));
            let ahead = up_to(end + if room.is_low() { AHEAD_IF_LOW } else { AHEAD });
            if ahead.is_ok() {
                // A small disk fills up between two measurements of the thread.
                room.follow();
            }
            open.allocated = ahead.or_else(exactly)?;
        }
        Ok(open)
    }
}

impl Files for Directory {
    fn another(&self) -> Directory {
        Directory::new(&self.path)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn birth(&self, name: &str) -> Option<u128> {
        let created = fs::metadata(self.path(name)).ok()?.created().ok()?;
        Some(
            created
                .duration_since(std::time::UNIX_EPOCH)
                .ok()?
                .as_nanos(),
        )
    }

    fn list(&mut self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        Ok(names)
    }

    fn read(&mut self, name: &str) -> io::Result<Vec<u8>> {
        self.read_at(name, 0, usize::MAX)
    }

    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        READS.fetch_add(1, Ordering::Relaxed);
        let mut file = File::open(self.path.join(name))?;
        let left = if length <= SHORT_READ {
            u64::MAX
        } else {
            file.metadata()?.len().saturating_sub(offset)
        };
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(usize::try_from(left).map_or(length, |left| left.min(length)))?;
        file.seek(SeekFrom::Start(offset))?;
        loop {
            let step = (length - bytes.len()).min(READ_AT_ONCE);
            if step == 0 || (&file).take(step as u64).read_to_end(&mut bytes)? < step {
                return Ok(bytes);
            }
        }
    }

    fn length(&self, name: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.path.join(name))?.len())
    }

    fn reads_ahead(&self) -> bool {
        true
    }

    fn uncache(&self, name: &str, length: u64) {
        if let Ok(file) = File::open(self.path.join(name)) {
            let _ = fadvise(file, 0, NonZeroU64::new(length), Advice::DontNeed);
        }
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        self.open = None;
        // Logs, checkpoints and backups hold users' data.
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(0o600);
        with_room(self.room.as_deref(), || options.open(self.path.join(name))).map(drop)
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let open = self.file_with_room(name, bytes.len() as u64, true)?;
        open.file.write_all_at(bytes, open.end)?;
        open.end += bytes.len() as u64;
        Ok(())
    }

    fn preallocate(&mut self, name: &str, length: u64) -> io::Result<()> {
        if self.room.as_deref().is_some_and(Room::is_low) {
            return Ok(());
        }
        let bytes = length.saturating_sub(self.file(name)?.end);
        let open = match self.file_with_room(name, bytes, false) {
            Err(error) if is_full(&error) => return Ok(()),
            open => open?,
        };
        let mut at = open.end;
        while at < length {
            let zeros = &ZEROS[at as usize % ZEROS.len()..];
            let zeros = &zeros[..zeros.len().min((length - at) as usize)];
            open.file.write_all_at(zeros, at)?;
            at += zeros.len() as u64;
        }
        Ok(())
    }

    fn overwrite(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let path = self.path.join(name);
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        let (room, end) = (self.room.as_deref(), offset + bytes.len() as u64);
        let file = with_room(room, || options.open(&path))?;
        let length = file.metadata()?.len();
        if let Some(room) = room.filter(|_| length < end) {
            with_room(Some(room), || allocate(&file, room, (length, end)))?;
        }
        file.write_all_at(bytes, offset)?;
        if let Some((_, open)) = self.open.as_mut().filter(|it| it.0 == name && length < end) {
            (open.end, open.allocated) = (end, end);
        }
        Ok(())
    }

    fn truncate(&mut self, name: &str, length: u64) -> io::Result<()> {
        let open = self.file(name)?;
        (open.end, open.allocated) = (length, length);
        open.file.set_len(length)
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        match &self.open {
            Some((open, Open { file, .. })) if open == name => file.sync_data(),
            // The open file may be preallocated, so its end would be forgotten.
            _ => File::options()
                .write(true)
                .open(self.path.join(name))?
                .sync_data(),
        }
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.open = None;
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.open.take_if(|open| open.0 == name);
        let path = self.path.join(name);
        match &self.room {
            Some(room) => room.remove(&path),
            None => fs::remove_file(path),
        }
    }
}
