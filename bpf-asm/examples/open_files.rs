//! Lists the open files, as `lsof` does: an iterator that gets each path from `bpf_d_path`. A row
//! is the process id, and the path with its zero byte.
//!
//! `cargo run -p bpf-asm --example open_files files.o && bpftool iter pin files.o /sys/fs/bpf/files
//! && strings /sys/fs/bpf/files`

#[path = "headers/layouts.rs"]
mod layouts;

use bpf_asm::builder::{Array, BuildError, Iter, program as write};
use bpf_asm::helper::D_PATH;
use bpf_asm::program::Program;
use bpf_asm::{kernel, layout};

kernel! {
    /// A thread.
    struct Task: task_struct {
        tgid: u32,
    }
    /// An open file.
    struct File: file {
        f_path: Path,
    }
    /// Its mount and directory entry.
    struct Path: path {}
}

const PATH_MAX: usize = 4096;

layout! {
    /// The longest row.
    struct Row: 4100 bytes {
        0 => process: u32,
        4 => path: [u8; PATH_MAX],
    }
}

/// A row doesn't fit on the stack. Readers share this memory, so only one may read at a time.
const SCRATCH: Array<Row> = Array::per_cpu("scratch", 1);

/// Builds the program, for all processes or for one.
///
/// # Errors
/// None for any process.
pub(crate) fn program(only: Option<u32>) -> Result<Program, BuildError> {
    write(Iter("task_file"), "open_files", |f| {
        let done = || f.ret(0);
        let process = f.object::<Task>(1, done).load(Task::tgid);
        if let Some(only) = only {
            f.require(process.eq(only), done);
        }
        let row = SCRATCH.lookup(f, 0, done);
        row.store(Row::process, process);
        let path = f.object::<File>(3, done).part(File::f_path);
        let len = f.helper(D_PATH, (path, row.at(Row::path), PATH_MAX as u32));
        f.if_(len.is_negative(), done);
        let len = Row::path.offset() as u64 + len.cast::<u64>();
        f.output(row.prefix(len, done));
        done();
    })
}

#[allow(dead_code)] // when a test includes this file
fn main() -> Result<(), Box<dyn std::error::Error>> {
    layouts::write_or_print([program(None)?], (file!(), include_str!("open_files.rs")))
}
