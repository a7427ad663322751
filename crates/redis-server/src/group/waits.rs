//! Requests that wait for an [`Event`]. For example, WAIT may want more backups than a quorum needs, and only the
//! primary knows which of them have a write.
//!
//! Each wait ends by itself, also without a timeout. Neither a client that hangs up nor a drain withdraws it.

use electrode_driver::Local;
use electrode_store::answer::Answer;
use electrode_vr::{OpNumber, Time};

use super::{MS, RedisServer};
use crate::request::{Event, Outcome};

/// The acknowledgements are looked at after this time, in nanoseconds, and then less and less often.
const FIRST_PAUSE: u64 = MS / 20;
const LONGEST_PAUSE: u64 = 20 * MS;

/// The connections that wait.
#[derive(Debug, Default)]
pub(super) struct Waits(Vec<Wait>);

#[derive(Debug)]
struct Wait {
    id: u64,
    backups: u32,
    since: Time,
    until: Option<Time>,
    /// The commit number after it began. The connection's writes are no later.
    op: Option<OpNumber>,
}

impl Waits {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn deadline(&self, now: Time) -> Option<Time> {
        let next = |wait: &Wait| {
            let pause = (now.0.saturating_sub(wait.since.0) / 2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
            wait.until
                .map_or(now.plus(pause), |until| until.min(now.plus(pause)))
        };
        self.0.iter().map(next).min()
    }
}

impl RedisServer {
    pub(super) fn begin_wait(&mut self, id: u64, event: Event, until: Option<Time>) {
        match event {
            Event::Backups(backups) => self.waits.0.push(Wait {
                id,
                backups,
                since: self.service.now,
                until,
                op: None,
            }),
            Event::Synced => self.await_disks(id, until),
        }
    }

    /// Replies to those who have their backups, or all that respond, or no more time.
    pub(super) fn end_waits(&mut self, replica: &Local<'_>) {
        for mut wait in std::mem::take(&mut self.waits.0) {
            let holders = (replica.voters_with)(*wait.op.get_or_insert(replica.commit));
            let settled = (holders | replica.unresponsive).count_ones() as usize;
            let is_over = !replica.leads
                || holders.count_ones() >= wait.backups
                || settled + 1 >= self.service.replicas
                || wait.until.is_some_and(|until| until <= self.now());
            if !is_over {
                self.waits.0.push(wait);
                continue;
            }
            let known = if replica.leads {
                holders.count_ones()
            } else {
                0
            };
            let answers =
                &Answer::Integer(self.service.backups().max(known.into())).append_to(Vec::new());
            self.end(
                wait.id,
                Outcome::Executed {
                    commands: 1,
                    answers,
                },
            );
        }
    }
}
