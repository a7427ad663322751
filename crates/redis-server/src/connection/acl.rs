//! ACL, and what a change of the users does to a connection.

use std::sync::Arc;

use electrode_redis_machine::acl::{User, category};
use electrode_redis_machine::settings::Removals;
use electrode_redis_machine::table;
use electrode_store::answer::Answer;
use electrode_store::batch::{Marks, Words};
use electrode_store::command::Categories;
use electrode_vr::Time;

use super::login::NO_LOGIN;
use super::{Connection, Purpose};
use crate::clients::Order;
use crate::request::Request;
use crate::service::Service;

impl Connection {
    /// The subcommands that change nothing.
    pub(super) fn acl(&mut self, service: &Service, sub: &str, words: &[&[u8]]) {
        let users = &service.users;
        match sub {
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
        let is_verified = confirmed >= Some(self.logged_in);
        match new {
            Some(new) if new == old => {}
            Some(new) if is_verified && self.may_go_on_as(service, &new) => self.change_rules(new),
            _ => self.lose_user(service),
        }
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
        (!is_monitor || allows(user, &[b"monitor"]))
            && self.subscriptions.are_allowed(user)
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
