//! States that differ from the majority's: how they are found, saved and replaced (protocol.md, rules 33 and 43).

mod comparison;
mod deferred;
mod outvoted;
mod repair;

use crate::ids::{Digest, Nonce, OpNumber, Time};
use crate::status::Divergence;
use comparison::Comparison;
use outvoted::OutvotedFile;
use repair::Repairs;

/// What a replica knows of its own state's integrity. The rest of the core sees only these methods.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Integrity {
    comparison: Comparison,
    file: OutvotedFile,
    repairs: Repairs,
}

impl Integrity {
    /// The present divergence, if there is one.
    pub(super) fn divergence(&self) -> Option<&Divergence> {
        self.comparison.found.as_ref()
    }

    /// The digest of this replica's state after this op, if that is its latest sample.
    pub(super) fn sample_at(&self, op: OpNumber) -> Option<Digest> {
        self.comparison.sample_at(op)
    }

    /// How often a divergence was found.
    pub(super) fn divergences(&self) -> u64 {
        self.comparison.count
    }

    /// How many repairs were completed.
    pub(super) fn repairs(&self) -> u64 {
        self.repairs.count
    }

    /// The replica has entered a view, and so has given up the ops that the group lacks. Returns whether it had any.
    pub(super) fn enter_view(&mut self) -> bool {
        self.file.lost.take().is_some()
    }

    /// The driver has written the outvoted state to its file.
    pub(super) fn on_saved(&mut self) {
        self.file.on_saved();
    }

    /// Another state has replaced this one, so nothing that is known of it holds any more.
    pub(super) fn on_state_replaced(&mut self) {
        self.file.outdate();
        self.comparison.forget_samples();
        self.repairs.abandon();
    }

    /// The op after which a repair needs the log.
    pub(super) fn needs_log_after(&self) -> Option<OpNumber> {
        self.repairs.needs_log_after()
    }

    /// The log can't be kept for the repair.
    pub(super) fn abandon_repair(&mut self) {
        self.repairs.abandon();
    }

    /// Whether a chunk with this nonce belongs to a repair.
    pub(super) fn expects(&self, nonce: Nonce) -> bool {
        self.repairs.asked_with(nonce)
    }

    /// When a repair's request is repeated.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.repairs.deadline()
    }

    /// For the exhaustive search, in which no state diverges.
    pub(super) fn forget_time(&mut self) {
        self.comparison = Comparison::default();
    }
}
