//! The methods of integers, options and arrays.

use super::tree::{Cmp, Expr, Method, Op};
use super::value::{Chunk, Form, Int, IntTy, Place, Ty, Value};
use super::writer::{Frame, Ways, Writer};
use crate::builder::Val;
use crate::builder::ir::{BlockId, Operand};

const NO_METHOD: &str = "this type has no such method in programs: mark it `#[function]`, under a name that no \
    method of integers, options or arrays has";

impl Writer<'_> {
    pub(super) fn method(
        &mut self,
        frame: &mut Frame<'_>,
        method: Method,
        receiver: &Expr,
        argument: Option<&Expr>,
    ) -> Option<Ways> {
        match method {
            Method::IsSome
            | Method::IsNone
            | Method::Copied
            | Method::Unwrap
            | Method::UnwrapOr => self.of_option(frame, method, receiver, argument),
            Method::Len => {
                let place = self.place(frame, receiver)?;
                let Some(Ty::Array(_, len)) = self.referent(place)?.ty() else {
                    return self.fail(NO_METHOD);
                };
                Some(self.way(Value::Int(IntTy::U64.of(len as i128))))
            }
            Method::Set => {
                let place = self.place(frame, receiver)?;
                let place = self.referent(place)?;
                let Some(Ty::Int(
                    ty @ IntTy {
                        form: Form::Big, ..
                    },
                )) = place.ty()
                else {
                    return self.fail(NO_METHOD);
                };
                let number = self.number(frame, argument?)?;
                let place = self.writable(place)?;
                self.write(&place, Value::Int(self.cast(number, ty)))?;
                Some(self.way(Value::UNIT))
            }
            _ => {
                let a = self.number(frame, receiver)?;
                // Where Rust's own type lacks the method, rustc has found one of the author's traits.
                let exists = match a.ty.form {
                    Form::Big => method == Method::Get,
                    Form::Bool => false,
                    Form::Signed => method != Method::Get,
                    Form::Unsigned => !matches!(method, Method::Get | Method::Abs),
                };
                if !exists {
                    return self.fail(NO_METHOD);
                }
                let b = argument.map_or(Some(a), |argument| self.number(frame, argument))?;
                self.of_integer(method, a, b)
            }
        }
    }

    fn of_option(
        &mut self,
        frame: &mut Frame<'_>,
        method: Method,
        receiver: &Expr,
        argument: Option<&Expr>,
    ) -> Option<Ways> {
        let mut ways = self.ways(frame, receiver);
        let mut default = None;
        if let Some(argument) = argument {
            // The argument is evaluated also for `Some`.
            if !argument.is_constant() {
                // It may change the option, which Rust has read by then.
                let options = self.each(ways, |writer, value| {
                    let place = writer.referent(Place::Fixed(value))?;
                    let option = writer.read(&place)?;
                    Some(writer.way(option))
                });
                let value = self.join(options)?;
                default = Some(self.value(frame, argument)?);
                ways = self.way(value);
            }
        }
        let (some, none) = self.split(ways);
        let mut all = self.each(some, |writer, content| {
            let value = match method {
                Method::IsSome | Method::IsNone => Value::bool(method == Method::IsSome),
                Method::Copied => {
                    let place = writer.deref(Place::Fixed(content))?;
                    Value::some(writer.read(&place)?)
                }
                _ => content,
            };
            Some(writer.way(value))
        });
        let value = match (method, argument) {
            (Method::IsSome | Method::IsNone, _) => Value::bool(method == Method::IsNone),
            (Method::Copied, _) => Value::NONE,
            (_, Some(argument)) => match default {
                Some(default) => default,
                None => {
                    if self.join_blocks(none).is_some() {
                        all.append(&mut self.ways(frame, argument));
                    }
                    return Some(all);
                }
            },
            _ => {
                self.panic_in(
                    none,
                    "this may be `None`, and the program has no result for that: use `let .. else`, or add \
                     `otherwise = ..` to `#[program]`",
                );
                return Some(all);
            }
        };
        all.append(&mut self.ways_of(none, &value));
        Some(all)
    }

    /// Sorts the ways of an option into those with its content, and those without one.
    pub(super) fn split(&mut self, ways: Ways) -> (Ways, Vec<BlockId>) {
        let mut none = Vec::new();
        let some = self.each(ways, |writer, value| {
            let place = writer.referent(Place::Fixed(value))?;
            let Value::Option(tag, content) = writer.read(&place)? else {
                return writer.fail(NO_METHOD);
            };
            writer.require_flag(tag, true, &mut none)?;
            Some(writer.way(*content?))
        });
        (some, none)
    }

    fn of_integer(&mut self, method: Method, a: Int, b: Int) -> Option<Ways> {
        let (ty, bits) = (a.ty, IntTy::U32.of(a.ty.bits().into()));
        let result = match method {
            Method::Get => self.native(a),
            Method::Add => self.compute(Op::Add, a, b),
            Method::Sub => self.compute(Op::Sub, a, b),
            Method::Mul => self.compute(Op::Mul, a, b),
            Method::Shl => self.compute(Op::Shl, a, b),
            Method::Shr => self.compute(Op::Shr, a, b),
            Method::Div => self.binary(Op::Div, a, b)?,
            Method::Rem => self.binary(Op::Rem, a, b)?,
            Method::Negate => self.compute(Op::Sub, ty.of(0), a),
            Method::SwapBytes => self.swap_bytes(a),
            Method::Min => {
                let least = self.select(Cmp::Le, [a, b], |_| a, |_| b)?;
                let max = self.body.max(a.operand).min(self.body.max(b.operand));
                match least.operand {
                    Operand::Reg(register) if !ty.is_signed() => self.snapshot(ty, register, max),
                    _ => least,
                }
            }
            Method::Max => self.select(Cmp::Ge, [a, b], |_| a, |_| b)?,
            Method::Abs => self.select(
                Cmp::Ge,
                [a, ty.of(0)],
                |_| a,
                |it| it.compute(Op::Sub, ty.of(0), a),
            )?,
            Method::AbsDiff => {
                let [down, up] =
                    [[a, b], [b, a]].map(|[a, b]| move |it: &Self| it.compute(Op::Sub, a, b));
                let distance = self.select(Cmp::Ge, [a, b], down, up)?;
                self.bits_of(distance)
            }
            Method::CountOnes => self.count_ones(a),
            Method::LeadingZeros => self.compute(Op::Sub, bits, self.bit_length(a)),
            Method::TrailingZeros => {
                let below = self.compute(Op::Sub, a, ty.of(1));
                self.count_ones(self.compute(Op::And, self.not(a), below))
            }
            Method::RotateLeft | Method::RotateRight => {
                let (x, back) = (self.bits_of(a), self.compute(Op::Sub, b.ty.of(0), b));
                let [left, right] = if method == Method::RotateLeft {
                    [b, back]
                } else {
                    [back, b]
                };
                // In this order the result can stay in the operand's register.
                let low = self.compute(Op::Shr, x, right);
                let high = self.compute(Op::Shl, x, left);
                self.cast(self.compute(Op::Or, high, low), ty)
            }
            Method::ToBeBytes | Method::ToLeBytes => {
                const BYTE: Ty = Ty::Int(IntTy::new(1, Form::Unsigned));
                let ordered = if method == Method::ToBeBytes {
                    self.swap_bytes(a)
                } else {
                    a
                };
                let chunk = Chunk {
                    at: 0,
                    bytes: ty.bytes,
                    operand: self.bits_of(ordered).operand,
                };
                return Some(self.way(Value::Data(Ty::Array(&BYTE, ty.bytes), vec![chunk])));
            }
            _ => return self.partial(method, a, b),
        };
        Some(self.way(Value::Int(result)))
    }

    /// The methods whose result may not exist.
    fn partial(&mut self, method: Method, a: Int, b: Int) -> Option<Ways> {
        let (ty, mut failed) = (a.ty, Vec::new());
        let adds = matches!(method, Method::CheckedAdd | Method::SaturatingAdd);
        let result = if matches!(method, Method::Ilog2 | Method::CheckedIlog2) {
            self.require(Cmp::Gt, a, ty.of(0), &mut failed).map(|()| {
                // Half the number has as many bits as the logarithm says.
                let log = self.bit_length(self.compute(Op::Shr, a, ty.of(1)));
                self.compute(Op::And, log, log.ty.of((ty.bits() - 1).into()))
            })
        } else {
            let result = self.compute(if adds { Op::Add } else { Op::Sub }, a, b);
            let fits = match (ty.is_signed(), adds) {
                (false, true) => self.require(Cmp::Ge, result, a, &mut failed),
                (false, false) => self.require(Cmp::Ge, a, b, &mut failed),
                (true, _) => {
                    let second = self.compute(Op::Xor, if adds { result } else { a }, b);
                    let signs = self.compute(Op::And, self.compute(Op::Xor, a, result), second);
                    self.require(Cmp::Ge, signs, ty.of(0), &mut failed)
                }
            };
            fits.map(|()| result)
        };
        let is_checked = matches!(
            method,
            Method::CheckedAdd | Method::CheckedSub | Method::CheckedIlog2
        );
        let value = result.map(|it| {
            if is_checked {
                Value::some(Value::Int(it))
            } else {
                Value::Int(it)
            }
        });
        let mut ways = value.map_or_else(Vec::new, |value| self.way(value));
        if is_checked {
            ways.append(&mut self.ways_of(failed, &Value::NONE));
        } else if method == Method::Ilog2 {
            self.panic_in(
                failed,
                "this number may have no logarithm, and the program has no result for that: use `checked_ilog2`, or \
                 add `otherwise = ..` to `#[program]`",
            );
        } else if self.join_blocks(failed).is_some() {
            let (least, most) = (ty.of(ty.range().0), ty.of(ty.range().1));
            let limit = match (ty.is_signed(), adds) {
                (true, _) => self.select(Cmp::Lt, [a, ty.of(0)], |_| least, |_| most)?,
                (false, true) => most,
                (false, false) => least,
            };
            ways.append(&mut self.way(Value::Int(limit)));
        }
        Some(ways)
    }

    /// The number of `then` if the comparison holds, else that of `otherwise`.
    fn select(
        &mut self,
        cmp: Cmp,
        [a, b]: [Int; 2],
        then: impl FnOnce(&Self) -> Int,
        otherwise: impl FnOnce(&Self) -> Int,
    ) -> Option<Int> {
        let (mut ways, mut failed) = (Vec::new(), Vec::new());
        if self.require(cmp, a, b, &mut failed).is_some() {
            ways = self.way(Value::Int(then(self)));
        }
        if self.join_blocks(failed).is_some() {
            ways.append(&mut self.way(Value::Int(otherwise(self))));
        }
        let value = self.join(ways)?;
        self.int(value)
    }

    fn count_ones(&self, int: Int) -> Int {
        let bits = Val::<u64>::new(self.body, self.bits_of(int).operand);
        IntTy::U32.with(self.function().count_ones(bits).cast::<u32>().used())
    }

    fn bit_length(&self, int: Int) -> Int {
        let bits = Val::<u64>::new(self.body, self.bits_of(int).operand);
        IntTy::U32.with(self.function().bit_length(bits).cast::<u32>().used())
    }
}
