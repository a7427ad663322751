//! Next-hop MACs of the other replicas. The kernel is asked for routes and neighbours by netlink,
//! and its notifications tell of changes. `broadcast` writes these MACs into its copies.
//!
//! Copies that a program makes never confirm a neighbour entry. So [`Neighbours::refresh`] asks the
//! kernel to use each entry (`NTF_USE`), and to probe it if need be, well before it would be
//! dropped. That request makes a permanent entry dynamic, and clears the flags of one that other
//! software manages. So it is made only for plain dynamic entries, and for missing ones.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::link::LinkMessage;
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteType, RouteVia,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_ROUTE;
use rustix::io::Errno;

// Multicast groups of rtnetlink, `enum rtnetlink_groups` of linux/rtnetlink.h.
const RTNLGRP_LINK: u32 = 1;
const RTNLGRP_NEIGH: u32 = 3;
const RTNLGRP_IPV4_ROUTE: u32 = 7;
const RTNLGRP_IPV4_RULE: u32 = 8;
const RTNLGRP_IPV6_ROUTE: u32 = 11;
const RTNLGRP_IPV6_RULE: u32 = 19;

/// Buffer for one netlink datagram, in bytes; the kernel's dumps have at most 32 KiB each.
const BUFFER_BYTES: usize = 64 << 10;
/// Most datagrams taken by one [`Neighbours::update`].
const DATAGRAMS: usize = 64;

/// The MAC of a next hop.
pub(crate) type Mac = [u8; 6];

/// The widest change that notifications told of.
pub(crate) enum Changed {
    Nothing,
    Neighbours,
    /// Routes or interfaces.
    Routes,
}

/// Follows the next hops of some addresses on one interface.
#[derive(Debug)]
pub(crate) struct Neighbours {
    /// Socket for notifications, non-blocking.
    events: Socket,
    /// Socket for questions and answers. It blocks, since the kernel answers at once.
    questions: Socket,
    sequence: u32,
    interface: u32,
    /// The address from which the peers are reached: routing rules may depend on it.
    own: Option<SocketAddr>,
    peers: Vec<SocketAddr>,
    /// The next hop towards each peer, if it is on this interface.
    hops: Vec<Option<IpAddr>>,
    /// Another interface by which a peer is reached.
    other: Option<u32>,
    known: HashMap<IpAddr, Mac>,
    buffer: Vec<u8>,
}

impl Neighbours {
    /// Starts to follow the interface with this index, as yet without peers.
    ///
    /// # Errors
    /// Netlink sockets can't be made, or the kernel refuses a question.
    pub(crate) fn new(interface: u32) -> io::Result<Neighbours> {
        let mut events = Socket::new(NETLINK_ROUTE)?;
        events.bind_auto()?;
        for group in [
            RTNLGRP_LINK,
            RTNLGRP_NEIGH,
            RTNLGRP_IPV4_ROUTE,
            RTNLGRP_IPV4_RULE,
            RTNLGRP_IPV6_ROUTE,
            RTNLGRP_IPV6_RULE,
        ] {
            events.add_membership(group)?;
        }
        events.set_non_blocking(true)?;
        let mut questions = Socket::new(NETLINK_ROUTE)?;
        questions.bind_auto()?;
        questions.connect(&netlink_sys::SocketAddr::new(0, 0))?;
        Ok(Neighbours {
            events,
            questions,
            sequence: 0,
            interface,
            own: None,
            peers: Vec::new(),
            hops: Vec::new(),
            other: None,
            known: HashMap::new(),
            buffer: Vec::with_capacity(BUFFER_BYTES),
        })
    }

    /// Follows the next hops towards these peers from now on.
    ///
    /// # Errors
    /// The kernel refuses a question.
    pub(crate) fn set_peers(
        &mut self,
        own: Option<SocketAddr>,
        peers: &[SocketAddr],
    ) -> io::Result<()> {
        self.hops = vec![None; peers.len()];
        (self.own, self.peers) = (own, peers.to_vec());
        self.reload()
    }

    /// Follows the next hops on the interface with this index from now on.
    pub(crate) fn set_interface(&mut self, interface: u32) -> io::Result<()> {
        self.interface = interface;
        self.reload()
    }

    /// The interface by which peers are reached, if none is reached by ours.
    pub(crate) fn elsewhere(&self) -> Option<u32> {
        self.other.filter(|_| self.hops.iter().all(Option::is_none))
    }

    /// The kernel's description of the interface with this index; `None`: there is none.
    pub(crate) fn link(&mut self, index: u32) -> io::Result<Option<LinkMessage>> {
        let mut question = LinkMessage::default();
        question.header.index = index;
        let question = RouteNetlinkMessage::GetLink(question);
        let mut found = None;
        let asked = self.ask(question, NLM_F_REQUEST, |answer| {
            if let RouteNetlinkMessage::NewLink(link) = answer {
                found = Some(link);
            }
        });
        match asked {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NODEV) => Ok(None),
            asked => asked.map(|()| found),
        }
    }

    /// Readable when routes, links or neighbours changed.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.events.as_fd()
    }

    /// The MAC of the next hop towards each peer, in the order of the peers.
    pub(crate) fn macs(&self) -> impl Iterator<Item = Option<Mac>> + '_ {
        self.hops
            .iter()
            .map(|hop| hop.and_then(|hop| self.known.get(&hop).copied()))
    }

    /// Takes notifications.
    pub(crate) fn update(&mut self) -> io::Result<Changed> {
        let (mut changed, mut routes) = (false, false);
        for _ in 0..DATAGRAMS {
            self.buffer.clear();
            match self.events.recv(&mut self.buffer, 0) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // The kernel dropped notifications, so the tables may be stale: ask again.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::NOBUFS) => {
                    routes = true;
                    break;
                }
                Err(error) => return Err(error),
            }
            let buffer = std::mem::take(&mut self.buffer);
            each_message(&buffer, |message| match message {
                RouteNetlinkMessage::NewNeighbour(neighbour) => changed |= self.learn(&neighbour),
                RouteNetlinkMessage::DelNeighbour(neighbour) => changed |= self.forget(&neighbour),
                RouteNetlinkMessage::NewRoute(_)
                | RouteNetlinkMessage::DelRoute(_)
                | RouteNetlinkMessage::NewRule(_)
                | RouteNetlinkMessage::DelRule(_)
                | RouteNetlinkMessage::NewLink(_)
                | RouteNetlinkMessage::DelLink(_) => routes = true,
                _ => {}
            });
            self.buffer = buffer;
        }
        if routes {
            self.reload()?;
            return Ok(Changed::Routes);
        }
        Ok(match changed {
            true => Changed::Neighbours,
            false => Changed::Nothing,
        })
    }

    /// Asks the kernel to keep each next hop fresh: to resolve missing ones and to probe stale
    /// ones.
    pub(crate) fn refresh(&mut self) -> io::Result<()> {
        let hops: Vec<IpAddr> = self.hops.iter().flatten().copied().collect();
        for hop in hops {
            let mut message = NeighbourMessage::default();
            message.header.family = family(hop);
            message.header.ifindex = self.interface;
            message
                .attributes
                .push(NeighbourAttribute::Destination(hop.into()));
            // The entry as it is now, since a notification may still be on its way.
            let mut due = false;
            let request = RouteNetlinkMessage::GetNeighbour(message.clone());
            let found = self.ask(request, NLM_F_REQUEST, |reply| {
                due = matches!(reply, RouteNetlinkMessage::NewNeighbour(entry) if needs_probe(&entry));
            });
            let flags = match found {
                Ok(()) if due => 0,
                Ok(()) => continue,
                Err(error) if error.kind() == io::ErrorKind::NotFound => NLM_F_CREATE | NLM_F_EXCL,
                Err(error) => return Err(error),
            };
            message.header.flags = NeighbourFlags::Use;
            let request = RouteNetlinkMessage::NewNeighbour(message);
            self.ask(request, NLM_F_REQUEST | NLM_F_ACK | flags, |_| {})?;
        }
        Ok(())
    }

    /// Asks for all routes and neighbours again.
    fn reload(&mut self) -> io::Result<()> {
        self.other = None;
        for index in 0..self.peers.len() {
            self.hops[index] = self.route(self.peers[index]);
        }
        let mut all = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut message = NeighbourMessage::default();
            message.header.family = family;
            self.ask(
                RouteNetlinkMessage::GetNeighbour(message),
                NLM_F_REQUEST | NLM_F_DUMP,
                |answer| {
                    if let RouteNetlinkMessage::NewNeighbour(neighbour) = answer {
                        all.push(neighbour);
                    }
                },
            )?;
        }
        self.known.clear();
        for neighbour in &all {
            self.learn(neighbour);
        }
        Ok(())
    }

    /// The next hop that the replica's socket would use towards a peer, if it is on our interface. A
    /// missing route is no error, since the peer may come back.
    fn route(&mut self, peer: SocketAddr) -> Option<IpAddr> {
        if peer.ip().is_unspecified() {
            return None;
        }
        let bits = if peer.is_ipv4() { 32 } else { 128 };
        let mut message = RouteMessage::default();
        message.header.address_family = family(peer.ip());
        message.header.destination_prefix_length = bits;
        message.attributes = vec![
            RouteAttribute::Destination(peer.ip().into()),
            RouteAttribute::IpProto(nix::libc::IPPROTO_UDP as u8),
            RouteAttribute::Dport(peer.port()),
        ];
        if let Some(own) = self.own.filter(|own| own.is_ipv4() == peer.is_ipv4()) {
            message.header.source_prefix_length = bits;
            message.attributes.extend([
                RouteAttribute::Source(own.ip().into()),
                RouteAttribute::Sport(own.port()),
            ]);
        }
        let (mut interface, mut gateway, mut is_local) = (None, None, false);
        let mut encapsulated = false;
        self.ask(
            RouteNetlinkMessage::GetRoute(message),
            NLM_F_REQUEST,
            |answer| {
                let RouteNetlinkMessage::NewRoute(route) = answer else {
                    return;
                };
                is_local = route.header.kind == RouteType::Local;
                for attribute in route.attributes {
                    match attribute {
                        RouteAttribute::EncapType(_) => encapsulated = true,
                        RouteAttribute::Oif(index) => interface = Some(index),
                        RouteAttribute::Gateway(RouteAddress::Inet(address))
                        | RouteAttribute::Via(RouteVia::Inet(address)) => {
                            gateway = Some(IpAddr::V4(address))
                        }
                        RouteAttribute::Gateway(RouteAddress::Inet6(address))
                        | RouteAttribute::Via(RouteVia::Inet6(address)) => {
                            gateway = Some(IpAddr::V6(address))
                        }
                        _ => {}
                    }
                }
            },
        )
        .ok()?;
        if interface != Some(self.interface) && !is_local {
            self.other = interface;
        }
        // A copy would lack the route's encapsulation.
        (interface == Some(self.interface) && !encapsulated).then_some(gateway.unwrap_or(peer.ip()))
    }

    fn learn(&mut self, neighbour: &NeighbourMessage) -> bool {
        if neighbour.header.ifindex != self.interface {
            return false;
        }
        let Some((address, mac)) = address_and_mac(neighbour) else {
            return false;
        };
        let usable = matches!(
            neighbour.header.state,
            NeighbourState::Reachable
                | NeighbourState::Stale
                | NeighbourState::Delay
                | NeighbourState::Probe
                | NeighbourState::Permanent
                | NeighbourState::Noarp
        );
        match mac {
            Some(mac) if usable => self.known.insert(address, mac) != Some(mac),
            _ => self.known.remove(&address).is_some(),
        }
    }

    fn forget(&mut self, neighbour: &NeighbourMessage) -> bool {
        neighbour.header.ifindex == self.interface
            && address_and_mac(neighbour)
                .is_some_and(|(address, _)| self.known.remove(&address).is_some())
    }

    /// Asks one question; `take` gets every answer.
    pub(crate) fn ask(
        &mut self,
        question: RouteNetlinkMessage,
        flags: u16,
        mut take: impl FnMut(RouteNetlinkMessage),
    ) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut message = NetlinkMessage::from(question);
        message.header.flags = flags;
        message.header.sequence_number = self.sequence;
        message.finalize();
        let mut bytes = vec![0; message.buffer_len()];
        message.serialize(&mut bytes);
        self.questions.send(&bytes, 0)?;
        let dump = flags & NLM_F_DUMP == NLM_F_DUMP;
        loop {
            self.buffer.clear();
            self.questions.recv(&mut self.buffer, 0)?;
            let mut rest = &self.buffer[..];
            while let Some((answer, length)) = next_message(rest) {
                rest = &rest[length..];
                let Some(answer) = answer else {
                    if dump {
                        continue;
                    }
                    // No other answer will come.
                    return Err(io::Error::other("the kernel's answer can't be read"));
                };
                if answer.header.sequence_number != self.sequence {
                    continue;
                }
                match answer.payload {
                    NetlinkPayload::Done(_) => return Ok(()),
                    NetlinkPayload::Error(error) => {
                        return if error.code.is_some() {
                            Err(error.to_io())
                        } else {
                            Ok(())
                        };
                    }
                    NetlinkPayload::InnerMessage(inner) => {
                        take(inner);
                        if !dump && flags & NLM_F_ACK == 0 {
                            return Ok(());
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}

/// Whether an entry needs a probe, and is the kernel's own: nobody configured or manages it.
fn needs_probe(entry: &NeighbourMessage) -> bool {
    let managed = |attribute: &NeighbourAttribute| matches!(attribute, NeighbourAttribute::ExtFlags(flags) if !flags.is_empty());
    matches!(
        entry.header.state,
        NeighbourState::Stale | NeighbourState::Failed | NeighbourState::None
    ) && !entry.header.flags.contains(NeighbourFlags::ExtLearned)
        && !entry.attributes.iter().any(managed)
}

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() {
        AddressFamily::Inet
    } else {
        AddressFamily::Inet6
    }
}

pub(crate) fn address_and_mac(neighbour: &NeighbourMessage) -> Option<(IpAddr, Option<Mac>)> {
    let (mut address, mut mac) = (None, None);
    for attribute in &neighbour.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(v4)) => {
                address = Some(IpAddr::V4(*v4))
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(v6)) => {
                address = Some(IpAddr::V6(*v6))
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = Mac::try_from(&bytes[..]).ok(),
            _ => {}
        }
    }
    Some((address?, mac))
}

/// The first message of a datagram, and its length with padding. The message is None if it doesn't
/// parse.
fn next_message(bytes: &[u8]) -> Option<(Option<NetlinkMessage<RouteNetlinkMessage>>, usize)> {
    const NLMSG_HEADER: usize = 16;
    if bytes.len() < NLMSG_HEADER {
        return None;
    }
    let length = u32::from_ne_bytes(bytes[..4].try_into().ok()?) as usize;
    if length < NLMSG_HEADER || length > bytes.len() {
        return None;
    }
    let message = NetlinkMessage::<RouteNetlinkMessage>::deserialize(&bytes[..length]).ok();
    Some((message, length.next_multiple_of(4).min(bytes.len())))
}

fn each_message(mut bytes: &[u8], mut take: impl FnMut(RouteNetlinkMessage)) {
    while let Some((message, length)) = next_message(bytes) {
        bytes = &bytes[length..];
        if let Some(NetlinkMessage {
            payload: NetlinkPayload::InnerMessage(inner),
            ..
        }) = message
        {
            take(inner);
        }
    }
}

/// The index of an interface by its name.
pub(crate) fn interface_index(name: &str) -> Option<u32> {
    nix::net::if_::if_nametoindex(name).ok()
}

/// The name of an interface by its index.
pub(crate) fn interface_name(index: u32) -> Option<String> {
    let name = nix::net::if_::if_indextoname(index).ok()?;
    name.into_string().ok()
}
