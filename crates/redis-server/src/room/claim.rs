//! How a connection gets room for its long commands and transactions (docs/internals/redis-port.md, "The memory limit").
//!
//! They take room as they arrive, so half-read ones could hold all of it and wait for each other. One of them at a time
//! may therefore exceed the room by half.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{Lease, Room};

/// Why a command gets no room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// Other clients hold it, and have returned too little for a long time.
    Crowded,
    /// The command or its transaction exceeds the whole room, which has so many bytes.
    Exceeds(usize),
}

impl Shortage {
    pub(crate) fn error(self) -> String {
        match self {
            Shortage::Crowded => {
                "TRYAGAIN too many long commands at a time: it was not executed".into()
            }
            Shortage::Exceeds(bytes) => format!(
                "OOM the memory limit leaves {bytes} bytes for a command or transaction: send less at once, or raise memory-limit"
            ),
        }
    }
}

/// The order in which waiting claims get room. Those that hold some come first, since they return it when they end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Overdrawing,
    Begun,
    New,
}

/// A connection's use of the room.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    /// `None`: its commands have to be short.
    pub(crate) room: Option<Arc<Room>>,
    /// The room of the present command.
    pub(crate) lease: Option<Lease>,
    /// The bytes of its open transaction, if that is a long one.
    pub(crate) queued: usize,
    overdraft: Option<Overdraft>,
    /// Whether its command or transaction has waited for the whole timeout. It then takes any room that is free.
    has_waited: bool,
    /// The bytes that it waits for, and how that wait has ended.
    missing: Option<usize>,
    verdict: Option<Result<(), Shortage>>,
}

/// The right to exceed a room.
#[derive(Debug)]
struct Overdraft(Arc<Room>);

impl Drop for Overdraft {
    fn drop(&mut self) {
        self.0.is_overdrawn.store(false, Relaxed);
    }
}

impl Claim {
    fn held(&self) -> usize {
        self.queued + self.lease.as_ref().map_or(0, |lease| lease.bytes)
    }

    /// Its rank, if it waits.
    pub(crate) fn waiting(&self) -> Option<Rank> {
        self.missing.map(|_| match (&self.overdraft, self.held()) {
            (Some(_), _) => Rank::Overdrawing,
            (None, 1..) => Rank::Begun,
            (None, 0) => Rank::New,
        })
    }

    /// Takes so many more bytes. `None`: it waits, and the caller has to ask for the same bytes again.
    pub(crate) fn take(&mut self, bytes: usize) -> Option<Result<(), Shortage>> {
        if self.verdict.is_none() {
            self.missing = Some(bytes);
            let is_behind = self
                .room
                .as_ref()
                .is_some_and(|room| room.is_awaited.load(Relaxed));
            if !is_behind || self.held() > 0 {
                self.try_now(false);
            }
        }
        self.verdict.take()
    }

    /// It is this claim's turn. Returns whether its wait has ended, as it does at the last attempt.
    pub(crate) fn try_now(&mut self, is_last: bool) -> bool {
        if let Some(bytes) = self.missing {
            self.has_waited |= is_last;
            let verdict = self.attempt(bytes);
            if verdict == Err(Shortage::Crowded) && !is_last {
                return false;
            }
            (self.missing, self.verdict) = (None, Some(verdict));
        }
        true
    }

    fn attempt(&mut self, bytes: usize) -> Result<(), Shortage> {
        let (room, held) = (self.room.as_ref().ok_or(Shortage::Exceeds(0))?, self.held());
        let (capacity, used) = (room.capacity.load(Relaxed), room.used.load(Relaxed));
        if held + bytes > capacity {
            return Err(Shortage::Exceeds(capacity));
        }
        // Replies can't wait, so the last quarter is left to them where that is possible.
        let is_tight =
            used >= capacity / 2 && used + bytes > capacity / 4 * 3 || used + bytes > capacity;
        if is_tight && held > 0 && !room.is_overdrawn.swap(true, Relaxed) {
            self.overdraft = Some(Overdraft(Arc::clone(room)));
        }
        let lease = match self.overdraft {
            Some(_) => room.take_if(bytes, |used| {
                used + bytes <= capacity.saturating_add(capacity / 2)
            }),
            None if is_tight && !self.has_waited => None,
            None => room.take(bytes),
        };
        let lease = lease.ok_or(Shortage::Crowded)?;
        if bytes > 0 {
            lease.join(&mut self.lease);
        }
        Ok(())
    }

    /// A command has arrived whole or was refused, or a transaction has ended.
    pub(crate) fn on_end(&mut self) {
        if self.queued == 0 {
            (self.overdraft, self.has_waited) = (None, false);
        }
    }
}
