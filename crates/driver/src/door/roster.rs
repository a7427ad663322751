//! The address of each replica (protocol.md, rule 34).
//!
//! A replica has up to two: the one in the member list, and the one in the configuration. Either may
//! be out of date. One is in use at a time, for sending and for admission.

use std::net::SocketAddr;
use std::sync::Arc;

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{Epoch, GroupId, Members, ReplicaId, Time};
use electrode_wire::Envelope;

use super::NOWHERE;

/// How long a silent address is tried before the other one, in nanoseconds.
const TRY_FOR: u64 = 200_000_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Roster {
    own: ReplicaId,
    /// The addresses in use, by index; [`NOWHERE`] where there is no replica.
    used: Arc<[SocketAddr]>,
    /// Empty unless an address is configured that isn't listed.
    choices: Vec<Choice>,
    listed: Arc<[SocketAddr]>,
    configured: Arc<[SocketAddr]>,
    /// As in [`Epoch::incarnations`].
    incarnations: Vec<(ReplicaId, u32)>,
    /// Whether this replica is in a working group, whose member list is up to date.
    works: bool,
    /// Whether an address has changed since [`Roster::take_changed`].
    changed: bool,
}

/// What is known of a replica's address in use.
#[derive(Clone, Copy, Debug, Default)]
struct Choice {
    /// Whether the replica has sent from there.
    confirmed: bool,
    /// When it last did, or when the address came into use.
    since: Option<Time>,
}

/// IPv6's scope and flow label don't identify a replica.
pub(super) fn is_same(a: SocketAddr, b: SocketAddr) -> bool {
    (a.ip(), a.port()) == (b.ip(), b.port())
}

fn at(addresses: &[SocketAddr], index: usize) -> SocketAddr {
    addresses.get(index).copied().unwrap_or(NOWHERE)
}

impl Roster {
    pub(super) fn new(own: ReplicaId) -> Roster {
        Roster {
            own,
            ..Roster::default()
        }
    }

    pub(super) fn used(&self) -> &[SocketAddr] {
        &self.used
    }

    /// Whether every address in use is the listed one.
    pub(super) fn is_as_listed(&self) -> bool {
        self.used == self.listed
    }

    /// Whether the configuration has an address that isn't listed.
    pub(super) fn has_choices(&self) -> bool {
        !self.choices.is_empty()
    }

    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// Takes a new member list. An address that changes in it is newer than any other.
    pub(super) fn set_listed(&mut self, epoch: &Epoch) {
        let mut listed = vec![NOWHERE; Members::of(epoch, self.own).places()];
        for member in &epoch.members {
            listed[member.replica.index()] = member.address.parse().unwrap_or(NOWHERE);
        }
        let used = listed.iter().enumerate().map(|(index, address)| {
            let bound = index == self.own.index() && !self.used.is_empty();
            match bound || *address == at(&self.listed, index) {
                true => at(&self.used, index),
                false => *address,
            }
        });
        self.used = used.collect();
        self.listed = listed.into();
        self.incarnations.clone_from(&epoch.incarnations);
        self.reset_choices();
    }

    /// Takes the addresses of the configuration. At the start they are all tried first.
    pub(super) fn set_configured(&mut self, configured: &[SocketAddr]) {
        let first = self.configured.is_empty();
        self.configured = configured.into();
        for index in (0..self.used.len()).filter(|_| first) {
            let address = match index == self.own.index() {
                true => Some(at(configured, index)),
                false => self.unlisted(index),
            };
            if let Some(address) = address {
                self.switch(index, address);
            }
        }
        self.reset_choices();
    }

    fn reset_choices(&mut self) {
        let any = (0..self.used.len()).any(|index| self.unlisted(index).is_some());
        let any = any || !self.is_as_listed();
        self.choices
            .resize(usize::from(any) * self.used.len(), Choice::default());
    }

    /// Another member's configured address, if it isn't the listed one.
    fn unlisted(&self, index: usize) -> Option<SocketAddr> {
        let (listed, configured) = (at(&self.listed, index), at(&self.configured, index));
        let both = listed != NOWHERE && configured != NOWHERE && index != self.own.index();
        let differs = both && !is_same(listed, configured);
        (differs && kept(Rule::ConfiguredAddressesUsed)).then_some(configured)
    }

    fn switch(&mut self, index: usize, address: SocketAddr) {
        if self.used[index] != address {
            Arc::make_mut(&mut self.used)[index] = address;
            self.changed = true;
        }
    }

    /// Takes the source of an authentic message. Returns false if it is a replica without a group at
    /// an unlisted address: a new incarnation has to be listed before it takes part.
    pub(super) fn hear(
        &mut self,
        envelope: &Envelope,
        group: GroupId,
        source: SocketAddr,
        now: Time,
    ) -> bool {
        let index = usize::from(envelope.sender);
        if index >= self.choices.len() || index == self.own.index() {
            return true;
        }
        let listed = self.listed[index];
        let ours = envelope.group == group && group != GroupId(0);
        let address = if is_same(source, listed) && (ours || envelope.group == GroupId(0)) {
            Some(listed)
        } else if envelope.group == GroupId(0) {
            return false;
        } else {
            // A superseded incarnation must not draw the member's traffic to itself.
            let is_newer =
                |(of, since): &(ReplicaId, u32)| of.index() == index && *since > envelope.epoch;
            let ours = ours && !self.incarnations.iter().any(is_newer);
            let configured = self.unlisted(index).filter(|_| !self.works);
            let known = configured.into_iter().chain([self.used[index]]);
            known.filter(|_| ours).find(|it| is_same(source, *it))
        };
        if let Some(address) = address {
            self.switch(index, address);
            self.choices[index] = Choice {
                confirmed: true,
                since: Some(now),
            };
        }
        true
    }

    /// Without a working group, a silent replica is tried at its two addresses in turn. In a working
    /// group an address that was never confirmed gives way to the listed one.
    pub(super) fn look(&mut self, now: Time, works: bool) {
        self.works = works;
        let own = self.own.index();
        for index in (0..self.choices.len()).filter(|index| *index != own) {
            let (listed, choice) = (self.listed[index], &mut self.choices[index]);
            let silent = choice.since.get_or_insert(now).plus(TRY_FOR) <= now;
            let next = match (works, self.used[index] == listed) {
                (true, false) if !choice.confirmed => Some(listed),
                (false, false) if silent => Some(listed),
                (false, true) if silent => self.unlisted(index),
                _ => None,
            };
            if let Some(address) = next {
                self.switch(index, address);
                self.choices[index] = Choice::default();
            }
        }
    }
}
