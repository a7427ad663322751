//! An upgrade of a group: replicas of two releases, of which the later one knows an operation more
//! (docs/internals/protocol.md, rule 29).

use super::World;
use crate::plan::MS;

impl World {
    /// The release that a replica's next process is of. Now and then an operator wants to go back when
    /// the group uses the later operation already.
    pub(super) fn choose_release(&mut self, node: usize) {
        if !self.plan.upgrade {
            return;
        }
        let (earlier, later) = (self.plan.level, self.plan.later_level);
        let epoch = self.machines[node].epoch.as_ref();
        let uses_later = epoch.is_some_and(|epoch| epoch.level() == later);
        let machine = &mut self.machines[node];
        if uses_later && !self.calm {
            machine.level = if self.later_faults.chance(150) {
                earlier
            } else {
                later
            };
        } else if self.calm || self.later_faults.chance(600) {
            machine.level = later;
        }
    }

    /// Whether the group uses all operations that all replicas know.
    pub(crate) fn uses_what_it_knows(&self) -> bool {
        let known = self.machines.iter().map(|machine| machine.level).min();
        let leader = self.leader().and_then(|leader| self.process(leader));
        let used = leader.map(|process| process.core().epoch().level());
        !self.plan.upgrade || used >= known
    }

    /// Whether a replica ended since it is of the earlier release, and its group uses the later
    /// operation. Then it starts again with the later one.
    pub(super) fn was_outdated(&mut self, node: usize, why: &str) -> bool {
        let outdated = self.machines[node].level < self.plan.later_level
            && (why.contains("operations of level") || why.contains("upgrade this replica"));
        if outdated {
            let after = MS + self.later_faults.below(20 * MS);
            self.crash(node, Some(after));
            self.machines[node].level = self.plan.later_level;
        }
        outdated
    }
}
