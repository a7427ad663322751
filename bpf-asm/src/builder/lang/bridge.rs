//! Values on their way to the builder and back, for `builder!` and for this crate's own functions.

use super::copies::{MOST_BUFFERED_BYTES, Region};
use super::hooks::Ctx;
use super::references::Kinds;
use super::types::{Be16, Be32, Be64, Data};
use super::value::{IntTy, Memory, Place, Ty, Value};
use super::writer::{Ways, Writer, stack};
use crate::builder::ir::{Arg, Base, Operand};
use crate::builder::{Be, Cond, Function, IntoVal, Kind, Ptr, Val};

const LARGE_IN_RECORD: &str = "Linux 6.1 takes no key or value from a ring record, and this one is too large for a copy on \
    the stack: fill it in a per-CPU `Array` and `send` it from there; for later kernels only, build with `Target::without_path_check`";

/// A type whose values the builder has handles for.
#[diagnostic::on_unimplemented(
    message = "the builder has no handle for `{Self}`",
    note = "pass the context, integers, `Be16` and its kin, `bool`, or references to plain data"
)]
pub trait Lower {
    type Handle<'f>;

    fn lower<'f>(writer: &mut Writer<'f>, value: &Value) -> Self::Handle<'f>;
}

/// A result of the builder that stands for a `T`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no `{T}` of a program",
    note = "`builder!` gives a `Val` as an integer, a `Cond` as a `bool`, a `Ptr` as a reference, or `()`"
)]
pub trait Lift<'f, T> {
    fn lift(self, writer: &mut Writer<'f>) -> Option<Ways>;
}

macro_rules! numbers {
    ($($type:ty, $scalar:ty;)*) => {$(
        impl Lower for $type {
            type Handle<'f> = Val<'f, $scalar>;

            fn lower<'f>(writer: &mut Writer<'f>, value: &Value) -> Val<'f, $scalar> {
                let int = writer.int(value.clone());
                Val::new(writer.body, int.map_or(Operand::Const(0), |int| int.operand))
            }
        }

        impl<'f> Lift<'f, $type> for Val<'f, $scalar> {
            fn lift(self, writer: &mut Writer<'f>) -> Option<Ways> {
                let Ty::Int(ty) = <$type as super::types::Typed>::TY else { return None };
                Some(writer.way(Value::Int(ty.with(self.operand(writer.body)))))
            }
        }
    )*};
}
numbers! {
    u8, u8; u16, u16; u32, u32; u64, u64; usize, u64;
    i8, i8; i16, i16; i32, i32; i64, i64; isize, i64;
    Be16, Be<u16>; Be32, Be<u32>; Be64, Be<u64>;
}

impl Lower for bool {
    type Handle<'f> = Cond<'f>;

    fn lower<'f>(writer: &mut Writer<'f>, value: &Value) -> Cond<'f> {
        u8::lower(writer, value).ne(0)
    }
}

impl<'f> Lift<'f, bool> for Cond<'f> {
    fn lift(self, writer: &mut Writer<'f>) -> Option<Ways> {
        Some(writer.decide(true, |writer, failed| {
            writer.require_condition(self.of(writer.body), failed)
        }))
    }
}

impl<'f> Lift<'f, ()> for () {
    fn lift(self, writer: &mut Writer<'f>) -> Option<Ways> {
        Some(writer.way(Value::UNIT))
    }
}

impl<'f, T: Data> Lift<'f, &mut T> for Ptr<'f, T> {
    fn lift(self, writer: &mut Writer<'f>) -> Option<Ways> {
        writer.body.owns(self.body).then_some(())?;
        let memory = match self.base {
            Base::Stack(buffer) => {
                // Nothing has written it yet. A buffer that only a loop names would last for one call of its callback.
                writer.body.address(self.base, 0);
                Memory {
                    offset: self.offset,
                    ..stack(T::TY, buffer)
                }
            }
            Base::Reg(_) => Memory::new(T::TY, Region::Unknown, self.base, self.offset),
        };
        Some(writer.way(Value::reference(Place::Memory(memory))))
    }
}

impl<'f, T: Data> Lift<'f, &T> for Ptr<'f, T> {
    fn lift(self, writer: &mut Writer<'f>) -> Option<Ways> {
        Lift::<&mut T>::lift(self, writer)
    }
}

impl<K: Kind> Lower for &Ctx<K> {
    type Handle<'f> = Function<'f, K>;

    fn lower<'f>(writer: &mut Writer<'f>, _: &Value) -> Function<'f, K> {
        Function::of(writer.body)
    }
}

impl<K: Kind> Lower for &mut Ctx<K> {
    type Handle<'f> = Function<'f, K>;

    fn lower<'f>(writer: &mut Writer<'f>, _: &Value) -> Function<'f, K> {
        Function::of(writer.body)
    }
}

impl<T: Data> Lower for &T {
    type Handle<'f> = Ptr<'f, T>;

    fn lower<'f>(writer: &mut Writer<'f>, value: &Value) -> Ptr<'f, T> {
        let memory = writer.own_memory(value, Writer::buffer);
        writer.pointer(memory)
    }
}

impl<T: Data> Lower for &mut T {
    type Handle<'f> = Ptr<'f, T>;

    fn lower<'f>(writer: &mut Writer<'f>, value: &Value) -> Ptr<'f, T> {
        let memory = writer.lend(value, false);
        writer.pointer(memory)
    }
}

impl<'f> Writer<'f> {
    /// Runs the author's code for the builder, which knows its own lines.
    pub fn on_own_lines<R>(&self, write: impl FnOnce() -> R) -> R {
        self.body.pinned(None, write)
    }

    /// Without memory there was an error, and the pointer is never used.
    fn pointer<T>(&self, memory: Option<Memory>) -> Ptr<'f, T> {
        let (base, offset) = memory.map_or((Base::Reg(0), 0), |it| (it.base, it.offset));
        Ptr::new(self.body, base, offset)
    }

    /// The target of a reference in memory that a helper can read. `buffer` is for a copy.
    pub(super) fn readable(
        &mut self,
        reference: &Value,
        buffer: impl FnOnce(&Self, Ty) -> Memory,
    ) -> Option<Memory> {
        let memory = self.own_memory(reference, buffer)?;
        self.check_timer(memory).map(|()| memory)
    }

    /// The same for code that may use only some of its bytes.
    pub(super) fn own_memory(
        &mut self,
        reference: &Value,
        buffer: impl FnOnce(&Self, Ty) -> Memory,
    ) -> Option<Memory> {
        let place = match self.referent(Place::Fixed(reference.clone()))? {
            place @ Place::Memory(memory) if memory.kinds.is_own() => place,
            place => Place::Fixed(self.read(&place)?),
        };
        self.memory(&place, buffer)
    }

    /// Stack memory until the next call. A key and a value have separate buffers.
    pub(super) fn call_buffer(&self, ty: Ty, is_value: bool) -> Memory {
        stack(ty, self.body.key_buffer(ty.bytes() as u32, is_value))
    }

    /// The target of a reference as a map's key or value.
    pub(super) fn argument(&mut self, reference: &Value, is_value: bool) -> Option<Arg> {
        let buffer = |writer: &Self, ty| writer.call_buffer(ty, is_value);
        let mut memory = self.readable(reference, buffer)?;
        // Linux 6.1 takes no key or value from a ring record.
        if memory.kinds.has_all(Kinds::RECORD) {
            if memory.ty.bytes() <= MOST_BUFFERED_BYTES {
                let copy = buffer(self, memory.ty);
                self.copy(copy, memory)?;
                memory = copy;
            } else if self.body.session.borrow().target.checks_paths {
                return self.fail(LARGE_IN_RECORD);
            }
        }
        Some(Arg::Address(memory.base, memory.offset))
    }

    /// Memory that a helper can write, for the target of a reference.
    pub(super) fn destination<T>(&mut self, reference: &Value) -> Ptr<'f, T> {
        let memory = self.lend(reference, true);
        self.pointer(memory)
    }

    /// The target of a mutable reference in memory. A variable in a register gets a copy there, and
    /// for a helper so does the packet.
    pub(super) fn lend(&mut self, reference: &Value, is_for_helper: bool) -> Option<Memory> {
        match self.referent(Place::Fixed(reference.clone()))? {
            Place::Memory(memory) if memory.kinds.is_own() || !is_for_helper => {
                if is_for_helper {
                    self.check_timer(memory)?;
                }
                self.accesses.write(&Place::Memory(memory));
                Some(memory)
            }
            place => self.lend_copy(place),
        }
    }

    /// A copy on the stack, which is written back after the call.
    pub(super) fn lend_copy(&mut self, place: Place) -> Option<Memory> {
        let value = self.read(&place)?;
        let memory = self.buffer(value.ty()?);
        self.write(&Place::Memory(memory), value)?;
        self.lent.push((place, memory));
        Some(memory)
    }

    /// Reads the variables that were lent to a call back from memory.
    pub(super) fn write_back(&mut self, ways: Ways) -> Ways {
        let lent = std::mem::take(&mut self.lent);
        self.body.suspend();
        self.each(ways, |writer, value| {
            for (place, memory) in &lent {
                let changed = writer.read(&Place::Memory(*memory))?;
                writer.write(place, changed)?;
            }
            Some(writer.way(value))
        })
    }

    /// An argument that has to be known at build time.
    pub(super) fn constant(&mut self, value: &Value) -> Option<u64> {
        match self.int(value.clone())?.operand {
            Operand::Const(number) => Some(number),
            Operand::Reg(_) => self.fail(
                "this argument has to be a constant: use a literal, or `match` on the number",
            ),
        }
    }

    /// The ways of a helper's result as a `bool`: true unless it is an error.
    pub(super) fn succeeded(&mut self, result: Val<'f, i64>) -> Option<Ways> {
        Lift::<bool>::lift(result.ge(0), self)
    }

    /// The ways of a helper's result as an `Option<usize>`: `None` if it is an error.
    pub(super) fn counted(&mut self, result: Val<'f, i64>) -> Ways {
        let none = self.body.block();
        self.function()
            .require(result.ge(0), || self.body.jump(none));
        self.found(Some(Value::Int(IntTy::U64.with(result.used()))), none)
    }
}
