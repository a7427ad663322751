//! Counters of one replica's server, and its slow log.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use electrode_redis_machine::table;
use electrode_store::command::Command;
use electrode_store::stopwatch::{Lap, Stopwatch};
use electrode_vr::Time;
use foldhash::fast::FixedState;

use crate::clients::Client;
use electrode_redis_machine::clock::wall_time;

/// The settings of the slow log, each with Redis's name and Valkey's.
pub(crate) const SLOW_AFTER: [&str; 2] = [
    "slowlog-log-slower-than",
    "commandlog-execution-slower-than",
];
pub(crate) const SLOW_KEPT: [&str; 2] = ["slowlog-max-len", "commandlog-slow-execution-max-len"];

/// Most error codes that are counted apart. Scripts can make up any number of them.
const ERROR_CODES: usize = 128;

/// The counters since the start, or since CONFIG RESETSTAT.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    pub(crate) connections: u64,
    /// Connections that were refused because there were too many.
    pub(crate) refused: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// The keys that reads have found, and those that they haven't.
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    /// Error replies: all, and by their codes.
    pub(crate) errors: u64,
    pub(crate) error_codes: BTreeMap<String, u64>,
    /// By the address of each command's name, which is cheaper to hash than the name.
    commands: HashMap<usize, Calls, FixedState>,
    pub(crate) rate: Rate,
    /// The requests that have ended, and their nanoseconds from arrival to reply.
    pub(crate) requests: u64,
    pub(crate) request_time: u128,
    /// The latest first.
    pub(crate) slow: VecDeque<Slow>,
    next_slow: i64,
    /// Microseconds from which a command is slow; negative: none is.
    pub(crate) slow_after: i64,
    pub(crate) slow_kept: usize,
    /// For the commands that a connection answers itself.
    stopwatch: Stopwatch,
}

/// The commands of the last second or so: for each of the last periods its number, and its commands.
#[derive(Debug, Default)]
pub(crate) struct Rate([(u64, u64); Rate::PERIODS as usize]);

impl Rate {
    /// A period has 2^27 ns, which is 134 ms.
    const PERIOD_BITS: u32 = 27;
    const PERIODS: u64 = 8;

    #[inline]
    fn count(&mut self, now: Time) {
        let period = now.0 >> Rate::PERIOD_BITS;
        let known = &mut self.0[(period % Rate::PERIODS) as usize];
        *known = (period, if known.0 == period { known.1 + 1 } else { 1 });
    }

    /// Over the periods that have ended.
    pub(crate) fn per_second(&self, now: Time) -> u64 {
        let is_recent = |period: u64| {
            (1..Rate::PERIODS).contains(&(now.0 >> Rate::PERIOD_BITS).wrapping_sub(period))
        };
        let commands: u64 = self
            .0
            .iter()
            .filter(|known| is_recent(known.0))
            .map(|known| known.1)
            .sum();
        commands * 1_000_000_000 / ((Rate::PERIODS - 1) << Rate::PERIOD_BITS)
    }
}

/// The calls of one command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Calls {
    pub(crate) name: &'static str,
    pub(crate) count: u64,
    /// Those that were refused before their execution, and those that it ended with an error.
    pub(crate) rejected: u64,
    pub(crate) failed: u64,
    /// The time of their execution, in nanoseconds.
    pub(crate) time: u64,
    /// How many took up to 1, 2, 4 and so on microseconds.
    pub(crate) histogram: [u64; 26],
}

/// A line of the slow log.
#[derive(Clone, Debug)]
pub(crate) struct Slow {
    pub(crate) id: i64,
    /// Seconds since 1970.
    pub(crate) at: i64,
    pub(crate) microseconds: i64,
    pub(crate) words: Vec<Vec<u8>>,
    pub(crate) peer: String,
    pub(crate) name: String,
}

impl Statistics {
    pub(crate) fn new() -> Statistics {
        Statistics {
            slow_after: 10_000,
            slow_kept: 128,
            ..Statistics::default()
        }
    }

    pub(crate) fn reset(&mut self) {
        (
            self.connections,
            self.refused,
            self.bytes_in,
            self.bytes_out,
            self.hits,
            self.misses,
            self.errors,
            self.error_codes,
            self.requests,
            self.request_time,
        ) = Default::default();
        self.commands.clear();
    }

    pub(crate) fn of(&mut self, name: &'static str) -> &mut Calls {
        // Names such as `set` and `setex` may share their address.
        let key = name.as_ptr().addr() ^ (name.len() << 48);
        self.commands.entry(key).or_insert(Calls {
            name,
            ..Calls::default()
        })
    }

    pub(crate) fn count(&mut self, command: &Command, now: Time) {
        self.rate.count(now);
        self.of(command.name).count += 1;
    }

    /// The code by which an error reply is counted: its first word.
    #[cold]
    pub(crate) fn code_of(text: &str) -> String {
        let code = text.split_once(' ').map(|(code, _)| code);
        let code = code.filter(|code| code.len() <= 32).unwrap_or("ERR");
        // INFO's lines can't hold these.
        code.replace(['#', ':', '\r', '\n'], "_")
    }

    pub(crate) fn count_error(&mut self, code: String) {
        self.errors += 1;
        if self.error_codes.len() < ERROR_CODES || self.error_codes.contains_key(&code) {
            *self.error_codes.entry(code).or_default() += 1;
        }
    }

    /// The duration from which a command is slow.
    pub(crate) fn slow_from(&self) -> Duration {
        u64::try_from(self.slow_after).map_or(Duration::MAX, Duration::from_micros)
    }

    /// Counts the execution of some calls. A client's own calls were counted when they arrived.
    pub(crate) fn count_lap(&mut self, lap: &Lap) {
        let Some(command) = table::find(lap.name()) else {
            return;
        };
        let (calls, count, time) = (
            self.of(command.name),
            u64::from(lap.calls),
            lap.time.as_nanos() as u64,
        );
        calls.count += if lap.is_in_script { count } else { 0 };
        calls.time += time;
        let bucket = time.div_ceil(1000 * count).next_power_of_two().ilog2() as usize;
        calls.histogram[bucket.min(calls.histogram.len() - 1)] += count;
    }

    /// A command begins that a connection answers itself.
    pub(crate) fn begin_own(&mut self, command: &Command) {
        self.stopwatch.switch_on(self.slow_from());
        self.stopwatch.begin(command.name.as_bytes());
    }

    /// That command has ended. The slow log may show these words.
    pub(crate) fn end_own(&mut self, client: Option<&Client>, words: &[&[u8]]) {
        self.stopwatch.end(words, true);
        let lap = self.stopwatch.take().last();
        if let Some(lap) = lap {
            self.count_lap(&lap);
            if !lap.slow.is_empty() {
                self.log_slow(client, lap);
            }
        }
    }

    /// Logs a slow command. Without a client it came from another replica, or its client has gone.
    pub(crate) fn log_slow(&mut self, client: Option<&Client>, lap: Lap) {
        self.slow.push_front(Slow {
            id: self.next_slow,
            at: wall_time().as_secs().cast_signed(),
            microseconds: i64::try_from(lap.time.as_micros()).unwrap_or(i64::MAX),
            words: lap.slow,
            peer: client.map_or("0.0.0.0:0".into(), |client| {
                client.identity.peer.to_string()
            }),
            name: client
                .map(|client| client.details.name.clone())
                .unwrap_or_default(),
        });
        self.next_slow += 1;
        self.slow.truncate(self.slow_kept);
    }

    /// The commands that were called, by name.
    pub(crate) fn calls(&self) -> Vec<Calls> {
        let mut calls: Vec<_> = self.commands.values().copied().collect();
        calls.sort_by_key(|calls| calls.name);
        calls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_follows_the_last_second() {
        let (mut rate, ms) = (Rate::default(), |ms: u64| Time(ms * 1_000_000));
        (0..5000).for_each(|at| (0..3).for_each(|_| rate.count(ms(at))));
        assert!(rate.per_second(ms(5000)).abs_diff(3000) < 10);
        assert!((1000..2000).contains(&rate.per_second(ms(5500))));
        assert_eq!(rate.per_second(ms(6100)), 0);
    }
}
