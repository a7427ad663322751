use electrode_vr::{ClientId, Context, OpNumber, Pieces as _, StateMachine, UnixTime};

use super::*;
use crate::batch::Commands;

const CONTEXT: Context =
    Context::new(OpNumber(9), ClientId(1), UnixTime(5)).at_level(level::LATEST);
const HEADER: Header = Header {
    kind: Kind::Batch,
    marks: Marks::AT_PRIMARY,
    seed: 3,
};

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn call(stage: &mut Stage, line: &str) -> Vec<u8> {
    stage.call(&words(line)).to_vec()
}

/// Executes the stage's effects.
fn commit(kv: &mut Kv, stage: Stage) {
    let results = stage.into_ops(HEADER, b"result").into_iter();
    let results: Vec<_> = results.map(|op| kv.apply(&CONTEXT, &op)).collect();
    assert_eq!(results.last().unwrap(), b"result");
}

fn batch(line: &str) -> Vec<u8> {
    let mut commands = Commands::default();
    commands.push(&words(line));
    let mut op = Header {
        marks: Marks::empty(),
        ..HEADER
    }
    .encode()
    .to_vec();
    Unit {
        commands: commands.list(),
        ..Unit::default()
    }
    .write(&mut op);
    op
}

#[test]
fn effects_make_the_store_what_the_copy_was() {
    let mut kv = Kv::default();
    kv.apply(&CONTEXT, &batch("sadd s a b c d e f g h"));
    let before = kv.digest();
    let mut stage = kv.stage(&CONTEXT, 3, false);
    for line in [
        "srandmember s",
        "spop s 4",
        "xadd x * f v",
        "set t 1 px 100",
        "incr s",
    ] {
        call(&mut stage, line);
    }
    let reads = ["smembers s", "xrange x - +", "pttl t"];
    let seen = reads.map(|line| call(&mut stage, line));
    assert_eq!(kv.digest(), before, "the store is as it was");
    commit(&mut kv, stage);
    let mut after = kv.stage(&CONTEXT, 0, false);
    assert_eq!(reads.map(|line| call(&mut after, line)), seen);
}

#[test]
fn commands_without_keys_see_the_writes_before_them() {
    let mut stage = Kv::default().stage(&CONTEXT, 0, false);
    stage.call_internal(&words("set hidden 1"));
    for (line, answer) in [
        ("set a 1", Answer::Status("OK")),
        ("dbsize", Answer::Integer(1)),
    ] {
        assert_eq!(call(&mut stage, line), answer.append_to(Vec::new()));
    }
    assert!(matches!(
        Answers::new(&call(&mut stage, "select 16")).next(),
        Some(Answer::Error(_))
    ));
}

#[test]
fn a_command_that_could_wait_does_not() {
    let mut kv = Kv::default();
    kv.apply(&CONTEXT, &batch("rpush l a"));
    let mut stage = kv.stage(&CONTEXT, 0, false);
    for expected in [Answer::Array(2), Answer::NullArray] {
        assert_eq!(
            Answers::new(&call(&mut stage, "blpop l 0")).next(),
            Some(expected)
        );
    }
    commit(&mut kv, stage);
    assert!(kv.is_empty());
}

#[test]
fn a_short_stage_does_little_and_what_is_undone_has_no_effect() {
    let mut kv = Kv::default();
    let mut stage = kv.stage(&CONTEXT, 0, false);
    call(&mut stage, "set a 1");
    let mark = stage.mark();
    let exceeded = (0..1000).find(|number| {
        call(&mut stage, &format!("setrange {number} 4000000 x"));
        stage.is_exceeded()
    });
    assert!(exceeded.is_some_and(|number| number < 100), "{exceeded:?}");
    stage.undo(mark);
    commit(&mut kv, stage);
    assert_eq!(kv.len(), 1);
}

#[test]
fn an_op_in_parts_takes_effect_with_the_last_and_never_without_one() {
    let parts = crate::batch::parts(batch(&format!("set k {}", "v".repeat(2 << 20))));
    for (sent, keys) in [(&[0, 1][..], 0), (&[0, 2], 0), (&[0, 1, 2], 1)] {
        let mut kv = Kv::default();
        sent.iter()
            .for_each(|at| drop(kv.apply(&CONTEXT, &parts[*at])));
        assert_eq!(kv.len(), keys, "{sent:?}");
        kv.advance(&CONTEXT.at_elapsed(200_000));
        assert_eq!(kv.next_expiry(), None, "abandoned parts expire");
    }
}

#[test]
fn no_op_panics_whatever_is_cut_off_or_changed_and_level_1_refuses_all() {
    let mut kv = Kv::default();
    let mut stage = kv.stage(&CONTEXT, 0, false);
    call(&mut stage, "set a 1");
    for op in [batch("set k v"), stage.into_ops(HEADER, b"r").remove(0)] {
        let mut old = Kv::default();
        old.apply(&CONTEXT.at_level(1), &op);
        assert!(old.is_empty());
        for at in 0..op.len() {
            kv.apply(&CONTEXT, &op[..at]);
            for byte in [0, 1, 9, 10, 11, 16, 17, 0x80, 0xff] {
                kv.apply(&CONTEXT, &[&op[..at], &[byte], &op[at + 1..]].concat());
            }
        }
    }
}
