//! The fast path comes back in the turn that repairs the cause of its stop. When a turn of user
//! space ends, a normal replica has its kernel's programs armed, and a backup's stand where the log
//! ends, so that they take the next Prepare.

use electrode_driver::Armed;
use electrode_fastpath::abi::OP_MASK;
use electrode_fastpath::host::Word;
use electrode_vr::{OpNumber, Status};

use super::{Rule, Verdict};
use crate::process::Seen;

pub(super) const RULE: Rule = Rule {
    name: "the kernel's part is armed, and in step with the log, when the turn that repaired either ends",
    source: "docs/internals/fast-path.md R6",
};

/// Checks a replica between two turns of its user space.
pub(super) fn check(process: Seen<'_>) -> Verdict {
    if !process.accelerated() {
        return Ok(());
    }
    let (node, now) = (process.id(), process.core().summary());
    // A primary that has left its office is silent, and so is its kernel.
    if now.status != Status::Normal || now.resigned {
        return Ok(());
    }
    let beyond = now.op.0 - now.commit.0;
    let limits = process.limits();
    let undurable = now.durable.map_or(0, |durable| now.op.0 - durable.0);
    // Under a memory limit the bytes of a single op may be too many to wait for the disk.
    let has_memory_limit = process.core().log_bounds().during_checkpoint.is_some();
    let may_wait = if has_memory_limit {
        0
    } else {
        limits.undurable_ops
    };
    if !now.armed && beyond <= limits.uncommitted() && undurable <= may_wait {
        return Err(format!(
            "replica {node} is normal in view {} with op {} and commit {}, but its kernel's part isn't armed",
            now.view, now.op, now.commit
        ));
    }
    let last = OpNumber(process.card().peek(Word::Tail) & OP_MASK);
    if process.armed() == Some(Armed::Backup) && last < now.op {
        return Err(format!(
            "the log of replica {node} ends at op {}, but its kernel waits for what comes after op {last}",
            now.op
        ));
    }
    Ok(())
}
