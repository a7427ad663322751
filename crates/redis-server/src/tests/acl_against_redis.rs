//! An ACL file means what it means to Redis, or is refused: random rules, for both.

use electrode_store::command::{Categories, Command, Flags};
use electrode_vr::SplitMix64;
use redis::Value;

use crate::tests::real_redis::Redis;
use electrode_redis_machine::acl::{User, Users, category};
use electrode_redis_machine::table;

const RULES: &str = "on ON off nopass resetpass >one >two <one reset allkeys resetkeys ~a* ~b ~?:*:b \
    ~[ab] %R~a* %W~a* %r~b %W~b %RW~c %X~a &news:* &a?c resetchannels allchannels +@all -@all \
    allcommands nocommands -flushall -flushal +KEYS -config +config|get -config|set -config|sett \
    +client|id -client|list -client|kill -xinfo|stream +xgroup|create -object|encoding +select|0 \
    -select|0 -debug -shutdown +nothing -@hyperloglog -@GEO -@nothing +eval -set +get";

/// Calls whose keys or subcommands need more than a filler.
const CALLS: &str = "set K v get, bitfield K get u1 0, bitfield K set u1 0 1, bitop and K K, eval s 1 K, \
    eval_ro s 1 K, evalsha s 1 K, evalsha_ro s 1 K, fcall s 1 K, fcall_ro s 1 K, lmpop 2 K K left, blmpop 0 2 K K left, zmpop 2 K K min, \
    bzmpop 0 2 K K min, sintercard 2 K K, zintercard 2 K K, zdiff 2 K K, zinter 2 K K, zunion 2 K K, \
    zdiffstore K 2 K K, zinterstore K 2 K K, zunionstore K 2 K K, xread streams K 0, \
    xreadgroup group g c streams K >, xreadgroup group streams c streams K K > >, xinfo stream K, \
    command getkeys get a, command getkeysandflags get a, \
    xinfo groups K, xgroup create K g 0, xgroup destroy K g, object encoding K, memory usage K, mset K v K v, \
    sort K, sort K limit 0 1 store K, sort_ro K alpha, georadius K 0 0 1 m, georadius K 0 0 1 m store K, \
    georadiusbymember K a 1 m storedist K, pfmerge K K, pfcount K K, \
    msetnx K v K v, select 0, select 1, publish news:a m, publish abc m, subscribe news:a abc, \
    spublish news:a m, ssubscribe news:a abc, psubscribe news:*, psubscribe a?c, psubscribe *";

/// Newer than Redis 7.0, which Debian has; or only in Sentinel.
const NEWER: [&str; 5] = [
    "client|no-touch",
    "client|setinfo",
    "commandlog",
    "script|show",
    "sentinel",
];

/// Every command and subcommand that Redis knows too, with its name in rules.
fn declared() -> Vec<(String, &'static Command)> {
    let mut all = Vec::new();
    for command in table::all() {
        all.push((command.name.to_owned(), command));
        let subcommands = command.subcommands.iter();
        all.extend(subcommands.map(|it| (format!("{}|{}", command.name, it.name), it)));
    }
    let is_in_7_0 = |it: &Command| it.since < "7.2";
    all.retain(|(_, command)| is_in_7_0(command));
    all.retain(|(name, _)| !NEWER.iter().any(|newer| name.starts_with(newer)));
    all
}

#[test]
fn every_command_is_in_the_categories_that_it_has_in_redis() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    let ours = Categories::all().iter_names();
    let mut ours: Vec<_> = ours.map(|(name, _)| name.to_lowercase()).collect();
    let mut theirs: Vec<String> = redis.call(&["acl", "cat"]).unwrap();
    ours.sort();
    theirs.sort();
    assert_eq!(ours, theirs);
    let mut wrong = Vec::new();
    for name in ours {
        let members: Vec<String> = redis.call(&["acl", "cat", &name]).unwrap();
        for (command, declaration) in declared() {
            // These stand for their subcommands, which the table doesn't declare.
            let in_redis = match command.as_str() {
                "memory" => "memory|usage",
                "object" => "object|encoding",
                "xgroup" => "xgroup|create",
                "xinfo" => "xinfo|stream",
                other => other,
            };
            let is_ours = declaration.categories().contains(category(&name).unwrap());
            if is_ours != members.iter().any(|member| member == in_redis) {
                wrong.push(format!("{command} in @{name}: {is_ours}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// A call of every command, with `K` for each argument that may be a key.
fn calls() -> Vec<String> {
    let mut calls: Vec<String> = CALLS.split(", ").map(str::to_owned).collect();
    for (name, command) in declared() {
        // Redis 7.0 checks no key of a PFMERGE that has only one.
        let is_listed = command.flags.contains(Flags::MOVABLEKEYS)
            || [
                "getkeys",
                "getkeysandflags",
                "memory",
                "object",
                "pfmerge",
                "xgroup",
                "xinfo",
            ]
            .contains(&command.name);
        if !is_listed && command.subcommands.is_empty() && !command.flags.contains(Flags::NO_AUTH) {
            let arguments = command.arity.unsigned_abs() as usize - name.split('|').count();
            calls.push(name.replace('|', " ") + &" K".repeat(arguments));
        }
    }
    calls
}

#[test]
fn random_rules_allow_what_they_allow_in_redis() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    let categories = Categories::all().iter_names();
    let categories = categories.flat_map(|(name, _)| [format!("+@{name}"), format!("-@{name}")]);
    let rules: Vec<String> = RULES
        .split(' ')
        .map(str::to_owned)
        .chain(categories)
        .collect();
    let (calls, mut counts) = (calls(), [0; 3]);
    for seed in 0..electrode_testkit::cases(2000) {
        let mut random = SplitMix64(seed);
        let mut below = |count: usize| (random.next() % count as u64) as usize;
        let mut chosen = vec!["on", ["+@all", "-@all"][below(4) / 3]];
        chosen.extend((0..below(10)).map(|_| rules[below(rules.len())].as_str()));
        let line = format!("user u {}", chosen.join(" "));
        redis.call::<Value>(&["acl", "deluser", "u"]).unwrap();
        let theirs = redis.call::<Value>(&[&["acl", "setuser", "u"], &chosen[..]].concat());
        let users = match (Users::parse(&line), theirs) {
            (Ok(users), Ok(_)) => users,
            (Err(_), Err(_)) => {
                counts[2] += 1;
                continue;
            }
            // Redis refuses a pattern after `*`, which has no effect.
            (Ok(_), Err(error)) if error.to_string().contains("after the * pattern") => continue,
            (ours, theirs) => panic!("{line}: {ours:?}; Redis: {theirs:?}"),
        };
        for password in ["one", "two", "wrong"] {
            let theirs = redis.call::<()>(&["auth", "u", password]).is_ok();
            redis.call::<()>(&["auth", "default", ""]).unwrap();
            let ours = users.authenticate(b"u", password.as_bytes()).is_some();
            assert_eq!(ours, theirs, "{line}: AUTH {password}");
        }
        let user: &User = users.iter().next().unwrap();
        for call in &calls {
            let key = |word| match word {
                "K" => ["a", "b", "c", "a:1:b"][below(4)],
                word => word,
            };
            let words: Vec<&str> = call.split(' ').map(key).collect();
            let dry_run = [&["acl", "dryrun", "u"], &words[..]].concat();
            let theirs: String = redis.call(&dry_run).unwrap();
            let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
            let ours = user.permit(table::find(bytes[0]).unwrap(), &bytes);
            assert_eq!(
                ours.is_ok(),
                theirs == "OK",
                "{line}: {words:?}: {ours:?}; Redis: {theirs}"
            );
            counts[usize::from(ours.is_ok())] += 1;
        }
    }
    assert!(counts.iter().all(|count| *count > 10), "{counts:?}");
}
