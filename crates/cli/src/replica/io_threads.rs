//! `--io-threads`: how many threads serve the sockets of Redis clients.

use std::fmt;
use std::str::FromStr;

use electrode_redis_server::net::linux::MOST_IO_THREADS;

/// The cores that `auto` leaves to a shard: one for the replica's thread, and one for its disk, its workers and the network.
const OTHER_CORES: usize = 2;

/// So many I/O threads supply all that the replica's thread can execute.
const MOST_USEFUL: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IoThreads {
    Auto,
    Exactly(usize),
}

impl IoThreads {
    /// The threads of each of a machine's shards.
    pub(crate) fn count(self, shards: u16) -> usize {
        match self {
            IoThreads::Exactly(count) => count,
            // It counts the process's affinity and its cgroup's quota.
            IoThreads::Auto => automatic(
                std::thread::available_parallelism().map_or(1, usize::from),
                shards,
            ),
        }
    }
}

fn automatic(cores: usize, shards: u16) -> usize {
    (cores / usize::from(shards.max(1)))
        .saturating_sub(OTHER_CORES)
        .min(MOST_USEFUL)
}

impl FromStr for IoThreads {
    type Err = String;

    fn from_str(text: &str) -> Result<IoThreads, String> {
        match text.parse() {
            _ if text == "auto" => Ok(IoThreads::Auto),
            Ok(count @ ..=MOST_IO_THREADS) => Ok(IoThreads::Exactly(count)),
            _ => Err(format!(
                "expected auto, or a number from 0 to {MOST_IO_THREADS}"
            )),
        }
    }
}

impl fmt::Display for IoThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IoThreads::Auto => f.write_str("auto"),
            IoThreads::Exactly(count) => count.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_takes_the_cores_that_the_shards_leave() {
        for (cores, shards, threads) in [
            (1, 1, 0),
            (2, 1, 0),
            (4, 1, 2),
            (64, 1, 8),
            (16, 4, 2),
            (4, 4, 0),
        ] {
            assert_eq!(
                automatic(cores, shards),
                threads,
                "{cores} cores, {shards} shards"
            );
        }
    }

    #[test]
    fn a_number_has_a_bound() {
        assert_eq!("64".parse(), Ok(IoThreads::Exactly(64)));
        assert_eq!("auto".parse(), Ok(IoThreads::Auto));
        for wrong in ["65", "-1", "yes", ""] {
            assert!(wrong.parse::<IoThreads>().unwrap_err().contains("0 to 64"));
        }
    }
}
