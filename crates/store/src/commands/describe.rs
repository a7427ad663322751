//! OBJECT and MEMORY: how a key is stored.

use super::numbers::integer;
use super::sets::FEW_NUMBERS;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::element::Element;
use crate::data::keyspace::Keyspace;

use crate::data::value::ValueRef;
use crate::level;
use crate::settings::Settings;

family! {
Generic:
    "object" -2 Read(object) [NO_USE] (2 2 1) "2.2.3" "Describes how Redis would store a value (ENCODING, REFCOUNT, FREQ)."
        .needs(Nothing);
Server:
    "memory" -2 Read(memory) [NO_USE] (2 2 1) "4.0.0" "Returns how many bytes of the quota a key takes (USAGE)."
        .since_level(level::BATCHES).needs(Nothing);
}

/// Redis's default limits of the small encodings: bytes of a string, elements, bytes of one of them,
/// and bytes of a list.
const SHORT_STRING: usize = 44;
const FEW: usize = 128;
const SHORT_ELEMENT: usize = 64;
const SHORT_LIST: u64 = 8 << 10;

fn object(space: &Keyspace, call: &mut Call<'_>) -> Done {
    if call.level() < level::BATCHES {
        if !call.is(1, "encoding") || call.words.len() != 3 {
            return Err(Failure::error(
                "ERR unknown subcommand or wrong number of arguments for 'object': there is ENCODING",
            ));
        }
        let entry = space.entry(call.words[2]);
        return call
            .bulk_or_null(entry.map(|entry| encoding(entry.value, entry.value.len() <= FEW)));
    }
    let subcommands = [
        (
            "encoding",
            3..=3,
            "ENCODING <key>: the encoding that Redis would choose for the value.",
        ),
        (
            "freq",
            3..=3,
            match call.level() {
                level::SETTINGS.. => "FREQ <key>: the counter of accesses, under an LFU policy.",
                _ => "FREQ <key>: an error, since accesses aren't counted.",
            },
        ),
        (
            "idletime",
            3..=3,
            match call.level() {
                level::SAFE_DEFAULTS.. => {
                    "IDLETIME <key>: an error, since access times aren't kept."
                }
                _ => "IDLETIME <key>: 0, since access times aren't kept.",
            },
        ),
        ("refcount", 3..=3, "REFCOUNT <key>: 1."),
    ];
    let Some(subcommand) = call.subcommand(&subcommands)? else {
        return Ok(());
    };
    let Some(value) = space.entry(call.words[2]).map(|entry| entry.value) else {
        return call.answer(Answer::Null);
    };
    match subcommand {
        "encoding" => {
            call.spend(value.len().min(FEW_NUMBERS))?;
            call.bulk(exact_encoding(value).as_bytes())
        }
        "idletime" if call.level() < level::SAFE_DEFAULTS => call.integer(0),
        "idletime" => Err(Failure::error(
            "ERR idle time not tracked: give keys a TTL, or let a maxmemory-policy evict them",
        )),
        "refcount" => call.integer(1),
        _ if let Some(counter) = call.frequency => call.integer(counter.into()),
        _ if call.level() >= level::SETTINGS && has_lfu_policy(space, call.level()) => {
            Err(Failure::error(
                "ERR each replica counts accesses itself: send OBJECT FREQ outside scripts, and without writes",
            ))
        }
        _ => Err(Failure::error(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust.",
        )),
    }
}

fn has_lfu_policy(space: &Keyspace, level: u32) -> bool {
    Settings::of(space).is_some_and(|settings| match level {
        level::FINGERPRINTS.. => settings.is_lfu,
        _ => settings.quota.is_some_and(|quota| quota.policy.is_lfu()),
    })
}

/// The encoding that Redis would choose if it loaded the value.
fn exact_encoding(value: ValueRef<'_>) -> &'static str {
    let is_short = |element: Element<'_>| element.len() <= SHORT_ELEMENT;
    let is_small = match value {
        ValueRef::Set(set)
            if set.len() <= FEW_NUMBERS
                && set.members().iter().all(|it| integer(&it).is_some()) =>
        {
            return "intset";
        }
        ValueRef::List(_) => value.bytes() <= SHORT_LIST,
        _ if value.len() > FEW => false,
        ValueRef::Set(set) => set.members().iter().all(is_short),
        ValueRef::Hash(hash) => hash
            .fields()
            .iter()
            .all(|it| is_short(it.0) && is_short(it.1)),
        ValueRef::Sorted(sorted) => sorted.ranks().iter().all(|rank| is_short(rank.member)),
        ValueRef::String(..) | ValueRef::Chunked(_) | ValueRef::Stream(_) => false,
    };
    encoding(value, is_small)
}

fn encoding(value: ValueRef<'_>, is_small: bool) -> &'static str {
    match value {
        ValueRef::String(bytes, _) if integer(bytes).is_some() => "int",
        ValueRef::String(bytes, _) if bytes.len() <= SHORT_STRING => "embstr",
        ValueRef::String(..) | ValueRef::Chunked(_) => "raw",
        ValueRef::Stream(_) => "stream",
        _ if is_small && value.deadlines().is_some() => "listpackex",
        _ if is_small => "listpack",
        ValueRef::List(_) => "quicklist",
        ValueRef::Hash(_) | ValueRef::Set(_) => "hashtable",
        ValueRef::Sorted(_) => "skiplist",
    }
}

/// The bytes are those in a snapshot. Resident memory differs between replicas.
fn memory(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let help = "USAGE <key> [SAMPLES <count>]: the bytes that the key counts for the quota.";
    if call
        .subcommand(&[("usage", 3..=usize::MAX, help)])?
        .is_none()
    {
        return Ok(());
    }
    for at in (3..call.words.len()).step_by(2) {
        if !call.is(at, "samples") || at + 1 == call.words.len() || call.number(at + 1)? < 0 {
            return Err(Failure::SYNTAX);
        }
    }
    match space.entry(call.words[2]) {
        Some(entry) => call.integer(i64::try_from(entry.bytes()).unwrap_or(i64::MAX)),
        None => call.answer(Answer::Null),
    }
}
