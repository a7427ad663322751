//! Backups that the kernel's copies don't reach (protocol.md, rule 25).
//!
//! A primary's broadcast leaves once, and a program in its kernel makes the copies. If copies are
//! lost on their way (by a filter, or a wrong neighbour address), a backup hears nothing, and the
//! replicas that hear enough deny it every pre-vote. Such a backup complains without knowing it: it
//! asks for a view change that no other replica wants, or for ops that the primary has sent. The
//! primary then sends plain messages to it as well, for a while that doubles with each further
//! complaint.

use crate::ids::{ReplicaId, Time};
use crate::replica::Replica;
use crate::rules::{Rule, kept};
use crate::status::Status;

/// The longest time for which a backup gets plain messages without another complaint, in
/// heartbeats.
const LONGEST: u64 = 512;

/// For how long a backup gets plain messages beside the kernel's copies.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(in crate::replica) struct Plainly {
    /// When the plain messages end.
    until: Time,
    /// How long the latest such time was, in nanoseconds.
    length: u64,
}

impl Replica<'_> {
    /// A backup has shown that it lacks messages that were sent to it.
    pub(in crate::replica) fn on_complaint(&mut self, from: ReplicaId) {
        let leads = self.status == Status::Normal && self.is_primary();
        if !leads || !self.config.fast_path || !kept(Rule::ComplainersSentPlainly) {
            return;
        }
        let heartbeat = self.config.timing.heartbeat;
        let patience = self.config.timing.view_change;
        let now = self.now;
        let plainly = &mut self.peers[from.index()].plainly;
        // After lost packets a backup complains now and then. On a bad path it complains as soon as
        // the plain messages end.
        let again = plainly.until.plus(patience.saturating_mul(3)) > now && plainly.length > 0;
        let longest = heartbeat.saturating_mul(LONGEST);
        plainly.length = if again {
            plainly.length.saturating_mul(2).min(longest)
        } else {
            heartbeat.saturating_mul(2)
        };
        plainly.until = now.plus(plainly.length);
    }

    /// Whether this replica also gets broadcasts as plain messages, beside the kernel's copies.
    #[must_use]
    pub fn sends_plainly(&self, to: ReplicaId) -> bool {
        self.now < self.peers[to.index()].plainly.until
    }
}
