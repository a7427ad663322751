//! The network. Packets are lost, doubled, delayed, damaged, cut off or held back, or come again
//! long after.

use std::net::SocketAddr;

use electrode_driver::Armed;
use electrode_fastpath::abi::delegation::OPEN;
use electrode_fastpath::host::Word;
use electrode_vr::{OpNumber, View};
use electrode_wire::header::VERSION;
use electrode_wire::part::{decode_part, is_part};
use electrode_wire::slice::is_slice;
use electrode_wire::{Header, Key, Kind, Packet, check, decode, encode, peek, read_verified};
use zerocopy::FromBytes;

use super::in_parts::{message_of, part_summary, slice_summary};
use super::{Happening, OPERATOR, World};
use crate::checks::Rule;
use crate::frame::{Host, parse};
use crate::plan::MS;
use crate::process::Process;
use crate::trace::{Arrow, summary};

const FRAMES: Rule = Rule {
    name: "programs build frames that stacks can read",
    source: "docs/internals/fast-path.md, \"Broadcast\"; RFC 791, 768, 8200",
};

pub(crate) const PACKETS: Rule = Rule {
    name: "no datagram is longer than a packet",
    source: "docs/internals/transport.md, \"Fragmentation\"",
};

/// Old packets that are kept to come again.
const STALE: usize = 64;
/// Answers that are kept for each replica, to reach it again at a bad moment.
const ECHOES: usize = 6;
/// Acks that are kept back for each replica.
const KEPT_BACK: usize = 24;
/// Packets that clogged links and queues hold. Others are lost, as in a switch.
const CLOGGED: usize = 2048;

impl World {
    /// The frames that a machine sent go their way.
    pub(super) fn leave(&mut self, node: usize, sent: Vec<Vec<u8>>, by_kernel: bool) {
        for frame in sent {
            let Ok(datagram) = parse(&frame) else {
                let text = format!("a frame of replica {node} is damaged before it leaves");
                self.checks.require(FRAMES, Err(text));
                continue;
            };
            let Some(to) = self.host_at(datagram.destination) else {
                continue;
            };
            self.note_prepare(node, to, datagram.payload);
            self.travel(Host::Replica(node), to, frame, by_kernel);
        }
    }

    fn note_prepare(&mut self, node: usize, to: Host, payload: &[u8]) {
        let prepare = message_of(payload).filter(|header| header.kind == Kind::Prepare as u8);
        if let (Some(header), Host::Replica(to)) = (prepare, to) {
            let (view, op) = (View(header.view.get()), OpNumber(header.op.get()));
            let first = OpNumber(header.first.get());
            self.checks.prepare_left(node, view, first..=op, to);
            // With another key it is another message.
            let one_key = self.plan.new_keys == 0;
            if let Some(part) = peek(payload).ok().filter(|_| one_key && is_part(payload)) {
                let message = (part.client.get(), part.op.get());
                self.checks.first_part_left(node, to, (view, op), message);
            }
        }
    }

    /// A client's datagram leaves.
    pub(super) fn send_from_client(&mut self, client: usize, to: SocketAddr, bytes: &[u8]) {
        let id = u16::try_from(self.number & 0xffff).expect("16 bits");
        let from = Host::Client(client);
        match self.plan.layout.frame(from, to, bytes, id) {
            Ok(frame) => {
                if let Some(to) = self.host_at(to) {
                    self.travel(from, to, frame, false);
                }
            }
            Err(error) => {
                let text = format!("client {client}: {error}");
                self.checks.require(PACKETS, Err(text));
            }
        }
    }

    fn travel(&mut self, from: Host, to: Host, frame: Vec<u8>, by_kernel: bool) {
        self.counts.packets += 1;
        self.counts.bytes += frame.len() as u64;
        if self.keep_acks && self.kept_back(to, &frame) {
            self.counts.lost += 1;
            return;
        }
        if self
            .prepares_lost
            .is_some_and(|of| from == Host::Replica(of))
            && matches!(to, Host::Replica(_))
            && [Kind::Prepare, Kind::Slice, Kind::Part]
                .map(|kind| Some(kind as u8))
                .contains(&kind_of(&frame))
        {
            self.counts.lost += 1;
            return;
        }
        self.keep_recorded(to, &frame);
        let cut = self.is_cut(from, to);
        if cut {
            self.keep_late(to, &frame);
        }
        let lost = cut
            || !self.calm && self.random.chance(self.plan.loss)
            || self.is_lost_in_parts(from, to, &frame);
        let arrives = self.arrival();
        let arrives = match (from, to) {
            (Host::Replica(_), Host::Replica(to)) if !lost => {
                let link = self.links.get_mut(&to);
                link.map_or(Some(arrives), |it| it.carry(self.now, frame.len()))
            }
            _ => Some(arrives),
        };
        let (lost, arrives) = (lost || arrives.is_none(), arrives.unwrap_or(self.now));
        if self.trace.is_on() {
            self.draw(from, to, &frame, arrives, by_kernel, lost);
        }
        if lost {
            self.counts.lost += 1;
            return;
        }
        let clogged_until = self.clogged_until(from, to);
        if !self.calm && self.random.chance(self.plan.duplication) {
            let at = self.arrival();
            let copy = Happening::Arrival {
                to,
                frame: frame.clone(),
                intact: true,
            };
            self.put_or_hold(clogged_until, at, copy);
        }
        if !self.calm {
            self.keep_for_later(to, &frame);
            if self.random.chance(self.plan.corruption)
                && let Some((frame, intact)) = self.damaged(from, &frame)
            {
                let at = self.arrival();
                self.put_or_hold(clogged_until, at, Happening::Arrival { to, frame, intact });
                // Half of the time instead of the original.
                if self.random.chance(500) {
                    return;
                }
            }
        }
        let packet = Happening::Arrival {
            to,
            frame,
            intact: true,
        };
        self.put_or_hold(clogged_until, arrives, packet);
    }

    /// The host with this address, if there is one. A damaged source address makes a replica answer
    /// a host that doesn't exist.
    fn host_at(&self, address: SocketAddr) -> Option<Host> {
        let there = |host: &Host| match *host {
            Host::Replica(node) => node < self.machines.len(),
            // After the clients come the strangers, the host whose address they use, and the
            // operator.
            Host::Client(index) => {
                index <= self.clients.len() + OPERATOR
                    || self.is_front(index)
                    || self.is_archiver(index)
            }
        };
        self.plan.layout.host(address).filter(there)
    }

    /// When the link between two replicas goes on, if it stands still.
    fn clogged_until(&self, from: Host, to: Host) -> Option<u64> {
        let until = match (from, to) {
            (Host::Replica(from), Host::Replica(to)) => self.clogged[from][to],
            _ => 0,
        };
        (until > self.now).then_some(until)
    }

    fn put_or_hold(&mut self, clogged_until: Option<u64>, at: u64, packet: Happening) {
        match clogged_until {
            None => {
                self.put(at, packet);
            }
            Some(until) => self.hold_until(until, packet),
        }
    }

    /// Holds a packet until the clog ends. Then all held packets come at once, in order.
    pub(super) fn hold_until(&mut self, until: u64, packet: Happening) {
        if self.held >= CLOGGED {
            self.counts.lost += 1;
            return;
        }
        self.held += 1;
        self.put(until, Happening::Held(Box::new(packet)));
    }

    fn is_cut(&self, from: Host, to: Host) -> bool {
        match (from, to) {
            (Host::Replica(from), Host::Replica(to)) => self.cut[from][to],
            _ => false,
        }
    }

    /// Now and then keeps a packet, and brings it again much later, perhaps after restarts.
    fn keep_for_later(&mut self, to: Host, frame: &[u8]) {
        if self.plan.staleness == 0 || !self.random.chance(self.plan.staleness) {
            return;
        }
        if self.stale.len() >= STALE
            && let Some((to, frame)) = self.stale.pop_front()
        {
            let at = self.arrival();
            let intact = true;
            self.put(at, Happening::Arrival { to, frame, intact });
        }
        self.stale.push_back((to, frame.to_vec()));
        if self.random.chance(500) {
            let which = self.random.index(self.stale.len());
            let (to, frame) = self.stale[which].clone();
            let at = self.arrival() + self.random.below(300 * MS);
            let intact = true;
            self.put(at, Happening::Arrival { to, frame, intact });
        }
    }

    /// A damaged copy: one to three bits flip anywhere behind the Ethernet header, or it is cut
    /// short. Or a whole copy that names another group, another version or a view far away. Also
    /// returns whether programs may take the message in it. They may take a message that is
    /// unchanged, though the headers in front of it are damaged: those have their own sums, and not
    /// all of their bits change what the message says.
    fn damaged(&mut self, from: Host, frame: &[u8]) -> Option<(Vec<u8>, bool)> {
        let payload = parse(frame).ok()?.payload;
        let begin = frame.len() - payload.len();
        let mut damaged = frame.to_vec();
        match self.random.below(8) {
            0 => damaged.truncate(14 + self.random.index(frame.len() - 14)),
            1 => {
                if self.later_faults.chance(500)
                    && let Some(forged) = self.of_a_far_view(from, frame)
                {
                    return Some((forged, true));
                }
                let foreign = if self.later_faults.chance(500) {
                    self.of_another_version(from, frame)?
                } else {
                    self.of_another_group(from, frame)?
                };
                self.counts.foreign += 1;
                return Some((foreign, false));
            }
            _ => {
                for _ in 0..=self.random.below(3) {
                    let bit = 14 * 8 + self.random.index((frame.len() - 14) * 8);
                    damaged[bit / 8] ^= 1 << (bit % 8);
                }
            }
        }
        let intact = damaged.get(begin..) == Some(payload);
        Some((damaged, intact))
    }

    /// The same message in the name of another group, with a check that is right.
    fn of_another_group(&mut self, from: Host, frame: &[u8]) -> Option<Vec<u8>> {
        let datagram = parse(frame).ok()?;
        let key = self.key();
        let (mut envelope, packet) = decode(datagram.payload, &key).ok()?;
        envelope.group.0 ^= 1 << self.random.below(64);
        let mut bytes = Vec::new();
        encode(&envelope, &key, &packet, &mut bytes);
        let to = datagram.destination;
        self.plan.layout.frame(from, to, &bytes, 7).ok()
    }

    /// The same message as another version would write it if all else had stayed the same, with a
    /// check that is right.
    fn of_another_version(&mut self, from: Host, frame: &[u8]) -> Option<Vec<u8>> {
        let datagram = parse(frame).ok()?;
        let key = self.key();
        let (_, packet) = decode(datagram.payload, &key).ok()?;
        let key = match packet {
            Packet::Message(_) => key,
            _ => Key::UNKEYED,
        };
        let mut bytes = datagram.payload.to_vec();
        let (header, _) = Header::mut_from_prefix(&mut bytes).ok()?;
        header.version = self.later_faults.pick(&[VERSION - 1, VERSION + 1, u8::MAX]);
        let right = check(&key, &bytes);
        let (header, _) = Header::mut_from_prefix(&mut bytes).ok()?;
        header.check = right.into();
        let to = datagram.destination;
        self.plan.layout.frame(from, to, &bytes, 7).ok()
    }

    /// Keeps an ack back: the latest ones for each replica arrive later. Returns whether the frame
    /// is an ack.
    fn kept_back(&mut self, to: Host, frame: &[u8]) -> bool {
        let ack = [Kind::PrepareOk, Kind::PrepareHeld]
            .iter()
            .any(|kind| kind_of(frame) == Some(*kind as u8));
        if let (true, Host::Replica(node)) = (ack, to) {
            let echoes = &mut self.machines[node].echoes;
            echoes.push_back(frame.to_vec());
            if echoes.len() > KEPT_BACK {
                echoes.pop_front();
            }
        }
        ack
    }

    /// Keeps the first Prepare that a replica doesn't get, since the replica could still store that
    /// one.
    fn keep_late(&mut self, to: Host, frame: &[u8]) {
        let Host::Replica(node) = to else {
            return;
        };
        let header = parse(frame).ok().and_then(|it| peek(it.payload).ok());
        let Some(header) = header.filter(|header| header.kind == Kind::Prepare as u8) else {
            return;
        };
        let machine = &mut self.machines[node];
        let op = machine.process.as_ref().map(|it| it.core().summary().op);
        let stored = |(late, _): &(OpNumber, Vec<u8>)| op.is_none_or(|op| *late <= op);
        if machine.late.as_ref().is_none_or(stored) {
            machine.late = Some((OpNumber(header.op.get()), frame.to_vec()));
        }
    }

    /// That Prepare may still be on its way when user space stops the programs.
    pub(super) fn bring_late(&mut self, node: usize, process: &Process) {
        let backup = process.armed() == Some(Armed::Backup);
        if backup && !self.calm && self.plan.suspension > 0 && self.random.chance(500) {
            let late = self.machines[node].late.clone();
            process
                .equipment
                .card
                .arrive_late(late.map(|(_, frame)| frame));
        }
    }

    /// Keeps some of the answers that a replica gets: acks, and answers to its recovery.
    fn keep_echo(&mut self, node: usize, frame: &[u8]) {
        let datagram = parse(frame).ok();
        let header = datagram.and_then(|datagram| peek(datagram.payload).ok());
        let kind = header.map(|header| header.kind);
        let machine = &mut self.machines[node];
        let echoes = if kind == Some(Kind::RecoveryResponse as u8) {
            &mut machine.answers
        } else if [Some(Kind::PrepareOk as u8), Some(Kind::PrepareHeld as u8)].contains(&kind)
            && self.random.chance(100)
        {
            &mut machine.echoes
        } else {
            return;
        };
        echoes.push_back(frame.to_vec());
        while echoes.len() > ECHOES {
            echoes.pop_front();
        }
    }

    /// Earlier answers reach a replica again. If it leads anew, it must not count the old acks. If
    /// it recovers anew, it must not take the answers to an earlier question.
    pub(crate) fn echo(&mut self, node: usize) {
        let machine = &self.machines[node];
        let frames: Vec<Vec<u8>> = machine
            .echoes
            .iter()
            .chain(&machine.answers)
            .cloned()
            .collect();
        for frame in frames {
            let at = self.now + self.random.below(MS / 5);
            let to = Host::Replica(node);
            let intact = true;
            self.put(at, Happening::Arrival { to, frame, intact });
        }
    }

    pub(super) fn arrival(&mut self) -> u64 {
        let slow = !self.calm && self.random.chance(20);
        let delay = if self.calm { MS / 10 } else { self.plan.delay };
        let extra = if slow { self.random.below(100 * MS) } else { 0 };
        self.now + 20_000 + self.random.below(delay) + extra
    }

    /// A packet reaches a machine: its programs first.
    pub(super) fn arrive(&mut self, node: usize, frame: Vec<u8>, intact: bool) {
        if self.machines[node].process.is_none() {
            return;
        }
        if !self.calm && self.plan.staleness > 0 {
            self.keep_echo(node, &frame);
        }
        let Some(process) = &self.machines[node].process else {
            return;
        };
        process.equipment.card.arrive(frame, intact);
        self.run_programs(node);
    }

    pub(super) fn arrive_at_client(&mut self, index: usize, frame: &[u8]) {
        let own = self.plan.layout.address(Host::Client(index));
        if let Ok(datagram) = parse(frame)
            && datagram.destination == own
        {
            if self.is_front(index) {
                return self.arrive_at_front(index, datagram.source, datagram.payload);
            }
            if self.is_archiver(index) {
                return self.arrive_at_archiver(datagram.source, datagram.payload);
            }
            self.receive_at_client(index, datagram.source, datagram.payload);
        }
    }

    /// Packets that are on their way get to the card right before user space runs, so that programs
    /// run between its steps.
    pub(super) fn bring_racing(&mut self, node: usize, process: &Process) {
        let clogged = self.machines[node].clogged_until > self.now;
        let delegated = process.equipment.card.peek(Word::Delegation) & OPEN != 0;
        if clogged || !(self.random.chance(self.plan.interleaving) || delegated && !self.calm) {
            return;
        }
        let racing: Vec<(u64, u64)> = self
            .happenings
            .iter()
            .take(64)
            .filter(|(_, happening)| {
                matches!(happening, Happening::Arrival { to: Host::Replica(to), .. } if *to == node)
            })
            .map(|(key, _)| *key)
            .take(1 + self.random.index(4))
            .collect();
        for key in racing {
            if let Some(Happening::Arrival {
                frame,
                intact: true,
                ..
            }) = self.happenings.remove(&key)
            {
                process.equipment.card.arrive(frame, true);
            }
        }
    }

    /// Checks a frame that a program built, by code that is independent of the programs.
    pub(super) fn check_answer(&mut self, node: usize, frame: &[u8]) {
        let Some(process) = &self.machines[node].process else {
            return;
        };
        let decoded = parse(frame).ok().and_then(|datagram| {
            let own = self.plan.layout.address(Host::Replica(node));
            // A program that stood still in the middle of its work signs with a key from before.
            let keys = self.keys().chain([Key::UNKEYED]);
            let mut read = keys.map(|key| decode(datagram.payload, &key));
            let (envelope, packet) = read.find_map(Result::ok).or_else(|| {
                // `alive` and `read_probe` may verify by the other key and sign with half of its own. The receiver drops that.
                let read = self
                    .torn_keys()
                    .find_map(|key| decode(datagram.payload, &key).ok());
                read.filter(|(_, it)| {
                    matches!(
                        it,
                        Packet::Message(
                            electrode_vr::Message::AliveOk(_)
                                | electrode_vr::Message::ReadProbeOk(_)
                        )
                    )
                })
            })?;
            let right = datagram.source == own && usize::from(envelope.sender) == node;
            right.then_some(packet)
        });
        match decoded {
            Some(Packet::Message(message)) => {
                self.checks
                    .kernel_sent(process.seen(), &self.machines[node].disk, &message)
            }
            Some(Packet::Reply { question, .. }) if self.plan.delegation => {
                let (writes, reads) = &mut self.counts.kernel_replies;
                *(if question.request.is_read() {
                    reads
                } else {
                    writes
                }) += 1;
            }
            other => {
                let text =
                    format!("the kernel of replica {node} sends what can't be read: {other:?}");
                self.checks.require(FRAMES, Err(text));
            }
        }
    }

    /// A datagram between replicas in words, whichever key it has.
    fn label(&self, payload: &[u8]) -> String {
        if is_slice(payload) {
            return slice_summary(payload);
        }
        if is_part(payload) {
            let fits = |key: &Key| decode_part(payload, key).is_ok();
            return part_summary(payload, &self.keys().find(fits).unwrap_or(self.key()));
        }
        let decrypted = self.decrypt(payload);
        match read_verified(decrypted.as_deref().unwrap_or(payload)) {
            Ok((_, Packet::Message(message))) => summary(&message),
            other => format!("{other:?}"),
        }
    }

    fn draw(
        &mut self,
        from: Host,
        to: Host,
        frame: &[u8],
        arrives: u64,
        by_kernel: bool,
        lost: bool,
    ) {
        let (Host::Replica(from), Host::Replica(to)) = (from, to) else {
            return;
        };
        let label = match parse(frame) {
            Ok(datagram) => self.label(datagram.payload),
            Err(error) => format!("{error:?}"),
        };
        let sent = self.now;
        let fate = if lost { "lost" } else { "on its way" };
        let who = if by_kernel { "kernel sends" } else { "sends" };
        self.trace
            .line(sent, Some(from), crate::trace::Kind::Plain, || {
                format!("{who} to {to} ({fate}): {label}")
            });
        self.trace.arrow(|| Arrow {
            sent,
            arrives,
            from,
            to,
            label,
            by_kernel,
            lost,
        });
    }
}

/// The kind of the message in a frame.
fn kind_of(frame: &[u8]) -> Option<u8> {
    let parsed = parse(frame).ok()?;
    peek(parsed.payload).ok().map(|header| header.kind)
}
