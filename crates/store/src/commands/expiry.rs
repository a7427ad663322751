//! When keys expire. The time is that of the op, so it is the same at every replica.

use std::ops::Range;

use super::call::shown;
use super::{Call, Done, Failure, family};
use crate::data::clocks::Clocks;
use crate::data::keyspace::Keyspace;
use crate::level;

family! { Generic:
    "expire" -3 Write(expire) [FAST] (1 1 1) "1.0.0" "Sets a key's TTL in seconds."
        .needs(Write).bounded();
    "expireat" -3 Write(expireat) [FAST] (1 1 1) "1.2.0" "Lets a key expire at a time in seconds."
        .needs(Write).event("expire").bounded();
    "expiretime" 2 Read(expiretime) [FAST NO_USE] (1 1 1) "7.0.0" "Returns the second when a key expires.";
    "persist" 2 Write(persist) [FAST] (1 1 1) "2.2.0" "Removes a key's expiry."
        .needs(Write).bounded();
    "pexpire" -3 Write(pexpire) [FAST] (1 1 1) "2.6.0" "Sets a key's TTL in milliseconds."
        .needs(Write).event("expire").bounded();
    "pexpireat" -3 Write(pexpireat) [FAST] (1 1 1) "2.6.0" "Lets a key expire at a time in milliseconds."
        .needs(Write).event("expire").bounded();
    "pexpiretime" 2 Read(pexpiretime) [FAST NO_USE] (1 1 1) "7.0.0" "Returns the millisecond when a key expires.";
    "pttl" 2 Read(pttl) [FAST NO_USE] (1 1 1) "2.6.0" "Returns in how many milliseconds a key expires."
        .bounded();
    "ttl" 2 Read(ttl) [FAST NO_USE] (1 1 1) "1.0.0" "Returns in how many seconds a key expires."
        .bounded();
}

/// How a command says a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    /// From now on.
    Seconds,
    Milliseconds,
    /// Since 1970.
    AtSecond,
    AtMillisecond,
}

impl Span {
    /// Reads the options of SET and GETEX.
    pub(super) fn option(call: &Call<'_>, at: usize) -> Option<Span> {
        let options = [
            ("ex", Span::Seconds),
            ("px", Span::Milliseconds),
            ("exat", Span::AtSecond),
            ("pxat", Span::AtMillisecond),
        ];
        let found = options.iter().find(|(option, _)| call.is(at, option));
        found.map(|(_, span)| *span)
    }

    /// The time in milliseconds since 1970; `None` if it is out of range.
    pub(super) fn time(self, number: i64, now: u64) -> Option<i64> {
        let now = i64::try_from(now).ok()?;
        match self {
            Span::Seconds => number.checked_mul(1000)?.checked_add(now),
            Span::Milliseconds => number.checked_add(now),
            Span::AtSecond => number.checked_mul(1000),
            Span::AtMillisecond => Some(number),
        }
    }

    /// The deadline for such a time, which a duration puts after now.
    pub(super) fn deadline(self, time: u64, now: Clocks) -> u64 {
        match self {
            Span::Seconds | Span::Milliseconds => now.after(time.saturating_sub(now.wall)),
            Span::AtSecond | Span::AtMillisecond => time,
        }
    }
}

pub(super) fn invalid(call: &Call<'_>) -> Failure {
    let name = String::from_utf8_lossy(call.words[0]).to_lowercase();
    Failure::Error(format!("ERR invalid expire time in '{name}' command").into())
}

/// The deadline that the word at this place says, which has to be positive.
pub(super) fn time(call: &Call<'_>, span: Span, at: usize, now: Clocks) -> Done<u64> {
    let number = call.number(at)?;
    let time = span.time(number, now.wall).filter(|_| number > 0);
    let time = time.and_then(|time| u64::try_from(time).ok());
    let deadline = time.map(|time| span.deadline(time, now));
    deadline.ok_or_else(|| invalid(call))
}

/// Conditions for a new expiry.
#[derive(Default)]
pub(super) struct Conditions {
    only_new: bool,
    only_known: bool,
    only_later: bool,
    only_sooner: bool,
}

impl Conditions {
    /// Reads the words at these places.
    pub(super) fn read(call: &Call<'_>, places: Range<usize>) -> Done<Conditions> {
        let mut conditions = Conditions::default();
        for at in places {
            let condition = match call.words[at].to_ascii_lowercase().as_slice() {
                b"nx" => &mut conditions.only_new,
                b"xx" => &mut conditions.only_known,
                b"gt" => &mut conditions.only_later,
                b"lt" => &mut conditions.only_sooner,
                _ if call.level() >= level::BATCHES => {
                    let error = format!("ERR Unsupported option {}", shown(call.words[at]));
                    return Err(Failure::Error(error.into()));
                }
                other => {
                    let option = String::from_utf8_lossy(&other[..other.len().min(128)]);
                    let option = option.escape_default();
                    return Err(Failure::Error(
                        format!("ERR Unsupported option {option}").into(),
                    ));
                }
            };
            *condition = true;
        }
        let Conditions {
            only_new,
            only_known,
            only_later,
            only_sooner,
        } = conditions;
        if only_new && (only_known || only_later || only_sooner) {
            return Err(Failure::error(
                "ERR NX and XX, GT or LT options at the same time are not compatible",
            ));
        }
        if only_later && only_sooner {
            return Err(Failure::error(
                "ERR GT and LT options at the same time are not compatible",
            ));
        }
        Ok(conditions)
    }

    /// A key that doesn't expire expires later than any other.
    pub(super) fn hold(&self, known: u64, new: u64) -> bool {
        let later = known != 0 && new > known;
        let sooner = known == 0 || new < known;
        !(self.only_new && known != 0
            || self.only_known && known == 0
            || self.only_later && !later
            || self.only_sooner && !sooner)
    }
}

/// Sets when an existing key expires (0: never).
pub(super) fn expire_at(
    space: &mut Keyspace,
    call: &mut Call<'_>,
    key: &[u8],
    expires: u64,
) -> Done {
    if let Some(entry) = space.entry(key) {
        call.spend_string(entry.value)?;
    }
    space.expire(key, expires);
    Ok(())
}

fn set(space: &mut Keyspace, call: &mut Call<'_>, span: Span) -> Done {
    let conditions = Conditions::read(call, 3..call.words.len())?;
    let time = span.time(call.number(2)?, space.now());
    let time = time.ok_or_else(|| invalid(call))?;
    let key = call.words[1];
    let now = space.clocks();
    let known = space.entry(key).map(|entry| now.wall_of(entry.expires));
    // A time before 1970 is as good as any other that has passed.
    let time = u64::try_from(time).unwrap_or(0).max(1);
    let holds = known.is_some_and(|known| conditions.hold(known, time));
    if holds && now.has_come(time) {
        space.remove(key);
    } else if holds {
        expire_at(space, call, key, span.deadline(time, now))?;
    }
    call.flag(holds)
}

fn expire(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    set(space, call, Span::Seconds)
}

fn pexpire(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    set(space, call, Span::Milliseconds)
}

fn expireat(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    set(space, call, Span::AtSecond)
}

fn pexpireat(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    set(space, call, Span::AtMillisecond)
}

fn persist(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let key = call.words[1];
    let expires = space.entry(key).is_some_and(|entry| entry.expires != 0);
    if expires {
        expire_at(space, call, key, 0)?;
    }
    call.flag(expires)
}

/// Milliseconds in units of so many, to the nearest one.
pub(super) fn rounded(ms: u64, unit: u64) -> i64 {
    i64::try_from(ms.saturating_add(unit / 2) / unit).unwrap_or(i64::MAX)
}

/// Answers what `ms` makes of the key's deadline, in units of so many milliseconds.
fn report(space: &Keyspace, call: &mut Call<'_>, unit: u64, ms: impl Fn(u64) -> u64) -> Done {
    match space.entry(call.words[1]).map(|entry| entry.expires) {
        None => call.integer(-2),
        Some(0) => call.integer(-1),
        Some(expires) => call.integer(rounded(ms(expires), unit)),
    }
}

fn left(space: &Keyspace, call: &mut Call<'_>, unit: u64) -> Done {
    let now = space.clocks().at(call.read_at, call.read_at_elapsed);
    report(space, call, unit, |expires| now.left(expires))
}

fn ttl(space: &Keyspace, call: &mut Call<'_>) -> Done {
    left(space, call, 1000)
}

fn pttl(space: &Keyspace, call: &mut Call<'_>) -> Done {
    left(space, call, 1)
}

fn expiretime(space: &Keyspace, call: &mut Call<'_>) -> Done {
    report(space, call, 1000, |expires| space.clocks().wall_of(expires))
}

fn pexpiretime(space: &Keyspace, call: &mut Call<'_>) -> Done {
    report(space, call, 1, |expires| space.clocks().wall_of(expires))
}
