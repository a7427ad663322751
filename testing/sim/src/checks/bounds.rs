//! Memory stays bounded for any uptime: log, ops that wait for the disk, sessions, socket, messages
//! in parts.

use electrode_vr::Snapshot;

use super::{Rule, Verdict};
use crate::card::SOCKET;
use crate::process::Seen;

pub(super) const RULE: Rule = Rule {
    name: "every queue has a bound and keeps to it",
    source: "docs/internals/protocol.md rule 14 and \"Batching and pipelining\"; VR Revisited 5.1",
};

pub(super) fn check(process: Seen<'_>, now: &Snapshot) -> Verdict {
    let node = process.id();
    let limits = process.limits();
    // Ops that the ring had acknowledged at the soft limit come on top: at most one for each 128
    // bytes.
    let ring = u64::from(process.ring_bytes()) / 128;
    let most = limits.executed_ops() + 2 * limits.uncommitted() + ring;
    if now.log_entries as u64 > most {
        return Err(format!(
            "replica {node} keeps {} entries, at most {most} are allowed",
            now.log_entries
        ));
    }
    let undurable = now.durable.map_or(0, |durable| now.op.0 - durable.0);
    let message = limits.chunk_bytes as u64 / 16;
    let most = limits.undurable_ops + 2 * limits.uncommitted() + message + ring;
    if undurable > most {
        return Err(format!(
            "of replica {node} {undurable} ops wait for the disk, at most {most} may"
        ));
    }
    if now.sessions > limits.sessions {
        return Err(format!("replica {node} keeps {} sessions", now.sessions));
    }
    if process.card().socket_length() > SOCKET {
        return Err(format!("the socket of replica {node} holds too much"));
    }
    for (what, here, most) in process.part_bounds().into_iter().flatten() {
        if here > most {
            return Err(format!(
                "replica {node} keeps {here} of messages in parts {what}, at most {most} are allowed"
            ));
        }
    }
    Ok(())
}
