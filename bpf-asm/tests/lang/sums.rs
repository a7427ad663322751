//! Linux 6.12 loses the bound of a number when a sum of it and a constant is compared later. Virtual machines
//! load these programs there.

use bpf_asm::insn::{AluOp, Insn, Source, Width};
use bpf_asm::lang::*;
use bpf_asm::program::Program;

const WORDS: Array<[u32; 12]> = Array::new("words", 1);
const RING: RingBuf = RingBuf::new("ring", 4096);

/// Each shape checks `start`, compares a sum of it, and uses it again.
#[program(Xdp, otherwise = 99)]
fn shapes(ctx: &Ctx<Xdp>, shape: u8) -> u32 {
    let input = *ctx.packet::<[u8; 2]>(0)?;
    let (words, start) = (WORDS.get_mut(0)?, usize::from(input[0] & 7));
    let mut step = 4;
    if input[1] == 9 {
        step = usize::from(input[1]);
    }
    let short_step = step & 15;
    match shape {
        0 => assert!(start + 4 < 10),
        1 => assert!(start + step < 10),
        2 => assert!(start + short_step < 10),
        3 => {
            assert!(start + 4 < 10);
            RING.send(&bytes_of(words)[..start], 0);
        }
        _ => {
            let text = &b"abab"[start & 1..2 + usize::from(input[1]) % 3];
            return u32::from(text.contains(&b'a')) + u32::from(text.starts_with(b"b"));
        }
    }
    words[start] + (step + short_step) as u32
}

/// Whether an addition of 64 bits changes a copy, which is then compared.
fn compares_a_linked_sum(program: &Program) -> bool {
    program.main.insns.windows(3).any(|three| {
        matches!(*three, [
            Insn::Alu { op: AluOp::Mov, dst: copy, src: Source::Reg(_), .. },
            Insn::Alu { op: AluOp::Add, dst: sum, width: Width::W64, .. },
            Insn::Jump { dst: compared, src: Source::Imm(_), .. },
        ] if copy == sum && sum == compared)
    })
}

#[test]
fn a_number_keeps_its_bound_when_a_sum_of_it_is_compared() {
    for shape in 0..5 {
        let program = shapes(shape).unwrap();
        assert!(!compares_a_linked_sum(&program), "shape {shape}");
        let expected = if shape < 4 { [8, 99] } else { [2, 1] };
        assert_eq!(super::verdicts(program, [&[5, 1], &[6, 0]]), expected);
    }
}
