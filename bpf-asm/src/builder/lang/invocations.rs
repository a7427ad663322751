//! Calls of helpers, from a description of their arguments and their result.

use super::bridge::Lift;
use super::references::Kinds;
use super::value::{IntTy, Place, Slice, Ty, Value};
use super::writer::{Ways, Writer};
use crate::builder::Val;
use crate::builder::ir::{Arg, BlockId, Operand};
use crate::insn::AluOp;

/// How a value becomes one argument of a helper, or two.
#[derive(Clone, Copy)]
pub(super) enum Pass<'v> {
    Context,
    Constant(u64),
    Number(&'v Value),
    Map(&'v Value),
    /// The address of a value, or of a reference's target.
    Key(&'v Value),
    /// The address of a timer, whose bytes the helper doesn't copy.
    Address(&'v Value),
    /// The address and the size of memory that the helper reads, and of memory that it writes.
    Input(&'v Value),
    Output(&'v Value),
    /// An input of a helper that also reads the packet, and takes null for no bytes.
    AnyInput(&'v Value),
    /// A kernel object. If it is null, the call fails.
    Object(&'v Value),
}

/// How a helper's result becomes a value.
#[derive(Clone, Copy)]
pub(super) enum Gives {
    Nothing,
    /// Only for a call that can't fail, or whose failure is a verdict or a status of this type.
    Integer(Ty),
    /// `false` for an error.
    Success,
    /// The same for a helper that refuses a size of 0. For that the result is `true`.
    SuccessUnlessEmpty,
    /// `None` for an error.
    Natural(Ty),
    /// An option of a reference to a value of the map that is the first argument.
    Entry(Ty),
}

/// Declares functions and methods that call one helper each. A method's receiver is named after `as`.
macro_rules! helpers {
    ($($(#[$doc:meta])* fn $name:ident [$($generics:tt)*] use[$($used:ident),*]
        ($([$($receiver:tt)*] as $this:pat_param,)? $($argument:ident: $type:ty),*) -> $result:ty
        = $number:expr, [$($pass:expr),*] => $gives:expr;)*) => {$(
        $(#[$doc])*
        #[allow(unused_variables)]
        pub fn $name<$($generics)*>($($($receiver)*,)? $($argument: $type),*) -> Bpf<$result, impl Code + use<$($used),*>> {
            native!(|writer $(, $this)? $(, $argument)*| writer.invoke($number, &[$($pass),*], $gives))
        }
    )*};
}
pub(super) use helpers;

impl Writer<'_> {
    pub(super) fn invoke(
        &mut self,
        number: u32,
        passes: &[Pass<'_>],
        gives: Gives,
    ) -> Option<Ways> {
        let (needs_bytes, mut skipped) = (matches!(gives, Gives::SuccessUnlessEmpty), Vec::new());
        let called = self
            .passed(passes, needs_bytes, &mut skipped)
            .and_then(|arguments| self.given(number, arguments, gives));
        let otherwise = if let Gives::Entry(_) = gives {
            Value::NONE
        } else {
            Value::bool(needs_bytes)
        };
        let mut ways = called.unwrap_or_default();
        ways.append(&mut self.ways_of(skipped, &otherwise));
        Some(ways)
    }

    /// Goes on unless an object is null, or memory is empty for a helper that `needs_bytes`.
    pub(super) fn passed(
        &mut self,
        passes: &[Pass<'_>],
        needs_bytes: bool,
        skipped: &mut Vec<BlockId>,
    ) -> Option<Vec<Arg>> {
        let mut arguments = Vec::new();
        for pass in passes {
            let argument = match *pass {
                Pass::Context => Arg::Value(self.function().context()),
                Pass::Constant(number) => Arg::Value(Operand::Const(number)),
                Pass::Number(number) => {
                    let int = self.int(number.clone())?;
                    Arg::Value(
                        if int.ty.is_signed() {
                            self.cast(int, IntTy::U64)
                        } else {
                            int
                        }
                        .operand,
                    )
                }
                Pass::Map(map) => self.map(map)?,
                Pass::Key(key) => self.argument(key, false)?,
                Pass::Address(reference) => {
                    let memory = self.own_memory(reference, Self::buffer)?;
                    Arg::Address(memory.base, memory.offset)
                }
                Pass::Input(memory) | Pass::Output(memory) => {
                    let empty = needs_bytes.then_some(&mut *skipped);
                    let (address, bytes) =
                        self.sized(memory, matches!(pass, Pass::Output(_)), empty)?;
                    arguments.push(address);
                    Arg::Value(bytes)
                }
                Pass::AnyInput(memory) => {
                    let (address, bytes) = match self.referent(Place::Fixed(memory.clone()))? {
                        place if place.len() == Some(Operand::Const(0)) => {
                            (Arg::Value(Operand::Const(0)), Operand::Const(0))
                        }
                        Place::Memory(memory) if memory.kinds == Kinds::PACKET => (
                            Arg::Address(memory.base, memory.offset),
                            Operand::Const(memory.ty.bytes() as u64),
                        ),
                        _ => self.sized(memory, false, None)?,
                    };
                    arguments.push(address);
                    Arg::Value(bytes)
                }
                Pass::Object(object) => {
                    let origin = match self.referent(Place::Fixed(object.clone()))? {
                        Place::Foreign(object) => object.origin,
                        _ => None,
                    };
                    Arg::Value(Operand::Reg(self.typed_pointer(origin, skipped)?))
                }
            };
            arguments.push(argument);
        }
        Some(arguments)
    }

    /// The address and the size of a reference's target. With `empty`, goes on only if it has bytes.
    pub(super) fn sized(
        &mut self,
        reference: &Value,
        is_written: bool,
        empty: Option<&mut Vec<BlockId>>,
    ) -> Option<(Arg, Operand)> {
        let place = self.referent(Place::Fixed(reference.clone()))?;
        if place.len().is_some_and(|len| self.body.max(len) == 0) {
            if let Some(empty) = empty {
                empty.extend(self.body.suspend());
                return None;
            }
            return Some((
                self.argument(&Value::Int(IntTy::U64.of(0)), true)?,
                Operand::Const(0),
            ));
        }
        let Place::Fixed(Value::Slice(Slice {
            element,
            memory,
            capacity,
            start,
            mut len,
        })) = place
        else {
            let memory = if is_written {
                self.lend(reference, true)
            } else {
                self.readable(reference, Self::buffer)
            }?;
            return Some((
                Arg::Address(memory.base, memory.offset),
                Operand::Const(memory.ty.bytes() as u64),
            ));
        };
        if !memory.kinds.is_own() {
            return self.fail("a helper takes a slice only on the stack, in a map or in a ring record: copy it to an array first, from the packet by `ctx.load_slice(offset, &mut buffer[..len])`");
        }
        let (furthest, longest) = (self.body.max(start), self.body.max(len));
        let room = match capacity {
            Operand::Const(capacity) if furthest + longest <= capacity => Operand::Const(capacity - furthest),
            _ if furthest == 0 => capacity,
            _ => return self.fail("the verifier adds this slice's greatest start to its greatest length, and that is beyond its array: limit both by `min`, or enlarge the array"),
        };
        let one = Operand::Const(1);
        if let Some(empty) = empty.filter(|_| !self.positive.contains(&len)) {
            // Linux 6.1 learns nothing from `!= 0`.
            let last = self.at_most(
                self.apply(AluOp::Sub, len, one),
                Operand::Const(longest - 1),
                empty,
            )?;
            len = self.apply(AluOp::Add, last, one);
            self.track(len, longest);
        }
        let (len, furthest) = (self.shown(len, room)?, Operand::Const(furthest));
        let first = self.at_index(
            memory,
            [self.shown(start, furthest)?, furthest],
            element.bytes(),
            Ty::Array(element, longest as usize),
        )?;
        if is_written {
            self.accesses.write(&first);
        }
        let first = self.memory(&first, Self::buffer)?;
        self.check_timer(first)?;
        Some((
            Arg::Address(first.base, first.offset),
            self.apply(AluOp::Mul, len, Operand::Const(element.bytes() as u64)),
        ))
    }

    pub(super) fn given(&mut self, number: u32, arguments: Vec<Arg>, gives: Gives) -> Option<Ways> {
        let (body, mut failed) = (self.body, Vec::new());
        if let Gives::Entry(ty) = gives {
            let (map, entry) = (arguments[0], body.pointer_helper(number, arguments));
            let found = self.require_condition(
                Val::<u64>::new(body, Operand::Reg(entry)).ne(0),
                &mut failed,
            );
            return Some(self.either(
                found.map(|()| Value::some(super::maps::entry(ty, map, entry))),
                failed,
                &Value::NONE,
            ));
        }
        use crate::helper::{MAP_PEEK_ELEM, MAP_POP_ELEM, MAP_PUSH_ELEM};
        let result = match number {
            MAP_PEEK_ELEM | MAP_POP_ELEM | MAP_PUSH_ELEM => {
                crate::builder::maps::lookup::operate(body, number, arguments)
            }
            _ => Val::<i64>::new(body, Operand::Reg(body.helper(number, arguments))),
        };
        let integer = |ty| Value::Int(self.cast(IntTy::U64.with(result.used()), ty));
        match gives {
            Gives::Integer(Ty::Int(ty)) => Some(self.way(integer(ty))),
            Gives::Natural(Ty::Int(ty)) => {
                let found = self.require_condition(result.ge(0), &mut failed);
                Some(self.either(
                    found.map(|()| Value::some(integer(ty))),
                    failed,
                    &Value::NONE,
                ))
            }
            Gives::Success | Gives::SuccessUnlessEmpty => self.succeeded(result),
            _ => ().lift(self),
        }
    }
}
