//! What the verifier knows about a number: an interval for all of it and for its lower half, and its known bits.

use super::bits::Bits;
use crate::builder::fold;
use crate::insn::{AluOp, JumpOp, Width};

/// The verifier that is modelled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Linux {
    #[default]
    V6_1,
    /// It also learns from a comparison of two variables, and from `!=`. So it tells more paths apart.
    V6_12,
}

/// The least and the greatest value. A register of `BITS` bits holds them modulo 2^`BITS`, so they may be negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Interval<const BITS: u32>(i128, i128);

impl<const BITS: u32> Interval<BITS> {
    const WRAP: i128 = 1 << BITS;
    const ANY: Self = Interval(0, Self::WRAP - 1);
    const SIGNED: Self = Interval(-Self::WRAP / 2, Self::WRAP / 2 - 1);

    /// Any bounds. The verifier keeps them only if they are signed or unsigned numbers of its width.
    fn new(low: i128, high: i128) -> Self {
        let moved = low - (low + Self::WRAP / 2).rem_euclid(Self::WRAP) + Self::WRAP / 2;
        let it = Interval(low - moved, high - moved);
        if it.1 <= Self::SIGNED.1 || it.0 >= 0 && it.1 < Self::WRAP {
            it
        } else {
            Self::ANY
        }
    }

    fn of_bits(bits: Bits) -> Self {
        let sign = 1 << (BITS - 1);
        if bits.unknown & sign == 0 {
            return Self::new(bits.value.into(), bits.most().into());
        }
        let (unsigned, below) = (i128::from(bits.most()), i128::from(bits.value | sign));
        match unsigned - i128::from(bits.value) < Self::WRAP - 1 {
            true => Self::new(bits.value.into(), unsigned),
            false => Self::new(below - Self::WRAP, unsigned - i128::from(sign)),
        }
    }

    fn is_any(self) -> bool {
        self.1 - self.0 == Self::WRAP - 1
    }

    fn contains(self, other: Self) -> bool {
        let moved = |by: i128| self.0 <= other.0 + by && other.1 + by <= self.1;
        self.is_any() || moved(0) || moved(Self::WRAP) || moved(-Self::WRAP)
    }

    /// Its values that are in `other`, as numbers of `other`.
    fn within(self, other: Self) -> Option<Self> {
        let moved = |by: i128| Interval((self.0 + by).max(other.0), (self.1 + by).min(other.1));
        let parts = [-Self::WRAP, 0, Self::WRAP].map(moved).into_iter();
        (parts.filter(|it| it.0 <= it.1)).reduce(|a, b| Interval(a.0.min(b.0), a.1.max(b.1)))
    }

    /// The shorter way to say that a value is in both.
    fn meet(self, other: Self) -> Option<Self> {
        let (a, b) = (self.within(other)?, other.within(self)?);
        let shorter = if a.1 - a.0 < b.1 - b.0 { a } else { b };
        Some(Self::new(shorter.0, shorter.1))
    }

    fn unsigned(self) -> Self {
        self.within(Self::ANY).unwrap_or(Self::ANY)
    }

    fn bits(self) -> Bits {
        let Interval(low, high) = self.unsigned();
        Bits::between(low as u64, high as u64)
    }

    fn compute(self, op: AluOp, other: Self) -> Self {
        let (Interval(low, high), Interval(least, most)) = (self.unsigned(), other.unsigned());
        let by = (least == most && most < BITS.into()).then_some(most);
        let (low, high) = match (op, by) {
            (AluOp::Add, _) => (self.0 + other.0, self.1 + other.1),
            (AluOp::Sub, _) => (self.0 - other.1, self.1 - other.0),
            (AluOp::And, _) => (0, high.min(most)),
            (AluOp::Or, _) => (low.max(least), Self::ANY.1),
            (AluOp::Mul, _) if high.max(most) >> (BITS / 2) == 0 => (low * least, high * most),
            (AluOp::Lsh, Some(by)) if high >> (i128::from(BITS) - by) == 0 => {
                (low << by, high << by)
            }
            (AluOp::Rsh, Some(by)) => (low >> by, high >> by),
            (AluOp::Arsh, Some(by)) => {
                let Interval(low, high) = self.within(Self::SIGNED).unwrap_or(Self::SIGNED);
                (low >> by, high >> by)
            }
            _ => return Self::ANY,
        };
        Self::new(low, high)
    }

    /// Both operands if the comparison holds. `None`: it can't.
    fn assume(self, op: JumpOp, other: Self, linux: Linux) -> Option<[Self; 2]> {
        let is_signed = matches!(op, JumpOp::SGt | JumpOp::SGe | JumpOp::SLt | JumpOp::SLe);
        let all = if is_signed { Self::SIGNED } else { Self::ANY };
        let below = |a: Self, b: Self, gap| {
            let less = a.within(Interval(all.0, b.within(all)?.1 - gap))?;
            let greater = b.within(Interval(less.0 + gap, all.1))?;
            Some([less.meet(a)?, greater.meet(b)?])
        };
        let without = |it: Self, one: Self| match linux {
            _ if one.0 != one.1 => Some(it),
            _ if one.contains(it) => None,
            Linux::V6_1 => Some(it),
            Linux::V6_12 => {
                let is = |end| i128::from(one.contains(Interval(end, end)));
                Some(Self::new(it.0 + is(it.0), it.1 - is(it.1)))
            }
        };
        match op {
            JumpOp::Eq => self.meet(other).map(|both| [both; 2]),
            JumpOp::Ne => Some([without(self, other)?, without(other, self)?]),
            JumpOp::Lt | JumpOp::SLt => below(self, other, 1),
            JumpOp::Le | JumpOp::SLe => below(self, other, 0),
            JumpOp::Gt | JumpOp::SGt => below(other, self, 1).map(|[b, a]| [a, b]),
            JumpOp::Ge | JumpOp::SGe => below(other, self, 0).map(|[b, a]| [a, b]),
            JumpOp::Set => Some([self, other]),
        }
    }
}

const LOWER: u64 = u32::MAX as u64;

/// The values that a register may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    whole: Interval<64>,
    lower: Interval<32>,
    bits: Bits,
}

impl Range {
    pub(super) const ANY: Range = Range {
        whole: Interval::ANY,
        lower: Interval::ANY,
        bits: Bits::ANY,
    };

    pub(super) fn exactly(number: u64) -> Range {
        let (whole, lower) = (number.cast_signed().into(), (number as i32).into());
        Range {
            whole: Interval(whole, whole),
            lower: Interval(lower, lower),
            bits: Bits::new(number, 0),
        }
    }

    pub(super) fn of_bits(bits: u32) -> Range {
        Range::ANY.cut(bits)
    }

    pub(super) fn constant(self) -> Option<u64> {
        (self.bits.unknown == 0).then_some(self.bits.value)
    }

    /// Its least and its greatest value as a signed number.
    pub(super) fn signed(self) -> Option<[i64; 2]> {
        let Interval(low, high) = self.whole.within(Interval::SIGNED)?;
        Some([low.try_into().ok()?, high.try_into().ok()?])
    }

    pub(super) fn contains(self, other: Range) -> bool {
        self.bits.contains(other.bits)
            && self.whole.contains(other.whole)
            && self.lower.contains(other.lower)
    }

    /// Narrows each part by the others. `None`: no number fits all.
    fn narrowed(self) -> Option<Range> {
        let mut whole = self.whole.meet(Interval::of_bits(self.bits))?;
        let lower = self
            .lower
            .meet(Interval::of_bits(self.bits.masked(LOWER)))?;
        let lower = lower.meet(Interval::new(whole.0, whole.1))?;
        if self.bits.most() <= LOWER {
            let Interval(low, high) = lower.unsigned();
            whole = whole.meet(Interval(low, high))?;
        }
        let Bits { value, unknown } = lower.bits();
        let bits = (self.bits.meet(whole.bits())?).meet(Bits::new(value, unknown | !LOWER))?;
        Some(Range { whole, lower, bits })
    }

    /// Its lowest bits.
    pub(super) fn cut(self, bits: u32) -> Range {
        let mask = u64::MAX >> (64 - bits);
        if self.bits.most() <= mask {
            return self;
        }
        let cut = Range {
            lower: if bits == 32 {
                self.lower
            } else {
                Interval::ANY
            },
            bits: self.bits.masked(mask),
            ..Range::ANY
        };
        cut.narrowed().unwrap_or(Range::ANY)
    }

    pub(super) fn compute(self, width: Width, op: AluOp, other: Range) -> Range {
        let bits = if width == Width::W32 { 32 } else { 64 };
        let (a, b) = (self.cut(bits), other.cut(bits));
        let is_shift = matches!(op, AluOp::Lsh | AluOp::Rsh | AluOp::Arsh);
        let result = match (op, a.constant().zip(b.constant())) {
            (AluOp::Div | AluOp::SDiv | AluOp::Mod | AluOp::SMod, _) => Range::ANY,
            (_, Some((a, b))) => match fold(width, op, a, b) {
                Some(result) => return Range::exactly(result),
                None => Range::ANY,
            },
            _ => Range {
                whole: match bits {
                    64 => a.whole.compute(op, b.whole),
                    _ => Interval::ANY,
                },
                lower: match bits == 64 && is_shift {
                    true => Interval::ANY,
                    false => a.lower.compute(op, b.lower),
                },
                bits: a.bits.compute(bits, op, b.bits),
            },
        };
        result.narrowed().unwrap_or(Range::ANY).cut(bits)
    }

    /// What is known of both operands if a comparison has this outcome. `None`: it can't.
    pub(super) fn assume(
        self,
        (width, op, holds): (Width, JumpOp, bool),
        other: Range,
        linux: Linux,
    ) -> Option<[Range; 2]> {
        let mask = if width == Width::W32 { LOWER } else { u64::MAX };
        let (mut a, mut b) = (self, other);
        let (own, given) = (a.bits.masked(mask), b.bits.masked(mask));
        if linux == Linux::V6_1 && own.unknown != 0 && given.unknown != 0 {
            return Some([a, b]);
        }
        let op = match (op, holds) {
            (JumpOp::Set, true) => return (own.most() & given.most() != 0).then_some([a, b]),
            (JumpOp::Set, false) => {
                a.bits = a.bits.meet(Bits::new(0, !given.value))?;
                op
            }
            (_, true) => op,
            (_, false) => op.inverse()?,
        };
        if op == JumpOp::Eq {
            let widened = |it: Bits| Bits::new(it.value, it.unknown | !mask);
            (a.bits, b.bits) = (a.bits.meet(widened(given))?, b.bits.meet(widened(own))?);
        }
        match width {
            Width::W32 => [a.lower, b.lower] = a.lower.assume(op, b.lower, linux)?,
            Width::W64 => [a.whole, b.whole] = a.whole.assume(op, b.whole, linux)?,
        }
        Some([a.narrowed()?, b.narrowed()?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interpreter::arithmetic::{alu32, alu64, holds32, holds64};

    /// Runs random operations on numbers and on their ranges.
    #[test]
    fn a_range_holds_the_number_through_every_operation_and_comparison() {
        use AluOp::*;
        use JumpOp::*;
        let mut state = 1u64;
        let mut random = move || {
            state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            state ^ state >> 31
        };
        let mut known = [(0, Range::ANY); 4];
        for _ in 0..100_000 {
            let [to, from] = [0; 2].map(|_| random() as usize % known.len());
            let ((a, left), (b, right)) = (known[to], known[from]);
            let width = [Width::W32, Width::W64][random() as usize % 2];
            let number = (random().cast_signed() >> (random() % 64)).cast_unsigned();
            known[to] = match random() % 8 {
                0 => (number, Range::ANY),
                1 => (number, Range::exactly(number)),
                2 => (number % 64, Range::exactly(number % 64)),
                3..6 => {
                    let op =
                        [Add, Sub, Mul, Div, And, Or, Xor, Lsh, Rsh, Arsh][random() as usize % 10];
                    let result = match width {
                        Width::W32 => alu32(op, a as u32, b as u32).into(),
                        Width::W64 => alu64(op, a, b),
                    };
                    (result, left.compute(width, op, right))
                }
                _ => {
                    let op =
                        [Eq, Ne, Lt, Le, Gt, Ge, SLt, SLe, SGt, SGe, Set][random() as usize % 11];
                    let holds = match width {
                        Width::W32 => holds32(op, a as u32, b as u32),
                        Width::W64 => holds64(op, a, b),
                    };
                    let linux = [Linux::V6_1, Linux::V6_12][random() as usize % 2];
                    let both = left.assume((width, op, holds), right, linux);
                    let both = both.unwrap_or_else(|| panic!("{left:x?} {op:?} {right:x?}"));
                    assert!(both[1].contains(Range::exactly(b)));
                    (a, both[0])
                }
            };
            let (number, range) = known[to];
            assert!(
                range.contains(Range::exactly(number)),
                "{number:x} {range:x?}"
            );
        }
    }
}
