//! A model of the verifier of Linux 6.1 that counts the instructions which it would follow.
//!
//! That verifier walks every path, and every iteration of a loop. It ends a path early only where an earlier one had
//! wider ranges in all registers and stack slots that mattered later: for an address, a size, or a branch that it could
//! decide. The model does the same with less knowledge, so its count is an estimate.

use super::range::Range;
use crate::helper as id;
use crate::insn::{AluOp, Imm64, Insn, Reg, Size, Source, Width};
use crate::program::Function;

/// The instructions that the verifier follows before it gives up (`BPF_COMPLEXITY_LIMIT_INSNS`).
pub const MOST_INSTRUCTIONS: u64 = 1_000_000;

const REGISTERS: usize = 11;

/// What verifying a function costs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cost {
    /// The instructions that are followed. The count ends just above [`MOST_INSTRUCTIONS`].
    pub instructions: u64,
    /// How often each of the function's instructions is among them.
    pub visits: Vec<u64>,
}

/// Estimates the work of Linux 6.1 for a function, without its callees. `None`: it has no loop, or needs a later kernel.
#[must_use]
pub fn cost(function: &Function) -> Option<Cost> {
    let mut walk = Walk::of(&function.insns)?;
    walk.all_paths();
    Some(Cost {
        instructions: walk.instructions,
        visits: walk.visits,
    })
}

/// The content of a register or a stack slot.
#[derive(Clone, Copy)]
struct Value {
    range: Range,
    /// Copies of a number have the same name, unless it is 0.
    name: u64,
    /// The places at the last checkpoint from which it was computed, as bits.
    sources: u128,
}

impl Value {
    fn new(range: Range) -> Value {
        let (name, sources) = (0, 0);
        Value {
            range,
            name,
            sources,
        }
    }
}

#[derive(Clone)]
struct Path {
    at: usize,
    /// The registers, and then the slots.
    values: Vec<Value>,
    checkpoint: Option<usize>,
}

/// A state that later paths are compared with.
struct Checkpoint {
    path: Path,
    /// The places whose ranges mattered after it.
    precise: u128,
    /// The paths from here that haven't ended.
    open: u32,
    /// It is dropped after so many more failed comparisons.
    credit: i64,
}

#[derive(Default)]
struct Walk<'i> {
    insns: &'i [Insn],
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
}

fn place(register: Reg) -> usize {
    register.number().into()
}

/// The place of the stack slot at an address.
fn slot(base: Reg, offset: i16) -> Option<usize> {
    (base == Reg::R10 && (-512..0).contains(&offset))
        .then(|| REGISTERS + (-1 - offset) as usize / 8)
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
    fn of(insns: &'i [Insn]) -> Option<Walk<'i>> {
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
        let has_loop = targets.iter().enumerate().any(|(at, to)| *to <= at);
        let visits = vec![0; insns.len() + 1];
        has_loop.then(|| Walk {
            insns,
            targets,
            known,
            visits,
            ..Walk::default()
        })
    }

    fn all_paths(&mut self) {
        let slots = self.insns.iter().filter_map(|insn| match *insn {
            Insn::Store { base, offset, .. } => slot(base, offset),
            _ => None,
        });
        let values = vec![Value::new(Range::ANY); slots.max().map_or(REGISTERS, |last| last + 1)];
        self.waiting.push(Path {
            at: 0,
            values,
            checkpoint: None,
        });
        while let Some(mut path) = self.waiting.pop() {
            loop {
                self.instructions += 1;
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
            let mut pairs = old.path.values.iter().zip(&path.values).enumerate();
            if old.open > 0 {
                is_due &= jumps >= 20 || instructions >= 100;
            } else if pairs
                .all(|(at, (was, is))| old.precise >> at & 1 == 0 || was.range.contains(is.range))
            {
                old.credit += 3;
                cover = Some(old.precise);
                break;
            }
            old.credit -= i64::from(is_due);
        }
        known.retain(|number| self.checkpoints[*number].credit >= 0);
        if let Some(precise) = cover {
            self.need(path.checkpoint, sources(&path.values, precise));
        } else if is_due {
            let (number, old) = (self.checkpoints.len(), path.clone());
            self.checkpoints.push(Checkpoint {
                path: old,
                precise: 0,
                open: 1,
                credit: 3,
            });
            known.push(number);
            (path.checkpoint, self.last) = (Some(number), (self.instructions, self.jumps));
            (path.values.iter_mut().enumerate()).for_each(|(at, value)| value.sources = 1 << at);
        }
        self.known[path.at] = Some(known);
        cover.is_some()
    }

    /// These places of a checkpoint matter, and so do their sources in the earlier ones.
    fn need(&mut self, mut checkpoint: Option<usize>, mut places: u128) {
        while let Some(it) = checkpoint.map(|it| &mut self.checkpoints[it])
            && places & !it.precise != 0
        {
            it.precise |= places;
            (checkpoint, places) = (it.path.checkpoint, sources(&it.path.values, places));
        }
    }

    /// Follows one instruction. False: the path has ended.
    fn step(&mut self, path: &mut Path) -> bool {
        let (at, values) = (path.at, &mut path.values);
        let mut needed = 0;
        path.at += 1;
        self.visits[at] += 1;
        match self.insns.get(at).copied().unwrap_or(Insn::Exit) {
            Insn::Exit => return false,
            Insn::Alu {
                width,
                op: AluOp::Mov,
                dst,
                src,
            } => {
                if let Source::Reg(src) = src
                    && values[place(src)].name == 0
                {
                    values[place(src)].name = self.instructions;
                }
                values[place(dst)] = cut(
                    operand(values, src),
                    if width == Width::W32 { 32 } else { 64 },
                );
            }
            Insn::Alu {
                width,
                op,
                dst,
                src,
            } => {
                let (a, b) = (values[place(dst)], operand(values, src));
                let sources = a.sources | b.sources;
                values[place(dst)] = Value {
                    sources,
                    ..Value::new(a.range.compute(width, op, b.range))
                };
            }
            Insn::Neg { dst, .. }
            | Insn::MovSx { dst, .. }
            | Insn::CastAddressSpace { dst, .. } => {
                values[place(dst)] = Value::new(Range::ANY);
            }
            Insn::Endian { bits, dst, .. } => {
                values[place(dst)] = Value::new(Range::of_bits(bits.into()))
            }
            Insn::LoadImm64 {
                dst,
                value: Imm64::Value(number),
            } => values[place(dst)] = Value::new(Range::exactly(number)),
            Insn::LoadImm64 { dst, .. } => values[place(dst)] = Value::new(Range::ANY),
            Insn::Load {
                size,
                signed,
                dst,
                base,
                offset,
            } => {
                needed = values[place(base)].sources;
                let bits = if signed {
                    64
                } else {
                    8 * u32::from(size.bytes())
                };
                let spilled = slot(base, offset).and_then(|at| values.get(at).copied());
                values[place(dst)] = spilled
                    .filter(|_| size == Size::DW)
                    .unwrap_or(Value::new(Range::of_bits(bits)));
            }
            Insn::Store {
                size,
                base,
                offset,
                src,
            } => {
                needed = values[place(base)].sources;
                if let Some(at) = slot(base, offset) {
                    values[at] = if size == Size::DW {
                        operand(values, src)
                    } else {
                        Value::new(Range::ANY)
                    };
                }
            }
            Insn::Atomic { op, src, .. } => {
                use crate::insn::AtomicOp::{Add, And, CompareExchange, Or, Xor};
                if !matches!(op, Add | And | Or | Xor) {
                    values[if op == CompareExchange { 0 } else { place(src) }] =
                        Value::new(Range::ANY);
                }
            }
            Insn::Goto { .. } => self.jump(path, at),
            Insn::Jump {
                width,
                op,
                dst,
                src,
                ..
            } => {
                let (a, b) = (values[place(dst)], operand(values, src));
                let ways = [true, false].map(|holds| a.range.assume(width, op, b.range, holds));
                return self.branch(path, (dst, src), ways);
            }
            call => {
                if let Insn::Call { helper } = call {
                    needed =
                        size_argument(helper).map_or(0, |size| sources(values, 3 << (size - 1)));
                }
                self.jumps += 1;
                values[..=5].fill(Value::new(Range::ANY));
            }
        }
        self.need(path.checkpoint, needed);
        true
    }

    fn jump(&mut self, path: &mut Path, from: usize) {
        (path.at, self.jumps) = (self.targets[from], self.jumps + 1);
    }

    /// Goes on behind a conditional jump, given its operands if it is taken and if it isn't.
    fn branch(
        &mut self,
        path: &mut Path,
        (dst, src): (Reg, Source),
        ways: [Option<[Range; 2]>; 2],
    ) -> bool {
        let (at, operands) = (
            path.at - 1,
            [path.values[place(dst)], operand(&path.values, src)],
        );
        let learn = |path: &mut Path, ranges: [Range; 2]| {
            let places = [
                Some(dst),
                if let Source::Reg(src) = src {
                    Some(src)
                } else {
                    None
                },
            ];
            for ((register, old), range) in places.into_iter().zip(operands).zip(ranges) {
                let copies = path.values.iter_mut().enumerate();
                let is_copy =
                    |at, name| register.map(place) == Some(at) || name != 0 && name == old.name;
                copies
                    .filter(|(at, it)| is_copy(*at, it.name))
                    .for_each(|(_, it)| it.range = range);
            }
        };
        match ways {
            [Some(taken), Some(other)] => {
                let mut later = path.clone();
                learn(&mut later, taken);
                self.jump(&mut later, at);
                self.waiting.push(later);
                path.checkpoint
                    .inspect(|it| self.checkpoints[*it].open += 1);
                learn(path, other);
            }
            [taken, other] => {
                self.need(path.checkpoint, operands[0].sources | operands[1].sources);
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

fn operand(values: &[Value], source: Source) -> Value {
    match source {
        Source::Reg(register) => values[place(register)],
        Source::Imm(number) => Value::new(Range::exactly(i64::from(number).cast_unsigned())),
    }
}

/// The lowest bits of a value. It is no copy any more if that changes it.
fn cut(value: Value, bits: u32) -> Value {
    match value.range.cut(bits) {
        range if range == value.range => value,
        range => Value {
            range,
            name: 0,
            ..value
        },
    }
}

/// The sources of the values at these places.
fn sources(values: &[Value], places: u128) -> u128 {
    let chosen = values
        .iter()
        .enumerate()
        .filter(|(at, _)| places >> at & 1 == 1);
    chosen.fold(0, |all, (_, value)| all | value.sources)
}
