//! `electrode restore` with the archive or the backup of a whole cluster.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use electrode_archive::{Cut, Moment, Reader};
use electrode_replica::inspect::promises;
use electrode_replica::saved;
use electrode_store::Kv;
use electrode_store::rdb::Export;
use indicatif::HumanCount;

use super::{COUNTERS, Restore, give};
use crate::backup::write_directory;
use crate::export::write_whole;
use crate::replica::directories::{directory, number, record};

pub(super) fn run(arguments: &Restore) -> Result<()> {
    if arguments.check && !arguments.has_moment() {
        for (_, path) in electrode_archive::parts(&arguments.file) {
            let times = Reader::open(&path).and_then(|it| it.check());
            println!(
                "{}: {}",
                path.display(),
                times.with_context(|| path.display().to_string())?
            );
        }
    }
    let cuts = match &arguments.before {
        Some(places) => electrode_archive::cut_before(&arguments.file, places)?,
        None => electrode_archive::cut(&arguments.file, arguments.until)?,
    };
    report(&cuts);
    if let Some(path) = &arguments.rdb {
        let keys = write_whole(path, |file| write_rdb(arguments, &cuts, file))?;
        println!("{}: {} keys", path.display(), HumanCount(keys));
    } else if let Some(path) = &arguments.output {
        write_directory(path, |directory| {
            cuts.iter().try_for_each(|cut| {
                let ((about, state), name) = (cut.state()?, format!("shard-{}.backup", cut.shard));
                Ok(
                    saved::save_state(&about, &state, &directory.join(name), |_, _| {})
                        .map(drop)?,
                )
            })
        })?;
        println!("{}: a backup of {} shards", path.display(), cuts.len());
    } else if let Some(state_dir) = &arguments.state_dir {
        ensure!(
            !arguments.replace || number(state_dir).is_none(),
            "{} is the directory of one shard: give --state-dir the directory above it, or restore that shard's file",
            state_dir.display()
        );
        arguments.fill(state_dir, |machine| give_all(&cuts, machine))?;
        let name = state_dir.display();
        println!(
            "The replicas of {name} start a new cluster from it, once all other machines have it too.\n{COUNTERS}"
        );
    }
    Ok(())
}

fn report(cuts: &[Cut]) {
    for cut in cuts {
        let (slots, time) = (cut.slots.count(), Moment::Time(cut.time).describe());
        println!("shard {}: {slots} slots, as of {time}", cut.shard);
        cut.loss
            .iter()
            .for_each(|loss| eprintln!("warning: {loss}"));
    }
    let times = || {
        cuts.iter()
            .filter(|it| it.slots.count() > 0)
            .map(|it| it.time.0)
    };
    let skew = times().max().unwrap_or(0) - times().min().unwrap_or(0);
    println!(
        "Each slot has one owner. The shards' moments are up to {skew} ms apart, plus the difference of their clocks."
    );
}

fn write_rdb(arguments: &Restore, cuts: &[Cut], file: &mut dyn std::io::Write) -> Result<u64> {
    let mut export = match arguments.valkey {
        true => Export::begin_for_valkey(file)?,
        false => Export::begin(file)?,
    };
    for cut in cuts {
        let store = cut.state()?.1.execute(Kv::default())?;
        export.add_store(
            &store,
            cut.slots.clone(),
            arguments.pattern.as_ref().map(String::as_bytes),
        )?;
    }
    Ok(export.finish()?)
}

fn give_all(cuts: &[Cut], machine: &Path) -> Result<()> {
    let name = machine.display();
    let mut all = fs::read_dir(machine)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path());
    ensure!(
        !saved::has_state(machine) && !all.any(|it| promises(&it).is_some()),
        "{name} has the state of a replica: stop it, and give --replace"
    );
    for cut in cuts {
        let own = directory(machine, cut.shard);
        // The replica's user may be another one than that of this command.
        let created = (DirBuilder::new().recursive(true).mode(0o700).create(&own))
            .and_then(|()| fs::metadata(machine))
            .and_then(|owner| chown(&own, Some(owner.uid()), Some(owner.gid())));
        created.with_context(|| format!("creating {}", own.display()))?;
        give(&cut.state()?, &own)?;
    }
    record(machine, cuts.last().map_or(1, |last| last.shard + 1))
}
