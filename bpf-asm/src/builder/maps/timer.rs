//! Values with a timer.

use std::mem::offset_of;
use std::panic::Location;

use super::array::Array;
use super::hash::Hash;
use crate::builder::body::Body;
use crate::builder::body::Returned;
use crate::builder::compile;
use crate::builder::function::Function;
use crate::builder::hooks::Kind;
use crate::builder::ir::{Arg, Base, Operand, Terminator};
use crate::builder::memory::Ptr;
use crate::builder::shaped::Shaped;
use crate::builder::subprogram::new_subprogram;
use crate::builder::value::{IntoVal, Val};
use crate::helper;
use crate::program::{MapDef, Member, Shape, TIMER};
use crate::target::Feature;

/// `CLOCK_MONOTONIC`, the clock of [`Function::ktime_ns`].
pub(in crate::builder) const CLOCK_MONOTONIC: u64 = 1;

/// A value with a timer (`struct bpf_timer`) in front of it, for an [`Array`] or a hash: see
/// [`Hash::start_timer`].
#[repr(C, align(8))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timed<V> {
    timer: [u64; 2],
    /// The value.
    pub value: V,
}

impl<V: Shaped> Shaped for Timed<V> {
    const SHAPE: Shape = Shape::Struct {
        name: "Timed",
        bytes: size_of::<Timed<V>>() as u32,
        members: &[
            Member::new("timer", 0, TIMER_SHAPE),
            Member::new("value", offset_of!(Timed<V>, value) as u32, V::SHAPE),
        ],
    };
}

pub(in crate::builder) const TIMER_SHAPE: Shape = Shape::Struct {
    name: TIMER,
    bytes: 16,
    members: &[Member::new("__opaque", 0, <[u64; 2]>::SHAPE)],
};

impl<K, V> Hash<K, Timed<V>> {
    /// Calls a new subprogram with the key and the value of `entry` after this many nanoseconds:
    /// `bpf_timer_start`. If the entry's timer runs already, it begins anew. The timer of a deleted
    /// entry ends with it. Returns 0 or a negative error.
    ///
    /// ```
    /// use bpf_asm::builder::{Hash, Timed, XDP_PASS, xdp};
    /// use bpf_asm::fields;
    ///
    /// /// By source address: packets since it was last silent for ten seconds.
    /// const ACTIVE: Hash<u32, Timed<u64>> = Hash::new("active", 4096);
    ///
    /// let program = xdp("activity", |f| {
    ///     let packet = f.packet();
    ///     let source = packet.view::<u32>(26, || f.ret(XDP_PASS)).read();
    ///     let none = fields!(Timed<u64> { value: 0, .. });
    ///     let entry = ACTIVE.lookup_or_insert(f, source, none, || f.ret(XDP_PASS));
    ///     entry.value().atomic_add(1);
    ///     ACTIVE.start_timer(f, entry, 10_000_000_000, "forget", |f, source, _| {
    ///         ACTIVE.delete(f, source);
    ///     });
    ///     f.ret(XDP_PASS);
    /// })?;
    /// # Ok::<(), bpf_asm::builder::BuildError>(())
    /// ```
    #[track_caller]
    pub fn start_timer<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        entry: Ptr<'f, Timed<V>>,
        nanoseconds: impl IntoVal<'f, u64>,
        name: &str,
        write: impl for<'g> FnOnce(Function<'g, P>, Ptr<'g, K>, Ptr<'g, Timed<V>>),
    ) -> Val<'f, i64> {
        let nanoseconds = nanoseconds.operand(f.body);
        start(f, self.definition(), entry, nanoseconds, name, write)
    }
}

impl<V> Array<Timed<V>> {
    /// Calls a new subprogram with the index and the value of `entry` after this many nanoseconds,
    /// as [`Hash::start_timer`] does.
    #[track_caller]
    pub fn start_timer<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        entry: Ptr<'f, Timed<V>>,
        nanoseconds: impl IntoVal<'f, u64>,
        name: &str,
        write: impl for<'g> FnOnce(Function<'g, P>, Ptr<'g, u32>, Ptr<'g, Timed<V>>),
    ) -> Val<'f, i64> {
        let nanoseconds = nanoseconds.operand(f.body);
        start(f, self.definition(), entry, nanoseconds, name, write)
    }
}

impl<'f, V> Ptr<'f, Timed<V>> {
    /// The value behind the timer.
    #[track_caller]
    pub fn value(self) -> Ptr<'f, V> {
        self.at(crate::field!(Timed<V>, value))
    }

    /// Starts the timer again, with the subprogram that it had: `bpf_timer_start`. In that
    /// subprogram this makes it periodic. Returns 0 or a negative error.
    #[track_caller]
    pub fn restart_timer(self, nanoseconds: impl IntoVal<'f, u64>) -> Val<'f, i64> {
        let nanoseconds = nanoseconds.operand(self.body);
        start_again(self.body, self.argument(self.body), nanoseconds)
    }

    /// Stops the timer: `bpf_timer_cancel`. Returns 1 if it was running, 0 if not, or a negative
    /// error.
    #[track_caller]
    pub fn cancel_timer(self) -> Val<'f, i64> {
        let arguments = vec![self.argument(self.body)];
        let result = self.body.helper(helper::TIMER_CANCEL, arguments);
        Val::new(self.body, Operand::Reg(result))
    }
}

#[track_caller]
fn start<'f, P: Kind, K, V>(
    f: Function<'f, P>,
    map: MapDef,
    entry: Ptr<'f, Timed<V>>,
    nanoseconds: Operand,
    name: &str,
    write: impl for<'g> FnOnce(Function<'g, P>, Ptr<'g, K>, Ptr<'g, Timed<V>>),
) -> Val<'f, i64> {
    let (body, at) = (f.body, Location::caller());
    body.demand(Feature::Callback);
    // The arguments are the map, the key and the value. The kernel requires the result 0.
    let callback = new_subprogram(body, name, 3, Returned::of::<u64>(), |callback: &Body| {
        for pointer in &callback.arguments {
            callback.state.borrow_mut().regs[*pointer as usize].pointer = true;
        }
        let at_argument = |number: usize| Base::Reg(callback.arguments[number]);
        let key = Ptr::new(callback, at_argument(1), 0);
        let value = Ptr::new(callback, at_argument(2), 0);
        write(Function::of(callback), key, value);
        if callback.falls_through() {
            let nothing = Terminator::Return(Operand::Const(0));
            callback.on_line(at, || callback.end(nothing));
        }
    });
    compile::account(body, callback);
    let timer = entry.argument(body);
    let clock = Arg::Value(Operand::Const(CLOCK_MONOTONIC));
    // This fails if the timer was used before, which doesn't matter.
    let map = Arg::Map(body.map(map));
    body.helper(helper::TIMER_INIT, vec![timer, map, clock]);
    let arguments = vec![timer, Arg::Function(callback)];
    body.helper(helper::TIMER_SET_CALLBACK, arguments);
    start_again(body, timer, nanoseconds)
}

#[track_caller]
fn start_again(body: &Body, timer: Arg, nanoseconds: Operand) -> Val<'_, i64> {
    let flags = Arg::Value(Operand::Const(0));
    let arguments = vec![timer, Arg::Value(nanoseconds), flags];
    Val::new(
        body,
        Operand::Reg(body.helper(helper::TIMER_START, arguments)),
    )
}
