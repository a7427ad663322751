//! A replica that starts meets the others before it takes part. It learns whether its settings are
//! the same as theirs (protocol.md, rule 23), and whether its disk is an old copy (rule 24).

use alloc::string::String;
use alloc::vec::Vec;

use crate::ids::{OpNumber, ReplicaId, View};
use crate::members::Members;
use crate::message::{Hello, Message};
use crate::replica::Replica;
use crate::rules::{Rule, kept};
use crate::status::Status;
use crate::terms::{BEGINS_WITH, Difference, Past, Terms};

/// After so many questions the replica no longer waits for the primary's answer: the primary may
/// have died.
const PATIENT_QUESTIONS: u32 = 4;

/// Another replica's answer.
#[derive(Clone, Debug, Hash)]
struct Answer {
    /// The view in which it is normal, if it is.
    view: Option<View>,
    /// The settings that differ.
    difference: Option<Difference>,
}

/// The answers to a replica that starts.
#[derive(Clone, Debug, Hash)]
pub(in crate::replica) struct Meeting {
    /// This replica may take part.
    pub(in crate::replica) over: bool,
    answers: Vec<Option<Answer>>,
    questions: u32,
}

impl Meeting {
    /// A replica that has no settings to compare, or is alone in its group, takes part at once.
    pub(in crate::replica) fn new(members: Members, terms: Option<&Terms>) -> Meeting {
        Meeting {
            over: terms.is_none() || members.is_alone(),
            answers: members.each(None),
            questions: 0,
        }
    }
}

impl Replica<'_> {
    /// Asks all other replicas, again at each retry.
    pub(in crate::replica) fn greet(&mut self) {
        self.meeting.questions = self.meeting.questions.saturating_add(1);
        self.conclude_meeting();
        if self.meeting.questions == PATIENT_QUESTIONS * 5 && !self.meeting.over {
            self.out.warn(self.meeting_reason());
        }
        if !self.meeting.over {
            let hello = self.hello();
            self.out.broadcast(hello);
        }
    }

    pub(in crate::replica) fn hello(&self) -> Hello {
        Hello {
            nonce: self.first_start.nonce,
            group: self.group,
            terms: self.terms(),
        }
    }

    /// The settings of this replica. The list of addresses in its configuration counts only in the
    /// first epoch, and the state that the group begins with only at the first start.
    pub(in crate::replica) fn terms(&self) -> Terms {
        let terms = self.terms_with_addresses();
        match self.epoch.number {
            0 if self.status == Status::Starting => self.first_start.with_beginning(terms),
            0 => terms,
            _ => terms.without("replicas"),
        }
    }

    pub(in crate::replica) fn terms_with_addresses(&self) -> Terms {
        let terms = self.config.terms.clone().unwrap_or_default();
        self.without_stored(terms).with_level(self.machine.level())
    }

    /// The view in which this replica is normal.
    pub(in crate::replica) fn normal_in(&self) -> Option<View> {
        (self.status == Status::Normal).then_some(self.view)
    }

    /// Compares another replica's settings with this one's, and returns whether they fit together.
    /// If they don't, and the others are right, this replica ends.
    pub(in crate::replica) fn compare(
        &mut self,
        from: ReplicaId,
        view: Option<View>,
        theirs: &Terms,
    ) -> bool {
        // The other replica names the state that it begins with, so this one does, too.
        let own = match theirs.has(BEGINS_WITH) {
            true => self.terms().of_first_start(),
            false => self.terms(),
        };
        let difference = own.difference(theirs);
        let difference = difference.filter(|_| kept(Rule::SameTerms));
        let fits = difference.is_none();
        self.meeting.answers[from.index()] = Some(Answer { view, difference });
        let others = (0..).map(ReplicaId).zip(&self.meeting.answers);
        let differ = others.filter_map(|(other, answer)| {
            let answer = answer.as_ref()?;
            Some((other, answer.view, answer.difference.as_ref()?))
        });
        // The settings of a group that works are right, and so are those of a majority in a group
        // that starts.
        let works = |(_, view, _): &(ReplicaId, Option<View>, &Difference)| view.is_some();
        let judge = differ.clone().find(works);
        let agrees = |it: &Answer| it.view.is_some() && it.difference.is_none();
        let agreed = self.meeting.answers.iter().flatten().any(agrees);
        let majority = differ.clone().nth(self.support()).filter(|_| !agreed);
        let judge = judge.or(majority);
        if let Some((other, _, difference)) = judge {
            self.out
                .unfit(crate::Unfit::Settings(other, difference.clone()));
        }
        fits
    }

    /// An answer to a replica that has a promise on disk.
    pub(in crate::replica) fn on_met(&mut self, past: Past) {
        // A reply still counts while the replica waits for its earlier process's leases to end.
        if self.status != Status::Recovering || self.meeting.over && !self.disk.resuming {
            return;
        }
        let is_disowned = self.disown_if_old(past);
        // One message moves a replica by n views at most (rule 19).
        let promised = past.promised.clamp(self.promised, self.reach());
        // A new promise waits for the marker, and invalidates a state that was saved at a stop.
        if promised > self.promised || is_disowned {
            self.promise(promised);
        }
        self.conclude_meeting();
    }

    /// This replica takes part when f others have the same settings. It also waits for the replica that
    /// knows what it acknowledged: the primary if the group works, and otherwise any voter may be that one.
    fn conclude_meeting(&mut self) {
        let answers = self.meeting.answers.iter().flatten();
        let fit = answers.clone().filter(|it| it.difference.is_none()).count();
        if self.meeting.over || fit < self.support() {
            return;
        }
        let view = answers.filter_map(|answer| answer.view).max();
        let members = self.members;
        let is_missing = |replica: ReplicaId| {
            members.is_other(replica) && self.meeting.answers[replica.index()].is_none()
        };
        let waits = match view {
            Some(view) => is_missing(members.primary(view)),
            None => self.disk.resuming && members.voters().any(is_missing),
        };
        if waits && self.meeting.questions <= PATIENT_QUESTIONS {
            return;
        }
        self.meeting.over = true;
        if !self.disk.resuming {
            return self.fetch_from_primary();
        }
        self.resume();
    }

    /// Remembers the promise that a vote shows. One from too far ahead may be forged (rule 19), and its
    /// sender would give up a good log because of it.
    pub(in crate::replica) fn remember_promise(&mut self, from: ReplicaId, message: &Message) {
        if let Message::StartViewChange(_) | Message::DoViewChange(_) = message
            && let Some(view) = message.view().filter(|view| *view <= self.reach())
        {
            let past = &mut self.peers[from.index()].past;
            past.promised = past.promised.max(view);
        }
    }

    /// Remembers the log that a replica has shown.
    pub(in crate::replica) fn remember_log(&mut self, from: ReplicaId, view: View, op: OpNumber) {
        let past = &mut self.peers[from.index()].past;
        past.log = past.log.max((view, op));
    }

    /// The promise and the log that this replica remembers of another one, with what that one
    /// acknowledged in this view.
    pub(in crate::replica) fn past_of(&mut self, other: ReplicaId) -> Past {
        let acked = self.peers[other.index()].acked;
        if acked > OpNumber(0) {
            self.remember_log(other, self.last_normal, acked);
        }
        self.peers[other.index()].past
    }

    /// This replica was new, and the group isn't: the answers so far told it nothing of its past.
    pub(in crate::replica) fn meet_again(&mut self) {
        self.meeting.answers.fill(None);
    }

    /// A setting that differs from another replica's.
    pub(in crate::replica) fn difference(&self) -> Option<&Difference> {
        let answers = self.meeting.answers.iter().flatten();
        answers.filter_map(|it| it.difference.as_ref()).next()
    }

    pub(in crate::replica) fn meeting_reason(&self) -> String {
        let answers = self.meeting.answers.iter().flatten();
        let fit = answers.filter(|it| it.difference.is_none()).count();
        let needed = self.support();
        match self.difference() {
            None => {
                alloc::format!("contacting the other replicas: {fit} of {needed} have answered")
            }
            Some(difference) => alloc::format!(
                "contacting the other replicas: {fit} of {needed} have the same settings; {difference}"
            ),
        }
    }
}
