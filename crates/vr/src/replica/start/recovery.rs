//! Recovery after a crash (VR Revisited, section 4.3, made sound by a promise on disk: protocol.md,
//! rules 4 to 6).
//!
//! As printed, recovery without stable storage can forget a view change that the replica took part
//! in (Michael et al., "Recovering Shared Objects Without Stable Storage", DISC 2017). Here the
//! highest promised view survives, and a replica never ends up in a lower one.

use alloc::string::String;
use alloc::vec::Vec;

use crate::ids::{Nonce, OpNumber, ReplicaId, Time, View};
use crate::members::Members;
use crate::message::{LogEnd, Message, Recovery, RecoveryResponse};
use crate::replica::Replica;
use crate::replica::state_transfer::Purpose;
use crate::rules::{Rule, kept};
use crate::status::Status;

/// After so many rounds in vain a warning tells people about it.
const PATIENT_ROUNDS: u32 = 10;

/// For how many retries the sender of a Recovery is taken to be recovering.
const LATELY: u64 = 8;

/// One answer.
#[derive(Clone, Copy, Debug, Hash)]
struct Response {
    view: View,
    primary: Option<(LogEnd, OpNumber)>,
}

/// The answers to a recovering replica's question.
#[derive(Clone, Debug, Hash)]
pub(in crate::replica) struct Recovering {
    pub(in crate::replica) nonce: Nonce,
    responses: Vec<Option<Response>>,
    pub(in crate::replica) rounds: u32,
    pub(in crate::replica) warned: bool,
    pub(in crate::replica) again_at: Time,
    /// Why the replica has to recover, until the first tick logs it.
    pub(in crate::replica) warning: Option<String>,
}

impl Recovering {
    pub(in crate::replica) fn new(members: Members) -> Recovering {
        Recovering {
            nonce: Nonce(0),
            responses: members.each(None),
            rounds: 0,
            warned: false,
            again_at: Time(0),
            warning: None,
        }
    }
}

impl Replica<'_> {
    /// Asks anew, by a new nonce; the question leaves with the next tick, due at once.
    pub(in crate::replica) fn begin_recovery(&mut self) {
        self.fetcher.abandon();
        self.status = Status::Recovering;
        self.recovery.nonce = self.fresh_nonce();
        self.recovery.responses.fill(None);
        self.recovery.again_at = self.now;
    }

    pub(in crate::replica) fn tick_recovering(&mut self) {
        if let Some(warning) = self.recovery.warning.take() {
            self.out.warn(warning);
        }
        if self.disk.resuming && self.meeting.over {
            return self.resume();
        }
        if self.now < self.recovery.again_at {
            return;
        }
        let retry = self.config.timing.retry;
        self.recovery.again_at = self.now.plus(self.jittered(retry));
        if !self.meeting.over {
            self.greet();
        }
        if self.disk.resuming
            || self.fetcher.transfer.is_some()
            || self.status != Status::Recovering
        {
            return;
        }
        if self.recovery.rounds == 0 {
            self.note_entered("recovering");
        }
        self.recovery.rounds = self.recovery.rounds.saturating_add(1);
        let (nonce, promised) = (self.recovery.nonce, self.promised);
        if !self.members.is_alone() {
            self.out.broadcast(Recovery { nonce, promised });
        }
        if self.too_many_recover() && !self.recovery.warned {
            self.recovery.warned = true;
            self.out.warn(self.recovery_reason());
        }
    }

    /// Whether `replica` said lately that it was recovering.
    pub(in crate::replica) fn recovering_lately(&self, replica: ReplicaId) -> bool {
        let lately = self.config.timing.retry.saturating_mul(LATELY);
        let said = self.peers[replica.index()].recovering;
        said.is_some_and(|said| said.plus(lately) > self.now)
    }

    /// Answers a replica that lost its log (section 4.3, step 2). Only a normal replica answers.
    pub(in crate::replica) fn on_recovery(&mut self, from: ReplicaId, question: Recovery) {
        let Recovery { nonce, promised } = question;
        if self.status != Status::Normal || !self.members.votes() {
            return self.ignore_recovery();
        }
        if self.view < promised {
            // The recovering replica can't come back below its promise, so the others have to come
            // up to it (rule 4). This replica goes as near to the promise as one message can bring
            // it (rule 19), and the question comes again.
            let suits = |view: &View| !self.leads(from, *view) && !self.recovering_primary(*view);
            let within = (self.view.next().0..=self.reach().0)
                .map(View)
                .filter(suits);
            let kept = within.clone().find(|view| *view >= promised);
            let view = kept.or_else(|| within.last());
            return self.change_view(view.unwrap_or(self.view.next()), None);
        }
        let answer = RecoveryResponse {
            nonce,
            view: self.view,
            primary: self.is_primary().then(|| (self.log.end(), self.commit)),
        };
        self.out.send(from, answer);
    }

    /// Whether the primary of a view said lately that it was recovering.
    pub(in crate::replica) fn recovering_primary(&self, view: View) -> bool {
        let primary = self.members.primary(view);
        self.members.is_other(primary) && self.recovering_lately(primary)
    }

    /// A recovering replica takes nothing but the answers to its own questions (rule 5).
    pub(in crate::replica) fn on_message_recovering(&mut self, from: ReplicaId, message: Message) {
        match message {
            Message::RecoveryResponse(answer) => self.on_recovery_response(from, answer),
            Message::NewState(answer) => self.on_new_state(from, answer),
            Message::CheckpointChunk(chunk) => self.on_checkpoint_chunk(from, chunk),
            message if !kept(Rule::RecoveringTakesNoPart) => self.on_protocol(from, message),
            _ => {}
        }
    }

    fn on_recovery_response(&mut self, from: ReplicaId, answer: RecoveryResponse) {
        let foreign = answer.nonce != self.recovery.nonce && kept(Rule::RecoveryByNonce);
        if foreign || self.fetcher.transfer.is_some() {
            return self.ignore_recovery_response();
        }
        // Only the newest answer counts: the same question is asked repeatedly, and the answers may
        // overtake each other.
        let known = &mut self.recovery.responses[from.index()];
        if known.is_none_or(|known| known.view <= answer.view) {
            *known = Some(Response {
                view: answer.view,
                primary: answer.primary,
            });
        }
        self.fetch_from_primary();
    }

    /// Fetches the log once there are f + 1 answers, one of them from the primary of the highest
    /// view among them. That view has to be no lower than the promise.
    pub(in crate::replica) fn fetch_from_primary(&mut self) {
        if !self.meeting.over {
            return;
        }
        let answers = self.recovery.responses.iter().flatten();
        let Some(view) = answers.clone().map(|answer| answer.view).max() else {
            return;
        };
        if answers.count() <= self.members.faults() || view < self.promised {
            return;
        }
        let primary = self.members.primary(view);
        let answer = self.recovery.responses[primary.index()];
        let Some((log, commit)) = answer
            .filter(|answer| answer.view == view)
            .and_then(|answer| answer.primary)
        else {
            return;
        };
        if log.op.0 < OpNumber::LIMIT && commit <= log.op {
            self.begin_transfer(Purpose::Recover, primary, view, Some(log));
        }
    }

    /// The state is here. The replica is normal again, in a view that isn't below the promise
    /// (section 4.3, step 3).
    pub(in crate::replica) fn recovered(&mut self, view: View) {
        self.promise(view);
        self.lag.fall_behind();
        self.adaptive.flag.learn_end(self.log.op());
        self.recovery = Recovering::new(self.members);
        self.follow(view);
    }

    /// Whether more than f replicas are known to be without state. Then none of them can finish its
    /// recovery.
    fn too_many_recover(&self) -> bool {
        let voters = self.members.voters();
        let others = voters.filter(|it| self.recovering_lately(*it)).count();
        let own = usize::from(self.members.votes());
        self.recovery.rounds > PATIENT_ROUNDS && others + own > self.members.faults()
    }

    pub(in crate::replica) fn recovery_reason(&self) -> String {
        let promised = self.promised;
        let answers = self.recovery.responses.iter().flatten().count();
        let needed = self.members.faults() + 1;
        if self.fetcher.transfer.is_some() {
            return String::from("recovering: fetching the state");
        }
        if !self.meeting.over {
            return self.meeting_reason();
        }
        if self.disk.resuming {
            return String::from("starting: waiting for read leases from before the start to end");
        }
        if self.too_many_recover() {
            let what = match self.on_disk() {
                true => "their logs are gone, and the group's state",
                false => "the group's state was in memory and",
            };
            return alloc::format!(
                "more than f replicas are recovering: {what} is lost unless a replica that still has it comes back \
                 ({answers} of {needed} answers). To save what another replica has: electrode backup --replica I. \
                 If the group has never served, start all replicas again with empty state directories"
            );
        }
        alloc::format!(
            "recovering: {answers} of {needed} answers, waiting for the primary of a view from {promised} on"
        )
    }

    /// Only a normal replica that votes answers.
    fn ignore_recovery(&self) {}

    /// To another question, or the question is answered.
    fn ignore_recovery_response(&self) {}
}
