//! Work that would hold up the event loop.

use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

/// Bytes of a worker's stack. Lua nests 200 calls through the libraries, and the innermost may nest a
/// value 1,000 deep. That takes a few MiB in an unoptimised build.
const STACK: usize = 32 << 20;

/// How long work is done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Workers {
    /// Each job has a thread.
    #[default]
    Threads,
    /// For the simulator: a job runs at once, and then pretends to be busy for up to so many polls.
    Simulated(u32),
}

/// Work under way. Dropping it abandons the result.
#[derive(Debug)]
pub enum Job<T> {
    /// It runs on this thread.
    Thread(JoinHandle<T>),
    /// It has ended.
    Done {
        /// Its result.
        result: T,
        /// For how many more polls it pretends to be busy.
        polls: u32,
    },
}

impl Workers {
    /// Starts a job. `seed` decides for how long a simulated one is busy.
    pub fn start<T: Send + 'static>(
        self,
        seed: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Job<T> {
        if let Workers::Simulated(most) = self {
            let polls = u32::try_from(seed % (u64::from(most) + 1)).unwrap_or(0);
            let result = work();
            return Job::Done { result, polls };
        }
        let work = Arc::new(Mutex::new(Some(work)));
        let run = move || {
            let work = work.lock().unwrap_or_else(PoisonError::into_inner).take();
            work.expect("it runs once")()
        };
        let thread = thread::Builder::new()
            .name("worker".into())
            .stack_size(STACK);
        match thread.spawn(run.clone()) {
            Ok(thread) => Job::Thread(thread),
            Err(error) => {
                tracing::warn!(
                    "can't start a thread, so a long command holds up the replica: {error}"
                );
                let result = run();
                Job::Done { result, polls: 0 }
            }
        }
    }
}

impl<T> Job<T> {
    /// Whether [`Job::join`] returns at once.
    pub fn poll(&mut self) -> bool {
        match self {
            Job::Thread(thread) => thread.is_finished(),
            Job::Done { polls: 0, .. } => true,
            Job::Done { polls, .. } => {
                *polls -= 1;
                false
            }
        }
    }

    /// Waits for the result.
    pub fn join(self) -> T {
        match self {
            Job::Thread(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
            Job::Done { result, .. } => result,
        }
    }
}
