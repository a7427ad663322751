//! A connection with its socket: when it reads, when it writes, and when it gives up on its client.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};

use electrode_vr::Time;

use super::chains::Membership;
use super::crowd::Waiter;
use super::{MS, Transport};
use crate::connection::{Connection, FULL, Step};
use crate::room::Lease;
use crate::service::Service;

/// Most reads for one request of commands with long values.
const READS: usize = 8;

/// How long a client may neither read nor write while answers wait for it, in nanoseconds.
const STALL: u64 = 60_000 * MS;

/// How long a client may send nothing in the middle of a long command, in nanoseconds.
const ARRIVAL: u64 = 30_000 * MS;

/// How often input that waits for its client to read looks for room, in nanoseconds.
const ROOM_RETRY: u64 = 100 * MS;

/// How long a drained connection stays open while its client neither sends nor closes, in nanoseconds. A pool doesn't
/// notice that an idle connection has ended.
const LINGER: u64 = 500 * MS;

/// Most bytes of input that are kept for a client that doesn't read its answers yet.
const BACKLOG_BYTES: usize = 256 << 20;

/// A connection, and the state of its socket.
#[derive(Debug)]
pub(super) struct Slot {
    id: u64,
    pub(super) connection: Connection,
    /// Whether it is in the queue of those that have something to do.
    pub(super) is_ready: bool,
    /// Whether its last step has left it waiting for its client.
    pub(super) awaits_command: bool,
    /// The commands of its request that a lease has admitted, until they are counted.
    pub(super) leased_reads: u64,
    pub(super) membership: Membership,
    pub(super) queued_for_room: Option<Waiter>,
    /// When it has to take a step at the latest.
    pub(super) timer: Option<Time>,
    socket: Socket,
    /// Input that was read while the connection couldn't work. A client may write a long pipeline
    /// before it reads anything.
    backlog: VecDeque<(Vec<u8>, Lease)>,
    backlog_bytes: usize,
    /// So many bytes of the output were sent.
    sent: usize,
    /// The room of a long output that the client doesn't take.
    lease: Option<Lease>,
    /// The same for a short one.
    unread: Option<Lease>,
    /// When bytes last moved, or had no need to.
    moved: Time,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct Socket {
    is_drained: bool,
    is_full: bool,
    hung_up: bool,
    at_end: bool,
    /// Whether the server has ended its output.
    is_shut_down: bool,
}

impl Socket {
    /// Reads what has come, which may be nothing.
    fn read(&mut self, read: impl FnOnce() -> io::Result<(usize, bool)>) -> io::Result<usize> {
        if self.is_drained || self.at_end {
            self.is_drained = true;
            return Ok(0);
        }
        let (length, has_more) = match read() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.is_drained = true;
                return Ok(0);
            }
            read => read?,
        };
        self.at_end = length == 0;
        self.hung_up |= self.at_end;
        // The end of the input isn't reported again.
        self.is_drained = self.at_end || !(has_more || self.hung_up);
        Ok(length)
    }
}

impl Slot {
    pub(super) fn new(id: u64, connection: Connection) -> Slot {
        Slot {
            id,
            connection,
            is_ready: false,
            awaits_command: false,
            leased_reads: 0,
            membership: Membership::default(),
            queued_for_room: None,
            timer: None,
            socket: Socket::default(),
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            sent: 0,
            lease: None,
            unread: None,
            moved: Time(0),
        }
    }

    pub(super) fn has_changed(&mut self, readable: bool, writable: bool, hung_up: bool) {
        self.socket.is_drained &= !readable && !hung_up;
        self.socket.is_full &= !writable && !hung_up;
        self.socket.hung_up |= hung_up;
    }

    /// Since when it has had nothing to do; `None`: it has something.
    pub(super) fn idle_since(&self) -> Option<Time> {
        (self.awaits_command && !self.is_ready && self.connection.request.state.is_new())
            .then_some(self.moved)
    }

    /// Whether a blocked client may still get an element.
    pub(super) fn is_there(&self) -> bool {
        !self.socket.hung_up
    }

    /// Does a bounded amount of work. [`Step::Flush`] asks for another step, and [`Step::Close`] is
    /// final.
    pub(super) fn step(
        &mut self,
        service: &mut Service,
        sockets: &mut dyn Transport,
        buffer: &mut [u8],
    ) -> Step {
        self.try_step(service, sockets, buffer)
            .unwrap_or_else(|error| {
                tracing::debug!("a client's connection ended: {error}");
                Step::Close
            })
    }

    fn try_step(
        &mut self,
        service: &mut Service,
        sockets: &mut dyn Transport,
        buffer: &mut [u8],
    ) -> io::Result<Step> {
        if self.connection.is_killed(service)
            || (self.socket.hung_up && self.connection.is_waiting())
        {
            // The client hears the answers before that, if the socket takes them at once.
            self.write(service, sockets)?;
            return Ok(Step::Close);
        }
        if self.timer.take().is_none() {
            self.moved = service.now;
        }
        if self.socket.is_shut_down {
            return self.linger(service, sockets, buffer);
        }
        if self.connection.is_full() && !self.write(service, sockets)? {
            return self.stall(service, sockets, buffer);
        }
        let mut step = self.connection.advance(service, self.has_input());
        if step == Step::Receive
            && !self.connection.is_gathering()
            && self.feed(service, sockets, buffer)?
        {
            step = self.connection.advance(service, self.has_input());
        }
        for reads in 1.. {
            if step != Step::Receive || !self.connection.is_gathering() {
                break;
            }
            // The commands that have arrived are executed even if the connection is broken.
            let is_fed = self.feed(service, sockets, buffer).unwrap_or(false);
            step = (self.connection).advance(service, is_fed && self.has_input() && reads < READS);
        }
        for _ in 0..READS {
            let reads = self.connection.reads_ahead() && self.has_input();
            if !reads || !self.feed(service, sockets, buffer).unwrap_or(false) {
                break;
            }
            step = self.connection.advance(service, false);
        }
        self.connection.note_awaited_channels(service);
        // The answers to MULTI and the queued commands leave together with that to EXEC.
        let waits = !std::mem::take(&mut self.connection.has_new_replies)
            && step == Step::Ask
            && self.connection.request.is_transaction()
            && !self.connection.is_full();
        let is_sent = waits || self.write(service, sockets)?;
        match step {
            Step::Close if service.is_draining() => {
                if is_sent && !sockets.holds(self.id) {
                    sockets.shut_down(self.id);
                    self.socket.is_shut_down = true;
                }
                self.linger(service, sockets, buffer)
            }
            Step::Receive if self.connection.waiting_for_room().is_some() => Ok(step),
            Step::Receive if self.has_input() => Ok(Step::Flush),
            Step::Close | Step::Receive if step == Step::Close || self.socket.at_end => {
                match is_sent && !sockets.holds(self.id) {
                    true => Ok(Step::Close),
                    false => self.wait_until(self.moved.plus(STALL), service),
                }
            }
            Step::Receive if self.connection.holds_room() => {
                self.wait_until(self.moved.plus(ARRIVAL), service)
            }
            Step::Receive if self.lease.is_some() => {
                self.wait_until(self.moved.plus(STALL), service)
            }
            Step::Wait(until) => {
                self.timer = until;
                Ok(step)
            }
            step => Ok(step),
        }
    }

    fn has_input(&self) -> bool {
        !self.backlog.is_empty() || !self.socket.is_drained
    }

    /// Discards input until the client closes. A socket that is closed with unread input is reset, which can destroy
    /// the replies on their way.
    fn linger(
        &mut self,
        service: &mut Service,
        sockets: &mut dyn Transport,
        buffer: &mut [u8],
    ) -> io::Result<Step> {
        let length = self.socket.read(|| sockets.read(self.id, buffer))?;
        self.count_input(service, length);
        if length > 0 {
            Ok(Step::Flush)
        } else if !self.socket.is_shut_down {
            self.wait_until(self.moved.plus(STALL), service)
        } else if self.socket.at_end {
            Ok(Step::Close)
        } else {
            self.wait_until(self.moved.plus(LINGER), service)
        }
    }

    /// Waits for the socket, and gives up at this time.
    fn wait_until(&mut self, end: Time, service: &Service) -> io::Result<Step> {
        self.timer = Some(end);
        match service.now < end {
            true => Ok(Step::Receive),
            false => Err(ErrorKind::TimedOut.into()),
        }
    }

    /// The client doesn't read. It may be writing, and wait for that to end first.
    fn stall(
        &mut self,
        service: &mut Service,
        sockets: &mut dyn Transport,
        buffer: &mut [u8],
    ) -> io::Result<Step> {
        let has_room = self.backlog_bytes < BACKLOG_BYTES && self.connection.is_known();
        if has_room && service.room.take(buffer.len()).is_none() {
            // No event reports that room has returned.
            let retry = service.now.plus(ROOM_RETRY);
            return self.wait_until(self.moved.plus(STALL).min(retry), service);
        }
        if has_room {
            let length = self.socket.read(|| sockets.read(self.id, buffer))?;
            self.count_input(service, length);
            if length > 0 {
                let lease = service
                    .room
                    .take_anyway(length + size_of::<(Vec<u8>, Lease)>());
                self.backlog.push_back((
                    buffer[..length].to_vec(),
                    lease.ok_or(ErrorKind::OutOfMemory)?,
                ));
                self.backlog_bytes += length;
                return Ok(Step::Flush);
            }
        }
        self.wait_until(self.moved.plus(STALL), service)
    }

    /// Gives the connection more input. False: there is none.
    fn feed(
        &mut self,
        service: &mut Service,
        sockets: &mut dyn Transport,
        buffer: &mut [u8],
    ) -> io::Result<bool> {
        if self.connection.waiting_for_room().is_some() {
            return Ok(false);
        }
        if let Some((bytes, _)) = self.backlog.pop_front() {
            self.backlog_bytes -= bytes.len();
            self.connection.receive(service, &bytes);
            return Ok(true);
        }
        let place = self.connection.place_to_read();
        let is_in_place = place.is_some();
        let length = self.socket.read(|| match place {
            Some(input) => sockets.append(self.id, input),
            None => sockets.read(self.id, buffer),
        })?;
        self.count_input(service, length);
        if length > 0 && !is_in_place {
            self.connection.receive(service, &buffer[..length]);
        }
        Ok(length > 0)
    }

    fn count_input(&mut self, service: &mut Service, length: usize) {
        service.statistics.bytes_in += length as u64;
        if length > 0 {
            self.moved = service.now;
        }
    }

    /// Sends what the socket takes. False: some bytes are left.
    fn write(&mut self, service: &mut Service, sockets: &mut dyn Transport) -> io::Result<bool> {
        let length = self.connection.output_bytes();
        while self.sent < length && !self.socket.is_full {
            let written = match self.connection.plain_output() {
                Some(bytes) => sockets.write(self.id, &bytes[self.sent..]),
                None => write_some(sockets, self.id, self.connection.output_from(self.sent)),
            };
            match written {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(sent) => {
                    self.sent += sent;
                    self.moved = service.now;
                    service.statistics.bytes_out += sent as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.socket.is_full = true,
                Err(error) => return Err(error),
            }
        }
        if self.sent < length {
            if length > 2 * FULL && self.lease.is_none() {
                let lease = match self.connection.is_in_long_reply() {
                    true => service.room.take_anyway(length),
                    false => service.room.take_for_reply(length),
                };
                self.lease = Some(lease.ok_or(ErrorKind::OutOfMemory)?);
            } else if self.lease.is_none() && self.unread.is_none() {
                // It may grow until the connection stops working.
                let lease = service.unread.take(length.max(FULL));
                self.unread = Some(lease.ok_or(ErrorKind::OutOfMemory)?);
            }
            return Ok(false);
        }
        self.connection.clear_output();
        (self.sent, self.lease, self.unread) = (0, None, None);
        Ok(true)
    }
}

/// Writes the first of these bytes, and returns their number.
fn write_some<'a>(
    sockets: &mut dyn Transport,
    id: u64,
    mut slices: impl Iterator<Item = &'a [u8]>,
) -> io::Result<usize> {
    const MOST_SLICES: usize = 256;
    let first = slices.next().unwrap_or_default();
    match slices.next() {
        Some(second) => {
            let all = [first, second].into_iter().chain(slices).take(MOST_SLICES);
            sockets.write_vectored(id, &all.map(IoSlice::new).collect::<Vec<_>>())
        }
        None => sockets.write(id, first),
    }
}
