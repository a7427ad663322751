//! The Rust types that programs can use.

use std::ops::{Add, BitAnd, BitOr, BitXor, Div, Mul, Not, Rem, Shl, Shr, Sub};
use std::ops::{AddAssign, BitAndAssign, BitOrAssign, BitXorAssign, MulAssign, SubAssign};

use zerocopy::byteorder::{BigEndian, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::shadow::{Number, Operand, Ordered};
use super::value::{Form, IntTy, Place, Ty, Value};
use crate::builder::Shaped;
use crate::program::Shape;

/// 16 bits in network byte order, without alignment. It has `new`, `get`, `set` and `==`.
pub type Be16 = U16<BigEndian>;
/// 32 bits in network byte order, without alignment. It has `new`, `get`, `set` and `==`.
pub type Be32 = U32<BigEndian>;
/// 64 bits in network byte order, without alignment. It has `new`, `get`, `set` and `==`.
pub type Be64 = U64<BigEndian>;

/// A type that programs can use. Derive it, [`Data`] or [`Kernel`] to get it for a struct.
#[diagnostic::on_unimplemented(
    message = "programs can't use `{Self}`",
    note = "they have integers of up to 64 bits, `bool`, tuples, `Option`, `Result`, references, arrays and slices",
    note = "derive `Typed` or `Data` for a type of your own; for a list use `for x in build_time!(list)`"
)]
pub trait Typed {
    /// The same type without lifetimes.
    #[doc(hidden)]
    type Static: Typed + 'static;
    #[doc(hidden)]
    const TY: Ty;
    /// This value as a constant of a program.
    #[doc(hidden)]
    fn value(&self) -> Value;
}

/// A type that can be a field of a struct, of ours or of the kernel's.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be a field or an element in a program",
    note = "use an integer of a fixed size, `bool`, `Be16`, an array, or a struct with `#[derive(Data)]`"
)]
pub trait Stored: Typed {
    const SHAPE: Shape;
}

/// Plain data that programs, maps and user space share: integers of a fixed size, `bool`, [`Be16`] and its
/// kin, arrays, and structs with `#[derive(Data)]`. Padding is written as zeros.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no plain data",
    note = "use an integer of a fixed size, `bool`, `Be16`, an array, or a struct with `#[derive(Data)]`"
)]
pub trait Data: Stored + Typed<Static = Self> + Shaped + Copy {
    /// As many bytes as it has.
    #[doc(hidden)]
    type Bytes: FromBytes + IntoBytes + Immutable + Copy + 'static;
    #[doc(hidden)]
    fn write_to(&self, bytes: &mut [u8]);
    #[doc(hidden)]
    fn read_from(bytes: &[u8]) -> Self;

    /// Its bytes, as a map holds them.
    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; size_of::<Self>()];
        self.write_to(&mut bytes);
        bytes
    }

    /// The value of these bytes, if their number is its size.
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        (bytes.len() == size_of::<Self>()).then(|| Self::read_from(bytes))
    }

    /// The value at the start of these bytes, if there are enough. This suits a record that is padded, or has more after a header.
    fn from_prefix(bytes: &[u8]) -> Option<Self> {
        Self::from_bytes(bytes.get(..size_of::<Self>())?)
    }

    /// The value whose bytes are all 0. In a program, write `build_time!(T::zeroed())`.
    #[must_use]
    fn zeroed() -> Self {
        Self::read_from(&vec![0; size_of::<Self>()])
    }
}

/// A struct of the kernel, from `#[derive(Kernel)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no struct of the kernel",
    note = "declare it with `#[derive(Kernel)]`"
)]
pub trait Kernel: Stored + Typed<Static = Self> + 'static {}

/// The integers of a fixed size, for generic functions.
pub trait Int:
    Data
    + Number
    + Operand
    + super::shadow::Comparable
    + Ord
    + Default
    + Add<Output = Self>
    + Sub<Output = Self>
    + Mul<Output = Self>
    + Div<Output = Self>
    + Rem<Output = Self>
    + BitAnd<Output = Self>
    + BitOr<Output = Self>
    + BitXor<Output = Self>
    + Not<Output = Self>
    + Shl<u32, Output = Self>
    + Shr<u32, Output = Self>
    + AddAssign
    + SubAssign
    + MulAssign
    + BitAndAssign
    + BitOrAssign
    + BitXorAssign
{
}

macro_rules! scalars {
    ($($type:ty, $form:ident, |$it:ident| $number:expr;)*) => {$(
        impl Typed for $type {
            type Static = $type;
            const TY: Ty = Ty::Int(IntTy::new(size_of::<$type>(), Form::$form));

            fn value(&self) -> Value {
                let $it = *self;
                Value::Int(IntTy::new(size_of::<$type>(), Form::$form).of($number as i128))
            }
        }
    )*};
}
scalars! {
    u8, Unsigned, |it| it;
    u16, Unsigned, |it| it;
    u32, Unsigned, |it| it;
    u64, Unsigned, |it| it;
    usize, Unsigned, |it| it;
    i8, Signed, |it| it;
    i16, Signed, |it| it;
    i32, Signed, |it| it;
    i64, Signed, |it| it;
    isize, Signed, |it| it;
    bool, Bool, |it| it;
    Be16, Big, |it| it.get().swap_bytes();
    Be32, Big, |it| it.get().swap_bytes();
    Be64, Big, |it| it.get().swap_bytes();
}

macro_rules! data {
    ($trait:ident, $shape:expr, $($type:ty)*) => {$(
        impl $trait for $type {}

        impl Stored for $type {
            const SHAPE: Shape = Shape::Int { bytes: size_of::<$type>() as u8, signed: $shape };
        }

        impl Data for $type {
            type Bytes = [u8; size_of::<$type>()];

            fn write_to(&self, bytes: &mut [u8]) {
                bytes[..size_of::<$type>()].copy_from_slice(self.as_bytes());
            }

            fn read_from(bytes: &[u8]) -> $type {
                let mut value = <$type>::default();
                value.as_mut_bytes().copy_from_slice(&bytes[..size_of::<$type>()]);
                value
            }
        }
    )*};
}
data! { Int, false, u8 u16 u32 u64 }
data! { Int, true, i8 i16 i32 i64 }
data! { Ordered, false, Be16 Be32 Be64 }

impl Shaped for bool {
    const SHAPE: Shape = Shape::BYTE;
}

impl Stored for bool {
    const SHAPE: Shape = Shape::BYTE;
}

/// Any byte but 0 reads as `true`.
impl Data for bool {
    type Bytes = [u8; 1];

    fn write_to(&self, bytes: &mut [u8]) {
        bytes[0] = (*self).into();
    }

    fn read_from(bytes: &[u8]) -> bool {
        bytes[0] != 0
    }
}

impl<T: Stored + 'static, const N: usize> Typed for [T; N] {
    type Static = Self;
    const TY: Ty = Ty::Array(&T::TY, N);

    fn value(&self) -> Value {
        elements(self)
    }
}

fn elements<T: Stored>(all: &[T]) -> Value {
    let mut chunks = Vec::new();
    for (number, element) in all.iter().enumerate() {
        if !super::chunks::append(&mut chunks, number * size_of::<T>(), element.value()) {
            return Value::Unusable;
        }
    }
    Value::Data(Ty::Array(const { &T::TY }, all.len()), chunks)
}

impl<T: Stored + 'static> Typed for &[T] {
    type Static = &'static [T];
    const TY: Ty = Ty::Ref(|| Ty::Slice(const { &T::TY }));

    fn value(&self) -> Value {
        Value::reference(Place::Fixed(elements(self)))
    }
}

impl<T: Stored + 'static> Typed for &mut [T] {
    type Static = &'static [T];
    const TY: Ty = <&[T]>::TY;

    fn value(&self) -> Value {
        Value::Unusable
    }
}

impl<T: Stored + 'static, const N: usize> Stored for [T; N] {
    const SHAPE: Shape = Shape::Array(&<T as Stored>::SHAPE, N as u32);
}

impl<T: Data, const N: usize> Data for [T; N] {
    type Bytes = [T::Bytes; N];

    fn write_to(&self, bytes: &mut [u8]) {
        for (number, element) in self.iter().enumerate() {
            element.write_to(&mut bytes[number * size_of::<T>()..]);
        }
    }

    fn read_from(bytes: &[u8]) -> [T; N] {
        std::array::from_fn(|number| T::read_from(&bytes[number * size_of::<T>()..]))
    }
}

fn type_of<T: Typed>() -> Ty {
    T::TY
}

impl<T: Typed> Typed for &T {
    type Static = &'static T::Static;
    const TY: Ty = Ty::Ref(type_of::<T>);

    fn value(&self) -> Value {
        Value::reference(Place::Fixed(T::value(self)))
    }
}

impl<T: Typed> Typed for &mut T {
    type Static = &'static T::Static;
    const TY: Ty = Ty::Ref(type_of::<T>);

    /// A program can't change a value of build time.
    fn value(&self) -> Value {
        Value::Unusable
    }
}

/// A pointer in a kernel struct.
impl<T: Typed> Stored for &T {
    const SHAPE: Shape = Shape::Pointer;
}

impl<T: Typed> Typed for Option<T> {
    type Static = Option<T::Static>;
    const TY: Ty = Ty::Option(&T::TY);

    fn value(&self) -> Value {
        self.as_ref()
            .map_or(Value::NONE, |it| Value::some(it.value()))
    }
}

macro_rules! tuples {
    ($(($($type:ident $number:tt),*))*) => {$(
        impl<$($type: Typed),*> Typed for ($($type,)*) {
            type Static = ($($type::Static,)*);
            const TY: Ty = Ty::Tuple(&[$($type::TY),*]);

            fn value(&self) -> Value {
                Value::Tuple(vec![$(self.$number.value()),*])
            }
        }

        impl<$($type: super::shadow::Comparable),*> super::shadow::Comparable for ($($type,)*) {}
    )*};
}
tuples! {
    ()
    (A 0)
    (A 0, B 1)
    (A 0, B 1, C 2)
    (A 0, B 1, C 2, D 3)
    (A 0, B 1, C 2, D 3, E 4)
    (A 0, B 1, C 2, D 3, E 4, F 5)
}
