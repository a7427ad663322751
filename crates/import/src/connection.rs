//! A connection to a Redis or Valkey: commands, and the start of replication.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use electrode_redis_server::protocol::reply::{self, Head};

use super::position::Offset;
use crate::progress;

/// The longest reply other than a snapshot, in bytes.
const MAX_REPLY: u64 = 1 << 20;

pub(super) const CLOSED: &str = "the server closed the connection";

/// A socket, with or without TLS.
pub(super) trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

pub(super) struct Connection {
    pub(super) stream: BufReader<Box<dyn Stream>>,
    socket: TcpStream,
    timeout: Duration,
}

/// How a server starts a replication stream.
pub(super) enum Start {
    /// It goes on at the requested offset, under this replication ID.
    Partial(String),
    /// It first sends a snapshot of this offset.
    Full(Offset),
}

impl Connection {
    pub(super) fn new(stream: impl Stream + 'static, socket: TcpStream, timeout: Duration) -> Self {
        Connection {
            stream: BufReader::with_capacity(256 << 10, Box::new(stream)),
            socket,
            timeout,
        }
    }

    /// Sets how long a read waits, and returns the time before.
    pub(super) fn set_timeout(&mut self, timeout: Duration) -> io::Result<Duration> {
        self.socket.set_read_timeout(Some(timeout))?;
        Ok(std::mem::replace(&mut self.timeout, timeout))
    }

    pub(super) fn send(&mut self, words: &[&[u8]]) -> io::Result<()> {
        let mut request = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            write!(request, "${}\r\n", word.len())?;
            request.extend([word, &b"\r\n"[..]].concat());
        }
        self.stream.get_mut().write_all(&request)?;
        self.stream.get_mut().flush()
    }

    /// Sends a command, and returns the reply without its last line end.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<String> {
        self.send(words)?;
        self.reply()
    }

    /// The next reply or message, without its last line end.
    pub(super) fn reply(&mut self) -> Result<String> {
        let reply = reply::read(&mut self.stream, MAX_REPLY);
        let reply = reply.map_err(|error| self.explained(error.into()))?;
        Ok(String::from_utf8_lossy(reply.trim_ascii()).into_owned())
    }

    fn explained(&self, error: anyhow::Error) -> anyhow::Error {
        match error.downcast_ref().is_some_and(is_timeout) {
            true => anyhow::anyhow!(
                "the server sent nothing for {:?}; see --timeout",
                self.timeout
            ),
            false => error,
        }
    }

    /// The text of a section of INFO.
    pub(super) fn info(&mut self, section: &str) -> Result<String> {
        self.text(
            &["INFO", section],
            "Give the password of a user with +info by --password-file",
        )
    }

    /// The string that a command returns.
    pub(super) fn text(&mut self, words: &[&str; 2], remedy: &str) -> Result<String> {
        let reply = self.call(&words.map(str::as_bytes))?;
        if !reply.starts_with('$') || reply == "$-1" {
            bail!("{} failed: {}. {remedy}", words[0], shown(&reply));
        }
        let text = reply.split_once("\r\n").map_or("", |(_length, text)| text);
        Ok(text.to_owned())
    }

    /// Replication also works where these are refused.
    fn announce(&mut self) -> Result<()> {
        // The first lets Redis skip its disk, and the second keeps a stream through its failovers.
        self.call(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"])?;
        // Without this, Valkey sends an older format, and gives up at a hash field with a TTL or a path hash.
        self.call(&[b"REPLCONF", b"version", b"9.2.0"]).map(drop)
    }

    /// The server's data, by SYNC, in a temporary file without a name.
    pub(super) fn download(&mut self) -> Result<File> {
        self.announce()?;
        self.call(&[b"REPLCONF", b"rdb-only", b"1"])?;
        self.send(&[b"SYNC"])?;
        self.snapshot()
    }

    /// Asks for the replication stream after an offset.
    pub(super) fn psync(&mut self, after: Option<&Offset>) -> Result<Start> {
        self.announce()?;
        let (id, next) = after.map_or(("?", "-1".into()), |it| {
            (&it.id, (it.bytes + 1).to_string())
        });
        let reply = self.call(&[b"PSYNC", id.as_bytes(), next.as_bytes()])?;
        let start = match reply.split_whitespace().collect::<Vec<_>>()[..] {
            ["+CONTINUE"] => after.map(|it| Start::Partial(it.id.clone())),
            ["+CONTINUE", id] => after.map(|_| Start::Partial(id.into())),
            ["+FULLRESYNC", id, bytes] => bytes.parse().ok().map(|bytes| {
                let (id, database) = (id.into(), 0);
                Start::Full(Offset {
                    id,
                    bytes,
                    database,
                })
            }),
            _ => None,
        };
        start.with_context(|| {
            format!(
                "PSYNC failed: {}. Give the password of a user with +psync and +replconf. Where the provider \
                 forbids PSYNC, stop the writers and import its RDB export",
                shown(&reply)
            )
        })
    }

    /// Receives a snapshot into a temporary file without a name.
    pub(super) fn snapshot(&mut self) -> Result<File> {
        let file = tempfile::tempfile().context("creating a file in $TMPDIR")?;
        match self.copy_snapshot(&file) {
            Ok(()) => Ok(file),
            Err(error) => Err(self.explained(error)),
        }
    }

    fn copy_snapshot(&mut self, file: &File) -> Result<()> {
        let bar = progress::bar("waiting for Redis", 0);
        bar.tick();
        let mut line = Vec::new();
        let head = reply::read_head(&mut (&mut self.stream).take(MAX_REPLY), &mut line)?;
        let reply = String::from_utf8_lossy(line.trim_ascii());
        bar.set_message("downloading");
        let mut file = bar.wrap_write(file);
        if let Some(mark) = reply.strip_prefix("$EOF:") {
            bar.set_style(progress::without_total());
            return copy_until(&mut self.stream, mark.as_bytes(), &mut file);
        }
        let Head::Bulk(length) = head else {
            let remedy = match reply.split(' ').next() {
                Some("-NOMASTERLINK") => {
                    "It is a replica without its master: give the master's URL"
                }
                Some("-LOADING") => "Wait until it has loaded its data",
                _ => "Give the password of a user with +sync by --password-file",
            };
            bail!(
                "SYNC failed: {}. {remedy}, or import an RDB file that the server has saved",
                shown(&reply)
            );
        };
        bar.set_length(length);
        let copied = io::copy(&mut (&mut self.stream).take(length), &mut file);
        ensure!(copied.context("downloading to $TMPDIR")? == length, CLOSED);
        Ok(())
    }
}

pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
    )
}

pub(super) fn shown(reply: &str) -> String {
    reply
        .trim_start_matches('-')
        .trim_end_matches('.')
        .replace(char::is_control, "?")
}

/// Copies a snapshot whose length isn't known. Redis sends the mark after it, and then waits.
fn copy_until(stream: &mut impl BufRead, mark: &[u8], file: &mut impl Write) -> Result<()> {
    let mut held = Vec::new();
    loop {
        let arrived = stream.fill_buf()?;
        ensure!(!arrived.is_empty(), CLOSED);
        held.extend_from_slice(arrived);
        let length = arrived.len();
        stream.consume(length);
        let data = held.len().saturating_sub(mark.len());
        file.write_all(&held[..data])
            .context("downloading to $TMPDIR")?;
        held.drain(..data);
        if held == mark {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_mark_is_found_however_the_bytes_arrive() {
        for capacity in 1..12 {
            let copy = |bytes: &[u8]| {
                let (mut stream, mut file) =
                    (BufReader::with_capacity(capacity, bytes), Vec::new());
                copy_until(&mut stream, b"mark", &mut file)
                    .ok()
                    .map(|()| file)
            };
            assert_eq!(copy(b"data, marmark").unwrap(), b"data, mar");
            assert_eq!(copy(b"data, mar"), None);
        }
    }
}
