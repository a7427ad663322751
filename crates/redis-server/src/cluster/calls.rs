//! Requests to this group and to others, and their replies.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use electrode_store::cluster::{Reply, Shard};
use electrode_vr::{SplitMix64, Time};

/// The group that gets a request.
#[derive(Clone, Copy, Debug)]
pub enum To {
    /// This one.
    Own,
    /// Another.
    Shard(Shard),
}

/// A request that hasn't left yet.
#[derive(Debug)]
pub struct Outgoing {
    /// Its receiver.
    pub to: To,
    /// That one's replicas, as in a `shard` line; empty if they are unknown.
    pub addresses: Arc<str>,
    /// It names the result.
    pub token: u64,
    /// The op.
    pub op: Vec<u8>,
    /// In nanoseconds.
    pub timeout: u64,
}

type Mailbox = RefCell<Option<Result<Vec<u8>, String>>>;

/// A request under way. Dropping it abandons the reply.
#[derive(Debug)]
pub(crate) struct Ticket {
    mailbox: Rc<Mailbox>,
    deadline: Time,
}

impl Ticket {
    /// Takes a request that has ended out of its place. After an error it may still be executed.
    pub(crate) fn take(place: &mut Option<Ticket>, now: Time) -> Option<Result<Vec<u8>, String>> {
        let ticket = place.as_ref()?;
        let late = || (now >= ticket.deadline).then(|| Err("it doesn't reply".to_owned()));
        let ended = ticket.mailbox.take().or_else(late)?;
        *place = None;
        Some(ended)
    }

    /// The same for an op of the cluster.
    pub(crate) fn reply(place: &mut Option<Ticket>, now: Time) -> Option<Reply> {
        Some(Ticket::take(place, now)?.map_or_else(Reply::Later, |it| Reply::decode(&it)))
    }

    /// Whether no request is under way there any more.
    pub(crate) fn is_free(place: &mut Option<Ticket>, now: Time) -> bool {
        Ticket::take(place, now);
        place.is_none()
    }
}

/// A primary's requests.
#[derive(Debug, Default)]
pub struct Calls {
    /// Those that have to be sent.
    pub outgoing: Vec<Outgoing>,
    /// Where each other group is taken to be.
    pub(super) addresses: BTreeMap<Shard, Arc<str>>,
    waiting: BTreeMap<u64, Weak<Mailbox>>,
    /// Whether a reply has come since this was last taken.
    pub(crate) has_news: bool,
    random: SplitMix64,
}

impl Calls {
    /// None is under way.
    #[must_use]
    pub fn new(entropy: u64) -> Calls {
        Calls {
            random: SplitMix64(entropy),
            ..Calls::default()
        }
    }

    /// A random number other than 0.
    pub(crate) fn random(&mut self) -> u64 {
        self.random.next() | 1
    }

    pub(crate) fn send(&mut self, to: To, op: Vec<u8>, now: Time, timeout: u64) -> Ticket {
        let (token, mailbox) = (self.random(), Rc::default());
        self.waiting.retain(|_, it| it.strong_count() > 0);
        self.waiting.insert(token, Rc::downgrade(&mailbox));
        let addresses = match to {
            To::Own => None,
            To::Shard(shard) => self.addresses.get(&shard).cloned(),
        };
        self.outgoing.push(Outgoing {
            to,
            addresses: addresses.unwrap_or_default(),
            token,
            op,
            timeout,
        });
        // The session's own error says more, so it gets time to come first.
        let deadline = now.plus(timeout + timeout / 4);
        Ticket { mailbox, deadline }
    }

    /// The same at other addresses than those at which the group is taken to be.
    pub(super) fn send_at(
        &mut self,
        (to, addresses): (To, &str),
        op: Vec<u8>,
        now: Time,
        timeout: u64,
    ) -> Ticket {
        let ticket = self.send(to, op, now, timeout);
        self.outgoing.last_mut().expect("it was pushed").addresses = addresses.into();
        ticket
    }

    pub(crate) fn waits_for(&self, token: u64) -> bool {
        self.waiting.contains_key(&token)
    }

    /// Takes the result of a request, or why there is none.
    pub fn on_result(&mut self, token: u64, result: Result<Vec<u8>, String>) {
        if let Some(mailbox) = self.waiting.remove(&token).and_then(|it| it.upgrade()) {
            mailbox.replace(Some(result));
            self.has_news = true;
        }
    }
}
