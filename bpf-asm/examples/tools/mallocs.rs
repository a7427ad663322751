//! Where processes ask for memory: calls of `malloc` and their bytes, by process and call stack.

#[bpf_asm::tool(Mallocs)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Caller {
        pub(crate) process: u32,
        /// A key of `STACKS`, or `u32::MAX` if the stack couldn't be read.
        pub(crate) stack: u32,
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Allocated {
        pub(crate) calls: u64,
        pub(crate) bytes: u64,
    }

    pub(crate) const ALLOCATED: Hash<Caller, Allocated> = Hash::lru("allocated", 16384);
    pub(crate) const STACKS: StackTraces = StackTraces::new("stacks", 16384);

    /// The library's place is that of Debian on x86-64.
    #[program(Uprobe("/lib/x86_64-linux-gnu/libc.so.6:malloc"))]
    pub(crate) fn mallocs(ctx: &Ctx<Uprobe>) {
        let mut caller = Caller {
            process: current_process(),
            stack: u32::MAX,
        };
        if let Some(stack) = STACKS.capture(ctx, BPF_F_USER_STACK) {
            caller.stack = stack;
        }
        let allocated = ALLOCATED.get_or_zeroed(&caller)?;
        atomic_add(&mut allocated.calls, 1);
        atomic_add(&mut allocated.bytes, ctx.argument(0));
    }
}
