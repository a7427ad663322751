//! Passes each PUBLISH on to the other groups, in order. A message is sent once, so a failure loses it there.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use electrode_store::cluster::{Cluster, Shard, relay_ops};

use super::{Ticket, To, Turn};

/// Most bytes that wait for one group, besides the first message.
const QUEUED_BYTES: usize = 32 << 20;

/// From so many on the primary's publishers wait. The rest is room for the ops that are under way.
const BEHIND_BYTES: usize = 4 << 20;

/// What a message costs besides its bytes, so that an op has few enough.
const MESSAGE_BYTES: usize = 256;

/// An op takes no further message at this size.
const OP_BYTES: usize = 256 << 10;

/// A channel and a text.
type Message = Rc<(Vec<u8>, Vec<u8>)>;

fn size_of(message: &Message) -> usize {
    MESSAGE_BYTES + message.0.len() + message.1.len()
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Message>,
    bytes: usize,
    /// The parts of an op that haven't been sent.
    parts: VecDeque<Vec<u8>>,
    ticket: Option<Ticket>,
    /// Whether the log has the present loss.
    has_warned: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Relay(BTreeMap<Shard, Queue>);

impl Queue {
    fn lose(&mut self, shard: Shard, why: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!("the subscribers of shard {shard} may miss messages: {why}");
        }
    }
}

impl Relay {
    pub(crate) fn push(&mut self, cluster: &Cluster, channel: &[u8], text: &[u8]) {
        let message = Rc::new((channel.to_vec(), text.to_vec()));
        for shard in cluster.peers.keys() {
            let queue = self.0.entry(*shard).or_default();
            if queue.bytes >= QUEUED_BYTES {
                queue.lose(*shard, "it takes them too slowly");
                continue;
            }
            queue.bytes += size_of(&message);
            queue.messages.push_back(Rc::clone(&message));
        }
    }

    /// Whether publishers have to wait for a group that is up.
    pub(crate) fn is_behind(&self, cluster: &Cluster) -> bool {
        let is_up = |shard| cluster.peers.get(shard).is_some_and(|peer| !peer.is_silent);
        (self.0.iter()).any(|(shard, queue)| queue.bytes >= BEHIND_BYTES && is_up(shard))
    }

    pub(super) fn poll(&mut self, turn: &mut Turn<'_>) {
        for (shard, queue) in &mut self.0 {
            if let Some(Err(why)) = Ticket::take(&mut queue.ticket, turn.now) {
                queue.parts.clear();
                queue.lose(*shard, &why);
            }
            if queue.ticket.is_some() {
                continue;
            }
            if queue.parts.is_empty() && !queue.messages.is_empty() {
                let (mut taken, before) = (Vec::new(), queue.bytes);
                while before - queue.bytes < OP_BYTES
                    && let Some(message) = queue.messages.pop_front()
                {
                    queue.bytes -= size_of(&message);
                    taken.push(message);
                }
                let pairs = taken.iter().map(|it| (&it.0[..], &it.1[..]));
                queue.parts = relay_ops(pairs, turn.calls.random()).into();
            }
            let send = |op| {
                turn.calls
                    .send(To::Shard(*shard), op, turn.now, turn.times.0)
            };
            queue.ticket = queue.parts.pop_front().map(send);
        }
        self.0.retain(|_, queue| queue.ticket.is_some());
    }
}
