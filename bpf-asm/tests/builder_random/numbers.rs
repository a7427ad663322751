//! The integer types, each with Rust's operations beside the builder's.

use bpf_asm::builder::{Cell, Int, Val};

use crate::builder_random::operations::{Both, Generator, Truth};

/// The operators that take two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Add,
    Sub,
    Mul,
    Div,
    Rem,
    And,
    Or,
    Xor,
    Shl,
    Shr,
}

pub(crate) const OPERATORS: [Operator; 10] = {
    use Operator::{Add, And, Div, Mul, Or, Rem, Shl, Shr, Sub, Xor};
    [Add, Sub, Mul, Div, Rem, And, Or, Xor, Shl, Shr]
};

/// `a op b`, for any operands that have all operators.
macro_rules! apply {
    ($operator:expr, $a:expr, $b:expr) => {
        match $operator {
            Operator::Add => $a + $b,
            Operator::Sub => $a - $b,
            Operator::Mul => $a * $b,
            Operator::Div => $a / $b,
            Operator::Rem => $a % $b,
            Operator::And => $a & $b,
            Operator::Or => $a | $b,
            Operator::Xor => $a ^ $b,
            Operator::Shl => $a << $b,
            Operator::Shr => $a >> $b,
        }
    };
}
pub(crate) use apply;

/// An integer type.
pub(crate) trait Number:
    Int + Cell<Value = Self> + Ord + From<bool> + std::fmt::Debug
{
    /// `bits as Self`.
    fn of(bits: u64) -> Self;
    /// `self as u64`.
    fn bits(self) -> u64;
    fn ones(self) -> u32;
    /// Rust's wrapping operation, and what the builder documents where Rust would panic.
    fn compute(self, operator: Operator, other: Self) -> Self;
    /// The builder's operation with a Rust number on the left.
    fn before(self, operator: Operator, other: Val<'_, Self>) -> Val<'_, Self>;
    /// An operation that only some types have.
    fn special<'f>(generator: &Generator<'f>, a: Both<'f, Self>) -> Both<'f, Self>;
    /// A test that only some types have.
    fn special_test<'f>(generator: &Generator<'f>, a: Both<'f, Self>) -> Truth<'f>;
}

macro_rules! numbers {
    ($($type:ident $wide:ident: $($special:ident)*, $test:ident;)*) => {$(
        impl Number for $type {
            fn of(bits: u64) -> $type {
                bits as $type
            }

            fn bits(self) -> u64 {
                self as u64
            }

            fn ones(self) -> u32 {
                self.count_ones()
            }

            fn compute(self, operator: Operator, other: $type) -> $type {
                match operator {
                    Operator::Add => self.wrapping_add(other),
                    Operator::Sub => self.wrapping_sub(other),
                    Operator::Mul => self.wrapping_mul(other),
                    Operator::Div if other == 0 => 0,
                    Operator::Rem if other == 0 => self,
                    Operator::Div => self.wrapping_div(other),
                    Operator::Rem => self.wrapping_rem(other),
                    Operator::And => self & other,
                    Operator::Or => self | other,
                    Operator::Xor => self ^ other,
                    Operator::Shl => $wide::from(self).wrapping_shl(other as u32) as $type,
                    Operator::Shr => $wide::from(self).wrapping_shr(other as u32) as $type,
                }
            }

            fn before(self, operator: Operator, other: Val<'_, $type>) -> Val<'_, $type> {
                apply!(operator, self, other)
            }

            fn special<'f>(g: &Generator<'f>, a: Both<'f, $type>) -> Both<'f, $type> {
                type Special<'f> = fn(&Generator<'f>, Both<'f, $type>) -> Both<'f, $type>;
                let all: &[Special<'f>] = &[$(|g, a| $special!($type, g, a)),*];
                all[g.below(all.len())](g, a)
            }

            fn special_test<'f>(g: &Generator<'f>, a: Both<'f, $type>) -> Truth<'f> {
                $test!($type, g, a)
            }
        }
    )*};
}

macro_rules! negations {
    ($type:ty, $g:ident, $a:ident) => {
        match $g.pick::<$type>("negations", 2) {
            0 => $a.map("neg", -$a.val, <$type>::wrapping_neg),
            _ => $a
                .map("cast_unsigned", $a.val.cast_unsigned::<u16>(), |a| a as u16)
                .cast(),
        }
    };
}

macro_rules! rotations {
    ($type:ty, $g:ident, $a:ident) => {{
        let by = $g.below(70) as u32;
        match $g.pick::<$type>("rotations", 3) {
            0 => $a.map("rotate_left", $a.val.rotate_left(by), |a| a.rotate_left(by)),
            1 => $a.map("rotate_right", $a.val.rotate_right(by), |a| {
                a.rotate_right(by)
            }),
            _ => {
                let length = |a: $type| u64::from(<$type>::BITS - a.leading_zeros());
                $a.map("bit_length", $g.f.bit_length($a.val), length).cast()
            }
        }
    }};
}

macro_rules! orders {
    ($type:ty, $g:ident, $a:ident) => {
        match $g.pick::<$type>("orders", 5) {
            0 => $a.map("swap_bytes", $a.val.swap_bytes(), <$type>::swap_bytes),
            1 => $a.map("to_be", $a.val.to_be().raw(), <$type>::to_be),
            2 => {
                let native = Val::<bpf_asm::builder::Be<$type>>::from_raw($a.val).to_native();
                $a.map("from_be", native, <$type>::from_be)
            }
            3 => $a.map("not in le", (!$a.val.to_le()).to_native(), |a| !a),
            _ => {
                let bits = <$type>::of($g.constant());
                let changed = ($a.val.to_be() ^ bpf_asm::builder::Be::new(bits)).to_native();
                $a.map("xor in be", changed, |a| a ^ bits)
            }
        }
    };
}

macro_rules! atomics {
    ($type:ty, $g:ident, $a:ident) => {{
        let (b, cell) = ($g.number::<$type>(1), $g.cell::<$type>());
        cell.write($a.val);
        let which = if $g.has_atomics {
            $g.pick::<$type>("atomics", 11)
        } else {
            0
        };
        let (old, operator) = atomic!(cell, $a.val, b.val, which);
        let new = $a.zip("atomic", &b, cell.read(), |a, b| match (operator, which) {
            (Some(operator), _) => a.compute(operator, b),
            (None, 10) if a != b => a,
            (None, 10) => 7,
            (None, _) => b,
        });
        new.zip("and its result", &$a, new.val + old, <$type>::wrapping_add)
    }};
}

/// Writes an atomic operation. Returns the old value, and the operator if there is one.
macro_rules! atomic {
    ($cell:ident, $a:expr, $b:expr, $which:ident) => {{
        let blind = |(), operator| ($a, Some(operator));
        match $which {
            0 => blind($cell.atomic_add($b), Operator::Add),
            1 => blind($cell.atomic_and($b), Operator::And),
            2 => blind($cell.atomic_or($b), Operator::Or),
            3 => blind($cell.atomic_xor($b), Operator::Xor),
            4 => ($cell.atomic_fetch_add($b), Some(Operator::Add)),
            5 => ($cell.atomic_fetch_and($b), Some(Operator::And)),
            6 => ($cell.atomic_fetch_or($b), Some(Operator::Or)),
            7 => ($cell.atomic_fetch_xor($b), Some(Operator::Xor)),
            8 => ($cell.atomic_exchange($b), None),
            9 => ($cell.atomic_compare_exchange($a, $b), None),
            _ => ($cell.atomic_compare_exchange($b, 7), None),
        }
    }};
}

macro_rules! sign {
    ($type:ty, $g:ident, $a:ident) => {{
        $g.pick::<$type>("is_negative", 1);
        $a.test("is_negative", $a.val.is_negative(), |a| a < 0)
    }};
}

macro_rules! masked {
    ($type:ty, $g:ident, $a:ident) => {{
        let bits = <$type>::of($g.constant());
        $a.test("masked", ($a.val & bits).eq(0), |a| a & bits == 0)
    }};
}

macro_rules! ordered {
    ($type:ty, $g:ident, $a:ident) => {{
        use bpf_asm::builder::{Be, Le};
        let b = [<$type>::of($g.constant()), $a.rust[0]][$g.below(2)];
        match $g.pick::<$type>("ordered tests", 4) {
            0 => $a.test("eq in be", $a.val.to_be().eq(Be::new(b)), |a| a == b),
            1 => $a.test("has_any in be", $a.val.to_be().has_any(Be::new(b)), |a| {
                a & b != 0
            }),
            2 => $a.test("has_any in le", $a.val.to_le().has_any(Le::new(b)), |a| {
                a & b != 0
            }),
            _ => $a.test("ne in le", $a.val.to_le().ne(Le::new(b)), |a| a != b),
        }
    }};
}

numbers! {
    u8 u32: rotations, masked;
    u16 u32: rotations orders, ordered;
    u32 u32: rotations orders atomics, ordered;
    u64 u64: rotations orders atomics, ordered;
    i8 i32: negations, sign;
    i16 i32: negations, sign;
    i32 i32: negations atomics, sign;
    i64 i64: negations atomics, sign;
}

/// Evaluates an expression with `$type` as one of the integer types.
macro_rules! with_type {
    ($which:expr, $type:ident => $value:expr) => {
        with_type!(@ $which, $type => $value; 0 u8 1 u16 2 u32 3 u64 4 i8 5 i16 6 i32 7 i64)
    };
    (@ $which:expr, $type:ident => $value:expr; $($number:literal $one:ident)*) => {
        match $which {
            $($number => {
                type $type = $one;
                $value
            })*
            _ => unreachable!("there are eight types"),
        }
    };
}
pub(crate) use with_type;
