//! What applications store: resident memory for a gibibyte of data of each shape, and the keys that a full cache keeps.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use electrode_vr::SplitMix64;

use crate::Options;
use crate::store::footprint::most_mib;
use crate::store::servers::{Servers, Setup, command, peer_version};
use crate::table::{Cell, Table};

/// The time between the last write and the measurement.
const SETTLES: Duration = Duration::from_secs(10);

/// The connections, and the commands in each one's pipeline.
const CONNECTIONS: usize = 4;
const PIPELINE: usize = 64;

/// Some data of an application.
struct Shape {
    name: &'static str,
    /// About so many bytes of the peer's memory stay for each item.
    bytes: usize,
    /// The commands for an item, from its number.
    commands: fn(usize, &mut SplitMix64) -> Vec<String>,
    /// Whether the servers get a limit, and half as many items again as fit.
    is_cache: bool,
}

const SHAPES: [Shape; 6] = [
    Shape::of("JSON values of 200 B to 4 KiB", 1500, document),
    Shape::of("UUID keys with a TTL", 400, token),
    Shape::of("sessions as hashes", 800, session),
    Shape::of("counters of a rate limiter", 115, counter),
    Shape::of("a list as a busy queue", 600, job),
    Shape {
        is_cache: true,
        ..Shape::of("a full cache of JSON values", 1500, document)
    },
];

impl Shape {
    const fn of(
        name: &'static str,
        bytes: usize,
        commands: fn(usize, &mut SplitMix64) -> Vec<String>,
    ) -> Shape {
        Shape {
            name,
            bytes,
            commands,
            is_cache: false,
        }
    }
}

fn line(words: &[&str]) -> String {
    // The writer ends each line.
    command(words).trim_end().to_owned()
}

fn uuid(random: &mut SplitMix64) -> String {
    let digits = format!("{:016x}{:016x}", random.next(), random.next());
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32];
    parts.map(|part| &digits[part]).join("-")
}

/// JSON with a length between these. Each doubling of the length is equally likely.
fn json(least: u32, most: u32, random: &mut SplitMix64) -> String {
    let share = (random.next() % 1000) as f64 / 1000.0;
    let length = f64::from(least) * (f64::from(most) / f64::from(least)).powf(share);
    let front = format!("{{\"id\":\"{}\",\"text\":\"", uuid(random));
    let text = "x".repeat((length as usize).saturating_sub(front.len() + 2));
    format!("{front}{text}\"}}")
}

fn document(number: usize, random: &mut SplitMix64) -> Vec<String> {
    let key = format!("cache:product:{}", number * 618_041 % 100_000_007);
    vec![line(&["SET", &key, &json(200, 4096, random)])]
}

fn token(_: usize, random: &mut SplitMix64) -> Vec<String> {
    let key = format!("token:{}", uuid(random));
    vec![line(&["SET", &key, &json(150, 450, random), "EX", "86400"])]
}

fn session(number: usize, random: &mut SplitMix64) -> Vec<String> {
    let key = format!("session:{}", uuid(random));
    let fields = [
        ("user", number.to_string()),
        ("csrf", uuid(random)),
        ("created", (1_800_000_000 + number).to_string()),
        ("address", format!("10.{}.{}.7", number % 251, number % 241)),
        ("agent", json(90, 140, random)),
        ("cart", json(60, 400, random)),
    ];
    let pairs = fields.iter().flat_map(|(name, value)| [*name, value]);
    let words: Vec<&str> = ["HSET", &key].into_iter().chain(pairs).collect();
    vec![line(&words), line(&["EXPIRE", &key, "86400"])]
}

fn counter(number: usize, random: &mut SplitMix64) -> Vec<String> {
    let [a, b, c, d, ..] = random.next().to_le_bytes();
    let key = format!(
        "rate:api:{a}.{b}.{c}.{d}:{}",
        30_000_000 + number / 1_000_000
    );
    vec![line(&["INCR", &key]), line(&["EXPIRE", &key, "3600"])]
}

/// Two jobs arrive for each one that a worker takes.
fn job(_: usize, random: &mut SplitMix64) -> Vec<String> {
    let mut push = || line(&["LPUSH", "queue:default", &json(200, 1200, random)]);
    vec![push(), push(), line(&["RPOP", "queue:default"])]
}

/// What one side has after the load.
struct Loaded {
    /// The largest growth of a server's resident memory; for a cache the largest peak.
    mib: f64,
    keys: f64,
    /// What the primary counts for its data.
    data_mib: f64,
}

fn load(servers: Servers, shape: &Shape, mib: u32) -> Result<Loaded> {
    let servers = servers.filled(0)?;
    let is_ours = servers.measured().is_ok();
    let mut items = ((mib as usize) << 20) / shape.bytes;
    if shape.is_cache {
        let name = if is_ours { "memory-limit" } else { "maxmemory" };
        let setting = format!("CONFIG SET {name} {mib}mb maxmemory-policy allkeys-lru");
        servers.write([setting].into_iter(), 1)?;
        items += items / 2;
    }
    // A start takes memory that returns soon. It would hide a part of the growth.
    sleep(SETTLES);
    let before = most_mib(&servers, "VmRSS:")?;
    let mut random = SplitMix64(1);
    let commands = (0..items).flat_map(|number| (shape.commands)(number, &mut random));
    servers.write_on(CONNECTIONS, commands, PIPELINE)?;
    sleep(SETTLES);
    let mib = if shape.is_cache {
        most_mib(&servers, "VmHWM:")?
    } else {
        most_mib(&servers, "VmRSS:")?.saturating_sub(before)
    };
    let mut primary = servers.redis_connection()?;
    let info: redis::InfoDict = redis::cmd("INFO").arg("memory").query(&mut primary)?;
    let data = info
        .get("used_memory_allocated")
        .or(info.get("used_memory"));
    Ok(Loaded {
        mib: mib as f64,
        keys: redis::cmd("DBSIZE").query(&mut primary)?,
        data_mib: data.unwrap_or(0.0) / f64::from(1 << 20),
    })
}

/// A row for each shape, on servers of its own.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let mut rows = Vec::new();
    for (number, shape) in (1..).zip(&SHAPES) {
        if !options.row.is_empty() && !options.row.contains(&number) {
            continue;
        }
        let mib = options.state_mib;
        let ours = load(Servers::ours(options, Setup::OursAdaptive)?, shape, mib)?;
        let peer = Servers::peer(Setup::Peer)?.map(|servers| load(servers, shape, mib));
        let mut row = vec![Cell::text(shape.name)];
        row.extend([ours.keys, ours.data_mib.round(), ours.mib].map(Cell::whole));
        match peer.transpose()? {
            Some(peer) => {
                row.extend([peer.keys, peer.data_mib.round(), peer.mib].map(Cell::whole));
                row.push(Cell::Number(
                    ours.mib / ours.keys / (peer.mib / peer.keys),
                    2,
                ));
            }
            None => row.extend([""; 4].map(Cell::text)),
        }
        let cells: Vec<String> = row.iter().map(Cell::to_string).collect();
        eprintln!("{}", cells.join(" | "));
        rows.push(row);
    }
    Ok(Table {
        setting: format!(
            "three replicas with adaptive durability; the largest growth of resident memory, {SETTLES:?} after about {} MiB were \
             written; for the cache, the peak under a limit of that size",
            options.state_mib
        ),
        columns: vec![
            "data",
            "keys",
            "allocated MiB",
            "resident MiB",
            "peer's keys",
            "peer's allocated MiB",
            "peer's resident MiB",
            "ratio for a key",
        ],
        rows,
        notes: vec![format!(
            "The peer is {}, as a primary with two replicas.",
            peer_version()
        )],
    })
}
