//! `electrode archive`: checkpoints and the committed log of a running group, as files in a directory
//! (docs/operating/archive.md).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use argh::FromArgs;
use electrode_archive::{Access, Filter, Metrics, Moment, Reader, Settings};

use crate::arguments::USAGE;
use crate::member::config_and_keys;
use crate::signals::StopSignal;

/// Keep the past of a running group in a directory, or list its writes.
#[derive(FromArgs, Debug)]
#[argh(
    subcommand,
    name = "archive",
    example = "{command_name} /var/lib/electrode-archive --retention 7days\n\
               {command_name} /var/lib/electrode-archive --list --from \"1h ago\" --command flushall",
    note = "It runs until SIGINT or SIGTERM, and waits while the group is down. `electrode restore` reads the \
            directory. A listing has a line for each write: its time, its place, its database, the command, \
            and the keys.",
    error_code(
        1,
        "the archive is damaged or another group's, or can't be written; the replicas don't give their log"
    ),
    error_code(2, "the command line, the configuration or the key file is wrong")
)]
pub(crate) struct Archive {
    /// the directory of the archive
    #[argh(positional)]
    directory: PathBuf,

    /// the configuration file (default: $ELECTRODE_CONFIG, then ./config.txt)
    #[argh(option)]
    config: Option<PathBuf>,

    /// the file with the group's secret key (default: $CREDENTIALS_DIRECTORY/group-key if it exists,
    /// otherwise none)
    #[argh(option)]
    group_key_file: Option<PathBuf>,

    /// how far back a restore can go, such as 12h or 7days (default: the stored setting, or 24h)
    #[argh(option, from_str_fn(retention))]
    retention: Option<Duration>,

    /// serve /metrics at this address and port (default: none)
    #[argh(option)]
    http: Option<SocketAddr>,

    /// list the archived writes instead; no group is needed
    #[argh(switch)]
    list: bool,

    /// with --list: start at this op or time, such as 2026-05-04T13:20:00Z or "10min ago"
    #[argh(option)]
    from: Option<Moment>,

    /// with --list: end at this op or time
    #[argh(option)]
    until: Option<Moment>,

    /// with --list: only this command; may be repeated
    #[argh(option)]
    command: Vec<String>,

    /// with --list: only keys that match this glob pattern, and commands without keys
    #[argh(option, long = "match")]
    pattern: Option<String>,
}

fn retention(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text)
        .ok()
        .filter(|it| it.as_secs() > 0);
    time.ok_or_else(|| "expected a time such as 90min, 12h or 7days".to_owned())
}

pub(crate) fn run(arguments: &Archive) -> ExitCode {
    let (code, error) = match arguments.settings().map(|it| arguments.run(it)) {
        Ok(Ok(())) => return ExitCode::SUCCESS,
        Ok(Err(error)) => (1, error),
        Err(error) => (USAGE, error),
    };
    eprintln!("electrode archive: {error:#}");
    ExitCode::from(code)
}

impl Archive {
    /// `None` for a listing.
    fn settings(&self) -> Result<Option<Settings>> {
        if self.list {
            return Ok(None);
        }
        ensure!(
            self.from.or(self.until).is_none() && self.command.is_empty() && self.pattern.is_none(),
            "--from, --until, --command and --match need --list"
        );
        let (config, key) = (self.config.clone(), self.group_key_file.clone());
        let access = Access::read(Box::new(move || {
            config_and_keys(config.clone(), key.as_deref())
        }))?;
        Ok(Some(Settings {
            access,
            retention: self.retention,
        }))
    }

    fn run(&self, settings: Option<Settings>) -> Result<()> {
        let Some(settings) = settings else {
            let filter = Filter {
                from: self.from,
                until: self.until,
                commands: &self.command,
                pattern: self.pattern.as_deref(),
                field: crate::escape::field,
            };
            return electrode_archive::list(&Reader::open(&self.directory)?, &filter);
        };
        let (metrics, stop) = (Metrics::start(), StopSignal::catch_ignoring_hangup()?);
        if let Some(address) = self.http {
            metrics
                .serve(address)
                .with_context(|| format!("--http {address}"))?;
        }
        electrode_archive::follow(&self.directory, settings, &metrics, &|| {
            stop.received().is_some()
        })
    }
}
