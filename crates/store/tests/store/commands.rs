//! Commands whose answers depend on time, chance or an order that is ours, and can't be compared
//! with Redis's.

use crate::support::{Store, line};

/// Runs commands, and compares their answers. `@` and a number sets the time instead, in
/// milliseconds.
#[track_caller]
pub(crate) fn expect(store: &mut Store, lines: &[(&str, &str)]) {
    for (command, expected) in lines {
        if let Some(time) = command.strip_prefix('@') {
            store.time = time.parse().unwrap();
            continue;
        }
        let words: Vec<&str> = command.split(' ').collect();
        let answer = store.run(&words);
        let mut items = answer.into_iter();
        assert_eq!(line(&mut items), *expected, "{command}");
        assert_eq!(items.next(), None, "{command}");
    }
}

#[test]
fn a_full_store_refuses_what_may_make_it_larger_in_the_words_of_redis() {
    let mut store = Store {
        kv: electrode_store::Kv::with_quota(100),
        ..Store::default()
    };
    let full = "-OOM command not allowed when used memory > 'maxmemory'.";
    let long = format!("set k {}", "v".repeat(100));
    expect(
        &mut store,
        &[
            (&long, "+OK"),
            ("set k v", full),
            ("lpush l 1", full),
            ("strlen k", ":100"),
            ("expire k 100", ":1"),
            ("del k", ":1"),
            ("set k v", "+OK"),
        ],
    );
}

#[test]
fn a_key_is_there_until_its_last_millisecond_is_over() {
    expect(
        &mut Store::default(),
        &[
            ("@1000", ""),
            ("set k v ex 2", "+OK"),
            ("ttl k", ":2"),
            ("pttl k", ":2000"),
            ("pexpiretime k", ":3000"),
            ("@1600", ""),
            // Nothing was written since.
            ("pttl k", ":1400"),
            ("ttl k", ":1"),
            ("@3000", ""),
            ("get k", "v"),
            ("@3001", ""),
            ("get k", "nil"),
            ("ttl k", ":-2"),
            ("exists k", ":0"),
            ("psetex k 50 v", "+OK"),
            ("persist k", ":1"),
            ("ttl k", ":-1"),
            ("expire k 10 gt", ":0"),
            ("expire k 10 lt", ":1"),
            ("pexpire k 20000 gt", ":1"),
            ("getex k px 5", "v"),
            ("incr n", ":1"),
            ("expire n -1", ":1"),
            ("exists n", ":0"),
            ("@3100", ""),
            ("setnx k new", ":1"),
            ("ttl k", ":-1"),
        ],
    );
}

#[test]
fn keys_that_have_expired_make_room_for_others_of_any_type() {
    expect(
        &mut Store::default(),
        &[
            ("@10", ""),
            ("set k v px 5", "+OK"),
            ("@100", ""),
            ("rpush k a", ":1"),
            ("type k", "+list"),
            ("ttl k", ":-1"),
            ("dbsize", ":1"),
        ],
    );
}

#[test]
fn commands_that_may_wait_answer_at_once() {
    expect(
        &mut Store::default(),
        &[
            ("blpop none list 0", "nil[]"),
            ("rpush list a b c d", ":4"),
            ("blpop none list 0", "[list a]"),
            ("brpop list 1.5", "[list d]"),
            ("brpoplpush list other 0", "c"),
            ("blmove list other left right 0", "b"),
            ("blmpop 0 2 list other left count 5", "[other [c b]]"),
            ("exists list other", ":0"),
            ("zadd z 1 a 2 b 3 c", ":3"),
            ("bzpopmin z 0", "[z a ,1]"),
            ("bzpopmax none z 0", "[z c ,3]"),
            ("bzmpop 0 1 z min", "[z [[b ,2]]]"),
            ("bzpopmin z 0", "nil[]"),
            ("blpop list -1", "-ERR timeout is negative"),
        ],
    );
}

#[test]
fn random_commands_choose_among_what_there_is() {
    let mut store = Store::default();
    expect(
        &mut store,
        &[
            ("randomkey", "nil"),
            ("sadd s only", ":1"),
            ("randomkey", "s"),
            ("srandmember s", "only"),
            ("srandmember s -3", "[only only only]"),
            ("srandmember s 3", "[only]"),
            ("hset h f v", ":1"),
            ("hrandfield h", "f"),
            ("hrandfield h 2 withvalues", "[f=v]"),
            ("zadd z 7 m", ":1"),
            ("zrandmember z -2 withscores", "[m=,7 m=,7]"),
            ("spop s", "only"),
            ("spop s", "nil"),
            ("spop s 5", "<>"),
        ],
    );
    let members = (0..100).map(|number| format!("m{number}"));
    let add: Vec<String> = ["sadd".to_owned(), "many".to_owned()]
        .into_iter()
        .chain(members)
        .collect();
    store.run(&add);
    let mut drawn = std::collections::BTreeSet::new();
    for left in (0..10).rev() {
        let answer = line(&mut store.run(&["spop", "many", "10"]).into_iter());
        let words = answer
            .trim_matches(['<', '>'])
            .split(' ')
            .map(str::to_owned);
        drawn.extend(words);
        expect(&mut store, &[("scard many", &format!(":{}", 10 * left))]);
    }
    assert_eq!(drawn.len(), 100, "nothing is drawn twice");
}

/// Calls a SCAN command until it is over, and returns everything that it found.
fn scan(
    store: &mut Store,
    before: &str,
    after: &str,
    mut between: impl FnMut(&mut Store),
) -> Vec<String> {
    let mut found = Vec::new();
    let mut cursor = "0".to_owned();
    loop {
        let command = format!("{before} {cursor} {after}");
        let answer = store.run(&command.trim_end().split(' ').collect::<Vec<_>>());
        let answer = line(&mut answer.into_iter());
        let (next, items) = answer.trim_matches(['[', ']']).split_once(' ').unwrap();
        let items = items.trim_start_matches('[').split(' ');
        found.extend(items.filter(|item| !item.is_empty()).map(str::to_owned));
        next.clone_into(&mut cursor);
        if cursor == "0" {
            return found;
        }
        between(store);
    }
}

#[test]
fn a_scan_finds_what_is_there_all_the_time_once() {
    let mut store = Store::default();
    for number in 0..1000 {
        store.run(&["set", &format!("k{number}"), "v"]);
    }
    let mut other = 0;
    let mut found = scan(&mut store, "scan", "count 50", |store| {
        // Others come and go meanwhile.
        store.run(&["set", &format!("other{other}"), "v"]);
        store.run(&["del", &format!("other{}", other / 2)]);
        other += 1;
    });
    found.retain(|key| key.starts_with('k'));
    found.sort();
    let mut all: Vec<String> = (0..1000).map(|number| format!("k{number}")).collect();
    all.sort();
    assert_eq!(found, all);
    assert_eq!(
        scan(&mut store, "scan", "match k99? count 300", |_| ()).len(),
        10
    );
    store.run(&["rpush", "list", "a"]);
    assert_eq!(scan(&mut store, "scan", "type list", |_| ()), ["list"]);
}

#[test]
fn parts_of_values_are_scanned_with_what_belongs_to_them() {
    let mut store = Store::default();
    expect(
        &mut store,
        &[
            ("hset h f v", ":1"),
            ("hscan h 0", "[0 [f v]]"),
            ("hscan h 0 novalues", "[0 [f]]"),
            ("sadd s a", ":1"),
            ("sscan s 0 match b*", "[0 []]"),
            ("sadd s b c d", ":3"),
            ("sscan s 0 count 1 match e", "[0 []]"),
            ("zadd z 1.5 m", ":1"),
            ("zscan z 0", "[0 [m 1.5]]"),
            ("zscan none 0", "[0 []]"),
            ("scan x", "-ERR invalid cursor"),
            ("hscan h 0 count 0", "-ERR syntax error"),
        ],
    );
}

#[test]
fn a_hash_is_one_page_only_if_its_fields_are_few_and_short() {
    for (length, first_page) in [(64, 72), (65, 50)] {
        let mut store = Store::default();
        for number in 0..72 {
            store.run(&["hset", "h", &format!("{number:0length$}"), "v"]);
        }
        let page = store.run(&["hscan", "h", "0", "count", "50", "novalues"]);
        // Two arrays and the cursor come before the fields.
        assert_eq!(page.len() - 3, first_page);
    }
}

#[test]
fn what_would_take_long_or_be_long_is_refused_and_changes_nothing() {
    let mut store = Store::default();
    let long = "x".repeat(500_000);
    for number in 0..3 {
        store.run(&["set", &format!("k{number}"), &long]);
    }
    let too_long =
        "-ERR the answer is longer than 1 MiB: ask for a part of it, or use the SCAN commands";
    let too_costly = "-ERR the command concerns too many elements at once: take fewer, or the SCAN commands \
         (limit: 32768 steps of one element or 128 bytes)";
    expect(&mut store, &[("mget k0 k1 k2", too_long)]);
    for page in 0..70 {
        let members = (0..500).map(|number| format!("{}", 500 * page + number));
        let add: Vec<String> = ["sadd".to_owned(), "s".to_owned()]
            .into_iter()
            .chain(members)
            .collect();
        store.run(&add);
    }
    let before = store.kv.clone();
    expect(
        &mut store,
        &[
            ("smembers s", too_costly),
            ("sunionstore t s", too_costly),
            ("exists t", ":0"),
            ("scard s", ":35000"),
            ("copy s copied", ":1"),
            ("del copied", ":1"),
        ],
    );
    assert_eq!(before.len(), store.kv.len());
}

#[test]
fn few_elements_with_many_bytes_cost_as_much_as_many() {
    let mut store = Store::default();
    let long = "x".repeat(30_000);
    for number in 0..200 {
        let element = format!("{long}{number}");
        store.run(&["rpush", "list", &element]);
        store.run(&["sadd", "set", &element]);
        store.run(&["zadd", "sorted", "1", &element]);
    }
    store.run(&["rpush", "list", "last"]);
    let before = store.kv.clone();
    let too_costly = "-ERR the command concerns too many elements at once: take fewer, or the SCAN commands \
         (limit: 32768 steps of one element or 128 bytes)";
    for command in [
        "linsert list before last a",
        "lrem list 0 last",
        "sunionstore other set",
        "sdiffstore other set none",
        "sinterstore other set set",
        "zunionstore other 1 sorted",
        "zinterstore other 2 sorted set",
        "zdiffstore other 1 sorted",
        "zrangestore other sorted 0 180",
        "zremrangebyrank sorted 0 180",
    ] {
        expect(&mut store, &[(command, too_costly)]);
    }
    assert!(store.kv.value(b"other").is_none() && before.len() == store.kv.len());
    expect(
        &mut store,
        &[
            ("ltrim list -20 -1", "+OK"),
            ("llen list", ":20"),
            ("zremrangebyrank sorted 0 9", ":10"),
            ("copy set other", ":1"),
            ("del set other", ":2"),
        ],
    );
}

#[test]
fn a_number_has_no_thousands_of_digits() {
    let mut store = Store::default();
    store.run(&["set", "k", &"1".repeat(30_000)]);
    expect(
        &mut store,
        &[
            ("incr k", "-ERR value is not an integer or out of range"),
            ("incrbyfloat k 1", "-ERR value is not a valid float"),
        ],
    );
}

#[test]
fn streams_follow_the_time_of_the_group() {
    let described = "{length :2 radix-tree-keys :1 radix-tree-nodes :2 last-generated-id 1500-1 \
                     max-deleted-entry-id 1000-0 entries-added :3 recorded-first-entry-id 1500-0 \
                     groups :1 first-entry [1500-0 [a 2]] last-entry [1500-1 [a 3]]}";
    expect(
        &mut Store::default(),
        &[
            ("@1000", ""),
            ("xadd s * a 1", "1000-0"),
            ("@1500", ""),
            ("xadd s * a 2", "1500-0"),
            ("xadd s * a 3", "1500-1"),
            ("xdel s 1000-0", ":1"),
            ("xgroup create s g 0", "+OK"),
            (
                "xreadgroup group g one count 1 streams s >",
                "[s=[[1500-0 [a 2]]]]",
            ),
            ("@1700", ""),
            ("xpending s g - + 9", "[[1500-0 one :200 :1]]"),
            ("xpending s g idle 300 - + 9", "[]"),
            ("xautoclaim s g two 300 0", "[0-0 [] []]"),
            ("xclaim s g two 200 1500-0", "[[1500-0 [a 2]]]"),
            ("xpending s g - + 9", "[[1500-0 two :0 :2]]"),
            ("xinfo stream s", described),
            (
                "xinfo groups s",
                "[{name g consumers :2 pending :1 last-delivered-id 1500-0 entries-read :2 lag :1}]",
            ),
            ("@1800", ""),
            (
                "xinfo consumers s g",
                "[{name one pending :0 idle :300 inactive :300} {name two pending :1 idle :100 inactive :100}]",
            ),
            ("xgroup destroy s g", ":1"),
            ("xinfo groups s", "[]"),
            ("type s", "+stream"),
        ],
    );
}

#[test]
fn a_stream_is_described_in_full_and_trimmed_in_whole_nodes() {
    let mut store = Store::default();
    let full = "{length :2 radix-tree-keys :1 radix-tree-nodes :2 last-generated-id 2-0 \
                max-deleted-entry-id 0-0 entries-added :2 recorded-first-entry-id 1-0 entries [[1-0 [a 1]]] \
                groups [{name g last-delivered-id 1-0 entries-read :1 lag :1 pel-count :1 pending [[1-0 c :7 :1]] \
                consumers [{name c seen-time :7 active-time :7 pel-count :1 pending [[1-0 :7 :1]]} \
                {name idle seen-time :7 active-time :-1 pel-count :0 pending []}]}]}";
    expect(
        &mut store,
        &[
            ("@7", ""),
            ("xadd s 1 a 1", "1-0"),
            ("xadd s 2 a 2", "2-0"),
            ("xgroup create s g 0", "+OK"),
            (
                "xreadgroup group g c count 1 streams s >",
                "[s=[[1-0 [a 1]]]]",
            ),
            ("xclaim s g idle 0 9-9", "[]"),
            ("xinfo stream s full count 1", full),
            (
                "xinfo help x",
                "-ERR wrong number of arguments for 'xinfo|help' command",
            ),
            (
                "xgroup none",
                "-ERR unknown subcommand 'none'. Try XGROUP HELP.",
            ),
        ],
    );
    for _ in 0..1000 {
        store.run(&["xadd", "t", "maxlen", "~", "555", "*", "a", "b"]);
        store.run(&["xadd", "u", "maxlen", "~", "5", "*", "a", &"b".repeat(5000)]);
    }
    expect(
        &mut store,
        &[
            ("xlen t", ":600"),
            ("xlen u", ":5"),
            ("xtrim t maxlen ~ 0 limit 99", ":0"),
            ("xtrim t maxlen 550", ":50"),
            ("xtrim t maxlen ~ 444", ":50"),
            ("xtrim t maxlen ~ 0", ":500"),
        ],
    );
}

#[test]
fn keys_are_described_and_numbers_read_as_in_redis() {
    let range = "-ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
    let long_score = format!("zadd z {:.17} m", f64::MAX);
    let long_value = format!("hset h f {}", "v".repeat(65));
    expect(
        &mut Store::default(),
        &[
            ("sadd s 1 2", ":2"),
            ("object encoding s", "intset"),
            ("sadd s a", ":1"),
            ("object encoding s", "listpack"),
            (&long_value, ":1"),
            ("object encoding h", "hashtable"),
            ("object refcount s", ":1"),
            ("object idletime none", "nil"),
            (
                "object idletime s",
                "-ERR idle time not tracked: give keys a TTL, or let a maxmemory-policy evict them",
            ),
            ("memory usage s samples 0", ":49"),
            ("memory usage s samples", "-ERR syntax error"),
            ("memory usage none", "nil"),
            (&long_score, ":1"),
            ("zscore z m", ",1.7976931348623157e+308"),
            ("incrbyfloat n 1e22", "10000000000000000000000"),
            ("incrbyfloat n -1e22", "0"),
            ("srandmember s -9223372036854775808", range),
            ("lpos l a rank -9223372036854775808", range),
            (
                "hrandfield h -9223372036854770000 withvalues",
                "-ERR value is out of range",
            ),
            ("blpop l 0x7FFFFFFFFFFFFF", "-ERR timeout is out of range"),
            ("expire s 1 AB", "-ERR Unsupported option AB"),
            (
                "sintercard 2 s",
                "-ERR Number of keys can't be greater than number of args",
            ),
        ],
    );
}

#[test]
fn an_element_near_the_end_of_a_long_list_is_removed_within_the_limits() {
    let mut store = Store::default();
    let numbers = (0..40_000).map(|number| number.to_string());
    store.run(
        &["rpush".into(), "l".into()]
            .into_iter()
            .chain(numbers)
            .collect::<Vec<String>>(),
    );
    expect(
        &mut store,
        &[
            ("lrem l 1 2", ":1"),
            ("lrem l -1 39998", ":1"),
            ("linsert l after 1 x", ":39999"),
            ("lrange l 0 3", "[0 1 x 3]"),
            ("lrange l -2 -1", "[39997 39999]"),
        ],
    );
}

#[test]
fn a_range_by_member_is_the_same_after_a_restore_even_if_scores_differ() {
    use electrode_vr::Pieces;

    let (mut store, mut copy) = (Store::default(), Store::default());
    for number in 0..500_u32 {
        store.run(&[
            "zadd",
            "z",
            &number.to_string(),
            &(number * 7919 % 500).to_string(),
        ]);
    }
    copy.kv.add(&store.kv.piece(0, usize::MAX)).unwrap();
    for number in 0..500 {
        let command = ["zlexcount", "z", &format!("[{number}"), "+"];
        assert_eq!(store.run(&command), copy.run(&command), "{number}");
    }
}

#[test]
fn zscan_omits_the_scores_on_request() {
    let lines = [
        ("zadd z 1 a 2 b", ":2"),
        ("zscan z 0 noscores", "[0 [a b]]"),
    ];
    expect(&mut Store::default(), &lines);
}

#[test]
fn a_groups_lag_is_the_number_of_its_unread_entries_whatever_was_trimmed() {
    for seed in 0..50 {
        let mut random = electrode_vr::SplitMix64(seed);
        let mut store = Store::default();
        let mut run = |text: String| {
            let answer = store.run(&Vec::from_iter(text.split(' ')));
            line(&mut answer.into_iter())
        };
        run("xgroup create s g 0 mkstream".into());
        let (mut length, mut unread) = (0, 0);
        for _ in 0..200 {
            let count = 1 + random.next() % 8;
            match random.next() % 6 {
                0 => {
                    run(format!("xtrim s maxlen {}", count - 1));
                    length = length.min(count - 1);
                    unread = unread.min(length);
                }
                1 if unread > 0 => {
                    run(format!("xreadgroup group g c count {count} streams s >"));
                    unread -= count.min(unread);
                }
                _ => {
                    run("xadd s * f v".into());
                    length += 1;
                    unread += 1;
                }
            }
            let groups = run("xinfo groups s".into());
            assert!(
                groups.contains(&format!("lag :{unread}}}")),
                "seed {seed}: {groups}"
            );
        }
    }
}
