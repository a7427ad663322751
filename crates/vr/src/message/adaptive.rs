//! Adaptive durability (docs/internals/adaptive.md).

use serde::{Deserialize, Serialize};

use super::PrepareOk;
use crate::ids::{OpNumber, View};

/// Backup to primary, a *receipt*: my log has these ops, though perhaps not on disk, and my dirty flag is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PrepareHeld(pub PrepareOk);

/// When replicas sync their logs, and whether receipts count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Syncing {
    /// As in disk mode: at once, and without receipts.
    #[default]
    BeforeReply,
    /// At once. An op commits by receipts or by disks, whichever comes first.
    Eager,
    /// After `Timing::sync_delay`. Ops commit by receipts.
    Deferred,
}

/// Primary to a voter: sync in this way for the next few heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SyncPolicy {
    /// The primary's view.
    pub view: View,
    /// The way.
    pub syncing: Syncing,
    /// The last op for which the voter's receipt has arrived.
    pub received: OpNumber,
}

/// Backup to primary: a reader of this backup's log or state needs to know which ops a quorum has synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GetSynced {
    /// The backup's view.
    pub view: View,
}

/// The reply to [`GetSynced`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Synced {
    /// The primary's view.
    pub view: View,
    /// The last committed op that a quorum has on disk.
    pub op: OpNumber,
}
