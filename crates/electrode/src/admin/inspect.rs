//! The content of a state directory.

use std::path::{Path, PathBuf};

use crate::{AdminError, GroupId, OpNumber};

/// What [`inspect`] found in a state directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inspection {
    /// Whether a replica uses the directory. Then the rest may change at any time.
    pub running: bool,
    /// The verified state, or why there is none.
    pub state: Result<StoredState, String>,
    /// Logs that were found corrupt and set aside.
    pub damaged_logs: Vec<PathBuf>,
}

/// The state in a state directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredState {
    /// The group that it belongs to.
    pub group: GroupId,
    /// The last op in its checkpoint.
    pub checkpoint: OpNumber,
    /// The last op in its log.
    pub op: OpNumber,
}

/// Reads and verifies a state directory without changing it, as `electrode inspect` does.
///
/// # Errors
/// The directory can't be listed.
pub fn inspect(state_dir: impl AsRef<Path>) -> Result<Inspection, AdminError> {
    let found = electrode_replica::inspect::inspect(state_dir.as_ref())?;
    Ok(Inspection {
        running: found.running,
        state: found.state.map(|held| StoredState {
            group: held.about.group,
            checkpoint: held.state.checkpoint.op,
            op: held.state.op(),
        }),
        damaged_logs: found.set_aside,
    })
}
