//! Whole structs as content of memory, and look-ups that need no way out. Each program runs on the
//! harness and in the kernel.

use bpf_asm::builder::{
    Array, Be, Hash, LpmKey, LpmTrie, RingBuf, XDP_ABORTED, XDP_PASS, XDP_TX, xdp,
};
use bpf_asm::harness::Harness;
use bpf_asm::program::Program;
use bpf_asm::{fields, layout};
use electrode_testkit::require_root;
use zerocopy::byteorder::big_endian::U16;

use crate::features::kernel::Running;

layout! {
    /// Parts of every size, some of them at odd places.
    struct Mixed: 32 bytes {
        0 => kind: u8,
        1 => address: [u8; 6],
        7 => flags: u8,
        8 => port: U16,
        10 => small: u16,
        12 => sum: u32,
        16 => total: u64,
        24 => words: [u16; 4],
    }

    struct Pair: 12 bytes {
        0 => left: [u8; 6],
        6 => right: [u8; 6],
    }
}

/// Runs a program on the harness, and in the kernel if the test may. The results have to be the
/// same.
#[track_caller]
fn run(program: Program, packet: &[u8]) -> (u32, Vec<u8>) {
    let name = program.main.name.clone();
    let harness = Harness::new([program.clone()]).unwrap();
    let outcome = harness.xdp(&name, packet.to_vec()).unwrap();
    let result = (outcome.verdict, outcome.packet);
    if require_root() {
        assert_eq!(Running::new(program).run(packet), result);
    }
    result
}

/// The struct that the programs write, if the packet has 0, 1, 2 and so on.
fn expected() -> Vec<u8> {
    let mut bytes = vec![0xff, 40, 41, 42, 43, 44, 45, 0, 0x1f, 0x90, 0xfe, 0xff];
    bytes.extend([50, 51, 52, 53]);
    bytes.extend(0x1122_3344_5566_7788u64.to_le_bytes());
    bytes.extend([7, 0, 60, 61, 0, 0, 9, 0]);
    bytes
}

macro_rules! mixed {
    ($f:ident, $packet:ident) => {{
        let bytes = $packet.view::<[u8; 64]>(0, || $f.ret(XDP_ABORTED));
        let word = $packet.view::<u32>(50, || $f.ret(XDP_ABORTED)).read();
        let half = $packet.view::<u16>(60, || $f.ret(XDP_ABORTED)).read();
        let address = $packet.view::<[u8; 6]>(40, || $f.ret(XDP_ABORTED));
        let port = bytes.element(0).read().widen::<u16>() + 8080;
        fields!(Mixed {
            kind: 0xff,
            address,
            flags: 0,
            port: port.to_be(),
            small: !bytes.element(1).read().widen::<u16>(),
            sum: word,
            total: 0x1122_3344_5566_7788,
            words: [$f.value(7), half, $f.value(0), $f.value(9)],
        })
    }};
}

#[test]
fn a_struct_is_written_by_its_fields_into_packet_stack_and_map() {
    const KEPT: Array<Mixed> = Array::new("kept", 1);
    let packet: Vec<u8> = (0..64).collect();
    let direct = xdp("into_packet", |f| {
        let packet = f.packet();
        let content = mixed!(f, packet);
        packet
            .view::<Mixed>(0, || f.ret(XDP_ABORTED))
            .write(content);
        f.ret(XDP_TX);
    });
    let by_stack = xdp("into_stack", |f| {
        let packet = f.packet();
        let place = f.stack::<Mixed>();
        place.write(mixed!(f, packet));
        packet.view::<Mixed>(0, || f.ret(XDP_ABORTED)).write(place);
        f.ret(XDP_TX);
    });
    let by_map = xdp("into_map", |f| {
        let packet = f.packet();
        let content = mixed!(f, packet);
        KEPT.lookup(f, 0, || f.ret(XDP_ABORTED)).write(content);
        let kept = KEPT.lookup(f, 0, || f.ret(XDP_ABORTED));
        packet.view::<Mixed>(0, || f.ret(XDP_ABORTED)).write(kept);
        f.ret(XDP_TX);
    });
    for program in [direct, by_stack, by_map] {
        let (verdict, written) = run(program.unwrap(), &packet);
        // Byte 1 is 1, and its complement is 0xfffe.
        assert_eq!((verdict, &written[..32]), (XDP_TX, &expected()[..]));
        assert_eq!(written[32..], packet[32..]);
    }
}

#[test]
fn fields_are_read_before_anything_is_written() {
    let program = xdp("swaps", |f| {
        let packet = f.packet();
        let pair = packet.view::<Pair>(0, || f.ret(XDP_ABORTED));
        pair.write(fields!(Pair {
            left: pair.at(Pair::right),
            right: pair.at(Pair::left),
        }));
        f.ret(XDP_TX);
    });
    let packet: Vec<u8> = (0..14).collect();
    let (_, swapped) = run(program.unwrap(), &packet);
    assert_eq!(swapped, [6, 7, 8, 9, 10, 11, 0, 1, 2, 3, 4, 5, 12, 13]);
}

/// Another CPU could see half of a number otherwise.
#[test]
fn a_constant_number_in_shared_memory_is_one_store() {
    const SHARED: Array<Mixed> = Array::new("shared", 1);
    let program = xdp("whole", |f| {
        let shared = SHARED.lookup(f, 0, || f.ret(XDP_ABORTED));
        shared.write(fields!(Mixed {
            sum: 5,
            total: 0x1122_3344_5566_7788,
            ..
        }));
        f.ret(XDP_PASS);
    });
    let listing = bpf_asm::disasm::listing(&program.unwrap().main).to_string();
    let constants =
        "*(u64 *)(r0 +0) = 0\n8: (62) *(u32 *)(r0 +8) = 0\n9: (62) *(u32 *)(r0 +12) = 5\n";
    assert!(listing.contains(constants), "{listing}");
    let number = "r1 = 0x1122334455667788\n12: (7b) *(u64 *)(r0 +16) = r1\n";
    assert!(listing.contains(number), "{listing}");
}

#[test]
fn look_ups_may_miss_without_leaving() {
    const COUNTS: Hash<Pair, u64> = Hash::new("counts", 1);
    const LIMITS: Hash<u32, u16> = Hash::new("limits", 4);
    const NETWORKS: LpmTrie<u32, u32> = LpmTrie::new("networks", 4);
    const WORDS: Array<u64> = Array::new("words", 4);
    let program = xdp("misses", |f| {
        let packet = f.packet();
        let wrong = || f.ret(XDP_ABORTED);
        let pair = packet.view::<Pair>(0, wrong);
        let mut seen = f.var(0u32);
        // The table has room for one key, which is bytes of the packet.
        COUNTS.lookup_or_insert(f, pair, 5, wrong).atomic_add(1);
        let count = COUNTS.lookup_or_insert(f, pair, 5, wrong);
        count.update(|count| count * 2);
        COUNTS.if_found(f, pair, |count| seen += count.read().cast());
        f.require(seen.eq(12), wrong);
        let other = fields!(Pair { left: [1; 6], .. });
        COUNTS.if_found(f, other, |_| f.ret(XDP_ABORTED));

        f.require(LIMITS.get_or(f, 1, 300).eq(300), wrong);
        LIMITS.update(f, 1, 20, 0);
        f.require(LIMITS.get_or(f, 1, 300).eq(20), wrong);
        let network = fields!(LpmKey<u32> { prefix_len: 8, data: 10 });
        NETWORKS.update(f, network, 77, 0);
        let address = fields!(LpmKey<u32> { prefix_len: 32, data: 0x0300_000a });
        seen += NETWORKS.get_or(f, address, 0);
        NETWORKS.if_found(f, address_of(11), |_| f.ret(XDP_ABORTED));
        WORDS.if_found(f, 3, |word| word.write(4));
        WORDS.if_found(f, 4, |_| f.ret(XDP_ABORTED));
        f.require(
            WORDS.get_or(f, 3, 9).eq(4) & WORDS.get_or(f, 4, 9).eq(9),
            wrong,
        );
        f.ret(seen);
    });
    assert_eq!(run(program.unwrap(), &[3; 14]).0, 12 + 77);

    let program = xdp("full", |f| {
        let [first, second] = [1, 2].map(|left| {
            fields!(Pair {
                left: [left; 6],
                ..
            })
        });
        COUNTS.lookup_or_insert(f, first, 0, || f.ret(XDP_ABORTED));
        COUNTS.lookup_or_insert(f, second, 0, || f.ret(99));
        f.ret(XDP_PASS);
    });
    assert_eq!(run(program.unwrap(), &[0; 14]).0, 99);
}

fn address_of<'f>(data: u32) -> bpf_asm::builder::Fields<'f, LpmKey<u32>> {
    fields!(LpmKey<u32> { prefix_len: 32, data })
}

#[test]
fn variables_have_the_operators_of_values() {
    let program = xdp("variables", |f| {
        let mut number = f.var(100u32);
        number += 11;
        number -= 1;
        number *= 3;
        number /= 2;
        number %= 100;
        number <<= 4;
        number >>= 1;
        number |= 1;
        number &= 0xff;
        number ^= 2;
        let fits = number.gt(1) & number.lt(1000) & number.ne(5) & number.has_any(1);
        f.require(fits & number.le(number) & number.ge(2), || {
            f.ret(XDP_ABORTED)
        });
        f.ret(number * 2 + 1);
    });
    let mut number = (100 + 11 - 1) * 3 / 2 % 100;
    number = ((number << 4 >> 1 | 1) & 0xff) ^ 2;
    assert_eq!(run(program.unwrap(), &[0; 14]).0, number * 2 + 1);
}

#[test]
fn a_record_is_sent_by_its_fields() {
    const EVENTS: RingBuf = RingBuf::new("events", 4096);
    let program = xdp("sends", |f| {
        let port = f.packet().view::<U16>(0, || f.ret(XDP_ABORTED)).read();
        let event = EVENTS.reserve::<Mixed, _>(f, || f.ret(XDP_ABORTED));
        event.write(fields!(Mixed { port, kind: 3, .. }));
        event.submit(0);
        EVENTS.output(
            f,
            fields!(Mixed {
                port: Be::new(80),
                ..
            }),
            0,
        );
        f.ret(XDP_PASS);
    });
    let harness = Harness::new([program.unwrap()]).unwrap();
    harness.xdp("sends", vec![4; 14]).unwrap();
    let mut events = [vec![0; 32], vec![0; 32]];
    (events[0][0], events[0][8], events[0][9]) = (3, 4, 4);
    events[1][9] = 80;
    assert_eq!(harness.records("events").unwrap(), events);
}
