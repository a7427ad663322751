//! Keys of any type.

use super::glob;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::keyspace::{Entry, INTERNAL, Keyspace};
use crate::level;

family! { Generic:
    "copy" -3 Write(copy) [DENYOOM NAMES_DATABASE] (1 2 1) "6.2.0" "Copies a key, whatever its size, in one step."
        .needs_first(Read, Write);
    "del" -2 Write(del) [NO_USE] (1 -1 1) "1.0.0" "Deletes keys, and returns how many existed."
        .needs(Write).bounded();
    "exists" -2 Read(exists) [FAST NO_USE] (1 -1 1) "1.0.0" "Returns how many of the keys exist."
        .needs(Nothing).bounded();
    "keys" 2 Read(keys) [] (0 0 0) "1.0.0" "Returns the keys that match a pattern, if they aren't too many."
        .in_categories(Categories::KEYSPACE.union(Categories::DANGEROUS));
    "move" -3 Write(move_key) [FAST NAMES_DATABASE] (1 1 1) "1.0.0" "Moves a key to another database. Only with REPLACE it overwrites a key there."
        .since_level(level::BATCHES).level_by(|words| if words.len() > 3 { level::SAFE_DEFAULTS } else { level::FIRST });
    "randomkey" 1 Read(randomkey) [] (0 0 0) "1.0.0" "Returns a random key.";
    "rename" 3 Write(rename) [] (1 2 1) "1.0.0" "Renames a key, and overwrites another."
        .needs_first(Both, Write);
    "renamenx" 3 Write(renamenx) [FAST] (1 2 1) "1.0.0" "Renames a key if the new name is free."
        .needs_first(Both, Write);
    "touch" -2 Read(exists) [FAST ALWAYS_USES] (1 -1 1) "3.2.1" "Returns how many of the keys exist."
        .needs(Nothing).bounded();
    "type" 2 Read(type_of) [FAST NO_USE] (1 1 1) "1.0.0" "Returns the type of a value."
        .needs(Nothing).bounded();
    "unlink" -2 Write(del) [FAST NO_USE] (1 -1 1) "4.0.0" "Deletes keys, as DEL does."
        .needs(Write).bounded();
Server:
    "dbsize" 1 Read(dbsize) [FAST] (0 0 0) "1.0.0" "Returns the number of keys in the database."
        .in_categories(Categories::KEYSPACE);
    "flushall" -1 Write(flushall) [FLUSHES] (0 0 0) "1.0.0" "Deletes all keys of all databases."
        .in_categories(Categories::KEYSPACE.union(Categories::DANGEROUS));
    "flushdb" -1 Write(flushdb) [FLUSHES] (0 0 0) "1.0.0" "Deletes all keys of the database."
        .in_categories(Categories::KEYSPACE.union(Categories::DANGEROUS));
    "swapdb" 3 Write(swapdb) [FAST NAMES_DATABASE] (0 0 0) "4.0.0" "Swaps the keys of two databases."
        .since_level(level::BATCHES).in_categories(Categories::KEYSPACE.union(Categories::DANGEROUS));
Transactions:
    "watch" -2 Read(watch) [FAST NO_USE UNQUEUED] (1 -1 1) "2.2.0" "Lets the next transaction fail if one of the keys changes."
        .needs(Nothing).not_in(Categories::READ.union(Categories::WRITE));
}

fn del(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let keys = &call.words[1..];
    call.count(keys.iter().filter(|key| space.remove(key)).count())
}

fn exists(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let found = space.for_each_entry(&call.words[1..], |_| Ok(()))?;
    call.found = Some(found);
    call.count(found)
}

fn type_of(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let entry = space.entry(call.words[1]);
    call.answer(Answer::Status(
        entry.map_or("none", |entry| entry.value.type_name()),
    ))
}

fn no_such_key() -> Failure {
    Failure::error("ERR no such key")
}

/// Renames a key unless the new name is taken and mustn't be; whether it did.
fn move_to(space: &mut Keyspace, call: &mut Call<'_>, overwrites: bool) -> Done<bool> {
    let (from, to) = (call.words[1], call.words[2]);
    let entry = space.entry(from).ok_or_else(no_such_key)?.owned();
    if !overwrites && space.entry(to).is_some() {
        return Ok(false);
    }
    if from != to {
        call.check_headroom(space, to.len().saturating_sub(from.len()) as u64)?;
        call.spend_string(entry.value.view())?;
        space.quietly(|space| {
            space.remove(from);
            space.put(to, entry.value, entry.expires);
        });
        for (event, key) in [("new", to), ("rename_from", from), ("rename_to", to)] {
            space.notify(Some(event), key);
        }
    }
    Ok(true)
}

fn rename(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    move_to(space, call, true)?;
    call.ok()
}

fn renamenx(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let moved = move_to(space, call, false)?;
    call.flag(moved)
}

const SAME: Failure = Failure::error("ERR source and destination objects are the same");
const NO_DATABASE: Failure = Failure::error("ERR DB index is out of range");

/// The number of a database that clients may use.
fn database(call: &Call<'_>, number: i64) -> Done<u8> {
    let count = if call.level() >= level::BATCHES {
        INTERNAL
    } else {
        1
    };
    let db = u8::try_from(number).ok().filter(|db| *db < count);
    db.ok_or(NO_DATABASE)
}

fn move_key(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let replaces = call.ends_with_option(3, "replace")?;
    let (key, db) = (call.words[1], database(call, call.number(2)?)?);
    if db == space.selected() {
        return Err(SAME);
    }
    let is_free = space.database(db).entry(key, space.clocks()).is_none();
    let Some(entry) = (space.entry(key).filter(|_| is_free || replaces)).map(Entry::owned) else {
        return call.flag(false);
    };
    call.spend_string(entry.value.view())?;
    let own = space.selected();
    space.quietly(|space| {
        space.remove(key);
        space.within(db, |space| space.put(key, entry.value, entry.expires));
    });
    let events = [(db, "new"), (own, "move_from"), (db, "move_to")];
    for (db, event) in events.into_iter().skip(usize::from(!is_free)) {
        space.within(db, |space| space.notify(Some(event), key));
    }
    call.flag(true)
}

fn swapdb(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let number = |at, error| {
        let number = call.number(at).ok().filter(|it| i32::try_from(*it).is_ok());
        number.ok_or(Failure::error(error))
    };
    let one = number(1, "ERR invalid first DB index")?;
    let other = number(2, "ERR invalid second DB index")?;
    space.swap(database(call, one)?, database(call, other)?);
    call.ok()
}

fn copy(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (from, to) = (call.words[1], call.words[2]);
    let (mut at, mut replaces, mut db) = (3, false, space.selected());
    while at < call.words.len() {
        if call.is(at, "replace") {
            replaces = true;
        } else if call.is(at, "db") && at + 1 < call.words.len() {
            at += 1;
            db = database(call, call.number(at)?)?;
        } else {
            return Err(Failure::SYNTAX);
        }
        at += 1;
    }
    if from == to && db == space.selected() {
        return Err(SAME);
    }
    let Some(entry) = space.entry(from).map(Entry::owned) else {
        return call.flag(false);
    };
    if !replaces && space.database(db).entry(to, space.clocks()).is_some() {
        return call.flag(false);
    }
    // The copy shares its memory only until a restart.
    call.check_headroom(space, space.estimate().of_copy(&entry.view()))?;
    call.spend_string(entry.value.view())?;
    space.within(db, |space| {
        space.quietly(|space| space.put(to, entry.value, entry.expires));
        space.notify(Some("new"), to);
        space.notify(Some("copy_to"), to);
    });
    call.flag(true)
}

fn keys(space: &Keyspace, call: &mut Call<'_>) -> Done {
    /// The working memory of a key that matches.
    const FOUND_BYTES: usize = 64;
    let pattern = call.words[1];
    let prefix = glob::prefix(pattern);
    call.spend(space.count_prefix(prefix))?;
    let candidates = space.range(prefix, true).map(|entry| entry.key);
    let mut found = Vec::new();
    for key in candidates {
        let whole = key.whole();
        if !whole.starts_with(prefix) {
            break;
        }
        call.spend(glob::steps(pattern, &whole))?;
        if glob::matches(pattern, &whole) {
            call.hold(1, FOUND_BYTES)?;
            found.push(key);
        }
    }
    call.items(Answer::Array, found.len())?;
    found
        .into_iter()
        .try_for_each(|key| call.bulk(&key.whole()))
}

fn randomkey(space: &Keyspace, call: &mut Call<'_>) -> Done {
    // Some may have expired, but hardly so many.
    const TRIES: usize = 100;
    let count = space.entries().len();
    let found = (0..if count == 0 { 0 } else { TRIES }).find_map(|_| {
        let name = space.names().get(call.random(count))?;
        space.entry(&name).map(|_| name)
    });
    call.bulk_or_null(found.as_deref())
}

fn dbsize(space: &Keyspace, call: &mut Call<'_>) -> Done {
    call.count(space.len())
}

fn check_flush(call: &Call<'_>) -> Done {
    match call.words.len() {
        1 => Ok(()),
        2 if call.is(1, "async") || call.is(1, "sync") => Ok(()),
        _ => Err(Failure::SYNTAX),
    }
}

fn flushdb(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    check_flush(call)?;
    space.clear();
    call.ok()
}

fn flushall(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    check_flush(call)?;
    space.clear_all();
    call.ok()
}

/// Answers the versions of the keys. The server in front keeps them for its connection, and answers
/// OK.
fn watch(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let keys = &call.words[1..];
    call.items(Answer::Array, keys.len())?;
    let mut versions = keys.iter().map(|key| space.version(key));
    versions.try_for_each(|version| call.integer(version.cast_signed()))
}
