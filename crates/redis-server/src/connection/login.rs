//! Who the client is, and what it may do: HELLO and AUTH.

use std::sync::Arc;

use electrode_store::answer::Answer;
use electrode_store::command::{Command, Flags};

use super::Connection;
use super::cluster::text;
use crate::protocol::encode::Protocol;
use crate::service::{Role, Service};
use electrode_redis_machine::REDIS_VERSION;
use electrode_redis_machine::acl::{DEFAULT_USER, User};

pub(super) const NO_LOGIN: &str = "NOAUTH Authentication required.";
const PROTECTED: &str = "DENIED Electrode is running in protected mode: without a password it serves only loopback \
    clients. Log in as a user with a password (`electrode users set` adds one), or start the replicas with --insecure";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

impl Connection {
    /// Whether the user may run the command with these words; if not, the error.
    pub(super) fn permit(
        &self,
        service: &Service,
        command: &Command,
        words: &[&[u8]],
    ) -> Result<(), String> {
        let is_guarded = self.client.is_sentinel && command.name == "sentinel";
        if command.flags.contains(Flags::NO_AUTH) && !is_guarded {
            return Ok(());
        }
        let Some(user) = &self.user else {
            let is_denied = service.denies(&self.client);
            return Err(if is_denied { PROTECTED } else { NO_LOGIN }.to_owned());
        };
        user.permit(command, words)
    }

    pub(super) fn become_user(&mut self, service: &mut Service, user: Option<Arc<User>>) {
        let name = user.as_ref().map_or(DEFAULT_USER, |user| user.name());
        name.clone_into(&mut service.hub.clients[self.client.id].details.user);
        // A stranger's commands are short.
        let is_trusted = user.is_some() && !self.client.is_sentinel;
        let room = is_trusted.then(|| service.room.clone());
        self.parser.set_room(room);
        self.fingerprint = service.machine.store().fingerprint(name);
        let at = self.refreshed.unwrap_or(service.now);
        if is_trusted && service.doubts_users() {
            service.want_probe(at);
        }
        (self.user, self.unproven_login) = (user, Some(at));
    }

    /// Becomes the user that needs no password, if there is one.
    pub(super) fn become_initial_user(&mut self, service: &mut Service) {
        let user = service.users_of(&self.client).initial();
        let user = user.filter(|_| !service.denies(&self.client));
        self.become_user(service, user);
    }

    /// A login by AUTH or HELLO, the `command`.
    fn authenticate(
        &self,
        service: &mut Service,
        command: &[u8],
        (name, password): (&[u8], &[u8]),
    ) -> Result<Arc<User>, String> {
        if name == DEFAULT_USER.as_bytes() && service.denies(&self.client) {
            return Err(PROTECTED.into());
        }
        let user = service.users_of(&self.client).authenticate(name, password);
        user.ok_or_else(|| {
            self.log_refusal(service, ("auth", command), name);
            WRONG_PASSWORD.into()
        })
    }

    pub(super) fn speak(&mut self, service: &mut Service, protocol: Protocol) {
        self.protocol = protocol;
        service.hub.clients[self.client.id].details.protocol = protocol;
    }

    pub(super) fn auth(&mut self, service: &mut Service, words: &[&[u8]]) -> Result<(), String> {
        let (name, password) = match *words {
            [_, password] if service.users_of(&self.client).default_has_password() => {
                (DEFAULT_USER.as_bytes(), password)
            }
            [_, _] => {
                return Err(
                    "ERR AUTH <password> called without any password configured for the default \
                     user. Are you sure your configuration is correct?"
                        .into(),
                );
            }
            [_, name, password] => (name, password),
            _ => return Err("ERR syntax error".into()),
        };
        let user = self.authenticate(service, words[0], (name, password))?;
        self.become_user(service, Some(user));
        self.say(&Answer::Status("OK"));
        Ok(())
    }

    /// `HELLO [VERSION [AUTH USER PASSWORD] [SETNAME NAME]]`. Nothing changes if a part is wrong.
    pub(super) fn hello(&mut self, service: &mut Service, words: &[&[u8]]) -> Result<(), String> {
        let protocol = match words.get(1).copied() {
            None => self.protocol,
            Some(b"2") => Protocol::Two,
            Some(b"3") => Protocol::Three,
            Some(_) => return Err("NOPROTO unsupported protocol version".into()),
        };
        let mut user = None;
        let mut client_name = None;
        let mut rest = words.get(2..).unwrap_or_default();
        while let Some(option) = rest.first() {
            rest = match *rest {
                [_, name, password, ref rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    user = Some(self.authenticate(service, words[0], (name, password))?);
                    rest
                }
                [_, name, ref rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    client_name = Some(name);
                    rest
                }
                _ => {
                    let option = String::from_utf8_lossy(&option[..option.len().min(128)]);
                    return Err(format!("ERR Syntax error in HELLO option '{option}'"));
                }
            };
        }
        if user.is_none() && self.user.is_none() {
            if service.denies(&self.client) {
                return Err(PROTECTED.into());
            }
            return Err(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
                 HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client \
                 and select the RESP protocol version at the same time"
                    .into(),
            );
        }
        if let Some(name) = client_name {
            self.set_name(service, name)?;
        }
        if user.is_some() {
            self.become_user(service, user);
        }
        self.speak(service, protocol);
        self.greet(service);
        Ok(())
    }

    fn greet(&mut self, service: &Service) {
        let role = match service.topology.role(&service.settings) {
            _ if self.client.is_sentinel => None,
            Role::Master => Some("master"),
            Role::Replica(..) | Role::Detached => Some("replica"),
        };
        let mut fields = vec![
            ("server", text("redis")),
            ("version", text(REDIS_VERSION)),
            ("proto", Answer::Integer(self.protocol.version().into())),
            ("id", Answer::Integer(self.client.id.cast_signed())),
            ("mode", text(service.mode(Some(&self.client)))),
        ];
        fields.extend(role.map(|role| ("role", text(role))));
        fields.push(("modules", Answer::Array(0)));
        self.say_map(&fields);
    }

    /// Answers an array of strings.
    pub(super) fn say_texts<T: AsRef<str>>(&mut self, texts: impl Iterator<Item = T>) {
        let texts: Vec<_> = texts.collect();
        let count = u32::try_from(texts.len()).expect("lists of names are short");
        self.say(&Answer::Array(count));
        for text in &texts {
            self.say(&Answer::Bulk(text.as_ref().as_bytes()));
        }
    }
}
