//! Questions about the kernel's types, which the loader answers.

use super::body::Body;
use super::condition::Cond;
use super::function::Function;
use super::hooks::Kind;
use super::ir::{Arg, Base, Operand};
use super::kernel::KernelField;
use super::memory::Ptr;
use super::remote::Remote;
use super::scalar::{Cell, Int, Sealed};
use super::shaped::Shaped;
use super::value::{Val, Var};
use crate::insn::Size;
use crate::program::{FieldAccess, FieldFact, KernelFact, KernelVariant, Shape};

/// A part of the kernel's types that some kernels lack: a field or a variant.
pub trait KernelPart: Sealed {
    #[doc(hidden)]
    fn existence(self) -> KernelFact;
}

impl<S, T> KernelPart for KernelField<S, T> {
    fn existence(self) -> KernelFact {
        KernelFact::Field(self.access, FieldFact::Exists)
    }
}

impl Sealed for KernelVariant {}
impl KernelPart for KernelVariant {
    fn existence(self) -> KernelFact {
        KernelFact::HasVariant(self)
    }
}

impl<'f, K: Kind> Function<'f, K> {
    /// Whether the kernel has a field or a variant. The code behind such a condition may use it:
    /// the verifier doesn't look at code that this kernel never runs.
    ///
    /// ```
    /// use bpf_asm::builder::{RawTracepoint, program};
    ///
    /// bpf_asm::kernel! {
    ///     /// Linux 5.14 renamed a field.
    ///     struct Task: task_struct {
    ///         __state: u32,
    ///         state: i64,
    ///     }
    /// }
    ///
    /// let program = program(RawTracepoint("sched_switch"), "states", |f| {
    ///     let task = f.current_task::<Task>();
    ///     f.if_(f.kernel_has(Task::__state), || f.ret(task.load(Task::__state)));
    ///     f.ret(task.load(Task::state).cast::<u32>());
    /// })?;
    /// # Ok::<(), bpf_asm::builder::BuildError>(())
    /// ```
    #[track_caller]
    pub fn kernel_has(self, part: impl KernelPart) -> Cond<'f> {
        self.kernel_fact(part.existence(), 1).ne(0)
    }

    /// The length of a kernel struct in bytes.
    #[track_caller]
    pub fn kernel_size<S: Shaped>(self) -> Val<'f, u64> {
        const {
            assert!(
                matches!(S::SHAPE, Shape::Struct { .. }),
                "a struct of `kernel!`"
            )
        };
        match S::SHAPE {
            Shape::Struct { name, bytes: 0, .. } => {
                self.kernel_fact(KernelFact::Size(name), i32::MAX as u64)
            }
            known => self.value(known.bytes().into()),
        }
    }

    /// The value of a variant. Loaders refuse variants whose values have more than 32 bits.
    #[track_caller]
    pub fn kernel_value(self, variant: KernelVariant) -> Val<'f, u64> {
        self.kernel_fact(KernelFact::Value(variant), u64::MAX)
    }

    #[track_caller]
    fn kernel_fact(self, fact: KernelFact, max: u64) -> Val<'f, u64> {
        Val::new(self.body, Operand::Reg(self.body.kernel_fact(fact, max)))
    }
}

impl<'f, S> Remote<'f, S> {
    /// Reads an integer, as [`Remote::load`] does, but takes its highest bit as the sign exactly if
    /// `T` is signed.
    ///
    /// ```
    /// use bpf_asm::builder::{RawTracepoint, program};
    ///
    /// bpf_asm::kernel! {
    ///     struct Task: task_struct {
    ///         in_execve: u32,
    ///     }
    /// }
    ///
    /// let program = program(RawTracepoint("sched_switch"), "starting", |f| {
    ///     f.ret(f.current_task::<Task>().load_bits(Task::in_execve));
    /// })?;
    /// # Ok::<(), bpf_asm::builder::BuildError>(())
    /// ```
    #[track_caller]
    pub fn load_bits<T>(self, field: KernelField<S, T>) -> Val<'f, T>
    where
        T: Int + Shaped + Cell<Value = T>,
    {
        let (word, _) = self.part(field).integer_word(field.access);
        let bits = field_bits(word, field.access);
        let right = field_fact(self.body, field.access, FieldFact::RightShift);
        if T::SIGNED {
            (bits.cast::<i64>() >> right.cast::<i64>()).cast()
        } else {
            (bits >> right).cast()
        }
    }

    /// The value of the integer field that is here, with the size, the bits and the sign that it has
    /// in the kernel; and 0 or a negative error.
    #[track_caller]
    pub(super) fn integer(self, access: FieldAccess) -> (Val<'f, u64>, Val<'f, i64>) {
        let body = self.body;
        let (word, failed) = self.integer_word(access);
        let bits = field_bits(word, access);
        let right = field_fact(body, access, FieldFact::RightShift);
        let value = Var::new(body, bits.used());
        let (unsigned, signed, join) = (body.block(), body.block(), body.block());
        let is_signed = field_fact(body, access, FieldFact::Signed).ne(0);
        is_signed.branch(signed, unsigned);
        body.begin(unsigned);
        value.set(bits >> right);
        body.jump(join);
        body.begin(signed);
        value.set((bits.cast::<i64>() >> right.cast::<i64>()).cast::<u64>());
        body.jump(join);
        body.begin(join);
        (value.get(), failed)
    }

    /// The integer that contains the field that is here, and 0 or a negative error.
    #[track_caller]
    fn integer_word(self, access: FieldAccess) -> (Val<'f, u64>, Val<'f, i64>) {
        let body = self.body;
        let Some((base, offset)) = self.loadable() else {
            let place = Base::Stack(body.key_buffer(8, true));
            body.store(Size::DW, place, 0, Operand::Const(0));
            let bytes = field_fact(body, access, FieldFact::Bytes);
            let failed = self.fetch(Arg::Address(place, 0), bytes.used());
            return (Val::loaded(body, body.load(Size::DW, place, 0)), failed);
        };
        // The verifier knows the size, and removes the other loads.
        let bytes = field_fact(body, access, FieldFact::Bytes);
        let (word, join) = (body.fresh_variable(false, u64::MAX), body.block());
        for size in [Size::B, Size::H, Size::W] {
            let (this, other) = (body.block(), body.block());
            bytes.eq(u64::from(size.bytes())).branch(this, other);
            body.begin(this);
            body.copy(word, Operand::Reg(body.load(size, base, offset)));
            body.jump(join);
            body.begin(other);
        }
        body.copy(word, Operand::Reg(body.load(Size::DW, base, offset)));
        body.jump(join);
        body.begin(join);
        let word = Val::new(body, Operand::Reg(word));
        (word, Val::new(body, Operand::Const(0)))
    }

    /// Copies the array field that is here. If the kernel's is shorter, zeros follow it.
    #[track_caller]
    pub(super) fn copy_array<T>(self, access: FieldAccess, into: Ptr<'f, T>) -> Val<'f, i64> {
        self.fetch_array(access, into.argument(self.body), size_of::<T>() as u64)
    }

    /// [`Remote::copy_array`] to `declared` bytes at an address.
    #[track_caller]
    pub(super) fn fetch_array(self, access: FieldAccess, into: Arg, declared: u64) -> Val<'f, i64> {
        let body = self.body;
        let bytes = Var::<u64>::new(body, Operand::Const(declared));
        let actual = field_fact(body, access, FieldFact::Bytes);
        let (shorter, join) = (body.block(), body.block());
        // A flexible array has no length of its own.
        (actual.ne(0) & actual.lt(declared)).branch(shorter, join);
        body.begin(shorter);
        // A failed read clears its destination.
        let null = Remote::<S>::null(body);
        null.fetch(into, Operand::Const(declared));
        bytes.set(field_fact(body, access, FieldFact::Bytes));
        body.jump(join);
        body.begin(join);
        self.fetch(into, bytes.get().used())
    }
}

#[track_caller]
fn field_fact(body: &Body, access: FieldAccess, fact: FieldFact) -> Val<'_, u64> {
    let fact = body.kernel_fact(KernelFact::Field(access, fact), i32::MAX as u64);
    Val::new(body, Operand::Reg(fact))
}

/// A field's bits at the upper end of a word.
#[track_caller]
fn field_bits(word: Val<'_, u64>, access: FieldAccess) -> Val<'_, u64> {
    word << field_fact(word.body, access, FieldFact::LeftShift)
}
