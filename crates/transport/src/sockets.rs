//! The interface to the system's TCP sockets.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};

/// A connection. No number is used twice.
pub type Id = u64;

/// What the system reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A connection has come in.
    Called,
    /// A connection has bytes or has ended. It is reported for as long as that holds.
    Readable(Id),
    /// A connection has room again after a write that it didn't take completely.
    Writable(Id),
}

/// TCP sockets that never block.
pub trait Sockets {
    /// Begins to connect.
    ///
    /// # Errors
    /// As the system says. A later failure is that of a read.
    fn connect(&mut self, to: SocketAddr) -> io::Result<Id>;
    /// The same, for a connection whose segments have at most so many bytes.
    ///
    /// # Errors
    /// As [`Sockets::connect`].
    fn connect_narrow(&mut self, to: SocketAddr, _segment: u32) -> io::Result<Id> {
        self.connect(to)
    }
    /// The next connection that has come in, and its host.
    fn accept(&mut self) -> Option<(Id, IpAddr)>;
    /// Reads; 0 is the end.
    ///
    /// # Errors
    /// As the system says.
    fn read(&mut self, id: Id, buffer: &mut [u8]) -> io::Result<usize>;
    /// Writes as much as there is room for, which may be nothing.
    ///
    /// # Errors
    /// As the system says.
    fn write(&mut self, id: Id, slices: &[IoSlice<'_>]) -> io::Result<usize>;
    /// Lets a connection have so many bytes in flight, if this process may exceed the system's limit.
    fn enlarge(&mut self, _id: Id, _bytes: usize) {}
    /// Resets the connection.
    fn close(&mut self, id: Id);
}

/// Reads what is there, which may be nothing. The end is an error.
pub(crate) fn read(sockets: &mut dyn Sockets, id: Id, buffer: &mut [u8]) -> io::Result<usize> {
    match sockets.read(id, buffer) {
        Ok(0) => Err(io::Error::other("the other side closed the connection")),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        read => read,
    }
}

/// Writes words. Only a peer that never reads leaves no room for them.
pub(crate) fn write_words(sockets: &mut dyn Sockets, id: Id, words: &[u64]) -> io::Result<()> {
    let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    match sockets.write(id, &[IoSlice::new(&bytes)])? == bytes.len() {
        true => Ok(()),
        false => Err(io::Error::other("the other side doesn't read")),
    }
}
