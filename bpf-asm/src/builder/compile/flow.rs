//! Checks values before the verifier does, so that errors name the Rust line. Every path to a use
//! has to compute the value, and a pointer must still be valid when it is used.
//!
//! As in `liveness`, each register is checked by itself: backward from the blocks that read it, up
//! to those that write it.

use super::super::body::Body;
use super::super::error::BuildErrorKind;
use super::super::ir::{Arg, At, Base, Block, BlockId, Callee, Op, Operand, Reg};
use super::super::scopes::Escape;
use super::records::targets;
use super::steps::step;
use crate::helper;

/// A register that a block reads before it writes it: the register, the block, and the place in the
/// source.
type Read = (Reg, BlockId, At);

/// Reports the first value that a path doesn't compute, and the first pointer that is used after it
/// became invalid.
pub(super) fn check(body: &Body, blocks: &[Block], begun: &[BlockId], order: &[BlockId]) {
    let Some(&entry) = order.first() else { return };
    let registers = body.state.borrow().regs.len();
    let flow = Flow {
        blocks,
        entry,
        predecessors: predecessors(blocks, order),
    };
    let (mut reads, mut writes) = exposed(body, blocks, order, registers);
    reads.sort_by_key(|(reg, block, _)| (*reg, *block));
    writes.sort_unstable();
    flow.check_made(body, &reads, &writes);
    let ends = ends(body, blocks, order);
    if ends.iter().any(|ends| !ends.is_empty()) {
        flow.check_valid(body, begun, &ends);
    }
    let mut scopes = body.scopes.take();
    flow.check_escapes(body, &scopes.take_escapes(blocks));
    scopes.report(body);
}

/// The predecessors of each block.
fn predecessors(blocks: &[Block], order: &[BlockId]) -> Vec<Vec<BlockId>> {
    let mut predecessors = vec![Vec::new(); blocks.len()];
    for &from in order {
        for to in targets(&blocks[from]) {
            predecessors[to].push(from);
        }
    }
    predecessors
}

/// The registers that each block reads before it writes them, and those that it writes.
fn exposed(
    body: &Body,
    blocks: &[Block],
    order: &[BlockId],
    registers: usize,
) -> (Vec<Read>, Vec<(Reg, BlockId)>) {
    let (mut reads, mut writes) = (Vec::new(), Vec::new());
    // For each register the last block that read it first, and the last block that wrote it.
    let [mut read, mut written] = [(); 2].map(|()| vec![usize::MAX; registers]);
    for &block in order {
        if order.first() == Some(&block) {
            for argument in &body.arguments {
                written[*argument as usize] = block;
                writes.push((*argument, block));
            }
        }
        let mut expose = |reg: Reg, at: At, written: &[usize]| {
            if written[reg as usize] != block
                && std::mem::replace(&mut read[reg as usize], block) != block
            {
                reads.push((reg, block, at));
            }
        };
        for (op, at) in &blocks[block].ops {
            op.reads(|reg| expose(reg, at, &written));
            if let Some(reg) = op.assigned()
                && std::mem::replace(&mut written[reg as usize], block) != block
            {
                writes.push((reg, block));
            }
        }
        if let Some((end, at)) = &blocks[block].end {
            end.reads(|reg| expose(reg, at, &written));
        }
    }
    (reads, writes)
}

/// The target of a pointer, if it can become invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Root {
    Packet,
    Record(usize),
}

/// A point in a block after which pointers to a root are invalid.
#[derive(Clone, Copy)]
struct End {
    root: Root,
    op: usize,
    at: At,
}

/// Whether an operation may move the packet.
pub(in crate::builder) fn moves(body: &Body, op: &Op) -> bool {
    match op {
        Op::Call {
            callee: Callee::Helper(number),
            args,
            ..
        } => helper::moves_packet(*number) || args.iter().any(|arg| is_moving(body, arg)),
        Op::Call {
            callee: Callee::Subprogram(number),
            ..
        } => body.session.borrow().moves(*number),
        _ => false,
    }
}

/// By block, the points where pointers become invalid.
fn ends(body: &Body, blocks: &[Block], order: &[BlockId]) -> Vec<Vec<End>> {
    let mut ends = vec![Vec::new(); blocks.len()];
    for &block in order {
        for (place, (op, at)) in blocks[block].ops.iter().enumerate() {
            let root = match op {
                Op::CloseRecord(number) => Root::Record(*number),
                op if moves(body, op) => Root::Packet,
                _ => continue,
            };
            ends[block].push(End {
                root,
                op: place,
                at,
            });
        }
    }
    ends
}

fn is_moving(body: &Body, arg: &Arg) -> bool {
    matches!(arg, Arg::Function(number) if body.session.borrow().moves(*number))
}

/// Whether the function moves the packet, itself or through a callee.
pub(super) fn moves_packet(body: &Body, blocks: &[Block], order: &[BlockId]) -> bool {
    let ends = ends(body, blocks, order);
    ends.iter().flatten().any(|end| end.root == Root::Packet)
}

struct Flow<'a> {
    blocks: &'a [Block],
    entry: BlockId,
    predecessors: Vec<Vec<BlockId>>,
}

impl Flow<'_> {
    /// Checks that every path to a read computes the value.
    fn check_made(&self, body: &Body, reads: &[Read], writes: &[(Reg, BlockId)]) {
        let [mut seen, mut written] = [(); 2].map(|()| vec![Reg::MAX; self.blocks.len()]);
        let mut writes = writes.iter().peekable();
        let mut next = Vec::new();
        for reads in reads.chunk_by(|a, b| a.0 == b.0) {
            let reg = reads[0].0;
            let mut first_write = None;
            while let Some((found, block)) = writes.next_if(|write| write.0 <= reg) {
                written[*block] = *found;
                if *found == reg {
                    first_write.get_or_insert(*block);
                }
            }
            for &(_, block, at) in reads {
                next.push(block);
                while let Some(block) = next.pop() {
                    step(1);
                    if std::mem::replace(&mut seen[block], reg) == reg {
                        continue;
                    }
                    if block == self.entry {
                        let made = first_write.and_then(|block| self.assigned_at(block, reg));
                        let made = made.unwrap_or(body.at).into();
                        return body.fail_at(BuildErrorKind::Unset { made }, at);
                    }
                    let before = self.predecessors[block].iter().copied();
                    next.extend(before.filter(|before| written[*before] != reg));
                }
            }
        }
    }

    /// Checks that every path to the use of a handle passes the block that made it. This covers the
    /// handles that have no register of their own, such as constants.
    fn check_escapes(&self, body: &Body, escapes: &[Escape]) {
        let mut seen = vec![usize::MAX; self.blocks.len()];
        let mut next = Vec::new();
        for (round, escapes) in escapes.chunk_by(|a, b| a.made == b.made).enumerate() {
            for escape in escapes {
                next.push(escape.used);
                while let Some(block) = next.pop() {
                    step(1);
                    if Some(block) == escape.made
                        || std::mem::replace(&mut seen[block], round) == round
                    {
                        continue;
                    }
                    if block == self.entry {
                        return body.fail_at(escape.kind.clone(), escape.at);
                    }
                    next.extend(&self.predecessors[block]);
                }
            }
        }
    }

    fn assigned_at(&self, block: BlockId, reg: Reg) -> Option<At> {
        let mut ops = self.blocks[block].ops.iter();
        Some(ops.find(|(op, _)| op.assigned() == Some(reg))?.1)
    }

    /// Checks that no pointer is used after its target has moved or was given away.
    fn check_valid(&self, body: &Body, begun: &[BlockId], ends: &[Vec<End>]) {
        let rooted = self.rooted(body, begun);
        let mut seen = vec![Reg::MAX; self.blocks.len()];
        // Sorted by register, so that each block is scanned once per register.
        let mut reads = self.reads_of(&rooted, begun);
        reads.sort_by_key(|(reg, block, op, _)| (*reg, *block, *op));
        for (reg, block, op, at) in reads {
            let Some(&Some((root, made))) = rooted.get(reg as usize) else {
                continue;
            };
            let end = self.end_before(reg, root, made, (block, op), ends, &mut seen);
            let Some(end) = end else { continue };
            let since = end.at.into();
            let kind = match root {
                Root::Packet => BuildErrorKind::StalePacket { moved: since },
                Root::Record(_) => BuildErrorKind::RecordGone { closed: since },
            };
            return body.fail_at(kind, at);
        }
    }

    /// By register, its root if it has one, with the block and the operation that compute it.
    fn rooted(&self, body: &Body, begun: &[BlockId]) -> Vec<Option<(Root, (BlockId, usize))>> {
        let state = body.state.borrow();
        let mut rooted: Vec<Option<(Root, (BlockId, usize))>> = vec![None; state.regs.len()];
        for &block in begun {
            for (place, (op, _)) in self.blocks[block].ops.iter().enumerate() {
                let root_of = |reg: Reg| rooted[reg as usize].map(|(root, _)| root);
                let root = match op {
                    Op::Load { dst, .. } if state.regs[*dst as usize].pointer => Some(Root::Packet),
                    Op::Call { dst: Some(dst), .. } => state
                        .records
                        .iter()
                        .position(|record| record.1 == *dst)
                        .map(Root::Record),
                    Op::Address {
                        base: Base::Reg(base),
                        ..
                    } => root_of(*base),
                    Op::Alu { dst, a, b, .. } if state.regs[*dst as usize].pointer => {
                        let root = |operand: &Operand| match operand {
                            Operand::Reg(reg) => root_of(*reg),
                            Operand::Const(_) => None,
                        };
                        root(a).or(root(b))
                    }
                    _ => None,
                };
                if let (Some(root), Some(dst)) = (root, op.assigned()) {
                    rooted[dst as usize] = Some((root, (block, place)));
                }
            }
        }
        rooted
    }

    /// The reads of registers that have a root: register, block, index in the block, line.
    fn reads_of(
        &self,
        rooted: &[Option<(Root, (BlockId, usize))>],
        begun: &[BlockId],
    ) -> Vec<(Reg, BlockId, usize, At)> {
        let mut reads = Vec::new();
        for &block in begun {
            let code = &self.blocks[block];
            for (place, (op, at)) in code.ops.iter().enumerate() {
                op.reads(|reg| reads.push((reg, block, place, *at)));
            }
            if let Some((end, at)) = &code.end {
                end.reads(|reg| reads.push((reg, block, code.ops.len(), at)));
            }
        }
        reads.retain(|read| rooted[read.0 as usize].is_some());
        reads
    }

    /// Finds an operation that invalidates the register's root on a path from its definition to
    /// `read`.
    fn end_before(
        &self,
        reg: Reg,
        root: Root,
        made: (BlockId, usize),
        read: (BlockId, usize),
        ends: &[Vec<End>],
        seen: &mut [Reg],
    ) -> Option<End> {
        let between = |block: BlockId, before: usize| {
            let after = if block == made.0 { Some(made.1) } else { None };
            let mut ends = ends[block].iter();
            ends.find(|end| {
                end.root == root && end.op < before && after.is_none_or(|after| end.op > after)
            })
            .copied()
        };
        if let Some(end) = between(read.0, read.1) {
            return Some(end);
        }
        if read.0 == made.0 && made.1 < read.1 {
            return None;
        }
        let mut next = vec![read.0];
        while let Some(block) = next.pop() {
            step(1);
            if std::mem::replace(&mut seen[block], reg) == reg {
                continue;
            }
            for &before in &self.predecessors[block] {
                if let Some(end) = between(before, usize::MAX) {
                    return Some(end);
                }
                if before != made.0 {
                    next.push(before);
                }
            }
        }
        None
    }
}
