//! Values and variables, and the arithmetic on them.

use std::marker::PhantomData;
use std::ops::{
    Add, AddAssign, BitAnd, BitAndAssign, BitOr, BitOrAssign, BitXor, BitXorAssign, Div, DivAssign,
    Mul, MulAssign, Neg, Not, Rem, RemAssign, Shl, ShlAssign, Shr, ShrAssign, Sub, SubAssign,
};

use super::arithmetic::{alu, covering_bits, sign_extended, zero_extended};
use super::body::Body;
use super::error::BuildErrorKind;
use super::ir::{At, Op, Operand, Origin, Reg};
use super::scalar::{Be, Int, Le, Ordered, Scalar, Sealed, Signed, Unsigned};
use super::scopes::Mark;
use crate::insn::{AluOp, EndianKind, Width};

/// A value that is computed at run time. This is a handle: copying it costs nothing at run time.
pub struct Val<'f, T> {
    pub(super) body: &'f Body,
    operand: Operand,
    mark: Mark,
    of: PhantomData<fn() -> T>,
}

impl<T> Clone for Val<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Val<'_, T> {}

impl<T> Val<'_, T> {
    /// Its operand, for an operation of its own function.
    #[track_caller]
    pub(super) fn used(self) -> Operand {
        self.body.used(self.mark);
        self.operand
    }
}

/// An argument that gives a value of type `T`: a [`Val`], a [`Var`] (its current value), or a
/// constant.
pub trait IntoVal<'f, T>: Sealed {
    /// Its operand in the function being written.
    #[doc(hidden)]
    fn operand(self, body: &'f Body) -> Operand;

    /// The register and the version of a variable's handle.
    #[doc(hidden)]
    fn variable(&self) -> Option<(u32, usize)> {
        None
    }
}

impl<T> Sealed for Val<'_, T> {}
impl<T> Sealed for Var<'_, T> {}

impl<'f, T: Scalar> IntoVal<'f, T> for T {
    fn operand(self, _body: &'f Body) -> Operand {
        Operand::Const(self.register())
    }
}

impl<'f, T> IntoVal<'f, T> for Val<'f, T> {
    #[track_caller]
    fn operand(self, body: &'f Body) -> Operand {
        if body.owns(self.body) {
            self.used()
        } else {
            Operand::Const(0)
        }
    }
}

impl<'f, T: Scalar> IntoVal<'f, T> for Var<'f, T> {
    #[track_caller]
    fn operand(self, body: &'f Body) -> Operand {
        self.get().operand(body)
    }

    fn variable(&self) -> Option<(u32, usize)> {
        Some((self.reg, self.version))
    }
}

/// A variable: a register that can be assigned again, by [`set`](Var::set) or `+=` and its kin. Its
/// operators and comparisons are those of its current value.
///
/// This is a handle: after `let other = var`, both name the same variable. [`get`](Var::get) keeps
/// the current value.
///
/// ```
/// use bpf_asm::builder::{XDP_DROP, XDP_PASS, xdp};
///
/// let program = xdp("even_parity", |f| {
///     let packet = f.packet();
///     let bytes = packet.view::<[u8; 14]>(0, || f.ret(XDP_DROP));
///     let mut sum = f.var(0u8);
///     f.unroll(14, |number, _| sum ^= bytes.element(number as usize).read());
///     f.if_(sum.eq(0), || f.ret(XDP_PASS));
///     f.ret(XDP_DROP);
/// })?;
/// # Ok::<(), bpf_asm::builder::BuildError>(())
/// ```
pub struct Var<'f, T> {
    body: &'f Body,
    reg: Reg,
    mark: Mark,
    /// Tells this handle from the copies that were made before its last compound assignment.
    version: usize,
    of: PhantomData<fn() -> T>,
}

impl<T> Clone for Var<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Var<'_, T> {}

impl<'f, T: Scalar> Var<'f, T> {
    #[track_caller]
    pub(super) fn new(body: &'f Body, init: Operand) -> Var<'f, T> {
        let reg = body.fresh_variable(false, mask::<T>());
        body.copy(reg, init);
        Var {
            body,
            reg,
            mark: body.mark(),
            version: 0,
            of: PhantomData,
        }
    }

    /// Its value at this point. A later `set` doesn't change the result.
    #[track_caller]
    pub fn get(self) -> Val<'f, T> {
        self.body.used(self.mark);
        self.body.check_version(self.reg, self.version);
        let dst = self.body.fresh(false, mask::<T>());
        self.body.copy(dst, Operand::Reg(self.reg));
        Val::new(self.body, Operand::Reg(dst))
    }

    /// Its value, for a difference or a comparison with `other`.
    #[track_caller]
    pub(super) fn get_against(self, other: &impl IntoVal<'f, T>) -> Val<'f, T> {
        self.body.check_distinct(self.variable(), other.variable());
        self.get()
    }

    /// Assigns a value.
    #[track_caller]
    pub fn set(self, value: impl IntoVal<'f, T>) {
        let value = value.operand(self.body);
        self.body.used(self.mark);
        self.body.copy(self.reg, value);
    }

    /// [`Var::set`] in a closure of this crate, for the program's line `at`.
    pub(super) fn set_on_line(self, at: At, value: impl IntoVal<'f, T>) {
        self.body.on_line(at, || self.set(value));
    }
}

/// The greatest value that a register of this type holds.
pub(super) const fn mask<T: Scalar>() -> u64 {
    // Signed 8- and 16-bit values are sign-extended to 32 bits.
    match T::BITS {
        64 => u64::MAX,
        bits if T::SIGNED || bits == 32 => u32::MAX as u64,
        bits => (1 << bits) - 1,
    }
}

const fn width<T: Scalar>() -> Width {
    if T::BITS == 64 {
        Width::W64
    } else {
        Width::W32
    }
}

impl<'f, T: Scalar> Val<'f, T> {
    pub(super) fn new(body: &'f Body, operand: Operand) -> Val<'f, T> {
        Val {
            body,
            operand,
            mark: body.mark(),
            of: PhantomData,
        }
    }

    /// The value that a load has left in a register: unsigned, as in memory.
    #[track_caller]
    pub(super) fn loaded(body: &'f Body, reg: Reg) -> Val<'f, T> {
        if T::SIGNED && T::BITS < 32 {
            Val::normal(body, Operand::Reg(reg))
        } else {
            Val::new(body, Operand::Reg(reg))
        }
    }

    /// The same bits as another type with the same representation.
    #[track_caller]
    fn retyped<U: Scalar>(self) -> Val<'f, U> {
        Val::new(self.body, self.used())
    }

    /// Converts the result of 32- or 64-bit arithmetic to the representation of `T`.
    #[track_caller]
    pub(super) fn normal(body: &'f Body, operand: Operand) -> Val<'f, T> {
        let operand = if T::SIGNED && T::BITS < 32 {
            sign_extended(body, Width::W32, T::BITS as u8, operand)
        } else if body.max(operand) <= mask::<T>() {
            operand
        } else if T::BITS == 32 {
            zero_extended(body, operand)
        } else {
            alu(
                body,
                Width::W32,
                AluOp::And,
                operand,
                Operand::Const(mask::<T>()),
            )
        };
        Val::new(body, operand)
    }

    #[track_caller]
    fn binary(self, op: AluOp, other: impl IntoVal<'f, T>) -> Val<'f, T> {
        let b = other.operand(self.body);
        let a = self.used();
        let result = match b {
            Operand::Const(by) if by >= u64::from(T::BITS) => self.shifted_out(op, a, by),
            _ => None,
        };
        let result = match result {
            Some(result) => result,
            None => alu(self.body, width::<T>(), op, a, b),
        };
        let result = Val::normal(self.body, result);
        let steps = matches!((op, a), (AluOp::Add | AluOp::Sub, Operand::Const(_)));
        self.body.expect_use(result.mark, self.mark, steps);
        result
    }

    /// The result of a shift by the whole width, which a prefix of length 0 needs, and which the
    /// machine would take modulo the width. `None` where the ordinary operation applies.
    #[track_caller]
    fn shifted_out(self, op: AluOp, a: Operand, by: u64) -> Option<Operand> {
        let (body, bits) = (self.body, T::BITS);
        let is_whole = by == u64::from(bits);
        match op {
            AluOp::Lsh => {
                // A mask may lose all its bits. `byte << 8` lacks a `widen`.
                let is_mask = matches!(a, Operand::Const(_)) || body.max(a) == 0;
                if !(is_mask && (is_whole || by < 32)) {
                    body.fail(BuildErrorKind::Shift { by, bits });
                }
                Some(Operand::Const(0))
            }
            AluOp::Rsh if is_whole => Some(Operand::Const(0)),
            AluOp::Arsh if is_whole => Some(alu(body, width::<T>(), op, a, Operand::Const(by - 1))),
            _ => None,
        }
    }

    /// A constant in the same function.
    fn constant(self, value: T) -> Val<'f, T> {
        Val::new(self.body, Operand::Const(value.register()))
    }

    #[track_caller]
    fn binary_from(a: T, op: AluOp, b: Val<'f, T>) -> Val<'f, T> {
        b.constant(a).binary(op, b)
    }
}

macro_rules! operators {
    ($($bound:ident $trait:ident $method:ident $op:expr, $($type:ty)*;)*) => {$(
        impl<'f, T: $bound, R: IntoVal<'f, T>> $trait<R> for Val<'f, T> {
            type Output = Val<'f, T>;
            #[track_caller]
            fn $method(self, other: R) -> Val<'f, T> {
                self.binary($op, other)
            }
        }
        $(impl<'f> $trait<Val<'f, $type>> for $type {
            type Output = Val<'f, $type>;
            #[track_caller]
            fn $method(self, other: Val<'f, $type>) -> Val<'f, $type> {
                Val::binary_from(self, $op, other)
            }
        })*
    )*};
}
operators! {
    Int Add add AluOp::Add, u8 u16 u32 u64 i8 i16 i32 i64;
    Int Sub sub AluOp::Sub, u8 u16 u32 u64 i8 i16 i32 i64;
    Int Mul mul AluOp::Mul, u8 u16 u32 u64 i8 i16 i32 i64;
    Scalar BitAnd bitand AluOp::And, u8 u16 u32 u64 i8 i16 i32 i64;
    Scalar BitOr bitor AluOp::Or, u8 u16 u32 u64 i8 i16 i32 i64;
    Scalar BitXor bitxor AluOp::Xor, u8 u16 u32 u64 i8 i16 i32 i64;
    Int Shl shl AluOp::Lsh, u8 u16 u32 u64 i8 i16 i32 i64;
}

macro_rules! divisions {
    ($($trait:ident $method:ident $unsigned:ident $signed:ident $what:literal;)*) => {$(
        impl<'f, T: Int, R: IntoVal<'f, T>> $trait<R> for Val<'f, T> {
            type Output = Val<'f, T>;
            #[doc = $what]
            #[track_caller]
            fn $method(self, other: R) -> Val<'f, T> {
                self.binary(if T::SIGNED { AluOp::$signed } else { AluOp::$unsigned }, other)
            }
        }
    )*};
}
divisions! {
    Div div Div SDiv "The quotient, towards zero; 0 where the divisor is 0.";
    Rem rem Mod SMod "The remainder, with the sign of the dividend; the dividend where the divisor is 0.";
}

macro_rules! variables {
    ($($bound:ident $trait:ident $method:ident $assign:ident $assign_method:ident $op:tt;)*) => {$(
        impl<'f, T: $bound, R: IntoVal<'f, T>> $trait<R> for Var<'f, T> {
            type Output = Val<'f, T>;
            #[track_caller]
            fn $method(self, other: R) -> Val<'f, T> {
                let is_difference = matches!(stringify!($op), "-" | "^");
                let value = if is_difference { self.get_against(&other) } else { self.get() };
                value $op other
            }
        }
        impl<'f, T: $bound, R: IntoVal<'f, T>> $assign<R> for Var<'f, T> {
            #[track_caller]
            fn $assign_method(&mut self, other: R) {
                self.set(self.get() $op other);
                self.version = self.body.changed(self.reg);
            }
        }
    )*};
}
variables! {
    Int Add add AddAssign add_assign +;
    Int Sub sub SubAssign sub_assign -;
    Int Mul mul MulAssign mul_assign *;
    Int Div div DivAssign div_assign /;
    Int Rem rem RemAssign rem_assign %;
    Scalar BitAnd bitand BitAndAssign bitand_assign &;
    Scalar BitOr bitor BitOrAssign bitor_assign |;
    Scalar BitXor bitxor BitXorAssign bitxor_assign ^;
    Int Shl shl ShlAssign shl_assign <<;
    Int Shr shr ShrAssign shr_assign >>;
}

macro_rules! constant_divisions {
    ($($type:ty)*) => {$(
        impl<'f> Div<Val<'f, $type>> for $type {
            type Output = Val<'f, $type>;
            #[track_caller]
            fn div(self, other: Val<'f, $type>) -> Val<'f, $type> {
                other.constant(self) / other
            }
        }
        impl<'f> Rem<Val<'f, $type>> for $type {
            type Output = Val<'f, $type>;
            #[track_caller]
            fn rem(self, other: Val<'f, $type>) -> Val<'f, $type> {
                other.constant(self) % other
            }
        }
        impl<'f> Shr<Val<'f, $type>> for $type {
            type Output = Val<'f, $type>;
            #[track_caller]
            fn shr(self, other: Val<'f, $type>) -> Val<'f, $type> {
                other.constant(self) >> other
            }
        }
    )*};
}
constant_divisions! { u8 u16 u32 u64 i8 i16 i32 i64 }

impl<'f, T: Signed> Neg for Val<'f, T> {
    type Output = Val<'f, T>;
    /// The negative value. The negative of the least number is that number itself.
    #[track_caller]
    fn neg(self) -> Val<'f, T> {
        let zero = Val::<T>::new(self.body, Operand::Const(0));
        zero.binary(AluOp::Sub, self)
    }
}

impl<'f, T: Int, R: IntoVal<'f, T>> Shr<R> for Val<'f, T> {
    type Output = Val<'f, T>;
    /// Arithmetic for signed types, logical for unsigned ones. Distances are taken modulo 64, or 32
    /// for narrower types.
    #[track_caller]
    fn shr(self, other: R) -> Val<'f, T> {
        self.binary(if T::SIGNED { AluOp::Arsh } else { AluOp::Rsh }, other)
    }
}

impl<'f, T: Scalar> Not for Val<'f, T> {
    type Output = Val<'f, T>;
    #[track_caller]
    fn not(self) -> Val<'f, T> {
        let ones = Operand::Const(mask::<T>());
        Val::normal(
            self.body,
            alu(self.body, width::<T>(), AluOp::Xor, self.used(), ones),
        )
    }
}

impl<'f, T: Int> Val<'f, T> {
    /// Converts as Rust's `as` does: truncates, zero-extends an unsigned source, sign-extends a
    /// signed one.
    #[track_caller]
    pub fn cast<U: Int>(self) -> Val<'f, U> {
        let body = self.body;
        if T::SIGNED && U::BITS == 64 && T::BITS < 64 {
            return Val::new(body, sign_extended(body, Width::W64, 32, self.used()));
        }
        if U::SIGNED && U::BITS < 32 && T::SIGNED && T::BITS <= U::BITS {
            return self.retyped();
        }
        if U::SIGNED && U::BITS < 32 && self.body.max(self.used()) < 1 << (U::BITS - 1) {
            return self.retyped();
        }
        Val::normal(body, self.used())
    }

    /// Converts to a type that holds every value of this one.
    #[track_caller]
    pub fn widen<U: Int + From<T>>(self) -> Val<'f, U> {
        self.cast()
    }

    /// Keeps the lowest bits.
    #[track_caller]
    pub fn truncate<U: Int>(self) -> Val<'f, U>
    where
        T: From<U>,
    {
        self.cast()
    }
}

impl<'f, T: Unsigned> Val<'f, T> {
    /// Rotates left by a constant below the width, as [`u64::rotate_left`] does.
    #[track_caller]
    pub fn rotate_left(self, by: u32) -> Val<'f, T> {
        let by = by % T::BITS;
        if by == 0 {
            return self;
        }
        let (body, width) = (self.body, width::<T>());
        let low = alu(
            body,
            width,
            AluOp::Rsh,
            self.used(),
            Operand::Const(u64::from(T::BITS - by)),
        );
        let high = alu(
            body,
            width,
            AluOp::Lsh,
            self.used(),
            Operand::Const(u64::from(by)),
        );
        Val::normal(body, alu(body, width, AluOp::Or, high, low))
    }

    /// Rotates right by a constant below the width.
    #[track_caller]
    pub fn rotate_right(self, by: u32) -> Val<'f, T> {
        self.rotate_left(T::BITS - by % T::BITS)
    }
}

impl<'f, T: Signed> Val<'f, T> {
    /// The same bits as an unsigned integer.
    #[track_caller]
    pub fn cast_unsigned<U: Unsigned>(self) -> Val<'f, U> {
        self.cast()
    }
}

/// The bytes of an operand in reverse order.
#[track_caller]
fn swapped(body: &Body, operand: Operand, bits: u32) -> Operand {
    match operand {
        Operand::Const(value) => Operand::Const(value.swap_bytes() >> (64 - bits)),
        Operand::Reg(src) => {
            // Two swaps cancel each other out.
            if let Some(Origin::Swapped {
                src,
                bits: before,
                kind: EndianKind::ToBe,
            }) = body.origin(operand)
                && u32::from(before) == bits
                && body.max(Operand::Reg(src)) <= covering_bits(bits)
            {
                return Operand::Reg(src);
            }
            let dst = body.fresh(false, covering_bits(bits));
            let (kind, bits) = (EndianKind::ToBe, bits as u8);
            if body.is_fixed(operand) {
                body.state
                    .borrow_mut()
                    .origins
                    .insert(dst, Origin::Swapped { src, kind, bits });
            }
            body.emit(Op::Endian {
                kind,
                bits,
                dst,
                src,
            });
            Operand::Reg(dst)
        }
    }
}

impl<'f, T: Ordered> Val<'f, T> {
    /// Reverses the order of its bytes.
    #[track_caller]
    pub fn swap_bytes(self) -> Val<'f, T> {
        Val::new(self.body, swapped(self.body, self.used(), T::BITS))
    }
}

impl<'f, T: Ordered> Val<'f, Be<T>> {
    /// In network byte order.
    #[track_caller]
    pub fn from_native(native: Val<'f, T>) -> Val<'f, Be<T>> {
        Val::new(native.body, swapped(native.body, native.used(), T::BITS))
    }

    /// As a native integer.
    #[track_caller]
    pub fn to_native(self) -> Val<'f, T> {
        Val::new(self.body, swapped(self.body, self.used(), T::BITS))
    }

    /// The bits as they lie in memory, read as a native integer: for checksums, hashes and copies.
    #[track_caller]
    pub fn raw(self) -> Val<'f, T> {
        self.retyped()
    }

    /// The opposite of [`raw`](Self::raw).
    #[track_caller]
    pub fn from_raw(raw: Val<'f, T>) -> Val<'f, Be<T>> {
        raw.retyped()
    }
}

impl<'f, T: Ordered> Val<'f, Le<T>> {
    /// In little-endian byte order; no instruction on a little-endian target.
    #[track_caller]
    pub fn from_native(native: Val<'f, T>) -> Val<'f, Le<T>> {
        native.retyped()
    }

    /// As a native integer; no instruction on a little-endian target.
    #[track_caller]
    pub fn to_native(self) -> Val<'f, T> {
        self.retyped()
    }
}

impl<'f, T: Ordered> Val<'f, T> {
    /// In network byte order.
    #[track_caller]
    pub fn to_be(self) -> Val<'f, Be<T>> {
        Val::<Be<T>>::from_native(self)
    }

    /// In little-endian byte order.
    #[track_caller]
    pub fn to_le(self) -> Val<'f, Le<T>> {
        self.retyped()
    }
}

impl<'f> Val<'f, u64> {
    /// The same number, of which the verifier knows nothing. It then follows the code after this once, and not once
    /// for each value. That costs four instructions.
    #[track_caller]
    #[must_use]
    pub fn black_box(self) -> Val<'f, u64> {
        use super::ir::Base;
        use crate::insn::Size;
        let (body, slot) = (self.body, Base::Stack(self.body.key_buffer(8, false)));
        let (src, dst) = (body.fresh(false, u64::MAX), body.fresh(false, u64::MAX));
        body.store(Size::DW, slot, 0, self.used());
        body.copy(src, self.used());
        body.emit(Op::Endian {
            kind: EndianKind::ToBe,
            bits: 64,
            dst,
            src,
        });
        // The verifier forgets the content of a slot that is written in part. Linux 6.1 still follows bytes
        // that it knows to be 0, so the highest byte comes from a swap, of which it knows nothing.
        body.store(Size::B, slot, 7, Operand::Reg(dst));
        Val::new(body, Operand::Reg(body.load(Size::DW, slot, 0)))
    }
}
