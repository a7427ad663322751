//! By how much resident memory grows when empty servers get data of some shape.

mod applications;

use anyhow::{Result, bail};
use electrode_vr::SplitMix64;

use super::servers::{Servers, Setup, peer_version};
use crate::Options;
use crate::measured::REPLICAS;
use crate::table::{Cell, Table};

/// Commands in a pipeline.
const PIPELINE: usize = 100;

/// The time in which a replica drops its old log, and returns that memory.
const SETTLES: std::time::Duration = std::time::Duration::from_secs(5);

/// A name, a number of items, the command that adds one, and the one that removes it. [`command`] fills those in.
type Shape = (&'static str, usize, &'static str, &'static str);

const MILLION: usize = 1_000_000;

#[rustfmt::skip]
const SHAPES: [Shape; 21] = [
    ("similar keys of 16 bytes, 16-byte value", MILLION, "SET key:00000# ?", "DEL key:00000#"),
    ("similar keys of 16 bytes, 16-byte value", 4 * MILLION, "SET key:00000# ?", "DEL key:00000#"),
    ("random keys of 16 bytes, 16-byte value", MILLION, "SET ? ?", "DEL ?"),
    ("similar keys of 37 bytes, 16-byte value", 2 * MILLION, "SET shop:session:00000000000000000# ?", "DEL shop:session:00000000000000000#"),
    ("random keys of 37 bytes, 16-byte value", 2 * MILLION, "SET ??:cart ?", "DEL ??:cart"),
    ("random keys of 16 bytes, 100-byte value", MILLION, "SET ? text??????", "DEL ?"),
    ("random keys of 16 bytes, 16-byte value, TTL", MILLION, "SET ? ? EX 86400", "DEL ?"),
    ("hashes of 3 fields", MILLION, "HSET user:# name n# age 42 city Berlin", "DEL user:#"),
    ("fields in hashes of 100, numbers", 3 * MILLION, "HSET h:% # #", "HDEL h:% #"),
    ("fields in hashes of 100, text", MILLION, "HSET h:% f# ?", "HDEL h:% f#"),
    ("members in sets of 300, numbers", 3 * MILLION, "SADD s:& #", "SREM s:& #"),
    ("members in sets of 100, text", MILLION, "SADD s:% ?", "SREM s:% ?"),
    ("members in sorted sets of 100, numbers", 3 * MILLION, "ZADD z:% 170# #", "ZREM z:% #"),
    ("members in sorted sets of 100, text", MILLION, "ZADD z:% 170# ?", "ZREM z:% ?"),
    ("elements of a list, numbers", 3 * MILLION, "RPUSH l #", "LPOP l"),
    ("elements of a list, text", MILLION, "RPUSH l ?", "LPOP l"),
    ("entries of a stream, numbers", MILLION, "XADD x * sensor # temperature 21 humidity 40 status ok", "XTRIM x MAXLEN 500000"),
    ("entries of a stream, text", MILLION, "XADD x * user ? action login", "XTRIM x MAXLEN 500000"),
    ("fields of one hash", MILLION, "HSET h ? ?", "HDEL h ?"),
    ("members of one set", MILLION, "SADD s ?", "SREM s ?"),
    ("members of one sorted set", MILLION, "ZADD z # ?", "ZREM z ?"),
];

/// The command for an item. `#` becomes its number in 7 digits, and `?` 16 random characters. `%` and `&` name its collection
/// of 100 or 300 items. Item `items + n` replaces item `n` there.
fn command(pattern: &str, item: usize, items: usize) -> String {
    let (mut line, mut random) = (String::new(), SplitMix64(item as u64));
    for letter in pattern.chars() {
        match letter {
            '#' => line += &(MILLION + item).to_string(),
            '?' => line += &format!("{:016x}", random.next()),
            '%' => line += &(item % items / 100).to_string(),
            '&' => line += &(item % items / 300).to_string(),
            letter => line.push(letter),
        }
    }
    line
}

/// Two rows for each shape, on servers of its own.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    match &options.variant[..] {
        [] => {}
        [only] if only == "applications" => return applications::measure(options),
        other => bail!("--variant {}: expected applications", other.join(", ")),
    }
    let mut rows = Vec::new();
    let is_wanted = |row: &usize| options.row.is_empty() || options.row.contains(row);
    for shape @ (name, items, ..) in (1..=SHAPES.len())
        .filter(is_wanted)
        .map(|row| SHAPES[row - 1])
    {
        let ours = growth(Servers::ours(options, Setup::Ours)?, shape)?;

        let peer = Servers::peer(Setup::Peer)?.map(|servers| growth(servers, shape));
        let peer = peer.transpose()?;
        for (stage, name) in [name.to_owned(), format!("{name}; half replaced")]
            .iter()
            .enumerate()
        {
            let (primary, backup) = (ours[stage][0], ours[stage][1].max(ours[stage][2]));
            let peer = peer.as_ref().map(|peer| peer[stage][0]);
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

/// The bytes per item at each server, the primary first: when all are written, and after half of them were deleted and replaced.
fn growth(servers: Servers, (_, items, add, remove): Shape) -> Result<[Vec<f64>; 2]> {
    let servers = servers.filled(0)?;
    std::thread::sleep(SETTLES);
    let before = servers.resident_bytes()?;
    let write = |pattern, count: usize, first: usize| {
        // Every number once, in no order.
        let commands =
            (0..count).map(|number| command(pattern, first + number * 618_041 % items, items));
        servers.write_on(4, commands, PIPELINE)
    };
    let measure = || {
        std::thread::sleep(SETTLES);
        let after = servers.resident_bytes()?.into_iter().zip(&before);
        let each =
            |(after, before): (u64, &u64)| after.saturating_sub(*before) as f64 / items as f64;
        anyhow::Ok(after.map(each).collect())
    };
    write(add, items, 0)?;
    let filled = measure()?;
    write(remove, items / 2, 0)?;
    write(add, items / 2, items)?;
    Ok([filled, measure()?])
}
