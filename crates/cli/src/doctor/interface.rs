//! Checks whether the programs can be attached to an interface, and whether they would see all
//! packets there.

use std::process::Command;

use electrode_dataplane::probe::{self, Attachable, Foreign, Interface};

use super::drivers::{self, Trial};
use super::finding::{Finding, Verdict};

/// The largest IP packet that the fast path handles: 1472 bytes of message after the IPv4 and UDP
/// headers.
const FULL_MTU: u32 = 1500;

/// An MTU with which most drivers have native XDP. They want a frame to fit into a page, some into
/// 3 KiB.
const NATIVE_MTU: u32 = 3000;

const VETH_REMEDY: &str = "at the other end, in its network namespace: `ethtool -K NAME gro on`; otherwise backups answer in user space";

/// With `wants_xdp` it tries XDP at any cost, and a refusal is a failure.
pub(super) fn examine(name: &str, wants_xdp: bool) -> Vec<Finding> {
    let subject = format!("interface {name}");
    let interface = match probe::interface(name) {
        Ok(Some(interface)) => interface,
        Ok(None) => {
            return vec![
                Finding::not_ok(subject, "no such interface").remedy("`ip link` lists them"),
            ];
        }
        Err(error) => {
            return vec![Finding::not_ok(
                subject,
                format!("can't be queried: {error}"),
            )];
        }
    };
    let mut findings = vec![state(name, &interface)];
    if let Some(whole) = &interface.part_of {
        let detail =
            format!("{name} is a lower device of it, and packets leave through the upper one");
        findings.push(
            Finding::note(whole, detail)
                .remedy(format!("pass --interface {whole} to doctor and replica")),
        );
    }
    findings.push(mtu(name, &interface));
    let resetting = drivers::resetting(name);
    let driver = drivers::driver(name);
    let trial = match wants_xdp {
        true => Trial::Both,
        false => drivers::harmless(name, interface.kind.as_deref(), driver.as_deref()),
    };
    let mut xdp = match (trial, &interface.xdp_program) {
        (Trial::Neither, None) => untried_xdp(resetting.as_deref()),
        (Trial::Neither, Some(other)) => {
            xdp_finding(name, Some(other), &Attachable::Busy, &Attachable::Busy)
        }
        _ => xdp(name, &interface, trial),
    };
    if xdp.verdict == Verdict::NotOk && !wants_xdp {
        xdp.verdict = Verdict::Note;
    }
    findings.push(xdp);
    if interface.kind.as_deref() == Some("veth") {
        let detail = "one end of a pair; what XDP_TX sends is lost unless the other end has GRO, or an XDP program";
        findings.push(Finding::note("veth", detail).remedy(VETH_REMEDY));
    }
    findings.push(tc(name));
    let why = drivers::why_tc(interface.kind.as_deref(), resetting.as_deref());
    let hook = format!("TC ingress by default: {why}");
    findings.push(match probe::tcx(name) {
        Attachable::Yes => Finding::ok("hook", hook),
        _ => Finding::note("hook", hook)
            .remedy("not tried; without TCX links it needs the modules sch_ingress and cls_bpf"),
    });
    // A VLAN device has taken the tags off itself, and puts them on again.
    if !is_vlan(&interface) {
        let settings = Command::new("ethtool").args(["-k", name]).output();
        let settings = settings.ok().filter(|output| output.status.success());
        let settings = settings.map(|output| String::from_utf8_lossy_owned(output.stdout));
        findings.push(vlan_offload(name, settings.as_deref()));
    }
    findings.push(neighbours(&interface));
    findings
}

fn state(name: &str, interface: &Interface) -> Finding {
    let subject = format!("interface {name}");
    if !interface.ethernet {
        return Finding::not_ok(
            subject,
            "not an Ethernet device; the programs read only Ethernet frames",
        );
    }
    if !interface.up {
        return Finding::not_ok(subject, "down").remedy(format!("ip link set dev {name} up"));
    }
    if !interface.running {
        return Finding::not_ok(subject, "up, but without a carrier")
            .remedy("check the cable and the switch");
    }
    Finding::ok(subject, "up")
}

fn mtu(name: &str, interface: &Interface) -> Finding {
    let bytes = format!("{} bytes", interface.mtu);
    if interface.mtu >= FULL_MTU {
        return Finding::ok("MTU", bytes);
    }
    Finding::note("MTU", bytes).remedy(format!(
        "Prepares that don't fit go through user space; ip link set dev {name} mtu {FULL_MTU}, if the network allows it"
    ))
}

fn untried_xdp(resetting: Option<&str>) -> Finding {
    let harm = match resetting {
        Some(driver) => format!("{driver} resets the link for it"),
        None => "it may reset the link, or leave LRO off".into(),
    };
    let detail = format!("not tried without --xdp, since {harm}; the default hook doesn't need it");
    Finding::note("XDP", detail)
}

fn xdp(name: &str, interface: &Interface, trial: Trial) -> Finding {
    let native = probe::xdp(interface.index, true);
    let generic = match &native {
        Attachable::No(reason) if trial == Trial::Native => {
            let detail =
                format!("not native: {reason}; --xdp tries generic XDP, which leaves LRO off");
            return Finding::note("XDP", detail);
        }
        Attachable::No(_) => probe::xdp(interface.index, false),
        _ => Attachable::Yes,
    };
    let finding = xdp_finding(name, interface.xdp_program.as_ref(), &native, &generic);
    match (native, generic, why_not_native(name, interface)) {
        (Attachable::No(_), Attachable::Yes, Some(why)) => finding.remedy(why),
        _ => finding,
    }
}

/// What the kernel's error for native XDP may not tell.
fn why_not_native(name: &str, interface: &Interface) -> Option<String> {
    if is_vlan(interface) {
        return Some("VLAN devices have none".into());
    }
    if let Some(remedy) =
        drivers::driver(name).and_then(|it| drivers::remedy(&it, name, interface.mtu))
    {
        return Some(remedy);
    }
    (interface.mtu > NATIVE_MTU && name != "lo").then(|| {
        format!(
            "most drivers have none with an MTU of {}; ip link set dev {name} mtu {NATIVE_MTU}, if the network allows it",
            interface.mtu
        )
    })
}

fn xdp_finding(
    name: &str,
    program: Option<&Foreign>,
    native: &Attachable,
    generic: &Attachable,
) -> Finding {
    match (native, generic) {
        (Attachable::Yes, _) => Finding::ok("XDP", "native"),
        (Attachable::Forbidden, _) | (_, Attachable::Forbidden) => {
            Finding::not_ok("XDP", "this process may not attach programs").remedy("run as root")
        }
        (Attachable::Busy, _) | (_, Attachable::Busy) => match program {
            Some(program) if program.is_replica() => Finding::note(
                "XDP",
                format!(
                    "a replica's program is attached ({program}), so no test program was tried"
                ),
            ),
            Some(program) => Finding::note(
                "XDP",
                format!("another XDP program is attached ({program}), so with --hook xdp only `broadcast` can run"),
            )
            .remedy(program.removal(name)),
            None => Finding::note("XDP", "another XDP program was attached during the check")
                .remedy("run doctor again"),
        },
        (Attachable::No(reason), Attachable::Yes) => Finding::note(
            "XDP",
            format!(
                "generic only, which is slower, and turns GRO off for all traffic on {name} while a replica runs (LRO and hardware GRO stay off afterwards); native: {reason}"
            ),
        ),
        (Attachable::No(native), Attachable::No(generic)) => Finding::not_ok(
            "XDP",
            format!("refused; native: {native}; generic: {generic}"),
        ),
    }
}

fn is_vlan(interface: &Interface) -> bool {
    interface.kind.as_deref() == Some("vlan")
}

fn tc(name: &str) -> Finding {
    match probe::tcx(name) {
        Attachable::Yes => Finding::ok("TC egress", "TCX link"),
        Attachable::Forbidden => {
            Finding::not_ok("TC egress", "this process may not attach programs")
                .remedy("run as root")
        }
        Attachable::Busy | Attachable::No(_) => match probe::check_egress(name) {
            Ok(()) => Finding::note(
                "TC egress",
                "no TCX link (Linux 6.6 has them), so the programs will be filters on a clsact qdisc",
            ),
            Err(error) => Finding::not_ok("TC egress", error.to_string()),
        },
    }
}

/// If the network card removes a VLAN tag from a frame, XDP can't see the tag, and the answer would
/// be sent without it.
fn vlan_offload(name: &str, settings: Option<&str>) -> Finding {
    let subject = "VLAN tags";
    let Some(settings) = settings else {
        return Finding::note(subject, "not checked, since ethtool is missing").remedy(format!(
            "if the replicas' packets are tagged, check that `ethtool -k {name}` shows rx-vlan-offload: off"
        ));
    };
    let line = settings
        .lines()
        .find_map(|line| line.trim().strip_prefix("rx-vlan-offload:"));
    match line.map(str::trim) {
        Some(value) if value.starts_with("on") => Finding::note(
            subject,
            "stripped by the NIC (rx-vlan-offload), so XDP doesn't see them",
        )
        .remedy(format!(
            "if the replicas' packets are tagged: ethtool -K {name} rx-vlan-offload off"
        )),
        _ => Finding::ok(subject, "left in the frames"),
    }
}

fn neighbours(interface: &Interface) -> Finding {
    let list = |known: bool| {
        let of_this_sort = interface
            .neighbours
            .iter()
            .filter(|neighbour| neighbour.mac.is_some() == known);
        let addresses: Vec<String> = of_this_sort
            .map(|neighbour| neighbour.address.to_string())
            .collect();
        addresses.join(", ")
    };
    match (list(true), list(false)) {
        (known, silent) if known.is_empty() && silent.is_empty() => Finding::note(
            "neighbours",
            "no MAC address known yet; a replica resolves them automatically",
        ),
        (known, silent) if silent.is_empty() => Finding::ok("neighbours", known),
        (known, silent) if known.is_empty() => {
            Finding::note("neighbours", format!("no answer from {silent}"))
        }
        (known, silent) => Finding::note("neighbours", format!("{known}; no answer from {silent}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generic_xdp_is_a_note_and_none_is_not_ok() {
        let no = || Attachable::No("EOPNOTSUPP".into());
        let verdict = |native, generic| xdp_finding("eth0", None, &native, &generic).verdict;
        assert_eq!(verdict(Attachable::Yes, Attachable::Yes), Verdict::Ok);
        assert_eq!(verdict(no(), Attachable::Yes), Verdict::Note);
        let generic = xdp_finding("eth0", None, &no(), &Attachable::Yes).detail;
        assert!(generic.contains("turns GRO off for all traffic on eth0"));
        assert_eq!(verdict(no(), no()), Verdict::NotOk);
        assert_eq!(verdict(Attachable::Busy, Attachable::Yes), Verdict::Note);
        assert_eq!(
            verdict(Attachable::Forbidden, Attachable::Yes),
            Verdict::NotOk
        );
    }

    #[test]
    fn a_foreign_program_is_named_with_its_owner_and_the_command_that_removes_it() {
        let foreign = |name: &str, links: &[u32]| Foreign {
            name: name.into(),
            links: links.into(),
            holders: vec!["firewall (12)".into()],
            is_generic: false,
        };
        let busy =
            |foreign| xdp_finding("eth0", Some(&foreign), &Attachable::Busy, &Attachable::Yes);
        let own = busy(foreign("dispatch", &[3]));
        assert_eq!((own.verdict, own.remedy), (Verdict::Note, None));
        let other = busy(foreign("filter", &[]));
        assert!(other.detail.contains("(`filter` of firewall (12))"));
        assert_eq!(other.remedy.unwrap(), "ip link set dev eth0 xdp off");
        let linked = busy(foreign("filter", &[3]));
        assert_eq!(linked.remedy.unwrap(), "bpftool link detach id 3");
    }

    #[test]
    fn offloaded_tags_are_said_with_the_command_that_keeps_them() {
        let on = "Features for eth0:\nrx-checksumming: on\nrx-vlan-offload: on\n";
        let finding = vlan_offload("eth0", Some(on));
        assert_eq!(finding.verdict, Verdict::Note);
        assert!(
            finding
                .remedy
                .unwrap()
                .ends_with("ethtool -K eth0 rx-vlan-offload off")
        );
        let fixed = vlan_offload("eth0", Some("rx-vlan-offload: off [fixed]\n"));
        assert_eq!(fixed.verdict, Verdict::Ok);
        let unknown = vlan_offload("eth0", None);
        assert_eq!(unknown.verdict, Verdict::Note);
        assert!(unknown.remedy.unwrap().contains("`ethtool -k eth0`"));
    }
}
