//! What several sets have in common, have together, or one has alone.

use super::list_moves::counted;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::command::counted_keys;
use crate::data::element::Element;
use crate::data::footprint::Collection;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Kind, Set, SetRef, by_name, hash_of};
use crate::level;

family! { Set:
    "sdiff" -2 Read(sdiff) [] (1 -1 1) "1.0.0" "Returns the members of the first set that no other has.";
    "sdiffstore" -3 Write(sdiffstore) [DENYOOM] (1 -1 1) "1.0.0" "Stores the members of the first set that no other has."
        .needs_first(Write, Read);
    "sinter" -2 Read(sinter) [] (1 -1 1) "1.0.0" "Returns the members that all sets have.";
    "sintercard" -3 Read(sintercard) [] (0 0 0 |words| counted_keys(words, 1)) "7.0.0" "Returns how many members all sets have.";
    "sinterstore" -3 Write(sinterstore) [DENYOOM] (1 -1 1) "1.0.0" "Stores the members that all sets have."
        .needs_first(Write, Read);
    "sunion" -2 Read(sunion) [] (1 -1 1) "1.0.0" "Returns the members that any of the sets has.";
    "sunionstore" -3 Write(sunionstore) [DENYOOM] (1 -1 1) "1.0.0" "Stores the members that any of the sets has."
        .needs_first(Write, Read);
}

/// The working memory of a member that is gathered, and of one that a union sorts.
const GATHERED_BYTES: usize = 48;
const SORTED_BYTES: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Combination {
    Difference,
    Intersection,
    Union,
}

/// The sets of a command's keys; `None` for a key that doesn't exist.
type Sets<'s> = Vec<Option<SetRef<'s>>>;

fn read<'s>(space: &'s Keyspace, keys: &[&[u8]]) -> Done<Sets<'s>> {
    keys.iter().map(|key| space.read::<Set>(key)).collect()
}

fn len(set: &Option<SetRef<'_>>) -> usize {
    set.map_or(0, SetRef::len)
}

fn members(set: Option<SetRef<'_>>) -> impl Iterator<Item = Element<'_>> {
    set.into_iter().flat_map(|set| set.members().iter())
}

fn spend(call: &mut Call<'_>, set: Option<SetRef<'_>>, times: usize) -> Done {
    set.map_or(Ok(()), |set| call.spend_tree(set.members(), times))
}

fn intersection<'s>(
    call: &mut Call<'_>,
    mut sets: Sets<'s>,
) -> Done<impl Iterator<Item = Element<'s>> + use<'s>> {
    // The stable sort leaves the first of the smallest in front. Small sets exclude most members.
    sets.sort_by_key(len);
    spend(call, sets[0], sets.len())?;
    Ok(members(sets[0]).filter(move |name| {
        let name = by_name(name);
        sets[1..].iter().flatten().all(|set| set.has(name))
    }))
}

fn combine<'s>(
    space: &'s Keyspace,
    call: &mut Call<'_>,
    keys: &[&[u8]],
    how: Combination,
) -> Done<Vec<Element<'s>>> {
    let sets = read(space, keys)?;
    match how {
        Combination::Difference => {
            spend(call, sets[0], sets.len())?;
            let alone = |name: &Element<'_>| {
                let name = by_name(name);
                !sets[1..].iter().flatten().any(|set| set.has(name))
            };
            call.gather(members(sets[0]).filter(alone), GATHERED_BYTES)
        }
        Combination::Intersection => {
            let shared = intersection(call, sets)?;
            call.gather(shared, GATHERED_BYTES)
        }
        Combination::Union => {
            sets.iter().try_for_each(|set| spend(call, *set, 1))?;
            let count = sets.iter().map(len).sum();
            call.hold(count, SORTED_BYTES)?;
            let mut all = Vec::with_capacity(count);
            let names = sets.iter().flat_map(|set| members(*set));
            all.extend(names.map(|name| (hash_of(&name), name)));
            // It merges the sets, each of which is in this order.
            all.sort();
            all.dedup();
            Ok(all.into_iter().map(|(_, name)| name).collect())
        }
    }
}

fn answer(space: &Keyspace, call: &mut Call<'_>, how: Combination) -> Done {
    let found = combine(space, call, &call.words[1..], how)?;
    let found = super::sets::as_numbers(call, found.len(), found.iter().copied()).unwrap_or(found);
    call.items(Answer::Set, found.len())?;
    found.into_iter().try_for_each(|name| call.bulk(&name))
}

fn sdiff(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Combination::Difference)
}

fn sinter(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Combination::Intersection)
}

fn sunion(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Combination::Union)
}

fn sintercard(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let (keys, next) = counted(call, 1).map_err(|error| match error {
        error if call.level() < level::BATCHES || error != Failure::SYNTAX => error,
        _ => Failure::error("ERR Number of keys can't be greater than number of args"),
    })?;
    let limit = limit(call, next)?;
    let shared = intersection(call, read(space, keys)?)?;
    call.count(shared.take(limit).count())
}

/// The number after LIMIT, which may be the last option.
pub(super) fn limit(call: &Call<'_>, at: usize) -> Done<usize> {
    if call.words.len() == at {
        return Ok(usize::MAX);
    }
    if call.words.len() != at + 2 || !call.is(at, "limit") {
        return Err(Failure::SYNTAX);
    }
    let limit = call.number(at + 1).ok();
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    let limit = limit.ok_or(Failure::error("ERR LIMIT can't be negative"))?;
    Ok(if limit == 0 { usize::MAX } else { limit })
}

fn store(space: &mut Keyspace, call: &mut Call<'_>, how: Combination) -> Done {
    let mut set = Set::default();
    let found = combine(space, call, &call.words[2..], how)?;
    call.spend(found.len())?;
    call.spend_bytes(found.iter().map(|name| name.len()).sum())?;
    let lengths = found.iter().map(|name| name.len());
    call.check_replacing(
        space,
        call.words[1],
        space.estimate().of_elements(Collection::Set, lengths),
    )?;
    for name in found {
        set.add(&name);
    }
    let count = set.len();
    replace(space, call.words[1], set, count);
    call.count(count)
}

/// Stores a value with so many elements in place of any other; without elements it is no value.
pub(super) fn replace(space: &mut Keyspace, key: &[u8], value: impl Kind, count: usize) {
    if count == 0 {
        space.remove(key);
    } else {
        space.put(key, value.into_value(), 0);
    }
}

fn sdiffstore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    store(space, call, Combination::Difference)
}

fn sinterstore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    store(space, call, Combination::Intersection)
}

fn sunionstore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    store(space, call, Combination::Union)
}
