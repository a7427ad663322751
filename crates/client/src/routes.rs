//! The address at which a client reaches each replica (docs/internals/protocol.md, rule 34).
//!
//! The configured address comes first: it may be the only one that this host can reach. The group's
//! member list is the fallback, for a configuration that is out of date.

use std::net::SocketAddr;

use electrode_vr::{Epoch, MAX_REPLICAS, ReplicaId, Time};

/// How long the first address may leave a request unanswered, in nanoseconds. The timeout doubles at
/// each switch, so that a slow link settles on the address that works.
const TIMEOUT: u64 = 150_000_000;

/// How often it doubles at most.
const DOUBLINGS: u32 = 5;

#[derive(Clone, Copy, Debug, Default)]
struct Route {
    used: Option<SocketAddr>,
    configured: Option<SocketAddr>,
    listed: Option<SocketAddr>,
    /// When the oldest unanswered datagram was sent.
    unanswered: Option<Time>,
    switches: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Routes {
    all: [Route; MAX_REPLICAS],
    /// Whether a member list is known.
    listed: bool,
    /// Since when no replica has answered anything.
    silent: Option<Time>,
}

impl Routes {
    pub(crate) fn new(configured: &[SocketAddr]) -> Routes {
        let mut routes = Routes::default();
        routes.configure(configured);
        routes
    }

    /// The address in use; `None` if there is no such member.
    pub(crate) fn address(&self, replica: ReplicaId) -> Option<SocketAddr> {
        self.all[replica.index()].used
    }

    /// Takes the configuration's addresses. One that has changed is used at once.
    pub(crate) fn configure(&mut self, configured: &[SocketAddr]) {
        for (route, address) in self.all.iter_mut().zip(configured) {
            let address = Some(*address).filter(|address| address.port() != 0);
            let removed = self.listed && route.listed.is_none();
            if address != route.configured && !removed {
                route.used = address.or(route.listed);
            }
            route.configured = address;
        }
    }

    /// Takes a newer member list. An address that has changed since the last list is used at once.
    pub(crate) fn list(&mut self, epoch: &Epoch) {
        for (replica, route) in (0..).map(ReplicaId).zip(&mut self.all) {
            let member = epoch.current_member(replica);
            let listed = member.and_then(|member| member.address.parse().ok());
            let changed = self.listed && listed != route.listed;
            if changed || listed.is_none() || route.used.is_none() {
                (route.used, route.unanswered) = (listed, None);
            }
            route.listed = listed;
        }
        self.listed = true;
    }

    pub(crate) fn sent(&mut self, to: ReplicaId, now: Time) {
        self.all[to.index()].unanswered.get_or_insert(now);
        self.silent.get_or_insert(now);
    }

    pub(crate) fn answered(&mut self, from: ReplicaId) {
        (self.all[from.index()].unanswered, self.silent) = (None, None);
    }

    /// Since when no replica has answered, if a datagram was sent meanwhile.
    pub(crate) fn silent_since(&self) -> Option<Time> {
        self.silent
    }

    /// Tries the other address of each replica that doesn't answer.
    pub(crate) fn switch_silent(&mut self, now: Time) {
        for route in &mut self.all {
            let timeout = TIMEOUT << route.switches.min(DOUBLINGS);
            let silent = route
                .unanswered
                .is_some_and(|sent| sent.plus(timeout) <= now);
            let mut known = [route.configured, route.listed].into_iter().flatten();
            if silent
                && route.listed.is_some()
                && let Some(other) = known.find(|it| Some(*it) != route.used)
            {
                (route.used, route.unanswered) = (Some(other), None);
                route.switches = route.switches.saturating_add(1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ReplicaId = ReplicaId(1);

    fn at(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[test]
    fn the_configured_address_is_used_until_it_is_silent_or_the_member_moves() {
        let mut routes = Routes::new(&[at(1), at(2)]);
        routes.list(&Epoch::first([at(1), at(20), at(30)]));
        assert_eq!(routes.address(ONE), Some(at(2)));
        assert_eq!(routes.address(ReplicaId(2)), Some(at(30)));
        routes.sent(ONE, Time(0));
        routes.answered(ONE);
        routes.switch_silent(Time(10 * TIMEOUT));
        assert_eq!(routes.address(ONE), Some(at(2)));
        for (waited, port) in [(1, 20), (1, 20), (2, 2)] {
            routes.sent(ONE, Time(0));
            routes.switch_silent(Time(waited * TIMEOUT));
            assert_eq!(routes.address(ONE), Some(at(port)));
        }
        routes.list(&Epoch::first([at(1), at(21)]));
        assert_eq!(routes.address(ONE), Some(at(21)));
        routes.configure(&[at(1), at(3), at(4)]);
        assert_eq!(routes.address(ONE), Some(at(3)));
        assert_eq!(routes.address(ReplicaId(2)), None, "it was removed");
    }
}
