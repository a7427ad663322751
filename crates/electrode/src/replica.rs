//! One replica, on the calling thread or on a thread of its own.

use std::panic::resume_unwind;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use electrode_replica::{Options, Process, Stop};

use crate::{Builder, ReplicaError, RunError, StateMachine};

/// A replica of a state machine. A [`Builder`] describes it. It exists while [`Builder::run`] runs,
/// or until the [`Running`] of [`Builder::spawn`] ends.
#[derive(Debug)]
#[non_exhaustive]
pub struct Replica;

impl Replica {
    /// Describes a replica of `machine`. The machine has to be in its initial state, before any
    /// operation.
    pub fn builder<S: StateMachine>(machine: S) -> Builder<S> {
        Builder::new(machine)
    }
}

/// A replica on a thread of its own. Dropping it stops the replica at once, as if its process had
/// been killed.
///
/// If an invariant of the protocol is broken, the replica's thread panics, and [`Running::join`],
/// [`Running::leave`] and [`Running::stop`] pass the panic on. The group treats that as a crash of
/// the replica.
#[derive(Debug)]
pub struct Running {
    stop: Stop,
    /// None after the thread was joined.
    thread: Option<JoinHandle<Result<(), electrode_replica::RunError>>>,
}

impl Running {
    /// Starts `machine`'s replica, and returns once it has its address, its directory and its
    /// programs.
    pub(crate) fn start<S: StateMachine + Send + 'static>(
        mut options: Options,
        machine: S,
    ) -> Result<Running, RunError> {
        let stop = Stop::new().map_err(RunError::Thread)?;
        options.stop = Some(stop.clone());
        let (started, starts) = mpsc::sync_channel(1);
        let name = format!("replica {}", options.index);
        let thread = thread::Builder::new().name(name).spawn(move || {
            Process::new(options, machine)?.run_notifying(|| {
                // Sending fails only if the caller no longer waits, and then it doesn't matter.
                let _ = started.send(());
            })
        });
        let mut running = Running {
            stop,
            thread: Some(thread.map_err(RunError::Thread)?),
        };
        match starts.recv() {
            Ok(()) => Ok(running),
            // The thread has already ended, so joining it gives the reason.
            Err(mpsc::RecvError) => running.wait().map(|()| running),
        }
    }

    /// Leaves the group in good order, and waits until that is done. A primary hands over its role.
    /// A replica without a disk waits until enough others have its state, for 20 seconds at most,
    /// and then saves that state for its next start.
    ///
    /// # Errors
    /// The reason, if the replica had already ended.
    pub fn leave(mut self) -> Result<(), RunError> {
        self.stop.leave();
        self.wait()
    }

    /// Stops at once, which the group treats as a crash.
    ///
    /// # Errors
    /// The reason, if the replica had already ended.
    pub fn stop(mut self) -> Result<(), RunError> {
        self.stop.stop();
        self.wait()
    }

    /// Waits until the replica ends, which it does only if a problem keeps it from going on.
    ///
    /// # Errors
    /// The reason for its end.
    pub fn join(mut self) -> Result<(), RunError> {
        self.wait()
    }

    /// Whether the replica is still running.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.thread
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
    }

    fn wait(&mut self) -> Result<(), RunError> {
        let Some(thread) = self.thread.take() else {
            return Ok(());
        };
        let ended = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
        ended.map_err(|error| ReplicaError::from(error).into())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.stop();
        if let Some(thread) = self.thread.take() {
            // A caller that drops the replica doesn't need its result.
            let _ = thread.join();
        }
    }
}
