//! Clients of Redis's protocol. One thread serves all connections, so that the servers keep as much
//! of the machine as they can.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::OwnedFd;

use anyhow::{Result, ensure};
use electrode_load::{Connection, Outcome};
use rustix::buffer::spare_capacity;
use rustix::event::epoll;

use crate::measured::DEADLINE;

/// Commands that a client sends at once, and the answers that it has to get.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) commands: String,
    /// `#` stands for any digit but 0.
    pub(super) answers: String,
}

/// Connections that each repeat a step; each is a slot.
pub(super) struct Connections {
    /// The stream, its step, and the bytes of the replies that have come.
    all: Vec<(TcpStream, Step, usize)>,
    epoll: OwnedFd,
    /// Connections that can be read.
    ready: Vec<usize>,
    buffer: Vec<u8>,
}

impl Connections {
    pub(super) fn new(streams: Vec<(TcpStream, Step)>) -> Result<Connections> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        for (slot, (stream, _)) in (0..).zip(&streams) {
            stream.set_nodelay(true)?;
            let slot = epoll::EventData::new_u64(slot);
            epoll::add(&epoll, stream, slot, epoll::EventFlags::IN)?;
        }
        Ok(Connections {
            ready: Vec::with_capacity(streams.len()),
            all: streams.into_iter().map(|it| (it.0, it.1, 0)).collect(),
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
        let (stream, step, received) = &mut self.all[slot];
        *received = 0;
        Ok(stream.write_all(step.commands.as_bytes())?)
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
            let (stream, step, received) = &mut self.all[slot];
            let length = stream.read(&mut self.buffer)?;
            ensure!(length > 0, "the server has closed");
            let (came, due) = (
                &self.buffer[..length],
                &step.answers.as_bytes()[*received..],
            );
            ensure!(
                begins_with(due, came),
                "the reply is {}",
                came.escape_ascii()
            );
            *received += length;
            if length == due.len() {
                let acknowledged = true;
                return Ok(Outcome { slot, acknowledged });
            }
        }
    }
}

fn begins_with(due: &[u8], came: &[u8]) -> bool {
    let fits = |(due, came): (&u8, &u8)| due == came || matches!((due, came), (b'#', b'1'..=b'9'));
    came.len() <= due.len() && due.iter().zip(came).all(fits)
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
