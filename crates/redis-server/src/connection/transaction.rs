//! MULTI, EXEC, DISCARD, WATCH and UNWATCH.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{Condition, Marks, Words};
use electrode_store::command::Command;
use electrode_store::level;
use electrode_store::slot::slot_of;

use super::acl::{allows, allows_all};
use super::change::Change;
use super::listen::publishes_in;
use super::{BATCH_BYTES, Connection, MAX_BYTES, Purpose};
use crate::pubsub::Kind;
use crate::request::{self, Cached, Call, Outcome, Request};
use crate::room::{Lease, Room};
use crate::service::Service;
use electrode_redis_machine::acl::User;
use electrode_redis_machine::table::{Here, Place};

/// Most bytes of watched keys.
const WATCHED_BYTES: usize = 16 << 20;

/// What a queued command or a watched key costs besides its bytes.
const LINE_BYTES: usize = 64;

const DISCARDED: &str = "EXECABORT Transaction discarded because of";

/// The commands since MULTI.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// Those that the group executes.
    request: Box<Request>,
    queued: Queue,
    bytes: usize,
    /// Whether a command was refused, so that EXEC will be, too.
    failed: bool,
    /// In a cluster, the lowest and the highest slot of its keys.
    slots: Option<(u16, u16)>,
}

/// A command that waits for EXEC.
#[derive(Debug)]
enum Queued {
    /// The group executes it.
    Group,
    /// The same for a message to this channel.
    Publish(Kind, Vec<u8>),
    /// The same for SELECT. The connection follows.
    Select(Call),
    /// The connection executes it, when the group has executed the others.
    Here(&'static Command, Call),
    /// It changes settings or users, perhaps with a part for the group.
    Change(Change, bool),
    /// It fails with this error.
    Refused(String),
}

/// The commands that wait for EXEC. Most transactions have only [`Queued::Group`], and need no allocation.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// So many of that kind come first.
    leading: usize,
    rest: Vec<Queued>,
}

impl Queue {
    fn len(&self) -> usize {
        self.leading + self.rest.len()
    }

    fn push(&mut self, queued: Queued) {
        match queued {
            Queued::Group if self.rest.is_empty() => self.leading += 1,
            _ => self.rest.push(queued),
        }
    }

    fn iter(&self) -> impl Iterator<Item = &Queued> {
        std::iter::repeat_n(&Queued::Group, self.leading).chain(&self.rest)
    }

    /// Whether they leave the connection as it is.
    pub(super) fn is_plain(&self) -> bool {
        (self.rest.iter()).all(|it| matches!(it, Queued::Group | Queued::Publish(..)))
    }
}

/// The watched keys, by database, and their versions.
#[derive(Debug, Default)]
pub(super) struct Watched {
    versions: BTreeMap<(u8, Vec<u8>), i64>,
    bytes: usize,
    lease: Option<Lease>,
}

impl Watched {
    pub(super) fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }
}

/// Accounts for more bytes of a connection. Few need no room.
fn take_room(used: &mut usize, more: usize, room: &Arc<Room>, lease: &mut Option<Lease>) -> bool {
    let fits = *used + more <= BATCH_BYTES || room.take(more).map(|it| it.join(lease)).is_some();
    *used += if fits { more } else { 0 };
    fits
}

impl Transaction {
    pub(super) fn fail(&mut self) {
        // They won't be executed.
        *self = Transaction {
            failed: true,
            ..Transaction::default()
        };
    }

    /// As [`Queue::is_plain`].
    pub(super) fn is_plain(&self) -> bool {
        self.queued.is_plain()
    }

    pub(super) fn note_slot(&mut self, slot: Option<u16>) {
        if let Some(slot) = slot {
            let (lowest, highest) = self.slots.unwrap_or((slot, slot));
            self.slots = Some((lowest.min(slot), highest.max(slot)));
        }
    }

    /// The client may cache the reply to the last command.
    pub(super) fn cache(&mut self, cached: Option<Cached>) {
        self.request.cached.extend(cached.filter(|_| !self.failed));
    }

    /// Whether a user may run all of its commands.
    pub(super) fn is_allowed(&self, user: &User) -> bool {
        allows_all(user, &self.request)
            && self.queued.iter().all(|queued| match queued {
                Queued::Here(_, call) => allows(user, &call.words()),
                Queued::Change(_, is_sent) => *is_sent,
                _ => true,
            })
    }

    /// Adds a command. Returns the number of commands, or the error.
    pub(super) fn queue(
        &mut self,
        (command, place): (&'static Command, Place),
        words: &[&[u8]],
        change: Option<Result<Change, String>>,
        room: &Arc<Room>,
    ) -> Result<usize, String> {
        if self.failed {
            return Ok(0);
        }
        let bytes = LINE_BYTES + words.iter().map(|word| word.len() + 4).sum::<usize>();
        if self.bytes + bytes > MAX_BYTES {
            return Err(format!(
                "ERR the transaction is longer than {MAX_BYTES} bytes"
            ));
        }
        self.bytes += bytes;
        // The parser has waited for the room.
        if self.bytes > BATCH_BYTES
            && let Some(lease) = room.take_anyway(bytes)
        {
            lease.join(&mut self.request.lease);
        }
        if let Some(change) = change {
            self.queued
                .push(change.map_or_else(Queued::Refused, |change| {
                    let is_sent = change.add_to(&mut self.request);
                    Queued::Change(change, is_sent)
                }));
            return Ok(self.queued.len());
        }
        self.queued.push(match place {
            Place::Here(Here::Select) => {
                self.request.commands.push(&[b"select", words[1]]);
                // A local read checks expiry in one database only.
                self.request.need_log();
                Queued::Select(Call::new(words))
            }
            Place::Here(_) => Queued::Here(command, Call::new(words)),
            Place::Store | Place::Primary(_) => {
                self.request.push(command, words);
                match publishes_in(words[0]) {
                    Some(kind) => Queued::Publish(kind, words[1].to_vec()),
                    None => Queued::Group,
                }
            }
        });
        Ok(self.queued.len())
    }
}

impl Connection {
    /// Tells the parser how much room the transaction holds. It has a copy of the last command.
    pub(super) fn note_queued(&mut self) {
        let bytes = self.transaction.as_ref().map(|open| open.bytes);
        let claim = &mut self.parser.claim;
        (claim.queued, claim.lease) = (
            bytes.filter(|bytes| *bytes > BATCH_BYTES).unwrap_or(0),
            None,
        );
        claim.on_end();
    }

    pub(super) fn on_queued(&mut self, service: &mut Service, queued: Result<usize, String>) {
        match queued {
            Ok(count) => {
                self.note_queued();
                service.hub.clients[self.client.id].details.queued = Some(count);
                self.say(&Answer::Status("QUEUED"));
            }
            Err(error) => self.refuse(&error),
        }
    }

    pub(super) fn multi(&mut self, service: &mut Service) {
        if self.transaction.is_some() {
            return self.say(&Answer::Error("ERR MULTI calls can not be nested"));
        }
        self.transaction = Some(Transaction {
            request: service.requests.take(),
            queued: Queue::default(),
            bytes: 0,
            failed: false,
            slots: None,
        });
        service.hub.clients[self.client.id].details.queued = Some(0);
        self.say(&Answer::Status("OK"));
    }

    /// Ends the transaction, if there is one.
    pub(super) fn take_transaction(
        &mut self,
        service: &mut Service,
    ) -> Option<(Transaction, Watched)> {
        let transaction = self.transaction.take()?;
        self.note_queued();
        service.hub.clients[self.client.id].details.queued = None;
        self.caching.end_command();
        Some((transaction, self.take_watched(service)))
    }

    pub(super) fn take_watched(&mut self, service: &mut Service) -> Watched {
        service.hub.clients[self.client.id].details.watched = 0;
        mem::take(&mut self.watched)
    }

    pub(super) fn discard(&mut self, service: &mut Service) {
        let done = self.take_transaction(service).map(drop);
        self.say_done(done.ok_or("ERR DISCARD without MULTI"));
    }

    /// An error of EXEC itself ends the transaction. A client of a cluster has to see a redirection as it is.
    pub(super) fn refuse_exec(&mut self, service: &mut Service, error: &str) {
        let slots = self.take_transaction(service).and_then(|it| it.0.slots);
        let mut words = error.split(' ');
        let (kind, slot) = (words.next(), words.next().and_then(|it| it.parse().ok()));
        match kind {
            // The other group would redirect the queued commands.
            Some("MOVED") if slots.is_some() && slots != slot.map(|it| (it, it)) => {
                self.say(&Answer::Error(super::routing::CROSS_SLOT))
            }
            Some("MOVED" | "CLUSTERDOWN" | "CROSSSLOT") => self.say(&Answer::Error(error)),
            _ => self.say(&Answer::Error(&format!("{DISCARDED}: {error}"))),
        }
    }

    pub(super) fn exec(&mut self, service: &mut Service, arguments: &[&[u8]]) {
        let Some((mut transaction, watched)) = self.take_transaction(service) else {
            return self.say(&Answer::Error("ERR EXEC without MULTI"));
        };
        let Some(conditions) = Condition::parse_all(arguments) else {
            return self.refuse_exec(service, "invalid check condition syntax");
        };
        if service.is_in_cluster && !service.machine.is_converting() {
            transaction.note_slot(conditions.first().map(|it| slot_of(it.key)));
        }
        let Transaction {
            mut request,
            queued,
            failed,
            slots,
            ..
        } = transaction;
        if failed {
            return self.say(&Answer::Error(&format!("{DISCARDED} previous errors.")));
        }
        if slots.is_some_and(|(lowest, highest)| lowest != highest) {
            return self.say(&Answer::Error(super::routing::CROSS_SLOT));
        }
        if request.commands.list().is_empty() && watched.is_empty() && conditions.is_empty() {
            return self.answer_transaction(service, &queued, &[]);
        }
        request.kind = request::Kind::Transaction;
        for ((db, key), version) in &watched.versions {
            request.watched.push(&[&[*db], key, &version.to_le_bytes()]);
            request.need_log();
            if *version < 0 {
                // The primary knows whether the key was there in between.
                request.marks |= Marks::AT_PRIMARY;
            }
        }
        for condition in conditions {
            condition.write(self.db, &mut request.watched);
            request.need_log();
            request.level = request.level.max(level::SAFE_DEFAULTS);
        }
        self.replace_request(service, request);
        self.ask(service, Purpose::Transaction(queued));
    }

    pub(super) fn on_transaction(
        &mut self,
        service: &mut Service,
        queued: &Queue,
        outcome: Outcome<'_>,
    ) {
        match outcome {
            Outcome::Executed { answers, .. } => self.answer_transaction(service, queued, answers),
            Outcome::Aborted => self.say(&Answer::NullArray),
            _ => self.say(&Answer::Error(&outcome.error(true))),
        }
    }

    fn answer_transaction(&mut self, service: &mut Service, queued: &Queue, answers: &[u8]) {
        self.say_array(queued.len());
        if queued.rest.is_empty() {
            return self.say_answers(service, answers);
        }
        let mut answers = Answers::new(answers);
        let mut next = || answers.next_command().unwrap_or(Answers::new(&[]));
        for queued in queued.iter() {
            match queued {
                Queued::Group => self.say_all(next()),
                Queued::Publish(kind, channel) => {
                    self.say_audience(service, *kind, channel, next())
                }
                Queued::Select(call) => {
                    next();
                    self.select(service, call.words()[1]);
                }
                Queued::Here(command, call) => self.run_if_allowed(service, command, &call.words()),
                Queued::Change(change, is_sent) => {
                    let answer = is_sent.then(|| next().next()).flatten();
                    self.finish_change(service, change, answer);
                }
                Queued::Refused(error) => self.say(&Answer::Error(error)),
            }
        }
        self.caching.end_command();
    }

    pub(super) fn watch(&mut self, service: &mut Service, words: &[&[u8]]) {
        if self.transaction.is_some() {
            return self.say(&Answer::Error("ERR WATCH inside MULTI is not allowed"));
        }
        let bytes: usize = words[1..].iter().map(|key| key.len() + LINE_BYTES).sum();
        let Watched {
            bytes: used, lease, ..
        } = &mut self.watched;
        if *used + bytes > WATCHED_BYTES || !take_room(used, bytes, &service.room, lease) {
            let error =
                format!("ERR no room for more watched keys: the limit is {WATCHED_BYTES} bytes");
            return self.say(&Answer::Error(&error));
        }
        self.request
            .commands
            .push(&[&[&b"watch"[..]], &words[1..]].concat());
        self.ask(service, Purpose::Versions);
    }

    pub(super) fn on_versions(&mut self, service: &mut Service, outcome: Outcome<'_>) {
        let Outcome::Executed { answers, .. } = outcome else {
            return self.say(&Answer::Error(&outcome.error(true)));
        };
        let versions = Answers::new(answers).filter_map(|item| match item {
            Answer::Integer(version) => Some(version),
            _ => None,
        });
        let mut words = Words::new();
        self.request.commands.list().next_into(&mut words);
        for (key, version) in words.into_iter().skip(1).zip(versions) {
            // The first version counts: the client may have read the value since.
            self.watched
                .versions
                .entry((self.db, key.to_vec()))
                .or_insert(version);
        }
        service.hub.clients[self.client.id].details.watched = self.watched.versions.len();
        self.say(&Answer::Status("OK"));
    }
}
