//! Loopback addresses and ports that no other lab on this machine uses.
//!
//! A claim is an abstract Unix socket: its name is unique, and it ends with its process. So no port
//! has to be bound and released to find a free one.

use std::io;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::LabError;

/// A number that belongs to this process until the claim is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) number: u16,
    _name: UnixDatagram,
}

impl Claim {
    /// Claims a free number of this kind.
    pub(crate) fn any(kind: &str, numbers: Range<u16>) -> Result<Claim, LabError> {
        // Each search starts elsewhere, so that late packets for one group don't reach the next.
        static CLAIMS: AtomicU32 = AtomicU32::new(0);
        let start = std::process::id().wrapping_mul(97);
        let start = start.wrapping_add(CLAIMS.fetch_add(1, Ordering::Relaxed));
        let length = numbers.len();
        let candidates = numbers.cycle().skip(start as usize % length).take(length);
        for number in candidates {
            if let Some(claim) = Claim::exactly(kind, number)? {
                return Ok(claim);
            }
        }
        let doing = format!("finding a free {kind} on the loopback device");
        Err(LabError::io(doing)(io::ErrorKind::AddrInUse.into()))
    }

    /// Claims this number; None if another lab has it.
    pub(crate) fn exactly(kind: &str, number: u16) -> Result<Option<Claim>, LabError> {
        let name = SocketAddr::from_abstract_name(format!("electrode-{kind}-{number}"));
        match name.and_then(|name| UnixDatagram::bind_addr(&name)) {
            Ok(_name) => Ok(Some(Claim { number, _name })),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(None),
            Err(error) => Err(LabError::io(format!("reserving a {kind}"))(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_has_one_owner() {
        let kind = format!("test-{}", std::process::id());
        let [one, other] = [0; 2].map(|_| Claim::any(&kind, 5..7).unwrap());
        assert_eq!(one.number + other.number, 11);
        assert!(Claim::exactly(&kind, 5).unwrap().is_none());
        assert!(Claim::any(&kind, 5..7).is_err());
    }
}
