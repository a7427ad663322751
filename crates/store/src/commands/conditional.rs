//! Commands that compare a string before they change its key: with a value, or with a value's digest.

use std::hash::Hasher as _;

use twox_hash::xxhash3_64::{RawHasher, SecretBuffer};

use super::{Call, Done, Failure, family};
use crate::data::keyspace::Keyspace;
use crate::data::value::Text;
use crate::level;

family! { String:
    "delex" -2 Write(delex) [FAST NO_USE] (1 1 1) "8.4.0" "Deletes a key, perhaps only if its string or its digest is, or isn't, a given one."
        .since_level(level::SETTINGS).needs(Write);
    "delifeq" 3 Write(delifeq) [FAST NO_USE] (1 1 1) "9.0.0" "Deletes a key if its string is a given one."
        .since_level(level::SETTINGS).needs(Write);
    "digest" 2 Read(digest) [FAST] (1 1 1) "8.4.0" "Returns the XXH3 hash of a string."
        .since_level(level::SETTINGS);
}

/// Each option, whether it compares digests, and whether it asks for equality.
const OPTIONS: [(&str, bool, bool); 4] = [
    ("ifeq", false, true),
    ("ifne", false, false),
    ("ifdeq", true, true),
    ("ifdne", true, false),
];

/// Hexadecimal digits of a digest.
const DIGITS: usize = 16;

/// A condition of SET or DELEX.
#[derive(Clone, Copy)]
pub(super) struct Comparison<'a> {
    with: &'a [u8],
    by_digest: bool,
    wants_equal: bool,
}

impl<'a> Comparison<'a> {
    /// Reads an option and its argument.
    pub(super) fn read(words: &[&'a [u8]]) -> Option<Comparison<'a>> {
        let [option, with, ..] = words else {
            return None;
        };
        let mut options = OPTIONS.into_iter();
        let (_, by_digest, wants_equal) =
            options.find(|it| option.eq_ignore_ascii_case(it.0.as_bytes()))?;
        Some(Comparison {
            with,
            by_digest,
            wants_equal,
        })
    }

    /// Whether it holds for a string. A missing one differs from everything.
    pub(super) fn holds(self, call: &mut Call<'_>, known: Option<Text<'_>>) -> Done<bool> {
        let is_equal = match known {
            None => false,
            Some(known) if !self.by_digest => known.is(self.with),
            Some(known) if self.with.len() == DIGITS => self
                .with
                .eq_ignore_ascii_case(digest_of(call, known)?.as_bytes()),
            Some(_) => {
                return Err(Failure::error(
                    "ERR must be exactly 16 hexadecimal characters",
                ));
            }
        };
        Ok(is_equal == self.wants_equal)
    }
}

/// The level that the options of a SET need.
pub(super) fn level_of_set(words: &[&[u8]]) -> u32 {
    match (3..words.len()).any(|at| Comparison::read(&words[at..]).is_some()) {
        true => level::SETTINGS,
        false => level::FIRST,
    }
}

fn digest_of(call: &mut Call<'_>, string: Text<'_>) -> Done<String> {
    call.spend_bytes(string.len())?;
    let mut hasher = RawHasher::new(SecretBuffer::default());
    (string.chunks(0..string.len())).for_each(|chunk| hasher.write(chunk));
    Ok(format!("{:0DIGITS$x}", hasher.finish()))
}

fn digest(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let string = space.text(call.words[1])?;
    let digest = string.map(|string| digest_of(call, string)).transpose()?;
    call.bulk_or_null(digest)
}

fn delifeq(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, expected) = (call.words[1], call.words[2]);
    let holds = space.text(key)?.is_some_and(|known| known.is(expected));
    call.flag(holds && space.remove(key))
}

fn delex(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, condition) = (call.words[1], &call.words[2..]);
    if !matches!(condition.len(), 0 | 2) {
        return Err(Failure::error(
            "ERR wrong number of arguments for 'delex' command",
        ));
    }
    let comparison = || {
        let unknown = Failure::error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
        Comparison::read(condition).ok_or(unknown)
    };
    if call.level() >= level::SAFE_DEFAULTS && !condition.is_empty() {
        comparison()?;
    }
    let holds = match space.entry(key).map(|entry| entry.value.text()) {
        None => false,
        Some(_) if condition.is_empty() => true,
        Some(Some(known)) => comparison()?.holds(call, Some(known))?,
        Some(_) if call.level() >= level::SAFE_DEFAULTS => return Err(Failure::WRONG_TYPE),
        Some(_) => {
            return Err(Failure::error(
                "ERR Key should be of string type if conditions are specified",
            ));
        }
    };
    call.flag(holds && space.remove(key))
}
