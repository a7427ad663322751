//! WAITAOF with adaptive durability: a read through the log, which commits only by disks.

use std::collections::BTreeMap;

use electrode_client::RequestError;
use electrode_redis_machine::scripts::encoded;
use electrode_store::answer::Answer;
use electrode_vr::{OpNumber, SyncReply, SyncRequest, Time, Token};

use super::RedisServer;
use crate::request::Outcome;

#[derive(Debug, Default)]
pub(super) struct Syncs {
    /// By its read's token, each connection that waits, and until when.
    waiting: BTreeMap<u64, (u64, Option<Time>)>,
    latest_loss: Option<OpNumber>,
}

impl Syncs {
    /// Whether the group has recorded a loss since the last call. Replies that clients have got may then be void.
    pub(super) fn has_new_loss(&mut self, latest: OpNumber) -> bool {
        self.latest_loss
            .replace(latest)
            .is_some_and(|known| known != latest)
    }

    pub(super) fn tokens(&self) -> impl Iterator<Item = u64> {
        self.waiting.keys().copied()
    }
}

impl RedisServer {
    pub(super) fn await_disks(&mut self, id: u64, until: Option<Time>) {
        let (now, token) = (self.now(), self.ops.seed());
        let deadline = until.unwrap_or(now.plus(self.timeout()));
        (self.ops.link).submit_read(
            now,
            token,
            SyncRequest(Token(self.syncs.latest_loss.unwrap_or_default().0)).encode(),
            (deadline, None),
        );
        self.syncs.waiting.insert(token, (id, until));
    }

    /// Returns whether the result is that of such a read.
    pub(super) fn on_synced(&mut self, token: u64, result: &Result<Vec<u8>, RequestError>) -> bool {
        let Some((id, until)) = self.syncs.waiting.remove(&token) else {
            return false;
        };
        // A client that has set no timeout takes any pair of counts for success.
        if let (Err(error), None) = (result, until) {
            self.end(id, Outcome::unsent(&error.to_string()));
            return true;
        }
        let reply = result.as_deref().ok().and_then(SyncReply::decode);
        if reply == Some(SyncReply::NoSession) {
            self.end(
                id,
                Outcome::Refused("ERR the group may have lost this connection's last writes"),
            );
            return true;
        }
        let synced = i64::from(reply == Some(SyncReply::Synced));
        let counts = [
            Answer::Array(2),
            Answer::Integer(synced),
            Answer::Integer(synced * self.service.backups()),
        ];
        let answers = &encoded(&counts);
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
