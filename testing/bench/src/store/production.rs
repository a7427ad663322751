//! The set-up of docs/operating/production.md beside Valkey with WAIT, beside itself without the fast path, and beside memory mode.

pub(crate) mod faults;
pub(super) mod side;
pub(crate) mod threads;

use anyhow::{Result, bail};

use super::servers::{KEYS, MANY_KEYS, VALUE_BYTES, Work, peer_version};
use super::zones::{DATA_BYTES, NEAR};
use crate::Options;
use crate::measured::run_for;
use crate::network::Link;
use crate::table::{Cell, Table};
use electrode_load::median;
use side::{Files, Side};

/// A departure from three replicas with this machine's disk and cleartext clients, for all sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    Plain,
    Tls,
    Five,
    SlowDisks,
}

const VARIANTS: [(&str, Variant); 4] = [
    ("plain", Variant::Plain),
    ("tls", Variant::Tls),
    ("five", Variant::Five),
    ("slow-disks", Variant::SlowDisks),
];

/// What the rows share that run on the same servers.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Setting {
    link: Link,
    keys: usize,
    value_bytes: usize,
    /// Whether the peer has an AOF.
    has_log: bool,
}

const LARGE: Setting = Setting {
    link: NEAR,
    keys: MANY_KEYS,
    value_bytes: VALUE_BYTES,
    has_log: false,
};
const SMALL: Setting = Setting {
    link: Link::Veth,
    keys: KEYS,
    has_log: true,
    ..LARGE
};
const MEDIUM: Setting = Setting {
    keys: 100_000,
    ..LARGE
};
const MEDIUM_ON_VETH: Setting = Setting {
    link: Link::Veth,
    ..MEDIUM
};

const fn of_long_values(value_bytes: usize) -> Setting {
    Setting {
        link: NEAR,
        keys: DATA_BYTES / value_bytes,
        value_bytes,
        has_log: true,
    }
}

/// Setting, command, connections and pipeline.
const ROWS: [(Setting, Work, usize, usize); 15] = [
    (LARGE, Work::Set, 50, 1),
    (LARGE, Work::Set, 50, 16),
    (LARGE, Work::Get, 1, 1),
    (LARGE, Work::Get, 50, 1),
    (LARGE, Work::Get, 50, 16),
    (SMALL, Work::Set, 1, 1),
    (SMALL, Work::Set, 8, 1),
    (SMALL, Work::Set, 50, 1),
    (SMALL, Work::Set, 50, 16),
    (LARGE, Work::Creation, 50, 16),
    (MEDIUM, Work::Creation, 50, 16),
    (MEDIUM_ON_VETH, Work::Get, 200, 1),
    (of_long_values(16 << 10), Work::Set, 50, 1),
    (of_long_values(1_000_000), Work::Set, 8, 1),
    (MEDIUM_ON_VETH, Work::Get, 4, 1),
];

/// The wanted rows of one setting.
fn measure_setting(
    options: &Options,
    (name, variant): (&str, Variant),
    setting: Setting,
) -> Result<Vec<Vec<Cell>>> {
    let is_wanted = |number| options.row.is_empty() || options.row.contains(&number);
    let rows: Vec<_> = (1..)
        .zip(ROWS)
        .filter(|(number, row)| row.0 == setting && is_wanted(*number))
        .collect();
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let Setting {
        link,
        keys,
        value_bytes,
        has_log,
    } = setting;
    let link_name = if link == NEAR { "1 ms" } else { "veth" };
    let files = Files::make(variant)?;
    let ours = |programs, durability| Side::ours(options, &files, link, (programs, durability));
    let mut sides = vec![ours("auto", None)?, Side::peer(&files, link, has_log)?];
    if !options.only_peer {
        sides.push(ours("auto", Some("memory"))?);
        sides.extend((link != NEAR).then(|| ours("none", None)).transpose()?);
    }
    sides.iter().try_for_each(|side| side.fill(keys))?;
    let mut table = Vec::new();
    for (_, (_, work, connections, pipeline)) in rows {
        let (mut rates, mut tails) = (vec![Vec::new(); sides.len()], vec![Vec::new(); sides.len()]);
        let mut steps = Vec::new();
        for round in 0..options.rounds(3) {
            if round == 0 || work == Work::Creation {
                let own = work.steps_of(round, pipeline, (keys, value_bytes));
                steps = sides.iter().map(|side| side.adapt(work, &own)).collect();
            }
            for (at, (side, steps)) in sides.iter().zip(&steps).enumerate() {
                let replies = run_for(side.load(connections, steps.clone())?, options.seconds(2))?;
                rates[at].push(replies.rate() * pipeline as f64);
                tails[at].push(replies.latency(999).as_secs_f64() * 1000.0);
            }
        }
        let mut cells = Vec::from([name, link_name, work.name()].map(Cell::text));
        cells.extend([connections, pipeline].map(Cell::count));
        cells.extend(
            rates[..2]
                .iter()
                .map(|rates| Cell::whole(median(rates.clone()))),
        );
        cells.extend((1..4).map(|at| {
            rates
                .get(at)
                .map_or(Cell::text(""), |other| Cell::ratio(&rates[0], other))
        }));
        cells.extend([keys, value_bytes].map(Cell::count));
        cells.extend((tails[..2].iter()).map(|ms| Cell::Number(median(ms.clone()), 2)));
        eprintln!(
            "{}",
            cells
                .iter()
                .map(Cell::to_string)
                .collect::<Vec<_>>()
                .join(" | ")
        );
        table.push(cells);
    }
    Ok(table)
}

fn wanted_variants(options: &Options) -> Result<Vec<(&'static str, Variant)>> {
    let names = VARIANTS.map(|(name, _)| name);
    if let Some(unknown) = options
        .variant
        .iter()
        .find(|it| !names.contains(&it.as_str()))
    {
        bail!("--variant {unknown}: expected one of {}", names.join(", "));
    }
    let is_wanted =
        |name| options.variant.is_empty() || options.variant.iter().any(|it| it == name);
    Ok(VARIANTS
        .into_iter()
        .filter(|(name, _)| is_wanted(*name))
        .collect())
}

pub(crate) fn measure(options: &Options) -> Result<Table> {
    if let Some(row) = options.row.iter().find(|it| !(1..=ROWS.len()).contains(it)) {
        bail!("--row {row}: from 1 to {}", ROWS.len());
    }
    let mut rows = Vec::new();
    for variant in wanted_variants(options)? {
        for (at, (setting, ..)) in ROWS.iter().enumerate() {
            if ROWS[..at].iter().all(|earlier| earlier.0 != *setting) {
                rows.extend(measure_setting(options, variant, *setting)?);
            }
        }
    }
    Ok(Table {
        setting: format!(
            "the flags of production.md, adaptive durability and read leases, with its key, encryption and user; the peer with a WAIT for a majority after each pipeline, and \
             with `appendfsync everysec` for {KEYS} keys or fewer; commands per second, medians of {} rounds of {} s, in turn",
            options.rounds(3),
            options.seconds(2).as_secs()
        ),
        columns: vec![
            "variant",
            "link",
            "command",
            "connections",
            "pipeline",
            "Electrode",
            "peer",
            "ratio",
            "to memory mode",
            "to no fast path",
            "keys",
            "bytes",
            "p99.9, ms",
            "peer's, ms",
        ],
        rows,
        notes: vec![format!("The peer is {}.", peer_version())],
    })
}
