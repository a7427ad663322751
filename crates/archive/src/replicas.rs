//! Reads the committed log from a group's replicas.
//!
//! One replica is the source, a backup if possible. All are asked for their state at an interval, which
//! also has them keep the log. So any of them can take over.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use electrode_client::{AdminReply, AdminSocket, GroupKey};
use electrode_replica::query::ask_group;
use electrode_replica::saved::{group_of, now};
use electrode_vr::{
    GroupId, GroupReply, LogChunk, LogEnd, LogReply, Nonce, OpNumber, Token, UnixTime, Wish,
};

use super::access::Access;

/// The interval at which all replicas are asked.
const PROBE: Duration = Duration::from_millis(200);

/// A replica that hasn't replied for so long is taken to be down.
const SILENT: Duration = Duration::from_secs(1);

/// A source is left when it has given nothing for so long, though others have more. A primary is left after
/// the second time.
const LEFT_AFTER: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(5)];

/// A gap is certain when no replica has had the missing ops for so long.
const GAP_AFTER: Duration = Duration::from_secs(3);

struct Replica {
    address: SocketAddr,
    /// The token of its last request, and when that was sent.
    asked: Option<(Token, UnixTime)>,
    latest: Option<(Instant, LogReply)>,
}

pub(super) struct Replicas {
    pub(super) group: GroupId,
    pub(super) key: GroupKey,
    /// Whether the status of any replica listed that key.
    pub(super) is_key_known: bool,
    socket: AdminSocket,
    all: Vec<Replica>,
    epoch: u32,
    reader: Nonce,
    /// The source's place in `all`, and when it was chosen.
    source: Option<(usize, Instant)>,
    probed: Option<Instant>,
    /// When any replica last replied.
    replied: Instant,
    /// Since when a replica has ops that the source doesn't give.
    stalled: Option<Instant>,
    /// The primary's last ops, each at a time.
    pub(super) marks: Vec<(OpNumber, UnixTime)>,
}

/// What a round of requests has brought.
pub(super) enum Fetched {
    Nothing,
    Chunk(LogChunk),
    /// No replica has the next ops any more. The log can go on here.
    Gap(LogEnd),
}

impl Replicas {
    /// Finds the members; `None` if none of them has a state.
    pub(super) fn find(
        addresses: &[SocketAddr],
        access: &Access,
        (expected, reader): (Option<GroupId>, Nonce),
    ) -> Result<Option<Replicas>> {
        let answers = ask_group(addresses, Duration::from_millis(300))?;
        let reports = answers.iter().filter_map(|it| it.report.as_ref().ok());
        let normal: Vec<_> = reports.filter(|it| it.status == "normal").collect();
        let (key, is_key_known) = access.key_for(&normal);
        let groups = normal
            .iter()
            .map(|it| (group_of(it.group.as_deref()), it.epoch));
        let Some((group, epoch)) = groups.max_by_key(|it| (Some(it.0) == expected, it.1)) else {
            return Ok(None);
        };
        ensure!(
            expected.is_none_or(|it| it == group),
            "the archive is of group {:016x}, and group {:016x} answers. A new or restored group needs a new directory",
            expected.unwrap_or(group).0,
            group.0
        );
        let addresses = answers.iter().filter_map(|it| it.address.parse().ok());
        let all = addresses.map(|address| Replica {
            address,
            asked: None,
            latest: None,
        });
        let all: Vec<_> = all.filter(|it| it.address.port() != 0).collect();
        Ok(Some(Replicas {
            group,
            key,
            is_key_known,
            socket: AdminSocket::towards(all[0].address, group, key)?,
            all,
            epoch,
            reader,
            source: None,
            probed: None,
            replied: Instant::now(),
            stalled: None,
            marks: Vec::new(),
        }))
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.all.iter().map(|it| it.address).collect()
    }

    /// The replicas that are up, with their places.
    fn up(&self) -> impl Iterator<Item = (usize, &LogReply)> {
        self.all.iter().enumerate().filter_map(|(at, replica)| {
            let (time, reply) = replica.latest.as_ref()?;
            (time.elapsed() < SILENT).then_some((at, reply))
        })
    }

    /// The end of the longest committed log.
    pub(super) fn commit(&self) -> Option<LogEnd> {
        self.up().map(|it| it.1.commit).max_by_key(|it| it.op)
    }

    /// Whether the members have to be found again.
    pub(super) fn is_outdated(&self) -> bool {
        self.replied.elapsed() > GAP_AFTER || self.up().any(|it| it.1.epoch > self.epoch)
    }

    fn choose(&mut self, end: OpNumber) {
        let is_stalled = self.stalled.is_some_and(|it| it.elapsed() > LEFT_AFTER[0]);
        let usable = || self.up().filter(|it| it.1.base <= end);
        let stays = self.source.is_some_and(|(source, since)| {
            let is_fine =
                |it: &LogReply| it.primary_op.is_none() || since.elapsed() < LEFT_AFTER[1];
            !is_stalled && usable().any(|it| it.0 == source && is_fine(it.1))
        });
        if !stays {
            let rank = |it: &LogReply| (!is_stalled && it.primary_op.is_none(), it.commit.op);
            let best = usable().max_by_key(|it| rank(it.1));
            self.source = best.map(|it| (it.0, Instant::now()));
        }
    }

    /// Asks for the ops after `end`. Without one it only learns the replicas' states.
    pub(super) fn fetch(&mut self, durable: OpNumber, end: Option<OpNumber>) -> Result<Fetched> {
        end.inspect(|end| self.choose(*end));
        let source = self.source.map(|it| it.0);
        let probes = self.probed.is_none_or(|it| it.elapsed() >= PROBE);
        if probes {
            self.probed = Some(Instant::now());
        }
        for (at, replica) in self.all.iter_mut().enumerate() {
            if probes || source == Some(at) {
                let (reader, after) = (self.reader, end.filter(|_| source == Some(at)));
                let wish = Wish::Log {
                    reader,
                    durable,
                    after,
                };
                let token = self.socket.send(&wish, replica.address);
                // A late reply to the same request must not count for a later time.
                let earlier = replica.asked.filter(|it| it.0 == token);
                replica.asked = earlier.or(Some((token, now())));
            }
        }
        let until = Instant::now() + source.map_or(PROBE / 4, |_| SILENT / 2);
        while let Some(reply) = self.socket.receive(until)? {
            match self.take(reply) {
                Some((_, Some(chunk))) if Some(chunk.after.op) == end => {
                    self.stalled = None;
                    return Ok(Fetched::Chunk(chunk));
                }
                Some((at, None)) if source == Some(at) => break,
                _ => {}
            }
        }
        let ahead = self
            .commit()
            .filter(|it| end.is_some_and(|end| it.op > end));
        self.stalled = ahead.map(|_| self.stalled.unwrap_or_else(Instant::now));
        let is_kept = self
            .up()
            .any(|it| Some(it.1.base) <= end && Some(it.1.commit.op) > end);
        let is_certain = !is_kept && self.stalled.is_some_and(|it| it.elapsed() > GAP_AFTER);
        let Some(next) = ahead.filter(|_| is_certain) else {
            return Ok(Fetched::Nothing);
        };
        self.stalled = None;
        Ok(Fetched::Gap(next))
    }

    /// Returns the replica's place, and its chunk.
    fn take(&mut self, reply: AdminReply) -> Option<(usize, Option<LogChunk>)> {
        let at = self.all.iter().position(|it| it.address == reply.from)?;
        let Some(GroupReply::Log(mut log)) = reply.reply else {
            return None;
        };
        let asked = self.all[at].asked.take_if(|it| it.0 == reply.token);
        self.marks.extend(log.primary_op.zip(asked.map(|it| it.1)));
        let chunk = log.chunk.take();
        self.replied = Instant::now();
        self.all[at].latest = Some((self.replied, log));
        Some((at, chunk))
    }
}
