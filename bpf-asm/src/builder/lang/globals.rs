//! Global variables that programs and user space share.

use super::callee::{Bpf, Code, native};
use super::types::{Data, Typed};
use super::value::{Place, Ty, Value};
use super::writer::{Ways, Writer};
use crate::builder::{Constant, Shaped};
use crate::program::{DATA, RODATA};

/// A global variable. It has a section of its own, `.data.NAME`, so user space can write it while programs change others.
#[derive(Clone, Copy, Debug)]
pub struct Global<T> {
    name: &'static str,
    value: Option<T>,
}

impl<T: Data> Global<T> {
    /// A variable with its first value.
    #[must_use]
    pub const fn new(name: &'static str, value: T) -> Global<T> {
        let value = Some(value);
        Global { name, value }
    }

    /// One whose bytes are 0 at first.
    #[must_use]
    pub const fn zeroed(name: &'static str) -> Global<T> {
        Global { name, value: None }
    }

    /// In a program: the variable. Other CPUs may change it too: see
    /// [`atomic_add`](crate::lang::atomic_add).
    pub fn get_mut(&self) -> Bpf<&'static mut T, impl Code + use<T>> {
        native!(|writer, global| writer.variable_of(global, T::TY))
    }

    pub(super) fn section(&self) -> String {
        format!("{DATA}.{}", self.name)
    }
}

impl<T: Data> Typed for Global<T> {
    type Static = Self;
    const TY: Ty = Ty::Opaque;

    fn value(&self) -> Value {
        let bytes = self.value.unwrap_or_else(T::zeroed).to_bytes();
        Value::Global(self.section(), self.name, bytes, <T as Shaped>::SHAPE)
    }
}

impl<T: Data> Typed for Constant<T> {
    type Static = Self;
    const TY: Ty = Ty::Opaque;

    fn value(&self) -> Value {
        Value::Global(
            RODATA.to_owned(),
            self.name,
            self.value.to_bytes(),
            <T as Shaped>::SHAPE,
        )
    }
}

impl<T: Data> Constant<T> {
    /// In a program: its value.
    pub fn get_ref(&self) -> Bpf<&'static T, impl Code + use<T>> {
        native!(|writer, constant| writer.variable_of(constant, T::TY))
    }

    /// Gives it another value in the objects that this loader loads. Loading fails if they lack it. The value's memory
    /// is never freed.
    #[cfg(feature = "kernel")]
    pub fn set_in(&self, loader: &mut aya::EbpfLoader<'_>, value: &T) {
        loader.override_global(self.name, &*value.to_bytes().leak(), true);
    }
}

impl Writer<'_> {
    fn variable_of(&mut self, global: &Value, ty: Ty) -> Option<Ways> {
        let Place::Fixed(Value::Global(section, name, bytes, shape)) =
            self.referent(Place::Fixed(global.clone()))?
        else {
            unreachable!("rustc calls this on global variables only")
        };
        let memory = self.global(ty, &section, name, &bytes, shape);
        Some(self.way(Value::reference(Place::Memory(memory))))
    }
}
