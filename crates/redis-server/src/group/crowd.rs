//! The queue of the connections whose long commands wait for room. TCP holds their input back meanwhile.

use std::collections::BTreeSet;

use electrode_vr::Time;

use super::RedisServer;
use crate::room::Rank;

/// A place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Waiter {
    rank: Rank,
    since: Time,
    id: u64,
}

#[derive(Debug, Default)]
pub(super) struct Crowd {
    waiters: BTreeSet<Waiter>,
    /// When one of them last got room.
    moved: Time,
}

impl Crowd {
    /// Gives a connection the place for this rank, or none.
    #[inline]
    pub(super) fn place(
        &mut self,
        id: u64,
        place: &mut Option<Waiter>,
        rank: Option<Rank>,
        since: Time,
    ) {
        if place.map(|waiter| waiter.rank) != rank {
            if let Some(old) = std::mem::replace(place, rank.map(|rank| Waiter { rank, since, id }))
            {
                self.waiters.remove(&old);
            }
            self.waiters.extend(*place);
        }
    }

    /// When the first one is refused. No command is refused while the queue moves.
    pub(super) fn deadline(&self, timeout: u64) -> Option<Time> {
        Some(self.waiters.first()?.since.max(self.moved).plus(timeout))
    }
}

impl RedisServer {
    /// Gives the room that has returned to those that wait.
    pub(super) fn share_room(&mut self) {
        let (now, timeout) = (self.now(), self.timeout());
        while let Some(&Waiter { id, .. }) = self.crowd.waiters.first() {
            let slot = self.slots.get_mut(&id).expect("a closed one has no place");
            let has_room = slot.connection.try_for_room(false);
            if !has_room && self.crowd.deadline(timeout) > Some(now) {
                break;
            }
            slot.connection.try_for_room(true);
            self.crowd.place(id, &mut slot.queued_for_room, None, now);
            self.wake(id);
            if !has_room {
                // What it returns may be enough for the next.
                break;
            }
            self.crowd.moved = now;
        }
        self.service
            .room
            .set_awaited(!self.crowd.waiters.is_empty());
    }
}
