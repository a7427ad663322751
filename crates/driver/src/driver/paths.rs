//! Lets the programs act for a replica only while the network stack reaches it (fast-path.md, R18).
//!
//! Their packets bypass netfilter. A probe and its reply pass the output and input rules of both hosts,
//! so a recent reply shows that the programs do nothing that those rules forbid. The probe is a Hello,
//! which every release answers in any status.

use electrode_fastpath::abi::{PATH_OPEN_NS, PEERS};
use electrode_vr::message::Hello;
use electrode_vr::rules::{Rule, kept};
use electrode_vr::{Nonce, ReplicaId, Time};

use super::{Driver, MS};
use crate::System;

/// The time between probes, in nanoseconds. A path stays open if two in a row are lost. No timeout
/// factor applies, since the bound on a firewall rule is the same everywhere.
const INTERVAL: u64 = 200 * MS;

/// The probes of the other replicas, and what their replies have shown.
#[derive(Clone, Debug)]
pub(super) struct Paths {
    /// A probe's nonce is this number plus the time at which it left. So a reply that has waited in a
    /// socket, or is replayed, opens nothing.
    nonce_base: u64,
    next_probe: Time,
    open_until: [Time; PEERS],
}

impl Paths {
    pub(super) fn new(entropy: Nonce) -> Paths {
        Paths {
            // The core's own Hello must have no nonce near these.
            nonce_base: !entropy.0.rotate_left(32),
            next_probe: Time(0),
            open_until: [Time(0); PEERS],
        }
    }

    /// The nonce of the probes that leave now.
    fn probe(&mut self, now: Time) -> Nonce {
        self.next_probe = now.plus(INTERVAL);
        Nonce(self.nonce_base.wrapping_add(now.0))
    }

    /// Returns for how many more nanoseconds the path is open. None: this is no reply to a recent probe.
    fn on_reply(&mut self, from: ReplicaId, nonce: Nonce, now: Time) -> Option<u64> {
        let sent = Time(nonce.0.wrapping_sub(self.nonce_base));
        if sent > now || sent.plus(PATH_OPEN_NS) <= now {
            return None;
        }
        let until = self.open_until.get_mut(from.index())?;
        *until = sent.plus(PATH_OPEN_NS).max(*until);
        Some(until.0 - now.0)
    }

    fn closed(&self, now: Time) -> impl Iterator<Item = ReplicaId> {
        let paths = (0..).map(ReplicaId).zip(self.open_until);
        paths.filter_map(move |(replica, until)| (until <= now).then_some(replica))
    }
}

impl Driver<'_> {
    /// When the next probes are due. None: no program acts, or no firewall could object.
    pub(super) fn paths_deadline<Y: System>(&self, system: &mut Y) -> Option<Time> {
        let has_programs = self.armed.is_some() && system.host().is_some();
        (has_programs && system.may_have_firewall()).then_some(self.paths.next_probe)
    }

    /// Probes all other replicas, if that is due. A new view then finds its paths open.
    pub(super) fn probe_paths<Y: System>(&mut self, system: &mut Y) {
        let is_due = self.paths_deadline(system).is_some_and(|at| at <= self.now);
        if !is_due || self.gate.is_some() {
            return;
        }
        self.close_silent_paths(system);
        let probe = Hello {
            nonce: self.paths.probe(self.now),
            ..self.core.hello()
        };
        let others = self.door.others().to_vec();
        if !others.is_empty() {
            system.send(&mut self.door, 0, &probe.into(), &others);
        }
    }

    /// Closes the path to each replica that has answered no recent probe.
    pub(super) fn close_silent_paths<Y: System>(&mut self, system: &mut Y) {
        if system.may_have_firewall()
            && kept(Rule::SilentPathClosed)
            && let Some(host) = system.host()
        {
            for replica in self.paths.closed(self.now) {
                host.close_path(replica);
            }
        }
    }

    /// Takes a HelloOk that answers a recent probe. Returns whether it does.
    pub(super) fn take_probe_reply<Y: System>(
        &mut self,
        system: &mut Y,
        from: ReplicaId,
        nonce: Nonce,
    ) -> bool {
        let Some(left) = self.paths.on_reply(from, nonce, self.now) else {
            return false;
        };
        let until = system.programs_clock().plus(left);
        if let Some(host) = system.host() {
            host.open_path(from, until);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: ReplicaId = ReplicaId(2);

    fn is_open(paths: &Paths, at: u64) -> bool {
        paths.closed(Time(at)).all(|replica| replica != PEER)
    }

    #[test]
    fn a_path_is_open_from_a_reply_until_a_fixed_time_after_its_probe() {
        let mut paths = Paths::new(Nonce(7));
        let first = paths.probe(Time(1000));
        let second = paths.probe(Time(2000));
        assert!(!is_open(&paths, 2000));
        let left = Some(PATH_OPEN_NS - 500);
        assert_eq!(paths.on_reply(PEER, second, Time(2500)), left);
        assert_eq!(paths.on_reply(PEER, first, Time(2500)), left, "overtaken");
        assert!(is_open(&paths, 1999 + PATH_OPEN_NS));
        assert!(!is_open(&paths, 2000 + PATH_OPEN_NS));
        assert_eq!(paths.closed(Time(2500)).count(), PEERS - 1);
    }

    #[test]
    fn a_late_reply_and_one_to_another_hello_open_nothing() {
        let mut paths = Paths::new(Nonce(7));
        let nonce = paths.probe(Time(1000));
        let late = 1000 + PATH_OPEN_NS;
        assert_eq!(paths.on_reply(PEER, nonce, Time(late)), None);
        assert_eq!(paths.on_reply(PEER, Nonce(7), Time(2000)), None);
        assert!(!is_open(&paths, 2000) && !is_open(&paths, late));
    }
}
