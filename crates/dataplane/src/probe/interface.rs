//! The properties of an interface, and the programs that can be attached to it.

use std::io;
use std::net::IpAddr;

use aya::programs::links::FdLink;
use aya::programs::tc::TcAttach;
use aya::programs::{LinkOrder, ProgramError, SchedClassifier, TcAttachType, Xdp, XdpMode};
use bpf_asm::program::ProgramKind;
use nix::libc;
use nix::libc::NETLINK_ROUTE;

use super::{Foreign, PROGRAM, Refusal, load};
use crate::attach::{AttachError, chain, is_forbidden, is_occupied, program_of};
use crate::link::Link;
use crate::neighbours::{interface_index, interface_name};
use crate::netlink::Netlink;
use crate::rtnetlink::{LinkEntry, NeighbourEntry};

/// An interface as the kernel describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// Its index.
    pub index: u32,
    /// Whether it is switched on.
    pub up: bool,
    /// Whether it has a carrier, so that packets pass.
    pub running: bool,
    /// The largest IP packet, in bytes.
    pub mtu: u32,
    /// Whether its frames are Ethernet's; the programs read no others.
    pub ethernet: bool,
    /// The type of a virtual device, for example `veth`; None for hardware.
    pub kind: Option<String>,
    /// The bond or bridge that it is a part of, by name. That device has the addresses then.
    pub part_of: Option<String>,
    /// The attached XDP program.
    pub xdp_program: Option<Foreign>,
    /// The hosts in its neighbour table, with or without a MAC address.
    pub neighbours: Vec<Neighbour>,
}

/// A host in an interface's neighbour table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// Its address.
    pub address: IpAddr,
    /// Its MAC address; None if it doesn't answer.
    pub mac: Option<[u8; 6]>,
}

/// Whether a program can be attached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attachable {
    /// It was attached and detached.
    Yes,
    /// Another program is attached there.
    Busy,
    /// The kernel or the driver refuses; the reason.
    No(String),
    /// This process isn't allowed to attach programs.
    Forbidden,
}

/// The properties of an interface; None if there is none of that name.
///
/// # Errors
/// Netlink sockets can't be made, or the kernel refuses a question.
pub fn interface(name: &str) -> io::Result<Option<Interface>> {
    let Some(index) = interface_index(name) else {
        return Ok(None);
    };
    let netlink = Netlink::open(NETLINK_ROUTE, &[])?;
    let Some(link) = LinkEntry::get(&netlink, index)? else {
        return Ok(None);
    };
    let all = NeighbourEntry::all(&netlink)?.into_iter();
    let neighbours = all.filter(|it| it.interface == index && it.state != libc::NUD_NOARP);
    let neighbours =
        neighbours.map(|NeighbourEntry { address, mac, .. }| Neighbour { address, mac });
    // A member of a VRF keeps its addresses.
    let addressed = link
        .controller_kind
        .as_ref()
        .is_none_or(|kind| kind == "vrf");
    Ok(Some(Interface {
        index,
        up: link.has(libc::IFF_UP),
        running: link.has(libc::IFF_RUNNING) || link.operational,
        mtu: link.mtu,
        // The loopback device's frames have an Ethernet header as well.
        ethernet: matches!(link.hardware, libc::ARPHRD_ETHER | libc::ARPHRD_LOOPBACK),
        kind: link.kind,
        part_of: link
            .controller
            .filter(|_| !addressed)
            .and_then(interface_name),
        xdp_program: link.xdp.map(|id| Foreign::of(id, link.is_xdp_generic)),
        neighbours: neighbours.collect(),
    }))
}

/// Checks that nothing on the interface keeps a program from TC egress.
///
/// # Errors
/// The kernel has no TCX links, and the interface has an `ingress` qdisc.
pub fn check_egress(name: &str) -> Result<(), AttachError> {
    crate::filter::check_qdisc(name).or_else(|error| match tcx(name) {
        Attachable::Yes => Ok(()),
        _ => Err(error),
    })
}

/// Attaches an XDP program that passes every packet, and detaches it. With some drivers this resets
/// the link.
#[must_use]
pub fn xdp(interface: u32, native: bool) -> Attachable {
    let mut ebpf = match load(ProgramKind::Xdp, Vec::new(), |_| {}) {
        Ok(ebpf) => ebpf,
        Err(refusal) => return refusal.into(),
    };
    let Ok(program) = program_of::<&mut Xdp>(&mut ebpf, PROGRAM) else {
        return Attachable::No("no probe".into());
    };
    let mode = if native {
        XdpMode::Driver
    } else {
        XdpMode::Skb
    };
    match program
        .attach(interface, mode)
        .and_then(|id| program.take_link(id))
    {
        // The link is detached when dropped. Without a link the programs would outlive their
        // replica, so the data plane refuses to attach them.
        Ok(link) => match FdLink::try_from(link) {
            Ok(_) => Attachable::Yes,
            Err(_) => Attachable::No("the kernel has no XDP links (Linux 5.9 has them)".into()),
        },
        Err(error) if is_occupied(&error) => Attachable::Busy,
        Err(error) => refused(&error),
    }
}

/// Attaches a TC egress program by a TCX link, and detaches it. The program leaves every packet
/// alone.
#[must_use]
pub fn tcx(interface: &str) -> Attachable {
    let mut ebpf = match load(ProgramKind::Classifier, Vec::new(), |_| {}) {
        Ok(ebpf) => ebpf,
        Err(refusal) => return refusal.into(),
    };
    let Ok(program) = program_of::<&mut SchedClassifier>(&mut ebpf, PROGRAM) else {
        return Attachable::No("no probe".into());
    };
    let index = match Link::named(interface) {
        Ok(link) => link.index,
        Err(error) => return Attachable::No(chain(&error)),
    };
    let last = TcAttach::Tcx {
        attach_type: TcAttachType::Egress,
        order: LinkOrder::default(),
    };
    match program.attach(index, last) {
        // Detached when the program is dropped.
        Ok(_) => Attachable::Yes,
        Err(error) => refused(&error),
    }
}

/// Whether the kernel loads XDP programs that accept packets in fragments.
#[must_use]
pub fn has_xdp_frags() -> bool {
    load(ProgramKind::XdpFrags, Vec::new(), |_| {}).is_ok()
}

fn refused(error: &ProgramError) -> Attachable {
    if is_forbidden(error) {
        Attachable::Forbidden
    } else {
        Attachable::No(chain(error))
    }
}

impl From<Refusal> for Attachable {
    fn from(refusal: Refusal) -> Attachable {
        match refusal {
            Refusal::Forbidden => Attachable::Forbidden,
            Refusal::Because(reason) => Attachable::No(reason),
        }
    }
}
