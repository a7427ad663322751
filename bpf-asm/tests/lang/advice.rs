//! Following the advice of an error gives a program that runs.

use bpf_asm::builder::{BuildError, BuildErrorKind};
use bpf_asm::harness::Harness;
use bpf_asm::lang::*;
use bpf_asm::program::Program;

use super::verdicts;

const RING: RingBuf = RingBuf::new("ring", 4096);

#[track_caller]
fn advises(result: Result<Program, BuildError>, advice: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(advice), "{error}");
}

#[test]
fn min_bounds_a_variable() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, follows: bool) -> u32 {
        let (mut end, mut all) = (*ctx.packet::<u32>(0)?, 0);
        if follows {
            end = end.min(255);
        }
        for _ in 0..end {
            all += 2;
        }
        all
    }
    advises(it(false), "`n.min(64)`");
    assert_eq!(verdicts(it(true).unwrap(), [&[3], &[0, 9]]), [6, 510]);
}

#[test]
fn a_reference_to_a_reference_is_followed_instead_of_copied() {
    #[function]
    fn skip(rest: &mut &[u8; 2], to: &'static [u8; 2], form: u8) -> u8 {
        let first = match form {
            0 => {
                let copy = &mut *rest;
                copy[0]
            }
            1 => return (*(rest, 0).0)[0],
            _ => {
                let inner = *rest;
                inner[0]
            }
        };
        *rest = to;
        first
    }
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, form: u8) -> u32 {
        let mut rest = &*ctx.packet::<[u8; 2]>(0)?;
        u32::from(skip(&mut rest, &[10, 20], form) + rest[1])
    }
    advises(it(0), "`*outer`");
    advises(it(1), "`*outer`");
    assert_eq!(verdicts(it(2).unwrap(), [&[3]]), [23]);
}

#[test]
fn a_slice_of_the_packet_is_loaded_for_a_helper() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, follows: bool) -> u32 {
        let len = usize::from(*ctx.packet::<u8>(0)? & 7);
        if !follows {
            return RING.send(&ctx.bytes()[1..][..len], 0).into();
        }
        let mut buffer = [0; 7];
        (ctx.load_slice(1, &mut buffer[..len]) && RING.send(&buffer[..len], 0)).into()
    }
    advises(it(false), "`ctx.load_slice(offset, &mut buffer[..len])`");
    assert_eq!(verdicts(it(true).unwrap(), [&[2, 8, 9]]), [1]);
    let harness = Harness::new([it(true).unwrap()]).unwrap();
    harness.xdp("it", [2, 8, 9, 10]).unwrap();
    assert_eq!(harness.records("ring").unwrap(), [[8, 9]]);
}

/// `tests/compile_fail/lang_packed_struct.rs` has the error.
#[test]
fn fields_without_alignment_replace_a_packed_struct() {
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Unaligned {
        kind: u8,
        big: Be16,
        little: [u8; 4],
    }
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let header = ctx.packet::<Unaligned>(0)?;
        u32::from(header.big.get()) + u32::from_le_bytes(header.little)
    }
    assert_eq!(verdicts(it().unwrap(), [&[9, 1, 0, 3]]), [259]);
}

#[test]
fn a_record_is_kept_in_a_variable_unless_its_option_is_mutable() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, form: u8) -> u32 {
        match form {
            0 => {
                let mut reserved = RING.record::<[u8; 2]>();
                if let Some(record) = &mut reserved {
                    submit(*record, 0);
                }
            }
            1 => {
                let reserved = RING.record::<[u8; 2]>();
                let byte = *ctx.packet(0)?;
                if let Some(record) = reserved {
                    *record = [byte, 1];
                    submit(record, 0);
                }
            }
            _ => {
                let mut record = RING.record::<[u8; 2]>()?;
                record = &mut *record;
                *record = [*ctx.packet(0)?, 2];
                submit(record, 0);
                if form == 3 {
                    record[0] = 1;
                }
            }
        }
        1
    }
    advises(it(0), "a `let` without `mut`");
    assert!(matches!(
        it(3).unwrap_err().kind,
        BuildErrorKind::RecordGone { .. }
    ));
    for form in [1, 2] {
        assert_eq!(verdicts(it(form).unwrap(), [&[7]]), [1]);
        let harness = Harness::new([it(form).unwrap()]).unwrap();
        assert_eq!(harness.xdp("it", []).unwrap().verdict, 0);
        // The ring becomes full, and the program then gets `None`.
        let all = Vec::from_iter((0..300).map(|_| harness.xdp("it", [7]).unwrap().verdict));
        assert_eq!(all[299], u32::from(form == 1));
        assert_eq!(harness.records("ring").unwrap()[0], [7, form]);
    }
}

#[test]
#[allow(non_snake_case)]
fn a_name_in_capitals_is_a_function_of_programs_or_a_struct() {
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Count(u32);
    fn PLAIN(number: u32) -> Count {
        Count(number + 1)
    }
    #[function]
    fn MARKED(number: u32) -> Count {
        Count(number + 1)
    }
    #[program(Xdp)]
    fn it(follows: bool) -> u32 {
        if follows { MARKED(1).0 } else { PLAIN(1).0 }
    }
    advises(it(false), "mark it `#[function]`");
    assert_eq!(verdicts(it(true).unwrap(), [&[]]), [2]);
}
