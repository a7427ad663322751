//! The programs that ship, on bpf-asm's reference interpreter: their bytecode, their maps, their
//! packets.

use std::net::SocketAddr;

use bpf_asm::builder::{BuildError, XDP_DROP, XDP_PASS, XDP_TX};
use bpf_asm::builder::{TC_ACT_REDIRECT, TC_ACT_SHOT, TC_ACT_UNSPEC};
#[cfg(feature = "cli")]
use bpf_asm::engine::rbpf;
use bpf_asm::interpreter::{
    Access, Input, LoadError, Machine, Map, ProgramId, Progress, Run, SkbInput, XdpInput,
};
use bpf_asm::program::{MapType, Program};
use electrode_driver::NOWHERE;
use electrode_fastpath::abi::delegation::Delegated;
use electrode_fastpath::abi::{
    Block, CLONE_MARK, PEERS, Peer, RecordHeader, Shared, TARGET_RESOLVED, Target,
};
use electrode_fastpath::counters::Counters;
use electrode_fastpath::host::Word;
use electrode_fastpath::programs::{
    IngressHook, KEEP, NAMES, Programs as Wanted, Requests, build_interpreted,
};
use zerocopy::IntoBytes;

use crate::card::CPUS;
use crate::frame::{Host, Layout};
use crate::plan::{Engine as Kind, Plan};

/// The interface that everything goes through.
const INTERFACE: u32 = 1;

/// Why the programs can't be used: a defect of theirs or of bpf-asm's.
#[derive(Debug, thiserror::Error)]
pub enum ProgramsError {
    /// One can't be built.
    #[error("building `{0}`: {1}")]
    Build(&'static str, BuildError),
    /// One can't be loaded into the interpreter.
    #[error("loading `{0}`: {1}")]
    Load(&'static str, LoadError),
    /// The programs or their maps aren't what is expected here.
    #[error("there is no `{0}`")]
    Missing(&'static str),
}

/// The programs as they ship, built once and used by every run.
#[derive(Debug)]
pub struct Programs(Vec<(IngressHook, &'static str, Program)>);

const HOOKS: [IngressHook; 2] = [IngressHook::Xdp, IngressHook::Tc];

/// The programs of a machine, by name.
type Loaded = Vec<(&'static str, ProgramId)>;

impl Programs {
    /// Builds them.
    ///
    /// # Errors
    /// See [`ProgramsError`].
    pub fn new() -> Result<Programs, ProgramsError> {
        let one = |(hook, name)| {
            let built = build_interpreted(name, hook).ok_or(ProgramsError::Missing(name))?;
            Ok((
                hook,
                name,
                built.map_err(|error| ProgramsError::Build(name, error))?,
            ))
        };
        let all = HOOKS
            .into_iter()
            .flat_map(|hook| NAMES.map(|name| (hook, name)));
        let programs = Programs(all.map(one).collect::<Result<_, _>>()?);
        // A program that can't be loaded is reported here, not in the middle of a run.
        for hook in HOOKS {
            programs.load(4096, Requests::ALL, hook)?;
        }
        Ok(programs)
    }

    /// No programs, for a plan in which no replica is accelerated.
    pub(crate) fn none() -> Programs {
        Programs(Vec::new())
    }

    fn load(
        &self,
        ring_bytes: u32,
        requests: Requests,
        hook: IngressHook,
    ) -> Result<(Machine, Loaded), ProgramsError> {
        let cpus = u32::try_from(CPUS).expect("few CPUs");
        // One more CPU, for the frames that user space sends.
        let machine = Machine::with_cpus(cpus + 1);
        let mut ids = Vec::new();
        let is_needed = |name: &str| requests.names(Wanted::ALL).any(|needed| needed == name);
        for (_, name, program) in self.0.iter().filter(|it| it.0 == hook && is_needed(it.1)) {
            let mut program = program.clone();
            for map in &mut program.maps {
                if map.map_type == MapType::RingBuf {
                    map.max_entries = ring_bytes;
                }
            }
            let id = machine.load(&program);
            ids.push((*name, id.map_err(|error| ProgramsError::Load(name, error))?));
        }
        Ok((machine, ids))
    }

    /// Programs, maps and targets of one replica that starts.
    pub(crate) fn engine(&self, plan: &Plan, node: usize) -> Engine {
        let requests = plan.requests_of(node);
        // A group has replicas with both hooks.
        let hook = HOOKS[(plan.seed % 2 + node as u64) as usize % 2];
        let (machine, ids) = self
            .load(plan.ring_bytes, requests, hook)
            .expect("it was loaded before");
        let map = |name: &str| machine.map(name).expect("the programs have this map");
        let id = |name: &str| {
            let found = ids.iter().find(|(of, _)| *of == name);
            found.expect("a program of ours").1
        };
        let jumps = map("programs");
        let wanted = plan.programs[node];
        for (index, name) in requests.jumps(wanted) {
            let placed = jumps.set_program(index as u32, Some(id(name)));
            placed.expect("the jump table has this index");
        }
        let targets = map("targets");
        for of in 0..plan.replicas {
            let host = Host::Replica(of);
            write_target(&targets, of, Layout::mac(host), plan.layout.address(host));
        }
        let (dispatch, broadcast) = (id("dispatch"), wanted.broadcast.then(|| id("broadcast")));
        let lost = plan.bad_path.filter(|(from, _)| *from == node);
        Engine {
            shared: map("shared"),
            slots: map("slots"),
            heard: map("heard"),
            ring: map("ring"),
            counters: map("counters"),
            targets,
            delegated: machine.map("delegated").ok(),
            dispatch,
            hook,
            broadcast,
            delivered: id("delivered"),
            order: requests.writes.then(|| id("order")),
            lost_copies: lost.map(|(_, to)| Layout::mac(Host::Replica(to))),
            kind: plan.engine,
            runs: [None, None],
            wakeups: 0,
            machine,
        }
    }
}

impl Engine {
    /// Copies go to the replicas with these addresses, by index.
    pub(crate) fn reach(&mut self, addresses: &[SocketAddr]) {
        let none = std::iter::repeat(&NOWHERE);
        for (of, address) in addresses.iter().chain(none).take(PEERS).enumerate() {
            write_target(&self.targets, of, Layout::mac(Host::Replica(of)), *address);
        }
    }
}

fn write_target(targets: &Map, index: usize, mac: [u8; 6], address: SocketAddr) {
    let mut bytes = [0; 8];
    bytes[..6].copy_from_slice(&mac);
    let target = Target {
        mac: u64::from_ne_bytes(bytes) | TARGET_RESOLVED,
        peer: Peer::from(address),
    };
    let at = index * size_of::<Target>();
    targets
        .write(at, target.as_bytes())
        .expect("every replica has a target");
}

/// How far a program goes before it stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// To its end.
    Never,
    /// So many accesses to shared memory.
    After(u32),
    /// Up to the so-many-th atomic: right before one of the words that decide.
    BeforeAtomic(u32),
}

/// The fate of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// User space's stack gets it.
    Pass(Vec<u8>),
    /// It goes back where it came from.
    Send(Vec<u8>),
    /// It leaves as if user space had sent it.
    Redirect(Vec<u8>),
    /// It is dropped.
    Drop,
    /// The program broke a rule of the verifier's.
    Fault(String),
}

fn verdict(hook: IngressHook, action: u32, packet: Vec<u8>) -> Verdict {
    match (hook == IngressHook::Tc, action) {
        (false, XDP_PASS) | (true, TC_ACT_UNSPEC) => Verdict::Pass(packet),
        (false, XDP_TX) | (true, TC_ACT_REDIRECT) => Verdict::Send(packet),
        (false, XDP_DROP) | (true, TC_ACT_SHOT) => Verdict::Drop,
        _ => Verdict::Fault(format!(
            "the program ends with {action}, which is no action of its"
        )),
    }
}

/// The same for `order`.
fn ordered(action: u32, packet: Vec<u8>) -> Verdict {
    match action {
        TC_ACT_UNSPEC => Verdict::Pass(packet),
        TC_ACT_REDIRECT => Verdict::Redirect(packet),
        _ => Verdict::Fault(format!("order ends with {action}")),
    }
}

fn skb(packet: Vec<u8>) -> SkbInput {
    SkbInput {
        ifindex: INTERFACE,
        ..SkbInput::new(packet)
    }
}

/// Programs and maps of one replica.
pub(crate) struct Engine {
    machine: Machine,
    shared: Map,
    slots: Map,
    heard: Map,
    ring: Map,
    counters: Map,
    targets: Map,
    delegated: Option<Map>,
    dispatch: ProgramId,
    hook: IngressHook,
    broadcast: Option<ProgramId>,
    delivered: ProgramId,
    order: Option<ProgramId>,
    /// Copies to this address are lost on their way.
    lost_copies: Option<[u8; 6]>,
    kind: Kind,
    /// The program that each CPU is in the middle of, and whether that is `order`.
    runs: [Option<(Run, bool)>; CPUS],
    wakeups: u64,
}

/// Everything that a refused frame must leave alone.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Image {
    maps: [Vec<u8>; 5],
    ring: (u64, u64),
}

impl Engine {
    /// A CPU takes a frame. None if its program stopped on its way.
    pub(crate) fn start(&mut self, cpu: usize, frame: Vec<u8>, stop: Stop) -> Option<Verdict> {
        let number = u32::try_from(cpu).expect("few CPUs");
        let is_interpreted = matches!(self.kind, Kind::Interpreter | Kind::Whole);
        let input: Input = match self.hook {
            // Drivers leave any part behind the Ethernet header of a longer frame in pages.
            IngressHook::Tc if frame.len() > 256 && is_interpreted => SkbInput {
                linear: Some(14 + frame.len() % 127),
                ..skb(frame)
            }
            .into(),
            IngressHook::Tc => skb(frame).into(),
            _ => XdpInput {
                packet: frame,
                ingress_ifindex: INTERFACE,
                ..XdpInput::default()
            }
            .into(),
        };
        #[cfg(feature = "cli")]
        if self.kind == Kind::Rbpf {
            let run = rbpf::run(&self.machine, self.dispatch, input);
            let ended = run.and_then(|run| {
                match (verdict(self.hook, run.verdict, run.packet), self.order) {
                    (Verdict::Pass(frame), Some(order)) => {
                        rbpf::run(&self.machine, order, skb(frame))
                            .map(|run| ordered(run.verdict, run.packet))
                    }
                    (verdict, _) => Ok(verdict),
                }
            });
            return Some(ended.unwrap_or_else(|error| Verdict::Fault(error.to_string())));
        }
        self.runs[cpu] = Some((self.machine.start_on(number, self.dispatch, input), false));
        let whole = self.kind == Kind::Whole;
        self.go_on(cpu, if whole { Stop::Never } else { stop })
    }

    /// A program goes on where it stopped.
    pub(crate) fn go_on(&mut self, cpu: usize, stop: Stop) -> Option<Verdict> {
        // The first point is where it stands: nothing has been accessed yet.
        let mut left = match stop {
            Stop::Never => 0,
            Stop::After(accesses) => accesses + 1,
            Stop::BeforeAtomic(count) => count,
        };
        loop {
            let orders = self.runs[cpu].as_ref()?.1;
            match (self.run_one(cpu, stop, &mut left)?, self.order) {
                (Verdict::Pass(frame), Some(order)) if !orders => {
                    let number = u32::try_from(cpu).expect("few CPUs");
                    self.runs[cpu] = Some((self.machine.start_on(number, order, skb(frame)), true));
                }
                (verdict, _) => return Some(verdict),
            }
        }
    }

    /// Runs the CPU's program to its end, or until no points are `left`.
    fn run_one(&mut self, cpu: usize, stop: Stop, left: &mut u32) -> Option<Verdict> {
        let (run, _) = self.runs[cpu].as_mut()?;
        let ended = loop {
            if stop == Stop::Never {
                break run.run();
            }
            if *left == 0 {
                return None;
            }
            match run.run_until_preemption_point() {
                Ok(Progress::At(point)) => {
                    let atomic = matches!(point.access, Access::Atomic(_));
                    let counts = atomic || !matches!(stop, Stop::BeforeAtomic(_));
                    *left -= u32::from(counts);
                }
                Ok(Progress::Done(action)) => break Ok(action),
                Err(fault) => break Err(fault),
            }
        };
        let (run, orders) = self.runs[cpu].take()?;
        Some(match ended {
            Err(fault) => Verdict::Fault(fault.to_string()),
            Ok(action) if orders => ordered(action as u32, run.packet().to_vec()),
            Ok(action) => verdict(self.hook, action as u32, run.packet().to_vec()),
        })
    }

    /// A frame leaves user space. Returns the copies that the program made of it, then the frame
    /// itself.
    pub(crate) fn egress(&mut self, frame: Vec<u8>) -> Result<Vec<Vec<u8>>, String> {
        let Some(broadcast) = self.broadcast else {
            return Ok(vec![frame]);
        };
        let cpu = u32::try_from(CPUS).expect("few CPUs");
        let send = |packet: Vec<u8>, mark| {
            let input = SkbInput {
                mark,
                ..skb(packet)
            };
            #[cfg(feature = "cli")]
            if self.kind == Kind::Rbpf {
                return match rbpf::run(&self.machine, broadcast, input) {
                    Ok(run) if run.verdict == TC_ACT_UNSPEC => Ok((run.packet, run.outputs)),
                    Ok(run) => Err(format!("broadcast ends with {}", run.verdict)),
                    Err(error) => Err(error.to_string()),
                };
            }
            let mut run = self.machine.start_on(cpu, broadcast, input);
            match run.run() {
                Ok(action) if action as u32 == TC_ACT_UNSPEC => {
                    Ok((run.packet().to_vec(), run.outputs().to_vec()))
                }
                Ok(action) => Err(format!("broadcast ends with {action}")),
                Err(fault) => Err(fault.to_string()),
            }
        };
        let (original, copies) = send(frame, 0)?;
        let mut frames = Vec::with_capacity(copies.len() + 1);
        for copy in copies {
            if copy.mark != CLONE_MARK || copy.ifindex != INTERFACE {
                return Err("broadcast sends a copy somewhere else, or without its mark".to_owned());
            }
            // A copy comes through the program again.
            let (copy, more) = send(copy.packet, copy.mark)?;
            if !more.is_empty() {
                return Err("broadcast copies a copy".to_owned());
            }
            if self.lost_copies.is_none_or(|to| !copy.starts_with(&to)) {
                frames.push(copy);
            }
        }
        frames.push(original);
        Ok(frames)
    }

    /// Runs the socket's filter on a frame that has passed the network stack.
    pub(crate) fn filter(&mut self, frame: &[u8]) -> Result<(), String> {
        let mut packet = frame.to_vec();
        // The stack has taken a VLAN tag out by then.
        if packet[12..14] == [0x81, 0] {
            packet.drain(12..16);
        }
        let kept = match self.kind {
            #[cfg(feature = "cli")]
            Kind::Rbpf => rbpf::run(&self.machine, self.delivered, skb(packet))
                .map(|run| run.verdict)
                .map_err(|error| error.to_string())?,
            _ => {
                let cpu = u32::try_from(CPUS).expect("few CPUs");
                let mut run = self.machine.start_on(cpu, self.delivered, skb(packet));
                run.run().map_err(|fault| fault.to_string())? as u32
            }
        };
        if kept != KEEP {
            return Err(format!("delivered cuts a datagram to {kept} bytes"));
        }
        Ok(())
    }

    fn word(&self, word: Word) -> (&Map, usize) {
        match word.place() {
            ("shared", at) => (&self.shared, at),
            ("slots", at) => (&self.slots, at),
            ("heard", at) => (&self.heard, at),
            (_, at) => (
                self.delegated.as_ref().expect("its programs are loaded"),
                at,
            ),
        }
    }

    pub(crate) fn load(&self, word: Word) -> u64 {
        let (map, at) = self.word(word);
        map.load_u64(at).expect("the maps have this word")
    }

    pub(crate) fn store(&mut self, word: Word, value: u64) {
        let (map, at) = self.word(word);
        map.store_u64(at, value).expect("the maps have this word");
    }

    pub(crate) fn fetch_add(&mut self, word: Word, value: u64) -> u64 {
        let (map, at) = self.word(word);
        map.fetch_add_u64(at, value)
            .expect("the maps have this word")
    }

    pub(crate) fn compare_exchange(&mut self, word: Word, expected: u64, new: u64) -> u64 {
        let (map, at) = self.word(word);
        map.compare_exchange_u64(at, expected, new)
            .expect("the maps have this word")
    }

    /// One of the words of a block, as user space writes them one after the other.
    pub(crate) fn write_block_word(&mut self, which: usize, word: usize, block: &Block) {
        let at = std::mem::offset_of!(Shared, blocks) + which * size_of::<Block>() + 8 * word;
        let bytes = &block.as_bytes()[8 * word..8 * word + 8];
        self.shared.write(at, bytes).expect("a block has this word");
    }

    /// Bytes of the ring that are reserved and not taken.
    pub(crate) fn ring_used(&self) -> u64 {
        let (reserved, taken) = self.ring.ring_positions().expect("it is a ring");
        reserved - taken
    }

    /// The next record that is submitted.
    pub(crate) fn take_record(&mut self) -> Option<Vec<u8>> {
        let record = self.ring.consume().expect("it is a ring");
        record.map(|record| record.bytes)
    }

    /// The messages in the records that aren't taken yet; notices have none.
    pub(crate) fn untaken(&self) -> Vec<Vec<u8>> {
        const FRONT: usize = size_of::<RecordHeader>();
        let message = |bytes: Vec<u8>| {
            let length = bytes.get(8..16)?.try_into().ok()?;
            let length = usize::try_from(u64::from_ne_bytes(length)).ok()?;
            bytes
                .get(FRONT..FRONT.checked_add(length)?)
                .map(<[u8]>::to_vec)
        };
        let records = self.ring.untaken().expect("it is a ring");
        records
            .into_iter()
            .filter_map(|record| message(record.bytes))
            .collect()
    }

    /// Whether a program woke the ring's reader since the last call.
    pub(crate) fn take_woken(&mut self) -> bool {
        let now = self.ring.ring_wakeups().expect("it is a ring");
        std::mem::replace(&mut self.wakeups, now) != now
    }

    pub(crate) fn set_time(&mut self, now: u64) {
        self.machine.set_time_ns(now);
    }

    /// The programs' counters, summed over all CPUs, by program and name.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        let all = self.counters.entries();
        let bytes = all.first().map(|(_, bytes)| &bytes[..]).unwrap_or_default();
        let names = Counters::NAMES.iter().enumerate();
        names
            .map(|(at, (program, name))| {
                let cpus = bytes.as_chunks().0.iter();
                let of = |cpu: &[u8; 8 * Counters::LEN]| {
                    u64::from_ne_bytes(cpu[8 * at..8 * at + 8].try_into().expect("8 bytes"))
                };
                (format!("{program} {name}"), cpus.map(of).sum())
            })
            .collect()
    }

    /// All maps but the counters. The one word that R8 excepts is left out, too: the time at which
    /// a message of an older view was last passed up.
    pub(crate) fn image(&self) -> Image {
        let of = |map: &Map| {
            let def = map.def();
            let bytes = usize::try_from(def.value_size * def.max_entries).expect("small maps");
            map.read(0, bytes).expect("it has these bytes")
        };
        let mut shared = of(&self.shared);
        let excepted = std::mem::offset_of!(Shared, stale_passed);
        shared[excepted..excepted + 8].fill(0);
        // Programs never write the cache.
        let written = std::mem::offset_of!(Delegated, cache);
        let delegated = self
            .delegated
            .as_ref()
            .and_then(|map| map.read(0, written).ok());
        Image {
            maps: [
                shared,
                of(&self.slots),
                of(&self.heard),
                of(&self.targets),
                delegated.unwrap_or_default(),
            ],
            ring: self.ring.ring_positions().expect("it is a ring"),
        }
    }
}

const _: () = assert!(PEERS == 16 && CPUS == 2);

#[cfg(test)]
mod tests {
    use bpf_asm::target::Target;

    use super::*;

    /// So a seed runs the same programs as every kernel, old or new, and has nothing to choose.
    #[test]
    fn the_programs_that_ship_are_the_same_for_every_kernel_since_atomics() {
        let Programs(programs) = Programs::new().unwrap();
        for (_, name, program) in programs {
            assert_eq!(Target::common().lower(&program), Ok(program), "{name}");
        }
    }
}
