//! `electrode import`: Redis's data into a running group (docs/operating/import-export.md).

mod aof;
mod commands;
mod connection;
mod cut_over;
mod follow;
mod link;
mod nodes;
mod position;
mod server;
mod spool;
mod target;
mod writer;
mod writers;

use std::fs::File;
use std::io::{BufReader, Read, Seek as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use argh::FromArgs;
use electrode::{Config, RequestError};
use electrode_redis_server::net::tls::TlsClient;
use electrode_replica::saved::now;
use electrode_store::cluster::Ranges;
use electrode_store::rdb::{self, Restore, Summary};
use electrode_store::slot::slot_of;
use indicatif::HumanCount;

use crate::arguments::{Time, USAGE, config_path};
use crate::cluster::Cluster;
use crate::connect::{connect, key_for};
use crate::progress;
use connection::Connection;
use server::Server;
use writer::Mode;
use writers::{Destination, Writers};

/// Copy the keys of an RDB file, an AOF or a running Redis into a running group.
#[derive(FromArgs, Debug)]
#[argh(
    subcommand,
    name = "import",
    example = "{command_name} dump.rdb\n{command_name} --follow redis://user:password@10.0.0.5:6379\n\
               {command_name} --cut-over redis://user:password@10.0.0.5:6379",
    note = "The whole file or snapshot is checked before anything is written. A snapshot is kept in $TMPDIR \
            meanwhile. A server's password may be in $REDISCLI_AUTH instead of the URL.",
    error_code(
        1,
        "the source can't be imported, or a database isn't empty: nothing was changed"
    ),
    error_code(2, "the command line or the configuration is wrong"),
    error_code(3, "the group doesn't answer: nothing was changed"),
    error_code(
        4,
        "the import or the cut-over stopped midway: the message says how to go on"
    )
)]
pub(crate) struct Import {
    /// an RDB file, an AOF or its directory, or redis[s]://[user:password@]host[:port][/database]
    #[argh(positional)]
    source: Option<String>,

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

    /// add only the keys that the group lacks, and leave its own as they are
    #[argh(switch)]
    only_missing: bool,

    /// the URL is a node of a Redis Cluster: import the keys of all its masters
    #[argh(switch)]
    cluster: bool,

    /// replicate from the server into an empty group until the cut-over; other clients can only read
    #[argh(switch)]
    follow: bool,

    /// pause the followed server's writes, wait for the last one, and let the group take writes
    #[argh(switch)]
    cut_over: bool,

    /// let a following group take writes at once, with the data that it has; no source is needed
    #[argh(switch)]
    stop_following: bool,

    /// leave out the keys of a type that the store lacks; may be repeated
    #[argh(option)]
    skip_type: Vec<String>,

    /// leave out a command of an AOF or a followed server; may be repeated
    #[argh(option)]
    skip_command: Vec<String>,

    /// for rediss://: a PEM file with the authorities of the server's certificate (default: the system's)
    #[argh(option)]
    cacert: Option<PathBuf>,

    /// for rediss://: a PEM file with this client's certificate and its private key (default: none)
    #[argh(option)]
    cert: Option<PathBuf>,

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

/// Why the import failed.
enum Failure {
    Usage(anyhow::Error),
    /// Nothing was changed.
    Refused(anyhow::Error),
    /// Some keys were written.
    Midway(anyhow::Error),
    /// The group still follows.
    Following(anyhow::Error),
    /// The source's writes may be paused.
    Paused(anyhow::Error),
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        Failure::Refused(error)
    }
}

/// An RDB file with its name. Of a cluster's master, only the keys in its slots count.
type Part = (String, File, Option<Ranges>);

/// A server, and how it is reached.
struct Source {
    server: Server,
    tls: Option<TlsClient>,
    timeout: Duration,
}

impl Source {
    fn open(&self) -> Result<Connection> {
        self.server.open(self.tls.as_ref(), self.timeout)
    }
}

/// Before Redis 7.4 a snapshot doesn't show that it is of a cluster's node.
fn is_cluster_node(connection: &mut Connection) -> bool {
    let info = connection.text(&["INFO", "cluster"], "");
    info.is_ok_and(|it| it.contains("cluster_enabled:1"))
}

pub(crate) fn run(arguments: &Import) -> ExitCode {
    const UNCHANGED: &str = "Nothing was changed.";
    let (code, error, advice) = match arguments.run() {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Usage(error)) => (USAGE, error, UNCHANGED),
        Err(Failure::Refused(error)) if error.is::<RequestError>() => (3, error, UNCHANGED),
        Err(Failure::Refused(error)) => (1, error, UNCHANGED),
        Err(Failure::Midway(error)) if arguments.only_missing => (
            4,
            error,
            "Some keys may have been added, each of them whole. Repeat the import.",
        ),
        Err(Failure::Midway(error)) => (
            4,
            error,
            "Some keys may have been written, the last ones in part. Repeat the import with --replace.",
        ),
        Err(Failure::Following(error)) => (
            4,
            error,
            "The group still follows, and takes no other writes. Repeat the command to resume, or give up with --stop-following.",
        ),
        Err(Failure::Paused(error)) => (
            4,
            error,
            "The source's writes may still be paused. Repeat the cut-over. If that says that the group follows no server, the first one has succeeded: switch the clients.",
        ),
    };
    eprintln!("electrode import: {error:#}\n{advice}");
    ExitCode::from(code)
}

impl Import {
    fn run(&self) -> Result<(), Failure> {
        let source = self.validate().map_err(Failure::Usage)?;
        let connect = || {
            let client = connect(self.config.as_ref(), self.client_key_file.as_ref());
            Ok::<_, Failure>(
                client
                    .map_err(Failure::Usage)?
                    .with_deadline(self.timeout.0),
            )
        };
        match source {
            _ if self.stop_following => Ok(cut_over::stop_following(&connect()?)?),
            Some(source) if self.cut_over => cut_over::run(&source, &connect()?),
            Some(source) if self.follow => follow::run(self, &source, connect()?),
            source => self.copy(
                source,
                (!self.check)
                    .then(|| self.destination(connect))
                    .transpose()?,
            ),
        }
    }

    fn destination(
        &self,
        connect: impl Fn() -> Result<electrode::Client, Failure>,
    ) -> Result<Destination, Failure> {
        let config = Config::load(config_path(self.config.clone()))
            .map_err(|it| Failure::Usage(it.into()))?;
        if config.cluster.is_none() {
            return connect().map(Destination::Group);
        }
        let key = key_for(&config, self.client_key_file.as_ref()).map_err(Failure::Usage)?;
        Ok(Destination::Cluster(Cluster::connect(
            &config,
            key.as_ref(),
            self.timeout.0,
        )?))
    }

    /// Checks that the options fit together. Returns the source, if it is a server.
    fn validate(&self) -> Result<Option<Source>> {
        let replicates = self.follow || self.cut_over;
        let modes = [
            self.replace,
            self.only_missing,
            self.follow,
            self.cut_over,
            self.stop_following,
        ];
        ensure!(
            modes.iter().filter(|it| **it).count() <= 1,
            "expected at most one of --replace, --only-missing, --follow, --cut-over and --stop-following"
        );
        ensure!(
            !((replicates || self.stop_following) && (self.check || self.drop_field_ttls)),
            "--check and --drop-field-ttls are only for a single import"
        );
        let server = match (&self.source, self.stop_following) {
            (Some(source), _) => Server::parse(source)?,
            (None, true) => None,
            (None, false) => bail!("expected a file or a URL"),
        };
        ensure!(
            !replicates || server.as_ref().is_some_and(|it| it.database.is_none()),
            "--follow and --cut-over take all databases of a server: expected redis[s]://[user:password@]host[:port]"
        );
        ensure!(
            !self.cluster || server.is_some() && !replicates,
            "--cluster takes the URL of a node, and copies one moment of each master: it can't follow"
        );
        let has_tls = server.as_ref().is_some_and(|it| it.has_tls);
        ensure!(
            has_tls || self.cacert.is_none() && self.cert.is_none(),
            "--cacert and --cert need a rediss:// URL"
        );
        let tls = has_tls.then(|| TlsClient::load(self.cacert.as_deref(), self.cert.as_deref()));
        let (tls, timeout) = (tls.transpose()?, self.timeout.0);
        Ok(server.map(|server| Source {
            server,
            tls,
            timeout,
        }))
    }

    /// How a snapshot is read that commands follow. They may still change keys that have expired by now.
    fn unexpired(&self) -> rdb::Import<'_> {
        rdb::Import {
            skipped_types: &self.skip_type,
            ..rdb::Import::default()
        }
    }

    /// The source as an RDB file, and what that lacks of it.
    fn open(&self, source: Option<&Source>, path: &Path) -> Result<(File, Summary)> {
        if let Some(source) = source {
            let mut connection = source.open()?;
            let notes = Summary {
                is_cluster_node: is_cluster_node(&mut connection),
                ..Summary::default()
            };
            return Ok((connection.download()?, notes));
        }
        match aof::files(path)? {
            Some(files) => aof::to_rdb(&files, self),
            None => Ok((File::open(path)?, Summary::default())),
        }
    }

    /// Opens and checks the source's files. Each has its name, and the slots that count of it.
    fn check_all(
        &self,
        source: Option<&Source>,
        import: rdb::Import<'_>,
    ) -> Result<(Vec<Part>, Summary)> {
        let name = source.map_or_else(
            || self.source.clone().unwrap_or_default(),
            |it| it.server.to_string(),
        );
        let (parts, mut summary) = match source.filter(|_| self.cluster) {
            Some(source) => (nodes::download(source).context(name)?, Summary::default()),
            None => {
                let (file, notes) = self.open(source, name.as_ref()).context(name.clone())?;
                let summary = Summary {
                    skipped: notes.skipped,
                    is_cluster_node: notes.is_cluster_node,
                    ..Summary::default()
                };
                (vec![(name, file, None)], summary)
            }
        };
        for (name, file, _) in &parts {
            summary.add(read_file(import, file, "checking", |_| Ok(())).context(name.clone())?);
        }
        summary.is_cluster_node &= !self.cluster;
        Ok((parts, summary))
    }

    /// Imports the data of one moment; without a destination it only checks it.
    fn copy(
        &self,
        source: Option<Source>,
        destination: Option<Destination>,
    ) -> Result<(), Failure> {
        let mode = match (self.replace, self.only_missing) {
            (true, _) => Mode::Replace,
            (_, true) => Mode::OnlyMissing,
            _ => Mode::Fresh,
        };
        let writers = destination.map(|it| Writers::new(it, &mode));
        // Asked first, so that a group that is down shows before a long download.
        let occupied = writers
            .as_ref()
            .map(Writers::occupied_databases)
            .transpose()?;
        let import = rdb::Import {
            now: now().0,
            database: source.as_ref().and_then(|it| it.server.database),
            drops_field_ttls: self.drop_field_ttls,
            ..self.unexpired()
        };
        let (parts, summary) = self.check_all(source.as_ref(), import)?;
        let Some((mut writers, occupied)) = writers.zip(occupied) else {
            report(&summary, "can import");
            return Ok(());
        };
        writers.check(&summary)?;
        let conflict = (occupied.into_iter()).find(|it| summary.keys[usize::from(*it)] > 0);
        if let (Some(database), Mode::Fresh) = (conflict, &mode) {
            let remedy =
                "--replace overwrites keys of the same name, and --only-missing keeps them";
            return Err(anyhow!("database {database} of the group is not empty; {remedy}").into());
        }
        writers.load(&summary.libraries).map_err(Failure::Midway)?;
        for (_, file, slots) in &parts {
            let write = |restore: Restore<'_>| match slots {
                Some(slots) if !slots.contains(slot_of(restore.key)) => Ok(()),
                _ => writers.add(&restore),
            };
            read_file(import, file, "importing", write).map_err(Failure::Midway)?;
        }
        let kept = writers.finish().map_err(Failure::Midway)?;
        report(
            &summary,
            if self.only_missing {
                "read"
            } else {
                "imported"
            },
        );
        if self.only_missing {
            let added = summary.keys.iter().sum::<u64>() - kept;
            println!(
                "added {} keys; {} existed, and were kept",
                HumanCount(added),
                HumanCount(kept)
            );
        }
        Ok(())
    }
}

/// Reads a whole RDB file from its start.
fn read_file(
    import: rdb::Import<'_>,
    mut file: &File,
    action: &'static str,
    write: impl FnMut(Restore<'_>) -> Result<()>,
) -> Result<Summary> {
    file.rewind()?;
    let bar = progress::bar(action, file.metadata()?.len());
    let mut file = BufReader::with_capacity(256 << 10, bar.wrap_read(file));
    read_rdb(import, &mut file, write)
}

fn read_rdb(
    import: rdb::Import<'_>,
    file: &mut dyn Read,
    mut write: impl FnMut(Restore<'_>) -> Result<()>,
) -> Result<Summary> {
    let mut written = Ok(());
    let read = import.read(file, &mut |restore| {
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
    for (name, count) in &summary.skipped {
        println!("skipped {name}: {}", HumanCount(*count));
    }
    for (is_part, warning) in [
        (
            summary.is_aof_base,
            "this is the base of an AOF, and lacks the writes in its incremental files; to get those too, import the AOF's directory",
        ),
        (
            summary.is_cluster_node,
            "this is one node of a Redis Cluster, and lacks the keys of the others; --cluster with a node's URL imports all",
        ),
    ] {
        if is_part {
            eprintln!("electrode import: warning: {warning}");
        }
    }
}
