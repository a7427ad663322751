//! `electrode import --cut-over` and `--stop-following`: the end of following.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use electrode::Client;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::connection::{Connection, shown};
use super::nodes::{self, Node};
use super::position::{Offset, Offsets, Position};
use super::routes::layout;
use super::sentinels::{self, Sentinel};
use super::target::{Batch, Moved, Target as _};
use super::writer::Mode;
use super::writers::Writers;
use super::{Destination, Failure, Source};

/// The source is paused when the group has caught up within this time, or has caught up so often.
const CLOSE: (Duration, u32) = (Duration::from_millis(100), 10);

/// How long the source's writes may wait for the group. If this process dies, they wait twice as long.
const LAST_WRITE: Duration = Duration::from_secs(5);

/// How long they are paused after the cut-over: until the operator stops the server.
const FOR_GOOD: Duration = Duration::from_hours(24 * 365);

const POLL: Duration = Duration::from_millis(5);

const INTERRUPTED: &str = "a cut-over or --stop-following was interrupted after some shards had stopped following. Finish it \
    with --stop-following. After a cut-over they have every write, unless the source has taken more since: then empty them, and \
    follow again";

const IN_USE: &str = "the group follows no server, and has keys. If an earlier cut-over has succeeded, switch the clients. \
    Otherwise delete those keys, since only an empty group can follow";

const NOT_FOLLOWING: &str = "the group follows no server; `electrode import --follow` starts that";

/// The end of a master's replication stream.
fn end_of(source: &mut Connection) -> Result<Offset> {
    let info = source.info("replication")?;
    let field = |name: &str| {
        let value = info
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.with_context(|| {
            format!("INFO has no {name}; if this is a Sentinel, give its master's URL")
        })
    };
    ensure!(
        field("role")? == "master",
        "it is a replica; cut over at its master, {}:{}",
        shown(field("master_host")?),
        shown(field("master_port")?)
    );
    Ok(Offset {
        id: field("master_replid")?.to_owned(),
        bytes: field("master_repl_offset")?.parse()?,
        database: 0,
    })
}

/// The followed servers.
struct Masters(Vec<(Node, Connection)>);

impl Masters {
    fn each<T>(&mut self, act: impl Fn(&mut Connection) -> Result<T>) -> Result<Vec<T>> {
        (self.0.iter_mut())
            .map(|(node, connection)| act(connection).with_context(|| node.name()))
            .collect()
    }
}

/// What a group lacks of these ends, if anything.
fn lack(position: &Position, ends: &Offsets) -> Option<String> {
    let at = match position {
        Position::At(at) if at.layout == ends.layout => at,
        Position::At(_) => return Some("the group follows other masters or slots (--cluster is needed for both commands or neither)".into()),
        Position::Loading(_) => return Some("the group is still loading the snapshot".into()),
        Position::Ending => return Some("another cut-over is under way".into()),
        Position::Nowhere => return Some("the group follows no server, and takes writes".into()),
    };
    at.each
        .iter()
        .zip(&ends.each)
        .find_map(|(at, end)| match at.id == end.id {
            true => (at.bytes < end.bytes)
                .then(|| format!("the group is {} bytes behind", end.bytes - at.bytes)),
            false => Some(format!(
                "the group follows the replication ID {}, and this server has {}",
                at.id, end.id
            )),
        })
}

/// Waits until the groups have all that the servers have now.
fn catch_up(
    destination: &Destination,
    masters: &mut Masters,
    timeout: Duration,
    has_failed: &dyn Fn() -> bool,
) -> Result<Vec<Position>> {
    let nodes: Vec<_> = masters.0.iter().map(|it| it.0.clone()).collect();
    let (until, layout) = (Instant::now() + timeout, layout(&nodes, destination));
    let mut ends = Offsets {
        layout,
        each: masters.each(end_of)?,
    };
    loop {
        let positions = destination.positions()?;
        let Some(why) = positions.iter().find_map(|it| lack(it, &ends)) else {
            return Ok(positions);
        };
        ensure!(!has_failed(), "the importer has stopped, and {why}");
        ensure!(
            Instant::now() < until,
            "{}: after {timeout:?} {why}; a cut-over needs a running `electrode import --follow`",
            nodes[0].name()
        );
        // A server gets a new ID when its first replica connects.
        if positions[0].offsets().is_some_and(|at| {
            at.each
                .iter()
                .zip(&ends.each)
                .any(|(at, end)| at.id != end.id)
        }) {
            ends.each = masters.each(end_of)?;
        }
        thread::sleep(POLL);
    }
}

fn pause(source: &mut Connection, time: Duration) -> Result<()> {
    let ms = time.as_millis().to_string();
    let reply = source.call(&[b"CLIENT", b"PAUSE", ms.as_bytes(), b"WRITE"])?;
    ensure!(
        reply == "+OK",
        "CLIENT PAUSE failed: {}. It needs Redis 6.2 and +client|pause. Without it, stop the writers, wait \
         until the importer's offset is the server's master_repl_offset, and use --stop-following",
        shown(&reply)
    );
    Ok(())
}

/// Takes a group from this position or a later one to the next, and returns that. With `needs_all` it fails during a
/// snapshot.
fn leave(
    client: &Client,
    mut position: Position,
    next: &Position,
    needs_all: bool,
) -> Result<Position> {
    while position != *next && position != Position::Nowhere {
        match client.advance(&position, next, &Batch::default()) {
            Err(error) if error.is::<Moved>() => match client.position()? {
                Position::Loading(_) if needs_all => {
                    bail!("the importer is copying all data again")
                }
                later if later == *next || later == Position::Nowhere => break,
                later => position = later,
            },
            done => return done.map(|()| position),
        }
    }
    Ok(position)
}

/// Ends the following, and returns the last positions. Several groups first note that, so an importer doesn't start over.
fn end(
    destination: &Destination,
    positions: Vec<Position>,
    needs_all: bool,
) -> Result<Vec<Position>> {
    let clients = destination.clients();
    let next = if clients.len() == 1 {
        Position::Nowhere
    } else {
        Position::Ending
    };
    let last = (clients.iter().zip(positions))
        .map(|(client, position)| leave(client, position, &next, needs_all));
    let last = last.collect::<Result<_>>()?;
    (clients.iter())
        .try_for_each(|client| leave(client, next.clone(), &Position::Nowhere, false).map(drop))?;
    Ok(last)
}

/// Pauses the servers' writes for good, and returns when the groups have the last one.
fn drain(
    source: &Source,
    is_cluster: bool,
    destination: &Destination,
    sentinels: &mut [Sentinel],
    has_failed: &dyn Fn() -> bool,
) -> Result<(Vec<Position>, Instant), Failure> {
    let nodes = nodes::find(source, is_cluster).with_context(|| source.server.to_string())?;
    let open = |node: &Node| {
        Ok((
            node.clone(),
            node.source.open().with_context(|| node.name())?,
        ))
    };
    let mut masters = Masters(nodes.iter().map(open).collect::<Result<_>>()?);
    for _ in 0..CLOSE.1 {
        let began = Instant::now();
        catch_up(destination, &mut masters, source.timeout, has_failed)?;
        if began.elapsed() < CLOSE.0 {
            break;
        }
    }
    if !sentinels.is_empty() {
        // The rest takes seconds, and the command ends after it. An interruption would leave the source without failover.
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::default()).context("handling signals")?;
        }
    }
    sentinels.iter_mut().try_for_each(Sentinel::suspend)?;
    let paused = Instant::now();
    pause(&mut masters.0[0].1, 2 * LAST_WRITE).with_context(|| nodes[0].name())?;
    let mut drain = || {
        masters.each(|it| pause(it, 2 * LAST_WRITE))?;
        catch_up(destination, &mut masters, LAST_WRITE, has_failed)?;
        masters.each(|it| pause(it, FOR_GOOD))?;
        ensure!(
            nodes::find(source, is_cluster)? == nodes,
            "its masters or slots have changed: repeat the cut-over"
        );
        // The second wait covers writes after a first pause that ran out.
        catch_up(destination, &mut masters, LAST_WRITE, has_failed)
    };
    drain()
        .map(|positions| (positions, paused))
        .map_err(|error| {
            let resume = |node: &Node| {
                node.source
                    .open()
                    .and_then(|mut it| it.call(&[b"CLIENT", b"UNPAUSE"]))
            };
            match nodes
                .iter()
                .filter(|node| !resume(node).is_ok_and(|reply| reply == "+OK"))
                .count()
            {
                0 => error.into(),
                _ => Failure::Paused(error),
            }
        })
}

/// Checks what a cut-over needs, and returns the source's Sentinels.
pub(super) fn prepare(
    source: &Source,
    is_cluster: bool,
    destination: &Destination,
) -> Result<Vec<Sentinel>> {
    if destination
        .positions()?
        .iter()
        .all(|it| *it == Position::Nowhere)
    {
        let writers = Writers::new(destination.clone(), &Mode::Fresh);
        ensure!(writers.occupied_databases()?.is_empty(), IN_USE);
    }
    let look = || {
        if !is_cluster {
            end_of(&mut source.open()?)?;
        }
        sentinels::find(source)
    };
    look().with_context(|| source.server.to_string())
}

/// Fails if a cut-over couldn't begin after the copy. It changes nothing.
pub fn check(source: &Source, is_cluster: bool, destination: &Destination) -> Result<()> {
    prepare(source, is_cluster, &destination.clone().owners_only()).map(drop)
}

/// Pauses the source's writes, waits for the last one, and lets the groups take writes.
/// `has_failed` says whether an importer in this process has stopped.
pub fn run(
    source: &Source,
    is_cluster: bool,
    destination: Destination,
    has_failed: &dyn Fn() -> bool,
) -> Result<(), Failure> {
    let destination = destination.owners_only();
    if destination.positions()?.contains(&Position::Ending) {
        return Err(Failure::Refused(anyhow::Error::msg(INTERRUPTED)));
    }
    let mut sentinels = prepare(source, is_cluster, &destination)?;
    let drained = drain(source, is_cluster, &destination, &mut sentinels, has_failed);
    if let Err(Failure::Refused(_)) = drained {
        sentinels.iter_mut().for_each(Sentinel::resume);
    }
    let (positions, paused) = drained?;
    end(&destination, positions, true).map_err(Failure::Paused)?;
    println!(
        "Switch the clients now: the group has every write, and takes new ones. Writes paused for {} ms.\n\
         {}{} stays paused, so that no write is lost there. Shut it down when its clients have left.",
        paused.elapsed().as_millis(),
        if is_cluster { "The cluster of " } else { "" },
        source.server
    );
    if let Some(first) = sentinels.first() {
        println!(
            "Its Sentinels still name it, and start no failover. If you move back to it, send each `{}` after REPLICAOF NO ONE. \
             Before that they would promote a replica, which would take writes beside the group.",
            first.undo_command()
        );
    }
    Ok(())
}

/// Whether all groups have loaded their snapshots, and apply the source's writes.
pub fn has_loaded(destination: &Destination) -> bool {
    let positions = destination.clone().owners_only().positions();
    positions.is_ok_and(|all| all.iter().all(|it| it.offsets().is_some()))
}

/// Lets the groups take writes, with what they have.
pub fn stop_following(destination: &Destination) -> Result<()> {
    let positions = destination.positions()?;
    ensure!(
        positions.iter().any(|it| *it != Position::Nowhere),
        NOT_FOLLOWING
    );
    let last = end(destination, positions, false)?;
    let offsets = last
        .iter()
        .filter_map(|it| Some(it.offsets()?.each.iter().map(|it| it.bytes).sum::<u64>()));
    match (
        last.iter().any(|it| matches!(it, Position::Loading(_))),
        offsets.min(),
    ) {
        (true, _) => println!("the group has only a part of the source's keys, and takes writes"),
        (_, Some(offset)) => {
            println!("the group has the source's writes up to offset {offset}, and takes new ones")
        }
        (_, None) => println!("the group takes writes"),
    }
    Ok(())
}
