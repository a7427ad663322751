//! The group's keys, and whether this replica encrypts with them.

use electrode_vr::Message;
use electrode_wire::admission::Refusal;
use electrode_wire::cipher::is_encrypted;
use electrode_wire::{
    Cipher, DecodeError, Envelope, HEADER_BYTES, Key, Keys, Packet, Salts, decode, encode_message,
    read_verified, write_message,
};

/// Whether a replica encrypts. It never goes back to an earlier one of these while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// It sends cleartext, and takes both.
    Off,
    /// It encrypts since a peer does, and takes both.
    Optional,
    /// It takes no cleartext.
    Required,
}

pub(super) type Decoded = (Envelope, Packet);

#[derive(Clone, Debug)]
pub(super) struct Keyring {
    keys: Keys,
    pub(super) encryption: Encryption,
    pub(super) salts: Salts,
    /// Those of `keys`, the own one first.
    ciphers: [Option<Cipher>; 2],
    /// Former keys decrypt only what the kernel has stored. Nothing bounds how many change while a record waits in the ring.
    retired: Vec<Cipher>,
    /// The cleartext of the last encrypted message.
    clear: Vec<u8>,
}

impl Keyring {
    pub(super) fn new(keys: Keys, salts: Salts) -> Keyring {
        let mut keyring = Keyring {
            keys,
            encryption: Encryption::Off,
            salts,
            ciphers: [None, None],
            retired: Vec::new(),
            clear: Vec::new(),
        };
        keyring.set_keys(keys);
        keyring
    }

    pub(super) fn keys(&self) -> Keys {
        self.keys
    }

    pub(super) fn set_keys(&mut self, keys: Keys) {
        let cipher = |key: Key| {
            self.cipher_of(key)
                .cloned()
                .or_else(|| Cipher::new(key, &self.salts))
        };
        let ciphers = [cipher(keys.own), keys.other.and_then(cipher)];
        for old in std::mem::replace(&mut self.ciphers, ciphers) {
            let old = old.filter(|it| self.cipher_of(it.secret()).is_none());
            self.retired.extend(old);
        }
        self.keys = keys;
    }

    /// The cipher of one of the group's keys.
    pub(super) fn cipher_of(&self, key: Key) -> Option<&Cipher> {
        self.ciphers.iter().flatten().find(|it| it.secret() == key)
    }

    /// The cipher with which this replica sends.
    pub(super) fn sending(&self) -> Option<&Cipher> {
        let own = || {
            self.ciphers[0]
                .as_ref()
                .expect("only a replica with a key encrypts")
        };
        (self.encryption != Encryption::Off).then(own)
    }

    /// The keys of the checks of replicas that encrypt.
    fn encrypting_keys(&self) -> Option<Keys> {
        let [own, other] = self
            .ciphers
            .each_ref()
            .map(|it| it.as_ref().map(Cipher::mac_key));
        Some(Keys { own: own?, other })
    }

    /// The key that signs this replica's messages, and the one that the programs take besides it.
    pub(super) fn signing(&self) -> Keys {
        match (self.encryption, self.encrypting_keys()) {
            (Encryption::Required, Some(keys)) => keys,
            (Encryption::Optional, Some(keys)) => Keys {
                other: keys.other.or(Some(self.keys.own)),
                ..keys
            },
            _ => self.keys,
        }
    }

    pub(super) fn encode(
        &self,
        envelope: &Envelope,
        message: &Message,
        encrypts: bool,
        out: &mut Vec<u8>,
    ) {
        match self.ciphers[0].as_ref().filter(|_| encrypts) {
            None => encode_message(envelope, &self.keys.own, message, out),
            Some(cipher) => {
                write_message(envelope, message, out);
                cipher.encrypt(out);
            }
        }
    }

    /// Verifies a packet by its check alone. Also returns whether its sender encrypts.
    pub(super) fn verify<T>(
        &self,
        decode: impl Fn(&Key) -> Result<T, DecodeError>,
    ) -> Result<(T, bool), Refusal> {
        let encrypts = self.encryption != Encryption::Off;
        for of_encrypting in [encrypts, !encrypts] {
            let keys = if of_encrypting {
                self.encrypting_keys()
            } else {
                Some(self.keys)
            };
            match keys.map(|keys| keys.open(&decode)) {
                None | Some(Err(DecodeError::WrongCheck)) => {}
                Some(Err(error)) => return Err(Refusal::Undecodable(error)),
                Some(Ok(_)) if !of_encrypting && self.encryption == Encryption::Required => {
                    return Err(Refusal::Cleartext);
                }
                Some(Ok(packet)) => return Ok((packet, of_encrypting)),
            }
        }
        Err(Refusal::Undecodable(DecodeError::WrongCheck))
    }

    /// Opens a whole message that has no client's key. Also returns whether its sender encrypts, if that
    /// is a replica.
    pub(super) fn open(&mut self, bytes: &[u8]) -> Result<(Decoded, bool), Refusal> {
        let mut ciphers = self
            .ciphers
            .iter()
            .flatten()
            .filter(|_| is_encrypted(bytes));
        match ciphers.find(|it| it.has_signed(bytes)).cloned() {
            Some(cipher) => Ok((self.decrypt(&cipher, bytes)?, true)),
            None => match self.verify(|key| decode(bytes, key))? {
                // A replica that encrypts leaves no body in cleartext.
                ((_, Packet::Message(_)), true) if bytes.len() > HEADER_BYTES => {
                    Err(Refusal::Cleartext)
                }
                opened => Ok(opened),
            },
        }
    }

    pub(super) fn decrypt(&mut self, cipher: &Cipher, bytes: &[u8]) -> Result<Decoded, Refusal> {
        let decrypted = cipher.decrypt(bytes, &mut self.clear);
        (decrypted.and_then(|()| read_verified(&self.clear))).map_err(Refusal::Undecodable)
    }

    /// Reads a Prepare whose check the kernel has verified, or that was verified slice by slice. The keys
    /// may have changed since. Without a key the flag means nothing, as anybody can set it.
    pub(super) fn read_verified(&mut self, bytes: &[u8]) -> Result<Decoded, DecodeError> {
        if !is_encrypted(bytes) || self.ciphers[0].is_none() {
            return read_verified(bytes);
        }
        let mut all = self
            .ciphers
            .iter()
            .flatten()
            .chain(self.retired.iter().rev());
        match all.any(|it| it.decrypt(bytes, &mut self.clear).is_ok()) {
            true => read_verified(&self.clear),
            false => Err(DecodeError::WrongCheck),
        }
    }
}
