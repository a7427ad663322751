//! The back end: from the intermediate form to instructions, by lowering, register allocation and
//! layout.

mod allocate;
mod code;
mod emit;
mod flow;
mod graph;
mod input;
mod liveness;
mod lower;
mod mixed;
mod place;
mod ranges;
mod records;
mod spill;
mod steps;
mod tail_calls;
#[cfg(test)]
mod tests;

#[cfg(feature = "lang")]
pub(super) use {flow::moves, records::targets};

use super::body::{Body, Costs};
use super::error::{BuildError, BuildErrorKind};
use super::names::is_identifier;
use crate::insn::{Insn, Reg};
use crate::program::Function;

/// The stack of a call chain, in bytes.
const STACK_BYTES: u32 = 512;
/// The most functions in one call chain, with the main function (MAX_CALL_FRAMES).
const MOST_FRAMES: u32 = 8;
/// The kernel rounds each frame up to a multiple of this when it adds up a call chain.
const FRAME_UNIT: u32 = 32;
/// Bytes that the kernel adds to the frame of a function with `may_goto`: the count, and on some
/// architectures a time.
const BUDGET_BYTES: u32 = 16;

/// Compiles a finished function, and computes the costs of calling it.
///
/// # Errors
/// The first rule that the function breaks.
pub(super) fn compile(body: &Body, name: &str) -> Result<(Function, Costs), BuildError> {
    let blocks = std::mem::take(&mut body.state.borrow_mut().blocks);
    let begun = std::mem::take(&mut body.state.borrow_mut().order);
    let first = body.at;
    if !is_identifier(name) {
        body.fail_at(
            BuildErrorKind::Name {
                name: name.to_owned(),
            },
            first,
        );
    }
    let order = lower::reachable(&blocks, &begun);
    for &block in &order {
        if blocks[block].end.is_none() {
            let at = blocks[block].ops.last().map_or(first, |op| op.1);
            body.fail_at(BuildErrorKind::WrongReturn, at);
        }
    }
    records::check(body, &blocks, &order);
    checked(body)?;
    flow::check(body, &blocks, &begun, &order);
    checked(body)?;
    body.moves_packet
        .set(flow::moves_packet(body, &blocks, &order));
    let buffers: Vec<_> = body.state.borrow().buffers.clone();
    let lowered = lower::lower(body, &blocks, order.clone());
    let Some(mut allocated) = allocate::allocate(lowered, buffers.len()) else {
        return Err(BuildError {
            kind: BuildErrorKind::OutOfRegisters,
            line: first.into(),
        });
    };
    emit::tidy(&mut allocated.blocks, &mut allocated.order);
    let sizes = buffers
        .iter()
        .map(|buffer| buffer.0)
        .chain(std::iter::repeat_n(8, allocated.spills));
    let (offsets, bytes) = emit::frame(sizes);
    let function = emit::emit(body, name, &allocated.blocks, &allocated.order, &offsets);
    // In a frame that is too large anyway, the offsets are cut off.
    let bytes = match bytes {
        ..=STACK_BYTES => bytes.max(lowered_frame(body, &function)),
        _ => bytes,
    };
    let budget = if body.may_goto.get() { BUDGET_BYTES } else { 0 };
    let own = rounded(bytes.saturating_add(budget));
    let chain = own.saturating_add(body.callee_stack.get());
    let largest = buffers
        .iter()
        .max_by_key(|buffer| buffer.0)
        .map_or(first, |buffer| buffer.1);
    if chain > STACK_BYTES {
        body.fail_at(BuildErrorKind::StackOverflow { bytes: chain }, largest);
    }
    // The kernel adds the budget after it has checked this.
    let above_tail_call = tail_calls::check(body, &blocks, &order, rounded(bytes));
    checked(body)?;
    let costs = Costs {
        stack: chain,
        frames: body.callee_frames.get() + 1,
        moves_packet: body.moves_packet.get(),
        above_tail_call,
    };
    Ok((function, costs))
}

/// A frame as the kernel counts it in a call chain.
fn rounded(bytes: u32) -> u32 {
    let rounded = bytes.max(1).checked_next_multiple_of(FRAME_UNIT);
    rounded.unwrap_or(u32::MAX)
}

/// The deepest store into the frame once the target's missing instructions are replaced: a
/// replacement may save a register below the rest. Errors are reported for the whole program.
fn lowered_frame(body: &Body, function: &Function) -> u32 {
    let lowered = body.session.borrow().target.lower_function(function);
    let insns = lowered.iter().flat_map(|function| &function.insns);
    let depths = insns.filter_map(|insn| match insn {
        Insn::Store {
            base: Reg::R10,
            offset,
            ..
        } => u32::try_from(-i32::from(*offset)).ok(),
        _ => None,
    });
    depths.max().unwrap_or(0)
}

/// Counts the stack of a subprogram that `body` calls.
#[track_caller]
pub(super) fn account(body: &Body, subprogram: usize) {
    let callee = body.session.borrow().costs.get(subprogram).copied();
    // The subprogram has no entry if it couldn't be built. That error is already recorded.
    let Some(callee) = callee else { return };
    body.callee_stack
        .set(body.callee_stack.get().max(callee.stack));
    body.callee_frames
        .set(body.callee_frames.get().max(callee.frames));
    let frames = callee.frames + 1;
    if frames > MOST_FRAMES {
        body.fail(BuildErrorKind::TooManyFrames { frames });
    }
}

fn checked(body: &Body) -> Result<(), BuildError> {
    body.session.borrow_mut().error.take().map_or(Ok(()), Err)
}
