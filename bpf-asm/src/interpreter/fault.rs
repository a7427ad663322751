//! The reasons for a run without a result: a program that the verifier would refuse, or something
//! that the test's environment lacks.

use std::fmt;

use super::value::{Pointer, Region, Value};
use crate::insn::{Insn, Reg};
use crate::program::Line;

/// The end of a run that broke a rule: the rule, the instruction, and its Rust line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The broken rule.
    pub kind: FaultKind,
    /// The instruction that broke it.
    pub at: Box<Place>,
}

/// An instruction of a loaded program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The program.
    pub program: String,
    /// The instruction's number, in 8-byte slots as the verifier counts them.
    pub slot: usize,
    /// The instruction; None if the program ran past its end.
    pub insn: Option<Insn>,
    /// Its line in the Rust source, if known.
    pub line: Option<Line>,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.at, self.kind)
    }
}

impl std::error::Error for Fault {}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Line { file, line, column }) = self.line {
            write!(f, "{file}:{line}:{column}: ")?;
        }
        write!(f, "instruction {} of `{}`", self.slot, self.program)?;
        match &self.insn {
            Some(insn) => write!(f, ", `{insn}`"),
            None => Ok(()),
        }
    }
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FaultKind {
    /// A read of a register that was never written, or that a call clobbered.
    #[error("{0:?} holds nothing: write it first (calls clobber r1 to r5)")]
    UninitialisedRegister(Reg),
    /// A read of stack bytes that were never written.
    #[error("the stack at {0} was not written yet")]
    UninitialisedStack(Pointer),
    /// The frame pointer as a destination.
    #[error("r10 can't be written")]
    FramePointerWritten,
    /// A memory access through a number.
    #[error("{value} is no pointer")]
    NotAPointer {
        /// The number.
        value: Value,
    },
    /// A memory access through null.
    #[error("a null pointer: handle the look-up that found nothing")]
    NullPointer,
    /// The result of a look-up, used before it was compared with null.
    #[error("{0} comes from a look-up and was not compared with null")]
    UncheckedLookup(Pointer),
    /// An access that isn't entirely inside its region.
    #[error("{bytes} bytes at {pointer} are outside of it ({allowed})")]
    OutOfBounds {
        /// The address.
        pointer: Pointer,
        /// The access's length.
        bytes: u64,
        /// The allowed range.
        allowed: String,
    },
    /// A packet pointer from before a helper that moved the packet.
    #[error("{0} is from before a helper that moved the packet: load data and data_end again")]
    StalePacketPointer(Pointer),
    /// A pointer into the stack of a function that has returned.
    #[error("{0} points into the stack of a function that has returned")]
    DanglingStackPointer(Pointer),
    /// A record that was submitted or discarded.
    #[error("{0} was submitted or discarded before")]
    ClosedRecord(Pointer),
    /// An access that the region doesn't allow.
    #[error("{pointer} can't be {how}")]
    Forbidden {
        /// The address.
        pointer: Pointer,
        /// The attempted access, as a participle.
        how: &'static str,
    },
    /// A context field that doesn't exist, has another size, or isn't writable.
    #[error("the context has no {how} {bytes} bytes at offset {offset}")]
    ContextField {
        /// Bytes from its start.
        offset: i64,
        /// The access's length.
        bytes: u8,
        /// `readable` or `writable`.
        how: &'static str,
    },
    /// An access whose address has to be a multiple of its size.
    #[error("{bytes} bytes at {pointer} are not aligned")]
    Misaligned {
        /// The address.
        pointer: Pointer,
        /// The access's length.
        bytes: u8,
    },
    /// Arithmetic that would reveal an address, or whose result would be no pointer.
    #[error("this arithmetic can't be done with {0}")]
    PointerArithmetic(Pointer),
    /// A comparison of a pointer with a value that it can't be compared with.
    #[error("{0} and {1} can't be compared")]
    PointerComparison(Value, Value),
    /// A pointer written to memory that others can read.
    #[error("{pointer} would leak into {region}")]
    PointerLeak {
        /// The pointer.
        pointer: Pointer,
        /// The region that it was written to.
        region: Region,
    },
    /// A pointer returned from the program, or from a function that has to return a number.
    #[error("r0 must be a number here, not {0}")]
    PointerReturned(Pointer),
    /// A read or a write of only a part of a pointer on the stack.
    #[error("only all 8 bytes of the pointer at {0} can be used")]
    PartOfPointer(Pointer),
    /// A helper's argument of the wrong kind.
    #[error("argument {argument} of {helper} must be {expected}, not {found}")]
    Argument {
        /// The helper's name.
        helper: &'static str,
        /// The argument's number, from 1.
        argument: u8,
        /// The expected kind.
        expected: &'static str,
        /// The actual value.
        found: Value,
    },
    /// A helper that this interpreter doesn't support.
    #[error(
        "the interpreter has no helper {helper} ({name}) for this kind of program: test it in a kernel"
    )]
    UnknownHelper {
        /// Its number.
        helper: u32,
        /// Its name, if it has one.
        name: &'static str,
    },
    /// A call through a register that holds neither a function's address nor a helper's number.
    #[error(
        "{0} is no function: a call by register needs the address of one of this program, or a helper's number"
    )]
    NoFunction(Value),
    /// An instruction that only the kernel can execute.
    #[error("this instruction can't be interpreted")]
    Unsupported,
    /// A map whose type doesn't fit the helper.
    #[error("{helper} can't be used on the map `{map}`, {kind}")]
    WrongMap {
        /// The helper's name.
        helper: &'static str,
        /// The map's name.
        map: String,
        /// The map's type in words.
        kind: &'static str,
    },
    /// More instructions than the budget allows.
    #[error("the budget of {0} instructions is used up")]
    Budget(u64),
    /// More than 8 nested calls.
    #[error("more than {0} nested calls")]
    CallDepth(usize),
    /// More than 512 bytes of stack over all frames.
    #[error("the frames together use {bytes} bytes of stack, more than 512")]
    StackDepth {
        /// The sum, with each frame rounded up as the kernel does.
        bytes: u64,
    },
    /// Execution past the last instruction.
    #[error("the program has no instruction here: end it by exit")]
    OutOfProgram,
    /// A record that was neither submitted nor discarded.
    #[error("the record {0} is neither submitted nor discarded at the program's end")]
    UnreleasedRecord(Pointer),
    /// A spin lock that is held where it must not be.
    #[error("a spin lock is held here: {0}")]
    LockHeld(&'static str),
    /// An unlock of a spin lock that isn't held.
    #[error("this spin lock isn't held")]
    LockNotHeld,
    /// A result of a callback or a helper outside the allowed range.
    #[error("a callback must return 0 or 1, not {0}")]
    CallbackResult(Value),
    /// A tail call from inside a callback.
    #[error("a tail call from a callback")]
    TailCallFromCallback,
}
