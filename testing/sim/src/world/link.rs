//! A link with a bandwidth, a delay and a bounded queue, which datagrams and streams share.

use crate::plan::MS;

/// The queue holds what the link carries in so many nanoseconds. Streams fill only half of it, as
/// congestion control would.
const QUEUE: u64 = 60 * MS;

/// The bytes of a packet's headers.
const HEADERS: usize = 60;

/// The link to one replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    bytes_per_second: u64,
    delay: u64,
    busy_until: u64,
    /// The bytes so far.
    pub(crate) carried: u64,
}

impl Link {
    pub(crate) fn new(bytes_per_second: u64, delay: u64) -> Link {
        Link {
            bytes_per_second,
            delay,
            busy_until: 0,
            carried: 0,
        }
    }

    pub(crate) fn has_room_for_stream(&self, now: u64) -> bool {
        self.busy_until <= now + QUEUE / 2
    }

    /// When a packet arrives. `None`: the queue is full.
    pub(crate) fn carry(&mut self, now: u64, bytes: usize) -> Option<u64> {
        if self.busy_until > now + QUEUE {
            return None;
        }
        self.carried += (bytes + HEADERS) as u64;
        let takes = (bytes + HEADERS) as u64 * 1000 * MS / self.bytes_per_second;
        self.busy_until = self.busy_until.max(now) + takes;
        Some(self.busy_until + self.delay)
    }
}
