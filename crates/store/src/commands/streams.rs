//! Streams: entries that are added at the end, and read by their IDs.

use std::ops::Range;

use super::numbers::integer;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Id, Part, Stream};
use crate::level;
use crate::pipeline::put;

family! { Stream:
    "xadd" -5 Write(xadd) [DENYOOM FAST] (1 1 1) "5.0.0" "Adds an entry to a stream, and returns its ID."
        .needs(Write);
    "xdel" -3 Write(xdel) [FAST] (1 1 1) "5.0.0" "Deletes entries by their IDs, and returns how many existed."
        .needs(Write);
    "xlen" 2 Read(xlen) [FAST] (1 1 1) "5.0.0" "Returns the number of entries."
        .needs(Nothing);
    "xrange" -4 Read(xrange) [] (1 1 1) "5.0.0" "Returns the entries between two IDs.";
    "xread" -4 Read(xread) [BLOCKING] (0 0 0 stream_keys) "5.0.0" "Returns the entries after an ID of several streams, and may wait for one."
        .level_by(level_of_xread);
    "xrevrange" -4 Read(xrevrange) [] (1 1 1) "5.0.0" "Returns the entries between two IDs, the highest first.";
    "xsetid" -3 Write(xsetid) [DENYOOM FAST ALWAYS_NOTIFIES] (1 1 1) "5.0.0" "Sets the last ID of a stream."
        .needs(Write);
    "xtrim" -4 Write(xtrim) [] (1 1 1) "5.0.0" "Removes the first entries of a stream."
        .needs(Write);
}

/// What finding a stream, or changing an entry of it, costs in steps.
const LOOKUPS: usize = 4;

/// Most entries and bytes of a node in Redis. With `~` it removes only whole nodes.
pub(super) const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;

const BAD_ID: Failure =
    Failure::error("ERR Invalid stream ID specified as stream command argument");
const TOO_LOW: Failure = Failure::error(
    "ERR The ID specified in XADD is equal or smaller than the target stream top item",
);
pub(super) const NO_KEY: Failure = Failure::error("ERR no such key");

/// The keys behind the word STREAMS. As many IDs follow them.
pub(super) fn stream_keys<'a>(words: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut at = 1;
    while let Some(word) = words.get(at) {
        if word.eq_ignore_ascii_case(b"streams") {
            let rest = &words[at + 1..];
            return rest[..rest.len() / 2].to_vec();
        }
        // A group or a consumer may be called `streams`.
        at += if word.eq_ignore_ascii_case(b"group") {
            3
        } else {
            1
        };
    }
    Vec::new()
}

/// A half of an ID.
fn number(word: &[u8]) -> Done<u64> {
    // The highest number has 20 digits.
    let digits = (1..=20).contains(&word.len()) && word.iter().all(u8::is_ascii_digit);
    let text = str::from_utf8(word).ok().filter(|_| digits);
    text.and_then(|text| text.parse().ok()).ok_or(BAD_ID)
}

/// An ID. If it has no second part, that is `seq`.
pub(super) fn id(word: &[u8], seq: u64) -> Done<Id> {
    match word.iter().position(|byte| *byte == b'-') {
        Some(at) => Ok(Id {
            ms: number(&word[..at])?,
            seq: number(&word[at + 1..])?,
        }),
        None => Ok(Id {
            ms: number(word)?,
            seq,
        }),
    }
}

/// The two ends of a range, as XRANGE takes them: IDs, `-`, `+`, and `(` before an ID that isn't
/// included.
pub(super) fn ends(first: &[u8], last: &[u8]) -> Done<(Id, Id)> {
    let end = |word: &[u8], seq| match word {
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        word => id(word, seq),
    };
    let first = match first.strip_prefix(b"(") {
        Some(word) => {
            (id(word, 0)?.next()).ok_or(Failure::error("ERR invalid start ID for the interval"))?
        }
        None => end(first, 0)?,
    };
    let last = match last.strip_prefix(b"(") {
        Some(word) => (id(word, u64::MAX)?.previous())
            .ok_or(Failure::error("ERR invalid end ID for the interval"))?,
        None => end(last, u64::MAX)?,
    };
    Ok((first, last))
}

/// Answers an entry: its ID and its fields.
pub(super) fn answer_entry(call: &mut Call<'_>, entry: Part<'_>) -> Done {
    call.answer(Answer::Array(2))?;
    call.bulk(&entry.id().text())?;
    call.ready(&entry.value())
}

/// How many of these entries fit into the answer, one at least if there is one.
fn fitting(call: &Call<'_>, stream: &Stream, entries: Range<usize>, taken: usize) -> usize {
    // Most bytes of an entry's ID, and of the items around its fields.
    const FRONT: usize = 64;
    let mut room = call.page_bytes().saturating_sub(taken);
    let mut count = 0;
    for position in entries.take(call.too_many(1)) {
        let bytes = stream.part(position).value_len() + FRONT;
        let Some(left) = room.checked_sub(bytes) else {
            return count.max(usize::from(taken == 0 && call.page.is_some()));
        };
        (room, count) = (left, count + 1);
    }
    count
}

/// Which entries are removed because there are too many.
#[derive(Clone, Copy, Debug)]
struct Trim {
    limit: Limit,
    /// Most entries to remove, if it needn't be exact.
    most: Option<usize>,
    /// Whether it removes only as many entries as fill whole nodes.
    in_nodes: bool,
}

#[derive(Clone, Copy, Debug)]
enum Limit {
    /// So many stay.
    Length(usize),
    /// Those from this ID on stay.
    From(Id),
}

impl Trim {
    /// Reads `MAXLEN` or `MINID` with what belongs to it. Returns the place behind it, too.
    fn read(call: &Call<'_>, at: usize) -> Done<(Trim, usize)> {
        // Redis removes a hundred of its nodes at most, with a hundred entries each.
        const MOST: usize = 10_000;
        let mut next = at + 1;
        let word = |at: usize| call.words.get(at).copied().ok_or(Failure::SYNTAX);
        let about = word(next)? == b"~";
        if about || word(next)? == b"=" {
            next += 1;
        }
        let limit = if call.is(at, "maxlen") {
            let length = integer(word(next)?).ok_or(Failure::NO_INTEGER)?;
            let length = usize::try_from(length);
            Limit::Length(
                length.map_err(|_| Failure::error("ERR The MAXLEN argument must be >= 0."))?,
            )
        } else {
            Limit::From(id(word(next)?, 0)?)
        };
        next += 1;
        let mut most = about.then_some(MOST);
        if next + 1 < call.words.len() && call.is(next, "limit") {
            let count = call.number(next + 1)?;
            let count = usize::try_from(count);
            let count =
                count.map_err(|_| Failure::error("ERR The LIMIT argument must be >= 0."))?;
            if !about {
                return Err(Failure::error(
                    "ERR syntax error, LIMIT cannot be used without the special ~ option",
                ));
            }
            most = Some(count).filter(|count| *count > 0);
            next += 2;
        }
        let in_nodes = about && call.level() >= level::BATCHES;
        Ok((
            Trim {
                limit,
                most,
                in_nodes,
            },
            next,
        ))
    }

    /// How many entries of a stream it removes, after another one was added.
    fn count(self, call: &mut Call<'_>, stream: Option<&Stream>, added: Option<Id>) -> Done<usize> {
        let length = stream.map_or(0, Stream::len) + usize::from(added.is_some());
        let count = match self.limit {
            Limit::Length(stay) => length.saturating_sub(stay),
            Limit::From(id) => {
                let before = id.previous().map_or(0, |before| {
                    stream.map_or(0, |stream| stream.entries(Id::MIN, before).len())
                });
                before + usize::from(added.is_some_and(|added| added < id))
            }
        };
        let count = count.min(self.most.unwrap_or(usize::MAX));
        call.spend(count.saturating_mul(2))?;
        Ok(match stream {
            Some(stream) if self.in_nodes && count < length => whole_nodes(stream, count),
            _ => count,
        })
    }
}

/// How many of a stream's first entries fill whole nodes.
fn whole_nodes(stream: &Stream, count: usize) -> usize {
    let first = stream.entries(Id::MIN, Id::MAX).start;
    // The first node may have lost entries already.
    let removed = stream.head().added.saturating_sub(stream.len() as u64);
    let (mut whole, mut bytes) = (0, 0);
    for (taken, entry) in (1..=count).zip(stream.parts_from(first)) {
        bytes += entry.value_len();
        if (removed + taken as u64).is_multiple_of(NODE_ENTRIES as u64) || bytes >= NODE_BYTES {
            (whole, bytes) = (taken, 0);
        }
    }
    whole
}

/// The ID that a new entry is to have.
enum Wanted {
    /// `*`
    Any,
    /// `5-*`
    Of(u64),
    Exactly(Id),
}

impl Wanted {
    fn read(word: &[u8]) -> Done<Wanted> {
        if word == b"*" {
            return Ok(Wanted::Any);
        }
        if let Some(ms) = word.strip_suffix(b"-*") {
            return number(ms).map(Wanted::Of);
        }
        match id(word, 0)? {
            Id::MIN => Err(Failure::error(
                "ERR The ID specified in XADD must be greater than 0-0",
            )),
            id => Ok(Wanted::Exactly(id)),
        }
    }

    /// The ID after the stream's last one.
    fn choose(&self, last: Id, now: u64) -> Done<Id> {
        let next = last.next().ok_or(Failure::error(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        match *self {
            Wanted::Any if now > last.ms => Ok(Id { ms: now, seq: 0 }),
            Wanted::Any => Ok(next),
            Wanted::Of(ms) if ms > last.ms => Ok(Id { ms, seq: 0 }),
            Wanted::Of(ms) if ms == next.ms => Ok(next),
            Wanted::Exactly(id) if id > last => Ok(id),
            Wanted::Of(_) | Wanted::Exactly(_) => Err(TOO_LOW),
        }
    }
}

fn xadd(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (mut at, mut creates, mut trim) = (2, true, None);
    loop {
        if at >= call.words.len() {
            return Err(arity(call));
        }
        if call.is(at, "nomkstream") {
            creates = false;
            at += 1;
        } else if call.is(at, "maxlen") || call.is(at, "minid") {
            if trim.is_some() {
                return Err(Failure::error(
                    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                ));
            }
            let (read, next) = Trim::read(call, at)?;
            (trim, at) = (Some(read), next);
        } else {
            break;
        }
    }
    let wanted = Wanted::read(call.words[at])?;
    let fields = &call.words[at + 1..];
    if fields.is_empty() || fields.len() % 2 == 1 {
        return Err(arity(call));
    }
    let key = call.words[1];
    let stream = space.read::<Stream>(key)?;
    if stream.is_none() && !creates {
        return call.answer(Answer::Null);
    }
    let last = stream.map_or(Id::MIN, |stream| stream.head().last);
    let id = wanted.choose(last, space.highest_time())?;
    let removed = match trim {
        Some(trim) => trim.count(call, stream, Some(id))?,
        None => 0,
    };
    let count = u32::try_from(fields.len()).expect("a command has few words");
    let mut value = put(&Answer::Array(count), Vec::new());
    for field in fields {
        Answer::Bulk(field).write(&mut value);
    }
    if value.len() > call.max_string() {
        let error = format!(
            "ERR an entry is longer than {} KiB",
            call.max_string() >> 10
        );
        return Err(Failure::Error(error.into()));
    }
    call.bulk(&id.text())?;
    space.change(key, |stream: &mut Stream| {
        if call.level() >= level::SAFE_DEFAULTS {
            stream.fix_templates();
        }
        stream.add(id, &value);
        stream.trim(removed);
    })?;
    let db = space.selected();
    space.events.appended(db, key, id);
    if removed > 0 {
        space.notify(Some("xtrim"), key);
    }
    Ok(())
}

fn arity(call: &Call<'_>) -> Failure {
    let command = super::find(call.words[0]).expect("it is being executed");
    Failure::Error(command.arity_error().into())
}

fn xtrim(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    if !call.is(2, "maxlen") && !call.is(2, "minid") {
        return Err(Failure::SYNTAX);
    }
    let (trim, next) = Trim::read(call, 2)?;
    if next < call.words.len() {
        return Err(Failure::SYNTAX);
    }
    let key = call.words[1];
    let Some(stream) = space.read::<Stream>(key)? else {
        return call.count(0);
    };
    let removed = trim.count(call, Some(stream), None)?;
    call.count(removed)?;
    if removed > 0 {
        space.change(key, |stream: &mut Stream| stream.trim(removed))?;
    }
    Ok(())
}

fn xdel(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let key = call.words[1];
    if space.read::<Stream>(key)?.is_none() {
        return call.count(0);
    }
    let ids = call.words[2..].iter().map(|word| id(word, 0));
    let ids: Vec<Id> = ids.collect::<Done<_>>()?;
    call.spend(ids.len() * LOOKUPS)?;
    let deleted = space.change_some(key, |stream: &mut Stream| {
        ids.iter().filter(|id| stream.delete(**id)).count()
    })?;
    call.count(deleted)
}

fn xsetid(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let last = id(call.words[2], 0)?;
    let (mut added, mut deleted) = (None, None);
    for option in call.words[3..].chunks(2) {
        match option {
            [name, count] if name.eq_ignore_ascii_case(b"entriesadded") => {
                let count = integer(count).ok_or(Failure::NO_INTEGER)?;
                added = Some(
                    u64::try_from(count)
                        .map_err(|_| Failure::error("ERR entries_added must be positive"))?,
                );
            }
            [name, word] if name.eq_ignore_ascii_case(b"maxdeletedid") => {
                deleted = Some(id(word, 0)?);
                if deleted > Some(last) {
                    return Err(Failure::error(
                        "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                    ));
                }
            }
            _ => return Err(Failure::SYNTAX),
        }
    }
    let key = call.words[1];
    let stream = space.read::<Stream>(key)?.ok_or(NO_KEY)?;
    let entries = stream.entries(Id::MIN, Id::MAX);
    if let Some(top) = entries.clone().last()
        && stream.part(top).id() > last
    {
        return Err(Failure::error(
            "ERR The ID specified in XSETID is smaller than the target stream top item",
        ));
    }
    if deleted.is_none() && last < stream.head().deleted {
        return Err(Failure::error(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        ));
    }
    if added.is_some_and(|added| added < entries.len() as u64) {
        return Err(Failure::error(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    call.ok()?;
    space.change(key, |stream: &mut Stream| {
        let mut head = stream.head();
        head.last = last;
        head.added = added.unwrap_or(head.added);
        head.deleted = deleted.unwrap_or(head.deleted);
        stream.set_head(head);
    })
}

fn xlen(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let stream = space.read::<Stream>(call.words[1])?;
    call.count(stream.map_or(0, Stream::len))
}

fn xrange(space: &Keyspace, call: &mut Call<'_>) -> Done {
    range(space, call, ends(call.words[2], call.words[3])?, false)
}

fn xrevrange(space: &Keyspace, call: &mut Call<'_>) -> Done {
    range(space, call, ends(call.words[3], call.words[2])?, true)
}

fn range(space: &Keyspace, call: &mut Call<'_>, (first, last): (Id, Id), reverse: bool) -> Done {
    let most = match call.words.len() {
        4 => None,
        6 if call.is(4, "count") => Some(usize::try_from(call.number(5)?).unwrap_or(0)),
        _ => return Err(Failure::SYNTAX),
    };
    let stream = space.read::<Stream>(call.words[1])?;
    let Some(stream) = stream else {
        return call.answer(Answer::Array(0));
    };
    if most == Some(0) {
        return call.answer(Answer::NullArray);
    }
    let entries = stream.entries(first, last);
    let count = entries.len().min(most.unwrap_or(usize::MAX));
    call.items(Answer::Array, count)?;
    let answer = |entry| answer_entry(call, entry);
    match reverse {
        true => entries
            .rev()
            .take(count)
            .map(|position| stream.part(position))
            .try_for_each(answer),
        false => stream
            .parts_from(entries.start)
            .take(count)
            .try_for_each(answer),
    }
}

/// The options of XREAD and XREADGROUP, up to the word STREAMS.
pub(super) struct Reading<'a> {
    pub(super) count: usize,
    /// Whether the client waits if there is nothing.
    pub(super) waits: bool,
    pub(super) acknowledged: bool,
    pub(super) keys: &'a [&'a [u8]],
    pub(super) from: &'a [&'a [u8]],
}

impl<'a> Reading<'a> {
    /// Whether the client can take fewer entries than it has asked for as the end of the stream.
    pub(super) fn has_count(&self) -> bool {
        self.count != usize::MAX
    }

    pub(super) fn read(call: &Call<'a>, mut at: usize, in_group: bool) -> Done<Reading<'a>> {
        let words = call.words;
        let (mut count, mut waits, mut acknowledged) = (usize::MAX, false, false);
        loop {
            if at >= words.len() {
                return Err(Failure::SYNTAX);
            }
            let has_value = at + 1 < words.len();
            if call.is(at, "streams") {
                break;
            } else if has_value && call.is(at, "count") {
                let wanted = usize::try_from(call.number(at + 1)?).unwrap_or(0);
                count = if wanted == 0 { usize::MAX } else { wanted };
                at += 2;
            } else if has_value && call.is(at, "block") {
                let time = integer(words[at + 1]);
                let time = time.ok_or(Failure::error(
                    "ERR timeout is not an integer or out of range",
                ))?;
                if time < 0 {
                    return Err(Failure::error("ERR timeout is negative"));
                }
                waits = true;
                at += 2;
            } else if in_group && call.is(at, "noack") {
                acknowledged = true;
                at += 1;
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        let rest = &words[at + 1..];
        if rest.is_empty() || rest.len() % 2 == 1 {
            let name = if in_group { "xreadgroup" } else { "xread" };
            let what = if in_group { "ID or '>'" } else { "ID or '$'" };
            return Err(Failure::Error(
                format!(
                    "ERR Unbalanced '{name}' list of streams: for each stream key an {what} must be specified."
                )
                .into(),
            ));
        }
        let (keys, from) = rest.split_at(rest.len() / 2);
        Ok(Reading {
            count,
            waits,
            acknowledged,
            keys,
            from,
        })
    }
}

/// The ID `+` asks for a stream's last entry.
fn level_of_xread(words: &[&[u8]]) -> u32 {
    match words[words.len() - stream_keys(words).len()..].contains(&&b"+"[..]) {
        true => level::SETTINGS,
        false => level::FIRST,
    }
}

/// The new entries of each stream. A client that waits and gives no count reads in a loop, so it gets only as many as fit a page.
/// If there is none and the client waits, the
/// answer has the IDs to go on from, since a `$` means the last one at this time. The server in front
/// keeps them.
fn xread(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let reading = Reading::read(call, 1, false)?;
    call.spend(reading.keys.len() * LOOKUPS)?;
    let mut found = Vec::new();
    let mut from = Vec::new();
    let mut taken = 0;
    for (key, after) in reading.keys.iter().zip(reading.from) {
        let stream = space.read::<Stream>(key)?;
        let last = stream.map_or(Id::MIN, |stream| stream.head().last);
        let after = match *after {
            b"$" => last,
            b"+" if call.level() >= level::SETTINGS => {
                let newest =
                    stream.and_then(|it| Some(it.part(it.entries(Id::MIN, Id::MAX).next_back()?)));
                newest.and_then(|it| it.id().previous()).unwrap_or(last)
            }
            b">" => {
                return Err(Failure::error(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
                ));
            }
            word => id(word, 0)?,
        };
        from.push(after);
        let (Some(stream), Some(first)) = (stream, after.next()) else {
            continue;
        };
        let entries = stream.entries(first, Id::MAX);
        let wanted = entries.start..entries.end.min(entries.start.saturating_add(reading.count));
        let count =
            match reading.waits && !reading.has_count() || call.level() < level::SAFE_DEFAULTS {
                true => fitting(call, stream, wanted, taken),
                false => wanted.len(),
            };
        if count > 0 {
            let chosen = entries.start..entries.start + count;
            taken += stream.parts().bytes_between(chosen.clone()) + key.len() + 64 * count;
            found.push((key, stream, chosen));
        } else if !entries.is_empty() && found.is_empty() {
            return Err(Failure::TooLong);
        }
    }
    if found.is_empty() {
        if !reading.waits || call.is_atomic() {
            return call.answer(Answer::NullArray);
        }
        call.items(Answer::Array, from.len())?;
        let mut from = from.into_iter();
        return from.try_for_each(|id| call.bulk(&id.text()));
    }
    call.items(Answer::Table, found.len())?;
    for (key, stream, entries) in found {
        call.answer(Answer::Row)?;
        call.bulk(key)?;
        call.items(Answer::Array, entries.len())?;
        for entry in stream.parts_from(entries.start).take(entries.len()) {
            answer_entry(call, entry)?;
        }
    }
    Ok(())
}
