//! The changes of members that the command and the library offer.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use electrode_vr::{Epoch, MAX_REPLICAS, Member, ReplicaId, Standing};

use super::{AGAIN, Membership, MembershipError};

/// How long replicas that have swapped their addresses get to list the new ones.
const SETTLE: Duration = Duration::from_secs(3);

impl Membership {
    /// As [`Membership::members`], but it waits a moment while two members are listed at one address.
    /// Replicas that have swapped their addresses list the new ones one after the other.
    ///
    /// # Errors
    /// As for [`Membership::members`].
    pub fn settled_members(&mut self, timeout: Duration) -> Result<Epoch, MembershipError> {
        let until = Instant::now() + timeout.min(SETTLE);
        loop {
            let epoch = self.members(timeout)?;
            if check_addresses(&epoch.members).is_ok() || Instant::now() >= until {
                return Ok(epoch);
            }
            thread::sleep(AGAIN);
        }
    }

    /// Adds a learner, unless the group has one at this address. Returns the new epoch and its index.
    ///
    /// # Errors
    /// As for [`Membership::change`].
    pub fn add_learner(
        &mut self,
        epoch: &Epoch,
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<(Epoch, ReplicaId), MembershipError> {
        let mut members: Vec<Member> = epoch.current().cloned().collect();
        if address.port() == 0 || address.ip().is_unspecified() {
            return Err(invalid(format!("{address}: expected a host and a port")));
        }
        check_addresses(&members)?;
        let address = address.to_string();
        if let Some(member) = members.iter().find(|member| member.address == address) {
            let index = member.replica;
            return match member.standing {
                Standing::Learner => Ok((epoch.clone(), index)),
                _ => Err(invalid(format!(
                    "{address}: that is replica {index} already"
                ))),
            };
        }
        // A place that never had a replica, or has had none for longer than one epoch.
        let mut indexes = (0..).take(MAX_REPLICAS).map(ReplicaId);
        let replica = indexes.find(|index| epoch.member(*index).is_none());
        let replica = replica
            .ok_or_else(|| invalid(format!("a group has {MAX_REPLICAS} replicas at most")))?;
        members.push(Member {
            replica,
            standing: Standing::Learner,
            address,
        });
        Ok((self.change(epoch, &members, timeout)?, replica))
    }
}

/// The members after one change that gives `promote` a vote and takes `remove` out.
///
/// # Errors
/// One of them is no member, or both are the same.
pub fn changed(
    epoch: &Epoch,
    promote: Option<ReplicaId>,
    remove: Option<ReplicaId>,
) -> Result<Vec<Member>, MembershipError> {
    let mut members: Vec<Member> = epoch.current().cloned().collect();
    let place = |members: &[Member], index: ReplicaId| {
        let place = members.iter().position(|member| member.replica == index);
        place.ok_or_else(|| invalid(format!("{index}: no member of the group has this index")))
    };
    if let Some(index) = promote {
        if remove == promote {
            return Err(invalid(format!("{index}: a replica can't replace itself")));
        }
        let place = place(&members, index)?;
        members[place].standing = Standing::Voter;
    }
    if let Some(index) = remove {
        members.remove(place(&members, index)?);
    }
    Ok(members)
}

/// Checks that a configuration file can list these members.
///
/// # Errors
/// Two of them are listed at one address: a replica has taken that of another, which hasn't returned.
pub fn check_addresses(members: &[Member]) -> Result<(), MembershipError> {
    let is_current = |member: &&Member| member.standing != Standing::Former;
    for (place, first) in members.iter().enumerate().filter(|(_, it)| is_current(it)) {
        let mut later = members[place + 1..].iter().filter(is_current);
        if let Some(second) = later.find(|member| member.address == first.address) {
            return Err(invalid(format!(
                "replicas {} and {} are both listed at {}: start the one that is down at its new address, or remove it",
                first.replica, second.replica, first.address
            )));
        }
    }
    Ok(())
}

/// The members as a configuration file, each at its index.
#[must_use]
pub fn as_config(epoch: &Epoch) -> String {
    let places = epoch.current().map(|member| member.replica.0 + 1).max();
    let mut text = String::new();
    for index in 0..places.unwrap_or(0) {
        let member = epoch.current_member(ReplicaId(index));
        let address = member.map_or("none", |member| &member.address);
        let _ = writeln!(text, "replica {address}");
    }
    text
}

fn invalid(why: String) -> MembershipError {
    MembershipError::Invalid(why)
}
