//! Netlink's requests, notifications and attributes, for routes and for IPsec policies.
//!
//! The few messages that the data plane needs are read by their offsets in the kernel's headers.
//! netlink-packet-route models all of rtnetlink, and takes longer to compile than any other
//! dependency.

use std::cell::Cell;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};

use netlink_sys::Socket;
use nix::libc;
use rustix::io::Errno;

/// Flags of a request.
pub(crate) const ACK: u16 = libc::NLM_F_ACK as u16;
pub(crate) const DUMP: u16 = libc::NLM_F_DUMP as u16;
pub(crate) const CREATE_NEW: u16 = (libc::NLM_F_CREATE | libc::NLM_F_EXCL) as u16;

/// The size of `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// The most notifications that one call takes.
const DATAGRAMS: usize = 1024;

/// A connection to the kernel. It belongs to the namespace in which it was made, whichever thread
/// uses it.
#[derive(Debug)]
pub(crate) struct Netlink {
    /// Non-blocking.
    notifications: Socket,
    /// This one blocks, since the kernel replies at once.
    requests: Socket,
    sequence: Cell<u32>,
}

impl Netlink {
    /// Connects, and subscribes to these multicast groups.
    pub(crate) fn open(protocol: i32, groups: &[u32]) -> io::Result<Netlink> {
        let notifications = Socket::new(protocol)?;
        notifications.bind_auto()?;
        for group in groups {
            notifications.add_membership(*group)?;
        }
        notifications.set_nonblocking(true)?;
        let requests = Socket::new(protocol)?;
        requests.bind_auto()?;
        requests.connect(&netlink_sys::SocketAddr::new(0, 0))?;
        Ok(Netlink {
            notifications,
            requests,
            sequence: Cell::new(0),
        })
    }

    /// Readable when there are notifications.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.notifications.as_fd()
    }

    /// Gives the type and the body of each waiting notification to `take`. Returns whether the
    /// kernel has dropped some.
    pub(crate) fn notifications(&self, take: &mut dyn FnMut(u16, &[u8])) -> io::Result<bool> {
        let mut lost = false;
        for _ in 0..DATAGRAMS {
            match self.notifications.recv_from_full() {
                Ok((buffer, _)) => messages(&buffer).for_each(|(kind, _, body)| take(kind, body)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if Errno::from_io_error(&error) == Some(Errno::NOBUFS) => lost = true,
                Err(error) => return Err(error),
            }
        }
        Ok(lost)
    }

    /// Sends one request, and returns the bodies of its replies.
    pub(crate) fn request(&self, kind: u16, flags: u16, body: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let sequence = self.sequence.get().wrapping_add(1);
        self.sequence.set(sequence);
        let request: [&[u8]; 6] = [
            &((HEADER_BYTES + body.len()) as u32).to_ne_bytes(),
            &kind.to_ne_bytes(),
            &(libc::NLM_F_REQUEST as u16 | flags).to_ne_bytes(),
            &sequence.to_ne_bytes(),
            &[0; 4],
            body,
        ];
        self.requests.send(&request.concat(), 0)?;
        let mut replies = Vec::new();
        loop {
            let (buffer, _) = self.requests.recv_from_full()?;
            if messages(&buffer).next().is_none() {
                return Err(io::Error::other("the kernel's reply can't be read"));
            }
            for (kind, _, body) in messages(&buffer).filter(|message| message.1 == sequence) {
                if matches!(kind.into(), libc::NLMSG_DONE | libc::NLMSG_ERROR) {
                    return match i32::from_ne_bytes(field(body, 0)) {
                        0.. => Ok(replies),
                        code => Err(io::Error::from_raw_os_error(-code)),
                    };
                }
                replies.push(body.to_vec());
                // Only a dump and an acknowledged request have a last message of their own.
                if flags == 0 {
                    return Ok(replies);
                }
            }
        }
    }
}

/// The type, sequence number and body of each message in a datagram.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, u32, &[u8])> {
    std::iter::from_fn(move || {
        let length = u32_at(rest, 0) as usize;
        let body = rest.get(HEADER_BYTES..length)?;
        let message = (u16::from_ne_bytes(field(rest, 4)), u32_at(rest, 8), body);
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// The type and value of each attribute that follows a header of `start` bytes.
pub(crate) fn attributes(body: &[u8], start: usize) -> impl Iterator<Item = (u16, &[u8])> {
    let mut rest = body.get(start..).unwrap_or_default();
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(field(rest, 0)));
        let value = rest.get(4..length)?;
        let kind = u16::from_ne_bytes(field(rest, 2)) & libc::NLA_TYPE_MASK as u16;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// Appends an attribute.
pub(crate) fn put(body: &mut Vec<u8>, kind: u16, value: &[u8]) {
    body.extend((4 + value.len() as u16).to_ne_bytes());
    body.extend(kind.to_ne_bytes());
    body.extend(value);
    body.resize(body.len().next_multiple_of(4), 0);
}

/// The bytes at this offset; zeros if the message is too short.
pub(crate) fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let field = bytes.get(at..).and_then(<[u8]>::first_chunk);
    field.copied().unwrap_or([0; N])
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes(field(bytes, at))
}

/// The value of an attribute that is an address.
pub(crate) fn address(value: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(value).map(IpAddr::from);
    v4.or(<[u8; 16]>::try_from(value).map(IpAddr::from)).ok()
}

/// The family and the bytes of an address.
pub(crate) fn family_and_bytes(address: IpAddr) -> (u8, Vec<u8>) {
    match address {
        IpAddr::V4(v4) => (libc::AF_INET as u8, v4.octets().to_vec()),
        IpAddr::V6(v6) => (libc::AF_INET6 as u8, v6.octets().to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_read_back_and_a_truncated_one_ends_them() {
        let mut body = vec![0; 4];
        put(&mut body, 1, b"odd");
        put(&mut body, 2 | libc::NLA_F_NESTED as u16, &[10, 0, 0, 1]);
        let all: Vec<_> = attributes(&body, 4).collect();
        assert_eq!(all, [(1, &b"odd"[..]), (2, &[10, 0, 0, 1])]);
        assert_eq!(address(all[1].1), Some([10, 0, 0, 1].into()));
        for length in 0..body.len() {
            assert!(attributes(&body[..length], 4).count() < 2);
            assert_eq!(messages(&body[..length]).count(), 0);
        }
    }
}
