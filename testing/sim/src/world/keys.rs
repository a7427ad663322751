//! The group goes over from one key to the next, again and again (docs/operating/security.md, "Group
//! key"): an operator changes the files one after the other, and the replicas read them again.

use electrode_wire::{Cipher, Key, Keys, Salts};

use super::{Happening, World};
use crate::plan::MS;

impl World {
    /// The key that every replica accepts now.
    pub(super) fn key(&self) -> Key {
        self.operator.key()
    }

    /// The key of this round.
    fn key_of(&self, round: usize) -> Key {
        let mut key = self.plan.key;
        for (byte, of_round) in key.iter_mut().zip(round.to_le_bytes()) {
            *byte ^= of_round;
        }
        Key(key)
    }

    /// All keys that have signed so far, the latest first.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        let latest = self.keys_changed / self.plan.replicas / 3 + 1;
        let keys = (0..=latest).rev().map(|round| self.key_of(round));
        keys.flat_map(|key| {
            let cipher = self
                .plan
                .encrypt_from
                .and_then(|_| Cipher::new(key, &Salts::new([0; 16])));
            cipher.map(|it| it.mac_key()).into_iter().chain([key])
        })
    }

    /// The next replica gets other keys: first all accept the new one, then they sign with it, then
    /// they give up the old one.
    pub(super) fn change_keys(&mut self) {
        let pause = MS + self.later_faults.below(self.plan.new_keys);
        self.put(self.now + pause, Happening::Keys);
        // The operator looks whether the last one has read them.
        let waits = |machine: &super::Machine| machine.reads_keys && machine.process.is_some();
        if self.machines.iter().any(waits) {
            return;
        }
        let replicas = self.plan.replicas;
        let (step, node) = (self.keys_changed / replicas, self.keys_changed % replicas);
        let (old, new) = (self.key_of(step / 3), self.key_of(step / 3 + 1));
        let both = |own, other| Keys {
            own,
            other: Some(other),
        };
        self.machines[node].keys = match step % 3 {
            0 => both(old, new),
            1 => both(new, old),
            _ => new.into(),
        };
        if step % 3 == 1 {
            self.operator.set_key(new);
        }
        self.machines[node].reads_keys = true;
        self.keys_changed += 1;
        self.counts.keys_changed += 1;
        self.schedule_wake(node, self.now);
    }
}
