//! `electrode import --follow`: replicates from a running server until the cut-over.

use std::hash::{BuildHasher as _, RandomState};
use std::io::{IsTerminal as _, stderr};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use electrode::{Client, RequestError};
use electrode_store::rdb;
use indicatif::{BinaryBytes, HumanCount, ProgressBar};

use super::commands::{CutOff, Writes};
use super::connection::{Connection, Start};
use super::link::Link;
use super::position::{Offset, Position};
use super::spool::SpoolReader;
use super::target::{Batch, Moved, Target as _};
use super::writer::{Mode, Writer};
use super::{Failure, Options, Source, is_cluster_node, read_file, report};

/// The pause after a failure, and the interval at which an idle importer looks for the cut-over.
const PAUSE: Duration = Duration::from_millis(500);

/// Progress is printed at this interval if there is no terminal.
const LINE: Duration = Duration::from_secs(10);

/// Why an attempt has ended.
enum Stop {
    /// Another one may succeed.
    Retry(anyhow::Error),
    Fatal(anyhow::Error),
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Stop {
        let passes = |it: &RequestError| {
            !matches!(
                it,
                RequestError::Forbidden | RequestError::WrongGroup { .. }
            )
        };
        match error.is::<Moved>() || error.downcast_ref().is_some_and(passes) {
            true => Stop::Retry(error),
            false => Stop::Fatal(error),
        }
    }
}

struct Follower<'a> {
    arguments: &'a Options<'a>,
    source: &'a Source,
    client: Client,
    /// Whether the group has taken anything from this process.
    has_begun: bool,
}

/// Returns when the group has stopped following.
pub fn run(arguments: &Options<'_>, source: &Source, client: Client) -> Result<(), Failure> {
    let mut follower = Follower {
        arguments,
        source,
        client,
        has_begun: false,
    };
    if source.open().is_ok_and(|mut it| is_cluster_node(&mut it)) {
        eprintln!(
            "electrode import: warning: {} is one node of a Redis Cluster, and only its keys are followed; \
             to copy all, stop the writers and import with --cluster",
            source.server
        );
    }
    loop {
        match (follower.attempt(), follower.has_begun) {
            (Ok(()), _) => break,
            (Err(Stop::Retry(error)), true) => {
                eprintln!("electrode import: {error:#}; trying again")
            }
            (Err(Stop::Fatal(error)), true) => return Err(Failure::Following(error)),
            (Err(Stop::Retry(error) | Stop::Fatal(error)), false) => return Err(error.into()),
        }
        thread::sleep(PAUSE);
    }
    println!("the group has stopped following, and takes writes");
    Ok(())
}

impl Follower<'_> {
    fn of_source(&self, error: anyhow::Error) -> anyhow::Error {
        error.context(self.source.server.to_string())
    }

    fn attempt(&mut self) -> Result<(), Stop> {
        let position = self.client.position()?;
        if position == Position::Nowhere && self.has_begun {
            return Ok(());
        }
        let known = match &position {
            Position::At(offset) => Some(offset),
            _ => None,
        };
        let started = (self.source.open()).and_then(|mut it| Ok((it.psync(known)?, it)));
        let (start, connection) = started.map_err(|error| Stop::Retry(self.of_source(error)))?;
        let (link, spool, offset) = match (start, known) {
            (Start::Partial(id), Some(known)) => {
                let (link, spool) = Link::start(connection, known.bytes)?;
                let offset = Offset {
                    id,
                    ..known.clone()
                };
                self.has_begun = true;
                self.commit(&position, &Position::At(offset.clone()), &Batch::default())?;
                (link, spool, offset)
            }
            (Start::Full(offset), Some(known)) if offset.id != known.id => {
                return Err(Stop::Fatal(self.of_source(anyhow!(
                    "its replication ID is {}, and the group has followed {}: it is another server, or has \
                     restarted. To copy it again, run `electrode import --stop-following`, and empty the group",
                    offset.id,
                    known.id
                ))));
            }
            (Start::Full(offset), _) => self.load(connection, &position, offset)?,
            (Start::Partial(_), None) => unreachable!("it wasn't asked for"),
        };
        println!(
            "following {} from offset {}",
            self.source.server, offset.bytes
        );
        self.stream(link, spool, offset)
    }

    /// Replaces the group's data with a snapshot, while the stream after it is spooled.
    fn load(
        &mut self,
        mut connection: Connection,
        position: &Position,
        mut offset: Offset,
    ) -> Result<(Link, SpoolReader, Offset), Stop> {
        if *position != Position::Nowhere {
            eprintln!(
                "electrode import: the group's position can't be resumed, so all data is copied again"
            );
        }
        let file = connection
            .snapshot()
            .map_err(|error| Stop::Retry(self.of_source(error)))?;
        let (link, spool) = Link::start(connection, 0)?;
        let import: rdb::Import<'_> = self.arguments.unexpired();
        let checked = read_file(import, &file, "checking", |_| Ok(()));
        let summary = checked.map_err(|error| self.of_source(error))?;
        let (loading, mut empty) = (
            Position::Loading(RandomState::new().hash_one(0)),
            Batch::default(),
        );
        if *position != Position::Nowhere {
            empty.push(0, &["FLUSHALL"]);
            empty.push(0, &["FUNCTION", "FLUSH"]);
        }
        self.commit(position, &loading, &empty)?;
        self.has_begun = true;
        let mut writer = Writer::new(self.client.clone(), Mode::Follow(loading.clone()));
        writer.load(&summary.libraries)?;
        read_file(import, &file, "importing", |restore| writer.add(&restore))?;
        writer.finish()?;
        offset.database = summary.stream_database;
        self.commit(&loading, &Position::At(offset.clone()), &Batch::default())?;
        link.acknowledge(offset.bytes);
        report(&summary, "imported");
        Ok((link, spool, offset))
    }

    /// Applies the stream until it breaks, or the group's position isn't this one's.
    fn stream(&self, link: Link, spool: SpoolReader, mut offset: Offset) -> Result<(), Stop> {
        let mut writes = Writes::new(
            spool,
            offset.bytes,
            offset.database,
            self.arguments.skip_command,
        );
        let mut progress = Progress::new();
        loop {
            let (position, mut batch) = (Position::At(offset.clone()), Batch::default());
            let mut wait = PAUSE;
            while !batch.is_full()
                && writes
                    .input
                    .is_ready_within(wait)
                    .map_err(anyhow::Error::from)?
            {
                match writes.read_into(&mut batch) {
                    Ok(true) => wait = Duration::ZERO,
                    Ok(false) if wait.is_zero() => break,
                    Err(error) if !error.is::<CutOff>() => {
                        return Err(self.of_source(error).into());
                    }
                    _ => return Err(Stop::Retry(self.of_source(link.failure()))),
                }
            }
            let committed = match wait.is_zero() {
                true => batch.send_with(|batch, (bytes, database)| {
                    let next = Offset {
                        bytes,
                        database,
                        ..offset.clone()
                    };
                    self.commit(
                        &Position::At(offset.clone()),
                        &Position::At(next.clone()),
                        batch,
                    )?;
                    offset = next;
                    Ok(())
                }),
                // The link outlives an outage of the group.
                false if self.client.position().is_ok_and(|it| it != position) => Err(Moved.into()),
                false => Ok(()),
            };
            match committed {
                Err(error)
                    if error.is::<Moved>() && self.client.position()? == Position::Nowhere =>
                {
                    return Ok(());
                }
                committed => committed?,
            }
            link.acknowledge(offset.bytes);
            progress.show(&writes);
        }
    }

    /// Advances the group, through any outage of it. A repeated batch has no effect, since its position is old.
    fn commit(&self, expected: &Position, next: &Position, batch: &Batch) -> Result<()> {
        let mut is_repeated = false;
        loop {
            let done = match self.client.advance(expected, next, batch) {
                Err(error) if error.is::<Moved>() && is_repeated => (self.client.position())
                    .and_then(|position| (position == *next).then_some(()).ok_or(error)),
                done => done,
            };
            match done.map_err(Stop::from) {
                Ok(()) => return Ok(()),
                Err(Stop::Retry(error)) if !error.is::<Moved>() => {
                    eprintln!("electrode import: {error:#}; trying again");
                    is_repeated = true;
                    thread::sleep(PAUSE);
                }
                Err(Stop::Retry(error) | Stop::Fatal(error)) => return Err(error),
            }
        }
    }
}

/// Shows the rate and the lag.
struct Progress {
    /// `None` without a terminal.
    bar: Option<ProgressBar>,
    /// The time of the last line, and the writes by then.
    shown: (Instant, u64),
    /// An offset that had arrived at a time, and how long the last such one took to be applied.
    probe: (u64, Instant),
    lag: Duration,
}

impl Progress {
    fn new() -> Progress {
        Progress {
            bar: stderr().is_terminal().then(ProgressBar::new_spinner),
            shown: (Instant::now(), 0),
            probe: (0, Instant::now()),
            lag: Duration::ZERO,
        }
    }

    fn show(&mut self, writes: &Writes<'_, SpoolReader>) {
        let waiting = writes.input.waiting() as u64;
        self.lag = self.lag.max(self.probe.1.elapsed());
        if writes.offset >= self.probe.0 {
            self.lag = if waiting == 0 {
                Duration::ZERO
            } else {
                self.probe.1.elapsed()
            };
            self.probe = (writes.offset + waiting, Instant::now());
        }
        let elapsed = self.shown.0.elapsed();
        if elapsed < self.bar.as_ref().map_or(LINE, |_| PAUSE) {
            return;
        }
        let rate = u128::from(writes.count - self.shown.1) * 1000 / elapsed.as_millis();
        let skipped =
            (writes.skipped.iter()).map(|(name, count)| format!(", skipped {count} {name}"));
        let line = format!(
            "offset {}, {} writes/s, lag {} and {} ms{}",
            writes.offset,
            HumanCount(u64::try_from(rate).unwrap_or(u64::MAX)),
            BinaryBytes(waiting),
            self.lag.as_millis(),
            skipped.collect::<String>()
        );
        match &self.bar {
            Some(bar) => bar.set_message(line),
            None => eprintln!("{line}"),
        }
        self.shown = (Instant::now(), writes.count);
    }
}
