//! I/O threads (docs/internals/redis-port.md, "I/O threads"). Under a heavy load they read, decrypt, encrypt and write for the
//! replica's thread, which still parses and executes every command.

mod handover;
mod load;
#[cfg(test)]
mod tests;
mod worker;

use std::io;
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;

use electrode_vr::Time;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::event::{EventfdFlags, eventfd};

use super::stream::Stream;
use crate::room::Room;
use handover::Queue;
use load::Load;
use worker::{Job, Worker};

/// The most I/O threads of a replica.
pub const MOST_IO_THREADS: usize = 64;

/// An epoll's name for a bell. No connection has this number.
pub(super) const THREADS: u64 = u64::MAX / 2 - 1;

/// With this variable set, even one idle connection uses the threads. It is for tests.
const FORCE: &str = "ELECTRODE_TEST_FORCE_IO_THREADS";

/// Most bytes of a connection that wait between the threads, in each direction.
const MOST_BYTES: usize = 64 << 10;

/// A connection keeps buffers of up to so many bytes. They count against no budget, since idle connections would use it up.
const SHORT_BYTES: usize = 512;

/// A thread passes on a batch after so many connections, so that the other one can begin.
const BATCH: usize = 128;

/// Wakes the thread whose epoll has it.
#[derive(Debug)]
pub(super) struct Bell(OwnedFd);

impl Bell {
    fn new() -> io::Result<Bell> {
        Ok(Bell(eventfd(
            0,
            EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK,
        )?))
    }

    /// Each ring is an edge, so nobody has to read the counter.
    fn watch(&self, epoll: &OwnedFd, name: u64) -> io::Result<()> {
        let flags = EventFlags::IN | EventFlags::ET;
        Ok(epoll::add(epoll, &self.0, EventData::new_u64(name), flags)?)
    }

    fn ring(&self) {
        // It fails only after 2^64 rings.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }
}

/// The epoll of the replica's thread, and what it adds to a connection's number.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnEpoll<'a>(pub(super) &'a OwnedFd, pub(super) u64);

impl OwnEpoll<'_> {
    /// The events that the replica's thread takes even for a shared connection. So it learns at once that a blocked client has left.
    const ALWAYS: EventFlags = EventFlags::OUT
        .union(EventFlags::RDHUP)
        .union(EventFlags::ET);

    pub(super) fn add(self, id: u64, stream: &Stream) -> io::Result<()> {
        let flags = Self::ALWAYS | EventFlags::IN;
        Ok(epoll::add(
            self.0,
            stream,
            EventData::new_u64(self.1 + id),
            flags,
        )?)
    }

    /// The epoll then reports input that has already come.
    fn watch_input(self, id: u64, stream: &Stream, watches: bool) {
        let mut flags = Self::ALWAYS;
        flags.set(EventFlags::IN, watches);
        epoll::modify(self.0, stream, EventData::new_u64(self.1 + id), flags)
            .expect("the epoll has the connection, and a change allocates nothing");
    }
}

/// Which threads use a connection's socket.
#[derive(Debug)]
pub(super) enum Holder {
    Own(Stream),
    Shared(Arc<handover::Shared>),
}

/// The I/O threads, as the replica's thread sees them. Dropping this ends them.
#[derive(Debug)]
pub(super) struct Threads {
    threads: Vec<Thread>,
    /// The connections that have input.
    readable: Arc<Queue<u64>>,
    taken: Vec<u64>,
    load: Load,
    /// The budget of the bytes between the threads.
    room: Arc<Room>,
    /// The reads and writes that the threads were given.
    pub(super) reads: u64,
    pub(super) writes: u64,
}

#[derive(Debug)]
struct Thread {
    worker: Arc<Worker>,
    unsent: Vec<Job>,
    handle: JoinHandle<()>,
}

impl Thread {
    fn send(&mut self) {
        self.worker.jobs.send(&mut self.unsent);
    }
}

impl Threads {
    pub(super) fn start(count: usize, room: Arc<Room>) -> io::Result<Threads> {
        let mut threads = Threads {
            threads: Vec::new(),
            readable: Arc::new(Queue::new(Bell::new()?)),
            taken: Vec::new(),
            load: Load::new(std::env::var_os(FORCE).is_some()),
            room,
            reads: 0,
            writes: 0,
        };
        for number in 0..count {
            let worker = Arc::new(Worker::new()?);
            let (own, readable) = (Arc::clone(&worker), Arc::clone(&threads.readable));
            let work = move || {
                // Without the thread its clients would wait for ever.
                if catch_unwind(AssertUnwindSafe(|| own.run(&readable))).is_err() {
                    std::process::abort();
                }
            };
            let builder = std::thread::Builder::new().name(format!("io-{number}"));
            threads.threads.push(Thread {
                worker,
                unsent: Vec::new(),
                handle: builder.spawn(work)?,
            });
        }
        Ok(threads)
    }

    pub(super) fn count(&self) -> usize {
        self.threads.len()
    }

    pub(super) fn are_active(&self) -> bool {
        self.load.is_heavy
    }

    /// Has the epoll report [`THREADS`] when connections have input.
    pub(super) fn report_to(&self, epoll: OwnEpoll<'_>) -> io::Result<()> {
        self.readable.bell.watch(epoll.0, epoll.1 + THREADS)
    }

    /// The connections that have got input since the last call.
    pub(super) fn take_readable(&mut self) -> impl Iterator<Item = u64> {
        self.readable.take(&mut self.taken);
        self.reads += self.taken.len() as u64;
        self.taken.drain(..)
    }

    /// Counts a write to a connection. Returns whether the load calls for [`Threads::move_over`].
    pub(super) fn should_move(&mut self, holder: &Holder, last_window: &mut u64) -> bool {
        self.load.count(last_window);
        matches!(holder, Holder::Own(_)) == self.load.is_heavy
    }

    /// Shares a connection with its thread, or takes it back. It stays as it is if that can't be done now.
    pub(super) fn move_over(&mut self, id: u64, holder: Holder, own: OwnEpoll<'_>) -> Holder {
        match holder {
            Holder::Own(stream) => self.share(id, stream, own),
            Holder::Shared(shared) => self.take_back(id, shared, own),
        }
    }

    fn share(&mut self, id: u64, stream: Stream, own: OwnEpoll<'_>) -> Holder {
        let room = Arc::clone(&self.room);
        let thread = self.thread_of(id);
        let worker = Arc::clone(&thread.worker);
        let shared = Arc::new(handover::Shared::new(stream, &room));
        thread.unsent.push(Job::Adopt(id, Arc::clone(&shared)));
        thread.send();
        shared.with_stream(|stream| {
            let flags = EventFlags::IN | EventFlags::ET;
            // If the kernel has no room for it, the replica's thread goes on reading.
            if epoll::add(&worker.epoll, &*stream, EventData::new_u64(id), flags).is_ok() {
                own.watch_input(id, stream, false);
            }
        });
        Holder::Shared(shared)
    }

    fn take_back(&mut self, id: u64, shared: Arc<handover::Shared>, own: OwnEpoll<'_>) -> Holder {
        let Some(stream) = shared.take_back() else {
            return Holder::Shared(shared);
        };
        let _ = epoll::delete(&self.thread_of(id).worker.epoll, &stream);
        own.watch_input(id, &stream, true);
        self.forget(id);
        Holder::Own(stream)
    }

    /// Asks for the output of a shared connection to be written.
    pub(super) fn write(&mut self, id: u64) {
        self.writes += 1;
        let thread = self.thread_of(id);
        thread.unsent.push(Job::Write(id));
        if thread.unsent.len() >= BATCH {
            thread.send();
        }
    }

    /// A connection is no longer shared.
    pub(super) fn forget(&mut self, id: u64) {
        self.thread_of(id).unsent.push(Job::Forget(id));
    }

    /// Sends each thread its jobs.
    pub(super) fn end_batch(&mut self, now: Time) {
        self.threads.iter_mut().for_each(Thread::send);
        self.load.advance(now);
    }

    fn thread_of(&mut self, id: u64) -> &mut Thread {
        let index = id % self.threads.len() as u64;
        &mut self.threads[index as usize]
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        for mut thread in self.threads.drain(..) {
            thread.unsent.push(Job::Stop);
            thread.send();
            let _ = thread.handle.join();
        }
    }
}
