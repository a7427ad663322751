//! Lists the processes, as `ps` does, without `/proc`: `bpftool iter pin tasks.o /sys/fs/bpf/tasks &&
//! xxd -c 24 /sys/fs/bpf/tasks`.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(Tasks)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct task_struct {
        pid: u32,
        tgid: u32,
        comm: [u8; 16],
        real_parent: &'static task_struct,
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Row {
        pub(crate) process: u32,
        pub(crate) parent: u32,
        pub(crate) name: [u8; 16],
    }

    #[program(Iter("task"))]
    pub(crate) fn tasks(ctx: &Ctx<Iter>) {
        let task = ctx.object::<task_struct>(1)?;
        let process = task.tgid;
        // Each process has a row, and its other threads have none.
        if process == task.pid {
            ctx.output(&Row {
                process,
                parent: task.real_parent.tgid,
                name: task.comm,
            });
        }
    }
}
