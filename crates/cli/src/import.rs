//! `electrode import`: Redis's data into a running group (docs/operating/import-export.md).

use std::panic::resume_unwind;
use std::path::PathBuf;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use argh::{ArgsInfo, FromArgs};
use electrode::{Config, RequestError};
use electrode_import::{Destination, Failure, Options, Server, Source};
use electrode_redis_server::net::tls::TlsClient;

use crate::arguments::{Time, USAGE, config_path};
use crate::cluster::Cluster;
use crate::connect::{connect, key_for};
use crate::member::config_and_key;
use crate::{export, password};

/// Copy the keys of an RDB file, an AOF or a running Redis into a running group.
#[derive(ArgsInfo, FromArgs, Clone, Debug)]
#[argh(
    subcommand,
    name = "import",
    example = "{command_name} dump.rdb\n{command_name} --check --follow --password-file password redis://user@10.0.0.5:6379\n\
               {command_name} --follow --cut-over --password-file password redis://user@10.0.0.5:6379\n\
               {command_name} --compare --password-file password redis://user@10.0.0.5:6379",
    note = "The whole file or snapshot is checked before anything is written. A snapshot is kept in $TMPDIR \
            meanwhile. A password in the URL is removed from the process list after the start.",
    error_code(
        1,
        "the source can't be imported or doesn't fit, a database isn't empty, or --compare has found a difference: nothing was changed"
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
    /// $ELECTRODE_CLIENT_KEY_FILE, then with `encrypt` the file group-key beside the configuration)
    #[argh(option)]
    client_key_file: Option<PathBuf>,

    /// file with the server's password, or - for standard input (default: the URL's, then $REDISCLI_AUTH)
    #[argh(option)]
    password_file: Option<PathBuf>,

    /// file with the password of the Sentinels that watch the server (default: none)
    #[argh(option)]
    sentinel_password_file: Option<PathBuf>,

    /// for --compare: the file with the group's secret key (default: $CREDENTIALS_DIRECTORY/group-key,
    /// then with `encrypt` the file group-key beside the configuration)
    #[argh(option)]
    group_key_file: Option<PathBuf>,

    /// import into databases that have keys already, and overwrite those of the same name
    #[argh(switch)]
    replace: bool,

    /// add only the keys that the group lacks, and leave its own as they are
    #[argh(switch)]
    only_missing: bool,

    /// the URL is a node of a Redis Cluster: import, follow or cut over all its masters
    #[argh(switch)]
    cluster: bool,

    /// replicate from the server into an empty group until the cut-over; other clients can only read
    #[argh(switch)]
    follow: bool,

    /// pause the followed server's writes, wait for the last one, and let the group take writes; with --follow, once the group has caught up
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

    /// only check the source and print its size, which needs no group; with --follow, check the group's room and the Sentinels too
    #[argh(switch)]
    check: bool,

    /// only compare the source with the group, and name the keys that differ in value or TTL, or that one side lacks
    #[argh(switch)]
    compare: bool,

    /// how long to wait for each reply of the group or of Redis, in seconds or as 200ms (default: 30)
    #[argh(option, default = "Time(Duration::from_secs(30))")]
    timeout: Time,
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
            "The group still follows, and takes no other writes. Remove the cause, and repeat the command to resume, or give up with --stop-following. \
             If the cause is a write of the source that can never succeed, leave it out with --skip-command, or copy all data again: \
             run --stop-following, empty the group, and repeat the command.",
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
        let options = self.options();
        match source {
            source if self.compare => {
                let (config, key) =
                    config_and_key(&self.config, &self.group_key_file).map_err(Failure::Usage)?;
                let export = || export::snapshot(&config, key, self.timeout.0);
                Ok(electrode_import::compare(
                    &options,
                    source.as_ref(),
                    export,
                )?)
            }
            Some(source) if self.check && self.follow => {
                Ok(options.check_move(&source, self.destination(connect)?)?)
            }
            Some(source) if self.follow && self.cut_over => {
                self.move_in(&source, self.destination(connect)?)
            }
            _ if self.stop_following => Ok(electrode_import::stop_following(
                &self.destination(connect)?,
            )?),
            Some(source) if self.cut_over => electrode_import::cut_over(
                &source,
                self.cluster,
                self.destination(connect)?,
                &|| false,
            ),
            Some(source) if self.follow => {
                electrode_import::follow(&options, &source, self.destination(connect)?)
            }
            source => {
                let destination = (!self.check)
                    .then(|| self.destination(connect))
                    .transpose()?;
                options.copy(source, destination.clone())?;
                match destination {
                    Some(Destination::Cluster(_, clients)) => {
                        crate::cluster::catalog::wait_copied(&clients, self.timeout.0)
                            .map_err(Failure::Midway)
                    }
                    _ => Ok(()),
                }
            }
        }
    }

    fn options(&self) -> Options<'_> {
        Options {
            path: self.source.as_deref().unwrap_or_default(),
            replace: self.replace,
            only_missing: self.only_missing,
            cluster: self.cluster,
            skip_type: &self.skip_type,
            skip_command: &self.skip_command,
            drop_field_ttls: self.drop_field_ttls,
        }
    }

    /// Follows a server, and cuts over once the snapshot is loaded. The follower ends with this process.
    fn move_in(&self, source: &Source, destination: Destination) -> Result<(), Failure> {
        electrode_import::check_cut_over(source, self.cluster, &destination)?;
        let (arguments, followed, groups) = (self.clone(), source.clone(), destination.clone());
        let follower = thread::spawn(move || {
            electrode_import::follow(&arguments.options(), &followed, groups)
        });
        while !electrode_import::has_loaded(&destination) {
            if follower.is_finished() {
                return follower.join().unwrap_or_else(|panic| resume_unwind(panic));
            }
            thread::sleep(Duration::from_millis(100));
        }
        let has_failed = || follower.is_finished();
        let mut done = electrode_import::cut_over(source, self.cluster, destination, &has_failed);
        if matches!(done, Err(Failure::Refused(_))) && has_failed() {
            let followed = follower.join().unwrap_or_else(|panic| resume_unwind(panic));
            done = followed.and(done);
        }
        done.map_err(|failure| match failure {
            Failure::Refused(error) => Failure::Following(error),
            failure => failure,
        })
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
        let Cluster { groups, map } = Cluster::connect(&config, key.as_ref(), self.timeout.0)?;
        let clients = groups
            .into_iter()
            .map(|(shard, (_, client))| (shard, client));
        Ok(Destination::Cluster(map, clients.collect()))
    }

    /// Checks that the options fit together. Returns the source, if it is a server.
    fn validate(&self) -> Result<Option<Source>> {
        let replicates = self.follow || self.cut_over;
        let modes = [
            self.replace,
            self.only_missing,
            replicates,
            self.stop_following,
            self.compare,
        ];
        ensure!(
            modes.iter().filter(|it| **it).count() <= 1,
            "expected at most one of --replace, --only-missing, --follow or --cut-over, --stop-following and --compare"
        );
        ensure!(
            !((replicates || self.stop_following || self.compare) && self.drop_field_ttls),
            "--drop-field-ttls is only for a single import"
        );
        ensure!(
            !(self.check && (self.cut_over && !self.follow || self.stop_following || self.compare)),
            "--check is for a single import, or for --follow"
        );
        password::hide_in_urls()?;
        let password = self
            .password_file
            .as_deref()
            .map(password::read)
            .transpose()?;
        let server = match (&self.source, self.stop_following) {
            (Some(source), _) => Server::parse(source, password.as_deref())?,
            (None, true) => None,
            (None, false) => bail!("expected a file or a URL"),
        };
        ensure!(
            !replicates || server.as_ref().is_some_and(|it| it.database.is_none()),
            "expected redis[s]://[user:password@]host[:port], since --follow and --cut-over take all databases of a server"
        );
        ensure!(
            !self.cluster || server.is_some() || self.stop_following,
            "--cluster takes the URL of a node"
        );
        let has_tls = server.as_ref().is_some_and(|it| it.has_tls);
        ensure!(
            has_tls || self.cacert.is_none() && self.cert.is_none(),
            "--cacert and --cert need a rediss:// URL"
        );
        let tls = has_tls.then(|| TlsClient::load(self.cacert.as_deref(), self.cert.as_deref()));
        let (tls, timeout) = (tls.transpose()?, self.timeout.0);
        let sentinel_password = self
            .sentinel_password_file
            .as_deref()
            .map(password::read)
            .transpose()?;
        Ok(server.map(|server| Source {
            sentinel_password,
            server,
            tls,
            timeout,
        }))
    }
}
