//! The limits of a script.

use std::time::{Duration, Instant};

use super::reply;

/// How long a script may run.
const TIME: Duration = Duration::from_secs(2);

/// Most bytes of its values.
pub(super) const MEMORY: usize = 64 << 20;

/// Bytes of its thread's stack. Lua nests 200 calls through the libraries, and the innermost may nest a
/// value 1,000 deep. That takes a few MiB in an unoptimised build.
pub(super) const STACK: usize = 32 << 20;

/// After so many instructions the clock is read. One of them may copy or compare all memory.
pub(super) const INSTRUCTIONS: u32 = 200;

/// The error of a script that ran for too long.
pub(super) const TOO_LONG: &str = "BUSY the script ran for too long: it changed nothing";

/// Most bytes of a reply, and of a value that a library encodes or decodes. A small table that is in
/// itself many times makes a long one.
const LONGEST: usize = 1 << 20;

/// The end of a script's time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline(Instant);

impl Deadline {
    pub(super) fn start() -> Deadline {
        Deadline(Instant::now() + TIME)
    }

    pub(super) fn check(self) -> mlua::Result<()> {
        match Instant::now() < self.0 {
            true => Ok(()),
            false => Err(reply(TOO_LONG)),
        }
    }
}

/// Refuses an encoded value of this length if it is too long.
pub(super) fn has_room(length: usize) -> mlua::Result<()> {
    match length <= LONGEST {
        true => Ok(()),
        false => Err(reply("ERR the value is longer than 1 MiB")),
    }
}

/// Appends to an encoded value, within the limit.
pub(super) fn append(out: &mut Vec<u8>, bytes: &[u8]) -> mlua::Result<()> {
    has_room(out.len() + bytes.len())?;
    out.extend(bytes);
    Ok(())
}

/// The levels of nesting that are left below this one.
pub(super) fn deeper(depth: usize) -> mlua::Result<usize> {
    let depth = depth.checked_sub(1);
    depth.ok_or_else(|| reply("ERR the value is nested too deeply"))
}
