//! One host of a lab.

use std::any::Any;
use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::keeper::Keeper;
use crate::{Child, LabError, Loaded, ip, namespace};

/// The longest time until a new link carries frames. The kernel does that in a work queue, which is
/// slow on a busy machine.
const LINK_PATIENCE: Duration = Duration::from_secs(20);

/// Options of a new host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostOptions {
    /// The MTU of `eth0` and of its port, in bytes.
    pub mtu: u32,
    /// Whether frames arrive that the host's programs send by XDP_TX. On an ordinary veth pair they
    /// don't: its other end needs an XDP program, or GRO.
    pub xdp_tx: bool,
}

impl Default for HostOptions {
    fn default() -> HostOptions {
        HostOptions {
            mtu: 1500,
            xdp_tx: true,
        }
    }
}

/// One host: a network namespace with one interface.
///
/// It is cheap to clone. After its lab is dropped, its namespace is gone, and all operations fail.
#[derive(Clone, Debug)]
pub struct Host {
    pub(crate) name: String,
    /// None on the loopback device.
    pub(crate) wiring: Option<Wiring>,
    pub(crate) ipv4: Ipv4Addr,
    pub(crate) ipv6: Ipv6Addr,
    pub(crate) mac: [u8; 6],
    pub(crate) keeper: Arc<Keeper>,
    pub(crate) extension: Arc<Mutex<Option<Box<dyn Any + Send>>>>,
}

/// The namespaces and the port of a host; only in a lab with namespaces.
#[derive(Clone, Debug)]
pub(crate) struct Wiring {
    pub(crate) namespace: String,
    pub(crate) switch: String,
    pub(crate) port: String,
}

impl Wiring {
    /// Waits until frames pass in both directions. Earlier ones are dropped silently, and a lost
    /// ARP request is only repeated after a second.
    pub(crate) fn wait_for_the_link(&self) -> Result<(), LabError> {
        let ends = [
            (&self.switch, self.port.as_str(), "state forwarding"),
            (&self.namespace, "eth0", "state UP"),
        ];
        let started = Instant::now();
        for (namespace, interface, wanted) in ends {
            loop {
                let show = ["-n", namespace, "-d", "link", "show", "dev", interface];
                let shown = ip::run(&show)?;
                if shown.contains("state UP") && shown.contains(wanted) {
                    break;
                }
                if started.elapsed() > LINK_PATIENCE {
                    return Err(LabError::LinkDown {
                        interface: interface.to_owned(),
                        namespace: namespace.clone(),
                        shown: shown.trim().to_owned(),
                    });
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        Ok(())
    }
}

impl Host {
    /// Its name in the lab.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its network namespace, as `ip netns` lists it; None on the loopback device.
    #[must_use]
    pub fn namespace(&self) -> Option<&str> {
        self.wiring.as_ref().map(|wiring| wiring.namespace.as_str())
    }

    /// Its port on the bridge, in the switch's namespace.
    #[must_use]
    pub fn port(&self) -> Option<&str> {
        self.wiring.as_ref().map(|wiring| wiring.port.as_str())
    }

    /// Its interface: `eth0`, or `lo`.
    #[must_use]
    pub fn interface(&self) -> &'static str {
        if self.wiring.is_some() { "eth0" } else { "lo" }
    }

    /// Its IPv4 address, in a /24.
    #[must_use]
    pub fn ipv4(&self) -> Ipv4Addr {
        self.ipv4
    }

    /// Its IPv6 address, in a /64.
    #[must_use]
    pub fn ipv6(&self) -> Ipv6Addr {
        self.ipv6
    }

    /// Its IPv4 address.
    #[must_use]
    pub fn ip(&self) -> IpAddr {
        IpAddr::V4(self.ipv4)
    }

    /// The Ethernet address of `eth0`; zeroes on the loopback device.
    #[must_use]
    pub fn mac(&self) -> [u8; 6] {
        self.mac
    }

    /// A command to run on this host. Set its arguments and standard streams, then pass it to
    /// [`Host::spawn`].
    #[must_use]
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        match &self.wiring {
            None => Command::new(program),
            Some(wiring) => {
                // `ip netns exec` doesn't fork, so the child's pid is the command's.
                let mut command = Command::new("ip");
                command
                    .args(["netns", "exec", &wiring.namespace])
                    .arg(program);
                command
            }
        }
    }

    /// As [`Host::command`], in a time namespace whose monotonic and boot clocks are this many
    /// seconds ahead of the machine's; see [`has_time_namespaces`](crate::has_time_namespaces).
    #[must_use]
    pub fn command_with_clocks_ahead(&self, program: impl AsRef<OsStr>, seconds: u32) -> Command {
        // `unshare` doesn't fork either.
        let mut command = self.command("unshare");
        let seconds = seconds.to_string();
        command
            .args(["--time", "--monotonic", &seconds, "--boottime", &seconds])
            .arg(program);
        command
    }

    /// Starts a [`Host::command`].
    ///
    /// # Errors
    /// The process can't be started.
    pub fn spawn(&self, command: Command) -> Result<Child, LabError> {
        Child::spawn(command, Arc::clone(&self.keeper))
    }

    /// Runs `work` in this host's namespace, on a thread of its own. Sockets that it makes belong
    /// to this host.
    ///
    /// # Errors
    /// The namespace is gone.
    pub fn in_namespace<R: Send>(&self, work: impl FnOnce() -> R + Send) -> Result<R, LabError> {
        match &self.wiring {
            None => Ok(work()),
            Some(wiring) => namespace::run(&wiring.namespace, work),
        }
    }

    /// Moves the calling thread to this host for good. Only for threads that the caller owns.
    ///
    /// # Errors
    /// The namespace is gone.
    pub fn enter(&self) -> Result<(), LabError> {
        match &self.wiring {
            None => Ok(()),
            Some(wiring) => namespace::enter(&wiring.namespace),
        }
    }

    /// Loads a program and attaches it to `eth0`: XDP in native mode, a classifier to the egress.
    /// It stays until the returned value is dropped.
    ///
    /// # Errors
    /// The kernel refuses it, or the lab is on the loopback device.
    pub fn attach(&self, program: bpf_asm::program::Program) -> Result<Loaded, LabError> {
        let wiring = self.wired("a program")?;
        let mut loaded = Loaded::new(program)?;
        loaded.attach(&wiring.namespace, self.interface())?;
        Ok(loaded)
    }

    /// Attaches an XDP program to `eth0` that passes every packet, so that no other can be attached.
    /// It stays until the returned value is dropped.
    ///
    /// # Errors
    /// The kernel refuses it, or the lab is on the loopback device.
    pub fn filter_ingress(&self) -> Result<Loaded, LabError> {
        self.attach(crate::program::pass()?)
    }

    /// Attaches a filter to the egress of `eth0` that accepts every packet, before any other
    /// program there. It stays until the returned value is dropped.
    ///
    /// # Errors
    /// The kernel refuses it, or the lab is on the loopback device.
    pub fn filter_egress(&self) -> Result<Loaded, LabError> {
        self.attach(crate::program::accept()?)
    }

    /// As [`Host::in_namespace`], in the namespace of the switch that this host is on.
    ///
    /// # Errors
    /// The lab is gone, or on the loopback device.
    pub fn in_switch<R: Send>(&self, work: impl FnOnce() -> R + Send) -> Result<R, LabError> {
        namespace::run(&self.wired("a switch")?.switch, work)
    }

    /// A place for a tool's state, shared by this host's clones and dropped with the last one.
    pub fn extension(&self) -> MutexGuard<'_, Option<Box<dyn Any + Send>>> {
        self.extension
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Attaches a classifier to the egress of this host's port on the switch, where it sees every
    /// frame to this host. One program can be attached to several ports.
    ///
    /// # Errors
    /// The kernel refuses it, or the lab is on the loopback device.
    pub fn attach_at_port(&self, program: &mut Loaded) -> Result<(), LabError> {
        let wiring = self.wired("a program")?;
        program.attach(&wiring.switch, &wiring.port)
    }

    /// The names of all classifiers that are attached to the egress of `eth0` by TCX links.
    ///
    /// # Errors
    /// The kernel has no TCX (before Linux 6.6), the lab is gone, or it is on the loopback device.
    pub fn egress_links(&self) -> Result<Vec<String>, LabError> {
        let wiring = self.wired("a program")?;
        crate::program::egress_links(&wiring.namespace, self.interface())
    }

    /// Unplugs the cable at the switch: the host loses its carrier, and keeps its addresses.
    ///
    /// # Errors
    /// The lab is gone, or on the loopback device.
    pub fn link_down(&self) -> Result<(), LabError> {
        self.set_port("down")
    }

    /// Plugs the cable in again; frames pass when this returns.
    ///
    /// # Errors
    /// The lab is gone, or on the loopback device.
    pub fn link_up(&self) -> Result<(), LabError> {
        self.set_port("up")?;
        self.wired("a link")?.wait_for_the_link()
    }

    fn set_port(&self, state: &str) -> Result<(), LabError> {
        let wiring = self.wired("a link")?;
        ip::run(&["-n", &wiring.switch, "link", "set", &wiring.port, state]).map(drop)
    }

    pub(crate) fn wired(&self, what: &'static str) -> Result<&Wiring, LabError> {
        self.wiring.as_ref().ok_or(LabError::OnLoopback(what))
    }
}
