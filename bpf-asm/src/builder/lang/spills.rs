//! Keeps the verifier from taking parts of a stack array for spilled registers.
//!
//! Linux 6.1 takes a store to the start of an 8-byte slot for a spill, if it has a bound for the number and that isn't 0. If a
//! store at an unknown offset may then reach only a part of that slot, it refuses to read the rest. A conversion to the
//! machine's own byte order makes it forget the bound, and changes nothing.

use super::writer::Writer;
use crate::builder::ir::{Base, Op, Operand};
use crate::insn::{EndianKind, Size};

/// A stack buffer that a pointer may point into.
#[derive(Clone, Copy, PartialEq)]
struct Target {
    buffer: usize,
    /// Whether the verifier knows the offset.
    is_exact: bool,
}

/// The targets of each register, on any path.
pub(super) struct Pointers(Vec<Vec<Target>>);

impl Pointers {
    pub(super) fn buffers(&self, base: Base) -> impl Iterator<Item = usize> + use<> {
        self.of(base).into_iter().map(|target| target.buffer)
    }

    fn of(&self, base: Base) -> Vec<Target> {
        match base {
            Base::Stack(buffer) => vec![Target {
                buffer,
                is_exact: true,
            }],
            Base::Reg(register) => self.0.get(register as usize).cloned().unwrap_or_default(),
        }
    }
}

impl Writer<'_> {
    /// Runs after the whole function is written.
    pub(super) fn avoid_spills(&self) {
        let (body, pointers) = (self.body, self.pointer_targets());
        let buffers = self.written_at_unknown_offsets(&pointers);
        self.hide_fills(&pointers, &buffers);
        if buffers.is_empty() {
            return;
        }
        let may_spill = |base, offset: i32| {
            (matches!(base, Base::Reg(_)) || offset % 8 == 0)
                && pointers
                    .of(base)
                    .iter()
                    .any(|target| buffers.contains(&target.buffer))
        };
        let mut blocks = std::mem::take(&mut body.state.borrow_mut().blocks);
        for block in &mut blocks {
            for (mut op, at) in std::mem::take(&mut block.ops) {
                if let Op::Store {
                    base, offset, src, ..
                } = &mut op
                    && *src != Operand::Const(0)
                    && may_spill(*base, *offset)
                {
                    let (copy, dst) = (body.fresh(false, u64::MAX), body.fresh(false, u64::MAX));
                    let copying = Op::Copy {
                        dst: copy,
                        src: *src,
                    };
                    let hiding = Op::Endian {
                        kind: EndianKind::ToLe,
                        bits: 64,
                        dst,
                        src: copy,
                    };
                    block.ops.extend([(copying, at), (hiding, at)]);
                    *src = Operand::Reg(dst);
                }
                block.ops.push((op, at));
            }
        }
        body.state.borrow_mut().blocks = blocks;
    }

    /// The buffers with a store of less than a slot, at an offset that the verifier may not know.
    fn written_at_unknown_offsets(&self, pointers: &Pointers) -> Vec<usize> {
        let (state, mut buffers) = (self.body.state.borrow(), Vec::new());
        for (op, _) in state.blocks.iter().flat_map(|block| &block.ops) {
            if let Op::Store { size, base, .. } = *op
                && size != Size::DW
            {
                for target in pointers.of(base) {
                    if !target.is_exact {
                        buffers.push(target.buffer);
                    }
                }
            }
        }
        buffers
    }

    pub(super) fn pointer_targets(&self) -> Pointers {
        let (state, mut has_grown) = (self.body.state.borrow(), true);
        let mut pointers = Pointers(vec![Vec::new(); state.regs.len()]);
        while std::mem::take(&mut has_grown) {
            for (op, _) in state.blocks.iter().flat_map(|block| &block.ops) {
                let Some(dst) = op
                    .assigned()
                    .filter(|dst| state.regs[*dst as usize].pointer)
                else {
                    continue;
                };
                let (targets, is_exact) = match *op {
                    Op::Address { base, .. } => (pointers.of(base), true),
                    Op::Alu {
                        a: Operand::Reg(a),
                        b,
                        ..
                    } => (pointers.of(Base::Reg(a)), self.is_exact(b)),
                    Op::Copy {
                        src: Operand::Reg(src),
                        ..
                    } => (pointers.of(Base::Reg(src)), true),
                    _ => continue,
                };
                for mut target in targets {
                    target.is_exact &= is_exact;
                    if !pointers.0[dst as usize].contains(&target) {
                        pointers.0[dst as usize].push(target);
                        has_grown = true;
                    }
                }
            }
        }
        pointers
    }
}
