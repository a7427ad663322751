//! A replica's role, and the calls that report its changes to the embedding program.

use std::fmt;
use std::sync::Arc;

use electrode_vr::{Replica, Status};

/// What a replica does in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role {
    /// It is new, and waits for the other replicas.
    Starting,
    /// It has restarted, and fetches the state from the others.
    Recovering,
    /// It orders the group's operations. This is no lock: a primary that is cut off or paused learns
    /// late that it was replaced, so two replicas may report this role at once.
    Primary,
    /// It follows the primary, and votes.
    Backup,
    /// It follows the primary, and has no vote.
    Learner,
    /// It knows no working primary: an election is under way, it has stepped down, or it reaches no
    /// quorum.
    ViewChange,
    /// It was removed from the group, and is about to stop.
    Removed,
    /// It has stopped, failed or panicked.
    Stopped,
}

/// A replica's role from now on, and its view of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoleChange {
    /// The replica's role.
    pub role: Role,
    /// The primary's index, if this replica is the primary or follows it.
    pub primary: Option<u8>,
    /// The epoch. It rises when the members or the level of operations change.
    pub epoch: u32,
    /// The view within the epoch. A later primary has a greater `(epoch, view)`.
    pub view: u64,
}

/// Receives a replica's role changes, on the replica's thread.
#[derive(Clone)]
pub struct OnRole(pub Arc<dyn Fn(RoleChange) + Send + Sync>);

impl fmt::Debug for OnRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnRole")
    }
}

/// Reports each change once, and [`Role::Stopped`] when it is dropped.
pub(crate) struct RoleWatch {
    subscribers: Vec<OnRole>,
    latest: Option<RoleChange>,
}

impl RoleWatch {
    pub(crate) fn new(subscribers: Vec<OnRole>) -> RoleWatch {
        RoleWatch {
            subscribers,
            latest: None,
        }
    }

    pub(crate) fn update(&mut self, core: &Replica<'_>) {
        if self.subscribers.is_empty() {
            return;
        }
        let ((status, view), members) = (core.status_and_view(), core.members());
        let role = match status {
            Status::Starting => Role::Starting,
            Status::Recovering => Role::Recovering,
            Status::Removed => Role::Removed,
            Status::ViewChange => Role::ViewChange,
            Status::Normal if core.is_serving_primary() => Role::Primary,
            Status::Normal if members.leads(view) || core.has_no_quorum() => Role::ViewChange,
            Status::Normal if members.votes() => Role::Backup,
            Status::Normal => Role::Learner,
        };
        let follows = matches!(role, Role::Primary | Role::Backup | Role::Learner);
        self.report(RoleChange {
            role,
            primary: follows.then(|| members.primary(view).0),
            epoch: core.epoch().number,
            view: view.number(),
        });
    }

    fn report(&mut self, change: RoleChange) {
        let before = self.latest.replace(change);
        if before.is_none_or(|it| (it.role, it.primary) != (change.role, change.primary)) {
            self.subscribers.iter().for_each(|call| call.0(change));
        }
    }
}

impl Drop for RoleWatch {
    fn drop(&mut self) {
        let (epoch, view) = self.latest.map_or((0, 0), |it| (it.epoch, it.view));
        self.report(RoleChange {
            role: Role::Stopped,
            primary: None,
            epoch,
            view,
        });
    }
}
