//! The promise writer: when a promise is written, when it counts as made, and what follows a
//! failure. Its caller decides when it runs: a thread in a replica, the schedule in the simulator.
//!
//! A promise that can't be written is retried for as long as the process lives. Until it is
//! durable, no message that follows it leaves, and the kernel's part is fenced. The replica's state
//! stays in memory; it may be all that the group has left.

use std::sync::Arc;

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{Epoch, Promise};

use crate::error::DiskError;
use crate::files::Files;
use crate::promise::PromiseFile;

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PromiseStep {
    /// Nothing was written: the log's earlier writes have to be durable first.
    AwaitsLog,
    /// One slot is written. Step again.
    Unfinished,
    /// The write failed, with this message for the operator. Step again after a pause.
    Failed(String),
    /// The promise survives a crash.
    Made(Promise),
}

impl<F: Files> PromiseFile<F> {
    /// Begins a promise, once the previous one is made. `epoch` is the group's present epoch, if
    /// the members have changed since the start.
    pub fn begin_in(&mut self, promise: Promise, epoch: Option<Arc<Epoch>>) {
        if let Some(epoch) = epoch {
            self.remember(epoch);
        }
        self.begin(promise);
    }

    /// Does the next step. `log_durable` says whether all writes to the log that came before the
    /// promise are durable; without a log they are.
    pub fn step(&mut self, log_durable: bool) -> PromiseStep {
        if !log_durable && kept(Rule::PromiseAfterLog) {
            return PromiseStep::AwaitsLog;
        }
        let promise = self.promise();
        match self.go_on() {
            Ok(false) => PromiseStep::Unfinished,
            Err(error) if kept(Rule::FailedPromiseRetried) => {
                PromiseStep::Failed(message(promise, &error))
            }
            Ok(true) | Err(_) => PromiseStep::Made(promise),
        }
    }
}

fn message(promise: Promise, error: &DiskError) -> String {
    let cause = error.cause();
    format!(
        "the promise of view {} can't be written ({cause}): this replica stops taking part, keeps \
         its state, and retries; don't stop it while the others need its in-memory state",
        promise.view
    )
}
