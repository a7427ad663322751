//! The operator's confirmation that a group may have lost writes, or may lose them to go on (docs/internals/adaptive.md,
//! rules 53 and 55).

use std::thread;
use std::time::{Duration, Instant};

use electrode_vr::{GroupReply, Loss, OpNumber, ReplicaId, Wish};

use super::{AGAIN, Answer, Membership, MembershipError};

/// Why a group that answers doesn't serve, if no replica gives a reason.
const NO_VIEW: &str = "no view has started; `electrode status` shows what each replica waits for. The new primary needs 0.6.0 or later";

/// Why a group that answers confirms nothing.
const NOT_SERVING: &str = "the group doesn't serve; see `electrode status`. If it waits for voters that won't return, name them with --without";

impl Membership {
    /// Sends an admin request to all replicas, and returns the replies of one round.
    fn round_of(&mut self, epoch: u32, wish: &Wish) -> Result<Vec<Answer>, MembershipError> {
        let (question, sent) = self.send_admin_request(epoch, wish);
        let until = Instant::now() + AGAIN;
        let mut answers = Vec::new();
        while answers.len() < sent
            && let Some((answer, _)) = self.answer(question, until)?
        {
            answers.push(answer);
        }
        thread::sleep(until.saturating_duration_since(Instant::now()));
        Ok(answers)
    }

    /// Lets a majority that waits for these voters go on without them. Returns when the group serves, with its
    /// unconfirmed loss. A group that needs no permission loses nothing.
    ///
    /// # Errors
    /// The majority can't go on safely, it doesn't serve in this time, or the key is wrong.
    pub fn start_without(
        &mut self,
        absent: &[ReplicaId],
        timeout: Duration,
    ) -> Result<Option<Loss>, MembershipError> {
        let until = Instant::now() + timeout;
        let mut epoch = self.members(timeout)?.number;
        let (mut last_normal, mut reason) = (None, None);
        while Instant::now() < until {
            let absent = absent.to_vec();
            let permission = Wish::StartWithout {
                absent,
                last_normal,
            };
            // Confirming op 0 only reports the loss.
            let mut answers = self.round_of(epoch, &Wish::ConfirmLoss(OpNumber(0)))?;
            let is_loss = |answer: &Answer| matches!(answer, Answer::Group(GroupReply::Loss(_)));
            if !answers.iter().any(is_loss) {
                answers.extend(self.round_of(epoch, &permission)?);
            }
            for answer in answers {
                reason.get_or_insert_with(|| NO_VIEW.to_owned());
                match answer.accepted()? {
                    Some(GroupReply::Loss(loss)) => return Ok(loss),
                    // The operator has accepted this loss, and not that of a later power cut.
                    Some(GroupReply::Waiting(view)) => last_normal = last_normal.or(view),
                    Some(GroupReply::Members(now)) => epoch = now.number,
                    Some(GroupReply::NotYet(why)) => reason = Some(why),
                    _ => {}
                }
            }
        }
        Err(reason.map_or(MembershipError::NoKey, MembershipError::NotYet))
    }

    /// Confirms the group's loss, and returns it; `None` if there is none. A loss that happens meanwhile stays.
    ///
    /// # Errors
    /// No primary has committed the confirmation in this time, or the key is wrong.
    pub fn confirm_loss(&mut self, timeout: Duration) -> Result<Option<Loss>, MembershipError> {
        let until = Instant::now() + timeout;
        let mut epoch = self.members(timeout)?.number;
        let (mut loss, mut reason): (Option<Loss>, _) = (None, None);
        while Instant::now() < until {
            let wish = Wish::ConfirmLoss(loss.map_or(OpNumber(0), |loss| loss.op));
            for answer in self.round_of(epoch, &wish)? {
                reason.get_or_insert_with(|| NOT_SERVING.to_owned());
                match answer.accepted()? {
                    Some(GroupReply::Loss(Some(open)))
                        if loss.is_none_or(|known| known == open) =>
                    {
                        (loss, reason) =
                            (Some(open), Some("the confirmation isn't committed".into()));
                    }
                    Some(GroupReply::Loss(_)) => return Ok(loss),
                    Some(GroupReply::Members(now)) => epoch = now.number,
                    _ => {}
                }
            }
        }
        Err(reason.map_or(MembershipError::NoKey, MembershipError::NotYet))
    }
}
