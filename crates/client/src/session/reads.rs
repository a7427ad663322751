//! Reads: they belong to no session, have numbers of their own, and aren't ordered with requests in
//! flight.

use electrode_vr::{ReplicaId, RequestNumber, Time};
use electrode_wire::{ReplyRef, ReplyView};

use super::{Done, Due, MS, Pending, Queued, Session, Wanted};
use crate::RequestError;

impl Session {
    /// Takes a read: an operation that changes nothing. It is ordered after all requests that were
    /// answered, but not with those in flight. If the primary has a lease, it answers without
    /// asking the backups.
    ///
    /// # Errors
    /// As [`Session::submit`].
    pub fn submit_read(
        &mut self,
        now: Time,
        token: u64,
        op: Vec<u8>,
        deadline: Time,
    ) -> Result<(), RequestError> {
        self.submit_read_at(None, now, token, op, deadline)
    }

    /// The same, but the voter `near` gets the read first. It goes to the primary if that one can't answer it.
    ///
    /// # Errors
    /// As [`Session::submit`].
    pub fn submit_read_at(
        &mut self,
        near: Option<ReplicaId>,
        now: Time,
        token: u64,
        op: Vec<u8>,
        deadline: Time,
    ) -> Result<(), RequestError> {
        self.check_limits(op.len(), self.reads.len())?;
        let number = RequestNumber(self.next_read | near.map_or(0, |_| RequestNumber::NEARBY));
        self.next_read = self.next_read.wrapping_add(1) | RequestNumber::READS;
        let asked = Queued {
            token,
            op: super::Op::Buffer(op),
            wanted: Wanted::Result,
            since: now,
            deadline,
        };
        self.reads.push_back(Pending {
            near,
            due: near.map_or(Due::Primary, Due::Only),
            ..Pending::new(number, asked, now)
        });
        Ok(())
    }

    pub(super) fn on_read_reply<'a>(
        &mut self,
        now: Time,
        from: ReplicaId,
        reply: &ReplyView<'a>,
    ) -> Option<Done<'a>> {
        let number = reply.question.request;
        let index = self.reads.iter().position(|read| read.number == number)?;
        self.learn_view(reply.view);
        let error = match reply.reply {
            ReplyRef::Done(result) => {
                self.left = None;
                let Queued { token, op, .. } = self.reads.remove(index)?.asked;
                return Some(Done {
                    token,
                    result,
                    number: None,
                    op: op.into_buffer(),
                });
            }
            ReplyRef::NotPrimary | ReplyRef::Unavailable
                if self.reads[index].near == Some(from) =>
            {
                (self.reads[index].near, self.reads[index].due) = (None, Due::Primary);
                self.nearest.avoid(now);
                return None;
            }
            ReplyRef::NotPrimary
            | ReplyRef::NoSession
            | ReplyRef::Registered(_)
            | ReplyRef::Committed(_) => return None,
            ReplyRef::Busy { retry_after_ms } => {
                let wait = (u64::from(retry_after_ms) * MS).clamp(MS, self.settings.retry_most);
                self.reads[index].retry_at = now.plus(wait);
                self.reads[index].retries = 0;
                return None;
            }
            ReplyRef::Unavailable => {
                self.reads[index].retries = self.reads[index].retries.max(1);
                self.ask_all(reply.view);
                return None;
            }
            ReplyRef::TooLarge { limit } => RequestError::TooLarge {
                length: self.reads[index].asked.op.len(),
                limit: usize::try_from(limit).unwrap_or(usize::MAX),
            },
            ReplyRef::ResultTooLarge { length } => RequestError::result_too_large(length),
            ReplyRef::NotRead => RequestError::NotRead,
            ReplyRef::Forbidden => RequestError::Forbidden,
        };
        let read = self.reads.remove(index)?;
        self.fail(read, error);
        None
    }
}
