//! A primary's numbered read probes, and which of them a quorum has confirmed (protocol.md, "Read probe").

use crate::MAX_REPLICAS;
use crate::ids::{Nonce, ReplicaId, Time, View};
use crate::message::ReadProbe;
use crate::rules::{Rule, kept};

/// Most probes that await their confirmation. Further reads share the next one.
const IN_FLIGHT: u64 = 16;

/// The kernels' replies count as lost once this many probes in a row were confirmed by a process instead.
const MISSED_BY_KERNELS: u8 = 4;

/// The time for which probes then bypass the kernels, in nanoseconds.
const BYPASS_NS: u64 = 8_000_000_000;

/// The position of a probe among those of its view. The first has 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::replica) struct Serial(u64);

/// The probes of one view.
#[derive(Clone, Debug, Default, Hash)]
pub(in crate::replica) struct Probes {
    /// A probe's number is this plus its serial. It is random, so no reply to an earlier process fits.
    base: Option<Nonce>,
    sent: Serial,
    /// The last probe to which each backup has replied.
    replied: [Serial; MAX_REPLICAS],
    confirmed: Serial,
    /// The time of the last transmission, and how many of that probe preceded it.
    sent_at: Time,
    repeats: u32,
    missed_by_kernels: u8,
    bypass_until: Time,
}

impl Probes {
    /// The first probe that can confirm a read which arrives now.
    pub(in crate::replica) fn for_arrival(&self) -> Serial {
        if self.sent > self.confirmed && !kept(Rule::ProbeAfterArrival) {
            return self.sent;
        }
        Serial(self.sent.0 + 1)
    }

    pub(in crate::replica) fn is_confirmed(&self, probe: Serial) -> bool {
        probe <= self.confirmed
    }

    /// Whether this probe has yet to be sent, and may be now.
    pub(in crate::replica) fn is_due(&self, probe: Serial) -> bool {
        probe > self.sent && self.sent.0 - self.confirmed.0 < IN_FLIGHT
    }

    /// The next probe. `random` counts only for the first one.
    pub(in crate::replica) fn next(&mut self, view: View, random: Nonce, now: Time) -> ReadProbe {
        self.base.get_or_insert(random);
        self.sent.0 += 1;
        self.repeats = 0;
        self.transmit(view, now)
    }

    /// The last probe once more. Its reply confirms the earlier ones too.
    pub(in crate::replica) fn repeat(&mut self, view: View, now: Time) -> ReadProbe {
        self.repeats = self.repeats.saturating_add(1);
        self.transmit(view, now)
    }

    fn transmit(&mut self, view: View, now: Time) -> ReadProbe {
        self.sent_at = now;
        // Transmissions alternate, since a device may lose a kernel's replies, and a process may be starved.
        let is_other_way = self.repeats % 2 == 1 && kept(Rule::RepeatedProbeReachesProcess);
        ReadProbe {
            view,
            number: Nonce(self.base.unwrap_or_default().0.wrapping_add(self.sent.0)),
            bypasses_kernel: (now < self.bypass_until) != is_other_way,
        }
    }

    /// When the last probe is repeated, unless it is confirmed. The timeout doubles from `first_ns` to `longest_ns`.
    pub(in crate::replica) fn deadline(&self, first_ns: u64, longest_ns: u64) -> Option<Time> {
        let timeout_ns = first_ns.saturating_mul(2_u64.saturating_pow(self.repeats));
        let is_open = self.sent > self.confirmed && kept(Rule::ProbeRepeated);
        is_open.then(|| self.sent_at.plus(timeout_ns.min(longest_ns)))
    }

    /// A voter has replied to this probe. The replies of `support` voters confirm one.
    pub(in crate::replica) fn on_reply(
        &mut self,
        from: ReplicaId,
        probe: ReadProbe,
        support: usize,
        now: Time,
    ) {
        let serial = Serial(probe.number.0.wrapping_sub(self.base.unwrap_or_default().0));
        if serial <= self.replied[from.index()] || serial > self.sent {
            return;
        }
        self.replied[from.index()] = serial;
        let mut replied = self.replied;
        replied.sort_unstable();
        let of_quorum = replied[MAX_REPLICAS - support.max(1)];
        if of_quorum > self.confirmed {
            self.confirmed = of_quorum;
            self.watch_kernels(probe.bypasses_kernel, now);
        }
    }

    /// Without the bypass, every read would wait for a timeout where the kernels' replies are lost.
    fn watch_kernels(&mut self, has_bypassed: bool, now: Time) {
        if !has_bypassed {
            self.missed_by_kernels = 0;
            self.bypass_until = Time(0);
        } else if now >= self.bypass_until {
            self.missed_by_kernels = self.missed_by_kernels.saturating_add(1);
            if self.missed_by_kernels >= MISSED_BY_KERNELS {
                self.bypass_until = now.plus(BYPASS_NS);
            }
        }
    }

    /// Forgets what only decides when, and which way, a probe is repeated.
    pub(in crate::replica) fn forget_time(&mut self, now: Time) {
        *self = Probes {
            base: self.base,
            sent: self.sent,
            replied: self.replied,
            confirmed: self.confirmed,
            sent_at: if self.base.is_some() { now } else { Time(0) },
            ..Probes::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIEW: View = View(3);

    fn next(probes: &mut Probes, now: u64) -> ReadProbe {
        probes.next(VIEW, Nonce(u64::MAX - 1), Time(now))
    }

    #[test]
    fn a_probe_is_confirmed_when_enough_voters_have_replied_to_it_or_a_later_one() {
        let mut probes = Probes::default();
        let sent = [0; 3].map(|now| next(&mut probes, now));
        for _ in 0..2 {
            probes.on_reply(ReplicaId(1), sent[2], 2, Time(0));
        }
        assert!(!probes.is_confirmed(Serial(1)));
        probes.on_reply(ReplicaId(4), sent[1], 2, Time(0));
        probes.on_reply(ReplicaId(4), sent[0], 2, Time(0));
        assert!(probes.is_confirmed(Serial(2)) && !probes.is_confirmed(Serial(3)));
    }

    #[test]
    fn a_number_that_was_not_sent_confirms_nothing() {
        let mut probes = Probes::default();
        let probe = next(&mut probes, 0);
        for number in [0, 1, u64::MAX - 1, 1 << 40].map(Nonce) {
            probes.on_reply(ReplicaId(1), ReadProbe { number, ..probe }, 1, Time(0));
        }
        assert!(!probes.is_confirmed(Serial(1)));
    }

    #[test]
    fn the_probes_in_flight_are_bounded() {
        let mut probes = Probes::default();
        let first = next(&mut probes, 0);
        while probes.is_due(probes.for_arrival()) {
            next(&mut probes, 0);
        }
        assert_eq!(probes.for_arrival(), Serial(IN_FLIGHT + 1));
        probes.on_reply(ReplicaId(1), first, 1, Time(0));
        assert!(probes.is_due(probes.for_arrival()));
    }

    #[test]
    fn repetitions_alternate_between_kernel_and_process_and_back_off() {
        let mut probes = Probes::default();
        assert_eq!(probes.deadline(10, 50), None);
        let first = next(&mut probes, 0);
        for (at, bypasses_kernel) in [(10, true), (30, false), (70, true), (120, false)] {
            assert_eq!(probes.deadline(10, 50), Some(Time(at)));
            let expected = ReadProbe {
                bypasses_kernel,
                ..first
            };
            assert_eq!(probes.repeat(VIEW, Time(at)), expected);
        }
        probes.on_reply(ReplicaId(1), first, 1, Time(121));
        assert_eq!(probes.deadline(10, 50), None);
    }

    #[test]
    fn kernels_whose_replies_are_lost_are_bypassed_for_a_while() {
        let mut probes = Probes::default();
        let miss = |probes: &mut Probes, now| {
            assert!(!next(probes, now).bypasses_kernel);
            let repeated = probes.repeat(VIEW, Time(now));
            probes.on_reply(ReplicaId(1), repeated, 1, Time(now));
        };
        for _ in 0..MISSED_BY_KERNELS {
            miss(&mut probes, 0);
        }
        assert!(next(&mut probes, BYPASS_NS - 1).bypasses_kernel);
        miss(&mut probes, BYPASS_NS);
        assert!(next(&mut probes, BYPASS_NS).bypasses_kernel);
        let repeated = probes.repeat(VIEW, Time(BYPASS_NS));
        probes.on_reply(ReplicaId(1), repeated, 1, Time(BYPASS_NS));
        assert!(!next(&mut probes, BYPASS_NS).bypasses_kernel);
    }
}
