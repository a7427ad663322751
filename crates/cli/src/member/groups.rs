//! Changes the members of one group, or of all shards of a line `shards`, one after the other. A command that was
//! interrupted can be repeated.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail, ensure};
use electrode_client::MembershipError;
use electrode_client::membership::{changed, check_addresses};
use electrode_vr::{Epoch, MAX_REPLICAS, Member, ReplicaId, Standing};

use super::{ANSWER, left, table};
use crate::cluster::lease::Lease;
use crate::environment::{Instant, Membership, ask, sleep};

/// Each has the start of a message about it, and its members. The second field has the number that each adds to a machine's port.
pub(super) struct Groups(
    pub(super) Vec<(String, Membership, Epoch)>,
    pub(super) Vec<u16>,
);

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

    /// The members of the first group, and of those whose members stand otherwise.
    pub(super) fn table(&self) -> String {
        let standings = |epoch: &Epoch| {
            epoch
                .current()
                .map(|it| (it.replica, it.standing))
                .collect::<Vec<_>>()
        };
        let shown = (self.0.iter().enumerate())
            .filter(|(at, it)| *at == 0 || standings(&it.2) != standings(self.first()));
        shown
            .map(|(_, (name, _, epoch))| name.clone() + &table(epoch))
            .collect()
    }

    /// A machine's address in each group.
    fn addresses(&self, first: SocketAddr) -> Result<Vec<String>> {
        let each = self.1.iter().map(|offset| {
            let mut address = first;
            address.set_port(first.port().checked_add(*offset)?);
            (!first.ip().is_unspecified()).then(|| address.to_string())
        });
        let others = self.1.last().unwrap_or(&0);
        each.collect::<Option<_>>().with_context(|| {
            format!("{first}: expected a host, and a port with {others} more after it")
        })
    }

    /// Whether all groups have a voter at this address, and no longer this index. One must have had it lately, or it may be mistyped.
    pub(super) fn is_replaced(&self, index: ReplicaId, first: SocketAddr) -> Result<bool> {
        let was_member = (self.0.iter()).any(|(.., epoch)| epoch.member(index).is_some());
        let mut groups = self.0.iter().zip(self.addresses(first)?);
        Ok(was_member
            && groups.all(|((.., epoch), address)| {
                let new = member_at(epoch, &address);
                epoch.current_member(index).is_none()
                    && new.is_some_and(|it| it.standing == Standing::Voter)
            }))
    }

    /// Waits until the machine at this address serves in all groups, under an index that another machine had.
    pub(super) fn await_move(
        &mut self,
        index: ReplicaId,
        first: SocketAddr,
        until: Instant,
    ) -> Result<()> {
        let addresses = self.addresses(first)?;
        let is_listed = |epoch: &Epoch, address: &str| {
            member_at(epoch, address).is_some_and(|it| it.replica == index)
        };
        ensure!(
            !(self.0.iter().zip(&addresses))
                .all(|((.., epoch), address)| is_listed(epoch, address)),
            "{first}: that is replica {index} already, so there is nothing to replace. A new machine with the old one's index takes its \
             place without a command"
        );
        eprintln!(
            "The replica at {first} has the index {index} too. It takes the old one's place once that is stopped."
        );
        for ((name, group, epoch), address) in self.0.iter_mut().zip(addresses) {
            loop {
                *epoch = group.members(ANSWER)?;
                let answer = ask(&[address.parse()?], None, ANSWER)?.pop();
                let why = match answer.and_then(|it| it.report.ok()) {
                    _ if !is_listed(epoch, &address) => "the old replica keeps its place: stop it",
                    Some(report) if report.is_ready() => break,
                    _ => "the new replica hasn't caught up: see `electrode status`",
                };
                ensure!(
                    Instant::now() < until,
                    MembershipError::NotYet(format!("{name}{why}"))
                );
                sleep(super::PAUSE);
            }
        }
        Ok(())
    }

    /// Returns the learner's index. `running` is that of a replica which waits at this address.
    pub(super) fn add_learner(
        &mut self,
        first: SocketAddr,
        running: Option<ReplicaId>,
    ) -> Result<ReplicaId> {
        if let ([(name, group, epoch)], None) = (&mut self.0[..], running) {
            let index;
            (*epoch, index) = group
                .add_learner(epoch, first, ANSWER)
                .inspect_err(|_| eprint!("{name}"))?;
            return Ok(index);
        }
        let addresses = self.addresses(first)?;
        let replica = self.common_index(&addresses, running)?;
        if let Some(running) = running.filter(|running| *running != replica) {
            bail!(
                "the replica at {first} has the index {running}, which isn't free: give it --index {replica}, and line {replica} of \
                 its configuration, counted from 0"
            );
        }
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
    fn common_index(
        &self,
        addresses: &[String],
        preferred: Option<ReplicaId>,
    ) -> Result<ReplicaId> {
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
        let mut candidates = (preferred.into_iter())
            .chain(present().map(|member| member.replica))
            .chain((0..).take(MAX_REPLICAS).map(ReplicaId));
        candidates
            .find(fits)
            .context("no index is free in all shards: `electrode member list` shows their members")
    }

    pub(super) fn change(
        &mut self,
        voter: Option<ReplicaId>,
        removed: Option<ReplicaId>,
        (until, lease): (Instant, &Lease),
    ) -> Result<()> {
        removed.map_or(Ok(()), |index| self.expect_member(index))?;
        for (name, group, epoch) in &mut self.0 {
            lease.confirm()?;
            let removed = removed.filter(|index| epoch.current_member(*index).is_some());
            let members = changed(epoch, voter, removed).inspect_err(|_| eprint!("{name}"))?;
            *epoch = group
                .change(epoch, &members, left(until))
                .inspect_err(|_| eprint!("{name}"))?;
        }
        Ok(())
    }

    /// Fails unless some group has this member. An interrupted command may have removed it from the others.
    pub(super) fn expect_member(&self, index: ReplicaId) -> Result<()> {
        let mut epochs = self.0.iter().map(|(.., epoch)| epoch);
        let having = epochs.find(|epoch| epoch.current_member(index).is_some());
        Ok(changed(having.unwrap_or(self.first()), None, Some(index)).map(drop)?)
    }
}
