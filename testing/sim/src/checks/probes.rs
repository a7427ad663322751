//! A primary answers a read without a lease and without the log only after f voters have confirmed its view.

use std::collections::{HashMap, HashSet};

use electrode_vr::message::ReadProbeOk;
use electrode_vr::{ClientId, Members, Message, RequestNumber, View};

use super::{Rule, Verdict};

pub(super) const RULE: Rule = Rule {
    name: "f voters were normal in a primary's view after a read had arrived there",
    source: "docs/internals/protocol.md, rule 57",
};

type Read = (ClientId, RequestNumber);

#[derive(Clone, Copy, Debug)]
struct Arrival {
    /// The number of replies to probes until then.
    replies: u64,
    /// The newest view that had begun.
    newest: View,
}

/// The reads at primaries, and the replies to probes.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// The first arrival of each read in each view.
    arrivals: HashMap<(View, Read), Arrival>,
    /// The reads that were in a Prepare.
    ordered: HashSet<Read>,
    replies: u64,
    /// The place of each backup's last reply in each view, among all replies.
    last_replies: HashMap<(View, usize), u64>,
    /// How many reads were answered after a probe.
    pub(crate) confirmed: u64,
}

impl Probes {
    /// A read reaches the primary of `view`.
    pub(super) fn arrived(&mut self, read: Read, view: View, newest: Option<View>) {
        let arrival = Arrival {
            replies: self.replies,
            newest: newest.unwrap_or(view),
        };
        self.arrivals.entry((view, read)).or_insert(arrival);
    }

    /// A message leaves a replica or its kernel. `may_confirm` says whether that may confirm a view.
    pub(super) fn sent(
        &mut self,
        node: usize,
        message: &Message,
        may_confirm: impl FnOnce(View) -> bool,
    ) -> Verdict {
        match message {
            Message::Prepare(prepare) => {
                let reads = prepare.entries.iter().filter(|entry| entry.is_read());
                self.ordered
                    .extend(reads.map(|entry| (entry.client, entry.request)));
            }
            Message::ReadProbeOk(ReadProbeOk(probe)) => {
                if !may_confirm(probe.view) {
                    return Err(format!(
                        "replica {node} confirms view {}, whose backup it isn't",
                        probe.view
                    ));
                }
                self.replies += 1;
                self.last_replies.insert((probe.view, node), self.replies);
            }
            _ => {}
        }
        Ok(())
    }

    /// The primary of `view` answers a read in a later step than that of its arrival.
    pub(super) fn answered(&mut self, read: Read, view: View, members: Members) -> Verdict {
        let arrival = self.arrivals.get(&(view, read));
        let Some(arrival) = arrival.filter(|_| !self.ordered.contains(&read)) else {
            return Ok(());
        };
        let node = members.own();
        if arrival.newest > view {
            return Err(format!(
                "replica {node} answers a read in view {view}; view {} had begun when it arrived",
                arrival.newest
            ));
        }
        let confirmations = members
            .voters()
            .filter(|voter| self.last_replies.get(&(view, voter.index())) > Some(&arrival.replies))
            .count();
        if confirmations < members.support() {
            return Err(format!(
                "replica {node} answers a read in view {view}, which {confirmations} voters have confirmed since it arrived"
            ));
        }
        self.confirmed += 1;
        Ok(())
    }
}
