//! The input of programs without a packet: those of probes, tracepoints and control groups.

use std::collections::BTreeMap;

use super::value::Value;
use crate::hook::registers;

/// An event, and the process that caused it.
///
/// ```
/// use bpf_asm::builder::{Kprobe, RingBuf, program};
/// use bpf_asm::harness::Harness;
/// use bpf_asm::interpreter::EventInput;
///
/// const NAMES: RingBuf = RingBuf::new("names", 4096);
///
/// let program = program(Kprobe("do_unlinkat"), "unlinks", |f| {
///     let name = f.stack::<[u8; 8]>();
///     name.write([0; 8]);
///     f.kernel::<u8>(f.argument(1)).copy_text(name);
///     NAMES.output(f, name, 0);
///     f.ret(0);
/// })?;
///
/// let harness = Harness::new([program])?;
/// let unlink = EventInput::call(&[0, 0xffff_8000]).with_memory(0xffff_8000, *b"a.txt\0");
/// harness.run("unlinks", unlink)?;
/// assert_eq!(harness.records("names")?, [b"a.txt\0\0\0"]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventInput {
    /// The program's context. A program can read and write all of it; a kernel allows some fields
    /// only.
    pub context: Vec<u8>,
    /// The id of the current process.
    pub process: u32,
    /// The id of the current thread.
    pub thread: u32,
    /// The user id of the process.
    pub user: u32,
    /// The group id of the process.
    pub group: u32,
    /// The name of the thread.
    pub name: String,
    /// The number that the loader passed when it attached the program.
    pub cookie: u64,
    /// The id of the process's cgroup.
    pub cgroup: u64,
    /// The address of the thread's `task_struct`, which also owns its task storage.
    pub task: u64,
    /// The cookie of the context's socket.
    pub socket: u64,
    /// The return addresses in the kernel, the innermost first. Without any, the stack can't be read.
    pub kernel_stack: Vec<u64>,
    /// The same in the process.
    pub user_stack: Vec<u64>,
    /// The signals that programs have sent to the process, each once.
    pub signals: Vec<u32>,
    /// Memory of the kernel or the process, by its address.
    memory: BTreeMap<u64, Vec<u8>>,
    /// Whether the context was made of registers, which only probes and perf events get.
    pub(crate) has_registers: bool,
}

/// An address in the kernel that no other thread has.
fn task_of(thread: u32) -> u64 {
    0xffff_0000_0000_0000 | u64::from(thread) << 16
}

impl EventInput {
    /// An event with this context: a tracepoint's record, or a struct of linux/bpf.h. Process 1
    /// causes it.
    #[must_use]
    pub fn new(context: impl Into<Vec<u8>>) -> EventInput {
        EventInput {
            context: context.into(),
            process: 1,
            thread: 1,
            name: "init".to_owned(),
            task: task_of(1),
            ..EventInput::default()
        }
    }

    /// An event with these arguments, for raw tracepoints, `fentry`, `fexit` and LSM.
    #[must_use]
    pub fn words(arguments: &[u64]) -> EventInput {
        let bytes = arguments.iter().flat_map(|word| word.to_ne_bytes());
        EventInput::new(bytes.collect::<Vec<u8>>())
    }

    /// A call of a function with these arguments, for probes. Arguments that no register holds are
    /// left out.
    #[must_use]
    pub fn call(arguments: &[u64]) -> EventInput {
        let places = registers::ARGUMENTS.iter().copied();
        EventInput::registers(places.zip(arguments.iter().copied()))
    }

    /// A system call with up to six arguments, for [`Ksyscall`](crate::builder::Ksyscall).
    #[must_use]
    pub fn syscall(arguments: &[u64]) -> EventInput {
        /// An address in the kernel for the registers of the process.
        const SAVED: u64 = 0xffff_c900_0000_3f58;
        let places = registers::SYSCALL_ARGUMENTS.iter().copied();
        let saved = EventInput::registers(places.zip(arguments.iter().copied()));
        EventInput::call(&[SAVED]).with_memory(SAVED, saved.context)
    }

    /// The return from a function with this result, for probes.
    #[must_use]
    pub fn returned(result: u64) -> EventInput {
        EventInput::registers([(registers::RESULT, result)])
    }

    fn registers(values: impl IntoIterator<Item = (i32, u64)>) -> EventInput {
        let mut context = vec![0; registers::BYTES];
        for (place, value) in values {
            let place = context.iter_mut().skip(place as usize);
            place
                .zip(value.to_ne_bytes())
                .for_each(|(to, from)| *to = from);
        }
        EventInput {
            has_registers: true,
            ..EventInput::new(context)
        }
    }

    /// The same, caused by this process and its first thread.
    #[must_use]
    pub fn by(self, process: u32, name: impl Into<String>) -> EventInput {
        EventInput {
            process,
            thread: process,
            name: name.into(),
            task: task_of(process),
            ..self
        }
    }

    /// The same, with memory at an address that the program reads by `kernel` or `user`.
    #[must_use]
    pub fn with_memory(mut self, address: u64, content: impl Into<Vec<u8>>) -> EventInput {
        self.memory.insert(address, content.into());
        self
    }

    /// The memory from an address to the end of its piece.
    pub(super) fn memory(&self, address: u64) -> &[u8] {
        let piece = self.memory.range(..=address).next_back();
        let rest = piece.and_then(|(start, content)| {
            let skipped = usize::try_from(address - start).ok()?;
            content.get(skipped..)
        });
        rest.unwrap_or_default()
    }

    fn place(&mut self, offset: i64, bytes: u8) -> Option<&mut [u8]> {
        let start = usize::try_from(offset).ok()?;
        self.context
            .get_mut(start..start.checked_add(bytes.into())?)
    }

    pub(super) fn load(&self, offset: i64, bytes: u8) -> Option<Value> {
        let start = usize::try_from(offset).ok()?;
        let field = self.context.get(start..start.checked_add(bytes.into())?)?;
        let mut word = [0; 8];
        word[..field.len()].copy_from_slice(field);
        Some(Value::Scalar(u64::from_le_bytes(word)))
    }

    pub(super) fn store(&mut self, offset: i64, bytes: u8, value: u64) -> Option<()> {
        let field = self.place(offset, bytes)?;
        field.copy_from_slice(&value.to_le_bytes()[..bytes.into()]);
        Some(())
    }
}
