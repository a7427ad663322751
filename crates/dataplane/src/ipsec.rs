//! Follows the IPsec (xfrm) policies of the network namespace.
//!
//! The programs work below xfrm: copies and XDP replies would leave in cleartext, and XDP would accept
//! cleartext that a policy forbids. So no program is attached while a policy covers the traffic with
//! any other replica. The layouts are those of linux/xfrm.h.

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;

use nix::libc::NETLINK_XFRM;
use nix::libc::{AF_INET, AF_INET6, IPPROTO_UDP};
use rustix::io::Errno;

use crate::netlink::{self, Netlink, attributes, field};

const XFRMNLGRP_EXPIRE: u32 = 2;
const XFRMNLGRP_POLICY: u32 = 4;
const XFRM_MSG_GETPOLICY: u16 = 0x15;
const XFRM_MSG_GETDEFAULT: u16 = 0x28;
const XFRMA_TMPL: u16 = 5;
const XFRMA_SEC_CTX: u16 = 8;
const XFRMA_POLICY_TYPE: u16 = 16;
const XFRMA_MARK: u16 = 21;
const XFRMA_IF_ID: u16 = 31;
const XFRM_POLICY_IN: u8 = 0;
const XFRM_POLICY_OUT: u8 = 1;
const XFRM_POLICY_BLOCK: u8 = 1;
const XFRM_USERPOLICY_BLOCK: u8 = 1;
/// The size of `struct xfrm_userpolicy_info`.
const POLICY_BYTES: usize = size_of::<[u64; 21]>();

/// A subscription to changes of the policies.
#[derive(Debug)]
pub(crate) struct Policies(Netlink, RefCell<Option<Table>>);

/// The policies as they were read last, and whether incoming and outgoing traffic without one is blocked.
type Table = (Vec<Policy>, [bool; 2]);

impl Policies {
    /// Subscribes. `None`: this kernel has no xfrm netlink interface, and so no policies.
    pub(crate) fn watch() -> io::Result<Option<Policies>> {
        match Netlink::open(NETLINK_XFRM, &[XFRMNLGRP_POLICY, XFRMNLGRP_EXPIRE]) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::PROTONOSUPPORT) => Ok(None),
            netlink => Ok(Some(Policies(netlink?, RefCell::default()))),
        }
    }

    /// Readable when a policy may have changed.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.0.fd()
    }

    /// Takes notifications; true if there were any, or if some were lost.
    pub(crate) fn changed(&self) -> bool {
        let mut any = false;
        let lost = self.0.notifications(&mut |_, _| any = true);
        any || lost.unwrap_or(true)
    }

    /// The first of `peers` whose traffic with `own` is protected or blocked, in either direction.
    pub(crate) fn first_covered(
        &self,
        own: SocketAddr,
        peers: impl IntoIterator<Item = SocketAddr>,
    ) -> io::Result<Option<SocketAddr>> {
        self.1.take();
        let replies = self.0.request(XFRM_MSG_GETPOLICY, netlink::DUMP, &[])?;
        let policies: Vec<_> = replies.iter().filter_map(|it| Policy::parse(it)).collect();
        // `struct xfrm_userpolicy_default`: in, fwd, out. Kernels before 5.16 have none, and refuse.
        let default = self.0.request(XFRM_MSG_GETDEFAULT, 0, &[0; 4]);
        let default = default.unwrap_or_default().concat();
        let blocked = [0, 2].map(|at| default.get(at) == Some(&XFRM_USERPOLICY_BLOCK));
        self.1.replace(Some((policies, blocked)));
        Ok(peers
            .into_iter()
            .find(|&peer| self.covered_lately(own, peer)))
    }

    /// The same for one peer, by the policies that were read last. If that failed, all are covered.
    pub(crate) fn covered_lately(&self, own: SocketAddr, peer: SocketAddr) -> bool {
        self.1.borrow().as_ref().is_none_or(|(policies, blocked)| {
            covers(policies, XFRM_POLICY_IN, peer, own).unwrap_or(blocked[0])
                || covers(policies, XFRM_POLICY_OUT, own, peer).unwrap_or(blocked[1])
        })
    }
}

/// Whether the policies protect or block UDP from `from` to `to`; `None` if none applies. The lowest
/// priority number wins, and protection wins a tie.
fn covers(policies: &[Policy], direction: u8, from: SocketAddr, to: SocketAddr) -> Option<bool> {
    let matching = policies
        .iter()
        .filter(|policy| policy.matches(direction, from, to));
    let first = matching.min_by_key(|policy| (!policy.is_sub, policy.priority, !policy.covers));
    first.map(|policy| policy.covers)
}

/// A policy that may apply to the replicas' sockets.
#[derive(Debug)]
struct Policy {
    /// `struct xfrm_selector`.
    selector: [u8; 56],
    direction: u8,
    priority: u32,
    /// Sub-policies apply before all main ones.
    is_sub: bool,
    /// It has templates, or it blocks. Otherwise it exempts traffic from later policies.
    covers: bool,
}

impl Policy {
    /// Reads `struct xfrm_userpolicy_info` and its attributes. `None` for a policy to ignore.
    fn parse(body: &[u8]) -> Option<Policy> {
        let mut policy = Policy {
            selector: field(body, 0),
            priority: u32::from_ne_bytes(field(body, 152)),
            direction: *body.get(160)?,
            covers: *body.get(161)? == XFRM_POLICY_BLOCK,
            is_sub: false,
        };
        // Whether it applies only on one interface, or to packets with a mark or a label.
        let mut conditional = field(body, 48) != [0; 4];
        for (kind, value) in attributes(body, POLICY_BYTES) {
            match kind {
                XFRMA_TMPL => policy.covers |= !value.is_empty(),
                XFRMA_POLICY_TYPE => policy.is_sub = field(value, 0) != [0],
                XFRMA_MARK | XFRMA_SEC_CTX => conditional = true,
                // It applies only to routes through an xfrm interface, and those get no copies.
                XFRMA_IF_ID if field(value, 0) != [0; 4] => return None,
                _ => {}
            }
        }
        // A condition may hold, so it counts for protection and not for an exemption.
        (policy.covers || !(conditional || policy.is_sub)).then_some(policy)
    }

    fn matches(&self, direction: u8, from: SocketAddr, to: SocketAddr) -> bool {
        let selector = &self.selector;
        let family = i32::from(u16::from_ne_bytes(field(selector, 40)));
        let address = |at: usize, bits: u8, address: IpAddr| {
            let (own_family, aligned) = match address.to_canonical() {
                IpAddr::V4(v4) => (AF_INET, u128::from(v4.to_bits()) << 96),
                IpAddr::V6(v6) => (AF_INET6, v6.to_bits()),
            };
            let different = u128::from_be_bytes(field(selector, at)) ^ aligned;
            family == own_family && different.leading_zeros() >= bits.into()
        };
        let port = |at: usize, port: u16| {
            let [wanted, mask] = [at, at + 2].map(|at| u16::from_be_bytes(field(selector, at)));
            (wanted ^ port) & mask == 0
        };
        self.direction == direction
            && address(0, selector[42], to.ip())
            && address(16, selector[43], from.ip())
            && port(32, to.port())
            && port(36, from.port())
            && [0, IPPROTO_UDP].contains(&selector[44].into())
    }
}

#[cfg(test)]
mod tests {
    use electrode_lab::Lab;

    use super::*;

    #[test]
    fn policies_cover_a_peer_as_the_kernel_would_apply_them() {
        if !electrode_testkit::require_root() {
            return;
        }
        let lab = Lab::new("ipsec").unwrap();
        let host = lab.host("a").unwrap();
        let policies = host.in_namespace(Policies::watch).unwrap().unwrap();
        let Some(policies) = policies else {
            return electrode_testkit::skip("this kernel has no xfrm");
        };
        const ESP: &str = "tmpl proto esp";
        let all = format!("dst 10.0.0.0/8 dir out priority 9 {ESP}");
        let exempt = "dst 10.0.0.2 proto udp dport 7002 dir out";
        // The policies, and whether they cover the peer by IPv4 and by IPv6.
        let cases = [
            (vec![all.clone()], [true, false]),
            (vec![format!("dst 10.0.0.3 dir out {ESP}")], [false; 2]),
            (vec![format!("src 10.0.0.2/31 dir in {ESP}")], [true, false]),
            (vec![format!("src 10.0.0.2 dir out {ESP}")], [false; 2]),
            (vec![format!("src 10.0.0.2 dir fwd {ESP}")], [false; 2]),
            (vec![format!("dst fd00::/64 dir out {ESP}")], [false, true]),
            (vec![format!("dst fd00::3 dir out {ESP}")], [false; 2]),
            (
                vec![format!("dst 10.0.0.2 proto tcp dir out {ESP}")],
                [false; 2],
            ),
            (vec![format!("{exempt} {ESP}")], [true, false]),
            (
                vec![format!("dst 10.0.0.2 proto udp dport 7001 dir out {ESP}")],
                [false; 2],
            ),
            (
                vec!["dst 10.0.0.2 dir out action block".into()],
                [true, false],
            ),
            (
                vec![format!("dst 10.0.0.2 dir out mark 7 {ESP}")],
                [true, false],
            ),
            (
                vec![format!("dst 10.0.0.2 dir out if_id 7 {ESP}")],
                [false; 2],
            ),
            (
                vec![all.clone(), format!("{exempt} priority 1")],
                [false; 2],
            ),
            (
                vec![all.clone(), format!("{exempt} priority 10")],
                [true, false],
            ),
            (
                vec![all.clone(), format!("{exempt} priority 1 mark 7")],
                [true, false],
            ),
        ];
        let ends = [
            ["10.0.0.1:7001", "10.0.0.2:7002"],
            ["[fd00::1]:7001", "[fd00::2]:7002"],
        ];
        for (added, expected) in cases {
            let script = format!(
                "ip xfrm policy flush; ip xfrm policy add {}",
                added.join("; ip xfrm policy add ")
            );
            let output = host.command("sh").args(["-ec", &script]).output().unwrap();
            assert!(output.status.success(), "{script}: {output:?}");
            assert!(policies.changed() && !policies.changed(), "{script}");
            let covered = ends.map(|ends| {
                let [own, peer] = ends.map(|end| end.parse().unwrap());
                policies.first_covered(own, [peer]).unwrap().is_some()
            });
            assert_eq!(covered, expected, "{script}");
        }
    }
}
