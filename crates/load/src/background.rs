//! A closed loop in the background: each connection has a thread, and sends its next request when
//! one has ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use anyhow::{Context, Result};

use crate::replies::{Replies, Reply};

/// How a request ended.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// The slot that the request was sent in.
    pub slot: usize,
    /// Whether it succeeded. Only such requests are recorded.
    pub acknowledged: bool,
}

/// A client with its workload. An error ends it, and is returned by [`Load::end`].
///
/// A closure that makes one blocking request is a connection.
pub trait Connection: Send {
    /// The number of requests in flight. Each has a slot, numbered from 0.
    fn slots(&self) -> usize {
        1
    }

    /// Sends the next request in a free slot.
    fn send(&mut self, slot: usize) -> Result<()>;

    /// Waits until a request has ended, and checks its reply.
    fn receive(&mut self) -> Result<Outcome>;

    /// Waits before the next request. The time counts for no latency of the free slot.
    fn pause(&mut self) {}
}

impl<F: FnMut() -> Result<()> + Send> Connection for F {
    fn send(&mut self, _: usize) -> Result<()> {
        Ok(())
    }

    fn receive(&mut self) -> Result<Outcome> {
        self().map(|()| Outcome {
            slot: 0,
            acknowledged: true,
        })
    }
}

/// The running clients. Dropping this stops them.
#[derive(Debug)]
pub struct Load {
    started: Instant,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<Vec<Reply>>>>,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    acknowledged: AtomicU64,
}

impl Default for Load {
    /// A load without clients, which starts now.
    fn default() -> Load {
        Load {
            started: Instant::now(),
            shared: Arc::default(),
            threads: Vec::new(),
        }
    }
}

impl Load {
    /// Starts one more client. It sends at least one request in each slot.
    ///
    /// # Errors
    /// The thread can't be started.
    pub fn add(&mut self, mut connection: Box<dyn Connection>) -> Result<()> {
        let (client, shared) = (self.threads.len(), Arc::clone(&self.shared));
        let thread = thread::Builder::new().name(format!("client-{client}"));
        let thread = thread.spawn(move || {
            drive(client, &mut *connection, &shared).with_context(|| format!("client {client}"))
        });
        self.threads.push(thread.context("starting a client")?);
        Ok(())
    }

    /// The number of requests that were acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the clients, and waits for the requests in flight. A client's panic continues here.
    ///
    /// # Errors
    /// A client has failed.
    pub fn end(mut self) -> Result<Replies> {
        let ended = Instant::now();
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        for thread in self.threads.drain(..) {
            let joined = thread.join();
            all.extend(joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(Replies::new(self.started, ended, all))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

fn drive(client: usize, connection: &mut dyn Connection, shared: &Shared) -> Result<Vec<Reply>> {
    let mut open = connection.slots();
    let mut sent = vec![Instant::now(); open];
    (0..open).try_for_each(|slot| connection.send(slot))?;
    let mut replies = Vec::new();
    while open > 0 {
        let Outcome { slot, acknowledged } = connection.receive()?;
        if acknowledged {
            replies.push(Reply {
                client,
                sent: sent[slot],
                received: Instant::now(),
            });
            shared.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        connection.pause();
        if shared.stop.load(Ordering::Relaxed) {
            open -= 1;
        } else {
            sent[slot] = Instant::now();
            connection.send(slot)?;
        }
    }
    Ok(replies)
}
