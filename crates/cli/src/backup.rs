//! `electrode backup`: the state of a running group in a file (docs/operating/maintenance.md, "Backups").

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, bail, ensure};
use argh::FromArgs;
use electrode::{ClientKey, Config};
use electrode_client::MembershipError;
use electrode_import::progress;
use electrode_replica::saved::{self, Saved, SavedError};
use electrode_vr::OpNumber;
use indicatif::{BinaryBytes, HumanDuration};

use crate::arguments::{Time, USAGE, config_path};
use crate::cluster::{self, Cluster};
use crate::member::{addresses_and_key, known_addresses, replica};

/// Save the state of a running group, or of a stopped replica, to a file.
#[derive(FromArgs, Debug)]
#[argh(
    subcommand,
    name = "backup",
    note = "The file holds every write that was acknowledged before the command started. The group \
            keeps serving. With --state-dir, or with --replica and no quorum, it holds only what \
            that replica has. Only its owner can read the file.",
    error_code(
        1,
        "the file can't be written, or it would be empty or partial: nothing was saved"
    ),
    error_code(2, "the command line, the configuration or the key is wrong"),
    error_code(3, "the group doesn't answer")
)]
pub(crate) struct Backup {
    /// the file to write; with --cluster, a new directory
    #[argh(option, long = "output")]
    out: PathBuf,

    /// the configuration file (default: $ELECTRODE_CONFIG, then ./config.txt)
    #[argh(option)]
    config: Option<PathBuf>,

    /// the file with the group's secret key (default: $CREDENTIALS_DIRECTORY/group-key if it exists,
    /// otherwise none)
    #[argh(option)]
    group_key_file: Option<PathBuf>,

    /// save every group of the configuration's cluster, as shard-N.backup; each file is of a moment of its own
    /// (default with a line `shards`)
    #[argh(switch)]
    cluster: bool,

    /// index of the replica to read from, even without a quorum (default: an up-to-date backup)
    #[argh(option)]
    replica: Option<String>,

    /// read the state directory of a stopped replica instead of a running group; it isn't changed
    #[argh(option)]
    state_dir: Option<PathBuf>,

    /// with --state-dir: leave out this op and all later ones
    #[argh(option)]
    before_op: Option<u64>,

    /// how long to wait for an up-to-date replica, in seconds or as 200ms (default: 10)
    #[argh(option, default = "Time(Duration::from_secs(10))")]
    timeout: Time,
}

pub(crate) fn back_up(arguments: &Backup) -> ExitCode {
    let has_shards = || {
        Config::load(config_path(arguments.config.clone()))
            .is_ok_and(|it| cluster::shares_machines(&it))
    };
    let is_whole = arguments.cluster || arguments.state_dir.is_none() && has_shards();
    let saved = match is_whole {
        true => save_cluster(arguments),
        false => save(arguments).map(|saved| vec![(arguments.out.clone(), saved)]),
    };
    match saved {
        Ok(files) => {
            (files.iter())
                .for_each(|(file, saved)| println!("{}: {}", file.display(), describe(saved)));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("electrode backup: {error:#}");
            let code = error.downcast_ref().map(exit_code);
            let of_file = || {
                error
                    .is::<std::io::Error>()
                    .then_some(ExitCode::FAILURE)
                    .filter(|_| is_whole)
            };
            (code.or_else(|| cluster::exit_code(&error)).or_else(of_file))
                .unwrap_or(ExitCode::from(USAGE))
        }
    }
}

pub(crate) fn exit_code(error: &SavedError) -> ExitCode {
    match error {
        SavedError::Group(MembershipError::Silent) | SavedError::NoQuorum { .. } => {
            ExitCode::from(3)
        }
        SavedError::Group(MembershipError::NoKey) => ExitCode::from(USAGE),
        _ => ExitCode::FAILURE,
    }
}

fn save(arguments: &Backup) -> anyhow::Result<Saved> {
    let from = arguments.replica.as_deref().map(replica).transpose()?;
    match (&arguments.state_dir, from, arguments.before_op) {
        (Some(_), Some(_), _) => bail!("expected either --replica or --state-dir"),
        (None, _, Some(_)) => bail!("--before-op needs --state-dir"),
        _ => {}
    }
    let bar = progress::bar("saving", 0);
    let progress = |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    };
    let from = from.map(|replica| replica.index());
    let (out, patience) = (&arguments.out, arguments.timeout.0);
    let saved = if let Some(state_dir) = &arguments.state_dir {
        saved::save_directory(state_dir, arguments.before_op.map(OpNumber), out, progress)
    } else {
        let key_file = arguments.group_key_file.as_deref();
        let (addresses, key) = addresses_and_key(arguments.config.clone(), key_file)?;
        saved::save(&addresses, key, from, out, patience, progress)
    };
    bar.finish_and_clear();
    Ok(saved?)
}

/// The directory gets its name only when it has every slot, in exactly one file.
fn save_cluster(arguments: &Backup) -> anyhow::Result<Vec<(PathBuf, Saved)>> {
    let (out, timeout) = (&arguments.out, arguments.timeout.0);
    if arguments.state_dir.is_some() || arguments.replica.is_some() || arguments.before_op.is_some()
    {
        bail!(
            "--cluster takes neither --replica nor --state-dir; `electrode cluster config SHARD` prints the file of one shard"
        );
    }
    let (_, key) = addresses_and_key(
        arguments.config.clone(),
        arguments.group_key_file.as_deref(),
    )?;
    let config = Config::load(config_path(arguments.config.clone()))?;
    let cluster = Cluster::connect(&config, ClientKey::of_group(key.key).as_ref(), timeout)?;
    write_directory(out, |directory| {
        let mut files = Vec::new();
        for (shard, (config, _)) in &cluster.groups {
            let (name, bar) = (format!("shard-{shard}.backup"), progress::bar("saving", 0));
            let progress = |done, total| {
                bar.set_length(total);
                bar.set_position(done);
            };
            let saved = saved::save(
                &known_addresses(config)?,
                key,
                None,
                &directory.join(&name),
                timeout,
                progress,
            );
            bar.finish_and_clear();
            files.push((
                out.join(name),
                saved.with_context(|| format!("shard {shard}"))?,
            ));
        }
        cluster.confirm().map(|()| files)
    })
}

/// Has `write` fill a new directory, which gets its name only when it is whole.
pub(crate) fn write_directory<T>(
    out: &Path,
    write: impl FnOnce(&Path) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    ensure!(
        !out.exists(),
        "{} exists: name a new directory",
        out.display()
    );
    let parent = out
        .parent()
        .filter(|it| !it.as_os_str().is_empty())
        .unwrap_or(".".as_ref());
    let writing = || format!("writing {}", out.display());
    let directory = tempfile::TempDir::with_prefix_in(".backup-", parent).with_context(writing)?;
    let written = write(directory.path())?;
    let renamed = std::fs::rename(directory.path(), out);
    (renamed.and_then(|()| std::fs::File::open(parent)?.sync_all())).with_context(writing)?;
    Ok(written)
}

pub(crate) fn describe(saved: &Saved) -> String {
    let since_1970 = UNIX_EPOCH.elapsed().unwrap_or_default();
    let age = since_1970.saturating_sub(Duration::from_millis(saved.about.saved.0));
    let age = match age.as_secs() {
        0..5 => "now".to_owned(),
        _ => format!("{} ago", HumanDuration(age)),
    };
    let app = match &*saved.about.app {
        "" => String::new(),
        app => format!("of application {app} "),
    };
    format!(
        "the state {app}of group {:016x} at op {}, {}, saved {age}",
        saved.about.group.0,
        saved.op,
        BinaryBytes(saved.bytes)
    )
}
