//! Closes the connections that have been idle for the setting `timeout`. As in Redis, that spares subscribers, monitors and
//! clients that wait for a reply.

use electrode_redis_machine::settings::IDLE_TIMEOUT;
use electrode_store::Kv;
use electrode_vr::Time;

use super::{MS, RedisServer};
use crate::clients::Order;
use crate::service::Service;

/// The pause between two looks at all connections, in nanoseconds.
const SECOND: u64 = 1000 * MS;

#[derive(Debug, Default)]
pub(super) struct IdleClients {
    /// The setting in nanoseconds, and the time of the next look. `None`: there is no timeout.
    timeout: Option<(u64, Time)>,
}

impl IdleClients {
    pub(super) fn follow(&mut self, store: &Kv, now: Time) {
        let seconds = store
            .setting(IDLE_TIMEOUT)
            .and_then(|text| text.parse().ok());
        let seconds = seconds.filter(|seconds: &u64| *seconds > 0);
        self.timeout = seconds.map(|seconds| (seconds.saturating_mul(SECOND), now));
    }

    pub(super) fn deadline(&self, service: &Service) -> Option<Time> {
        let (_, next) = self.timeout?;
        (service.hub.clients.len() > 0).then_some(next)
    }
}

impl RedisServer {
    pub(super) fn close_idle_clients(&mut self) {
        let now = self.now();
        let Some((timeout, _)) = self.idle.timeout.filter(|(_, next)| *next <= now) else {
            return;
        };
        self.idle.timeout = Some((timeout, now.plus(SECOND)));
        let Service { hub, monitors, .. } = &mut self.service;
        let idle = self.slots.iter().filter(|(id, slot)| {
            let is_spared = || {
                let client = &hub.clients[**id];
                client.listens() || client.identity.is_sentinel || monitors.contains(id)
            };
            (slot.idle_since()).is_some_and(|since| since.plus(timeout) <= now) && !is_spared()
        });
        // The order of the table differs from run to run.
        let mut idle: Vec<_> = idle.map(|(id, _)| *id).collect();
        idle.sort_unstable();
        for id in idle {
            hub.clients.order(id, Order::Close);
        }
    }
}
