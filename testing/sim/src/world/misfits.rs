//! Replicas that come back with other settings than the group's, or with an old copy of their disk.

use std::borrow::Cow;

use super::World;
use crate::checks::Rule;
use crate::disk::Disk;
use crate::plan::Plan;

const FITS: Rule = Rule {
    name: "a replica whose settings aren't the group's ends before it takes part, and no other one does",
    source: "docs/internals/protocol.md, rule 23",
};

impl World {
    /// The settings that a replica starts with.
    pub(super) fn settings(&self, node: usize) -> Cow<'_, Plan> {
        let misfit = self.misfit == Some(node);
        let is_early = self.plan.encrypt_from.is_some_and(|from| self.now < from);
        if !misfit && !is_early && self.plan.new_keys == 0 && !self.plan.upgrade {
            return Cow::Borrowed(&self.plan);
        }
        let mut plan = self.plan.clone();
        plan.limits.checkpoint_ops += u64::from(misfit);
        plan.encrypt_from.take_if(|_| is_early);
        plan.level = self.machines[node].level;
        let keys = self.machines[node].keys;
        (plan.key, plan.other_key) = (keys.own.0, keys.other.map(|key| key.0));
        Cow::Owned(plan)
    }

    /// A replica starts with other settings than the group has.
    pub(crate) fn start_as_misfit(&mut self, node: usize) {
        self.misfit = Some(node);
        self.start(node);
    }

    /// A replica has ended since it doesn't fit the group.
    pub(super) fn refused_to_join(&mut self, node: usize, why: &str) {
        if self.was_outdated(node, why) {
            return;
        }
        let due = self.misfit.take() == Some(node) && why.contains("checkpoint_ops is");
        let verdict = if due {
            Ok(())
        } else {
            Err(format!("replica {node} ends: {why}"))
        };
        self.checks.require(FITS, verdict);
        self.crash(node, None);
    }

    /// After each turn of a replica.
    pub(super) fn look_at_misfit(&mut self, node: usize) {
        if self.misfit == Some(node) && self.is_normal(node) {
            let text = format!("replica {node} is normal with settings of its own");
            self.checks.require(FITS, Err(text));
        }
    }

    /// A copy of a replica's disk.
    pub(crate) fn copy_disk(&self, node: usize) -> Disk {
        self.machines[node].disk.copy()
    }

    /// A replica that is down gets another disk.
    pub(crate) fn exchange_disk(&mut self, node: usize, disk: Disk) {
        assert!(self.process(node).is_none(), "the replica is down");
        self.fault(Some(node), || "gets an old copy of its disk".to_owned());
        self.machines[node].disk = disk;
        self.checks.adaptive.on_old_copy(node);
    }
}
