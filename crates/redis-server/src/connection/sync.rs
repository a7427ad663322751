//! SYNC and REPLCONF, as `redis-cli --rdb` uses them: the client gets one snapshot as an RDB file, and
//! the connection ends.
//!
//! A thread writes a clone of the store twice: once to learn the length, which comes first, and once
//! into a short queue. So a slow client costs only the old values that the clone keeps.

use std::io::{self, ErrorKind, Write};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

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

/// A client that takes no chunk for so long loses its snapshot, which may be slowing writes. Redis's `repl-timeout` is the same.
const PATIENCE: Duration = Duration::from_mins(1);

const NO_REPLICAS: &str =
    "ERR Redis can't be a replica of this server: copy the data with redis-cli --rdb";

/// A snapshot on its way. Dropping it stops the thread.
#[derive(Debug)]
pub(super) struct Transfer {
    chunks: Receiver<Vec<u8>>,
    _wanted: Arc<()>,
}

/// Counts bytes for as long as they are wanted.
struct Counter(u64, Weak<()>);

impl Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        let wanted = self.1.upgrade().ok_or(ErrorKind::BrokenPipe);
        Ok(wanted.map(|_| bytes.len())?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// With the longest wait for room in it.
struct Queue(SyncSender<Vec<u8>>, Duration);

impl Write for Queue {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (length, begun) = (bytes.len().min(FULL), Instant::now());
        let mut chunk = bytes[..length].to_vec();
        loop {
            chunk = match self.0.try_send(chunk) {
                Ok(()) => return Ok(length),
                Err(TrySendError::Full(chunk)) if begun.elapsed() < self.1 => chunk,
                Err(_) => return Err(ErrorKind::BrokenPipe.into()),
            };
            thread::sleep(Duration::from_nanos(POLL));
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(store: &Kv, wanted: Weak<()>, mut queue: Queue) -> io::Result<()> {
    let mut counter = Counter(0, wanted);
    store.write_rdb(&mut counter)?;
    queue.write_all(format!("${}\r\n", counter.0).as_bytes())?;
    store.write_rdb(&mut queue)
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
        // It only fails if the client has gone, or reads nothing.
        let work = move || drop(write(&store, weak, Queue(sender, PATIENCE)));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_ends_if_its_client_takes_nothing() {
        let (sender, chunks) = sync_channel(1);
        let mut queue = Queue(sender, Duration::from_millis(5));
        queue.write_all(b"first").unwrap();
        assert!(queue.write_all(b"second").is_err());
        assert_eq!(chunks.recv().unwrap(), b"first");
    }
}
