//! Reads at a backup that holds a lease (docs/internals/reads.md). They wait only for uncommitted ops on their keys.

use electrode_driver::Local;
use electrode_vr::{Leased, OpNumber, Time};

use super::RedisServer;
use super::reads::LAG;

/// The reads that a lease has admitted, by their connections' numbers. Each goes through the log if it waits for too long.
#[derive(Debug, Default)]
pub(super) struct LeasedReads {
    /// Those for which ops are still in the kernel's ring.
    admitted: Vec<(Leased, Time, Vec<u64>)>,
    blocked: Vec<Blocked>,
}

/// A connection's reads that wait for an op to be executed.
#[derive(Debug)]
struct Blocked {
    id: u64,
    op: OpNumber,
    /// From this op on the store is current for all keys.
    current_at: OpNumber,
    elapsed: u64,
    until: Time,
}

impl LeasedReads {
    pub(super) fn is_empty(&self) -> bool {
        self.admitted.is_empty() && self.blocked.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let admitted = self.admitted.iter().map(|(_, until, _)| *until);
        admitted
            .chain(self.blocked.iter().map(|read| read.until))
            .min()
    }
}

impl RedisServer {
    /// Admits the waiting reads if this backup holds a lease. Returns whether any read can go on.
    pub(super) fn index_by_backup_lease(&mut self, replica: &mut Local<'_>) -> bool {
        if self.reads.has_waiting()
            && let Some(leased) = (replica.backup_lease)()
        {
            let (ids, until) = (self.reads.take_waiting(), self.now().plus(LAG));
            self.note_leased(&ids);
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
            let current_at = match is_known(&leased) {
                true => conflicts.last_write().min(leased.last_op),
                false => leased.last_op,
            };
            for id in ids {
                let is_by_keys = is_known(&leased) && current_at > replica.commit;
                let op = is_by_keys.then(|| self.conflict_of(id, replica)).flatten();
                self.leased.blocked.push(Blocked {
                    id,
                    op: op.map_or(current_at, |op| op.min(current_at)),
                    current_at,
                    elapsed,
                    until,
                });
            }
        }
        self.release_leased(replica)
    }

    /// The last op that may change the replies to a connection's reads, unless it needs all ops.
    fn conflict_of(&self, id: u64, replica: &Local<'_>) -> Option<OpNumber> {
        let connection = &self.slots.get(&id)?.connection;
        let unit = connection.request.unit(&[]);
        (!connection.needs_current_state())
            .then(|| replica.conflicts.last_for(|name| unit.keys_read(name)))
    }

    fn release_leased(&mut self, replica: &Local<'_>) -> bool {
        let (now, mut elapsed) = (self.now(), 0);
        let (mut current, mut by_keys, mut late) = (Vec::new(), Vec::new(), Vec::new());
        self.leased.blocked.retain(|read| {
            let ids = match () {
                () if read.current_at <= replica.commit => &mut current,
                () if read.op <= replica.commit => &mut by_keys,
                () if read.until <= now => &mut late,
                () => return true,
            };
            ids.push(read.id);
            elapsed = elapsed.max(read.elapsed);
            false
        });
        late.into_iter().for_each(|id| self.read_through_log(id));
        let index = self.service.machine.store().read_index(elapsed);
        self.give_index(index, &current, true);
        self.give_index(index, &by_keys, false);
        !(current.is_empty() && by_keys.is_empty())
    }
}
