//! `electrode import --cut-over` and `--stop-following`: the end of following.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use electrode::Client;

use super::connection::{Connection, shown};
use super::position::{Offset, Position};
use super::target::{Batch, Moved, Target as _};
use super::{Failure, Source};

/// The source is paused when the group has caught up within this time, or has caught up so often.
const CLOSE: (Duration, u32) = (Duration::from_millis(100), 10);

/// How long the source's writes may wait for the group. If this process dies, they wait twice as long.
const LAST_WRITE: Duration = Duration::from_secs(5);

/// How long they are paused after the cut-over: until the operator stops the server.
const FOR_GOOD: Duration = Duration::from_hours(24 * 365);

const POLL: Duration = Duration::from_millis(5);

const NOT_FOLLOWING: &str = "the group follows no server; `electrode import --follow` starts that";

/// The end of a master's replication stream.
fn end_of(source: &mut Connection) -> Result<Offset> {
    let info = source.info("replication")?;
    let field = |name: &str| {
        let value = info
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.with_context(|| format!("INFO has no {name}"))
    };
    ensure!(
        field("role")? == "master",
        "it is a replica; cut over at its master"
    );
    Ok(Offset {
        id: field("master_replid")?.to_owned(),
        bytes: field("master_repl_offset")?.parse()?,
        database: 0,
    })
}

/// Waits until the group has all that the source has now.
fn catch_up(client: &Client, source: &mut Connection, timeout: Duration) -> Result<Position> {
    let (until, mut end) = (Instant::now() + timeout, end_of(source)?);
    loop {
        let position = client.position()?;
        let why = match &position {
            Position::At(at) if at.id != end.id => {
                // A server gets a new ID when its first replica connects.
                end = end_of(source)?;
                format!(
                    "the group follows the replication ID {}, and this server has {}",
                    at.id, end.id
                )
            }
            Position::At(at) if at.bytes >= end.bytes => return Ok(position),
            Position::At(at) => format!("the group is {} bytes behind", end.bytes - at.bytes),
            Position::Loading(_) => "the group is still loading the snapshot".into(),
            Position::Nowhere => "the group follows no server, and takes writes".into(),
        };
        ensure!(
            Instant::now() < until,
            "after {timeout:?} {why}; a cut-over needs a running `electrode import --follow`"
        );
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

/// Ends the following at this position or a later one, and returns that. With `needs_all` it doesn't end
/// during a snapshot.
fn end(client: &Client, mut position: Position, needs_all: bool) -> Result<Position> {
    loop {
        match client.advance(&position, &Position::Nowhere, &Batch::default()) {
            Err(error) if error.is::<Moved>() => match client.position()? {
                Position::Nowhere => return Ok(position),
                Position::Loading(_) if needs_all => {
                    bail!("the importer is copying all data again")
                }
                later => position = later,
            },
            done => return done.map(|()| position),
        }
    }
}

/// Pauses the source's writes, waits for the last one, and lets the group take writes.
pub fn run(source: &Source, client: &Client) -> Result<(), Failure> {
    let name = || source.server.to_string();
    let mut connection = source.open().with_context(name)?;
    if connection.has_sentinels().with_context(name)? {
        let why = "Sentinels watch it. They would take the pause for a failure, and promote a replica that takes writes. Stop them first";
        return Err(anyhow::Error::msg(why).context(name()).into());
    }
    for _ in 0..CLOSE.1 {
        let began = Instant::now();
        catch_up(client, &mut connection, source.timeout).with_context(name)?;
        if began.elapsed() < CLOSE.0 {
            break;
        }
    }
    let paused = Instant::now();
    pause(&mut connection, 2 * LAST_WRITE).with_context(name)?;
    // The second wait covers writes after a first pause that ran out.
    let drained = catch_up(client, &mut connection, LAST_WRITE)
        .and_then(|_| pause(&mut connection, FOR_GOOD))
        .and_then(|()| catch_up(client, &mut connection, LAST_WRITE));
    let position = match drained.with_context(name) {
        Ok(position) => position,
        Err(error) => {
            let resumed = source
                .open()
                .and_then(|mut it| it.call(&[b"CLIENT", b"UNPAUSE"]));
            return Err(match resumed {
                Ok(reply) if reply == "+OK" => error.into(),
                _ => Failure::Paused(error),
            });
        }
    };
    end(client, position, true).map_err(Failure::Paused)?;
    println!(
        "Switch the clients now: the group has every write, and takes new ones. Writes paused for {} ms.\n\
         {} stays paused, so that no write is lost there. Shut it down when its clients have left.",
        paused.elapsed().as_millis(),
        source.server
    );
    Ok(())
}

/// Lets the group take writes, with what it has.
pub fn stop_following(client: &Client) -> Result<()> {
    let position = client.position()?;
    ensure!(position != Position::Nowhere, NOT_FOLLOWING);
    match end(client, position, false)? {
        Position::At(at) => println!(
            "the group has the source's writes up to offset {}, and takes new ones",
            at.bytes
        ),
        Position::Loading(_) => {
            println!("the group has only a part of the source's keys, and takes writes")
        }
        Position::Nowhere => bail!(NOT_FOLLOWING),
    }
    Ok(())
}
