//! What a log does with the free space of its disk (docs/internals/storage.md, "A full disk"). The replica and the
//! simulator measure it.

use std::collections::BTreeMap;

use crate::TEMPORARY;

/// The reserve is one part in so many of the file system, up to so many bytes.
const RESERVED: (u64, u64) = (64, 32 << 20);

/// The margin is so many times the reserve. It takes the writes until the group refuses them, and then
/// deletions and reads.
const MARGIN: u64 = 4;

/// The bytes of a log's files.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    log: u64,
    /// The latest whole checkpoint.
    pub checkpoint: u64,
    /// All other checkpoints.
    superseded: u64,
}

impl Usage {
    /// Of the files with these names and lengths.
    pub fn of<N: AsRef<str> + Ord>(files: impl IntoIterator<Item = (N, u64)>) -> Usage {
        let mut usage = Usage::default();
        for (name, length) in BTreeMap::from_iter(files) {
            match name.as_ref() {
                TEMPORARY => usage.superseded += length,
                name if name.starts_with("checkpoint-") => {
                    usage.superseded += std::mem::replace(&mut usage.checkpoint, length);
                }
                _ => usage.log += length,
            }
        }
        usage
    }
}

/// One measurement, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// What is free, or soon will be: all checkpoints but the latest whole one, and removed files.
    pub free: u64,
    /// The bytes of the log and of that checkpoint.
    used: u64,
    reserve: u64,
    has_reserve: bool,
    /// The length of the reserve file.
    held: u64,
}

impl Space {
    /// A file system of so many bytes, with so many available. `held` is the length of the reserve file; `None`: the file
    /// system can't allocate one.
    #[must_use]
    pub fn new((capacity, available): (u64, u64), usage: Usage, held: Option<u64>) -> Space {
        Space {
            free: available.saturating_add(usage.superseded),
            used: usage.log + usage.checkpoint,
            reserve: (capacity / RESERVED.0).clamp(1, RESERVED.1),
            has_reserve: held != Some(0),
            held: held.unwrap_or(0),
        }
    }

    /// The bytes of a reserve that is missing, and doesn't take the room of a checkpoint.
    #[must_use]
    pub fn reserve_to_make(self, state: u64) -> Option<u64> {
        let has_room = self.free >= self.reserve + self.margin().max(self.needed_for(state));
        (!self.has_reserve && has_room).then_some(self.reserve)
    }

    /// Whether a checkpoint of so many bytes has to take the reserve.
    #[must_use]
    pub fn needs_reserve_for(self, state: u64) -> bool {
        self.free < self.needed_for(state)
    }

    /// Whether so many bytes are free, with some to spare.
    #[must_use]
    pub fn has(self, bytes: u64) -> bool {
        self.free >= bytes + self.reserve / 4
    }

    /// Whether the log should be offered checkpoints. Only an offer tells the size of the state, and all of the log since
    /// the last one may have added to it.
    #[must_use]
    pub fn wants_offers(self, state: u64) -> bool {
        self.is_tight(state) || self.is_tight(self.used)
    }

    fn margin(self) -> u64 {
        MARGIN * self.reserve
    }

    /// Whether the next checkpoint and the margin have no room. Once it is so, it takes some more.
    #[must_use]
    pub fn is_low(self, state: u64, was_low: bool) -> bool {
        let more = if was_low { self.reserve } else { 0 };
        !self.has_reserve || self.free < state + self.margin() + more
    }

    /// Whether that comes near, with the log that is written during a checkpoint; or the log has taken half of
    /// what was free.
    fn is_tight(self, state: u64) -> bool {
        let near = state + state / 2 + 3 * self.margin();
        !self.has_reserve || self.free < near.max(self.used.saturating_sub(state))
    }

    /// The room that a checkpoint needs, with its records' headers and some log.
    fn needed_for(self, state: u64) -> u64 {
        state + (state / 4 + self.reserve / 64).min(self.reserve / 4)
    }

    /// What a checkpoint may take: it frees more than the reserve, which then returns.
    fn free_with_reserve(self) -> u64 {
        self.free + self.held
    }

    /// The bytes of log that may come during a checkpoint. They may add as much to the state, and the next
    /// checkpoint has to fit too.
    #[must_use]
    pub fn room_for_log(self, state: u64) -> u64 {
        self.free_with_reserve().saturating_sub(state) / 4
    }

    /// As [`crate::Checkpointer::by_room`].
    #[must_use]
    pub fn verdict(self, state: u64, is_low: bool) -> Option<bool> {
        if self.free_with_reserve() < self.needed_for(state) {
            return Some(false);
        }
        // A log that lives on the reserve has to be freed before it has used that up.
        let worth = match is_low {
            true => self.reserve / 2,
            false => self.reserve.max(state / 4),
        };
        (self.is_tight(state) && self.used.saturating_sub(state) >= worth).then_some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_frees_the_log_before_the_disk_is_low() {
        let with = |free| Space {
            free,
            used: 1500,
            reserve: 32,
            has_reserve: true,
            held: 32,
        };
        let state = 1000;
        let seen = [2000, 1800, 1100, 970].map(|free| {
            let is_low = with(free).is_low(state, false);
            (is_low, with(free).verdict(state, is_low))
        });
        let expected = [
            (false, None),
            (false, Some(true)),
            (true, Some(true)),
            (true, Some(false)),
        ];
        assert_eq!(seen, expected);
        assert_eq!(
            Space {
                used: state,
                ..with(1100)
            }
            .verdict(state, true),
            None,
            "it would free nothing"
        );
        assert!(with(1140).is_low(state, true) && !with(1140).is_low(state, false));
    }

    #[test]
    fn the_reserve_takes_the_checkpoint_of_a_state_that_has_shrunk() {
        let full = Space {
            free: 0,
            used: 40_000,
            reserve: 2000,
            has_reserve: true,
            held: 2000,
        };
        assert_eq!(full.verdict(2000, true), Some(false));
        assert_eq!(full.verdict(1000, true), Some(true));
        let rest_of_reserve = Space {
            free: 200,
            has_reserve: false,
            held: 0,
            ..full
        };
        assert_eq!(rest_of_reserve.verdict(10, true), Some(true));
    }

    #[test]
    fn the_log_during_a_checkpoint_leaves_room_for_the_next_one() {
        for (free, state) in [(1100, 1000), (5000, 1000), (5000, 0)] {
            let space = Space {
                free,
                used: state + 100,
                reserve: 32,
                has_reserve: true,
                held: 32,
            };
            let log = space.room_for_log(state);
            let after = Space {
                free: free + 100 - log,
                used: state + log,
                ..space
            };
            assert!(log > 0);
            assert_ne!(after.verdict(state + log, true), Some(false));
        }
    }
}
