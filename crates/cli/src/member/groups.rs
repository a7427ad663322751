//! Changes the members of one group, or of all shards of a line `shards`, one after the other. A command that was
//! interrupted can be repeated.

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use electrode_client::Membership;
use electrode_client::membership::changed;
use electrode_vr::{Epoch, Member, ReplicaId, Standing};

use super::{ANSWER, left, table};

/// Each has the start of a message about it, and its members.
pub(super) struct Groups(pub(super) Vec<(String, Membership, Epoch)>);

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
        let (mut common, others) = (None, u16::try_from(self.0.len() - 1)?);
        let last = first.port().checked_add(others);
        let last =
            last.with_context(|| format!("{first}: expected a port with {others} more after it"))?;
        for ((name, group, epoch), port) in self.0.iter_mut().zip(first.port()..=last) {
            let mut address = first;
            address.set_port(port);
            let is_it =
                |it: &&Member| it.standing == Standing::Voter && it.address == address.to_string();
            let index = match epoch.members.iter().find(is_it).filter(|_| port < last) {
                Some(voter) => voter.replica,
                None => {
                    let added = group
                        .add_learner(epoch, address, ANSWER)
                        .inspect_err(|_| eprint!("{name}"))?;
                    *epoch = added.0;
                    added.1
                }
            };
            ensure!(
                *common.get_or_insert(index) == index,
                "{name}the new member has the index {index}, and another one in shard 0: make the shards' members equal, \
                 with the files of `electrode cluster config SHARD`"
            );
        }
        common.context("there is no group")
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
