//! The data directory, which one `dev` uses at a time.

use std::fs::{self, File, TryLockError};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use electrode_config::Config;

/// The file that is locked. It also marks the directory as one of `dev`.
const LOCK: &str = "dev.lock";

/// A locked data directory.
pub(super) struct DataDir {
    path: PathBuf,
    _lock: File,
}

impl DataDir {
    /// Creates the directory if it is missing.
    pub(super) fn open(path: &Path) -> Result<DataDir> {
        let flag = format!("the data directory {}", path.display());
        fs::create_dir_all(path)
            .with_context(|| format!("{flag} can't be created: use --data-dir or --temporary"))?;
        // The printed commands have to work in any directory.
        let path = path.canonicalize().context(flag.clone())?;
        let mut entries = fs::read_dir(&path).context(flag.clone())?.flatten();
        if entries.any(|entry| entry.file_name() != "lost+found") && !path.join(LOCK).exists() {
            bail!(
                "{flag} has files that `electrode dev` didn't write: name an empty or new directory with --data-dir"
            );
        }
        let lock = File::create(path.join(LOCK)).context(flag.clone())?;
        match lock.try_lock() {
            Ok(()) => Ok(DataDir { path, _lock: lock }),
            Err(TryLockError::WouldBlock) => bail!(
                "{flag} is in use by another `electrode dev`: stop that, or use --data-dir or --temporary"
            ),
            Err(TryLockError::Error(error)) => Err(error).context(flag),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The first group's configuration in the last run, if there was one.
    pub(super) fn config(&self) -> Result<Option<Config>> {
        let file = Some(self.path.join("config.txt")).filter(|it| it.exists());
        Ok(file.map(Config::load).transpose()?)
    }

    /// The first replica's address in earlier runs, if there were any. The replicas store their
    /// addresses, so a group can't move between the loopback device and namespaces.
    pub(super) fn address(&self, accelerate: bool) -> Result<Option<Ipv4Addr>> {
        let file = self.path.join("config.txt");
        let Some(config) = self.config()? else {
            return Ok(None);
        };
        let addresses = config.resolve()?;
        let Some(IpAddr::V4(address)) = addresses.first().map(|first| first.ip()) else {
            bail!("{}: the first replica has no IPv4 address", file.display());
        };
        if address.is_loopback() == accelerate {
            let with = if accelerate { "without" } else { "with" };
            bail!(
                "--data-dir {} was created {with} --accelerate, and its replicas keep their \
                 addresses: run it {with} --accelerate, or name another directory",
                self.path.display()
            );
        }
        Ok(Some(address))
    }
}
