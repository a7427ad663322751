//! Commands that wait for an element: BLPOP and the like.
//!
//! The store never waits, so the connection sends the command again when it is the client's turn
//! (`hub::Waiters`). A client without a place in the queues polls instead.

use electrode_store::answer::{Answer, Answers};
use electrode_store::attempt_of;
use electrode_store::command::{Command, Flags, Group};
use electrode_store::watch::Attempt;
use electrode_vr::Time;

use super::{Connection, Purpose, Step};
use crate::clients::{Client, Order};
use crate::pubsub::{Item, Needs, NewEntries, Who};
use crate::request::{Cached, Call, Outcome};
use crate::room::Lease;
use crate::service::Service;

const MS: u64 = 1_000_000;

/// How long a client without a place waits before it tries again, in nanoseconds.
const POLL: u64 = 100 * MS;

/// The bytes of a waiting command that need no room. Every replica holds so many copies of the rest.
const FREE_BYTES: usize = 512;
const COPIES: usize = 6;

/// What a key takes in the queues, besides its bytes.
const KEY_BYTES: usize = 24;

/// A command that waits.
#[derive(Debug)]
pub(super) struct Blocked {
    command: &'static Command,
    call: Call,
    cached: Option<Cached>,
    /// The keys that may end its wait.
    keys: Vec<Vec<u8>>,
    needs: Needs,
    /// None: it waits for ever.
    end: Option<Time>,
    /// When it last found nothing.
    tried: Option<Time>,
    _room: Lease,
}

/// Whether a command waits for an element if it finds none.
pub(super) fn may_wait(command: &Command, words: &[&[u8]]) -> bool {
    command.flags.contains(Flags::BLOCKING)
        && (command.group != Group::Stream || block_option(words).is_some())
}

impl Blocked {
    pub(super) fn words(&self) -> Vec<&[u8]> {
        self.call.words()
    }

    /// Those that move an element have its new list behind the old one.
    fn moves(command: &Command) -> bool {
        command.keys.last == 2
    }

    /// The answer to an XREAD from the entries that have woken it. A client that caches the answer has to be tracked again,
    /// which takes the log.
    fn read_new_entries(&self, client: &mut Client) -> Option<Vec<u8>> {
        let entries = std::mem::take(&mut client.new_entries);
        self.cached
            .is_none()
            .then(|| entries.answer(&self.words()))?
    }

    /// The command goes on after these entries of its streams, which are its last words.
    fn go_on_from(&mut self, answers: &[u8]) {
        let ids = Answers::new(answers).filter_map(|item| match item {
            Answer::Bulk(id) => Some(id),
            _ => None,
        });
        let ids: Vec<&[u8]> = ids.collect();
        let mut words = self.call.words();
        words.truncate(words.len().saturating_sub(ids.len()).max(1));
        words.extend(ids);
        self.call = Call::new(&words);
    }
}

impl Connection {
    /// Begins a command that may wait.
    pub(super) fn block(
        &mut self,
        service: &mut Service,
        command: &'static Command,
        call: Call,
        cached: Option<Cached>,
    ) {
        let words = call.words();
        let bytes: usize = words.iter().map(|word| word.len() + KEY_BYTES).sum();
        let room = &service.blocked;
        let room = match bytes.checked_sub(FREE_BYTES) {
            Some(more) => room.take(COPIES * more),
            None => room.take_anyway(0),
        };
        let Some(_room) = room else {
            return self.say(&Answer::Error(
                "OOM there is no room for another blocked command with so many or so long keys",
            ));
        };
        let mut keys: Vec<_> = command
            .keys(&words)
            .into_iter()
            .map(<[u8]>::to_vec)
            .collect();
        if Blocked::moves(command) {
            keys.truncate(1);
        }
        let end = timeout(command, &words).map(|time| service.now.plus(time));
        let needs = match command.group {
            Group::Stream if command.flags.contains(Flags::READONLY) => Needs::Entry,
            Group::Stream => Needs::GroupEntry,
            Group::SortedSet => Needs::SortedSet,
            _ => Needs::List,
        };
        service.hub.clients[self.client.id].order.take();
        service.hub.clients[self.client.id].wants_element = true;
        // Messages may fill the output of a client that doesn't read. It must not get its group's only turn.
        let gets_messages = self.subscriptions.len() > 0
            || !self.caching.is_off()
            || service.monitors.contains(&self.client.id);
        let names_group = !gets_messages
            && needs == Needs::GroupEntry
            && words[1].eq_ignore_ascii_case(b"group")
            && !words[4..]
                .iter()
                .any(|word| word.eq_ignore_ascii_case(b"group"));
        service.hub.clients[self.client.id].consumer_group = names_group.then(|| words[2].to_vec());
        self.blocked = Some(Box::new(Blocked {
            command,
            call,
            cached,
            keys,
            needs,
            end,
            tried: None,
            _room,
        }));
        self.try_blocked(service);
    }

    /// Sends the waiting command again. False: there is none, or it is under way.
    pub(crate) fn try_blocked(&mut self, service: &mut Service) -> bool {
        let is_free = self.purpose.is_none()
            && !service.is_draining()
            && service.hub.clients[self.client.id].order <= Some(Order::Retry);
        let Some(blocked) = self.blocked.as_ref().filter(|_| is_free) else {
            return false;
        };
        service.hub.clients[self.client.id].order.take();
        service.hub.clients[self.client.id].new_entries = NewEntries::default();
        self.request.push(blocked.command, &blocked.call.words());
        self.request.cached.extend(blocked.cached.clone());
        // The log gives the client its place.
        self.request.need_log();
        self.request.notice.push(Item::Take {
            client: self.client.id,
            db: self.db,
            keys: blocked.keys.clone(),
            needs: blocked.needs,
        });
        self.ask(service, Purpose::Element);
        true
    }

    /// Whether a blocking command has found nothing, and waits.
    pub(crate) fn is_waiting(&self) -> bool {
        self.blocked.as_ref().is_some_and(|it| it.tried.is_some())
    }

    pub(super) fn on_element(&mut self, service: &mut Service, outcome: Outcome<'_>) {
        let Some(blocked) = &mut self.blocked else {
            return;
        };
        let Outcome::Executed { answers, .. } = outcome else {
            // At a drain a command that had no effect is withdrawn without a reply.
            let is_unsent = matches!(outcome, Outcome::Failed { unknown: false, .. });
            if !(is_unsent && service.is_draining()) {
                self.say(&Answer::Error(&outcome.error(true)));
            }
            return self.stop_waiting(service, true);
        };
        // A key of another type ends no wait, unless one of the keys is ready.
        let attempt = attempt_of(&self.request.unit(&[]), answers);
        let wanted = match blocked.needs {
            Needs::List => "list",
            Needs::SortedSet => "zset",
            Needs::Entry | Needs::GroupEntry => "stream",
        };
        let is_ready = |key: &Vec<u8>| {
            let found = service.machine.store().describe(self.db, key);
            found.is_some_and(|(type_name, _)| type_name == wanted)
        };
        let keeps_place = attempt == Attempt::WrongType && blocked.tried.is_some();
        let waits_on =
            keeps_place && blocked.needs != Needs::GroupEntry && !blocked.keys.iter().any(is_ready);
        if !waits_on && attempt != Attempt::Empty {
            self.say_answers(service, answers);
            return self.stop_waiting(service, keeps_place);
        }
        if blocked.needs == Needs::Entry {
            blocked.go_on_from(answers);
        }
        blocked.tried = Some(service.now);
        service.hub.clients.set_blocked(self.client.id, true);
    }

    /// What a waiting command needs next; `None` if there is none, or it has just ended.
    pub(super) fn go_on_waiting(&mut self, service: &mut Service) -> Option<Step> {
        let blocked = self.blocked.as_ref()?;
        let (now, order) = (service.now, service.hub.clients[self.client.id].order);
        if order == Some(Order::Fail) {
            self.say(&Answer::Error(
                "UNBLOCKED client unblocked via CLIENT UNBLOCK",
            ));
        } else if order == Some(Order::TimeOut) || blocked.end.is_some_and(|end| end <= now) {
            self.say(&Answer::NullArray);
        } else if let Some(answers) =
            blocked.read_new_entries(&mut service.hub.clients[self.client.id])
        {
            self.say_answers(service, &answers);
        } else {
            let hub = &service.hub;
            let has_place = hub.waiters.has(Who {
                server: hub.peers.own,
                client: self.client.id,
            });
            let poll = blocked.tried.filter(|_| !has_place).map(|at| at.plus(POLL));
            if order != Some(Order::Retry) && poll.is_none_or(|poll| now < poll) {
                return Some(Step::Wait(poll.into_iter().chain(blocked.end).min()));
            }
            self.try_blocked(service);
            return Some(Step::Ask);
        }
        self.stop_waiting(service, true);
        None
    }

    /// Ends the wait. With `cancel` the client may still have its place.
    pub(super) fn stop_waiting(&mut self, service: &mut Service, cancel: bool) {
        if self.blocked.take().is_none() {
            return;
        }
        if !self.is_killed(service) {
            service.hub.clients[self.client.id].order.take();
        }
        service.hub.clients[self.client.id].wants_element = false;
        service.hub.clients[self.client.id].consumer_group = None;
        service.hub.clients[self.client.id].new_entries = NewEntries::default();
        service.hub.clients.set_blocked(self.client.id, false);
        if cancel {
            let client = self.client.id;
            service.hub.peers.outbox.push_back(Item::Cancel { client });
        }
    }
}

/// The word after BLOCK in XREAD or XREADGROUP. A group or consumer may have any name.
fn block_option<'a>(words: &[&'a [u8]]) -> Option<&'a [u8]> {
    let (mut at, mut found) = (1, None);
    while let Some(word) = words
        .get(at)
        .filter(|it| !it.eq_ignore_ascii_case(b"streams"))
    {
        let is = |option: &[u8]| word.eq_ignore_ascii_case(option);
        if is(b"block") {
            found = words.get(at + 1).copied();
        }
        at += match (is(b"group"), is(b"noack")) {
            (true, _) => 3,
            (_, true) => 1,
            _ => 2,
        };
    }
    found
}

/// How long a command may wait, in nanoseconds; `None`: for ever. The store refuses times that make
/// no sense.
fn timeout(command: &Command, words: &[&[u8]]) -> Option<u64> {
    if command.group == Group::Stream {
        let ms: u64 = str::from_utf8(block_option(words)?).ok()?.parse().ok()?;
        return (ms > 0).then(|| ms.saturating_mul(MS));
    }
    // Those that count their keys have the time in front.
    let by_count = command.keys.first == 0;
    let seconds = if by_count { words.get(1) } else { words.last() };
    let seconds: f64 = str::from_utf8(seconds?).ok()?.parse().ok()?;
    (seconds > 0.0).then_some((seconds * 1e9) as u64)
}
