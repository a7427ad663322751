//! DUMP and RESTORE: a value as bytes that Redis reads and writes too.

use super::hashes::unexpired;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::clocks::Clocks;
use crate::data::footprint::Collection;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Value, ValueRef};
use crate::level;
use crate::rdb::payload::{Encoder, Payload};
use crate::rdb::{Builder, Item, Problem};

family! { Generic:
    "dump" 2 Read(dump) [] (1 1 1) "2.6.0" "Returns a value in Redis's serialization format."
        .since_level(level::BATCHES);
    "restore" -4 Write(restore) [DENYOOM] (1 1 1) "2.6.0" "Creates a key from what DUMP returned."
        .since_level(level::BATCHES).needs(Write).in_categories(Categories::DANGEROUS);
}

/// The steps for adding an element.
const ADD: usize = 2;

/// A clone of a value, without fields that have expired.
fn visible(value: ValueRef<'_>, call: &mut Call<'_>, now: Clocks) -> Done<Value> {
    Ok(match value {
        ValueRef::Hash(hash) if let Some(copy) = unexpired(hash, call, now)? => Value::Hash(copy),
        other => other.owned(),
    })
}

fn dump(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let Some(entry) = space.entry(call.words[1]) else {
        return call.answer(Answer::Null);
    };
    call.spend(entry.value.len())?;
    call.spend_bytes(usize::try_from(entry.value.bytes()).unwrap_or(usize::MAX))?;
    if let ValueRef::Chunked(chunked) = entry.value {
        call.check_room(chunked.len())?;
    }
    let value = visible(entry.value, call, space.clocks())?;
    let encoder = Encoder::new(value.view(), space.clocks());
    let length = encoder.length_within(call.room());
    call.bulk_by(length.ok_or(Failure::TooLong)?, |answers| {
        encoder.append_to(answers);
    })
}

#[derive(Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
    /// APPEND isn't Redis's. It adds the payload's elements to the key's, so that an import can send
    /// a collection of any size in short commands.
    appends: bool,
    /// MERGE does the same, and creates a missing key.
    creates: bool,
}

impl Options {
    fn read(call: &Call<'_>) -> Done<Options> {
        let (mut options, mut at) = (Options::default(), 4);
        let (mut has_idle_time, mut has_frequency) = (false, false);
        while at < call.words.len() {
            let has_value = at + 1 < call.words.len();
            match call.words[at].to_ascii_lowercase().as_slice() {
                b"replace" if !options.appends => options.replaces = true,
                b"append" if !options.replaces => options.appends = true,
                b"merge" if !options.replaces && call.level() >= level::SETTINGS => {
                    (options.appends, options.creates) = (true, true);
                }
                b"absttl" => options.is_absolute = true,
                b"idletime" if has_value && !has_frequency => {
                    (at, has_idle_time) = (at + 1, true);
                    if call.number(at)? < 0 {
                        return Err(Failure::error("ERR Invalid IDLETIME value, must be >= 0"));
                    }
                }
                b"freq" if has_value && !has_idle_time => {
                    (at, has_frequency) = (at + 1, true);
                    if u8::try_from(call.number(at)?).is_err() {
                        return Err(Failure::error(
                            "ERR Invalid FREQ value, must be >= 0 and <= 255",
                        ));
                    }
                }
                _ => return Err(Failure::SYNTAX),
            }
            at += 1;
        }
        Ok(options)
    }
}

/// The payload's value, after the elements of `known`. `None`: all of its fields have expired.
fn decode(space: &Keyspace, call: &mut Call<'_>, known: Option<Value>) -> Done<Option<Value>> {
    const BAD: Failure = Failure::error("ERR Bad data format");
    let bytes = call.words[3];
    call.spend_bytes(bytes.len())?;
    let payload = Payload::verify(bytes, call.level()).ok_or(Failure::error(
        "ERR DUMP payload version or checksum are wrong",
    ))?;
    let (mut builder, mut has_skipped) = (Builder { value: known }, false);
    let (now, headroom, mut added) = (space.clocks(), call.headroom(space), 0);
    let read = payload.read(&mut |item| {
        added += space
            .estimate()
            .of_elements(Collection::List, [item.bytes()].into_iter());
        if added > headroom {
            return Err(Problem::Stopped);
        }
        let spent = call
            .spend(ADD)
            .and_then(|()| call.spend_bytes(item.bytes()));
        spent.map_err(|_| Problem::Stopped)?;
        match item {
            Item::Field(_, _, Some(_)) if call.level() < level::SETTINGS => {
                // An element that is too long has its own error.
                Builder::default().add(item).and(Err(Problem::FieldTtl))
            }
            Item::Field(_, _, Some(time)) if time < now.wall && !now.is_importing => {
                has_skipped = true;
                Ok(())
            }
            Item::String(bytes)
                if bytes.len() > call.max_string()
                    && builder.value.is_none()
                    && call.level() >= level::FINGERPRINTS =>
            {
                builder.value = Some(Value::Chunked(bytes.into()));
                Ok(())
            }
            _ => builder.add(item),
        }
    });
    call.check_headroom(space, added)?;
    match read {
        Ok(()) if builder.value.is_some() || has_skipped => Ok(builder.value),
        Err(Problem::Stopped) => Err(Failure::TooCostly),
        Err(problem @ (Problem::FieldTtl | Problem::TooLong(_))) => Err(Failure::Error(
            format!("ERR Bad data format: {problem}").into(),
        )),
        _ => Err(BAD),
    }
}

fn restore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (key, options) = (call.words[1], Options::read(call)?);
    let known = match space.entry(key) {
        Some(entry) if options.appends => Some(visible(entry.value, call, space.clocks())?),
        None if options.appends && !options.creates => {
            return Err(Failure::error("ERR no such key"));
        }
        Some(_) if !options.replaces => {
            return Err(Failure::error("BUSYKEY Target key name already exists."));
        }
        _ => None,
    };
    let ttl = u64::try_from(call.number(2)?);
    let ttl = ttl.map_err(|_| Failure::error("ERR Invalid TTL value, must be >= 0"))?;
    let value = decode(space, call, known)?;
    call.ok()?;
    let Some(value) = value else {
        space.remove(key);
        return Ok(());
    };
    match (ttl, options.is_absolute) {
        (0, _) => space.put(key, value, 0),
        (_, false) => space.put(key, value, space.clocks().after(ttl)),
        (_, true) if !space.clocks().has_come(ttl) => space.put(key, value, ttl),
        (_, true) => drop(space.remove(key)),
    }
    Ok(())
}
