//! Structs and arrays in registers, and their way to and from memory.

use super::value::{Chunk, Int, Memory, Value};
use crate::builder::arithmetic::{alu, covering_bits};
use crate::builder::body::Body;
use crate::builder::ir::Operand;
use crate::insn::{AluOp, Size, Width};

/// Adds a part of a struct or an array. A signed number has to be a constant, or zero-extended.
/// Returns whether the value is plain data.
pub(super) fn append(chunks: &mut Vec<Chunk>, at: usize, value: Value) -> bool {
    match value {
        Value::Int(Int { ty, mut operand }) => {
            if let Operand::Const(bits) = &mut operand {
                *bits &= covering_bits(ty.bits());
            }
            if operand != Operand::Const(0) {
                chunks.push(Chunk {
                    at,
                    bytes: ty.bytes,
                    operand,
                });
            }
        }
        Value::Data(_, inner) => {
            chunks.extend(inner.into_iter().map(|it| Chunk {
                at: at + it.at,
                ..it
            }));
        }
        _ => return false,
    }
    true
}

/// Up to 8 bytes as a zero-extended number.
pub(super) fn extract(body: &Body, chunks: &[Chunk], at: usize, bytes: usize) -> Operand {
    let apply = |op, a, b: u64| alu(body, Width::W64, op, a, Operand::Const(b));
    let mut result = Operand::Const(0);
    for chunk in chunks {
        let (start, end) = (at.max(chunk.at), (at + bytes).min(chunk.at + chunk.bytes));
        if start >= end {
            continue;
        }
        let mut part = apply(AluOp::Rsh, chunk.operand, 8 * (start - chunk.at) as u64);
        if end < chunk.at + chunk.bytes {
            part = apply(AluOp::And, part, covering_bits(8 * (end - start) as u32));
        }
        part = apply(AluOp::Lsh, part, 8 * (start - at) as u64);
        result = alu(body, Width::W64, AluOp::Or, result, part);
    }
    result
}

/// The chunks of a part, from its own start.
pub(super) fn slice(body: &Body, chunks: &[Chunk], at: usize, bytes: usize) -> Vec<Chunk> {
    let parts = chunks.iter().filter_map(|chunk| {
        let (start, end) = (at.max(chunk.at), (at + bytes).min(chunk.at + chunk.bytes));
        (start < end).then(|| Chunk {
            at: start - at,
            bytes: end - start,
            operand: extract(body, &[*chunk], start, end - start),
        })
    });
    parts.collect()
}

/// Their bytes, if all are constants.
pub(super) fn constant(chunks: &[Chunk], len: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; len];
    for chunk in chunks {
        let Operand::Const(bits) = chunk.operand else {
            return None;
        };
        bytes[chunk.at..][..chunk.bytes].copy_from_slice(&bits.to_le_bytes()[..chunk.bytes]);
    }
    Some(bytes)
}

pub(super) fn size(bytes: usize) -> Size {
    match bytes {
        1 => Size::B,
        2 => Size::H,
        4 => Size::W,
        _ => Size::DW,
    }
}

pub(super) fn load(body: &Body, from: Memory) -> Vec<Chunk> {
    let (mut chunks, mut at) = (Vec::new(), 0);
    while at < from.ty.bytes() {
        let bytes = from.widest(at, from.ty.bytes() - at);
        let register = body.load(size(bytes), from.base, from.part(from.ty, at).offset);
        chunks.push(Chunk {
            at,
            bytes,
            operand: Operand::Reg(register),
        });
        at += bytes;
    }
    chunks
}

/// Writes all bytes of `to`. A computed chunk gets a store of its own, and constants share theirs.
pub(super) fn store(body: &Body, to: Memory, chunks: &[Chunk]) {
    let mut at = 0;
    while at < to.ty.bytes() {
        let computed = chunks
            .iter()
            .filter(|it| matches!(it.operand, Operand::Reg(_)));
        let edges = computed.flat_map(|it| [it.at, it.at + it.bytes]);
        let end = edges.filter(|edge| *edge > at).min();
        let bytes = to.widest(at, end.unwrap_or(to.ty.bytes()) - at);
        let operand = extract(body, chunks, at, bytes);
        body.store(size(bytes), to.base, to.part(to.ty, at).offset, operand);
        at += bytes;
    }
}

/// Copies piece by piece. If `to` begins inside `from`, the copy has to go backward.
pub(super) fn copy(body: &Body, to: Memory, from: Memory, is_backward: bool) {
    let (mut pieces, mut at) = (Vec::new(), 0);
    while at < to.ty.bytes() {
        let bytes = to.widest(at, from.widest(at, to.ty.bytes() - at));
        pieces.push((at, bytes));
        at += bytes;
    }
    if is_backward {
        pieces.reverse();
    }
    for (at, bytes) in pieces {
        let register = body.load(size(bytes), from.base, from.part(to.ty, at).offset);
        body.store(
            size(bytes),
            to.base,
            to.part(to.ty, at).offset,
            Operand::Reg(register),
        );
    }
}
