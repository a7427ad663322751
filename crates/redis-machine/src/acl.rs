//! The users of the Redis port, in the words of Redis's ACL files.
//!
//! ```text
//! user default off
//! user web on >a-long-password ~web:* +@all
//! user report on #9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0ba822cd15d6c15b0f00a08 ~* +@read
//! ```
//! Rules apply from left to right, and the last one that concerns a command decides.

mod denial;
mod parts;
mod rules;
mod text;

use std::collections::BTreeMap;
use std::sync::Arc;

use electrode_store::command::{Access, Categories, Command, Flags};
use electrode_store::commands::{matches, pattern_option};
use sha2::{Digest, Sha256};

pub use denial::Denial;
pub use rules::{category, prepared};
pub(crate) use {parts::PartDigests, rules::hashed, text::digest_of};

/// The user of a connection that hasn't said who it is.
pub const DEFAULT_USER: &str = "default";

/// All users.
#[derive(Clone, Debug)]
pub struct Users(BTreeMap<String, Arc<User>>);

/// A user: how to prove the name, and what is allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    name: String,
    on: bool,
    no_password: bool,
    /// SHA-256 of each password.
    passwords: Vec<[u8; 32]>,
    /// Glob patterns.
    keys: Vec<(String, Access)>,
    channels: Vec<String>,
    /// Later ones take precedence.
    commands: Vec<(bool, Commands)>,
}

/// The commands that a rule concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Commands {
    All,
    Category(Categories),
    /// A name, and a subcommand or first argument, in lower case.
    Named(String, Option<String>),
}

/// A file of users that isn't one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct UsersError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong with it.
    pub problem: String,
}

impl Default for Users {
    /// One user without a password, `default`, who may do everything. Redis begins like that, too.
    fn default() -> Users {
        let user = User {
            name: DEFAULT_USER.to_owned(),
            on: true,
            no_password: true,
            passwords: Vec::new(),
            keys: vec![("*".to_owned(), Access::Both)],
            channels: vec!["*".to_owned()],
            commands: vec![(true, Commands::All)],
        };
        Users(BTreeMap::from([(DEFAULT_USER.to_owned(), Arc::new(user))]))
    }
}

impl Users {
    /// No user at all, so that no login succeeds.
    #[must_use]
    pub fn nobody() -> Users {
        Users(BTreeMap::new())
    }

    /// Parses a file. If it doesn't mention the user `default`, each connection has to name its
    /// user before anything else.
    ///
    /// # Errors
    /// The first line that isn't understood.
    pub fn parse(text: &str) -> Result<Users, UsersError> {
        let mut users = BTreeMap::new();
        for (index, content) in text.lines().enumerate() {
            let wrong = |problem| UsersError {
                line: index + 1,
                problem,
            };
            let mut words = content.split_whitespace();
            match words.next() {
                None => continue,
                Some(comment) if comment.starts_with('#') => continue,
                Some(word) if word.eq_ignore_ascii_case("user") => {}
                Some(word) => {
                    return Err(wrong(format!(
                        "expected `user`, not `{}`",
                        word.escape_debug()
                    )));
                }
            }
            let name = words
                .next()
                .ok_or_else(|| wrong("the user has no name".into()))?;
            let mut user = User::named(name);
            for rule in words {
                user.apply(rule).map_err(wrong)?;
            }
            if users.insert(name.to_owned(), Arc::new(user)).is_some() {
                return Err(wrong(format!("the user `{name}` is defined twice")));
            }
        }
        Ok(Users(users))
    }

    /// The user of this name, if the password is right and the user is on.
    #[must_use]
    pub fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<Arc<User>> {
        // The hash is computed for unknown users, too, and compared instead of the password. So the
        // time tells nothing about either.
        let hash: [u8; 32] = Sha256::digest(password).into();
        let name = std::str::from_utf8(name).ok()?;
        let user = self.0.get(name)?;
        let known = user.no_password || user.passwords.contains(&hash);
        (user.on && known).then(|| user.clone())
    }

    /// The user of this name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.0.get(str::from_utf8(name).ok()?)
    }

    /// The user that ACL SETUSER makes, or its error.
    pub(crate) fn changed(&self, name: &[u8], rules: &[&[u8]]) -> Result<User, String> {
        // A user is stored as a line of words.
        fn word(bytes: &[u8]) -> Option<&str> {
            let is_gap = |it: char| it.is_whitespace() || it == '\0';
            str::from_utf8(bytes)
                .ok()
                .filter(|it| !it.is_empty() && !it.contains(is_gap))
        }
        let text = word(name)
            .ok_or("ERR Usernames can't contain spaces or null characters, and must be UTF-8")?;
        let mut user = self
            .get(name)
            .map_or_else(|| User::named(text), |it| User::clone(it));
        for rule in rules {
            let text = word(rule).ok_or_else(|| match rule.first() {
                Some(b'(') => rules::NO_SELECTORS.to_owned(),
                _ => "expected one word of UTF-8".to_owned(),
            });
            text.and_then(|rule| user.apply(rule)).map_err(|why| {
                let rule = rule[..rule.len().min(128)].escape_ascii();
                format!("ERR Error in ACL SETUSER modifier '{rule}': {why}")
            })?;
        }
        Ok(user)
    }

    /// The user that a new connection is, if that takes no password.
    #[must_use]
    pub fn initial(&self) -> Option<Arc<User>> {
        let user = self.0.get(DEFAULT_USER)?;
        (user.on && user.no_password).then(|| user.clone())
    }

    /// Whether the user `default` has a password.
    #[must_use]
    pub fn default_has_password(&self) -> bool {
        let user = self.0.get(DEFAULT_USER);
        user.is_none_or(|user| !user.no_password)
    }

    /// The users, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &User> {
        self.0.values().map(|user| &**user)
    }
}

impl User {
    /// The user's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether every login that an earlier form of this user has accepted would still succeed.
    #[must_use]
    pub fn accepts_logins_of(&self, earlier: &User) -> bool {
        let has_passwords = (earlier.passwords.iter()).all(|hash| self.passwords.contains(hash));
        self.on && (self.no_password || !earlier.no_password && has_passwords)
    }

    /// Its rules as text, for the replica that runs its scripts. Empty if it may do everything.
    pub fn rules(&self) -> String {
        let any_key =
            |(pattern, access): &(String, Access)| pattern == "*" && *access == Access::Both;
        let may_all = self.keys.iter().any(any_key)
            && self.channels.iter().any(|pattern| pattern == "*")
            && self.commands.last() == Some(&(true, Commands::All));
        if may_all {
            String::new()
        } else {
            self.to_string()
        }
    }

    /// The inverse of [`User::rules`]. Rules that aren't understood allow nothing.
    pub fn of_rules(rules: &[u8]) -> Option<Arc<User>> {
        let parse = || {
            Users::parse(str::from_utf8(rules).ok()?)
                .ok()?
                .0
                .into_values()
                .next()
        };
        (!rules.is_empty()).then(|| parse().unwrap_or_default())
    }

    /// A user who is off, and may do nothing.
    fn named(name: &str) -> User {
        User {
            name: name.to_owned(),
            ..User::default()
        }
    }

    /// Whether the user may run a command with these words; if not, the error.
    pub fn permit(&self, command: &Command, words: &[&[u8]]) -> Result<(), String> {
        (self.check(command, words)).map_err(|denial| denial.error(&self.name))
    }

    /// The same with the permission that the user lacks.
    ///
    /// # Errors
    /// The first such permission.
    pub fn check<'a>(&self, command: &Command, words: &[&'a [u8]]) -> Result<(), Denial<'a>> {
        self.permit_command(command, words.get(1).copied())?;
        let any_key =
            |(pattern, access): &(String, Access)| pattern == "*" && *access == Access::Both;
        let keys = match self.keys.iter().any(any_key) {
            true => Vec::new(),
            false => command.keys(words),
        };
        for (number, key) in keys.iter().enumerate() {
            if !self.may_touch(key, command.access(words, number)) {
                return Err(Denial::Key(key));
            }
        }
        let reads_all =
            |(pattern, access): &(String, Access)| pattern == "*" && access.covers(Access::Read);
        if let Some(option) = pattern_option(command, words)
            && !self.keys.iter().any(reads_all)
        {
            return Err(Denial::SortPattern(option));
        }
        let mut arguments = words.iter().skip(1);
        let has = |flags| command.flags.contains(flags);
        let forbidden = if has(Flags::FIRST_IS_CHANNEL) {
            arguments.next().filter(|channel| !self.may_use(channel))
        } else if has(Flags::SUBSCRIBES | Flags::PATTERNS) {
            arguments.find(|pattern| !self.may_subscribe_to(pattern))
        } else if has(Flags::SUBSCRIBES) {
            arguments.find(|channel| !self.may_use(channel))
        } else {
            None
        };
        forbidden.map_or(Ok(()), |channel| Err(Denial::Channel(channel)))
    }

    /// `first` is the first argument. If it names a subcommand, that has categories of its own.
    fn permit_command(
        &self,
        command: &Command,
        first: Option<&[u8]>,
    ) -> Result<(), Denial<'static>> {
        let is_first =
            |word: &str| first.is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        let subcommand = command.subcommands.iter().find(|it| is_first(it.name));
        let concerns = |commands: &Commands| match commands {
            Commands::All => true,
            Commands::Category(category) => {
                (subcommand.unwrap_or(command).categories()).contains(*category)
            }
            Commands::Named(name, argument) => {
                command.name == name && argument.as_deref().is_none_or(is_first)
            }
        };
        let last = self.commands.iter().rfind(|rule| concerns(&rule.1));
        if last.is_some_and(|(allowed, _)| *allowed) {
            return Ok(());
        }
        let subcommand = subcommand.map_or(String::new(), |it| format!("|{}", it.name));
        Err(Denial::Command(format!("{}{subcommand}", command.name)))
    }

    fn may_touch(&self, key: &[u8], needed: Access) -> bool {
        let mut patterns = self.keys.iter();
        patterns.any(|(pattern, access)| access.covers(needed) && allows(pattern, key))
    }

    /// Whether it may publish in this channel, and subscribe to it.
    #[must_use]
    pub fn may_use(&self, channel: &[u8]) -> bool {
        self.channels.iter().any(|pattern| allows(pattern, channel))
    }

    /// Whether this user has every channel pattern of another, so that no subscription needs a check.
    #[must_use]
    pub fn has_channels_of(&self, other: &User) -> bool {
        let has = |pattern: &str| self.channels.iter().any(|own| own == pattern);
        has("*") || other.channels.iter().all(|pattern| has(pattern))
    }

    /// Redis allows only the user's own patterns. A pattern that stays within an allowed prefix is
    /// allowed too: `news:*` allows `news:?`.
    #[must_use]
    pub fn may_subscribe_to(&self, wanted: &[u8]) -> bool {
        self.channels.iter().any(|pattern| {
            let prefix = pattern.strip_suffix('*');
            let prefix = prefix.filter(|prefix| !prefix.contains(['*', '?', '[', '\\']));
            pattern.as_bytes() == wanted
                || prefix.is_some_and(|it| wanted.starts_with(it.as_bytes()))
        })
    }
}

/// Most users have `*`, which needs no look at the name.
fn allows(pattern: &str, name: &[u8]) -> bool {
    pattern == "*" || matches(pattern.as_bytes(), name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
# people and programs
user web on >secret ~web:* ~shared +@all -del
user report on #2BB80D537B1DA3E38BD30361AA855686BDE0EACD7162FEF6A25FE97BF527A25B allkeys +@read
user gone off nopass ~* +@all
";

    #[test]
    fn a_user_needs_its_password_and_must_be_on() {
        let users = Users::parse(FILE).unwrap();
        assert!(users.initial().is_none());
        for name in ["web", "report"] {
            let user = users.authenticate(name.as_bytes(), b"secret").unwrap();
            assert_eq!(user.name(), name);
        }
        for (name, password) in [("web", "wrong"), ("gone", ""), ("nobody", "secret")] {
            let user = users.authenticate(name.as_bytes(), password.as_bytes());
            assert!(user.is_none(), "{name}");
        }
    }

    #[test]
    fn the_last_rule_that_concerns_a_command_decides() {
        let users = Users::parse(FILE).unwrap();
        let may = |user: &str, command: &str| {
            let user = users.authenticate(user.as_bytes(), b"secret").unwrap();
            let command = crate::table::find(command.as_bytes()).unwrap();
            user.permit_command(command, None).is_ok()
        };
        assert!(may("web", "set") && !may("web", "del"));
        assert!(may("report", "get") && !may("report", "set") && !may("report", "config"));
    }

    #[test]
    fn keys_are_allowed_one_by_one_or_by_prefix() {
        let users = Users::parse(FILE).unwrap();
        let web = users.authenticate(b"web", b"secret").unwrap();
        assert!(web.may_touch(b"web:1", Access::Both) && web.may_touch(b"shared", Access::Both));
        assert!(!web.may_touch(b"shared1", Access::Both) && !web.may_touch(b"we", Access::Both));
    }

    #[test]
    fn sort_reads_keys_by_pattern_only_for_users_who_may_read_all() {
        let may = |keys: &str, call: &str| {
            let users = Users::parse(&format!("user default on nopass +@all {keys}")).unwrap();
            let words: Vec<&[u8]> = call.split(' ').map(str::as_bytes).collect();
            let command = crate::table::find(words[0]).unwrap();
            users.initial().unwrap().permit(command, &words).is_ok()
        };
        for call in ["sort a by a*", "SORT_RO a limit 0 1 GET a*->f"] {
            assert!(may("~*", call) && may("%R~*", call), "{call}");
            assert!(!may("~a*", call) && !may("~a* %W~*", call), "{call}");
        }
        assert!(may("~a ~get", "sort a by nosort store get alpha"));
        assert!(!may("~a", "sort a store a store b"));
    }

    #[test]
    fn a_mistake_in_the_file_is_named_with_its_line() {
        for (text, line, words) in [
            ("usr a on", 1, "expected `user`"),
            ("\nuser", 2, "no name"),
            ("user a on\nuser a off", 2, "twice"),
            ("user a maybe", 1, "`maybe`"),
            ("user a -flushal", 1, "no command `flushal`"),
            ("user a (~a +get)", 1, "selectors"),
            ("user a +@nonsense", 1, "@nonsense"),
            ("user a -config.set", 1, "no command `config.set`"),
            ("user a -flushall.", 1, "no command `flushall.`"),
            ("user a db=0,1", 1, "databases"),
            ("user a resetdbs", 1, "databases"),
            ("user a #12", 1, "SHA-256"),
        ] {
            let error = Users::parse(text).unwrap_err();
            assert_eq!(error.line, line, "{text}");
            assert!(error.problem.contains(words), "{text}: {error}");
        }
    }

    #[test]
    fn rules_for_what_only_other_servers_have_are_kept_and_change_no_permission() {
        let rules = "+module|load +@array +@json +json.get +commandlog|get -client|capa -vadd";
        let users = Users::parse(&format!("user a on alldbs -@all {rules}")).unwrap();
        assert_eq!(users.text(), format!("user a on -@all {rules}\n"));
        let (user, module) = (
            users.get(b"a").unwrap(),
            crate::table::find(b"module").unwrap(),
        );
        assert!(user.permit_command(module, Some(b"list")).is_err());
    }

    #[test]
    fn the_rules_are_shown_without_passwords() {
        let users = Users::parse(FILE).unwrap();
        let shown: Vec<_> = users.iter().map(User::to_string).collect();
        assert_eq!(
            shown,
            [
                "user gone off nopass ~* +@all",
                "user report on ~* +@read",
                "user web on ~web:* ~shared +@all -del"
            ]
        );
    }
}
