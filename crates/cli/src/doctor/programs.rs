//! Checks whether the kernel accepts the features that the programs need, and the programs
//! themselves.

use std::net::{Ipv4Addr, SocketAddr};

use electrode_dataplane::probe::{self, Outcome};
use electrode_dataplane::{
    AttachError, Dataplane, IngressHook, Options, Programs, Requests, missing_capabilities,
};
use electrode_vr::{Members, ReplicaId};

use super::finding::Finding;

/// The remedy for a process that has the capabilities.
const ALLOWED_BPF: &str = "allow the system call bpf in the unit's SystemCallFilter or the \
    container's seccomp profile, and use no user namespace";

pub(super) fn examine(wants_xdp: bool) -> Vec<Finding> {
    let features = probe::features();
    if features
        .iter()
        .any(|feature| feature.outcome == Outcome::Forbidden)
    {
        let remedy = match missing_capabilities() {
            Some(missing) if missing.is_empty() => ALLOWED_BPF,
            _ => "run as root",
        };
        return vec![
            Finding::not_ok("eBPF programs", "this process may not load them").remedy(remedy),
        ];
    }
    let mut findings: Vec<Finding> = features
        .into_iter()
        .map(|feature| match feature.outcome {
            Outcome::Missing(reason) => Finding::not_ok(
                feature.name,
                format!(
                    "refused, so no {}; {reason}",
                    feature.needed_by.replace(", ", " or ")
                ),
            )
            .remedy("use Linux 5.15 or later"),
            _ => Finding::ok(feature.name, format!("for {}", feature.needed_by)),
        })
        .collect();
    let hook = match wants_xdp {
        true => IngressHook::Xdp,
        false => IngressHook::Tc,
    };
    let load = |names, programs, requests| load(names, programs, requests, hook);
    let none = Programs::default();
    findings.extend([
        load(
            "dispatch, prepare",
            Programs {
                prepare: true,
                ..none
            },
            Requests::NONE,
        ),
        load(
            "dispatch, prepare_ok, alive",
            Programs {
                prepare_ok: true,
                ..none
            },
            Requests::NONE,
        ),
        load(
            "broadcast",
            Programs {
                broadcast: true,
                ..none
            },
            Requests::NONE,
        ),
        load("order, confirm, lookup", Programs::ALL, Requests::ALL),
    ]);
    findings
}

/// Loads the programs as a replica would, but doesn't attach them.
fn load(names: &str, programs: Programs, requests: Requests, hook: IngressHook) -> Finding {
    // These addresses are reserved for documentation (RFC 5737). Nothing is sent to them.
    let address = |host| SocketAddr::from((Ipv4Addr::new(192, 0, 2, host), 1));
    let options = Options {
        interface: "lo".into(),
        programs,
        requests,
        answer: true,
        starved: 1_000_000_000,
        allow_generic: true,
        hook,
        members: Members::new(3, ReplicaId(0)),
        replicas: (1..=3).map(address).collect(),
        key: [0; 16],
        other_key: None,
    };
    let subject = format!("programs {names}");
    match Dataplane::load(&options) {
        Ok(_) => Finding::ok(subject, "loaded"),
        // This is no fault of the kernel or the programs: a network namespace may even lack lo.
        Err(AttachError::NoInterface(_)) => Finding::note(
            subject,
            "not tried: this network namespace has no interface lo",
        ),
        Err(error) => Finding::not_ok(subject, error.to_string()),
    }
}
