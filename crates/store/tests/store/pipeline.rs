//! Pipelines of commands, as a server in front of the store sends them.

use electrode_store::Kv;
use electrode_store::answer::Answer;
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_vr::{ClientId, Context, OpNumber, StateMachine, UnixTime};

use crate::support::{Reply, Store};

const CONTEXT: Context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));

/// Adds commands, each given as words with spaces between them.
fn with(mut pipeline: Pipeline, commands: &[&str]) -> Vec<u8> {
    for command in commands {
        assert!(pipeline.push(&command.split(' ').collect::<Vec<_>>()));
    }
    pipeline.encode()
}

#[track_caller]
fn expect(kv: &mut Kv, commands: &[&str], expected: &[Answer<'_>]) {
    let bytes = kv.apply(&CONTEXT, &with(Pipeline::new(Asker::default()), commands));
    let PipelineResult::Executed { commands, answers } = PipelineResult::decode(&bytes).unwrap()
    else {
        panic!("not executed");
    };
    assert_eq!(answers.collect::<Vec<_>>(), expected);
    assert!(commands as usize <= expected.len());
}

#[test]
fn each_command_gets_its_answer_and_errors_stop_nothing() {
    let ok = Answer::Status("OK");
    expect(
        &mut Kv::default(),
        &["set k v", "get", "GeT k", "exists k k n", "del k", "get k"],
        &[
            ok,
            Answer::Error("ERR wrong number of arguments for 'get' command"),
            Answer::Bulk(b"v"),
            Answer::Integer(2),
            Answer::Integer(1),
            Answer::Null,
        ],
    );
}

#[test]
fn a_transaction_is_executed_only_if_its_watched_keys_are_unchanged() {
    let mut kv = Kv::default();
    let watch = with(Pipeline::new(Asker::default()), &["watch k"]);
    assert!(kv.is_read(&watch));
    let bytes = kv.read(&watch).unwrap();
    let Ok(PipelineResult::Executed { answers, .. }) = PipelineResult::decode(&bytes) else {
        panic!("not executed");
    };
    let [Answer::Array(1), Answer::Integer(version)] = answers.collect::<Vec<_>>()[..] else {
        panic!("no version");
    };
    let watched = [(&b"k"[..], version.cast_unsigned())];
    let transaction = Pipeline::transaction(Asker::default(), &watched);
    let transaction = with(transaction, &["set k 1", "get k"]);
    let mut again = kv.clone();
    let bytes = kv.apply(&CONTEXT, &transaction);
    assert!(matches!(
        PipelineResult::decode(&bytes),
        Ok(PipelineResult::Executed { commands: 2, .. })
    ));
    expect(&mut again, &["set k 0"], &[Answer::Status("OK")]);
    let bytes = again.apply(&CONTEXT, &transaction);
    assert_eq!(PipelineResult::decode(&bytes), Ok(PipelineResult::Aborted));
    expect(&mut again, &["get k"], &[Answer::Bulk(b"0")]);
}

#[test]
fn sort_by_a_pattern_is_within_no_prefix_and_sees_no_expired_key() {
    let mut store = Store::default();
    for (command, expected) in [
        ("sort p:l by x", true),
        ("sort p:l by *", false),
        ("sort_ro p:l get *", false),
        ("sort p:l store x", false),
    ] {
        let mut pipeline = Pipeline::new(Asker::default());
        assert!(pipeline.push(&command.split(' ').collect::<Vec<_>>()));
        assert_eq!(
            store.kv.is_within(&pipeline.encode(), b"p:"),
            expected,
            "{command}"
        );
    }
    store.run(&["rpush", "l", "a"]);
    store.run(&["set", "a", "1", "px", "10"]);
    store.time = 11;
    assert_eq!(
        store.reply(&["sort_ro", "l", "alpha", "get", "*"]),
        Reply::Array(vec![Reply::Null])
    );
}
