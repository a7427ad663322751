//! State transfer (VR Revisited, section 5.2): chunked, resumable, each chunk asked for, verified by
//! digest (rule 12).
//!
//! A backup that is behind in its own view appends each chunk as it comes. Any other replica (a new
//! primary, one that joins a started view, a recovering one) stages the whole state and replaces
//! its own log in one step (rule 2).
//!
//! A checkpoint is of committed state, the same in every view. So the fetched part of one outlives
//! its transfer: the next replica that is asked, in this view or a later one, is asked for the rest
//! alone.

pub(super) mod arriving;
pub(super) mod checkpoint;
pub(super) mod fetcher;
pub(super) mod follower;
pub(super) mod kept;
pub(super) mod lag;
pub(crate) mod log_readers;
pub(super) mod pacing;
pub(super) mod reader;
pub(crate) mod retention;
pub(super) mod state_source;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use super::fast_path::{AfterFence, Held};
use super::log::{chain, wire_bytes};
use super::normal::log_clock::pads_loss;
use super::scripts::resolving::POLL;
use super::{Arriving, Replica};
use crate::effect::Write;
use crate::ids::{Digest, LifeSign, Nonce, OpNumber, ReplicaId, Time, View};
use crate::message::{CheckpointChunk, Entry, GetCheckpoint, GetState, LogEnd, NewState, Prepare};
use crate::pieces::Pieces;
use crate::rules::{Rule, kept};
use crate::state_machine::RestoreError;
use crate::status::Status;
use checkpoint::{Checkpoint, empty_content};

/// After so many questions in vain a recovering replica begins anew: the replica that it asks may
/// have died.
const MAX_ATTEMPTS: u32 = 4;

/// After so many questions in vain to a backup, the primary is asked again.
const BACKUP_ATTEMPTS: u32 = 3;

/// So many chunks are asked for ahead at first.
const FIRST_AHEAD: usize = 2;

/// Why state is fetched, and what follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    /// A backup fills a gap.
    CatchUp,
    /// A new primary lacks the log that its view begins with; `commit` is the highest commit number
    /// of the quorum.
    Lead { commit: OpNumber },
    /// A replica joins a view that was started.
    Follow,
    /// A recovering replica has nothing at all.
    Recover,
}

/// A checkpoint that is here in part; or all of it, verified. It is put together as it comes, so
/// that no step has to read all of it.
#[derive(Clone, Debug)]
pub(super) struct Partial {
    checkpoint: Checkpoint,
    /// How many bytes all of it has.
    total: u64,
}

/// What is here of a checkpoint follows from its name and from how much it is.
impl Hash for Partial {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.checkpoint, self.total, self.here()).hash(state);
    }
}

impl Partial {
    fn here(&self) -> u64 {
        self.checkpoint.length()
    }

    fn is_whole(&self) -> bool {
        self.here() == self.total
    }
}

/// A state transfer under way.
#[derive(Clone, Debug, Hash)]
pub(super) struct Transfer {
    purpose: Purpose,
    from: ReplicaId,
    /// Whether a backup was asked instead of the primary, at any time.
    from_backup: bool,
    view: View,
    pub(super) nonce: Nonce,
    /// The last op that is here. The next question is for the log after it.
    end: OpNumber,
    /// The digest at `end`.
    digest: Digest,
    /// The log's op that the staged entries follow.
    base: OpNumber,
    staged: Vec<Entry>,
    staged_bytes: usize,
    /// Chunks of the log that came before the one in front of them, and their senders, by the op that they follow.
    early_log: BTreeMap<OpNumber, (ReplicaId, NewState)>,
    partial: Option<Partial>,
    /// The offsets in that checkpoint from which chunks were asked for and haven't been read.
    asked: BTreeSet<u64>,
    /// Chunks that came before the one in front of them, by offset.
    early: BTreeMap<u64, Vec<u8>>,
    /// A whole checkpoint, verified. The staged entries follow it.
    checkpoint: Option<Checkpoint>,
    /// Whether the source's log lacks ops that are executed here, so that only a checkpoint can follow (rule 43).
    replaces_state: bool,
    /// Where the log to be fetched ends.
    target: Option<LogEnd>,
    commit: OpNumber,
    attempts: u32,
    /// The length of the latest chunks, and how many in a row had it without a timeout.
    steady: (u64, usize),
    pub(super) again_at: Time,
    /// When the open question was first asked, if its answer is to show the round trip.
    timed_since: Option<Time>,
    /// When the open question was last repeated.
    repeated_at: Option<Time>,
}

/// Says that a replica shows a checkpoint that can't be restored.
fn unfit(error: &RestoreError) -> String {
    alloc::format!("a checkpoint that can't be restored: {error}")
}

impl Transfer {
    /// The op of the checkpoint of which a part or all is here.
    fn known_checkpoint(&self) -> Option<OpNumber> {
        let partial = self.partial.as_ref().map(|partial| &partial.checkpoint);
        partial
            .or(self.checkpoint.as_ref())
            .map(|checkpoint| checkpoint.op)
    }

    fn has_whole(&self, op: OpNumber) -> bool {
        self.checkpoint
            .as_ref()
            .is_some_and(|checkpoint| checkpoint.op == op)
    }

    /// Reads a chunk that follows what is here of the checkpoint, and then those that came before
    /// it. Chunks may overlap, since their length isn't always the same.
    fn read(&mut self, offset: u64, bytes: Vec<u8>) -> Result<(), RestoreError> {
        let partial = self.partial.as_mut().expect("chunks are of a checkpoint");
        let mut next = Some((offset, bytes));
        while let Some((offset, bytes)) = next {
            let known = usize::try_from(partial.here() - offset).unwrap_or(usize::MAX);
            let new = bytes.get(known..).unwrap_or_default();
            Arc::make_mut(&mut partial.checkpoint.content).add(new)?;
            let early = self.early.first_entry();
            let early = early.filter(|early| *early.key() <= partial.here());
            next = early.map(|early| early.remove_entry());
        }
        Ok(())
    }

    /// Keeps a chunk of the log until those in front of it are staged. Its source doesn't send it
    /// again, so dropping it would cost a retry timeout.
    fn hold_early_log(&mut self, from: ReplicaId, chunk: NewState, most: usize) {
        self.early_log.insert(chunk.after.op, (from, chunk));
        if self.early_log.len() > most {
            self.early_log.pop_last();
        }
    }

    /// The held chunk that follows the staged entries.
    fn take_early_log(&mut self) -> Option<(ReplicaId, NewState)> {
        self.early_log = self.early_log.split_off(&self.end);
        self.early_log.remove(&self.end)
    }

    /// A whole checkpoint is here, and the staged entries have to follow it.
    fn follow_checkpoint(&mut self, whole: Checkpoint) {
        (self.end, self.base, self.digest) = (whole.op, whole.op, whole.log_digest);
        self.staged.clear();
        self.staged_bytes = 0;
        // The log went on meanwhile: the first answer after the checkpoint says how far.
        if self.target.is_some_and(|target| target.op < whole.op) {
            self.target = None;
        }
        self.checkpoint = Some(whole);
    }
}

impl Replica<'_> {
    /// Begins to fetch everything after the commit number: below it all logs are equal.
    pub(super) fn begin_transfer(
        &mut self,
        purpose: Purpose,
        from: ReplicaId,
        view: View,
        target: Option<LogEnd>,
    ) {
        self.open_transfer(purpose, from, view, target);
        self.ask_state();
    }

    fn open_transfer(
        &mut self,
        purpose: Purpose,
        from: ReplicaId,
        view: View,
        target: Option<LogEnd>,
    ) {
        let retry = self.fetcher.request_timeout(&self.config.timing);
        let catches_up = purpose == Purpose::CatchUp;
        self.fetcher.abandon();
        if !kept(Rule::AskingTruncatesNothing) && !catches_up {
            self.log.truncate(self.commit);
        }
        let end = if catches_up {
            self.log.op()
        } else {
            self.commit
        };
        let mut transfer = Transfer {
            purpose,
            from,
            from_backup: false,
            view,
            nonce: self.fresh_nonce(),
            end,
            digest: self
                .log
                .digest_at(end)
                .expect("the log reaches from the commit number on"),
            base: end,
            staged: Vec::new(),
            staged_bytes: 0,
            early_log: BTreeMap::new(),
            partial: None,
            asked: BTreeSet::new(),
            early: BTreeMap::new(),
            checkpoint: None,
            replaces_state: false,
            target,
            commit: OpNumber(0),
            attempts: 0,
            steady: (0, 0),
            timed_since: Some(self.now),
            repeated_at: None,
            again_at: self.now.plus(self.jittered(retry)),
        };
        let commit = self.commit;
        self.fetcher
            .remainder
            .take_if(|had| had.checkpoint.op <= commit);
        let wanted = |had: &mut Partial| {
            let follows = target.is_none_or(|target| target.op >= had.checkpoint.op);
            had.is_whole() && follows && !catches_up
        };
        if let Some(whole) = self.fetcher.remainder.take_if(wanted) {
            transfer.follow_checkpoint(whole.checkpoint);
        }
        self.fetcher.transfer = Some(transfer);
    }

    /// Asks for the next chunk; again when no answer comes in time.
    fn ask_state(&mut self) {
        let Some(transfer) = &mut self.fetcher.transfer else {
            return;
        };
        if transfer.partial.is_some() {
            transfer.asked.clear();
            return self.ask_checkpoint(None);
        }
        let (view, nonce, to) = (transfer.view, transfer.nonce, transfer.from);
        let after = transfer.end;
        let needs_checkpoint = transfer.replaces_state && transfer.checkpoint.is_none();
        let sign = self.await_answer();
        if needs_checkpoint {
            let request = GetCheckpoint {
                view,
                nonce,
                op: self.lowest_useful_checkpoint(),
                offset: 0,
                sign,
            };
            return self.out.send(to, request);
        }
        self.out.send(
            to,
            GetState {
                view,
                nonce,
                after,
                sign,
            },
        );
    }

    /// The lowest op of a checkpoint that can replace this state. Executed ops are undone only if the group has lost them,
    /// and only back to the disk's highest checkpoint, since a start takes that one.
    fn lowest_useful_checkpoint(&self) -> OpNumber {
        let transfer = self.fetcher.transfer.as_ref();
        if transfer.is_some_and(|transfer| transfer.replaces_state) && kept(Rule::LostOpsUndone) {
            self.disk.highest_checkpoint
        } else {
            self.commit.next()
        }
    }

    /// Asks for the next chunk of the checkpoint, unless that was done; and if chunks have a known
    /// length, for some after it.
    fn ask_checkpoint(&mut self, length: Option<u64>) {
        let sign = self.await_answer();
        let Some(transfer) = &mut self.fetcher.transfer else {
            return;
        };
        let Some(partial) = &transfer.partial else {
            return;
        };
        let (here, total) = (partial.here(), partial.total);
        transfer.asked = transfer.asked.split_off(&here);
        // The window grows by one for each chunk that comes in time.
        transfer.steady = match (length, transfer.steady) {
            (Some(length), (known, count)) if length == known => (length, count.saturating_add(1)),
            _ => (length.unwrap_or_default(), 0),
        };
        let window = transfer.steady.1.max(FIRST_AHEAD);
        let ahead = length.map_or(0, |_| window.min(self.config.limits.chunks_ahead));
        for number in 0..=ahead {
            let offset = here + number as u64 * length.unwrap_or_default();
            let room = number == 0 || transfer.asked.len() <= ahead;
            if offset < total && room && transfer.asked.insert(offset) {
                let question = GetCheckpoint {
                    view: transfer.view,
                    nonce: transfer.nonce,
                    op: partial.checkpoint.op,
                    offset,
                    sign,
                };
                self.out.send(transfer.from, question);
            }
        }
    }

    /// The question is asked again if no answer comes from now on. Returns the sign of life for it.
    fn await_answer(&mut self) -> LifeSign {
        let retry = self.fetcher.request_timeout(&self.config.timing);
        let again_at = self.now.plus(self.jittered(retry));
        if let Some(transfer) = &mut self.fetcher.transfer {
            transfer.again_at = again_at;
        }
        self.echo(self.promised)
    }

    pub(super) fn tick_transfer(&mut self) {
        let Some(transfer) = &self.fetcher.transfer else {
            return;
        };
        if self.now < transfer.again_at || self.fast.waits() {
            return;
        }
        if transfer.partial.as_ref().is_some_and(Partial::is_whole) {
            return self.after_chunk(0);
        }
        if self.is_arriving(transfer.from, Arriving::State)
            || transfer.purpose == Purpose::CatchUp
                && transfer.partial.is_none()
                && self.next_ops_arrive()
        {
            self.postpone_giving_up();
            self.await_answer();
            return;
        }
        let Some(transfer) = &mut self.fetcher.transfer else {
            return;
        };
        transfer.attempts += 1;
        transfer.repeated_at = Some(self.now);
        if transfer.from_backup && transfer.attempts >= BACKUP_ATTEMPTS {
            transfer.from = self.members.primary(transfer.view);
        }
        if transfer.purpose == Purpose::Recover && transfer.attempts >= MAX_ATTEMPTS {
            return self.begin_recovery();
        }
        if transfer.purpose == Purpose::CatchUp {
            transfer.end = self.log.op();
            if !self.behind() {
                return self.fetcher.end();
            }
        }
        self.ask_state();
    }

    /// Whether this is a normal backup that has rejoined or fallen far behind, and may still lack
    /// committed ops.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        let is_backup = self.status == Status::Normal && !self.is_primary();
        is_backup
            && (self.lag.is_behind()
                || self.is_incomplete()
                || self.fetcher.fetched_bytes().is_some())
    }

    /// Whether the view is known to have ops that this backup lacks.
    fn behind(&self) -> bool {
        let op = self.log.op();
        let target = self
            .fetcher
            .transfer
            .as_ref()
            .and_then(|transfer| transfer.target);
        self.learned_commit > op
            || self.adaptive.flag.wants_more_than(op)
            || !self.early.is_empty()
            || target.is_some_and(|target| target.op > op)
    }

    /// A backup that lacks ops asks its primary (rule 9).
    pub(super) fn catch_up_if_behind(&mut self) {
        let backup = self.status == Status::Normal && !self.is_primary();
        let is_idle = backup && !self.fast.waits() && self.fetcher.transfer.is_none();
        if is_idle && self.behind() && !self.next_ops_arrive() {
            let primary = self.members.primary(self.view);
            self.begin_transfer(Purpose::CatchUp, primary, self.view, None);
        }
    }

    /// A chunk was appended: on to the next, if there is one.
    pub(super) fn continue_catch_up(&mut self) {
        let op = self.log.op();
        let Some(transfer) = &mut self.fetcher.transfer else {
            return;
        };
        if transfer.purpose != Purpose::CatchUp || transfer.end >= op {
            return;
        }
        transfer.end = op;
        transfer.attempts = 0;
        if let Some(target) = transfer.target {
            let (end, own) = (target.op, self.log.digest_at(target.op));
            assert!(
                own.is_none_or(|own| own == target.digest),
                "divergence: the primary of this view has another log at op {end}"
            );
        }
        if transfer.target.is_some_and(|target| target.op > op) {
            if self.is_saturated() {
                // The next chunk is asked for when the disk has caught up: a question that comes
                // twice is answered once.
                self.disk.owed = true;
                return;
            }
            self.ask_state();
        } else {
            self.fetcher.end();
        }
    }

    /// A chunk wasn't taken: it is asked for again, if it is still missing.
    pub(super) fn resume_catch_up(&mut self) {
        let op = self.log.op();
        match &mut self.fetcher.transfer {
            Some(transfer) if transfer.purpose == Purpose::CatchUp => {
                transfer.end = op;
                self.ask_state();
            }
            _ => self.catch_up_if_behind(),
        }
    }

    pub(super) fn on_new_state(&mut self, from: ReplicaId, answer: NewState) {
        let mut next = Some((from, answer));
        while let Some((from, chunk)) = next {
            self.take_log_chunk(from, chunk);
            next = self
                .fetcher
                .transfer
                .as_mut()
                .and_then(Transfer::take_early_log);
        }
    }

    fn take_log_chunk(&mut self, from: ReplicaId, answer: NewState) {
        let NewState {
            view,
            nonce,
            after,
            log,
            commit,
            ..
        } = answer;
        let op = log.op;
        let impossible = op.0 >= OpNumber::LIMIT || commit > op || after.op > op;
        if !self.fetcher.expects(from, view, nonce) || impossible {
            return self.ignore_new_state();
        }
        if self
            .fetcher
            .transfer
            .as_ref()
            .is_some_and(|it| it.end == after.op)
        {
            self.fetcher.time_reply(self.now, &self.config.timing);
        }
        let primary = self.members.primary(view);
        let Some(transfer) = &mut self.fetcher.transfer else {
            return;
        };
        if transfer.purpose != Purpose::CatchUp && after.op > transfer.end {
            return transfer.hold_early_log(from, answer, self.config.limits.chunks_ahead);
        }
        let entries = answer.entries;
        if transfer.purpose == Purpose::CatchUp {
            if from == primary {
                self.adaptive.flag.learn_end(op);
            }
            if transfer.from_backup && from != primary && entries.is_empty() {
                // This backup has no more than is here.
                transfer.from = primary;
                return self.ask_state();
            }
            transfer.target = Some(log);
            if entries.is_empty() && !self.behind() {
                return self.fetcher.end();
            }
            let prepare = Prepare {
                sign: LifeSign(0),
                view,
                first: after.op.next(),
                commit,
                entries,
            };
            return self.append_chunk(after, prepare);
        }
        if after.op != transfer.end || transfer.partial.is_some() {
            return self.ignore_new_state();
        }
        let above = !transfer.staged.is_empty() || transfer.checkpoint.is_some();
        if after.digest != transfer.digest && !above {
            let (purpose, target) = (transfer.purpose, transfer.target);
            let from = if transfer.from_backup { primary } else { from };
            self.note_lost_op(after.op, entries.first().is_some_and(pads_loss));
            self.save_lost_ops();
            self.open_transfer(purpose, from, view, target);
            if let Some(transfer) = &mut self.fetcher.transfer {
                transfer.replaces_state = after.op <= self.commit;
            }
            return self.ask_state();
        }
        if after.digest != transfer.digest {
            return self.restart_transfer("another log than it showed before");
        }
        let target = *transfer.target.get_or_insert(log);
        let end = target.op;
        let limits = &self.config.limits;
        // A backup may lack the last ops of the log that its primary announced.
        let is_behind = end > op && transfer.from_backup && from != primary;
        if end > op && !is_behind || op.0.saturating_sub(transfer.base.0) > limits.log_ops() {
            return self.restart_transfer("a log that no replica can have");
        }
        let before = transfer.end;
        for entry in entries {
            if transfer.end < end {
                transfer.end = transfer.end.next();
                transfer.digest = chain(transfer.digest, transfer.end, &entry);
                transfer.staged_bytes += wire_bytes(&entry);
                transfer.staged.push(entry);
                transfer.attempts = 0;
            }
        }
        transfer.commit = transfer.commit.max(commit.min(end));
        if transfer.staged_bytes > limits.log_bytes() {
            self.restart_transfer("more bytes of log than a replica keeps");
        } else if is_behind && transfer.end == op {
            transfer.from = primary;
            self.postpone_giving_up();
            self.ask_state();
        } else if (transfer.end, transfer.digest) == (end, target.digest) {
            self.finish_transfer();
        } else if transfer.end == end || transfer.end == before {
            self.restart_transfer("another log than the one announced");
        } else {
            self.postpone_giving_up();
            self.ask_state();
        }
    }

    /// A chunk for a backup of the view: it is appended like a Prepare, by a claim where the kernel
    /// appends too.
    fn append_chunk(&mut self, after: LogEnd, prepare: Prepare) {
        let known = self.log.digest_at(after.op);
        assert!(
            known.is_none_or(|known| known == after.digest),
            "divergence: the primary of this view has another log at op {}",
            after.op
        );
        // One that was sent ahead may overtake the one before it.
        if (known.is_some() || after.op > self.log.op()) && prepare.is_well_formed() {
            self.hold_early(Held {
                prepare,
                transferred: true,
            });
            self.append_early();
        }
    }

    /// The fetched state is of no use. All of it is fetched again; if it came from a backup, from the
    /// primary. How far the log goes isn't known any more, and no backup can tell: this replica must
    /// not be normal without an op that it acknowledged before it lost its state.
    fn restart_transfer(&mut self, shown: &str) {
        let Some(old) = self.fetcher.transfer.take() else {
            return;
        };
        let text = alloc::format!("replica {} shows {shown}", old.from);
        if self.fetcher.obstacle() != Some(&text) {
            self.out.warn(text.clone());
        }
        let wait = self.fetcher.discard(text, &self.config.timing);
        let from = match old.from_backup {
            true => self.members.primary(old.view),
            false => old.from,
        };
        self.open_transfer(old.purpose, from, old.view, None);
        let again_at = self.now.plus(self.jittered(wait));
        if let Some(transfer) = &mut self.fetcher.transfer {
            transfer.again_at = again_at;
        }
    }

    pub(super) fn on_checkpoint_chunk(&mut self, from: ReplicaId, chunk: CheckpointChunk) {
        let CheckpointChunk {
            view,
            nonce,
            op,
            log_digest,
            digest,
            total,
            offset,
            bytes,
        } = chunk;
        let useless = op < self.lowest_useful_checkpoint() || op.0 >= OpNumber::LIMIT;
        if !self.fetcher.expects(from, view, nonce) || useless || bytes.is_empty() {
            return self.ignore_checkpoint_chunk();
        }
        if self.fetcher.fetched_bytes().is_none_or(|it| it.1 == offset) {
            self.fetcher.time_reply(self.now, &self.config.timing);
        }
        if self.asks_after_known_commit(op) {
            return;
        }
        // Only the primary can slow the writers.
        let needs_primary = self.fetcher.fetches_again(op, self.now);
        let Some(transfer) = &mut self.fetcher.transfer else {
            return;
        };
        // The replica that is asked never goes back to an earlier checkpoint, so this chunk comes
        // late.
        if transfer.known_checkpoint().is_some_and(|known| op < known) || transfer.has_whole(op) {
            return self.ignore_checkpoint_chunk();
        }
        let primary = self.members.primary(view);
        let knows_end = transfer.purpose == Purpose::CatchUp || transfer.target.is_some();
        if needs_primary && transfer.from_backup && from != primary {
            (transfer.from, transfer.attempts) = (primary, 0);
            return self.ask_state();
        }
        if from == primary
            && !transfer.from_backup
            && !needs_primary
            && knows_end
            && total > self.config.limits.from_primary
            && let Some(backup) = self.members.voters().find(|other| *other != primary)
        {
            // The primary has more to do than its backups. The replica that is asked keeps the log
            // from its checkpoint on, so the rest comes from there, too.
            (transfer.from, transfer.from_backup) = (backup, true);
            transfer.attempts = 0;
            return self.ask_state();
        }
        let fits = |partial: &Partial| {
            let has = &partial.checkpoint;
            (has.op, has.log_digest, has.digest, partial.total) == (op, log_digest, digest, total)
                || !kept(Rule::PiecesOfOneCheckpoint)
        };
        if !transfer.partial.as_ref().is_some_and(fits) {
            let had = self.fetcher.remainder.take();
            let had = had.filter(|had| fits(had) && !had.is_whole());
            let begun = || Partial {
                checkpoint: Checkpoint {
                    op,
                    log_digest,
                    digest,
                    content: Arc::new(empty_content(&self.machine)),
                },
                total,
            };
            let goes_on = had.as_ref().is_some_and(|had| had.here() != offset);
            transfer.partial = Some(had.unwrap_or_else(begun));
            // The sender has trimmed the log after the checkpoint that is here, so that one is of
            // no use.
            transfer.checkpoint = None;
            (transfer.asked, transfer.early) = Default::default();
            if goes_on {
                transfer.attempts = 0;
                self.postpone_giving_up();
                return self.ask_state();
            }
        }
        let partial = transfer.partial.as_mut().expect("it was just put there");
        let length = bytes.len() as u64;
        let end = offset.saturating_add(length);
        if end > total || end <= partial.here() {
            return self.ignore_checkpoint_chunk();
        }
        if offset > partial.here() {
            if transfer.early.len() < self.config.limits.chunks_ahead {
                transfer.early.insert(offset, bytes);
            }
            return;
        }
        transfer.attempts = 0;
        if let Err(error) = transfer.read(offset, bytes) {
            return self.restart_transfer(&unfit(&error));
        }
        if self.fetcher.on_chunk(op, self.now)
            && let Some(text) = self.fetcher.progress_text(self.now)
        {
            self.out.warn(text);
        }
        self.after_chunk(length);
    }

    /// A checkpoint of a later op doesn't show whether the group has the last op that the disk knows as committed
    /// (rule 43). The source's log may show that, so this asks for the log after that op. Returns whether it has asked.
    fn asks_after_known_commit(&mut self, offered: OpNumber) -> bool {
        let is_first_answer = |it: &Transfer| {
            it.purpose != Purpose::CatchUp && it.end == it.base && it.known_checkpoint().is_none()
        };
        let known = self.disk.committed.filter(|known| {
            let transfer = self.fetcher.transfer.as_ref();
            transfer.is_some_and(|it| is_first_answer(it) && it.end < known.op)
                && known.op < offered
                && self.log.digest_at(known.op) == Some(known.digest)
        });
        let Some(known) = known.filter(|_| !self.has_lost_ops()) else {
            return false;
        };
        let nonce = self.fresh_nonce();
        if let Some(transfer) = &mut self.fetcher.transfer {
            (transfer.end, transfer.base, transfer.digest) = (known.op, known.op, known.digest);
            (transfer.nonce, transfer.attempts) = (nonce, 0);
            transfer.target.take_if(|target| target.op < known.op);
        }
        self.ask_state();
        true
    }

    /// Asks for the next chunks, or goes on with the whole checkpoint. Ticks repeat this until that is ready to be restored.
    fn after_chunk(&mut self, length: u64) {
        let Some(transfer) = &mut self.fetcher.transfer else {
            return;
        };
        let Some(whole) = transfer.partial.as_ref().filter(|it| it.is_whole()) else {
            self.postpone_giving_up();
            return self.ask_checkpoint(Some(length));
        };
        let whole = &whole.checkpoint;
        if whole.content.digest() != whole.digest && kept(Rule::CheckpointCompared) {
            return self.restart_transfer("a checkpoint that doesn't match its digest");
        }
        let is_ready = |it: &mut Partial| it.checkpoint.content.is_ready_to_restore();
        let Some(whole) = transfer.partial.take_if(is_ready) else {
            transfer.again_at = self.now.plus(POLL);
            return self.postpone_giving_up();
        };
        let whole = whole.checkpoint;
        if transfer.purpose == Purpose::CatchUp {
            return self.fence(AfterFence::InstallCheckpoint(Box::new(whole)));
        }
        transfer.follow_checkpoint(whole);
        self.postpone_giving_up();
        self.ask_state();
    }

    /// A backup far behind jumps to the checkpoint, unless the kernel's records took it there
    /// already.
    pub(super) fn install_checkpoint(&mut self, checkpoint: Checkpoint) {
        let restored = if checkpoint.op > self.log.op() {
            self.restore_checkpoint(checkpoint)
        } else {
            Ok(())
        };
        self.lag.fall_behind();
        self.write_installed();
        self.arm();
        let op = self.log.op();
        if let Err(error) = restored {
            self.restart_transfer(&unfit(&error));
        } else if let Some(transfer) = &mut self.fetcher.transfer {
            transfer.end = op;
            self.ask_state();
        }
        self.append_early();
    }

    /// All is here and verified: the old suffix is replaced in one step.
    fn finish_transfer(&mut self) {
        let Some(mut transfer) = self.fetcher.transfer.take() else {
            return;
        };
        let digest = match &transfer.checkpoint {
            Some(checkpoint) => Some(checkpoint.log_digest),
            None => self.log.digest_at(transfer.base),
        };
        let op = transfer.base;
        let start = digest.map(|digest| LogEnd { op, digest });
        let loss = transfer
            .checkpoint
            .as_ref()
            .and_then(Checkpoint::latest_loss);
        if start.is_some_and(|start| !self.may_replace_log(start, &transfer.staged, loss)) {
            // The next request finds nothing more to fetch, and ends here again.
            self.fetcher.transfer = Some(transfer);
            return;
        }
        if let Some(checkpoint) = transfer.checkpoint.take() {
            if let Err(error) = self.restore_checkpoint(checkpoint) {
                self.fetcher.transfer = Some(transfer);
                return self.restart_transfer(&unfit(&error));
            }
            if self.commit > OpNumber(0) {
                self.write_checkpoint(Write::Installed);
            }
        } else {
            assert!(
                transfer.base >= self.commit,
                "what is committed is never replaced"
            );
            if kept(Rule::SuffixReplaced) {
                self.truncate(transfer.base);
            }
        }
        for entry in transfer.staged {
            self.op_time.saw(entry.time, self.now);
            self.log.append(entry);
        }
        self.learned_commit = self.learned_commit.max(transfer.commit);
        match transfer.purpose {
            // The votes' commit number counts this replica's lost ops.
            Purpose::Lead { .. } if transfer.replaces_state => self.lead(self.commit),
            Purpose::Lead { commit } => self.lead(commit),
            Purpose::Follow => self.follow(transfer.view),
            Purpose::Recover => self.recovered(transfer.view),
            Purpose::CatchUp => unreachable!("chunks of a catch-up are appended as they come"),
        }
    }

    /// Not the answer to the open question.
    fn ignore_new_state(&self) {}

    /// Not the answer to the open question, or of no use.
    fn ignore_checkpoint_chunk(&self) {}
}
