//! The longest packet that each path carries.
//!
//! Datagrams leave with "don't fragment" set, and the kernel's path MTUs are not used, since a
//! forged ICMP message must not shorten our packets. Three signs tell that a path carries less. The
//! kernel refuses a datagram as too long for its interface. Or all long parts of a message are
//! missing again and again, while its short first one arrived. Or a long packet has to be sent
//! again and again. Packets on that path are short for a while then, and for longer each time that
//! it happens again.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};

use electrode_vr::Time;
use electrode_wire::{Header, Kind};

use crate::MS;

/// Payload of a packet of 1500 bytes after the headers of IPv4 and UDP.
pub const FULL_IPV4: usize = 1472;
/// Payload of a packet of 1500 bytes after the headers of IPv6 and UDP.
pub const FULL_IPV6: usize = 1452;
/// Payload that every path carries that IPv6 may use (RFC 8200, section 5), after an IPv6 header.
/// QUIC's smallest packets have the same size.
pub const SMALL: usize = 1232;
/// Payload that every host accepts over IPv4 (576 bytes, RFC 791), after the longest header: for
/// interfaces that carry no more.
pub(crate) const SMALLEST: usize = 508;

/// How long a path is first taken to be narrow, in nanoseconds; twice as long each time.
const SUSPECTED: u64 = 1000 * MS;
/// The longest time for which a path is taken to be narrow, also after an interface's refusal. RFC
/// 8899 has ten minutes. Here a new try costs only one message that arrives some milliseconds
/// later.
const BELIEVED: u64 = 60_000 * MS;
/// Most narrow paths that are remembered; of more, the oldest one is forgotten.
const PATHS: usize = 1024;
/// Long packets that are remembered, to recognise retransmissions.
const SINGLES: usize = 32;
/// A long packet that is sent for this time may be too long for the path.
pub(crate) const SAID: u32 = 3;

#[derive(Clone, Copy, Debug)]
struct Narrow {
    limit: usize,
    until: Time,
    /// How long the path was last taken to be narrow, in nanoseconds.
    span: u64,
}

/// The fields that identify a packet: kind, view, op, first, session, request, and commit number or
/// cookie.
pub(crate) type Identity = (u8, u64, u64, u64, u64, u64, u64);

/// The narrow paths, and the long packets that were sent lately.
#[derive(Clone, Debug, Default)]
pub(crate) struct Paths {
    /// The longest datagram that this host's interface carries, if that is known.
    pub(crate) interface: Option<usize>,
    narrow: HashMap<IpAddr, Narrow>,
    order: VecDeque<IpAddr>,
    singles: VecDeque<(IpAddr, Identity, u32)>,
}

/// The longest datagram for `to` that fits a full packet.
#[must_use]
pub fn full_packet(to: SocketAddr) -> usize {
    match to {
        SocketAddr::V4(_) => FULL_IPV4,
        SocketAddr::V6(_) => FULL_IPV6,
    }
}

impl Paths {
    /// Whether no path is known to be narrow.
    pub(crate) fn all_full(&self) -> bool {
        self.narrow.is_empty()
    }

    /// The longest datagram for `to` now.
    pub(crate) fn limit(&self, now: Time, to: SocketAddr) -> usize {
        let narrow = self.narrow.get(&to.ip()).filter(|it| now < it.until);
        let widest = self
            .interface
            .map_or(full_packet(to), |it| it.clamp(SMALL, full_packet(to)));
        narrow.map_or(widest, |it| it.limit)
    }

    /// Takes the path to be narrow, since long packets don't seem to arrive.
    pub(crate) fn suspect(&mut self, now: Time, to: SocketAddr) {
        let span = self.narrow.get(&to.ip()).map_or(SUSPECTED, |it| {
            // A narrow path that was found long ago says nothing about now.
            let lately = now.0 < it.until.0.saturating_add(it.span);
            if lately {
                (2 * it.span).min(BELIEVED)
            } else {
                SUSPECTED
            }
        });
        self.remember(to, SMALL, now, span);
    }

    /// The kernel refused `length` bytes as too long for the interface. Returns false if that is
    /// already the shortest datagram, so that nothing can be done.
    pub(crate) fn refused(&mut self, now: Time, to: SocketAddr, length: usize) -> bool {
        let limit = if length > SMALL { SMALL } else { SMALLEST };
        self.remember(to, limit, now, BELIEVED);
        length > limit
    }

    fn remember(&mut self, to: SocketAddr, limit: usize, now: Time, span: u64) {
        let narrow = Narrow {
            limit,
            until: now.plus(span),
            span,
        };
        if self.narrow.insert(to.ip(), narrow).is_none() {
            self.order.push_back(to.ip());
            if self.order.len() > PATHS
                && let Some(oldest) = self.order.pop_front()
            {
                self.narrow.remove(&oldest);
            }
        }
    }

    /// Notes that a long packet leaves; true when it was sent so often that it may be too long.
    pub(crate) fn said_again(&mut self, to: SocketAddr, header: &Header) -> bool {
        self.said(to, identity(header)) >= SAID
    }

    /// Notes that a message leaves that the kernel copies to several replicas, from the one at
    /// `from`. Returns how often it was sent.
    pub(crate) fn copied(&mut self, from: SocketAddr, (view, first, last): (u64, u64, u64)) -> u32 {
        // Kind 0 doesn't exist. It tells the copied message from one that is sent to each replica
        // alone.
        self.said(from, (0, view, last, first, 0, 0, 0))
    }

    fn said(&mut self, to: SocketAddr, identity: Identity) -> u32 {
        let known =
            |single: &&mut (IpAddr, Identity, u32)| (single.0, single.1) == (to.ip(), identity);
        if let Some((_, _, said)) = self.singles.iter_mut().find(known) {
            *said += 1;
            return *said;
        }
        if self.singles.len() == SINGLES {
            self.singles.pop_front();
        }
        self.singles.push_back((to.ip(), identity, 1));
        1
    }
}

/// Two headers with one identity are of the same message, perhaps sent at different times, if the
/// bodies agree.
pub(crate) fn identity(header: &Header) -> Identity {
    // In a Prepare these fields (life sign, commit number) change with each retransmission.
    let named = header.kind != Kind::Prepare as u8;
    let only_if_named = |number: u64| if named { number } else { 0 };
    (
        header.kind,
        header.view.get(),
        header.op.get(),
        header.first.get(),
        only_if_named(header.client.get()),
        only_if_named(header.request.get()),
        // A request with another cookie is another message.
        only_if_named(header.commit.get()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use zerocopy::FromZeros;

    const NOW: Time = Time(1 << 41);

    fn address(last: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], 7000))
    }

    #[test]
    fn a_suspected_path_is_tried_again_later_each_time() {
        let mut paths = Paths::default();
        assert_eq!(paths.limit(NOW, address(1)), FULL_IPV4);
        paths.suspect(NOW, address(1));
        assert_eq!(paths.limit(NOW, address(1)), SMALL);
        assert_eq!(paths.limit(NOW, address(2)), FULL_IPV4);
        let later = NOW.plus(SUSPECTED);
        assert_eq!(paths.limit(later, address(1)), FULL_IPV4);
        paths.suspect(later, address(1));
        assert_eq!(paths.limit(later.plus(SUSPECTED), address(1)), SMALL);
        assert_eq!(
            paths.limit(later.plus(2 * SUSPECTED), address(1)),
            FULL_IPV4
        );
        let much_later = later.plus(2 * BELIEVED);
        paths.suspect(much_later, address(1));
        assert_eq!(
            paths.limit(much_later.plus(SUSPECTED), address(1)),
            FULL_IPV4
        );
    }

    #[test]
    fn an_interface_that_carries_less_still_is_believed() {
        let mut paths = Paths::default();
        assert!(paths.refused(NOW, address(1), FULL_IPV4));
        assert_eq!(paths.limit(NOW, address(1)), SMALL);
        assert!(paths.refused(NOW, address(1), SMALL));
        assert_eq!(paths.limit(NOW, address(1)), SMALLEST);
        assert!(!paths.refused(NOW, address(1), SMALLEST));
    }

    #[test]
    fn a_known_interface_limits_packets_and_makes_no_path_narrow() {
        for (interface, limit) in [(1432, 1432), (8973, FULL_IPV4), (548, SMALL)] {
            let interface = Some(interface);
            let paths = Paths {
                interface,
                ..Paths::default()
            };
            assert_eq!(
                (paths.limit(NOW, address(1)), paths.all_full()),
                (limit, true)
            );
        }
    }

    #[test]
    fn a_long_packet_is_suspected_when_it_is_said_for_the_third_time() {
        let mut paths = Paths::default();
        let mut header = Header::new_zeroed();
        header.kind = Kind::Request as u8;
        for request in 1..=100_u64 {
            header.request = request.into();
            assert!(!paths.said_again(address(1), &header));
        }
        assert!(!paths.said_again(address(1), &header));
        assert!(!paths.said_again(address(2), &header));
        assert!(paths.said_again(address(1), &header));
        assert!(paths.singles.len() <= SINGLES);
    }

    #[test]
    fn known_paths_are_bounded() {
        let mut paths = Paths::default();
        for number in 0..5000_u32 {
            paths.suspect(NOW, SocketAddr::from((number.to_be_bytes(), 1)));
        }
        assert_eq!((paths.narrow.len(), paths.order.len()), (PATHS, PATHS));
    }
}
