//! A retry gets the same bytes, or hears that its session has expired. It is never executed a
//! second time, even if its session is gone. A request is executed only if it brings the session's
//! token.
//!
//! The ledger (`crate::machine`) asserts that nothing is executed twice, since it forgets no
//! session.

use std::collections::BTreeMap;
use std::sync::Arc;

use electrode_vr::{ClientId, Reply, RequestNumber};

use super::{Rule, Verdict};
use crate::flood::FORGED;
use crate::machine::{REPLY_FRONT, key_of, place_of};

pub(super) const RULE: Rule = Rule {
    name: "a retry gets the same reply",
    source: "VR Revisited 4.1 (client table); docs/internals/protocol.md rule 7",
};

/// Every result that was ever sent.
#[derive(Debug, Default)]
pub(super) struct Once(BTreeMap<(ClientId, RequestNumber), Arc<[u8]>>);

impl Once {
    /// The place in the order of a request that a replica answered.
    pub(super) fn place(&self, client: ClientId, request: RequestNumber) -> Option<u64> {
        let bytes = self.0.get(&(client, request))?;
        Some(place_of(bytes))
    }

    pub(super) fn check(
        &mut self,
        client: ClientId,
        request: RequestNumber,
        reply: &Reply,
    ) -> Verdict {
        let Reply::Done(bytes) = reply else {
            return Ok(());
        };
        // A read that is asked again sees the state of that time, so its answer may differ.
        if request.is_read() {
            return Ok(());
        }
        let first = self
            .0
            .entry((client, request))
            .or_insert_with(|| Arc::clone(bytes));
        if first == bytes {
            return Ok(());
        }
        Err(format!(
            "request {request} of client {client} got two different results"
        ))
    }
}

/// No request with a made-up token is executed in the name of another client's session.
pub(super) fn own(client: ClientId, reply: &Reply) -> Verdict {
    match reply {
        Reply::Done(bytes) if bytes.len() >= REPLY_FRONT && key_of(&bytes[8..]).0 == FORGED => {
            Err(format!(
                "a request in the name of client {client}, with a token that was made up, was executed"
            ))
        }
        _ => Ok(()),
    }
}
