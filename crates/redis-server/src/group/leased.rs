//! Reads at a backup that holds a lease (docs/internals/reads.md). They wait only for uncommitted ops on their keys.

use electrode_driver::Local;
use electrode_vr::{Leased, OpNumber, Time};

use super::Front;
use super::reads::LAG;

/// The reads that a lease has admitted, by their connections' numbers. Each goes through the log if it waits for too long.
#[derive(Debug, Default)]
pub(super) struct LeasedReads {
    /// Those for which ops are still in the kernel's ring.
    admitted: Vec<(Leased, Time, Vec<u64>)>,
    /// Those that wait for an op to be executed.
    blocked: Vec<(Leased, Time, u64)>,
}

impl LeasedReads {
    pub(super) fn is_empty(&self) -> bool {
        self.admitted.is_empty() && self.blocked.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let admitted = self.admitted.iter().map(|(_, until, _)| *until);
        admitted
            .chain(self.blocked.iter().map(|(_, until, _)| *until))
            .min()
    }
}

impl Front {
    /// Admits the waiting reads if this backup holds a lease. Returns whether any read can go on.
    pub(super) fn index_by_backup_lease(&mut self, replica: &mut Local<'_>) -> bool {
        if self.reads.has_waiting()
            && let Some(leased) = (replica.backup_lease)()
        {
            let (ids, until) = (self.reads.take_waiting(), self.now().plus(LAG));
            replica.read_counts.leased += self.commands_of(&ids);
            self.leased.admitted.push((leased, until, ids));
        }
        if self.leased.is_empty() {
            return false;
        }
        let (now, conflicts) = (self.now(), replica.conflicts);
        let is_known = |leased: &Leased| conflicts.reaches(leased.last_op);
        let admitted = (self.leased.admitted)
            .extract_if(.., |(leased, until, _)| is_known(leased) || *until <= now);
        for (leased, until, ids) in admitted.collect::<Vec<_>>() {
            let elapsed = leased.elapsed.max(conflicts.elapsed());
            for id in ids {
                let last_op = match is_known(&leased) {
                    true => self.conflict_of(id, replica).min(leased.last_op),
                    false => leased.last_op,
                };
                (self.leased.blocked).push((Leased { last_op, elapsed }, until, id));
            }
        }
        self.release_leased(replica)
    }

    /// The last op that may change the replies to a connection's reads.
    fn conflict_of(&self, id: u64, replica: &Local<'_>) -> OpNumber {
        let slot = self.slots.get(&id);
        let slot = slot.filter(|_| replica.conflicts.last_write() > replica.commit);
        slot.map_or(OpNumber(0), |slot| {
            let unit = slot.connection.request.unit(&[]);
            replica.conflicts.last_for(|name| unit.keys_read(name))
        })
    }

    fn release_leased(&mut self, replica: &Local<'_>) -> bool {
        let (now, mut elapsed) = (self.now(), 0);
        let (mut free, mut late) = (Vec::new(), Vec::new());
        self.leased.blocked.retain(|(leased, until, id)| {
            if leased.last_op <= replica.commit {
                elapsed = elapsed.max(leased.elapsed);
                free.push(*id);
            } else if *until <= now {
                late.push(*id);
            } else {
                return true;
            }
            false
        });
        late.into_iter().for_each(|id| self.read_through_log(id));
        let index = self.service.machine.store().read_index(elapsed);
        self.give_index(
            index,
            &free,
            replica.conflicts.last_write() <= replica.commit,
        );
        !free.is_empty()
    }
}
