//! Sets.

use super::numbers::integer;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::element::Element;
use crate::data::footprint::Collection;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Bytes, Set, SetRef, ValueRef};
use crate::level;

family! { Set:
    "sadd" -3 Write(sadd) [DENYOOM FAST] (1 1 1) "1.0.0" "Adds members, and returns how many are new."
        .needs(Write).bounded();
    "scard" 2 Read(scard) [FAST] (1 1 1) "1.0.0" "Returns the number of members."
        .needs(Nothing).bounded();
    "sismember" -3 Read(sismember) [FAST] (1 1 1) "1.0.0" "Returns whether a set has a member."
        .needs(Nothing).bounded().level_by(|words| if words.len() > 3 { level::SAFE_DEFAULTS } else { level::FIRST });
    "smembers" 2 Read(smembers) [] (1 1 1) "1.0.0" "Returns all members.";
    "smismember" -3 Read(smismember) [FAST] (1 1 1) "6.2.0" "Returns whether a set has each of several members.";
    "smove" 4 Write(smove) [FAST] (1 2 1) "1.0.0" "Moves a member to another set."
        .needs_first(Both, Write);
    "spop" -2 Write(spop) [FAST] (1 1 1) "1.0.0" "Removes and returns random members.";
    "srandmember" -2 Read(srandmember) [] (1 1 1) "1.0.0" "Returns random members.";
    "srem" -3 Write(srem) [FAST] (1 1 1) "1.0.0" "Removes members, and returns how many there were."
        .needs(Write).bounded();
}

/// Most members of a set that Redis holds as sorted numbers.
pub(super) const FEW_NUMBERS: usize = 512;

/// From level 4 on, members in ascending order if they are a few integers, as Redis gives them.
pub(super) fn as_numbers<'a>(
    call: &Call<'_>,
    count: usize,
    members: impl Iterator<Item = Element<'a>>,
) -> Option<Vec<Element<'a>>> {
    if call.level() < level::CHAINS || count > FEW_NUMBERS {
        return None;
    }
    let numbers = members.map(|member| Some((integer(&member)?, member)));
    let mut numbers = numbers.collect::<Option<Vec<_>>>()?;
    numbers.sort_unstable_by_key(|(number, _)| *number);
    Some(numbers.into_iter().map(|(_, member)| member).collect())
}

fn sadd(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let members = &call.words[2..];
    let added = space.change_some(call.words[1], |set: &mut Set| {
        members.iter().filter(|member| set.add(member)).count()
    })?;
    call.count(added)
}

fn srem(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let members = &call.words[2..];
    let removed = space.change_some(call.words[1], |set: &mut Set| {
        members.iter().filter(|member| set.remove(member)).count()
    })?;
    call.count(removed)
}

fn scard(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let set = space.read::<Set>(call.words[1])?;
    call.count(set.map_or(0, SetRef::len))
}

fn sismember(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let reports_absence = call.ends_with_option(3, "xx")?;
    match space.read::<Set>(call.words[1])? {
        None if reports_absence => call.integer(-1),
        set => call.flag(set.is_some_and(|set| set.contains(call.words[2]))),
    }
}

fn smismember(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let set = space.read::<Set>(call.words[1])?;
    let members = &call.words[2..];
    call.items(Answer::Array, members.len())?;
    let members = ValueRef::prefetching(set.map(ValueRef::Set), members);
    let mut found = members.map(|member| set.is_some_and(|set| set.contains(member)));
    found.try_for_each(|found| call.flag(found))
}

fn smembers(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let Some(set) = space.read::<Set>(call.words[1])? else {
        return call.answer(Answer::Set(0));
    };
    call.items(Answer::Set, set.len())?;
    match as_numbers(call, set.len(), set.members().iter()) {
        Some(numbers) => numbers.into_iter().try_for_each(|name| call.bulk(&name)),
        None => set.members().iter().try_for_each(|name| call.bulk(&name)),
    }
}

fn smove(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (source, target, member) = (call.words[1], call.words[2], call.words[3]);
    let Some(set) = space.read::<Set>(source)? else {
        return call.flag(false);
    };
    let found = set.contains(member);
    let is_new = space.read::<Set>(target)?.is_none();
    if found && source != target {
        if is_new {
            call.check_headroom(
                space,
                space
                    .estimate()
                    .of_elements(Collection::Set, [target.len()].into_iter()),
            )?;
        }
        space.events.begin_command("srem");
        space.change(source, |set: &mut Set| set.remove(member))?;
        space.events.begin_command("sadd");
        space.change_some(target, |set: &mut Set| set.add(member).into())?;
    }
    call.flag(found)
}

fn spop(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    /// The working memory of a member that is popped, besides a copy of its bytes, which the answer bounds.
    const POPPED_BYTES: usize = 64;
    let key = call.words[1];
    let single = match call.words.len() {
        2 => true,
        3 => false,
        _ => return Err(Failure::SYNTAX),
    };
    let count = if single {
        1
    } else {
        call.number(2).map_err(|_| Failure::NOT_POSITIVE)?
    };
    if count < 0 {
        return Err(Failure::NOT_POSITIVE);
    }
    let Some(set) = space.read::<Set>(key)? else {
        return call.answer(if single { Answer::Null } else { Answer::Set(0) });
    };
    let chosen = call.choose(set.len(), count)?;
    call.hold(chosen.len(), POPPED_BYTES)?;
    let member = |at| set.members().get(at).expect("it is below len");
    let names: Vec<_> = chosen.map(member).collect();
    if !single {
        call.items(Answer::Set, names.len())?;
    }
    names.iter().try_for_each(|name| call.bulk(name))?;
    if names.len() == set.len() {
        space.remove_emptied(key);
        return Ok(());
    }
    let names: Vec<Bytes> = names.into_iter().map(Element::to_bytes).collect();
    space.count_scattered(key, names.len())?;
    space.change_some(key, |set: &mut Set| {
        names.iter().filter(|name| set.remove(name)).count()
    })?;
    Ok(())
}

fn srandmember(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let set = space.read::<Set>(call.words[1])?;
    let len = set.map_or(0, SetRef::len);
    let member = |at: usize| {
        set.and_then(|set| set.members().get(at))
            .expect("it is below len")
    };
    match call.words.len() {
        2 => {
            let at = (len > 0).then(|| call.random(len));
            call.bulk_or_null(at.map(member))
        }
        3 => {
            let count = call.symmetric(2)?;
            let mut chosen = call.choose(len, count)?;
            call.items(Answer::Array, chosen.len())?;
            chosen.try_for_each(|at| call.bulk(&member(at)))
        }
        _ => Err(Failure::SYNTAX),
    }
}
