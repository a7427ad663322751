//! The registers and the stack on one path of the verifier, and what instructions do to them.

use super::range::{Linux, Range};
use crate::insn::{AluOp, Reg, Source, Width};

const REGISTERS: usize = 11;
const SLOT: i64 = 8;

/// Registers and stack slots, as bits. The registers come first.
pub(super) type Places = u128;

/// How a value is held. Paths differ where a slot that is still read has another form, whatever its number.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// A number in a register, or bytes of a slot that the verifier doesn't follow.
    Plain,
    /// A register that was stored in so many of a slot's bytes.
    Spilled(u8),
    /// An address in the frame. The range is its offset.
    Frame,
}

/// What a value may point to, beside the frame.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pointer {
    Other,
    Context,
    /// A ring record, with a name for the call that reserved it. Linux 6.1 takes no two of those for equal.
    Record(u64),
    /// A field of the context plus a constant. If that is the packet's start, so many bytes were compared with its end.
    Packet {
        offset: i32,
        checked: i32,
    },
}

impl Pointer {
    fn plus(self, distance: Range) -> Pointer {
        match (self, distance.constant()) {
            (Pointer::Packet { offset, checked }, Some(distance)) => Pointer::Packet {
                offset: offset.wrapping_add(distance as i32),
                checked,
            },
            (Pointer::Record(_), _) => self,
            _ => Pointer::Other,
        }
    }

    fn covers(self, other: Pointer) -> bool {
        match (self, other) {
            (
                Pointer::Packet { offset, checked },
                Pointer::Packet {
                    offset: other_offset,
                    checked: other_checked,
                },
            ) => checked == 0 || offset == other_offset && checked <= other_checked,
            (Pointer::Record(_), _) => self == other,
            _ => true,
        }
    }
}

/// The content of a register or a stack slot.
#[derive(Clone, Copy)]
pub(super) struct Value {
    pub(super) range: Range,
    form: Form,
    pointer: Pointer,
    /// Copies of a number have the same name, unless it is 0.
    name: u64,
    /// The places at the last checkpoint from which it was computed.
    pub(super) sources: Places,
}

impl Value {
    pub(super) const ANY: Value = Value::new(Range::ANY);

    pub(super) const fn new(range: Range) -> Value {
        Value {
            range,
            form: Form::Plain,
            pointer: Pointer::Other,
            name: 0,
            sources: 0,
        }
    }

    /// Its lowest bits. It is no copy any more if that changes it.
    fn cut(self, bits: u32) -> Value {
        match self.range.cut(bits) {
            range if range == self.range => self,
            range => Value {
                range,
                name: 0,
                ..self
            },
        }
    }
}

/// What has to be equal for an earlier path to cover a later one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Needs {
    /// The places whose ranges matter.
    pub(super) precise: Places,
    /// The slots whose forms do.
    pub(super) read: Places,
}

#[derive(Clone, Default)]
pub(super) struct State {
    values: Vec<Value>,
    /// The slots that were written whole since the last checkpoint.
    written: Places,
}

fn place(register: Reg) -> usize {
    register.number().into()
}

/// The place of the slot at an offset from the frame pointer.
fn slot(offset: i64) -> usize {
    REGISTERS + ((-1 - offset.clamp(-512, -1)) / SLOT) as usize
}

impl State {
    /// At the start of a function that uses the frame down to this offset.
    pub(super) fn new(deepest: i16) -> State {
        let mut values = vec![Value::ANY; slot(deepest.into()) + 1];
        values[place(Reg::R10)] = Value {
            form: Form::Frame,
            ..Value::new(Range::exactly(0))
        };
        values[place(Reg::R1)].pointer = Pointer::Context;
        State { values, written: 0 }
    }

    pub(super) fn get(&self, source: Source) -> Value {
        match source {
            Source::Reg(register) => self.values[place(register)],
            Source::Imm(number) => Value::new(Range::exactly(i64::from(number).cast_unsigned())),
        }
    }

    pub(super) fn set(&mut self, register: Reg, value: Value) {
        self.values[place(register)] = value;
    }

    /// Forgets the registers that a call may change.
    pub(super) fn clobber(&mut self) {
        self.values[..=5].fill(Value::ANY);
    }

    /// Makes a call's result a new ring record. `fresh` is a name that no record has yet.
    pub(super) fn reserve(&mut self, fresh: u64) {
        self.values[place(Reg::R0)].pointer = Pointer::Record(fresh);
    }

    /// From now on, sources and writes are counted from here.
    pub(super) fn restart(&mut self) {
        (self.values.iter_mut().enumerate()).for_each(|(at, value)| value.sources = 1 << at);
        self.written = 0;
    }

    /// What these needs ask of the last checkpoint.
    pub(super) fn earlier(&self, needs: Needs) -> Needs {
        let all = self.values.iter().enumerate();
        let chosen = all.filter(|(at, _)| needs.precise >> at & 1 == 1);
        Needs {
            precise: chosen.fold(0, |all, (_, value)| all | value.sources),
            read: needs.read & !self.written,
        }
    }

    pub(super) fn covers(&self, other: &State, needs: Needs) -> bool {
        let mut pairs = self.values.iter().zip(&other.values).enumerate();
        pairs.all(|(at, (was, is))| {
            (needs.read >> at & 1 == 0 || was.form == is.form)
                && (needs.precise >> at & 1 == 0
                    || was.range.contains(is.range) && was.pointer.covers(is.pointer))
        })
    }

    /// `fresh` is a name that no value has yet.
    pub(super) fn compute(&mut self, width: Width, op: AluOp, dst: Reg, src: Source, fresh: u64) {
        let (a, b) = (self.get(Source::Reg(dst)), self.get(src));
        self.values[place(dst)] = match op {
            AluOp::Mov => (self.named(src, fresh)).cut(if width == Width::W32 { 32 } else { 64 }),
            _ => Value {
                form: if b.form == Form::Frame {
                    b.form
                } else {
                    a.form
                },
                pointer: match (op, a.pointer) {
                    (AluOp::Add, Pointer::Other) => b.pointer.plus(a.range),
                    (AluOp::Add, _) => a.pointer.plus(b.range),
                    _ => Pointer::Other,
                },
                sources: a.sources | b.sources,
                ..Value::new(a.range.compute(width, op, b.range))
            },
        };
    }

    /// An operand that is about to be copied.
    fn named(&mut self, source: Source, fresh: u64) -> Value {
        if let Source::Reg(register) = source
            && self.values[place(register)].name == 0
        {
            self.values[place(register)].name = fresh;
        }
        self.get(source)
    }

    /// The slots that an access may touch, and whether it surely starts at the first byte of one.
    fn touched(&self, base: Value, offset: i16) -> (std::ops::Range<usize>, bool) {
        let Some([low, high]) = base.range.signed().filter(|_| base.form == Form::Frame) else {
            return (0..0, false);
        };
        let [low, high] = [low, high].map(|it| it.saturating_add(offset.into()));
        let end = self.values.len().min(slot(low) + 1);
        (slot(high).min(end)..end, low == high && low % SLOT == 0)
    }

    /// Loads a number of so many bytes.
    pub(super) fn load(&mut self, dst: Reg, base: Reg, offset: i16, bytes: u8) -> Needs {
        let (base, bits) = (self.get(Source::Reg(base)), 8 * u32::from(bytes));
        let (slots, is_aligned) = self.touched(base, offset);
        let stored = self.values[slots.clone()].first().filter(|_| is_aligned);
        self.values[place(dst)] = match stored.map(|it| (*it, it.form)) {
            Some((it, Form::Frame)) => it,
            Some((it, Form::Spilled(size))) if bytes <= size => Value {
                form: Form::Plain,
                ..it.cut(bits)
            },
            Some((it, _)) if it.pointer != Pointer::Other && i64::from(bytes) == SLOT => it,
            _ if base.pointer == Pointer::Context => Value {
                pointer: Pointer::Packet {
                    offset: 0,
                    checked: 0,
                },
                ..Value::new(Range::of_bits(bits))
            },
            _ => Value::new(Range::of_bits(bits)),
        };
        Needs {
            precise: base.sources,
            read: slots.fold(0, |all, at| all | 1 << at) & !self.written,
        }
    }

    pub(super) fn store(
        &mut self,
        (base, offset, bytes): (Reg, i16, u8),
        src: Source,
        linux: Linux,
        fresh: u64,
    ) -> Needs {
        let base = self.get(Source::Reg(base));
        let (slots, is_aligned) = self.touched(base, offset);
        let value = match linux {
            Linux::V6_1 => self.get(src),
            Linux::V6_12 => self.named(src, fresh),
        };
        let is_whole = i64::from(bytes) == SLOT;
        let is_followed = value.range != Range::ANY || linux == Linux::V6_12 && !is_whole;
        for at in slots {
            self.written |= Places::from(is_aligned && is_whole) << at;
            self.values[at] = match value.form {
                _ if !is_aligned => Value::ANY,
                Form::Frame => value,
                _ if is_followed => Value {
                    form: Form::Spilled(bytes),
                    ..value.cut(8 * u32::from(bytes))
                },
                _ if is_whole && value.pointer != Pointer::Other => value,
                _ => Value::ANY,
            };
        }
        Needs {
            precise: base.sources,
            read: 0,
        }
    }

    /// An operand and its copies.
    fn copies(&mut self, source: Source) -> impl Iterator<Item = &mut Value> {
        let (own, name) = match source {
            Source::Reg(register) => (Some(place(register)), self.get(source).name),
            Source::Imm(_) => (None, 0),
        };
        let all = self.values.iter_mut().enumerate();
        all.filter(move |(at, it)| Some(*at) == own || name != 0 && it.name == name)
            .map(|(_, it)| it)
    }

    /// Notes that each operand of a comparison, and each copy, may now have its range from the others.
    pub(super) fn compare(&mut self, operands: [Source; 2]) {
        let mut all = 0;
        for operand in operands {
            self.copies(operand).for_each(|it| all |= it.sources);
        }
        for operand in operands {
            self.copies(operand).for_each(|it| it.sources = all);
        }
    }

    /// Follows the way on which `a <= b`. If `b` is the packet's end, all pointers into the packet learn that.
    pub(super) fn learn_at_most(&mut self, a: Source, b: Source) {
        let (Pointer::Packet { offset: end, .. }, Pointer::Packet { offset: 0, .. }) =
            (self.get(a).pointer, self.get(b).pointer)
        else {
            return;
        };
        for value in &mut self.values {
            if let Pointer::Packet { checked, .. } = &mut value.pointer {
                *checked = end.max(*checked);
            }
        }
    }

    /// Gives the operands of a comparison, and their copies, the ranges that its outcome shows.
    pub(super) fn learn(&mut self, operands: [Source; 2], ranges: [Range; 2]) {
        for (operand, range) in operands.into_iter().zip(ranges) {
            self.copies(operand).for_each(|it| it.range = range);
        }
    }
}
