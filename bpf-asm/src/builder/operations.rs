//! Operations with the registers and buffers that they need.

use super::body::Body;
use super::ir::{Arg, Base, Callee, Op, Operand, Reg};
use super::tracked::Tracked;
use crate::insn::Size;
use crate::program::KernelFact;

impl Body {
    /// `base + offset` as a pointer in a register of its own.
    #[track_caller]
    pub(super) fn address(&self, base: Base, offset: i32) -> Reg {
        let dst = self.fresh(true, u64::MAX);
        self.emit(Op::Address { dst, base, offset });
        dst
    }

    #[track_caller]
    pub(super) fn load(&self, size: Size, base: Base, offset: i32) -> Reg {
        let (base, offset) = self.reachable(base, offset);
        let max = if size == Size::DW {
            u64::MAX
        } else {
            (1 << (8 * u32::from(size.bytes()))) - 1
        };
        let dst = self.fresh(false, max);
        self.set_tracked(dst, Tracked::of_bits(max));
        self.emit(Op::Load {
            size,
            dst,
            base,
            offset,
        });
        dst
    }

    #[track_caller]
    pub(super) fn store(&self, size: Size, base: Base, offset: i32, src: Operand) {
        let (base, offset) = self.reachable(base, offset);
        self.emit(Op::Store {
            size,
            base,
            offset,
            src,
        });
    }

    /// An address whose offset fits into an instruction.
    #[track_caller]
    pub(super) fn reachable(&self, base: Base, offset: i32) -> (Base, i32) {
        if i16::try_from(offset).is_ok() {
            (base, offset)
        } else {
            (Base::Reg(self.address(base, offset)), 0)
        }
    }

    /// A fact about the kernel's types, which is at most `max`.
    #[track_caller]
    pub(super) fn kernel_fact(&self, fact: KernelFact, max: u64) -> Reg {
        let fact = {
            let facts = &mut self.session.borrow_mut().facts;
            let known = facts.iter().position(|known| *known == fact);
            known.unwrap_or_else(|| {
                facts.push(fact);
                facts.len() - 1
            })
        };
        let dst = self.fresh(false, max);
        self.emit(Op::KernelFact { dst, fact });
        dst
    }

    /// Calls a helper. Its result has no known bound.
    #[track_caller]
    pub(super) fn helper(&self, number: u32, args: Vec<Arg>) -> Reg {
        self.check_helper(number, args.len());
        let dst = self.fresh(false, u64::MAX);
        self.emit(Op::Call {
            callee: Callee::Helper(number),
            args,
            dst: Some(dst),
        });
        dst
    }

    /// Calls a helper that returns a pointer or null.
    #[track_caller]
    pub(super) fn pointer_helper(&self, number: u32, args: Vec<Arg>) -> Reg {
        let dst = self.helper(number, args);
        self.state.borrow_mut().regs[dst as usize].pointer = true;
        dst
    }

    #[track_caller]
    pub(super) fn buffer(&self, bytes: u32) -> usize {
        self.is_written();
        let buffers = &mut self.state.borrow_mut().buffers;
        buffers.push((bytes, self.here()));
        buffers.len() - 1
    }

    /// The buffer for look-up keys, or for values, of this size.
    #[track_caller]
    pub(super) fn key_buffer(&self, bytes: u32, is_value: bool) -> usize {
        let kind = (bytes, is_value);
        if let Some(&buffer) = self.state.borrow().key_buffers.get(&kind) {
            return buffer;
        }
        let buffer = self.buffer(bytes);
        self.state.borrow_mut().key_buffers.insert(kind, buffer);
        buffer
    }
}
