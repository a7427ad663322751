//! A new primary calls, in the step in which it begins to lead, the clients that it sent away
//! lately.

use std::collections::{BTreeSet, VecDeque};

use electrode_vr::{ClientId, Reply, SENT_AWAY, Time, Token};

use super::{Rule, Verdict};

pub(super) const RULE: Rule = Rule {
    name: "who begins to lead calls the clients that it sent away lately",
    source: "docs/internals/protocol.md rule 26",
};

/// The calls that one life of a replica owes its clients.
#[derive(Clone, Debug, Default)]
pub(super) struct SentAway {
    /// The clients that were sent away, and when by the replica's own clock. The oldest are first,
    /// and there are at most as many as replicas remember.
    asked: VecDeque<(Time, ClientId, Token)>,
    /// The clients that the replica has to call in this step.
    owed: BTreeSet<(ClientId, Token)>,
}

impl SentAway {
    /// The replica answers a client; `leads` says whether it is a normal primary.
    pub(super) fn replied(
        &mut self,
        now: Time,
        (client, token): (ClientId, Token),
        leads: bool,
        reply: &Reply,
    ) {
        self.owed.remove(&(client, token));
        if !leads && matches!(reply, Reply::NotPrimary | Reply::Unavailable) {
            if self.asked.len() == SENT_AWAY {
                self.asked.pop_front();
            }
            self.asked.push_back((now, client, token));
        }
    }

    /// The replica begins to lead; `patience` is how long clients are remembered.
    pub(super) fn begins_to_lead(&mut self, now: Time, patience: u64) {
        let asked = std::mem::take(&mut self.asked).into_iter();
        let lately = asked.filter(|(at, ..)| at.plus(patience) > now);
        self.owed = lately.map(|(_, client, token)| (client, token)).collect();
    }

    /// The step is over, so no call may be left.
    pub(super) fn check(&mut self, node: usize) -> Verdict {
        match std::mem::take(&mut self.owed).first() {
            None => Ok(()),
            Some((client, _)) => Err(format!(
                "replica {node} leads, and tells client {} nothing that it sent away a moment before",
                client.0
            )),
        }
    }
}
