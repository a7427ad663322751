//! Whole structs and arrays from their fields and elements.

use std::fmt;
use std::marker::PhantomData;

use super::body::Body;
use super::content::{InMemory, Role};
use super::ir::{Arg, Base};
use super::memory::Ptr;
use super::parts::Parts;
use super::scalar::{Field, Sealed};

/// An `S` whose fields are constants, computed values, or copies of other memory. Made by
/// [`fields!`](crate::fields).
pub struct Fields<'f, S> {
    parts: Parts<'f>,
    of: PhantomData<fn() -> S>,
}

impl<S> fmt::Debug for Fields<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts.fmt(f)
    }
}

impl<'f, S> Fields<'f, S> {
    /// For [`fields!`](crate::fields).
    #[doc(hidden)]
    #[must_use]
    pub fn zeroed() -> Fields<'f, S> {
        Fields {
            parts: Parts::new(size_of::<S>()),
            of: PhantomData,
        }
    }

    /// For [`fields!`](crate::fields).
    #[doc(hidden)]
    #[must_use]
    #[track_caller]
    pub fn with<T>(mut self, field: Field<S, T>, value: impl InMemory<'f, T>) -> Fields<'f, S> {
        value.add_to(&mut self.parts, field.offset());
        self
    }
}

/// `fields!(Struct { field: value, .. })`: a whole struct for
/// [`Ptr::write`](crate::builder::Ptr::write), or for a key or a value of a map. Values are
/// constants, [`Val`](crate::builder::Val)s, or copies of memory by a
/// [`Ptr`](crate::builder::Ptr) or a [`View`](crate::builder::View). With `..` at the end, all
/// other bytes are 0. Without it, every field has to be there. Memory is read here, except
/// that a field of more than 256 bytes is read when the struct is written.
///
/// ```
/// use bpf_asm::builder::{BPF_ANY, Hash, XDP_PASS, xdp};
/// use bpf_asm::{fields, layout};
///
/// layout! {
///     struct Flow: 8 bytes {
///         0 => cpu: u32,
///         4 => queue: u32,
///     }
///     struct Count: 16 bytes {
///         0 => packets: u64,
///         8 => since: u64,
///     }
/// }
/// const COUNTS: Hash<Flow, Count> = Hash::new("counts", 64);
///
/// let program = xdp("queues", |f| {
///     let flow = fields!(Flow { cpu: f.cpu(), queue: f.rx_queue_index() });
///     let start = fields!(Count { since: f.ktime_ns(), .. });
///     let count = COUNTS.lookup_or_insert(f, flow, start, || f.ret(XDP_PASS));
///     count.at(Count::packets).atomic_add(1);
///     f.ret(XDP_PASS);
/// })?;
/// # Ok::<(), bpf_asm::builder::BuildError>(())
/// ```
#[macro_export]
macro_rules! fields {
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
    ($struct:path { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        // This never runs, but demands every field.
        let _ = || {
            type Whole = $struct;
            Whole { $($field: $crate::builder::any()),* }
        };
        $crate::builder::Fields::<$struct>::zeroed()
            $(.with($crate::field!($struct, $field), $crate::fields!(@value $field $($value)?)))*
    }};
    ($struct:path { $($field:ident $(: $value:expr)?,)* .. }) => {{
        let _ = |$struct { $($field: _,)* .. }: $struct| ();
        $crate::builder::Fields::<$struct>::zeroed()
            $(.with($crate::field!($struct, $field), $crate::fields!(@value $field $($value)?)))*
    }};
}

/// A value of any type, for code that only has to compile.
#[doc(hidden)]
#[must_use]
pub fn any<T>() -> T {
    unreachable!("`fields!` calls this in closures that never run")
}

impl<S> Sealed for Fields<'_, S> {}
impl<'f, S> InMemory<'f, S> for Fields<'f, S> {
    #[track_caller]
    fn address(self, body: &'f Body, role: Role) -> Arg {
        in_frame::<S>(self.parts, body, role)
    }

    fn add_to(self, parts: &mut Parts<'f>, at: usize) {
        parts.add(self.parts, at);
    }
}

impl<'f, T, V: InMemory<'f, T>, const N: usize> InMemory<'f, [T; N]> for [V; N] {
    #[track_caller]
    fn address(self, body: &'f Body, role: Role) -> Arg {
        let mut parts = Parts::new(size_of::<[T; N]>());
        self.add_to(&mut parts, 0);
        in_frame::<[T; N]>(parts, body, role)
    }

    #[track_caller]
    fn add_to(self, parts: &mut Parts<'f>, at: usize) {
        let mut at = at;
        for value in self {
            value.add_to(parts, at);
            at += size_of::<T>();
        }
    }
}

/// The address of these parts in the stack frame.
#[track_caller]
fn in_frame<'f, S>(parts: Parts<'f>, body: &'f Body, role: Role) -> Arg {
    let bytes = u32::try_from(size_of::<S>()).unwrap_or(u32::MAX);
    let place = Base::Stack(body.key_buffer(bytes, role == Role::Value));
    parts.store(Ptr::<S>::new(body, place, 0));
    Arg::Address(place, 0)
}
