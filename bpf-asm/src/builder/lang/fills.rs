//! Keeps Linux 6.1 from removing a branch that depends on a number in a stack array.
//!
//! That verifier gives a load the bounds of the number that was stored in the slot. But if the load goes through another pointer
//! than `r10`, it forgets that the slot has decided a branch. It then ends the paths with other numbers there, and removes the code
//! that only they reach. So such a number loses its bounds after the load, by a conversion to the machine's own byte order.

use std::collections::BTreeSet;

use super::spills::Pointers;
use super::writer::Writer;
use crate::builder::ir::{Base, Block, Op, Operand, Reg, Terminator};
use crate::insn::{AluOp, EndianKind, Size, Width};

/// The registers on which a branch or a call may depend, also by way of the stack.
fn deciding(blocks: &[Block], pointers: &Pointers) -> BTreeSet<Reg> {
    let mut found = BTreeSet::new();
    for (end, _) in blocks.iter().filter_map(|block| block.end.as_ref()) {
        if let Terminator::Branch { .. } = end {
            end.reads(|register| found.extend([register]));
        }
    }
    let mut has_grown = true;
    while std::mem::take(&mut has_grown) {
        for (op, _) in blocks.iter().flat_map(|block| &block.ops).rev() {
            let decides = match op {
                Op::Store { base, .. } => pointers.buffers(*base).next().is_some(),
                Op::Call { .. } => true,
                _ => op.assigned().is_some_and(|dst| found.contains(&dst)),
            };
            if decides {
                op.reads(|register| has_grown |= found.insert(register));
            }
        }
    }
    found
}

/// The buffers and the sizes of the stores that the verifier may take for spills. Only a load of the same size gets the bounds.
fn spills(blocks: &[Block], pointers: &Pointers) -> Vec<(usize, Size)> {
    let mut spills = Vec::new();
    for (op, _) in blocks.iter().flat_map(|block| &block.ops) {
        if let Op::Store {
            size,
            base,
            offset,
            src,
        } = *op
            && src != Operand::Const(0)
            && (matches!(base, Base::Reg(_)) || offset % 8 == 0)
        {
            spills.extend(pointers.buffers(base).map(|buffer| (buffer, size)));
        }
    }
    spills
}

impl Writer<'_> {
    /// Runs after the whole function is written. The `hidden` buffers have no spills.
    pub(super) fn hide_fills(&self, pointers: &Pointers, hidden: &[usize]) {
        let body = self.body;
        let mut blocks = std::mem::take(&mut body.state.borrow_mut().blocks);
        let (spills, deciding) = (spills(&blocks, pointers), std::cell::OnceCell::new());
        let may_fill = |op: &Op| match *op {
            Op::Load {
                size,
                dst,
                base: base @ Base::Reg(_),
                ..
            } => {
                let has_spill =
                    |buffer| !hidden.contains(&buffer) && spills.contains(&(buffer, size));
                pointers.buffers(base).any(has_spill)
                    && !body.state.borrow().regs[dst as usize].pointer
                    && (deciding.get_or_init(|| self::deciding(&blocks, pointers))).contains(&dst)
            }
            _ => false,
        };
        let mut fills = Vec::new();
        for (number, block) in blocks.iter().enumerate() {
            let places = (0..block.ops.len()).filter(|place| may_fill(&block.ops[*place].0));
            fills.extend(places.map(|place| (number, place)));
        }
        for (number, place) in fills.into_iter().rev() {
            let ops = &mut blocks[number].ops;
            let (Op::Load { size, dst, .. }, at) = &mut ops[place] else {
                unreachable!("it was checked");
            };
            let (at, unused) = (*at, 64 - 8 * u32::from(size.bytes()));
            let loaded = body.fresh(false, u64::MAX);
            let result = std::mem::replace(dst, loaded);
            let unknown = match unused {
                0 => result,
                _ => body.fresh(false, u64::MAX),
            };
            let hiding = Op::Endian {
                kind: EndianKind::ToLe,
                bits: 64,
                dst: unknown,
                src: loaded,
            };
            // Later code relies on the bound that the load's size gives.
            let masking = (unused > 0).then_some(Op::Alu {
                width: Width::W32,
                op: AluOp::And,
                dst: result,
                a: Operand::Reg(unknown),
                b: Operand::Const(u64::MAX >> unused),
            });
            let added = [hiding].into_iter().chain(masking).map(|op| (op, at));
            ops.splice(place + 1..place + 1, added);
        }
        body.state.borrow_mut().blocks = blocks;
    }
}
