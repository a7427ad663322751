//! Reports each program that starts, with its parent.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(Execsnoop)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct task_struct {
        tgid: u32,
        comm: [u8; 16],
        real_parent: &'static task_struct,
    }

    #[derive(Kernel)]
    struct linux_binprm {
        filename: &'static u8,
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Exec {
        pub(crate) process: u32,
        pub(crate) parent: u32,
        pub(crate) name: [u8; 16],
        pub(crate) file: [u8; 128],
    }

    pub(crate) const EXECS: Events<Exec> = Events::new("execs", 1 << 20);

    #[program(TpBtf("sched_process_exec"))]
    pub(crate) fn execsnoop(ctx: &Ctx<TpBtf>) {
        let task = ctx.pointer::<task_struct>(0);
        let mut exec = Exec {
            process: task.tgid,
            parent: task.real_parent.tgid,
            name: task.comm,
            file: [0; 128],
        };
        let program = ctx.pointer::<linux_binprm>(2);
        read_kernel_text(&mut exec.file, address(program.filename));
        EXECS.send(&exec);
    }
}
