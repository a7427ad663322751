//! By how much resident memory grows when empty servers get data of some shape.

use anyhow::Result;

use super::servers::{Servers, Setup, peer_version};
use crate::Options;
use crate::measured::REPLICAS;
use crate::table::{Cell, Table};

/// Commands in a pipeline.
const PIPELINE: usize = 100;

/// The time in which a replica drops its old log, and returns that memory.
const SETTLES: std::time::Duration = std::time::Duration::from_secs(5);

/// A name, a number of items, and the command that adds one.
type Shape = (&'static str, usize, fn(usize) -> String);

const SHORT_KEY: fn(usize) -> String = |n| format!("SET key:{n:012} {n:016}");
const SMALL_HASH: fn(usize) -> String = |n| format!("HSET user:{n} name n{n} age 42 city Berlin");

const SHAPES: [Shape; 8] = [
    ("keys, 16-byte key and value", 1_000_000, SHORT_KEY),
    ("keys, 16-byte key and value", 10_000_000, SHORT_KEY),
    ("fields of one hash", 100_000, |n| {
        format!("HSET h field:{n:010} {n:016}")
    }),
    ("members of one sorted set", 100_000, |n| {
        format!("ZADD z {n} member:{n:09}")
    }),
    ("hashes of 3 fields", 50_000, SMALL_HASH),
    ("hashes of 3 fields", 1_000_000, SMALL_HASH),
    ("hashes of 3 fields", 10_000_000, SMALL_HASH),
    ("keys of 37 bytes, 16-byte value", 2_000_000, |n| {
        format!("SET shop:session:{n:024} {n:016}")
    }),
];

/// A row for each shape, on servers of its own.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let mut rows = Vec::new();
    let is_wanted = |row: &usize| options.row.is_empty() || options.row.contains(row);
    for (name, items, command) in (1..=SHAPES.len())
        .filter(is_wanted)
        .map(|row| SHAPES[row - 1])
    {
        let ours = growth(Servers::ours(options, Setup::Ours)?, items, command)?;
        let (primary, backup) = (ours[0], ours[1].max(ours[2]));
        let peer = Servers::peer(Setup::Peer)?.map(|servers| growth(servers, items, command));
        let peer = peer.transpose()?.map(|peer| peer[0]);
        eprintln!("{items} {name}: {primary:.0} / {backup:.0} / {peer:.0?}");
        let mut row = vec![Cell::count(items), Cell::text(name)];
        row.extend([primary, backup].map(|bytes| Cell::whole(bytes.round())));
        row.extend(match peer {
            Some(peer) => [
                Cell::whole(peer.round()),
                Cell::Number(primary / peer, 2),
                Cell::Number(backup / peer, 2),
            ],
            None => ["", "", ""].map(Cell::text),
        });
        rows.push(row);
    }
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas; growth of resident memory in bytes per item, {SETTLES:?} after they were written in pipelines of {PIPELINE}"
        ),
        columns: vec![
            "items",
            "data",
            "primary",
            "backup",
            "peer",
            "primary / peer",
            "backup / peer",
        ],
        rows,
        notes: vec![format!(
            "The peer is {}, as a primary with two replicas.",
            peer_version()
        )],
    })
}

/// The bytes per item at each server, the primary first.
fn growth(servers: Servers, items: usize, command: fn(usize) -> String) -> Result<Vec<f64>> {
    let servers = servers.filled(0)?;
    std::thread::sleep(SETTLES);
    let before = servers.resident_bytes()?;
    // Every number once, in no order.
    let commands = (0..items).map(|number| command(number * 618_041 % items));
    servers.write_on(4, commands, PIPELINE)?;
    std::thread::sleep(SETTLES);
    let after = servers.resident_bytes()?.into_iter().zip(before);
    let each = |(after, before): (u64, u64)| after.saturating_sub(before) as f64 / items as f64;
    Ok(after.map(each).collect())
}
