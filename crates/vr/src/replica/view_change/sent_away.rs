//! Clients that asked while there was no primary to help them (protocol.md, rule 26). The next
//! primary calls them.
//!
//! A client that gets no answer asks all replicas, but seldom. The replica that it asked (a backup
//! that knew of no other primary, or a replica amid a view change) may lead a moment later. Without
//! a call the client would find out only when it asks again.

use alloc::collections::{BTreeSet, VecDeque};

use crate::ids::Time;
use crate::message::Reply;
use crate::replica::Replica;
use crate::replica::normal::requests::Asker;
use crate::rules::{Rule, kept};

/// How many questions are remembered. Beyond it the oldest are forgotten, and their clients ask
/// again by themselves.
pub const SENT_AWAY: usize = 1024;

/// The latest such questions, the oldest first.
#[derive(Clone, Debug, Default, Hash)]
pub(in crate::replica) struct SentAway(VecDeque<(Time, Asker)>);

impl Replica<'_> {
    /// Tells a client to ask elsewhere, and remembers it.
    pub(in crate::replica) fn send_away(&mut self, asker: Asker, reply: Reply) {
        let SentAway(asked) = &mut self.sent_away;
        if asked.len() == SENT_AWAY {
            asked.pop_front();
        }
        asked.push_back((self.now, asker));
        self.reply(asker, reply);
    }

    /// This replica leads now, and tells each client that it sent away lately to come back, once. A
    /// client that asked longer ago has asked again since, here or elsewhere, or waits no more.
    pub(in crate::replica) fn call_back(&mut self) {
        let asked = core::mem::take(&mut self.sent_away.0);
        if !kept(Rule::ClientsCalledBack) {
            return;
        }
        let (now, patience) = (self.now, self.config.timing.view_change);
        let lately = asked.into_iter().rev();
        let lately = lately.take_while(|(at, _)| at.plus(patience) > now);
        let mut told = BTreeSet::new();
        for (_, asker) in lately {
            if told.insert((asker.client, asker.token)) {
                self.reply(asker, Reply::NotPrimary);
            }
        }
    }
}
