//! A connection without I/O: bytes go in, requests for the group come out, their outcomes go in,
//! and bytes come out.
//!
//! Commands that arrive together become one request. Later ones wait behind it, or follow it in a [`Chain`], so
//! that all are executed and answered in their order.

mod acl;
mod acl_log;
mod answers;
mod blocking;
mod chain;
mod change;
mod client;
mod cluster;
mod configure;
mod describe;
mod gathering;
mod here;
mod listen;
mod login;
mod lookups;
mod monitor;
mod moves;
mod routing;
mod sentinel;
mod subscribing;
mod sync;
mod tracking;
mod transaction;
mod transfer;

use std::sync::Arc;

use electrode_redis_machine::MAX_COMMAND_BYTES as MAX_BYTES;
use electrode_store::SharedString;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{Marks, Words};
use electrode_store::command::{Command, Flags};
use electrode_store::error_kind::ErrorKind;
use electrode_store::pipeline::MAX_COMMANDS;
use electrode_store::users::Fingerprint;
use electrode_vr::Time;

use crate::clients::{Identity, Order};
use crate::group::MANY_CLIENTS;
use crate::protocol::encode::Protocol;
use crate::protocol::parser::{Found, Limits, Parser, ProtocolError};
use crate::request::{self, Call, Outcome, Recency, Request};
use crate::room::Rank;
use crate::service::Service;
pub(crate) use acl_log::AclLog;
use answers::Rest;
use blocking::Blocked;
use chain::Chain;
use change::Change;
use client::Replies;
use electrode_redis_machine::acl::User;
use electrode_redis_machine::table::{self, Here, Place};
pub(crate) use gathering::LONG_COMMAND;
use listen::Subscriptions;
use sync::Replication;
use tracking::Caching;
use transaction::{Queue, Transaction, Watched};

/// Commands that arrive together go together up to this size, in bytes.
const BATCH_BYTES: usize = 32 << 10;

const LIMITS: Limits = Limits {
    bytes: MAX_BYTES,
    short: BATCH_BYTES,
    arguments: 4 << 20,
};

/// With so many unsent bytes a connection stops working until they are taken.
pub(crate) const FULL: usize = 64 << 10;

/// What a connection needs next. In each case the caller takes [`Connection::output_from`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Ask the group for [`Connection::request`], and give the outcome to [`Connection::on_outcome`].
    Ask,
    /// Wait for the outcomes of followers.
    Follow,
    /// There is more to do.
    Flush,
    /// A blocking command waits, until then or until the client gets an order or mail. Close instead if
    /// the client has gone: an element that it waits for would be lost.
    Wait(Option<Time>),
    /// Wait for input, an order or mail.
    Receive,
    /// Close.
    Close,
}

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Connection {
    client: Identity,
    parser: Parser,
    /// What the parser has found, if it waits until the commands before it are answered.
    held: Option<Result<Found, ProtocolError>>,
    protocol: Protocol,
    db: u8,
    /// None: the client has to log in.
    user: Option<Arc<User>>,
    pub(crate) fingerprint: Fingerprint,
    /// When it became that user, until the group has executed a request for it. The login may have met outdated users.
    unproven_login: Option<Time>,
    /// When it asked for the present settings, if no input has arrived and no request was made since.
    refreshed: Option<Time>,
    /// The commands since MULTI.
    transaction: Option<Transaction>,
    watched: Watched,
    /// The request that is being gathered, or is under way.
    pub(crate) request: Box<Request>,
    /// What its outcome is for, while it is under way.
    purpose: Option<Purpose>,
    /// The requests behind it.
    pub(crate) chain: Chain,
    /// Whether a request has ended since the caller last looked.
    pub(crate) has_new_replies: bool,
    /// Long answers that haven't been encoded yet.
    rest: Option<Rest>,
    /// A command that waits for an element. Those after it wait for its answer.
    blocked: Option<Box<Blocked>>,
    subscriptions: Subscriptions,
    /// Its entries in [`Hub::subscribing`](crate::pubsub::Hub::subscribing).
    awaited_channels: Vec<Vec<u8>>,
    caching: Caching,
    replies: Replies,
    /// Whether its reads don't count as uses of their keys.
    pub(crate) no_touch: bool,
    pub(crate) recency: Recency,
    /// Whether the slots of its shard channels may have moved.
    pub(crate) checks_channels: bool,
    replication: Replication,
    /// The bytes for the client, and a long string of the store that belongs at a place among them.
    output: Vec<u8>,
    string: Option<(usize, SharedString)>,
    /// The error replies that the statistics lack, and the number of all so far.
    uncounted_errors: Vec<String>,
    errors: u64,
    closes: bool,
}

#[derive(Debug)]
enum Purpose {
    /// Its answers are the client's.
    Answers,
    /// Its answer is an element, or that there is none yet.
    Element,
    /// Its answers are versions of keys to watch.
    Versions,
    /// Its answers are those of a transaction with these commands.
    Transaction(Queue),
    /// These calls of a command of the connection run at its place in the log.
    Barrier(&'static Command, Vec<Call>),
    /// It is an admin request for this change.
    Change(Box<Change>),
    /// The connection goes on when the replica has the present settings, or at a drain the present messages.
    Current,
    /// The same for the answer to a change, so that the client finds it made.
    Changed(Vec<u8>),
    /// The snapshot of SYNC or PSYNC is taken at its place in the log.
    Snapshot(&'static Command, Call),
    /// It changes the cluster.
    Cluster,
    /// Its answer is that of a command that has waited for an event.
    Await,
}

/// What happens with a command.
#[derive(Clone, Copy, Debug)]
enum Handling {
    /// It joins the request.
    Batch,
    /// It is a request of its own, and may wait.
    Block,
    /// The connection executes it.
    Here,
    /// It waits for EXEC. In a cluster its keys have this slot.
    Queue(Option<u16>),
}

impl Connection {
    /// A connection that begins.
    pub(crate) fn new(service: &mut Service, client: Identity) -> Connection {
        let mut connection = Connection {
            client,
            parser: Parser::new(LIMITS),
            held: None,
            protocol: Protocol::Two,
            db: 0,
            user: None,
            fingerprint: Fingerprint::UNSTORED,
            unproven_login: None,
            refreshed: None,
            transaction: None,
            watched: Watched::default(),
            request: Box::default(),
            purpose: None,
            chain: Chain::default(),
            has_new_replies: false,
            rest: None,
            blocked: None,
            subscriptions: Subscriptions::default(),
            awaited_channels: Vec::new(),
            caching: Caching::default(),
            replies: Replies::default(),
            no_touch: false,
            recency: Recency::default(),
            checks_channels: false,
            replication: Replication::default(),
            output: Vec::new(),
            string: None,
            uncounted_errors: Vec::new(),
            errors: 0,
            closes: false,
        };
        connection.become_initial_user(service);
        connection
    }

    /// Takes bytes from the client.
    pub(crate) fn receive(&mut self, service: &mut Service, bytes: &[u8]) {
        self.parser.receive(bytes);
        self.refreshed = None;
        service.hub.clients[self.client.id].details.active = service.now;
    }

    /// As [`Parser::place_to_read`].
    pub(crate) fn place_to_read(&mut self) -> Option<&mut Vec<u8>> {
        self.refreshed = None;
        self.parser.place_to_read()
    }

    /// Whether a long command is on its way, and keeps room from others.
    pub(crate) fn holds_room(&self) -> bool {
        self.parser.holds_room()
    }

    /// Its rank among those that wait for room. It takes no input meanwhile.
    pub(crate) fn waiting_for_room(&self) -> Option<Rank> {
        self.parser.claim.waiting()
    }

    /// As [`Claim::try_now`](crate::room::Claim::try_now).
    pub(crate) fn try_for_room(&mut self, is_last: bool) -> bool {
        self.parser.claim.try_now(is_last)
    }

    /// Whether the client has logged in at the port for commands, or needn't.
    pub(crate) fn is_known(&self) -> bool {
        self.user.is_some() && !self.client.is_sentinel
    }

    /// Whether it has room for more answers.
    pub(crate) fn takes_answers(&self) -> bool {
        self.rest.is_none() && !self.is_full()
    }

    /// Whether it was told to close, whatever it still has to send.
    pub(crate) fn is_killed(&self, service: &Service) -> bool {
        service.hub.clients[self.client.id].order == Some(Order::Close)
    }

    /// Goes on as far as possible. If there is `more_input`, it may ask for that although it has commands.
    /// The caller then has to call again at once.
    pub(crate) fn advance(&mut self, service: &mut Service, more_input: bool) -> Step {
        if self.is_killed(service) {
            return Step::Close;
        }
        self.chain.wants_input = false;
        self.encode_rest();
        self.take_followers(service);
        if self.rest.is_some() {
            return Step::Flush;
        }
        if self.purpose.is_some() || !self.chain.is_empty() {
            self.read_ahead(service);
            return if self.purpose.is_some() {
                Step::Ask
            } else {
                Step::Follow
            };
        }
        if service.is_draining()
            && !self.closes
            && let Some(step) = self.withdraw(service)
        {
            return step;
        }
        if let Some(step) = self.go_on_replicating(service) {
            return step;
        }
        self.deliver(service, FULL);
        if self.is_full() {
            return Step::Flush;
        }
        if std::mem::take(&mut self.checks_channels) {
            self.leave_moved_channels(service);
        }
        if let Some(step) = self.go_on_waiting(service) {
            return step;
        }
        for _ in 0..MAX_COMMANDS {
            if self.closes || self.output.len() >= FULL {
                break;
            }
            let found = self.held.take().unwrap_or_else(|| self.parser.advance());
            if found == Ok(Found::Nothing)
                && (!self.is_gathering() || (more_input && self.gathers_long_values(service)))
            {
                return Step::Receive;
            }
            if found == Ok(Found::Nothing) || !self.take_input(service, found, false) {
                break;
            }
        }
        if self.purpose.is_none() && self.is_gathering() {
            self.ask(service, Purpose::Answers);
        }
        if self.purpose.is_some() {
            self.read_ahead(service);
            return Step::Ask;
        }
        if self.closes {
            Step::Close
        } else {
            Step::Flush
        }
    }

    /// Ends the connection's work at a drain, when all its requests have their replies. A blocked command has had no
    /// effect, and gets no reply: client libraries reconnect after a close, but pass an error on to their program.
    fn withdraw(&mut self, service: &mut Service) -> Option<Step> {
        self.closes = true;
        self.replication.transfer = None;
        self.stop_waiting(service, true);
        let follows_log = service.level.is_some() && !service.is_out_of_service();
        let listens = self.subscriptions.len() > 0 && !self.client.is_sentinel;
        if !listens || !follows_log || self.is_gathering() {
            return None;
        }
        // This replica may not have executed the last messages whose publishers have their replies.
        self.request.kind = request::Kind::Barrier;
        self.ask(service, Purpose::Current);
        Some(Step::Ask)
    }

    /// Whether it takes more input although it waits for the group.
    pub(crate) fn reads_ahead(&self) -> bool {
        self.chain.wants_input || self.looks_for_subscriptions()
    }

    pub(crate) fn is_gathering(&self) -> bool {
        !self.request.commands.list().is_empty()
    }

    /// Takes what the parser has found. False: the request has to be answered before anything else.
    /// `is_ahead`: an earlier request has no outcome yet.
    fn take_input(
        &mut self,
        service: &mut Service,
        found: Result<Found, ProtocolError>,
        is_ahead: bool,
    ) -> bool {
        let mut few = [&[][..]; 8];
        let many: Vec<&[u8]>;
        let words: &[&[u8]] = match self.parser.arguments() {
            words if words.len() <= few.len() => {
                let count = words.len();
                few.iter_mut()
                    .zip(words)
                    .for_each(|(place, word)| *place = word);
                &few[..count]
            }
            words => {
                many = words.collect();
                &many
            }
        };
        let handling = match &found {
            Ok(Found::Command) => self.classify(service, words),
            Ok(_) => Err(self.too_long()),
            Err(error) => Err(format!("ERR {error}")),
        };
        if is_ahead
            && !matches!(handling, Ok((_, place, handling)) if chain::may_follow(place, handling))
        {
            self.held = Some(found);
            return false;
        }
        let joins = matches!(handling, Ok((_, place, Handling::Batch))
            if !(self.fills_op(service) && chain::may_follow(place, Handling::Batch)));
        if self.is_gathering() && !(joins && self.is_request_short()) {
            let Some(lease) = joins.then(|| self.room_for(service, words)).flatten() else {
                // Answers keep the order of the commands.
                self.held = Some(found);
                return false;
            };
            lease.join(&mut self.request.lease);
        }
        if matches!(handling, Ok((_, _, Handling::Here)) | Err(_))
            && found == Ok(Found::Command)
            && !is_ahead
            && (self.needs_present_users(service, words, &handling)
                || handling
                    .as_ref()
                    .is_err_and(|error| self.needs_present_slots(service, error)))
        {
            (self.held, self.request.kind) = (Some(found), request::Kind::Settings);
            self.ask(service, Purpose::Current);
            self.refreshed = Some(service.now);
            return false;
        }
        self.replies.begin_command();
        let (command, place, handling) = match handling {
            Ok(handling) => handling,
            Err(_) if found == Ok(Found::Command) && is_http(words[0]) => {
                self.say(&Answer::Error(
                    "ERR this port takes Redis's protocol, not HTTP; the status page is at the address of --http",
                ));
                self.closes = true;
                return false;
            }
            Err(error) => {
                self.closes = found.is_err();
                if let (Ok(Found::Command), Some(command)) =
                    (found, words.first().and_then(|name| table::find(name)))
                {
                    service.statistics.of(command.name).rejected += 1;
                    if ErrorKind::of(&error) == ErrorKind::NoPermission {
                        self.log_denial(service, command, words);
                    }
                    if command.name == "exec" && self.transaction.is_some() {
                        self.refuse_exec(service, &error);
                        return true;
                    }
                }
                self.refuse(&error);
                return true;
            }
        };
        self.note(service, command);
        if !service.monitors.is_empty() && !self.client.is_sentinel {
            self.show(service, command, words);
        }
        let cached = self.cached_by(command, words);
        let is_client = place == Place::Here(Here::Client);
        match handling {
            Handling::Queue(_) => self.caching.is_unsure |= is_client,
            // As in Redis, CLIENT CACHING counts for the next command or transaction.
            _ if is_client || self.transaction.is_some() || place == Place::Here(Here::Multi) => {}
            _ => self.caching.end_command(),
        }
        match handling {
            Handling::Batch => {
                let bytes = self.bytes_to_reserve(service, words);
                self.request.commands.reserve(bytes);
                if self.parser.is_encoded() && !self.is_gathering() {
                    self.request.note(command, words);
                    self.request.commands = self.parser.take_encoded();
                } else {
                    self.request.push(command, words);
                }
                self.request.cached.extend(cached);
                if let Some(lease) = self.parser.take_lease() {
                    lease.join(&mut self.request.lease);
                    return self.replies != Replies::NotThis && self.gathers_long_values(service);
                }
                return self.replies != Replies::NotThis;
            }
            Handling::Queue(slot) => {
                let change = self.change_for(service, command, words);
                let transaction = self.transaction.as_mut().expect("it is open");
                let queued = match self.parser.shortage() {
                    Some(shortage) => Err(shortage.error()),
                    None => transaction.queue((command, place), words, change, &service.room),
                };
                transaction.note_slot(slot);
                transaction.cache(cached);
                self.on_queued(service, queued);
            }
            Handling::Block => {
                let call = Call::new(words);
                self.block(service, command, call, cached);
            }
            // These are frequent, and need neither their words nor the group's settings.
            Handling::Here if place == Place::Here(Here::Multi) => {
                self.run_as(service, command, Connection::multi)
            }
            Handling::Here if place == Place::Here(Here::Exec) && words.len() == 1 => {
                self.run_as(service, command, |it, service| it.exec(service, &[]))
            }
            Handling::Here => {
                let call = Call::new(words);
                self.begin_here(service, command, call);
                if is_client && service.hub.clients.len() > MANY_CLIENTS {
                    return false;
                }
            }
        }
        self.purpose.is_none()
    }

    /// Replies to the request, or to its first commands.
    fn end_request(&mut self, service: &mut Service, outcome: Outcome<'_>) {
        let Some(purpose) = self.purpose.take() else {
            return;
        };
        // The client gets the error, and then looks for another replica.
        self.closes |= matches!(outcome, Outcome::Failed { .. }) && service.is_out_of_service();
        if matches!(purpose, Purpose::Answers | Purpose::Transaction(_)) {
            service.statistics.requests += 1;
            service.statistics.request_time +=
                u128::from(service.now.0.saturating_sub(self.request.since.0));
            self.infer_lookups(service, outcome);
            if self.unproven_login.is_some() && self.proves_login(service, outcome) {
                self.unproven_login = None;
            }
        }
        let errors = self.errors;
        let cached = match purpose {
            // More of its commands may follow.
            Purpose::Answers => Vec::new(),
            _ => std::mem::take(&mut self.request.cached),
        };
        match purpose {
            Purpose::Answers => return self.on_answers(service, outcome, errors),
            Purpose::Element => self.on_element(service, outcome),
            Purpose::Versions => self.on_versions(service, outcome),
            Purpose::Transaction(queued) => self.on_transaction(service, &queued, outcome),
            Purpose::Change(change) => return self.on_change(service, &change, outcome),
            Purpose::Current => {}
            Purpose::Changed(answers) => self.say_answers(service, &answers),
            Purpose::Await => match outcome {
                Outcome::Executed { answers, .. } => self.say_answers(service, answers),
                _ => self.say(&Answer::Error(&outcome.error(false))),
            },
            Purpose::Snapshot(command, call) => {
                self.begin_transfer(service, (command, &call), outcome)
            }
            Purpose::Cluster => self.say_done(
                (outcome == Outcome::DONE)
                    .then_some(())
                    .ok_or(outcome.error(true)),
            ),
            Purpose::Barrier(command, calls) => self.on_barrier(service, command, &calls, outcome),
        }
        if let Outcome::Executed { answers, .. } = outcome {
            self.note_failures(service, errors, answers);
        }
        if !cached.is_empty() {
            self.track_after(service, &cached);
        }
        self.request.clear();
    }

    /// Puts another request in the place of its own, which is empty.
    fn replace_request(&mut self, service: &mut Service, request: Box<Request>) {
        (service.requests).give(std::mem::replace(&mut self.request, request));
    }

    fn ask(&mut self, service: &mut Service, purpose: Purpose) {
        if !self.request.cached.is_empty() {
            self.track_before(service);
        }
        let request = &mut self.request;
        (request.db, request.since, request.first_turn) = (self.db, service.now, None);
        if let (true, Some(user)) = (request.marks.contains(Marks::AT_PRIMARY), &self.user) {
            request.user = user.rules().into();
        }
        (self.purpose, self.refreshed) = (Some(purpose), None);
    }

    fn too_long(&self) -> String {
        if self.user.is_none() {
            return login::NO_LOGIN.to_owned();
        }
        if self.client.is_sentinel {
            return "ERR the command is too long for the Sentinel port".to_owned();
        }
        match self.parser.shortage() {
            Some(shortage) => shortage.error(),
            None => format!(
                "ERR the command is longer than {MAX_BYTES} bytes ({BATCH_BYTES} if it is inline)"
            ),
        }
    }

    /// Decides what happens with a command, or why it isn't executed.
    fn classify(
        &self,
        service: &Service,
        words: &[&[u8]],
    ) -> Result<(&'static Command, Place, Handling), String> {
        let Some((command, place)) = table::locate(words[0]) else {
            return Err(unknown(words));
        };
        let in_cluster = service.is_in_cluster;
        if self.client.is_sentinel && !sentinel::is_offered(command, place, words)
            || !in_cluster && matches!(place, Place::Here(Here::Asking | Here::Cluster))
        {
            return Err(unknown(words));
        }
        if !command.accepts(words.len()) {
            return Err(command.arity_error());
        }
        if place != Place::Store {
            here::subcommand(command, words)?;
        }
        let place = table::place_of_call(command, place, words);
        self.permit(service, command, words)?;
        if self.transaction.is_some() && command.flags.contains(Flags::NO_MULTI) {
            return Err("ERR Command not allowed inside a transaction".to_owned());
        }
        self.permit_listening(command)?;
        let slot = match in_cluster {
            true => self.slot_for(service, (command, place), words)?,
            false => None,
        };
        let handling = match place {
            _ if self.transaction.is_some() && !command.flags.contains(Flags::UNQUEUED) => {
                Handling::Queue(slot)
            }
            Place::Here(_) => Handling::Here,
            _ if blocking::may_wait(command, words) => Handling::Block,
            Place::Store | Place::Primary(_) => Handling::Batch,
        };
        Ok((command, place, handling))
    }

    /// Answers an error instead of executing a command. A transaction can't be executed then.
    fn refuse(&mut self, error: &str) {
        if let Some(transaction) = &mut self.transaction {
            transaction.fail();
            self.note_queued();
        } else {
            self.caching.end_command();
        }
        self.say(&Answer::Error(error));
    }

    fn note(&self, service: &mut Service, command: &'static Command) {
        service.statistics.count(command, service.now);
        service.hub.clients[self.client.id].details.command = Some(command.name);
    }

    /// Counts the failed calls among the request's commands, if there were errors after so many.
    fn note_failures(&self, service: &mut Service, errors: u64, answers: &[u8]) {
        if self.errors == errors {
            return;
        }
        let statistics = &mut service.statistics;
        let (mut list, mut words) = (self.request.commands.list(), Words::new());
        let mut answers = Answers::new(answers);
        while let Some(mut answer) = answers.next_command()
            && list.next_into(&mut words)
        {
            if let (Some(Answer::Error(_)), Some(command)) = (answer.next(), table::find(words[0]))
            {
                statistics.of(command.name).failed += 1;
            }
        }
    }

    /// Checks what holds between steps, and that the replica's record of the client agrees.
    pub(crate) fn assert_invariants(&self, service: &Service) {
        self.request.assert_invariants();
        self.chain.assert_invariants();
        let client = &service.hub.clients[self.client.id];
        assert_eq!(client.wants_element, self.blocked.is_some());
        assert_eq!(client.details.queued.is_some(), self.transaction.is_some());
        assert_eq!(
            client.details.subscriptions.iter().sum::<usize>(),
            self.subscriptions.len()
        );
        assert!(self.purpose.is_some() || self.request.state.is_new());
    }

    /// Passes the error replies on to the statistics.
    #[inline]
    pub(crate) fn count_errors(&mut self, service: &mut Service) {
        if self.uncounted_errors.is_empty() {
            return;
        }
        for code in self.uncounted_errors.drain(..) {
            service.statistics.count_error(code);
        }
    }

    /// Removes all that the replica knows of the connection.
    pub(crate) fn close(mut self, service: &mut Service) {
        self.count_errors(service);
        self.depart(service);
        self.stop_tracking(service);
        self.stop_monitoring(service);
        self.stop_following(service);
        self.set_awaited_channels(service, Vec::new());
        self.stop_waiting(service, true);
        let hub = &mut service.hub;
        hub.clients.remove(self.client.id);
        if hub.pending.remove(&self.client.id).is_some() {
            // The other servers may count a subscription that never began.
            hub.announce_all();
        }
    }
}

/// Whether a line starts as one of an HTTP request. Any web page can make a browser send such a request to a port on
/// loopback, and the lines of its body would be inline commands.
fn is_http(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"post")
        || (word.get(..5)).is_some_and(|start| start.eq_ignore_ascii_case(b"host:"))
}

/// The words of Redis, which repeats the beginning of what it doesn't know.
fn unknown(words: &[&[u8]]) -> String {
    let shown = |word: &[u8]| String::from_utf8_lossy(&word[..word.len().min(128)]).into_owned();
    let mut error = format!(
        "ERR unknown command '{}', with args beginning with: ",
        shown(words[0])
    );
    for word in &words[1..] {
        if error.len() >= 256 {
            break;
        }
        error += &format!("'{}' ", shown(word));
    }
    error
}

#[cfg(test)]
mod tests;
