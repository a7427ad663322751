//! User space's half of [`crate::abi::Shared::paths`] (docs/internals/fast-path.md, "Firewalls").

use electrode_vr::{ReplicaId, Time};

use super::{Host, Memory, Word};
use crate::abi::PATH_CLOSED;

impl<M: Memory> Host<M> {
    /// Lets the programs act for a replica until this time on their clock, and for as long afterwards
    /// as its datagrams reach the socket.
    pub fn open_path(&mut self, to: ReplicaId, until: Time) {
        self.closed_paths &= !(1 << to.0);
        let word = until.0.max(PATH_CLOSED + 1);
        self.memory.store(Word::Path(to.index()), word);
    }

    /// Makes the programs pass a replica's messages to the network stack, and send it no copies.
    pub fn close_path(&mut self, to: ReplicaId) {
        if self.is_path_open(to) {
            self.closed_paths |= 1 << to.0;
            self.memory.store(Word::Path(to.index()), PATH_CLOSED);
        }
    }

    #[inline]
    fn is_path_open(&self, to: ReplicaId) -> bool {
        self.closed_paths & 1 << to.0 == 0
    }

    /// Whether the acknowledgements of the other voters complete a quorum slot.
    #[must_use]
    pub fn has_quorum_without(&self, absent: &[ReplicaId]) -> bool {
        let members = self.identity.members;
        let is_present = |backup: &ReplicaId| members.is_voter(*backup) && !absent.contains(backup);
        let (quorum, _) = self.quorum();
        members.others().filter(is_present).count() >= quorum as usize
    }

    /// The backup to which one packet is sent, so that `broadcast` copies it to the others. Those that
    /// get no copy are appended to `plain`. None: there is no such backup, and nothing is appended.
    #[inline]
    pub fn carrier(
        &self,
        backups: impl Iterator<Item = ReplicaId>,
        has_next_hop: impl Fn(ReplicaId) -> bool,
        plain: &mut Vec<ReplicaId>,
    ) -> Option<ReplicaId> {
        let mut carrier = None;
        let before = plain.len();
        for backup in backups {
            if has_next_hop(backup) && self.is_path_open(backup) {
                carrier = carrier.or(Some(backup));
            } else {
                plain.push(backup);
            }
        }
        if carrier.is_none() {
            plain.truncate(before);
        }
        carrier
    }
}
