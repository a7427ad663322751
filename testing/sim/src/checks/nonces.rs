//! A replica that encrypts sends no cleartext, and no key and nonce encrypt two messages: not after a
//! crash, a restored disk or a new group key either.

use std::collections::HashMap;

use electrode_wire::HEADER_BYTES;
use electrode_wire::cipher::Trailer;

use super::{Checks, Rule, Verdict};

const RULE: Rule = Rule {
    name: "every message with a body is encrypted, with a key and nonce of its own",
    source: "docs/internals/security.md \"The construction\"",
};

/// The tag of the message that each salt and number have encrypted.
#[derive(Debug, Default)]
pub(crate) struct Nonces(HashMap<([u8; 12], u32), [u8; 16]>);

impl Nonces {
    pub(crate) fn count(&self) -> u64 {
        self.0.len() as u64
    }

    fn check(&mut self, node: usize, message: &[u8]) -> Verdict {
        let Some(Trailer { salt, number, tag }) = Trailer::of(message) else {
            return match message.len() > HEADER_BYTES {
                true => Err(format!("replica {node} sends cleartext")),
                false => Ok(()),
            };
        };
        match self.0.insert((salt, number.get()), tag) {
            Some(earlier) if earlier != tag => Err(format!(
                "replica {node} uses nonce {number} of salt {salt:02x?} again"
            )),
            _ => Ok(()),
        }
    }
}

impl Checks {
    /// A replica that encrypts has encoded a message for another.
    pub(crate) fn encrypted(&mut self, node: usize, message: &[u8]) {
        let verdict = self.nonces.check(node, message);
        self.require(RULE, verdict);
    }
}
