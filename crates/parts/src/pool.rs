//! Messages that are arriving in parts, from one replica or from all clients together, and those
//! that arrived lately.
//!
//! A complete message is kept for a while. If the answer got lost, its sender sends the message
//! again, and then only one part of it. A full pool drops complete messages first, and then the
//! oldest incomplete ones.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::net::SocketAddr;

use electrode_vr::Time;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::HEADER_BYTES;
use electrode_wire::header::FLAG_AGAIN;
use electrode_wire::part::{Missing, Part};

use crate::assembly::{Arrived, Assembly};
use crate::parts::{Counts, Refused};
use crate::{MS, US};

/// How long no part arrives before missing ones are asked for, in nanoseconds: before the message's
/// end has arrived, and after.
const QUIET: u64 = 2 * MS;
const AFTER_END: u64 = 500 * US;
/// The least and the most time to wait for an answer, before the same question is asked again.
const PATIENCE: u64 = 4 * MS;
const MOST_PATIENCE: u64 = 64 * MS;
/// Questions in a row without an answer. After that the sender has to send the message again.
const ATTEMPTS: u32 = 8;
/// Names of forgotten messages may stay in the queues until there are so many more of them than
/// messages.
const GONE: usize = 64;

/// A message's source address, and its id there.
pub(crate) type Name = (SocketAddr, u64);

/// The messages of one replica, or of all clients.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pool {
    most: usize,
    weight: usize,
    messages: HashMap<Name, Coming>,
    coming: VecDeque<Name>,
    whole: VecDeque<Name>,
    timers: BinaryHeap<Reverse<(Time, Name)>>,
    /// Smoothed time from a question to its answer, in nanoseconds.
    round_trip: u64,
}

#[derive(Clone, Debug)]
struct Coming {
    assembly: Assembly,
    /// The valid timer, if there is one; others in the queue are stale.
    timer: Option<Time>,
    /// Whether a part has come since the last [`Pool::expire`].
    is_used: bool,
}

impl Pool {
    /// A pool of `most` bytes.
    pub(crate) fn new(most: usize) -> Pool {
        Pool {
            most,
            ..Pool::default()
        }
    }

    /// Present size and greatest size, in bytes.
    pub(crate) fn fill(&self) -> (usize, usize) {
        (self.weight, self.most)
    }

    /// Takes a part. Returns the message's name if it is complete now, or is complete and was sent
    /// again.
    pub(crate) fn take(
        &mut self,
        now: Time,
        source: SocketAddr,
        part: &Part<'_>,
        counts: &mut Counts,
    ) -> Result<Option<Name>, Refused> {
        let id = if kept(Rule::PartsOfOneMessage) {
            part.id
        } else {
            0
        };
        let name = (source, id);
        let again = part.envelope.flags & FLAG_AGAIN != 0;
        if !self.messages.contains_key(&name) {
            self.coming.push_back(name);
            let (assembly, timer) = (Assembly::new(part), None);
            self.weight += assembly.weight();
            self.messages.insert(
                name,
                Coming {
                    assembly,
                    timer,
                    is_used: true,
                },
            );
        }
        let coming = self
            .messages
            .get_mut(&name)
            .expect("it is there, or was just made");
        coming.is_used = true;
        if coming.assembly.is_whole() {
            counts.duplicates += u64::from(!again);
            return Ok(again.then_some(name));
        }
        let assembly = &mut coming.assembly;
        let before = assembly.weight();
        let arrived = assembly.take(part);
        assembly.came += HEADER_BYTES + part.bytes.len();
        match arrived {
            Arrived::Contradicts => {
                self.forget(name);
                return Err(Refused::Contradicts);
            }
            Arrived::TooManyPieces => {
                self.forget(name);
                return Err(Refused::TooManyPieces);
            }
            Arrived::Known => {
                counts.duplicates += 1;
                if again && assembly.asked_at.plus(PATIENCE.max(2 * self.round_trip)) <= now {
                    // Each retransmission allows one more question, however many had no answer.
                    assembly.attempts = assembly.attempts.min(ATTEMPTS - 1);
                    assembly.ask_at = Some(now);
                    self.set_timer(name);
                }
                return Ok(None);
            }
            Arrived::New | Arrived::Whole => {}
        }
        self.learn_round_trip(now, name);
        let assembly = &mut self.messages.get_mut(&name).expect("it is there").assembly;
        assembly.attempts = 0;
        let quiet = if assembly.has_end() { AFTER_END } else { QUIET };
        // A retransmission is one part only: no others are on their way.
        let wait = if again { 0 } else { quiet };
        assembly.ask_at = Some(now.plus(wait));
        self.weight = self.weight + assembly.weight() - before;
        if arrived == Arrived::Whole {
            assembly.ask_at = None;
            self.whole.push_back(name);
        } else {
            self.set_timer(name);
        }
        self.make_room(name, counts);
        Ok((arrived == Arrived::Whole).then_some(name))
    }

    fn learn_round_trip(&mut self, now: Time, name: Name) {
        let assembly = &self.messages[&name].assembly;
        if assembly.attempts == 1 {
            let sample = now.0.saturating_sub(assembly.asked_at.0).min(MOST_PATIENCE);
            self.round_trip = (7 * self.round_trip + sample) / 8;
        }
    }

    /// The bytes of a complete message.
    pub(crate) fn bytes(&self, name: Name) -> &[u8] {
        let coming = self.messages.get(&name);
        coming.map_or(&[], |coming| coming.assembly.bytes())
    }

    /// Forgets a message. If its sender sends it again, it is received anew.
    pub(crate) fn forget(&mut self, name: Name) {
        if let Some(coming) = self.messages.remove(&name) {
            self.weight -= coming.assembly.weight();
        }
        let (messages, most) = (&self.messages, 2 * self.messages.len() + GONE);
        for queue in [&mut self.coming, &mut self.whole] {
            if queue.len() > most {
                queue.retain(|name| messages.contains_key(name));
            }
        }
    }

    /// Forgets the complete messages of which no part has come since the last call.
    pub(crate) fn expire(&mut self) {
        self.messages.retain(|_, coming| {
            let stays = std::mem::take(&mut coming.is_used) || !coming.assembly.is_whole();
            self.weight -= if stays { 0 } else { coming.assembly.weight() };
            stays
        });
        for queue in [&mut self.coming, &mut self.whole] {
            queue.retain(|name| self.messages.contains_key(name));
        }
    }

    /// Drops old messages until there is room, but never `newest`.
    fn make_room(&mut self, newest: Name, counts: &mut Counts) {
        while self.weight > self.most {
            let oldest = oldest_but(&mut self.whole, newest)
                .or_else(|| oldest_but(&mut self.coming, newest));
            let Some(oldest) = oldest else {
                return;
            };
            let coming = self.messages.get(&oldest);
            counts.evicted += u64::from(coming.is_some_and(|it| !it.assembly.is_whole()));
            self.forget(oldest);
        }
    }

    fn set_timer(&mut self, name: Name) {
        let Some(coming) = self.messages.get_mut(&name) else {
            return;
        };
        let Some(at) = coming.assembly.ask_at else {
            return;
        };
        if coming.timer.is_none_or(|timer| at < timer) {
            coming.timer = Some(at);
            self.timers.push(Reverse((at, name)));
        }
    }

    /// The time of the next timer.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.timers.peek().map(|Reverse((at, _))| *at)
    }

    /// The next question that is due, and its address. `sender` is the own index.
    pub(crate) fn question(
        &mut self,
        now: Time,
        sender: u8,
        counts: &mut Counts,
    ) -> Option<(SocketAddr, Missing)> {
        while let Some(Reverse((at, name))) = self.timers.peek().copied() {
            // The next timer is mostly that of a complete message. It is removed here, so that the
            // process doesn't wake up for it.
            let counted = self
                .messages
                .get(&name)
                .is_some_and(|coming| coming.timer == Some(at) && coming.assembly.ask_at.is_some());
            if at > now && counted {
                return None;
            }
            self.timers.pop();
            let Some(coming) = self
                .messages
                .get_mut(&name)
                .filter(|it| it.timer == Some(at))
            else {
                continue;
            };
            coming.timer = None;
            match coming.assembly.ask_at {
                None => continue,
                Some(ask_at) if ask_at > now => {
                    self.set_timer(name);
                    continue;
                }
                Some(_) => {}
            }
            if let Some(question) = self.ask(now, name, sender, counts) {
                return Some((name.0, question));
            }
        }
        None
    }

    fn ask(&mut self, now: Time, name: Name, sender: u8, counts: &mut Counts) -> Option<Missing> {
        let assembly = &mut self.messages.get_mut(&name)?.assembly;
        assembly.ask_at = None;
        if assembly.attempts >= ATTEMPTS || !kept(Rule::MissingPartsAsked) {
            counts.given_up += 1;
            return None;
        }
        let ranges = assembly.missing();
        let bytes = HEADER_BYTES + 8 * ranges.len();
        // The source address may be forged: questions send no more bytes there than arrived from
        // it.
        if assembly.asked_bytes + bytes > assembly.came {
            counts.given_up += 1;
            return None;
        }
        assembly.asked_bytes += bytes;
        assembly.asked_at = now;
        let patience = PATIENCE.max(2 * self.round_trip) << assembly.attempts;
        assembly.attempts += 1;
        assembly.ask_at = Some(now.plus(patience.min(MOST_PATIENCE)));
        let mut envelope = assembly.envelope;
        envelope.sender = sender;
        envelope.flags &= !FLAG_AGAIN;
        self.set_timer(name);
        counts.asked += 1;
        Some(Missing {
            envelope,
            id: name.1,
            number: now.0,
            ranges,
        })
    }
}

fn oldest_but(queue: &mut VecDeque<Name>, newest: Name) -> Option<Name> {
    let at = queue.iter().position(|name| *name != newest)?;
    queue.remove(at)
}
