//! Keyspace events against those of a real Redis, for the same random commands.

use std::collections::BTreeMap;

use electrode_store::Kv;
use electrode_store::command::Flags;
use electrode_store::commands::find;
use electrode_store::watch::{Event, Wanted, class_of};
use electrode_vr::SplitMix64;

use crate::real_redis::Redis;
use crate::support::{Reply, Store, now};
use electrode_test_commands::{Random, SHAPES};

/// The store's changes since the last call as Redis publishes them, each with its class.
pub(crate) fn published(kv: &mut Kv) -> impl Iterator<Item = (u8, String)> + use<> {
    kv.take_events().into_iter().filter_map(|event| {
        let Event::Changed { db, event, key } = event else {
            return None;
        };
        let line = format!("__keyevent@{db}__:{event} {}", key.escape_ascii());
        Some((class_of(event), line))
    })
}

/// The messages that have reached a subscribed connection.
pub(crate) fn received(redis: &mut Redis) -> Vec<String> {
    let (mut reply, mut lines) = (redis.run(&["ping"]), Vec::new());
    while let Reply::Array(parts) = &reply
        && let [_, _, Reply::Bulk(channel), Reply::Bulk(key)] = &parts[..]
    {
        lines.push(format!("{} {}", channel.escape_ascii(), key.escape_ascii()));
        reply = redis.reply();
    }
    lines
}

/// Whether both keep the same keys after a command, and Redis answers it at once.
fn is_comparable(words: &[String]) -> bool {
    // The moment at which a key expires differs.
    let expires_now = words.iter().any(|word| word.ends_with("xat"));
    let flags = find(words[0].as_bytes()).unwrap().flags;
    let is_random = words[0] == "spop" || words[0] == "sort" && words.iter().any(|it| it == "by");
    flags.contains(Flags::WRITE) && !flags.contains(Flags::BLOCKING) && !expires_now && !is_random
}

#[test]
fn events_have_the_names_order_and_classes_of_redis() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    let mut other = None;
    redis.ok("psubscribe __keyevent@*");
    redis.switch(&mut other);
    let shapes: Vec<&str> = SHAPES
        .trim()
        .lines()
        .filter(|it| !it.contains("$b"))
        .collect();
    let (mut problems, mut compared) = (BTreeMap::new(), 0);
    for seed in 0..electrode_testkit::cases(60) {
        let mut random = Random(SplitMix64(seed));
        let classes = ["g$lshztn", "g$lshztn", "g$lt", "gsht", "$lsz"][random.below(5)];
        redis.ok(&format!("config set notify-keyspace-events E{classes}"));
        redis.ok("flushall");
        let mut store = Store::default();
        store.kv.want(Wanted::ALL);
        for _ in 0..500 {
            let words = random.command(&shapes);
            if !is_comparable(&words) {
                continue;
            }
            store.time = now();
            store.run(&words);
            redis.run(&words);
            redis.switch(&mut other);
            let mut theirs = received(&mut redis);
            redis.switch(&mut other);
            let ours = published(&mut store.kv);
            let ours = ours.filter(|(class, _)| classes.as_bytes().contains(class));
            let mut ours: Vec<String> = ours.map(|(_, line)| line).collect();
            // Redis 7.0 creates a consumer only when it gets an entry.
            for lines in [&mut ours, &mut theirs] {
                lines.retain(|line| !line.contains("consumer "));
            }
            compared += theirs.len();
            if ours != theirs {
                let problem =
                    format!("seed {seed}: {words:?}\nours:   {ours:?}\ntheirs: {theirs:?}");
                problems.insert(words[0].clone(), problem);
                break;
            }
        }
    }
    let problems: Vec<String> = problems.into_values().collect();
    assert!(problems.is_empty(), "\n{}", problems.join("\n\n"));
    assert!(compared > 100, "Redis published only {compared} events");
}
