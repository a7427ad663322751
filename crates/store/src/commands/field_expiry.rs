//! Fields of hashes that expire, and the commands that name their fields after the word FIELDS.
//!
//! Where Redis 8 and Valkey 9 differ, replies and events are Valkey's.

use std::collections::BTreeSet;

use super::expiry::{Conditions, Span, invalid, rounded};
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::clocks::Clocks;
use crate::data::footprint::of_deadlines;
use crate::data::keyspace::{FIELDS_EXPIRED, Keyspace};
use crate::data::value::{Hash, HashRef};

family! { Hash:
    "hexpire" -6 Write(hexpire) [FAST] (1 1 1) "7.4.0" "Sets the TTL of fields in seconds."
        .since_level(level::SETTINGS).needs(Write);
    "hexpireat" -6 Write(hexpireat) [FAST] (1 1 1) "7.4.0" "Lets fields expire at a time in seconds."
        .since_level(level::SETTINGS).needs(Write);
    "hexpiretime" -5 Read(hexpiretime) [FAST] (1 1 1) "7.4.0" "Returns the second when each field expires."
        .since_level(level::SETTINGS);
    "hgetdel" -5 Write(hgetdel) [FAST] (1 1 1) "8.0.0" "Returns the values of fields, and deletes them."
        .since_level(level::SETTINGS);
    "hgetex" -5 Write(hgetex) [FAST] (1 1 1) "8.0.0" "Returns the values of fields, and sets when they expire."
        .since_level(level::SETTINGS);
    "hpersist" -5 Write(hpersist) [FAST] (1 1 1) "7.4.0" "Removes the expiry of fields."
        .since_level(level::SETTINGS).needs(Write);
    "hpexpire" -6 Write(hpexpire) [FAST] (1 1 1) "7.4.0" "Sets the TTL of fields in milliseconds."
        .since_level(level::SETTINGS).needs(Write);
    "hpexpireat" -6 Write(hpexpireat) [FAST] (1 1 1) "7.4.0" "Lets fields expire at a time in milliseconds."
        .since_level(level::SETTINGS).needs(Write);
    "hpexpiretime" -5 Read(hpexpiretime) [FAST] (1 1 1) "7.4.0" "Returns the millisecond when each field expires."
        .since_level(level::SETTINGS);
    "hpttl" -5 Read(hpttl) [FAST] (1 1 1) "7.4.0" "Returns in how many milliseconds each field expires."
        .since_level(level::SETTINGS);
    "hsetex" -6 Write(hsetex) [DENYOOM FAST] (1 1 1) "8.0.0" "Sets fields, perhaps under a condition or for some time."
        .since_level(level::SETTINGS).needs(Write);
    "httl" -5 Read(httl) [FAST] (1 1 1) "7.4.0" "Returns in how many seconds each field expires."
        .since_level(level::SETTINGS);
}

/// The replies for a field that doesn't exist, and for one that doesn't expire.
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;

/// What a command does to fields that exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Persist,
    ExpireAt(u64),
    /// Their new deadline isn't in the future.
    ExpireNow,
    Delete,
}

impl Change {
    /// Reads a time that isn't negative. Returns it in milliseconds since 1970 too.
    fn read(call: &Call<'_>, span: Span, at: usize, now: Clocks) -> Done<(Change, u64)> {
        let number = call.number(at)?;
        let time = span.time(number, now.wall).filter(|_| number >= 0);
        let time = time.ok_or_else(|| invalid(call))?.cast_unsigned();
        Ok(match !now.has_come(time) {
            true => (Change::ExpireAt(span.deadline(time, now)), time),
            false => (Change::ExpireNow, time),
        })
    }

    fn removes(self) -> bool {
        matches!(self, Change::ExpireNow | Change::Delete)
    }

    /// Refuses first deadlines for which the store has no room.
    fn check(self, space: &Keyspace, call: &Call<'_>, fields: &BTreeSet<&[u8]>) -> Done {
        if !matches!(self, Change::ExpireAt(_))
            || of_deadlines(fields.len()) <= call.headroom(space)
        {
            return Ok(());
        }
        let hash = space.read::<Hash>(call.words[1])?;
        let first = hash.map_or(0, |it| {
            fields
                .iter()
                .filter(|field| it.deadline(field) == 0)
                .count()
        });
        call.check_headroom(space, of_deadlines(first))
    }

    /// Changes fields that exist, with one event.
    fn apply(self, space: &mut Keyspace, key: &[u8], fields: &BTreeSet<&[u8]>) -> Done {
        if fields.is_empty() {
            return Ok(());
        }
        let event = match self {
            Change::Persist => "hpersist",
            Change::ExpireAt(_) => "hexpire",
            Change::ExpireNow => FIELDS_EXPIRED,
            Change::Delete => "hdel",
        };
        space.events.begin_event(event, true);
        let fields = fields.iter().copied();
        space.change(key, |hash: &mut Hash| match self {
            Change::Persist => hash.set_deadlines(fields, 0),
            Change::ExpireAt(expires) => hash.set_deadlines(fields, expires),
            Change::ExpireNow | Change::Delete => fields.for_each(|field| _ = hash.remove(field)),
        })
    }
}

/// The place of the word FIELDS after options that begin at `start`. Numbers never look like it.
fn end_of_options(call: &Call<'_>, start: usize) -> Done<usize> {
    let place = (start..call.words.len() - 1).find(|at| call.is(*at, "fields"));
    place.ok_or(Failure::error(
        "ERR the argument FIELDS is missing or misplaced",
    ))
}

/// The words after FIELDS, which is at this place, and its count. Each field has so many.
fn fields<'a>(call: &Call<'a>, at: usize, width: usize) -> Done<&'a [&'a [u8]]> {
    if end_of_options(call, at)? != at {
        return Err(Failure::SYNTAX);
    }
    let (count, words) = (call.number(at + 1)?, &call.words[at + 2..]);
    let count = usize::try_from(count).ok().filter(|count| *count > 0);
    match count.and_then(|count| count.checked_mul(width)) == Some(words.len()) {
        true => Ok(words),
        false => Err(Failure::error(
            "ERR numfields should be greater than 0 and match the provided number of fields",
        )),
    }
}

/// The deadline of a field that exists; 0 if it has none.
fn deadline(hash: Option<HashRef<'_>>, field: &[u8], now: Clocks) -> Option<u64> {
    match hash?.deadline(field) {
        0 => hash?.value(field).map(|_| 0),
        expires => (!now.has_passed(expires)).then_some(expires),
    }
}

fn expire(space: &mut Keyspace, call: &mut Call<'_>, span: Span) -> Done {
    let (key, now, end) = (call.words[1], space.clocks(), end_of_options(call, 3)?);
    let (conditions, fields) = (Conditions::read(call, 3..end)?, fields(call, end, 1)?);
    let (change, time) = Change::read(call, span, 2, now)?;
    let (hash, mut changed) = (space.read::<Hash>(key)?, BTreeSet::new());
    call.items(Answer::Array, fields.len())?;
    for field in fields {
        let known = match changed.contains(field) {
            true => (!change.removes()).then_some(time),
            false => deadline(hash, field, now).map(|known| now.wall_of(known)),
        };
        call.integer(match known {
            None => NO_FIELD,
            Some(known) if !conditions.hold(known, time) => 0,
            Some(_) => {
                changed.insert(*field);
                1 + i64::from(change.removes())
            }
        })?;
    }
    change.check(space, call, &changed)?;
    change.apply(space, key, &changed)
}

fn hexpire(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    expire(space, call, Span::Seconds)
}

fn hpexpire(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    expire(space, call, Span::Milliseconds)
}

fn hexpireat(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    expire(space, call, Span::AtSecond)
}

fn hpexpireat(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    expire(space, call, Span::AtMillisecond)
}

fn hpersist(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, fields) = (call.words[1], fields(call, 2, 1)?);
    let (hash, mut changed) = (space.read::<Hash>(key)?, BTreeSet::new());
    call.items(Answer::Array, fields.len())?;
    for field in fields {
        call.integer(match deadline(hash, field, space.clocks()) {
            None => NO_FIELD,
            Some(1..) if changed.insert(*field) => 1,
            Some(_) => NO_DEADLINE,
        })?;
    }
    Change::Persist.apply(space, key, &changed)
}

/// Answers what `ms` makes of each field's deadline, in units of so many milliseconds.
fn report(space: &Keyspace, call: &mut Call<'_>, unit: u64, ms: impl Fn(u64) -> u64) -> Done {
    let (fields, hash) = (fields(call, 2, 1)?, space.read::<Hash>(call.words[1])?);
    call.items(Answer::Array, fields.len())?;
    fields.iter().try_for_each(|field| {
        call.integer(match deadline(hash, field, space.clocks()) {
            None => NO_FIELD,
            Some(0) => NO_DEADLINE,
            Some(expires) => rounded(ms(expires), unit),
        })
    })
}

fn left(space: &Keyspace, call: &mut Call<'_>, unit: u64) -> Done {
    let now = space.clocks().at(call.read_at, call.read_at_elapsed);
    report(space, call, unit, |expires| now.left(expires))
}

fn httl(space: &Keyspace, call: &mut Call<'_>) -> Done {
    left(space, call, 1000)
}

fn hpttl(space: &Keyspace, call: &mut Call<'_>) -> Done {
    left(space, call, 1)
}

fn hexpiretime(space: &Keyspace, call: &mut Call<'_>) -> Done {
    report(space, call, 1000, |expires| space.clocks().wall_of(expires))
}

fn hpexpiretime(space: &Keyspace, call: &mut Call<'_>) -> Done {
    report(space, call, 1, |expires| space.clocks().wall_of(expires))
}

/// Answers the values of the fields after FIELDS, which is at this place, and then changes them.
fn get(space: &mut Keyspace, call: &mut Call<'_>, at: usize, change: Option<Change>) -> Done {
    let (key, fields, now) = (call.words[1], fields(call, at, 1)?, space.clocks());
    let (hash, mut changed) = (space.read::<Hash>(key)?, BTreeSet::new());
    call.items(Answer::Array, fields.len())?;
    for field in fields {
        let is_gone = change.is_some_and(Change::removes) && changed.contains(field);
        let value = hash.and_then(|hash| hash.value_at(field, now));
        call.bulk_or_null(value.filter(|_| !is_gone))?;
        let stays =
            change == Some(Change::Persist) && hash.is_some_and(|it| it.deadline(field) == 0);
        if value.is_some() && !stays {
            changed.insert(*field);
        }
    }
    change.map_or(Ok(()), |change| {
        change.check(space, call, &changed)?;
        change.apply(space, key, &changed)
    })
}

fn hgetdel(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    get(space, call, 2, Some(Change::Delete))
}

fn hgetex(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let end = end_of_options(call, 2)?;
    let change = match (end, Span::option(call, 2)) {
        (2, _) => None,
        (3, _) if call.is(2, "persist") => Some(Change::Persist),
        (4, Some(span)) => {
            // A wrong type is reported before a wrong time.
            space.read::<Hash>(call.words[1])?;
            Some(Change::read(call, span, 3, space.clocks())?.0)
        }
        _ => return Err(Failure::SYNTAX),
    };
    get(space, call, end, change)
}

/// The options of HSETEX.
#[derive(Default)]
struct Options {
    /// Set only if the key exists, or only if it doesn't.
    if_key_exists: Option<bool>,
    /// Set only if all of the fields exist, or only if none does.
    if_fields_exist: Option<bool>,
    keeps_deadlines: bool,
    /// The kind of the time, and its place.
    time: Option<(Span, usize)>,
}

impl Options {
    fn read(call: &Call<'_>, end: usize) -> Done<Options> {
        let (mut options, mut at) = (Options::default(), 2);
        while at < end {
            let is_timed = options.keeps_deadlines || options.time.is_some();
            if call.is(at, "nx") && options.if_key_exists != Some(true) {
                options.if_key_exists = Some(false);
            } else if call.is(at, "xx") && options.if_key_exists != Some(false) {
                options.if_key_exists = Some(true);
            } else if call.is(at, "fnx") && options.if_fields_exist != Some(true) {
                options.if_fields_exist = Some(false);
            } else if call.is(at, "fxx") && options.if_fields_exist != Some(false) {
                options.if_fields_exist = Some(true);
            } else if call.is(at, "keepttl") && options.time.is_none() {
                options.keeps_deadlines = true;
            } else if let Some(span) = Span::option(call, at).filter(|_| !is_timed) {
                at += 1;
                options.time = Some((span, at));
            } else {
                return Err(Failure::SYNTAX);
            }
            at += 1;
        }
        Ok(options)
    }
}

fn hsetex(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, now, end) = (call.words[1], space.clocks(), end_of_options(call, 2)?);
    let (options, pairs) = (Options::read(call, end)?, fields(call, end, 2)?);
    let (hash, names) = (space.read::<Hash>(key)?, || pairs.iter().step_by(2));
    call.spend(pairs.len())?;
    if (options.if_key_exists).is_some_and(|wanted| hash.is_some() != wanted) {
        return call.flag(false);
    }
    let time = (options.time).map(|(span, at)| Change::read(call, span, at, now));
    let change = time.transpose()?.map(|(change, _)| change);
    let exists = |field| deadline(hash, field, now).is_some();
    let holds =
        (options.if_fields_exist).is_none_or(|wanted| names().all(|it| exists(it) == wanted));
    call.flag(holds)?;
    if !holds {
        return Ok(());
    }
    space.sweep_named(key, names());
    space.events.begin_event("hset", true);
    space.change(key, |hash: &mut Hash| {
        for [field, value] in pairs.as_chunks().0 {
            hash.set(field, value);
            if !options.keeps_deadlines && change.is_none() {
                hash.set_deadline(field, 0);
            }
        }
    })?;
    let Some(change) = change else {
        return Ok(());
    };
    if change == Change::ExpireNow {
        space.notify(Some("hexpire"), key);
    }
    change.apply(space, key, &names().copied().collect())
}
