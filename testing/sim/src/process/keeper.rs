//! The schedule of the thread that runs the shipped [`PromiseFile`].

use std::sync::Arc;

use electrode_journal::forgetful::Forgetful;
use electrode_journal::{PromiseFile, PromiseStep};
use electrode_vr::{Epoch, Promise};

use crate::plan::{MS, US};
use crate::random::Random;

/// Nanoseconds from a failure to the next try.
const RETRY: u64 = 20 * MS;

pub(crate) struct Keeper {
    writer: PromiseFile<Forgetful>,
    /// The epoch of the next promises, if the members have changed since the start.
    epoch: Option<Arc<Epoch>>,
    /// Nanoseconds that a slot takes at most.
    delay: u64,
    /// When the thread goes on, in simulated nanoseconds; None: it has nothing to do.
    due: Option<u64>,
    /// The thread has rung, and the driver hasn't looked yet.
    rings: bool,
}

impl Keeper {
    pub(crate) fn new(file: PromiseFile<Forgetful>, delay: u64) -> Keeper {
        Keeper {
            writer: file,
            epoch: None,
            delay,
            due: None,
            rings: false,
        }
    }

    /// When the thread goes on.
    pub(crate) fn due(&self) -> Option<u64> {
        self.due
    }

    /// Whether a promise is being made.
    pub(crate) fn making(&self) -> bool {
        self.due.is_some()
    }

    /// Whether the thread has rung, and the driver hasn't looked yet.
    pub(crate) fn rings(&self) -> bool {
        self.rings
    }

    /// Every promise from now on is of this epoch.
    pub(super) fn remember(&mut self, epoch: Arc<Epoch>) {
        self.epoch = Some(epoch);
    }

    /// Begins to make a promise.
    pub(super) fn store(&mut self, promise: Promise, at: u64, random: &mut Random) {
        self.writer.begin_in(promise, self.epoch.clone());
        self.due = Some(at + self.moment(random));
    }

    /// The thread that watches the state directory has its turn.
    pub(crate) fn restore(&mut self) {
        self.writer.restore().expect("the disk works");
    }

    /// Whether the promise is made.
    pub(super) fn settled(&mut self) -> bool {
        self.rings = false;
        !self.making()
    }

    /// Runs one step of the writer. `log` says whether the log is durable.
    pub(crate) fn go_on(
        &mut self,
        log: bool,
        now: u64,
        sync_ns: u64,
        random: &mut Random,
    ) -> PromiseStep {
        let moment = self.moment(random);
        let step = self.writer.step(log);
        self.due = match step {
            PromiseStep::AwaitsLog => Some(now + moment + sync_ns / 100),
            // The syncs of both slots are charged here.
            PromiseStep::Unfinished => Some(now + moment + 2 * sync_ns),
            PromiseStep::Failed(_) => Some(now + RETRY),
            PromiseStep::Made(_) => None,
        };
        self.rings |= self.due.is_none();
        step
    }

    fn moment(&self, random: &mut Random) -> u64 {
        10 * US + random.below(self.delay)
    }
}
