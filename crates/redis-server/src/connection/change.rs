//! The commands that change settings or users: CONFIG SET, and ACL SETUSER, DELUSER and LOAD. They are
//! checked here, and then sent to the primary as an admin request.

use electrode_redis_machine::acl::{self, Users};
use electrode_redis_machine::settings::{self, PASSWORD, refusal};
use electrode_redis_machine::table::Here;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::Marks;
use electrode_store::command::{Command, Flags};
use electrode_store::commands::integer;
use electrode_store::level;

use super::here::{handler_of, subcommand};
use super::{Connection, Purpose};
use crate::request::{self, Contents, Outcome, Request};
use crate::service::{SLOW_AFTER, SLOW_KEPT, Service};

/// Most lines of the slow log.
const SLOW_LINES: usize = 1 << 14;

/// What a command changes. It is made entirely or not at all.
#[derive(Debug, Default)]
pub(super) struct Change {
    /// The command for the group; empty if there is nothing for it.
    words: Vec<Vec<u8>>,
    has_users: bool,
    /// What follows at this replica.
    own: Vec<Own>,
}

/// A change of this replica alone.
#[derive(Debug)]
enum Own {
    SlowAfter(i64),
    SlowKept(usize),
    /// Its users file has been read again.
    Loaded(Users),
}

impl Change {
    /// Adds the group's part to a request. False: there is none.
    pub(super) fn add_to(&self, request: &mut Request) -> bool {
        if self.words.is_empty() {
            return false;
        }
        let words: Vec<&[u8]> = self.words.iter().map(Vec::as_slice).collect();
        request.commands.push(&words);
        request.marks |= Marks::AT_PRIMARY | Marks::ADMIN;
        request.contents |= Contents::WRITE;
        if self.has_users {
            request.contents |= Contents::CHANGE_OF_USERS;
        }
        true
    }

    fn of_users(subcommand: &str, arguments: impl IntoIterator<Item = Vec<u8>>) -> Change {
        let start = [b"acl".to_vec(), subcommand.into()];
        Change {
            words: start.into_iter().chain(arguments).collect(),
            has_users: true,
            own: Vec::new(),
        }
    }
}

impl Connection {
    /// The change that a command asks for, or its error. `None`: it is no such command.
    pub(super) fn change_for(
        &self,
        service: &Service,
        command: &Command,
        words: &[&[u8]],
    ) -> Option<Result<Change, String>> {
        if !command.flags.contains(Flags::READS_SETTINGS) {
            return None;
        }
        let sub = subcommand(command, words).ok().flatten()?;
        let arguments = &words[2..];
        Some(match (handler_of(command, words), sub.name) {
            (Here::Config, "set") => self.change_of_settings(service, arguments),
            (Here::Acl, "setuser") => acl::prepared(arguments[0], &arguments[1..]).map(|rules| {
                Change::of_users("setuser", [arguments[0].to_vec()].into_iter().chain(rules))
            }),
            (Here::Acl, "deluser") => Ok(Change::of_users(
                "deluser",
                arguments.iter().map(|it| it.to_vec()),
            )),
            (Here::Acl, "load") => self.change_to_file(service),
            _ => return None,
        })
    }

    fn change_of_settings(&self, service: &Service, words: &[&[u8]]) -> Result<Change, String> {
        let (pairs, []) = words.as_chunks() else {
            return Err("ERR wrong number of arguments for 'config|set' command".into());
        };
        let (mut change, mut of_group) = (Change::default(), Vec::new());
        for [name, value] in pairs {
            if let Some(setting) = settings::find(name) {
                let value = setting.value(value)?;
                let level = service.level.unwrap_or(level::LATEST);
                let is_known = settings::is_known_at(level, setting.name, &value);
                if is_known || value != service.setting(setting.name) {
                    of_group.extend([setting.name.into(), value.into()]);
                }
            } else if name.eq_ignore_ascii_case(PASSWORD.as_bytes()) {
                of_group.extend([PASSWORD.into(), settings::password_rule(value)]);
                change.has_users = true;
            } else {
                change.own.extend(self.own_setting(service, name, value)?);
            }
        }
        if !of_group.is_empty() {
            change.words = [b"config".to_vec(), b"set".to_vec()]
                .into_iter()
                .chain(of_group)
                .collect();
        }
        Ok(change)
    }

    /// `None`: it can't be changed, and has this value.
    fn own_setting(
        &self,
        service: &Service,
        name: &[u8],
        value: &[u8],
    ) -> Result<Option<Own>, String> {
        let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        let (own, why) = if SLOW_AFTER.into_iter().any(is) {
            (integer(value).map(Own::SlowAfter), "expected microseconds")
        } else if SLOW_KEPT.into_iter().any(is) {
            let lines = integer(value).and_then(|it| usize::try_from(it).ok());
            let lines = lines.filter(|it| *it <= SLOW_LINES);
            (lines.map(Own::SlowKept), "expected 0 to 16384")
        } else {
            match service.configuration().iter().find(|it| is(it.0)) {
                Some((_, known)) if known.as_bytes() == value => return Ok(None),
                Some(_) => (None, "it can't be changed while the replica runs"),
                None => (None, "there is no such setting; CONFIG GET * lists them"),
            }
        };
        own.map(Some).ok_or_else(|| refusal(name, why))
    }

    fn change_to_file(&self, service: &Service) -> Result<Change, String> {
        let read = service.settings.files.as_ref().map(|it| it.read_users());
        let users = read
            .transpose()
            .map_err(|why| format!("ERR {why}; no user was changed"))?;
        let users = users.flatten().ok_or(
            "ERR This Redis instance is not configured to use an ACL file: start it with --resp-users, or use ACL SETUSER",
        )?;
        let words = [b"acl".to_vec(), b"load".to_vec(), users.text().into()];
        Ok(Change {
            words: words.into(),
            has_users: false,
            own: vec![Own::Loaded(users)],
        })
    }

    /// Begins a change outside a transaction.
    pub(super) fn begin_change(&mut self, service: &mut Service, change: Change) {
        if change.add_to(&mut self.request) {
            return self.ask(service, Purpose::Change(Box::new(change)));
        }
        self.finish_change(service, &change, None);
    }

    pub(super) fn on_change(
        &mut self,
        service: &mut Service,
        change: &Change,
        outcome: Outcome<'_>,
    ) {
        self.request.clear();
        let Outcome::Executed { answers, .. } = outcome else {
            return self.say(&Answer::Error(&outcome.error(true)));
        };
        self.change_own(service, change, Answers::new(answers).next());
        if !service.doubts_users() {
            return self.say_answers(service, answers);
        }
        self.request.kind = request::Kind::Settings;
        self.ask(service, Purpose::Changed(answers.to_vec()));
    }

    /// Ends a change, with the group's answer if it had a part in it.
    pub(super) fn finish_change(
        &mut self,
        service: &mut Service,
        change: &Change,
        answer: Option<Answer<'_>>,
    ) {
        self.change_own(service, change, answer);
        self.say(&answer.unwrap_or(Answer::Status("OK")));
    }

    fn change_own(&self, service: &mut Service, change: &Change, answer: Option<Answer<'_>>) {
        if matches!(answer, Some(Answer::Error(_))) {
            return;
        }
        for own in &change.own {
            match own {
                Own::SlowAfter(time) => service.statistics.slow_after = *time,
                Own::SlowKept(lines) => service.statistics.slow_kept = *lines,
                Own::Loaded(users) => service.loaded = Some(users.clone()),
            }
        }
    }
}
