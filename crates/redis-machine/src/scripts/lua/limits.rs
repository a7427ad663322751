//! The limits of a script.

use std::cell::Cell;

use super::reply;
use crate::scripts::{LONG_REPLY, Limits, TOO_LONG, TimeLimit};

/// Most bytes of its values, on a worker and in the event loop.
pub(super) const MEMORY: usize = 256 << 20;
pub(super) const SHORT_MEMORY: usize = 4 << 20;

/// After so many instructions the clock is read. One of them may copy or compare all memory.
pub(super) const INSTRUCTIONS: u32 = 200;

/// Most bytes of a reply, and of a value that a library encodes or decodes: on a worker, and in the
/// event loop. A small table that is in itself many times makes a long one.
const LONGEST: usize = 32 << 20;
const SHORT_LONGEST: usize = 256 << 10;

/// Most bytes of the event loop's stack, which may have as little as 2 MiB. A worker's stack has room
/// for the deepest nesting that Lua and the libraries allow.
const SHORT_STACK: usize = 512 << 10;

thread_local! {
    /// Where the stack was when the running script started.
    static STACK_START: Cell<usize> = const { Cell::new(0) };
    /// Both as in [`Limits`].
    static BUDGET: Cell<usize> = const { Cell::new(usize::MAX) };
    static FOR_VALUES: Cell<usize> = const { Cell::new(usize::MAX) };
    /// The end of the running script's time, unless it is over, and whether it runs on a worker.
    static LIMITS: Cell<(Option<TimeLimit>, bool)> = const { Cell::new((None, true)) };
}

/// Most bytes of the running script's values on a worker.
pub(super) fn memory() -> usize {
    MEMORY.min(FOR_VALUES.get())
}

/// Most bytes of a string that a library builds. Lua doesn't count it until it has copied it.
pub(super) fn longest_string() -> usize {
    MEMORY.min(BUDGET.get())
}

/// The end of the running script's time.
pub(super) struct Deadline;

impl Deadline {
    pub(super) fn start(limits: Limits) {
        LIMITS.set((Some(limits.time), limits.long));
        BUDGET.set(limits.budget);
        FOR_VALUES.set(limits.for_values);
        STACK_START.set(stack_position());
    }

    /// Ends the script's time now.
    pub(super) fn expire() {
        LIMITS.set((None, LIMITS.get().1));
    }

    /// Whether the script was told that its time is over.
    pub(super) fn has_expired() -> bool {
        LIMITS.get().0.is_none()
    }

    pub(super) fn check() -> mlua::Result<()> {
        has_stack()?;
        if let (Some(mut time), long) = LIMITS.get()
            && !time.is_over()
        {
            LIMITS.set((Some(time), long));
            return Ok(());
        }
        Deadline::expire();
        Err(reply(TOO_LONG))
    }
}

/// A script in the event loop that meets one of its smaller limits runs again on a worker. It must not
/// go on, even if it catches the error.
pub(super) fn leave_event_loop() {
    if !LIMITS.get().1 {
        Deadline::expire();
    }
}

fn stack_position() -> usize {
    let local = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&local)).addr()
}

/// Ends a script that uses too much of the event loop's stack. Every recursion calls this.
pub(super) fn has_stack() -> mlua::Result<()> {
    if LIMITS.get().1 || STACK_START.get().abs_diff(stack_position()) <= SHORT_STACK {
        return Ok(());
    }
    leave_event_loop();
    Err(reply(TOO_LONG))
}

/// Refuses an encoded value of this length if it is too long.
pub(super) fn has_room(length: usize) -> mlua::Result<()> {
    if length > BUDGET.get() / 2 && BUDGET.get() / 2 < LONGEST && LIMITS.get().1 {
        return Err(reply(LONG_REPLY));
    }
    if length
        <= if LIMITS.get().1 {
            LONGEST
        } else {
            SHORT_LONGEST
        }
    {
        return Ok(());
    }
    leave_event_loop();
    Err(reply("ERR the value is longer than 32 MiB"))
}

/// Appends to an encoded value, within the limit.
pub(super) fn append(out: &mut Vec<u8>, bytes: &[u8]) -> mlua::Result<()> {
    has_room(out.len() + bytes.len())?;
    out.extend(bytes);
    Ok(())
}

/// The levels of nesting that are left below this one.
pub(super) fn deeper(depth: usize) -> mlua::Result<usize> {
    has_stack()?;
    let depth = depth.checked_sub(1);
    depth.ok_or_else(|| reply("ERR the value is nested too deeply"))
}
