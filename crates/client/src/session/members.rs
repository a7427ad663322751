//! The group's members may change. Each reply names the sender's epoch, and a client that knows only
//! an earlier one asks that replica for the members.

use electrode_vr::{ClientId, Epoch, GroupReply, Members, ReplicaId, RequestNumber, Time};
use electrode_wire::{Cookie, Envelope, Question, ReplyRef, ReplyView};

use super::{NO_REPLICA, Session, Transmit};

/// What is known of a later epoch.
#[derive(Debug, Default)]
pub(super) struct News {
    /// The replica that is to be asked now.
    due: Option<ReplicaId>,
    /// Before this time nobody else is asked.
    again_at: Time,
    /// The members, as a replica told them.
    epoch: Option<Epoch>,
}

impl Session {
    /// The group's present members, if they aren't those that this session knows. The caller has to
    /// be able to reach them before it calls [`Session::set_members`].
    pub fn poll_members(&mut self) -> Option<Epoch> {
        self.news.epoch.take()
    }

    /// From now on the session sends to these members.
    pub fn set_members(&mut self, epoch: &Epoch) {
        (self.members, self.epoch) = (Members::of(epoch, NO_REPLICA), epoch.number);
        self.ask_primary();
    }

    /// A reply came from a replica in this epoch.
    pub(super) fn hear_of_epoch(&mut self, now: Time, from: ReplicaId, epoch: u32) {
        if epoch > self.epoch && now >= self.news.again_at {
            self.news.due = Some(from);
            self.news.again_at = now.plus(self.settings.retry);
        }
    }

    pub(super) fn ask_news_again(&mut self, from: ReplicaId, cookie: Cookie) {
        if let Some(known) = self.cookies.get_mut(from.index()) {
            (*known, self.news.due) = (cookie, Some(from));
        }
    }

    pub(super) fn transmit_news(
        &mut self,
        envelope: Envelope,
        send: &mut impl FnMut(Transmit<'_>),
    ) {
        let Some(to) = self.news.due.take() else {
            return;
        };
        let question = Question {
            client: ClientId::GROUP,
            token: self.token,
            request: RequestNumber(RequestNumber::READS),
        };
        send(Transmit::bare(to, envelope, question, &self.cookies));
    }

    pub(super) fn on_news(&mut self, reply: &ReplyView<'_>) {
        let ours = reply.envelope.group == self.group && reply.question.token == self.token;
        let ReplyRef::Done(answer) = reply.reply else {
            return;
        };
        if let Some(GroupReply::Members(epoch)) = GroupReply::decode(answer)
            && ours
            && epoch.number > self.epoch
            && epoch.is_possible()
        {
            self.news.epoch = Some(epoch);
        }
    }
}
