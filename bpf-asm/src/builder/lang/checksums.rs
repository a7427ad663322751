//! Internet checksums.
//!
//! `bpf_csum_diff` returns a sum or an error number, and older kernels take only whole words, up to 512 bytes. So the
//! helper gets only what every kernel takes, and the program adds the remaining bytes itself.

use super::bridge::{Lift, Lower};
use super::callee::{Bpf, Code, native};
use super::invocations::Gives::Integer;
use super::invocations::Pass::{AnyInput, Number};
use super::tree::{Cmp, Method};
use super::types::Typed;
use super::value::{IntTy, Place, Value};
use super::writer::Writer;
use crate::builder::ir::Operand;
use crate::helper;
use crate::insn::AluOp;

/// The most bytes of both sides together, in one call of the helper.
const MOST_BYTES: u64 = 512;

/// Takes the bytes `from` out of a ones' complement sum, and adds the bytes `to`. They may have any lengths, and have
/// to begin at an even offset of the summed data. [`csum_fold`] makes a checksum of the result.
pub fn csum_diff(_from: &[u8], _to: &[u8], _sum: u32) -> Bpf<u32, impl Code + use<>> {
    native!(|writer, from, to, sum| {
        let from = writer.referent(Place::Fixed(from.clone()))?;
        let to = writer.referent(Place::Fixed(to.clone()))?;
        let sum = match (from.len()?, to.len()?) {
            (Operand::Const(old), Operand::Const(new))
                if (old | new) % 4 == 0 && old + new <= MOST_BYTES =>
            {
                writer.sum_of_words([from, to], sum)?
            }
            _ => {
                let sum = writer.sum_of_bytes(Side::Removed, &from, sum.clone())?;
                writer.sum_of_bytes(Side::Added, &to, sum)?
            }
        };
        Some(writer.way(sum))
    })
}

/// The Internet checksum for a sum of [`csum_diff`]. Store it in a `u16` field, without a byte swap.
pub fn csum_fold(_sum: u32) -> Bpf<u16, impl Code> {
    native!(|writer, sum| {
        let sum = u32::lower(writer, sum);
        let half = (sum & 0xffffu32) + (sum >> 16u32);
        Lift::<u16>::lift((!(half + (half >> 16u32))).cast::<u16>(), writer)
    })
}

/// A side of a difference, numbered as the helper's arguments are ordered.
#[derive(Clone, Copy, PartialEq)]
enum Side {
    Removed,
    Added,
}

impl Writer<'_> {
    /// One call of the helper, with lengths for which it can't fail.
    fn sum_of_words(&mut self, sides: [Place; 2], sum: &Value) -> Option<Value> {
        let [from, to] = sides.map(Value::reference);
        let passes = [AnyInput(&from), AnyInput(&to), Number(sum)];
        let ways = self.invoke(helper::CSUM_DIFF, &passes, Integer(u32::TY))?;
        self.join(ways)
    }

    fn sum_of_bytes(&mut self, side: Side, bytes: &Place, mut sum: Value) -> Option<Value> {
        let len = bytes.len()?;
        let most_whole = self.body.max(len) & !3;
        let whole = self.bounded(self.apply(AluOp::And, len, Operand::Const(!3)), most_whole);
        for start in (0..most_whole).step_by(MOST_BYTES as usize) {
            let start = Operand::Const(start);
            let rest = self.remaining(whole, start)?;
            let count = self.of_counts(Method::Min, rest, Operand::Const(MOST_BYTES))?;
            let mut sides = [(); 2].map(|()| Place::Fixed([0u8; 0].value()));
            sides[side as usize] = self.subslice(bytes, start, count)?;
            sum = self.sum_of_words(sides, &sum)?;
        }
        let count = self.apply(AluOp::And, len, Operand::Const(3));
        if count == Operand::Const(0) {
            return Some(sum);
        }
        let word_mask = Operand::Const(u32::MAX.into());
        let mut word = self.last_word(bytes, whole, count)?;
        if side == Side::Removed {
            word = self.apply(AluOp::Xor, word, word_mask);
        }
        let sum = self.int(sum)?.operand;
        let wide = self.apply(AluOp::Add, sum, word);
        let carry = self.apply(AluOp::Rsh, wide, Operand::Const(32));
        let folded = IntTy::U64.with(self.apply(AluOp::Add, wide, carry));
        Some(Value::Int(self.cast(folded, IntTy::U32)))
    }

    /// The `count` bytes from `start` on, which are at most three, padded with zeros.
    fn last_word(&mut self, bytes: &Place, start: Operand, count: Operand) -> Option<Operand> {
        let word = self.body.fresh_variable(false, u32::MAX.into());
        self.body.copy(word, Operand::Const(0));
        let mut ends = Vec::new();
        for number in 0..self.body.max(count).min(self.body.max(bytes.len()?)) {
            self.require(
                Cmp::Gt,
                IntTy::U64.with(count),
                IntTy::U64.of(number.into()),
                &mut ends,
            )?;
            let index = self.apply(AluOp::Add, start, Operand::Const(number));
            let byte = self.nth(bytes, index)?;
            let byte = self.int(Value::reference(byte))?.operand;
            let shifted = self.apply(AluOp::Lsh, byte, Operand::Const(8 * number));
            self.body
                .copy(word, self.apply(AluOp::Or, Operand::Reg(word), shifted));
        }
        ends.extend(self.body.suspend());
        self.join_blocks(ends)?;
        Some(Operand::Reg(word))
    }
}
