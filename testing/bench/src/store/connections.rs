//! Clients of Redis's protocol. One thread serves all connections, so that the servers keep as much
//! of the machine as they can.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, ensure};
use electrode_load::{Connection, Outcome};
use rustix::buffer::spare_capacity;
use rustix::event::epoll;

use crate::measured::DEADLINE;

/// What clients send at once, in turn, and the answers that they have to get each time.
#[derive(Clone, Debug)]
pub(super) struct Steps {
    pub(super) commands: Arc<[String]>,
    /// `#` stands for any digit but 0, and `?` for any digit.
    pub(super) answers: String,
}

/// Connections that each send one step after the other; each is a slot.
pub(super) struct Connections {
    /// The stream, and the bytes of the replies that have come.
    all: Vec<(Stream, usize)>,
    steps: Steps,
    next: usize,
    /// The number of steps that were answered.
    pub(super) answered: Arc<AtomicU64>,
    epoll: OwnedFd,
    /// Connections that can be read.
    ready: Vec<usize>,
    buffer: Vec<u8>,
}

/// A connection with or without TLS.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) socket: TcpStream,
    pub(super) tls: Option<Box<rustls::ClientConnection>>,
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Stream {
        Stream { socket, tls: None }
    }
}

impl Read for Stream {
    fn read(&mut self, bytes: &mut [u8]) -> std::io::Result<usize> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.socket).read(bytes),
            None => self.socket.read(bytes),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.socket).write(bytes),
            None => self.socket.write(bytes),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.socket.flush()
    }
}

impl Connections {
    pub(super) fn new(streams: Vec<impl Into<Stream>>, steps: Steps) -> Result<Connections> {
        let streams: Vec<Stream> = streams.into_iter().map(Into::into).collect();
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        for (slot, Stream { socket: stream, .. }) in (0..).zip(&streams) {
            stream.set_nodelay(true)?;
            // Otherwise closed connections would use up the ports.
            rustix::net::sockopt::set_socket_linger(stream, Some(std::time::Duration::ZERO))?;
            let slot = epoll::EventData::new_u64(slot);
            epoll::add(&epoll, stream, slot, epoll::EventFlags::IN)?;
        }
        Ok(Connections {
            ready: Vec::with_capacity(streams.len()),
            all: streams.into_iter().map(|it| (it, 0)).collect(),
            steps,
            next: 0,
            answered: Arc::default(),
            epoll,
            buffer: vec![0; 1 << 16],
        })
    }
}

impl Connection for Connections {
    fn slots(&self) -> usize {
        self.all.len()
    }

    fn send(&mut self, slot: usize) -> Result<()> {
        let (stream, received) = &mut self.all[slot];
        *received = 0;
        self.next = (self.next + 1) % self.steps.commands.len();
        Ok(stream.write_all(self.steps.commands[self.next].as_bytes())?)
    }

    fn receive(&mut self) -> Result<Outcome> {
        loop {
            let Some(slot) = self.ready.pop() else {
                let (mut events, timeout) =
                    (Vec::with_capacity(self.slots()), DEADLINE.try_into()?);
                epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&timeout))?;
                ensure!(!events.is_empty(), "no reply for {DEADLINE:?}");
                let slots = events.iter().map(|event| event.data.u64() as usize);
                self.ready.extend(slots.rev());
                continue;
            };
            let (stream, received) = &mut self.all[slot];
            let length = stream.read(&mut self.buffer)?;
            ensure!(length > 0, "the server has closed");
            let (came, due) = (
                &self.buffer[..length],
                &self.steps.answers.as_bytes()[*received..],
            );
            ensure!(
                begins_with(due, came),
                "the reply is {}",
                came.escape_ascii()
            );
            *received += length;
            if length == due.len() {
                self.answered.fetch_add(1, Ordering::Relaxed);
                let acknowledged = true;
                return Ok(Outcome { slot, acknowledged });
            }
        }
    }
}

fn begins_with(due: &[u8], came: &[u8]) -> bool {
    let fits = |(due, came): (&u8, &u8)| {
        due == came || matches!((due, came), (b'#', b'1'..=b'9') | (b'?', b'0'..=b'9'))
    };
    due.starts_with(came) || came.len() <= due.len() && due.iter().zip(came).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_answers_count() {
        let due = b"+OK\r\n:#\r\n";
        for right in ["+O", "+OK\r\n:1\r\n", "+OK\r\n:2\r\n"] {
            assert!(begins_with(due, right.as_bytes()), "{right}");
        }
        for wrong in ["-ERR", "+OK\r\n:0\r\n", "+OK\r\n:1\r\n+"] {
            assert!(!begins_with(due, wrong.as_bytes()), "{wrong}");
        }
    }
}
