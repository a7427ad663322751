//! The functions that programs of any hook can call. A hook that lacks a helper is a `BuildError`.

use super::bridge::{Lift, Lower};
use super::callee::{Bpf, Code, native};
use super::copies::Region;
use super::foreign::Origin;
use super::types::{Data, Int, Kernel, Typed};
use super::value::{Foreign, IntTy, Place, Value};
use super::writer::{Ways, Writer, stack};
use crate::builder::ir::{Base, Op, Operand};
use crate::builder::remote::Access;
use crate::builder::{Ptr, Val};
use crate::insn::AtomicOp;
use crate::program::{FieldFact, KernelFact};

macro_rules! plain {
    ($($name:ident -> $result:ty;)*) => {$(
        #[doc = concat!("[`Function::", stringify!($name), "`](crate::builder::Function::", stringify!($name), ").")]
        pub fn $name() -> Bpf<$result, impl Code> {
            native!(|writer| Lift::<$result>::lift(writer.function().$name(), writer))
        }
    )*};
}
plain! {
    cpu -> u32;
    current_cgroup -> u64;
    current_group -> u32;
    current_process -> u32;
    current_thread -> u32;
    current_user -> u32;
    ktime_boot_ns -> u64;
    jiffies -> u64;
    ktime_tai_ns -> u64;
    ktime_ns -> u64;
    random_u32 -> u32;
}

/// The name of the current thread, padded with zeros.
pub fn current_name() -> Bpf<[u8; 16], impl Code> {
    native!(|writer| {
        let memory = stack(<[u8; 16]>::TY, writer.body.key_buffer(16, true));
        writer
            .function()
            .current_name(Ptr::new(writer.body, memory.base, 0));
        let name = writer.read(&Place::Memory(memory))?;
        Some(writer.way(name))
    })
}

/// The current thread, as a `task_struct`.
pub fn current_task<T: Kernel>() -> Bpf<&'static T, impl Code + use<T>> {
    native!(|writer| writer
        .object(T::TY, Origin::CurrentTask)
        .map(|task| writer.way(task)))
}

/// The kernel's `T` at an address. Memory that can't be read reads as 0.
pub fn kernel<T: Kernel>(_address: u64) -> Bpf<&'static T, impl Code + use<T>> {
    native!(|writer, address| {
        let address = u64::lower(writer, address);
        let object = Foreign::at(T::TY, address.used(), Access::Kernel);
        Some(writer.way(Value::reference(Place::Foreign(object))))
    })
}

/// The address of a kernel struct or of its field, or the value of a pointer in it: 0 for null.
pub fn address<T: Typed>(_of: &T) -> Bpf<u64, impl Code + use<T>> {
    native!(|writer, of| {
        let Place::Foreign(foreign) = writer.deref(Place::Fixed(of.clone()))? else {
            return writer.fail(
                "only the kernel's memory has an address in programs: pass the reference itself",
            );
        };
        // The verifier allows no arithmetic on a pointer, but a helper's copy of one is a number.
        let located = writer.located(foreign);
        if located.access != Access::Known {
            return Some(writer.way(Value::Int(IntTy::U64.with(located.address))));
        }
        let memory = stack(u64::TY, writer.body.key_buffer(8, false));
        writer.write(
            &Place::Memory(memory),
            Value::Int(IntTy::U64.with(located.address)),
        )?;
        let slot = Operand::Reg(writer.body.address(memory.base, 0));
        let number = writer.read_foreign(Foreign::at(u64::TY, slot, Access::Kernel))?;
        Some(writer.way(number))
    })
}

/// Whether the running kernel has a field: `kernel_has(&task.__state)`. The code behind this
/// condition may read it.
pub fn kernel_has<T: Typed>(_field: &T) -> Bpf<bool, impl Code + use<T>> {
    native!(|writer, field| {
        let Place::Foreign(Foreign {
            field: Some(field), ..
        }) = writer.deref(Place::Fixed(field.clone()))?
        else {
            return writer.fail("name a field of a kernel struct: `kernel_has(&task.__state)`");
        };
        let exists = writer
            .body
            .kernel_fact(KernelFact::Field(field, FieldFact::Exists), 1);
        Lift::<bool>::lift(
            Val::<u64>::new(writer.body, Operand::Reg(exists)).ne(0),
            writer,
        )
    })
}

macro_rules! reads {
    ($($memory:ident $data:ident $text:ident $whose:literal;)*) => {$(
        #[doc = concat!("Copies from ", $whose, " memory. Gives false, and zeros, if that can't be read.")]
        pub fn $data<T: Data>(_into: &mut T, _address: u64) -> Bpf<bool, impl Code + use<T>> {
            native!(|writer, into, address| {
                let (into, address) = (writer.destination::<T>(into), u64::lower(writer, address));
                let from = writer.function().$memory::<T>(address);
                writer.succeeded(from.fetch(into.argument(writer.body), Operand::Const(size_of::<T>() as u64)))
            })
        }

        #[doc = concat!("Copies a C string from ", $whose, " memory, cut to fit.")]
        /// Gives the number of bytes with the final 0, or `None` if it can't be read.
        pub fn $text<const N: usize>(_into: &mut [u8; N], _address: u64) -> Bpf<Option<usize>, impl Code + use<N>> {
            native!(|writer, into, address| {
                let (into, address) = (writer.destination::<[u8; N]>(into), u64::lower(writer, address));
                Some(writer.counted(writer.function().$memory::<u8>(address).copy_text(into)))
            })
        }
    )*};
}
reads! {
    kernel read_kernel read_kernel_text "the kernel's";
    user read_user read_user_text "the current process's";
}

/// An integer of 32 or 64 bits.
#[diagnostic::on_unimplemented(
    message = "atomic operations need 32 or 64 bits, and this is `{Self}`"
)]
pub trait Atomic: Int {}
impl Atomic for u32 {}
impl Atomic for u64 {}
impl Atomic for i32 {}
impl Atomic for i64 {}

/// Adds atomically. `+=` loses updates if other CPUs change the number too.
pub fn atomic_add<T: Atomic>(_to: &mut T, _amount: T) -> Bpf<(), impl Code + use<T>> {
    native!(|writer, to, amount| writer.atomic::<T>(AtomicOp::Add, to, amount, None))
}

/// Adds atomically, and gives the old number.
pub fn atomic_fetch_add<T: Atomic>(_to: &mut T, _amount: T) -> Bpf<T, impl Code + use<T>> {
    native!(|writer, to, amount| writer.atomic::<T>(AtomicOp::FetchAdd, to, amount, None))
}

/// Applies `&` atomically, and gives the old number.
pub fn atomic_fetch_and<T: Atomic>(_to: &mut T, _bits: T) -> Bpf<T, impl Code + use<T>> {
    native!(|writer, to, bits| writer.atomic::<T>(AtomicOp::FetchAnd, to, bits, None))
}

/// Applies `|` atomically, and gives the old number.
pub fn atomic_fetch_or<T: Atomic>(_to: &mut T, _bits: T) -> Bpf<T, impl Code + use<T>> {
    native!(|writer, to, bits| writer.atomic::<T>(AtomicOp::FetchOr, to, bits, None))
}

/// Applies `^` atomically, and gives the old number.
pub fn atomic_fetch_xor<T: Atomic>(_to: &mut T, _bits: T) -> Bpf<T, impl Code + use<T>> {
    native!(|writer, to, bits| writer.atomic::<T>(AtomicOp::FetchXor, to, bits, None))
}

/// Writes atomically, and gives the old number.
pub fn atomic_exchange<T: Atomic>(_to: &mut T, _new: T) -> Bpf<T, impl Code + use<T>> {
    native!(|writer, to, new| writer.atomic::<T>(AtomicOp::Exchange, to, new, None))
}

/// Writes `new` atomically if the number is `expected`, and gives the old number.
pub fn atomic_compare_exchange<T: Atomic>(
    _to: &mut T,
    _expected: T,
    _new: T,
) -> Bpf<T, impl Code + use<T>> {
    native!(|writer, to, expected, new| writer.atomic::<T>(
        AtomicOp::CompareExchange,
        to,
        new,
        Some(expected)
    ))
}

impl Writer<'_> {
    fn atomic<T: Atomic>(
        &mut self,
        op: AtomicOp,
        to: &Value,
        value: &Value,
        expected: Option<&Value>,
    ) -> Option<Ways> {
        let to = match self.referent(Place::Fixed(to.clone()))? {
            // On the stack, the verifier needs a constant and aligned offset. No other CPU sees the copy.
            place @ Place::Memory(memory)
                if matches!(memory.provenance.region, Region::Stack(_))
                    && (matches!(memory.base, Base::Reg(_))
                        || memory.widest(0, size_of::<T>()) < size_of::<T>()) =>
            {
                self.lend_copy(place)?
            }
            _ => self.lend(to, true)?,
        };
        let (body, value) = (self.body, self.int(value.clone())?);
        let expected = match expected {
            Some(expected) => Some(self.int(expected.clone())?.operand),
            None => None,
        };
        let (base, offset) = body.reachable(to.base, to.offset);
        let dst = (op != AtomicOp::Add).then(|| body.fresh(false, value.ty.mask()));
        let size = super::chunks::size(value.ty.bytes);
        body.emit(Op::Atomic {
            size,
            op,
            base,
            offset,
            src: value.operand,
            expected,
            dst,
        });
        Some(self.way(dst.map_or(Value::UNIT, |old| {
            Value::Int(value.ty.with(Operand::Reg(old)))
        })))
    }
}
