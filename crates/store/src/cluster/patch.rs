//! The changes of a large value since it was last sent. So a move needn't send it again while its slot is frozen.
//!
//! Both versions share the nodes that haven't changed. A patch is a sequence of [`Edit`]s, and needs level 4.

use std::collections::VecDeque;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::answer::as_bytes;
use crate::data::tree::{Row, Tree};
use crate::data::value::{
    CHUNK, DeadlinesRef, End, HashRef, List, ListRef, Rows, Score, Text, Value, ValueRef,
};
use crate::pipeline::{put, take};

/// One call compares at most so many elements, or so many chunks of a string: about 2 ms.
const STEPS: usize = 1 << 16;
const CHUNKS: usize = 1 << 11;

/// An insertion or a removal within a list visits up to half of it, so a patch has at most so many.
const SHIFTS: usize = 8;

#[derive(Debug, Serialize, Deserialize)]
enum Edit<'a> {
    /// A member, a field or a stream's part. The number is a score's bits, or a field's deadline.
    Put(
        #[serde(serialize_with = "as_bytes")] &'a [u8],
        #[serde(serialize_with = "as_bytes")] &'a [u8],
        u64,
    ),
    Remove(#[serde(serialize_with = "as_bytes")] &'a [u8]),
    /// A list's element, or a string's bytes.
    SetAt(usize, #[serde(serialize_with = "as_bytes")] &'a [u8]),
    InsertAt(usize, #[serde(serialize_with = "as_bytes")] &'a [u8]),
    RemoveAt(Range<usize>),
}

/// What a list's patch does next, with positions in the new list.
#[derive(Debug)]
enum Step {
    Remove(Range<usize>),
    Prepend(Range<usize>),
    Set(Range<usize>),
    Insert(Range<usize>),
}

/// A patch that is being written.
#[derive(Debug)]
pub(super) struct Patch {
    old: Value,
    /// How far both values are compared, and whether that is in the deadlines of a hash.
    at: [usize; 2],
    in_deadlines: bool,
    /// The number of elements after the edits so far. A stored value must have one.
    len: usize,
    steps: VecDeque<Step>,
}

fn trees<'a, T: Row>(old: Rows<'a, T>, new: Rows<'a, T>) -> Option<[&'a Tree<T>; 2]> {
    match (old, new) {
        (Rows::Tree(old), Rows::Tree(new)) => Some([old, new]),
        _ => None,
    }
}

/// `None`: the lists share nothing, or differ in too many places.
fn steps_between(old: ListRef<'_>, new: ListRef<'_>) -> Option<VecDeque<Step>> {
    let [old_tree, new_tree] = trees(old.elements(), new.elements())?;
    let shared = old_tree.shared_runs(new_tree);
    let ([first, ..], [.., last]) = (&shared[..], &shared[..]) else {
        return None;
    };
    let mut steps = VecDeque::from([
        Step::Remove(0..first[0].start),
        Step::Prepend(0..first[1].start),
    ]);
    let mut shifts = 0;
    for [before, after] in shared.array_windows() {
        let [mut gone, mut come] = [0, 1].map(|side| before[side].end..after[side].start);
        let is_same = |one, other| old.elements().get(one) == new.elements().get(other);
        let count = gone.len().min(come.len()).min(STEPS);
        let equal = (0..count)
            .take_while(|at| is_same(gone.start + at, come.start + at))
            .count();
        (gone.start, come.start) = (gone.start + equal, come.start + equal);
        let replaced = come.start + gone.len().min(come.len());
        let surplus = gone.len().saturating_sub(come.len());
        shifts += come.end - replaced + usize::from(surplus > 0);
        steps.extend([
            Step::Set(come.start..replaced),
            Step::Remove(replaced..replaced + surplus),
            Step::Insert(replaced..come.end),
        ]);
    }
    let end = last[1].end;
    steps.extend([
        Step::Remove(end..end + old.len() - last[0].end),
        Step::Insert(end..new.len()),
    ]);
    (shifts <= SHIFTS).then_some(steps)
}

/// Returns whether the hash has the field.
fn put_field(hash: HashRef<'_>, field: &[u8], out: &mut Output) -> bool {
    let put = |value: &[u8]| out.push(&Edit::Put(field, value, hash.deadline(field)));
    hash.value(field).as_deref().map(put).is_some()
}

impl Patch {
    /// `None`: the new value has to be sent whole.
    pub(super) fn between(old: Value, new: ValueRef<'_>) -> Option<Patch> {
        let mut steps = VecDeque::new();
        match (old.view(), new) {
            (ValueRef::Set(old), ValueRef::Set(new)) => _ = trees(old.members(), new.members())?,
            (ValueRef::Hash(old), ValueRef::Hash(new)) => _ = trees(old.fields(), new.fields())?,
            (ValueRef::Sorted(old), ValueRef::Sorted(new)) => {
                _ = trees(old.members(), new.members())?
            }
            (ValueRef::Stream(_), ValueRef::Stream(_)) => {}
            (ValueRef::Chunked(old), ValueRef::Chunked(new)) if old.len() <= new.len() => {}
            (ValueRef::List(old), ValueRef::List(new)) => steps = steps_between(old, new)?,
            _ => return None,
        }
        Some(Patch {
            len: old.len(),
            old,
            at: [0; 2],
            in_deadlines: false,
            steps,
        })
    }

    /// The next edits, of about so many bytes, and whether they are the last.
    pub(super) fn next(&mut self, new: ValueRef<'_>, bytes: usize) -> (Vec<u8>, bool) {
        const CHECKED: &str = "the forms were checked";
        let (old, mut out) = (self.old.clone(), Output(Vec::new(), bytes));
        let is_done = match (old.view(), new) {
            (ValueRef::Set(old), ValueRef::Set(new)) => {
                let trees = trees(old.members(), new.members()).expect(CHECKED);
                self.compare(
                    trees,
                    &mut out,
                    |_, _| true,
                    |member, stays, out| out.put_or_remove(stays, &member, &[], 0),
                )
            }
            (ValueRef::Sorted(old), ValueRef::Sorted(new)) => {
                let trees = trees(old.members(), new.members()).expect(CHECKED);
                self.compare(
                    trees,
                    &mut out,
                    |one, other| one.score == other.score,
                    |rank, stays, out| {
                        out.put_or_remove(stays, &rank.member, &[], rank.score.number().to_bits())
                    },
                )
            }
            (ValueRef::Stream(old), ValueRef::Stream(new)) => self.compare(
                [old.parts(), new.parts()],
                &mut out,
                |one, other| old.part_in(one) == new.part_in(other),
                |row, stays, out| {
                    let part = if stays { new } else { old }.part_in(row);
                    out.put_or_remove(stays, &part.key(), &part.value(), 0);
                },
            ),
            (ValueRef::Hash(old), ValueRef::Hash(new)) => self.compare_hashes(old, new, &mut out),
            (ValueRef::Chunked(old), ValueRef::Chunked(new)) => {
                self.compare_strings([Text::Chunked(old), Text::Chunked(new)], &mut out)
            }
            (_, ValueRef::List(new)) => self.take_steps(new, &mut out),
            _ => unreachable!("{CHECKED}"),
        };
        (out.0, is_done)
    }

    /// `edit` gets each item that differs, and whether the new tree has it.
    fn compare<'a, T: Row>(
        &mut self,
        [old, new]: [&'a Tree<T>; 2],
        out: &mut Output,
        is_same: impl Fn(T::View<'a>, T::View<'a>) -> bool,
        edit: impl Fn(T::View<'a>, bool, &mut Output),
    ) -> bool {
        loop {
            let is_done =
                old.compare_from(new, (&mut self.at, STEPS), &is_same, |before, after| {
                    if !self.in_deadlines {
                        self.len =
                            self.len + usize::from(after.is_some()) - usize::from(before.is_some());
                    }
                    let item = after.or(before).expect("one of them has it");
                    edit(item, after.is_some(), out);
                    out.has_room()
                });
            if is_done || self.len > 0 {
                return is_done;
            }
        }
    }

    fn compare_hashes(&mut self, old: HashRef<'_>, new: HashRef<'_>, out: &mut Output) -> bool {
        if !self.in_deadlines {
            let fields = trees(old.fields(), new.fields()).expect("the forms were checked");
            let is_done = self.compare(
                fields,
                out,
                |one, other| one.1 == other.1,
                |(field, _), _, out| {
                    if !put_field(new, &field, out) {
                        out.push(&Edit::Remove(&field));
                    }
                },
            );
            if !is_done {
                return false;
            }
            (self.at, self.in_deadlines) = ([0; 2], true);
        }
        let none = Tree::default();
        let [before, after] = [old, new]
            .map(|hash| (hash.deadlines()).map_or(Rows::Tree(&none), DeadlinesRef::by_field));
        let deadlines = trees(before, after).expect("trees have their deadlines in trees");
        // The field may have expired at the target, so it comes with its value.
        self.compare(
            deadlines,
            out,
            |one, other| one == other,
            |(_, field), _, out| {
                put_field(new, &field, out);
            },
        )
    }

    fn compare_strings(&mut self, [old, new]: [Text<'_>; 2], out: &mut Output) -> bool {
        let start = self.at[0];
        let mut known = old.chunks(start.min(old.len())..old.len());
        for chunk in new.chunks(start..new.len()).take(CHUNKS) {
            if !known
                .next()
                .is_some_and(|it| std::ptr::eq(it, chunk) || it == chunk)
            {
                out.push(&Edit::SetAt(self.at[0], chunk));
            }
            self.at[0] += CHUNK;
            if !out.has_room() {
                break;
            }
        }
        self.at[0] >= new.len()
    }

    fn take_steps(&mut self, new: ListRef<'_>, out: &mut Output) -> bool {
        let element = |at| new.elements().get(at).expect("it is in the list");
        while let Some(step) = self.steps.front_mut() {
            let pushed = match step {
                Step::Remove(range) => Some(std::mem::take(range))
                    .filter(|it| !it.is_empty())
                    .map(|range| out.push(&Edit::RemoveAt(range))),
                Step::Prepend(range) => range
                    .next_back()
                    .map(|at| out.push(&Edit::InsertAt(0, &element(at)))),
                Step::Set(range) => range
                    .next()
                    .map(|at| out.push(&Edit::SetAt(at, &element(at)))),
                Step::Insert(range) => range
                    .next()
                    .map(|at| out.push(&Edit::InsertAt(at, &element(at)))),
            };
            if pushed.is_none() {
                self.steps.pop_front();
            }
            if !out.has_room() {
                break;
            }
        }
        self.steps.is_empty()
    }
}

/// Edits, and the bytes at which they are enough.
struct Output(Vec<u8>, usize);

impl Output {
    fn push(&mut self, edit: &Edit<'_>) {
        self.0 = put(edit, std::mem::take(&mut self.0));
    }

    fn put_or_remove(&mut self, stays: bool, name: &[u8], value: &[u8], number: u64) {
        self.push(&if stays {
            Edit::Put(name, value, number)
        } else {
            Edit::Remove(name)
        });
    }

    fn has_room(&self) -> bool {
        self.0.len() <= self.1
    }
}

/// Executes edits. `deadline` converts those of fields. `None`: they don't fit the value.
pub(super) fn apply(
    mut value: Value,
    mut edits: &[u8],
    deadline: impl Fn(u64) -> u64,
) -> Option<Value> {
    while !edits.is_empty() {
        let edit;
        (edit, edits) = take(edits)?;
        match (&mut value, edit) {
            (Value::Set(set), Edit::Put(member, ..)) => _ = set.add(member),
            (Value::Set(set), Edit::Remove(member)) => _ = set.remove(member),
            (Value::Sorted(sorted), Edit::Put(member, _, bits)) => {
                sorted.set(member, Score::new(f64::from_bits(bits))?);
            }
            (Value::Sorted(sorted), Edit::Remove(member)) => _ = sorted.remove(member),
            (Value::Stream(stream), Edit::Put(key, part, _))
                if crate::data::value::Part::may_have(key) =>
            {
                stream.set(key, part);
            }
            (Value::Stream(stream), Edit::Remove(key)) => _ = stream.remove(key),
            (Value::Hash(hash), Edit::Put(field, bytes, expires)) => {
                hash.set(field, bytes);
                hash.set_deadline(field, deadline(expires));
            }
            (Value::Hash(hash), Edit::Remove(field)) => _ = hash.remove(field),
            (Value::Chunked(string), Edit::SetAt(at, bytes)) if at <= string.len() => {
                string.write(at, bytes)
            }
            (Value::List(list), edit) => apply_to_list(list, edit)?,
            _ => return None,
        }
    }
    (value.len() > 0).then_some(value)
}

fn apply_to_list(list: &mut List, edit: Edit<'_>) -> Option<()> {
    let len = list.len();
    match edit {
        Edit::SetAt(at, element) if at < len => list.set(at, element),
        Edit::InsertAt(0, element) => list.push(End::Left, element),
        Edit::InsertAt(at, element) if at == len => list.push(End::Right, element),
        Edit::InsertAt(at, element) if at < len => list.insert(at, element),
        Edit::RemoveAt(Range { start, end }) if start < end && end <= len => {
            match (start, end == len) {
                (0, _) => list.keep(end..len),
                (_, true) => list.keep(0..start),
                _ => list.remove(&(start..end).collect::<Vec<_>>()),
            }
        }
        _ => return None,
    }
    Some(())
}
