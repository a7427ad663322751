//! Delivers a running replica's role changes to other threads.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use smol::channel::{Receiver, Sender, bounded};
use smol::future::FutureExt;
use smol::{Timer, block_on};

use crate::{Role, RoleChange};

/// Events that wait for one subscriber. Beyond that, the oldest are dropped.
const MAX_PENDING: usize = 64;

/// The changes of a replica's role, from [`Running::role_changes`](crate::Running::role_changes).
///
/// As an iterator it blocks; async programs call [`RoleChanges::recv`]. The replica never waits for
/// a subscriber. One that falls 64 events behind loses the oldest, but never the latest.
#[derive(Debug)]
pub struct RoleChanges(Receiver<RoleChange>);

impl RoleChanges {
    /// Waits for the next change, under any runtime. Returns `None` after [`Role::Stopped`].
    pub async fn recv(&mut self) -> Option<RoleChange> {
        self.0.recv().await.ok()
    }

    /// Blocks until the next change. Returns `None` at the timeout, or after [`Role::Stopped`].
    pub fn next_within(&mut self, timeout: Duration) -> Option<RoleChange> {
        block_on(self.recv().or(async {
            Timer::after(timeout).await;
            None
        }))
    }
}

impl Iterator for RoleChanges {
    type Item = RoleChange;

    fn next(&mut self) -> Option<RoleChange> {
        self.0.recv_blocking().ok()
    }
}

/// A replica's latest change, and its subscribers.
#[derive(Debug, Default)]
pub(crate) struct Roles(Mutex<Shared>);

#[derive(Debug, Default)]
struct Shared {
    latest: Option<RoleChange>,
    subscribers: Vec<Sender<RoleChange>>,
}

/// Returns whether the subscriber gets further events.
fn deliver(subscriber: &Sender<RoleChange>, change: RoleChange) -> bool {
    subscriber.force_send(change).is_ok() && change.role != Role::Stopped
}

impl Roles {
    pub(crate) fn publish(&self, change: RoleChange) {
        let mut shared = self.lock();
        shared.latest = Some(change);
        shared.subscribers.retain(|it| deliver(it, change));
    }

    pub(crate) fn latest(&self) -> Option<RoleChange> {
        self.lock().latest
    }

    pub(crate) fn subscribe(&self) -> RoleChanges {
        let (sender, receiver) = bounded(MAX_PENDING);
        let mut shared = self.lock();
        shared.subscribers.retain(|it| !it.is_closed());
        if shared.latest.is_none_or(|change| deliver(&sender, change)) {
            shared.subscribers.push(sender);
        }
        RoleChanges(receiver)
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
