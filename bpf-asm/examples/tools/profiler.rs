//! Counts samples by thread name and call stacks, for a flame graph.

#[bpf_asm::tool(Profiler)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    /// A key of `STACKS`.
    #[derive(Clone, Copy, Data, Equal)]
    #[repr(transparent)]
    pub(crate) struct StackId(pub(crate) u32);

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Sample {
        pub(crate) name: [u8; 16],
        pub(crate) kernel: StackId,
        pub(crate) user: StackId,
    }

    const MISSING: StackId = StackId(u32::MAX);
    pub(crate) const STACKS: StackTraces = StackTraces::new("stacks", 4096);
    pub(crate) const SAMPLES: Hash<Sample, u64> = Hash::new("samples", 16384);

    #[function]
    fn stack(ctx: &Ctx<PerfEvent>, flags: u64) -> StackId {
        STACKS.capture(ctx, flags).map_or(MISSING, |id| StackId(id))
    }

    #[program(PerfEvent)]
    pub(crate) fn profiler(ctx: &Ctx<PerfEvent>) {
        let name = current_name();
        if name.starts_with(b"swapper/") {
            return;
        }
        let (kernel, user) = (stack(ctx, 0), stack(ctx, BPF_F_USER_STACK));
        if kernel == MISSING && user == MISSING {
            warn!("no call stack for {name} on CPU {}", cpu());
        }
        atomic_add(SAMPLES.get_or_zeroed(&Sample { name, kernel, user })?, 1);
    }
}
