//! View changes (VR Revisited, section 4.2), begun by a pre-vote so that no replica deposes a
//! working primary (rule 11).
//!
//! DoViewChange and StartView name the log by its last op and digest. A replica that lacks that log
//! fetches it (`state_transfer`), and replaces its own in one step (rules 2, 3, 12). Only then is
//! it normal in the new view.

pub mod sent_away;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use super::Replica;
use super::adaptive::{Verdict, Witnesses};
use super::fast_path::AfterFence;
use super::leadership::doubt::Doubt;
use super::normal::requests::Primary;
use super::replica_set::ReplicaSet;
use super::scripts::resolving::Pauses;
use super::state_transfer::Purpose;
use crate::ids::{OpNumber, ReplicaId, Time, View};
use crate::members::Members;
use crate::message::{DoViewChange, Message, StartView, StartViewChange};
use crate::rules::{Rule, kept};
use crate::status::Status;

/// How often a replica that joined a view asks in vain for a later one before it votes for the
/// joined view itself.
const PATIENT_QUESTIONS: u32 = 3;

/// How often time-outs double at most.
pub(super) const MAX_DOUBLINGS: u32 = 4;

/// So many failed views take about a minute.
const LONG_WAIT: u32 = 24;

/// Votes, and the time-outs that lead to them.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct ViewChange {
    /// When the primary of the promised view was last heard.
    pub(super) heard_primary: Option<Time>,
    /// The primary of this view has resigned, and its log ended with this op.
    pub(super) resigned: Option<OpNumber>,
    /// When a backup begins to doubt its primary.
    pub(super) suspect_at: Time,
    /// The steps taken about its silence before that.
    pub(super) doubt: Doubt,
    /// The view of the latest pre-vote, and the replicas that have supported it.
    pub(super) pre_vote: Option<(View, ReplicaSet)>,
    /// Pre-votes in vain since the primary was heard.
    pub(super) asked: u32,
    /// View changes in vain since a view worked.
    pub(super) failed: u32,
    /// The replicas that sent StartViewChange for `view`.
    pub(super) starters: ReplicaSet,
    /// Whether DoViewChange was sent: the log is frozen, and shown to the new primary.
    pub(super) announced: bool,
    /// The DoViewChanges for `view`, by sender.
    pub(super) votes: Vec<Option<DoViewChange>>,
    /// The new primary has chosen a log.
    pub(super) chosen: bool,
    /// That log may lack acknowledged ops (rule 53).
    loss: Option<Witnesses>,
    /// Why the votes were too few, in the last failed view that this replica would have led.
    pub(super) blocked: Option<Verdict>,
    pub(super) again_at: Time,
    pub(super) give_up_at: Time,
}

impl ViewChange {
    pub(super) fn new(members: Members) -> ViewChange {
        ViewChange {
            votes: members.each(None),
            ..ViewChange::default()
        }
    }

    pub(super) fn deadline(&self) -> Time {
        self.again_at.min(self.give_up_at)
    }

    /// Whether this replica has taken part in a vote that isn't over.
    pub(super) fn is_open(&self) -> bool {
        !self.starters.is_empty() || self.announced || self.chosen
    }

    /// No votes are open any more.
    pub(super) fn end(&mut self, members: Members, now: Time) {
        let (asked, failed) = (self.asked, self.failed);
        *self = ViewChange {
            heard_primary: Some(now),
            asked,
            failed,
            ..ViewChange::new(members)
        };
    }
}

impl Replica<'_> {
    /// The primary of the promised view lives, so this replica asks for no other one soon.
    pub(super) fn heard_primary(&mut self) {
        let patience = self.jittered(self.patience());
        let now = self.now;
        let change = &mut self.view_change;
        change.doubt = Doubt::default();
        change.heard_primary = Some(now);
        change.suspect_at = now.plus(patience);
        change.give_up_at = change.give_up_at.max(now.plus(patience));
        change.pre_vote = None;
        change.asked = 0;
    }

    /// The view works: the next change begins with short time-outs again.
    pub(super) fn view_works(&mut self) {
        self.view_change.failed = 0;
    }

    /// Fetching the view's state makes progress, so there is no reason to give the view up.
    pub(super) fn postpone_giving_up(&mut self) {
        let patience = self.config.timing.view_change;
        let patience = self.jittered(patience);
        let change = &mut self.view_change;
        change.give_up_at = change.give_up_at.max(self.now.plus(patience));
    }

    /// Moves to a higher view as a voter: first the fence, then the promise, then the messages.
    pub(super) fn change_view(&mut self, view: View, cause: Option<(ReplicaId, Message)>) {
        if self.disk.hangs {
            return self.ignore_while_disk_hangs();
        }
        if self.is_bound() {
            return self.ignore_while_bound();
        }
        let reached = self.within_reach(view);
        let cause = cause.filter(|_| reached == view).map(Box::new);
        let view = reached;
        self.fence(AfterFence::ChangeView { view, cause });
    }

    /// `view`, or as far towards it as one message can move this replica: n views beyond its own
    /// (rule 19). Views further ahead are seen after a long partition, and the next messages move
    /// this replica on.
    fn within_reach(&self, view: View) -> View {
        if !kept(Rule::ViewsMoveByMembers) {
            return view;
        }
        view.min(self.reach())
    }

    /// The latest view that one message can move this replica to (rule 19).
    pub(super) fn reach(&self) -> View {
        View(self.promised.0 + self.members().count() as u64)
    }

    /// Section 4.2, step 1.
    pub(super) fn enter_view_change(&mut self, view: View) {
        self.promise(view);
        self.vote(view);
    }

    /// Votes for the view that was promised.
    pub(super) fn vote(&mut self, view: View) {
        assert!(self.may_vote(), "a vote while a lease relies on the voter");
        self.view = view;
        self.leave_normal();
        self.view_change.starters = ReplicaSet::of(self.members().own());
        if self.support() == 0 {
            // No other replica has a vote.
            return self.choose_log();
        }
        self.out.broadcast(StartViewChange { view });
    }

    /// Moves towards a view that others have started. This replica has no vote in it, and only
    /// fetches its state.
    pub(super) fn join(&mut self, view: View, from: ReplicaId, message: Message) {
        if self.disk.hangs {
            return self.ignore_while_disk_hangs();
        }
        if self.is_bound() {
            return self.ignore_while_bound();
        }
        let reached = self.within_reach(view);
        let cause = (reached == view).then(|| Box::new((from, message)));
        let view = reached;
        self.fence(AfterFence::Join { view, cause });
    }

    /// The view itself rises when its state is here (rule 2).
    pub(super) fn enter_join(&mut self, view: View) {
        self.promise(view);
        self.leave_normal();
    }

    pub(super) fn leave_normal(&mut self) {
        if self.status == Status::Normal && self.members().leads(self.last_normal) {
            self.turn_away();
        }
        self.write_deferred();
        self.adaptive.gives_receipts = false;
        self.status = Status::ViewChange;
        self.end_reads();
        self.execution.forget_after(self.commit);
        self.fetcher.abandon();
        self.backup.early.clear();
        let pending = core::mem::take(&mut self.primary.pending);
        self.primary = Primary::default();
        if !kept(Rule::PendingEndsWithView) {
            self.primary.pending = pending;
        }
        let ViewChange {
            failed, blocked, ..
        } = self.view_change;
        self.view_change = ViewChange::new(self.members());
        self.view_change.blocked = blocked;
        self.view_change.failed = failed.saturating_add(1);
        // The last voter may take hours to return, and then has to catch up with the views (rule 19).
        let doublings = MAX_DOUBLINGS
            + if self.is_incomplete() && failed > LONG_WAIT {
                3
            } else {
                0
            };
        let wait = self.config.timing.view_change << failed.min(doublings);
        self.view_change.give_up_at = self.now.plus(self.jittered(wait));
        self.view_change.again_at = self.now.plus(self.config.timing.retry);
        self.note_entered("view change");
    }

    /// Whether this replica votes for the view that it promised, rather than fetching its state.
    pub(super) fn votes(&self) -> bool {
        self.status == Status::ViewChange && self.view == self.promised
    }

    pub(super) fn tick_view_change(&mut self) {
        if self.now >= self.view_change.again_at {
            let again = self.config.timing.retry;
            self.view_change.again_at = self.now.plus(self.jittered(again));
            if self.votes() {
                let view = self.view;
                if self.last_normal.epoch() < view.epoch() {
                    self.tell_all();
                }
                self.out.broadcast(StartViewChange { view });
                self.send_do_view_change();
            }
        }
        if self.now >= self.view_change.give_up_at {
            if self.is_stranded() {
                // No primary of this view has sent the heartbeat that brought this replica here.
                self.leadership.forget_heartbeats();
                return self.vote(self.promised);
            }
            self.ask_pre_vote();
        }
    }

    /// Whether this replica joined a view that seems to have no primary, and finds no support for a
    /// later one. Then the others work below its promise, where it can't follow them. They have to
    /// come up to it, as to a replica that recovers (rules 4, 19).
    fn is_stranded(&self) -> bool {
        let joined = self.status == Status::ViewChange && self.view != self.promised;
        joined && !self.fetcher.progresses() && self.view_change.asked >= PATIENT_QUESTIONS
    }

    pub(super) fn on_start_view_change(&mut self, from: ReplicaId, vote: StartViewChange) {
        let view = vote.view;
        let learner = |votes: bool| !votes && kept(Rule::LearnersHaveNoVote);
        if view < self.promised || learner(self.members().votes()) {
            return self.ignore_start_view_change();
        }
        // A StartViewChange is evidence enough: its sender had a pre-vote's quorum, or followed a
        // replica that had one. A learner says it only when it is stranded.
        if view > self.promised {
            return self.change_view(view, Some((from, vote.into())));
        }
        if self.status == Status::Normal {
            return self.show_started_view(from);
        }
        if self.votes() && !learner(self.members().is_voter(from)) {
            self.view_change.starters.insert(from);
            self.announce_log();
        }
    }

    /// Section 4.2, step 2: f others have promised the view too.
    fn announce_log(&mut self) {
        if self.view_change.announced || self.view_change.starters.len() <= self.support() {
            return;
        }
        self.view_change.announced = true;
        self.send_do_view_change();
        if !kept(Rule::ViewChangeQuorum) && self.is_primary() {
            self.choose_log();
        }
    }

    fn send_do_view_change(&mut self) {
        let to = self.members().primary(self.view);
        let mut vote = self.own_vote();
        if self.has_executed_lost_ops() {
            // Its commit number would keep a group that has lost ops from starting any view.
            vote.commit = OpNumber(0);
        }
        if self.view_change.announced && to != self.members().own() {
            self.out.send(to, vote);
        }
    }

    fn own_vote(&self) -> DoViewChange {
        DoViewChange {
            view: self.view,
            last_normal: self.last_normal,
            log: self.log.end(),
            commit: self.commit,
            is_unverified: self.disk.is_unverified,
            is_incomplete: self.is_incomplete(),
        }
    }

    /// May come before any StartViewChange (rule 8): its sender saw f + 1 of them.
    pub(super) fn on_do_view_change(&mut self, from: ReplicaId, vote: DoViewChange) {
        let DoViewChange {
            view,
            last_normal,
            log,
            commit,
            ..
        } = vote;
        let impossible = commit > log.op || last_normal >= view || log.op.0 >= OpNumber::LIMIT;
        let votes = self.members().is_voter(from) || !kept(Rule::LearnersHaveNoVote);
        let impossible = impossible || !votes;
        if view < self.promised || impossible || !self.members().leads(view) {
            return self.ignore_do_view_change();
        }
        if view > self.promised {
            return self.change_view(view, Some((from, vote.into())));
        }
        if self.status == Status::Normal {
            return self.show_started_view(from);
        }
        self.view_change.votes[from.index()] = Some(vote);
        self.remember_log(from, last_normal, log.op);
        self.choose_log();
    }

    /// The votes for this view at its primary, which has the first one.
    pub(super) fn all_votes(&self) -> impl Iterator<Item = (ReplicaId, DoViewChange)> + Clone {
        let votes = (0..).map(ReplicaId).zip(&self.view_change.votes);
        let others = votes.filter_map(|(from, vote)| Some((from, (*vote)?)));
        [(self.members().own(), self.own_vote())]
            .into_iter()
            .chain(others)
    }

    fn choose_log(&mut self) {
        let is_quorum = self.all_votes().count() > self.support() || !kept(Rule::ViewChangeQuorum);
        if self.view_change.chosen || !is_quorum {
            return;
        }
        match Verdict::of(self.members(), self.all_votes()) {
            Verdict::Start => self.take_best_log(false),
            Verdict::StartWithLoss => self.take_best_log(true),
            blocked => self.view_change.blocked = Some(blocked),
        }
    }

    /// Section 4.2, step 3: the log of the highest (last normal view, op) of f + 1 is the new
    /// view's (rule 1).
    pub(super) fn take_best_log(&mut self, has_loss: bool) {
        let votes: Vec<_> = self.all_votes().collect();
        let rank = |(_, vote): &(ReplicaId, DoViewChange)| {
            if !kept(Rule::LastNormalViewDecides) {
                return (View(0), vote.log.op);
            }
            (vote.last_normal, vote.log.op)
        };
        // Of equal logs the first one wins, so the primary's own needs no transfer.
        let best = votes.iter().rev().copied().max_by_key(rank);
        let best = best.expect("a primary has its own vote");
        // A replica that was joining the last view may have the only durable checkpoint of ops that receipts committed.
        let ahead = votes.iter().copied();
        let ahead = ahead.filter(|(_, vote)| has_loss && vote.commit > best.1.log.op);
        let (from, chosen) = ahead.max_by_key(|(_, vote)| vote.commit).unwrap_or(best);
        let log = chosen.log;
        if votes.iter().any(|(_, vote)| vote.commit > log.op) {
            let text = "a committed op is in no log of the quorum: this view can't start";
            return self.out.warn(text);
        }
        // The commit number of an earlier view may count ops that the chosen log's view has given up (rule 55).
        let recent = votes
            .iter()
            .filter(|(_, vote)| vote.last_normal >= chosen.last_normal);
        let commit = recent.fold(self.commit, |commit, (_, vote)| commit.max(vote.commit));
        let witnesses = if votes.len() > self.others().count() {
            Witnesses::AllMembers
        } else {
            Witnesses::SomeMembers
        };
        self.view_change.loss = has_loss.then_some(witnesses);
        self.view_change.chosen = true;
        if from == self.members().own() {
            self.lead(commit);
        } else {
            self.begin_transfer(Purpose::Lead { commit }, from, self.view, Some(log));
        }
    }

    /// The new view's log is here: its primary begins.
    pub(super) fn lead(&mut self, commit: OpNumber) {
        self.execution.learn(commit);
        if let Some(witnesses) = self.view_change.loss {
            self.record_loss(witnesses);
        }
        self.enter_normal(self.promised);
        self.begin_primary();
    }

    pub(super) fn start_view(&mut self) -> StartView {
        StartView {
            view: self.view,
            log: self.log.end(),
            commit: self.commit,
            sign: self.next_sign(),
        }
    }

    pub(super) fn show_started_view(&mut self, to: ReplicaId) {
        if self.is_primary() && self.primary.resigned.is_none() {
            let message = self.start_view();
            self.out.send(to, message);
        }
    }

    pub(super) fn on_start_view(&mut self, from: ReplicaId, start: StartView) {
        let StartView {
            view,
            log,
            commit,
            sign,
        } = start;
        let impossible = commit > log.op || log.op.0 >= OpNumber::LIMIT;
        if view < self.promised || !self.leads(from, view) || impossible {
            return self.ignore_start_view();
        }
        if view > self.promised {
            return self.join(view, from, start.into());
        }
        self.hear_primary(view, sign);
        if self.status == Status::Normal {
            self.acknowledge_log();
            self.learn_commit(commit);
            return self.catch_up_if_behind();
        }
        if log.op < self.commit {
            // A checkpoint that was fetched in this view may be ahead of a late StartView.
            if !self.on_disk() || self.disk.entered.is_some() {
                self.note_lost_op(self.commit, false);
                self.save_lost_ops();
                return;
            }
            let text = "a view was started without ops that are committed here: not joined";
            return self.out.warn(text);
        }
        if self.log.digest_at(log.op) == Some(log.digest) {
            if !self.may_cut_log(log) {
                return;
            }
            // This log is the new view's, except for a longer suffix that lost (rule 3).
            if kept(Rule::LongerSuffixDropped) {
                self.truncate(log.op);
            }
            self.execution.learn(commit);
            self.follow(view);
        } else if self.fetcher.transfer.is_none() {
            self.begin_transfer(Purpose::Follow, from, view, Some(log));
        }
    }

    /// A message of a view that others have started came before its StartView, or instead of it.
    pub(super) fn fetch_started_view(&mut self, view: View) {
        if self.fetcher.transfer.is_none() {
            let primary = self.members().primary(view);
            self.begin_transfer(Purpose::Follow, primary, view, None);
        }
    }

    /// The log is the view's: become its backup, and acknowledge all of it (rule 10).
    pub(super) fn follow(&mut self, view: View) {
        self.enter_normal(view);
        self.acknowledge_log();
        self.execution
            .on_fetched(self.execution.limit(self.log.op()));
        // After a recovery the disk still holds the fetched state, and these ops would copy all of it (rule 38).
        match self.unexecuted_bytes() {
            Some(_) => self.execute_what_is_ready(),
            None => self.execute_ops(Pauses::ForTime),
        }
        self.append_early();
    }

    pub(super) fn acknowledge_log(&mut self) {
        let op = self.durable();
        self.bind(op);
        self.acknowledge_prepare(self.view, op, op);
    }

    pub(super) fn view_change_reason(&self) -> String {
        let (view, primary) = (self.promised, self.members().primary(self.promised));
        if self.fetcher.transfer.is_some() {
            return alloc::format!(
                "fetching the state of view {view} (primary: replica {primary})"
            );
        }
        let starters = self.view_change.starters.len();
        let quorum = self.members().quorum();
        let mut reason = alloc::format!(
            "changing to view {view} (primary: replica {primary}), {starters} of {quorum} votes"
        );
        if self.disk.is_unverified {
            reason += "; its log is a copy or has no marker, and may lack acknowledged ops, so the view needs a quorum of \
                       others, or all voters";
        }
        reason + &self.absence_reason().unwrap_or_default()
    }

    /// Of an older view, or no vote.
    fn ignore_start_view_change(&self) {}

    /// Of an older view, for another primary, or impossible.
    fn ignore_do_view_change(&self) {}

    /// Of an older view, not from its primary, or impossible.
    fn ignore_start_view(&self) {}
}
