//! A part of plain data as another type.

use super::callee::{Bpf, Code, native};
use super::copies::Region;
use super::types::{Data, Typed};
use super::value::{IntTy, Place, Ty, Value};
use super::writer::{Ways, Writer};
use crate::builder::Field;
use crate::builder::ir::Operand;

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

/// The bytes of plain data.
pub fn bytes_of<T: Data>(_data: &T) -> Bpf<&[u8], impl Code + use<T>> {
    native!(|writer, data| writer.part_of(
        data,
        &0u64.value(),
        Ty::Array(&Ty::BYTE, size_of::<T>()),
        false
    ))
}

/// The same to change them, on the terms of [`part_mut`].
pub fn bytes_of_mut<T: Data>(_data: &mut T) -> Bpf<&mut [u8], impl Code + use<T>> {
    native!(|writer, data| writer.part_of(
        data,
        &0u64.value(),
        Ty::Array(&Ty::BYTE, size_of::<T>()),
        true
    ))
}

/// The `T` at the start of some bytes, and the bytes after it. Gives `None` if there are too few.
#[allow(clippy::type_complexity)]
pub fn split_as<T: Data>(_bytes: &[u8]) -> Bpf<Option<(&T, &[u8])>, impl Code + use<T>> {
    native!(|writer, bytes| writer.split_as(bytes, T::TY))
}

/// The same to change them.
#[allow(clippy::type_complexity)]
pub fn split_as_mut<T: Data>(
    _bytes: &mut [u8],
) -> Bpf<Option<(&mut T, &mut [u8])>, impl Code + use<T>> {
    native!(|writer, bytes| writer.split_as(bytes, T::TY))
}

/// The same reference into a map's value, free of its borrow, as a second look-up would give it.
pub fn reborrow_from_map<T: Data>(_part: &T) -> Bpf<&'static T, impl Code + use<T>> {
    native!(
        |writer, part| match writer.referent(Place::Fixed(part.clone()))? {
            Place::Memory(memory) if matches!(memory.provenance.region, Region::MapValue(..)) =>
                Some(writer.way(part.clone())),
            _ => writer
                .fail("this may lie outside of a map's value: keep the borrow, or copy the data"),
        }
    )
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
    fn split_as(&mut self, bytes: &Value, ty: Ty) -> Option<Ways> {
        let (bytes, mut short) = (self.referent(Place::Fixed(bytes.clone()))?, Vec::new());
        let slice = self.slice_of(&bytes)?;
        let parts = self
            .at_most(Operand::Const(ty.bytes() as u64), slice.len, &mut short)
            .and_then(|size| {
                let head = self.window(slice, Operand::Const(0), ty)?;
                let rest = self.subslice(&bytes, size, self.difference(slice.len, size))?;
                Some(Value::some(Value::Tuple(
                    [head, rest].map(Value::reference).into(),
                )))
            });
        Some(self.either(parts, short, &Value::NONE))
    }

    fn part_of(&mut self, of: &Value, offset: &Value, ty: Ty, is_mutable: bool) -> Option<Ways> {
        let offset = self.constant(offset)?;
        let whole = self.referent(Place::Fixed(of.clone()))?;
        if is_mutable && !matches!(whole, Place::Memory(_)) {
            return self.fail("a scalar variable has no parts: use shifts, or an array");
        }
        let whole = self.addressable(&whole)?;
        if offset.saturating_add(ty.bytes() as u64) > whole.ty.bytes() as u64 {
            return self.fail("this part ends behind the whole: lower its offset");
        }
        let part = self.view(whole, ty, offset as usize);
        Some(self.way(Value::reference(self.place_at(part))))
    }
}
