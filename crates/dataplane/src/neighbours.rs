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
use std::os::fd::BorrowedFd;

use nix::libc;
use nix::libc::NETLINK_ROUTE;

use crate::netlink::{self, Netlink};
use crate::rtnetlink::{LinkEntry, Mac, NeighbourEntry, Route};

// Multicast groups of rtnetlink, `enum rtnetlink_groups` of linux/rtnetlink.h.
const RTNLGRP_LINK: u32 = 1;
const RTNLGRP_NEIGH: u32 = 3;
const RTNLGRP_IPV4_ROUTE: u32 = 7;
const RTNLGRP_IPV4_RULE: u32 = 8;
const RTNLGRP_IPV6_ROUTE: u32 = 11;
const RTNLGRP_IPV6_RULE: u32 = 19;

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
    netlink: Netlink,
    interface: u32,
    /// The address from which the peers are reached: routing rules may depend on it.
    own: Option<SocketAddr>,
    peers: Vec<SocketAddr>,
    /// The next hop towards each peer, if it is on this interface.
    hops: Vec<Option<IpAddr>>,
    /// Another interface by which a peer is reached.
    other: Option<u32>,
    known: HashMap<IpAddr, Mac>,
}

impl Neighbours {
    /// Starts to follow the interface with this index, as yet without peers.
    ///
    /// # Errors
    /// Netlink sockets can't be made, or the kernel refuses a question.
    pub(crate) fn new(interface: u32) -> io::Result<Neighbours> {
        let groups = [
            RTNLGRP_LINK,
            RTNLGRP_NEIGH,
            RTNLGRP_IPV4_ROUTE,
            RTNLGRP_IPV4_RULE,
            RTNLGRP_IPV6_ROUTE,
            RTNLGRP_IPV6_RULE,
        ];
        Ok(Neighbours {
            netlink: Netlink::open(NETLINK_ROUTE, &groups)?,
            interface,
            own: None,
            peers: Vec::new(),
            hops: Vec::new(),
            other: None,
            known: HashMap::new(),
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
    pub(crate) fn link(&self, index: u32) -> io::Result<Option<LinkEntry>> {
        LinkEntry::get(&self.netlink, index)
    }

    /// Readable when routes, links or neighbours changed.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.netlink.fd()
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
        let (known, interface) = (&mut self.known, self.interface);
        let lost = self.netlink.notifications(&mut |kind, body| match kind {
            libc::RTM_NEWNEIGH | libc::RTM_DELNEIGH => {
                if let Some(entry) =
                    NeighbourEntry::parse(body).filter(|it| it.interface == interface)
                {
                    let mac = usable_mac(&entry).filter(|_| kind == libc::RTM_NEWNEIGH);
                    changed |= match mac {
                        Some(mac) => known.insert(entry.address, mac) != Some(mac),
                        None => known.remove(&entry.address).is_some(),
                    };
                }
            }
            // The other groups are those of routes, rules and links.
            _ => routes = true,
        })?;
        // If the kernel dropped notifications, the tables may be stale.
        if routes || lost {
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
        for &hop in self.hops.iter().flatten() {
            // The entry as it is now, since a notification may still be on its way.
            let flags = match NeighbourEntry::get(&self.netlink, self.interface, hop)? {
                Some(entry) if needs_probe(&entry) => 0,
                Some(_) => continue,
                None => netlink::CREATE_NEW,
            };
            NeighbourEntry::probe(&self.netlink, self.interface, hop, flags)?;
        }
        Ok(())
    }

    /// Asks for all routes and neighbours again.
    fn reload(&mut self) -> io::Result<()> {
        self.other = None;
        for index in 0..self.peers.len() {
            self.hops[index] = self.route(self.peers[index]);
        }
        let all = NeighbourEntry::all(&self.netlink)?;
        let own = all.iter().filter(|entry| entry.interface == self.interface);
        let usable = own.filter_map(|entry| Some((entry.address, usable_mac(entry)?)));
        self.known = usable.collect();
        Ok(())
    }

    /// The next hop that the replica's socket would use towards a peer, if it is on our interface. A
    /// missing route is no error, since the peer may come back.
    fn route(&mut self, peer: SocketAddr) -> Option<IpAddr> {
        if peer.ip().is_unspecified() {
            return None;
        }
        let route = Route::get(&self.netlink, self.own, peer)?;
        let is_ours = route.interface == Some(self.interface);
        if !is_ours && !route.is_local {
            self.other = route.interface;
        }
        // A copy would lack the route's encapsulation.
        (is_ours && !route.encapsulates).then_some(route.gateway.unwrap_or(peer.ip()))
    }
}

/// The MAC of an entry that the kernel would send to.
fn usable_mac(entry: &NeighbourEntry) -> Option<Mac> {
    let unusable = [libc::NUD_NONE, libc::NUD_INCOMPLETE, libc::NUD_FAILED];
    entry.mac.filter(|_| !unusable.contains(&entry.state))
}

/// Whether an entry needs a probe, and is the kernel's own: nobody configured or manages it.
fn needs_probe(entry: &NeighbourEntry) -> bool {
    [libc::NUD_STALE, libc::NUD_FAILED, libc::NUD_NONE].contains(&entry.state) && !entry.is_external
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
