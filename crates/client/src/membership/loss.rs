//! The operator's confirmation that a group may have lost writes (docs/internals/adaptive.md, rule 53).

use std::thread;
use std::time::{Duration, Instant};

use electrode_vr::{ClientId, GroupReply, Loss, OpNumber, RequestNumber, Wish};

use super::{AGAIN, Answer, Membership, MembershipError, NO_PRIMARY, Question, proof};

impl Membership {
    /// Confirms the group's loss, and returns it; `None` if there is none. A loss that happens meanwhile stays.
    ///
    /// # Errors
    /// No primary has committed the confirmation in this time, or the key is wrong.
    pub fn confirm_loss(&mut self, timeout: Duration) -> Result<Option<Loss>, MembershipError> {
        let until = Instant::now() + timeout;
        let mut epoch = self.members(timeout)?.number;
        let (mut loss, mut reason): (Option<Loss>, _) = (None, None);
        while Instant::now() < until {
            let request = RequestNumber(u64::from(epoch) + 1);
            let op = Wish::ConfirmLoss(loss.map_or(OpNumber(0), |loss| loss.op)).encode();
            let token = proof(&self.key, self.group, request, &op);
            let question = Question {
                client: ClientId::GROUP,
                token,
                request,
            };
            self.ask(question, &op)?;
            let round = Instant::now() + AGAIN;
            while let Some((answer, _)) = self.answer(question, round)? {
                reason.get_or_insert_with(|| NO_PRIMARY.to_owned());
                match answer {
                    Answer::Group(GroupReply::Loss(Some(open)))
                        if loss.is_none_or(|known| known == open) =>
                    {
                        (loss, reason) =
                            (Some(open), Some("the confirmation isn't committed".into()));
                    }
                    Answer::Group(GroupReply::Loss(_)) => return Ok(loss),
                    Answer::Group(GroupReply::Members(now)) => epoch = now.number,
                    Answer::Group(GroupReply::Refused(why)) => {
                        return Err(MembershipError::Refused(why));
                    }
                    Answer::Old => return Err(MembershipError::TooOld),
                    Answer::Group(_) | Answer::Elsewhere => {}
                }
            }
            thread::sleep(round.saturating_duration_since(Instant::now()));
        }
        Err(reason.map_or(MembershipError::NoKey, MembershipError::NotYet))
    }
}
