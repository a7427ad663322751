//! Refuses a trait's method that hides a built-in one. rustc would call the former, and the program run the latter.
//!
//! rustc tries a list of receiver types in turn. For each one before that of the built-in method, the shadow calls
//! a method of the same name that all types have. If a trait in scope has it too, that call is ambiguous.

use std::marker::PhantomData;
use std::ops::{Deref, Range, RangeInclusive};

use super::shadow::any;
use super::types::{Be16, Be32, Be64};

/// Fills the lists. Its inherent methods have no rivals.
pub struct No;

macro_rules! methods {
    ($($name:ident)*) => {
        #[allow(clippy::wrong_self_convention)]
        pub trait ProgramsRunTheBuiltInMethodSoRenameYours: Sized {
            $(fn $name(self) {})*
        }

        #[allow(clippy::wrong_self_convention)]
        impl No {
            $(pub fn $name(self) {})*
        }
    };
}
methods! {
    abs abs_diff all and_then any as_slice checked_add checked_div checked_ilog2 checked_mul checked_rem checked_sub
    chunks_exact contains
    copied copy_from_slice count_ones div_ceil ends_with err expect fill filter find first first_chunk get get_mut
    ilog2 is_ascii_digit is_empty is_err is_multiple_of is_none is_ok is_some is_some_and iter iter_mut last
    leading_zeros len map map_err map_or ok ok_or or position rotate_left rotate_right saturating_add saturating_mul
    saturating_sub set split_at split_at_checked split_at_mut split_first split_first_chunk starts_with strip_prefix
    swap swap_bytes then_some to_ascii_lowercase to_be to_be_bytes to_le_bytes to_ne_bytes trailing_zeros unwrap
    unwrap_or unwrap_or_default unwrap_or_else windows wrapping_abs wrapping_add wrapping_div wrapping_mul
    wrapping_neg wrapping_rem wrapping_shl wrapping_shr wrapping_sub
}
impl<T> ProgramsRunTheBuiltInMethodSoRenameYours for T {}

type Few<A = No, B = No> = (A, B, No, No, No);
/// A type, its two references, and up to two more.
type Around<'a, R, A = No, B = No> = (R, &'a R, &'a mut R, A, B);

/// The types that rustc tries before it finds a method with `self`, `&self` or `&mut self`.
pub trait Rivals<'a> {
    type ByValue;
    type Shared;
    type Mutable;
}

/// A type with built-in methods that is no array or slice.
pub trait Plain {}

macro_rules! rivals {
    ($([$($generics:tt)*] $type:ty: $value:ty, $shared:ty, $mutable:ty;)*) => {$(
        impl<'a, $($generics)*> Rivals<'a> for $type where Self: 'a {
            type ByValue = $value;
            type Shared = $shared;
            type Mutable = $mutable;
        }
    )*};
}
rivals! {
    [B: Plain] &'a B: Around<'a, Self>, Few, Few;
    [B: Plain] &'a mut B: Around<'a, Self>, Around<'a, Self, B>, Few;
    [T, const N: usize] [T; N]: Few, Around<'a, Self>, Around<'a, Self, &'a [T]>;
    [T, const N: usize] &'a [T; N]: Few, Around<'a, Self, [T; N], &'a mut [T; N]>, Few;
    [T, const N: usize] &'a mut [T; N]: Few, Around<'a, Self, [T; N], &'a [T; N]>, Around<'a, Self, [T; N], &'a [T; N]>;
    [T] [T]: Few, Few, Few<&'a [T]>;
    [T] &'a [T]: Few, Few, Few;
    [T] &'a mut [T]: Few, Around<'a, Self>, Few;
}

macro_rules! plain {
    ($($type:ident $(<$($parameter:ident),*>)?)*) => {$(
        impl<$($($parameter),*)?> Plain for $type<$($($parameter),*)?> {}
        rivals! { [$($($parameter),*)?] $type<$($($parameter),*)?>: Few, Few<Self>, Few<Self, &'a Self>; }
        rivals! {
            [$($($parameter),*)?] &'a &'a $type<$($($parameter),*)?>:
                Around<'a, Self, &'a $type<$($($parameter),*)?>>, Around<'a, Self>, Few;
        }
    )*};
}
plain! { u8 u16 u32 u64 usize i8 i16 i32 i64 isize bool Be16 Be32 Be64 Option<T> Result<T, E> Range<T> RangeInclusive<T> }

/// Gives the list for a receiver `R`. With it comes a `bool` if `R` has built-in methods, and otherwise `()`.
pub struct Rivalry<'a, R: ?Sized>(PhantomData<&'a R>);

pub fn rivalry<R: ?Sized>(_: &R) -> Rivalry<'_, R> {
    any()
}

/// Stands for a receiver of any other type.
pub struct Unknown;

impl<R: ?Sized> Deref for Rivalry<'_, R> {
    type Target = Unknown;

    fn deref(&self) -> &Unknown {
        &Unknown
    }
}

macro_rules! lists {
    ($($name:ident $list:ident)*) => {
        impl<'a, R: Rivals<'a> + ?Sized> Rivalry<'a, R> {
            $(pub fn $name(self) -> (R::$list, bool) { any() })*
        }

        impl Unknown {
            $(pub fn $name(&self) -> (Few, ()) { any() })*
        }
    };
}
lists! { by_value ByValue shared Shared mutable Mutable }

impl<'a, R> Rivalry<'a, R> {
    /// For a method of `Iterator` with `&mut self`.
    pub fn iterator(self) -> (Few<R, &'a R>, bool) {
        any()
    }
}
