//! Switches encryption on, and applies it to clients.

#[cfg(test)]
mod tests;

use electrode_vr::ClientId;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::admission::Refusal;
use electrode_wire::cipher::{TRAILER_BYTES, is_encrypted};
use electrode_wire::{Cipher, DecodeError, Keys, Kind, Question, peek};

use super::keyring::Decoded;
use super::{Door, Encryption};

impl Door {
    /// Whether this replica encrypts its messages to the others.
    #[must_use]
    pub fn encryption(&self) -> Encryption {
        self.keyring.encryption
    }

    /// Encrypts, and refuses the cleartext of other replicas. Returns false if the group has no key, or
    /// this build no cipher.
    #[must_use]
    pub fn require_encryption(&mut self) -> bool {
        self.switch_to(Encryption::Required)
    }

    /// Refuses clients that don't encrypt. They may still ask for status and the members.
    pub fn refuse_cleartext_clients(&mut self) {
        self.clients_must_encrypt = true;
    }

    /// Whether a client without a key can read and write.
    #[must_use]
    pub fn is_open_to_anyone(&self) -> bool {
        !self.clients_must_encrypt && self.client_keys().is_none_or(|keys| keys.anyone)
    }

    /// The keys for the programs.
    #[must_use]
    pub fn signing_keys(&self) -> Keys {
        self.keyring.signing()
    }

    /// So many bytes longer is a message with a body.
    pub(crate) fn overhead(&self) -> usize {
        self.keyring.sending().map_or(0, |_| TRAILER_BYTES)
    }

    /// An admitted message was of a replica that encrypts. That one may take no cleartext any more.
    pub(super) fn follow_encrypting_peer(&mut self) {
        if self.encryption() == Encryption::Off && kept(Rule::EncryptingPeerFollowed) {
            self.began_to_encrypt = self.switch_to(Encryption::Optional);
        }
    }

    fn switch_to(&mut self, encryption: Encryption) -> bool {
        let keys = self.keys();
        let is_possible = self.keyring.cipher_of(keys.own).is_some();
        if is_possible {
            self.keyring.encryption = encryption;
            self.set_keys(keys);
        }
        is_possible
    }

    /// The cipher of the key with this number: the group's, or a client's.
    pub(super) fn cipher_of(&self, id: u32) -> Option<&Cipher> {
        match self.admins.key(id) {
            Some(key) => self.keyring.cipher_of(*key),
            None => self.client_ciphers.get(&id),
        }
    }

    /// Decrypts a client's request, and returns the number of its key too. `None`: it is something else.
    pub(super) fn open_encrypted_request(
        &mut self,
        bytes: &[u8],
    ) -> Result<Option<(Decoded, u32)>, Refusal> {
        let header = peek(bytes).ok().filter(|_| is_encrypted(bytes));
        let Some(header) = header.filter(|it| it.kind == Kind::Request as u8) else {
            return Ok(None);
        };
        let id = header.epoch.get();
        if self.cipher_of(id).is_none() {
            let cipher = self
                .key_of(id)
                .and_then(|key| Cipher::new(*key, &self.keyring.salts));
            self.client_ciphers.extend(cipher.map(|it| (id, it)));
        }
        let cipher = self.cipher_of(id).ok_or(Refusal::NoClientKey)?.clone();
        if !cipher.has_signed(bytes) {
            return Err(Refusal::Undecodable(DecodeError::WrongCheck));
        }
        // Its token shows on the wire, and the reply would be encrypted for any client that repeats it.
        if is_admin_request(Question::from(header)) && self.admins.key(id).is_none() {
            return Err(Refusal::NoKey);
        }
        Ok(Some((self.keyring.decrypt(&cipher, bytes)?, id)))
    }

    /// Whether this question, and its answer, may be cleartext.
    pub(super) fn allows_cleartext(&self, question: Question) -> bool {
        !self.clients_must_encrypt
            || question.client == ClientId::GROUP && !is_admin_request(question)
    }
}

fn is_admin_request(question: Question) -> bool {
    question.client == ClientId::GROUP && !question.request.is_read()
}
