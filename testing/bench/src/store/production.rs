//! The set-up of docs/operating/production.md beside Valkey with WAIT, beside itself without the fast path, and beside memory mode.

pub(crate) mod faults;
mod side;
pub(crate) mod threads;

use anyhow::{Result, bail};

use super::servers::{KEYS, MANY_KEYS, VALUE_BYTES, Work, peer_version};
use super::zones::NEAR;
use crate::Options;
use crate::measured::run_for;
use crate::network::Link;
use crate::table::{Cell, Table};
use electrode_load::median;
use side::{Files, Side};

/// A departure from three replicas with this machine's disk and cleartext clients, for all sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Variant {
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

/// Link, command, connections and pipeline.
const ROWS: [(Link, Work, usize, usize); 9] = [
    (NEAR, Work::Set, 50, 1),
    (NEAR, Work::Set, 50, 16),
    (NEAR, Work::Get, 1, 1),
    (NEAR, Work::Get, 50, 1),
    (NEAR, Work::Get, 50, 16),
    (Link::Veth, Work::Set, 1, 1),
    (Link::Veth, Work::Set, 8, 1),
    (Link::Veth, Work::Set, 50, 1),
    (Link::Veth, Work::Set, 50, 16),
];

/// The wanted rows of one link.
fn measure_link(
    options: &Options,
    (name, variant): (&str, Variant),
    link: Link,
) -> Result<Vec<Vec<Cell>>> {
    let is_wanted = |number| options.row.is_empty() || options.row.contains(&number);
    let rows: Vec<_> = (1..)
        .zip(ROWS)
        .filter(|(number, row)| row.0 == link && is_wanted(*number))
        .collect();
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let (link_name, keys) = if link == NEAR {
        ("1 ms", MANY_KEYS)
    } else {
        ("veth", KEYS)
    };
    let files = Files::make(variant)?;
    let ours = |programs, durability| Side::ours(options, &files, link, (programs, durability));
    let mut sides = vec![
        ours("auto", None)?,
        Side::peer(&files, link, link == Link::Veth)?,
        ours("auto", Some("memory"))?,
    ];
    sides.extend((link != NEAR).then(|| ours("none", None)).transpose()?);
    sides.iter().try_for_each(|side| side.fill(keys))?;
    let mut table = Vec::new();
    for (_, (_, work, connections, pipeline)) in rows {
        let steps = work.steps(pipeline, (keys, VALUE_BYTES));
        let steps: Vec<_> = sides.iter().map(|side| side.adapt(work, &steps)).collect();
        let mut rates = vec![Vec::new(); sides.len()];
        for _ in 0..options.rounds(3) {
            for ((side, steps), rates) in sides.iter().zip(&steps).zip(&mut rates) {
                let replies = run_for(side.load(connections, steps.clone())?, options.seconds(2))?;
                rates.push(replies.rate() * pipeline as f64);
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
        rows.extend(measure_link(options, variant, NEAR)?);
        rows.extend(measure_link(options, variant, Link::Veth)?);
    }
    Ok(Table {
        setting: format!(
            "the flags of production.md, with its key, encryption and user; the peer with a WAIT for a majority after each pipeline, and on \
             veth with `appendfsync everysec`; commands per second, medians of {} rounds of {} s, in turn",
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
        ],
        rows,
        notes: vec![format!("The peer is {}.", peer_version())],
    })
}
