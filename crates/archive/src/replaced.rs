//! Keeps the files that a restore replaces in a subdirectory. The directory itself may be a mount point, or belong to systemd.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use electrode_replica::saved::now;

use super::cluster::{OtherCluster, parts, stored_retention};
use super::manifest::{self, Manifest};
use super::replicas::OtherGroup;
use super::writer::Directory;

/// The start of such a subdirectory's name, and its name until it has all files.
const REPLACED: &str = "replaced-";
const UNFINISHED: &str = "replaced-unfinished";

/// Whether an entry of an archive's directory belongs to no archive that is written there.
pub(super) fn is_foreign(name: &str) -> bool {
    name == "lost+found" || name.starts_with(REPLACED)
}

/// Moves the chosen entries into a new subdirectory, and returns that if there were any. After a crash it continues.
pub fn set_aside(directory: &Path, is_chosen: impl Fn(&str) -> bool) -> Result<Option<PathBuf>> {
    let unfinished = directory.join(UNFINISHED);
    let finish = || {
        let names = (now().0..).map(|time| directory.join(format!("{REPLACED}{time}")));
        let kept = names
            .into_iter()
            .find(|it| !it.exists())
            .expect("the times don't end");
        File::open(&unfinished)?.sync_all()?;
        fs::rename(&unfinished, &kept)?;
        File::open(directory)?.sync_all().map(|()| kept)
    };
    let move_entries = || {
        let entries = fs::read_dir(directory)?.collect::<std::io::Result<Vec<_>>>()?;
        let mut names: Vec<_> = entries.iter().map(fs::DirEntry::file_name).collect();
        names.retain(|name| name.to_str().is_some_and(&is_chosen));
        // A program that has run since the crash has other files under the same names.
        if names.iter().any(|name| unfinished.join(name).exists()) {
            finish()?;
        }
        for name in names {
            fs::create_dir_all(&unfinished)?;
            fs::rename(directory.join(&name), unfinished.join(name))?;
        }
        unfinished.exists().then(finish).transpose()
    };
    move_entries().with_context(|| format!("moving the old files of {}", directory.display()))
}

/// Whether an archiver has ended since other groups than its own answer.
#[must_use]
pub fn is_of_other_groups(error: &anyhow::Error) -> bool {
    error.is::<OtherGroup>() || error.is::<OtherCluster>()
}

/// Whether [`renew`] was interrupted.
#[must_use]
pub fn is_being_renewed(directory: &Path) -> bool {
    directory.join(UNFINISHED).exists()
}

/// Makes room for a new archive. Returns the retention of the old one.
pub fn renew(directory: &Path) -> Result<Option<Duration>> {
    let _locked = Directory::take(directory)?;
    let own = Manifest::read(directory).ok().flatten();
    let retention = own.and_then(|it| it.retention_ms.map(Duration::from_millis));
    let retention = retention.or_else(|| stored_retention(directory));
    if let Some(kept) = set_aside(directory, |name| !is_foreign(name))? {
        eprintln!(
            "a restored group answers, so a new archive begins. The old one is {}: delete it when you no longer need it",
            kept.display()
        );
    }
    Ok(retention)
}

/// The archives that [`renew`] has kept in a directory, the latest last.
#[must_use]
pub fn earlier_archives(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let kept = entries.filter(|it| it.file_name().to_string_lossy().starts_with(REPLACED));
    let mut paths: Vec<_> = kept.map(|entry| entry.path()).collect();
    paths.retain(|path| path.join(manifest::NAME).exists() || !parts(path).is_empty());
    paths.sort();
    paths
}

/// A value that changes whenever the latest moment of an archive does; empty for anything but an archive.
#[must_use]
pub fn latest_moments(directory: &Path) -> Vec<(u64, u64)> {
    let paths = parts(directory).into_iter().map(|(_, path)| path);
    let manifests =
        (paths.chain([directory.to_owned()])).filter_map(|it| Manifest::read(&it).ok()?);
    let ends = manifests.map(|manifest| *manifest.last());
    ends.map(|last| (last.end.0, last.complete_until.0))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_move_continues_and_overwrites_nothing() {
        for (later, directories) in [("b", 1), ("a", 2)] {
            let directory = tempfile::tempdir().unwrap();
            let directory = directory.path();
            fs::create_dir(directory.join(UNFINISHED)).unwrap();
            for file in [&format!("{UNFINISHED}/a"), later, "stays"] {
                fs::write(directory.join(file), "").unwrap();
            }
            let kept = set_aside(directory, |name| name.len() == 1)
                .unwrap()
                .unwrap();
            assert!(kept.join("a").exists() && kept.join(later).exists());
            assert_eq!(fs::read_dir(directory).unwrap().count(), directories + 1);
            assert_eq!(set_aside(directory, |name| name.len() == 1).unwrap(), None);
        }
    }
}
