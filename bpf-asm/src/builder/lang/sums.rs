//! Keeps the verifier from linking a sum to its operand.
//!
//! Linux 6.12 remembers that `y = x + c`, for an addition of 64 bits and a `c` that it knows on the path. After a comparison
//! of `y` it replaces the bounds of `x` by those of `y - c`, and loses the unsigned ones in that. It then refuses `x` as an
//! index or a size. Other instructions with the same result make no link.

use super::writer::Writer;
use crate::builder::ir::{Arg, Block, Op, Operand, Reg, Terminator};
use crate::insn::{AluOp, Width};

/// What a number, or a copy of it, is used for.
#[derive(Clone, Copy, Default, PartialEq)]
struct Uses {
    is_compared: bool,
    /// An address or a call's argument is computed from it.
    needs_bound: bool,
}

impl Writer<'_> {
    /// Runs after the whole function is written.
    pub(super) fn unlink_sums(&self) {
        let body = self.body;
        let mut blocks = std::mem::take(&mut body.state.borrow_mut().blocks);
        let uses = self.uses(&blocks);
        let is_at_risk = |operand| matches!(operand, Operand::Reg(register) if uses[register as usize].needs_bound);
        for block in &mut blocks {
            for (op, at) in std::mem::take(&mut block.ops) {
                match op {
                    Op::Alu {
                        width: Width::W64,
                        op: AluOp::Add,
                        dst,
                        a,
                        b,
                    } if uses[dst as usize].is_compared
                        && !self.is_pointer(dst)
                        && (is_at_risk(a) || is_at_risk(b))
                        && !(self.is_exact(a) && self.is_exact(b)) =>
                    {
                        let ops = self.unlinked(dst, a, b).into_iter();
                        block.ops.extend(ops.map(|op| (op, at)));
                    }
                    op => block.ops.push((op, at)),
                }
            }
        }
        body.state.borrow_mut().blocks = blocks;
    }

    /// `dst = a + b` without a link.
    fn unlinked(&self, dst: Reg, a: Operand, b: Operand) -> Vec<Op> {
        let alu = |width, op, dst, a, b| Op::Alu {
            width,
            op,
            dst,
            a,
            b,
        };
        match b {
            Operand::Const(known) if known > i32::MAX as u64 => {
                vec![alu(Width::W64, AluOp::Add, dst, a, b)]
            }
            _ if self.body.max(Operand::Reg(dst)) <= u32::MAX.into() => {
                vec![alu(Width::W32, AluOp::Add, dst, a, b)]
            }
            Operand::Const(known) => {
                let negative = Operand::Const(known.wrapping_neg());
                vec![alu(Width::W64, AluOp::Sub, dst, a, negative)]
            }
            Operand::Reg(_) => {
                let (sum, zero) = (self.body.fresh(false, u64::MAX), Operand::Const(0));
                vec![
                    alu(Width::W64, AluOp::Add, sum, a, b),
                    alu(Width::W64, AluOp::Sub, dst, Operand::Reg(sum), zero),
                ]
            }
        }
    }

    pub(super) fn is_pointer(&self, register: Reg) -> bool {
        self.body.state.borrow().regs[register as usize].pointer
    }

    /// By register, on any path.
    fn uses(&self, blocks: &[Block]) -> Vec<Uses> {
        let mut uses = vec![Uses::default(); self.body.state.borrow().regs.len()];
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            let mut add = |uses: &mut [Uses], operand, is_compared, needs_bound| {
                if let Operand::Reg(register) = operand {
                    let (before, after) = (uses[register as usize], &mut uses[register as usize]);
                    after.is_compared |= is_compared;
                    after.needs_bound |= needs_bound;
                    has_grown |= *after != before;
                }
            };
            for block in blocks.iter().rev() {
                if let Some((Terminator::Branch { a, b, .. }, _)) = block.end {
                    add(&mut uses, a, true, false);
                    add(&mut uses, b, true, false);
                }
                for (op, _) in block.ops.iter().rev() {
                    match *op {
                        Op::Copy { dst, src } => {
                            let of_copy = uses[dst as usize];
                            add(&mut uses, src, of_copy.is_compared, of_copy.needs_bound);
                            if let Operand::Reg(src) = src {
                                let needs_bound = uses[src as usize].needs_bound;
                                add(&mut uses, Operand::Reg(dst), false, needs_bound);
                            }
                        }
                        Op::Alu { dst, a, b, .. } => {
                            let needs_bound =
                                self.is_pointer(dst) || uses[dst as usize].needs_bound;
                            add(&mut uses, a, false, needs_bound);
                            add(&mut uses, b, false, needs_bound);
                        }
                        Op::Call { ref args, .. } => {
                            for argument in args {
                                if let Arg::Value(value) = *argument {
                                    add(&mut uses, value, false, true);
                                }
                            }
                        }
                        _ => {}
                    }
                }
            }
        }
        uses
    }
}
