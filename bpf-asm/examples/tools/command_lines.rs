//! Reports each program that starts, in an event that is only as long as its text: the process id,
//! then the parent's name, the program's file and its arguments, each with a zero byte. The file's
//! name is cut at 256 bytes, and the arguments at 2,048 together.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(CommandLines)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct task_struct {
        tgid: u32,
        comm: [u8; 16],
        real_parent: &'static task_struct,
        mm: &'static mm_struct,
    }

    #[derive(Kernel)]
    struct mm_struct {
        arg_start: u64,
        arg_end: u64,
    }

    #[derive(Kernel)]
    struct linux_binprm {
        filename: &'static u8,
    }

    const NAME_BYTES: usize = 16;
    const FILE_BYTES: usize = 256;
    const ARGUMENT_BYTES: usize = 2048;

    /// An event doesn't fit on the stack.
    const SCRATCH: Array<[u8; 4 + NAME_BYTES + FILE_BYTES + ARGUMENT_BYTES]> =
        Array::per_cpu("scratch", 1);
    pub(crate) const EVENTS: RingBuf = RingBuf::new("events", 1 << 20);

    /// For all processes, or for the children of one.
    #[program(RawTracepoint("sched_process_exec"))]
    pub(crate) fn command_lines(ctx: &Ctx<RawTracepoint>, only: Option<u32>) {
        let task = current_task::<task_struct>();
        let parent = task.real_parent;
        if only.is_some_and(|only| parent.tgid != only) {
            return;
        }
        let event = SCRATCH.get_mut(0)?;
        *part_mut(event, 0) = current_process();
        let name = part_mut::<[u8; NAME_BYTES], _>(event, 4);
        let end = 4 + read_kernel_text(name, address(&parent.comm))?.min(NAME_BYTES);

        let file = address(kernel::<linux_binprm>(ctx.argument(2)).filename);
        let (room, _) = split_as_mut::<[u8; FILE_BYTES]>(&mut event[end..])?;
        let end = end + read_kernel_text(room, file)?.min(FILE_BYTES);

        let memory = task.mm;
        let start = memory.arg_start;
        let len = ((memory.arg_end - start) as usize).min(ARGUMENT_BYTES);
        let has_arguments = read_user_slice(&mut event[end..end + len], start);
        EVENTS.send(&event[..if has_arguments { end + len } else { end }], 0);
    }
}
