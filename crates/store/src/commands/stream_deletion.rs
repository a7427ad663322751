//! The commands of Redis 8 that delete entries with regard to groups, and that release entries.

use super::numbers::integer;
use super::stream_groups::{GIVEN, group_of};
use super::streams::id;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::footprint::of_pending;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Id, Pending, Stream};
use crate::level;

family! { Stream:
    "xackdel" -6 Write(xackdel) [FAST UNPUBLISHED] (1 1 1) "8.2.0" "Acknowledges entries for a group, and deletes them."
        .since_level(level::CHAINS).needs(Write);
    "xdelex" -5 Write(xdelex) [FAST UNPUBLISHED] (1 1 1) "8.2.0" "Deletes entries, perhaps only those that all groups have acknowledged."
        .since_level(level::CHAINS).needs(Write);
    "xnack" -7 Write(xnack) [FAST UNPUBLISHED] (1 1 1) "8.8.0" "Releases entries that a consumer got, so that others can claim them at once."
        .since_level(level::CHAINS).needs(Write);
}

/// What becomes of the groups' references to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum References {
    Keep,
    Delete,
    /// The entry stays while there are any.
    Respect,
}

/// The answers for an ID.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// Reads the options from a word on. Returns the words of the IDs too.
fn options<'a>(call: &Call<'a>, mut at: usize) -> Done<(References, &'a [&'a [u8]])> {
    let (mut references, mut ids) = (None, None);
    let choices = [
        ("keepref", References::Keep),
        ("delref", References::Delete),
        ("acked", References::Respect),
    ];
    while at < call.words.len() {
        if let Some((_, choice)) = choices
            .iter()
            .find(|(name, _)| call.is(at, name) && references.is_none())
        {
            (references, at) = (Some(*choice), at + 1);
        } else if call.is(at, "ids") && at + 1 < call.words.len() {
            let found = counted(
                &call.words[at + 1..],
                "ERR Number of IDs must be a positive integer",
                "ERR The `numids` parameter must match the number of arguments",
            )?;
            (ids, at) = (Some(found), at + 2 + found.len());
        } else {
            return Err(Failure::SYNTAX);
        }
    }
    Ok((
        references.unwrap_or(References::Keep),
        ids.ok_or(Failure::error("ERR IDS option is required"))?,
    ))
}

/// The words after their number.
fn counted<'w, 'a>(
    words: &'w [&'a [u8]],
    no_number: &'static str,
    too_few: &'static str,
) -> Done<&'w [&'a [u8]]> {
    let count = integer(words[0]).and_then(|count| usize::try_from(count).ok());
    let count = count
        .filter(|count| *count > 0)
        .ok_or(Failure::error(no_number))?;
    words[1..].get(..count).ok_or(Failure::error(too_few))
}

fn xdelex(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    delete(space, call, None)
}

fn xackdel(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    delete(space, call, Some(call.words[2]))
}

/// With a group, only the entries count that are pending there.
fn delete(space: &mut Keyspace, call: &mut Call<'_>, group: Option<&[u8]>) -> Done {
    let key = call.words[1];
    let stream = space.read::<Stream>(key)?;
    let (references, words) = options(call, 2 + usize::from(group.is_some()))?;
    call.items(Answer::Array, words.len())?;
    let Some(stream) =
        stream.filter(|stream| group.is_none_or(|group| stream.group(group).is_some()))
    else {
        return words.iter().try_for_each(|_| call.integer(NOT_FOUND));
    };
    let ids: Vec<Id> = words.iter().map(|word| id(word, 0)).collect::<Done<_>>()?;
    let groups: Vec<Vec<u8>> = match references {
        References::Keep => Vec::new(),
        _ => stream.groups().map(<[u8]>::to_vec).collect(),
    };
    call.spend(ids.len() * GIVEN * (2 + groups.len()))?;
    // The answer must have room before anything changes.
    let start = call.answers.len();
    ids.iter().try_for_each(|_| call.integer(NOT_FOUND))?;
    call.answers.truncate(start);
    let level = call.level();
    let has_deleted = space.maybe_change(key, |stream: &mut Stream| {
        let length = stream.len();
        let parts = stream.parts().len();
        for id in ids {
            let answer = match group {
                Some(group) if !stream.acknowledge(group, id) => NOT_FOUND,
                _ if references == References::Respect && is_needed(stream, &groups, id, level) => {
                    STILL_NEEDED
                }
                _ => {
                    groups
                        .iter()
                        .for_each(|group| _ = stream.acknowledge(group, id));
                    if stream.delete(id) || group.is_some() {
                        DELETED
                    } else {
                        NOT_FOUND
                    }
                }
            };
            Answer::Integer(answer).write(&mut call.answers);
        }
        (stream.len() < length, stream.parts().len() < parts)
    })?;
    if has_deleted {
        space.notify(Some("xdel"), key);
    }
    Ok(())
}

/// Whether a group hasn't read an entry yet, or hasn't acknowledged it.
fn is_needed(stream: &Stream, groups: &[Vec<u8>], id: Id, level: u32) -> bool {
    let can_be_read = level < level::SAFE_DEFAULTS || stream.entry(id).is_some();
    let is_unread =
        |name: &[u8]| can_be_read && stream.group(name).is_some_and(|group| group.last < id);
    groups
        .iter()
        .any(|name| is_unread(name) || stream.given(name, id).is_some())
}

fn xnack(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, group) = (call.words[1], call.words[2]);
    group_of(space, key, group, "")?;
    let recount: fn(u64) -> u64 = match &call.words[3].to_ascii_lowercase()[..] {
        b"silent" => |count| count.saturating_sub(1),
        b"fail" => |count| count,
        b"fatal" => |_| i64::MAX.unsigned_abs(),
        _ => return Err(Failure::error("ERR mode must be SILENT, FAIL, or FATAL")),
    };
    let (mut at, mut words, mut forces, mut count) = (4, None, false, None);
    while at < call.words.len() {
        let has_value = at + 1 < call.words.len();
        if call.is(at, "force") {
            (forces, at) = (true, at + 1);
        } else if has_value && call.is(at, "retrycount") {
            let wanted = u64::try_from(call.number(at + 1)?);
            count = Some(wanted.or(Err(Failure::error(
                "ERR Invalid RETRYCOUNT value, must be >= 0",
            )))?);
            at += 2;
        } else if has_value && call.is(at, "ids") {
            let found = counted(
                &call.words[at + 1..],
                "ERR numids must be a positive integer",
                "ERR number of IDs doesn't match numids",
            )?;
            (words, at) = (Some(found), at + 2 + found.len());
        } else {
            let option = super::call::shown(call.words[at]);
            return Err(Failure::Error(
                format!("ERR Unrecognized XNACK option '{option}'").into(),
            ));
        }
    }
    let words = words.ok_or(Failure::error("ERR syntax error, expected IDS keyword"))?;
    let ids: Vec<Id> = words.iter().map(|word| id(word, 0)).collect::<Done<_>>()?;
    call.spend(ids.len() * GIVEN)?;
    if forces {
        call.check_headroom(space, of_pending(ids.len(), group, &[]))?;
    }
    let released = space.change_some(key, |stream: &mut Stream| {
        let release = |id: &&Id| {
            let known = stream.given(group, **id).map(|given| given.count);
            let known = known.or((forces && stream.entry(**id).is_some()).then_some(0));
            let released = known.map(|known| Pending::released(count.unwrap_or(recount(known))));
            released
                .inspect(|released| stream.give(group, **id, released))
                .is_some()
        };
        ids.iter().filter(release).count()
    })?;
    call.count(released)
}
