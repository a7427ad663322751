//! Reports each program that starts. An event is only as long as its text: the process id, then the
//! parent's name, the program's file and its arguments, each with a zero byte. The file's name is
//! cut at 256 bytes, and the arguments at 2,048 together.
//!
//! `cargo run -p bpf-asm --example execsnoop execsnoop.o && bpf-asm load execsnoop.o`

#[path = "headers/layouts.rs"]
mod layouts;

use bpf_asm::builder::{Array, BuildError, Pointer, RawTracepoint, RingBuf, program as write};
use bpf_asm::program::Program;
use bpf_asm::{kernel, layout};

kernel! {
    /// A thread.
    struct Task: task_struct {
        tgid: u32,
        comm: [u8; 16],
        real_parent: Pointer<Task>,
        mm: Pointer<Memory>,
    }
    /// The memory of a process.
    struct Memory: mm_struct {
        arg_start: u64,
        arg_end: u64,
    }
    /// A program that is being started.
    struct Binary: linux_binprm {
        filename: Pointer<u8>,
    }
}

const NAME_BYTES: usize = 16;
const FILE_BYTES: usize = 256;
const ARGUMENT_BYTES: usize = 2048;

layout! {
    /// The longest event.
    struct Event: 2324 bytes {
        0 => process: u32,
        4 => text: [u8; NAME_BYTES + FILE_BYTES + ARGUMENT_BYTES],
    }
}

/// An event doesn't fit on the stack.
const SCRATCH: Array<Event> = Array::per_cpu("scratch", 1);
const EVENTS: RingBuf = RingBuf::new("events", 1 << 20);

/// Builds the program, for all processes or for the children of one.
///
/// # Errors
/// None for any parent.
pub(crate) fn program(only: Option<u32>) -> Result<Program, BuildError> {
    write(RawTracepoint("sched_process_exec"), "execsnoop", |f| {
        let done = || f.ret(0);
        let task = f.current_task::<Task>();
        let parent = task.follow(Task::real_parent);
        if let Some(only) = only {
            f.require(parent.load(Task::tgid).eq(only), done);
        }
        let event = SCRATCH.lookup(f, 0, done);
        event.store(Event::process, f.current_process());

        let end = f.var(Event::text.offset() as u64);
        let name = event.at_offset::<[u8; NAME_BYTES]>(end, done);
        let copied = parent.part(Task::comm).copy_text(name);
        f.if_(copied.is_negative(), done);
        end.set(end + copied.cast::<u64>());

        let file = f.kernel::<Binary>(f.argument(2)).follow(Binary::filename);
        let copied = file.copy_text(event.at_offset::<[u8; FILE_BYTES]>(end, done));
        f.if_(copied.is_negative(), done);
        end.set(end + copied.cast::<u64>());

        let memory = task.follow(Task::mm);
        let start = memory.load(Memory::arg_start);
        let len = memory.load(Memory::arg_end) - start;
        let len = f.choose(len.lt(ARGUMENT_BYTES as u64), len, ARGUMENT_BYTES as u64);
        f.if_(len.gt(0), || {
            let room = event.at_offset::<[u8; ARGUMENT_BYTES]>(end, done);
            let failed = f.user::<u8>(start).copy_bytes(room.prefix(len, done));
            f.if_(failed.eq(0), || end.set(end + len));
        });
        EVENTS.output(f, event.prefix(end, done), 0);
        done();
    })
}

#[allow(dead_code)] // when a test includes this file
fn main() -> Result<(), Box<dyn std::error::Error>> {
    layouts::write_or_print([program(None)?], (file!(), include_str!("execsnoop.rs")))
}
