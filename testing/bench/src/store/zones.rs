//! Values of all sizes over links with delay, beside Valkey with two replicas and WAIT.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use electrode_load::median;

use super::servers::{self, KEYS, MANY_KEYS, Servers, Setup, VALUE_BYTES, Work, cpu_time};
use crate::Options;
use crate::measured::{REPLICAS, run_for};
use crate::network::{Link, Zones};
use crate::table::{Cell, Table};

/// Long values get fewer keys, so that all have at most so many bytes.
pub(super) const DATA_BYTES: usize = 100_000_000;

const KIB: usize = 1 << 10;

/// The link between three zones of a region.
pub(super) const NEAR: Link = Link::Zones(Zones {
    round_trip: Duration::from_millis(1),
    mtu: 1500,
    loss: 0,
});

/// Connections, commands that each sends at once, and bytes of a value.
type Shape = (usize, usize, usize);

/// Our set-up, the work, its shape, our link, and the number of keys.
type Row = (Setup, Work, Shape, Link, usize);

/// Short values have many keys, and long ones few.
fn row(setup: Setup, work: Work, shape: Shape, link: Link) -> Row {
    let keys = match (work, shape) {
        (Work::Eval, _) => 1,
        (_, (_, _, ..=100)) => MANY_KEYS,
        (_, (_, _, bytes)) => KEYS.min(DATA_BYTES / bytes),
    };
    (setup, work, shape, link, keys)
}

fn rows() -> Vec<Row> {
    let zones = |ms, mtu, loss| {
        let round_trip = Duration::from_millis(ms);
        Link::Zones(Zones {
            round_trip,
            mtu,
            loss,
        })
    };
    let (near, set) = (NEAR, |shape, link| row(Setup::Ours, Work::Set, shape, link));
    let encrypted = |shape, link| row(Setup::OursEncrypted, Work::Set, shape, link);
    vec![
        set((1, 1, 64), Link::Lan),
        set((50, 1, 64), Link::Lan),
        set((50, 1, 64), near),
        set((50, 16, 64), near),
        set((50, 16, 64), zones(1, 1460, 0)),
        set((50, 16, KIB), near),
        set((50, 1, 4 * KIB), zones(1, 1460, 0)),
        set((50, 1, 16 * KIB), near),
        set((50, 1, 16 * KIB), zones(20, 1500, 0)),
        set((50, 1, 16 * KIB), zones(1, 1450, 0)),
        set((50, 1, 16 * KIB), zones(1, 9001, 0)),
        set((50, 1, 16 * KIB), zones(1, 1500, 1000)),
        set((8, 1, 1_000_000), near),
        row(Setup::OursPlain, Work::Set, (50, 1, 16 * KIB), Link::Veth),
        set((50, 1, 16 * KIB), Link::Lan),
        row(Setup::Ours, Work::Eval, (20, 1, 64), near),
        row(Setup::Ours, Work::Get, (1, 1, 64), near),
        row(Setup::OursWithLeases, Work::Get, (1, 1, 64), near),
        set((1, 64, 16 * KIB), near),
        set((1, 64, 16 * KIB), zones(20, 1500, 0)),
        set((50, 1, 64), zones(20, 1500, 0)),
        encrypted((50, 1, 64), Link::Lan),
        encrypted((50, 1, 64), near),
        encrypted((50, 16, 64), near),
        encrypted((50, 1, KIB), near),
        encrypted((50, 16, KIB), near),
        encrypted((50, 1, 16 * KIB), near),
        set((50, 64, 64), near),
        row(Setup::OursWithLeases, Work::Get, (50, 1, 64), near),
        row(Setup::OursWithLeases, Work::Get, (50, 16, 64), near),
        row(Setup::Ours, Work::Transaction, (50, 16, 16), near),
        (Setup::Ours, Work::Transaction, (1, 32, 16), near, KEYS),
        (Setup::Ours, Work::Set, (1, 2000, 64), near, KEYS),
    ]
}

/// The peer's link and its name. On veth any XDP program ends segmentation offloads. The peer gets one
/// only in the row that shows that floor.
fn link_of_peer((_, _, (_, _, bytes), link, _): Row) -> (Link, String) {
    match link {
        Link::Lan if bytes > KIB => (Link::Filtered, "veth, both with XDP".into()),
        Link::Zones(Zones {
            round_trip,
            mtu,
            loss,
        }) => {
            let mut name = format!("{} ms", round_trip.as_millis());
            name.extend((mtu != 1500).then(|| format!(", MTU {mtu}")));
            name.extend((loss > 0).then(|| format!(", {} % loss", loss as f64 / 1e4)));
            (link, name)
        }
        _ => (Link::Veth, "veth".into()),
    }
}

/// A side's figures in each round.
#[derive(Clone, Debug, Default)]
pub(super) struct Rounds {
    /// Commands per second.
    pub(super) rates: Vec<f64>,
    /// The primary's CPU time for a command, in microseconds.
    pub(super) cpu: Vec<f64>,
}

/// A side has servers, their work, and a number of keys. Returns the rounds of each.
pub(super) fn measure_sides(
    sides: &[(&Servers, Work, usize)],
    (connections, pipeline, bytes): Shape,
    rounds: usize,
    length: Duration,
) -> Result<Vec<Rounds>> {
    let prepare = |&(servers, work, keys): &(&Servers, Work, usize)| {
        anyhow::Ok((
            servers.process_ids()?[0],
            work.steps(pipeline, (keys, bytes)),
            Rounds::default(),
        ))
    };
    let mut all = sides.iter().map(prepare).collect::<Result<Vec<_>>>()?;
    // The first round fills the memory, and isn't counted.
    for round in 0..=rounds {
        for ((servers, ..), (primary, steps, samples)) in sides.iter().zip(&mut all) {
            let before = cpu_time(&[*primary])?;
            let replies = run_for(servers.load_of(connections, steps.clone())?, length)?;
            let micros = cpu_time(&[*primary])?.saturating_sub(before) as f64 / 1000.0;
            if round > 0 {
                samples.rates.push(replies.rate() * pipeline as f64);
                (samples.cpu).push(micros / (replies.count() * pipeline) as f64);
            }
        }
    }
    Ok(all.into_iter().map(|(_, _, samples)| samples).collect())
}

/// Measures both sides of each row in turn.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds, all) = (options.rounds(3), options.seconds(2), rows());
    if let Some(row) = options.row.iter().find(|it| !(1..=all.len()).contains(it)) {
        bail!("--row {row}: from 1 to {}", all.len());
    }
    let is_wanted = |number: &usize| options.row.is_empty() || options.row.contains(number);
    let (peer_version, mut table) = (
        match &options.other {
            Some(binary) => format!(
                "The peer is Electrode's {}, which needs no WAIT.",
                binary.display()
            ),
            None => format!("The peer is {}.", servers::peer_version()),
        },
        Vec::new(),
    );
    for (_, row) in (1..).zip(all).filter(|(number, _)| is_wanted(number)) {
        let (setup, work, (connections, pipeline, bytes), link, keys) = row;
        let keys = options
            .keys
            .map_or(keys, |most| keys.min(most.get() as usize));
        let (peer_link, link_name) = link_of_peer(row);
        let encrypts = setup == Setup::OursEncrypted;
        let peer_setup = if encrypts {
            Setup::PeerWithTls
        } else {
            Setup::Peer
        };
        let (peer, peer_work) = match options.other.clone() {
            None => (
                Servers::peer_on(peer_link, peer_setup)?.context(peer_version.clone())?,
                work.and_wait(),
            ),
            binary => (
                Servers::ours_on(
                    link,
                    &Options {
                        binary,
                        ..options.clone()
                    },
                    setup,
                )?,
                work,
            ),
        };
        let (filled, value) = (keys.max(KEYS), work.first_value(VALUE_BYTES));
        let ours = Servers::ours_on(link, options, setup)?;
        let mut sides = vec![
            (ours.filled_with(filled, &value)?, work),
            (peer.filled_with(filled, &value)?, peer_work),
        ];
        if encrypts && options.other.is_none() {
            let cleartext = Servers::ours_on(link, options, Setup::Ours)?;
            sides.push((cleartext.filled_with(filled, &value)?, work));
        }
        let sides: Vec<_> = sides.iter().map(|it| (&it.0, it.1, keys)).collect();
        let figures = measure_sides(&sides, (connections, pipeline, bytes), rounds, seconds)?;
        let [(ours, our_cpu), (other, other_cpu)] = [&figures[0], &figures[1]]
            .map(|side| (median(side.rates.clone()), median(side.cpu.clone())));
        let ratio = Cell::ratio(&figures[0].rates, &figures[1].rates);
        let name = match setup {
            Setup::OursPlain => format!("{}, plain", work.name()),
            Setup::OursWithLeases => format!("{} with read leases", work.name()),
            Setup::OursEncrypted if options.other.is_some() => {
                format!("{}, encrypted", work.name())
            }
            Setup::OursEncrypted => format!(
                "{}, encrypted ({:.2} of cleartext)",
                work.name(),
                ours / median(figures[2].rates.clone())
            ),
            _ => work.name().to_owned(),
        };
        eprintln!(
            "{name}, {connections} x {pipeline} x {bytes}, {link_name}: {ours:.0} / {other:.0} = {ratio}; CPU {our_cpu:.2} / {other_cpu:.2} µs"
        );
        let mut cells = vec![Cell::text(name)];
        cells.extend([connections, pipeline, bytes].map(Cell::count));
        cells.extend([
            Cell::text(link_name),
            Cell::whole(ours),
            Cell::whole(other),
            ratio,
            Cell::count(keys),
            Cell::Number(our_cpu, 2),
            Cell::Number(other_cpu, 2),
        ]);
        table.push(cells);
    }
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas, the peer with one WAIT per pipeline; commands per second, medians of {rounds} rounds of {} s, in turn",
            seconds.as_secs()
        ),
        columns: vec![
            "command",
            "connections",
            "pipeline",
            "bytes",
            "link",
            "Electrode",
            "peer",
            "ratio",
            "keys",
            "primary's CPU, µs",
            "peer's, µs",
        ],
        rows: table,
        notes: vec![peer_version],
    })
}
