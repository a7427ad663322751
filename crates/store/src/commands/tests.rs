//! The table of commands.

mod databases;
mod limits;

use std::collections::BTreeSet;

use super::*;

#[test]
fn every_command_is_found_by_its_name_in_any_case() {
    assert_eq!(COMMANDS.len(), COUNT);
    let names: BTreeSet<_> = COMMANDS.iter().map(|command| command.name).collect();
    assert_eq!(names.len(), COUNT, "each has a name of its own");
    for command in COMMANDS {
        for name in [command.name.to_owned(), command.name.to_uppercase()] {
            assert_eq!(find(name.as_bytes()).unwrap().name, command.name);
        }
    }
    assert!(find(b"").is_none() && find(b"nothing").is_none());
}

#[test]
fn a_new_command_needs_a_level_of_its_own() {
    // Release 0.1.0 has these, and would refuse any other. Its replicas and later ones would differ
    // (docs/embedding.md, "A new operation in a later release").
    let levels = [0, 1].map(|level| COMMANDS.iter().filter(|it| it.level == level).count());
    assert_eq!(levels, [144, 15]);
    assert!(
        COMMANDS
            .iter()
            .all(|command| command.level <= level::LATEST)
    );
}

/// Replicas of release 0.1.0 would answer alike.
#[test]
fn a_group_that_has_not_risen_knows_no_later_command() {
    use electrode_vr::{ClientId, Context, OpNumber, StateMachine, UnixTime};

    let mut pipeline = crate::pipeline::Pipeline::new(Default::default());
    assert!(pipeline.push(&["xadd", "s", "*", "a", "b"]));
    let op = pipeline.encode();
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));
    let mut kv = crate::Kv::default();
    let refused = Answer::Error("ERR unknown command").append_to(Vec::new());
    assert!(kv.apply(&context, &op).ends_with(&refused) && kv.is_empty());
    kv.apply(&context.at_level(level::LATEST), &op);
    assert_eq!(kv.len(), 1);
}

/// Runs a command at level 2 with these limits. Returns its answer's items, or why it failed.
fn run_within(space: &mut Keyspace, steps: usize, bytes: usize, words: &[&[u8]]) -> Done<Vec<u8>> {
    let mut call = Call::new(0, false, level::LATEST).with_limits(steps, bytes);
    call.begin(words).unwrap();
    run(&mut Access::Write(space), &mut call, None).map(|()| call.answers)
}

/// Runs a line of words, and returns the items of its answer with spaces between them.
fn ask(space: &mut Keyspace, line: &str) -> String {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let bytes = match run_within(space, 64 << 20, 256 << 20, &words) {
        Ok(bytes) => bytes,
        Err(failure) => return failure.text().to_owned(),
    };
    let items = crate::answer::Answers::decode(&bytes, 1).unwrap();
    let items = items.map(|item| match item {
        Answer::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Answer::Status(text) => text.to_owned(),
        Answer::Integer(number) => number.to_string(),
        other => format!("{other:?}"),
    });
    items.collect::<Vec<_>>().join(" ")
}
