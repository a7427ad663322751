//! The types of keys, values and variables for other tools: `bpftool map dump` prints maps by them.

use std::fmt;
use std::marker::PhantomData;

use zerocopy::byteorder::{BigEndian, LittleEndian, U16, U32, U64};

use super::scalar::{Cell, Field, Sealed};
use crate::program::{Member, Shape};

/// A pointer to a `T` in the memory layout of the kernel or of a process.
#[repr(transparent)]
pub struct Pointer<T>(u64, PhantomData<fn() -> T>);

impl<T> Clone for Pointer<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Pointer<T> {}

impl<T> fmt::Debug for Pointer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl<T> Sealed for Pointer<T> {}
impl<T: 'static> Cell for Pointer<T> {
    type Value = u64;
}

/// A type that BTF describes: a key or a value of a map, a global variable, or a field of a kernel
/// struct. [`layout!`](crate::layout) and [`shape!`](crate::shape) implement it for structs.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no description for BTF",
    note = "use a struct with `#[derive(Data)]`; for the builder, declare it by `layout!`, or describe it by `shape!`"
)]
pub trait Shaped: 'static {
    /// Its description.
    const SHAPE: Shape;
}

macro_rules! integers {
    ($($type:ty)*) => {$(
        impl Shaped for $type {
            const SHAPE: Shape = Shape::Int {
                bytes: size_of::<$type>() as u8,
                signed: <$type>::MIN != 0,
            };
        }
    )*};
}
integers! { u8 u16 u32 u64 i8 i16 i32 i64 }

// BTF has no byte orders. So the bytes of a number in network order are shown one by one, which
// suits addresses.
macro_rules! ordered {
    ($($type:ident $native:ty;)*) => {$(
        impl Shaped for $type<BigEndian> {
            const SHAPE: Shape = Shape::of_bytes(size_of::<$native>() as u32);
        }
        impl Shaped for $type<LittleEndian> {
            const SHAPE: Shape = <$native>::SHAPE;
        }
    )*};
}
ordered! { U16 u16; U32 u32; U64 u64; }

impl Shaped for () {
    const SHAPE: Shape = Shape::of_bytes(0);
}

impl<T: 'static> Shaped for Pointer<T> {
    const SHAPE: Shape = Shape::Pointer;
}

impl<T: Shaped, const N: usize> Shaped for [T; N] {
    const SHAPE: Shape = Shape::Array(&T::SHAPE, N as u32);
}

impl<S, T: Shaped> Field<S, T> {
    /// For [`shape!`](crate::shape).
    #[doc(hidden)]
    #[must_use]
    pub const fn member(self, name: &'static str) -> Member {
        Member::new(name, self.offset() as u32, T::SHAPE)
    }
}

/// Describes `#[repr(C)]` structs that [`layout!`](crate::layout) didn't declare, so that they can
/// be keys and values of maps. All fields have to be named.
///
/// ```
/// use bpf_asm::builder::{Array, XDP_PASS, xdp};
///
/// #[repr(C)]
/// struct Count {
///     packets: u64,
///     bytes: u64,
/// }
/// bpf_asm::shape! { Count { packets, bytes } }
///
/// const COUNTS: Array<Count> = Array::new("counts", 1);
/// # let _ = COUNTS;
/// ```
#[macro_export]
macro_rules! shape {
    ($($struct:ident { $($field:ident),* $(,)? })*) => {$(
        impl $crate::builder::Shaped for $struct {
            const SHAPE: $crate::program::Shape = $crate::program::Shape::Struct {
                name: stringify!($struct),
                bytes: ::core::mem::size_of::<$struct>() as u32,
                members: &[$($crate::field!($struct, $field).member(stringify!($field))),*],
            };
        }
        // This doesn't compile if a field is missing.
        const _: fn($struct) = |$struct { $($field: _),* }| ();
    )*};
}
