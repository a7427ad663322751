//! Messages that were lately sent in parts, for receivers that lack some. Their memory is bounded;
//! the oldest one is dropped first.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;

use electrode_vr::rules::{Rule, kept};
use electrode_wire::cipher::Trailer;
use electrode_wire::part::Missing;
use electrode_wire::{HEADER_BYTES, Header, Kind};
use zerocopy::FromBytes;

use crate::paths::{Identity, SMALL, identity};

/// How many times a message's length may be sent again to one address.
const AGAIN: usize = 4;
/// Most addresses that one message is sent to: those of a group.
const TARGETS: usize = electrode_vr::MAX_REPLICAS;
/// Numbers of answered questions that are remembered per message and address, to ignore duplicates.
const ANSWERED: usize = 8;
/// A message of more bytes than that is lost in part when a path carries less than was sent at once.
const LONG: usize = 32 << 10;
/// From this question on, the answer is in short parts: long ones may not get through.
const SHORT_FROM: u32 = 2;

/// The messages of one channel.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    most: usize,
    bytes: usize,
    messages: HashMap<u64, Message>,
    order: VecDeque<u64>,
    /// The newest message of each name.
    newest: HashMap<Name, u64>,
}

/// A message's identity and length. Messages of one name can still have different bodies.
type Name = (Identity, usize);

#[derive(Clone, Debug)]
struct Message {
    name: Option<Name>,
    bytes: Vec<u8>,
    /// Length of its first part.
    first: usize,
    targets: Vec<Target>,
    /// Whether it was sent or asked for since the last [`Sent::expire`].
    is_used: bool,
}

#[derive(Clone, Debug)]
struct Target {
    to: SocketAddr,
    /// The latest questions that were answered. Later ones needn't have higher numbers, since the
    /// clock of the replica that asks may have started again.
    answered: VecDeque<u64>,
    /// Number of questions that were answered.
    repairs: u32,
    /// Bytes that may still be sent again.
    left: usize,
}

/// How a message is to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sending {
    /// All of it, since it wasn't sent to this address before.
    Whole { id: u64 },
    /// Only one part, since all of it was sent to this address before. The receiver asks for parts
    /// that it lacks.
    Again { id: u64 },
}

/// The answer to a question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Repair {
    pub(crate) ranges: Vec<Range<usize>>,
    /// Whether to cut it into short parts.
    pub(crate) short: bool,
    /// For the second time all parts but the first are missing: long ones don't get through.
    pub(crate) nothing_long_came: bool,
    /// Much of a long message is missing: the path carries less than was sent at once.
    pub(crate) much_was_lost: bool,
}

/// Why a question isn't answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ignored {
    /// No such message was sent to that address, or it is forgotten.
    Unknown,
    /// It was answered already.
    Answered,
    /// More would be sent again than is allowed for one message.
    Spent,
}

impl Sent {
    pub(crate) fn new(most: usize) -> Sent {
        Sent {
            most,
            bytes: 0,
            messages: HashMap::new(),
            order: VecDeque::new(),
            newest: HashMap::new(),
        }
    }

    /// Present size and greatest size, in bytes.
    pub(crate) fn fill(&self) -> (usize, usize) {
        (self.bytes, self.most)
    }

    pub(crate) fn bytes(&self, id: u64) -> Option<&[u8]> {
        self.messages.get(&id).map(|message| &message.bytes[..])
    }

    /// Notes that a message is sent to `to`. `fresh` is its id if it is a new one; `first` is the
    /// length of its first part.
    pub(crate) fn note(
        &mut self,
        to: SocketAddr,
        bytes: &[u8],
        first: usize,
        fresh: u64,
    ) -> Sending {
        let target = Target {
            to,
            answered: VecDeque::new(),
            repairs: 0,
            left: AGAIN * bytes.len(),
        };
        let name = name(bytes);
        if let Some(id) = self.find(name, bytes)
            && let Some(message) = self.messages.get_mut(&id)
        {
            message.is_used = true;
            if message.targets.iter().any(|target| target.to == to) {
                return Sending::Again { id };
            }
            if message.targets.len() < TARGETS {
                message.targets.push(target);
                return Sending::Whole { id };
            }
        }
        self.bytes += bytes.len();
        self.order.push_back(fresh);
        if let Some(name) = name {
            self.newest.insert(name, fresh);
        }
        let message = Message {
            name,
            bytes: bytes.to_vec(),
            first,
            targets: vec![target],
            is_used: true,
        };
        self.messages.insert(fresh, message);
        while self.bytes > self.most && self.order.len() > 1 {
            self.forget_oldest();
        }
        Sending::Whole { id: fresh }
    }

    /// Forgets the messages that weren't used since the last call.
    pub(crate) fn expire(&mut self) {
        for _ in 0..self.order.len() {
            let oldest = self.messages.get_mut(&self.order[0]);
            match oldest.is_some_and(|it| std::mem::take(&mut it.is_used)) {
                true => self.order.rotate_left(1),
                false => self.forget_oldest(),
            }
        }
    }

    fn forget_oldest(&mut self) {
        let Some(id) = self.order.pop_front() else {
            return;
        };
        let Some(oldest) = self.messages.remove(&id) else {
            return;
        };
        self.bytes -= oldest.bytes.len();
        if let Some(name) = oldest.name
            && self.newest.get(&name) == Some(&id)
        {
            self.newest.remove(&name);
        }
    }

    /// The id of the same message, if it was sent before. Its commit number may differ, since that
    /// doesn't identify a Prepare.
    fn find(&self, name: Option<Name>, bytes: &[u8]) -> Option<u64> {
        if !kept(Rule::RepeatedByOnePart) {
            return None;
        }
        let id = *self.newest.get(&name?)?;
        let before = self.messages.get(&id)?;
        let is_same = before.bytes[HEADER_BYTES..] == bytes[HEADER_BYTES..];
        (is_same || is_encrypted_again(&before.bytes, bytes)).then_some(id)
    }

    /// The ranges that answer a question. Only addresses that the message was sent to get an
    /// answer, each question gets one, and all answers together are limited to a multiple of the
    /// message's length.
    pub(crate) fn repair(
        &mut self,
        from: SocketAddr,
        missing: &Missing,
    ) -> Result<Repair, Ignored> {
        let message = self.messages.get_mut(&missing.id).ok_or(Ignored::Unknown)?;
        let target = message
            .targets
            .iter_mut()
            .find(|target| (target.to.ip(), target.to.port()) == (from.ip(), from.port()))
            .ok_or(Ignored::Unknown)?;
        if target.answered.contains(&missing.number) {
            return Err(Ignored::Answered);
        }
        if target.answered.len() == ANSWERED {
            target.answered.pop_front();
        }
        target.answered.push_back(missing.number);
        message.is_used = true;
        let length = message.bytes.len();
        let mut ranges = Vec::with_capacity(missing.ranges.len());
        for range in &missing.ranges {
            let number = |at: u32| usize::try_from(at).unwrap_or(usize::MAX).min(length);
            let range = number(range.start)..number(range.end);
            if target.left < range.len() {
                // The target is forgotten, so a retransmission sends the whole message.
                message.targets.retain(|target| target.to != from);
                return Err(Ignored::Spent);
            }
            target.left -= range.len();
            ranges.push(range);
        }
        target.repairs += 1;
        let (first, again) = (message.first, target.repairs >= SHORT_FROM);
        // The last part may be a short one that arrived too.
        let nothing_long = match ranges.as_slice() {
            [range] => range.start == first && length - range.end < SMALL && range.len() >= SMALL,
            _ => false,
        };
        let lost: usize = ranges.iter().map(Range::len).sum();
        Ok(Repair {
            ranges,
            short: again,
            nothing_long_came: again && nothing_long,
            much_was_lost: length > LONG && lost > length / 8,
        })
    }
}

/// Whether two messages of one name are encryptions of the same, which differ by their nonces. Only of these
/// kinds the name says so. Either reply to a repeated read is a right one.
fn is_encrypted_again(before: &[u8], now: &[u8]) -> bool {
    let salt = |message| {
        let (header, _) = Header::ref_from_prefix(message).ok()?;
        let kind = Kind::try_from(header.kind);
        let is_named = matches!(kind, Ok(Kind::Prepare | Kind::Request | Kind::Reply));
        Some(Trailer::of(message).filter(|_| is_named)?.salt)
    };
    // Another salt may be of another key, and the receiver may have only that one.
    salt(before).is_some_and(|it| salt(now) == Some(it))
}

fn name(message: &[u8]) -> Option<Name> {
    let (header, _) = Header::ref_from_prefix(message).ok()?;
    Some((identity(header), message.len()))
}
