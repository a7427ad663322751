//! The kernel's part as the driver sees it: attached or off, and if off, why.

mod ingress;

use std::net::SocketAddr;

use electrode_dataplane::{
    self as dataplane, AttachError, Attachment, Counter, Dataplane, Hook, Obstacle, Programs,
};
use electrode_driver::Taken;
use electrode_vr::{Durability, GroupId, Members, Time};

use crate::clock::MS;
use crate::error::RunError;
use crate::interface;
use crate::options::{Accelerate, Options};
use crate::status::Accelerated;
use ingress::Ingress;

/// How often the programs' counters are compared with the socket's messages, in nanoseconds.
const LOOK: u64 = 250 * MS;

/// How often the neighbours' entries are kept fresh, in nanoseconds.
const NEIGHBOURS: u64 = 1000 * MS;

/// The programs take no larger packet, in bytes.
const FULL_MTU: u32 = 1500;

/// The attached programs, if any.
pub(crate) struct FastPath {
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
}

impl FastPath {
    /// Attaches what the options ask for, for a replica of this group.
    pub(crate) fn open(
        options: &Options,
        members: Members,
        group: GroupId,
    ) -> Result<FastPath, RunError> {
        let (mut dataplane, why_off) = match options.accelerate {
            Accelerate::None => (None, Some("--accelerate none".to_owned())),
            Accelerate::Only(programs) => (Some(attach(options, members, programs)?), None),
            Accelerate::Auto => as_much_as_possible(options, members),
        };
        if let Some(dataplane) = &mut dataplane {
            dataplane.host_mut().set_group(group.0);
        }
        let own = options.replicas[options.index.index()];
        let mtu = dataplane
            .as_ref()
            .map_or(FULL_MTU, |it| it.attachment().mtu);
        let mut fast_path = FastPath {
            dataplane,
            why_off,
            no_copies: None,
            no_answers: None,
            ingress: Ingress::default(),
            told: None,
            changed: false,
            own,
            first_mtu: mtu.min(FULL_MTU),
            payload: payload(mtu, own),
            next_look: Time(0),
            next_neighbours: Time(0),
        };
        fast_path.tell_changes();
        Ok(fast_path)
    }

    /// When [`FastPath::look`] is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.dataplane.as_ref().map(|_| self.next_look)
    }

    /// Takes the kernel's notices about interfaces, routes and neighbours.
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
        if dataplane.attachment().xdp == Hook::Off {
            self.ingress = Ingress::default();
        } else if let Ok(counters) = dataplane.counters() {
            let ours = |it: &&Counter| it.program == "dispatch" && it.name != "passed_foreign";
            self.ingress
                .judge(counters.iter().filter(ours).map(|it| it.value).sum());
        }
        if self.ingress.is_bypassed() || dataplane.obstacle().is_some() {
            dataplane.follow_interface();
        }
        self.tell_changes();
    }

    /// The programs that run, and why others don't.
    fn running(&self) -> Option<(Attachment, Option<String>)> {
        let dataplane = self.dataplane.as_ref()?;
        let (mut running, obstacle) = (dataplane.attachment().clone(), dataplane.obstacle());
        match obstacle {
            Some(Obstacle::Down(_)) => (running.xdp, running.tc) = (Hook::Off, Hook::Off),
            Some(Obstacle::Elsewhere { .. }) => running.tc = Hook::Off,
            Some(Obstacle::Gone(_) | Obstacle::Refused(_)) | None => {}
        }
        let mut why = obstacle.map(|obstacle| obstacle.to_string());
        let (interface, mtu) = (&running.interface, running.mtu);
        if self.ingress.is_bypassed() {
            running.xdp = Hook::Off;
            why.get_or_insert(format!(
                "the other replicas' messages don't pass the XDP programs on {interface}: they come by another interface, or the programs were detached"
            ));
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
        let (xdp, tc) = (hook(attachment.xdp), hook(attachment.tc));
        let line = format!("fast path on {interface}: XDP {xdp}, TC {tc}, MTU {mtu}");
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

    /// The answers of `prepare` don't arrive, so user space answers.
    pub(crate) fn answers_lost(&mut self) {
        let Some(dataplane) = &self.dataplane else {
            return;
        };
        let interface = &dataplane.attachment().interface;
        let why = format!(
            "what `prepare` answers on {interface} doesn't arrive, so user space answers: if {interface} is one end of a veth pair, the other end needs GRO (`ethtool -K NAME gro on`) or an XDP program"
        );
        if self.no_answers.is_none() {
            tracing::warn!("{why}");
        }
        self.no_answers = Some(why);
    }

    /// The answers of `prepare` arrive again.
    pub(crate) fn answers_arrive(&mut self) {
        if self.no_answers.take().is_some() {
            tracing::info!("the answers of `prepare` arrive again");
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
            Some(Obstacle::Gone(_) | Obstacle::Down(_))
        ) {
            return;
        }
        let interface = dataplane.attachment().interface.clone();
        let again = match dataplane.attach_broadcast_again() {
            Ok(()) => "it was attached again".to_owned(),
            Err(error) => format!("it can't be attached again: {error}"),
        };
        let why = format!(
            "of {wanted} copies that `broadcast` was to make on {interface} it made {made}: something there is before it (`tc filter show dev {interface} egress`, `bpftool net`), or it was removed; backups are sent to one by one"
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
    pub(crate) fn report(&self, armed: bool) -> Accelerated {
        let off = Attachment {
            interface: String::new(),
            mtu: 0,
            xdp: Hook::Off,
            tc: Hook::Off,
        };
        let (attachment, why) = self.running().unwrap_or((off, None));
        Accelerated {
            xdp: hook(attachment.xdp).to_owned(),
            tc: match &self.no_copies {
                None => hook(attachment.tc).to_owned(),
                Some(_) => hook(Hook::Off).to_owned(),
            },
            interface: Some(attachment.interface.clone()).filter(|name| !name.is_empty()),
            armed,
            why: why
                .or_else(|| self.why_off.clone())
                .or_else(|| self.no_copies.clone())
                .or_else(|| self.no_answers.clone()),
        }
    }
}

/// Attaches all programs. Where other software has XDP, `broadcast` works alone, but not beside
/// another replica's `broadcast`. The second value is the reason for less than all.
fn as_much_as_possible(options: &Options, members: Members) -> (Option<Dataplane>, Option<String>) {
    let error = match attach(options, members, Programs::ALL) {
        Ok(dataplane) => return (Some(dataplane), None),
        Err(error) => error,
    };
    let broadcast = Programs {
        broadcast: true,
        ..Programs::default()
    };
    if let RunError::Attach(AttachError::Occupied { program, .. }) = &error
        && !program.is_replica()
        && let Ok(dataplane) = attach(options, members, broadcast)
    {
        let why = format!("`broadcast` alone: {error}");
        tracing::warn!("{why}");
        return (Some(dataplane), Some(why));
    }
    tracing::warn!("running in user space: {error}");
    (None, Some(error.to_string()))
}

fn attach(options: &Options, members: Members, programs: Programs) -> Result<Dataplane, RunError> {
    let own = options.index.index();
    let interface = match &options.interface {
        Some(name) => name.clone(),
        None => interface::find(own, &options.replicas)?,
    };
    let dataplane = Dataplane::attach(&dataplane::Options {
        interface,
        programs,
        answer: options.durability == Durability::Memory,
        starved: options.timing.starved,
        allow_generic: true,
        members,
        replicas: options.replicas.clone(),
        key: options.keys.own.0,
        other_key: options.keys.other.map(|key| key.0),
    })?;
    let attachment = dataplane.attachment();
    if attachment.xdp == Hook::Generic {
        tracing::warn!(
            "{0} has only generic XDP, which saves less; `electrode doctor --interface {0}` tells why",
            attachment.interface
        );
    }
    Ok(dataplane)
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
