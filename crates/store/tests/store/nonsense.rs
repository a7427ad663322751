//! Calls that make no sense. A panic would end every replica, and each one again at its next start.

use electrode_store::commands::COMMANDS;
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_vr::StateMachine;
use proptest::prelude::*;

use crate::support::Store;

/// Words that some command takes for something: keys of each type, options, and numbers at the ends
/// of every range.
const WORDS: &[&str] = &[
    "string",
    "list",
    "hash",
    "set",
    "sorted",
    "none",
    "a",
    "b",
    "",
    "*",
    "[",
    "\\",
    "(1",
    "[a",
    "-",
    "+",
    "0",
    "1",
    "2",
    "3",
    "-1",
    "-2",
    "7",
    "64",
    "262143",
    "262144",
    "4294967295",
    "4294967296",
    "1048576",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775806",
    "18446744073709551615",
    "0.1",
    "-0.0",
    "1e308",
    "-1e308",
    "1e-320",
    "inf",
    "-inf",
    "nan",
    "u63",
    "i64",
    "i1",
    "u1",
    "#1",
    "#262143",
    "get",
    "set",
    "incrby",
    "overflow",
    "wrap",
    "sat",
    "fail",
    "and",
    "or",
    "xor",
    "not",
    "bit",
    "byte",
    "nx",
    "xx",
    "gt",
    "lt",
    "ch",
    "incr",
    "ex",
    "px",
    "exat",
    "pxat",
    "keepttl",
    "persist",
    "match",
    "count",
    "type",
    "novalues",
    "fields",
    "ifne",
    "ifdeq",
    "limit",
    "withscores",
    "withvalues",
    "withscore",
    "byscore",
    "bylex",
    "rev",
    "weights",
    "aggregate",
    "sum",
    "min",
    "max",
    "left",
    "right",
    "before",
    "after",
    "rank",
    "maxlen",
    "replace",
    "db",
    "encoding",
    "async",
    "stream",
    "streams",
    "group",
    "create",
    "createconsumer",
    "delconsumer",
    "destroy",
    "setid",
    "groups",
    "consumers",
    "mkstream",
    "minid",
    "block",
    "idle",
    "retrycount",
    "lastid",
    "force",
    "justid",
    "by",
    "store",
    "alpha",
    "desc",
    "*->a",
    "idx",
    "m",
    "km",
    "frommember",
    "fromlonlat",
    "byradius",
    "bybox",
    "storedist",
    "withcoord",
    "any",
    "180",
    "85.05112878",
    "counted",
    "~",
    "=",
    ">",
    "$",
    "1-1",
    "5-*",
    "18446744073709551615-18446744073709551615",
];

fn full() -> Store {
    let mut store = Store {
        time: 1000,
        ..Store::default()
    };
    for command in [
        "set string 123",
        "rpush list a b 1 a",
        "hset hash a 1 b x",
        "hpexpire hash 1 fields 1 b",
        "sadd set a b 1",
        "zadd sorted 0 a 0 b inf 1",
        "pfadd counted a b",
        "xadd stream 1-1 a b",
        "xadd stream 7-0 a b",
        "xgroup create stream a 0",
        "xgroup create stream group 0",
        "xreadgroup group a b count 1 streams stream >",
    ] {
        store.run(&command.split(' ').collect::<Vec<_>>());
    }
    store
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn no_call_causes_a_panic_and_every_one_has_an_answer(
        calls in proptest::collection::vec(
            (0..COMMANDS.len(), proptest::collection::vec(0..WORDS.len(), 0..9)),
            1..12,
        ),
        atomic in any::<bool>(),
        time in prop_oneof![Just(0), Just(1001), Just(u64::MAX), any::<u64>()],
    ) {
        let mut store = full();
        let asker = Asker { time, seed: 7 };
        let mut pipeline = if atomic {
            Pipeline::transaction(asker, &[])
        } else {
            Pipeline::new(asker)
        };
        for (command, words) in &calls {
            let mut call = vec![COMMANDS[*command].name];
            call.extend(words.iter().map(|word| WORDS[*word]));
            prop_assert!(pipeline.push(&call));
        }
        let op = pipeline.encode();
        if let Some(read) = store.kv.read(&op) {
            prop_assert!(PipelineResult::decode(&read).is_ok());
        }
        store.time = time;
        let result = store.apply(&op);
        match PipelineResult::decode(&result).unwrap() {
            PipelineResult::Executed { commands, .. } => prop_assert!(commands > 0),
            other => prop_assert!(atomic, "{:?}", other),
        }
        // What it left behind is a store that can be copied.
        let mut copy = electrode_store::Kv::default();
        electrode_vr::Pieces::add(&mut copy, &electrode_vr::Pieces::piece(&store.kv, 0, usize::MAX)).unwrap();
        prop_assert!(copy == store.kv);
    }
}
