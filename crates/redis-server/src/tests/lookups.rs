//! INFO's hits, misses and expired keys, and `keymiss` events.

use super::lab::{Lab, command};
use super::real_redis::Redis;

const REQUESTS: &str = "set s v, hset h f v, rpush l a, sadd t a, zadd z 1 a, get s, get no, get h, mget s no h, \
    hget h f, hget h no, hget no f, hgetall no, exists s no no, touch no h h, strlen no, lrange l 5 6, lrange no 0 1, \
    sismember t no, sunion t no, zscore z a, zcard no, ttl s, ttl no, type no, incr n, del no, dbsize";

fn counts(info: &str) -> Vec<&str> {
    let is_count = |it: &&str| it.starts_with("keyspace_") || it.starts_with("expired_keys:");
    let mut counts: Vec<_> = info.split_whitespace().filter(is_count).collect();
    counts.sort_unstable();
    counts
}

#[test]
fn hits_and_misses_are_counted_as_in_redis() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    let (mut alone, mut pipelined) = (Lab::new(""), Lab::new(""));
    let client = alone.connect();
    let mut theirs = String::new();
    for request in REQUESTS.split(", ") {
        let _ = redis.call::<redis::Value>(&request.split(' ').collect::<Vec<_>>());
        alone.say(&client, format!("{request}\r\n").as_bytes());
        theirs = redis.call(&["info", "stats"]).unwrap();
        assert_eq!(
            counts(&alone.say(&client, b"info stats\r\n")),
            counts(&theirs),
            "{request}"
        );
    }
    let (client, all) = (pipelined.connect(), REQUESTS.replace(", ", "\r\n"));
    let ours = pipelined.say(&client, format!("{all}\r\ninfo stats\r\n").as_bytes());
    assert_eq!(counts(&ours), counts(&theirs));
}

#[test]
fn a_key_counts_once_wherever_its_read_runs() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    lab.say(&client, b"set k v\r\n");
    lab.say(&client, &command(&["set", "long", &"v".repeat(2 << 20)]));
    for (requests, hits, misses) in [
        ("get k, mget k no", 2, 1),
        ("set other v, get k, mget k no", 2, 1),
        // A long string is shared, and any other long read runs on a worker.
        ("get long", 1, 0),
        ("get k, mget long no", 2, 1),
        ("multi, get k, mget long no, exec", 2, 1),
        ("multi, get k, select 1, get k, select 0, exec", 1, 1),
        ("watch k no, unwatch", 0, 0),
        ("xread block 1 streams no 0", 0, 0),
    ] {
        lab.say(&client, b"config resetstat\r\n");
        let lines = requests.replace(", ", "\r\n") + "\r\n";
        lab.say(&client, lines.as_bytes());
        lab.wait(10);
        let expected = [
            format!("keyspace_hits:{hits}"),
            format!("keyspace_misses:{misses}"),
        ];
        let info = lab.say(&client, b"info stats\r\n");
        assert_eq!(counts(&info)[1..], expected, "{requests}");
    }
}

#[test]
fn an_expired_key_is_counted_once_until_a_reset() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    lab.say(&client, b"set k v px 10\r\nset other v px 1000\r\n");
    lab.wait(20);
    lab.say(
        &client,
        b"multi\r\nget k\r\nselect 1\r\nexists other\r\nexec\r\n",
    );
    let info = lab.say(&client, b"info stats\r\n");
    assert_eq!(
        counts(&info),
        ["expired_keys:1", "keyspace_hits:0", "keyspace_misses:2"]
    );
    let info = lab.say(&client, b"config resetstat\r\ninfo stats\r\n");
    assert_eq!(
        counts(&info),
        ["expired_keys:0", "keyspace_hits:0", "keyspace_misses:0"]
    );
}

#[test]
fn a_miss_is_published_only_with_its_letter() {
    let mut lab = Lab::new("");
    let (client, ear) = (lab.connect(), lab.connect());
    lab.say(&client, b"set there v\r\n");
    lab.say(&ear, b"subscribe __keyevent@0__:keymiss\r\n");
    lab.say(&client, b"get first\r\n");
    assert_eq!(
        lab.say(&client, b"config set notify-keyspace-events Em\r\n"),
        "+OK "
    );
    lab.say(&client, b"mget there second\r\n");
    assert_eq!(
        lab.say(&ear, b""),
        "*3 $7 message $22 __keyevent@0__:keymiss $6 second "
    );
}
