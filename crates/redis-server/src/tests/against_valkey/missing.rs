//! The page that lists what Valkey's COMMAND DOCS has, and ours lacks.

use std::collections::{BTreeMap, BTreeSet};

use super::pair::Pair;
use super::value::Value;
use crate::tests::real_redis::Redis;

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/redis-missing.md"
);

const HEAD: &str = "# Missing commands and options

Valkey 9.2 has these commands and options, and Electrode refuses them. A test checks this list against both servers' COMMAND DOCS.
[Differences from Redis](redis-differences.md) has those that behave differently.

| missing | why, and what to use |
| --- | --- |
";

/// Everything that is missing, and why.
const REASONS: &[(&str, &str)] = &[
    (
        "BGREWRITEAOF, BGSAVE, LASTSAVE, SAVE",
        "Replicas write their logs and checkpoints by themselves, and there is no `dump.rdb` for a script to copy. Use `electrode backup`, or `redis-cli --rdb`.",
    ),
    (
        "ACL SAVE, CONFIG REWRITE",
        "ACL SETUSER and CONFIG SET already store [users and settings](settings.md) in the group.",
    ),
    (
        "CLIENT PAUSE, CLIENT UNPAUSE, FAILOVER",
        "Every replica takes writes, so a pause at one would stop none. `electrode transfer-primary` needs no pause.",
    ),
    (
        "CLIENT IMPORT-SOURCE, MIGRATE, REPLICAOF, RESTORE-ASKING, SLAVEOF",
        "`electrode import` and `electrode export` move data between servers. A cluster moves whole slots.",
    ),
    (
        "CLUSTER ADDSLOTS, CLUSTER ADDSLOTSRANGE, CLUSTER BUMPEPOCH, CLUSTER DELSLOTS, CLUSTER DELSLOTSRANGE, CLUSTER FAILOVER, \
         CLUSTER FLUSHSLOT, CLUSTER FLUSHSLOTS, CLUSTER FORGET, CLUSTER LINKS, CLUSTER MEET, CLUSTER MIGRATESLOTS AUTH, CLUSTER REPLICATE, CLUSTER SAVECONFIG, \
         CLUSTER SET-CONFIG-EPOCH, CLUSTER SYNCSLOTS",
        "There is no cluster bus. The configuration file and `electrode cluster` [manage a cluster](../cluster.md).",
    ),
    (
        "COMMANDLOG GET LARGE-REPLY, COMMANDLOG GET LARGE-REQUEST, COMMANDLOG LEN LARGE-REPLY, COMMANDLOG LEN LARGE-REQUEST, \
         COMMANDLOG RESET LARGE-REPLY, COMMANDLOG RESET LARGE-REQUEST, LATENCY DOCTOR, LATENCY GRAPH, MEMORY DOCTOR",
        "There is only the slow log, and no latency monitor. Use the [metrics](metrics.md) and `electrode doctor`.",
    ),
    (
        "MEMORY MALLOC-STATS, MEMORY PURGE",
        "They control jemalloc. A replica returns free memory by itself.",
    ),
    (
        "MODULE LOAD, MODULE LOADEX, MODULE UNLOAD",
        "There are no modules.",
    ),
    (
        "PHDEL, PHGET, PHGETALL, PHMGET, PHMSET, PHPATHCOUNT, PHPATHDEL, PHPATHEXISTS, PHPATHSCAN, PHPREFIXES, PHSCAN, PHSET",
        "There are no path hashes. Use a hash for each path, and ZRANGE BYLEX on a sorted set of the paths.",
    ),
    (
        "ACL DELROLE, ACL DIGEST, ACL GETROLE, ACL ROLES, ACL SETROLE",
        "There are no roles. Give each user its own rules. All replicas have the same users.",
    ),
    (
        "CONFIG INFO, HOTKEYS",
        "The reference lists [the settings](settings.md). `redis-cli --hotkeys` works under an LFU policy.",
    ),
    ("SHUTDOWN", "Send SIGTERM, or use the service manager."),
    (
        "DEBUG, LOLWUT, PFDEBUG, PFSELFTEST, SCRIPT DEBUG",
        "They show Valkey's internals, or stop the server for a debugger.",
    ),
];

/// Our COMMAND DOCS names no subcommands of these.
const WITHOUT_DOCS: &[&str] = &["MEMORY", "OBJECT", "XGROUP", "XINFO"];

fn has(pair: &mut Pair<'_>, command: &str, subcommand: &str) -> bool {
    let [ours, _] = pair.call(0, &[command, subcommand, "key"]);
    !ours.text().starts_with("ERR unknown subcommand")
}

fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let pair = map.items().chunks(2).find(|pair| pair[0].text() == name)?;
    Some(&pair[1])
}

/// The tokens of a command's arguments, and those of its subcommands with their names.
fn tokens(documentation: &Value) -> BTreeSet<String> {
    let mut found =
        BTreeSet::from_iter(field(documentation, "token").map(|token| token.text().to_uppercase()));
    let parts = |name| field(documentation, name).map_or(&[][..], Value::items);
    found.extend(parts("arguments").iter().flat_map(tokens));
    for pair in parts("subcommands").chunks(2) {
        let name = pair[0].text().split_once('|').unwrap().1.to_uppercase();
        found.extend(
            tokens(&pair[1])
                .iter()
                .map(|token| format!("{name} {token}")),
        );
        found.insert(name);
    }
    found
}

fn commands(documentation: &Value) -> BTreeMap<String, BTreeSet<String>> {
    let pairs = documentation.items().chunks(2);
    pairs
        .map(|pair| (pair[0].text().to_uppercase(), tokens(&pair[1])))
        .collect()
}

#[test]
fn the_reference_lists_every_command_and_option_that_only_valkey_has() {
    let Some(mut valkey) = Redis::start_newest_valkey() else {
        return;
    };
    let is_9_2 = valkey.is_valkey_9_2();
    let mut pair = Pair::new(&mut valkey, false);
    let [ours, theirs] = pair.call(0, &["command", "docs"]).each_ref().map(commands);
    let mut absent = BTreeSet::new();
    for (command, wanted) in &theirs {
        let Some(known) = ours.get(command) else {
            absent.insert(command.clone());
            continue;
        };
        // A missing subcommand stands for its options. Some commands name a subcommand as a token of their arguments.
        let is_listed = |token: &&String| {
            token
                .split_once(' ')
                .is_none_or(|(name, option)| known.contains(name) && !known.contains(option))
        };
        let missing = wanted.difference(known).filter(is_listed).filter(|token| {
            !(WITHOUT_DOCS.contains(&&command[..]) && has(&mut pair, command, token))
        });
        absent.extend(missing.map(|token| format!("{command} {token}")));
    }
    // An earlier Valkey lacks some of them too.
    let is_theirs = |name: &&str| {
        let (command, token) = name.split_once(' ').unwrap_or((name, ""));
        let tokens = theirs.get(command);
        is_9_2 || tokens.is_some_and(|tokens| token.is_empty() || tokens.contains(token))
    };
    let explained = REASONS.iter().flat_map(|(names, _)| names.split(", "));
    let explained = explained.filter(is_theirs);
    assert_eq!(
        absent,
        explained.map(str::to_owned).collect(),
        "add it, or give it a reason"
    );
    let rows = REASONS
        .iter()
        .map(|(names, why)| format!("| {names} | {why} |\n"));
    let page = HEAD.to_owned() + &rows.collect::<String>();
    if std::env::var("GOLDEN").is_ok_and(|golden| golden == "write") {
        std::fs::write(PAGE, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGE).unwrap() == page,
        "GOLDEN=write regenerates it"
    );
}
