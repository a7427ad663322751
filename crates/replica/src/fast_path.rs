//! The kernel's part as the driver sees it: loading, attached or off, and if off, why.

mod ingress;
mod loading;

use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};

use electrode_dataplane::{AttachError, Attachment, Counter, Dataplane, Hook, Obstacle};
use electrode_driver::Taken;
use electrode_status::report;
use electrode_vr::{Members, Time};

use crate::Accelerated;
use crate::clock::MS;
use crate::error::RunError;
use crate::interface::InterfaceError;
use crate::options::{Accelerate, Options};
use ingress::Ingress;
use loading::{Attached, Loading, Plan};

/// How often the programs' counters are compared with the socket's messages, in nanoseconds.
const LOOK: u64 = 250 * MS;

/// How often the neighbours' entries are kept fresh, in nanoseconds.
const NEIGHBOURS: u64 = 1000 * MS;

/// The least time between two attempts to get in front of other programs, in nanoseconds.
const ATTACH_AGAIN: u64 = 10_000 * MS;

/// The programs take no larger packet, in bytes.
const FULL_MTU: u32 = 1500;

/// How far the programs have come.
enum Phase {
    /// None are wanted.
    Off,
    /// The rest of the replica is still starting.
    Planned(Plan),
    Loading(Loading),
    Attached,
    Failed,
}

/// The attached programs, if any.
pub(crate) struct FastPath {
    phase: Phase,
    /// Whether a failure to attach ends the replica.
    required: bool,
    /// Whether attaching may cost the host its link.
    may_reset_link: bool,
    pub(crate) dataplane: Option<Dataplane>,
    why_off: Option<String>,
    /// Why the kernel makes no copies just now though its program is attached.
    no_copies: Option<String>,
    /// Why user space answers just now though the kernel could.
    no_answers: Option<String>,
    /// The longest message that fits one packet, in bytes.
    pub(crate) payload: usize,
    ingress: Ingress,
    /// The result of [`FastPath::running`] that the log has last.
    told: Option<(Attachment, Option<String>)>,
    /// Whether that has changed since the driver asked.
    changed: bool,
    own: SocketAddr,
    /// The MTU by which the length of batches was chosen.
    first_mtu: u32,
    next_look: Time,
    next_neighbours: Time,
    next_attach: Time,
}

impl FastPath {
    /// Decides what to load, and makes the checks that take no time. It loads nothing yet.
    pub(crate) fn plan(options: &Options, members: Members) -> Result<FastPath, RunError> {
        let own = options.replicas[options.index.index()];
        let mut fast_path = FastPath {
            phase: Phase::Off,
            required: matches!(options.accelerate, Accelerate::Only(_)),
            may_reset_link: false,
            dataplane: None,
            why_off: Some("--accelerate none".to_owned()),
            no_copies: None,
            no_answers: None,
            ingress: Ingress::default(),
            told: None,
            changed: false,
            own,
            first_mtu: FULL_MTU,
            payload: payload(FULL_MTU, own),
            next_look: Time(0),
            next_neighbours: Time(0),
            next_attach: Time(0),
        };
        match Plan::of(options, members) {
            Ok(None) => {}
            Ok(Some(plan)) => {
                fast_path.first_mtu = plan.mtu.min(FULL_MTU);
                fast_path.payload = payload(plan.mtu, own);
                fast_path.may_reset_link = plan.may_reset_link();
                fast_path.phase = Phase::Planned(plan);
            }
            Err(error) => {
                // Release 0.3.0 starts on such an interface, so the same flags still have to.
                fast_path.required &= !matches!(
                    error,
                    RunError::Interface(InterfaceError::NoEthernet(_))
                        | RunError::Attach(AttachError::Tc { .. })
                );
                fast_path.fail(error)?;
            }
        }
        Ok(fast_path)
    }

    /// Starts to load and attach the planned programs. Attaching resets some links, so this comes
    /// after everything else that can fail at a start.
    pub(crate) fn start(&mut self) -> Result<(), RunError> {
        let Phase::Planned(plan) = &self.phase else {
            return Ok(());
        };
        let why = format!(
            "loading the programs for {}; serving in user space meanwhile",
            plan.interface()
        );
        match Loading::start(plan.clone()) {
            Ok(loading) => {
                tracing::info!("{why}");
                (self.phase, self.why_off) = (Phase::Loading(loading), Some(why));
                Ok(())
            }
            Err(error) => self.fail(RunError::system("starting a thread for the fast path")(
                error,
            )),
        }
    }

    /// While the programs are loading: readable when [`FastPath::finish_loading`] is due.
    pub(crate) fn loading(&self) -> Option<BorrowedFd<'_>> {
        match &self.phase {
            Phase::Loading(loading) => Some(loading.as_fd()),
            _ => None,
        }
    }

    /// Whether the replica can still end for lack of its programs.
    pub(crate) fn may_fail(&self) -> bool {
        self.required && self.loading().is_some()
    }

    /// Whether the replica will still attach XDP programs, which resets the link of some network cards.
    pub(crate) fn may_lose_link(&self) -> bool {
        self.may_reset_link && self.loading().is_some()
    }

    /// Takes the result of the load, on the thread that runs the event loop.
    pub(crate) fn finish_loading(&mut self, socket: BorrowedFd<'_>) -> Result<(), RunError> {
        let Phase::Loading(loading) = &self.phase else {
            return Ok(());
        };
        let Attached { dataplane, partial } = match loading.take() {
            None => return Ok(()),
            Some(Err(error)) => return self.fail(error),
            Some(Ok(attached)) => attached,
        };
        if let Err(error) = dataplane.watch_socket(socket) {
            return self.fail(error.into());
        }
        if let Err(error) = dataplane.take_turns_here() {
            tracing::warn!(%error, "a dying process may be mistaken for one that is short of CPU, for a while");
        }
        (self.phase, self.dataplane, self.why_off) = (Phase::Attached, Some(dataplane), partial);
        // The programs couldn't have seen the messages so far.
        self.ingress = Ingress::default();
        self.tell_changes();
        Ok(())
    }

    /// Attaches nothing any more: the replica is stopping.
    pub(crate) fn cancel_loading(&mut self) {
        if self.loading().is_some() {
            self.phase = Phase::Off;
            self.why_off = Some("the replica is stopping".to_owned());
        }
    }

    /// Continues in user space, or returns the error if the programs are required.
    fn fail(&mut self, error: RunError) -> Result<(), RunError> {
        if self.required {
            return Err(error);
        }
        tracing::warn!("running in user space: {error}");
        (self.phase, self.why_off) = (Phase::Failed, Some(error.to_string()));
        Ok(())
    }

    /// When [`FastPath::look`] is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.dataplane.as_ref().map(|_| self.next_look)
    }

    /// Takes the kernel's notices about interfaces, routes, neighbours and IPsec policies.
    pub(crate) fn on_netlink(&mut self) {
        if let Some(dataplane) = &mut self.dataplane {
            dataplane.on_netlink();
            self.tell_changes();
        }
    }

    /// Another replica's message came to the socket.
    pub(crate) fn hear(&mut self) {
        self.ingress.hear();
    }

    /// Looks for changes of which the kernel gives no notice, if that is due.
    pub(crate) fn look(&mut self, now: Time) {
        let Some(dataplane) = self.dataplane.as_mut().filter(|_| now >= self.next_look) else {
            return;
        };
        self.next_look = now.plus(LOOK);
        if now >= self.next_neighbours {
            self.next_neighbours = now.plus(NEIGHBOURS);
            dataplane.refresh_neighbours();
        }
        if dataplane.attachment().ingress == Hook::Off {
            self.ingress = Ingress::default();
        } else if let Ok(counters) = dataplane.counters() {
            let ours = |it: &&Counter| it.program == "dispatch" && it.name != "passed_foreign";
            self.ingress
                .judge(counters.iter().filter(ours).map(|it| it.value).sum());
        }
        if self.ingress.is_bypassed() || dataplane.obstacle().is_some() {
            dataplane.follow_interface();
        }
        if self.ingress.is_bypassed() && now >= self.next_attach {
            self.next_attach = now.plus(ATTACH_AGAIN);
            if let Err(error) = dataplane.attach_dispatch_again() {
                self.why_off = Some(error.to_string());
            }
        }
        self.tell_changes();
    }

    /// The programs that run, and why others don't.
    fn running(&self) -> Option<(Attachment, Option<String>)> {
        let dataplane = self.dataplane.as_ref()?;
        let (mut running, obstacle) = (dataplane.attachment().clone(), dataplane.obstacle());
        match obstacle {
            Some(Obstacle::Down(_)) => (running.ingress, running.tc) = (Hook::Off, Hook::Off),
            Some(Obstacle::Elsewhere { .. }) => running.tc = Hook::Off,
            Some(Obstacle::Gone(_) | Obstacle::Refused(_) | Obstacle::Ipsec(_)) | None => {}
        }
        let mut why = obstacle.map(|obstacle| obstacle.to_string());
        let (interface, mtu) = (&running.interface, running.mtu);
        if self.ingress.is_bypassed() {
            why.get_or_insert(match running.ingress {
                Hook::Tcx | Hook::Clsact => format!(
                    "the other replicas' messages don't pass the programs on {interface}: they arrive on another interface, or another program takes them first"
                ),
                _ => format!(
                    "the other replicas' messages don't pass the XDP programs on {interface}: they arrive on another interface, or the programs were detached. If the host redirects them into a container (bpf_redirect_peer), use --hook tc"
                ),
            });
            running.ingress = Hook::Off;
        }
        if mtu < self.first_mtu {
            why.get_or_insert(format!(
                "the MTU of {interface} fell to {mtu}: longer Prepares go through user space until the replica starts again"
            ));
        }
        Some((running, why))
    }

    /// Logs how the programs run, if that has changed.
    fn tell_changes(&mut self) {
        let running = self.running();
        let Some((attachment, why)) = running.as_ref().filter(|_| running != self.told) else {
            return;
        };
        let Attachment { interface, mtu, .. } = attachment;
        let (ingress, tc) = (hook(attachment.ingress), hook(attachment.tc));
        let kind = if attachment.ingress.is_tc() {
            "ingress"
        } else {
            "XDP"
        };
        let line = format!("fast path on {interface}: {kind} {ingress}, TC {tc}, MTU {mtu}");
        match why {
            Some(why) => tracing::warn!("{line}: {why}"),
            None => tracing::info!("{line}"),
        }
        self.payload = payload(*mtu, self.own);
        // Copies that were missing say nothing about the interface as it is now.
        self.no_copies = None;
        self.changed = self.told.is_some();
        self.told = running;
    }

    /// Whether the programs run in another way than at the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// What a program counted under these names.
    fn counted<const N: usize>(&self, program: &str, names: [&str; N]) -> Option<[u64; N]> {
        let counters = self.dataplane.as_ref()?.counters().ok()?;
        let of = |name| {
            let mut counters = counters.iter();
            let counter =
                counters.find(|counter| (counter.program, counter.name) == (program, name));
            counter.map_or(0, |counter| counter.value)
        };
        Some(names.map(of))
    }

    /// How many copies `broadcast` ever made.
    pub(crate) fn copies(&self) -> Option<u64> {
        self.counted("broadcast", ["cloned"]).map(|[cloned]| cloned)
    }

    /// How many Prepares `prepare` ever took.
    pub(crate) fn taken(&self) -> Option<Taken> {
        let counted = self.counted("prepare", ["stored", "duplicate"]);
        counted.map(|[stored, again]| Taken { stored, again })
    }

    /// How many requests of clients the programs ever answered.
    pub(crate) fn answered(&self) -> Option<u64> {
        let [writes] = self.counted("confirm", ["answered"])?;
        let [reads] = self.counted("lookup", ["answered"])?;
        Some(writes + reads)
    }

    /// The answers of `prepare` don't arrive, so user space answers.
    pub(crate) fn answers_lost(&mut self) {
        let Some(dataplane) = &self.dataplane else {
            return;
        };
        let interface = &dataplane.attachment().interface;
        let why = match dataplane.attachment().ingress {
            Hook::Tcx | Hook::Clsact => format!(
                "replies of `prepare` on {interface} don't arrive, so user space acknowledges: look for a program or filter at TC egress that drops them (`bpftool net`)"
            ),
            _ => format!(
                "XDP replies of `prepare` on {interface} don't arrive, so user space acknowledges: if {interface} is one end of a veth pair, the other end needs GRO (`ethtool -K NAME gro on`) or an XDP program"
            ),
        };
        if self.no_answers.is_none() {
            tracing::warn!("{why}");
        }
        self.no_answers = Some(why);
    }

    /// The answers of `prepare` arrive again.
    pub(crate) fn answers_arrive(&mut self) {
        if self.no_answers.take().is_some() {
            tracing::info!("XDP replies of `prepare` arrive again");
        }
    }

    /// `broadcast` makes too few copies, so it is attached again. All backups get plain messages
    /// until it makes its copies.
    pub(crate) fn bypassed(&mut self, wanted: u64, made: u64) {
        let Some(dataplane) = &mut self.dataplane else {
            return;
        };
        // The reason is known then, and has been told.
        if matches!(
            dataplane.obstacle(),
            Some(Obstacle::Gone(_) | Obstacle::Down(_) | Obstacle::Ipsec(_))
        ) {
            return;
        }
        let interface = dataplane.attachment().interface.clone();
        let again = match dataplane.attach_broadcast_again() {
            Ok(()) => "it was attached again".to_owned(),
            Err(error) => format!("it can't be attached again: {error}"),
        };
        let why = format!(
            "`broadcast` made {made} of {wanted} copies on {interface}: another filter runs before it (`tc filter show dev {interface} egress`, `bpftool net`), or it was removed; falling back to unicast"
        );
        if self.no_copies.is_none() {
            tracing::warn!("{why}; {again}");
        } else {
            tracing::debug!("{why}; {again}");
        }
        self.no_copies = Some(why);
    }

    /// `broadcast` makes its copies again.
    pub(crate) fn copies_again(&mut self) {
        if self.no_copies.take().is_some() {
            tracing::info!("`broadcast` makes its copies again");
        }
    }

    /// The report for status and metrics.
    pub(crate) fn report(&self, armed: bool, replies_are_lost: bool, leases: bool) -> Accelerated {
        let off = Attachment {
            interface: String::new(),
            mtu: 0,
            ingress: Hook::Off,
            tc: Hook::Off,
        };
        let (attachment, why) = self.running().unwrap_or((off, None));
        let phase = match self.phase {
            Phase::Off => "off",
            Phase::Planned(_) | Phase::Loading(_) => "loading",
            Phase::Attached => "attached",
            Phase::Failed => "failed",
        };
        let runs = attachment.ingress != Hook::Off && !replies_are_lost;
        let requests = self
            .dataplane
            .as_ref()
            .filter(|_| runs)
            .map(Dataplane::requests);
        let copies = attachment.tc != Hook::Off && self.no_copies.is_none();
        let lost = || {
            "clients don't receive the kernel's replies, so user space answers them: if the interface is one end of a veth pair, the other end needs GRO (`ethtool -K NAME gro on`) or an XDP program".to_owned()
        };
        report!(Accelerated {
            writes: copies && requests.is_some_and(|requests| requests.writes),
            reads: leases && requests.is_some_and(|requests| requests.reads),
            phase: phase.to_owned(),
            xdp: match attachment.ingress {
                Hook::Tcx | Hook::Clsact => hook(Hook::Off).to_owned(),
                other => hook(other).to_owned(),
            },
            ingress: hook(attachment.ingress).to_owned(),
            may_lose_link: self.may_lose_link(),
            tc: match &self.no_copies {
                None => hook(attachment.tc).to_owned(),
                Some(_) => hook(Hook::Off).to_owned(),
            },
            interface: Some(attachment.interface.clone()).filter(|name| !name.is_empty()),
            armed,
            why: why
                .or_else(|| self.why_off.clone())
                .or_else(|| self.no_copies.clone())
                .or_else(|| self.no_answers.clone())
                .or_else(|| replies_are_lost.then(lost)),
        })
    }
}

fn hook(hook: Hook) -> &'static str {
    match hook {
        Hook::Native => "native",
        Hook::Generic => "generic",
        Hook::Tcx => "tcx",
        Hook::Clsact => "clsact",
        Hook::Off => "off",
    }
}

/// How many bytes fit one packet of `mtu` bytes after the headers of IP and UDP.
fn payload(mtu: u32, own: SocketAddr) -> usize {
    (mtu as usize).saturating_sub(if own.is_ipv4() { 20 + 8 } else { 40 + 8 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_payload_leaves_room_for_the_headers() {
        assert_eq!(payload(1500, "10.0.0.1:1".parse().unwrap()), 1472);
        assert_eq!(payload(1500, "[::1]:1".parse().unwrap()), 1452);
    }
}
