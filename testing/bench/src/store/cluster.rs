//! A cluster beside Valkey's: a primary's death, a move of slots, and CPU per command with more groups.

mod nodes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use electrode_load::median;
use electrode_store::slot::{SLOTS, slot_of};
use electrode_vr::SplitMix64;

use super::servers::{cpu_time, peer_version};
use crate::Options;
use crate::measured::{STARTS, until_started};
use crate::network::{Link, Zones};
use crate::table::{Cell, Table};
use nodes::{Nodes, Side, connect};

/// Valkey with its default `cluster-node-timeout`.
const PEER: Side = Side::Peer(15_000);

/// Commands that a connection sends at once.
const PIPELINE: usize = 16;

/// A writer tries the next server after this time without a reply.
const TIMEOUT: Duration = Duration::from_millis(100);

/// The time between two pipelines of a group while CPU is measured.
const PACE: Duration = Duration::from_millis(4);

/// Equal shares of the slots.
fn shares(count: u16) -> Vec<Range<u16>> {
    let start = |at: u16| (u32::from(at) * u32::from(SLOTS) / u32::from(count)) as u16;
    (0..count).map(|at| start(at)..start(at + 1)).collect()
}

/// A hash tag of one of these slots.
fn tag(slots: &Range<u16>) -> String {
    let mut tags = (0..u32::MAX).map(|it| format!("{{{it}}}"));
    tags.find(|it| slots.contains(&slot_of(it.as_bytes())))
        .unwrap_or_default()
}

/// What a writer has seen.
#[derive(Default)]
struct Written {
    /// The acknowledged value of its counter.
    count: u64,
    /// Acknowledged increments that a later reply didn't include.
    lost: u64,
    replies: Vec<Instant>,
    server: Option<SocketAddr>,
}

/// The replies to the increments. The library's own method would wait for its timeout once for each command.
fn exchange(connection: &mut redis::Connection, commands: &[u8], pairs: usize) -> Result<Vec<u64>> {
    connection.send_packed_command(commands)?;
    let pair = |_| {
        connection.recv_response()?.extract_error()?;
        Ok(redis::from_redis_value(connection.recv_response()?)?)
    };
    (0..pairs).map(pair).collect()
}

/// What a writer sends before each `INCR`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    /// `SET` with 1 KiB.
    Values,
    /// `SPOP` of the set that has its hash tag as its name.
    Members,
}

/// Sends pipelines of that and `INCR` to whichever of these servers takes them, until it is stopped.
fn write(
    key: &str,
    (pairs, load): (usize, Load),
    servers: &[SocketAddr],
    stop: &AtomicBool,
) -> Written {
    let (mut written, mut pipeline) = (Written::default(), redis::pipe());
    for _ in 0..pairs {
        match load {
            Load::Values => pipeline.set(format!("{key}:value"), "v".repeat(1024)),
            Load::Members => pipeline.spop(tag(&(0..100))),
        };
        pipeline.ignore().incr(key, 1);
    }
    let commands = pipeline.get_packed_pipeline();
    let timeout = if pairs == 1 { STARTS } else { TIMEOUT };
    for address in servers
        .iter()
        .cycle()
        .take_while(|_| !stop.load(Ordering::Relaxed))
    {
        let Ok(mut connection) = connect(*address, timeout) else {
            continue;
        };
        while let Ok(counts) = exchange(&mut connection, &commands, pairs) {
            written.lost += (written.count + 1).saturating_sub(counts[0]);
            (written.count, written.server) = (counts[pairs - 1], Some(*address));
            written.replies.push(Instant::now());
            if stop.load(Ordering::Relaxed) {
                break;
            }
        }
        thread::sleep(Duration::from_millis(1));
    }
    written
}

/// Runs `event` beside writers. Returns the writes that were lost, and the longest time without a reply, in ms.
fn beside_writers(
    nodes: &mut Nodes,
    (count, pairs, load): (usize, usize, Load),
    servers: &[SocketAddr],
    event: impl FnOnce(&mut Nodes) -> Result<()>,
) -> Result<[f64; 2]> {
    let (stop, client, tag) = (AtomicBool::new(false), nodes.client.clone(), tag(&(0..100)));
    let all = thread::scope(|scope| {
        let writer = |number: usize| {
            let (key, client, stop) = (format!("{tag}{number}"), &client, &stop);
            scope.spawn(move || client.in_namespace(|| write(&key, (pairs, load), servers, stop)))
        };
        let writers: Vec<_> = (0..count).map(writer).collect();
        thread::sleep(Duration::from_secs(1));
        let outcome = event(nodes);
        thread::sleep(Duration::from_secs(1));
        stop.store(true, Ordering::Relaxed);
        let ended = writers
            .into_iter()
            .map(|it| Ok(it.join().map_err(|_| anyhow!("a writer has failed"))??));
        let all: Result<Vec<Written>> = ended.collect();
        outcome.and(all)
    })?;
    ensure!(
        all.iter()
            .all(|it| it.server.is_some_and(|it| it != servers[0])),
        "a writer hasn't changed its server"
    );
    let mut replies: Vec<Instant> = all
        .iter()
        .flat_map(|it| it.replies.iter().copied())
        .collect();
    replies.sort();
    let gap = replies
        .windows(2)
        .map(|it| it[1] - it[0])
        .max()
        .context("no replies")?;
    // Each lost increment had a SET before it.
    Ok([
        2.0 * all.iter().map(|it| it.lost).sum::<u64>() as f64,
        gap.as_secs_f64() * 1e3,
    ])
}

fn death(options: &Options, side: Side, after_partition: bool) -> Result<Vec<f64>> {
    let mut nodes = Nodes::start(options, side, &shares(3))?;
    let (primary, mut servers) = (nodes.primary(0)?, nodes.addresses(0));
    servers.rotate_left(primary);
    let figures = beside_writers(
        &mut nodes,
        (8, PIPELINE / 2, Load::Values),
        &servers,
        |nodes| {
            if after_partition {
                nodes.isolate(primary)?;
                thread::sleep(Duration::from_secs(1));
            }
            nodes.cut_power(primary)?;
            let set = format!("set {} 1", tag(&(0..100)));
            until_started("a new primary", || {
                nodes
                    .ask(servers[1], &set)
                    .or_else(|_| nodes.ask(servers[2], &set))
            })
        },
    );
    Ok(figures?.into())
}

/// Stores values that compress little.
fn fill(nodes: &Nodes, mib: u32, bytes: usize) -> Result<()> {
    let (mut connection, mut random) = (nodes.connect(nodes.primary_address(0)?)?, SplitMix64(1));
    let noise: Vec<u8> = (0..1 << 20).map(|_| random.next() as u8).collect();
    let at_once = (1 << 20) / bytes;
    for first in (0..mib as usize).map(|it| it * at_once) {
        let mut pipeline = redis::pipe();
        for key in first..first + at_once {
            let value = &noise[random.next() as usize % (noise.len() - bytes)..][..bytes];
            pipeline.set(format!("key:{key}"), value).ignore();
        }
        pipeline.exec(&mut connection)?;
    }
    Ok(redis::cmd("wait").arg(&[2, 0]).exec(&mut connection)?)
}

/// Stores a set of a million members.
fn fill_set(nodes: &Nodes) -> Result<()> {
    let (mut connection, key) = (nodes.connect(nodes.primary_address(0)?)?, tag(&(0..100)));
    for part in 0..100 {
        let members: Vec<_> = (0..10_000)
            .map(|it| format!("member:{part}:{it}"))
            .collect();
        redis::cmd("sadd")
            .arg(&key)
            .arg(members)
            .exec(&mut connection)?;
    }
    Ok(redis::cmd("wait").arg(&[2, 0]).exec(&mut connection)?)
}

/// Moves values of so many bytes, or else a set that keeps changing, over 1 ms.
fn migration(options: &Options, side: Side, bytes: Option<usize>) -> Result<Vec<f64>> {
    let zones = Link::Zones(Zones {
        round_trip: Duration::from_millis(1),
        mtu: 1500,
        loss: 0,
    });
    let (link, writers) = bytes.map_or((zones, (8, 1, Load::Members)), |_| {
        (Link::Lan, (1, 1, Load::Values))
    });
    let mut nodes = Nodes::start_over(link, options, side, &[0..SLOTS, 0..0])?;
    bytes.map_or_else(
        || fill_set(&nodes),
        |bytes| fill(&nodes, options.state_mib, bytes),
    )?;
    let (servers, mut took) = (
        [nodes.primary_address(0)?, nodes.primary_address(1)?],
        Duration::ZERO,
    );
    let [lost, gap] = beside_writers(&mut nodes, writers, &servers, |nodes| {
        let (id, begun): (String, _) = (nodes.ask(servers[1], "cluster myid")?, Instant::now());
        nodes.ask::<()>(
            servers[0],
            &format!("cluster migrateslots slotsrange 0 {} node {id}", SLOTS / 3),
        )?;
        while begun.elapsed() < STARTS {
            thread::sleep(Duration::from_millis(20));
            let moves: Vec<BTreeMap<String, String>> =
                nodes.ask(servers[0], "cluster getslotmigrations")?;
            took = begun.elapsed();
            match moves
                .first()
                .and_then(|it| it.get("state"))
                .map(String::as_str)
            {
                Some("success") => return Ok(()),
                Some("failed") => bail!("the move has failed: {moves:?}"),
                _ => {}
            }
        }
        bail!("the move hasn't ended after {STARTS:?}")
    })?;
    ensure!(lost == 0.0, "the move has lost {lost} writes");
    Ok(vec![took.as_secs_f64() * 1e3, gap])
}

/// The replicas' CPU time for a command, in ns, while each group gets a pipeline of `SET` at the same pace.
fn cost(options: &Options, side: Side, groups: u16) -> Result<Vec<f64>> {
    let nodes = Nodes::start(options, side, &shares(groups))?;
    let writer = |(shard, slots): (usize, &Range<u16>)| {
        let (mut pipeline, tag) = (redis::pipe(), tag(slots));
        (0..PIPELINE).for_each(|it| _ = pipeline.set(format!("{tag}{it}"), "v".repeat(64)));
        Ok((
            nodes.connect(nodes.primary_address(shard)?)?,
            pipeline.get_packed_pipeline(),
        ))
    };
    let mut writers = shares(groups)
        .iter()
        .enumerate()
        .map(writer)
        .collect::<Result<Vec<_>>>()?;
    let mut run = |length: Duration| {
        let (begun, turns) = (
            Instant::now(),
            (length.as_micros() / PACE.as_micros()) as u32,
        );
        for turn in 0..turns {
            thread::sleep((begun + PACE * turn).saturating_duration_since(Instant::now()));
            for (connection, commands) in &mut writers {
                connection.send_packed_command(commands)?;
            }
            for (connection, _) in &mut writers {
                (0..PIPELINE)
                    .try_for_each(|_| connection.recv_response()?.extract_error().map(drop))?;
            }
        }
        ensure!(
            begun.elapsed() < length * 21 / 20,
            "this machine doesn't keep the pace with {groups} groups"
        );
        Ok(f64::from(turns) * f64::from(groups) * PIPELINE as f64)
    };
    run(Duration::from_secs(2))?;
    let before = cpu_time(&nodes.process_ids())?;
    let commands = run(options.seconds(5))?;
    Ok(vec![
        (cpu_time(&nodes.process_ids())? - before) as f64 / commands,
    ])
}

/// Measures a side once.
type Run<'a> = Box<dyn Fn() -> Result<Vec<f64>> + 'a>;

/// The names of an experiment's figures, and its sides.
type Experiment<'a> = (&'static [&'static str], Vec<(&'static str, Run<'a>)>);

fn experiments(options: &Options) -> [Experiment<'_>; 6] {
    let deaths = |after_partition| {
        let side = |(name, side)| {
            (
                name,
                Box::new(move || death(options, side, after_partition)) as Run<'_>,
            )
        };
        [
            ("Electrode", Side::Ours),
            ("peer", PEER),
            ("peer, cluster-node-timeout 500", Side::Peer(500)),
        ]
        .map(side)
        .into()
    };
    let cost = |name, side, groups| {
        (
            name,
            Box::new(move || cost(options, side, groups)) as Run<'_>,
        )
    };
    let moves = |bytes| {
        let side = |(name, side)| {
            (
                name,
                Box::new(move || migration(options, side, bytes)) as Run<'_>,
            )
        };
        [("Electrode", Side::Ours), ("peer", PEER)].map(side).into()
    };
    [
        (
            &[
                "a primary's death: writes lost",
                "a primary's death: gap, ms",
            ],
            deaths(false),
        ),
        (
            &[
                "a death after a partition of 1 s: writes lost",
                "a death after a partition of 1 s: gap, ms",
            ],
            deaths(true),
        ),
        (
            &[
                "a move, values of 1 KiB: time, ms",
                "a move, values of 1 KiB: gap, ms",
            ],
            moves(Some(1 << 10)),
        ),
        (
            &[
                "a move, values of 16 KiB: time, ms",
                "a move, values of 16 KiB: gap, ms",
            ],
            moves(Some(16 << 10)),
        ),
        (
            &["replicas' CPU per SET, ns"],
            vec![
                cost("no cluster", Side::OursAlone, 1),
                cost("1 group", Side::Ours, 1),
                cost("8 groups", Side::Ours, 8),
            ],
        ),
        (
            &[
                "a move of a changing set, over 1 ms: time, ms",
                "a move of a changing set, over 1 ms: gap, ms",
            ],
            moves(None),
        ),
    ]
}

/// Measures the sides of each experiment in turn, each time in a new cluster.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, mut rows) = (options.rounds(3), Vec::new());
    let all = (1..).zip(experiments(options));
    for (_, (figures, sides)) in
        all.filter(|(row, _)| options.row.is_empty() || options.row.contains(row))
    {
        let mut samples = vec![Vec::new(); sides.len()];
        for _ in 0..rounds {
            for ((name, run), samples) in sides.iter().zip(&mut samples) {
                let sample = run()?;
                eprintln!("{}, {name}: {sample:.0?}", figures[0]);
                samples.push(sample);
            }
        }
        for (at, figure) in figures.iter().enumerate() {
            for ((name, _), samples) in sides.iter().zip(&samples) {
                let values = || samples.iter().map(|it| it[at]);
                let (median, most) = (
                    Cell::whole(median(values())),
                    Cell::whole(values().fold(0.0, f64::max)),
                );
                let least = Cell::whole(values().fold(f64::MAX, f64::min));
                rows.push(vec![
                    Cell::text(*figure),
                    Cell::text(*name),
                    median,
                    least,
                    most,
                ]);
            }
        }
    }
    Ok(Table {
        setting: format!(
            "3 servers for each shard; a move takes a third of {} MiB; {rounds} rounds, in turn",
            options.state_mib
        ),
        columns: vec!["figure", "side", "median", "lowest", "highest"],
        rows,
        notes: vec![format!("The peer is {}.", peer_version())],
    })
}
