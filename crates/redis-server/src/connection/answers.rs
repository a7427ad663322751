//! Turns the group's answers into the client's bytes.

use electrode_store::SharedString;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::Words;

use super::listen::publishes_in;
use super::{Connection, FULL, Purpose};
use crate::clients::Order;
use crate::protocol::encode;
use crate::request::{Contents, Outcome};
use crate::room::Lease;
use crate::service::{Service, Statistics};

/// Answers of more bytes are encoded bit by bit, as the client takes them.
const AT_ONCE: usize = 256 << 10;

const NO_ROOM: &str =
    "TRYAGAIN no room for the reply: too many long commands and replies at a time";

/// Long answers, and how many of their bytes have been encoded.
#[derive(Debug)]
pub(super) struct Rest {
    answers: Vec<u8>,
    done: usize,
    _lease: Lease,
}

impl Connection {
    /// `errors` is the number of error replies so far.
    pub(super) fn on_answers(&mut self, service: &mut Service, outcome: Outcome<'_>, errors: u64) {
        let done = match outcome {
            Outcome::Executed { commands, answers } if commands > 0 => {
                if self.request.contents.contains(Contents::PUBLISH) {
                    self.say_with_audiences(service, answers);
                } else if self.request.writes() {
                    self.say_answers(service, answers);
                } else if !self.try_to_say(service, answers) {
                    (0..commands).for_each(|_| self.say(&Answer::Error(NO_ROOM)));
                }
                self.note_failures(service, errors, answers);
                commands as usize
            }
            Outcome::String(string) => {
                if self.replies.are_wanted() {
                    let place = encode::bulk_without_bytes(string.bytes(), &mut self.output);
                    self.string = Some((place, string.clone()));
                }
                1
            }
            Outcome::Failed { sent, .. } => {
                let count = self.request.unanswered();
                (0..count).for_each(|at| self.say(&Answer::Error(&outcome.error(at < sent))));
                count
            }
            Outcome::Refused(_) | Outcome::Executed { .. } | Outcome::Aborted => {
                self.say(&Answer::Error(&outcome.error(true)));
                1
            }
        };
        self.request.skip(done);
        if self.is_gathering() && !self.is_killed(service) {
            self.ask(service, Purpose::Answers);
        } else {
            if !self.request.cached.is_empty() {
                let cached = std::mem::take(&mut self.request.cached);
                self.track_after(service, &cached);
            }
            self.request.clear();
        }
    }

    /// Says the items of answers. Without room for them the client is given up: it would take any later
    /// answer for one of these.
    pub(super) fn say_answers(&mut self, service: &mut Service, answers: &[u8]) {
        if !self.try_to_say(service, answers) {
            service.hub.clients.order(self.client.id, Order::Close);
        }
    }

    /// False: there is no room for them, and nothing was said.
    fn try_to_say(&mut self, service: &Service, answers: &[u8]) -> bool {
        if answers.len() <= AT_ONCE || !self.replies.are_wanted() {
            self.output.reserve(answers.len().min(AT_ONCE) * 5 / 4);
            self.say_all(Answers::new(answers));
            return true;
        }
        let (lease, mut copy) = (service.room.take_for_reply(answers.len()), Vec::new());
        let Some(lease) = lease.filter(|_| copy.try_reserve_exact(answers.len()).is_ok()) else {
            return false;
        };
        copy.extend_from_slice(answers);
        self.rest = Some(Rest {
            answers: copy,
            done: 0,
            _lease: lease,
        });
        true
    }

    /// Whether it has so much to send that it stops working.
    pub(crate) fn is_full(&self) -> bool {
        self.output.len() >= FULL || self.string.is_some()
    }

    /// Whether its output is a part of a long reply, for which it has got room.
    pub(crate) fn is_in_long_reply(&self) -> bool {
        self.rest.is_some()
    }

    /// The length of all that it has to send.
    pub(crate) fn output_bytes(&self) -> usize {
        self.output.len() + self.string.as_ref().map_or(0, |(_, string)| string.bytes())
    }

    /// Those bytes, if no long string is among them.
    pub(crate) fn plain_output(&self) -> Option<&[u8]> {
        self.string.is_none().then_some(&self.output)
    }

    /// Those bytes, from an offset on.
    pub(crate) fn output_from(&self, offset: usize) -> impl Iterator<Item = &[u8]> {
        let (place, string) = match &self.string {
            Some((place, string)) => (*place, Some(string)),
            None => (0, None),
        };
        let within = offset
            .saturating_sub(place)
            .min(string.map_or(0, SharedString::bytes));
        let chunks = string
            .into_iter()
            .flat_map(move |string| string.chunks(within));
        let (before, after) = (
            &self.output[offset.min(place)..place],
            &self.output[(offset - within).max(place)..],
        );
        [before]
            .into_iter()
            .chain(chunks)
            .chain([after])
            .filter(|bytes| !bytes.is_empty())
    }

    /// All of them were sent. An idle connection keeps only a small buffer.
    pub(crate) fn clear_output(&mut self) {
        const KEPT_BYTES: usize = 2 << 10;
        if self.output.capacity() > KEPT_BYTES {
            self.output = Vec::new();
        }
        self.output.clear();
        self.string = None;
    }

    /// Encodes long answers until there is enough to send.
    pub(super) fn encode_rest(&mut self) {
        let Some(rest) = &mut self.rest else {
            return;
        };
        let mut answers = Answers::new(&rest.answers[rest.done..]);
        while self.output.len() < FULL {
            let Some(item) = answers.next() else {
                self.rest = None;
                return;
            };
            self.protocol.put(&item, &mut self.output);
        }
        rest.done = rest.answers.len() - answers.as_bytes().len();
        if rest.done == rest.answers.len() {
            // The output takes its room.
            self.rest = None;
        }
    }

    /// The store doesn't know how many clients hear a message.
    fn say_with_audiences(&mut self, service: &Service, answers: &[u8]) {
        let commands = std::mem::take(&mut self.request.commands);
        let (mut list, mut words) = (commands.list(), Words::new());
        let mut answers = Answers::new(answers);
        while let Some(answer) = answers.next_command()
            && list.next_into(&mut words)
        {
            match publishes_in(words[0]) {
                Some(kind) => self.say_audience(service, kind, words[1], answer),
                None => self.say_all(answer),
            }
        }
        drop(words);
        self.request.commands = commands;
    }

    pub(super) fn say(&mut self, item: &Answer<'_>) {
        self.say_all([*item]);
    }

    /// Says OK, or the error.
    pub(super) fn say_done(&mut self, done: Result<(), impl AsRef<str>>) {
        self.say(&match &done {
            Ok(()) => Answer::Status("OK"),
            Err(error) => Answer::Error(error.as_ref()),
        });
    }

    pub(super) fn say_count(&mut self, count: usize) {
        self.say(&Answer::Integer(i64::try_from(count).unwrap_or(i64::MAX)));
    }

    /// Begins an array.
    pub(super) fn say_array(&mut self, count: usize) {
        self.say(&Answer::Array(u32::try_from(count).unwrap_or(u32::MAX)));
    }

    /// Answers a command, if the client wants that.
    pub(super) fn say_all<'a>(&mut self, items: impl IntoIterator<Item = Answer<'a>>) {
        if self.replies.are_wanted() {
            self.tell(items);
        }
    }

    /// Tells the client something, whether it wants answers or not.
    pub(super) fn tell<'a>(&mut self, items: impl IntoIterator<Item = Answer<'a>>) {
        let items = items.into_iter().inspect(|item| {
            if let Answer::Error(text) = item {
                self.uncounted_errors.push(Statistics::code_of(text));
                self.errors += 1;
            }
        });
        self.protocol.put_all(items, &mut self.output);
    }
}
