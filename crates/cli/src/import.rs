//! `electrode import`: Redis's data into a running group (docs/operating/import-export.md).

mod server;
mod writer;

use std::fs::File;
use std::io::{BufReader, Seek as _};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, ensure};
use argh::FromArgs;
use electrode::RequestError;
use electrode_store::rdb::{self, Restore, Summary};
use indicatif::HumanCount;

use crate::arguments::{Time, USAGE};
use crate::connect::connect;
use crate::progress;
use server::Server;
use writer::Writer;

/// Copy the keys of an RDB file or of a running Redis into a running group.
#[derive(FromArgs, Debug)]
#[argh(
    subcommand,
    name = "import",
    example = "{command_name} dump.rdb\n{command_name} redis://user:password@10.0.0.5:6379",
    note = "The whole source is checked before anything is written. A running Redis sends one snapshot, which is kept in \
            $TMPDIR meanwhile; its password may be in $REDISCLI_AUTH instead of the URL.",
    error_code(
        1,
        "the source can't be imported, or a database isn't empty: nothing was changed"
    ),
    error_code(2, "the command line or the configuration is wrong"),
    error_code(3, "the group doesn't answer: nothing was changed"),
    error_code(4, "the import stopped midway: repeat it with --replace")
)]
pub(crate) struct Import {
    /// an RDB file, or redis://[user:password@]host[:port][/database]
    #[argh(positional)]
    source: String,

    /// the configuration file (default: $ELECTRODE_CONFIG, then ./config.txt)
    #[argh(option)]
    config: Option<PathBuf>,

    /// file with this client's name and key, if the group requires one (default:
    /// $ELECTRODE_CLIENT_KEY_FILE, otherwise none)
    #[argh(option)]
    client_key_file: Option<PathBuf>,

    /// import into databases that have keys already, and overwrite those of the same name
    #[argh(switch)]
    replace: bool,

    /// import hash fields that have their own TTL as fields that never expire
    #[argh(switch)]
    drop_field_ttls: bool,

    /// only check the source; no group is needed
    #[argh(switch)]
    check: bool,

    /// how long to wait for each reply of the group or of Redis, in seconds or as 200ms (default: 30)
    #[argh(option, default = "Time(Duration::from_secs(30))")]
    timeout: Time,
}

/// Why the import failed, with the exit code.
struct Failure(u8, anyhow::Error);

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        Failure(if error.is::<RequestError>() { 3 } else { 1 }, error)
    }
}

pub(crate) fn run(arguments: &Import) -> ExitCode {
    match import(arguments) {
        Ok(summary) => {
            report(
                &summary,
                if arguments.check {
                    "can import"
                } else {
                    "imported"
                },
            );
            ExitCode::SUCCESS
        }
        Err(Failure(code, error)) => {
            eprintln!("electrode import: {error:#}");
            eprintln!(
                "{}",
                match code {
                    4 =>
                        "Some keys may have been written, the last ones in part. Repeat the import with --replace.",
                    _ => "Nothing was changed.",
                }
            );
            ExitCode::from(code)
        }
    }
}

fn import(arguments: &Import) -> Result<Summary, Failure> {
    let usage = |error| Failure(USAGE, error);
    let server = Server::parse(&arguments.source).map_err(usage)?;
    let connect = || {
        connect(
            arguments.config.as_ref(),
            arguments.client_key_file.as_ref(),
        )
    };
    let client = (!arguments.check)
        .then(connect)
        .transpose()
        .map_err(usage)?;
    let writer = client.map(|it| Writer::new(it.with_deadline(arguments.timeout.0)));
    // Asked first, so that a group that is down shows before a long download.
    let occupied = writer
        .as_ref()
        .map(Writer::occupied_databases)
        .transpose()?;
    let (name, file) = match &server {
        Some(server) => (server.to_string(), server.download(arguments.timeout.0)),
        None => (arguments.source.clone(), open(&arguments.source)),
    };
    let file = file.with_context(|| name.clone())?;
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let import = rdb::Import {
        now: u64::try_from(now).unwrap_or(u64::MAX),
        database: server.and_then(|it| it.database),
        drops_field_ttls: arguments.drop_field_ttls,
    };
    let summary = read(import, &file, "checking", |_| Ok(())).with_context(|| name.clone())?;
    if summary.is_aof_base {
        eprintln!(
            "electrode import: warning: {name} is the base of an AOF, and lacks the writes in its incremental \
             files; to get those too, load the AOF into Redis and import from there"
        );
    }
    let Some((mut writer, occupied)) = writer.zip(occupied) else {
        return Ok(summary);
    };
    let conflict = occupied
        .into_iter()
        .find(|it| summary.keys[usize::from(*it)] > 0);
    if let (Some(database), false) = (conflict, arguments.replace) {
        let remedy = "--replace imports anyway, and overwrites keys of the same name";
        return Err(anyhow!("database {database} of the group is not empty; {remedy}").into());
    }
    let written = writer.load(&summary.libraries, arguments.replace);
    let written =
        written.and_then(|()| read(import, &file, "importing", |restore| writer.add(&restore)));
    let written = written.and_then(|summary| writer.finish().map(|()| summary));
    written.map_err(|error| Failure(4, error))
}

fn open(path: &str) -> anyhow::Result<File> {
    let is_regular = std::fs::metadata(path)?.is_file();
    ensure!(is_regular, "not a regular file; it has to be read twice");
    Ok(File::open(path)?)
}

/// Reads the whole file from its start.
fn read(
    import: rdb::Import,
    mut file: &File,
    action: &'static str,
    mut write: impl FnMut(Restore<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<Summary> {
    file.rewind()?;
    let bar = progress::bar(action, file.metadata()?.len());
    let mut file = BufReader::with_capacity(256 << 10, bar.wrap_read(file));
    let mut written = Ok(());
    let read = import.read(&mut file, &mut |restore| {
        written = write(restore);
        match written {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    });
    written?;
    Ok(read?)
}

fn report(summary: &Summary, action: &str) {
    println!("{action} {} keys", HumanCount(summary.keys.iter().sum()));
    for (database, keys) in summary.keys.iter().enumerate().filter(|it| *it.1 > 0) {
        println!("  database {database}: {}", HumanCount(*keys));
    }
    for (count, what) in [
        (summary.expired, "expired keys skipped"),
        (summary.field_ttls, "TTLs of hash fields dropped"),
        (summary.functions, "function libraries"),
    ] {
        if count > 0 {
            println!("{what}: {}", HumanCount(count));
        }
    }
}
