//! ACL, and what a change of the users does to a connection.

use std::sync::Arc;

use electrode_redis_machine::acl::{User, Users, category};
use electrode_redis_machine::settings::Removals;
use electrode_redis_machine::table::{self, Here, Place};
use electrode_store::answer::Answer;
use electrode_store::batch::{Marks, Words};
use electrode_store::command::{Categories, Command, Flags};
use electrode_store::commands::integer;
use electrode_store::error_kind::ErrorKind;
use electrode_vr::Time;

use super::cluster::{NO_INTEGER, shown, text};
use super::here::subcommand;
use super::login::NO_LOGIN;
use super::{Connection, Handling, Purpose};
use crate::clients::Order;
use crate::request::{Outcome, Request};
use crate::service::Service;

impl Connection {
    /// The subcommands that change nothing.
    pub(super) fn acl(
        &mut self,
        service: &mut Service,
        sub: &str,
        words: &[&[u8]],
    ) -> Result<(), String> {
        let users = &service.users;
        match sub {
            "dryrun" => match dry_run(users, words[2], &words[3..])? {
                Some(denial) => self.say(&text(&denial)),
                None => self.say(&Answer::Status("OK")),
            },
            "genpass" => self.say(&text(&new_password(&words[2..])?)),
            "log" => self.acl_log(service, &words[2..])?,
            "whoami" => {
                let name = service.hub.clients[self.client.id].details.user.clone();
                self.say(&Answer::Bulk(name.as_bytes()));
            }
            "users" => self.say_texts(users.iter().map(User::name)),
            "list" => self.say_texts(users.iter().map(User::to_string)),
            "getuser" => match users.get(words[2]) {
                Some(user) => self.describe_user(user),
                None => self.say(&Answer::Null),
            },
            _ => self.categories(words.get(2).copied()),
        }
        Ok(())
    }

    fn categories(&mut self, name: Option<&[u8]>) {
        let Some(name) = name else {
            let names = Categories::all().iter_names();
            return self.say_texts(names.map(|(name, _)| name.to_ascii_lowercase()));
        };
        let Some(category) = str::from_utf8(name).ok().and_then(category) else {
            return self.say(&Answer::Error("ERR Unknown category"));
        };
        let members = table::all().filter(|command| command.categories().contains(category));
        self.say_texts(members.map(|command| command.name));
    }

    fn describe_user(&mut self, user: &User) {
        self.say_all([Answer::Map(6), Answer::Bulk(b"flags")]);
        self.say_texts(user.flags());
        self.say(&Answer::Bulk(b"passwords"));
        self.say_texts(user.password_hashes());
        let mut commands: Vec<String> = user.command_rules().collect();
        if !commands
            .first()
            .is_some_and(|first| first.ends_with("@all"))
        {
            commands.insert(0, "-@all".into());
        }
        let (keys, channels) = (user.key_rules().collect(), user.channel_rules().collect());
        for (name, rules) in [
            ("commands", commands),
            ("keys", keys),
            ("channels", channels),
        ] {
            self.say_all([name, &rules.join(" ")].map(|text| Answer::Bulk(text.as_bytes())));
        }
        self.say_all([Answer::Bulk(b"selectors"), Answer::Array(0)]);
    }

    /// The users have changed. As in Redis, a new password or `off` ends no connection. But this replica
    /// knows only up to `confirmed` that its users were the group's, and a later login may have been wrong.
    pub(crate) fn on_users(
        &mut self,
        service: &mut Service,
        confirmed: Option<Time>,
        removals: &Removals,
    ) {
        let Some(old) = self.user.clone().filter(|_| !self.client.is_sentinel) else {
            return;
        };
        let new = service
            .users
            .get(old.name().as_bytes())
            .filter(|_| !removals.may_have(old.name()))
            .cloned();
        self.fingerprint = service.machine.store().fingerprint(old.name());
        self.unproven_login.take_if(|at| confirmed >= Some(*at));
        let keeps_login = |new: &User| {
            self.unproven_login.is_none() && !removals.doubts_logins || new.accepts_logins_of(&old)
        };
        match new {
            Some(new) if new == old => {}
            Some(new) if keeps_login(&new) && self.may_go_on_as(service, &new) => {
                self.change_rules(new)
            }
            _ => self.lose_user(service),
        }
    }

    /// Whether a command that stays at this replica, or that its users forbid, first waits for the group's present users.
    pub(super) fn needs_present_users(
        &self,
        service: &Service,
        words: &[&[u8]],
        handling: &Result<(&'static Command, Place, Handling), String>,
    ) -> bool {
        if self.refreshed.is_some() || self.client.is_sentinel {
            return false;
        }
        let is_admin = |command| {
            let sub = subcommand(command, words).ok().flatten();
            sub.unwrap_or(command).flags.contains(Flags::ADMIN)
        };
        match handling {
            // Its ops name no user, and a primary that was replaced would forward them.
            Ok((command, Place::Here(Here::Cluster), _)) => is_admin(command),
            _ if !service.doubts_users() => false,
            Ok((_, Place::Here(Here::Hello), _)) => words.len() > 2,
            Ok((_, Place::Here(Here::Exec), _)) => self
                .transaction
                .as_ref()
                .is_some_and(|open| !open.is_plain()),
            Ok((command, ..)) => command.flags.contains(Flags::READS_SETTINGS) || is_admin(command),
            Err(error) => ErrorKind::of(error) == ErrorKind::NoPermission,
        }
    }

    /// Whether the outcome of commands shows that the connection's user was the group's after the login.
    pub(super) fn proves_login(&self, service: &Service, outcome: Outcome<'_>) -> bool {
        matches!(outcome, Outcome::Executed { .. })
            && !self.recency.allows_lag
            && service.level.is_some()
    }

    /// Ends the connection. Nothing more is executed for it.
    fn lose_user(&mut self, service: &mut Service) {
        (self.user, self.request.needs_check) = (None, true);
        self.chain.on_new_rules();
        if !matches!(self.purpose, Some(Purpose::Change(_) | Purpose::Changed(_))) {
            return service.hub.clients.order(self.client.id, Order::Close);
        }
        // It may have removed its own user, and gets the reply.
        self.closes = true;
        self.leave_all(service);
        self.stop_tracking(service);
        self.stop_monitoring(service);
    }

    /// Whether these rules allow what the connection is in the middle of.
    fn may_go_on_as(&self, service: &Service, user: &User) -> bool {
        let is_monitor = service.monitors.contains(&self.client.id);
        let keeps_channels = (self.user.as_ref()).is_some_and(|old| user.has_channels_of(old));
        (!is_monitor || allows(user, &[b"monitor"]))
            && (keeps_channels || self.subscriptions.are_allowed(user))
            && self.chain.is_allowed(user)
            && (self.caching.is_off() || allows(user, &[b"client", b"tracking"]))
            && (self.blocked.as_ref()).is_none_or(|blocked| allows(user, &blocked.words()))
    }

    fn change_rules(&mut self, user: Arc<User>) {
        if let Some(transaction) = &mut self.transaction
            && !transaction.is_allowed(&user)
        {
            transaction.fail();
        }
        self.request.needs_check = self.purpose.is_some();
        self.chain.on_new_rules();
        self.user = Some(user);
    }

    /// Checks the request against the user's present rules, and postpones its commands from the first forbidden one on.
    ///
    /// # Errors
    /// The reply to its first command, or to the transaction.
    #[cold]
    pub(crate) fn check_again(&mut self) -> Result<(), String> {
        let (user, request) = (self.user.as_ref().ok_or(NO_LOGIN)?, &mut self.request);
        match first_forbidden(user, request) {
            Some((at, error)) if at == 0 || request.is_transaction() => return Err(error),
            Some((at, _)) => request.postpone_after(at),
            None => request.needs_check = !request.is_whole(),
        }
        if request.marks.contains(Marks::AT_PRIMARY) {
            request.user = user.rules().into();
        }
        Ok(())
    }
}

/// Why the user with this name may not make a call; `None` if it may.
fn dry_run(users: &Users, name: &[u8], call: &[&[u8]]) -> Result<Option<String>, String> {
    let user = users.get(name);
    let user = user.ok_or_else(|| format!("ERR User '{}' not found", shown(name)))?;
    let command = table::find(call[0]);
    let command = command.ok_or_else(|| format!("ERR Command '{}' not found", shown(call[0])))?;
    if !command.accepts(call.len()) {
        return Err(command.arity_error());
    }
    subcommand(command, call)?;
    let denial = user.check(command, call).err();
    let denial = denial.filter(|_| !command.flags.contains(Flags::NO_AUTH));
    Ok(denial.map(|denial| denial.explanation(user.name())))
}

/// The hexadecimal digits for the bits that ACL GENPASS asks for.
fn new_password(arguments: &[&[u8]]) -> Result<String, String> {
    let bits = match arguments {
        [] => 256,
        [bits] => integer(bits).ok_or(NO_INTEGER)?,
        _ => return Err("ERR wrong number of arguments for 'acl|genpass' command".into()),
    };
    let bits = usize::try_from(bits)
        .ok()
        .filter(|bits| (1..=4096).contains(bits));
    let bits =
        bits.ok_or("ERR ACL GENPASS takes the number of bits of the password, from 1 to 4096")?;
    let mut password = String::new();
    for _ in 0..bits.div_ceil(128) {
        let bytes = electrode_client::encryption::random()
            .map_err(|error| format!("ERR no random bytes: {error}"))?;
        password += &format!("{:032x}", u128::from_ne_bytes(bytes));
    }
    password.truncate(bits.div_ceil(4));
    Ok(password)
}

/// Whether a user may run a command.
pub(super) fn allows(user: &User, words: &[&[u8]]) -> bool {
    table::find(words[0]).is_some_and(|command| user.permit(command, words).is_ok())
}

/// The same for the commands of a request.
pub(super) fn allows_all(user: &User, request: &Request) -> bool {
    first_forbidden(user, request).is_none()
}

/// The position of the first command that the user may not run, and its error.
fn first_forbidden(user: &User, request: &Request) -> Option<(usize, String)> {
    let (mut list, mut words, mut at) = (request.commands.list(), Words::new(), 0);
    while list.next_into(&mut words) {
        let command = table::find(words[0]).expect("it was routed");
        if let Err(error) = user.permit(command, &words) {
            return Some((at, error));
        }
        at += 1;
    }
    None
}
