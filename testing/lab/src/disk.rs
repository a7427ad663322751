//! A file system of its own on a loop device. It can be made slow, full, or unresponsive.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::LabError;

/// How long a slow disk works between two pauses.
const WORKS: Duration = Duration::from_millis(5);

/// A file system of its own. Dropping this unmounts it; processes that use it must have ended
/// before.
#[derive(Debug)]
pub struct Disk {
    place: PathBuf,
}

impl Disk {
    /// Makes a file system (ext4) of this size, and mounts it at `place`, a new directory in a
    /// lab's scratch directory. It is unmounted with the lab at the latest.
    ///
    /// # Errors
    /// Without root, `mkfs.ext4`, `mount` or loop devices; or if the machine has no room.
    pub fn new(place: &Path, bytes: u64) -> Result<Disk, LabError> {
        let image = place.with_extension("image");
        let file = std::fs::File::create(&image).and_then(|file| file.set_len(bytes));
        file.map_err(LabError::io(format!("making {}", image.display())))?;
        std::fs::create_dir_all(place)
            .map_err(LabError::io(format!("making {}", place.display())))?;
        run(Command::new("mkfs.ext4").arg("-q").arg(&image))?;
        run(Command::new("mount")
            .args(["-o", "loop"])
            .arg(&image)
            .arg(place))?;
        Ok(Disk {
            place: place.to_owned(),
        })
    }

    /// Freezes the file system until the returned value is dropped: every write to it waits.
    ///
    /// # Errors
    /// There is no `fsfreeze` (util-linux), or the kernel refuses.
    pub fn freeze(&self) -> Result<Frozen, LabError> {
        Frozen::new(&self.place)
    }

    /// Loses what hasn't reached the device, as in a power cut. No process may be using it.
    ///
    /// # Errors
    /// The image can't be copied or mounted.
    pub fn cut_power(&self) -> Result<(), LabError> {
        let [image, copy] = ["image", "cut"].map(|extension| self.place.with_extension(extension));
        run(Command::new("cp")
            .arg("--sparse=always")
            .args([&image, &copy]))?;
        run(Command::new("umount").arg(&self.place))?;
        run(Command::new("mv").args([&copy, &image]))?;
        run(Command::new("mount")
            .args(["-o", "loop"])
            .args([&image, &self.place]))
    }

    /// Fills the file system until the returned value is dropped.
    ///
    /// # Errors
    /// The file that fills it can't be made.
    pub fn fill(&self) -> Result<Full, LabError> {
        let path = self.place.join("full");
        let doing = format!("filling {}", path.display());
        std::fs::File::create(&path).map_err(LabError::io(doing))?;
        let full = Full(path);
        full.top_up();
        Ok(full)
    }

    /// Makes each sync take about this long, until the returned value is dropped: the disk works
    /// only for short moments.
    ///
    /// # Errors
    /// As [`Disk::freeze`].
    pub fn slow(&self, sync: Duration) -> Result<Slow, LabError> {
        let over = Arc::new(AtomicBool::new(false));
        let (place, told) = (self.place.clone(), Arc::clone(&over));
        let mut frozen = Some(self.freeze()?);
        let thread = std::thread::Builder::new().name("slow-disk".to_owned());
        let thread = thread.spawn(move || {
            while !told.load(Ordering::Relaxed) {
                std::thread::sleep(sync);
                drop(frozen.take());
                std::thread::sleep(WORKS);
                // If it can't be frozen now, it works for one more round.
                frozen = Frozen::new(&place).ok();
            }
        });
        let thread = thread.map_err(LabError::io("starting a thread"))?;
        Ok(Slow {
            over,
            thread: Some(thread),
        })
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // If this fails, the keeper unmounts it.
        let _ = run(Command::new("umount").arg("-l").arg(&self.place));
    }
}

/// A disk that is frozen until this is dropped.
#[derive(Debug)]
pub struct Frozen(PathBuf);

impl Frozen {
    fn new(place: &Path) -> Result<Frozen, LabError> {
        run(Command::new("fsfreeze").arg("--freeze").arg(place))?;
        Ok(Frozen(place.to_owned()))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let thawed = run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0));
        if let Err(error) = thawed {
            eprintln!("{error}");
        }
    }
}

/// A disk without room until this is dropped.
#[derive(Debug)]
pub struct Full(PathBuf);

impl Full {
    /// Takes the room that has become free since.
    pub fn top_up(&self) {
        let zeros = vec![0; 1 << 20];
        if let Ok(mut file) = std::fs::File::options().append(true).open(&self.0) {
            // Writes until the first error, which means that the disk is full.
            while file.write_all(&zeros).is_ok() {}
        }
    }
}

impl Drop for Full {
    fn drop(&mut self) {
        // A removed file keeps its blocks while another thread's child has it open, and ext4 reuses them only after a commit.
        let _ = std::fs::File::create(&self.0).and_then(|emptied| emptied.sync_all());
        let _ = std::fs::remove_file(&self.0);
    }
}

/// A disk that is slow until this is dropped.
#[derive(Debug)]
pub struct Slow {
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Slow {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(command: &mut Command) -> Result<(), LabError> {
    let doing = format!("running {command:?}");
    let status = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .status()
        .map_err(LabError::io(doing.clone()))?;
    if status.success() {
        return Ok(());
    }
    let source = std::io::Error::other(status.to_string());
    Err(LabError::io(doing)(source))
}
