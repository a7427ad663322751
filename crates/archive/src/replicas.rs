//! Reads the committed log from a group's replicas. [`Sources`] decides whom to ask.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use electrode_client::{AdminReply, AdminSocket, GroupKey};
use electrode_journal::sources::{Fetched, Sources};
use electrode_replica::query::ask_group;
use electrode_replica::saved::{group_of, now};
use electrode_vr::{
    GroupId, GroupReply, LogEnd, LogReply, Nonce, OpNumber, RequestNumber, Time, Token, UnixTime,
    Wish,
};

use super::access::Access;

#[derive(Debug, thiserror::Error)]
#[error(
    "the archive is of group {0:016x}, and group {1:016x} answers. A new or restored group needs a new directory; --renew follows a restored one"
)]
pub(super) struct OtherGroup(pub(super) u64, pub(super) u64);

struct Replica {
    address: SocketAddr,
    /// The token of its last request, and when the first one with that number was sent.
    asked: Option<(Token, UnixTime)>,
    /// It grows with each reply, so that a late or duplicated reply can't count for a later time.
    number: u64,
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
    sources: Sources,
    /// The origin of its times.
    begun: Instant,
    /// The primary's last ops, each at a time.
    pub(super) marks: Vec<(OpNumber, UnixTime)>,
}

impl Replicas {
    /// Finds the members; `None` if none of them has a state.
    pub(super) fn find(
        addresses: &[SocketAddr],
        access: &Access,
        (expected, reader): (Option<GroupId>, Nonce),
    ) -> Result<Option<Replicas>> {
        let answers = access.status(addresses, Duration::from_millis(300))?;
        let reports = answers.iter().filter_map(|it| it.report.as_ref().ok());
        let normal: Vec<_> = reports.filter(|it| it.status == "normal").collect();
        let (key, is_key_known) = access.key_for(&normal);
        let groups = normal
            .iter()
            .map(|it| (group_of(it.group.as_deref()), it.epoch));
        let Some((group, epoch)) = groups.max_by_key(|it| (Some(it.0) == expected, it.1)) else {
            return Ok(None);
        };
        if let Some(expected) = expected.filter(|it| *it != group) {
            bail!(OtherGroup(expected.0, group.0));
        }
        let addresses = answers.iter().filter_map(|it| it.address.parse().ok());
        let all = addresses.map(|address| Replica {
            address,
            asked: None,
            number: 1,
        });
        let all: Vec<_> = all.filter(|it| it.address.port() != 0).collect();
        Ok(Some(Replicas {
            group,
            key,
            is_key_known,
            socket: AdminSocket::towards(all[0].address, group, key)?,
            sources: Sources::new(all.len(), Time(0)),
            begun: Instant::now(),
            all,
            epoch,
            reader,
            marks: Vec::new(),
        }))
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.all.iter().map(|it| it.address).collect()
    }

    /// The op of the latest loss that a replica's status shows.
    pub(super) fn latest_loss(&self) -> Result<Option<OpNumber>> {
        let answers = ask_group(&self.addresses(), None, Duration::from_millis(500))?;
        let reports = answers
            .iter()
            .filter_map(|answer| answer.report.as_ref().ok());
        Ok(reports
            .filter_map(|report| report.latest_loss_op)
            .max()
            .map(OpNumber))
    }

    fn now(&self) -> Time {
        Time(u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// The end of the longest committed log.
    pub(super) fn commit(&self) -> Option<LogEnd> {
        self.sources.commit(self.now())
    }

    /// Whether the members have to be found again.
    pub(super) fn is_outdated(&self) -> bool {
        self.sources.is_outdated(self.now(), self.epoch)
    }

    /// Asks for the ops after `end`. Without one it only learns the replicas' states.
    pub(super) fn fetch(&mut self, durable: OpNumber, end: Option<OpNumber>) -> Result<Fetched> {
        let round = self.sources.begin_round(self.now(), end);
        for (at, after) in round.requests {
            let (reader, replica) = (self.reader, &mut self.all[at]);
            let wish = Wish::Log {
                reader,
                durable,
                after,
            };
            let since = replica.asked.map_or_else(now, |it| it.1);
            let number = RequestNumber(replica.number);
            replica.asked = Some((
                self.socket.send_numbered(&wish, number, replica.address),
                since,
            ));
        }
        let until = self.begun + Duration::from_nanos(round.until.0);
        while let Some(reply) = self.socket.receive(until)? {
            let (reply, now) = (self.take(reply), self.now());
            if let Some(fetched) = reply.and_then(|it| self.sources.on_reply(now, it, end)) {
                return Ok(fetched);
            }
        }
        Ok(self.sources.end_round(self.now(), end))
    }

    /// Returns the replica's place, and its reply.
    fn take(&mut self, reply: AdminReply) -> Option<(usize, LogReply)> {
        let at = self.all.iter().position(|it| it.address == reply.from)?;
        let Some(GroupReply::Log(log)) = reply.reply else {
            return None;
        };
        let asked = self.all[at].asked.take_if(|it| it.0 == reply.token);
        self.all[at].number += u64::from(asked.is_some());
        self.marks.extend(log.primary_op.zip(asked.map(|it| it.1)));
        Some((at, log))
    }
}
