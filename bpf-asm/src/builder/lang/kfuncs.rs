//! Calls of kfuncs, and of helpers by number.

use std::marker::PhantomData;

use super::callee::{Bpf, Callee, Code};
use super::foreign::Origin;
use super::invocations::Pass;
use super::types::Typed;
use super::value::{Place, Ty, Value};
use super::writer::{Ways, Writer};
use crate::builder::checks::non_null;
use crate::builder::ir::{self, Arg, BlockId, Op, Operand};
use crate::program::KfuncType;

/// A function of the kernel. Only the verifier checks this declaration, and that an acquired object is released.
///
/// `A` is a tuple of integers, and of references to the context, a map, a kernel struct or plain data. A slice is two
/// arguments, its address and its size. A null kernel struct is a panic. `R` is `()`, an integer, or an option of a
/// reference to a kernel struct or to plain data.
#[derive(Clone, Copy, Debug)]
pub struct KernelFunction<A, R> {
    id: Id,
    types: PhantomData<fn() -> (A, R)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Id {
    Kfunc(&'static str),
    Helper(u32),
}

/// The code of [`KernelFunction::call`]. Unlike an `impl Code`, it captures no lifetime of the arguments.
#[derive(Clone, Copy, Debug)]
pub struct Call;

impl Code for Call {
    fn callee() -> Callee<'static> {
        Callee::native(|writer, values| writer.call_kernel(&values[0], &values[1]))
    }
}

impl<A: Typed, R: Typed> KernelFunction<A, R> {
    /// The kfunc of this name. A `#[tool]` finds it. For aya alone, call [`Object::resolve_kfuncs`](crate::object::Object::resolve_kfuncs).
    #[must_use]
    pub const fn named(name: &'static str) -> KernelFunction<A, R> {
        KernelFunction {
            id: Id::Kfunc(name),
            types: PhantomData,
        }
    }

    /// The [helper](crate::helper) of this number.
    #[must_use]
    pub const fn helper(number: u32) -> KernelFunction<A, R> {
        KernelFunction {
            id: Id::Helper(number),
            types: PhantomData,
        }
    }

    /// In a program: calls it.
    pub fn call(&self, _arguments: A) -> Bpf<R, Call> {
        Bpf::new(Call)
    }
}

impl<A: Typed, R: Typed> Typed for KernelFunction<A, R> {
    type Static = KernelFunction<A::Static, R::Static>;
    const TY: Ty = Ty::Opaque;

    fn value(&self) -> Value {
        Value::Function(self.id, [A::TY, R::TY])
    }
}

impl Writer<'_> {
    fn call_kernel(&mut self, function: &Value, arguments: &Value) -> Option<Ways> {
        let (
            Place::Fixed(Value::Function(id, [Ty::Tuple(types), result])),
            Value::Tuple(arguments),
        ) = (self.referent(Place::Fixed(function.clone()))?, arguments)
        else {
            return self
                .fail("the arguments of a kernel function are a tuple: write `(a,)` for one");
        };
        let (body, mut null) = (self.body, Vec::new());
        let passed: Option<Vec<_>> = arguments
            .iter()
            .zip(types)
            .map(|(value, ty)| {
                let is_slice = matches!(ty, Ty::Ref(target) if matches!(target(), Ty::Slice(_)));
                Some(
                    self.kernel_argument(value, &mut null)?
                        .into_iter()
                        .take(1 + usize::from(is_slice)),
                )
            })
            .collect();
        self.panic_in(null, "this object may be null, and the program has no result for that: add `otherwise = ..` to `#[program]`");
        let (args, parameters): (Vec<_>, _) = passed?.into_iter().flatten().unzip();
        let (kind, target) = match result {
            _ if args.len() > 5 => {
                return self.fail(
                    "a kernel function has at most five arguments, and a slice counts as two",
                );
            }
            Ty::Tuple([]) => (None, None),
            Ty::Int(_) => (Some(KfuncType::Integer), None),
            Ty::Option(Ty::Ref(target)) if matches!(target(), Ty::Kernel { .. }) => {
                (Some(KfuncType::Struct), Some(target()))
            }
            Ty::Option(Ty::Ref(target)) if target().bytes() > 0 => {
                (Some(KfuncType::Memory), Some(target()))
            }
            _ => return self.fail(
                "declare the result of a kernel function as `()`, an integer or an `Option<&T>`",
            ),
        };
        let callee = match id {
            Id::Kfunc(name) => ir::Callee::Named(crate::builder::kfunc::add_call(
                body, name, parameters, kind,
            )),
            Id::Helper(number) => {
                body.check_helper(number, args.len());
                ir::Callee::Helper(number)
            }
        };
        let dst = body.fresh(target.is_some(), u64::MAX);
        body.emit(Op::Call {
            callee,
            args,
            dst: Some(dst),
        });
        let Some(target) = target else {
            return Some(self.way(if let Ty::Int(ty) = result {
                Value::Int(self.normal(ty, Operand::Reg(dst)))
            } else {
                Value::UNIT
            }));
        };
        let none = body.block();
        non_null(body, dst, || body.jump(none));
        let found = match target {
            Ty::Kernel { .. } => self.object(target, Origin::Checked(dst)),
            _ => Some(super::maps::entry(
                target,
                Arg::Value(Operand::Reg(dst)),
                dst,
            )),
        };
        Some(self.found(found, none))
    }

    /// An argument, and for memory also its size.
    fn kernel_argument(
        &mut self,
        value: &Value,
        null: &mut Vec<BlockId>,
    ) -> Option<Vec<(Arg, KfuncType)>> {
        let place = self.referent(Place::Fixed(value.clone()))?;
        let (pass, kind) = match (&place, value) {
            (_, Value::Int(_)) => (Pass::Number(value), KfuncType::Integer),
            (Place::Fixed(Value::Unusable), _) => (Pass::Context, KfuncType::Struct),
            (Place::Fixed(Value::Map(_) | Value::InnerMap(_)), _) => {
                (Pass::Map(value), KfuncType::Struct)
            }
            _ if matches!(place.ty(), Some(Ty::Kernel { .. })) => {
                (Pass::Object(value), KfuncType::Struct)
            }
            (Place::Register(..), _) => (Pass::Output(value), KfuncType::Memory),
            // Without a copy, which would hide what the function writes.
            (Place::Memory(memory), _) => {
                self.accesses.write(&place);
                let size = Arg::Value(Operand::Const(memory.ty.bytes() as u64));
                return Some(vec![
                    (Arg::Address(memory.base, memory.offset), KfuncType::Memory),
                    (size, KfuncType::Integer),
                ]);
            }
            _ => (Pass::Input(value), KfuncType::Memory),
        };
        Some(
            self.passed(&[pass], false, null)?
                .into_iter()
                .zip([kind, KfuncType::Integer])
                .collect(),
        )
    }
}
