//! A model of the verifiers of Linux 6.1 and 6.12 that counts the instructions which they would follow.
//!
//! A verifier walks every path, and every iteration of a loop. It ends a path early only where an earlier one had
//! wider ranges in all registers and stack slots that mattered later: for an address, a size, or a branch that it could
//! decide. And the slots that were read later must have been written in the same way. The model does the same with less knowledge, so its count is an estimate.

use super::range::{Linux, Range};
use super::state::{Needs, State, Value};
use crate::helper as id;
use crate::insn::{AtomicOp, Imm64, Insn, JumpOp, Reg, Source};
use crate::program::Function;

/// The instructions that the verifier follows before it gives up (`BPF_COMPLEXITY_LIMIT_INSNS`).
pub const MOST_INSTRUCTIONS: u64 = 1_000_000;

/// The branches that it can come back to (`BPF_COMPLEXITY_LIMIT_JMP_SEQ`).
const MOST_WAITING: usize = 8192;

/// In nested loops real kernels follow up to so many times the instructions that the model does.
const MARGIN: u64 = 4;

/// What verifying a function costs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cost {
    /// The instructions that are followed. The count ends just above [`MOST_INSTRUCTIONS`]. Too many
    /// unfinished branches count as that too.
    pub instructions: u64,
    /// The same with a margin for the model's errors, if the function has nested loops.
    pub at_worst: u64,
    /// How often each of the function's instructions is among them.
    pub visits: Vec<u64>,
}

/// Estimates the work for a function, without its callees: that of Linux 6.1 or 6.12, whichever is more.
/// `None`: it has no loop, or needs a later kernel than 6.1.
#[must_use]
pub fn cost(function: &Function) -> Option<Cost> {
    let cost_for = |linux| {
        let mut walk = Walk::of(&function.insns, linux)?;
        walk.all_paths();
        Some(Cost {
            instructions: walk.instructions,
            at_worst: walk.at_worst(),
            visits: walk.visits,
        })
    };
    let old = cost_for(Linux::V6_1)?;
    if old.instructions > MOST_INSTRUCTIONS {
        return Some(old);
    }
    let new = cost_for(Linux::V6_12)?;
    Some(if new.at_worst > old.at_worst {
        new
    } else {
        old
    })
}

#[derive(Clone)]
struct Path {
    at: usize,
    /// Its instructions so far.
    length: u64,
    state: State,
    checkpoint: Option<usize>,
}

/// A state that later paths are compared with.
struct Checkpoint {
    path: Path,
    /// What mattered after it.
    needs: Needs,
    /// The paths from here that haven't ended.
    open: u32,
    /// It is dropped after so many more failed comparisons.
    credit: i64,
}

#[derive(Default)]
struct Walk<'i> {
    insns: &'i [Insn],
    linux: Linux,
    /// By instruction: where it jumps to, its checkpoints if it may have some, and how often it was followed.
    targets: Vec<usize>,
    known: Vec<Option<Vec<usize>>>,
    visits: Vec<u64>,
    checkpoints: Vec<Checkpoint>,
    waiting: Vec<Path>,
    /// The instructions and the jumps so far, and at the last checkpoint.
    instructions: u64,
    jumps: u64,
    last: (u64, u64),
    /// The length of the longest path. The margin is for the others, which may end earlier or later than here.
    longest: u64,
    margin: u64,
}

/// The register in which a helper takes the size of the memory in the register before it.
fn size_argument(helper: u32) -> Option<usize> {
    Some(match helper {
        id::PROBE_READ_USER
        | id::PROBE_READ_KERNEL
        | id::PROBE_READ_USER_STR
        | id::PROBE_READ_KERNEL_STR => 2,
        id::RINGBUF_OUTPUT => 3,
        id::SKB_LOAD_BYTES
        | id::SKB_STORE_BYTES
        | id::XDP_LOAD_BYTES
        | id::XDP_STORE_BYTES
        | id::CSUM_DIFF => 4,
        id::PERF_EVENT_OUTPUT => 5,
        _ => return None,
    })
}

impl<'i> Walk<'i> {
    fn of(insns: &'i [Insn], linux: Linux) -> Option<Walk<'i>> {
        // Jumps count slots, of which a wide load takes two.
        let mut starts = vec![0_i64];
        for insn in insns {
            starts.push(starts.last()? + 1 + i64::from(matches!(insn, Insn::LoadImm64 { .. })));
        }
        let (mut targets, mut known) = (Vec::new(), vec![None; insns.len() + 1]);
        for (at, insn) in insns.iter().enumerate() {
            let offset = match *insn {
                Insn::Jump { offset, .. } | Insn::Goto { offset } => offset,
                Insn::MayGoto { .. } | Insn::GotoLong { .. } | Insn::GotoReg { .. } => return None,
                _ => 0,
            };
            let target = starts
                .binary_search(&(starts[at + 1] + i64::from(offset)))
                .ok()?;
            if let Insn::Jump { .. } | Insn::Goto { .. } | Insn::Call { .. } = insn {
                (known[at], known[target]) = (Some(Vec::new()), Some(Vec::new()));
            }
            targets.push(target);
        }
        let jumps = targets.iter().copied().enumerate();
        let loops: Vec<_> = jumps.filter(|(at, to)| to <= at).collect();
        let is_nested = (loops.iter()).any(|a| loops.iter().any(|b| a.1 < b.1 && b.0 < a.0));
        let visits = vec![0; insns.len() + 1];
        (!loops.is_empty()).then(|| Walk {
            margin: if is_nested { MARGIN } else { 1 },
            insns,
            linux,
            targets,
            known,
            visits,
            ..Walk::default()
        })
    }

    fn at_worst(&self) -> u64 {
        self.longest + self.margin * (self.instructions - self.longest)
    }

    fn all_paths(&mut self) {
        let offsets = self.insns.iter().map(|insn| match *insn {
            Insn::Store { offset, .. } => offset,
            _ => 0,
        });
        self.waiting.push(Path {
            at: 0,
            length: 0,
            state: State::new(offsets.min().unwrap_or(0)),
            checkpoint: None,
        });
        while let Some(mut path) = self.waiting.pop() {
            loop {
                (self.instructions, path.length) = (self.instructions + 1, path.length + 1);
                self.longest = self.longest.max(path.length);
                if self.waiting.len() > MOST_WAITING {
                    self.instructions = MOST_INSTRUCTIONS + 1;
                }
                if self.instructions > MOST_INSTRUCTIONS {
                    return;
                }
                if self.is_covered(&mut path) || !self.step(&mut path) {
                    break;
                }
            }
            while let Some(checkpoint) = path.checkpoint.map(|it| &mut self.checkpoints[it]) {
                checkpoint.open -= 1;
                path.checkpoint = checkpoint.path.checkpoint.filter(|_| checkpoint.open == 0);
            }
        }
    }

    /// Whether an earlier path covers this one. If not, it may get a checkpoint, as often as the verifier makes one.
    fn is_covered(&mut self, path: &mut Path) -> bool {
        let Some(mut known) = self.known[path.at].take() else {
            return false;
        };
        let (instructions, jumps) = (self.instructions - self.last.0, self.jumps - self.last.1);
        let (mut is_due, mut cover) = (jumps >= 2 && instructions >= 8, None);
        for number in known.iter().rev() {
            let old = &mut self.checkpoints[*number];
            if old.open > 0 {
                is_due &= jumps >= 20 || instructions >= 100;
            } else if old.path.state.covers(&path.state, old.needs) {
                old.credit += 3;
                cover = Some(old.needs);
                break;
            }
            old.credit -= i64::from(is_due);
        }
        known.retain(|number| {
            let old = &mut self.checkpoints[*number];
            if old.credit < 0 && old.open == 0 {
                old.path.state = State::default();
            }
            old.credit >= 0
        });
        if let Some(needs) = cover {
            self.need(path.checkpoint, path.state.earlier(needs));
        } else if is_due {
            let (number, old) = (self.checkpoints.len(), path.clone());
            self.checkpoints.push(Checkpoint {
                path: old,
                needs: Needs::default(),
                open: 1,
                credit: 3,
            });
            known.push(number);
            (path.checkpoint, self.last) = (Some(number), (self.instructions, self.jumps));
            path.state.restart();
        }
        self.known[path.at] = Some(known);
        cover.is_some()
    }

    /// This matters at a checkpoint, and so do its sources in the earlier ones.
    fn need(&mut self, mut checkpoint: Option<usize>, mut needs: Needs) {
        while let Some(it) = checkpoint.map(|it| &mut self.checkpoints[it])
            && (needs.precise & !it.needs.precise) | (needs.read & !it.needs.read) != 0
        {
            it.needs.precise |= needs.precise;
            it.needs.read |= needs.read;
            (checkpoint, needs) = (it.path.checkpoint, it.path.state.earlier(needs));
        }
    }

    /// Follows one instruction. False: the path has ended.
    fn step(&mut self, path: &mut Path) -> bool {
        let at = path.at;
        path.at += 1;
        self.visits[at] += 1;
        match self.insns.get(at).copied().unwrap_or(Insn::Exit) {
            Insn::Exit => return false,
            Insn::Goto { .. } => self.jump(path, at),
            Insn::Jump {
                width,
                op,
                dst,
                src,
                ..
            } => {
                let operands = [Source::Reg(dst), src];
                let [a, b] = operands.map(|it| path.state.get(it).range);
                let ways = [true, false].map(|holds| a.assume((width, op, holds), b, self.linux));
                return self.branch(path, op, operands, ways);
            }
            insn => {
                let needs = self.execute(&mut path.state, insn);
                self.need(path.checkpoint, needs);
            }
        }
        true
    }

    /// Follows an instruction that is no jump. Returns what it needs of the last checkpoint.
    fn execute(&mut self, state: &mut State, insn: Insn) -> Needs {
        match insn {
            Insn::Alu {
                width,
                op,
                dst,
                src,
            } => state.compute(width, op, dst, src, self.instructions),
            Insn::Endian { bits, dst, .. } => {
                state.set(dst, Value::new(Range::of_bits(bits.clamp(16, 64).into())))
            }
            Insn::LoadImm64 {
                dst,
                value: Imm64::Value(number),
            } => state.set(dst, Value::new(Range::exactly(number))),
            Insn::Neg { dst, .. }
            | Insn::MovSx { dst, .. }
            | Insn::CastAddressSpace { dst, .. }
            | Insn::LoadImm64 { dst, .. }
            | Insn::Load {
                dst, signed: true, ..
            } => state.set(dst, Value::ANY),
            Insn::Load {
                size,
                dst,
                base,
                offset,
                ..
            } => return state.load(dst, base, offset, size.bytes()),
            Insn::Store {
                size,
                base,
                offset,
                src,
            } => {
                return state.store(
                    (base, offset, size.bytes()),
                    src,
                    self.linux,
                    self.instructions,
                );
            }
            Insn::Atomic { op, src, .. } => match op {
                AtomicOp::Add | AtomicOp::And | AtomicOp::Or | AtomicOp::Xor => {}
                AtomicOp::CompareExchange => state.set(Reg::R0, Value::ANY),
                _ => state.set(src, Value::ANY),
            },
            call => {
                let helper = match call {
                    Insn::Call { helper } => Some(helper),
                    _ => None,
                };
                let size = helper.and_then(size_argument);
                let precise = size.map_or(0, |size| 3 << (size - 1));
                let needs = state.earlier(Needs { precise, read: 0 });
                self.jumps += 1;
                if helper == Some(id::LOOP) {
                    // The callback of a `#[program]`'s loop reports its exit in the first slot.
                    state.store((Reg::R3, 1, 1), Source::Imm(0), self.linux, 0);
                }
                state.clobber();
                if helper == Some(id::RINGBUF_RESERVE) && self.linux == Linux::V6_1 {
                    state.reserve(self.instructions);
                }
                return needs;
            }
        }
        Needs::default()
    }

    fn jump(&mut self, path: &mut Path, from: usize) {
        (path.at, self.jumps) = (self.targets[from], self.jumps + 1);
    }

    /// Goes on behind a conditional jump, given its operands if it is taken and if it isn't.
    fn branch(
        &mut self,
        path: &mut Path,
        op: JumpOp,
        operands: [Source; 2],
        ways: [Option<[Range; 2]>; 2],
    ) -> bool {
        let at = path.at - 1;
        path.state.compare(operands);
        match ways {
            [Some(taken), Some(other)] => {
                let mut later = path.clone();
                later.state.learn(operands, taken);
                match op {
                    JumpOp::Le => later.state.learn_at_most(operands[0], operands[1]),
                    JumpOp::Gt => path.state.learn_at_most(operands[0], operands[1]),
                    _ => {}
                }
                self.jump(&mut later, at);
                self.waiting.push(later);
                path.checkpoint
                    .inspect(|it| self.checkpoints[*it].open += 1);
                path.state.learn(operands, other);
            }
            [taken, other] => {
                let precise = path.state.get(operands[0]).sources;
                self.need(path.checkpoint, Needs { precise, read: 0 });
                match taken {
                    Some(_) => self.jump(path, at),
                    None => self.jumps += 1,
                }
                return taken.or(other).is_some();
            }
        }
        true
    }
}
