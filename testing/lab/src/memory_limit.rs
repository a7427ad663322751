//! A memory cgroup for one process.

use std::fs;
use std::path::{Path, PathBuf};

use crate::LabError;

/// A cgroup whose process is killed if it needs more memory. Dropping this lets it out.
#[derive(Debug)]
pub struct MemoryLimit {
    path: PathBuf,
    pid: u32,
}

impl MemoryLimit {
    /// Puts a process into a new cgroup, of version 1 or 2. What it has allocated before doesn't count.
    ///
    /// # Errors
    /// Without root, or without the memory controller.
    pub fn new(pid: u32, bytes: u64) -> Result<MemoryLimit, LabError> {
        let first = Path::new("/sys/fs/cgroup/memory");
        let (root, file) = match first.join("memory.limit_in_bytes").exists() {
            true => (first, "memory.limit_in_bytes"),
            false => (Path::new("/sys/fs/cgroup"), "memory.max"),
        };
        let path = root.join(format!("electrode-{pid}"));
        let failed = || LabError::io(format!("making the memory cgroup {}", path.display()));
        fs::create_dir(&path).map_err(failed())?;
        let limit = MemoryLimit {
            path: path.clone(),
            pid,
        };
        fs::write(path.join(file), bytes.to_string()).map_err(failed())?;
        fs::write(path.join("cgroup.procs"), pid.to_string()).map_err(failed())?;
        Ok(limit)
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        let members = fs::read_to_string(self.path.join("cgroup.procs")).unwrap_or_default();
        if !members.is_empty() {
            let _ = fs::write(
                self.path.with_file_name("cgroup.procs"),
                self.pid.to_string(),
            );
        }
        let _ = fs::remove_dir(&self.path);
    }
}
