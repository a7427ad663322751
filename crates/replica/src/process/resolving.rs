//! Resolves the configuration's names again while the group doesn't work: the others may have come
//! back at new addresses (protocol.md, rule 34). A thread does it, since a resolver may block.

use std::net::SocketAddr;
use std::thread::{self, JoinHandle};

use electrode_client::Resolver;
use electrode_vr::Time;

use crate::clock::MS;

/// The pause between two attempts, in nanoseconds.
const EVERY: u64 = 1000 * MS;

pub(super) struct Resolving {
    resolver: Option<Resolver>,
    due: Time,
    running: Option<JoinHandle<Vec<SocketAddr>>>,
}

impl Resolving {
    pub(super) fn new(resolver: Option<Resolver>, now: Time) -> Resolving {
        Resolving {
            resolver,
            due: now.plus(EVERY),
            running: None,
        }
    }

    /// To be called while the group doesn't work. Returns the addresses when an attempt has ended.
    pub(super) fn poll(&mut self, now: Time) -> Option<Vec<SocketAddr>> {
        if let Some(ended) = self.running.take_if(|thread| thread.is_finished()) {
            self.due = now.plus(EVERY);
            return ended.join().ok();
        }
        if self.running.is_none() && now >= self.due {
            let resolver = self.resolver.clone()?;
            self.due = now.plus(EVERY);
            let thread = thread::Builder::new().name("resolving".into());
            self.running = thread.spawn(move || resolver.refresh()).ok();
        }
        None
    }
}
