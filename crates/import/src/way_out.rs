//! Learns from the servers that follow a group whether they have its last write (docs/operating/import-export.md).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use electrode_redis_server::CUT_OVER_CHANNEL;
use electrode_redis_server::protocol::reply;
use electrode_store::slot::SLOTS;

use crate::Source;
use crate::connection::{Connection, is_timeout, shown};

/// The longest message, in bytes. It may list every other slot.
const MESSAGE_BYTES: u64 = 1 << 20;

/// Subscriptions at the followers.
pub struct Followers<'a>(Vec<(&'a Source, Connection)>);

/// Fails unless the server is a connected replica that has executed every command of its master.
fn check(connection: &mut Connection) -> Result<()> {
    let info = connection.info("replication")? + &connection.info("stats")?;
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
    ensure!(
        field("role:") != Some("master"),
        "it is a master. If clients write there already, the move is complete. Otherwise let it follow the group by REPLICAOF, \
         which drops all of its data"
    );
    ensure!(
        field("master_link_status:") == Some("up"),
        "it has no link to its master: see its log, and wait for `master_link_status:up`"
    );
    ensure!(
        field("unexpected_error_replies:").is_none_or(|count| count == "0"),
        "it has refused commands of its master, so it may lack writes: see its log. It needs 16 databases and no renamed commands, and \
         for hash fields with a TTL Redis 7.4 or Valkey 9. Then send it CONFIG RESETSTAT, REPLICAOF NO ONE and REPLICAOF again"
    );
    Ok(())
}

impl<'a> Followers<'a> {
    /// Subscribes at servers, each of which must be a connected replica.
    pub fn subscribe(servers: &'a [Source]) -> Result<Followers<'a>> {
        let subscribe = |source: &Source| {
            let mut connection = source.open()?;
            check(&mut connection)?;
            let reply = connection.call(&[b"SUBSCRIBE", CUT_OVER_CHANNEL.as_bytes()])?;
            ensure!(
                reply.starts_with('*'),
                "SUBSCRIBE failed: {}. Give the password of a user with +subscribe and &{CUT_OVER_CHANNEL}",
                shown(&reply)
            );
            Ok(connection)
        };
        let all = servers
            .iter()
            .map(|it| Ok((it, subscribe(it).with_context(|| it.server.to_string())?)));
        all.collect::<Result<_>>().map(Followers)
    }

    /// Waits until each has executed the op that has set `read-only` to this value. Together they must have all slots.
    pub fn wait_for(self, value: &str, timeout: Duration) -> Result<()> {
        let (until, mut slots) = (Instant::now() + timeout, BTreeSet::new());
        for (source, mut connection) in self.0 {
            let name = || source.server.to_string();
            slots.extend(slots_at(&mut connection, value, until).with_context(name)?);
            (source.open().and_then(|mut it| check(&mut it))).with_context(name)?;
        }
        match (0..SLOTS).find(|slot| !slots.contains(slot)) {
            Some(slot) => bail!("no follower has slot {slot}: give one --cut-over for each shard"),
            None => Ok(()),
        }
    }
}

fn slots_at(connection: &mut Connection, value: &str, until: Instant) -> Result<Vec<u16>> {
    loop {
        let left = until.saturating_duration_since(Instant::now());
        connection.set_timeout(left.max(Duration::from_millis(1)))?;
        let message = match reply::read(&mut connection.stream, MESSAGE_BYTES) {
            Err(error) if is_timeout(&error) => bail!(
                "it hasn't confirmed the last write. It lags or follows another server, or slots are moving; see --timeout"
            ),
            message => String::from_utf8(message?)?,
        };
        let mut words = message.lines().last().unwrap_or_default().split(' ');
        if words.next() == Some(value) {
            let range = |word: &str| {
                let (first, last) = word.split_once('-')?;
                Some(first.parse().ok()?..=last.parse().ok()?)
            };
            return Ok(words.filter_map(range).flatten().collect());
        }
    }
}
