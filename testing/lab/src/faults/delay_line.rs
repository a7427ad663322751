//! Holds frames back until they are due.
//!
//! It is a thread on the switch. It takes frames from the program's ring, keeps them, and sends
//! each on by running the program [`sender`](super::program::sender) once.

use std::collections::{BTreeMap, BinaryHeap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use aya::maps::{Array, MapData, RingBuf};
use aya::programs::{SchedClassifier, TestRun, TestRunOptions};
use electrode_local::Loaded;
use rustix::event::{PollFd, PollFlags, poll};
use zerocopy::FromBytes;

use super::program::{self, BLOCK, BLOCKS, DELAY, LATE, OVERTAKEN, REORDER, RecordHeader};
use super::take_map;

/// Most frames that are held back; if there are more, the oldest leaves at once.
const MAX_HELD: usize = 4096;

/// After this time a frame leaves even if no other has overtaken it.
const OVERTAKING: Duration = Duration::from_millis(150);

/// The longest sleep of the thread; after it the thread looks whether it has to end.
const IDLE: Duration = Duration::from_millis(100);

/// Counts of frames that were held back.
#[derive(Debug, Default)]
struct Released {
    /// Frames that were sent on.
    sent: AtomicU64,
    /// Sent frames that another one had overtaken.
    overtaken: AtomicU64,
    /// If not 0, every delayed frame is held for so many nanoseconds.
    latency: AtomicU64,
}

/// The thread. Dropping this ends it, and drops the frames that it holds.
#[derive(Debug)]
pub(crate) struct DelayLine {
    released: Arc<Released>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl DelayLine {
    /// Starts the thread, which reads from this ring. The caller is in the switch's namespace.
    pub(crate) fn start(ring: RingBuf<MapData>) -> Result<DelayLine> {
        let mut sender = Loaded::new(program::sender()?)?;
        let target = take_map(&mut sender, program::TARGET)?.try_into()?;
        let released = Arc::new(Released::default());
        let stop = Arc::new(AtomicBool::new(false));
        let thread = std::thread::Builder::new().name("delay-line".to_owned());
        let (counts, stopped) = (Arc::clone(&released), Arc::clone(&stop));
        let thread = thread.spawn(move || {
            Keeping {
                ring,
                sender,
                target,
                released: counts,
                due: BinaryHeap::new(),
                frames: BTreeMap::new(),
                waiting: HashMap::new(),
                next: 0,
            }
            .run(&stopped)
        })?;
        Ok(DelayLine {
            released,
            stop,
            thread: Some(thread),
        })
    }

    /// The numbers of frames that were sent, and that were overtaken. Fails if the thread has.
    pub(crate) fn released(&mut self) -> Result<(u64, u64)> {
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            self.end()?;
        }
        let sent = self.released.sent.load(Ordering::Relaxed);
        Ok((sent, self.released.overtaken.load(Ordering::Relaxed)))
    }

    pub(crate) fn set_latency(&self, latency: Duration) {
        let nanoseconds = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.released.latency.store(nanoseconds, Ordering::Relaxed);
    }

    fn end(&mut self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(done)) => done.context("sending on what was held back"),
            Some(Err(_)) => Err(anyhow!("the thread of the delay line panicked")),
        }
    }
}

impl Drop for DelayLine {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            eprintln!("fault injector: {error:#}");
        }
    }
}

/// A frame, and the port that it leaves by.
struct Frame {
    port: u64,
    bytes: Vec<u8>,
}

/// The thread's state.
struct Keeping {
    ring: RingBuf<MapData>,
    sender: Loaded,
    /// The port that `sender` sends to.
    target: Array<MapData, u64>,
    released: Arc<Released>,
    /// The times of the frames; the earliest first.
    due: BinaryHeap<std::cmp::Reverse<(Instant, u64)>>,
    frames: BTreeMap<u64, Frame>,
    /// Per sending host, the frames that wait until another one has overtaken them.
    waiting: HashMap<u32, Vec<u64>>,
    next: u64,
}

impl Keeping {
    fn run(mut self, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::Relaxed) {
            let now = Instant::now();
            let next = self.due.peek().map(|due| due.0.0);
            let sleep = next.map_or(IDLE, |at| at.saturating_duration_since(now).min(IDLE));
            let mut ring = [PollFd::new(&self.ring, PollFlags::IN)];
            let sleep = sleep.try_into()?;
            rustix::io::retry_on_intr(|| poll(&mut ring, Some(&sleep)))?;
            while let Some(record) = self.ring.next().map(|record| record.to_vec()) {
                self.take(&record)?;
            }
            let now = Instant::now();
            while let Some(std::cmp::Reverse((at, number))) = self.due.peek().copied() {
                if at > now && self.frames.len() <= MAX_HELD {
                    break;
                }
                self.due.pop();
                self.send(number)?;
            }
        }
        Ok(())
    }

    fn take(&mut self, record: &[u8]) -> Result<()> {
        let (front, _) = RecordHeader::read_from_prefix(record)
            .ok()
            .context("a record without a front")?;
        if front.kind == OVERTAKEN {
            for number in self.waiting.remove(&front.from).unwrap_or_default() {
                if self.send(number)? {
                    self.released.overtaken.fetch_add(1, Ordering::Relaxed);
                }
            }
            return Ok(());
        }
        let mut bytes =
            frame(record, front.length as usize).context("a record without its frame")?;
        complete_checksum(&mut bytes);
        let number = self.next;
        self.next += 1;
        let latency = self.released.latency.load(Ordering::Relaxed);
        let hold = match front.kind {
            DELAY if latency > 0 => Duration::from_nanos(latency),
            REORDER => {
                self.waiting.entry(front.from).or_default().push(number);
                OVERTAKING
            }
            // A few are held back for longer than a resend takes.
            DELAY if front.draw.is_multiple_of(16) => Duration::from_millis(50 + front.draw % 250),
            DELAY => Duration::from_micros(500 + front.draw % 40_000),
            // From 10 ms to 5 s: the copy arrives in a later view, or after a restart.
            LATE => Duration::from_millis(10 << (front.draw % 10)),
            kind => return Err(anyhow!("a record of the unknown kind {kind}")),
        };
        let port = front.port.into();
        self.frames.insert(number, Frame { port, bytes });
        self.due
            .push(std::cmp::Reverse((Instant::now() + hold, number)));
        Ok(())
    }

    /// Sends a frame, unless it was sent before.
    fn send(&mut self, number: u64) -> Result<bool> {
        let Some(frame) = self.frames.remove(&number) else {
            return Ok(false);
        };
        self.target.set(0, &frame.port, 0)?;
        let sender = self.sender.ebpf().programs().next();
        let sender: &SchedClassifier = sender.context("the sender is gone")?.1.try_into()?;
        sender.test_run(TestRunOptions {
            data_in: Some(&frame.bytes),
            ..TestRunOptions::default()
        })?;
        self.released.sent.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }
}

/// The frame in a record: its whole blocks, and the rest from the record's tail.
fn frame(record: &[u8], length: usize) -> Option<Vec<u8>> {
    const BLOCKS_AT: usize = size_of::<RecordHeader>();
    const TAIL_AT: usize = BLOCKS_AT + BLOCK * BLOCKS;
    let whole = length / BLOCK * BLOCK;
    let mut bytes = record.get(BLOCKS_AT..BLOCKS_AT + whole)?.to_vec();
    let tail = record.get(TAIL_AT..TAIL_AT + BLOCK)?;
    bytes.extend(tail.get(BLOCK - (length - whole)..)?);
    Some(bytes)
}

/// Makes a UDP or TCP checksum valid. A local sender writes only the pseudo-header's sum, and leaves
/// the rest to the device; the flag for that isn't among the frame's bytes.
fn complete_checksum(frame: &mut [u8]) {
    const TCP: u8 = 6;
    const UDP: u8 = 17;
    // The protocol, and the offsets of the addresses and of the protocol's header.
    let (protocol, addresses, header) = match frame.get(12..24) {
        Some(&[0x08, 0x00, 0x45, .., high, 0, _, protocol]) if high & 0x1f == 0 => {
            (protocol, 26, 34)
        }
        Some(&[0x86, 0xdd, .., protocol, _, _, _]) => (protocol, 22, 54),
        _ => return,
    };
    let field = match protocol {
        UDP => header + 6..header + 8,
        TCP => header + 16..header + 18,
        _ => return,
    };
    if field.end > frame.len() {
        return;
    }
    frame[field.clone()].fill(0);
    // Over IPv4 a UDP checksum of 0 is valid, also in a first fragment.
    if (protocol, header) == (UDP, 34) {
        return;
    }
    // Addresses, length and protocol number of the pseudo-header, then the payload (RFC 8200, 8.1).
    let words = frame[addresses..]
        .chunks(2)
        .map(|pair| u64::from(pair[0]) << 8 | pair.get(1).copied().map_or(0, u64::from));
    let mut sum = words.sum::<u64>() + (frame.len() - header) as u64 + u64::from(protocol);
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    let sum = match !(sum as u16) {
        0 => u16::MAX,
        sum => sum,
    };
    frame[field].copy_from_slice(&sum.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_put_together_from_blocks_and_tail() {
        for length in [64, 65, 127, 128, 1500] {
            let sent: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let mut record = vec![0; size_of::<program::Held>()];
            let whole = length / BLOCK * BLOCK;
            record[24..24 + whole].copy_from_slice(&sent[..whole]);
            record[24 + BLOCK * BLOCKS..].copy_from_slice(&sent[length - BLOCK..]);
            assert_eq!(frame(&record, length), Some(sent));
        }
    }

    #[test]
    fn a_datagram_over_ipv6_gets_the_sum_that_its_receiver_wants() {
        let mut frame = vec![0u8; 14 + 40 + 8 + 5];
        frame[12..14].copy_from_slice(&[0x86, 0xdd]);
        frame[14] = 0x60;
        frame[18..20].copy_from_slice(&13u16.to_be_bytes());
        frame[20] = 17;
        frame[22..54].copy_from_slice(&[0xfd; 32]);
        frame[54..60].copy_from_slice(&[0x1b, 0xa5, 0xc0, 0x01, 0, 13]);
        frame[62..].copy_from_slice(b"hello");
        complete_checksum(&mut frame);
        // The receiver's sum must be all ones (RFC 1071).
        let mut sum = 13u32 + 17;
        for pair in frame[22..].chunks(2) {
            sum += u32::from(pair[0]) << 8 | pair.get(1).map_or(0, |byte| u32::from(*byte));
        }
        assert_eq!((sum & 0xffff) + (sum >> 16), 0xffff);
    }
}
