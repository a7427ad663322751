//! Why a user may not run a command.

/// The permission that a user lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial<'a> {
    /// For this command, or `command|subcommand`.
    Command(String),
    /// For this key.
    Key(&'a [u8]),
    /// For this channel or pattern.
    Channel(&'a [u8]),
    /// To read all keys, which this option of SORT needs.
    SortPattern(&'static str),
}

impl Denial<'_> {
    /// The user's own error. As in Redis, it names no key and no channel.
    #[must_use]
    pub fn error(&self, user: &str) -> String {
        match self {
            Denial::Command(_) => format!("NOPERM {}", self.explanation(user)),
            Denial::Key(_) => "NOPERM No permissions to access a key".into(),
            Denial::Channel(_) => "NOPERM No permissions to access a channel".into(),
            Denial::SortPattern(_) => format!("ERR {}", self.explanation(user)),
        }
    }

    /// The text for an operator.
    #[must_use]
    pub fn explanation(&self, user: &str) -> String {
        let (reason, object) = self.reason_and_object();
        let object = String::from_utf8_lossy(object);
        match self {
            Denial::Command(_) => {
                format!("User {user} has no permissions to run the '{object}' command")
            }
            Denial::SortPattern(option) => {
                format!("{option} option of SORT denied due to insufficient ACL permissions.")
            }
            _ => format!("User {user} has no permissions to access the '{object}' {reason}"),
        }
    }

    /// The fields of ACL LOG with these names.
    #[must_use]
    pub fn reason_and_object(&self) -> (&'static str, &[u8]) {
        match self {
            Denial::Command(name) => ("command", name.as_bytes()),
            Denial::Key(key) => ("key", key),
            Denial::Channel(channel) => ("channel", channel),
            Denial::SortPattern(_) => ("key", b"*"),
        }
    }
}
