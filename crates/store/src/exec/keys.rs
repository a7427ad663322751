//! The keys that an op may change, and those that a read depends on (docs/internals/reads.md, "Conflicts").
//!
//! Each function returns false if it can't name them all. The names leave out the database.

use electrode_vr::rules::{Rule, kept};

use crate::Kv;
use crate::batch::commands::{take_bytes, take_words};
use crate::batch::{Header, Kind, Marks, TRACKED_READ, Unit, Words};
use crate::command::{Flags, Group};
use crate::commands::{find, pattern_option};
use crate::data::keyspace::INTERNAL;
use crate::kv::{KvOp, Operation};

/// Takes each key.
type Name<'a> = &'a mut dyn FnMut(&[u8]);

impl Unit<'_> {
    /// Names the keys on which the replies to these reads depend. [`Kv::read_unit`] sees to those that expire.
    pub fn keys_read(&self, name: &mut dyn FnMut(&[u8])) -> bool {
        self.watched.is_empty()
            && self.all_commands(|words| {
                let command = find(words[0]).filter(|it| pattern_option(it, words).is_none());
                command.is_some_and(|command| command.each_key(words, &mut *name))
            })
    }

    fn all_commands(&self, mut holds: impl FnMut(&[&[u8]]) -> bool) -> bool {
        let (mut list, mut words) = (self.commands, Words::new());
        std::iter::from_fn(|| list.next_into(&mut words).then(|| holds(&words))).all(|it| it)
    }
}

impl Kv {
    pub(super) fn keys_of(&self, op: &[u8], name: Name<'_>) -> bool {
        let Some((header, body)) = Header::read(op) else {
            return match Operation::decode(op) {
                Some(Operation::Single(KvOp::Get { key })) => {
                    name(key);
                    self.never_expires(key)
                }
                Some(Operation::Single(op)) => !op.is_read() && of_native(&op, name),
                Some(Operation::Txn(txn)) => {
                    (txn.success.iter().chain(&txn.failure)).all(|op| of_native(op, name))
                }
                Some(Operation::Pipeline(_)) | None => false,
            };
        };
        match header.kind {
            Kind::Memory => true,
            _ if header.marks.contains(Marks::ADMIN) => false,
            Kind::Batch => Unit::all(body).all(|unit| unit.all_commands(|it| of_command(it, name))),
            Kind::Effects => of_effects(body, name),
            Kind::Evict => of_evictions(body.get(8..).unwrap_or_default(), name),
            Kind::Uses => true,
            Kind::Part | Kind::Index | Kind::Cluster => false,
        }
    }

    /// A native read takes the time of the last op, so any op may change a key that expires.
    fn never_expires(&self, key: &[u8]) -> bool {
        let entry = self.space.database(0).stored(key);
        entry.is_none_or(|entry| entry.expires == 0 && entry.value.text().is_some())
    }
}

fn of_native(op: &KvOp<'_>, name: Name<'_>) -> bool {
    match op {
        KvOp::Put { key, .. }
        | KvOp::Delete { key }
        | KvOp::CompareAndSwap { key, .. }
        | KvOp::Append { key, .. } => {
            name(key);
            true
        }
        op => op.is_read(),
    }
}

fn of_command(words: &[&[u8]], name: Name<'_>) -> bool {
    let Some(command) = find(words[0]) else {
        return matches!(words[0], b"select" | b"watch");
    };
    if command.flags.contains(Flags::READONLY) || command.group == Group::PubSub {
        return true;
    }
    command.each_key(words, name)
}

fn of_effects(mut body: &[u8], name: Name<'_>) -> bool {
    let (_result, mut words) = (take_bytes(&mut body), Words::new());
    while let Some(([.., db], rest)) = body.split_first_chunk::<9>() {
        body = rest;
        if take_words(&mut body, &mut words).is_none() {
            return false;
        }
        let is_left_out = *db == TRACKED_READ || !kept(Rule::ChangedKeysNamed);
        if !is_left_out && (*db >= INTERNAL || !of_command(&words, name)) {
            return false;
        }
    }
    true
}

fn of_evictions(mut body: &[u8], name: Name<'_>) -> bool {
    let mut words = Words::new();
    while take_words(&mut body, &mut words).is_some() {
        words.get(1).inspect(|key| name(key));
    }
    true
}
