//! A connection that takes messages away: its handshake, and then the messages that are on their way.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::Arc;

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{OpNumber, Payload, Time};

use crate::backoff::Backoff;
use crate::cargo::{BYPASS_BYTES, Cargo, Name};
use crate::sockets::{self, Id, Sockets};
use crate::{GREETING, HANDSHAKE, MS, TAKES_GMAC};

/// An encoded message. The streams to all backups share it.
pub type Frame = Arc<Vec<u8>>;

/// Most bytes that a stream's receiver may lack. Beyond it the stream is closed, and the receiver
/// catches up by state transfer.
pub const BACKLOG_BYTES: u64 = 48 << 20;

/// Without an acknowledgement for so long, and for the time of the connect, a stream is stalled. It is
/// well below the election timeout.
const STALLED: u64 = 50 * MS;

/// A stream that has been stalled for so long is closed. TCP has then retransmitted twice, and a primary
/// still has time to commit by datagrams before it would resign.
pub(crate) const DEAD: u64 = 700 * MS;

/// While a quick link loses packets, messages of up to so many bytes take datagrams. Those are repaired within
/// milliseconds, and TCP waits 200 ms for the last packets of a burst.
pub(crate) const LOSSY_BYTES: usize = 64 << 10;

/// A link is quick if it has carried a byte in so many nanoseconds: 64 Mbit/s, the round trip included.
pub(crate) const QUICK_NS_PER_BYTE: u64 = 125;

/// For so long that is remembered, and so is a loss. The stream is first avoided for as long.
const LATELY: u64 = 1000 * MS;

/// A stream that is avoided can't prove its link quick. Its last proof then counts for so long.
const PROOF: u64 = 30_000 * MS;

/// From this time for its handshake on, a link may hold more than the system's send buffer.
const FAR: u64 = 20 * MS;

/// The pause before a claim is sent again.
const CLAIM_AGAIN: u64 = 50 * MS;

/// Messages in one write.
const AT_ONCE: usize = 64;

/// A retransmission is looked for among so many of the latest messages: a primary's largest window.
const IN_FLIGHT: usize = 512;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Connecting,
    Greeted,
    /// It has this challenge, and sends its claim again at that time.
    Claiming(u64, Time),
    Open,
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Outgoing {
    pub(crate) id: Id,
    phase: Phase,
    /// When it began to connect; once open, since when it has waited for an acknowledgement.
    since: Time,
    /// How long it may wait for one before it is stalled.
    stall_timeout: u64,
    /// Whether it was idle until `since`, when such a stream last proved its link quick, and until when that counts.
    was_idle: bool,
    proved_at: Time,
    quick_at: Option<Time>,
    /// For how long messages avoid it after a loss.
    avoided: Backoff,
    /// The bytes of an incomplete word from the receiver.
    word: Vec<u8>,
    /// What isn't written yet, and how much of the first message is.
    queue: VecDeque<Payload>,
    offset: usize,
    pub(crate) is_full: bool,
    is_enlarged: bool,
    /// Whether the receiver has said that it verifies GMAC.
    pub(crate) takes_gmac: bool,
    /// Positions in the stream: its end, what is written, what has arrived, and the ends of the last long Prepare and of
    /// the last chunk of the log.
    end: u64,
    written: u64,
    arrived: u64,
    long_end: u64,
    log_end: u64,
    /// The last op of the last chunk.
    log_op: OpNumber,
    /// The messages that haven't arrived, each with its end.
    named: VecDeque<(Name, u64)>,
}

fn invalid() -> io::Error {
    io::Error::other("the program at that TCP port is no replica")
}

impl Outgoing {
    pub(crate) fn new(id: Id, now: Time) -> Outgoing {
        Outgoing {
            id,
            since: now,
            stall_timeout: STALLED,
            proved_at: now,
            ..Outgoing::default()
        }
    }

    /// A connection that the receiver has made and claimed. That took so many nanoseconds.
    pub(crate) fn claimed(id: Id, now: Time, handshake: u64) -> Outgoing {
        Outgoing {
            phase: Phase::Open,
            stall_timeout: STALLED + (2 * handshake).min(4 * STALLED),
            ..Outgoing::new(id, now)
        }
    }

    /// The positions up to which the stream has arrived, and has been given messages.
    pub(crate) fn positions(&self) -> (u64, u64) {
        (self.arrived, self.end)
    }

    /// The bytes that the receiver lacks.
    pub(crate) fn backlog(&self) -> u64 {
        self.end - self.arrived
    }

    /// When something last arrived, or was given to an idle stream.
    pub(crate) fn last_progress(&self) -> Time {
        self.since
    }

    pub(crate) fn stall_timeout(&self) -> u64 {
        self.stall_timeout
    }

    pub(crate) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Whether any byte has been acknowledged.
    pub(crate) fn has_worked(&self) -> bool {
        self.arrived > 0
    }

    pub(crate) fn is_stalled(&self, now: Time) -> bool {
        self.arrived < self.end && now >= self.since.plus(self.stall_timeout)
    }

    /// Whether it is stalled with too few bytes to congest its link.
    fn is_stalled_by_loss(&self, now: Time) -> bool {
        self.is_stalled(now)
            && self.backlog() <= 4 * LOSSY_BYTES as u64
            && self
                .quick_at
                .is_some_and(|at| self.since <= at.plus(LATELY))
    }

    /// Whether a message of so many bytes is faster in datagrams, since the link loses packets.
    pub(crate) fn is_avoided(&self, now: Time, bytes: usize) -> bool {
        bytes <= LOSSY_BYTES && (!self.avoided.is_over(now) || self.is_stalled_by_loss(now))
    }

    /// Whether a message that waits in this stream is also sent in datagrams.
    pub(crate) fn is_bypassed(&self, now: Time, bytes: usize) -> bool {
        self.is_stalled(now) && (bytes <= BYPASS_BYTES || self.is_avoided(now, bytes))
    }

    /// The receiver has the stream up to this position.
    fn time_link(&mut self, now: Time, position: u64) {
        if self.is_stalled_by_loss(now) {
            let is_first = self.avoided.end().plus(LATELY) <= self.since;
            self.avoided.fail_for(now, is_first, LATELY);
            self.quick_at = Some(self.avoided.end().min(self.proved_at.plus(PROOF)));
        }
        let quick = (position - self.arrived).saturating_mul(QUICK_NS_PER_BYTE);
        if std::mem::take(&mut self.was_idle) && now <= self.since.plus(quick) {
            (self.proved_at, self.quick_at) = (now, self.quick_at.max(Some(now)));
        }
    }

    /// Whether a long Prepare is on its way, and getting there.
    pub(crate) fn leads(&self, now: Time) -> bool {
        self.arrived < self.long_end && !self.is_stalled(now) && kept(Rule::ShortPreparesFollow)
    }

    /// Whether this message is on its way.
    pub(crate) fn carries(&self, name: Name) -> bool {
        let mut latest = self.named.iter().rev().take(IN_FLIGHT);
        latest.any(|(known, _)| *known == name) && kept(Rule::StreamedOnce)
    }

    /// Whether a chunk of the log is on its way, and getting there. Later ops must not overtake it.
    pub(crate) fn leads_with_log(&self, now: Time) -> bool {
        self.arrived < self.log_end && !self.is_stalled(now)
    }

    /// Whether a chunk of the log is on its way that reaches beyond this op.
    pub(crate) fn carries_log(&self, after: OpNumber) -> bool {
        let is_next = after >= self.log_op && kept(Rule::NextLogChunkSent);
        !is_next && self.arrived < self.log_end && kept(Rule::OneLogChunkInFlight)
    }

    /// Whether the Prepare of the op after this one is on its way.
    pub(crate) fn carries_op_after(&self, after: OpNumber) -> bool {
        let mut prepares = self.named.iter();
        prepares.any(|([_, first, last], _)| (*first..=*last).contains(&after.0.saturating_add(1)))
    }

    /// Whether it got messages, and no byte of them has arrived. A path that drops long packets does that.
    pub(crate) fn is_black_hole(&self, now: Time) -> bool {
        !self.has_worked() && self.is_stalled(now)
    }

    pub(crate) fn push(&mut self, now: Time, cargo: Cargo, frame: Frame) {
        self.push_segments(now, cargo, &[frame.into()]);
    }

    /// Takes a message in segments, of which none is empty.
    pub(crate) fn push_segments(&mut self, now: Time, cargo: Cargo, segments: &[Payload]) {
        if self.arrived == self.end {
            (self.since, self.was_idle) = (now, true);
        }
        self.end += segments.iter().map(|it| it.len() as u64).sum::<u64>();
        if let Some((_, last)) = cargo.log {
            (self.log_end, self.log_op) = (self.end, last);
        }
        if let Some(name) = cargo.name {
            self.named.push_back((name, self.end));
            if cargo.is_long {
                self.long_end = self.end;
            }
        }
        self.queue.extend(segments.iter().cloned());
    }

    /// Writes as much as the socket takes.
    pub(crate) fn write(&mut self, sockets: &mut dyn Sockets) -> io::Result<()> {
        while !self.is_full && !self.queue.is_empty() {
            let frames = self.queue.iter().take(AT_ONCE);
            let mut slices: Vec<IoSlice<'_>> = frames.map(|frame| IoSlice::new(frame)).collect();
            slices[0].advance(self.offset);
            let offered: usize = slices.iter().map(|slice| slice.len()).sum();
            let written = sockets.write(self.id, &slices)?;
            self.is_full = written < offered;
            if self.is_full
                && self.stall_timeout >= STALLED + FAR
                && !std::mem::replace(&mut self.is_enlarged, true)
            {
                sockets.enlarge(self.id, BACKLOG_BYTES as usize / 2);
            }
            self.offset += written;
            self.written += written as u64;
            while let Some(frame) = self.queue.pop_front_if(|frame| frame.len() <= self.offset) {
                self.offset -= frame.len();
            }
        }
        Ok(())
    }

    /// Reads the receiver's words.
    pub(crate) fn read(&mut self, now: Time, sockets: &mut dyn Sockets) -> io::Result<()> {
        let mut buffer = [0; 1024];
        self.read_into(now, sockets, &mut buffer)
    }

    /// Reads no further than the handshake's next word, since messages follow the last.
    pub(crate) fn read_word(&mut self, now: Time, sockets: &mut dyn Sockets) -> io::Result<()> {
        self.read_into(now, sockets, &mut [0; 8][self.word.len()..])
    }

    fn read_into(
        &mut self,
        now: Time,
        sockets: &mut dyn Sockets,
        buffer: &mut [u8],
    ) -> io::Result<()> {
        let count = sockets::read(sockets, self.id, buffer)?;
        for byte in &buffer[..count] {
            self.word.push(*byte);
            if let Ok(word) = self.word[..].try_into() {
                self.word.clear();
                self.take(now, u64::from_le_bytes(word))?;
            }
        }
        Ok(())
    }

    fn take(&mut self, now: Time, word: u64) -> io::Result<()> {
        match self.phase {
            Phase::Connecting if word == GREETING => self.phase = Phase::Greeted,
            Phase::Greeted => {
                // That took two round trips.
                self.stall_timeout += now.0.saturating_sub(self.since.0).min(4 * STALLED);
                self.phase = Phase::Claiming(word, now);
            }
            Phase::Claiming(..) if word == 0 => self.phase = Phase::Open,
            Phase::Open if word == TAKES_GMAC => self.takes_gmac = true,
            Phase::Open if self.arrived < word && word <= self.written => {
                self.time_link(now, word);
                (self.arrived, self.since) = (word, now);
                while self
                    .named
                    .pop_front_if(|(_, end)| *end <= word && kept(Rule::SkippedOnlyInFlight))
                    .is_some()
                {}
            }
            _ => return Err(invalid()),
        }
        Ok(())
    }

    /// When it has waited for too long.
    fn expiry(&self) -> Option<Time> {
        match self.phase {
            Phase::Open if self.arrived == self.end => None,
            Phase::Open => {
                kept(Rule::DeadStreamClosed).then(|| self.since.plus(self.stall_timeout + DEAD))
            }
            _ => kept(Rule::HandshakeTimesOut).then(|| self.since.plus(HANDSHAKE)),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        match self.phase {
            Phase::Claiming(_, again_at) => Some(again_at),
            _ => self.expiry(),
        }
    }

    /// Returns the challenge if a claim is due.
    pub(crate) fn on_time(&mut self, now: Time) -> io::Result<Option<u64>> {
        if self.expiry().is_some_and(|at| at <= now) {
            return Err(io::Error::other(match self.phase {
                Phase::Open => "nothing arrives any more",
                Phase::Claiming(..) => "the replica doesn't accept this one's datagrams",
                _ => "no answer",
            }));
        }
        Ok(match &mut self.phase {
            Phase::Claiming(challenge, again_at) if *again_at <= now => {
                *again_at = now.plus(CLAIM_AGAIN);
                Some(*challenge)
            }
            _ => None,
        })
    }
}
