//! Files vanish under a running replica.

use electrode_journal::{PROMISE, TEMPORARY};

use super::World;
use crate::disk::Disk;
use crate::plan::MS;

impl World {
    /// Some files of a replica, or all, are removed, truncated, or replaced by those of an earlier copy of its disk.
    pub(crate) fn vanish_files(&mut self, node: usize, earlier: &Disk) {
        let (files, state) = (self.disk(node).files.clone(), self.disk(node).state.clone());
        let mut names: Vec<String> = files.disk().seen.keys().cloned().collect();
        let (share, how) = (self.random.pick(&[300, 1000]), self.random.index(3));
        if how == 2 {
            names.extend(earlier.files.disk().seen.keys().cloned());
        }
        names.retain(|_| self.random.chance(share));
        for name in &names {
            let bytes = match how {
                1 if name != TEMPORARY => {
                    let mut bytes = files.disk().seen[name].clone();
                    bytes.truncate(self.random.index(bytes.len()));
                    Some(bytes)
                }
                2 if name != TEMPORARY => earlier.files.disk().seen.get(name).cloned(),
                _ => None,
            };
            files.tamper(name, bytes);
        }
        let what = ["removed", "truncated", "replaced"][how];
        self.fault(Some(node), || format!("{names:?} are {what}"));
        let check_at = self.now + self.random.below(20 * MS);
        if let Some(journal) = self.journal(node) {
            journal.check_at(check_at);
        }
        self.schedule_disk(node);
        if self.random.chance(share) {
            let old = earlier.state.disk().seen.get(PROMISE).cloned();
            state.tamper(PROMISE, old.filter(|_| how == 2));
        }
    }

    /// Each replica checks its promise.
    pub(crate) fn check_promises(&mut self) {
        let processes = self
            .machines
            .iter_mut()
            .filter_map(|machine| machine.process.as_mut());
        processes.for_each(|process| process.equipment.keeper.restore());
    }
}
