//! Receives a replication stream on a thread of its own, so that the source's output buffer never fills.

use std::io::BufRead as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::connection::{CLOSED, Connection, is_timeout};
use super::spool::{SpoolReader, SpoolWriter, spool};

/// Bytes of the stream that wait in memory.
const MEMORY: usize = 32 << 20;

/// A new offset is acknowledged within the first time, which answers GETACK. An old one is repeated after
/// the second.
const ACK: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(250)];

/// The thread ends soon after this is dropped.
pub(super) struct Link {
    /// The offset that the group has committed.
    applied: Arc<AtomicU64>,
    thread: JoinHandle<Result<()>>,
}

impl Link {
    pub(super) fn start(connection: Connection, applied: u64) -> Result<(Link, SpoolReader)> {
        let (writer, reader) = spool(MEMORY).context("creating a file in $TMPDIR")?;
        let applied = Arc::new(AtomicU64::new(applied));
        let shared = Arc::clone(&applied);
        let thread = thread::spawn(move || receive(connection, writer, &shared));
        Ok((Link { applied, thread }, reader))
    }

    pub(super) fn acknowledge(&self, offset: u64) {
        self.applied.store(offset, Ordering::Relaxed);
    }

    /// Why the stream has ended.
    pub(super) fn failure(self) -> anyhow::Error {
        let ended = self.thread.join();
        let ended = ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        ended.expect_err("it goes on while the link exists")
    }
}

fn receive(mut source: Connection, mut spool: SpoolWriter, applied: &Arc<AtomicU64>) -> Result<()> {
    let timeout = source.set_timeout(ACK[0])?;
    let (mut received, mut acknowledged) = (Instant::now(), None);
    while Arc::strong_count(applied) > 1 {
        let offset = applied.load(Ordering::Relaxed);
        let is_recent =
            |(known, at): (u64, Instant)| at.elapsed() < ACK[usize::from(known == offset)];
        if !acknowledged.is_some_and(is_recent) {
            source.send(&[b"REPLCONF", b"ACK", offset.to_string().as_bytes()])?;
            acknowledged = Some((offset, Instant::now()));
        }
        match source.stream.fill_buf() {
            Ok(bytes) => {
                let length = bytes.len();
                ensure!(length > 0, CLOSED);
                spool.push(bytes).context("writing to $TMPDIR")?;
                source.stream.consume(length);
                received = Instant::now();
            }
            Err(error) if is_timeout(&error) => ensure!(
                received.elapsed() < timeout,
                "the server sent nothing for {timeout:?}; see --timeout"
            ),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
