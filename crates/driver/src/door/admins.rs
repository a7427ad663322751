//! Clients that sign with the group's own key: the other replicas' Redis servers, and operators.

use electrode_wire::{ClientKey, Key};

use super::Keyring;

/// The group's keys as clients' keys, with their numbers. This replica's own is first.
#[derive(Clone, Debug)]
pub(super) struct Admins {
    keys: [Option<(u32, ClientKey)>; 2],
    is_open: bool,
}

impl Admins {
    pub(super) fn of(keyring: &Keyring) -> Admins {
        let keys = keyring.keys();
        let both = [Some(keys.own), keys.other];
        let numbered = |key: Option<Key>| {
            let key = ClientKey::of_group(key?)?;
            Some(
                match keyring.sending().filter(|it| it.secret() == *key.key()) {
                    Some(cipher) => (key.id(), key.with_cipher(cipher.clone())),
                    None => (key.id(), key),
                },
            )
        };
        Admins {
            keys: both.map(numbered),
            is_open: both.contains(&Some(Key::UNKEYED)),
        }
    }

    /// Whether the group has no key at all.
    pub(super) fn is_empty(&self) -> bool {
        self.keys.iter().all(Option::is_none)
    }

    pub(super) fn own(&self) -> Option<&ClientKey> {
        self.keys[0].as_ref().map(|(_, key)| key)
    }

    /// The key with this number.
    pub(super) fn key(&self, id: u32) -> Option<&Key> {
        let found = self.keys.iter().flatten().find(|known| known.0 == id);
        found.map(|(_, key)| key.key())
    }

    /// Whether a client with this key may send admin requests. Any may while the group accepts
    /// messages without a key.
    pub(super) fn admit(&self, id: u32) -> bool {
        self.is_open || self.key(id).is_some()
    }
}
