//! Follows the interface that the programs belong on. It may be renamed, changed, removed and made
//! again while the replica runs (docs/internals/fast-path.md, "The interface is followed").

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use nix::ifaddrs::getifaddrs;
use nix::libc::NETLINK_ROUTE;

use crate::neighbours::{Neighbours, interface_index, interface_name};
use crate::netlink::Netlink;
use crate::rtnetlink::{LinkEntry, Route, mac_word};
use crate::{AttachError, Dataplane, Hook};

/// The properties of an interface that matter to attached programs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) mtu: u32,
    /// Whether it is up and has a carrier.
    running: bool,
    /// The id of its XDP program, native or generic.
    pub(crate) xdp: Option<u32>,
}

impl Link {
    /// Asks the kernel about the interface with this name.
    pub(crate) fn named(name: &str) -> Result<Link, AttachError> {
        let missing = || AttachError::NoInterface(name.to_owned());
        let index = interface_index(name).ok_or_else(missing)?;
        let link = Neighbours::new(index).and_then(|netlink| netlink.link(index));
        let link = link.map_err(AttachError::Neighbours)?;
        link.as_ref().map(Link::from).ok_or_else(missing)
    }
}

impl From<&LinkEntry> for Link {
    fn from(entry: &LinkEntry) -> Link {
        Link {
            index: entry.index,
            name: entry.name.clone(),
            mtu: entry.mtu,
            running: entry.has(nix::libc::IFF_LOWER_UP),
            xdp: entry.xdp,
        }
    }
}

/// Why programs don't run just now, though they were attached at the start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The interface was removed.
    #[error("interface {0} is gone; the programs are attached again when it is back")]
    Gone(String),
    /// The interface passes no packets.
    #[error("interface {0} is down, or has no carrier")]
    Down(String),
    /// The kernel refused to attach a program again; the text of an [`AttachError`].
    #[error("{0}")]
    Refused(String),
    /// The programs would bypass IPsec.
    #[error(
        "an IPsec policy covers the traffic with {0}, and the programs would bypass it; they stay detached while it does (`ip xfrm policy`)"
    )]
    Ipsec(SocketAddr),
    /// No other replica is reached by the interface, so `broadcast` has nothing to copy.
    #[error(
        "packets to the other replicas leave through {routed}, not {own}: pass --interface {routed}"
    )]
    Elsewhere {
        /// The interface with the programs.
        own: String,
        /// The interface that the routes name.
        routed: String,
    },
}

impl Dataplane {
    /// Why programs don't run just now, as far as the kernel's notices tell.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        if self.ipsec.is_some() {
            return self.ipsec.clone();
        }
        let own = || self.attachment.interface.clone();
        match (&self.link, &self.refused) {
            (None, _) => Some(Obstacle::Gone(own())),
            (Some(link), _) if !link.running => Some(Obstacle::Down(own())),
            (_, Some(error)) => Some(Obstacle::Refused(error.clone())),
            _ => {
                let routed = interface_name(self.neighbours.elsewhere()?)?;
                Some(Obstacle::Elsewhere { own: own(), routed })
            }
        }
    }

    /// Asks the kernel about the interface, and attaches the programs that it has lost.
    /// [`Dataplane::on_netlink`] does that, too. But an XDP link comes and goes without a notice.
    pub fn follow_interface(&mut self) {
        if let Some(Obstacle::Refused(_)) = self.ipsec {
            self.follow_policies();
        }
        if let Err(error) = self.try_to_follow() {
            tracing::warn!(%error, "can't query the interface {}", self.attachment.interface);
        }
    }

    /// Detaches the programs when an IPsec policy starts to cover another replica, and attaches them
    /// again when none does.
    pub(crate) fn follow_policies(&mut self) {
        let obstacle = self.ipsec_obstacle();
        let before = std::mem::replace(&mut self.ipsec, obstacle);
        if before.is_some() == self.ipsec.is_some() {
            return;
        }
        if let Some(index) = self.link.as_ref().map(|link| link.index)
            && let Err(error) = self.attach_again(index)
        {
            tracing::warn!(%error, "can't query the interface {}", self.attachment.interface);
        }
    }

    /// Why IPsec rules the programs out. Policies that can't be read do so too.
    pub(crate) fn ipsec_obstacle(&self) -> Option<Obstacle> {
        let (policies, own) = (self.policies.as_ref()?, self.address()?);
        let peers = self.replicas.iter().copied();
        let peers = peers.filter(|peer| *peer != own && !peer.ip().is_unspecified());
        match policies.first_covered(own, peers) {
            Ok(peer) => peer.map(Obstacle::Ipsec),
            Err(error) => Some(Obstacle::Refused(AttachError::Policies(error).to_string())),
        }
    }

    /// Detaches the programs, and attaches them to the interface with this index if IPsec allows it.
    fn attach_again(&mut self, index: u32) -> io::Result<()> {
        let Some(loaded) = Arc::get_mut(&mut self.loaded) else {
            return Ok(());
        };
        let attachment = &mut self.attachment;
        loaded.detach(attachment);
        self.refused = None;
        if self.ipsec.is_none() {
            let xdp = loaded.attach_dispatch(index, self.allow_generic, attachment);
            let tc = match &xdp {
                // Another replica's `broadcast` is there, and both would copy each packet.
                Err(AttachError::Occupied { program, .. }) if program.is_replica() => Ok(()),
                _ => loaded.attach_tc(attachment),
            };
            self.refused = xdp.and(tc).err().map(|error| error.to_string());
        }
        // The notice of this very attachment must not cause another one.
        self.link = self.neighbours.link(index)?.as_ref().map(Link::from);
        Ok(())
    }

    /// Gives the programs the MAC of this interface. A bridge's port receives at that of the bridge.
    pub(crate) fn write_mac(&self, index: u32) -> io::Result<()> {
        let mut link = self.neighbours.link(index)?;
        if let Some(port) = &link
            && let (Some(bridge), Some("bridge")) =
                (port.controller, port.controller_kind.as_deref())
        {
            link = self.neighbours.link(bridge)?;
        }
        let mac = link.and_then(|link| link.mac);
        self.host.memory().write_mac(mac.map_or(0, mac_word));
        Ok(())
    }

    fn try_to_follow(&mut self) -> io::Result<()> {
        let found = self.find_interface()?;
        if let Some(link) = found.as_ref().filter(|_| self.attaches) {
            self.write_mac(link.index)?;
        }
        if found == self.link {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.link, found.clone());
        // `loaded` is shared only with a `Runner`, and nobody makes one of attached programs.
        let Some(loaded) = Arc::get_mut(&mut self.loaded).filter(|_| self.attaches) else {
            return Ok(());
        };
        let attachment = &mut self.attachment;
        let Some(link) = found else {
            loaded.detach(attachment);
            return Ok(());
        };
        let is_new = before.is_none_or(|before| before.index != link.index);
        // With another MTU the driver may have native XDP.
        let may_be_native = attachment.ingress == Hook::Generic && attachment.mtu != link.mtu;
        let lacks_xdp = loaded.xdp_id().is_some_and(|ours| link.xdp != Some(ours));
        (attachment.interface, attachment.mtu) = (link.name, link.mtu);
        let lacks_tc = self.refused.is_some() && loaded.xdp_id().is_none();
        if is_new || may_be_native || lacks_xdp || lacks_tc {
            self.attach_again(link.index)?;
        } else if self.refused.is_some() {
            // XDP stays as it is: attaching it resets some links, which would lead here again.
            let tc = loaded.attach_tc(attachment);
            self.refused = tc.err().map(|error| error.to_string());
        }
        if is_new {
            self.neighbours.set_interface(link.index)?;
            self.write_targets(false);
            self.refresh_neighbours();
        }
        Ok(())
    }

    /// The same interface under any name; or else an Ethernet device with its last name, or with the replica's
    /// address.
    fn find_interface(&mut self) -> io::Result<Option<Link>> {
        if let Some(link) = &self.link
            && let Some(same) = self.neighbours.link(link.index)?
        {
            return Ok(Some(Link::from(&same)));
        }
        let holder = self.address().and_then(|own| interface_with(own.ip()));
        for name in [&self.attachment.interface].into_iter().chain(&holder) {
            if let Some(index) = interface_index(name)
                && let Some(link) = self.neighbours.link(index)?
                // Routed hosts keep their address on loopback or a dummy device, where no peer's packet passes.
                && link.hardware == nix::libc::ARPHRD_ETHER
                && link.kind.as_deref() != Some("dummy")
            {
                return Ok(Some(Link::from(&link)));
            }
        }
        Ok(None)
    }
}

/// The MTU of the interface with this name.
///
/// # Errors
/// There is no such interface, or netlink is denied.
pub fn interface_mtu(name: &str) -> Result<u32, AttachError> {
    Link::named(name).map(|link| link.mtu)
}

/// The name of the interface through which datagrams from `own` to `peer` leave, by the routes and their rules.
#[must_use]
pub fn interface_towards(own: SocketAddr, peer: SocketAddr) -> Option<String> {
    let netlink = Netlink::open(NETLINK_ROUTE, &[]).ok()?;
    // The kernel has no route from an address that isn't its own yet.
    let route = Route::get(&netlink, Some(own), peer).or_else(|| Route::get(&netlink, None, peer));
    interface_name(route?.interface?)
}

/// The name of the interface that has this address; `None` if there is none.
#[must_use]
pub fn interface_with(address: IpAddr) -> Option<String> {
    let found = getifaddrs().ok()?.find(|interface| {
        interface.address.is_some_and(|has| match address {
            IpAddr::V4(v4) => has.as_sockaddr_in().is_some_and(|has| has.ip() == v4),
            IpAddr::V6(v6) => has.as_sockaddr_in6().is_some_and(|has| has.ip() == v6),
        })
    });
    Some(found?.interface_name)
}
