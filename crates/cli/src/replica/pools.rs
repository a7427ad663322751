//! Reads the memory of the replica's machine and cgroups for the automatic memory limit. A container can be resized
//! while it runs.

use electrode_redis_machine::settings::machines::Pool;
use electrode_redis_server::RedisServer;
use electrode_replica::memory_pools;
use electrode_vr::Time;

/// The time between two readings, in nanoseconds.
const PERIOD: u64 = 5_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Pools {
    next_reading: Time,
}

impl Pools {
    /// Gives the server a new reading if one is due. It needs no deadline, since heartbeats wake a replica.
    pub(super) fn poll(&mut self, server: &mut RedisServer, now: Time) {
        if now >= self.next_reading {
            self.next_reading = now.plus(PERIOD);
            let pools = memory_pools()
                .into_iter()
                .map(|(name, bytes)| Pool { name, bytes });
            server.set_pools(pools.collect());
        }
    }
}
