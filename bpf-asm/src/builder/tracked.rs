//! The bounds that every supported verifier derives, which are weaker than the builder's.
//!
//! Linux 6.1 loses all bounds, also those of the upper half, in a byte swap and in any operation on
//! two unknown numbers except addition, subtraction and `and`. It loses them in every division and
//! remainder too. It passes bounds between 32 and 64 bits only by the bits that it knows to be 0.

use super::arithmetic::{alu, covering};
use super::body::Body;
use super::ir::{BlockId, Operand, Reg, Terminator};
use crate::insn::{AluOp, JumpOp, Width};

/// What the verifier knows of a number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tracked {
    /// The bits that may be set.
    pub(super) bits: u64,
    /// The greatest value.
    pub(super) max: u64,
}

impl Tracked {
    pub(super) const UNKNOWN: Tracked = Tracked::of_bits(u64::MAX);

    pub(super) const fn of_bits(bits: u64) -> Tracked {
        Tracked { bits, max: bits }
    }

    /// The result of `a op b`. `all` has the bits of the operation's width.
    pub(super) fn of_result(body: &Body, op: AluOp, a: Operand, b: Operand, all: u64) -> Tracked {
        let [a_bits, b_bits] = [a, b].map(|operand| body.tracked(operand).bits & all);
        let up_to = |max: Option<u64>| match max {
            Some(max) if max <= all => Tracked {
                bits: covering(max),
                max,
            },
            _ => Tracked::of_bits(all),
        };
        // The verifier multiplies only factors that have half the width.
        let factor = all >> (all.count_ones() / 2 + 1);
        match (op, b) {
            (AluOp::And, _) => Tracked::of_bits(a_bits & b_bits),
            (AluOp::Add, _) => up_to(a_bits.checked_add(b_bits)),
            (AluOp::Sub, _) => Tracked::of_bits(all),
            (AluOp::Or | AluOp::Xor, Operand::Const(_)) => Tracked::of_bits(a_bits | b_bits),
            (AluOp::Lsh, Operand::Const(by)) => Tracked::of_bits((a_bits << (by & 63)) & all),
            (AluOp::Rsh, Operand::Const(by)) => Tracked::of_bits(a_bits >> (by & 63)),
            (AluOp::Mul, Operand::Const(_)) if a_bits.max(b_bits) <= factor => {
                up_to(Some(a_bits * b_bits))
            }
            _ => Tracked::UNKNOWN,
        }
    }
}

impl Body {
    pub(super) fn tracked(&self, operand: Operand) -> Tracked {
        match operand {
            Operand::Const(value) => Tracked::of_bits(value),
            Operand::Reg(reg) => self.state.borrow().regs[reg as usize].tracked,
        }
    }

    pub(super) fn set_tracked(&self, reg: Reg, tracked: Tracked) {
        self.state.borrow_mut().regs[reg as usize].tracked = tracked;
    }

    /// The same number, which is at most `limit`, in a form in which the verifier knows that too.
    #[track_caller]
    pub(super) fn provably_at_most(&self, number: Operand, limit: u64) -> Operand {
        let max = self.max(number);
        debug_assert!(max <= limit, "the bound needs a check");
        if self.tracked(number).max <= limit {
            return number;
        }
        if covering(max) <= limit {
            let mask = Operand::Const(covering(max));
            return alu(self, Width::W64, AluOp::And, number, mask);
        }
        // No mask has this bound. The branch is never taken.
        let clamped = self.fresh_variable(false, max);
        self.copy(clamped, number);
        let (above, within, join) = (self.coldly(|| self.block()), self.block(), self.block());
        self.branch_if_above(Operand::Reg(clamped), max, above, within);
        self.begin(within);
        self.jump(join);
        self.begin(above);
        self.copy(clamped, Operand::Const(max));
        self.jump(join);
        self.begin(join);
        Operand::Reg(clamped)
    }

    /// Ends the block with a comparison from which the verifier has to learn a bound. Nothing else
    /// may lead to `within`.
    #[track_caller]
    pub(super) fn branch_if_above(
        &self,
        number: Operand,
        max: u64,
        above: BlockId,
        within: BlockId,
    ) {
        match number {
            Operand::Const(number) => self.jump(if number > max { above } else { within }),
            Operand::Reg(_) => {
                self.state.borrow_mut().blocks[within].follows_bounds_check = true;
                self.end(Terminator::Branch {
                    width: Width::W64,
                    op: JumpOp::Le,
                    a: number,
                    b: Operand::Const(max),
                    then: within,
                    otherwise: above,
                });
            }
        }
    }
}
