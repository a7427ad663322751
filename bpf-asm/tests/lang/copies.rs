//! An assignment gives what reading its whole source first would give, also where the two places overlap.

use bpf_asm::lang::*;

use super::run;

/// A packet of distinguishable bytes that begins with two offsets.
fn packet(from: usize, to: usize) -> Vec<u8> {
    let rest = (2..700).map(|at| (at % 251) as u8);
    [from as u8, to as u8].into_iter().chain(rest).collect()
}

#[test]
fn views_of_the_packet_may_overlap() {
    #[program(Xdp, otherwise = XDP_ABORTED)]
    fn it<const N: usize>(ctx: &Ctx<Xdp>, known: Option<(usize, usize)>) -> u32 {
        let offsets = ctx.packet::<[u8; 2]>(0)?;
        let (from, to) = known.unwrap_or((usize::from(offsets[0]), usize::from(offsets[1])));
        let (from, to) = (ctx.packet::<[u8; N]>(from)?, ctx.packet::<[u8; N]>(to)?);
        *to = *from;
        XDP_PASS
    }
    for (from, to) in [(0, 4), (4, 0), (3, 3), (8, 9), (1, 255)] {
        for known in [Some((from, to)), None] {
            for (bytes, program) in [
                (13, it::<13>(known)),
                (256, it::<256>(known)),
                (257, it::<257>(known)),
            ] {
                let mut moved = packet(from, to);
                moved.copy_within(from..from + bytes, to);
                let outcomes = run(program.unwrap(), &[&packet(from, to)]);
                assert_eq!(outcomes, [(XDP_PASS, moved)], "{bytes} bytes, {known:?}");
            }
        }
    }
}

#[test]
fn a_part_of_a_variable_may_overlap_its_element() {
    #[program(Xdp, otherwise = XDP_ABORTED)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let mut rows = *ctx.packet::<[[u8; 12]; 2]>(0)?;
        let middle = part(&rows, 8);
        rows[1] = *middle;
        *ctx.packet(0)? = rows;
        XDP_PASS
    }
    let mut moved = packet(0, 1);
    moved.copy_within(8..20, 12);
    assert_eq!(run(it().unwrap(), &[&packet(0, 1)]), [(XDP_PASS, moved)]);
}

#[test]
fn two_look_ups_may_find_one_value() {
    const BUFFERS: Array<[u8; 400]> = Array::new("buffers", 1);
    #[program(Xdp, otherwise = XDP_ABORTED)]
    fn it(ctx: &Ctx<Xdp>, from: usize, to: usize) -> u32 {
        let (bytes, buffer) = (ctx.packet(0)?, BUFFERS.get_mut(0)?);
        *buffer = *bytes;
        let (source, target) = (
            part::<[u8; 300], _>(BUFFERS.get(0)?, from),
            part_mut(buffer, to),
        );
        *target = *source;
        *bytes = *buffer;
        XDP_PASS
    }
    for (from, to) in [(0, 4), (4, 0)] {
        let mut moved = packet(0, 1);
        moved.copy_within(from..from + 300, to);
        assert_eq!(
            run(it(from, to).unwrap(), &[&packet(0, 1)]),
            [(XDP_PASS, moved)]
        );
    }
}
