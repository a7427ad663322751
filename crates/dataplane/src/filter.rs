//! Attaches a TC program on kernels without TCX links, which came with Linux 6.6.
//!
//! A filter on the clsact qdisc has no owner, so it outlives a process that is killed. Ours therefore only makes a
//! tail call through an array that isn't pinned. The kernel empties that array when the process ends.

use std::io;
use std::net::{IpAddr, SocketAddr};

use aya::Ebpf;
use aya::maps::{MapData, ProgramArray};
use aya::programs::links::Link as _;
use aya::programs::tc::{self, NlOptions, SchedClassifierLink, TcAttach, TcHandle};
use aya::programs::{ProgramFd, SchedClassifier, TcAttachType};
use bpf_asm::builder::{self, ProgArray, TC_ACT_UNSPEC};
use bpf_asm::object::Object;
use electrode_vr::SplitMix64;
use nix::errno::Errno;
use nix::libc;
use nix::libc::NETLINK_ROUTE;

use crate::attach::{self, AttachError, chain};
use crate::link::Link;
use crate::netlink::{DUMP, Netlink, attributes, u32_at};

/// The name that `tc filter show` prints.
const NAME: &str = "electrode";

const NEXT: &str = "next";

/// Ours, unless another filter is before it. It is before those that the kernel chooses.
/// All filters of a priority must be of one kind, so it is an unusual one.
const PRIORITY: u16 = 0xe1;

/// The priority and the handle of every filter of 0.3.0 and earlier.
const EARLIER: (u16, u32) = (0xe1ec, 1);

/// The handle of a replica's filter. So it finds what it left when it was killed, and no other replica's filters.
fn handle_of(address: SocketAddr, program: &str) -> u32 {
    let ip = match address.ip() {
        IpAddr::V4(v4) => v4.to_ipv6_mapped(),
        IpAddr::V6(v6) => v6,
    };
    let port = address.port().to_be_bytes();
    let bytes = ip.octets().into_iter().chain(port).chain(program.bytes());
    let hash = bytes.fold(0, |hash, byte| SplitMix64(hash ^ u64::from(byte)).next());
    // With 0 the kernel would choose one.
    (hash as u32).max(1)
}

/// The priority and the handle of each filter. The layout is that of `struct tcmsg`.
fn filters(interface: u32, direction: TcAttachType) -> io::Result<Vec<(u16, u32)>> {
    let parent = TcHandle::from(direction).into();
    let body = [0, interface, 0, parent, 0].map(u32::to_ne_bytes);
    let netlink = Netlink::open(NETLINK_ROUTE, &[])?;
    let replies = netlink.request(libc::RTM_GETTFILTER, DUMP, body.as_flattened())?;
    let place = |reply: &Vec<u8>| ((u32_at(reply, 16) >> 16) as u16, u32_at(reply, 8));
    // The priority's own entry has no handle.
    Ok(replies.iter().map(place).filter(|it| it.1 != 0).collect())
}

/// Refuses an `ingress` qdisc in the place of clsact. It would run a filter for egress on incoming packets.
pub(crate) fn check_qdisc(interface: &str) -> Result<(), AttachError> {
    let refused = |reason| AttachError::Tc {
        interface: interface.to_owned(),
        reason,
    };
    let index = Link::named(interface)?.index;
    let qdiscs = Netlink::open(NETLINK_ROUTE, &[])
        .and_then(|netlink| netlink.request(libc::RTM_GETQDISC, DUMP, &[0; 20]))
        .map_err(|error| refused(chain(&error)))?;
    let is_in_the_way = |qdisc: &Vec<u8>| {
        u32_at(qdisc, 4) == index
            && attributes(qdisc, 20).any(|it| it == (libc::TCA_KIND, b"ingress\0"))
    };
    match qdiscs.iter().any(is_in_the_way) {
        true => Err(refused(format!(
            "its `ingress` qdisc takes no filters for egress: run `tc qdisc del dev {interface} ingress`, \
             add its filters to a `clsact` qdisc, and restart the replica"
        ))),
        false => Ok(()),
    }
}

/// A filter that continues in a program. Dropping it detaches it.
pub(crate) struct Filter {
    _link: SchedClassifierLink,
    _next: ProgramArray<MapData>,
}

impl Filter {
    pub(crate) fn attach(
        (name, program): (&'static str, &ProgramFd),
        (interface, direction): (&str, TcAttachType),
        address: SocketAddr,
    ) -> Result<Filter, AttachError> {
        let refused = |error: &dyn std::error::Error| AttachError::Tc {
            interface: interface.to_owned(),
            reason: chain(error),
        };
        let mut ebpf = Ebpf::load(&object()?).map_err(attach::from_ebpf)?;
        (ebpf.programs_mut()).try_for_each(|(_, filter)| attach::load(name, filter))?;
        let next = ProgramArray::try_from(attach::take(&mut ebpf, NEXT)?);
        let mut next = next.map_err(attach::from_map)?;
        next.set(0, program, 0).map_err(attach::from_map)?;
        let (handle, index) = (handle_of(address, name), Link::named(interface)?.index);
        match tc::qdisc_add_clsact(index) {
            Ok(()) => {}
            // All filters share the qdisc.
            Err(tc::TcError::NetlinkError(error))
                if error.raw_os_error() == Some(Errno::EEXIST as i32) => {}
            Err(error) => return Err(refused(&error)),
        }
        if direction == TcAttachType::Egress {
            check_qdisc(interface)?;
        }
        let mut first = PRIORITY;
        for other in filters(index, direction).map_err(|error| refused(&error))? {
            let (priority, its_handle) = (other.0, TcHandle::from(other.1));
            if other.1 != handle && other != EARLIER {
                first = first.min(priority);
            } else if let Ok(left) =
                SchedClassifierLink::attached(index, direction.into(), priority, its_handle, None)
            {
                // If it stays, it is harmless, or attaching fails.
                let _ = left.detach();
            }
        }
        let filter: &mut SchedClassifier = attach::program_of(&mut ebpf, NAME)?;
        let mut attach_at = |priority| {
            let options = NlOptions {
                priority,
                handle: handle.into(),
                ..NlOptions::default()
            };
            let parent = direction.into();
            filter.attach(index, TcAttach::Netlink { parent, options })
        };
        // Of one priority the newest runs first, but the filters there may be of another kind.
        let id = attach_at(first)
            .or_else(|_| attach_at(first.saturating_sub(1).max(1)))
            .or_else(|_| attach_at(PRIORITY));
        let link = id.and_then(|id| filter.take_link(id));
        Ok(Filter {
            _link: link.map_err(|error| refused(&error))?,
            _next: next,
        })
    }
}

fn object() -> Result<Vec<u8>, AttachError> {
    let program = builder::classifier(NAME, |f| {
        ProgArray::new(NEXT, 1).tail_call(f, 0_u32);
        f.ret(TC_ACT_UNSPEC);
    });
    let program = program.map_err(|error| AttachError::Build(error.to_string()))?;
    let object = Object::new("Dual MIT/GPL").program(program).to_elf();
    object.map_err(|error| AttachError::Build(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::time::Duration;

    use bpf_asm::builder::{TC_ACT_OK, TC_ACT_SHOT};
    use electrode_lab::{Lab, wait_until};
    use electrode_testkit::require_root;

    use super::*;

    fn with_verdict(verdict: u32) -> Ebpf {
        let program = builder::classifier("test", |f| f.ret(verdict)).unwrap();
        let elf = Object::new("GPL").program(program).to_elf().unwrap();
        let mut ebpf = Ebpf::load(&elf).unwrap();
        let program: &mut SchedClassifier = attach::program_of(&mut ebpf, "test").unwrap();
        program.load().unwrap();
        ebpf
    }

    /// A filter of the replica with this port. It drops all that comes in on loopback.
    fn dropping(port: u16) -> Filter {
        let (ebpf, address) = (with_verdict(TC_ACT_SHOT), ([10, 0, 0, 1], port).into());
        let program = ebpf.program("test").unwrap().fd().unwrap();
        let hook = ("lo", TcAttachType::Ingress);
        Filter::attach(("dispatch", program), hook, address).unwrap()
    }

    /// Leaves a filter that accepts every packet.
    fn accept(priority: u16, handle: u32) {
        let mut ebpf = with_verdict(TC_ACT_OK);
        let program: &mut SchedClassifier = attach::program_of(&mut ebpf, "test").unwrap();
        let options = NlOptions {
            priority,
            handle: handle.into(),
            ..NlOptions::default()
        };
        let parent = TcAttachType::Ingress.into();
        let id = program.attach(c"lo", TcAttach::Netlink { parent, options });
        std::mem::forget(program.take_link(id.unwrap()).unwrap());
    }

    /// Closes its array and leaves it attached, as SIGKILL does.
    fn kill(Filter { _link: link, .. }: Filter) {
        std::mem::forget(link);
    }

    fn passes() -> bool {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let wait = Duration::from_millis(500);
        socket.set_read_timeout(Some(wait)).unwrap();
        socket.send_to(b"x", socket.local_addr().unwrap()).unwrap();
        socket.recv(&mut [0]).is_ok()
    }

    fn priorities() -> Vec<u16> {
        let all = filters(1, TcAttachType::Ingress).unwrap();
        all.iter().map(|filter| filter.0).collect()
    }

    #[test]
    fn a_filter_ends_with_its_process_and_the_next_one_replaces_only_its_own() {
        if !require_root() {
            return;
        }
        let lab = Lab::new("clsact").unwrap();
        let host = lab.host("a").unwrap();
        host.in_namespace(|| {
            for _ in 0..3 {
                let filter = dropping(1);
                assert!(!passes());
                kill(filter);
                wait_until("the filter passes all", passes);
            }
            assert_eq!(priorities(), [PRIORITY]);
            accept(EARLIER.0, EARLIER.1);
            let _other = dropping(2);
            drop(dropping(1));
            assert!(!passes());
            assert_eq!(priorities(), [PRIORITY]);
        })
        .unwrap();
    }

    #[test]
    fn a_filter_for_egress_is_refused_by_an_ingress_qdisc() {
        if !require_root() {
            return;
        }
        let lab = Lab::new("qdisc").unwrap();
        let host = lab.host("a").unwrap();
        let added = host
            .command("tc")
            .args("qdisc add dev lo ingress".split(' '))
            .status();
        assert!(added.unwrap().success());
        host.in_namespace(|| {
            let (ebpf, address) = (with_verdict(TC_ACT_SHOT), ([10, 0, 0, 1], 1).into());
            let program = ("broadcast", ebpf.program("test").unwrap().fd().unwrap());
            let error = Filter::attach(program, ("lo", TcAttachType::Egress), address).err();
            assert!(
                error
                    .unwrap()
                    .to_string()
                    .contains("tc qdisc del dev lo ingress")
            );
            assert!(passes());
            let _ingress = dropping(1);
            assert!(!passes());
        })
        .unwrap();
    }

    #[test]
    fn a_filter_gets_in_front_of_others_of_any_kind() {
        if !require_root() {
            return;
        }
        let lab = Lab::new("front").unwrap();
        let host = lab.host("a").unwrap();
        // The kernel keeps protocols apart as it does kinds.
        let line = "tc qdisc add dev lo clsact; \
                    tc filter add dev lo ingress pref 9 protocol ip bpf da bytecode '1,6 0 0 0'";
        let added = host.command("sh").args(["-ec", line]).status();
        assert!(added.unwrap().success());
        host.in_namespace(|| {
            kill(dropping(1));
            assert_eq!(priorities(), [8, 9]);
            accept(1, 1);
            let filter = dropping(1);
            assert!(!passes());
            assert_eq!(priorities(), [1, 1, 9]);
            drop(filter);
            wait_until("the others stay", || passes() && priorities() == [1, 9]);
        })
        .unwrap();
    }
}
