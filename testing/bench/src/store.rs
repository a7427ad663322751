//! The store through Redis's protocol, beside Valkey with two replicas, and beside etcd.
//!
//! Valkey answers a write before its replicas have it. With `WAIT 1 0` behind the write one of them
//! has it, as with a group of three.

pub(crate) mod cluster;
pub(crate) mod commands;
mod connections;
pub(crate) mod follower;
pub(crate) mod footprint;
pub(crate) mod gain;
pub(crate) mod links;
pub(crate) mod memory;
pub(crate) mod moving;
pub(crate) mod production;
pub(crate) mod reads;
pub(crate) mod resync;
mod servers;
pub(crate) mod skewed;
pub(crate) mod spec;
pub(crate) mod zones;

use anyhow::{Result, bail};
use electrode_load::median;

use crate::Options;
use crate::etcd::Etcd;
use crate::measured::{REPLICAS, run_for};
use crate::table::{Cell, Table};
use servers::{KEYS, Servers, Setup, VALUE_BYTES, Work};

/// What one side of a comparison runs.
#[derive(Clone, Copy, Debug)]
struct Side {
    setup: Setup,
    work: Work,
    /// Whether clients use all replicas, and not only the primary.
    spread: bool,
}

/// A comparison: its name, the connections, the commands that each sends at once, and both sides.
type Row = (&'static str, usize, usize, [Side; 2]);

fn rows() -> Vec<Row> {
    let side = |setup, work| Side {
        setup,
        work,
        spread: false,
    };
    let (set, get, eval) = (
        side(Setup::Ours, Work::Set),
        side(Setup::Ours, Work::Get),
        side(Setup::Ours, Work::Eval),
    );
    let (wait, peer_get) = (
        side(Setup::Peer, Work::SetAndWait),
        side(Setup::Peer, Work::Get),
    );
    let peer_eval = side(Setup::Peer, Work::Eval);
    let on_disk = [
        side(Setup::OursOnDisk, Work::Set),
        side(Setup::PeerOnDisk, Work::SetAndWait),
    ];
    vec![
        ("SET / SET and WAIT", 1, 1, [set, wait]),
        ("SET / SET and WAIT", 50, 1, [set, wait]),
        ("SET / SET, one WAIT per pipeline", 50, 16, [set, wait]),
        (
            "SET / SET without WAIT",
            50,
            1,
            [set, side(Setup::Peer, Work::Set)],
        ),
        ("GET / GET", 1, 1, [get, peer_get]),
        (
            "GET with --read-leases / GET",
            1,
            1,
            [side(Setup::OursWithLeases, Work::Get), peer_get],
        ),
        ("GET / GET", 50, 1, [get, peer_get]),
        ("GET / GET", 50, 16, [get, peer_get]),
        ("EVAL / EVAL, on one key", 1, 1, [eval, peer_eval]),
        ("EVAL / EVAL, on one key", 20, 1, [eval, peer_eval]),
        (
            "SET in disk mode / appendfsync always and WAIT",
            50,
            1,
            on_disk,
        ),
        (
            "SET at all replicas / our SET at the primary",
            50,
            1,
            [
                Side {
                    spread: true,
                    ..set
                },
                set,
            ],
        ),
        (
            "SET / our SET without the fast path",
            50,
            1,
            [set, side(Setup::OursPlain, Work::Set)],
        ),
        (
            "PING / PING",
            1,
            1,
            [side(Setup::Ours, Work::Ping), side(Setup::Peer, Work::Ping)],
        ),
    ]
}

/// Measures both sides of each row in turn.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let (mut table, mut notes) = (
        Vec::new(),
        vec![format!("The peer is {}.", servers::peer_version())],
    );
    let mut running: Vec<Servers> = Vec::new();
    let mut add = |name: &str, connections, pipeline, [ours, other]: [Vec<f64>; 2]| {
        let ratio = Cell::ratio(&ours, &other);
        let (ours, other) = (median(ours), median(other));
        eprintln!("{name}, {connections} x {pipeline}: {ours:.0} / {other:.0} = {ratio}");
        let rates = [ours, other].map(Cell::whole);
        let start = [
            Cell::text(name),
            Cell::count(connections),
            Cell::count(pipeline),
        ];
        table.push(start.into_iter().chain(rates).chain([ratio]).collect());
    };
    let is_wanted = |row: &usize| options.row.is_empty() || options.row.contains(row);
    let etcd_row = rows().len() + 1;
    if let Some(row) = options.row.iter().find(|it| !(1..=etcd_row).contains(it)) {
        bail!("--row {row}: from 1 to {etcd_row}");
    }
    let wanted = (1..).zip(rows()).filter(|(row, _)| is_wanted(row));
    for (_, (name, connections, pipeline, sides)) in wanted {
        // Idle servers would keep the processors awake.
        running.retain(|servers| sides.iter().any(|side| side.setup == servers.setup));
        for side in sides {
            if running.iter().all(|servers| servers.setup != side.setup) {
                running.extend(Servers::start(options, side.setup)?);
            }
        }
        let found = sides.map(|side| running.iter().find(|servers| servers.setup == side.setup));
        let [Some(ours), Some(other)] = found else {
            notes.push(format!("Not measured: {name}."));
            continue;
        };
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..rounds {
            for ((servers, side), rates) in [ours, other].into_iter().zip(sides).zip(&mut rates) {
                let load = servers.load(side.work, (connections, pipeline), side.spread, KEYS)?;
                rates.push(run_for(load, seconds)?.rate() * pipeline as f64);
            }
        }
        add(name, connections, pipeline, rates);
    }
    drop(running);
    match is_wanted(&etcd_row).then(Etcd::start).transpose()? {
        None => {}
        Some(Some(etcd)) => {
            let ours = Servers::ours(options, Setup::Ours)?.filled(KEYS)?;
            let mut rates = [Vec::new(), Vec::new()];
            for _ in 0..rounds {
                rates[0]
                    .push(run_for(ours.load(Work::Set, (50, 1), false, KEYS)?, seconds)?.rate());
                rates[1].push(run_for(etcd.load(50)?, seconds)?.rate());
            }
            add("SET / etcd's put", 50, 1, rates);
        }
        Some(None) => notes.push("etcd isn't installed (Debian package etcd-server).".to_owned()),
    }
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas, {KEYS} keys, values of {VALUE_BYTES} bytes; commands per second, medians of {rounds} rounds of {} s, \
             in turn",
            seconds.as_secs()
        ),
        columns: vec![
            "Electrode / peer",
            "connections",
            "pipeline",
            "Electrode",
            "peer",
            "ratio",
        ],
        rows: table,
        notes,
    })
}
