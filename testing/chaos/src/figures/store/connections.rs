//! Clients of Redis's protocol in a closed loop. One thread serves all connections, so that the servers
//! keep as much of the machine as they can.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};

/// How long clients wait for an answer.
const PATIENCE: Timespec = Timespec {
    tv_sec: 30,
    tv_nsec: 0,
};

/// Commands that a client sends at once, and the answers that it has to get.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) commands: String,
    /// `#` stands for any digit but 0.
    pub(super) answers: String,
}

/// A connection that repeats a step.
#[derive(Debug)]
pub(super) struct Connection {
    stream: TcpStream,
    step: Step,
    /// Bytes of the answers that have come.
    received: usize,
}

impl Connection {
    pub(super) fn new(stream: TcpStream, step: Step) -> Result<Connection> {
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream,
            step,
            received: 0,
        })
    }

    fn send(&mut self) -> Result<()> {
        self.received = 0;
        Ok(self.stream.write_all(self.step.commands.as_bytes())?)
    }

    /// Reads what has come. True: the step has all its answers.
    fn receive(&mut self, buffer: &mut [u8]) -> Result<bool> {
        let length = self.stream.read(buffer)?;
        ensure!(length > 0, "the server has closed");
        let (came, due) = (
            &buffer[..length],
            &self.step.answers.as_bytes()[self.received..],
        );
        ensure!(
            begins_with(due, came),
            "the answer is {}",
            came.escape_ascii()
        );
        self.received += length;
        Ok(length == due.len())
    }
}

fn begins_with(due: &[u8], came: &[u8]) -> bool {
    let fits = |(due, came): (&u8, &u8)| due == came || matches!((due, came), (b'#', b'1'..=b'9'));
    came.len() <= due.len() && due.iter().zip(came).all(fits)
}

/// Has each connection repeat its step for so long, at least once. Returns steps per second.
pub(super) fn rate(mut connections: Vec<Connection>, length: Duration) -> Result<f64> {
    let ready = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    let begun = Instant::now();
    for (index, connection) in (0..).zip(&mut connections) {
        let index = epoll::EventData::new_u64(index);
        epoll::add(&ready, &connection.stream, index, epoll::EventFlags::IN)?;
        connection.send()?;
    }
    let (mut open, mut steps) = (connections.len(), 0_u32);
    let (mut events, mut buffer) = (Vec::with_capacity(open), vec![0; 1 << 16]);
    while open > 0 {
        epoll::wait(&ready, spare_capacity(&mut events), Some(&PATIENCE))?;
        ensure!(!events.is_empty(), "no answer for {} s", PATIENCE.tv_sec);
        let goes_on = begun.elapsed() < length;
        for event in events.drain(..) {
            let connection = &mut connections[event.data.u64() as usize];
            if connection.receive(&mut buffer)? {
                steps += 1;
                match goes_on {
                    true => connection.send()?,
                    false => open -= 1,
                }
            }
        }
    }
    Ok(f64::from(steps) / begun.elapsed().as_secs_f64())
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
