//! The stack that a program needs follows what is live.

use bpf_asm::builder::BuildErrorKind;
use bpf_asm::lang::*;

use super::{run, verdicts};

#[test]
fn temporaries_share_their_memory() {
    #[function]
    fn digit(number: u8) -> u8 {
        b"0123456789abcdef"[usize::from(number & 15)]
    }
    #[function]
    fn sum(block: &[u8; 64]) -> u32 {
        let mut sum = 0;
        for byte in *block {
            sum += u32::from(byte);
        }
        sum
    }
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let mut all = 0;
        for at in build_time!(0..9usize) {
            all += sum(ctx.packet(at)?);
        }
        let text = ctx.packet::<[u8; 40]>(0)?;
        for at in build_time!(0..40usize) {
            text[at] = digit(text[at]);
        }
        all
    }
    let packet = [&[10, 0, 5][..], &[0; 77]].concat();
    let (verdict, after) = run(it().unwrap(), &[&packet]).remove(0);
    assert_eq!((verdict, &after[..4]), (25, &b"a050"[..]));
}

#[test]
fn a_buffer_is_live_while_a_pointer_or_a_later_iteration_needs_it() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let at = usize::from(*ctx.packet::<u8>(0)? & 7);
        let mut counts = [0u8; 8];
        let mut earlier: &[u8] = b"01234567";
        let mut all = 0;
        for _ in 0..3 {
            counts[at] += 1;
            all += u32::from(counts[at]);
            for number in build_time!(0..9u8) {
                all += u32::from((&mut [number; 64])[at]);
            }
            all += u32::from(earlier[at]);
            earlier = b"abcdefgh";
        }
        all
    }
    let expected = 1 + 2 + 3 + 3 * 36 + u32::from(b'2') + 2 * u32::from(b'c');
    assert_eq!(verdicts(it().unwrap(), [&[2]]), [expected]);
}

#[test]
fn reserved_stack_is_never_shared() {
    #[program(Xdp)]
    fn it() -> u32 {
        reserve_stack(300);
        reserve_stack(300);
        0
    }
    assert!(matches!(
        it().unwrap_err().kind,
        BuildErrorKind::StackOverflow { .. }
    ));
}
