//! A backup's doubt in its primary (protocol.md, rules 11 and 22): the steps between silence and a
//! pre-vote.
//!
//! A process that gets no processor is silent, but not dead. Its kernel knows the difference: a
//! program answers for the process as long as its last turn isn't too long ago, and is gone with
//! the process. So a backup asks the primary's kernel right before its doubt is due, and an answer
//! puts the doubt off. The answer has no other effect: it is no acknowledgement, extends no lease,
//! binds no replica, and isn't a sign of life.

use crate::ids::{Nonce, ReplicaId, Time};
use crate::message::{Alive, AliveOk, PreVote};
use crate::replica::Replica;
use crate::rules::{Rule, kept};
use crate::status::Status;

/// How long before its doubt is due a backup asks, as a part of `Timing::view_change` (one in so
/// many): 10 ms of 150.
const LEAD: u64 = 15;
/// How often it asks, with equal time between the questions and to the doubt. More than once, so
/// that a lost packet deposes no primary.
const QUESTIONS: u8 = 2;
/// For how long an answer puts the doubt off, as a part of `Timing::view_change`, in fifths: 60 ms
/// of 150.
const HOLD: u64 = 2;
/// A timer that is late by more than this part of the time-out (one in so many) shows that its own
/// process stood still.
const LATE: u64 = 2;

/// The steps that a backup has taken about its primary's silence.
#[derive(Clone, Debug, Default, Hash)]
pub(in crate::replica) struct Doubt {
    /// The nonce of the question that is open.
    question: Option<Nonce>,
    /// How often it was asked, since the primary was heard or its kernel last answered.
    asked: u8,
    /// Until then the primary's kernel has answered for its process.
    pub(in crate::replica) vouched_until: Time,
    /// A doubt came late once since the primary was heard, and was put off.
    waited_again: bool,
}

impl Doubt {
    /// The primary was asked in vain. For models that explore all states, where the questions make
    /// no difference.
    pub(in crate::replica) fn unanswered() -> Doubt {
        Doubt {
            asked: QUESTIONS,
            ..Doubt::default()
        }
    }
}

impl Replica<'_> {
    /// How long a replica may be silent before it is doubted.
    pub(in crate::replica) fn patience(&self) -> u64 {
        self.leadership.detector.timeout(self.now, &self.config)
    }

    /// When a backup has to look at its doubt again.
    pub(in crate::replica) fn doubt_deadline(&self) -> Time {
        let due = self.view_change.suspect_at;
        self.question_at().map_or(due, |at| at.min(due))
    }

    /// When the primary's kernel is to be asked, if it is asked once more before the doubt is due.
    fn question_at(&self) -> Option<Time> {
        let left = QUESTIONS
            .checked_sub(self.view_change.doubt.asked)
            .filter(|n| *n > 0)?;
        // The kernel of a resigned primary is silent, and a replica whose disk hangs can promise
        // nothing and asks for no view.
        if self.view_change.resigned.is_some() || self.disk.hangs {
            return None;
        }
        let before = self.head_start() / u64::from(QUESTIONS) * u64::from(left);
        Some(Time(self.view_change.suspect_at.0.saturating_sub(before)))
    }

    fn head_start(&self) -> u64 {
        self.config.timing.view_change / LEAD
    }

    pub(in crate::replica) fn tick_backup(&mut self) {
        if self.now < self.doubt_deadline() || self.starts_late_timer_again() {
            return;
        }
        // A backup whose timer is late also asks before it doubts.
        match self.question_at() {
            Some(at) if self.now >= at => self.ask_whether_alive(),
            Some(_) => {}
            None => {
                self.view_change.doubt.asked = 0;
                self.ask_pre_vote();
            }
        }
    }

    /// Whether the doubt came so late that this process itself stood still. Then it can't tell how
    /// long its primary was silent, and waits once more. Only once, so that a backup that is always
    /// late still finds a dead primary.
    fn starts_late_timer_again(&mut self) -> bool {
        let patience = self.patience();
        let late = self.now >= self.view_change.suspect_at.plus(patience / LATE);
        let change = &self.view_change;
        let waits = change.doubt.waited_again || change.resigned.is_some();
        if !late || waits || !kept(Rule::LateTimerStartsAgain) {
            return false;
        }
        self.view_change.doubt.waited_again = true;
        self.view_change.doubt.asked = 0;
        self.view_change.suspect_at = self.now.plus(self.jittered(patience));
        true
    }

    /// The same for a primary: if it stood still itself, it can't tell how long its backups have
    /// been silent, and gives them more time. Only once, until it hears one of them.
    pub(in crate::replica) fn excuses_silence_if_late(&mut self) {
        let late = self.primary.heartbeat_at.plus(self.patience() / LATE);
        if self.now < late || self.primary.excused || !kept(Rule::LateTimerStartsAgain) {
            return;
        }
        self.primary.excused = true;
        for peer in &mut self.peers {
            peer.unanswered = peer.unanswered.map(|_| self.now);
        }
    }

    fn ask_whether_alive(&mut self) {
        let fresh = self.fresh_nonce();
        let step = self.head_start() / u64::from(QUESTIONS);
        let change = &mut self.view_change;
        let nonce = *change.doubt.question.get_or_insert(fresh);
        let wait = step * u64::from(QUESTIONS - change.doubt.asked);
        change.doubt.asked += 1;
        change.suspect_at = change.suspect_at.max(self.now.plus(wait));
        let (view, to) = (self.view, self.members().primary(self.view));
        self.out.send(to, Alive { view, nonce });
    }

    /// The primary answers for itself when it gets to run. One that is silent on purpose doesn't
    /// answer here, either.
    pub(in crate::replica) fn on_alive(&mut self, from: ReplicaId, Alive { view, nonce }: Alive) {
        if view == self.view && self.is_serving_primary() {
            let since = 0;
            self.out.send(from, AliveOk { view, nonce, since });
        }
    }

    /// The primary's machine says that its process lives, and had its last turn `since` nanoseconds
    /// ago.
    pub(in crate::replica) fn on_alive_ok(&mut self, from: ReplicaId, answer: AliveOk) {
        let AliveOk { view, nonce, since } = answer;
        let follows = self.status == Status::Normal && view == self.view && self.leads(from, view);
        let resigned = self.view_change.resigned.is_some();
        if !follows
            || self.is_primary()
            || resigned
            || self.view_change.doubt.question != Some(nonce)
        {
            return self.ignore_alive();
        }
        self.view_change.doubt.question = None;
        if !kept(Rule::AliveIsNoSignOfLife) {
            return self.heard_primary();
        }
        let timing = &self.config.timing;
        // No answer puts the doubt off for longer than that, whatever the program says.
        let longest = timing.starved.saturating_add(timing.view_change);
        let end = self.view_change.heard_primary.map(|at| at.plus(longest));
        let until = self.now.plus(timing.view_change / 5 * HOLD);
        if end.is_none_or(|end| until > end) {
            return;
        }
        let patience = timing.view_change;
        self.view_change.doubt.vouched_until = until;
        self.view_change.doubt.asked = 0;
        let change = &mut self.view_change;
        change.suspect_at = change.suspect_at.max(until);
        change.pre_vote = None;
        // The process runs, but its messages get lost on their way here. The primary is told so by
        // this PreVote (rule 25), which the other replicas don't get.
        if since < patience / 2 {
            let view = self.promised.next();
            self.out.send(from, PreVote { view });
        }
    }

    /// Whether this replica is in office: it leads, and has neither stepped down nor resigned. Only
    /// then may its kernel answer for it.
    #[must_use]
    pub fn is_serving_primary(&self) -> bool {
        self.status == Status::Normal && self.is_primary() && !self.silent()
    }

    /// When this replica last heard the primary of its view. An answer of the primary's kernel
    /// doesn't count.
    #[must_use]
    pub fn heard_primary_at(&self) -> Option<Time> {
        self.view_change.heard_primary
    }

    /// Of another view, not from its primary, to no open question, or for a primary that is silent
    /// on purpose.
    fn ignore_alive(&self) {}
}
