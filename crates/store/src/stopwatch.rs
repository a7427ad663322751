//! The time that commands take to execute, for a replica's statistics and its slow log. No result depends on it.
//!
//! Reading the clock costs a tenth of a short command. So short calls of one command that follow each other are timed together.

use std::time::{Duration, Instant};

use smallvec::SmallVec;

/// Most calls that are timed together, unless the slow log takes commands below this duration.
const TOGETHER: (u32, Duration) = (64, Duration::from_millis(1));

/// Most laps that wait to be taken.
const LAPS: usize = 1 << 16;

/// How many words of a slow command are kept, and how many bytes of each, as in Redis.
const SLOW_WORDS: usize = 32;
const SLOW_WORD_BYTES: usize = 128;

/// Most calls of a script that are kept for MONITOR. Their words are shortened like those of a slow command.
const MONITORED_CALLS: usize = 1024;

/// Calls of one command, and their time.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Lap {
    /// The seed of their op.
    pub seed: u64,
    /// The position of the slow call's unit in that op.
    pub unit: usize,
    name: SmallVec<u8, 16>,
    /// Their number.
    pub calls: u32,
    /// Their time together.
    pub time: Duration,
    /// Whether a script made them.
    pub is_in_script: bool,
    /// The shortened words of the last call, if that was slow.
    pub slow: Vec<Vec<u8>>,
    /// For MONITOR: the database and the shortened words of each call that this script has made.
    pub monitored: Vec<(u8, Vec<Vec<u8>>)>,
}

impl Lap {
    /// The command's name as the client wrote it.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.name
    }
}

/// Times commands. It is no part of the state: any two are equal, and a clone has no laps. The default one is off.
#[derive(Debug, Default)]
pub struct Stopwatch {
    slow_from: Option<Duration>,
    /// Whether a client has sent MONITOR.
    pub is_monitored: bool,
    seed: u64,
    units: usize,
    /// When the last lap began, unless it has ended.
    running: Option<Instant>,
    laps: Vec<Lap>,
}

impl Clone for Stopwatch {
    fn clone(&self) -> Stopwatch {
        Stopwatch {
            slow_from: self.slow_from,
            is_monitored: self.is_monitored,
            ..Stopwatch::default()
        }
    }
}

impl PartialEq for Stopwatch {
    fn eq(&self, _: &Stopwatch) -> bool {
        true
    }
}

impl Stopwatch {
    /// Switches it on. A command is slow from this duration on.
    pub fn switch_on(&mut self, slow_from: Duration) {
        self.slow_from = Some(slow_from);
    }

    /// An op with this seed begins.
    pub fn begin_op(&mut self, seed: u64) {
        (self.seed, self.units) = (seed, 0);
    }

    /// The op's next unit begins.
    #[inline]
    pub fn begin_unit(&mut self) {
        self.units += 1;
    }

    /// A command begins.
    #[inline]
    pub fn begin(&mut self, name: &[u8]) {
        match self.laps.last_mut() {
            Some(lap) if self.running.is_some() && lap.calls < TOGETHER.0 && *lap.name == *name => {
                lap.calls += 1
            }
            _ => self.begin_lap(name),
        }
    }

    fn begin_lap(&mut self, name: &[u8]) {
        let now = self.stop();
        if self.slow_from.is_some() && self.laps.len() < LAPS {
            self.laps.push(Lap {
                seed: self.seed,
                name: name.into(),
                calls: 1,
                ..Lap::default()
            });
            self.running = Some(now.unwrap_or_else(Instant::now));
        }
    }

    /// That command has ended. `may_be_slow`: it has done more than a little work.
    #[inline]
    pub fn end(&mut self, words: &[&[u8]], may_be_slow: bool) {
        if let Some(slow_from) = self
            .slow_from
            .filter(|from| may_be_slow || *from < TOGETHER.1)
            && self.stop().is_some()
            && let Some(lap) = self.laps.last_mut().filter(|lap| lap.time >= slow_from)
        {
            (lap.unit, lap.slow) = (self.units.saturating_sub(1), shortened(words));
        }
    }

    /// No further command follows at once. Returns the time, if a lap was running.
    pub fn stop(&mut self) -> Option<Instant> {
        let (start, now) = (self.running.take()?, Instant::now());
        self.laps.last_mut()?.time = now - start;
        Some(now)
    }

    /// Adds a call that the running script has made.
    pub fn add_in_script(&mut self, name: &str, time: Duration) {
        let Some(script) = self
            .laps
            .len()
            .checked_sub(1)
            .filter(|_| self.running.is_some())
        else {
            return;
        };
        let mut own = self.laps[..script]
            .iter_mut()
            .rev()
            .take_while(|lap| lap.is_in_script);
        match own.find(|lap| lap.name() == name.as_bytes()) {
            Some(lap) => (lap.calls, lap.time) = (lap.calls + 1, lap.time + time),
            None => self.laps.insert(
                script,
                Lap {
                    seed: self.seed,
                    name: name.as_bytes().into(),
                    calls: 1,
                    time,
                    is_in_script: true,
                    ..Lap::default()
                },
            ),
        }
    }

    /// Keeps a call of the running script for MONITOR.
    pub fn show_in_script(&mut self, db: u8, words: &[&[u8]]) {
        if self.is_monitored
            && self.running.is_some()
            && let Some(script) = self.laps.last_mut()
            && script.monitored.len() < MONITORED_CALLS
        {
            script.monitored.push((db, shortened(words)));
        }
    }

    /// Takes over the laps of a clone.
    pub fn append(&mut self, other: &mut Stopwatch) {
        self.laps.append(&mut other.laps);
    }

    /// Takes the laps so far.
    pub fn take(&mut self) -> impl Iterator<Item = Lap> {
        self.laps.drain(..)
    }
}

#[cold]
fn shortened(words: &[&[u8]]) -> Vec<Vec<u8>> {
    let shown = |word: &&[u8]| match word.len().saturating_sub(SLOW_WORD_BYTES) {
        0 => word.to_vec(),
        more => [
            &word[..SLOW_WORD_BYTES],
            format!("... ({more} more bytes)").as_bytes(),
        ]
        .concat(),
    };
    let mut kept: Vec<_> = words.iter().take(SLOW_WORDS).map(shown).collect();
    if words.len() > SLOW_WORDS {
        kept[SLOW_WORDS - 1] =
            format!("... ({} more arguments)", words.len() - SLOW_WORDS + 1).into();
    }
    kept
}

impl crate::Kv {
    /// The stopwatch for the ops that this store executes.
    pub fn stopwatch(&mut self) -> &mut Stopwatch {
        &mut self.stopwatch
    }
}
