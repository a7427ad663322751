//! Lists the open files, as `lsof` does. A row is the process id, and the path with its zero byte:
//! `bpftool iter pin files.o /sys/fs/bpf/files && strings /sys/fs/bpf/files`.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(OpenFiles)]
pub(crate) mod bpf {
    use bpf_asm::helper;
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct task_struct {
        tgid: u32,
    }

    #[derive(Kernel)]
    struct file {
        f_path: path,
    }

    #[derive(Kernel)]
    struct path {}

    const PATH_MAX: usize = 4096;

    /// A row doesn't fit on the stack. Readers share this memory, so only one may read at a time.
    const SCRATCH: Array<[u8; 4 + PATH_MAX]> = Array::per_cpu("scratch", 1);
    const D_PATH: KernelFunction<(&path, &mut [u8]), i64> = KernelFunction::helper(helper::D_PATH);

    /// For all processes, or for one.
    #[program(Iter("task_file"))]
    pub(crate) fn open_files(ctx: &Ctx<Iter>, only: Option<u32>) {
        let process = ctx.object::<task_struct>(1)?.tgid;
        if only.is_some_and(|only| process != only) {
            return;
        }
        let row = SCRATCH.get_mut(0)?;
        *part_mut(row, 0) = process;
        let len = D_PATH.call((&ctx.object::<file>(3)?.f_path, &mut row[4..]));
        if len >= 0 {
            ctx.output_slice(&row[..4 + len as usize]);
        }
    }
}
