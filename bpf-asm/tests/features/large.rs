//! Structs that are larger than the stack.

use bpf_asm::builder::{Array, RingBuf, xdp};
use bpf_asm::{fields, layout};

use crate::features::helpers::check;

layout! {
    struct Big: 1032 bytes {
        0 => process: u64,
        8 => first: [u8; 512],
        520 => second: [u8; 512],
    }
}

const RING: RingBuf = RingBuf::new("ring", 4096);
const BIG: Array<Big> = Array::new("big", 1);

#[test]
fn a_large_struct_is_written_from_fields_and_copied() {
    let program = xdp("large", |f| {
        let packet = f.packet();
        let view = packet.view::<Big>(0, || f.ret(8));
        let record = RING.reserve::<Big, _>(f, || f.ret(8));
        record.write(fields!(Big { process: 1, .. }));
        record.submit(0);
        let big = BIG.lookup(f, 0, || f.ret(8));
        big.write(view);
        view.write(fields!(Big {
            process: 2,
            first: big.at(Big::second),
            second: big.at(Big::first),
        }));
        f.ret(0);
    });
    let packet: Vec<u8> = (0..1032).map(|at| (at % 251) as u8).collect();
    let left = [&2u64.to_ne_bytes(), &packet[520..], &packet[8..520]].concat();
    let harness = check(program.unwrap(), &[(packet, 0, left)]);
    let record = [&1u64.to_ne_bytes()[..], &[0; 1024]].concat();
    assert_eq!(harness.records("ring").unwrap(), [record]);
}

#[test]
fn large_fields_are_not_swapped_in_place() {
    let program = xdp("swap", |f| {
        let big = BIG.lookup(f, 0, || f.ret(8));
        big.write(fields!(Big {
            first: big.at(Big::second),
            second: big.at(Big::first),
            ..
        }));
        f.ret(0);
    });
    let error = program.unwrap_err().to_string();
    assert!(error.contains("overwritten before it is read"), "{error}");
}
