//! A client's TCP connection, encrypted or plain. Reading and writing never wait.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use smol::{Async, Timer};

use crate::tls::Session;

/// How long a client may take until its connection is encrypted.
const GREETING: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Stream {
    socket: Async<TcpStream>,
    /// `None`: the connection isn't encrypted.
    tls: Option<Session>,
    drained: bool,
}

impl Stream {
    pub(crate) fn new(socket: Async<TcpStream>, tls: Option<Session>) -> Stream {
        Stream {
            socket,
            tls,
            drained: false,
        }
    }

    /// Waits until the connection is encrypted, if it is to be.
    pub(crate) async fn greet(&mut self) -> io::Result<()> {
        let too_slow = async {
            Timer::after(GREETING).await;
            Err(ErrorKind::TimedOut.into())
        };
        let greeting = async {
            while let Some(tls) = &mut self.tls
                && tls.greets(self.socket.get_ref())?
            {
                match tls.holds() {
                    true => self.socket.writable().await?,
                    false => self.socket.readable().await?,
                }
            }
            Ok(())
        };
        smol::future::or(greeting, too_slow).await
    }

    /// Waits until there may be something to read, or until the client has closed.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await
    }

    /// Waits until the kernel takes more bytes.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket.writable().await
    }

    /// Takes bytes from the client; none: it has closed.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut socket = self.socket.get_ref();
        match &mut self.tls {
            Some(tls) => tls.read(socket, buffer),
            None => {
                let length = socket.read(buffer)?;
                self.drained = length < buffer.len();
                Ok(length)
            }
        }
    }

    /// Whether the last read took all that there was. Then [`Stream::readable`] tells of more. With
    /// encryption it doesn't, since the session keeps bytes of its own.
    pub(crate) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Forgets that the last read took all.
    pub(crate) fn expect_input(&mut self) {
        self.drained = false;
    }

    /// Sends some of the bytes, and returns their number.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut socket = self.socket.get_ref();
        match &mut self.tls {
            Some(tls) => tls.write(socket, bytes),
            None => socket.write(bytes),
        }
    }

    /// Sends encrypted bytes that the kernel didn't take before. False: some are left.
    pub(crate) fn flush(&mut self) -> io::Result<bool> {
        let Some(tls) = &mut self.tls else {
            return Ok(true);
        };
        tls.send(self.socket.get_ref())?;
        Ok(!tls.holds())
    }

    /// Whether the client has closed its connection, and sent nothing before that.
    pub(crate) fn has_closed(&mut self) -> io::Result<bool> {
        let socket = self.socket.get_ref();
        if let Some(tls) = &mut self.tls {
            return tls.has_closed(socket);
        }
        match socket.peek(&mut [0]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            peeked => peeked.map(|bytes| bytes == 0),
        }
    }

    /// Tells the client that nothing more comes, if the kernel takes that at once.
    pub(crate) fn close(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(self.socket.get_ref());
        }
    }
}
