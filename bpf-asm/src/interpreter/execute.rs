//! Executes single operations.

use super::arithmetic::{alu32, alu64, atomic, endian, holds32, holds64, sign_extended, truncated};
use super::cpu::{Cpu, Flow, pointer};
use super::fault::FaultKind;
use super::frame::{Callback, Return};
use super::image::{Hook, Op, fetches};
use super::state::State;
use super::value::{Pointer, Region, Value};
use crate::insn::{AluOp, AtomicOp, JumpOp, Reg, Size, Width};

impl Cpu {
    /// Executes `op`. The program counter already points to the next one.
    #[inline]
    pub(super) fn execute(&mut self, state: &mut State, op: Op) -> Result<Flow, FaultKind> {
        match op {
            Op::Alu64Imm { op, dst, imm } => self.alu64(op, dst, Value::Scalar(imm))?,
            Op::Alu64Reg { op, dst, src } => self.alu64(op, dst, self.read(src)?)?,
            Op::Alu32Imm { op, dst, imm } => self.alu32(op, dst, imm)?,
            Op::Alu32Reg { op, dst, src } => self.alu32(op, dst, self.number(src)? as u32)?,
            Op::MovSx {
                width,
                bits,
                dst,
                src,
            } => {
                let value = sign_extended(bits, self.number(src)?);
                self.set(dst, Value::Scalar(narrowed(width, value)));
            }
            Op::Neg { width, dst } => {
                let value = self.number(dst)?.wrapping_neg();
                self.set(dst, Value::Scalar(narrowed(width, value)));
            }
            Op::Endian { kind, bits, dst } => {
                let value = endian(kind, bits, self.number(dst)?);
                self.set(dst, Value::Scalar(value));
            }
            Op::Const { dst, value } => self.set(dst, Value::Scalar(value)),
            Op::Address { dst, constant } => {
                let value = self.image.constants[constant as usize];
                self.set(dst, value);
            }
            Op::Load { .. } | Op::StoreImm { .. } | Op::StoreReg { .. } | Op::Atomic { .. } => {
                self.access(state, op)?;
            }
            Op::LoadPacket {
                size,
                index,
                offset,
            } => return self.load_packet(size, index, offset),
            Op::Jump64Imm { target, .. }
            | Op::Jump64Reg { target, .. }
            | Op::Jump32Imm { target, .. }
            | Op::Jump32Reg { target, .. } => {
                if self.holds(op)? {
                    self.pc = target;
                }
            }
            Op::Goto { target } => self.pc = target,
            Op::MayGoto { target } => match self.may_goto.checked_sub(1) {
                Some(left) => self.may_goto = left,
                None => self.pc = target,
            },
            Op::Call { helper } => return self.call(state, helper),
            Op::CallLocal { target } => self.call_function(target)?,
            Op::CallReg { target } => return self.call_register(state, target),
            Op::Exit => return self.exit(state),
        }
        Ok(Flow::Next)
    }

    #[inline(always)]
    fn alu64(&mut self, op: AluOp, dst: u8, b: Value) -> Result<(), FaultKind> {
        let value = if op == AluOp::Mov {
            b
        } else {
            match (self.read(dst)?, b) {
                (Value::Scalar(a), Value::Scalar(b)) => Value::Scalar(alu64(op, a, b)),
                (a, b) => self.pointers(op, a, b)?,
            }
        };
        self.set(dst, value);
        Ok(())
    }

    #[inline(always)]
    fn alu32(&mut self, op: AluOp, dst: u8, b: u32) -> Result<(), FaultKind> {
        let a = if op == AluOp::Mov {
            0
        } else {
            self.number(dst)?
        };
        self.set(dst, Value::Scalar(u64::from(alu32(op, a as u32, b))));
        Ok(())
    }

    /// Executes a load, a store or an atomic operation.
    #[inline(always)]
    fn access(&mut self, state: &mut State, op: Op) -> Result<(), FaultKind> {
        match op {
            Op::Load {
                size,
                signed,
                dst,
                base,
                offset,
            } => {
                let address = self.address(base, offset)?;
                let mut value = self.load(state, address, size)?;
                if signed && let Value::Scalar(number) = value {
                    value = Value::Scalar(sign_extended(8 * size.bytes(), number));
                }
                self.set(dst, value);
                Ok(())
            }
            Op::StoreImm {
                size,
                base,
                offset,
                imm,
            } => {
                let address = self.address(base, offset)?;
                let value = Value::Scalar(i64::from(imm).cast_unsigned());
                self.store(state, address, size, value)
            }
            Op::StoreReg {
                size,
                base,
                offset,
                src,
            } => {
                let value = self.read(src)?;
                let address = self.address(base, offset)?;
                self.store(state, address, size, value)
            }
            Op::Atomic {
                size,
                op,
                base,
                offset,
                src,
            } => self.atomic(state, size, op, (base, offset), src),
            _ => Ok(()),
        }
    }

    /// Whether the condition of a jump holds.
    #[inline(always)]
    fn holds(&mut self, op: Op) -> Result<bool, FaultKind> {
        match op {
            Op::Jump64Imm { op, dst, imm, .. } => {
                let imm = i64::from(imm).cast_unsigned();
                match self.read(dst)? {
                    Value::Scalar(a) => Ok(holds64(op, a, imm)),
                    a => self.compare(op, a, Value::Scalar(imm)),
                }
            }
            Op::Jump64Reg { op, dst, src, .. } => match (self.read(dst)?, self.read(src)?) {
                (Value::Scalar(a), Value::Scalar(b)) => Ok(holds64(op, a, b)),
                (a, b) => self.compare(op, a, b),
            },
            Op::Jump32Imm { op, dst, imm, .. } => {
                Ok(holds32(op, self.number(dst)? as u32, imm.cast_unsigned()))
            }
            Op::Jump32Reg { op, dst, src, .. } => {
                let (a, b) = (self.number(dst)? as u32, self.number(src)? as u32);
                Ok(holds32(op, a, b))
            }
            _ => Ok(true),
        }
    }

    #[inline]
    fn set(&mut self, register: u8, value: Value) {
        self.registers[usize::from(register)] = value;
    }

    /// The value of a register that has to hold a number.
    #[inline]
    pub(super) fn number(&self, register: u8) -> Result<u64, FaultKind> {
        match self.registers[usize::from(register)] {
            Value::Scalar(value) => Ok(value),
            Value::Pointer(pointer) => Err(FaultKind::PointerArithmetic(pointer)),
            Value::Uninit => Err(FaultKind::UninitialisedRegister(
                Reg::new(register).unwrap_or(Reg::R0),
            )),
        }
    }

    /// 64-bit arithmetic with a pointer on at least one side.
    fn pointers(&self, op: AluOp, a: Value, b: Value) -> Result<Value, FaultKind> {
        for value in [a, b] {
            if let Value::Pointer(pointer) = value
                && self.unchecked.contains(&pointer.region.lookup())
            {
                return Err(FaultKind::UncheckedLookup(pointer));
            }
        }
        pointer_alu(&self.context, op, a, b)
    }

    /// Compares values of which one is a pointer. A comparison with null marks a look-up as
    /// checked.
    fn compare(&mut self, op: JumpOp, a: Value, b: Value) -> Result<bool, FaultKind> {
        let refused = FaultKind::PointerComparison(a, b);
        match (a, b) {
            (Value::Pointer(pointer), Value::Scalar(0))
            | (Value::Scalar(0), Value::Pointer(pointer)) => {
                let lookup = pointer.region.lookup();
                self.unchecked.retain(|unchecked| *unchecked != lookup);
                match op {
                    JumpOp::Eq => Ok(false),
                    JumpOp::Ne => Ok(true),
                    _ => Err(refused),
                }
            }
            (Value::Pointer(a), Value::Pointer(b)) => {
                for pointer in [a, b] {
                    if let Some(generation) = generation(pointer.region)
                        && generation != self.buffer.generation
                    {
                        return Err(FaultKind::StalePacketPointer(pointer));
                    }
                }
                let comparable = a.region == b.region
                    || generation(a.region).is_some() && generation(b.region).is_some();
                if !comparable || op == JumpOp::Set {
                    return Err(refused);
                }
                Ok(holds64(
                    op,
                    a.offset.cast_unsigned(),
                    b.offset.cast_unsigned(),
                ))
            }
            _ => Err(refused),
        }
    }

    fn atomic(
        &mut self,
        state: &mut State,
        size: Size,
        op: AtomicOp,
        (base, offset): (u8, i16),
        src: u8,
    ) -> Result<(), FaultKind> {
        let address = self.address(base, offset)?;
        match op {
            AtomicOp::LoadAcquire => {
                atomic_place(address, size)?;
                let value = self.load(state, address, size)?;
                self.set(src, value);
                return Ok(());
            }
            AtomicOp::StoreRelease => {
                atomic_place(address, size)?;
                let value = self.read(src)?;
                return self.store(state, address, size, value);
            }
            _ => {}
        }
        let operand = truncated(size, self.number(src)?);
        let expected = match op {
            AtomicOp::CompareExchange => truncated(size, self.number(0)?),
            _ => 0,
        };
        atomic_place(address, size)?;
        let old = match self.load(state, address, size)? {
            Value::Scalar(old) => old,
            Value::Pointer(_) | Value::Uninit => {
                return Err(FaultKind::PartOfPointer(address));
            }
        };
        let new = Value::Scalar(atomic(op, size, old, operand, expected));
        self.store(state, address, size, new)?;
        if op == AtomicOp::CompareExchange {
            self.set(0, Value::Scalar(old));
        } else if fetches(op) {
            self.set(src, Value::Scalar(old));
        }
        Ok(())
    }

    /// `BPF_ABS` and `BPF_IND`: the value is converted from network byte order, and a load past the
    /// packet's end ends the program.
    fn load_packet(
        &mut self,
        size: Size,
        index: Option<u8>,
        offset: i32,
    ) -> Result<Flow, FaultKind> {
        if self.hook != Hook::Tc {
            return Err(FaultKind::Unsupported);
        }
        match self.read(6)? {
            Value::Pointer(Pointer {
                region: Region::Context,
                offset: 0,
            }) => {}
            found => {
                return Err(FaultKind::Argument {
                    helper: "the packet load",
                    argument: 6,
                    expected: "the context",
                    found,
                });
            }
        }
        let index = match index {
            Some(register) => self.number(register)? as u32,
            None => 0,
        };
        let at = i64::from(offset.wrapping_add_unsigned(index));
        let bytes = usize::from(size.bytes());
        let word = usize::try_from(at)
            .ok()
            .and_then(|at| self.buffer.packet().get(at..at + bytes))
            .map(|bytes| {
                bytes
                    .iter()
                    .fold(0, |word, byte| word << 8 | u64::from(*byte))
            });
        self.registers[1..6].fill(Value::Uninit);
        match word {
            Some(word) => {
                self.set(0, Value::Scalar(word));
                Ok(Flow::Next)
            }
            None if self.frame > 0 => Err(FaultKind::Unsupported),
            None => Ok(Flow::Exited(0)),
        }
    }

    fn call_function(&mut self, entry: u32) -> Result<(), FaultKind> {
        if self.lock.is_some() {
            return Err(FaultKind::LockHeld("give it back before a call"));
        }
        let caller = self.caller();
        self.enter(entry, Return::Caller(caller))
    }

    /// Calls the target in a register: a function's address, or a helper's number, which the
    /// instruction set allows.
    fn call_register(&mut self, state: &mut State, target: u8) -> Result<Flow, FaultKind> {
        match self.read(target)? {
            Value::Pointer(Pointer {
                region: Region::Function { entry },
                offset: 0,
            }) => self.call_function(entry).map(|()| Flow::Next),
            Value::Scalar(number) => match u32::try_from(number) {
                Ok(number) => self.call(state, number),
                Err(_) => Err(FaultKind::NoFunction(Value::Scalar(number))),
            },
            value => Err(FaultKind::NoFunction(value)),
        }
    }

    /// Returns from the function: to its caller, to the helper that called it, or from the program.
    fn exit(&mut self, state: &mut State) -> Result<Flow, FaultKind> {
        let after = std::mem::replace(&mut self.frames[self.frame].after, Return::End);
        match after {
            Return::Caller(caller) => {
                if let Value::Pointer(pointer) = self.read(0)?
                    && matches!(pointer.region, Region::Stack { frame, .. } if usize::from(frame) == self.frame)
                {
                    return Err(FaultKind::PointerReturned(pointer));
                }
                Ok(self.leave(caller))
            }
            Return::Callback { caller, next } => {
                let more = match self.read(0)? {
                    Value::Scalar(0) => true,
                    Value::Scalar(1) => false,
                    value => return Err(FaultKind::CallbackResult(value)),
                };
                let flow = self.leave(caller);
                self.iterate(state, next, more)?;
                Ok(flow)
            }
            Return::End => self.end(state),
        }
    }

    /// Calls an iterating helper's function again, or returns the helper's result.
    pub(super) fn iterate(
        &mut self,
        state: &State,
        callback: Callback,
        more: bool,
    ) -> Result<(), FaultKind> {
        let caller = self.caller();
        let next = match callback {
            Callback::Loop {
                entry,
                done,
                of,
                context,
            } if more && done < of => {
                self.registers[1] = Value::Scalar(done);
                self.registers[2] = context;
                let done = done + 1;
                (
                    entry,
                    Callback::Loop {
                        entry,
                        done,
                        of,
                        context,
                    },
                )
            }
            Callback::Elements {
                entry,
                map,
                mut left,
                done,
                context,
            } if more && !left.is_empty() => {
                let element = left.remove(0);
                let place = state.maps[map as usize].place(element, self.number);
                let lookup = 0;
                self.registers[1] = pointer(Region::Map { map, lookup }, 0);
                self.registers[2] = pointer(Region::MapKey { map, element }, 0);
                self.registers[3] = pointer(
                    Region::MapValue {
                        map,
                        element: place,
                        lookup,
                    },
                    0,
                );
                self.registers[4] = context;
                let done = done + 1;
                (
                    entry,
                    Callback::Elements {
                        entry,
                        map,
                        left,
                        done,
                        context,
                    },
                )
            }
            Callback::Loop { done, .. } | Callback::Elements { done, .. } => {
                self.registers[1..6].fill(Value::Uninit);
                self.registers[0] = Value::Scalar(done);
                return Ok(());
            }
        };
        let (entry, next) = next;
        self.enter(entry, Return::Callback { caller, next })
    }

    fn end(&mut self, state: &mut State) -> Result<Flow, FaultKind> {
        let r0 = match self.read(0)? {
            Value::Scalar(value) => value,
            Value::Pointer(pointer) => return Err(FaultKind::PointerReturned(pointer)),
            Value::Uninit => return Err(FaultKind::UninitialisedRegister(Reg::R0)),
        };
        if self.lock.is_some() {
            return Err(FaultKind::LockHeld("give it back before the program ends"));
        }
        if let Some((record, open)) = (0..).zip(&self.records).find(|(_, record)| record.open) {
            let lookup = open.lookup;
            return Err(FaultKind::UnreleasedRecord(Pointer {
                region: Region::Record { record, lookup },
                offset: 0,
            }));
        }
        self.send_redirected(state, r0)?;
        Ok(Flow::Exited(r0))
    }
}

fn narrowed(width: Width, value: u64) -> u64 {
    match width {
        Width::W32 => value & 0xffff_ffff,
        Width::W64 => value,
    }
}

fn generation(region: Region) -> Option<u32> {
    match region {
        Region::Packet { generation }
        | Region::PacketMeta { generation }
        | Region::PacketEnd { generation } => Some(generation),
        _ => None,
    }
}

/// Addition and subtraction of pointers, if the result reveals no address.
fn pointer_alu(
    context: &super::context::Context,
    op: AluOp,
    a: Value,
    b: Value,
) -> Result<Value, FaultKind> {
    let movable = |pointer: Pointer| {
        let fixed = matches!(
            pointer.region,
            Region::Map { .. } | Region::PacketEnd { .. } | Region::Function { .. }
        );
        // A helper may read an event at a computed address.
        let is_event = matches!(context, super::context::Context::Event(_));
        if fixed || (pointer.region == Region::Context && !is_event) {
            Err(FaultKind::PointerArithmetic(pointer))
        } else {
            Ok(pointer)
        }
    };
    let moved = |at: Pointer, by: u64| {
        let at = movable(at)?;
        Ok(pointer(at.region, at.offset.wrapping_add_unsigned(by)))
    };
    match (op, a, b) {
        (AluOp::Add, Value::Pointer(at), Value::Scalar(by))
        | (AluOp::Add, Value::Scalar(by), Value::Pointer(at)) => moved(at, by),
        (AluOp::Sub, Value::Pointer(at), Value::Scalar(by)) => moved(at, by.wrapping_neg()),
        (AluOp::Sub, Value::Pointer(a), Value::Pointer(b))
            if a.region == b.region
                || generation(a.region).is_some()
                    && generation(a.region) == generation(b.region) =>
        {
            Ok(Value::Scalar(
                a.offset.wrapping_sub(b.offset).cast_unsigned(),
            ))
        }
        (_, Value::Pointer(pointer), _) | (_, _, Value::Pointer(pointer)) => {
            Err(FaultKind::PointerArithmetic(pointer))
        }
        _ => Err(FaultKind::Unsupported),
    }
}

/// Atomics work on the stack, on map values and on the memory of a raw program.
fn atomic_place(pointer: Pointer, size: Size) -> Result<(), FaultKind> {
    let allowed = matches!(
        pointer.region,
        Region::Stack { .. } | Region::MapValue { .. } | Region::Memory | Region::Record { .. }
    );
    if !allowed {
        let how = "accessed atomically";
        return Err(FaultKind::Forbidden { pointer, how });
    }
    // The memory of a raw program needs no alignment, because nothing else accesses it.
    if pointer.region != Region::Memory && pointer.offset.rem_euclid(i64::from(size.bytes())) != 0 {
        let bytes = size.bytes();
        return Err(FaultKind::Misaligned { pointer, bytes });
    }
    Ok(())
}
