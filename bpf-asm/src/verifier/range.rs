//! What the verifier of Linux 6.1 knows about a number, as one interval.

use crate::insn::{AluOp, JumpOp, Width};
use crate::interpreter::arithmetic::{alu32, alu64, holds32, holds64};

const WRAP: i128 = 1 << 64;

/// The least and the greatest value. A register holds them modulo 2^64, so they may be negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range(i128, i128);

impl Range {
    pub(super) const ANY: Range = Range(0, WRAP - 1);
    const SIGNED: Range = Range(-WRAP / 2, WRAP / 2 - 1);

    pub(super) fn exactly(number: u64) -> Range {
        let number = i128::from(number.cast_signed());
        Range(number, number)
    }

    pub(super) fn of_bits(bits: u32) -> Range {
        Range(0, (1 << bits) - 1)
    }

    pub(super) fn constant(self) -> Option<u64> {
        (self.0 == self.1).then_some(self.0 as u64)
    }

    pub(super) fn contains(self, other: Range) -> bool {
        self == Range::ANY || self.0 <= other.0 && other.1 <= self.1
    }

    /// Its values that are in `other`, modulo 2^64.
    fn within(self, other: Range) -> Option<Range> {
        let moved = |by: i128| Range((self.0 + by).max(other.0), (self.1 + by).min(other.1));
        let parts = [-WRAP, 0, WRAP].map(moved).into_iter();
        (parts.filter(|it| it.0 <= it.1)).reduce(|a, b| Range(a.0.min(b.0), a.1.max(b.1)))
    }

    /// Its lowest bits.
    pub(super) fn cut(self, bits: u32) -> Range {
        match (Range::of_bits(bits), self.constant()) {
            (all, _) if all.contains(self) => self,
            (all, Some(number)) => Range::exactly(number & all.1 as u64),
            (all, None) => all,
        }
    }

    pub(super) fn compute(self, width: Width, op: AluOp, other: Range) -> Range {
        let bits = if width == Width::W32 { 32 } else { 64 };
        let (a, b) = (self.cut(bits), other.cut(bits));
        let (Range(low, high), Range(least, most)) = (a.unsigned(), b.unsigned());
        let result = match (op, a.constant(), b.constant()) {
            (AluOp::Div | AluOp::SDiv | AluOp::Mod | AluOp::SMod, ..) => Range::ANY,
            (_, Some(a), Some(b)) if bits == 32 => {
                Range::exactly(alu32(op, a as u32, b as u32).into())
            }
            (_, Some(a), Some(b)) => Range::exactly(alu64(op, a, b)),
            (AluOp::Add, ..) => Range(a.0 + b.0, a.1 + b.1),
            (AluOp::Sub, ..) => Range(a.0 - b.1, a.1 - b.0),
            (AluOp::And, ..) => Range(0, high.min(most)),
            (AluOp::Mul, ..) if high.max(most) < 1 << 32 => Range(low * least, high * most),
            (AluOp::Lsh, _, Some(by @ ..63)) => Range(low << by, high << by),
            (AluOp::Rsh, _, Some(by @ ..64)) => Range(low >> by, high >> by),
            _ => Range::ANY,
        };
        let fits = Range::SIGNED.contains(result) || result.0 >= 0 && result.1 < WRAP;
        if fits { result } else { Range::ANY }.cut(bits)
    }

    fn unsigned(self) -> Range {
        self.within(Range::ANY).unwrap_or(Range::ANY)
    }

    /// What is known of both operands if a comparison has this outcome. `None`: it can't.
    pub(super) fn assume(
        self,
        width: Width,
        op: JumpOp,
        other: Range,
        holds: bool,
    ) -> Option<[Range; 2]> {
        let same = Some([self, other]);
        if let (Some(a), Some(b)) = (self.constant(), other.constant()) {
            let outcome = match width {
                Width::W32 => holds32(op, a as u32, b as u32),
                Width::W64 => holds64(op, a, b),
            };
            return same.filter(|_| outcome == holds);
        }
        // Later kernels also learn from two ranges.
        if self.constant().or(other.constant()).is_none() {
            return same;
        }
        let Some(op) = (if holds { Some(op) } else { op.inverse() }) else {
            return same;
        };
        let is_signed = matches!(op, JumpOp::SGt | JumpOp::SGe | JumpOp::SLt | JumpOp::SLe);
        let narrow = Range::of_bits(32 - u32::from(is_signed));
        if width == Width::W32 && !(narrow.contains(self) && narrow.contains(other)) {
            return same;
        }
        let all = if is_signed { Range::SIGNED } else { Range::ANY };
        let below = |a: Range, b: Range, gap| {
            let a = a.within(Range(all.0, b.within(all)?.1 - gap))?;
            Some([a, b.within(Range(a.0 + gap, all.1))?])
        };
        match op {
            JumpOp::Eq => self.within(other).map(|both| [both; 2]),
            JumpOp::Lt | JumpOp::SLt => below(self, other, 1),
            JumpOp::Le | JumpOp::SLe => below(self, other, 0),
            JumpOp::Gt | JumpOp::SGt => below(other, self, 1).map(|[b, a]| [a, b]),
            JumpOp::Ge | JumpOp::SGe => below(other, self, 0).map(|[b, a]| [a, b]),
            JumpOp::Ne | JumpOp::Set => same,
        }
    }
}
