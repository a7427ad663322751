//! Commands that take elements from the first list that has some, or move them to another.
//!
//! Those that may wait don't wait here: their answer is a null if there is nothing to take, and the
//! server in front asks again.

use super::lists::{pop_event, take};
use super::numbers::float;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::command::counted_keys;
use crate::data::keyspace::Keyspace;
use crate::data::value::{End, List};
use crate::level;

family! { List:
    "blmove" 6 Write(lmove) [DENYOOM BLOCKING] (1 2 1) "6.2.0" "Moves an element to another list, and waits for one."
        .needs_first(Both, Write);
    "blmpop" -5 Write(blmpop) [BLOCKING] (0 0 0 |words| counted_keys(words, 2)) "7.0.0" "Removes and returns elements of the first list that has some, and waits for them.";
    "blpop" -3 Write(blpop) [BLOCKING] (1 -2 1) "2.0.0" "Removes and returns the first element of a list, and waits for one."
        .event("lpop");
    "brpop" -3 Write(brpop) [BLOCKING] (1 -2 1) "2.0.0" "Removes and returns the last element of a list, and waits for one."
        .event("rpop");
    "brpoplpush" 4 Write(rpoplpush) [DENYOOM BLOCKING] (1 2 1) "2.2.0" "Moves the last element to the front of another list, and waits for one."
        .needs_first(Both, Write);
    "lmove" 5 Write(lmove) [DENYOOM] (1 2 1) "6.2.0" "Moves an element to another list."
        .needs_first(Both, Write);
    "lmpop" -4 Write(lmpop) [] (0 0 0 |words| counted_keys(words, 1)) "7.0.0" "Removes and returns elements of the first list that has some.";
    "rpoplpush" 3 Write(rpoplpush) [DENYOOM] (1 2 1) "1.2.0" "Moves the last element to the front of another list."
        .needs_first(Both, Write);
}

/// Checks the time that a command may wait, in seconds.
pub(super) fn check_timeout(call: &Call<'_>, word: &[u8]) -> Done {
    // The milliseconds that a signed 64-bit number holds, in seconds.
    const LONGEST: f64 = 9.223e15;
    if call.level() >= level::BATCHES && call.float(word).is_some_and(|seconds| seconds > LONGEST) {
        return Err(Failure::error("ERR timeout is out of range"));
    }
    match float(word) {
        Some(seconds) if seconds < 0.0 => Err(Failure::error("ERR timeout is negative")),
        Some(seconds) if seconds.is_finite() => Ok(()),
        _ => Err(Failure::error("ERR timeout is not a float or out of range")),
    }
}

fn end(call: &Call<'_>, at: usize) -> Done<End> {
    match call.words.get(at) {
        Some(_) if call.is(at, "left") => Ok(End::Left),
        Some(_) if call.is(at, "right") => Ok(End::Right),
        _ => Err(Failure::SYNTAX),
    }
}

fn move_one(space: &mut Keyspace, call: &mut Call<'_>, from: End, to: End) -> Done {
    let (source, target) = (call.words[1], call.words[2]);
    let Some(list) = space.read::<List>(source)? else {
        return call.answer(Answer::Null);
    };
    let is_new = space.read::<List>(target)?.is_none();
    let is_emptied = list.len() == 1 && source != target;
    let at = if from == End::Left { 0 } else { list.len() - 1 };
    let element = list.elements().get(at).expect("a list isn't empty");
    call.bulk(&element)?;
    let element = element.to_bytes();
    space.quietly(|space| {
        if source == target {
            // In one step: a list that became empty in between would lose its expiry.
            return space.change(source, |list: &mut List| {
                list.pop(from);
                list.push(to, &element);
            });
        }
        space.change(source, |list: &mut List| list.pop(from))?;
        space.change(target, |list: &mut List| list.push(to, &element))
    })?;
    // Redis reports the push first.
    if is_new {
        space.notify(Some("new"), target);
    }
    space.notify(
        Some(if to == End::Left { "lpush" } else { "rpush" }),
        target,
    );
    space.notify(Some(pop_event(from)), source);
    if is_emptied {
        space.notify(Some("del"), source);
    }
    Ok(())
}

fn lmove(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (from, to) = (end(call, 3)?, end(call, 4)?);
    call.words
        .get(5)
        .map_or(Ok(()), |word| check_timeout(call, word))?;
    move_one(space, call, from, to)
}

fn rpoplpush(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    call.words
        .get(3)
        .map_or(Ok(()), |word| check_timeout(call, word))?;
    move_one(space, call, End::Right, End::Left)
}

/// The first of the keys that has a list.
fn first<'a>(space: &Keyspace, keys: &[&'a [u8]]) -> Done<Option<&'a [u8]>> {
    for key in keys {
        if space.read::<List>(key)?.is_some() {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

fn pop_one(space: &mut Keyspace, call: &mut Call<'_>, end: End) -> Done {
    let (timeout, keys) = call.words[1..].split_last().expect("the arity was checked");
    check_timeout(call, timeout)?;
    let Some(key) = first(space, keys)? else {
        return call.answer(Answer::NullArray);
    };
    let list = space.read::<List>(key)?.expect("it was found");
    let at = if end == End::Left { 0 } else { list.len() - 1 };
    let element = list.elements().get(at).expect("a list isn't empty");
    call.answer(Answer::Array(2))?;
    call.bulk(key)?;
    call.bulk(&element)?;
    space.change(key, |list: &mut List| list.pop(end))
}

fn blpop(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    pop_one(space, call, End::Left)
}

fn brpop(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    pop_one(space, call, End::Right)
}

/// The keys after their number, which is at a place, and the place behind them.
pub(super) fn counted<'a>(call: &Call<'a>, at: usize) -> Done<(&'a [&'a [u8]], usize)> {
    let count = call
        .number(at)
        .ok()
        .and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|count| *count > 0);
    let count = count.ok_or(Failure::error("ERR numkeys should be greater than 0"))?;
    let end = count.saturating_add(at + 1);
    let keys = call.words.get(at + 1..end).ok_or(Failure::SYNTAX)?;
    Ok((keys, end))
}

/// The number after COUNT, which may be the last option.
pub(super) fn count_option(call: &Call<'_>, at: usize) -> Done<usize> {
    if call.words.len() == at {
        return Ok(1);
    }
    if call.words.len() != at + 2 || !call.is(at, "count") {
        return Err(Failure::SYNTAX);
    }
    let count = call.number(at + 1).ok();
    let count = count.and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|count| *count > 0);
    count.ok_or(Failure::error("ERR count should be greater than 0"))
}

fn pop_some(space: &mut Keyspace, call: &mut Call<'_>, at: usize) -> Done {
    let (keys, next) = counted(call, at)?;
    let (end, count) = (end(call, next)?, count_option(call, next + 1)?);
    let Some(key) = first(space, keys)? else {
        return call.answer(Answer::NullArray);
    };
    call.answer(Answer::Array(2))?;
    call.bulk(key)?;
    take(space, call, key, end, count)
}

fn lmpop(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    pop_some(space, call, 1)
}

fn blmpop(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    check_timeout(call, call.words[1])?;
    pop_some(space, call, 2)
}
