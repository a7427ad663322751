//! The commands that a connection answers itself.

use electrode_store::answer::Answer;
use electrode_store::command::{Command, Flags, Group};
use electrode_store::commands::integer;

use electrode_redis_machine::table::{self, Here, Place};

use super::client::Replies;
use super::{Connection, Purpose};
use crate::protocol::encode::Protocol;
use crate::pubsub::Kind;
use crate::request::{self, Call, Outcome};
use crate::service::Service;
use electrode_redis_machine::clock::time;

const OUT_OF_SERVICE: &str = "MASTERDOWN this replica has no quorum, or is recovering: use another";

impl Connection {
    /// Begins one of the server's own commands. Those about channels run at their place in the log, so
    /// that all replicas know the same subscribers.
    pub(super) fn begin_here(
        &mut self,
        service: &mut Service,
        command: &'static Command,
        call: Call,
    ) {
        let words = call.words();
        if self.client.is_sentinel {
            return self.run(service, command, &words);
        }
        let handler = handler_of(command, &words);
        if handler == Here::Sync {
            return self.sync(service, command, call);
        }
        if handler == Here::Cluster && self.begin_for_cluster(service, &words) {
            return;
        }
        if let Some((event, timeout_ms)) = awaited_event(service, handler, &words) {
            let timeout = timeout_ms.saturating_mul(1_000_000);
            let until = (timeout > 0).then(|| service.now.plus(timeout));
            self.request.kind = request::Kind::Await(event, until);
            return self.ask(service, Purpose::Await);
        }
        match self.change_for(service, command, &words) {
            Some(Ok(change)) => return self.begin_change(service, change),
            Some(Err(error)) => return self.say(&Answer::Error(&error)),
            None => {}
        }
        if command.group != Group::PubSub || handler == Here::Help {
            return self.run(service, command, &words);
        }
        self.request.notice = self.changes_of_subscriptions(command, &words[1..]);
        let mut calls = vec![call];
        self.gather_subscriptions(service, command, &mut calls);
        self.request.kind = request::Kind::Barrier;
        self.ask(service, Purpose::Barrier(command, calls));
    }

    pub(super) fn on_barrier(
        &mut self,
        service: &mut Service,
        command: &'static Command,
        calls: &[Call],
        outcome: Outcome<'_>,
    ) {
        service.hub.pending.remove(&self.client.id);
        // Messages from before that place come first.
        self.deliver(service, usize::MAX);
        self.subscriptions.are_announced = matches!(outcome, Outcome::Executed { .. });
        let mut has_failed = false;
        for words in calls.iter().map(Call::words) {
            let error = match self.permit(service, command, &words) {
                Err(error) => error,
                Ok(())
                    if self.subscriptions.are_announced
                        || command.flags.contains(Flags::UNSUBSCRIBES) =>
                {
                    self.run(service, command, &words);
                    continue;
                }
                Ok(()) => Outcome::unsent("the group doesn't answer: the command was not executed")
                    .error(false),
            };
            self.say(&Answer::Error(&error));
            has_failed = true;
        }
        if has_failed {
            // The notice may have been executed all the same.
            service.hub.announce_all();
        }
        self.subscriptions.are_announced = false;
    }

    /// Answers a command that has waited, so that its user's rules may have changed.
    pub(super) fn run_if_allowed(
        &mut self,
        service: &mut Service,
        command: &'static Command,
        words: &[&[u8]],
    ) {
        match self.permit(service, command, words) {
            Ok(()) => self.run(service, command, words),
            Err(error) => self.say(&Answer::Error(&error)),
        }
    }

    /// Answers one of the server's own commands.
    pub(super) fn run(
        &mut self,
        service: &mut Service,
        command: &'static Command,
        words: &[&[u8]],
    ) {
        service.statistics.begin_own(command);
        self.run_as(service, command, |connection, service| {
            if let Err(error) = connection.answer_here(service, command, words) {
                connection.say(&Answer::Error(&error));
            }
        });
        // The other words may be passwords.
        let public = match handler_of(command, words) {
            Here::Auth | Here::Hello => 1,
            Here::Acl | Here::Config | Here::Sentinel => words.len().min(2),
            _ => words.len(),
        };
        let client = service.hub.clients.get(self.client.id);
        service.statistics.end_own(client, &words[..public]);
    }

    /// The same by this function.
    pub(super) fn run_as(
        &mut self,
        service: &mut Service,
        command: &'static Command,
        answer: impl FnOnce(&mut Connection, &mut Service),
    ) {
        // The command may show or reset the statistics.
        self.count_errors(service);
        let errors = self.errors;
        answer(self, service);
        if self.errors > errors {
            service.statistics.of(command.name).failed += 1;
        }
    }

    fn answer_here(
        &mut self,
        service: &mut Service,
        command: &'static Command,
        words: &[&[u8]],
    ) -> Result<(), String> {
        let sub = subcommand(command, words)
            .ok()
            .flatten()
            .map(|sub| sub.name);
        match handler_of(command, words) {
            Here::Acl => self.acl(service, sub.unwrap_or_default(), words)?,
            Here::Asking => self.say(&Answer::Status("OK")),
            Here::Auth => self.auth(service, words)?,
            Here::Client => self.client(service, sub.unwrap_or_default(), words),
            Here::Cluster => self.cluster(service, sub.unwrap_or_default(), words)?,
            Here::Command => self.command(service, sub, words),
            Here::CommandLog => self.command_log(service, sub.unwrap_or_default(), words)?,
            Here::Config => self.config(service, sub.unwrap_or_default(), &words[2..]),
            Here::Discard => self.discard(service),
            Here::Echo => self.say(&Answer::Bulk(words[1])),
            Here::Exec => self.exec(service, &words[1..]),
            Here::Hello => self.hello(service, words)?,
            Here::Help => self.help(command),
            Here::Info => {
                let text = service.info(&self.client, &words[1..]);
                self.say(&Answer::Verbatim(&text));
            }
            // The latency monitor is off, as by default in Redis.
            Here::Latency if sub == Some("reset") => self.say_count(0),
            Here::Latency if sub == Some("histogram") => self.histograms(service, &words[2..]),
            Here::Latency | Here::Module => self.say_array(0),
            Here::MemoryStats if words.len() > 2 => {
                return Err("ERR wrong number of arguments for 'memory|stats' command".into());
            }
            Here::MemoryStats => self.say_map(&service.memory_stats()),
            Here::Monitor => {
                self.monitor(service);
                self.say(&Answer::Status("OK"));
            }
            Here::Multi => self.multi(service),
            // A balancer checks by PING. A Sentinel that is up says so, whatever it knows of the group.
            Here::Ping if service.is_out_of_service() && !self.client.is_sentinel => {
                return Err(OUT_OF_SERVICE.into());
            }
            Here::Ping => self.ping(words),
            Here::PubSub => self.pubsub(service, sub.unwrap_or_default(), words),
            Here::Quit => {
                self.closes = true;
                self.say(&Answer::Status("OK"));
            }
            Here::ReadOnly | Here::ReadWrite => {
                self.allow_lag(service, handler_of(command, words) == Here::ReadOnly);
                self.say(&Answer::Status("OK"));
            }
            Here::ReplConf => self.replconf(&words[1..]),
            Here::Reset => self.reset(service),
            Here::Role => self.role(service),
            Here::Select => self.select(service, words[1]),
            Here::SlowLog => self.slowlog(service, sub.unwrap_or_default(), words),
            Here::Sentinel => self.sentinel(service, sub.unwrap_or_default(), words),
            Here::Subscribe => self.subscribe(service, Kind::of(command), &words[1..]),
            Here::Time => {
                let [seconds, micros] = time();
                self.say_all([
                    Answer::Array(2),
                    Answer::Bulk(seconds.as_bytes()),
                    Answer::Bulk(micros.as_bytes()),
                ]);
            }
            Here::Unsubscribe => self.unsubscribe(service, Kind::of(command), &words[1..]),
            Here::Unwatch => {
                self.take_watched(service);
                self.say(&Answer::Status("OK"));
            }
            // Each write was on so many backups before it was answered.
            Here::Wait => {
                wait_arguments(words)?;
                self.say(&Answer::Integer(service.backups()));
            }
            Here::WaitAof => self.wait_for_disks(service, words),
            Here::Watch => self.watch(service, words),
            Here::Sync => unreachable!("it is refused in a transaction"),
        }
        Ok(())
    }

    /// In disk mode each write was on a majority's disks before it was answered. One counts as local. With adaptive durability
    /// only a transaction gets here, which can't wait.
    fn wait_for_disks(&mut self, service: &Service, words: &[&[u8]]) {
        let on_disk = i64::from(service.settings.on_disk && !service.settings.syncs_late);
        match [words[1], words[2], words[3]].map(integer) {
            [Some(1), Some(0..), Some(0..)] if !service.settings.on_disk => {
                self.say(&Answer::Error(
                    "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.",
                ))
            }
            [Some(0 | 1), Some(0..), Some(0..)] => self.say_all([
                Answer::Array(2),
                Answer::Integer(on_disk),
                Answer::Integer(on_disk * service.backups()),
            ]),
            _ => self.say(&Answer::Error(
                "ERR value is not an integer or out of range",
            )),
        }
    }

    pub(super) fn select(&mut self, service: &mut Service, word: &[u8]) {
        let db = integer(word).ok_or("ERR value is not an integer or out of range");
        let db = db.and_then(|db| {
            let db = u8::try_from(db).ok().filter(|db| *db < service.databases());
            db.ok_or("ERR DB index is out of range")
        });
        let done =
            db.map(|db| (self.db, service.hub.clients[self.client.id].details.db) = (db, db));
        self.say_done(done);
    }

    fn ping(&mut self, words: &[&[u8]]) {
        let listens = self.protocol == Protocol::Two && self.subscriptions.len() > 0;
        match *words {
            [_] | [_, _] if listens => {
                let text = words.get(1).copied().unwrap_or_default();
                self.say_all([Answer::Array(2), Answer::Bulk(b"pong"), Answer::Bulk(text)]);
            }
            [_] => self.say(&Answer::Status("PONG")),
            [_, text] => self.say(&Answer::Bulk(text)),
            _ => self.say(&Answer::Error(
                "ERR wrong number of arguments for 'ping' command",
            )),
        }
    }

    fn allow_lag(&mut self, service: &mut Service, allows: bool) {
        self.recency.allows_lag = allows;
        service.hub.clients[self.client.id].details.is_read_only = allows;
    }

    fn reset(&mut self, service: &mut Service) {
        self.allow_lag(service, false);
        self.take_transaction(service);
        self.take_watched(service);
        self.stop_tracking(service);
        self.stop_monitoring(service);
        (self.db, service.hub.clients[self.client.id].details.db) = (0, 0);
        self.leave_all(service);
        (self.replies, self.no_touch) = (Replies::default(), false);
        self.speak(service, Protocol::Two);
        service.hub.clients[self.client.id].details.name = String::new();
        self.become_initial_user(service);
        self.say(&Answer::Status("RESET"));
    }
}

/// The event that a command has to wait for, and its timeout in milliseconds. `None`: `answer_here` replies at once.
fn awaited_event(service: &Service, here: Here, words: &[&[u8]]) -> Option<(request::Event, u64)> {
    match here {
        Here::Wait => {
            let (backups, timeout) = wait_arguments(words).ok()?;
            let event = request::Event::Backups(u32::try_from(backups).unwrap_or(u32::MAX));
            (backups > service.backups()).then_some((event, timeout))
        }
        Here::WaitAof if service.settings.on_disk => {
            match [words[1], words[2], words[3]].map(integer) {
                [Some(0 | 1), Some(0..), Some(timeout @ 0..)] => {
                    Some((request::Event::Synced, timeout.unsigned_abs()))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// The number of backups that WAIT asks for, and its timeout in milliseconds.
fn wait_arguments(words: &[&[u8]]) -> Result<(i64, u64), &'static str> {
    let backups = integer(words[1]).ok_or("ERR value is not an integer or out of range")?;
    let timeout = integer(words[2]).ok_or("ERR timeout is not an integer or out of range")?;
    Ok((
        backups,
        u64::try_from(timeout).or(Err("ERR timeout is negative"))?,
    ))
}

/// The handler of a call that the connection executes.
pub(super) fn handler_of(command: &Command, words: &[&[u8]]) -> Here {
    let found = table::locate(command.name.as_bytes());
    match found.map(|(_, place)| table::place_of_call(command, place, words)) {
        Some(Place::Here(handler)) => handler,
        _ => unreachable!("the group executes {}", command.name),
    }
}

/// The subcommand that a call names, if its command has some.
pub(super) fn subcommand(
    command: &Command,
    words: &[&[u8]],
) -> Result<Option<&'static Command>, String> {
    let Some(name) = words.get(1).filter(|_| !command.subcommands.is_empty()) else {
        return Ok(None);
    };
    let named = |sub: &&Command| sub.name.as_bytes().eq_ignore_ascii_case(name);
    let parent = command.name;
    let Some(sub) = command.subcommands.iter().find(named) else {
        let name = String::from_utf8_lossy(&name[..name.len().min(128)]);
        let has_help = command.subcommands.iter().any(|sub| sub.name == "help");
        let hint = has_help.then(|| format!(". Try {} HELP.", parent.to_uppercase()));
        let end = hint.unwrap_or_else(|| format!(" of {parent}"));
        return Err(format!("ERR unknown subcommand '{name}'{end}"));
    };
    if sub.accepts(words.len()) {
        Ok(Some(sub))
    } else {
        let name = sub.name;
        Err(format!(
            "ERR wrong number of arguments for '{parent}|{name}' command"
        ))
    }
}
