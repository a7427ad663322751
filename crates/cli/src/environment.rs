//! The clock, the threads, the network and the output of the commands that change a cluster, and of its supervisors.
//! In unit tests the operator's simulator (`testing/operator`) replaces this module.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Result;
use electrode::store::Store;
use electrode::{ClientKey, Config};
use electrode_store::cluster::Shard;

pub(crate) use std::thread::sleep;
pub(crate) use std::time::Instant;

pub(crate) use electrode::blocking::Client;
pub(crate) use electrode_client::Membership;
pub(crate) use electrode_replica::query::{ask, ask_group};

pub(crate) use crate::output::print;

/// Does the work for all items at once, and returns the results in their order.
pub(crate) fn concurrently<T: Send, R: Send>(
    items: impl Iterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.map(|item| scope.spawn(|| work(item))).collect();
        let each = threads.into_iter();
        each.map(|thread| thread.join().expect("it doesn't panic"))
            .collect()
    })
}

/// Work that is repeated in the background until it returns false. Dropping this waits for its last round.
pub(crate) struct Periodic(Option<(Sender<()>, JoinHandle<()>)>);

impl Periodic {
    pub(crate) fn start(
        pause: Duration,
        work: impl Fn() -> bool + Send + 'static,
    ) -> io::Result<Periodic> {
        let (running, ended) = mpsc::channel();
        let repeat =
            move || while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) && work() {};
        Ok(Periodic(Some((
            running,
            thread::Builder::new().spawn(repeat)?,
        ))))
    }
}

impl Drop for Periodic {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            let _ = thread.join();
        }
    }
}

/// A native client's view of a cluster's shards.
pub(crate) struct ShardList(Store);

impl ShardList {
    pub(crate) fn connect(config: &Config, key: Option<&ClientKey>) -> Result<ShardList> {
        Ok(ShardList(Store::new(crate::cluster::client(config, key)?)))
    }

    /// The configuration with all shards that the cluster has ever named, and those that it names now, if it replies.
    pub(crate) fn list(&self) -> (Config, Vec<Shard>) {
        smol::block_on(self.0.whole_config()).expect("it has a cluster")
    }
}
