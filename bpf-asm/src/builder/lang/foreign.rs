//! Reading the kernel's structs, whose offsets the loader fills in.
//!
//! A helper reads every field. Whether the verifier allows a load depends on unions, tags and null pointers in the
//! running kernel's types, which building doesn't know.

use super::tree::Cmp;
use super::value::{Foreign, IntTy, Member, Place, Ty, Value};
use super::writer::{Writer, stack};
use crate::builder::arithmetic::alu;
use crate::builder::ir::{Arg, Base, BlockId, Operand, Reg};
use crate::builder::remote::{Access, FieldOffset, Remote};
use crate::insn::{AluOp, Size, Width};
use crate::program::{FieldAccess, KernelFact, Shape};

/// How loads lead to a kernel object from a pointer whose type the verifier knows. Numbers name earlier origins.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    Checked(Reg),
    Nullable(Reg),
    CurrentTask,
    Field(usize, FieldAccess),
    Target(usize),
}

impl Foreign {
    pub(super) fn at(ty: Ty, address: Operand, access: Access) -> Foreign {
        Foreign {
            ty,
            address,
            access,
            origin: None,
            field: None,
        }
    }
}

impl<'f> Writer<'f> {
    fn remote(&self, foreign: Foreign) -> Remote<'f, ()> {
        let whole = Remote::at(self.body, foreign.address, Access::Kernel);
        foreign
            .field
            .map_or(whole, |field| whole.part_at(&FieldOffset::Loaded(field)))
    }

    fn origin(&mut self, origin: Origin) -> usize {
        self.origins.push(origin);
        self.origins.len() - 1
    }

    /// A reference to the object at a pointer of the verifier's, or to the current task.
    pub(super) fn object(&mut self, ty: Ty, origin: Origin) -> Option<Value> {
        let (address, access) = match origin {
            Origin::Checked(pointer) => (Operand::Reg(pointer), Access::Known),
            Origin::Nullable(pointer) => {
                // The verifier allows no arithmetic before a test.
                let (tested, mut ends) = (self.body.fresh_variable(true, u64::MAX), Vec::new());
                self.body.copy(tested, Operand::Reg(pointer));
                self.require(
                    Cmp::Eq,
                    IntTy::U64.with(Operand::Reg(tested)),
                    IntTy::U64.of(0),
                    &mut ends,
                )?;
                self.body.copy(tested, Operand::Const(0));
                self.join_blocks(self.body.suspend().into_iter().chain(ends))?;
                (Operand::Reg(tested), Access::Known)
            }
            _ => (
                self.function().current_task::<()>().address().used(),
                Access::Kernel,
            ),
        };
        let origin = Some(self.origin(origin));
        Some(Value::reference(Place::Foreign(Foreign {
            origin,
            ..Foreign::at(ty, address, access)
        })))
    }

    /// An object as the argument of a helper or a kfunc. Goes on where no pointer on the way to it is null.
    pub(super) fn typed_pointer(
        &self,
        origin: Option<usize>,
        null: &mut Vec<BlockId>,
    ) -> Option<Reg> {
        let body = self.body;
        let pointer = match origin.map(|number| self.origins[number]) {
            None => return self.fail("the verifier doesn't know this object's type: reach it by fields and plain `let`s from `ctx.pointer`, `current_task` or a kernel function"),
            Some(Origin::Checked(pointer)) => return Some(pointer),
            Some(Origin::CurrentTask) => return Some(body.pointer_helper(crate::helper::GET_CURRENT_TASK_BTF, Vec::new())),
            Some(Origin::Field(whole, field)) => {
                let whole = Remote::<()>::known(body, self.typed_pointer(Some(whole), null)?);
                let (base, offset) = whole.part_at::<()>(&FieldOffset::Loaded(field)).loadable()?;
                return Some(body.address(base, offset));
            }
            Some(Origin::Nullable(pointer)) => pointer,
            Some(Origin::Target(field)) => body.load(Size::DW, Base::Reg(self.typed_pointer(Some(field), null)?), 0),
        };
        self.require(
            Cmp::Ne,
            IntTy::U64.with(Operand::Reg(pointer)),
            IntTy::U64.of(0),
            null,
        )?;
        Some(pointer)
    }

    /// The same place, with its own address.
    pub(super) fn located(&self, foreign: Foreign) -> Foreign {
        Foreign::at(
            foreign.ty,
            self.remote(foreign).address().used(),
            foreign.access,
        )
    }

    pub(super) fn foreign_field(&mut self, foreign: Foreign, member: &Member) -> Foreign {
        let whole = self.located(foreign);
        match foreign.ty {
            Ty::Kernel { name, .. } => {
                let field =
                    FieldAccess::new(name, member.name, member.shape).of_enum(member.enumeration);
                Foreign {
                    ty: member.ty,
                    field: Some(field),
                    origin: foreign
                        .origin
                        .map(|whole| self.origin(Origin::Field(whole, field))),
                    ..whole
                }
            }
            _ => self.displaced(whole, member.ty, Operand::Const(member.offset as u64)),
        }
    }

    pub(super) fn foreign_element(&self, array: Foreign, ty: Ty, index: Operand) -> Foreign {
        let bytes = match ty {
            Ty::Kernel { name, .. } => Operand::Reg(
                self.body
                    .kernel_fact(KernelFact::Size(name), i32::MAX as u64),
            ),
            _ => Operand::Const(ty.bytes() as u64),
        };
        let distance = alu(self.body, Width::W64, AluOp::Mul, index, bytes);
        self.displaced(self.located(array), ty, distance)
    }

    fn displaced(&self, from: Foreign, ty: Ty, distance: Operand) -> Foreign {
        let address = alu(self.body, Width::W64, AluOp::Add, from.address, distance);
        Foreign::at(ty, address, from.access)
    }

    pub(super) fn read_foreign(&mut self, foreign: Foreign) -> Option<Value> {
        let (body, ty, from) = (self.body, foreign.ty, self.remote(foreign));
        match (ty, foreign.field) {
            (Ty::Int(int), Some(field)) => {
                Some(Value::Int(self.normal(int, from.integer(field).0.used())))
            }
            _ if ty.bytes() == 0 => self.fail("a kernel struct can't be copied: read its fields"),
            (_, field) => {
                let (bytes, buffer) = (ty.bytes() as u64, body.key_buffer(ty.bytes() as u32, true));
                let memory = stack(ty, buffer);
                let into = Arg::Address(memory.base, 0);
                match field {
                    Some(
                        field @ FieldAccess {
                            shape: Shape::Array(..),
                            ..
                        },
                    ) => from.fetch_array(field, into, bytes),
                    _ => from.fetch(into, Operand::Const(bytes)),
                };
                let mut value = self.read(&Place::Memory(memory))?;
                if let Value::Ref(target) = &mut value
                    && let Place::Foreign(target) = &mut **target
                {
                    target.origin = foreign
                        .origin
                        .map(|field| self.origin(Origin::Target(field)));
                }
                Some(value)
            }
        }
    }
}
