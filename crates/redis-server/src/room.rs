//! Memory for long commands, which all connections of a replica share. Without a bound for all of
//! them together, a few thousand half commands could take all of a machine's memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Bytes that are left.
#[derive(Debug)]
pub struct Room(AtomicUsize);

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
        Arc::new(Room(AtomicUsize::new(bytes)))
    }

    /// Takes room for so many bytes; `None` if there isn't enough.
    pub fn take(self: &Arc<Room>, bytes: usize) -> Option<Lease> {
        let less = |left: usize| left.checked_sub(bytes);
        let taken = (self.0).try_update(Ordering::Relaxed, Ordering::Relaxed, less);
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
        self.room.0.fetch_add(self.bytes, Ordering::Relaxed);
    }
}

impl PartialEq for Lease {
    fn eq(&self, _: &Lease) -> bool {
        true
    }
}

impl Eq for Lease {}
