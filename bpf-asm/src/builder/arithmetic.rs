//! Arithmetic on operands: in the builder where it can, else in the program.

use super::body::Body;
use super::error::BuildErrorKind;
use super::ir::{Op, Operand, Origin};
use super::tracked::Tracked;
use crate::insn::{AluOp, Width};

/// `a op b` in a new register, computed by the builder if both are constants.
#[track_caller]
pub(super) fn alu(body: &Body, width: Width, op: AluOp, a: Operand, b: Operand) -> Operand {
    if let (Operand::Const(a), Operand::Const(b)) = (a, b)
        && let Some(value) = fold(width, op, a, b)
    {
        return Operand::Const(value);
    }
    let (a, b) = match (a, op) {
        (Operand::Const(_), AluOp::Add | AluOp::Mul | AluOp::And | AluOp::Or | AluOp::Xor) => {
            (b, a)
        }
        _ => (a, b),
    };
    let all = if width == Width::W64 {
        u64::MAX
    } else {
        u64::from(u32::MAX)
    };
    let (mut op, mut b) = (op, b);
    if let Operand::Const(constant) = b {
        if let Some(known) = known(body, op, a, constant, all) {
            return known;
        }
        (op, b) = cheaper(body, op, constant, all);
    }
    let dst = body.fresh(false, bound(op, body.max(a), b, body.max(b), all));
    body.set_tracked(dst, Tracked::of_result(body, op, a, b, all));
    if op == AluOp::And && body.is_fixed(a) {
        body.state
            .borrow_mut()
            .origins
            .insert(dst, Origin::Masked { a, b });
    }
    body.emit(Op::Alu {
        width,
        op,
        dst,
        a,
        b,
    });
    Operand::Reg(dst)
}

/// The result of `a op constant` where that needs no instruction: `a` itself, or a constant.
fn known(body: &Body, op: AluOp, a: Operand, constant: u64, all: u64) -> Option<Operand> {
    let max = body.max(a);
    match (op, constant) {
        (
            AluOp::Add
            | AluOp::Sub
            | AluOp::Or
            | AluOp::Xor
            | AluOp::Lsh
            | AluOp::Rsh
            | AluOp::Arsh,
            0,
        )
        | (AluOp::Mul | AluOp::Div | AluOp::SDiv, 1)
            if max <= all =>
        {
            Some(a)
        }
        // A mask that changes nothing may still be what shows the bound to the verifier.
        (AluOp::And, _) if body.tracked(a).bits & !(constant & all) == 0 => Some(a),
        (AluOp::And | AluOp::Mul, 0) | (AluOp::Mod | AluOp::SMod, 1) => Some(Operand::Const(0)),
        _ => None,
    }
}

/// The same operation by shifts and masks, where the constant allows it. Reports constants that no
/// operation takes.
#[track_caller]
fn cheaper(body: &Body, op: AluOp, constant: u64, all: u64) -> (AluOp, Operand) {
    let power = constant.is_power_of_two();
    let shift = Operand::Const(u64::from(constant.trailing_zeros()));
    match op {
        AluOp::Mul if power => return (AluOp::Lsh, shift),
        AluOp::Div if power => return (AluOp::Rsh, shift),
        AluOp::Mod if power => return (AluOp::And, Operand::Const(constant - 1)),
        AluOp::Div | AluOp::Mod | AluOp::SDiv | AluOp::SMod if constant == 0 => {
            body.fail(BuildErrorKind::DivideByZero);
        }
        AluOp::Lsh | AluOp::Rsh | AluOp::Arsh if constant >= u64::from(all.count_ones()) => {
            body.fail(BuildErrorKind::Shift {
                by: constant,
                bits: all.count_ones(),
            });
        }
        _ => {}
    }
    (op, Operand::Const(constant))
}

/// The greatest result of `a op b`, from the greatest values of both.
fn bound(op: AluOp, max_a: u64, b: Operand, max_b: u64, all: u64) -> u64 {
    let fitting = |max: Option<u64>| max.filter(|max| *max <= all).unwrap_or(all);
    let max = match (op, b) {
        (AluOp::Add, _) => fitting(max_a.checked_add(max_b)),
        (AluOp::Mul, _) => fitting(max_a.checked_mul(max_b)),
        (AluOp::And, _) => max_a.min(max_b),
        (AluOp::Or | AluOp::Xor, _) => covering(max_a | max_b),
        (AluOp::Rsh, Operand::Const(by)) => (max_a & all) >> (by & 63),
        (AluOp::Lsh, Operand::Const(by)) if max_a.leading_zeros() >= (by & 63) as u32 => {
            max_a << (by & 63)
        }
        (AluOp::Div, _) => max_a,
        (AluOp::Mod, Operand::Const(c)) if c > 0 => max_a.min(c - 1),
        _ => all,
    };
    max.min(all)
}

/// All ones up to the highest bit of `max`.
pub(super) const fn covering(max: u64) -> u64 {
    if max == 0 {
        0
    } else {
        u64::MAX >> max.leading_zeros()
    }
}

pub(crate) fn fold(width: Width, op: AluOp, a: u64, b: u64) -> Option<u64> {
    let bits = if width == Width::W64 { 64 } else { 32 };
    let by = u32::try_from(b).ok().filter(|by| *by < bits);
    let (a, b) = if bits == 32 {
        (a & u64::from(u32::MAX), b & u64::from(u32::MAX))
    } else {
        (a, b)
    };
    let value = match op {
        AluOp::Add => a.wrapping_add(b),
        AluOp::Sub => a.wrapping_sub(b),
        AluOp::Mul => a.wrapping_mul(b),
        AluOp::Div => a.checked_div(b)?,
        AluOp::Mod => a.checked_rem(b)?,
        AluOp::Or => a | b,
        AluOp::And => a & b,
        AluOp::Xor => a ^ b,
        AluOp::Lsh => a << by?,
        AluOp::Rsh => a >> by?,
        AluOp::Arsh if bits == 64 => (a.cast_signed() >> by?).cast_unsigned(),
        AluOp::Arsh => ((a << 32).cast_signed() >> by? >> 32).cast_unsigned(),
        AluOp::SDiv | AluOp::SMod => {
            let signed = |value: u64| {
                if bits == 64 {
                    value.cast_signed()
                } else {
                    i64::from((value as u32).cast_signed())
                }
            };
            let (a, b) = (signed(a), signed(b));
            if b == 0 {
                return None;
            }
            let value = if op == AluOp::SDiv {
                a.wrapping_div(b)
            } else {
                a.wrapping_rem(b)
            };
            value.cast_unsigned()
        }
        AluOp::Mov => return None,
    };
    Some(if bits == 32 {
        value & u64::from(u32::MAX)
    } else {
        value
    })
}

/// The lowest bits as a signed number, in the representation of that width.
#[track_caller]
pub(super) fn sign_extended(body: &Body, width: Width, bits: u8, operand: Operand) -> Operand {
    let mask = covering_bits(if width == Width::W64 { 64 } else { 32 });
    match operand {
        Operand::Const(value) => {
            let unused = 64 - u32::from(bits);
            let extended = (value << unused).cast_signed() >> unused;
            Operand::Const(extended.cast_unsigned() & mask)
        }
        // The value is never negative.
        Operand::Reg(_) if body.max(operand) < 1 << (bits - 1) => operand,
        Operand::Reg(src) => {
            let dst = body.fresh(false, mask);
            body.emit(Op::SignExtend {
                width,
                bits,
                dst,
                src,
            });
            Operand::Reg(dst)
        }
    }
}

/// The lower half, zero-extended.
#[track_caller]
pub(super) fn zero_extended(body: &Body, operand: Operand) -> Operand {
    if let Operand::Const(value) = operand {
        return Operand::Const(value & u64::from(u32::MAX));
    }
    let dst = body.fresh(false, u64::from(u32::MAX));
    let bits = body.tracked(operand).bits & u64::from(u32::MAX);
    body.set_tracked(dst, Tracked::of_bits(bits));
    body.emit(Op::Alu {
        width: Width::W32,
        op: AluOp::Mov,
        dst,
        a: operand,
        b: operand,
    });
    Operand::Reg(dst)
}

/// This many ones.
pub(super) const fn covering_bits(bits: u32) -> u64 {
    u64::MAX >> (64 - bits)
}
