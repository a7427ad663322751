//! Memory for long commands, which all connections of a replica share. Without a bound for all of
//! them together, a few thousand half commands could take all of a machine's memory.

mod claim;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

pub(crate) use claim::{Claim, Rank, Shortage};

/// A budget of bytes.
#[derive(Debug, Default)]
pub struct Room {
    capacity: AtomicUsize,
    used: AtomicUsize,
    /// Whether commands wait for it. New ones then queue behind those.
    is_awaited: AtomicBool,
    /// Whether a [`Claim`] may exceed it.
    is_overdrawn: AtomicBool,
}

/// Bytes that a long command takes, until all copies of it are gone. They are no part of the command:
/// any two are equal.
#[derive(Debug)]
pub struct Lease {
    room: Arc<Room>,
    bytes: usize,
}

impl Room {
    /// Room for so many bytes.
    #[must_use]
    pub fn new(bytes: usize) -> Arc<Room> {
        Arc::new(Room {
            capacity: AtomicUsize::new(bytes),
            ..Room::default()
        })
    }

    /// Changes its size. What is taken stays.
    pub(crate) fn resize(&self, bytes: usize) {
        self.capacity.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn set_awaited(&self, is_awaited: bool) {
        self.is_awaited.store(is_awaited, Ordering::Relaxed);
    }

    /// Whether some of it may go to what is only a speed-up, such as reading ahead.
    pub(crate) fn has_spare(&self) -> bool {
        self.used.load(Ordering::Relaxed) < self.capacity.load(Ordering::Relaxed) / 2
            && !self.is_awaited.load(Ordering::Relaxed)
    }

    /// Takes room for so many bytes; `None` if there isn't enough.
    pub fn take(self: &Arc<Room>, bytes: usize) -> Option<Lease> {
        self.take_if(bytes, |_| false)
    }

    /// The same for bytes that exist already, such as a reply. They may exceed a room that is less than half full.
    /// Otherwise a value that was stored while there was room couldn't be read.
    pub(crate) fn take_for_reply(self: &Arc<Room>, bytes: usize) -> Option<Lease> {
        self.take_if(bytes, |used| {
            used < self.capacity.load(Ordering::Relaxed) / 2
        })
    }

    /// The same if a quarter of the room is free.
    pub(crate) fn take_leaving_a_quarter(self: &Arc<Room>, bytes: usize) -> Option<Lease> {
        let is_free = self.used() < self.capacity.load(Ordering::Relaxed) / 4 * 3;
        is_free.then(|| self.take(bytes))?
    }

    /// Takes room even if there is none. Nothing else fits until enough has returned.
    pub(crate) fn take_anyway(self: &Arc<Room>, bytes: usize) -> Option<Lease> {
        self.take_if(bytes, |_| true)
    }

    fn take_if(
        self: &Arc<Room>,
        bytes: usize,
        may_exceed: impl Fn(usize) -> bool,
    ) -> Option<Lease> {
        let capacity = self.capacity.load(Ordering::Relaxed);
        let more = |used: usize| {
            used.checked_add(bytes)
                .filter(|sum| *sum <= capacity || may_exceed(used))
        };
        let taken = (self.used).try_update(Ordering::Relaxed, Ordering::Relaxed, more);
        taken.ok().map(|_| Lease {
            room: Arc::clone(self),
            bytes,
        })
    }
}

impl Lease {
    /// Adds this lease to another one, if there is one.
    pub fn join(mut self, other: &mut Option<Lease>) {
        match other {
            Some(other) => other.bytes += std::mem::take(&mut self.bytes),
            None => *other = Some(self),
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.room.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
