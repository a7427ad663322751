//! Changes the members of one group, or of all shards of a line `shards`, one after the other. A command that was
//! interrupted can be repeated.

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use electrode_client::Membership;
use electrode_client::membership::{changed, check_addresses};
use electrode_vr::{Epoch, MAX_REPLICAS, Member, ReplicaId, Standing};

use super::{ANSWER, left, table};

/// Each has the start of a message about it, and its members.
pub(super) struct Groups(pub(super) Vec<(String, Membership, Epoch)>);

fn member_at<'a>(epoch: &'a Epoch, address: &str) -> Option<&'a Member> {
    epoch
        .members
        .iter()
        .find(|member| member.standing != Standing::Former && member.address == address)
}

impl Groups {
    pub(super) fn first(&self) -> &Epoch {
        &self.0[0].2
    }

    pub(super) fn last(&self) -> &Epoch {
        &self.0[self.0.len() - 1].2
    }

    /// The members of the first group, and of those whose members stand otherwise.
    pub(super) fn table(&self) -> String {
        let standings = |epoch: &Epoch| {
            epoch
                .members
                .iter()
                .map(|it| (it.replica, it.standing))
                .collect::<Vec<_>>()
        };
        let shown = (self.0.iter().enumerate())
            .filter(|(at, it)| *at == 0 || standings(&it.2) != standings(self.first()));
        shown
            .map(|(_, (name, _, epoch))| name.clone() + &table(epoch))
            .collect()
    }

    /// Returns the learner's index. Each further shard has the next port.
    pub(super) fn add_learner(&mut self, first: SocketAddr) -> Result<ReplicaId> {
        if let [(name, group, epoch)] = &mut self.0[..] {
            let index;
            (*epoch, index) = group
                .add_learner(epoch, first, ANSWER)
                .inspect_err(|_| eprint!("{name}"))?;
            return Ok(index);
        }
        let others = u16::try_from(self.0.len() - 1)?;
        let last = first
            .port()
            .checked_add(others)
            .filter(|_| !first.ip().is_unspecified());
        let last = last.with_context(|| {
            format!("{first}: expected a host, and a port with {others} more after it")
        })?;
        let addresses = (first.port()..=last).map(|port| {
            let mut address = first;
            address.set_port(port);
            address.to_string()
        });
        let addresses: Vec<_> = addresses.collect();
        let replica = self.common_index(&addresses)?;
        for ((name, group, epoch), address) in self.0.iter_mut().zip(addresses) {
            let present = member_at(epoch, &address).map(|member| member.replica);
            if present == Some(replica) {
                continue;
            }
            let mut members = changed(epoch, None, present)?;
            if present.is_some() {
                *epoch = group
                    .change(epoch, &members, ANSWER)
                    .inspect_err(|_| eprint!("{name}"))?;
            }
            members.push(Member {
                replica,
                standing: Standing::Learner,
                address,
            });
            *epoch = group
                .change(epoch, &members, ANSWER)
                .inspect_err(|_| eprint!("{name}"))?;
        }
        Ok(replica)
    }

    /// An index that every shard can give the machine with these addresses. A shard that was added later has other free ones.
    fn common_index(&self, addresses: &[String]) -> Result<ReplicaId> {
        let groups = || {
            self.0
                .iter()
                .zip(addresses)
                .map(|((.., epoch), address)| (epoch, member_at(epoch, address)))
        };
        groups().try_for_each(|(epoch, _)| check_addresses(&epoch.members))?;
        let present = || groups().filter_map(|(_, member)| member);
        ensure!(
            present()
                .filter(|member| member.standing == Standing::Voter)
                .count()
                < self.0.len(),
            "{}: that is a voter already",
            addresses[0]
        );
        let fits = |index: &ReplicaId| {
            groups().all(|(epoch, member)| match member {
                Some(member) if member.replica == *index => true,
                Some(member) if member.standing == Standing::Voter => false,
                _ => epoch.member(*index).is_none(),
            })
        };
        let mut candidates = present()
            .map(|member| member.replica)
            .chain((0..).take(MAX_REPLICAS).map(ReplicaId));
        candidates
            .find(fits)
            .context("no index is free in all shards: `electrode member list` shows their members")
    }

    pub(super) fn change(
        &mut self,
        voter: Option<ReplicaId>,
        removed: Option<ReplicaId>,
        until: Instant,
    ) -> Result<()> {
        let last = self.0.len() - 1;
        for (at, (name, group, epoch)) in self.0.iter_mut().enumerate() {
            let is_member = |index| {
                (epoch.members.iter())
                    .any(|it| it.replica == index && it.standing != Standing::Former)
            };
            if at == last || removed.is_none_or(is_member) {
                let members = changed(epoch, voter, removed).inspect_err(|_| eprint!("{name}"))?;
                *epoch = group
                    .change(epoch, &members, left(until))
                    .inspect_err(|_| eprint!("{name}"))?;
            }
        }
        Ok(())
    }
}
