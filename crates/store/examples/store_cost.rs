//! Measures the store alone: resident bytes per item for one shape of data, or the time of GET, SET
//! and INCR. Each run is a process of its own, since freed memory stays resident.
//!
//! `cargo run --profile dist -p electrode-store --example store_cost -- keys`, or `hash`, `zset`,
//! `hashes`, `sets`, `lists`, `zsets`, `time`.

use std::time::Instant;

use electrode_store::Kv;
use electrode_store::pipeline::{Asker, Pipeline};
use electrode_vr::{ClientId, Context, OpNumber, Pieces, SplitMix64, StateMachine, UnixTime};

const CONTEXT: Context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));

/// Commands in one op.
const PIPELINED: usize = 16;

fn main() {
    let (items, command): (usize, fn(usize) -> String) = match std::env::args().nth(1).as_deref() {
        Some("keys") => (1_000_000, |n| format!("set key:{n:012} {n:016}")),
        Some("hash") => (100_000, |n| format!("hset h field:{n:010} {n:016}")),
        Some("zset") => (100_000, |n| format!("zadd z {n} member:{n:09}")),
        Some("hashes") => (50_000, |n| {
            format!("hset user:{n} name n{n} age 42 city Berlin")
        }),
        Some("sets") => (50_000, |n| format!("sadd tags:{n} red green t{n}")),
        Some("lists") => (50_000, |n| format!("rpush list:{n} one two e{n}")),
        Some("zsets") => (50_000, |n| format!("zadd top:{n} 1 one 2 two 3 m{n}")),
        Some("time") => return time(),
        _ => {
            eprintln!("usage: store_cost keys|hash|zset|hashes|sets|lists|zsets|time");
            std::process::exit(2);
        }
    };
    let (mut kv, before) = (Kv::default(), resident());
    // Every number once, in no order.
    let lines = (0..items).map(|n| command(n * 618_041 % items));
    for op in ops(lines) {
        kv.apply(&CONTEXT, &op);
    }
    let bytes = (resident() - before) / items;
    println!("{bytes} resident bytes per item; {:?}", kv.digest());
}

fn time() {
    const COMMANDS: u32 = 400_000;
    let (mut kv, mut random) = (Kv::default(), SplitMix64(1));
    let set = format!("set key:N {}", "v".repeat(64));
    for command in [&set, "get key:N", "incr counter:N"] {
        let mut key = || format!("{:012}", random.next() % 10_000);
        let ops: Vec<_> = ops((0..COMMANDS).map(|_| command.replace('N', &key()))).collect();
        let round = |_| {
            let start = Instant::now();
            for op in &ops {
                std::hint::black_box(kv.apply(&CONTEXT, op));
            }
            start.elapsed() / COMMANDS
        };
        let best = (0..5).map(round).min().expect("there are rounds");
        println!("{:.4}: {best:?} per command", command);
    }
    println!("{:?}", kv.digest());
}

fn ops(mut lines: impl Iterator<Item = String>) -> impl Iterator<Item = Vec<u8>> {
    std::iter::from_fn(move || {
        let mut pipeline = Pipeline::new(Asker::default());
        for line in lines.by_ref().take(PIPELINED) {
            assert!(pipeline.push(&line.split(' ').collect::<Vec<_>>()));
        }
        (!pipeline.is_empty()).then(|| pipeline.encode())
    })
}

/// The process's resident bytes, without those of its program.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("this needs Linux");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<usize>().ok());
    1024 * kib.expect("Linux reports it in KiB")
}
