//! The loop of an I/O thread. It sleeps in its epoll while it has nothing to do.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::event::epoll::{self, CreateFlags};
use rustix::io::Errno;

use super::handover::{Queue, Shared};
use super::{BATCH, Bell, MOST_BYTES, THREADS};
use crate::by_id::ById;

/// What the replica's thread asks for, by a connection's number.
#[derive(Debug)]
pub(super) enum Job {
    Adopt(u64, Arc<Shared>),
    Write(u64),
    Forget(u64),
    Stop,
}

/// What the replica's thread can reach of an I/O thread.
#[derive(Debug)]
pub(super) struct Worker {
    /// It reports the input of the thread's connections, and the bell of its jobs.
    pub(super) epoll: OwnedFd,
    pub(super) jobs: Queue<Job>,
}

impl Worker {
    pub(super) fn new() -> io::Result<Worker> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let jobs = Queue::new(Bell::new()?);
        jobs.bell.watch(&epoll, THREADS)?;
        Ok(Worker { epoll, jobs })
    }

    /// Runs until [`Job::Stop`]. It sends the numbers of the connections that have input to `readable`.
    pub(super) fn run(&self, readable: &Queue<u64>) {
        let mut connections: ById<Arc<Shared>> = ById::default();
        let mut buffer = vec![0; MOST_BYTES];
        let mut events = Vec::with_capacity(BATCH);
        let mut jobs = Vec::new();
        let mut batch = Vec::new();
        loop {
            events.clear();
            let spare = rustix::buffer::spare_capacity(&mut events);
            let waited = epoll::wait(&self.epoll, spare, None);
            assert!(matches!(waited, Ok(_) | Err(Errno::INTR)), "{waited:?}");
            // A connection is in the epoll only after its `Adopt` was sent, so the jobs come first.
            self.jobs.take(&mut jobs);
            for job in jobs.drain(..) {
                match job {
                    Job::Adopt(id, shared) => drop(connections.insert(id, shared)),
                    Job::Write(id) => {
                        if let Some(shared) = connections.get(&id) {
                            shared.write_behind();
                        }
                    }
                    Job::Forget(id) => drop(connections.remove(&id)),
                    Job::Stop => return,
                }
            }
            for id in events.iter().map(|event| event.data.u64()) {
                if (connections.get(&id)).is_some_and(|shared| shared.read_ahead(&mut buffer)) {
                    batch.push(id);
                }
            }
            readable.send(&mut batch);
        }
    }
}
