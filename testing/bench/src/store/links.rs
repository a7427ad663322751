//! Writes over narrow and long links, and how soon a backup that was away catches up.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::servers::{Servers, Setup, Work};
use crate::Options;
use crate::measured::{REPLICAS, run_for};
use crate::network::{Link, Shape, Zones};
use crate::table::{Cell, Table};

/// The round trip in ms, the Mbit/s to the better backup, the other's Mbit/s and further ms, a value's bytes, and connections.
type Row = (u64, u64, (u64, u64), usize, usize);

const ROWS: [Row; 14] = [
    (1, 10, (10, 0), 20_000, 16),
    (150, 10, (10, 0), 20_000, 50),
    (1, 50, (50, 0), 1_000_000, 10),
    (1, 100, (100, 0), 1_000, 200),
    (20, 100, (100, 0), 100_000, 32),
    (150, 100, (100, 0), 100_000, 64),
    (1, 1000, (1000, 0), 100_000, 32),
    (150, 1000, (1000, 0), 1_000_000, 50),
    (1, 1000, (10, 0), 100_000, 32),
    (1, 1000, (1000, 150), 100_000, 32),
    (1, 10, (10, 0), 1_000, 200),
    (150, 10, (10, 0), 1_000, 400),
    (150, 1000, (1000, 0), 100_000, 300),
    (150, 1000, (10, 0), 1_000_000, 50),
];

const KEYS: usize = 50;
const WARM_UP: Duration = Duration::from_secs(3);
const OUTAGE: Duration = Duration::from_secs(2);
/// The most bytes per second that are written meanwhile.
const BESIDE_OUTAGE: f64 = 1e7;
const CATCHES_UP: Duration = Duration::from_secs(60);

/// Waits until the backup has what was committed half a second earlier. Returns how long that took.
fn until_in_step(servers: &Servers, [primary, backup]: [usize; 2]) -> Result<Duration> {
    let (begun, group) = (Instant::now(), &servers.measured()?.group);
    let status = |index| anyhow::Ok(group.reports(&[index])?.remove(0));
    loop {
        let (asked, commit) = (begun.elapsed(), status(primary)?.map(|it| it.commit));
        thread::sleep(Duration::from_millis(500));
        let report = status(backup)?;
        if report
            .zip(commit)
            .is_some_and(|(it, commit)| it.op >= commit && !it.catching_up)
        {
            return Ok(asked);
        }
        ensure!(asked < CATCHES_UP, "the backup doesn't catch up");
    }
}

fn measure_row(options: &Options, row: Row) -> Result<Vec<Cell>> {
    let (round_trip, mbit, (other_mbit, further), bytes, connections) = row;
    let link = Link::Zones(Zones {
        round_trip: Duration::from_millis(round_trip),
        mtu: 1500,
        loss: 0,
    });
    let servers = Servers::ours_on(link, options, Setup::Ours)?;
    let measured = servers.measured()?;
    let primary = measured.wait()?;
    let [better, other] = [1, 2].map(|distance| (primary + distance) % REPLICAS);
    let shape = |mbit, further, is_down| Shape {
        mbit,
        delay: Duration::from_millis(further),
        is_down,
    };
    measured.network.shape(better, shape(mbit, 0, false))?;
    measured
        .network
        .shape(other, shape(other_mbit, further, false))?;
    let views = measured.view_changes();
    let writers = (0..connections).map(|_| servers.writer(Work::Set, (2, bytes)));
    let writers = writers.collect::<Result<Vec<_>>>()?;
    let half = (other_mbit as f64 * 125e3 / 2.0).min(BESIDE_OUTAGE) / bytes as f64;
    let goes_on = AtomicBool::new(true);
    let took = thread::scope(|scope| {
        let writes = scope.spawn(|| at_rate(writers, half, || goes_on.load(Ordering::Relaxed)));
        let took = (|| {
            measured
                .network
                .shape(other, shape(other_mbit, further, true))?;
            thread::sleep(OUTAGE);
            measured
                .network
                .shape(other, shape(other_mbit, further, false))?;
            until_in_step(&servers, [primary, other])
        })();
        goes_on.store(false, Ordering::Relaxed);
        writes.join().expect("a writer doesn't panic").and(took)
    })?;
    let load = servers.load_of(connections, Work::Set.steps(1, (KEYS, bytes)))?;
    let (from, length) = (Instant::now() + WARM_UP, options.seconds(8));
    let replies = run_for(load, WARM_UP + length)?;
    let count = replies
        .times()
        .filter(|(_, came)| (from..from + length).contains(came))
        .count();
    let written = (count * bytes) as f64 / length.as_secs_f64();
    let share = written / (mbit as f64 * 125e3);
    let views = measured.view_changes() - views;
    eprintln!("{row:?}: {share:.2} of the link, {views} view changes, caught up in {took:.1?}");
    let mut cells =
        Vec::from([round_trip, mbit, other_mbit, further].map(|it| Cell::count(it as usize)));
    cells.extend([bytes, connections].map(Cell::count));
    cells.extend([
        Cell::Number(share, 2),
        Cell::count(views as usize),
        Cell::Number(took.as_secs_f64(), 1),
    ]);
    Ok(cells)
}

/// A row for each kind of link.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let is_wanted = |number: &usize| options.row.is_empty() || options.row.contains(number);
    let rows = (1..).zip(ROWS).filter(|(number, _)| is_wanted(number));
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas; SET for {} s. Before that the other backup's link is down for {} s, under writes that fill half of it, up to 10 MB/s",
            options.seconds(8).as_secs(),
            OUTAGE.as_secs()
        ),
        columns: vec![
            "round trip, ms",
            "Mbit/s to a backup",
            "to the other",
            "its further ms",
            "bytes",
            "connections",
            "share of the first link",
            "view changes",
            "caught up after, s",
        ],
        rows: rows
            .map(|(_, row)| measure_row(options, row))
            .collect::<Result<_>>()?,
        notes: Vec::new(),
    })
}

/// Lets the writers write at this rate in all, while `goes_on`. Returns the rate that they reached.
fn at_rate(
    writers: Vec<impl FnMut() -> Result<()> + Send>,
    rate: f64,
    goes_on: impl Fn() -> bool + Sync,
) -> Result<f64> {
    let (begun, started) = (Instant::now(), AtomicU32::new(0));
    thread::scope(|scope| {
        let (started, goes_on) = (&started, &goes_on);
        let threads: Vec<_> = (writers.into_iter())
            .map(|mut write| {
                scope.spawn(move || {
                    while goes_on() {
                        let due = f64::from(started.fetch_add(1, Ordering::Relaxed)) / rate;
                        thread::sleep(Duration::from_secs_f64(due).saturating_sub(begun.elapsed()));
                        write()?;
                    }
                    anyhow::Ok(())
                })
            })
            .collect();
        threads
            .into_iter()
            .try_for_each(|it| it.join().expect("a writer doesn't panic"))
    })?;
    Ok(f64::from(started.into_inner()) / begun.elapsed().as_secs_f64())
}
