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
        self.secrets().flat_map(|key| {
            let mac_key = self.cipher_of(key).map(|cipher| cipher.mac_key());
            mac_key.into_iter().chain([key])
        })
    }

    /// The first word of each of them with the second word of each.
    pub(super) fn torn_keys(&self) -> impl Iterator<Item = Key> {
        self.keys().flat_map(|first| {
            self.keys().map(move |mut key| {
                key.0[..8].copy_from_slice(&first.0[..8]);
                key
            })
        })
    }

    fn secrets(&self) -> impl Iterator<Item = Key> {
        let latest = self.keys_changed / self.plan.replicas / 3 + 1;
        (0..=latest).rev().map(|round| self.key_of(round))
    }

    fn cipher_of(&self, secret: Key) -> Option<Cipher> {
        self.plan.encrypt_from?;
        Cipher::new(secret, &Salts::new([0; 16]))
    }

    /// The cleartext of a message, if it is encrypted with one of the group's keys.
    pub(super) fn decrypt(&self, message: &[u8]) -> Option<Vec<u8>> {
        let mut clear = Vec::new();
        let mut ciphers = self.secrets().filter_map(|key| self.cipher_of(key));
        let fits = ciphers.any(|cipher| cipher.decrypt(message, &mut clear).is_ok());
        fits.then_some(clear)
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
