//! A [`Wire`] that sends each datagram at once.

use std::io;
use std::net::SocketAddr;

use electrode_transport::{TooLong, Wire};

use crate::datagrams::is_too_long;

/// What the system has refused.
#[derive(Debug, Default)]
pub struct Refusals {
    too_long: TooLong,
    /// The other errors, each with the datagram's destination.
    pub failed: Vec<(SocketAddr, io::Error)>,
}

impl Refusals {
    /// Takes the result of a call that has sent this datagram.
    pub fn note<T>(&mut self, to: SocketAddr, datagram: &[u8], sent: io::Result<T>) {
        match sent {
            Ok(_) => {}
            Err(error) if is_too_long(&error) => self.too_long.push((to, datagram.to_vec())),
            Err(error) => self.failed.push((to, error)),
        }
    }
}

/// `.0` sends a datagram, and notes the result.
#[derive(Debug)]
pub struct Unbatched<F>(F, pub Refusals);

impl<F: FnMut(SocketAddr, &[u8], &mut Refusals)> Unbatched<F> {
    /// Nothing is refused yet.
    pub fn new(send: F) -> Unbatched<F> {
        Unbatched(send, Refusals::default())
    }
}

impl<F: FnMut(SocketAddr, &[u8], &mut Refusals)> Wire for Unbatched<F> {
    fn put(&mut self, to: SocketAddr, datagram: &[u8]) {
        (self.0)(to, datagram, &mut self.1);
    }

    fn flush(&mut self) -> TooLong {
        std::mem::take(&mut self.1.too_long)
    }
}
