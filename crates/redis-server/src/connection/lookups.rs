//! Hits and misses: whether the keys of a client's reads exist. The replica that got a read counts it.

use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{DATABASES, Words};
use electrode_store::command::Flags;
use electrode_store::commands::{find, integer};
use electrode_store::level;

use super::Connection;
use crate::request::{Contents, Outcome};
use crate::service::Service;

/// Longer answers aren't looked at, in bytes.
const ANSWER_BYTES: usize = 64 << 10;

/// Whether the answer to a read of one key shows that the key exists.
fn has_data(mut answer: Answers<'_>) -> bool {
    answer.any(|item| {
        matches!(
            item,
            Answer::Bulk([_, ..]) | Answer::Integer(1..) | Answer::Double(_)
        )
    })
}

/// Whether a command answers with the number of its keys that exist.
fn counts_keys(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"exists") || name.eq_ignore_ascii_case(b"touch")
}

impl Connection {
    /// Counts the keys of the reads that were executed. This replica's store may not be at their place in
    /// the log, so the answer decides where it can.
    pub(super) fn count_lookups(&self, service: &mut Service, outcome: Outcome<'_>) {
        service.statistics.hits += u64::from(matches!(outcome, Outcome::String(_)));
        let (Outcome::Executed { commands, answers }, true) =
            (outcome, self.request.contents.contains(Contents::READ))
        else {
            return;
        };
        let request = &self.request;
        let (store, statistics) = (service.machine.store(), &mut service.statistics);
        let hub = &mut service.hub;
        // A server of 0.2.0 would ignore the whole control record.
        let publishes = service.level >= Some(level::SETTINGS) && hub.wants_misses();
        let mut count = |db, key: &[u8], exists: bool| {
            statistics.hits += u64::from(exists);
            statistics.misses += u64::from(!exists);
            if publishes && !exists {
                hub.report_miss(db, key);
            }
        };
        let mut answers = Answers::new(if answers.len() <= ANSWER_BYTES {
            answers
        } else {
            &[]
        });
        let (mut list, mut words, mut db) = (request.commands.list(), Words::new(), request.db);
        for _ in 0..commands {
            if !list.next_into(&mut words) {
                break;
            }
            let answer = answers.next_command();
            match (&words[..], answer.and_then(|mut items| items.next())) {
                ([b"select", selected], _) => {
                    let selected = integer(selected).and_then(|it| u8::try_from(it).ok());
                    db = selected.filter(|it| *it < DATABASES).unwrap_or(db);
                }
                ([name, key], Some(first)) if name.eq_ignore_ascii_case(b"get") => {
                    count(db, key, !matches!(first, Answer::Null));
                }
                ([name, keys @ ..], Some(Answer::Array(_)))
                    if request.state.index().is_none() && name.eq_ignore_ascii_case(b"mget") =>
                {
                    for (key, value) in keys.iter().zip(answer.into_iter().flatten().skip(1)) {
                        let is_shown = !matches!(value, Answer::Null);
                        count(db, key, is_shown || store.describe(db, key).is_some());
                    }
                }
                ([name, keys @ ..], Some(Answer::Integer(found)))
                    if request.state.index().is_none() && !publishes && counts_keys(name) =>
                {
                    for (key, at) in keys.iter().zip(0..) {
                        count(db, key, at < found);
                    }
                }
                _ => {
                    let read = find(words[0]).filter(|it| it.flags.contains(Flags::READONLY));
                    let keys = read.map(|it| it.keys(&words)).unwrap_or_default();
                    let is_shown = request.state.index().is_none()
                        && keys.len() == 1
                        && answer.is_some_and(has_data);
                    for key in keys {
                        count(db, key, is_shown || store.describe(db, key).is_some());
                    }
                }
            }
        }
    }
}
