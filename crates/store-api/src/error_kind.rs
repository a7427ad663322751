//! The kinds of error replies that callers act on. Errors cross the wire as texts, which released
//! versions send and expect. This is the place that reads them.

use crate::slot::{Moved, PAUSED};

/// The code of the error for a change of a cluster's catalog that some shards lack.
pub const INCOMPLETE: &str = "INCOMPLETE";

/// The code of the error for such a change at a shard that doesn't own the catalog.
pub const NOT_OWNER: &str = "NOTOWNER";

/// What an error reply means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The key's slot belongs to another group.
    Moved(Moved),
    /// The key's slot is changing its owner.
    Paused,
    /// Nothing was executed, for another reason that may pass.
    TryAgain,
    /// The command may have been executed.
    OutcomeUnknown,
    /// See [`INCOMPLETE`].
    Incomplete,
    /// See [`NOT_OWNER`].
    NotOwner,
    /// The group's release or feature level lacks the command.
    UnknownCommand,
    /// The key or the library of functions exists already.
    Exists,
    /// The key to rename doesn't exist.
    NoSuchKey,
    /// The user lacks a right.
    NoPermission,
    /// The key holds a value of another type.
    WrongType,
    /// Any other error with the generic code `ERR`.
    Generic,
    /// An error with any other code.
    Other,
}

impl ErrorKind {
    /// The kind of this error.
    #[must_use]
    pub fn of(error: &str) -> ErrorKind {
        match error.split_once(' ').unwrap_or((error, "")) {
            ("MOVED", _) => Moved::parse(error).map_or(ErrorKind::Other, ErrorKind::Moved),
            ("TRYAGAIN", _) if error == PAUSED => ErrorKind::Paused,
            ("TRYAGAIN", _) => ErrorKind::TryAgain,
            ("UNKNOWN", _) => ErrorKind::OutcomeUnknown,
            (INCOMPLETE, _) => ErrorKind::Incomplete,
            (NOT_OWNER, _) => ErrorKind::NotOwner,
            ("NOPERM", _) => ErrorKind::NoPermission,
            ("WRONGTYPE", _) => ErrorKind::WrongType,
            ("BUSYKEY", _) => ErrorKind::Exists,
            ("ERR", "unknown command") => ErrorKind::UnknownCommand,
            ("ERR", "no such key") => ErrorKind::NoSuchKey,
            ("ERR", text) if text.ends_with("already exists") => ErrorKind::Exists,
            ("ERR", _) => ErrorKind::Generic,
            _ => ErrorKind::Other,
        }
    }

    /// Whether nothing was executed, and the same request may succeed later.
    #[must_use]
    pub fn may_pass(self) -> bool {
        matches!(self, ErrorKind::Paused | ErrorKind::TryAgain)
    }

    /// Whether the request itself is wrong, so that repeating it soon won't help.
    #[must_use]
    pub fn is_invalid_request(self) -> bool {
        matches!(
            self,
            ErrorKind::UnknownCommand
                | ErrorKind::Exists
                | ErrorKind::NoSuchKey
                | ErrorKind::Generic
        )
    }
}

/// The error as a part of a message for people. The generic code is left out, since it explains nothing.
#[must_use]
pub fn without_generic_code(error: &str) -> &str {
    error.trim_start_matches("ERR ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_released_versions_have_their_kinds() {
        let moved = ErrorKind::Moved(Moved { slot: 7, shard: 2 });
        let paused = "TRYAGAIN the slot is changing its owner: the command was not executed";
        for (text, kind) in [
            ("MOVED 7 shard 2", moved),
            (paused, ErrorKind::Paused),
            (
                "TRYAGAIN the group has changed meanwhile",
                ErrorKind::TryAgain,
            ),
            (
                "UNKNOWN the shard that orders the change",
                ErrorKind::OutcomeUnknown,
            ),
            ("INCOMPLETE the change is made", ErrorKind::Incomplete),
            ("NOTOWNER", ErrorKind::NotOwner),
            ("NOTOWNER shard 1 orders", ErrorKind::NotOwner),
            ("ERR unknown command", ErrorKind::UnknownCommand),
            ("BUSYKEY Target key name already exists.", ErrorKind::Exists),
            ("ERR Library NOTOWNER already exists", ErrorKind::Exists),
            ("NOPERM the user was removed", ErrorKind::NoPermission),
            ("WRONGTYPE Operation against", ErrorKind::WrongType),
            ("ERR no such key", ErrorKind::NoSuchKey),
            ("ERR unknown command 'TRYAGAIN'", ErrorKind::Generic),
            ("OOM command not allowed", ErrorKind::Other),
            ("", ErrorKind::Other),
        ] {
            assert_eq!(ErrorKind::of(text), kind, "{text}");
        }
    }
}
