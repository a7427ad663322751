//! `electrode restore --replace`: restores into a state directory that has a state, and keeps that in a subdirectory.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use electrode_archive::{latest_moments, set_aside};

use crate::replica::directories::{directory, is_state, lock, shards_in};

/// An archive of a running group advances within this time.
const ADVANCES: Duration = Duration::from_secs(3);

/// Fails if an archive still advances, since each machine would get another state. It may be writing its last ops.
pub(super) fn await_last_moment(archive: &Path) -> Result<()> {
    let mut before = latest_moments(archive);
    for _ in 0..2 {
        if !before.is_empty() {
            std::thread::sleep(ADVANCES);
        }
        if std::mem::replace(&mut before, latest_moments(archive)) == before {
            return Ok(());
        }
    }
    bail!(
        "the group of {} still runs, so each machine would get another moment: stop the replicas on all machines first, or give \
         --until a time that has passed",
        archive.display()
    )
}

/// Has `fill` restore into an empty directory. The old state is moved only when that has succeeded.
pub(super) fn run(state_dir: &Path, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let shards = shards_in(state_dir).into_iter();
    let locked = shards.map(|shard| directory(state_dir, shard));
    let locked: Vec<_> = locked
        .filter(|it| it.is_dir())
        .chain([state_dir.to_owned()])
        .collect();
    let _locks = locked
        .iter()
        .map(|it| lock(it))
        .collect::<Result<Vec<_>>>()?;
    let writing = || format!("writing {}", state_dir.display());
    // The replica's user may be another one than that of this command.
    let give = |path: &Path, like: &Path| {
        let owner = fs::metadata(like)?;
        chown(path, Some(owner.uid()), Some(owner.gid()))
    };
    for directory in &locked {
        give(&directory.join("lock"), directory).with_context(writing)?;
    }
    let mut builder = tempfile::Builder::new();
    let new = builder
        .prefix(".restore-")
        .tempdir_in(state_dir)
        .with_context(writing)?;
    give(new.path(), state_dir).with_context(writing)?;
    fill(new.path())?;
    let kept = set_aside(state_dir, is_state)?;
    let install = || {
        for entry in fs::read_dir(new.path())?.collect::<std::io::Result<Vec<_>>>()? {
            if entry.file_name().to_str().is_some_and(is_state) {
                fs::rename(entry.path(), state_dir.join(entry.file_name()))?;
            }
        }
        File::open(state_dir)?.sync_all()
    };
    install().with_context(|| format!("{}; repeat the command", writing()))?;
    if let Some(kept) = kept {
        println!(
            "The old state is in {}: delete it when you no longer need it.",
            kept.display()
        );
    }
    Ok(())
}
