//! The changes of sets, sorted sets and hashes. Additions come first, so that the key never becomes empty.

use super::writer::{Writer, number};
use crate::answer::format_double;
use crate::data::tree::{Row, Tree};
use crate::data::value::{DeadlinesRef, HashRef, Rows, SetRef, SortedRef};

/// The latest deadline that Redis's HPEXPIREAT takes, in the year 4199.
const LATEST_OF_FIELD: u64 = (1 << 46) - 1;

/// The rows of each side that the other may not have in the same form.
fn candidates<'a, T: Row>(old: Rows<'a, T>, new: Rows<'a, T>) -> [Vec<T::View<'a>>; 2] {
    if let (Rows::Tree(old), Rows::Tree(new)) = (old, new) {
        let ([mut before, mut after], whole) = ([vec![], vec![]], (&mut [0; 2], usize::MAX));
        let is_same = |one, other| one == other;
        old.compare_from(new, whole, is_same, |old, new| {
            before.extend(old);
            after.extend(new);
            true
        });
        return [before, after];
    }
    // One of them is a single page, which may have another order.
    let front = (old.iter().zip(new.iter()))
        .take_while(|(a, b)| a == b)
        .count();
    let [mut before, mut after] = [old, new].map(|it| it.iter().skip(front).collect::<Vec<_>>());
    while !before.is_empty() && before.last() == after.last() {
        before.pop();
        after.pop();
    }
    [before, after]
}

pub(super) fn set<'a>(out: &mut Writer<'_>, key: &[u8], old: SetRef<'a>, new: SetRef<'a>) {
    let [before, after] = candidates(old.members(), new.members());
    let added = after.iter().filter(|it| !old.contains(it));
    out.each(&[b"SADD", key], added.map(|it| [it]));
    let removed = before.iter().filter(|it| !new.contains(it));
    out.each(&[b"SREM", key], removed.map(|it| [it]));
}

pub(super) fn sorted<'a>(out: &mut Writer<'_>, key: &[u8], old: SortedRef<'a>, new: SortedRef<'a>) {
    let [before, after] = candidates(old.members(), new.members());
    let added = (after.iter()).filter(|it| old.score(&it.member) != Some(it.score));
    let pairs = added.map(|it| {
        [
            format_double(it.score.number()).into_bytes(),
            it.member.to_vec(),
        ]
    });
    out.each(&[b"ZADD", key], pairs);
    let removed = before.iter().filter(|it| new.score(&it.member).is_none());
    out.each(&[b"ZREM", key], removed.map(|it| [it.member]));
}

pub(super) fn hash<'a>(out: &mut Writer<'_>, key: &[u8], old: HashRef<'a>, new: HashRef<'a>) {
    let [before, after] = candidates(old.fields(), new.fields());
    let written = (after.iter()).filter(|(field, value)| old.value(field) != Some(*value));
    let mut changed: Vec<_> = written.map(|(field, _)| *field).collect();
    let none = Tree::default();
    if old.deadlines().or(new.deadlines()).is_some() {
        let [earlier, later] =
            [old, new].map(|it| (it.deadlines()).map_or(Rows::Tree(&none), DeadlinesRef::by_field));
        let fields = candidates(earlier, later)
            .concat()
            .into_iter()
            .map(|(_, field)| field);
        let mut others: Vec<_> = fields
            .filter(|field| old.deadline(field) != new.deadline(field))
            .filter(|field| {
                old.value(field)
                    .is_some_and(|it| new.value(field) == Some(it))
            })
            .collect();
        others.sort_unstable();
        others.dedup();
        changed.extend(others);
    }
    // HSET removes a field's deadline.
    let pairs = changed
        .iter()
        .filter_map(|field| Some([*field, new.value(field)?]));
    out.each(&[b"HSET", key], pairs);
    for field in changed.iter().filter(|field| new.deadline(field) != 0) {
        let time = number(out.time_of(new.deadline(field)).min(LATEST_OF_FIELD));
        out.command(&[b"HPEXPIREAT", key, &time, b"FIELDS", b"1", field]);
    }
    let removed = before
        .iter()
        .filter(|(field, _)| new.value(field).is_none());
    out.each(&[b"HDEL", key], removed.map(|(field, _)| [field]));
}
