//! The datagrams by which replicas and clients claim their TCP connections (`electrode_wire::claim`).

use std::net::SocketAddr;

use electrode_wire::admission::{Refusal, admit_part};
use electrode_wire::claim::{ClientClaim, decode_claim, encode_claim};

use super::Door;

impl Door {
    /// Encodes a claim, in place of what is in `out`.
    pub fn encode_claim(&self, challenge: u64, out: &mut Vec<u8>) {
        encode_claim(&self.envelope(0), challenge, &self.signing_keys().own, out);
    }

    /// Whether the claim is of a client that receives at `source`.
    pub fn admits_claim(&mut self, claim: &ClientClaim, source: SocketAddr) -> bool {
        self.is_proven(source, claim.cookie)
    }

    /// Admits a claim, and returns its challenge.
    ///
    /// # Errors
    /// It isn't of the group's replica at `source`.
    pub fn open_claim(&self, bytes: &[u8], source: SocketAddr) -> Result<u64, Refusal> {
        let ((envelope, challenge), _) = self.keyring.verify(|key| decode_claim(bytes, key))?;
        admit_part(&envelope, source, self.index, self.group, self.addresses())?;
        Ok(challenge)
    }
}
