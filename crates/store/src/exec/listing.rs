//! The writes in an op of the log, for a listing of an archive, and an op without its later writes.

use electrode_vr::{Context, StateMachine as _};

use super::batch::parts;
use crate::Kv;
use crate::answer::{Answer, Answers};
use crate::batch::commands::{take_bytes, take_words};
use crate::batch::{Commands, Header, Kind, Outcome, Results, Unit, Words, read_part};
use crate::command::{Flags, Group};
use crate::commands::{find, integer};
use crate::data::keyspace::INTERNAL;
use crate::data::value::ValueRef;
use crate::kv::{KvOp, KvResult, Operation, TxnResult};
use crate::pipeline::{self, Received};
use crate::rdb::libraries;
use crate::watch::Event;

/// A write command that was executed.
#[derive(Clone, Copy, Debug)]
pub struct Write<'a> {
    /// Its place in the op, for [`op_before`]. Commands that can't be separated have the same.
    pub place: u32,
    /// Its database.
    pub db: u8,
    /// Its name and its arguments.
    pub words: &'a [&'a [u8]],
}

type Each<'a> = &'a mut dyn FnMut(Write<'_>);

fn report(place: u32, db: u8, words: &[&[u8]], each: Each<'_>) {
    let command = find(words[0]);
    if command.is_some_and(|it| it.flags.contains(Flags::WRITE) && it.group != Group::PubSub) {
        each(Write { place, db, words });
    }
}

/// Whether the next command's answer is an error. An answer that wasn't kept is none.
fn has_failed(answers: &mut Answers<'_>) -> bool {
    let first = answers.next_command().and_then(|mut it| it.next());
    matches!(first, Some(Answer::Error(_)))
}

fn of_units(body: &[u8], result: &[u8], each: Each<'_>) {
    let (mut outcomes, mut first, mut words) = (Results::decode(result), 0, Words::new());
    for unit in Unit::all(body) {
        let count = u32::try_from(unit.commands.len()).unwrap_or(u32::MAX);
        let (executed, answers) = match outcomes.as_mut().map(Iterator::next) {
            Some(Some(Outcome::Executed { commands, answers })) => (commands, answers),
            Some(_) => (0, &[][..]),
            None => (count, &[][..]),
        };
        let (mut list, mut answers, mut db) = (unit.commands, Answers::new(answers), unit.db);
        for at in 0..executed {
            if !list.next_into(&mut words) || has_failed(&mut answers) {
                continue;
            }
            if let [b"select", selected] = words[..] {
                db = (integer(selected).and_then(|it| it.try_into().ok())).unwrap_or(db);
            }
            report(
                if unit.atomic { first } else { first + at },
                db,
                &words,
                each,
            );
        }
        first = first.saturating_add(count);
    }
}

fn of_effects(mut body: &[u8], each: Each<'_>) {
    let (_result, mut words) = (take_bytes(&mut body), Words::new());
    while let Some(([_seed @ .., db], rest)) = body.split_first_chunk::<9>() {
        body = rest;
        match take_words(&mut body, &mut words) {
            None => break,
            Some(()) if *db < INTERNAL => report(0, *db, &words, each),
            Some(()) if *db == INTERNAL && words.get(1) == Some(&libraries::KEY) => each(Write {
                place: 0,
                db: 0,
                words: &[b"function"],
            }),
            Some(()) => {}
        }
    }
}

fn of_native(op: &KvOp<'_>, result: &KvResult<'_>, each: Each<'_>) {
    let name: &[u8] = match result {
        KvResult::Stored => b"set",
        KvResult::Deleted { .. } => b"del",
        KvResult::Appended { .. } => b"append",
        _ => return,
    };
    report(0, 0, &[name, op.key()], each);
}

fn of_pipeline(received: &Received<'_>, result: &[u8], each: Each<'_>) {
    let outcome = result.get(1..).and_then(pipeline::take);
    if let Some((pipeline::Outcome::Executed { commands }, answers)) = outcome {
        let mut answers = Answers::new(answers);
        let executed = received.commands().take(commands as usize);
        (executed.filter(|_| !has_failed(&mut answers))).for_each(|it| report(0, 0, it, each));
    }
}

fn of_op(op: &[u8], result: &[u8], each: Each<'_>) {
    match (Header::read(op), Operation::decode(op)) {
        (Some((header, body)), _) if header.kind == Kind::Batch => of_units(body, result, each),
        (Some((header, body)), _) if header.kind == Kind::Effects => of_effects(body, each),
        (None, Some(Operation::Single(op))) => {
            if let Ok(result) = KvResult::decode(result) {
                of_native(&op, &result, each);
            }
        }
        (None, Some(Operation::Txn(txn))) => {
            if let Ok(TxnResult { succeeded, results }) = TxnResult::decode(result) {
                let branch = if succeeded { txn.success } else { txn.failure };
                (branch.iter().zip(&results)).for_each(|(op, it)| of_native(op, it, each));
            }
        }
        (None, Some(Operation::Pipeline(received))) => of_pipeline(&received, result, each),
        _ => {}
    }
}

impl Kv {
    /// Executes an op, and gives its writes to `each`.
    pub fn apply_listing(&mut self, context: &Context, op: &[u8], each: Each<'_>) -> Vec<u8> {
        let joined = self.joined(op);
        // A long result is an event.
        let (wanted, known) = (self.watched.wanted, self.watched.events.len());
        self.watched.wanted.notices = true;
        let result = self.apply(context, op);
        self.watched.wanted = wanted;
        let long = self
            .watched
            .events
            .drain(known..)
            .find_map(|event| match event {
                Event::Result { bytes, .. } => Some(bytes),
                _ => None,
            });
        let outcome = long.as_ref().unwrap_or(&result);
        match joined {
            None => of_op(op, outcome, each),
            Some(whole) => of_op(&whole, outcome, &mut |it| each(Write { place: 0, ..it })),
        }
        result
    }

    /// The whole op, if this is its last part.
    fn joined(&self, op: &[u8]) -> Option<Vec<u8>> {
        let (header, body) = Header::read(op).filter(|it| it.0.kind == Kind::Part)?;
        let (index, _, last) = read_part(body).filter(|it| it.1)?;
        let (internal, mut whole) = (self.space.database(INTERNAL), Vec::new());
        for key in (0..index).map(|earlier| parts::key(header.seed, earlier)) {
            match internal.stored(&key)?.value {
                ValueRef::String(bytes, _) => whole.extend_from_slice(bytes),
                _ => return None,
            }
        }
        whole.extend_from_slice(last);
        Some(whole)
    }
}

/// An op with only the commands of this one before a [`Write::place`]; `None` if it has no such place.
#[must_use]
pub fn op_before(op: &[u8], place: u32) -> Option<Vec<u8>> {
    let (header, body) = Header::read(op).filter(|it| it.0.kind == Kind::Batch)?;
    let (mut shorter, mut left) = (header.encode().to_vec(), place as usize);
    for unit in Unit::all(body) {
        if let Some(rest) = left.checked_sub(unit.commands.len()) {
            unit.write(&mut shorter);
            left = rest;
            continue;
        }
        let (mut list, mut words, mut first) = (unit.commands, Words::new(), Commands::default());
        while first.list().len() < left && list.next_into(&mut words) {
            first.push(&words);
        }
        let commands = first.list();
        Unit { commands, ..unit }.write(&mut shorter);
        return (!unit.atomic || left == 0).then_some(shorter);
    }
    None
}
