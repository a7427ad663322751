//! Perf events, and stack traces.

use super::definition::definition;
use crate::builder::content::{InMemory, Role};
use crate::builder::function::Function;
use crate::builder::helpers::map_arguments;
use crate::builder::hooks::Kind;
use crate::builder::ir::{Arg, Operand};
use crate::builder::value::{IntoVal, Val};
use crate::helper;
use crate::program::{MapDef, MapType};

/// Flags of [`PerfEventArray::output`]: the event of the CPU that runs the program.
pub const BPF_F_CURRENT_CPU: u64 = 0xffff_ffff;

/// One event per CPU, which user space opens and reads: `BPF_MAP_TYPE_PERF_EVENT_ARRAY`. A
/// [`RingBuf`](super::RingBuf) is simpler where the kernel has it.
#[derive(Clone, Copy, Debug)]
pub struct PerfEventArray {
    name: &'static str,
    cpus: u32,
}

impl PerfEventArray {
    /// Events of this many CPUs. For 0, loaders use the machine's number of CPUs.
    #[must_use]
    pub const fn new(name: &'static str, cpus: u32) -> PerfEventArray {
        PerfEventArray { name, cpus }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        definition(self.name, MapType::PerfEventArray, [4, 4], self.cpus, 0)
    }

    /// Sends an `S`: `bpf_perf_event_output`. `flags` is [`BPF_F_CURRENT_CPU`], or the number of a
    /// CPU. Returns 0 or a negative error.
    #[track_caller]
    pub fn output<'f, S, K: Kind>(
        &self,
        f: Function<'f, K>,
        data: impl InMemory<'f, S>,
        flags: impl IntoVal<'f, u64>,
    ) -> Val<'f, i64> {
        let flags = flags.operand(f.body);
        let context = Arg::Value(f.context());
        let map = Arg::Map(f.body.map(self.definition()));
        let [data, len] = data.sized(f.body, Role::Value);
        let arguments = vec![context, map, Arg::Value(flags), data, len];
        let result = f.body.helper(helper::PERF_EVENT_OUTPUT, arguments);
        Val::new(f.body, Operand::Reg(result))
    }
}

/// Call stacks, each with a number: `BPF_MAP_TYPE_STACK_TRACE`.
#[derive(Clone, Copy, Debug)]
pub struct StackTraces {
    name: &'static str,
    entries: u32,
}

/// The longest call stack (PERF_MAX_STACK_DEPTH).
pub(in crate::builder) const DEPTH: usize = 127;

impl StackTraces {
    /// A map for this many call stacks, of at most 127 addresses each.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> StackTraces {
        StackTraces { name, entries }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        definition(
            self.name,
            MapType::StackTrace,
            [4, 8 * DEPTH],
            self.entries,
            0,
        )
    }

    /// The number of the current call stack, or a negative error: `bpf_get_stackid`. `flags` is the
    /// number of functions to leave out, and
    /// [`BPF_F_USER_STACK`](crate::builder::BPF_F_USER_STACK).
    #[track_caller]
    pub fn id<'f, K: Kind>(&self, f: Function<'f, K>, flags: u64) -> Val<'f, i64> {
        let map = self.definition();
        let flags = Arg::Value(Operand::Const(flags));
        let arguments = vec![Arg::Value(f.context()), Arg::Map(f.body.map(map)), flags];
        let id = f.body.helper(helper::GET_STACKID, arguments);
        Val::new(f.body, Operand::Reg(id))
    }
}

map_arguments! { PerfEventArray, StackTraces }
