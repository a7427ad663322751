//! Groups of consumers: each entry of a stream goes to one of them, and waits until it is
//! acknowledged.
//!
//! A request that finds no entry only sets the consumer's idle time, from level 3 on. It has no event,
//! so that consumers that wait don't wake each other.

use std::ops::RangeInclusive;

use super::numbers::integer;
use super::streams::{Reading, answer_entry, ends, id, stream_keys};
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::footprint::of_pending;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Consumer, Group, Id, Pending, Stream, read};
use crate::kv::MAX_KEY_BYTES;
use crate::level;

family! { Stream:
    "xack" -4 Write(xack) [FAST UNPUBLISHED] (1 1 1) "5.0.0" "Acknowledges entries that a group's consumers got."
        .needs(Write);
    "xautoclaim" -6 Write(xautoclaim) [FAST UNPUBLISHED] (1 1 1) "6.2.0" "Takes over entries that others got and didn't acknowledge in time."
        .needs(Write);
    "xclaim" -6 Write(xclaim) [FAST UNPUBLISHED] (1 1 1) "5.0.0" "Takes over these entries, if others didn't acknowledge them in time."
        .needs(Write);
    "xgroup" -2 Write(xgroup) [DENYOOM] (2 2 1) "5.0.0" "Changes groups (CREATE, DESTROY, SETID) and their consumers (CREATECONSUMER, DELCONSUMER)."
        .needs(Write);
    "xpending" -3 Read(xpending) [] (1 1 1) "5.0.0" "Returns what a group's consumers got and didn't acknowledge.";
    "xreadgroup" -7 Write(xreadgroup) [BLOCKING UNPUBLISHED] (0 0 0 stream_keys) "5.0.0" "Returns entries to a consumer of a group, and may wait for one."
        .needs(Read);
}

/// What a change of an entry that was given costs, in steps.
pub(super) const GIVEN: usize = 6;

/// The beginning of a name, for an error.
fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(&name[..name.len().min(100)]).into_owned()
}

pub(super) fn no_such_group(key: &[u8], name: &[u8]) -> Failure {
    let (key, name) = (shown(key), shown(name));
    Failure::Error(format!("NOGROUP No such consumer group '{name}' for key name '{key}'").into())
}

pub(super) fn group_of<'a>(
    space: &'a Keyspace,
    key: &[u8],
    name: &[u8],
    suffix: &str,
) -> Done<(&'a Stream, Group)> {
    let stream = space.read::<Stream>(key)?;
    let group = stream.and_then(|stream| Some((stream, stream.group(name)?)));
    group.ok_or_else(|| {
        let (key, name) = (shown(key), shown(name));
        Failure::Error(
            format!("NOGROUP No such key '{key}' or consumer group '{name}'{suffix}").into(),
        )
    })
}

fn short(name: &[u8]) -> Done {
    match name.len() > MAX_KEY_BYTES {
        true => Err(Failure::error("ERR a name is longer than 4096 bytes")),
        false => Ok(()),
    }
}

/// A consumer that gets entries now.
fn see(stream: &mut Stream, group: &[u8], consumer: &[u8], now: u64) {
    let (active, asked) = (true, None);
    stream.set_consumer(
        group,
        consumer,
        Consumer {
            seen: now,
            active,
            asked,
        },
    );
}

fn xgroup(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    type Run = fn(&mut Keyspace, &mut Call<'_>) -> Done;
    // The event, how many words there are, and what executes it.
    let subcommands: [(&str, &'static str, RangeInclusive<usize>, Run); 5] = [
        ("create", "xgroup-create", 5..=8, set_group),
        ("setid", "xgroup-setid", 5..=7, set_group),
        ("destroy", "xgroup-destroy", 4..=4, destroy_group),
        (
            "createconsumer",
            "xgroup-createconsumer",
            5..=5,
            create_consumer,
        ),
        ("delconsumer", "xgroup-delconsumer", 5..=5, delete_consumer),
    ];
    if call.level() >= level::BATCHES {
        let mut help = [
            "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]: creates a group.",
            "SETID <key> <group> <id|$> [ENTRIESREAD <count>]: sets the last entry that it got.",
            "DESTROY <key> <group>: removes a group.",
            "CREATECONSUMER <key> <group> <consumer>: adds a consumer.",
            "DELCONSUMER <key> <group> <consumer>: removes a consumer.",
        ]
        .into_iter();
        let described = (subcommands.each_ref())
            .map(|it| (it.0, it.2.clone(), help.next().unwrap_or_default()));
        if call.subcommand(&described)?.is_none() {
            return Ok(());
        }
    }
    let mut subcommands = subcommands.into_iter();
    let named = subcommands.find(|it| call.is(1, it.0) && it.2.contains(&call.words.len()));
    let (_, event, _, run) = named.ok_or(Failure::error(
        "ERR unknown subcommand or wrong number of arguments for 'xgroup': there are CREATE, SETID, DESTROY, \
         CREATECONSUMER and DELCONSUMER",
    ))?;
    space.events.begin_event(event, call.is(1, "setid"));
    run(space, call)
}

/// The stream that XGROUP names. It has to exist.
fn stream_of<'a>(space: &'a Keyspace, call: &Call<'_>) -> Done<&'a Stream> {
    space.read::<Stream>(call.words[2])?.ok_or(Failure::error(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM \
         option to create an empty stream automatically.",
    ))
}

/// Creates a group, or sets the last entry that one has got.
fn set_group(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (words, creates) = (call.words, call.is(1, "create"));
    let (mut makes_stream, mut read, mut at) = (false, None, 5);
    while at < words.len() {
        if creates && call.is(at, "mkstream") {
            makes_stream = true;
            at += 1;
        } else if call.is(at, "entriesread") && at + 1 < words.len() {
            let number = call.number(at + 1)?;
            read = u64::try_from(number)
                .ok()
                .filter(|_| call.level() >= level::BATCHES);
            if number < -1 {
                return Err(Failure::error(
                    "ERR value for ENTRIESREAD must be positive or -1",
                ));
            }
            at += 2;
        } else {
            return Err(Failure::SYNTAX);
        }
    }
    let (key, name) = (words[2], words[3]);
    short(name)?;
    let stream = match makes_stream {
        true => space.read::<Stream>(key)?,
        false => Some(stream_of(space, call)?),
    };
    let exists = stream.is_some_and(|stream| stream.group(name).is_some());
    if !creates && !exists {
        return Err(no_such_group(key, name));
    }
    let last = match words[4] {
        b"$" => stream.map_or(Id::MIN, |stream| stream.head().last),
        b"-" if !creates => Id::MIN,
        b"+" if !creates => Id::MAX,
        word => id(word, 0)?,
    };
    if creates && exists {
        return Err(Failure::error(
            "BUSYGROUP Consumer Group name already exists",
        ));
    }
    call.ok()?;
    space.change(key, |stream: &mut Stream| {
        stream.set_head(stream.head());
        stream.set_group_read(name, Group { last }, read);
    })
}

fn destroy_group(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, name) = (call.words[2], call.words[3]);
    let stream = stream_of(space, call)?;
    let exists = stream.group(name).is_some();
    if exists {
        call.spend(stream.parts_of(name).saturating_mul(GIVEN))?;
        space.change(key, |stream: &mut Stream| stream.remove_group(name))?;
    }
    call.flag(exists)
}

fn create_consumer(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, name, consumer) = (call.words[2], call.words[3], call.words[4]);
    let stream = stream_of(space, call)?;
    stream.group(name).ok_or_else(|| no_such_group(key, name))?;
    short(consumer)?;
    let is_new = stream.consumer(name, consumer).is_none();
    add_consumer(space, key, name, consumer)?;
    call.flag(is_new)
}

fn delete_consumer(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, name, consumer) = (call.words[2], call.words[3], call.words[4]);
    let stream = stream_of(space, call)?;
    stream.group(name).ok_or_else(|| no_such_group(key, name))?;
    let owned = stream.owned(name, consumer, Id::MIN).len();
    if stream.consumer(name, consumer).is_some() {
        call.spend(owned.saturating_mul(GIVEN))?;
        space.change(key, |stream: &mut Stream| {
            stream.remove_consumer(name, consumer)
        })?;
    }
    call.count(owned)
}

/// What a consumer gets of one stream.
struct Given<'a> {
    key: &'a [u8],
    entries: Vec<Id>,
    /// Whether they are new to the group.
    new: bool,
}

/// A consumer that reads.
struct Reader<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    /// Most entries of a stream.
    count: usize,
    /// Bytes that are left to the answer.
    room: usize,
    /// Whether the next entry is chosen whatever its size.
    takes_any: bool,
    /// Whether it needs all entries that it asks for, and fails if they don't fit.
    needs_all: bool,
}

impl Reader<'_> {
    /// As many entries as it wants and as fit: new ones of the group, or those that it has got already.
    fn choose(&mut self, stream: &Stream, last: Id, from: &[u8]) -> Done<Vec<Id>> {
        // Most bytes of an entry's ID, and of the items around its fields.
        const FRONT: usize = 64;
        let new = from == b">";
        let after = match from {
            b">" => last,
            b"$" => {
                return Err(Failure::error(
                    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this \
                     consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just \
                     return an empty result set.",
                ));
            }
            word => id(word, 0)?,
        };
        let positions = match after.next() {
            None => 0..0,
            Some(first) if new => stream.entries(first, Id::MAX),
            Some(first) => stream.owned(self.group, self.consumer, first),
        };
        let mut chosen = Vec::new();
        for position in positions.take(self.count) {
            let id = stream.part(position).id();
            let bytes = stream.entry(id).map_or(0, |entry| entry.value_len()) + FRONT;
            let any = std::mem::take(&mut self.takes_any).then_some(0);
            let Some(left) = self.room.checked_sub(bytes).or(any) else {
                // The first one of all may have room in the next op.
                return match chosen.is_empty() || self.needs_all {
                    true => Err(Failure::TooLong),
                    false => Ok(chosen),
                };
            };
            self.room = left;
            chosen.push(id);
        }
        Ok(chosen)
    }
}

fn xreadgroup(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    if !call.is(1, "group") {
        return Err(Failure::error("ERR Missing GROUP option for XREADGROUP"));
    }
    let (name, consumer) = (call.words[2], call.words[3]);
    short(consumer)?;
    let reading = Reading::read(call, 4, true)?;
    call.spend(reading.keys.len() * GIVEN)?;
    // The next read gets the new entries that a page leaves out. It wouldn't get the rest of a consumer's history.
    let reads_history = reading.from.iter().any(|from| *from != b">");
    let needs_all = call.level() >= level::SAFE_DEFAULTS && (reads_history || reading.has_count());
    let mut reader = Reader {
        group: name,
        consumer,
        count: reading.count.min(call.too_many(GIVEN)),
        room: if needs_all {
            call.room()
        } else {
            call.page_bytes()
        },
        takes_any: call.page.is_some(),
        needs_all,
    };
    let mut given = Vec::new();
    for (key, from) in reading.keys.iter().zip(reading.from) {
        let suffix = " in XREADGROUP with GROUP option";
        let (stream, group) = group_of(space, key, name, suffix)?;
        let entries = match reader.choose(stream, group.last, from) {
            // What the streams before it have is enough for one answer.
            Err(Failure::TooLong) if !given.is_empty() && !needs_all => break,
            entries => entries?,
        };
        reader.room = reader.room.saturating_sub(key.len() + 64);
        call.spend(entries.len() * GIVEN)?;
        let new = *from == b">";
        if !entries.is_empty() || !new {
            given.push(Given { key, entries, new });
        }
    }
    let pending = given.iter().filter(|it| it.new && !reading.acknowledged);
    let pending = pending.map(|it| it.entries.len()).sum();
    check_room(space, call, reading.keys, pending)?;
    answer_given(space, call, &given)?;
    for key in reading.keys {
        add_consumer(space, key, name, consumer)?;
    }
    for given in given.iter().filter(|given| !given.entries.is_empty()) {
        let pends = !(given.new && reading.acknowledged);
        give(space, call, given, pends)?;
    }
    (reading.keys.iter()).try_for_each(|key| note_request(space, call, key, name, consumer))
}

/// The working memory of an entry that XPENDING lists, besides its consumer's name.
const LISTED_BYTES: usize = 160;

/// However full the store is, a group takes so many consumers, with names of up to so many bytes.
const FREE_CONSUMERS: usize = 1024;
const FREE_NAME: usize = 128;

/// Refuses so many more pending entries for the call's consumer, and its joining, if the store has no room.
fn check_room(space: &Keyspace, call: &Call<'_>, keys: &[&[u8]], pending: usize) -> Done {
    let (group, consumer) = (call.words[2], call.words[3]);
    // Workers that start under new names must be able to drain a full store.
    let is_free = |stream: &Stream| {
        consumer.len() <= FREE_NAME && stream.consumers(group).len() < FREE_CONSUMERS
    };
    let lacks = |stream: &Stream| stream.consumer(group, consumer).is_none() && !is_free(stream);
    let streams = keys
        .iter()
        .filter_map(|key| space.read::<Stream>(key).ok()?);
    let joins = streams.filter(|stream| lacks(stream)).count();
    call.check_headroom(space, of_pending(pending + joins, group, consumer))
}

fn answer_given(space: &Keyspace, call: &mut Call<'_>, given: &[Given<'_>]) -> Done {
    if given.is_empty() {
        return call.answer(Answer::NullArray);
    }
    call.items(Answer::Table, given.len())?;
    for Given { key, entries, .. } in given {
        let stream = space.read::<Stream>(key)?.expect("it was read before");
        call.answer(Answer::Row)?;
        call.bulk(key)?;
        call.items(Answer::Array, entries.len())?;
        for id in entries {
            match stream.entry(*id) {
                Some(entry) => answer_entry(call, entry)?,
                None => {
                    call.answer(Answer::Array(2))?;
                    call.bulk(id.to_string().as_bytes())?;
                    call.answer(Answer::NullArray)?;
                }
            }
        }
    }
    Ok(())
}

/// The consumer has these entries from now on. If `pends`, they wait for its acknowledgement.
fn give(space: &mut Keyspace, call: &Call<'_>, given: &Given<'_>, pends: bool) -> Done {
    let (group, consumer, now) = (call.words[2], call.words[3], space.now());
    space.change(given.key, |stream: &mut Stream| {
        see(stream, group, consumer, now);
        if let (true, Some(last)) = (given.new, given.entries.last().copied()) {
            // From level 7 on, entries that the group has skipped count as read, or its lag would never return to 0.
            let count = |(read, before): (Option<u64>, Id), id: &Id| {
                let next = read.map(|read| read.saturating_add(1));
                let read = if call.level() >= level::SAFE_DEFAULTS {
                    let has_skipped =
                        before < stream.first_id() || stream.has_deletion_from(before);
                    (next.filter(|_| !has_skipped)).or_else(|| stream.estimate_up_to(*id))
                } else {
                    (next.filter(|_| !stream.has_gap_from(*id))).or_else(|| stream.added_up_to(*id))
                };
                (read, *id)
            };
            let before = (
                stream.entries_read(group),
                stream.group(group).unwrap_or_default().last,
            );
            let read = (call.level() >= level::BATCHES)
                .then(|| given.entries.iter().fold(before, count).0);
            stream.set_group_read(group, Group { last }, read.flatten());
        }
        for id in given.entries.iter().filter(|_| pends) {
            // Its own entries may be gone from the stream.
            if stream.entry(*id).is_some() {
                let before = stream.given(group, *id).filter(|_| !given.new);
                let pending = Pending {
                    consumer: consumer.to_vec(),
                    time: now,
                    count: before.map_or(0, |given| given.count).saturating_add(1),
                };
                stream.give(group, *id, &pending);
            }
        }
    })
}

/// A consumer joins a group, unless it is there. It has got nothing yet.
fn add_consumer(space: &mut Keyspace, key: &[u8], group: &[u8], consumer: &[u8]) -> Done {
    let stream = space.read::<Stream>(key)?;
    if stream.is_none_or(|stream| stream.consumer(group, consumer).is_some()) {
        return Ok(());
    }
    let new = Consumer {
        seen: space.now(),
        active: false,
        asked: None,
    };
    let add = |stream: &mut Stream| stream.set_consumer(group, consumer, new);
    space.quietly(|space| space.change(key, add))?;
    space.notify(Some("xgroup-createconsumer"), key);
    Ok(())
}

/// A consumer has asked for entries, so it isn't idle.
fn note_request(
    space: &mut Keyspace,
    call: &Call<'_>,
    key: &[u8],
    group: &[u8],
    consumer: &[u8],
) -> Done {
    let (now, stream) = (space.now(), space.read::<Stream>(key)?);
    if call.level() >= level::SETTINGS
        && let Some(known) = stream.and_then(|stream| stream.consumer(group, consumer))
        && known.last_asked() < now
    {
        let new = Consumer {
            asked: Some(now),
            ..known
        };
        space.annotate(key, |stream: &mut Stream| {
            stream.set_consumer(group, consumer, new)
        });
    }
    Ok(())
}

fn xack(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, group) = (call.words[1], call.words[2]);
    let stream = space.read::<Stream>(key)?;
    if stream.is_none_or(|stream| stream.group(group).is_none()) {
        return call.count(0);
    }
    let ids = call.words[3..].iter().map(|word| id(word, 0));
    let ids: Vec<Id> = ids.collect::<Done<_>>()?;
    call.spend(ids.len() * GIVEN)?;
    let acknowledged = space.change_some(key, |stream: &mut Stream| {
        let acknowledged = ids.iter().filter(|id| stream.acknowledge(group, **id));
        acknowledged.count()
    })?;
    call.count(acknowledged)
}

fn xpending(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let (key, name) = (call.words[1], call.words[2]);
    let (mut at, mut idle) = (3, 0);
    if call.words.len() > 4 && call.is(3, "idle") {
        idle = u64::try_from(call.number(4)?).unwrap_or(0);
        at = 5;
    }
    let range = match &call.words[at..] {
        [] if at == 3 => None,
        [first, last, count] => Some((first, last, count, None)),
        [first, last, count, consumer] => Some((first, last, count, Some(*consumer))),
        _ => return Err(Failure::SYNTAX),
    };
    let range = match range {
        Some((first, last, count, consumer)) => {
            let count = integer(count).ok_or(Failure::NO_INTEGER)?;
            let ends = ends(first, last)?;
            Some((ends, usize::try_from(count).unwrap_or(0), consumer))
        }
        None => None,
    };
    let (stream, _) = group_of(space, key, name, "")?;
    let Some(((first, last), most, consumer)) = range else {
        return summary(stream, name, call);
    };
    let positions = match consumer {
        None => stream.pending(name, first, last),
        Some(consumer) => stream.owned(name, consumer, first),
    };
    let parts = stream.parts_from(positions.start).take(positions.len());
    let now = space.now().max(call.read_at);
    let mut found = Vec::new();
    for part in parts.take_while(|part| part.id() <= last) {
        if found.len() == most {
            break;
        }
        call.spend(2)?;
        let id = part.id();
        if consumer.is_none()
            && Pending::time_in(part).is_some_and(|time| now.saturating_sub(time) < idle)
        {
            continue;
        }
        let given = consumer.map_or_else(|| read(part), |_| stream.given(name, id));
        let given = given.expect("it is pending");
        let since = now.saturating_sub(given.time);
        if since >= idle {
            call.hold(1, LISTED_BYTES + given.consumer.len())?;
            found.push((id, given, since));
        }
    }
    call.items(Answer::Array, found.len())?;
    for (id, given, since) in found {
        call.answer(Answer::Array(4))?;
        call.bulk(id.to_string().as_bytes())?;
        call.bulk(&given.consumer)?;
        call.integer(match given.is_released() && call.level() >= level::CHAINS {
            true => -1,
            false => i64::try_from(since).unwrap_or(i64::MAX),
        })?;
        call.integer(i64::try_from(given.count).unwrap_or(i64::MAX))?;
    }
    Ok(())
}

/// How many entries wait, the first and the last, and how many each consumer has.
fn summary(stream: &Stream, group: &[u8], call: &mut Call<'_>) -> Done {
    let mut pending = stream.pending(group, Id::MIN, Id::MAX);
    call.answer(Answer::Array(4))?;
    call.count(pending.len())?;
    let ends = (pending.next(), pending.next_back());
    let (Some(first), last) = ends else {
        call.answer(Answer::Null)?;
        call.answer(Answer::Null)?;
        return call.answer(Answer::NullArray);
    };
    for position in [first, last.unwrap_or(first)] {
        call.bulk(stream.part(position).id().to_string().as_bytes())?;
    }
    call.spend(stream.consumers(group).len() * GIVEN)?;
    let owners = stream.owners(group);
    call.items(Answer::Array, owners.len())?;
    for (name, owned) in owners {
        call.answer(Answer::Array(2))?;
        call.bulk(&name)?;
        call.bulk(owned.to_string().as_bytes())?;
    }
    Ok(())
}

/// How XCLAIM changes what it takes over.
struct Claim<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    /// The time that the entries get.
    time: u64,
    /// How often they were given; `None`: once more.
    count: Option<u64>,
    only_ids: bool,
}

impl Claim<'_> {
    /// Answers the entries that the consumer is to get.
    fn answer(&self, stream: &Stream, call: &mut Call<'_>, ids: &[Id]) -> Done {
        call.items(Answer::Array, ids.len())?;
        for id in ids {
            match stream.entry(*id) {
                Some(entry) if !self.only_ids => answer_entry(call, entry)?,
                _ => call.bulk(id.to_string().as_bytes())?,
            }
        }
        Ok(())
    }

    /// How many of these entries take more room with this consumer.
    fn growing(&self, stream: &Stream, ids: &[Id]) -> usize {
        let grows = |id: &&Id| {
            let given = stream.given(self.group, **id);
            given.is_none_or(|it| self.consumer.len() > it.consumer.len().max(FREE_NAME))
        };
        ids.iter().filter(grows).count()
    }

    /// Gives it the entries. Those that are gone from the stream wait for nobody any more.
    fn take(&self, stream: &mut Stream, now: u64, ids: &[Id], gone: &[Id]) {
        if !ids.is_empty() {
            see(stream, self.group, self.consumer, now);
        }
        for id in ids {
            let before = stream.given(self.group, *id).map_or(1, |given| given.count);
            let more = u64::from(!self.only_ids);
            let pending = Pending {
                consumer: self.consumer.to_vec(),
                time: self.time,
                count: self.count.unwrap_or(before.saturating_add(more)),
            };
            stream.give(self.group, *id, &pending);
        }
        for id in gone {
            stream.acknowledge(self.group, *id);
        }
    }
}

/// A time without an acknowledgement, in milliseconds.
fn idle(word: &[u8], command: &str) -> Done<u64> {
    let idle = integer(word).ok_or_else(|| {
        Failure::Error(format!("ERR Invalid min-idle-time argument for {command}").into())
    })?;
    Ok(u64::try_from(idle).unwrap_or(0))
}

fn xclaim(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, name, consumer) = (call.words[1], call.words[2], call.words[3]);
    let (_, group) = group_of(space, key, name, "")?;
    short(consumer)?;
    let idle = idle(call.words[4], "XCLAIM")?;
    let ids: Vec<Id> = call.words[5..]
        .iter()
        .map_while(|word| id(word, 0).ok())
        .collect();
    let now = space.now();
    let mut claim = Claim {
        group: name,
        consumer,
        time: now,
        count: None,
        only_ids: false,
    };
    let (mut at, mut forces, mut last) = (5 + ids.len(), false, group.last);
    while at < call.words.len() {
        let has_value = at + 1 < call.words.len();
        if call.is(at, "force") {
            forces = true;
        } else if call.is(at, "justid") {
            claim.only_ids = true;
        } else if has_value && call.is(at, "idle") {
            let wanted = integer(call.words[at + 1]);
            let wanted = wanted.ok_or(Failure::error(
                "ERR Invalid IDLE option argument for XCLAIM",
            ))?;
            claim.time = now.saturating_sub(u64::try_from(wanted).unwrap_or(0));
            at += 1;
        } else if has_value && call.is(at, "time") {
            let wanted = integer(call.words[at + 1]);
            let wanted = wanted.ok_or(Failure::error(
                "ERR Invalid TIME option argument for XCLAIM",
            ))?;
            claim.time = u64::try_from(wanted).map_or(now, |time| time.min(now));
            at += 1;
        } else if has_value && call.is(at, "retrycount") {
            let wanted = integer(call.words[at + 1]).ok_or(Failure::error(
                "ERR Invalid RETRYCOUNT option argument for XCLAIM",
            ))?;
            claim.count = u64::try_from(wanted).ok();
            at += 1;
        } else if has_value && call.is(at, "lastid") {
            last = last.max(id(call.words[at + 1], 0)?);
            at += 1;
        } else {
            return Err(Failure::Error(
                format!(
                    "ERR Unrecognized XCLAIM option '{}'",
                    String::from_utf8_lossy(&call.words[at][..call.words[at].len().min(100)])
                )
                .into(),
            ));
        }
        at += 1;
    }
    call.spend(ids.len() * GIVEN)?;
    let (stream, _) = group_of(space, key, name, "")?;
    let (mut taken, mut gone) = (Vec::new(), Vec::new());
    for id in ids {
        let exists = stream.entry(id).is_some();
        match stream.given(name, id) {
            Some(_) if !exists => gone.push(id),
            Some(given) if now.saturating_sub(given.time) >= idle => taken.push(id),
            None if forces && exists => taken.push(id),
            _ => {}
        }
    }
    check_room(space, call, &[key], claim.growing(stream, &taken))?;
    claim.answer(stream, call, &taken)?;
    if call.level() >= level::BATCHES {
        add_consumer(space, key, name, consumer)?;
    }
    space.maybe_change(key, |stream: &mut Stream| {
        claim.take(stream, now, &taken, &gone);
        if last > group.last {
            let read = stream
                .entries_read(name)
                .filter(|_| call.level() >= level::BATCHES);
            stream.set_group_read(name, Group { last }, read);
        }
        ((), taken.len() + gone.len() > 0 || last > group.last)
    })?;
    note_request(space, call, key, name, consumer)
}

fn xautoclaim(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    // Redis visits ten times as many as it may take.
    const VISITED: usize = 10;
    let (key, name, consumer) = (call.words[1], call.words[2], call.words[3]);
    let idle = idle(call.words[4], "XAUTOCLAIM")?;
    let (first, _) = ends(call.words[5], b"+")?;
    let (mut most, mut only_ids, mut at) = (100, false, 6);
    while at < call.words.len() {
        if call.is(at, "justid") {
            only_ids = true;
        } else if call.is(at, "count") && at + 1 < call.words.len() {
            let count = integer(call.words[at + 1]).and_then(|count| usize::try_from(count).ok());
            // More can't be answered at once.
            most = count
                .filter(|count| (1..=1 << 20).contains(count))
                .ok_or(Failure::error("ERR COUNT must be > 0"))?;
            at += 1;
        } else {
            return Err(Failure::SYNTAX);
        }
        at += 1;
    }
    short(consumer)?;
    let (stream, _) = group_of(space, key, name, "")?;
    let now = space.now();
    let (mut taken, mut gone, mut visited) = (Vec::new(), Vec::new(), 0);
    let mut next = Id::MIN;
    let mut room = call.page_bytes() / 2;
    for position in stream.pending(name, first, Id::MAX) {
        let part = stream.part(position);
        let entry = stream.entry(part.id());
        let bytes = entry.map_or(0, |entry| entry.value_len()) + 64;
        let is_full = room < bytes && !taken.is_empty();
        if taken.len() + gone.len() == most || visited == most.saturating_mul(VISITED) || is_full {
            next = part.id();
            break;
        }
        visited += 1;
        call.spend(GIVEN)?;
        let given: Option<Pending> = read(part);
        let since = given.map_or(0, |given| now.saturating_sub(given.time));
        match entry {
            None => gone.push(part.id()),
            Some(_) if since < idle => continue,
            Some(_) => taken.push(part.id()),
        }
        room = room.saturating_sub(bytes);
    }
    call.answer(Answer::Array(3))?;
    call.bulk(next.to_string().as_bytes())?;
    let claim = Claim {
        group: name,
        consumer,
        time: now,
        count: None,
        only_ids,
    };
    check_room(space, call, &[key], claim.growing(stream, &taken))?;
    claim.answer(stream, call, &taken)?;
    call.items(Answer::Array, gone.len())?;
    for id in &gone {
        call.bulk(id.to_string().as_bytes())?;
    }
    if call.level() >= level::BATCHES {
        add_consumer(space, key, name, consumer)?;
    }
    space.change_some(key, |stream: &mut Stream| {
        claim.take(stream, now, &taken, &gone);
        taken.len() + gone.len()
    })?;
    note_request(space, call, key, name, consumer)
}
