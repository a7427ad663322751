//! Adaptive durability: a disk has each op of its replica's receipts or the dirty flag, receipts commit only with a spare
//! copy, and a view that lacks committed ops reports that truthfully.

use std::collections::{BTreeMap, BTreeSet};

use electrode_vr::{
    LOSS_WINDOW_NS, Members, Message, OpNumber, Replica, Snapshot, StateMachine, UnixTime, View,
};

use super::{Acked, Checks, Rule, Verdict, Violation, quorum};
use crate::disk::Disk;
use crate::machine::{Ledger, WithLedger};

const FLAGGED: Rule = Rule {
    name: "a log that lacks an op of a receipt has the dirty flag",
    source: "docs/internals/adaptive.md, rules 50 and 51",
};

pub(crate) const REPORTED: Rule = Rule {
    name: "only a primary's power cut loses ops; they are the last ones, and the group reports since when",
    source: "docs/internals/adaptive.md, rules 52 and 53",
};

pub(crate) const WINDOW: Rule = Rule {
    name: "receipts commit nothing while an op has been committed and unsynced for the window of loss",
    source: "docs/internals/adaptive.md, rule 54",
};

/// A primary's clock may be slow by a sixteenth, and it executes an op a moment after it has decided it.
const WINDOW_NS: u64 = LOSS_WINDOW_NS + LOSS_WINDOW_NS / 8;

/// No violation: it stops the run, whose history has been cut, for the checks of the report.
pub(crate) const CUT: Rule = Rule {
    name: "the group has recorded a loss",
    source: REPORTED.source,
};

#[derive(Debug, Default)]
pub(crate) struct Adaptive {
    pub(super) is_on: bool,
    /// Receipts and durable acknowledgements.
    pub(super) held: Acked,
    /// By view and replica, the last op of the receipts that were given before an old copy replaced the disk.
    before_copy: BTreeMap<(View, usize), OpNumber>,
    /// The ops that need the disks.
    barriers: BTreeSet<(View, OpNumber)>,
    /// At each commit number the simulated time, the log's wall time and the store's highest version.
    commits: BTreeMap<OpNumber, (u64, UnixTime, u64)>,
    /// How often only receipts allowed a commit.
    pub(crate) by_receipts: u64,
    /// Whether a machine has lost the copy of a tail.
    pub(crate) may_report: bool,
    /// The op that records a loss.
    pub(crate) cut: Option<OpNumber>,
    /// Whether entries without effect follow it (rule 55).
    is_padded: bool,
}

impl Adaptive {
    /// When the first op was committed that the loss has cost.
    pub(crate) fn first_lost_at(&self) -> Option<u64> {
        Some(self.commits.range(self.cut?..).next()?.1.0)
    }

    pub(super) fn sent(&mut self, message: &Message, machine: &Ledger, node: usize) {
        match message {
            Message::PrepareOk(ack)
            | Message::PrepareHeld(electrode_vr::message::PrepareHeld(ack)) => {
                self.held.note(ack.view, node, ack.op, ack.last_op);
            }
            Message::Prepare(prepare) if self.is_on => {
                for (op, entry) in (prepare.first.0..).zip(&prepare.entries) {
                    let is_write = !entry.is_read() && !entry.is_registration();
                    if entry.is_change() || is_write && machine.needs_disk(&entry.op) {
                        self.barriers.insert((prepare.view, OpNumber(op)));
                    }
                }
            }
            _ => {}
        }
    }

    /// A replica gets an old copy of its disk, which has no flag for the later receipts. Rule 24 has to notice that.
    pub(crate) fn on_old_copy(&mut self, node: usize) {
        let own = self.held.highest.iter().filter(|((_, of), _)| *of == node);
        self.before_copy.extend(own);
    }

    /// Whether receipts allow a commit that the disks don't. `own` is the last op on the primary's disk.
    pub(super) fn counted(
        &mut self,
        acked: &Acked,
        members: Members,
        (view, commit): (View, OpNumber),
        own: OpNumber,
    ) -> Verdict {
        self.by_receipts += 1;
        if let Some((_, barrier)) = self
            .barriers
            .range((view, OpNumber(0))..=(view, commit))
            .next_back()
        {
            quorum::counted(acked, members, view, *barrier, own)
                .map_err(|text| format!("{text}; the op needs the disks"))?;
        }
        quorum::counted(&self.held, members, view, commit, OpNumber(0))
    }

    /// Whether a quorum's disks have all that was committed a window before this simulated time.
    pub(super) fn within_window(
        &self,
        acked: &Acked,
        members: Members,
        (view, at): (View, u64),
        own: OpNumber,
    ) -> Verdict {
        let mut commits = self.commits.iter().rev();
        let Some((op, (since, ..))) = commits.find(|(_, (since, ..))| since + WINDOW_NS <= at)
        else {
            return Ok(());
        };
        let age_ms = (at - since) / 1_000_000;
        quorum::counted(acked, members, view, *op, own)
            .map_err(|text| format!("{text}; that op was committed {age_ms} ms ago"))
    }

    fn flagged(&self, disk: &Disk, node: usize) -> Verdict {
        let Some(end) = disk
            .book
            .durable
            .filter(|end| !end.is_dirty && !disk.book.is_unverified)
        else {
            return Ok(());
        };
        match self.held.highest(end.view, node) {
            held if held > end.op && Some(&held) > self.before_copy.get(&(end.view, node)) => Err(
                format!("replica {node} gave a receipt for op {held}; its disk has {end:?}"),
            ),
            _ => Ok(()),
        }
    }

    /// A replica has executed the record of the loss at `cut`, and no later request.
    fn reported(&self, replica: &Replica<'_>, now: &Snapshot, cut: OpNumber) -> Verdict {
        let after = replica.loss().ok_or("the loss isn't reported")?.after;
        let kept = self
            .commits
            .range(..cut)
            .next_back()
            .map(|(_, kept)| kept.1);
        let mut lost = self.commits.range(cut..).map(|(_, lost)| lost);
        let version = replica.ledger().time_and_version().1;
        if now.sessions > 0 || kept > Some(after) {
            return Err(format!(
                "{} sessions are left; writes up to {kept:?} are kept, and the report says {after:?}",
                now.sessions
            ));
        }
        match lost.find(|(_, time, given)| Some(*time) > kept && *time < after || version < *given)
        {
            Some(lost) => Err(format!(
                "{lost:?} is lost; the report says {after:?}, and versions go on from {version}"
            )),
            None => Ok(()),
        }
    }
}

impl Checks {
    /// Looks at a replica after its step, before the other checks do.
    pub(super) fn look_at_adaptive(
        &mut self,
        replica: &Replica<'_>,
        now: &Snapshot,
        disk: &Disk,
        node: usize,
    ) {
        if let Some(cut) = self.adaptive.cut {
            let padded = OpNumber(cut.0 + replica.config().limits.undurable_ops / 2);
            let is_new = self.lives[node].commit < cut;
            if (now.commit == cut || now.commit == padded && is_new && self.adaptive.is_padded)
                && replica.latest_loss() == cut
                && let Err(text) = self.adaptive.reported(replica, now, cut)
            {
                self.violation = Some(Violation {
                    rule: REPORTED,
                    text,
                });
            }
            return;
        }
        self.require(FLAGGED, self.adaptive.flagged(disk, node));
        if now.commit > self.committed.last() {
            let (time, version) = replica.ledger().time_and_version();
            self.adaptive
                .commits
                .insert(now.commit, (self.at, time, version));
        }
        // The step that appends the record may append a clock entry behind it.
        if let Some(cut) = replica.logged_loss() {
            let kept = OpNumber(cut.0 - 1).min(self.committed.last());
            let digests = replica.log_digest_at(kept).zip(self.committed.digest(kept));
            let is_right =
                self.adaptive.may_report && digests.is_none_or(|(own, agreed)| own == agreed);
            self.require(
                if is_right { CUT } else { REPORTED },
                Err(format!("replica {node} records a loss at op {cut}")),
            );
            self.adaptive.cut = Some(cut);
            self.adaptive.is_padded = now.op.0 > cut.0 + 1;
        }
    }

    /// Goes on after [`CUT`], with only the checks of the report.
    pub(crate) fn accept_cut(&mut self) {
        self.violation.take_if(|violation| violation.rule == CUT);
        self.may_lose_ops = true;
    }
}
