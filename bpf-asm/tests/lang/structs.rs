//! Structs in registers, parts of data, and functions that end the program.

use bpf_asm::builder::Field;
use bpf_asm::lang::*;

use super::{run, verdicts};

#[derive(Clone, Copy, Data)]
#[repr(C)]
struct Counts {
    even: u32,
    odd: u32,
}

#[derive(Clone, Copy, Typed)]
struct Extremes {
    least: Option<u8>,
    greatest: (u8, usize),
    is_sorted: bool,
}

impl Extremes {
    #[function]
    fn add(&mut self, byte: u8, at: usize) {
        self.is_sorted &= byte >= self.greatest.0;
        self.least = Some(self.least.unwrap_or(byte).min(byte));
        if byte > self.greatest.0 {
            *self = Extremes {
                greatest: (byte, at),
                ..*self
            };
        }
    }
}

#[test]
fn a_struct_in_registers_is_changed_copied_and_chosen_at_run_time() {
    const NONE: Extremes = Extremes {
        least: None,
        greatest: (0, 0),
        is_sorted: true,
    };
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (bytes, mut all, mut before_zero) = (ctx.packet::<[u8; 4]>(0)?, NONE, None);
        for at in 0..4 {
            if bytes[at] == 0 {
                before_zero = Some(all);
            }
            all.add(bytes[at], at);
        }
        let it = before_zero.unwrap_or(all);
        let (least, greatest) = (u32::from(it.least?), u32::from(it.greatest.0));
        1000 * least + 100 * greatest + 10 * it.greatest.1 as u32 + u32::from(it.is_sorted)
    }
    let packets: [&[u8]; 4] = [&[1, 2, 2, 5], &[4, 7, 3, 6], &[2, 3, 0, 9], &[0, 1, 1, 1]];
    assert_eq!(verdicts(it().unwrap(), packets), [1531, 3710, 2311, 0]);
}

#[test]
fn a_function_ends_the_program_and_counts_in_the_field_that_it_is_given() {
    #[function]
    fn leave(counts: &mut Counts, field: Field<Counts, u32>, verdict: u32) -> ! {
        cold_path();
        *field.of_mut(counts) += 1;
        exit(verdict)
    }
    #[program(Xdp, otherwise = 9)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let counts = ctx.packet::<Counts>(8)?;
        let Some(less) = ctx.packet::<u8>(0)?.checked_sub(1) else {
            leave(counts, Counts::even, 1)
        };
        if less == 0 {
            leave(counts, Counts::odd, 2);
        }
        black_box(3)
    }
    let ran = run(it().unwrap(), &[&[0; 16], &[1; 16], &[2; 16]]);
    let seen = ran
        .iter()
        .map(|(verdict, packet)| (*verdict, packet[8], packet[12]));
    assert!(seen.eq([(1, 1, 0), (2, 1, 2), (3, 2, 2)]), "{ran:?}");
}

#[test]
fn a_part_shares_the_bytes_of_its_whole_and_stays_within_them() {
    #[program(Xdp, otherwise = 9)]
    fn it(ctx: &Ctx<Xdp>, offset: usize) -> u32 {
        let from = ctx.packet::<[u8; 8]>(0)?;
        let mut copy = *from;
        *part_mut::<u16, _>(&mut copy, 1) = 0x0a0b;
        *part::<u32, _>(&copy, offset) + u32::from(*part::<u8, _>(from, 1))
    }
    let at = |offset| verdicts(it(offset).unwrap(), [&[1, 2, 3, 4, 5, 6, 7, 8]])[0];
    assert_eq!([0, 1, 4].map(at), [0x040a_0b03, 0x0504_0a0d, 0x0807_0607]);
    assert!(it(5).unwrap_err().to_string().contains("ends behind"));
}

#[test]
fn a_black_box_keeps_the_value_of_every_width() {
    #[program(Xdp, otherwise = 9)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (wide, narrow) = (*ctx.packet::<i64>(0)?, *ctx.packet::<i8>(0)?);
        u32::from(black_box(wide) == wide && i64::from(black_box(narrow)) == i64::from(narrow))
    }
    assert_eq!(
        verdicts(it().unwrap(), [&[0x80; 8], &[1, 2, 3, 4, 5]]),
        [1, 1]
    );
}

#[test]
fn a_struct_holds_references_into_the_packet() {
    #[derive(Typed)]
    struct Ends<'a> {
        first: &'a u8,
        last: &'a mut u8,
    }
    #[function]
    fn ends(ctx: &Ctx<Xdp>) -> Option<Ends<'_>> {
        Some(Ends {
            first: ctx.packet(0)?,
            last: ctx.packet(15)?,
        })
    }
    #[program(Xdp, otherwise = 9)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let ends = ends(ctx)?;
        *ends.last += *ends.first;
        (*ctx.packet::<u8>(15)?).into()
    }
    assert_eq!(verdicts(it().unwrap(), [&[3; 16], &[1]]), [6, 1]);
}
