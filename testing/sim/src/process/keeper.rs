//! The thread that writes promises; the counterpart of `crates/replica/src/state/keeper.rs`. The
//! shipped `electrode-journal` writes the file, and decides what to do after a failure. The thread
//! is a sequence of moments here.

use std::sync::Arc;

use electrode_journal::forgetful::Forgetful;
use electrode_journal::{DiskError, PromiseFile};
use electrode_vr::{Epoch, Promise};

use crate::plan::{MS, US};
use crate::random::Random;

/// Nanoseconds from a failure to the next try.
const RETRY: u64 = 20 * MS;

pub(crate) struct Keeper {
    file: PromiseFile<Forgetful>,
    /// Nanoseconds that a slot takes at most.
    delay: u64,
    /// When the thread goes on, in simulated nanoseconds; None: it has nothing to do.
    due: Option<u64>,
    /// The promise that is being made.
    making: Option<Promise>,
    /// The thread has rung, and the driver hasn't looked yet.
    rings: bool,
}

impl Keeper {
    pub(crate) fn new(file: PromiseFile<Forgetful>, delay: u64) -> Keeper {
        Keeper {
            file,
            delay,
            due: None,
            making: None,
            rings: false,
        }
    }

    /// When the thread goes on.
    pub(crate) fn due(&self) -> Option<u64> {
        self.due
    }

    /// Whether a promise is being made.
    pub(crate) fn making(&self) -> bool {
        self.making.is_some()
    }

    /// Whether the thread has rung, and the driver hasn't looked yet.
    pub(crate) fn rings(&self) -> bool {
        self.rings
    }

    /// Every promise from now on is of this epoch.
    pub(super) fn remember(&mut self, epoch: Arc<Epoch>) {
        self.file.remember(epoch);
    }

    /// Begins to make a promise.
    pub(super) fn store(&mut self, promise: Promise, at: u64, random: &mut Random) {
        self.file.begin(promise);
        self.making = Some(promise);
        self.due = Some(at + self.moment(random));
    }

    /// Whether the promise is made.
    pub(super) fn settled(&mut self) -> bool {
        self.rings = false;
        self.making.is_none()
    }

    /// Writes one slot more, but not before the log is durable, which `log` says. Returns the
    /// promise when it is made.
    pub(crate) fn go_on(
        &mut self,
        log: bool,
        now: u64,
        random: &mut Random,
    ) -> Result<Option<Promise>, DiskError> {
        self.due = Some(now + self.moment(random));
        if !log {
            return Ok(None);
        }
        match self.file.go_on() {
            Ok(false) => Ok(None),
            Ok(true) => {
                self.due = None;
                self.rings = true;
                Ok(self.making.take())
            }
            Err(error) => {
                self.due = Some(now + RETRY);
                Err(error)
            }
        }
    }

    fn moment(&self, random: &mut Random) -> u64 {
        10 * US + random.below(self.delay)
    }
}
