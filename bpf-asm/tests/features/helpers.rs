//! Helpers with pointers, maps and run-time lengths, on the harness and in the kernel.

use bpf_asm::builder::{
    Array, Bytes, Context, Function, Memory, Ptr, RingBuf, Xdp, classifier, xdp,
};
use bpf_asm::harness::Harness;
use bpf_asm::helper;
use bpf_asm::program::Program;
use electrode_testkit::require_root;

use crate::features::kernel::Running;

const RING: RingBuf = RingBuf::new("ring", 4096);
const WORDS: Array<u32> = Array::new("words", 2);
const BUFFER: Array<[u8; 32]> = Array::new("buffer", 1);

/// Checks the result and the packet after each run of a program.
#[track_caller]
pub(crate) fn check(program: Program, runs: &[(Vec<u8>, u32, Vec<u8>)]) -> Harness {
    let name = program.main.name.clone();
    let harness = Harness::new([program.clone()]).unwrap();
    let is_xdp = program.section() == "xdp";
    let mut kernel = require_root().then(|| Running::new(program));
    for (packet, result, left) in runs {
        let expected = (*result, left.clone());
        let outcome = match is_xdp {
            true => harness.xdp(&name, packet.clone()).unwrap(),
            false => harness.tc(&name, packet.clone()).unwrap(),
        };
        assert_eq!((outcome.verdict, outcome.packet), expected);
        if let Some(kernel) = &mut kernel {
            assert_eq!(kernel.run(packet), expected);
        }
    }
    harness
}

/// 64 bytes that count up, after a first one.
fn packet(first: u8) -> Vec<u8> {
    std::iter::once(first).chain(1..64).collect()
}

/// A run in which the program copies the packet's start to its offset 32.
fn copied(len: u8) -> (Vec<u8>, u32, Vec<u8>) {
    let mut left = packet(len);
    left.copy_within(..usize::from(len), 32);
    (packet(len), 0, left)
}

fn unchanged(first: u8, result: u32) -> (Vec<u8>, u32, Vec<u8>) {
    (packet(first), result, packet(first))
}

#[test]
fn bytes_are_loaded_stored_and_reported_with_a_run_time_length() {
    let runs = [unchanged(0, 9), copied(1), copied(32), unchanged(33, 9)];
    let program = xdp("lengths", |f| {
        let len = f.packet().view::<u8>(0, || f.ret(8)).read().widen::<u64>();
        let bytes = BUFFER.lookup(f, 0, || f.ret(8)).prefix(len, || f.ret(9));
        let failed = f.load_bytes(0, bytes) | f.store_bytes(32, bytes) | RING.output(f, bytes, 0);
        f.ret(failed.cast());
    });
    let records = check(program.unwrap(), &runs).records("ring").unwrap();
    assert_eq!(records, [&packet(1)[..1], &packet(32)[..32]]);

    let program = classifier("lengths", |f| {
        let len = f.packet().view::<u8>(0, || f.ret(8)).read().widen::<u64>();
        let buffer = f.stack::<[u64; 4]>();
        buffer.write([0; 4]);
        let bytes = buffer.prefix(len, || f.ret(9));
        let failed = f.load_bytes(0, bytes) | f.store_bytes(f.packet(), 32, bytes, 0);
        f.ret(failed.cast());
    });
    check(program.unwrap(), &runs);
}

#[test]
fn a_checksum_covers_a_run_time_length_of_the_packet() {
    let program = xdp("sum", |f| {
        let packet = f.packet();
        let view = packet.view::<[u8; 16]>(0, || f.ret(8));
        let bytes = view.prefix(view.element(0).read().widen::<u64>(), || f.ret(9));
        let sum = f.csum_diff((), bytes, 0).cast::<u32>();
        f.ret((sum & 0xffff) + (sum >> 16));
    });
    let runs = [unchanged(4, 0x0406), unchanged(8, 0x1014), unchanged(20, 9)];
    check(program.unwrap(), &runs);
}

#[test]
fn memory_is_written_at_a_run_time_offset() {
    let program = xdp("offsets", |f| {
        let packet = f.packet();
        let view = packet.view::<[u8; 32]>(0, || f.ret(8));
        let buffer = BUFFER.lookup(f, 0, || f.ret(8));
        buffer.write(view);
        let offset = view.element(0).read().cast::<i8>().cast::<u64>();
        buffer.at_offset(offset, || f.ret(9)).write(*b"abc");
        view.write(buffer);
        f.ret(0);
    });
    let written = |offset: u8| {
        let mut left = packet(offset);
        left[offset.into()..][..3].copy_from_slice(b"abc");
        (packet(offset), 0, left)
    };
    let runs = [written(0), written(29), unchanged(30, 9), unchanged(255, 9)];
    check(program.unwrap(), &runs);
}

#[test]
fn a_helper_takes_maps_callbacks_the_context_and_signed_numbers() {
    let program = xdp("by_number", |f| {
        let key = f.stack::<u32>();
        key.write(1);
        let word = f.helper_ptr::<u32>(helper::MAP_LOOKUP_ELEM, (&WORDS, key), || f.ret(8));
        let add = f.subprogram::<(u32, Memory<u32>), u64>("add", |g, (number, sum)| {
            sum.update(|sum| sum + number);
            g.return_value(0u64);
        });
        f.helper(helper::LOOP, (5, add, key, 0));
        word.write(key);
        let by = -f.packet().view::<i8>(0, || f.ret(8)).read();
        f.helper(helper::XDP_ADJUST_TAIL, (Context, by));
        f.ret(WORDS.get_or(f, 1, 0));
    });
    let shorter = packet(4)[..60].to_vec();
    check(program.unwrap(), &[(packet(4), 11, shorter)]);
}

#[test]
fn a_run_time_length_is_refused_where_it_would_be_lost() {
    type Use = for<'f> fn(Function<'f, Xdp>, Ptr<'f, Bytes>);
    let uses: [Use; 2] = [
        |_, bytes| bytes.write(bytes),
        |f, bytes| {
            let nothing = f.subprogram::<(Memory<_>,), u8>("nothing", |g, _| g.return_value(0u8));
            f.call(nothing, (bytes,));
        },
    ];
    for misuse in uses {
        let program = xdp("lost", |f| {
            misuse(f, f.stack::<u64>().prefix(f.ktime_ns(), || f.ret(0)));
        });
        let error = program.unwrap_err();
        assert_eq!(error.line.file, file!());
        assert!(error.to_string().contains("only helpers take"), "{error}");
    }
}
