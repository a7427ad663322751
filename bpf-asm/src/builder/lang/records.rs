//! Records that a program writes in place in a ring buffer.

use std::collections::HashSet;

use super::bridge::Lower;
use super::callee::{Bpf, Code, native};
use super::copies::{Provenance, Region};
use super::references::Kinds;
use super::types::Data;
use super::value::{Memory, Place, Ty, Value};
use super::writer::{Ways, Writer};
use crate::builder::RingBuf;
use crate::builder::checks::non_null;
use crate::builder::compile::targets;
use crate::builder::ir::{Arg, Base, Op, Operand};
use crate::helper;

impl RingBuf {
    /// In a program: a new record with undefined content, or `None` if there is no room. Every path has to
    /// [`submit`] or [`discard`] it, which building checks. A panic discards it.
    pub fn record<T: Data>(&self) -> Bpf<Option<&'static mut T>, impl Code + use<T>> {
        native!(|writer, ring| {
            let (ring, none) = (writer.map(ring)?, writer.body.block());
            let record = Value::reference(Place::Memory(writer.reserve(ring, T::TY, none)));
            Some(writer.found(Some(record), none))
        })
    }
}

/// Gives a record to user space. `flags` is 0, `BPF_RB_NO_WAKEUP` or `BPF_RB_FORCE_WAKEUP`.
pub fn submit<T: Data>(_record: &mut T, _flags: u64) -> Bpf<(), impl Code + use<T>> {
    native!(|writer, record, flags| writer.close(helper::RINGBUF_SUBMIT, record, flags))
}

/// Drops a record. The flags are those of [`submit`].
pub fn discard<T: Data>(_record: &mut T, _flags: u64) -> Bpf<(), impl Code + use<T>> {
    native!(|writer, record, flags| writer.close(helper::RINGBUF_DISCARD, record, flags))
}

impl Writer<'_> {
    /// Discards the records that are open at a panic. Runs after the whole function is written.
    pub(super) fn discard_at_panics(&self) {
        let (body, mut seen, mut next) = (self.body, HashSet::from([0]), vec![(0, Vec::new())]);
        while let Some((number, mut open)) = next.pop() {
            let state = body.state.borrow();
            for (op, _) in &state.blocks[number].ops {
                match *op {
                    Op::OpenRecord(record) => open.push((record, state.records[record])),
                    Op::CloseRecord(record) => open.retain(|(other, _)| *other != record),
                    _ => {}
                }
            }
            next.extend(
                targets(&state.blocks[number])
                    .filter(|to| seen.insert(*to))
                    .map(|to| (to, open.clone())),
            );
            drop(state);
            open.retain(|_| self.aborted.borrow().contains(&number));
            for (record, (at, pointer)) in open {
                body.resume(Some(number));
                let arguments = [Operand::Reg(pointer), Operand::Const(0)].map(Arg::Value);
                body.pinned(Some(at), || {
                    body.helper(helper::RINGBUF_DISCARD, arguments.into());
                    body.emit(Op::CloseRecord(record));
                });
                body.suspend();
            }
        }
    }

    /// Goes on with a new record, or jumps to `full`.
    pub(super) fn reserve(&mut self, ring: Arg, ty: Ty, full: usize) -> Memory {
        let (body, [bytes, flags]) = (
            self.body,
            [ty.bytes() as u64, 0].map(|it| Arg::Value(Operand::Const(it))),
        );
        let record = body.pointer_helper(helper::RINGBUF_RESERVE, vec![ring, bytes, flags]);
        non_null(body, record, || body.jump(full));
        let (at, number) = (body.here(), body.state.borrow().records.len());
        body.state.borrow_mut().records.push((at, record));
        body.emit(Op::OpenRecord(number));
        self.record_bytes.insert(record, ty.bytes());
        Memory {
            kinds: Kinds::RECORD,
            ..Memory::new(ty, Region::Record(record), Base::Reg(record), 0)
        }
    }

    /// The ring record in which a reference to a `ty` lies, if it can only mean the whole of it.
    pub(super) fn whole_record(&self, ty: Ty, provenance: Provenance) -> Option<Memory> {
        let Region::Record(record) = provenance.region else {
            return None;
        };
        (self.record_bytes.get(&record) == Some(&ty.bytes())).then(|| Memory {
            kinds: Kinds::RECORD,
            provenance,
            ..Memory::new(ty, provenance.region, Base::Reg(record), 0)
        })
    }

    /// Whether a value is `Some` of a record that was reserved after the first `older` ones.
    pub(super) fn is_new_record(&self, value: &Value, older: usize) -> bool {
        let Value::Option(_, Some(content)) = value else {
            return false;
        };
        let Value::Ref(target) = &**content else {
            return false;
        };
        let records = &self.body.state.borrow().records[older..];
        matches!(**target, Place::Memory(memory) if records.iter().any(|(_, start)| memory.base == Base::Reg(*start)))
    }

    pub(super) fn close(&mut self, helper: u32, record: &Value, flags: &Value) -> Option<Ways> {
        let (body, flags) = (self.body, u64::lower(self, flags).used());
        let place = self.referent(Place::Fixed(record.clone()))?;
        let is_meant = |register| matches!(place, Place::Memory(it) if (it.base, it.offset) == (Base::Reg(register), 0));
        let records = body.state.borrow().records.clone();
        let Some(number) = records.iter().position(|(_, it)| is_meant(*it)) else {
            return self.fail("this is no record of a ring buffer, or one that is chosen at run time: pass the result of one call of `record`");
        };
        let record = Operand::Reg(records[number].1);
        body.helper(helper, vec![Arg::Value(record), Arg::Value(flags)]);
        body.emit(Op::CloseRecord(number));
        Some(self.way(Value::UNIT))
    }
}
