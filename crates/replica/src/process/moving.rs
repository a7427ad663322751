//! A replica that comes back at another address: the others take nothing from there until their group
//! lists it (docs/operating/networking.md, "Names and addresses").
//!
//! A thread asks the group for that, as an operator would. It tries every second, until the group
//! lists the address.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use electrode_client::{Membership, MembershipError};
use electrode_vr::{Epoch, ReplicaId, Standing, Time};

use crate::clock::MS;

/// The pause before each attempt, in nanoseconds.
const SOON: u64 = 1000 * MS;
/// How long an answer may take.
const ANSWER: Duration = Duration::from_secs(3);

/// The request to the group, until it has succeeded.
pub(super) struct Moving {
    /// When the next attempt is due; `None`: the group lists this address.
    due: Option<Time>,
    own: ReplicaId,
    address: SocketAddr,
    configured: Vec<SocketAddr>,
    attempt: Option<JoinHandle<Result<(), MembershipError>>>,
    /// Why the last attempt failed.
    failure: String,
}

impl Moving {
    /// For a replica that starts now, with these addresses.
    pub(super) fn new(own: ReplicaId, addresses: &[SocketAddr], now: Time) -> Moving {
        Moving {
            due: Some(now.plus(SOON)),
            own,
            address: addresses[own.index()],
            configured: addresses.to_vec(),
            attempt: None,
            failure: String::new(),
        }
    }

    /// The configuration's names resolve to these addresses now.
    pub(super) fn configure(&mut self, addresses: Vec<SocketAddr>) {
        self.configured = addresses;
    }

    /// No attempt is due for a while.
    fn postpone(&mut self, now: Time) {
        self.due = self.due.map(|_| now.plus(SOON));
    }

    /// Asks the group to list this replica's address, if that is due. `epoch` is the one that the
    /// replica knows. `works`: it has a primary. That isn't enough, since it may be receiving what is
    /// sent to the member that had this address.
    pub(super) fn look(
        &mut self,
        now: Time,
        key: electrode_client::GroupKey,
        epoch: &Epoch,
        works: bool,
    ) {
        if let Some(ended) = self.attempt.take_if(|attempt| attempt.is_finished()) {
            self.postpone(now);
            match ended.join() {
                Ok(Err(error)) => self.warn(error.to_string()),
                _ => self.due = None,
            }
        }
        if self.attempt.is_some() || self.due.is_none_or(|due| now < due) {
            return;
        }
        self.postpone(now);
        let (own, address) = (self.own, self.address);
        if works && is_listed(epoch, own, address) {
            self.due = None;
            return;
        }
        let listed = epoch
            .members
            .iter()
            .filter_map(|it| it.address.parse().ok());
        let mut others: Vec<SocketAddr> = listed.chain(self.configured.clone()).collect();
        others.retain(|other| *other != address && other.port() != 0);
        others.sort_unstable();
        others.dedup();
        // If the group lists another address than an epoch that had this one, then this replica was
        // replaced, and must not take its index back. The first epoch is only its configuration.
        if others.is_empty() || epoch.number > 0 && is_listed(epoch, own, address) {
            return;
        }
        let thread = thread::Builder::new().name("moving".into());
        match thread.spawn(move || ask(Membership::new(&others, key)?, own, address)) {
            Ok(attempt) => self.attempt = Some(attempt),
            Err(error) => self.warn(error.to_string()),
        }
    }

    fn warn(&mut self, failure: String) {
        if failure != self.failure {
            let address = self.address;
            tracing::warn!(
                "the group may list this replica at another address than {address}: {failure}"
            );
            self.failure = failure;
        }
    }
}

fn ask(mut group: Membership, own: ReplicaId, address: SocketAddr) -> Result<(), MembershipError> {
    let epoch = group.members(ANSWER)?;
    if !is_listed(&epoch, own, address) {
        group.move_member(&epoch, own, address, ANSWER)?;
        tracing::info!("the group lists this replica at {address} from now on");
    }
    Ok(())
}

/// Whether there is nothing to ask for: the group lists this address, or has removed the replica.
fn is_listed(epoch: &Epoch, own: ReplicaId, address: SocketAddr) -> bool {
    epoch.member(own).is_none_or(|member| {
        member.standing == Standing::Former || member.address == address.to_string()
    })
}
