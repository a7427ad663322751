//! A snapshot on its way to a client, as an RDB file.
//!
//! A thread writes a clone of the store twice: once to learn the length, which comes first, and once into a short queue.
//! So a slow client costs only the old values that the clone keeps. If those slow other clients, the rest goes to a file.

use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use electrode_redis_machine::Spools;
use electrode_store::rdb::Selection;
use electrode_store::{Kv, Spool};

use super::FULL;
use crate::service::Service;

/// Most snapshots that a replica sends at a time.
const AT_ONCE: usize = 2;

/// Most chunks, of [`FULL`] bytes each, that wait for a client.
const CHUNKS: usize = 32;

/// How often the queue is looked at while it is empty or full, in nanoseconds.
pub(super) const POLL: u64 = 1_000_000;

/// A snapshot leaves the memory when ops have waited for so many microseconds since its start.
const MOST_MEMORY_WAIT: u64 = 500_000;

/// Bytes between two syncs of the file. Unwritten pages count for a container's memory.
const UNSYNCED: u64 = 8 << 20;

/// While the bytes are counted, the client gets an empty line so often. A follower gives up after a silent minute.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Dropping it stops the thread.
#[derive(Debug)]
pub(super) struct Transfer {
    /// An empty one follows the last.
    pub(super) chunks: Receiver<Vec<u8>>,
    _wanted: Arc<()>,
}

/// Takes the bytes of a snapshot for as long as they are wanted.
struct Sink {
    queue: SyncSender<Vec<u8>>,
    wanted: Weak<()>,
    /// While the bytes are only counted: when the client last heard something.
    counting: Option<Instant>,
    length: u64,
    /// As [`Machine::memory_wait`](crate::Machine::memory_wait), and its value at the start.
    memory_wait: (Arc<AtomicU64>, u64),
    spools: Option<Arc<dyn Spools>>,
    file: Option<File>,
}

/// The rest of a snapshot, and how far it is written and sent.
struct File {
    spool: Arc<dyn Spool>,
    written: u64,
    sent: u64,
    /// The next chunk, if it has been read.
    next: Option<Vec<u8>>,
}

/// Returns the chunk if the queue is full.
fn offer(queue: &SyncSender<Vec<u8>>, chunk: Vec<u8>) -> io::Result<Option<Vec<u8>>> {
    match queue.try_send(chunk) {
        Ok(()) => Ok(None),
        Err(TrySendError::Full(chunk)) => Ok(Some(chunk)),
        Err(TrySendError::Disconnected(_)) => Err(ErrorKind::BrokenPipe.into()),
    }
}

impl File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.spool.write_at(self.written, bytes)?;
        let before = self.written / UNSYNCED;
        self.written += bytes.len() as u64;
        match self.written / UNSYNCED > before {
            true => self.spool.sync(),
            false => Ok(()),
        }
    }

    fn take_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let length = (self.written - self.sent).min(FULL as u64);
        if self.next.is_some() || length == 0 {
            return Ok(self.next.take());
        }
        self.sent += length;
        (self.spool.read_at(self.sent - length, length as usize)).map(Some)
    }
}

impl Sink {
    fn open_file_if_ops_wait(&mut self) -> io::Result<()> {
        let (now, before) = &self.memory_wait;
        if self.file.is_none() && now.load(Relaxed) - before > MOST_MEMORY_WAIT {
            let spools = self.spools.as_ref();
            let spools = spools.ok_or_else(|| io::Error::other("it has no state directory"))?;
            self.file = Some(File {
                spool: spools.open_on_disk(self.length)?,
                written: 0,
                sent: 0,
                next: None,
            });
        }
        Ok(())
    }

    fn send(mut self, store: Kv, selection: Selection<'_>) -> io::Result<()> {
        store.write_selection(&mut self, selection)?;
        self.counting = None;
        let head = format!("${}\r\n", self.length);
        self.write_all(head.as_bytes())?;
        store.write_selection(&mut self, selection)?;
        drop(store);
        let send = |chunk| (self.queue.send(chunk)).map_err(|_| ErrorKind::BrokenPipe);
        if let Some(file) = &mut self.file {
            file.spool.sync()?;
            tracing::info!(
                "moved the snapshot that this replica is sending to a Redis client to its disk ({} MiB), to keep the memory limit",
                file.written >> 20
            );
            while let Some(chunk) = file.take_chunk()? {
                send(chunk)?;
            }
        }
        Ok(send(Vec::new())?)
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wanted.upgrade().ok_or(ErrorKind::BrokenPipe)?;
        if let Some(heard) = &mut self.counting {
            if heard.elapsed() > KEEP_ALIVE {
                *heard = Instant::now();
                offer(&self.queue, b"\n".to_vec())?;
            }
            self.length += bytes.len() as u64;
            return Ok(bytes.len());
        }
        let length = bytes.len().min(FULL);
        let mut waiting = (length > 0).then(|| bytes[..length].to_vec());
        while let Some(chunk) = waiting.take() {
            self.open_file_if_ops_wait()?;
            if let Some(file) = &mut self.file {
                file.append(&chunk)?;
                if let Some(chunk) = file.take_chunk()? {
                    file.next = offer(&self.queue, chunk)?;
                }
            } else if let Some(chunk) = offer(&self.queue, chunk)? {
                waiting = Some(chunk);
                thread::sleep(Duration::from_nanos(POLL));
            }
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Transfer {
    /// Of the store's present state.
    pub(super) fn start(service: &mut Service, for_valkey: bool) -> Result<Transfer, String> {
        let transfers = &mut service.transfers;
        transfers.retain(|wanted| wanted.strong_count() > 0);
        if transfers.len() >= AT_ONCE {
            return Err(format!(
                "TRYAGAIN this replica is sending {AT_ONCE} snapshots already: wait, or ask another"
            ));
        }
        let (store, wanted) = (service.machine.store().clone(), Arc::new(()));
        let (queue, chunks) = sync_channel(CHUNKS);
        transfers.push(Arc::downgrade(&wanted));
        let wait = service.machine.memory_wait();
        let sink = Sink {
            queue,
            wanted: Arc::downgrade(&wanted),
            counting: Some(Instant::now()),
            length: 0,
            memory_wait: (Arc::clone(wait), wait.load(Relaxed)),
            spools: service.machine.spools(),
            file: None,
        };
        // After a failure the connection ends before the announced length.
        let work = move || {
            let pattern = None;
            let sent = sink.send(
                store,
                Selection {
                    pattern,
                    for_valkey,
                },
            );
            if let Some(error) = sent.err().filter(|it| it.kind() != ErrorKind::BrokenPipe) {
                tracing::warn!(
                    "a client's SYNC or PSYNC ends: its snapshot has taken this replica to its memory limit, and can't be kept \
                     on its disk: {error}. Repeat it when clients write less, raise the limit, or use `electrode backup`"
                );
            }
        };
        let thread = thread::Builder::new().name("sync".into()).spawn(work);
        thread.map_err(|error| format!("TRYAGAIN can't start a thread: {error}"))?;
        Ok(Transfer {
            chunks,
            _wanted: wanted,
        })
    }
}
