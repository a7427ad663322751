//! The kernel's interfaces, neighbours and routes. The layouts are those of linux/rtnetlink.h,
//! if_link.h and neighbour.h.

use std::io;
use std::net::{IpAddr, SocketAddr};

use nix::libc;
use rustix::io::Errno;

use crate::netlink::{self, Netlink, address, attributes, family_and_bytes, field, put, u32_at};

// The sizes of `struct ifinfomsg`, `ndmsg` and `rtmsg`.
const LINK_BYTES: usize = 16;
const NEIGHBOUR_BYTES: usize = 12;
const ROUTE_BYTES: usize = 12;

const IFLA_XDP_DRV_PROG_ID: u16 = 5;
const IFLA_XDP_SKB_PROG_ID: u16 = 6;
const NDA_FLAGS_EXT: u16 = 15;
const NTF_EXT_LEARNED: u8 = 1 << 4;
const RTA_VIA: u16 = 18;
const RTA_ENCAP_TYPE: u16 = 21;
const RTA_IP_PROTO: u16 = 27;
const RTA_SPORT: u16 = 28;
const RTA_DPORT: u16 = 29;

/// The MAC of a next hop.
pub(crate) type Mac = [u8; 6];

/// A MAC as the programs have it.
pub(crate) fn mac_word(mac: Mac) -> u64 {
    let mut bytes = [0; 8];
    bytes[..6].copy_from_slice(&mac);
    u64::from_ne_bytes(bytes)
}

/// An interface.
#[derive(Debug, Default)]
pub(crate) struct LinkEntry {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) mtu: u32,
    pub(crate) mac: Option<Mac>,
    /// `ARPHRD_ETHER` or another.
    pub(crate) hardware: u16,
    flags: u32,
    /// Its operational state is "up".
    pub(crate) operational: bool,
    /// The id of its XDP program, native or generic.
    pub(crate) xdp: Option<u32>,
    pub(crate) is_xdp_generic: bool,
    /// The type of a virtual device.
    pub(crate) kind: Option<String>,
    /// The index of the device that it is a port of, and that device's type.
    pub(crate) controller: Option<u32>,
    pub(crate) controller_kind: Option<String>,
}

impl LinkEntry {
    /// The interface with this index, if there is one.
    pub(crate) fn get(netlink: &Netlink, index: u32) -> io::Result<Option<LinkEntry>> {
        let mut body = [0; LINK_BYTES];
        body[4..8].copy_from_slice(&index.to_ne_bytes());
        match netlink.request(libc::RTM_GETLINK, 0, &body) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NODEV) => Ok(None),
            replies => Ok(replies?.first().map(|body| LinkEntry::parse(body))),
        }
    }

    /// Whether it has this `IFF_` flag.
    pub(crate) fn has(&self, flag: i32) -> bool {
        self.flags & flag.cast_unsigned() != 0
    }

    fn parse(body: &[u8]) -> LinkEntry {
        let text = |value| {
            String::from_utf8_lossy(value)
                .trim_end_matches('\0')
                .to_owned()
        };
        let mut link = LinkEntry {
            hardware: u16::from_ne_bytes(field(body, 2)),
            index: u32_at(body, 4),
            flags: u32_at(body, 8),
            ..LinkEntry::default()
        };
        for (kind, value) in attributes(body, LINK_BYTES) {
            let nested = |wanted| {
                attributes(value, 0)
                    .find(|it| it.0 == wanted)
                    .map(|it| it.1)
            };
            match kind {
                libc::IFLA_IFNAME => link.name = text(value),
                libc::IFLA_ADDRESS => link.mac = value.try_into().ok(),
                libc::IFLA_MTU => link.mtu = u32_at(value, 0),
                libc::IFLA_MASTER => link.controller = Some(u32_at(value, 0)),
                libc::IFLA_OPERSTATE => link.operational = value == [libc::IF_OPER_UP as u8],
                libc::IFLA_XDP => {
                    let id = nested(IFLA_XDP_DRV_PROG_ID).or(nested(IFLA_XDP_SKB_PROG_ID));
                    link.is_xdp_generic = nested(IFLA_XDP_DRV_PROG_ID).is_none();
                    link.xdp = id.map(|id| u32_at(id, 0));
                }
                libc::IFLA_LINKINFO => {
                    link.kind = nested(libc::IFLA_INFO_KIND).map(text);
                    link.controller_kind = nested(libc::IFLA_INFO_SLAVE_KIND).map(text);
                }
                _ => {}
            }
        }
        link
    }
}

/// An entry of the neighbour table.
#[derive(Debug)]
pub(crate) struct NeighbourEntry {
    pub(crate) interface: u32,
    pub(crate) address: IpAddr,
    pub(crate) mac: Option<Mac>,
    /// `NUD_REACHABLE` or another.
    pub(crate) state: u16,
    /// Other software manages it.
    pub(crate) is_external: bool,
}

impl NeighbourEntry {
    /// The entries of all interfaces.
    pub(crate) fn all(netlink: &Netlink) -> io::Result<Vec<NeighbourEntry>> {
        let mut all = Vec::new();
        for family in [libc::AF_INET, libc::AF_INET6] {
            let mut body = [0; NEIGHBOUR_BYTES];
            body[0] = family as u8;
            let replies = netlink.request(libc::RTM_GETNEIGH, netlink::DUMP, &body)?;
            all.extend(replies.iter().filter_map(|it| NeighbourEntry::parse(it)));
        }
        Ok(all)
    }

    /// The entry for an address, if there is one.
    pub(crate) fn get(netlink: &Netlink, interface: u32, of: IpAddr) -> io::Result<Option<Self>> {
        match netlink.request(libc::RTM_GETNEIGH, 0, &Self::body(interface, of, 0)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            replies => Ok(replies?.first().and_then(|body| Self::parse(body))),
        }
    }

    /// Has the kernel use an entry, and so probe it. `flags` are those of the request.
    pub(crate) fn probe(
        netlink: &Netlink,
        interface: u32,
        of: IpAddr,
        flags: u16,
    ) -> io::Result<()> {
        let body = Self::body(interface, of, libc::NTF_USE);
        let replies = netlink.request(libc::RTM_NEWNEIGH, netlink::ACK | flags, &body);
        replies.map(drop)
    }

    fn body(interface: u32, address: IpAddr, flags: u8) -> Vec<u8> {
        let (family, bytes) = family_and_bytes(address);
        let mut body = [[family, 0, 0, 0], interface.to_ne_bytes(), [0, 0, flags, 0]].concat();
        put(&mut body, libc::NDA_DST, &bytes);
        body
    }

    /// `None` for an entry without an IP address, such as a bridge's.
    pub(crate) fn parse(body: &[u8]) -> Option<NeighbourEntry> {
        let value = |wanted| {
            let found = attributes(body, NEIGHBOUR_BYTES).find(|(kind, _)| *kind == wanted);
            found.map(|(_, value)| value)
        };
        let ([family], [flags]) = (field(body, 0), field(body, 10));
        let is_ip = matches!(family.into(), libc::AF_INET | libc::AF_INET6);
        Some(NeighbourEntry {
            interface: u32_at(body, 4),
            address: address(value(libc::NDA_DST).filter(|_| is_ip)?)?,
            mac: value(libc::NDA_LLADDR).and_then(|mac| mac.try_into().ok()),
            state: u16::from_ne_bytes(field(body, 8)),
            is_external: flags & NTF_EXT_LEARNED != 0
                || value(NDA_FLAGS_EXT).is_some_and(|flags| u32_at(flags, 0) != 0),
        })
    }
}

/// Where the kernel would send a datagram.
#[derive(Debug, Default)]
pub(crate) struct Route {
    pub(crate) interface: Option<u32>,
    pub(crate) gateway: Option<IpAddr>,
    pub(crate) is_local: bool,
    pub(crate) encapsulates: bool,
}

impl Route {
    /// The route of UDP from `own` to `peer`, if there is one.
    pub(crate) fn get(
        netlink: &Netlink,
        own: Option<SocketAddr>,
        peer: SocketAddr,
    ) -> Option<Route> {
        let (family, bytes) = family_and_bytes(peer.ip());
        let mut body = vec![0; ROUTE_BYTES];
        (body[0], body[1]) = (family, 8 * bytes.len() as u8);
        put(&mut body, libc::RTA_DST, &bytes);
        put(&mut body, RTA_IP_PROTO, &[libc::IPPROTO_UDP as u8]);
        put(&mut body, RTA_DPORT, &peer.port().to_be_bytes());
        if let Some(own) = own.filter(|own| own.is_ipv4() == peer.is_ipv4()) {
            body[2] = body[1];
            put(&mut body, libc::RTA_SRC, &family_and_bytes(own.ip()).1);
            put(&mut body, RTA_SPORT, &own.port().to_be_bytes());
        }
        let reply = netlink.request(libc::RTM_GETROUTE, 0, &body).ok()?.pop()?;
        let mut route = Route {
            is_local: field(&reply, 7) == [libc::RTN_LOCAL],
            ..Route::default()
        };
        for (kind, value) in attributes(&reply, ROUTE_BYTES) {
            match kind {
                libc::RTA_OIF => route.interface = Some(u32_at(value, 0)),
                libc::RTA_GATEWAY => route.gateway = address(value),
                // The gateway's family comes first, since it differs from the route's.
                RTA_VIA => route.gateway = value.get(2..).and_then(address),
                RTA_ENCAP_TYPE => route.encapsulates = true,
                _ => {}
            }
        }
        Some(route)
    }
}

#[cfg(test)]
mod tests {
    use electrode_lab::Lab;
    use nix::libc::NETLINK_ROUTE;

    use super::*;

    #[test]
    fn what_ip_configures_is_read_back() {
        if !electrode_testkit::require_root() {
            return;
        }
        let lab = Lab::new("rtnetlink").unwrap();
        let host = lab.host("a").unwrap();
        let script = "ip link add name a index 70 mtu 1400 type veth peer name b index 71; ip link add name c index 72 type bridge
            ip link set dev b master c up; ip link set dev a up; ip address add 10.9.0.1/24 dev a
            ip neighbour add 10.9.0.2 lladdr 02:00:00:00:00:02 dev a
            ip neighbour add fe80::3 lladdr 02:00:00:00:00:03 dev a extern_learn nud stale
            ip route add 10.8.0.0/24 via 10.9.0.2; ip route add 10.7.0.0/24 via inet6 fe80::3 dev a
            ip route add 10.8.0.0/24 via 10.9.0.4 table 5; ip rule add from 10.9.0.1 ipproto udp sport 1 dport 2 table 5";
        let output = host.command("sh").args(["-ec", script]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let open = || Netlink::open(NETLINK_ROUTE, &[]).unwrap();
        let netlink = host.in_namespace(open).unwrap();

        let [a, b] = [70, 71].map(|index| LinkEntry::get(&netlink, index).unwrap().unwrap());
        assert_eq!(
            (&*a.name, a.mtu, a.kind.as_deref()),
            ("a", 1400, Some("veth"))
        );
        assert!(a.has(libc::IFF_LOWER_UP) && a.hardware == libc::ARPHRD_ETHER && a.xdp.is_none());
        assert_eq!(
            (b.controller, b.controller_kind.as_deref()),
            (Some(72), Some("bridge"))
        );
        assert!(LinkEntry::get(&netlink, 99).unwrap().is_none());

        let neighbour = |of: &str| NeighbourEntry::get(&netlink, 70, of.parse().unwrap()).unwrap();
        let [permanent, external] = ["10.9.0.2", "fe80::3"].map(|of| neighbour(of).unwrap());
        assert_eq!(
            (permanent.state, permanent.mac),
            (libc::NUD_PERMANENT, Some([2, 0, 0, 0, 0, 2]))
        );
        assert!(external.is_external && !permanent.is_external && neighbour("10.9.0.9").is_none());
        let all = NeighbourEntry::all(&netlink).unwrap();
        assert!(
            all.iter()
                .any(|entry| entry.address == external.address && entry.interface == 70)
        );

        let own = "10.9.0.1:1".parse().ok();
        let route = |peer: &str| Route::get(&netlink, own, peer.parse().unwrap()).unwrap();
        for (peer, gateway) in [
            ("10.9.0.2:3", ""),
            ("10.8.0.1:3", "10.9.0.2"),
            ("10.8.0.1:2", "10.9.0.4"),
            ("10.7.0.1:3", "fe80::3"),
        ] {
            let route = route(peer);
            assert_eq!(
                (route.interface, route.gateway),
                (Some(70), gateway.parse().ok()),
                "{peer}"
            );
        }
        assert!(route("10.9.0.1:3").is_local);
    }
}
