//! The interface to the system's UDP sockets, and the loop that sends through it.

use std::net::SocketAddr;

/// Datagrams that the system has refused as too long for its interface, each with its destination.
pub type TooLong = Vec<(SocketAddr, Vec<u8>)>;

/// UDP sockets that never block.
pub trait Wire {
    /// Sends a datagram, now or with the next [`Wire::flush`].
    fn put(&mut self, to: SocketAddr, datagram: &[u8]);
    /// Sends what is waiting. Returns the refusals since the last call.
    fn flush(&mut self) -> TooLong;
}

/// Sends all that is due. `fill` puts it on the wire, and cuts the refusals that it gets into shorter
/// fragments. Returns how many datagrams were refused in the end.
pub fn send_all<W: Wire + ?Sized>(wire: &mut W, mut fill: impl FnMut(&mut W, TooLong)) -> usize {
    let mut refused = TooLong::new();
    // The first refusal shows that the interface carries less than usual, the second that it carries
    // hardly anything.
    for _ in 0..3 {
        fill(wire, refused);
        refused = wire.flush();
        if refused.is_empty() {
            break;
        }
    }
    refused.len()
}
