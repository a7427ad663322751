//! How replicas detect failures, and when a primary gives up its leadership (protocol.md, "Failure
//! detection and leadership").

pub(super) mod bad_path;
pub(super) mod contact;
pub(super) mod detector;
pub(super) mod doubt;
pub(super) mod fitness;
pub(super) mod leaving;
pub(super) mod life;
pub(super) mod pre_vote;
pub(super) mod slow_disks;
pub(super) mod stalls;
