//! Layout: puts the blocks in a row, and turns jumps into offsets and frame objects into distances
//! from r10.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use super::super::body::Body;
use super::super::error::BuildErrorKind;
use super::super::ir::{At, BlockId};
use super::code::{Callee, Code, CodeBlock, End, MachineBase, R, Src};
use super::lower::inverse;
use super::mixed::{BuildMixed, Mixed};
use crate::insn::{AluOp, Imm64, Insn, Reg, Source, Width};
use crate::program::{Function, Relocation, Target};

/// Merges blocks with the same code, and skips empty blocks.
pub(super) fn tidy(blocks: &mut [CodeBlock], order: &mut Vec<BlockId>) {
    // A cheap comparison first: blocks with different code mostly have different fingerprints.
    let fingerprint = |block: &CodeBlock| {
        let mut mixed = Mixed::default();
        let code = block.code.iter();
        code.for_each(|(code, _)| code.hash(&mut mixed));
        mixed.finish()
    };
    let fingerprints: Vec<u64> = blocks.iter().map(fingerprint).collect();
    loop {
        let mut same: HashMap<(u64, End), BlockId, BuildMixed> = HashMap::default();
        let mut instead: Vec<BlockId> = (0..blocks.len()).collect();
        for (place, &block) in order.iter().enumerate() {
            let end = blocks[block].end.0;
            let code = |block: BlockId| blocks[block].code.iter().map(|(code, _)| code);
            match end {
                End::Jump(to) if blocks[block].code.is_empty() && to != block => {
                    instead[block] = to;
                }
                // The entry block can't be replaced.
                _ if place > 0 => {
                    let first = *same.entry((fingerprints[block], end)).or_insert(block);
                    if first != block && code(first).eq(code(block)) {
                        instead[block] = first;
                    }
                }
                _ => {}
            }
        }
        let resolve = |mut block: BlockId| {
            // Empty blocks that jump in a circle are an endless loop. It stays one.
            for _ in 0..instead.len() {
                if instead[block] == block {
                    break;
                }
                block = instead[block];
            }
            block
        };
        let mut changed = false;
        for &block in order.iter() {
            let mut end = blocks[block].end.0;
            end.map_targets(resolve);
            if let End::Branch {
                then, otherwise, ..
            } = end
                && then == otherwise
            {
                end = End::Jump(then);
            }
            changed |= end != blocks[block].end.0;
            blocks[block].end.0 = end;
        }
        drop_unreachable(blocks, order);
        if !changed {
            break;
        }
    }
    thread_jumps(blocks, order);
    drop_unreachable(blocks, order);
}

/// A jump to a block that only compares becomes that comparison, so that loops test at their end.
fn thread_jumps(blocks: &mut [CodeBlock], order: &[BlockId]) {
    for (place, &block) in order.iter().enumerate() {
        if let End::Jump(to) = blocks[block].end.0
            && order.get(place + 1) != Some(&to)
            && blocks[to].code.is_empty()
        {
            blocks[block].end.0 = blocks[to].end.0;
        }
    }
}

/// The kernel refuses a program with an instruction that no jump reaches.
fn drop_unreachable(blocks: &[CodeBlock], order: &mut Vec<BlockId>) {
    let mut reached = vec![false; blocks.len()];
    let mut next: Vec<BlockId> = order.first().copied().into_iter().collect();
    while let Some(block) = next.pop() {
        if !std::mem::replace(&mut reached[block], true) {
            next.extend(blocks[block].end.0.targets());
        }
    }
    order.retain(|&block| reached[block]);
}

/// By block: whether it ends with an unconditional back edge of the verifier's depth-first search. Linux 6.1 takes such
/// an edge only from a jump, also if that goes to the next instruction.
fn closing_loops(blocks: &[CodeBlock], order: &[BlockId]) -> Vec<bool> {
    let mut following = vec![None; blocks.len()];
    (order.windows(2)).for_each(|pair| following[pair[0]] = Some(pair[1]));
    let [mut closes, mut is_seen, mut is_open] = [(); 3].map(|()| vec![false; blocks.len()]);
    let mut stack = Vec::from_iter(order.first().copied());
    while let Some(&block) = stack.last() {
        (is_seen[block], is_open[block]) = (true, true);
        let end = blocks[block].end.0;
        // The search takes the way without a jump first.
        let mut targets: Vec<BlockId> = end.targets().collect();
        if !matches!(end, End::Branch { op, then, .. } if following[block] == Some(then) && inverse(op).is_some())
        {
            targets.reverse();
        }
        closes[block] = matches!(end, End::Jump(to) if is_open[to]);
        match targets.into_iter().find(|to| !is_seen[*to]) {
            Some(to) => stack.push(to),
            None => is_open[stack.pop().unwrap_or(block)] = false,
        }
    }
    closes
}

/// The distance of each frame object from r10, and the size of the frame. Objects are 8-byte
/// aligned.
pub(super) fn frame(sizes: impl Iterator<Item = u32>) -> (Vec<i32>, u32) {
    let mut bytes = 0u32;
    let mut offsets = Vec::new();
    for size in sizes {
        bytes = bytes
            .saturating_add(size.max(1))
            .checked_next_multiple_of(8)
            .unwrap_or(u32::MAX);
        offsets.push(i32::try_from(bytes).map_or(i32::MIN, |bytes| -bytes));
    }
    (offsets, bytes)
}

struct Emitter<'a> {
    body: &'a Body,
    frame: &'a [i32],
    insns: Vec<Insn>,
    lines: Vec<At>,
    relocations: Vec<Relocation>,
    slots: usize,
    /// Jumps without an offset yet: the instruction, the slot after it, and the target.
    open: Vec<(usize, usize, BlockId)>,
}

/// Emits the blocks in this order.
pub(super) fn emit(
    body: &Body,
    name: &str,
    blocks: &[CodeBlock],
    order: &[BlockId],
    frame: &[i32],
) -> Function {
    let (insns, lines, relocations, open) = Default::default();
    let mut emitter = Emitter {
        body,
        frame,
        insns,
        lines,
        relocations,
        slots: 0,
        open,
    };
    let (mut starts, closes_loop) = (vec![0; blocks.len()], closing_loops(blocks, order));
    for (place, &number) in order.iter().enumerate() {
        starts[number] = emitter.slots;
        let block = &blocks[number];
        for (code, at) in &block.code {
            emitter.code(code, at);
        }
        let next = order
            .get(place + 1)
            .copied()
            .filter(|_| !closes_loop[number]);
        emitter.end(block.end.0, next, block.end.1);
    }
    emitter.close(&starts);
    let lines = emitter.lines.iter().map(|&at| at.into()).collect();
    let (insns, relocations) = (emitter.insns, emitter.relocations);
    Function {
        name: name.to_owned(),
        arguments: body.arguments.len(),
        insns,
        lines,
        relocations,
    }
}

fn register(reg: R) -> Reg {
    u8::try_from(reg)
        .ok()
        .and_then(Reg::new)
        .unwrap_or(Reg::R10)
}

fn source(src: Src) -> Source {
    match src {
        Src::Reg(reg) => Source::Reg(register(reg)),
        Src::Imm(imm) => Source::Imm(imm),
    }
}

fn load(dst: R, value: Imm64) -> Insn {
    let dst = register(dst);
    Insn::LoadImm64 { dst, value }
}

impl Emitter<'_> {
    fn push(&mut self, insn: Insn, at: At) {
        self.slots += insn.slots();
        self.insns.push(insn);
        self.lines.push(at);
    }

    fn machine_base(&self, base: MachineBase, offset: i16) -> (Reg, i16) {
        match base {
            MachineBase::Reg(reg) => (register(reg), offset),
            // The builder refuses frames over 512 bytes.
            MachineBase::Slot(slot) => (
                Reg::R10,
                i16::try_from(self.frame[slot] + i32::from(offset)).unwrap_or(i16::MIN),
            ),
        }
    }

    fn code(&mut self, code: &Code, at: At) {
        let insn = match *code {
            Code::Alu {
                width,
                op,
                dst,
                src,
            } => Insn::Alu {
                width,
                op,
                dst: register(dst),
                src: source(src),
            },
            Code::Endian { kind, bits, dst } => Insn::Endian {
                kind,
                bits,
                dst: register(dst),
            },
            Code::Load {
                size,
                dst,
                base,
                offset,
            } => {
                let (base, offset) = self.machine_base(base, offset);
                Insn::Load {
                    size,
                    signed: false,
                    dst: register(dst),
                    base,
                    offset,
                }
            }
            Code::Store {
                size,
                base,
                offset,
                src,
            } => {
                let (base, offset) = self.machine_base(base, offset);
                Insn::Store {
                    size,
                    base,
                    offset,
                    src: source(src),
                }
            }
            Code::Atomic {
                size,
                op,
                base,
                offset,
                src,
            } => {
                let (base, offset) = self.machine_base(base, offset);
                Insn::Atomic {
                    size,
                    op,
                    base,
                    offset,
                    src: register(src),
                }
            }
            Code::Imm64 { dst, value } => Insn::LoadImm64 {
                dst: register(dst),
                value: Imm64::Value(value),
            },
            Code::Map { .. }
            | Code::MapValue { .. }
            | Code::KernelFact { .. }
            | Code::Function { .. } => self.relocated(code),
            Code::SignExtend {
                width,
                bits,
                dst,
                src,
            } => Insn::MovSx {
                width,
                bits,
                dst: register(dst),
                src: register(src),
            },
            Code::Frame { dst, slot, offset } => {
                let (width, dst) = (Width::W64, register(dst));
                self.push(
                    Insn::Alu {
                        width,
                        op: AluOp::Mov,
                        dst,
                        src: Reg::R10.into(),
                    },
                    at,
                );
                Insn::Alu {
                    width,
                    op: AluOp::Add,
                    dst,
                    src: (self.frame[slot] + offset).into(),
                }
            }
            Code::Call {
                callee: Callee::Helper(helper),
                ..
            } => Insn::Call { helper },
            Code::Call {
                callee: Callee::Kernel(id),
                ..
            } => Insn::CallKfunc {
                btf_id: id.cast_signed(),
                btf_fd_index: 0,
            },
            Code::Call {
                callee: Callee::Subprogram(_) | Callee::Named(_),
                ..
            } => self.relocated(code),
        };
        self.push(insn, at);
    }

    /// An instruction whose value is known when the program is linked or loaded.
    fn relocated(&mut self, code: &Code) -> Insn {
        let session = self.body.session.borrow();
        let map = |map: usize| Target::Map(session.maps[map].name.clone());
        let subprogram = |number: usize| {
            let function = &session.subprograms[number];
            Target::Subprogram(function.name.clone())
        };
        let (target, insn) = match *code {
            Code::Map { dst, map: number } => (map(number), load(dst, Imm64::Map)),
            Code::MapValue {
                dst,
                map: number,
                offset,
            } => (map(number), load(dst, Imm64::MapValue { fd: 0, offset })),
            Code::Function { dst, number } => (
                subprogram(number),
                load(dst, Imm64::Function { offset: -1 }),
            ),
            Code::KernelFact { dst, fact } => {
                let insn = Insn::Alu {
                    width: Width::W64,
                    op: AluOp::Mov,
                    dst: register(dst),
                    src: session.facts[fact].declared().cast_signed().into(),
                };
                (Target::Kernel(session.facts[fact]), insn)
            }
            Code::Call {
                callee: Callee::Subprogram(number),
                ..
            } => (subprogram(number), Insn::CallLocal { offset: -1 }),
            Code::Call {
                callee: Callee::Named(number),
                ..
            } => {
                let insn = Insn::CallKfunc {
                    btf_id: 0,
                    btf_fd_index: 0,
                };
                (Target::Kfunc(session.kfuncs[number].clone()), insn)
            }
            _ => unreachable!("`code` passes only what has a relocation"),
        };
        let at = self.insns.len();
        self.relocations.push(Relocation { at, target });
        insn
    }

    fn end(&mut self, end: End, next: Option<BlockId>, at: At) {
        match end {
            End::Exit => self.push(Insn::Exit, at),
            End::Jump(to) if next == Some(to) => {}
            End::Jump(to) => self.jump(Insn::Goto { offset: 0 }, to, at),
            End::MayGoto { out, go_on } => {
                self.jump(Insn::MayGoto { offset: 0 }, out, at);
                if next != Some(go_on) {
                    self.jump(Insn::Goto { offset: 0 }, go_on, at);
                }
            }
            End::Branch {
                width,
                op,
                a,
                b,
                then,
                otherwise,
            } => {
                let (dst, src, offset) = (register(a), source(b), 0);
                match inverse(op) {
                    Some(op) if next == Some(then) => {
                        self.jump(
                            Insn::Jump {
                                width,
                                op,
                                dst,
                                src,
                                offset,
                            },
                            otherwise,
                            at,
                        );
                    }
                    _ => {
                        self.jump(
                            Insn::Jump {
                                width,
                                op,
                                dst,
                                src,
                                offset,
                            },
                            then,
                            at,
                        );
                        if next != Some(otherwise) {
                            self.jump(Insn::Goto { offset: 0 }, otherwise, at);
                        }
                    }
                }
            }
        }
    }

    fn jump(&mut self, insn: Insn, to: BlockId, at: At) {
        self.open.push((self.insns.len(), self.slots + 1, to));
        self.push(insn, at);
    }

    fn close(&mut self, starts: &[usize]) {
        for (insn, behind, to) in std::mem::take(&mut self.open) {
            let distance = i16::try_from(starts[to] as i64 - behind as i64);
            match (&mut self.insns[insn], distance) {
                (
                    Insn::Jump { offset, .. } | Insn::Goto { offset } | Insn::MayGoto { offset },
                    Ok(distance),
                ) => *offset = distance,
                _ => self
                    .body
                    .fail_at(BuildErrorKind::JumpTooFar, self.lines[insn]),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::insn::JumpOp;

    /// The search enters the loop at its end, so the edge that closes it leads to the next block.
    #[test]
    fn a_back_edge_to_the_next_block_gets_a_jump() {
        let branch = |then, otherwise| End::Branch {
            width: Width::W64,
            op: JumpOp::Eq,
            a: 1,
            b: Src::Imm(0),
            then,
            otherwise,
        };
        let blocks = [End::Jump(2), End::Jump(2), branch(1, 3), End::Exit].map(|end| CodeBlock {
            code: Vec::new(),
            end: (end, std::panic::Location::caller()),
            weight: 1.0,
            checks_bounds: false,
        });
        let closing = closing_loops(&blocks, &[0, 1, 2, 3]);
        assert_eq!(closing, [false, true, false, false]);
    }
}
