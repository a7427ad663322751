//! Applies the replication streams of the followed servers to the groups. Each group stores how far it has come in
//! each stream, with the writes.

use std::io::{IsTerminal as _, stderr};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use electrode::{Client, RequestError};
use indicatif::{BinaryBytes, HumanCount, ProgressBar};

use super::commands::{CutOff, Outdated, Writes};
use super::link::Link;
use super::nodes::Node;
use super::position::{Offsets, Position};
use super::routes::{Round, owners};
use super::spool::SpoolReader;
use super::target::{Batch, Moved, Target as _};
use super::writers::Destination;

/// The pause after a failure, and the interval at which an idle importer looks for the cut-over.
pub(super) const PAUSE: Duration = Duration::from_millis(500);

/// How long it waits for one of several servers.
const TURN: Duration = Duration::from_millis(1);

/// Progress is printed at this interval if there is no terminal.
const LINE: Duration = Duration::from_secs(10);

/// Why an attempt has ended.
pub(super) enum Stop {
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
        match error.is::<Moved>()
            || error.is::<Outdated>()
            || error.downcast_ref().is_some_and(passes)
        {
            true => Stop::Retry(error),
            false => Stop::Fatal(error),
        }
    }
}

/// A server's writes.
pub(super) struct Stream<'a> {
    pub(super) node: Node,
    pub(super) link: Link,
    pub(super) writes: Writes<'a, SpoolReader>,
}

impl Stream<'_> {
    /// Reads what has arrived. `None`: the stream has ended.
    fn read(&mut self, round: &mut Round<'_>, mut wait: Duration) -> Result<Option<()>> {
        while !round.batches.iter().any(|it| it.0.is_full())
            && self.writes.input.is_ready_within(wait)?
        {
            match self.writes.read_into(round) {
                Ok(true) => wait = Duration::ZERO,
                Ok(false) if wait.is_zero() => break,
                Err(error) if !error.is::<CutOff>() => return Err(error),
                _ => return Ok(None),
            }
        }
        Ok(Some(()))
    }
}

/// Applies the streams until one breaks, or a group's position isn't this one's. `look` is called now and then.
pub(super) fn run(
    mut streams: Vec<Stream<'_>>,
    destination: &Destination,
    mut applied: Vec<Offsets>,
    look: &dyn Fn() -> Result<()>,
) -> Result<!, Stop> {
    let (owners, clients, count) = (owners(destination), destination.clients(), streams.len());
    let (mut progress, mut looked, mut committed) =
        (Progress::new(), Instant::now(), Instant::now());
    loop {
        for at in 0..count {
            let (stream, is_busy) = (&mut streams[at], committed.elapsed() < TURN);
            let slots = stream.node.slots.clone().filter(|_| count > 1);
            let mut round = Round {
                owners: &owners,
                slots: slots.as_ref(),
                batches: applied
                    .iter()
                    .map(|it| (Batch::default(), it.each[at].bytes))
                    .collect(),
                start: stream.writes.offset,
            };
            let (before, wait) = (
                round.start,
                if count == 1 {
                    PAUSE
                } else {
                    TURN * u32::from(!is_busy)
                },
            );
            if stream
                .read(&mut round, wait)
                .with_context(|| stream.node.name())?
                .is_none()
            {
                let Stream { node, link, .. } = streams.swap_remove(at);
                return Err(Stop::Retry(link.failure().context(node.name())));
            }
            if round.start > before {
                commit_all(&clients, &round, at, &mut applied)?;
                stream.link.acknowledge(round.start);
                committed = Instant::now();
            }
        }
        if looked.elapsed() >= PAUSE {
            // The links outlive an outage of a group.
            let has_changed = |position| position != Position::At(applied[0].clone());
            if committed.elapsed() >= PAUSE && clients[0].position().is_ok_and(has_changed) {
                return Err(Stop::Retry(Moved.into()));
            }
            look()?;
            looked = Instant::now();
        }
        progress.show(&streams);
    }
}

/// Sends each group its batch of the stream at this place.
fn commit_all(
    clients: &[&Client],
    round: &Round<'_>,
    at: usize,
    applied: &mut [Offsets],
) -> Result<()> {
    let send = |((client, (batch, _)), applied): ((&&Client, &(Batch, u64)), &mut Offsets)| {
        batch.send_with(|batch, end| {
            let mut next = applied.clone();
            (next.each[at].bytes, next.each[at].database) = end;
            commit(
                client,
                &Position::At(applied.clone()),
                &Position::At(next.clone()),
                batch,
            )?;
            *applied = next;
            Ok(())
        })
    };
    let mut jobs = clients.iter().zip(&round.batches).zip(applied);
    let first = jobs.next().expect("there is a group");
    thread::scope(|scope| {
        let others: Vec<_> = jobs.map(|job| scope.spawn(move || send(job))).collect();
        let own = send(first);
        let ended = others.into_iter().map(|it| {
            it.join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        ended.fold(own, Result::and)
    })
}

/// Advances the group, through any outage of it. A repeated batch has no effect, since its position is old.
pub(super) fn commit(
    client: &Client,
    expected: &Position,
    next: &Position,
    batch: &Batch,
) -> Result<()> {
    let mut is_repeated = false;
    loop {
        let done = match client.advance(expected, next, batch) {
            Err(error) if error.is::<Moved>() && is_repeated => {
                (client.position()).and_then(|position| (position == *next).ok_or(error))
            }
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

    fn show(&mut self, streams: &[Stream<'_>]) {
        let sum = |part: fn(&Writes<'_, SpoolReader>) -> u64| {
            streams.iter().map(|it| part(&it.writes)).sum::<u64>()
        };
        let (offset, count, waiting) = (
            sum(|it| it.offset),
            sum(|it| it.count),
            sum(|it| it.input.waiting() as u64),
        );
        self.lag = self.lag.max(self.probe.1.elapsed());
        if offset >= self.probe.0 {
            self.lag = if waiting == 0 {
                Duration::ZERO
            } else {
                self.probe.1.elapsed()
            };
            self.probe = (offset + waiting, Instant::now());
        }
        let elapsed = self.shown.0.elapsed();
        if elapsed < self.bar.as_ref().map_or(LINE, |_| PAUSE) {
            return;
        }
        let rate = u128::from(count - self.shown.1) * 1000 / elapsed.as_millis();
        let skipped = (streams.iter().flat_map(|it| &it.writes.skipped))
            .map(|(name, count)| format!(", skipped {count} {name}"));
        let line = format!(
            "offset {offset}, {} writes/s, lag {} and {} ms{}",
            HumanCount(u64::try_from(rate).unwrap_or(u64::MAX)),
            BinaryBytes(waiting),
            self.lag.as_millis(),
            skipped.collect::<String>()
        );
        match &self.bar {
            Some(bar) => bar.set_message(line),
            None => eprintln!("{line}"),
        }
        self.shown = (Instant::now(), count);
    }
}
