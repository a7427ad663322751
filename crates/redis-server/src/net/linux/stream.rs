//! A client's socket, with its TLS session if it has one. No call waits.

use std::io::{self, IoSlice, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};

use crate::group::append_by;
use crate::net::tls::Session;

/// Its methods are those of [`crate::Transport`], for one connection.
#[derive(Debug)]
pub(super) struct Stream {
    socket: TcpStream,
    tls: Option<Session>,
}

impl Stream {
    pub(super) fn new(socket: TcpStream, tls: Option<Session>) -> Stream {
        Stream { socket, tls }
    }

    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        if let Some(tls) = &mut self.tls {
            return tls.read(&self.socket, buffer);
        }
        let length = self.socket.read(buffer)?;
        Ok((length, length == buffer.len()))
    }

    pub(super) fn append(&mut self, input: &mut Vec<u8>) -> io::Result<(usize, bool)> {
        if self.tls.is_some() {
            return append_by(input, |buffer| self.read(buffer));
        }
        let length = rustix::io::read(&self.socket, rustix::buffer::spare_capacity(input))?;
        Ok((length, input.len() == input.capacity()))
    }

    pub(super) fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match (&mut self.tls, slices) {
            (Some(tls), _) => tls.write(&self.socket, &slices[0]),
            (None, [bytes]) => self.socket.write(bytes),
            (None, _) => self.socket.write_vectored(slices),
        }
    }

    pub(super) fn holds(&mut self) -> bool {
        (self.tls.as_mut()).is_some_and(|tls| tls.send(&self.socket).is_ok() && tls.holds())
    }

    pub(super) fn shut_down(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(&self.socket);
        }
        // The next read reports a broken connection.
        let _ = self.socket.shutdown(Shutdown::Write);
    }

    pub(super) fn close(mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(&self.socket);
        }
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
