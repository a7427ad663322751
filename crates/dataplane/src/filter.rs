//! Attaches a TC program on kernels without TCX links, which came with Linux 6.6.
//!
//! A filter on the clsact qdisc has no owner, so it outlives a process that is killed. Ours therefore only makes a
//! tail call through an array that isn't pinned. The kernel empties that array when the process ends.

use std::net::{IpAddr, SocketAddr};

use aya::maps::{MapData, ProgramArray};
use aya::programs::links::Link as _;
use aya::programs::tc::{self, NlOptions, SchedClassifierLink, TcAttachOptions, TcHandle};
use aya::programs::{ProgramFd, TcAttachType};
use bpf_asm::builder::{self, ProgArray, TC_ACT_UNSPEC};
use bpf_asm::object::Object;
use electrode_vr::SplitMix64;
use nix::errno::Errno;

use crate::attach::{self, AttachError, chain};

/// The name that `tc filter show` prints.
const NAME: &str = "electrode";

const NEXT: &str = "next";

/// It is before those that the kernel chooses. All filters of a priority must be of one kind, so it is an unusual one.
const PRIORITY: u16 = 0xe1;

/// The priority for a filter that another has hidden. Among equals the newest runs first.
const FIRST: u16 = 1;

/// The priority and the handle of every filter of 0.3.0 and earlier.
const EARLIER: (u16, u32) = (0xe1ec, 1);

/// Where a replica's filters go.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    /// The handles derive from it. So a replica finds what it left when it was killed, and no other's filters.
    pub(crate) address: SocketAddr,
    /// Whether another filter has taken packets before ours.
    pub(crate) was_hidden: bool,
}

impl Place {
    fn handle(self, program: &str) -> u32 {
        let ip = match self.address.ip() {
            IpAddr::V4(v4) => v4.to_ipv6_mapped(),
            IpAddr::V6(v6) => v6,
        };
        let port = self.address.port().to_be_bytes();
        let bytes = ip.octets().into_iter().chain(port).chain(program.bytes());
        let hash = bytes.fold(0, |hash, byte| SplitMix64(hash ^ u64::from(byte)).next());
        // With 0 the kernel would choose one.
        (hash as u32).max(1)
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
        place: Place,
    ) -> Result<Filter, AttachError> {
        let refused = |error: &dyn std::error::Error| AttachError::Tc {
            interface: interface.to_owned(),
            reason: chain(error),
        };
        let mut ebpf = attach::with_maps(&object()?).map_err(attach::from_ebpf)?;
        (ebpf.programs_mut()).try_for_each(|(_, filter)| attach::load(name, filter))?;
        let next = ProgramArray::try_from(attach::take(&mut ebpf, NEXT)?);
        let mut next = next.map_err(attach::from_map)?;
        next.set(0, program, 0).map_err(attach::from_map)?;
        match tc::qdisc_add_clsact(interface) {
            Ok(()) => {}
            // All filters share the qdisc.
            Err(tc::TcError::NetlinkError(error))
                if error.raw_os_error() == Some(Errno::EEXIST as i32) => {}
            Err(error) => return Err(refused(&error)),
        }
        let handle = place.handle(name);
        for (priority, handle) in [(PRIORITY, handle), (FIRST, handle), EARLIER] {
            let handle = TcHandle::from(handle);
            // Usually there is none. If one stays, attaching fails, since its place is taken.
            if let Ok(left) =
                SchedClassifierLink::attached(interface, direction, priority, handle, None)
            {
                let _ = left.detach();
            }
        }
        let filter = attach::classifier(&mut ebpf, NAME)?;
        let mut attach_at = |priority| {
            let options = NlOptions {
                priority,
                handle: handle.into(),
                ..NlOptions::default()
            };
            filter.attach_with_options(interface, direction, TcAttachOptions::Netlink(options))
        };
        let id = match place.was_hidden {
            true => attach_at(FIRST).or_else(|_| attach_at(PRIORITY)),
            false => attach_at(PRIORITY),
        };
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

    use aya::Ebpf;
    use bpf_asm::builder::{TC_ACT_OK, TC_ACT_SHOT};
    use electrode_lab::{Host, Lab, wait_until};
    use electrode_testkit::require_root;

    use super::*;

    fn with_verdict(verdict: u32) -> Ebpf {
        let program = builder::classifier("test", |f| f.ret(verdict)).unwrap();
        let elf = Object::new("GPL").program(program).to_elf().unwrap();
        let mut ebpf = Ebpf::load(&elf).unwrap();
        let program = attach::classifier(&mut ebpf, "test").unwrap();
        program.load().unwrap();
        ebpf
    }

    /// A filter of the replica with this port. It drops all that comes in on loopback.
    fn dropping(port: u16, was_hidden: bool) -> Filter {
        let (ebpf, address) = (with_verdict(TC_ACT_SHOT), ([10, 0, 0, 1], port).into());
        let program = ebpf.program("test").unwrap().fd().unwrap();
        let place = Place {
            address,
            was_hidden,
        };
        Filter::attach(("dispatch", program), ("lo", TcAttachType::Ingress), place).unwrap()
    }

    /// Leaves a filter that accepts every packet.
    fn accept(priority: u16, handle: u32) {
        let mut ebpf = with_verdict(TC_ACT_OK);
        let program = attach::classifier(&mut ebpf, "test").unwrap();
        let options = TcAttachOptions::Netlink(NlOptions {
            priority,
            handle: handle.into(),
            ..NlOptions::default()
        });
        let id = program.attach_with_options("lo", TcAttachType::Ingress, options);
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

    fn filters(host: &Host) -> usize {
        let mut command = host.command("tc");
        let output = command.args(["filter", "show", "dev", "lo", "ingress"]);
        let output = String::from_utf8(output.output().unwrap().stdout).unwrap();
        output.matches(" handle ").count()
    }

    #[test]
    fn a_filter_ends_with_its_process_and_the_next_one_replaces_only_its_own() {
        if !require_root() {
            return;
        }
        let lab = Lab::new("clsact").unwrap();
        let host = lab.host("a").unwrap();
        host.in_namespace(|| {
            for was_hidden in [false, true, false] {
                let filter = dropping(1, was_hidden);
                assert!(!passes());
                kill(filter);
                wait_until("the filter passes all", passes);
            }
            accept(EARLIER.0, EARLIER.1);
            let other = dropping(2, false);
            drop(dropping(1, false));
            assert!(!passes());
            kill(other);
        })
        .unwrap();
        assert_eq!(filters(&host), 1);
    }

    #[test]
    fn a_hidden_filter_gets_in_front() {
        if !require_root() {
            return;
        }
        let lab = Lab::new("hidden").unwrap();
        let host = lab.host("a").unwrap();
        host.in_namespace(|| {
            drop(dropping(1, false));
            accept(FIRST, 1);
            for was_hidden in [false, true] {
                let _filter = dropping(1, was_hidden);
                wait_until("the right one is first", || passes() != was_hidden);
            }
        })
        .unwrap();
        assert_eq!(filters(&host), 1, "the other filter stays");
    }
}
