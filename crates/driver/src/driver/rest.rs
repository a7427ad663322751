//! Decides, before the thread sleeps, until when it may, and whether the kernel's part has work for
//! it already.

use electrode_vr::Time;
use electrode_vr::message::Syncing;

use super::{Armed, Driver, MS};
use crate::System;

/// A backup whose kernel stores for it executes at the latest this long after, in nanoseconds.
const EXECUTION_LAG: u64 = 5 * MS;
/// A ring that was empty for this long belongs to an idle group: the next record may wake at once.
/// In nanoseconds.
const RING_IDLE: u64 = 100 * MS;

/// The thread's next step when a turn has left nothing to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rest {
    /// Take another turn at once, without asking the system.
    Again,
    /// Ask the system what is readable, and go on at once.
    Restless,
    /// Sleep, at most until then.
    Until(Option<Time>),
}

impl Driver<'_> {
    /// Prepares to sleep. Unless it is [`Rest::Again`], ask the system, and then tell the driver
    /// that it [`woke`](Driver::woke).
    pub fn rest<Y: System>(&mut self, system: &mut Y, now: Time) -> Rest {
        if !self.local.replies.is_empty() {
            return Rest::Restless;
        }
        if self.gate.is_some() {
            // No timer goes off while the gate is closed. The disk wakes the thread, or a datagram.
            return match self.busy_poll {
                true => Rest::Restless,
                false => Rest::Until(None),
            };
        }
        let tick = self.core.deadline();
        let mut until = self.door.deadline().map_or(tick, |door| door.min(tick));
        if let Some(probes) = self.paths_deadline(system) {
            until = until.min(probes);
        }
        let mut restless = self.busy_poll || self.ring_left || self.chunks.are_waiting();
        if let Some(host) = system.host() {
            let backup = self.armed == Some(Armed::Backup);
            let flowing = now < self.last_stored.plus(RING_IDLE);
            if backup && flowing {
                until = until.min(now.plus(EXECUTION_LAG));
            }
            let wakes = !flowing
                || self.local.interest.follows_log
                || self.core.has_waiting_reads()
                || self.core.syncing() == Syncing::Eager;
            if !self.busy_poll && host.before_sleep(backup && wakes) {
                restless = true;
                // The first time there is no need to ask the system. The second time the socket
                // gets its turn.
                if !self.skipped_sleep {
                    self.skipped_sleep = true;
                    host.after_sleep();
                    return Rest::Again;
                }
            }
        }
        self.skipped_sleep = false;
        if restless {
            Rest::Restless
        } else {
            Rest::Until(Some(self.delegate(system, now, until)))
        }
    }

    /// The system returned from the sleep that [`Driver::rest`] prepared.
    pub fn woke<Y: System>(&mut self, system: &mut Y) {
        if let Some(host) = system.host().filter(|_| !self.busy_poll) {
            host.after_sleep();
        }
    }
}
