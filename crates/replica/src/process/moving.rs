//! A replica that comes back at another address: the others take nothing from there until their group
//! lists it (docs/operating/networking.md, "Names and addresses").
//!
//! A thread of its own asks the group for that, as an operator would. It starts when the replica
//! has had no working group for a second, and ends when the group lists the address.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use electrode_client::Membership;
use electrode_vr::{Epoch, ReplicaId, Standing, Time};
use electrode_wire::Key;

use crate::clock::MS;

/// A replica that isn't normal after this time may have moved, in nanoseconds.
const SOON: u64 = 1000 * MS;
/// The pause between two questions to a group that doesn't answer, or refuses.
const AGAIN: Duration = Duration::from_secs(2);
/// How long an answer may take.
const ANSWER: Duration = Duration::from_secs(3);

/// The question to the group, until it is asked.
pub(super) struct Moving {
    /// When the question is due; `None`: it was asked.
    due: Option<Time>,
    own: ReplicaId,
    address: SocketAddr,
    others: Vec<SocketAddr>,
    /// The thread ends when this is gone.
    alive: Arc<()>,
}

impl Moving {
    /// For a replica that starts now, at this address.
    pub(super) fn new(
        own: ReplicaId,
        addresses: &[SocketAddr],
        epoch: &Epoch,
        now: Time,
    ) -> Moving {
        let address = addresses[own.index()];
        let listed = epoch
            .members
            .iter()
            .filter_map(|it| it.address.parse().ok());
        let listed = listed.filter(|listed| !addresses.contains(listed));
        let others = addresses.iter().copied().chain(listed);
        let others = others.filter(|other| *other != address && other.port() != 0);
        Moving {
            due: Some(now.plus(SOON)),
            own,
            address,
            others: others.collect(),
            alive: Arc::new(()),
        }
    }

    /// The group works with this replica, so no request is due.
    pub(super) fn postpone(&mut self, now: Time) {
        self.due = self.due.map(|_| now.plus(SOON));
    }

    /// Asks the group to list this replica's address, if that is due. `epoch` is the one that the
    /// replica knows.
    pub(super) fn look(&mut self, now: Time, key: Key, epoch: &Epoch) {
        if self.others.is_empty() || self.due.is_none_or(|due| now < due) {
            return;
        }
        // If the group lists another address than an epoch that had this one, then this replica was
        // replaced, and must not take its index back. The first epoch is only its configuration.
        let listed = epoch.number > 0 && is_listed(epoch, self.own, self.address);
        if listed {
            return self.postpone(now);
        }
        self.due = None;
        let (own, address, alive) = (self.own, self.address, Arc::downgrade(&self.alive));
        let group = Membership::new(&self.others, key);
        let thread = thread::Builder::new().name("moving".into());
        let started = group.map(|group| thread.spawn(move || ask(group, own, address, &alive)));
        if !matches!(started, Ok(Ok(_))) {
            tracing::warn!("the group can't be asked for this replica's address: no resources");
        }
    }
}

fn ask(mut group: Membership, own: ReplicaId, address: SocketAddr, alive: &Weak<()>) {
    let mut last = String::new();
    while alive.upgrade().is_some() {
        let done = group.members(ANSWER).and_then(|epoch| {
            if is_listed(&epoch, own, address) {
                return Ok(());
            }
            group.move_member(&epoch, own, address, ANSWER)?;
            tracing::info!("the group lists this replica at {address} from now on");
            Ok(())
        });
        let Err(error) = done else {
            return;
        };
        let error = error.to_string();
        if error != last {
            tracing::warn!(
                "the group may list this replica at another address than {address}: {error}"
            );
            last = error;
        }
        thread::sleep(AGAIN);
    }
}

/// Whether there is nothing to ask for: the group lists this address, or has removed the replica.
fn is_listed(epoch: &Epoch, own: ReplicaId, address: SocketAddr) -> bool {
    epoch.member(own).is_none_or(|member| {
        member.standing == Standing::Former || member.address == address.to_string()
    })
}
