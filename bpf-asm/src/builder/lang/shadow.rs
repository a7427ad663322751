//! What a function's shadow calls. The shadow never runs: these signatures make rustc refuse what
//! programs lack, and record the types that it infers.

use std::marker::PhantomData;

use super::callee::{Bpf, Callee, Code, Item};
use super::hooks::Ctx;
use super::types::{Be16, Be32, Be64, Data, Typed};
use super::value::Value;

/// An integer.
#[diagnostic::on_unimplemented(
    message = "programs need an integer of up to 64 bits here, and this is `{Self}`",
    note = "eBPF has no floating point, 128-bit numbers or casts to pointers"
)]
pub trait Number: Typed<Static = Self> + 'static {}

/// What `as` takes.
#[diagnostic::on_unimplemented(
    message = "programs can't cast `{Self}`",
    note = "`as` takes integers, `bool`, and enums without fields that derive `Typed`"
)]
pub trait Castable {}
impl<T: Operand> Castable for T {}

/// What operators take.
#[diagnostic::on_unimplemented(
    message = "programs can't compute with `{Self}`",
    note = "operators take integers and `bool`: use `get()` of a `Be16`, the fields of a struct, or a `#[function]`"
)]
pub trait Operand {}

/// What `==` takes.
#[diagnostic::on_unimplemented(
    message = "programs can't compare `{Self}`",
    note = "`==` takes integers, `bool`, `Be16` and its kin, and what consists of those: for a struct or an enum, derive `Equal` instead of `PartialEq`"
)]
pub trait Comparable {}

/// An integer in network byte order.
pub trait Ordered: Data {}

/// What `for` takes, besides ranges.
#[diagnostic::on_unimplemented(
    message = "programs can't loop over `{Self}`",
    note = "loop over `a..b`, an array, a slice, or `build_time!(list)`"
)]
pub trait Elements {}

/// What `[]` takes.
#[diagnostic::on_unimplemented(
    message = "an index is a `usize`, and this is `{Self}`: convert it by `as usize`"
)]
pub trait Index {}

macro_rules! implement {
    ($trait:ident: $($type:ty)*) => {$(impl $trait for $type {})*};
}
implement! { Number: u8 u16 u32 u64 usize i8 i16 i32 i64 isize }
implement! { Operand: u8 u16 u32 u64 usize i8 i16 i32 i64 isize bool }
implement! { Comparable: u8 u16 u32 u64 usize i8 i16 i32 i64 isize bool Be16 Be32 Be64 }
implement! { Index: usize }
impl<T: Operand> Operand for &T {}
impl<T: Comparable + ?Sized> Comparable for &T {}
impl<T: Comparable + ?Sized> Comparable for &mut T {}
impl<T: Comparable> Comparable for Option<T> {}
impl<T: Comparable, const N: usize> Comparable for [T; N] {}
impl<T, const N: usize> Elements for [T; N] {}
impl<T, const N: usize> Elements for &[T; N] {}
impl<T, const N: usize> Elements for &mut [T; N] {}
impl<T: Comparable> Comparable for [T] {}
impl<T> Elements for &[T] {}
impl<T> Elements for &mut [T] {}
impl<T> Elements for std::slice::ChunksExact<'_, T> {}
impl<T> Elements for std::slice::Windows<'_, T> {}
impl<T> Elements for std::slice::Iter<'_, T> {}
impl<T> Elements for std::slice::IterMut<'_, T> {}

macro_rules! checks {
    ($($name:ident: $trait:ident,)*) => {$(
        pub fn $name<T: $trait>(value: T) -> T {
            value
        }
    )*};
}
checks! {
    number: Number,
    operand: Operand,
    comparable: Comparable,
    elements: Elements,
    castable: Castable,
    index: Index,
    typed: Typed,
}

pub fn parameter<T: Typed>() -> Item<'static> {
    Item::Parameter(T::TY)
}

/// Takes the shadow of a program. As an `Fn` it can't change the values of build time.
pub fn program<C, R>(_: impl Fn(C) -> R) {}

/// The hook of a program whose context is a `C`.
pub fn hook<C: ContextOf<K>, K>(hook: K) -> K {
    hook
}

#[diagnostic::on_unimplemented(message = "the context of this hook is `Ctx<{K}>`, not `{Self}`")]
pub trait ContextOf<K> {}
impl<K> ContextOf<K> for Ctx<K> {}

/// What `?` takes.
#[diagnostic::on_unimplemented(
    message = "`?` takes an `Option` or a `Result`, and this is `{Self}`"
)]
pub trait Fallible {
    type Content;
    type Failure;
}

impl<T> Fallible for Option<T> {
    type Content = T;
    type Failure = Option<()>;
}

impl<T, E> Fallible for Result<T, E> {
    type Content = T;
    type Failure = Result<(), E>;
}

pub fn branch<T: Fallible>(_: T) -> Result<T::Content, T::Failure> {
    any()
}

/// What a failed `?` returns.
#[diagnostic::on_unimplemented(
    message = "`?` can't return the failure of `{F}` as `{Self}`",
    note = "programs convert no errors: use `ok`, `ok_or`, `map_err` or `let .. else`"
)]
pub trait FailsAs<F> {}
impl<T> FailsAs<Option<()>> for Option<T> {}
impl<T, E> FailsAs<Result<(), E>> for Result<T, E> {}

pub fn failed<F, T: FailsAs<F>>(_: F) -> T {
    any()
}

/// rustc makes a reference to a literal `'static`, but in a shadow the literal is a call.
pub fn promoted<T>(_: T) -> &'static T {
    any()
}

/// The type `!`, which stable Rust names only as a function's result.
pub type Never = <fn() -> ! as Returns>::Result;

pub trait Returns {
    type Result;
}

impl<R> Returns for fn() -> R {
    type Result = R;
}

pub fn any<T>() -> T {
    panic()
}

pub fn panic() -> ! {
    unreachable!("a shadow never runs")
}

/// Keeps the shadow of a `#[function]` from running.
#[track_caller]
pub fn called_natively() {
    panic!("a `#[function]` can only be called from a `#[program]` or another `#[function]`");
}

pub fn constant<T: Typed>(value: &T) -> Item<'static> {
    Item::Value(value.value())
}

/// The result of a call in a shadow.
#[diagnostic::on_unimplemented(
    message = "programs can't call this function or method",
    label = "this is plain Rust, and returns `{Self}`",
    note = "mark it `#[function]`, or call it while the program is built: `build_time!(..)`",
    note = "the guide lists the built-in methods"
)]
pub trait Called {
    type Result;
    type Code: Code;
}

impl<R, F: Code> Called for Bpf<R, F> {
    type Result = R;
    type Code = F;
}

/// The result of a method with a built-in one's name. A map or a `#[function]` may have that name too.
#[diagnostic::on_unimplemented(message = "programs can't call this method: mark it `#[function]`")]
pub trait Resolved {
    type Result;
    type Code: Code;
}

impl<R, F: Code> Resolved for Bpf<R, F> {
    type Result = R;
    type Code = F;
}

impl<T: Typed> Resolved for T {
    type Result = T;
    type Code = Slot<T::Static>;
}

/// The code of a built-in method whose result is a `T`.
impl<T: Typed> Code for Slot<T> {
    fn callee() -> Callee<'static> {
        Callee::BuiltIn(T::TY)
    }
}

/// Carries a type from the shadow, where rustc infers it, to the code that runs.
pub struct Slot<T>(PhantomData<fn(T) -> T>);

impl<T> Clone for Slot<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Slot<T> {}

impl<T> Slot<Slot<T>> {
    pub fn built_in<V: Typed<Static = T>>(self, value: V) -> V {
        value
    }
}

impl<T> Slot<T> {
    pub const EMPTY: Slot<T> = Slot(PhantomData);

    pub fn number(self, value: T) -> T
    where
        T: Number,
    {
        value
    }

    pub fn ordered(self, value: T) -> T
    where
        T: Ordered,
    {
        value
    }

    pub fn data(self, value: T) -> T
    where
        T: Data,
    {
        value
    }

    pub fn structure<V: Typed<Static = T>>(self, value: V) -> V {
        value
    }

    pub fn unassigned<V: Typed<Static = T>>(self) -> V {
        any()
    }

    pub fn variable<V: Typed<Static = T>>(self, _: &V) {}

    pub fn ty(self) -> Item<'static>
    where
        T: Typed,
    {
        Item::Ty(T::TY)
    }

    pub fn set(self, value: T) -> Item<'static>
    where
        T: Typed,
    {
        constant(&value)
    }

    pub fn get(self) -> T {
        any()
    }

    pub fn list(self, list: impl IntoIterator<Item = T>) -> Item<'static>
    where
        T: Typed,
    {
        Item::Value(Value::Tuple(
            list.into_iter().map(|it| it.value()).collect(),
        ))
    }

    pub fn each(self) -> std::iter::Empty<T> {
        any()
    }

    pub fn call<C: Called<Code = T>>(self, _: C) -> C::Result {
        any()
    }

    pub fn method<C: Resolved<Code = T>>(self, _: C) -> C::Result {
        any()
    }

    pub fn callee(self) -> Item<'static>
    where
        T: Code,
    {
        Item::Callee(T::callee())
    }
}
