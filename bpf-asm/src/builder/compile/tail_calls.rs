//! Finds the tail calls of a function and its callees, and checks the stack above them.

use super::super::body::Body;
use super::super::error::BuildErrorKind;
use super::super::ir::{Block, BlockId, Callee, Op};
use crate::helper;

/// The frames of the callers of a function with a tail call have to stay below this.
const CALLERS_BYTES: u32 = 256;

/// Whether an operation may end in a tail call.
pub(super) fn may_jump(body: &Body, op: &Op) -> bool {
    is_tail_call(op) || in_callee(body, op).is_some()
}

fn is_tail_call(op: &Op) -> bool {
    matches!(op, Op::Call { callee: Callee::Helper(number), .. } if *number == helper::TAIL_CALL)
}

/// If the operation calls a subprogram that leads to a tail call, the bytes of frames above that.
fn in_callee(body: &Body, op: &Op) -> Option<u32> {
    match op {
        Op::Call {
            callee: Callee::Subprogram(number),
            ..
        } => body.session.borrow().costs.get(*number)?.above_tail_call,
        _ => None,
    }
}

/// The most bytes of frames above a tail call, from this function's `frame` on. Reports too many.
pub(super) fn check(body: &Body, blocks: &[Block], order: &[BlockId], frame: u32) -> Option<u32> {
    let mut most = None;
    for (op, at) in order.iter().flat_map(|&block| &blocks[block].ops) {
        let below = in_callee(body, op).map(|bytes| bytes.saturating_add(frame));
        if let Some(bytes @ CALLERS_BYTES..) = below {
            body.fail_at(BuildErrorKind::TailCallStack { bytes }, at);
        }
        most = most.max(below).max(is_tail_call(op).then_some(0));
    }
    most
}
