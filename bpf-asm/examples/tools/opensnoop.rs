//! Reports each `openat` with its path and its result.

#[bpf_asm::tool(Opensnoop)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    /// The record of a system call's entry or exit.
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Syscall {
        common: u64,
        number: i32,
        /// The arguments, or the result.
        words: [u64; 2],
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Open {
        pub(crate) process: u32,
        /// The descriptor, or a negative error.
        pub(crate) result: i32,
        pub(crate) name: [u8; 16],
        pub(crate) path: [u8; 256],
    }

    /// By thread: the address of the path. It is read at the exit, when its page is resident.
    const PATHS: Hash<u32, u64> = Hash::lru("paths", 10240);
    pub(crate) const OPENS: Events<Open> = Events::new("opens", 1 << 20);

    #[program(Tracepoint("syscalls/sys_enter_openat"))]
    pub(crate) fn enter(ctx: &Ctx<Tracepoint>) {
        PATHS.insert(&current_thread(), &ctx.record::<Syscall>().words[1]);
    }

    #[program(Tracepoint("syscalls/sys_exit_openat"))]
    pub(crate) fn exit(ctx: &Ctx<Tracepoint>) {
        let thread = current_thread();
        let path = *PATHS.get(&thread)?;
        PATHS.remove(&thread);
        let mut open = Open {
            process: current_process(),
            result: ctx.record::<Syscall>().words[0] as i32,
            name: current_name(),
            path: [0; 256],
        };
        read_user_text(&mut open.path, path);
        OPENS.send(&open);
    }
}
