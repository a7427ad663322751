//! Faults of the network that hit parts, the pieces of messages that are longer than a packet.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;

use electrode_vr::Message;
use electrode_wire::part::{Part, PartPacket, decode_part, encode_part, is_part};
use electrode_wire::slice::{is_slice, read_slice};
use electrode_wire::{Header, Key, Kind, Packet, decode, encode, peek};
use zerocopy::FromBytes;

use super::{Happening, World};
use crate::frame::{Host, parse};
use crate::plan::PartFault;

/// The longest packet of a narrow link, without the link's own header.
const NARROW: usize = 1280;
/// How many chunks of checkpoints are contradicted where parts are, in thousandths.
const CONTRADICTED_CHUNKS: u64 = 100;
/// Parts that were lost once and are remembered as such.
const REMEMBERED: usize = 1 << 16;

/// The header of the message in a datagram, also if the datagram is the first part or slice of one.
pub(crate) fn message_of(payload: &[u8]) -> Option<Header> {
    if is_slice(payload) {
        let slice = read_slice(payload).ok().filter(|slice| slice.offset == 0)?;
        return Some(Header {
            kind: Kind::Prepare as u8,
            first: slice.header.op,
            ..*slice.header
        });
    }
    if !is_part(payload) {
        return peek(payload).ok().copied();
    }
    let header = peek(payload).ok()?;
    let first = header.kind == Kind::Part as u8 && header.first.get() == 0;
    let body = payload.get(size_of::<Header>()..).filter(|_| first)?;
    Some(*Header::ref_from_prefix(body).ok()?.0)
}

/// A slice of a Prepare in words.
pub(super) fn slice_summary(payload: &[u8]) -> String {
    match read_slice(payload) {
        Ok(slice) => {
            let (op, from, left) = (slice.header.op, slice.offset, slice.left);
            format!("Slice of op {op} from {from}, {left} bytes left")
        }
        Err(error) => error.to_string(),
    }
}

/// A part, or a question for missing ones, in words.
pub(super) fn part_summary(payload: &[u8], key: &Key) -> String {
    match decode_part(payload, key) {
        Ok(PartPacket::Part(part)) => {
            let end = part.offset + part.bytes.len();
            let (id, from, total) = (part.id, part.offset, part.total);
            format!("Part {id:016x} {from}..{end} of {total}")
        }
        Ok(PartPacket::Missing(missing)) => {
            format!("PartsMissing {:016x} {:?}", missing.id, missing.ranges)
        }
        Err(error) => error.to_string(),
    }
}

impl World {
    /// Whether this packet is lost because it is a part, or because it is too long for a narrow
    /// link.
    pub(super) fn is_lost_in_parts(&mut self, from: Host, to: Host, frame: &[u8]) -> bool {
        let fault = self.plan.part_fault;
        if fault.is_none() && self.plan.contradictions == 0 {
            return false;
        }
        let Ok(datagram) = parse(frame) else {
            return false;
        };
        let headers = if self.plan.layout.ipv6 { 48 } else { 28 };
        let key = self.key();
        let part = match decode_part(datagram.payload, &key) {
            Ok(PartPacket::Part(part)) => Some(part),
            _ => None,
        };
        let lost = match (fault, part) {
            (Some(PartFault::Narrow), _) => headers + datagram.payload.len() > NARROW,
            (Some(PartFault::Lossy), Some(_)) => self.later_faults.chance(300),
            (Some(PartFault::LostOnce), Some(part)) => {
                part.offset > 0 && self.is_new(from, to, &part)
            }
            _ => false,
        };
        if !self.calm && self.plan.contradictions > 0 {
            match part {
                Some(part) if self.later_faults.chance(self.plan.contradictions) => {
                    self.contradict(from, to, frame, &part);
                }
                Some(_) => {}
                None => self.contradict_chunk(from, to, frame),
            }
        }
        self.counts.parts_spoilt += u64::from(lost);
        lost
    }

    fn is_new(&mut self, from: Host, to: Host, part: &Part<'_>) -> bool {
        let host = |host| match host {
            Host::Replica(index) => (0, index),
            Host::Client(index) => (1, index),
        };
        let mut hasher = DefaultHasher::new();
        (host(from), host(to), part.id, part.offset).hash(&mut hasher);
        if self.lost_once.len() == REMEMBERED {
            self.lost_once.pop_first();
        }
        self.lost_once.insert(hasher.finish())
    }

    /// Brings the same part with other bytes as well, signed as it should be. So its sender seems
    /// to contradict itself.
    fn contradict(&mut self, from: Host, to: Host, frame: &[u8], part: &Part<'_>) {
        let Ok(datagram) = parse(frame) else {
            return;
        };
        let mut bytes = part.bytes.to_vec();
        let at = self.later_faults.index(bytes.len());
        bytes[at] ^= 1;
        let other = Part {
            bytes: &bytes,
            ..*part
        };
        let mut payload = Vec::new();
        encode_part(&other, &self.key(), &mut payload);
        self.bring(from, to, datagram.destination, &payload);
    }

    /// The same with a chunk of a checkpoint that fits a packet.
    fn contradict_chunk(&mut self, from: Host, to: Host, frame: &[u8]) {
        let key = self.key();
        let Ok(datagram) = parse(frame) else {
            return;
        };
        let is_chunk = |header: &Header| header.kind == Kind::CheckpointChunk as u8;
        if !peek(datagram.payload).is_ok_and(is_chunk) {
            return;
        }
        let Ok((envelope, Packet::Message(Message::CheckpointChunk(mut chunk)))) =
            decode(datagram.payload, &key)
        else {
            return;
        };
        if chunk.bytes.is_empty() || !self.later_faults.chance(CONTRADICTED_CHUNKS) {
            return;
        }
        let at = self.later_faults.index(chunk.bytes.len());
        chunk.bytes[at] ^= 1;
        let mut payload = Vec::new();
        let message = Packet::Message(Message::CheckpointChunk(chunk));
        encode(&envelope, &key, &message, &mut payload);
        self.bring(from, to, datagram.destination, &payload);
    }

    fn bring(&mut self, from: Host, to: Host, destination: SocketAddr, payload: &[u8]) {
        if let Ok(frame) = self.plan.layout.frame(from, destination, payload, 9) {
            self.counts.parts_spoilt += 1;
            let at = self.arrival();
            let intact = true;
            self.put(at, Happening::Arrival { to, frame, intact });
        }
    }
}
