//! XINFO: what there is to know about a stream, its groups and their consumers.

use std::ops::Range;

use super::stream_groups::{GIVEN, no_such_group};
use super::streams::{NO_KEY, NODE_ENTRIES, answer_entry};
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Id, Stream};
use crate::level;

family! { Stream:
    "xinfo" -2 Read(xinfo) [] (2 2 1) "5.0.0" "Describes a stream (STREAM), its groups (GROUPS), or the consumers of one (CONSUMERS).";
}

/// Entries that FULL lists of each kind, unless it says COUNT.
const USUAL: usize = 10;

fn xinfo(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let (words, is_old) = (call.words.len(), call.level() < level::BATCHES);
    let subcommands = [
        (
            "consumers",
            4..=4,
            "CONSUMERS <key> <group>: the consumers of a group.",
        ),
        ("groups", 3..=3, "GROUPS <key>: the groups of a stream."),
        (
            "stream",
            3..=if is_old { 3 } else { usize::MAX },
            "STREAM <key> [FULL [COUNT <count>]]: the stream.",
        ),
    ];
    if is_old
        && !subcommands
            .iter()
            .any(|it| call.is(1, it.0) && it.1.contains(&words))
    {
        if matches!(words, 3 | 4) {
            space.read::<Stream>(call.words[2])?;
        }
        return Err(Failure::error(
            "ERR unknown subcommand or wrong number of arguments for 'xinfo': there are STREAM, GROUPS and CONSUMERS",
        ));
    }
    let Some(subcommand) = call.subcommand(&subcommands)? else {
        return Ok(());
    };
    let stream = space.read::<Stream>(call.words[2])?.ok_or(NO_KEY)?;
    match (subcommand, words) {
        ("consumers", _) => consumers(stream, space.now().max(call.read_at), call),
        ("groups", _) => groups(stream, call),
        (_, 3) => summary(stream, call),
        (_, 4) if call.is(3, "full") => full(stream, USUAL, call),
        (_, 6) if call.is(3, "full") && call.is(4, "count") => {
            let count = usize::try_from(call.number(5)?).unwrap_or(USUAL);
            full(stream, if count == 0 { usize::MAX } else { count }, call)
        }
        _ => Err(Failure::error(
            "ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.",
        )),
    }
}

fn number(number: impl TryInto<i64>) -> Answer<'static> {
    Answer::Integer(number.try_into().unwrap_or(i64::MAX))
}

fn field(call: &mut Call<'_>, name: &str, value: Answer<'_>) -> Done {
    call.bulk(name.as_bytes())?;
    call.answer(value)
}

fn id_field(call: &mut Call<'_>, name: &str, id: Id) -> Done {
    field(call, name, Answer::Bulk(id.to_string().as_bytes()))
}

/// Begins a field whose value is an array.
fn array_field(call: &mut Call<'_>, name: &str, count: usize) -> Done {
    call.bulk(name.as_bytes())?;
    call.items(Answer::Array, count)
}

/// Begins the description of a stream, which has so many more fields.
fn begin(stream: &Stream, more: u32, call: &mut Call<'_>) -> Done {
    let (head, is_old) = (stream.head(), call.level() < level::BATCHES);
    call.answer(Answer::Map(more + if is_old { 5 } else { 7 }))?;
    field(call, "length", number(stream.len()))?;
    if !is_old {
        // About what Redis would have for so many short entries.
        let keys = stream.len().div_ceil(NODE_ENTRIES);
        field(call, "radix-tree-keys", number(keys))?;
        field(call, "radix-tree-nodes", number(keys + 1))?;
    }
    id_field(call, "last-generated-id", head.last)?;
    id_field(call, "max-deleted-entry-id", head.deleted)?;
    if is_old {
        id_field(call, "recorded-first-entry-id", stream.first_id())?;
        field(call, "entries-added", number(head.added))
    } else {
        field(call, "entries-added", number(head.added))?;
        id_field(call, "recorded-first-entry-id", stream.first_id())
    }
}

fn summary(stream: &Stream, call: &mut Call<'_>) -> Done {
    begin(stream, 3, call)?;
    field(call, "groups", number(stream.groups().len()))?;
    let entries = stream.entries(Id::MIN, Id::MAX);
    let (first, last) = (entries.clone().next(), entries.clone().next_back());
    for (name, position) in [("first-entry", first), ("last-entry", last)] {
        call.bulk(name.as_bytes())?;
        match position {
            Some(position) => answer_entry(call, stream.part(position))?,
            None => call.answer(Answer::Null)?,
        }
    }
    Ok(())
}

/// The fields that say how far a group has read.
fn progress(stream: &Stream, name: &[u8], call: &mut Call<'_>) -> Done {
    let (last, added) = (
        stream.group(name).unwrap_or_default().last,
        stream.head().added,
    );
    id_field(call, "last-delivered-id", last)?;
    let (read, lag) = if call.level() < level::BATCHES {
        let lag = last
            .next()
            .map_or(0, |first| stream.entries(first, Id::MAX).len());
        (number(added.saturating_sub(lag as u64)), number(lag))
    } else {
        let read = stream.entries_read(name);
        let lag = if call.level() >= level::SAFE_DEFAULTS {
            let exact = read.filter(|_| added > 0 && !stream.has_deletion_from(last));
            // A trim may have taken entries that the group hasn't read. All that are left are unread then.
            let is_overtaken = stream.entries(Id::MIN, last).is_empty();
            let trimmed = added.saturating_sub(stream.len() as u64);
            let exact = exact.map(|read| if is_overtaken { trimmed } else { read });
            exact.or_else(|| stream.estimate_up_to(last))
        } else {
            let exact = read.filter(|_| added > 0 && !stream.has_gap_from(last));
            exact.or_else(|| stream.added_up_to(last))
        };
        let lag = lag.map(|read| i128::from(added) - i128::from(read));
        (
            read.map_or(Answer::Null, number),
            lag.map_or(Answer::Null, number),
        )
    };
    field(call, "entries-read", read)?;
    field(call, "lag", lag)
}

fn groups(stream: &Stream, call: &mut Call<'_>) -> Done {
    call.spend(stream.groups().len() * GIVEN * 2)?;
    call.items(Answer::Array, stream.groups().len())?;
    for name in stream.groups() {
        call.answer(Answer::Map(6))?;
        field(call, "name", Answer::Bulk(name))?;
        field(call, "consumers", number(stream.consumers(name).len()))?;
        field(
            call,
            "pending",
            number(stream.pending(name, Id::MIN, Id::MAX).len()),
        )?;
        progress(stream, name, call)?;
    }
    Ok(())
}

fn consumers(stream: &Stream, now: u64, call: &mut Call<'_>) -> Done {
    let (key, group) = (call.words[2], call.words[3]);
    if stream.group(group).is_none() {
        return Err(no_such_group(key, group));
    }
    call.spend(stream.consumers(group).len() * GIVEN)?;
    call.items(Answer::Array, stream.consumers(group).len())?;
    for (name, consumer) in stream.consumers(group) {
        let since = |time| number(now.saturating_sub(time));
        call.answer(Answer::Map(4))?;
        field(call, "name", Answer::Bulk(&name))?;
        field(
            call,
            "pending",
            number(stream.owned(group, &name, Id::MIN).len()),
        )?;
        field(call, "idle", since(consumer.last_asked()))?;
        field(
            call,
            "inactive",
            if consumer.active {
                since(consumer.seen)
            } else {
                number(-1)
            },
        )?;
    }
    Ok(())
}

/// The whole stream, with so many entries of each list at most.
fn full(stream: &Stream, most: usize, call: &mut Call<'_>) -> Done {
    begin(stream, 2, call)?;
    let mut entries = stream.entries(Id::MIN, Id::MAX).take(most);
    array_field(call, "entries", entries.len())?;
    entries.try_for_each(|position| answer_entry(call, stream.part(position)))?;
    call.spend(stream.groups().len() * GIVEN * 2)?;
    array_field(call, "groups", stream.groups().len())?;
    for group in stream.groups() {
        let pending = |call: &mut Call<'_>, positions: Range<usize>, with_owner: bool| {
            field(call, "pel-count", number(positions.len()))?;
            array_field(call, "pending", positions.len().min(most))?;
            positions.take(most).try_for_each(|position| {
                let id = stream.part(position).id();
                let given = stream.given(group, id).expect("it is pending");
                call.answer(Answer::Array(3 + u32::from(with_owner)))?;
                call.bulk(id.to_string().as_bytes())?;
                if with_owner {
                    call.bulk(&given.consumer)?;
                }
                call.answer(number(given.time))?;
                call.answer(number(given.count))
            })
        };
        call.answer(Answer::Map(7))?;
        field(call, "name", Answer::Bulk(group))?;
        progress(stream, group, call)?;
        pending(call, stream.pending(group, Id::MIN, Id::MAX), true)?;
        call.spend(stream.consumers(group).len() * GIVEN)?;
        array_field(call, "consumers", stream.consumers(group).len())?;
        for (name, consumer) in stream.consumers(group) {
            let seen = number(consumer.seen);
            call.answer(Answer::Map(5))?;
            field(call, "name", Answer::Bulk(&name))?;
            field(call, "seen-time", number(consumer.last_asked()))?;
            field(
                call,
                "active-time",
                if consumer.active { seen } else { number(-1) },
            )?;
            pending(call, stream.owned(group, &name, Id::MIN), false)?;
        }
    }
    Ok(())
}
