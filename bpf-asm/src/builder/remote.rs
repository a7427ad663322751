//! Memory of the kernel and of processes, which a program can only read.

use std::marker::PhantomData;

use super::arithmetic::alu;
use super::body::Body;
use super::content::InMemory;
use super::function::Function;
use super::hooks::Kind;
use super::ir::{Arg, Base, Op, Operand, Reg};
use super::kernel::KernelField;
use super::memory::{Ptr, size};
use super::parts::Parts;
use super::scalar::{Cell, Field, Int, Sealed};
use super::scopes::Mark;
use super::shaped::Pointer;
use super::slices::Bytes;
use super::value::{IntoVal, Val};
use crate::helper;
use crate::insn::{AluOp, Size, Width};
use crate::program::{FieldAccess, FieldFact, KernelFact, Shape};

/// A field of an `S`, whose offset is fixed or filled in by the loader.
pub trait FieldOf<S>: Sealed {
    /// The field's type.
    type Type;
    /// Its offset.
    #[doc(hidden)]
    fn field_offset(self) -> FieldOffset;
}

/// The offset of a field.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub enum FieldOffset {
    /// A fixed offset in bytes.
    At(usize),
    /// An offset that the loader fills in.
    Loaded(FieldAccess),
}

impl<S, T> Sealed for Field<S, T> {}
impl<S, T> FieldOf<S> for Field<S, T> {
    type Type = T;

    fn field_offset(self) -> FieldOffset {
        FieldOffset::At(self.offset())
    }
}

impl<S, T> Sealed for KernelField<S, T> {}
impl<S, T> FieldOf<S> for KernelField<S, T> {
    type Type = T;

    fn field_offset(self) -> FieldOffset {
        FieldOffset::Loaded(self.access)
    }
}

/// The way to read the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// By loads. The verifier knows the pointer's type, and a load that fails reads 0.
    Known,
    /// By `bpf_probe_read_kernel`.
    Kernel,
    /// By `bpf_probe_read_user`, or by `bpf_copy_from_user` in a sleepable program.
    User,
}

/// An `S` at an address in the memory of the kernel or of a process. Memory that can't be read
/// reads as 0.
pub struct Remote<'f, S> {
    pub(super) body: &'f Body,
    address: Operand,
    /// Bytes from the address.
    offset: i32,
    access: Access,
    mark: Mark,
    of: PhantomData<fn() -> S>,
}

impl<S> Clone for Remote<'_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Remote<'_, S> {}

impl<'f, K: Kind> Function<'f, K> {
    /// A kernel struct `S` at a computed or loaded address. Each read calls a helper.
    #[track_caller]
    pub fn kernel<S>(self, address: impl IntoVal<'f, u64>) -> Remote<'f, S> {
        Remote::at(self.body, address.operand(self.body), Access::Kernel)
    }

    /// An `S` in the memory of the current process. Only a
    /// [`SleepableUprobe`](super::SleepableUprobe) can read a page that isn't resident.
    #[track_caller]
    pub fn user<S>(self, address: impl IntoVal<'f, u64>) -> Remote<'f, S> {
        Remote::at(self.body, address.operand(self.body), Access::User)
    }
}

impl<'f, S> Remote<'f, S> {
    pub(super) fn at(body: &'f Body, address: Operand, access: Access) -> Remote<'f, S> {
        Remote {
            body,
            address,
            offset: 0,
            access,
            mark: body.mark(),
            of: PhantomData,
        }
    }

    /// The target of a pointer whose type the verifier knows.
    pub(super) fn known(body: &'f Body, pointer: Reg) -> Remote<'f, S> {
        Remote::at(body, Operand::Reg(pointer), Access::Known)
    }

    /// Kernel memory that can't be read.
    pub(super) fn null(body: &'f Body) -> Remote<'f, S> {
        Remote::at(body, Operand::Const(0), Access::Kernel)
    }

    /// Its base and offset, if plain loads can read it.
    pub(super) fn loadable(self) -> Option<(Base, i32)> {
        match (self.access, self.address) {
            (Access::Known, Operand::Reg(base)) => Some((Base::Reg(base), self.offset)),
            _ => None,
        }
    }

    /// Its address as an argument of a helper.
    #[track_caller]
    pub(super) fn argument(self, body: &Body) -> Arg {
        Arg::Value(if body.owns(self.body) {
            self.whole_address()
        } else {
            Operand::Const(0)
        })
    }

    /// Its address.
    #[track_caller]
    pub fn address(self) -> Val<'f, u64> {
        Val::new(self.body, self.whole_address())
    }

    /// Reads a field. An integer of [`kernel!`](crate::kernel) is read as the kernel has it, also a
    /// bit field, and converted to the declared type as `as` does.
    #[track_caller]
    pub fn load<F: FieldOf<S>>(self, field: F) -> Val<'f, <F::Type as Cell>::Value>
    where
        F::Type: Cell,
    {
        let (size, offset) = (size::<F::Type>(), field.field_offset());
        let from = self.part_at::<F::Type>(&offset);
        if let FieldOffset::Loaded(access) = offset
            && matches!(access.shape, Shape::Int { .. })
        {
            return Val::normal(self.body, from.integer(access).0.used());
        }
        if let Some((base, offset)) = from.loadable() {
            return Val::loaded(self.body, self.body.load(size, base, offset));
        }
        let place = Base::Stack(self.body.key_buffer(size.bytes().into(), true));
        let bytes = Operand::Const(size.bytes().into());
        from.fetch(Arg::Address(place, 0), bytes);
        Val::loaded(self.body, self.body.load(size, place, 0))
    }

    /// The target of a pointer field.
    #[track_caller]
    pub fn follow<T: 'static, F: FieldOf<S, Type = Pointer<T>>>(self, field: F) -> Remote<'f, T> {
        let from = self.part(field);
        let target = if let Some((base, offset)) = from.loadable() {
            let pointer = self.body.load(Size::DW, base, offset);
            self.body.state.borrow_mut().regs[pointer as usize].pointer = true;
            Remote::known(self.body, pointer)
        } else {
            let whole = Field::<Pointer<T>, Pointer<T>>::whole();
            Remote::at(self.body, from.load(whole).used(), self.access)
        };
        self.body.expect_use(target.mark, self.mark, false);
        target
    }

    /// Copies a field. Returns 0, or a negative error, after which `into` is all zeros. Integers of
    /// [`kernel!`](crate::kernel) are converted as [`Remote::load`] does, and an array that is
    /// shorter in the kernel is padded with zeros.
    #[track_caller]
    pub fn copy<F: FieldOf<S>>(self, field: F, into: Ptr<'f, F::Type>) -> Val<'f, i64> {
        let offset = field.field_offset();
        let from = self.part_at::<F::Type>(&offset);
        let FieldOffset::Loaded(access) = offset else {
            return from.fill(into);
        };
        match access.shape {
            Shape::Int { bytes, .. } => {
                let (value, failed) = from.integer(access);
                match bytes {
                    1 => store_integer::<u8, _>(into, value),
                    2 => store_integer::<u16, _>(into, value),
                    4 => store_integer::<u32, _>(into, value),
                    _ => store_integer::<u64, _>(into, value),
                }
                failed
            }
            Shape::Array(..) => from.copy_array(access, into),
            _ => from.fill(into),
        }
    }

    /// Copies as many bytes from here as `into` has, a number that is computed at run time. Returns
    /// 0, or a negative error, after which `into` is all zeros.
    #[track_caller]
    pub fn copy_bytes(self, into: Ptr<'f, Bytes>) -> Val<'f, i64> {
        self.fill(into)
    }

    #[track_caller]
    fn fill<T>(self, into: Ptr<'f, T>) -> Val<'f, i64> {
        self.fetch(into.argument(self.body), into.len_in(self.body))
    }

    /// A part of it: a struct in a struct, or an array whose text is to be copied.
    #[track_caller]
    pub fn part<F: FieldOf<S>>(self, field: F) -> Remote<'f, F::Type> {
        self.part_at(&field.field_offset())
    }

    #[track_caller]
    pub(super) fn part_at<T>(self, offset: &FieldOffset) -> Remote<'f, T> {
        self.body.used(self.mark);
        let mut part = Remote::at(self.body, self.address, self.access);
        part.offset = self.offset;
        match *offset {
            FieldOffset::At(offset) => {
                let offset = i32::try_from(offset).unwrap_or(i32::MAX);
                part.offset = self.offset.saturating_add(offset);
            }
            FieldOffset::Loaded(access) => {
                let offset = Operand::Reg(self.body.kernel_fact(
                    KernelFact::Field(access, FieldFact::Offset),
                    i32::MAX as u64,
                ));
                part.address = self.displaced(self.whole_address(), offset);
                part.offset = 0;
            }
        }
        part
    }

    /// Copies the text from here to its terminating zero byte, which is copied too. The text is cut
    /// at the end of `into`. Returns the number of bytes, or a negative error. To append to a text,
    /// get `into` from [`Ptr::at_offset`].
    #[track_caller]
    pub fn copy_text<const N: usize>(self, into: Ptr<'f, [u8; N]>) -> Val<'f, i64> {
        let number = match self.access {
            Access::User => helper::PROBE_READ_USER_STR,
            Access::Known | Access::Kernel => helper::PROBE_READ_KERNEL_STR,
        };
        let into = into.argument(self.body);
        if self.access == Access::User && self.body.is_sleepable() {
            let from = self.whole_address();
            let copied = self.body.copy_text_sleeping(into, N as u64, from);
            return Val::new(self.body, Operand::Reg(copied));
        }
        let len = Arg::Value(Operand::Const(N as u64));
        let arguments = vec![into, len, Arg::Value(self.whole_address())];
        Val::new(self.body, Operand::Reg(self.body.helper(number, arguments)))
    }

    /// Its address as one operand.
    #[track_caller]
    fn whole_address(self) -> Operand {
        self.body.used(self.mark);
        if self.offset == 0 {
            return self.address;
        }
        let offset = Operand::Const(i64::from(self.offset).cast_unsigned());
        self.displaced(self.address, offset)
    }

    #[track_caller]
    fn displaced(self, address: Operand, by: Operand) -> Operand {
        if self.access != Access::Known {
            return alu(self.body, Width::W64, AluOp::Add, address, by);
        }
        let dst = self.body.fresh(true, u64::MAX);
        self.body.emit(Op::Alu {
            width: Width::W64,
            op: AluOp::Add,
            dst,
            a: address,
            b: by,
        });
        Operand::Reg(dst)
    }

    /// Copies this many bytes from here.
    #[track_caller]
    pub(super) fn fetch(self, into: Arg, bytes: Operand) -> Val<'f, i64> {
        let number = match self.access {
            Access::User if self.body.is_sleepable() => helper::COPY_FROM_USER,
            Access::User => helper::PROBE_READ_USER,
            Access::Known | Access::Kernel => helper::PROBE_READ_KERNEL,
        };
        let from = Arg::Value(self.whole_address());
        let arguments = vec![into, Arg::Value(bytes), from];
        Val::new(self.body, Operand::Reg(self.body.helper(number, arguments)))
    }
}

/// Writes the lower bits of a value to memory that has the size of a `T`.
#[track_caller]
fn store_integer<'f, T: Int + Cell<Value = T>, S>(into: Ptr<'f, S>, value: Val<'f, u64>) {
    let mut parts = Parts::new(size_of::<T>());
    InMemory::<T>::add_to(value.cast::<T>(), &mut parts, 0);
    parts.store(into);
}
