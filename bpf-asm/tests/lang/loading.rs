//! Programs that need a particular form to pass the verifier or the loader.

#![allow(non_camel_case_types)]

use bpf_asm::btf::Reader;
use bpf_asm::harness::Harness;
use bpf_asm::interpreter::EventInput;
use bpf_asm::lang::*;
use bpf_asm::object::Object;

use super::helpers::loads;
use crate::examples::attached::loaded;
use crate::loader::BTF;

#[test]
fn a_packet_array_is_indexed_by_a_header_length() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let bytes = ctx.packet::<[u8; 80]>(0)?;
        bytes[14 + (bytes[14] as usize & 15) * 4 + 3].into()
    }
    assert_eq!(
        super::run(it().unwrap(), &[&Vec::from_iter(0..80)])[0].0,
        73
    );
}

#[test]
fn a_stack_array_is_read_after_a_store_that_may_reach_a_part_of_a_slot() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, initial: u8, case: u8) -> u32 {
        let (mut bytes, at) = ([initial; 16], *ctx.packet::<u8>(0)? as usize & 3);
        match case {
            0 => {}
            1 => bytes = *ctx.packet(0)?,
            2 => bytes[0] = 5,
            3 => {
                for number in 0..2 {
                    bytes[8 * number..][..2].copy_from_slice(&[1, 2]);
                }
            }
            _ => bytes[..9].fill(2),
        }
        bytes[1 + at] = 7;
        bytes[9 + at] = 9;
        bytes.iter().map(|byte| u32::from(*byte)).sum()
    }
    for (case, sums) in (0..).zip([[16, 30], [18, 18], [21, 34], [22, 32], [32, 38]]) {
        let sum = |initial| super::verdicts(it(initial, case).unwrap(), [&[2]])[0];
        assert_eq!([0, 1].map(sum), sums);
    }
}

#[test]
fn arrays_and_strings_of_a_tracepoint_are_read() {
    #[program(Tracepoint(""), otherwise = 0)]
    fn it(ctx: &Ctx<Tracepoint>) -> u32 {
        let ([_, _, location, numbers @ ..], mut text) = (ctx.record::<[u32; 6]>(), [0; 16]);
        let len = ctx.read_text(&mut text, *location)?;
        assert!(&text[..len] == b"ssh\0");
        numbers.iter().sum()
    }
    let record = [0, 0, 4 << 16 | 24, 1, 2, 3, u32::from_le_bytes(*b"ssh\0")];
    let harness = Harness::new([it().unwrap()]).unwrap();
    assert_eq!(
        harness
            .run("it", EventInput::new(record.to_bytes()))
            .unwrap()
            .verdict,
        6
    );
    loads(it());
}

#[test]
fn large_values_go_from_memory_to_memory() {
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Open {
        path: [u8; 200],
        cpu: u32,
    }
    const OPENS: Hash<u32, Open> = Hash::new("opens", 1);
    const BUFFERS: Array<[u8; 1024]> = Array::new("buffers", 2);
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let mut path = [0; 200];
        path[199] = *ctx.packet(0)?;
        OPENS.insert(&0, &Open { path, cpu: cpu() });
        BUFFERS.get_mut(1)?[1023] = OPENS.get(&0)?.path[199];
        *BUFFERS.get_mut(0)? = *BUFFERS.get(1)?;
        BUFFERS.get(0)?[1023].into()
    }
    assert_eq!(super::verdicts(it().unwrap(), [&[7]]), [7]);
}

#[test]
fn the_harness_holds_programs_with_different_tables() {
    #[program(Xdp, otherwise = 0, name = name)]
    fn it(ctx: &Ctx<Xdp>, name: &str, table: [u8; 40]) -> u32 {
        table[*ctx.packet::<u8>(0)? as usize].into()
    }
    let harness = Harness::new([it("one", [1; 40]).unwrap(), it("two", [2; 40]).unwrap()]).unwrap();
    assert_eq!(
        ["one", "two"].map(|name| harness.xdp(name, [0; 20]).unwrap().verdict),
        [1, 2]
    );
}

#[test]
fn enums_unions_and_null_pointers_of_the_kernel_are_read() {
    #[derive(Kernel)]
    struct sock {
        sk_socket: &'static socket,
    }
    #[derive(Kernel)]
    struct socket {
        state: u32,
    }
    #[derive(Kernel)]
    struct fown_struct {
        #[kernel(enum = "pid_type")]
        pid_type: u32,
    }
    #[derive(Kernel)]
    #[kernel(union)]
    struct sigval {
        sival_int: i32,
    }
    #[program(TpBtf("tcp_send_reset"))]
    fn it(ctx: &Ctx<TpBtf>, lacks_attribute: bool) {
        let nullable = ctx.pointer::<sock>(0);
        let any = address(nullable.sk_socket) ^ address(nullable) >> 1;
        info!(
            "{} {}",
            kernel::<fown_struct>(any).pid_type,
            kernel::<sigval>(any).sival_int
        );
        if lacks_attribute {
            info!("{}", nullable.sk_socket.state);
        }
    }
    let Some(mut ebpf) = loaded(it(false).unwrap()) else {
        return;
    };
    let program: &mut aya::programs::BtfTracePoint =
        ebpf.program_mut("it").unwrap().try_into().unwrap();
    program.load("tcp_send_reset", &BTF).unwrap();
    let types = std::fs::read("/sys/kernel/btf/vmlinux").unwrap();
    let types = Reader::new(&types).unwrap();
    let error = Object::new("GPL")
        .program(it(true).unwrap())
        .check_fields(&types)
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("`state` of `struct socket` is an enum: write `#[kernel(enum = \"\")]`"),
        "{error}"
    );
    let printed = types.declarations(&["sigval", "fown_struct"]).unwrap();
    assert!(
        printed.contains("#[kernel(union)]\npub struct sigval")
            && printed.contains("#[kernel(enum = \"pid_type\")]")
    );
}
