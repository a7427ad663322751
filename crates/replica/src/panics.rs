//! A panic of the state machine names its op.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use electrode_vr::Context;

/// Runs a step of the log, as an [`electrode_vr::Guard`].
pub(crate) fn name_op(context: &Context, step: &mut dyn FnMut()) {
    catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|panic| panic_in(context, panic));
}

/// Continues a panic of `apply` or `advance`, with the op's number and the remedy in the log and in the message.
#[cold]
fn panic_in(context: &Context, panic: Box<dyn Any + Send>) -> ! {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    let message = owned.or_else(|| panic.downcast_ref::<&str>().copied());
    let text = format!(
        "the state machine panicked in op {} of session {}: {}. Every replica that executes this op will panic too. Deploy a \
         binary that handles the op, or restore a backup without it (docs/operating/recovery.md, \"An op that panics\")",
        context.log_op,
        context.session,
        message.unwrap_or("no message")
    );
    tracing::error!("{text}");
    // The program may expect its own type of payload.
    if message.is_none() {
        resume_unwind(panic);
    }
    panic!("{text}");
}
