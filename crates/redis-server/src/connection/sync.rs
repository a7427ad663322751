//! SYNC and REPLCONF, as `redis-cli --rdb` uses them: the client gets one snapshot as an RDB file, and
//! the connection ends.
//!
//! A thread writes a clone of the store twice: once to learn the length, which comes first, and once
//! into a short queue. So a slow client costs only the old values that the clone keeps. If those slow other
//! clients, the snapshot ends.

use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use electrode_store::Kv;
use electrode_store::answer::Answer;
use electrode_store::command::Command;

use super::{Connection, FULL, Purpose, Step};
use crate::request::{self, Outcome};
use crate::service::Service;

/// Most snapshots that a replica sends at a time.
const AT_ONCE: usize = 2;

/// Most chunks, of [`FULL`] bytes each, that wait for a client.
const CHUNKS: usize = 32;

/// How often the queue is looked at while it is empty, in nanoseconds.
const POLL: u64 = 1_000_000;

/// A snapshot ends when ops have waited for memory for so many microseconds since its start.
const MOST_MEMORY_WAIT: u64 = 1_000_000;

const NO_REPLICAS: &str =
    "ERR Redis can't be a replica of this server: copy the data with redis-cli --rdb";

/// A snapshot on its way. Dropping it stops the thread.
#[derive(Debug)]
pub(super) struct Transfer {
    chunks: Receiver<Vec<u8>>,
    _wanted: Arc<()>,
}

/// Takes the bytes of a snapshot for as long as they are wanted.
struct Sink {
    /// The way to the connection. Without it, the bytes are only counted.
    queue: Option<SyncSender<Vec<u8>>>,
    counted: u64,
    wanted: Weak<()>,
    /// As [`Machine::memory_wait`](crate::Machine::memory_wait), and its value at the start.
    memory_wait: (Arc<AtomicU64>, u64),
}

impl Sink {
    fn check(&self) -> io::Result<()> {
        let (now, before) = &self.memory_wait;
        if now.load(Relaxed) - before > MOST_MEMORY_WAIT {
            return Err(ErrorKind::OutOfMemory.into());
        }
        Ok(self
            .wanted
            .upgrade()
            .map(drop)
            .ok_or(ErrorKind::BrokenPipe)?)
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(queue) = &self.queue else {
            self.counted += bytes.len() as u64;
            return self.check().map(|()| bytes.len());
        };
        let length = bytes.len().min(FULL);
        let mut chunk = bytes[..length].to_vec();
        loop {
            self.check()?;
            chunk = match queue.try_send(chunk) {
                Ok(()) => return Ok(length),
                Err(TrySendError::Full(chunk)) => chunk,
                Err(TrySendError::Disconnected(_)) => return Err(ErrorKind::BrokenPipe.into()),
            };
            thread::sleep(Duration::from_nanos(POLL));
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(store: &Kv, mut sink: Sink, queue: SyncSender<Vec<u8>>) -> io::Result<()> {
    store.write_rdb(&mut sink)?;
    sink.queue = Some(queue);
    sink.write_all(format!("${}\r\n", sink.counted).as_bytes())?;
    store.write_rdb(&mut sink)
}

impl Connection {
    pub(super) fn replconf(&mut self, words: &[&[u8]]) {
        let (pairs, []) = words.as_chunks() else {
            return self.say(&Answer::Error("ERR syntax error"));
        };
        let done = pairs.iter().try_for_each(|[name, value]| {
            match &name.to_ascii_lowercase()[..] {
                b"capa" | b"rdb-only" | b"version" | b"ip-address" => Ok(()),
                b"rdb-filter-only" if value.is_empty() => Ok(()),
                // A replica would load the snapshot, lose the connection, and start over for ever.
                b"listening-port" => {
                    self.is_replica = true;
                    Err(NO_REPLICAS.to_owned())
                }
                _ => Err(format!(
                    "ERR Unrecognized REPLCONF option: {}",
                    name[..name.len().min(128)].escape_ascii()
                )),
            }
        });
        self.say_done(done);
    }

    pub(super) fn sync(&mut self, service: &mut Service, command: &'static Command) {
        if self.is_replica {
            return self.say(&Answer::Error(NO_REPLICAS));
        }
        let request = &mut self.request;
        request.kind = request::Kind::Barrier;
        request.need_level(electrode_store::level::BATCHES);
        self.ask(service, Purpose::Snapshot(command));
    }

    /// SYNC's barrier has ended, so the store has every write that was acknowledged before.
    pub(super) fn begin_transfer(
        &mut self,
        service: &mut Service,
        command: &Command,
        outcome: Outcome<'_>,
    ) {
        let started = match outcome {
            Outcome::Executed { .. } => self
                .permit(command, &[command.name.as_bytes()])
                .and_then(|()| self.start_thread(service)),
            _ => Err(outcome.error(false)),
        };
        match started {
            Ok(transfer) => self.transfer = Some(Box::new(transfer)),
            Err(error) => self.say(&Answer::Error(&error)),
        }
    }

    fn start_thread(&self, service: &mut Service) -> Result<Transfer, String> {
        let transfers = &mut service.transfers;
        transfers.retain(|wanted| wanted.strong_count() > 0);
        if transfers.len() >= AT_ONCE {
            return Err(format!(
                "TRYAGAIN this replica is sending {AT_ONCE} snapshots already: wait, or ask another"
            ));
        }
        let (store, wanted) = (service.machine.store().clone(), Arc::new(()));
        let ((sender, chunks), weak) = (sync_channel(CHUNKS), Arc::downgrade(&wanted));
        transfers.push(weak.clone());
        let wait = service.machine.memory_wait();
        let sink = Sink {
            queue: None,
            counted: 0,
            wanted: weak,
            memory_wait: (Arc::clone(wait), wait.load(Relaxed)),
        };
        // After a failure the connection ends before the announced length.
        let work = move || {
            let written = write(&store, sink, sender);
            if written.is_err_and(|error| error.kind() == ErrorKind::OutOfMemory) {
                tracing::warn!(
                    "a client's SYNC ends, since its snapshot has taken this replica to its memory limit; repeat it when \
                     clients write less, raise the limit, or use `electrode backup`"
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

    /// What a snapshot on its way needs next; `None` if there is none.
    pub(super) fn go_on_transferring(&mut self, service: &Service) -> Option<Step> {
        let transfer = self.transfer.as_ref()?;
        while self.output.len() < FULL {
            match transfer.chunks.try_recv() {
                Ok(chunk) => self.output.extend(chunk),
                Err(TryRecvError::Disconnected) => return Some(Step::Close),
                Err(TryRecvError::Empty) => {
                    return Some(Step::Wait(Some(service.now.plus(POLL))));
                }
            }
        }
        Some(Step::Flush)
    }
}
