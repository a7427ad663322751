//! Reading the kernel's structs, whose offsets the loader fills in.

use super::value::{Foreign, Member, Place, Ty, Value};
use super::writer::{Writer, stack};
use crate::builder::arithmetic::alu;
use crate::builder::ir::{Arg, Operand};
use crate::builder::remote::{Access, FieldOffset, Remote};
use crate::insn::{AluOp, Size, Width};
use crate::program::{FieldAccess, KernelFact, Shape};

impl Foreign {
    pub(super) fn at(ty: Ty, address: Operand, access: Access) -> Foreign {
        Foreign {
            ty,
            address,
            access,
            field: None,
        }
    }
}

impl<'f> Writer<'f> {
    fn remote(&self, foreign: Foreign) -> Remote<'f, ()> {
        let whole = Remote::at(self.body, foreign.address, foreign.access);
        foreign
            .field
            .map_or(whole, |field| whole.part_at(&FieldOffset::Loaded(field)))
    }

    /// The same place, with its own address.
    pub(super) fn located(&self, foreign: Foreign) -> Foreign {
        Foreign::at(
            foreign.ty,
            self.remote(foreign).address().used(),
            foreign.access,
        )
    }

    pub(super) fn foreign_field(&self, foreign: Foreign, member: &Member) -> Foreign {
        let whole = self.located(foreign);
        match foreign.ty {
            Ty::Kernel { name, .. } => {
                let field = Some(FieldAccess::new(name, member.name, member.shape));
                Foreign {
                    ty: member.ty,
                    field,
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

    /// A helper reads it, since the verifier allows loads only at the offsets of members.
    fn displaced(&self, from: Foreign, ty: Ty, distance: Operand) -> Foreign {
        let address = alu(self.body, Width::W64, AluOp::Add, from.address, distance);
        Foreign::at(ty, address, Access::Kernel)
    }

    pub(super) fn read_foreign(&mut self, foreign: Foreign) -> Option<Value> {
        let (body, ty, from) = (self.body, foreign.ty, self.remote(foreign));
        match (ty, foreign.field, from.loadable()) {
            (Ty::Int(int), Some(field), _) => {
                Some(Value::Int(self.normal(int, from.integer(field).0.used())))
            }
            (Ty::Ref(target), _, Some((base, offset))) => {
                let pointer = body.load(Size::DW, base, offset);
                // The verifier knows only pointers to structs.
                let is_known = matches!(target(), Ty::Kernel { .. });
                let access = if is_known {
                    Access::Known
                } else {
                    Access::Kernel
                };
                Some(Value::reference(Place::Foreign(Foreign::at(
                    target(),
                    Operand::Reg(pointer),
                    access,
                ))))
            }
            _ if ty.bytes() == 0 => self.fail("a kernel struct can't be copied: read its fields"),
            (_, field, _) => {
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
                self.read(&Place::Memory(memory))
            }
        }
    }
}
