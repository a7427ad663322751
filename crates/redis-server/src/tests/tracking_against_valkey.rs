//! Client-side caching, beside a real server. Two clients send both the same commands. Whenever the real
//! one invalidates a key, ours does too.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;

use electrode_store::{Kv, level};
use electrode_vr::SplitMix64;

use super::lab::{Lab, command};
use super::real_redis::Redis;
use crate::Workers;

const KEYS: [&str; 4] = ["a", "b", "c", "p:d"];
const MODES: [&str; 5] = ["", "optin", "optout", "bcast", "bcast prefix p:"];

/// Words are separated by spaces, and commands by `;`. K and L are keys.
const READS: &[&str] = &[
    "get K",
    "mget K L",
    "strlen K",
    "exists K",
    "ttl K",
    "get K;set K 5;get K",
];
const SCRIPTS: &[&str] = &[
    "eval return(redis.call('get',KEYS[1])) 1 K",
    "eval return(redis.call('get',ARGV[1])) 0 K",
    "eval_ro return(redis.call('mget',ARGV[1],ARGV[2])) 0 K L",
    "eval redis.call('get',ARGV[1])return(redis.call('incr',ARGV[1])) 0 K",
];
const WRITES: &[&str] = &[
    "incr K",
    "set K 1",
    "del K",
    "mset K 2 L 3",
    "rename K L",
    "expire K 1000",
    "multi;incr K;incr L;exec",
    "flushall",
];
const OTHERS: &[&str] = &[
    "ping",
    "multi",
    "multi",
    "exec",
    "exec",
    "discard",
    "nonsense",
    "client id",
];

/// The keys in the invalidations among some output; all for a flush.
fn invalidated(output: &str) -> BTreeSet<&'static str> {
    let messages = output.split(">2 $10 invalidate ").skip(1);
    let keys = messages.flat_map(|message| {
        let mut words = message.split(' ');
        match words
            .next()
            .and_then(|it| it.strip_prefix('*'))
            .map(str::parse)
        {
            Some(Ok(count)) => words.skip(1).step_by(2).take(count).collect(),
            _ => KEYS.to_vec(),
        }
    });
    keys.map(|key| *KEYS.iter().find(|it| **it == key).unwrap())
        .collect()
}

/// A connection to the real server.
struct Real(UnixStream);

impl Real {
    /// Sends a line's commands, and returns the output up to their last reply.
    fn say(&mut self, bytes: &[u8], replies: usize) -> String {
        self.0.write_all(bytes).unwrap();
        let mut output = String::new();
        for _ in 0..replies {
            while self.item(&mut output) == '>' {}
        }
        output
    }

    fn line(&mut self) -> String {
        let (mut line, mut byte) = (Vec::new(), [0]);
        loop {
            self.0.read_exact(&mut byte).unwrap();
            if byte == *b"\n" {
                return String::from_utf8(line).unwrap().replace('\r', " ");
            }
            line.extend(byte);
        }
    }

    /// Reads an item, and returns its type. An invalidation may come in the middle of an array.
    fn item(&mut self, output: &mut String) -> char {
        let line = self.line();
        let (kind, count) = (
            line.chars().next().unwrap(),
            line[1..].trim().parse().unwrap_or(0),
        );
        *output += &line;
        match kind {
            '$' => *output += &self.line(),
            '*' | '>' | '%' => {
                for _ in 0..count * (1 + usize::from(kind == '%')) {
                    while self.item(output) == '>' {}
                }
            }
            _ => {}
        }
        kind
    }
}

/// Returns how many keys ours has invalidated, and how many the real server has.
fn compare(redis: &mut Redis, seed: u64) -> (usize, usize) {
    let mut random = SplitMix64(seed);
    let mut pick = |of: &[&'static str]| of[(random.next() >> 33) as usize % of.len()];
    redis.call::<()>(&["flushall"]).unwrap();
    let mut lab = Lab::on(Workers::Simulated(0), "", Kv::default(), level::LATEST);
    let (ours, mut theirs) = (
        [lab.connect(), lab.connect()],
        [(); 2].map(|()| Real(redis.connect())),
    );
    let mode = pick(&MODES);
    let scripts = if cfg!(feature = "lua") { SCRIPTS } else { &[] };
    let flips = match mode {
        "optin" => &["client caching yes"; 5][..],
        "optout" => &["client caching no"; 3],
        _ => &[],
    };
    let own = [READS, READS, scripts, OTHERS, flips, &WRITES[..3]].concat();
    let (mut history, mut counts) = (Vec::new(), (0, 0));
    let mut in_transaction = false;
    for step in 0..150 {
        let client = usize::from(step > 0 && pick(&["own", "own", "other"]) == "other");
        let start = format!("hello 3;client tracking on {mode}");
        let shape = match client {
            _ if step == 0 => start.trim_end(),
            0 => pick(&own),
            _ => pick(WRITES),
        };
        let keys = [pick(&KEYS), pick(&KEYS)];
        let word = |word| match word {
            "K" => keys[0],
            "L" => keys[1],
            word => word,
        };
        let calls: Vec<Vec<&str>> = shape
            .split(';')
            .map(|call| call.split(' ').map(word).collect())
            .collect();
        if shape == "multi" && in_transaction {
            continue;
        }
        history.push(format!("{client}: {calls:?}"));
        let bytes: Vec<u8> = calls.iter().flat_map(|words| command(words)).collect();
        let mut our_output = lab.say(&ours[client], &bytes);
        let mut their_output = theirs[client].say(&bytes, calls.len());
        our_output += &lab.say(&ours[0], b"");
        // A command would use up CLIENT CACHING, so the other client waits for the server's next iteration.
        theirs[1].say(b"ping\r\n", 1);
        theirs[1].say(b"ping\r\n", 1);
        theirs[0].0.set_nonblocking(true).unwrap();
        let mut late = Vec::new();
        let _ = theirs[0].0.read_to_end(&mut late);
        theirs[0].0.set_nonblocking(false).unwrap();
        their_output += &String::from_utf8(late).unwrap().replace("\r\n", " ");

        match (client, shape) {
            (0, "multi") => in_transaction = true,
            (0, "exec" | "discard") => in_transaction = false,
            _ => {}
        }
        let (our_keys, their_keys) = (invalidated(&our_output), invalidated(&their_output));
        assert!(
            our_keys.is_superset(&their_keys),
            "seed {seed}, {mode}: {our_keys:?} lacks some of {their_keys:?} after\n{}",
            history.join("\n")
        );
        counts = (counts.0 + our_keys.len(), counts.1 + their_keys.len());
    }
    counts
}

#[test]
fn whatever_the_real_server_invalidates_is_invalidated_here() {
    let Some(mut redis) = Redis::start_valkey() else {
        return;
    };
    let counts = (0..electrode_testkit::cases(400)).map(|seed| compare(&mut redis, seed));
    let (ours, theirs) = counts.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    println!("{ours} invalidations here, {theirs} there");
    assert!(
        theirs > 0 && ours < theirs + theirs / 4,
        "a cache would keep too little"
    );
}

#[test]
fn a_cache_that_would_get_no_invalidations_is_told_or_closed() {
    let mut lab = Lab::new("");
    let (cache, target, writer) = (lab.connect(), lab.connect(), lab.connect());
    lab.say(
        &cache,
        b"hello 3\r\nclient tracking on redirect 2\r\nget a\r\n",
    );
    lab.say(&target, b"quit\r\n");
    lab.say(&writer, b"set a 1\r\nrpush l a\r\n");
    assert_eq!(lab.say(&cache, b""), ">2 $21 tracking-redir-broken :2 ");

    let sorted = lab.say(
        &cache,
        b"client tracking on\r\nsort_ro l by nosort get *\r\n",
    );
    assert_eq!(sorted, "+OK *1 $1 1 >2 $10 invalidate *1 $1 l ");

    (0..10).for_each(|_| lab.wait(1000));
    assert_eq!(lab.say(&cache, b"ping\r\n"), "+PONG ");
    lab.is_broken = true;
    (0..8).for_each(|_| lab.wait(500));
    assert!(cache.is_closed() && !writer.is_closed());
}
