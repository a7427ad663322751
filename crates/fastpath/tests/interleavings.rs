//! Runs the shipped programs in the interpreter, and user space at every point where it can
//! interrupt them. Needs no root.

#[path = "interleavings/delegation.rs"]
mod delegation;

use std::sync::OnceLock;

use bpf_asm::harness::Harness;
use bpf_asm::interpreter::{Machine, Progress, XdpInput};
use bpf_asm::program::Program;
use electrode_fastpath::abi::{Block, PEERS, Peer, Shared};
use electrode_fastpath::host::{Host, Identity, Memory, Word};
use electrode_fastpath::programs::{IngressHook, Jump, NAMES, build_interpreted};
use electrode_vr::{
    ClientId, Entry, GroupId, Members, Message, OpNumber, Prepare, ReplicaId, RequestNumber,
    UnixTime, View,
};
use electrode_wire::slice::{Joined, cut, read_slice};
use electrode_wire::{Envelope, Key, encode_message, read_verified};

const XDP_DROP: u64 = 1;
const XDP_PASS: u64 = 2;
const XDP_TX: u64 = 3;
const KEY: Key = Key(*b"a group's secret");
const GROUP: GroupId = GroupId(7);
/// Replica 0 is its primary.
const VIEW: View = View(3);
/// More preemption points than any run here has.
const MAX_POINTS: usize = 10_000;

/// The machine's maps as the host's memory.
#[derive(Clone)]
struct Maps(Machine);

impl Maps {
    fn map(&self, name: &str) -> bpf_asm::interpreter::Map {
        self.0.map(name).expect("a map of the programs")
    }
}

impl Memory for Maps {
    fn load(&self, word: Word) -> u64 {
        let (map, at) = word.place();
        self.map(map).load_u64(at).expect("a word")
    }

    fn store(&self, word: Word, value: u64) {
        let (map, at) = word.place();
        self.map(map).store_u64(at, value).expect("a word");
    }

    fn fetch_add(&self, word: Word, value: u64) -> u64 {
        let (map, at) = word.place();
        self.map(map).fetch_add_u64(at, value).expect("a word")
    }

    fn compare_exchange(&self, word: Word, expected: u64, new: u64) -> u64 {
        let (map, at) = word.place();
        let map = self.map(map);
        map.compare_exchange_u64(at, expected, new).expect("a word")
    }

    fn write_block(&self, which: usize, block: &Block) {
        let at = core::mem::offset_of!(Shared, blocks) + which * size_of::<Block>();
        self.map("shared")
            .write(at, &bytes(block))
            .expect("a block");
    }

    fn ring_has_record(&self) -> bool {
        let (producer, consumer) = self.map("ring").ring_positions().expect("a ring");
        producer != consumer
    }
}

/// A block's bytes in memory.
fn bytes(block: &Block) -> Vec<u8> {
    let pair = |a: u32, b: u32| u64::from(a) | u64::from(b) << 32;
    let mut words = vec![block.generation, block.flags, block.view, block.group];
    words.extend(block.key);
    words.push(pair(block.index, block.replicas));
    words.push(pair(block.quorum, block.primary));
    words.push(pair(block.sufficient, block.voters));
    words.push(block.starved);
    for peer in &block.peers {
        words.extend(peer.address);
        words.push(pair(peer.port, peer.family));
    }
    words.extend(block.other_key);
    let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    assert_eq!(bytes.len(), size_of::<Block>());
    bytes
}

fn peer(replica: u8) -> Peer {
    Peer {
        address: [u64::from(u32::from_le_bytes([10, 0, 0, replica + 1])), 0],
        port: u32::from((7000 + u16::from(replica)).to_be()),
        family: 4,
    }
}

/// Replica 1 of 3, armed as a backup with an empty log.
fn backup() -> (Harness, Host<Maps>) {
    static BUILT: OnceLock<[Program; NAMES.len()]> = OnceLock::new();
    let built = BUILT.get_or_init(|| {
        NAMES.map(|name| {
            build_interpreted(name, IngressHook::Xdp)
                .expect("a program")
                .expect("it builds")
        })
    });
    let harness = Harness::on(Machine::with_cpus(2), built.clone()).expect("they load");
    harness
        .jump("programs", Jump::Prepare as u32, "prepare")
        .expect("a place");
    harness
        .jump("programs", Jump::PrepareOk as u32, "prepare_ok")
        .expect("a place");
    harness
        .jump("programs", Jump::Slice as u32, "slice")
        .expect("a place");
    let mut peers = [Peer::default(); PEERS];
    for (replica, place) in (0..3).zip(&mut peers) {
        *place = peer(replica);
    }
    let identity = Identity {
        members: Members::new(3, ReplicaId(1)),
        key: KEY.0,
        other_key: None,
        peers,
        store: true,
        count: true,
        answer: true,
        starved: 1_000_000_000,
    };
    let mut host = Host::new(Maps(harness.machine().clone()), identity);
    host.set_group(GROUP.0);
    host.arm(VIEW, false, OpNumber(0));
    (harness, host)
}

/// The primary's Prepare of one op, in its frame.
fn frame(op: u64) -> Vec<u8> {
    framed(&prepare(op, 3))
}

/// The frames of a Prepare that is longer than a packet.
fn slices(op: u64) -> Vec<Vec<u8>> {
    let (mut packet, mut frames) = (Vec::new(), Vec::new());
    cut(&prepare(op, 3000), &KEY, &mut packet, |slice| {
        frames.push(framed(slice));
    });
    frames
}

/// The encoded Prepare of an op of so many bytes.
fn prepare(op: u64, length: usize) -> Vec<u8> {
    let envelope = Envelope {
        group: GROUP,
        epoch: 0,
        sender: 0,
        flags: 0,
    };
    let message = Message::Prepare(Prepare {
        sign: electrode_vr::LifeSign(0),
        view: VIEW,
        first: OpNumber(op),
        commit: OpNumber(0),
        entries: vec![Entry {
            client: ClientId(5),
            request: RequestNumber(op),
            time: UnixTime::default(),
            op: vec![7; length].into(),
        }],
    });
    let mut payload = Vec::new();
    encode_message(&envelope, &KEY, &message, &mut payload);
    payload
}

/// A datagram from the primary, in its frame.
fn framed(payload: &[u8]) -> Vec<u8> {
    framed_between(0, 1, payload)
}

/// A datagram between two hosts with the addresses of [`peer`].
fn framed_between(from: u8, to: u8, payload: &[u8]) -> Vec<u8> {
    let udp = 8 + payload.len() as u16;
    let mut frame = vec![0; 12];
    frame.extend([0x08, 0x00, 0x45, 0]);
    frame.extend((20 + udp).to_be_bytes());
    frame.extend([
        0,
        0,
        0x40,
        0,
        64,
        17,
        0,
        0,
        10,
        0,
        0,
        from + 1,
        10,
        0,
        0,
        to + 1,
    ]);
    for word in [7000 + u16::from(from), 7000 + u16::from(to), udp, 0] {
        frame.extend(word.to_be_bytes());
    }
    frame.extend(payload);
    frame
}

/// R2: the fence may come at any point. The op is acknowledged only if the fence reports it as
/// accepted, and then it is in the ring when the program ends.
#[test]
fn a_fence_at_any_point_of_prepare_knows_the_last_op_exactly() {
    let mut accepted = [0, 0];
    for points in 0..MAX_POINTS {
        let (harness, mut host) = backup();
        let machine = harness.machine();
        let dispatch = harness.program("dispatch").expect("a program");
        let mut run = machine.start(dispatch, XdpInput::new(frame(1)));
        let mut ended = false;
        for _ in 0..=points {
            let progress = run.run_until_preemption_point();
            ended = matches!(progress, Ok(Progress::Done(_)));
            progress.unwrap_or_else(|fault| panic!("after {points} points: {fault}"));
        }
        let last_op = host.fence();
        let verdict = run
            .run()
            .unwrap_or_else(|fault| panic!("after {points} points: {fault}"));
        let records = harness.records("ring").expect("a ring").len();
        match last_op {
            OpNumber(1) => assert_eq!((verdict, records), (XDP_TX, 1), "after {points} points"),
            _ => assert_eq!((verdict, records), (XDP_PASS, 0), "after {points} points"),
        }
        accepted[last_op.0 as usize] += 1;
        if ended {
            assert!(accepted[0] > 3 && accepted[1] > 1, "{accepted:?}");
            return;
        }
    }
    panic!("a run of more than {MAX_POINTS} points");
}

/// Two CPUs get the same Prepare, and the second one runs while the first is interrupted at any of
/// its first points: the ring holds the op that the tail names.
#[test]
fn two_cpus_store_in_the_order_of_the_tail() {
    for points in 0..40 {
        let (harness, mut host) = backup();
        let machine = harness.machine();
        let dispatch = harness.program("dispatch").expect("a program");
        let mut first = machine.start_on(0, dispatch, XdpInput::new(frame(1)));
        let mut second = machine.start_on(1, dispatch, XdpInput::new(frame(1)));
        for _ in 0..points {
            first.run_until_preemption_point().expect("no fault");
        }
        let verdicts = [
            second.run().expect("no fault"),
            first.run().expect("no fault"),
        ];
        // The op is stored once. The other CPU answers it as a duplicate, or passes it after two
        // lost races.
        assert!(verdicts.contains(&XDP_TX), "{verdicts:?}");
        assert_eq!(harness.records("ring").expect("a ring").len(), 1);
        assert_eq!(host.fence(), OpNumber(1));
    }
}

/// Joins the slices in the ring, as user space does. Returns how many Prepares that gives. Only the
/// record of a last slice has the bare generation.
fn joined(harness: &Harness) -> usize {
    let mut slices = Joined::default();
    let mut whole = 0;
    for record in harness.records("ring").expect("a ring") {
        let length = u64::from_ne_bytes(record[8..16].try_into().expect("8 bytes"));
        let slice = read_slice(&record[16..16 + length as usize]).expect("a slice");
        match slices.take(&slice) {
            Some(prepare) => {
                assert!(read_verified(prepare).is_ok());
                whole += 1;
            }
            None => assert!(!slice.is_last(), "an acknowledged Prepare has to be whole"),
        }
    }
    whole
}

#[test]
fn slices_are_stored_in_order_and_the_last_one_is_answered() {
    let (harness, mut host) = backup();
    let dispatch = harness.program("dispatch").expect("a program");
    let run = |frame: &Vec<u8>| {
        let input = XdpInput::new(frame.clone());
        let mut run = harness.machine().start(dispatch, input);
        run.run().expect("no fault")
    };
    let [first, middle, last] = &slices(1)[..] else {
        panic!("three slices");
    };
    assert_eq!(run(middle), XDP_PASS, "without a begin");
    assert_eq!(run(first), XDP_DROP);
    assert_eq!(run(last), XDP_PASS, "one is missing");
    assert_eq!([middle, last].map(run), [XDP_DROP, XDP_TX]);
    assert_eq!(joined(&harness), 1);
    assert_eq!([first, last].map(run), [XDP_DROP, XDP_TX], "duplicates");
    let next = slices(2);
    assert_eq!(run(&next[0]), XDP_DROP);
    assert_eq!(host.fence(), OpNumber(1));
    assert_eq!(run(&next[1]), XDP_PASS, "fenced");
    host.arm(VIEW, false, OpNumber(1));
    assert_eq!(
        run(&next[1]),
        XDP_PASS,
        "the begin was of another generation"
    );
    let verdicts: Vec<u64> = next.iter().map(run).collect();
    assert_eq!(verdicts, [XDP_DROP, XDP_DROP, XDP_TX]);
}

/// While one CPU has the last slice, another one gets the others again, and both are interrupted at
/// any of their points. The ring holds the whole Prepare if the tail names it.
#[test]
fn slices_that_come_again_tear_no_acknowledged_prepare() {
    let mut stored = [0, 0];
    let step = if electrode_testkit::is_full() { 1 } else { 3 };
    for (last_points, first_points) in (0..1024).step_by(step).map(|at| (at / 32, at % 32)) {
        for first_begins in [false, true] {
            let (harness, mut host) = backup();
            let machine = harness.machine();
            let dispatch = harness.program("dispatch").expect("a program");
            let slices = slices(1);
            let start =
                |cpu, at: usize| machine.start_on(cpu, dispatch, XdpInput::new(slices[at].clone()));
            for at in 0..2 {
                assert_eq!(start(0, at).run(), Ok(XDP_DROP));
            }
            let (mut last, mut first) = (start(0, 2), start(1, 0));
            let mut runs = [(&mut last, last_points), (&mut first, first_points)];
            if first_begins {
                runs.reverse();
            }
            for (run, points) in runs {
                for _ in 0..points {
                    run.run_until_preemption_point().expect("no fault");
                }
            }
            first.run().expect("no fault");
            start(1, 1).run().expect("no fault");
            let verdict = last.run().expect("no fault");
            let accepted = host.fence();
            assert_eq!(verdict == XDP_TX, accepted == OpNumber(1));
            assert_eq!(joined(&harness) as u64, accepted.0);
            stored[accepted.0 as usize] += 1;
        }
    }
    assert!(stored[0] > 3 && stored[1] > 3, "{stored:?}");
}

/// A program with a slice is late: user space fences, takes the ring, and arms again meanwhile.
#[test]
fn a_slice_of_an_earlier_generation_means_nothing() {
    let mut late = 0;
    for points in 0..60 {
        let (harness, mut host) = backup();
        let machine = harness.machine();
        let dispatch = harness.program("dispatch").expect("a program");
        let mut run = machine.start(dispatch, XdpInput::new(slices(1)[0].clone()));
        for _ in 0..points {
            run.run_until_preemption_point().expect("no fault");
        }
        assert_eq!(host.fence(), OpNumber(0));
        host.arm(VIEW, false, OpNumber(0));
        run.run().expect("no fault");
        for record in harness.records("ring").expect("a ring") {
            let is_late = record[..2] != host.generation().to_ne_bytes();
            assert_eq!(host.message(&record).is_none(), is_late);
            late += u32::from(is_late);
        }
    }
    assert!(late > 3, "{late}");
}
