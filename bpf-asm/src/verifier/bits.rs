//! The bits of a number that the verifier knows. The kernel calls this a tristate number.

use crate::insn::AluOp;

/// A bit of `unknown` may be either; the others are those of `value`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bits {
    pub(super) value: u64,
    pub(super) unknown: u64,
}

impl Bits {
    pub(super) const ANY: Bits = Bits::new(0, u64::MAX);

    pub(super) const fn new(value: u64, unknown: u64) -> Bits {
        let value = value & !unknown;
        Bits { value, unknown }
    }

    /// The leading bits that all numbers between two share.
    pub(super) fn between(low: u64, high: u64) -> Bits {
        let unknown = u64::MAX.checked_shr((low ^ high).leading_zeros());
        Bits::new(low, unknown.unwrap_or(0))
    }

    /// The bits that may be set.
    pub(super) fn most(self) -> u64 {
        self.value | self.unknown
    }

    pub(super) fn contains(self, other: Bits) -> bool {
        (other.unknown | (self.value ^ other.value)) & !self.unknown == 0
    }

    /// What either of the two knows. `None`: they contradict each other.
    pub(super) fn meet(self, other: Bits) -> Option<Bits> {
        let agree = (self.value ^ other.value) & !(self.unknown | other.unknown) == 0;
        agree.then(|| Bits::new(self.value | other.value, self.unknown & other.unknown))
    }

    pub(super) fn masked(self, mask: u64) -> Bits {
        Bits::new(self.value & mask, self.unknown & mask)
    }

    /// The result of an operation on numbers of this width. Its higher bits mean nothing.
    pub(super) fn compute(self, width: u32, op: AluOp, other: Bits) -> Bits {
        let either = self.unknown | other.unknown;
        let by = (other.unknown == 0 && other.value < width.into()).then_some(other.value);
        let each =
            |change: &dyn Fn(u64) -> u64| Bits::new(change(self.value), change(self.unknown));
        // A carry is unknown wherever the least and the greatest result differ.
        let carried = |least: u64, most: u64| Bits::new(least, (least ^ most) | either);
        match (op, by) {
            (AluOp::Add, _) => carried(
                self.value.wrapping_add(other.value),
                self.most().wrapping_add(other.most()),
            ),
            (AluOp::Sub, _) => carried(
                self.value.wrapping_sub(other.most()),
                self.most().wrapping_sub(other.value),
            ),
            (AluOp::And, _) => {
                let ones = self.value & other.value;
                Bits::new(ones, self.most() & other.most() & !ones)
            }
            (AluOp::Or, _) => {
                let ones = self.value | other.value;
                Bits::new(ones, either & !ones)
            }
            (AluOp::Xor, _) => Bits::new(self.value ^ other.value, either),
            (AluOp::Mul, _) => self.times(other),
            (AluOp::Lsh, Some(by)) => each(&|it| it << by),
            (AluOp::Rsh, Some(by)) => each(&|it| it >> by),
            (AluOp::Arsh, Some(by)) => {
                let unused = u64::from(64 - width);
                each(&|it| ((it << unused).cast_signed() >> (unused + by)).cast_unsigned())
            }
            _ => Bits::ANY,
        }
    }

    /// Long multiplication: the product of the known parts, and what each bit may add to it.
    fn times(self, other: Bits) -> Bits {
        let known = Bits::new(self.value.wrapping_mul(other.value), 0);
        let set = (0..64).filter(|at| self.most() >> at & 1 == 1);
        set.fold(known, |sum, at| {
            let added = match self.value >> at & 1 {
                1 => other.unknown,
                _ => other.most(),
            };
            sum.compute(64, AluOp::Add, Bits::new(0, added << at))
        })
    }
}
