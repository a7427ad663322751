//! A part of plain data as another type.

use super::callee::{Bpf, Code, native};
use super::types::{Data, Typed};
use super::value::{IntTy, Place, Ty, Value};
use super::writer::{Ways, Writer};
use crate::builder::Field;

/// The `T` at a constant offset of other data, in bytes.
pub fn part<T: Data, S: Data>(_of: &S, _offset: usize) -> Bpf<&T, impl Code + use<T, S>> {
    native!(|writer, of, offset| writer.part_of(of, offset, T::TY, false))
}

/// The same to change it. The data is a struct or an array, or lies in a map or the packet.
pub fn part_mut<T: Data, S: Data>(
    _of: &mut S,
    _offset: usize,
) -> Bpf<&mut T, impl Code + use<T, S>> {
    native!(|writer, of, offset| writer.part_of(of, offset, T::TY, true))
}

/// `#[derive(Data)]` makes a constant for each field, such as `Counters::dropped`.
impl<S: Data, T: Data> Typed for Field<S, T> {
    type Static = Self;
    const TY: Ty = Ty::Int(IntTy::U64);

    fn value(&self) -> Value {
        self.offset().value()
    }
}

impl<S: Data, T: Data> Field<S, T> {
    /// In a program: this field of a struct. It lets a caller name a field for a `#[function]`.
    pub fn of_mut(self, _whole: &mut S) -> Bpf<&mut T, impl Code + use<S, T>> {
        native!(|writer, field, whole| writer.part_of(whole, field, T::TY, true))
    }
}

impl Writer<'_> {
    fn part_of(&mut self, of: &Value, offset: &Value, ty: Ty, is_mutable: bool) -> Option<Ways> {
        let offset = self.constant(offset)?;
        let whole = self.referent(Place::Fixed(of.clone()))?;
        if is_mutable && !matches!(whole, Place::Memory(_)) {
            return self.fail("a scalar variable has no parts: use shifts, or an array");
        }
        let whole = self.memory(&whole, Self::buffer)?;
        if offset.saturating_add(ty.bytes() as u64) > whole.ty.bytes() as u64 {
            return self.fail("this part ends behind the whole: lower its offset");
        }
        let part = self.view(whole, ty, offset as usize);
        Some(self.way(Value::reference(Place::Memory(part))))
    }
}
