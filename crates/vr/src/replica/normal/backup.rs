//! The state that only a backup has.

use super::early::Early;
use crate::replica::reads::backup_reads::BackupReads;
use crate::replica::state_transfer::lag::Lag;

/// The counterpart of [`super::requests::Primary`].
#[derive(Clone, Debug, Default, Hash)]
pub(in crate::replica) struct Backup {
    pub(in crate::replica) early: Early,
    pub(in crate::replica) lag: Lag,
    pub(in crate::replica) reads: BackupReads,
}
