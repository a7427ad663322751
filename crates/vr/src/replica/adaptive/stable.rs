//! The ops that no loss can take back. Archives and backup files get only those (rule 56).

use crate::epoch::GroupReply;
use crate::ids::{OpNumber, ReplicaId};
use crate::message::{GetSynced, Synced};
use crate::replica::Replica;
use crate::rules::{Rule, kept};
use crate::terms::Feature;

impl Replica<'_> {
    /// The last committed op that a quorum has on disk, as far as this replica knows. The log may begin after it.
    pub(in crate::replica) fn stable_commit(&self) -> OpNumber {
        if !self.config.is_adaptive() && !self.adaptive.has_adaptive_primary {
            return self.commit;
        }
        // A primary of 0.5.0 reports nothing, and needs all voters after a loss. So one disk is enough.
        let own_disk_counts =
            self.primary_reports_synced() == Some(false) || !kept(Rule::ArchivedWhenSynced);
        let mut synced = self.disk.quorum_synced;
        if own_disk_counts {
            synced = synced.max(self.disk.durable);
        }
        synced.min(self.commit)
    }

    /// Whether the release of this view's primary replies to [`GetSynced`]. `None`: it hasn't sent its settings.
    fn primary_reports_synced(&self) -> Option<bool> {
        if self.is_primary() || self.config.terms.is_none() {
            return Some(true);
        }
        self.peers[self.members().primary(self.view).index()].knows(Feature::Synced)
    }

    /// A reader needs the ops up to this one. Returns why it can't have them yet. Readers repeat their requests, so a
    /// backup requests what the primary knows for the next one.
    pub(in crate::replica) fn await_stable(&mut self, op: OpNumber) -> Option<GroupReply> {
        if op <= self.stable_commit() {
            return None;
        }
        let view = self.view;
        if self.follows_view(view) && self.primary_reports_synced() == Some(true) {
            self.out
                .send(self.members().primary(view), GetSynced { view });
        }
        let why = "this replica doesn't know yet that a majority has synced its last writes";
        Some(GroupReply::NotYet(why.into()))
    }

    pub(in crate::replica) fn on_get_synced(&mut self, from: ReplicaId, request: GetSynced) {
        // A view's first log may have committed ops that only its primary has synced.
        if self.leads_view(request.view) && self.primary.has_backups && !self.silent() {
            let reply = Synced {
                view: self.view,
                op: self.synced_commit(),
            };
            self.out.send(from, reply);
        }
    }

    pub(in crate::replica) fn on_synced(&mut self, from: ReplicaId, reply: Synced) {
        if self.follows_view(reply.view) && self.leads(from, reply.view) {
            self.disk.quorum_synced = self.disk.quorum_synced.max(reply.op);
        }
    }
}
