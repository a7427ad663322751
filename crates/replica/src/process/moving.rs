//! A replica that comes back at another address: the others take nothing from there until their group
//! lists it (docs/reference/network.md, "Names and addresses").
//!
//! A thread asks the group for that, as an operator would. It tries every second, until the group
//! lists the address. The request leaves from that address, so it succeeds only if the group reaches it.
//!
//! Releases up to 0.5.0 also had an address listed that nobody reaches. The replica never learned of that
//! epoch, so it looks as if it had been replaced. It checks the successor's address before it believes that.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};

use electrode_client::{GroupKey, Membership, MembershipError};
use electrode_vr::{Epoch, ReplicaId, Time};

use crate::clock::MS;
use crate::own_address::{REPLY, is_assigned, is_reached};

/// The pause before each attempt, in nanoseconds.
const SOON: u64 = 1000 * MS;

/// The request to the group, until it has succeeded.
pub(super) struct Moving {
    /// When the next attempt is due; `None`: the group lists this address, or a real successor.
    due: Option<Time>,
    own: ReplicaId,
    address: SocketAddr,
    configured: Vec<SocketAddr>,
    attempt: Option<JoinHandle<Result<Next, Failure>>>,
    /// Why the last attempt failed.
    failure: String,
}

/// What follows an attempt that didn't fail.
enum Next {
    Nothing,
    /// Messages that name the false successor may still be under way.
    AwaitGroup,
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(
        "the other replicas reach this machine, but not at that address. Correct it in the configuration, or the \
         replica's name in /etc/hosts or DNS"
    )]
    NotReached,
    #[error(transparent)]
    Request(#[from] MembershipError),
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

    /// Whether it is still open at which address the group lists this replica.
    pub(super) fn is_pending(&self) -> bool {
        self.due.is_some()
    }

    /// No attempt is due for a while.
    fn postpone(&mut self, now: Time) {
        self.due = self.due.map(|_| now.plus(SOON));
    }

    /// Asks the group to list this replica's address, if that is due. `epoch` is the one that the
    /// replica knows. `works`: it has a primary. That isn't enough, since it may be receiving what is
    /// sent to the member that had this address. `successor`: where a later epoch lists this replica.
    pub(super) fn look(
        &mut self,
        now: Time,
        key: GroupKey,
        epoch: &Epoch,
        works: bool,
        successor: Option<SocketAddr>,
    ) {
        if let Some(ended) = self.attempt.take_if(|attempt| attempt.is_finished()) {
            self.postpone(now);
            match ended.join() {
                Ok(Err(error)) => self.warn(error.to_string()),
                Ok(Ok(Next::AwaitGroup)) => {}
                Ok(Ok(Next::Nothing)) | Err(_) => self.due = None,
            }
        }
        if self.attempt.is_some() || self.due.is_none_or(|due| now < due) {
            return;
        }
        self.postpone(now);
        let (own, address) = (self.own, self.address);
        if works && successor.is_none() && is_listed(epoch, own, address) {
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
        let was_listed = epoch.number > 0 && is_listed(epoch, own, address);
        if successor.is_none() && (others.is_empty() || was_listed) {
            return;
        }
        let attempt = move || match successor {
            Some(successor) => take_index_back(&others, key, own, address, successor),
            None => ask(&others, key, own, address),
        };
        let thread = thread::Builder::new().name("moving".into());
        match thread.spawn(attempt) {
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

fn ask(
    others: &[SocketAddr],
    key: GroupKey,
    own: ReplicaId,
    address: SocketAddr,
) -> Result<Next, Failure> {
    // A request from the route's own source tells a group that is down from an address that is wrong.
    Membership::new(others, key)?.members(REPLY)?;
    let mut group = Membership::new(others, key)?.sending_from(address)?;
    let epoch = group.members(REPLY).map_err(|_| Failure::NotReached)?;
    if !is_listed(&epoch, own, address) {
        relist(&mut group, &epoch, own, address)?;
    }
    Ok(Next::Nothing)
}

/// Asks for the move if the successor is false: its address is one of this machine that the group
/// doesn't reach. Then no other incarnation has voted or acknowledged, and this one's promises are complete.
fn take_index_back(
    others: &[SocketAddr],
    key: GroupKey,
    own: ReplicaId,
    address: SocketAddr,
    successor: SocketAddr,
) -> Result<Next, Failure> {
    if successor.ip() == address.ip() || !is_assigned(&successor) {
        return Ok(Next::Nothing);
    }
    let mut group = Membership::new(others, key)?.sending_from(address)?;
    let epoch = group.members(REPLY)?;
    let listed = epoch.member(own);
    if listed.is_some_and(|member| member.address == successor.to_string()) {
        if is_reached(successor, others, key, REPLY) {
            return Ok(Next::Nothing);
        }
        relist(&mut group, &epoch, own, address)?;
    }
    Ok(Next::AwaitGroup)
}

fn relist(
    group: &mut Membership,
    epoch: &Epoch,
    own: ReplicaId,
    address: SocketAddr,
) -> Result<(), MembershipError> {
    group.move_member(epoch, own, address, REPLY)?;
    tracing::info!("the group lists this replica at {address} from now on");
    Ok(())
}

/// Whether there is nothing to ask for: the group lists this address, or has removed the replica.
fn is_listed(epoch: &Epoch, own: ReplicaId, address: SocketAddr) -> bool {
    let member = epoch.current_member(own);
    member.is_none_or(|member| member.address == address.to_string())
}
