//! What a command does with each of its keys, for the ACL rules `%R~` and `%W~`. These are the flags of
//! Redis's key specifications: a write that returns what was there also reads.

use super::{Command, Flags};

/// What is done with a key, or allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Learning only its existence, type or size.
    Nothing,
    /// Reading its value.
    Read,
    /// Changing it.
    Write,
    /// Reading and changing it.
    Both,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Needs {
    FirstAndOthers(Access, Access),
    ByWords(fn(&[&[u8]]) -> Access),
}

impl Access {
    /// The access that reads and writes as given.
    #[must_use]
    pub const fn of(reads: bool, writes: bool) -> Access {
        match (reads, writes) {
            (false, false) => Access::Nothing,
            (true, false) => Access::Read,
            (false, true) => Access::Write,
            (true, true) => Access::Both,
        }
    }

    /// Whether it includes another.
    #[must_use]
    pub fn covers(self, needed: Access) -> bool {
        self == needed || self == Access::Both || needed == Access::Nothing
    }

    /// Both together.
    #[must_use]
    pub fn and(self, other: Access) -> Access {
        let has = |part| self.covers(part) || other.covers(part);
        Access::of(has(Access::Read), has(Access::Write))
    }
}

/// Whether a call has this option, from a word on.
#[must_use]
pub fn has_option(words: &[&[u8]], from: usize, option: &str) -> bool {
    let mut options = words.iter().skip(from);
    options.any(|word| word.eq_ignore_ascii_case(option.as_bytes()))
}

impl Command {
    /// The same with this access to each key. By default a read reads, and any other command does both.
    #[must_use]
    pub const fn needs(self, access: Access) -> Command {
        self.needs_first(access, access)
    }

    /// The same with one access to its first key, and another to the rest.
    #[must_use]
    pub const fn needs_first(mut self, first: Access, others: Access) -> Command {
        self.needs = Some(Needs::FirstAndOthers(first, others));
        self
    }

    /// The same with an access that depends on a call's words.
    #[must_use]
    pub const fn needs_by(mut self, by: fn(&[&[u8]]) -> Access) -> Command {
        self.needs = Some(Needs::ByWords(by));
        self
    }

    /// The most that any call needs for its key number `key`.
    #[must_use]
    pub fn most_access(&self, key: usize) -> Access {
        match self.needs {
            Some(Needs::ByWords(_)) => Access::Both,
            _ => self.access(&[], key),
        }
    }

    /// What a call needs for its key number `key`, from 0.
    #[must_use]
    pub fn access(&self, words: &[&[u8]], key: usize) -> Access {
        match self.needs {
            None => Access::of(true, !self.flags.contains(Flags::READONLY)),
            Some(Needs::FirstAndOthers(first, _)) if key == 0 => first,
            Some(Needs::FirstAndOthers(_, others)) => others,
            Some(Needs::ByWords(by)) => by(words),
        }
    }
}
