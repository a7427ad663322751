//! Values of all sizes over links with delay, beside Valkey with two replicas and WAIT.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use electrode_load::median;

use super::servers::{self, KEYS, Servers, Setup, Work};
use crate::Options;
use crate::measured::{REPLICAS, run_for};
use crate::network::{Link, Zones};
use crate::table::{Cell, Table};

/// Long values get fewer keys, so that all have at most so many bytes.
const DATA_BYTES: usize = 32 << 20;

const KIB: usize = 1 << 10;

/// The link between three zones of a region.
pub(super) const NEAR: Link = Link::Zones(Zones {
    round_trip: Duration::from_millis(1),
    mtu: 1500,
    loss: 0,
});

/// Connections, commands that each sends at once, and bytes of a value.
type Shape = (usize, usize, usize);

/// Our set-up, the work, its shape, and our link.
type Row = (Setup, Work, Shape, Link);

fn rows() -> Vec<Row> {
    let zones = |ms, mtu, loss| {
        let round_trip = Duration::from_millis(ms);
        Link::Zones(Zones {
            round_trip,
            mtu,
            loss,
        })
    };
    let (near, set) = (NEAR, |shape, link| (Setup::Ours, Work::Set, shape, link));
    let encrypted = |shape, link| (Setup::OursEncrypted, Work::Set, shape, link);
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
        (Setup::OursPlain, Work::Set, (50, 1, 16 * KIB), Link::Veth),
        set((50, 1, 16 * KIB), Link::Lan),
        (Setup::Ours, Work::Eval, (20, 1, 64), near),
        (Setup::Ours, Work::Get, (1, 1, 64), near),
        (Setup::OursWithLeases, Work::Get, (1, 1, 64), near),
        set((1, 64, 16 * KIB), near),
        set((1, 64, 16 * KIB), zones(20, 1500, 0)),
        set((50, 1, 64), zones(20, 1500, 0)),
        encrypted((50, 1, 64), Link::Lan),
        encrypted((50, 1, 64), near),
        encrypted((50, 16, 64), near),
        encrypted((50, 1, KIB), near),
        encrypted((50, 16, KIB), near),
        encrypted((50, 1, 16 * KIB), near),
    ]
}

/// The peer's link and its name. On veth any XDP program ends segmentation offloads. The peer gets one
/// only in the row that shows that floor.
fn link_of_peer((_, _, (_, _, bytes), link): Row) -> (Link, String) {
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

/// Measures both sides of each row in turn.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds, all) = (options.rounds(3), options.seconds(2), rows());
    if let Some(row) = options.row.iter().find(|it| !(1..=all.len()).contains(it)) {
        bail!("--row {row}: from 1 to {}", all.len());
    }
    let is_wanted = |number: &usize| options.row.is_empty() || options.row.contains(number);
    let (peer_version, mut table) = (
        format!("The peer is {}.", servers::peer_version()),
        Vec::new(),
    );
    for (_, row) in (1..).zip(all).filter(|(number, _)| is_wanted(number)) {
        let (setup, work, (connections, pipeline, bytes), link) = row;
        let (peer_link, link_name) = link_of_peer(row);
        let encrypts = setup == Setup::OursEncrypted;
        let peer_setup = if encrypts {
            Setup::PeerWithTls
        } else {
            Setup::Peer
        };
        let peer = Servers::peer_on(peer_link, peer_setup)?.context(peer_version.clone())?;
        let peer_work = match work {
            Work::Set => Work::SetAndWait,
            Work::Eval => Work::EvalAndWait,
            work => work,
        };
        let ours = Servers::ours_on(link, options, setup)?;
        let mut sides = vec![(ours.filled(KEYS)?, work), (peer.filled(KEYS)?, peer_work)];
        if encrypts {
            sides.push((
                Servers::ours_on(link, options, Setup::Ours)?.filled(KEYS)?,
                work,
            ));
        }
        let values = (KEYS.min(DATA_BYTES / bytes), bytes);
        let mut rates = vec![Vec::new(); sides.len()];
        // The first round fills the memory, and isn't counted.
        for round in 0..=rounds {
            for ((servers, work), rates) in sides.iter().zip(&mut rates) {
                let load = servers.load_with(*work, (connections, pipeline), false, values)?;
                let rate = run_for(load, seconds)?.rate() * pipeline as f64;
                rates.extend((round > 0).then_some(rate));
            }
        }
        let rates: Vec<f64> = rates.into_iter().map(median).collect();
        let (ours, other) = (rates[0], rates[1]);
        let name = match setup {
            Setup::OursPlain => format!("{}, plain", work.name()),
            Setup::OursWithLeases => format!("{} with read leases", work.name()),
            Setup::OursEncrypted => format!(
                "{}, encrypted ({:.2} of cleartext)",
                work.name(),
                ours / rates[2]
            ),
            _ => work.name().to_owned(),
        };
        eprintln!(
            "{name}, {connections} x {pipeline} x {bytes}, {link_name}: {ours:.0} / {other:.0} = {:.2}",
            ours / other
        );
        let mut cells = vec![Cell::text(name)];
        cells.extend([connections, pipeline, bytes].map(Cell::count));
        cells.extend([
            Cell::text(link_name),
            Cell::whole(ours),
            Cell::whole(other),
            Cell::Number(ours / other, 2),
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
        ],
        rows: table,
        notes: vec![peer_version],
    })
}
