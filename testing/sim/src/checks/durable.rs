//! In disk mode no replica acknowledges an op, or counts itself for it, before the op is durable. A
//! start reads back the data that was written, with all of it that was durable.

use electrode_vr::message::PrepareOk;
use electrode_vr::{Message, OpNumber};

use super::{Rule, Verdict};
use crate::disk::Disk;

pub(crate) const RULE: Rule = Rule {
    name: "nothing is acknowledged or counted before it is durable",
    source: "docs/internals/storage.md, \"Durability\"",
};

pub(super) const READ_BACK: Rule = Rule {
    name: "what was durable is read back, and nothing else",
    source: "docs/internals/storage.md, \"Durability\" (records, torn writes, damage)",
};

/// A PrepareOk leaves, by user space or kernel.
pub(super) fn acknowledged(
    disk: &Disk,
    message: &Message,
    by_kernel: bool,
    node: usize,
) -> Verdict {
    let Message::PrepareOk(PrepareOk { last_op, .. }) = *message else {
        return Ok(());
    };
    if by_kernel {
        return Err(format!(
            "the kernel of replica {node} answers op {last_op}, whose record is in its ring only"
        ));
    }
    let durable = disk.book.durable_op();
    if last_op <= durable {
        return Ok(());
    }
    Err(format!(
        "replica {node} acknowledges op {last_op}; op {durable} is the last on its disk"
    ))
}

/// A group of one answers only from ops that are on its disk.
pub(super) fn counted(disk: &Disk, commit: OpNumber, node: usize) -> Verdict {
    let durable = disk.book.durable_op();
    if commit <= durable {
        return Ok(());
    }
    Err(format!(
        "replica {node} answers what it knows at op {commit}; op {durable} is the last on its disk"
    ))
}
