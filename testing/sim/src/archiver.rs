//! An archiver. It follows the committed log amid all faults, by the requests and the choices of `electrode archive`.

use std::net::SocketAddr;

use electrode_journal::sources::{DEPOSED_MS, Fetched, Sources};
use electrode_parts::Parts;
use electrode_vr::{
    ClientId, GroupId, GroupReply, LogEnd, LogReply, Nonce, OpNumber, Reply, RequestNumber, Time,
    Token, Wish,
};
use electrode_wire::{
    CLIENT, Cookie, Key, Question, decode_challenge, decode_reply, encode_request, proof,
};

use crate::checks::{Committed, Rule};
use crate::client::ENVELOPE;
use crate::frame::Host;
use crate::plan::{MS, Plan};

pub(crate) const RULE: Rule = Rule {
    name: "an archive has the committed log, and is complete up to the time that it claims",
    source: "docs/internals/storage.md, \"Archives\"",
};

const READER: Nonce = Nonce(0xa4c1);

/// The pause after the archive has caught up, and the time between two syncs.
const IDLE: u64 = 20 * MS;
const SYNC: u64 = 100 * MS;

type Datagrams = Vec<(SocketAddr, Vec<u8>)>;

#[derive(Debug)]
struct Replica {
    address: SocketAddr,
    cookie: Cookie,
    /// The token of its last request, and when the first one with that number was sent.
    asked: Option<(Token, u64)>,
    number: u64,
}

#[derive(Debug)]
pub(crate) struct Archiver {
    sources: Sources,
    parts: Parts,
    replicas: Vec<Replica>,
    group: GroupId,
    /// The archive's end, once a replica has replied.
    pub(crate) end: Option<LogEnd>,
    /// The op that is durable, and when the next sync is due.
    durable: (OpNumber, u64),
    /// When the open round ends, and when the next one begins.
    round_ends: Option<u64>,
    next_round: u64,
    /// The group's commit number, at each time at which it had grown.
    commits: Vec<(u64, OpNumber)>,
    pub(crate) ops: u64,
    /// The op before each gap.
    pub(crate) gaps: Vec<OpNumber>,
}

impl Archiver {
    pub(crate) fn new(plan: &Plan) -> Archiver {
        let replica = |node| Replica {
            address: plan.layout.address(Host::Replica(node)),
            cookie: Cookie(0),
            asked: None,
            number: 1,
        };
        Archiver {
            sources: Sources::new(plan.replicas, Time(0)),
            parts: Parts::new(CLIENT, Key::UNKEYED, [plan.seed, READER.0]),
            replicas: (0..plan.replicas).map(replica).collect(),
            group: GroupId(0),
            end: None,
            durable: (OpNumber(0), 0),
            round_ends: None,
            next_round: 0,
            commits: Vec::new(),
            ops: 0,
            gaps: Vec::new(),
        }
    }

    /// The datagrams that leave now. Status would tell it the group.
    pub(crate) fn due(
        &mut self,
        now: u64,
        (group, key): (GroupId, Key),
        committed: &Committed,
    ) -> Result<Datagrams, String> {
        self.group = group;
        if self.commits.last().is_none_or(|it| it.1 < committed.last()) {
            self.commits.push((now, committed.last()));
        }
        let (end, mut sent) = (self.end.map(|it| it.op), Datagrams::new());
        (self.parts).poll(Time(now), |to, bytes| sent.push((to, bytes.to_vec())));
        if self.round_ends.is_some_and(|at| at <= now) {
            let fetched = self.sources.end_round(Time(now), end);
            self.take(now, fetched, committed)?;
        }
        if self.durable.1 <= now {
            self.durable = (end.unwrap_or_default(), now + SYNC);
        }
        if self.round_ends.is_none() && self.next_round <= now {
            let round = self
                .sources
                .begin_round(Time(now), self.end.map(|it| it.op));
            self.round_ends = Some(round.until.0);
            sent.extend(
                round
                    .requests
                    .into_iter()
                    .map(|it| self.request(now, key, it)),
            );
        }
        Ok(sent)
    }

    fn request(
        &mut self,
        now: u64,
        key: Key,
        (at, after): (usize, Option<OpNumber>),
    ) -> (SocketAddr, Vec<u8>) {
        let (reader, durable) = (READER, self.durable.0);
        let (op, request) = (
            Wish::Log {
                reader,
                durable,
                after,
            }
            .encode(),
            RequestNumber(self.replicas[at].number),
        );
        let question = Question {
            client: ClientId::GROUP,
            token: proof(&key, self.group, request, &op),
            request,
        };
        let (replica, mut bytes) = (&mut self.replicas[at], Vec::new());
        replica.asked = Some((question.token, replica.asked.map_or(now, |it| it.1)));
        encode_request(&ENVELOPE, question, replica.cookie, &op, &mut bytes);
        (replica.address, bytes)
    }

    pub(crate) fn on_datagram(
        &mut self,
        now: u64,
        (from, datagram): (SocketAddr, &[u8]),
        committed: &Committed,
    ) -> Result<(), String> {
        let Some(at) = self.replicas.iter().position(|it| it.address == from) else {
            return Ok(());
        };
        let message = self.parts.receive(Time(now), from, datagram);
        let Some(message) = message.map(|it| it.to_vec()) else {
            return Ok(());
        };
        if let Ok((_, _, cookie)) = decode_challenge(&message) {
            self.replicas[at].cookie = cookie;
        }
        let Some((token, reply)) = self.log_reply(&message) else {
            return Ok(());
        };
        let asked = self.replicas[at].asked.take_if(|it| it.0 == token);
        self.replicas[at].number += u64::from(asked.is_some());
        if let Some((op, (_, asked))) = reply.primary_op.zip(asked) {
            let claimed = asked.saturating_sub(DEPOSED_MS * MS);
            if let Some((time, commit)) =
                self.commits.iter().find(|it| it.0 <= claimed && it.1 > op)
            {
                let (asked, time) = (asked / MS, time / MS);
                return Err(format!(
                    "at {asked} ms replica {at} ends the log at op {op}, and op {commit} was committed by {time} ms"
                ));
            }
        }
        let end = self.end.map(|it| it.op);
        match self.sources.on_reply(Time(now), (at, reply), end) {
            Some(fetched) => self.take(now, fetched, committed),
            None => Ok(()),
        }
    }

    fn log_reply(&self, message: &[u8]) -> Option<(Token, LogReply)> {
        let reply = decode_reply(message)
            .ok()
            .filter(|it| it.envelope.group == self.group)?;
        match Reply::from(reply.reply) {
            Reply::Done(bytes) => match GroupReply::decode(&bytes)? {
                GroupReply::Log(log) => Some((reply.question.token, log)),
                _ => None,
            },
            _ => None,
        }
    }

    fn take(&mut self, now: u64, fetched: Fetched, committed: &Committed) -> Result<(), String> {
        (self.round_ends, self.next_round) = (None, now + IDLE);
        let ends = match fetched {
            Fetched::Nothing => Vec::from_iter(
                self.sources
                    .commit(Time(now))
                    .filter(|_| self.end.is_none()),
            ),
            Fetched::Gap(next) => {
                self.gaps.extend(self.end.map(|it| it.op));
                vec![next]
            }
            Fetched::Chunk(chunk) => {
                let entries = chunk.entries().filter(|_| Some(chunk.after) == self.end);
                let entries =
                    entries.ok_or(format!("a chunk doesn't follow op {}", chunk.after.op))?;
                self.ops += entries.len() as u64;
                self.next_round = now;
                entries.into_iter().map(|(end, _)| end).collect()
            }
        };
        for end in ends {
            let differs = committed.digest(end.op).is_some_and(|it| it != end.digest);
            if differs || end.op > committed.last() {
                return Err(format!("it gets an op {} that wasn't committed", end.op));
            }
            self.end = Some(end);
        }
        Ok(())
    }
}
