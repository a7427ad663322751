//! Lets stack buffers share their memory unless both are live at once.
//!
//! A buffer is live from the place where it is made to its last use, and while a register that may point into it is live.

use std::collections::{BTreeMap, BTreeSet};

use super::reloads::Point;
use super::writer::Writer;
use crate::builder::body::State;
use crate::builder::compile::targets;
use crate::builder::ir::{Arg, Base, Block, Callee, Op, Operand, Reg};

/// The buffers that each register may point into.
type Pointers = BTreeMap<Reg, BTreeSet<usize>>;

/// The stack buffers and the pointers to them that are needed later.
type Live = BTreeSet<Holder>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Buffer(usize),
    Pointer(Reg),
}

/// The bases that an operation names.
pub(super) fn bases(op: &mut Op) -> Vec<&mut Base> {
    match op {
        Op::Load { base, .. }
        | Op::Store { base, .. }
        | Op::Atomic { base, .. }
        | Op::Address { base, .. } => vec![base],
        Op::Call { args, .. } => {
            let addresses = args.iter_mut().filter_map(|argument| match argument {
                Arg::Address(base, _) => Some(base),
                _ => None,
            });
            addresses.collect()
        }
        _ => Vec::new(),
    }
}

struct Analysis<'b> {
    blocks: &'b [Block],
    /// The buffers that are made at each point. Their earlier content is dead there.
    made: BTreeMap<Point, Vec<usize>>,
    pointers: Pointers,
    /// The pairs of buffers of which one is used while the other is live.
    conflicts: BTreeSet<(usize, usize)>,
}

impl Analysis<'_> {
    /// The buffers and the pointers that an operation uses.
    fn used(&self, op: &Op) -> Live {
        let mut used = Live::new();
        for base in bases(&mut op.clone()) {
            if let Base::Stack(buffer) = *base {
                used.insert(Holder::Buffer(buffer));
            }
        }
        op.reads(|register| {
            used.extend(
                self.pointers
                    .contains_key(&register)
                    .then_some(Holder::Pointer(register)),
            )
        });
        used
    }

    fn buffers(&self, holders: &Live) -> BTreeSet<usize> {
        let mut buffers = BTreeSet::new();
        for holder in holders {
            match holder {
                Holder::Buffer(buffer) => buffers.extend([*buffer]),
                Holder::Pointer(register) => buffers.extend(&self.pointers[register]),
            }
        }
        buffers
    }

    fn find_pointers(&mut self) {
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            for (op, _) in self.blocks.iter().flat_map(|block| &block.ops) {
                if let Op::Address { dst, .. } | Op::Alu { dst, .. } | Op::Copy { dst, .. } = *op {
                    for buffer in self.buffers(&self.used(op)) {
                        has_grown |= self.pointers.entry(dst).or_default().insert(buffer);
                    }
                }
            }
        }
    }

    /// The buffers whose addresses go where this analysis can't follow them.
    fn escaping(&self) -> BTreeSet<usize> {
        let ops = self.blocks.iter().flat_map(|block| &block.ops);
        let escaping = ops.flat_map(|(op, _)| match op {
            Op::Store {
                src: Operand::Reg(register),
                ..
            } => self.pointers.get(register).cloned().unwrap_or_default(),
            Op::Call { callee, .. } if !matches!(callee, Callee::Helper(_)) => {
                self.buffers(&self.used(op))
            }
            _ => BTreeSet::new(),
        });
        escaping.collect()
    }

    fn find_conflicts(&mut self) {
        let mut at_start = vec![Live::new(); self.blocks.len()];
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            for (number, block) in self.blocks.iter().enumerate().rev() {
                let at_end = targets(block)
                    .flat_map(|next| &at_start[next])
                    .copied()
                    .collect();
                let live = self.through(number, at_end);
                has_grown |= live != at_start[number];
                at_start[number] = live;
            }
        }
    }

    /// Goes backward through a block, and records the conflicts in it.
    fn through(&mut self, block: usize, mut live: Live) -> Live {
        let ops = &self.blocks[block].ops;
        for position in (0..=ops.len()).rev() {
            if let Some((op, _)) = ops.get(position) {
                let used = self.used(op);
                if let Some(register) = op.assigned() {
                    live.remove(&Holder::Pointer(register));
                }
                live.extend(&used);
                for buffer in self.buffers(&used) {
                    let others = self.buffers(&live).into_iter();
                    self.conflicts
                        .extend(others.map(|other| (buffer.min(other), buffer.max(other))));
                }
            }
            for buffer in self.made.get(&(block, position)).into_iter().flatten() {
                live.remove(&Holder::Buffer(*buffer));
            }
        }
        live
    }
}

impl Writer<'_> {
    /// Merges buffers, the largest first. Runs after the whole function is written, before any operation is inserted.
    pub(super) fn share_buffers(&self) {
        let state = &mut *self.body.state.borrow_mut();
        let made = self.made.take();
        let mut analysis = Analysis {
            blocks: &state.blocks,
            made: BTreeMap::new(),
            pointers: Pointers::new(),
            conflicts: BTreeSet::new(),
        };
        for (buffer, point) in &made {
            analysis.made.entry(*point).or_default().push(*buffer);
        }
        analysis.find_pointers();
        analysis.find_conflicts();
        let escaping = analysis.escaping();
        let can_share = |buffer: usize| made.contains_key(&buffer) && !escaping.contains(&buffer);
        let can_merge = |a: usize, b: usize| {
            can_share(a) && can_share(b) && !analysis.conflicts.contains(&(a.min(b), a.max(b)))
        };
        let mut by_size: Vec<usize> = (0..state.buffers.len()).collect();
        by_size.sort_by_key(|buffer| std::cmp::Reverse(state.buffers[*buffer].0));
        let mut groups: Vec<Vec<usize>> = Vec::new();
        let mut group_of = vec![0; by_size.len()];
        for buffer in by_size {
            let fitting = groups
                .iter()
                .position(|group| group.iter().all(|other| can_merge(buffer, *other)));
            group_of[buffer] = fitting.unwrap_or(groups.len());
            groups.resize(groups.len().max(group_of[buffer] + 1), Vec::new());
            groups[group_of[buffer]].push(buffer);
        }
        let kept: Vec<usize> = groups.iter().map(|group| group[0]).collect();
        renumber_buffers(state, &kept, |buffer| Some(group_of[buffer]));
    }
}

/// Keeps only some buffers. `number_of` gives the place in that list that stands for a buffer, unless no code that runs names it.
pub(super) fn renumber_buffers(
    state: &mut State,
    kept: &[usize],
    number_of: impl Fn(usize) -> Option<usize>,
) {
    state.buffers = kept.iter().map(|buffer| state.buffers[*buffer]).collect();
    let renumber = |buffer: &mut usize| number_of(*buffer).map(|number| *buffer = number).is_some();
    state.key_buffers.retain(|_, buffer| renumber(buffer));
    let ops = state.blocks.iter_mut().flat_map(|block| &mut block.ops);
    for base in ops.flat_map(|(op, _)| bases(op)) {
        if let Base::Stack(buffer) = base {
            renumber(buffer);
        }
    }
}
