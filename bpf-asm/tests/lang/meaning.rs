//! What Rust's constructs mean in a program.

use bpf_asm::builder::{Val, XDP_PASS};
use bpf_asm::lang::*;

use super::{run, verdicts};

#[test]
fn an_assignment_in_a_branch_that_also_writes_code_happens_at_run_time() {
    const COUNT: Global<u64> = Global::zeroed("count");
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let mut verdict = XDP_DROP;
        if *ctx.packet::<u8>(0)? == 1 {
            atomic_add(COUNT.get_mut(), 1);
            verdict = XDP_PASS;
        }
        verdict
    }
    assert_eq!(verdicts(it().unwrap(), [&[0], &[1]]), [XDP_DROP, XDP_PASS]);
}

#[test]
fn a_variable_carries_its_value_to_the_next_iteration_and_a_copy_keeps_the_old_one() {
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (mut previous, mut rises) = (0, 0);
        let old = rises;
        for byte in ctx.packet::<[u8; 5]>(0)? {
            rises += u32::from(*byte > previous);
            previous = *byte;
        }
        10 * old + rises
    }
    assert_eq!(
        verdicts(it().unwrap(), [&[1, 2, 2, 1, 9], &[5, 4, 3, 2, 1]]),
        [3, 1]
    );
}

#[test]
fn parameters_are_values_of_build_time_whose_lists_unroll_and_whose_branches_vanish() {
    #[program(Xdp, otherwise = 99, name = "rules")]
    fn a_name_that_is_too_long(ctx: &Ctx<Xdp>, rules: &[(u8, u32)], is_strict: bool) -> u32 {
        let byte = *ctx.packet::<u8>(0)?;
        for &(wanted, verdict) in build_time!(rules) {
            if byte == wanted {
                return verdict;
            }
        }
        if is_strict { random_u32() & 1 } else { 7 }
    }
    let program = a_name_that_is_too_long(&[(1, 10), (2, 20)], false).unwrap();
    let listing = bpf_asm::disasm::listing(&program.main).to_string();
    assert!(!listing.contains("call"), "{listing}");
    assert_eq!(verdicts(program, [&[1], &[2], &[3]]), [10, 20, 7]);
}

#[test]
fn a_loop_that_exceeds_its_bound_ends_the_program() {
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let mut offset = 0;
        #[bound(3)]
        loop {
            match *ctx.packet::<u8>(offset)? {
                0 => break offset as u32,
                step => offset += usize::from(step),
            }
        }
    }
    assert_eq!(
        verdicts(it().unwrap(), [&[0], &[1, 2], &[1, 1, 1], &[200]]),
        [0, 3, 99, 99]
    );
}

#[test]
fn a_kept_reference_points_where_the_taken_branch_chose() {
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let mut last = None;
        for offset in 0..4 {
            let byte = ctx.packet::<u8>(offset)?;
            if *byte > 5 {
                last = Some(byte);
            }
        }
        let mut counts = [0u16; 2];
        let count = 'found: {
            if let Some(byte) = last {
                *byte = 0;
                break 'found &mut counts[1];
            }
            &mut counts[0]
        };
        *count += 3;
        u32::from(10 * counts[1] + counts[0])
    }
    let (mut packet, mut changed) = ([0; 16], vec![0; 16]);
    packet[..3].copy_from_slice(&[9, 8, 1]);
    changed[..3].copy_from_slice(&[9, 0, 1]);
    assert_eq!(
        run(it().unwrap(), &[&packet, &[0; 16]]),
        [(30, changed), (3, vec![0; 16])]
    );
}

#[test]
fn constants_are_patterns_tables_and_texts() {
    const STOP: u8 = 4;
    const SQUARES: [u32; 12] = [0, 1, 4, 9, 16, 25, 36, 49, 64, 81, 100, 121];
    #[program(Xdp, otherwise = 999)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let start = ctx.packet::<[u8; 4]>(0)?;
        match (&*start, start[0]) {
            (b"GET ", _) => 200,
            (_, STOP) => 300,
            (_, index) => SQUARES[usize::from(index)],
        }
    }
    assert_eq!(
        verdicts(it().unwrap(), [b"GET ", &[4], &[11], &[12]]),
        [200, 300, 121, 999]
    );
}

#[test]
fn a_literal_has_the_type_that_rustc_gives_it() {
    #[program(Xdp)]
    #[allow(clippy::unnecessary_cast)]
    fn it() -> u32 {
        let (inferred, fallback) = (200, 200);
        let byte: u8 = inferred + build_time!(100);
        (3_000_000_000 as u64 >> 31) as u32 * 100_000
            + (fallback + 100) as u32 * 100
            + u32::from(byte)
    }
    assert_eq!(verdicts(it().unwrap(), [&[]]), [130_044]);
}

#[test]
fn an_argument_loses_the_references_that_rustc_removes() {
    #[function]
    fn swap(a: &mut u8, b: &mut u8) {
        let old = *a;
        *a = *b;
        *b = old;
    }
    #[program(Xdp, otherwise = 99)]
    #[allow(clippy::needless_borrow)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (mut a, mut b) = (ctx.packet::<u8>(0)?, ctx.packet::<u8>(1)?);
        swap(&mut a, &mut b);
        assert!(*a != *b, "they differ");
        u32::from(10 * *ctx.packet::<u8>(0)? + *b)
    }
    assert_eq!(verdicts(it().unwrap(), [&[1, 2], &[3, 3]]), [21, 99]);
}

#[test]
fn variables_of_a_macro_are_not_those_of_its_caller() {
    macro_rules! define {
        ($outer:ident) => {
            #[program(Xdp)]
            fn it() -> u32 {
                let $outer = 1;
                let x = 20;
                $outer + x
            }
        };
    }
    define!(x);
    assert_eq!(verdicts(it().unwrap(), [&[]]), [21]);
}

#[test]
fn an_expression_from_a_macro_stays_one_operand() {
    macro_rules! define {
        ($sum:expr) => {
            #[program(Xdp)]
            fn it() -> u32 {
                $sum * 3
            }
        };
    }
    define!(1 + 4);
    assert_eq!(verdicts(it().unwrap(), [&[]]), [15]);
}

#[test]
fn the_variables_of_a_guard_are_those_of_the_path_that_passed_it() {
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let bytes = ctx.packet::<[u8; 2]>(0)?;
        match if bytes[0] == 0 {
            (120u8, 0)
        } else {
            (bytes[0], bytes[1])
        } {
            (byte, _) | (_, byte) if let Some(rest) = byte.checked_sub(100) => rest.into(),
            _ => 0,
        }
    }
    assert_eq!(
        verdicts(it().unwrap(), [&[0], &[108, 1], &[1, 104], &[1, 1]]),
        [20, 8, 4, 0]
    );
}

#[test]
fn an_option_is_read_before_the_argument_that_changes_it() {
    #[function]
    fn refill(slot: &mut Option<u32>) -> u32 {
        *slot = Some(8);
        7
    }
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let slot = &mut ctx.packet::<u32>(0)?.checked_sub(1);
        slot.unwrap_or(refill(slot))
    }
    assert_eq!(verdicts(it().unwrap(), [&[0], &[4]]), [7, 3]);
}

#[test]
fn a_result_of_build_time_loses_the_references_that_rustc_removes() {
    #[program(Xdp)]
    fn it(nested: &&u32) -> u32 {
        let verdict: &u32 = nested;
        *verdict
    }
    assert_eq!(verdicts(it(&&7).unwrap(), [&[]]), [7]);
}

#[test]
fn the_builder_writes_parts_of_a_program() {
    fn doubled(number: Val<'_, u32>) -> Val<'_, u32> {
        number * 2
    }
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>, extra: u32) -> u32 {
        let (byte, mut sum) = (u32::from(*ctx.packet::<u8>(0)?), 1u32);
        let total = &mut sum;
        let is_long = builder!(|ctx: &Ctx<Xdp>, byte: u32, total: &mut u32| -> bool {
            total.update(|old| old + doubled(byte) + extra);
            ctx.packet().length().gt(15)
        });
        if is_long { sum } else { 0 }
    }
    assert_eq!(verdicts(it(100).unwrap(), [&[4]]), [109]);
}

#[test]
fn variables_of_ended_scopes_share_the_stack() {
    #[function]
    fn last(byte: u8) -> u32 {
        let mut buffer = [1u8; 300];
        buffer[299] += byte;
        buffer[299].into()
    }
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        last(*ctx.packet(0)?) + last(*ctx.packet(1)?)
    }
    assert_eq!(verdicts(it().unwrap(), [&[4, 5]]), [11]);
}

#[test]
fn the_packet_is_found_again_after_it_may_have_moved() {
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &mut Ctx<Xdp>) -> u32 {
        let mut sum = u32::from(*ctx.packet::<u8>(0)?);
        for _ in 0..2 {
            sum = 10 * sum + u32::from(*ctx.packet::<u8>(0)?);
            if sum % 2 == 1 {
                ctx.adjust_head(1);
            }
        }
        10 * sum + u32::from(*ctx.packet::<u8>(0)?)
    }
    assert_eq!(
        verdicts(it().unwrap(), [&[1, 3, 5], &[1, 2, 5], &[2]]),
        [1135, 1122, 2222]
    );
}

#[test]
#[should_panic = "can only be called from a `#[program]`"]
fn plain_rust_cannot_call_a_function_of_programs() {
    #[function]
    fn one() -> u32 {
        1
    }
    let _ = one();
}
