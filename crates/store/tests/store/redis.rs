//! The same random commands for the store and for a real Redis, which has to be installed (package
//! redis-tools). Their answers have to be equal.
//!
//! `REDIS_SEED=7` runs one sequence, and `REDIS_SEEDS=1000` so many. `REDIS_COMMANDS=x` runs only
//! commands that begin so. In thousands of them a sum of
//! INCRBYFLOAT may differ, since Redis keeps the errors of binary fractions.

use std::collections::BTreeMap;

use electrode_store::command::{Flags, Group};
use electrode_store::commands::{COMMANDS, find};
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_vr::SplitMix64;

use crate::real_redis::Redis;
use crate::support::{Reply, Store, now, reply};
use electrode_test_commands::{HUGE, PAYLOAD_OF, Random, SHAPES};

/// Whether a call with a mistake is known to be answered differently.
fn mistake_differs(words: &[String]) -> bool {
    let has = |word: &str| words.iter().any(|it| it == word);
    let repeats = words.windows(2).any(|pair| pair[0] == pair[1]);
    match words[0].as_str() {
        // They may choose at random now, or Redis 7.0 checks another arity when it queues them.
        "spop" | "zrank" | "zrevrank" | "xgroup" | "xinfo" => true,
        name if name.ends_with("scan") => true,
        // Valkey 9.2 has given them an option.
        "move" | "sismember" => words.len() > 3,
        // Ranges by member are defined only for equal scores.
        "zadd" => has("zero"),
        // Redis doesn't look at the range if the key is missing.
        "bitcount" => words.len() == 3,
        // It rounds a number of 20 digits.
        "incrbyfloat" | "hincrbyfloat" => has(HUGE),
        // It ignores words after the consumer.
        "xpending" => words.len() > 7,
        // It accepts a repeated option of the first, and refuses one of the others. It reads an
        // empty limit of scores as 0.
        "getex" => repeats,
        "zrange" | "zrangestore" => repeats || has(""),
        "zcount" | "zrangebyscore" | "zrevrangebyscore" | "zremrangebyscore" => has(""),
        _ => false,
    }
}

/// Whether the result of a SORT depends on the order of Redis's hash tables, or on its `strcoll`,
/// which stops at a zero byte.
fn is_unordered_sort(redis: &mut Redis, words: &[String]) -> bool {
    let has = |word: &str| words.iter().any(|it| it == word);
    if words[0] != "sort" || !has("by") {
        return false;
    }
    let kind = redis.run(&["type", &words[1]]);
    let is = |name: &str| kind == Reply::Status(name.to_owned());
    let mut has_zero =
        |key| matches!(redis.run(&["get", key]), Reply::Bulk(weight) if weight.contains(&0));
    let is_cut = has("alpha") && ["s0", "s1", "s2"].into_iter().any(&mut has_zero);
    is("set") && !has("store") || !is("list") && has("alpha") || is_cut
}

/// Whether the answers are the same: some have no order, and doubles may be written with more digits.
fn same(words: &[String], ours: Reply, theirs: Reply) -> bool {
    const UNORDERED: &str = "smembers sinter sunion sdiff keys spop";
    let sorted = |reply| match reply {
        Reply::Array(mut items) if UNORDERED.split(' ').any(|name| name == words[0]) => {
            items.sort();
            Reply::Array(items)
        }
        // Redis 7.0 doesn't know a consumer that has asked in vain. Redis 7.2 does.
        Reply::Integer(_) if words[0] == "xgroup" && words[1] == "createconsumer" => {
            Reply::Integer(1)
        }
        // How long entries wait depends on two clocks.
        Reply::Array(mut items) if words[0] == "xpending" && words.len() > 3 => {
            for item in &mut items {
                if let Reply::Array(parts) = item {
                    parts[2] = Reply::Null;
                }
            }
            Reply::Array(items)
        }
        // Only the number of random elements can be equal, and only the presence of a payload.
        Reply::Array(items) if words[0].contains("rand") => Reply::Integer(items.len() as i64),
        Reply::Bulk(_) if words[0].contains("rand") || words[0] == "dump" => {
            Reply::Bulk(Vec::new())
        }
        Reply::Array(mut items) if words[0].ends_with("scan") && words[0] != "hscan" => {
            if let Reply::Array(found) = &mut items[1] {
                let width = 1 + usize::from(words[0] == "zscan");
                let mut rows: Vec<_> = found.chunks(width).map(<[Reply]>::to_vec).collect();
                rows.sort();
                *found = rows.concat();
            }
            Reply::Array(items)
        }
        // The number of consumers differs for the same reason as with CREATECONSUMER.
        Reply::Array(mut groups) if words[0] == "xinfo" && words[1] == "groups" => {
            for group in &mut groups {
                if let Reply::Array(fields) = group {
                    fields[3] = Reply::Null;
                    // Redis 7.0 doesn't count the entries that a trim takes from a group. `commands.rs` checks both numbers.
                    fields[9] = Reply::Null;
                    fields[11] = Reply::Null;
                }
            }
            Reply::Array(groups)
        }
        // The store has no radix tree to describe.
        Reply::Array(items) if words[0] == "xinfo" => {
            let is_radix = |it: &Reply| matches!(it, Reply::Bulk(it) if it.starts_with(b"radix"));
            let mut pairs: Vec<_> = items.chunks(2).filter(|pair| !is_radix(&pair[0])).collect();
            pairs.sort();
            Reply::Array(pairs.concat())
        }
        other => other,
    };
    if let (Reply::Integer(ours @ 0..), Reply::Integer(theirs @ 0..)) = (&ours, &theirs) {
        // Durations start at two moments. Times that a command has named are far later.
        let is_near = ours.abs_diff(*theirs)
            < if words[0].starts_with('p') {
                600_000
            } else {
                600
            };
        match words[0].as_str() {
            // Redis counts expired keys until it comes across them.
            "dbsize" => return ours <= theirs,
            "ttl" | "pttl" => return is_near,
            "expiretime" if *ours < 9_000_000_000 => return is_near,
            "pexpiretime" if *ours < 9_000_000_000_000 => return is_near,
            _ => {}
        }
    }
    equal(&sorted(ours), &sorted(theirs))
}

fn equal(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Array(ours), Reply::Array(theirs)) => {
            let mut both = ours.iter().zip(theirs);
            ours.len() == theirs.len() && both.all(|(ours, theirs)| equal(ours, theirs))
        }
        (Reply::Bulk(left), Reply::Bulk(right)) if left != right => {
            let number = |bytes: &[u8]| str::from_utf8(bytes).ok()?.parse::<f64>().ok();
            // Redis writes coordinates with 17 places, which may be too few for the last bit.
            let is_cut = right
                .rsplit(|it| *it == b'.')
                .next()
                .is_some_and(|it| it.len() > 14);
            let is_equal =
                |left: f64, right: f64| left == right || is_cut && (left - right).abs() < 1e-17;
            matches!((number(left), number(right)), (Some(left), Some(right)) if is_equal(left, right))
        }
        _ => ours == theirs,
    }
}

/// Executes commands in one op.
fn execute(store: &mut Store, commands: &[Vec<Vec<u8>>], atomic: bool) -> Vec<Reply> {
    if let ([words], false) = (commands, atomic) {
        return vec![store.reply(words)];
    }
    let mut pipeline = match atomic {
        true => Pipeline::transaction(Asker::default(), &[]),
        false => Pipeline::new(Asker::default()),
    };
    assert!(commands.iter().all(|words| pipeline.push(words)));
    let result = store.apply(&pipeline.encode());
    let Ok(PipelineResult::Executed { mut answers, .. }) = PipelineResult::decode(&result) else {
        panic!("not executed: {commands:?}");
    };
    commands.iter().map(|_| reply(&mut answers)).collect()
}

/// The same for Redis.
fn execute_in_redis(redis: &mut Redis, commands: &[Vec<Vec<u8>>], atomic: bool) -> Vec<Reply> {
    if atomic {
        redis.ok("multi");
    }
    // SORT in Redis 7.0 takes an earlier command's overflow for its own. Reading a number clears that.
    let run = |words: &Vec<Vec<u8>>| {
        let clears = words[0].starts_with(b"sort");
        if clears {
            redis.ok("georadius none 0.5 0.5 0.5 m");
        }
        (clears, redis.run(words))
    };
    let (cleared, replies): (Vec<bool>, _) = commands.iter().map(run).unzip();
    match atomic.then(|| redis.run(&["exec"])) {
        Some(Reply::Array(replies)) => {
            let mut replies = replies.into_iter();
            cleared
                .into_iter()
                .map(|it| replies.nth(it.into()).unwrap())
                .collect()
        }
        Some(other) => panic!("{commands:?}: {other:?}"),
        None => replies,
    }
}

/// Replaces the words that stand for payloads.
fn with_payloads(redis: &mut Redis, words: &[String]) -> Vec<Vec<u8>> {
    let bytes = |word: &String| match word
        .strip_prefix(PAYLOAD_OF)
        .map(|key| redis.run(&["dump", key]))
    {
        Some(Reply::Bulk(payload)) => payload,
        _ => word.clone().into_bytes(),
    };
    words.iter().map(bytes).collect()
}

/// A key whose value differs. Redis compares its own with the store's DUMP.
fn different_key(redis: &mut Redis, store: &mut Store) -> Option<String> {
    let Reply::Array(keys) = redis.ok("keys *") else {
        panic!("KEYS returns an array");
    };
    if !matches!(store.reply(&["keys", "*"]), Reply::Array(ours) if ours.len() == keys.len()) {
        return Some("the number of keys".to_owned());
    }
    keys.into_iter().find_map(|key| {
        let key = key.into_bytes();
        let payload = store.reply(&[b"dump", &key[..]]).into_bytes();
        let restored = redis.run(&[&b"restore"[..], b"ours", b"0", &payload, b"replace"]);
        assert_eq!(restored, Reply::Status("OK".to_owned()));
        redis.run(&[b"persist", &key[..]]);
        let digest = |redis: &mut Redis, key| redis.run(&[&b"debug"[..], b"digest-value", key]);
        // Redis caches counts in its HyperLogLogs, and distances differ in their last bits.
        redis.run(&["pfcount", "ours"]);
        redis.run(&[b"pfcount", &key[..]]);
        let differs = key != b"far" && digest(redis, b"ours") != digest(redis, &key);
        differs.then(|| key.escape_ascii().to_string())
    })
}

/// Runs some commands: alone, in pipelines and in transactions. The error is the last of them, and
/// how the answers differ.
fn sequence(redis: &mut Redis, seed: u64) -> Result<(), (String, String)> {
    let only = std::env::var("REDIS_COMMANDS").unwrap_or_default();
    let mut random = Random(SplitMix64(seed));
    let shapes = SHAPES.trim().lines().filter(|it| it.starts_with(&only));
    // Every other sequence stays with one kind of keys, so that values grow.
    let kind = ["$s", "$h", "$l", "$t", "$z", "$q", "$u", "$p"][random.below(8)];
    let is_wanted = |it: &&str| seed.is_multiple_of(2) || !only.is_empty() || it.contains(kind);
    let shapes: Vec<&str> = shapes.filter(is_wanted).collect();
    let mut store = Store::default();
    redis.ok("flushall");
    let mut before = Vec::new();
    let report = |name: &str, before: &[String], problem: String| {
        let shown = std::env::var("REDIS_SEED").map_or(6, |_| usize::MAX);
        let before = before[before.len().saturating_sub(shown)..].join("\n");
        Err((
            name.to_owned(),
            format!("REDIS_SEED={seed}\n{before}\n{problem}"),
        ))
    };
    while before.len() < 300 {
        let count = [1, 1, 1, 4][random.below(4)];
        let mut atomic = random.below(4) == 0;
        let mut calls = Vec::new();
        for _ in 0..count {
            let mut words = random.command(&shapes);
            let is_spoiled = random.below(12) == 0;
            if is_spoiled {
                random.spoil(&mut words);
            }
            if is_spoiled && mistake_differs(&words) || is_unordered_sort(redis, &words) {
                continue;
            }
            let command = find(words[0].as_bytes()).unwrap();
            // In a transaction nothing waits.
            atomic |= command.flags.contains(Flags::BLOCKING) && command.group != Group::Stream;
            calls.push((words, is_spoiled, command));
        }
        // Redis refuses these when they are queued, and so does the server in front of the store.
        calls.retain(|(words, _, command)| !atomic || command.accepts(words.len()));
        if calls.is_empty() {
            continue;
        }
        let commands: Vec<_> = calls.iter().map(|it| with_payloads(redis, &it.0)).collect();
        store.time = now();
        let ours = execute(&mut store, &commands, atomic);
        let theirs = execute_in_redis(redis, &commands, atomic);
        for ((words, is_spoiled, _), replies) in calls.iter().zip(ours.into_iter().zip(theirs)) {
            before.push(words.join(" "));
            // Of several mistakes, either may be reported.
            let both_fail = matches!(replies, (Reply::Error(_), Reply::Error(_)));
            let problem = format!("ours:   {:?}\ntheirs: {:?}", replies.0, replies.1);
            if !(*is_spoiled && both_fail || same(words, replies.0, replies.1)) {
                return report(&words[0], &before, problem);
            }
        }
    }
    match different_key(redis, &mut store) {
        Some(key) => report(&key, &before, format!("at the end this differs: {key}")),
        None => Ok(()),
    }
}

#[test]
fn every_command_has_a_shape() {
    let shapes = electrode_test_commands::all_shapes();
    let names = shapes.filter_map(|shape| shape.split(' ').next());
    let names: Vec<&str> = names.flat_map(|it| it.split('|')).collect();
    let missing = COMMANDS
        .iter()
        .map(|it| it.name)
        .filter(|it| !names.contains(it));
    assert_eq!(missing.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn random_commands_are_answered_as_redis_does() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    let number = |name| std::env::var(name).ok().map(|value| value.parse().unwrap());
    let seeds = match number("REDIS_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("REDIS_SEEDS").unwrap_or_else(|| electrode_testkit::cases(500)),
    };
    let problems = seeds.filter_map(|seed| sequence(&mut redis, seed).err());
    // One problem of each command is enough to read.
    let problems: BTreeMap<String, String> = problems.collect();
    let problems: Vec<String> = problems.into_values().collect();
    assert!(problems.is_empty(), "\n{}", problems.join("\n\n"));
}

#[test]
fn hyperloglogs_have_the_bytes_and_counts_of_redis_from_sparse_to_dense() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    let mut store = Store::default();
    for round in 0..150 {
        let key = ["a", "b"][round % 2];
        let elements: Vec<_> = (0..round * round / 40)
            .map(|n| format!("{round}/{n}"))
            .collect();
        let add = format!("pfadd {key} {}", elements.join(" "));
        let (get, merge) = (format!("getrange {key} 16 -1"), "pfmerge both a b");
        for command in [
            add.trim_end(),
            &get,
            "pfcount a",
            "pfcount a b",
            merge,
            "pfcount both",
        ] {
            let words: Vec<&str> = command.split(' ').collect();
            assert!(
                store.reply(&words) == redis.run(&words),
                "round {round}: {}",
                words[0]
            );
        }
    }
    assert_eq!(store.reply(&["strlen", "a"]), Reply::Integer(12_304));
}
