//! The intermediate form: virtual registers in basic blocks, written by the typed layer and read by
//! the back end.
//!
//! A virtual register is assigned once in the text of a program, except those of variables and loop
//! counters. A value narrower than 64 bits is kept zero-extended (signed 8 and 16 bits:
//! sign-extended to 32, then zero-extended), so that widening an unsigned one is free and the
//! kernel's verifier knows its bounds.

use std::panic::Location;

use super::tracked::Tracked;
use crate::insn::{AluOp, AtomicOp, EndianKind, JumpOp, Size, Width};

/// A virtual register.
pub(super) type Reg = u32;
/// A basic block.
pub(super) type BlockId = usize;
/// The source line of an instruction.
pub(super) type At = &'static Location<'static>;

/// An operand: a register, or a constant in the form in which a register holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operand {
    /// A virtual register.
    Reg(u32),
    /// A constant.
    Const(u64),
}

/// The base of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Base {
    /// A register.
    Reg(u32),
    /// A stack buffer, by its number.
    Stack(usize),
}

/// An argument of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Arg {
    /// A value.
    Value(Operand),
    /// The address of a map, by its number in the session.
    Map(usize),
    /// An address.
    Address(Base, i32),
    /// The address of a subprogram, by its number in the session.
    Function(usize),
}

#[derive(Clone, Debug)]
pub(super) enum Callee {
    Helper(u32),
    Subprogram(usize),
    /// A kernel function, by its number in the kernel's BTF.
    Kernel(u32),
    /// A kernel function that is called by name, by its number in the session.
    Named(usize),
}

#[derive(Clone, Debug)]
pub(super) enum Op {
    Alu {
        width: Width,
        op: AluOp,
        dst: Reg,
        a: Operand,
        b: Operand,
    },
    Copy {
        dst: Reg,
        src: Operand,
    },
    Endian {
        kind: EndianKind,
        bits: u8,
        dst: Reg,
        src: Reg,
    },
    /// The lowest `bits` as a signed number of this width.
    SignExtend {
        width: Width,
        bits: u8,
        dst: Reg,
        src: Reg,
    },
    Load {
        size: Size,
        dst: Reg,
        base: Base,
        offset: i32,
    },
    Store {
        size: Size,
        base: Base,
        offset: i32,
        src: Operand,
    },
    Atomic {
        size: Size,
        op: AtomicOp,
        base: Base,
        offset: i32,
        src: Operand,
        expected: Option<Operand>,
        dst: Option<Reg>,
    },
    Address {
        dst: Reg,
        base: Base,
        offset: i32,
    },
    /// Fact number `fact` of the session about the kernel's types. The loader fills it in.
    KernelFact {
        dst: Reg,
        fact: usize,
    },
    /// The address of a byte in the global variables of map number `map`.
    Global {
        dst: Reg,
        map: usize,
        offset: u32,
    },
    Call {
        callee: Callee,
        args: Vec<Arg>,
        dst: Option<Reg>,
    },
    /// Marks that ring buffer record number `0` is open from here on.
    OpenRecord(usize),
    /// Marks that ring buffer record number `0` is closed here.
    CloseRecord(usize),
}

#[derive(Clone, Debug)]
pub(super) enum Terminator {
    Jump(BlockId),
    Branch {
        width: Width,
        op: JumpOp,
        a: Operand,
        b: Operand,
        then: BlockId,
        otherwise: BlockId,
    },
    /// Goes to `out` once the kernel's loop budget is used up.
    MayGoto {
        out: BlockId,
        go_on: BlockId,
    },
    Return(Operand),
}

#[derive(Clone, Debug)]
pub(super) struct Block {
    pub(super) ops: Vec<(Op, At)>,
    pub(super) end: Option<(Terminator, At)>,
    /// The number of loops around it.
    pub(super) depth: u32,
    /// Whether it belongs to the code for a failed check, which is laid out after everything else.
    pub(super) cold: bool,
    /// Whether the only way to it is a comparison from which the verifier has to learn a bound.
    pub(super) follows_bounds_check: bool,
}

/// The facts about a virtual register.
#[derive(Clone, Copy, Debug)]
pub(super) struct RegInfo {
    /// The verifier treats it as a pointer.
    pub(super) pointer: bool,
    /// Assigned more than once.
    pub(super) variable: bool,
    /// The greatest value that it can hold.
    pub(super) max: u64,
    /// What the verifier knows of that.
    pub(super) tracked: Tracked,
}

/// The operation that computed a register, where a later operation can use that.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    Swapped {
        src: Reg,
        kind: EndianKind,
        bits: u8,
    },
    Masked {
        a: Operand,
        b: Operand,
    },
}

/// A condition. Combined ones name their parts by number.
#[derive(Clone, Copy, Debug)]
pub(super) enum Node {
    Known(bool),
    Compare {
        width: Width,
        op: JumpOp,
        a: Operand,
        b: Operand,
    },
    And(usize, usize),
    Or(usize, usize),
    Not(usize),
}
