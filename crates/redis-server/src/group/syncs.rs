//! WAITAOF with adaptive durability: a read through the log, which commits only by disks.

use std::collections::BTreeMap;

use electrode_client::RequestError;
use electrode_store::answer::Answer;
use electrode_vr::{SyncReply, SyncRequest, Time, Token};

use super::Front;
use crate::request::Outcome;

/// By its read's token, each connection that waits, and until when.
#[derive(Debug, Default)]
pub(super) struct Syncs(BTreeMap<u64, (u64, Option<Time>)>);

impl Syncs {
    pub(super) fn tokens(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied()
    }
}

impl Front {
    pub(super) fn await_disks(&mut self, id: u64, until: Option<Time>) {
        let (now, token) = (self.now(), self.ops.seed());
        let deadline = until.unwrap_or(now.plus(self.timeout()));
        (self.ops.link).submit_read(now, token, SyncRequest(Token(0)).encode(), (deadline, None));
        self.syncs.0.insert(token, (id, until));
    }

    /// Returns whether the result is that of such a read.
    pub(super) fn on_synced(&mut self, token: u64, result: &Result<Vec<u8>, RequestError>) -> bool {
        let Some((id, until)) = self.syncs.0.remove(&token) else {
            return false;
        };
        // A client that has set no timeout takes any pair of counts for success.
        if let (Err(error), None) = (result, until) {
            self.end(id, Outcome::unsent(&error.to_string()));
            return true;
        }
        let synced =
            i64::from(result.as_deref().map(SyncReply::decode) == Ok(Some(SyncReply::Synced)));
        let counts = [
            Answer::Array(2),
            Answer::Integer(synced),
            Answer::Integer(synced * self.service.backups()),
        ];
        let answers = &counts
            .iter()
            .fold(Vec::new(), |bytes, answer| answer.append_to(bytes));
        self.end(
            id,
            Outcome::Executed {
                commands: 1,
                answers,
            },
        );
        true
    }
}
