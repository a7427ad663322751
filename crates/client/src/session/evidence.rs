//! What is known about the delivery of datagrams, so that an error claims neither too much nor too
//! little.

use electrode_vr::{GroupId, MAX_REPLICAS, ReplicaId};

use crate::RequestError;

/// Counts of sent datagrams, and the group that answered last.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Per replica, the datagrams that left and weren't reported as undeliverable.
    outstanding: [u64; MAX_REPLICAS],
    /// Whether a reply has come. The counts can't show that: each fragment may be reported.
    has_arrived: bool,
    /// The group of the last reply, if it is another than ours.
    foreign: Option<GroupId>,
}

impl Evidence {
    pub(super) fn sent(&mut self, to: ReplicaId) {
        self.outstanding[to.index()] += 1;
    }

    /// Notes that a datagram didn't leave, or came back. It isn't known which one. So the only
    /// certain conclusion is that none has ever arrived.
    pub(super) fn undelivered(&mut self, to: ReplicaId) {
        if let Some(outstanding) = self.outstanding.get_mut(to.index()) {
            *outstanding = outstanding.saturating_sub(1);
        }
    }

    pub(super) fn heard(&mut self, foreign: Option<GroupId>) {
        (self.has_arrived, self.foreign) = (true, foreign);
    }

    /// The error of a request that waited for its session until its deadline.
    pub(super) fn judge_unsent(&self, expected: GroupId, waited_ms: u64) -> RequestError {
        match self.judge(expected, waited_ms) {
            RequestError::DeadlineUnknown { waited_ms } => RequestError::NotSent { waited_ms },
            known => known,
        }
    }

    /// The error of a request that was in flight until its deadline.
    pub(super) fn judge(&self, expected: GroupId, waited_ms: u64) -> RequestError {
        if !self.has_arrived && self.outstanding.iter().all(|outstanding| *outstanding == 0) {
            RequestError::Unavailable { waited_ms }
        } else if let Some(found) = self.foreign {
            RequestError::WrongGroup { expected, found }
        } else {
            RequestError::DeadlineUnknown { waited_ms }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_fragments_never_undo_a_reply() {
        for is_answered in [false, true] {
            let mut evidence = Evidence::default();
            evidence.sent(ReplicaId(0));
            if is_answered {
                evidence.heard(None);
            }
            (0..700).for_each(|_| evidence.undelivered(ReplicaId(0)));
            assert_eq!(evidence.judge(GroupId(1), 5).outcome_unknown(), is_answered);
        }
    }
}
