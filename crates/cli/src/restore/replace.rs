//! `electrode restore --replace`: restores into a state directory that has a state, and keeps that in a subdirectory.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use electrode_archive::{latest_moments, set_aside};

use crate::replica::directories::{RESTORING, directory, is_state, lock, shards_in};

/// The subdirectory that gets the new state first.
const NEW: &str = "restore.new";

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

fn state_in(directory: &Path) -> std::io::Result<Vec<String>> {
    let entries = fs::read_dir(directory)?.collect::<std::io::Result<Vec<_>>>()?;
    let names = entries
        .into_iter()
        .filter_map(|it| it.file_name().into_string().ok());
    Ok(names.filter(|name| is_state(name)).collect())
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
    let device = |path: &Path| {
        fs::symlink_metadata(path)
            .map(|it| it.dev())
            .with_context(writing)
    };
    for name in state_in(state_dir).with_context(writing)? {
        ensure!(
            device(&state_dir.join(&name))? == device(&state_dir.join("."))?,
            "{name} in {} is a mount point, so it can't be moved: empty it, and restore without --replace",
            state_dir.display()
        );
    }
    let (new, marker) = (state_dir.join(NEW), state_dir.join(RESTORING));
    // An interrupted command may have left one.
    let _ = fs::remove_dir_all(&new);
    let created = fs::create_dir(&new).and_then(|()| give(&new, state_dir));
    let filled = created.with_context(writing).and_then(|()| fill(&new));
    filled.inspect_err(|_| drop(fs::remove_dir_all(&new)))?;
    let sync = || File::open(state_dir)?.sync_all();
    let exchange = || {
        File::create(&marker).and_then(|_| sync())?;
        let kept = set_aside(state_dir, is_state)?;
        for name in state_in(&new)? {
            fs::rename(new.join(&name), state_dir.join(name))?;
        }
        sync()?;
        fs::remove_dir_all(&new)?;
        fs::remove_file(&marker).and_then(|()| sync())?;
        anyhow::Ok(kept)
    };
    let kept = exchange().with_context(|| format!("{}; repeat the command", writing()))?;
    if let Some(kept) = kept {
        println!(
            "The old state is in {}: delete it when you no longer need it.",
            kept.display()
        );
    }
    Ok(())
}
