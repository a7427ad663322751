//! Branches that end one way of a program.

use super::body::Body;
use super::error::BuildErrorKind;
use super::ir::{BlockId, Operand, Terminator};
use super::scopes::{Closure, Runs};
use crate::insn::{JumpOp, Width};

/// Branches to the code that follows, or to `or_else`, which has to end the program or leave the
/// loop.
#[track_caller]
pub(super) fn check(body: &Body, branch: impl FnOnce(usize, usize), or_else: impl FnOnce()) {
    let (failed, passed) = (body.coldly(|| body.block()), body.block());
    body.on_line(std::panic::Location::caller(), || branch(passed, failed));
    body.begin(failed);
    let closure = Closure::of(&or_else, Runs::Maybe);
    body.coldly(|| body.in_closure(closure, or_else));
    if body.falls_through() {
        body.fail(BuildErrorKind::FallsThrough);
        body.jump(passed);
    }
    body.begin(passed);
}

/// Runs `or_else` if a number is above `max`; it has to end the program or leave the loop.
#[track_caller]
pub(super) fn check_at_most(body: &Body, number: Operand, max: u64, or_else: impl FnOnce()) {
    check(
        body,
        |passed, failed| body.branch_if_above(number, max, failed, passed),
        or_else,
    );
}

/// Runs `or_else` if the pointer is null; it has to end the program or leave the loop.
#[track_caller]
pub(super) fn non_null(body: &Body, pointer: u32, or_else: impl FnOnce()) {
    check(
        body,
        |passed, failed| branch_if_null(body, pointer, failed, passed),
        or_else,
    );
}

/// Ends the block: goes to `then` if the pointer is null, else to `otherwise`.
#[track_caller]
pub(super) fn branch_if_null(body: &Body, pointer: u32, then: BlockId, otherwise: BlockId) {
    body.end(Terminator::Branch {
        width: Width::W64,
        op: JumpOp::Eq,
        a: Operand::Reg(pointer),
        b: Operand::Const(0),
        then,
        otherwise,
    });
}
