//! `electrode export`: the store of a running group as an RDB file (docs/operating/import-export.md).

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use argh::FromArgs;
use electrode_replica::saved::SnapshotReader;
use electrode_store::rdb;
use electrode_vr::OpNumber;
use indicatif::HumanCount;
use tempfile::NamedTempFile;

use crate::arguments::{Time, USAGE};
use crate::member::addresses_and_key;
use crate::{backup, progress};

/// Write the store of a running group to an RDB file, which Redis 7.0 and later load.
#[derive(FromArgs, Debug)]
#[argh(
    subcommand,
    name = "export",
    note = "The file is one consistent snapshot, with everything that was acknowledged before the \
            command started. The group keeps serving. Only the file's owner can read it.",
    error_code(
        1,
        "the file can't be written, or the group is not a store: nothing was saved"
    ),
    error_code(2, "the command line, the configuration or the key is wrong"),
    error_code(3, "the group doesn't answer")
)]
pub(crate) struct Export {
    /// the file to write
    #[argh(option)]
    output: PathBuf,

    /// write the format of Valkey 9, which doesn't load Redis's hash fields with a TTL
    #[argh(switch)]
    valkey: bool,

    /// the configuration file (default: $ELECTRODE_CONFIG, then ./config.txt)
    #[argh(option)]
    config: Option<PathBuf>,

    /// the file with the group's secret key (default: $CREDENTIALS_DIRECTORY/group-key if it exists,
    /// otherwise none)
    #[argh(option)]
    group_key_file: Option<PathBuf>,

    /// how long to wait for an up-to-date replica, in seconds or as 200ms (default: 10)
    #[argh(option, default = "Time(Duration::from_secs(10))")]
    timeout: Time,
}

pub(crate) fn run(arguments: &Export) -> ExitCode {
    let fail = |error: anyhow::Error, otherwise| {
        eprintln!("electrode export: {error:#}");
        error.downcast_ref().map_or(otherwise, backup::exit_code)
    };
    let key_file = arguments.group_key_file.as_deref();
    let (addresses, key) = match addresses_and_key(arguments.config.clone(), key_file) {
        Ok(found) => found,
        Err(error) => return fail(error, ExitCode::from(USAGE)),
    };
    let reader = SnapshotReader::begin(&addresses, key, arguments.timeout.0);
    match reader
        .map_err(Into::into)
        .and_then(|it| write(it, &arguments.output, arguments.valkey))
    {
        Ok((keys, op)) => {
            let path = arguments.output.display();
            println!("{path}: {} keys, as of op {op}", HumanCount(keys));
            ExitCode::SUCCESS
        }
        Err(error) => fail(error, ExitCode::FAILURE),
    }
}

/// Returns the number of keys, and the last op.
fn write(
    mut reader: SnapshotReader,
    path: &Path,
    for_valkey: bool,
) -> anyhow::Result<(u64, OpNumber)> {
    let app = reader.app();
    ensure!(
        app == "kv",
        "the group runs the application {app:?}, not the store"
    );
    let writing = || format!("writing {}", path.display());
    let keys = write_whole(path, |file| {
        let export = match for_valkey {
            true => rdb::Export::begin_for_valkey(file),
            false => rdb::Export::begin(file),
        };
        let mut export = export.with_context(writing)?;
        let bar = progress::bar("exporting", reader.bytes());
        while let Some(chunk) = reader.next_chunk()? {
            export.add(&chunk).with_context(writing)?;
            bar.inc(chunk.len() as u64);
        }
        export.finish().with_context(writing)
    })?;
    Ok((keys, reader.op()))
}

/// Has `write` fill a file, which gets its name only when it is whole and durable.
pub(crate) fn write_whole<T>(
    path: &Path,
    write: impl FnOnce(&mut NamedTempFile) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let writing = || format!("writing {}", path.display());
    // Renaming would replace a device such as /dev/stdout.
    let is_special = path.metadata().is_ok_and(|it| !it.is_file());
    ensure!(!is_special, "{} is not a regular file", path.display());
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    let mut file = NamedTempFile::with_prefix_in(".export-", directory).with_context(writing)?;
    let written = write(&mut file)?;
    file.as_file().sync_all().with_context(writing)?;
    file.persist(path).with_context(writing)?;
    let synced = std::fs::File::open(directory).and_then(|it| it.sync_all());
    synced.with_context(writing)?;
    Ok(written)
}
