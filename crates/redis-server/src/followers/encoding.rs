//! A follower's thread, which turns deltas into its stream of commands. It also frees their old values.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use electrode_store::delta::{Delta, Encoder};

use crate::connection::FULL;
use crate::room::{Lease, Room};

/// A follower acknowledges by itself only once a second, so it is asked after so many bytes. That keeps the buffer short.
const UNASKED_BYTES: usize = 256 << 10;
const ASK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";

/// The thread waits for so long for room in the buffer. It holds old values meanwhile.
const ROOM_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Work {
    pub(super) delta: Delta,
    /// A command behind it.
    pub(super) heartbeat: Option<Vec<u8>>,
}

#[derive(Debug)]
pub(super) enum Encoded {
    Bytes(Vec<u8>, Lease),
    /// The end of a [`Work`].
    Done,
}

/// The ways to the thread and back.
type Channels = (Sender<(Arc<Work>, Lease)>, Receiver<Encoded>);

struct Sink {
    room: Arc<Room>,
    queue: Sender<Encoded>,
    unasked: usize,
}

impl Sink {
    fn send(&self, encoded: Encoded) -> io::Result<()> {
        (self.queue.send(encoded)).map_err(|_| ErrorKind::BrokenPipe.into())
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(FULL)];
        let begun = Instant::now();
        // The last quarter is for the deltas that arrive meanwhile.
        let lease = loop {
            match self
                .room
                .take_leaving_a_quarter(bytes.len() + size_of::<(u64, Encoded)>())
            {
                Some(lease) => break lease,
                None if begun.elapsed() > ROOM_TIMEOUT => {
                    return Err(ErrorKind::OutOfMemory.into());
                }
                None => thread::sleep(Duration::from_millis(1)),
            }
        };
        self.send(Encoded::Bytes(bytes.to_vec(), lease))?;
        self.unasked += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.send(Encoded::Done)
    }
}

/// The thread ends when the room stays full, or the channels are dropped.
pub(super) fn start(mut encoder: Encoder, room: Arc<Room>) -> io::Result<Channels> {
    let ((sender, all_work), (queue, encoded)) = (channel::<(Arc<Work>, Lease)>(), channel());
    let unasked = 0;
    let mut out = BufWriter::with_capacity(
        FULL,
        Sink {
            room,
            queue,
            unasked,
        },
    );
    let run = move || -> io::Result<()> {
        for (work, lease) in all_work {
            // Its commands take that room now.
            drop(lease);
            encoder.encode(&work.delta, &mut out)?;
            out.write_all(work.heartbeat.as_deref().unwrap_or_default())?;
            if out.get_ref().unasked >= UNASKED_BYTES {
                out.get_mut().unasked = 0;
                out.write_all(ASK)?;
            }
            out.flush()?;
        }
        Ok(())
    };
    thread::Builder::new().name("follower".into()).spawn(run)?;
    Ok((sender, encoded))
}
