//! Checks the kernel, the process's rights and the settings, by reading /proc and /sys.

use std::fs;
use std::path::Path;

use electrode_dataplane::missing_capabilities;

use super::finding::Finding;

const RIGHTS: &str = "run as root, or give the binary the capabilities: setcap \
    cap_bpf,cap_net_admin,cap_perfmon+ep electrode";

pub(super) fn examine() -> Vec<Finding> {
    let read = |path: &str| {
        fs::read_to_string(path)
            .ok()
            .map(|text| text.trim().to_owned())
    };
    vec![
        kernel(read("/proc/sys/kernel/osrelease").as_deref()),
        capabilities(missing_capabilities().as_deref()),
        jit(read("/proc/sys/net/core/bpf_jit_enable").as_deref()),
        btf(Path::new("/sys/kernel/btf/vmlinux").exists()),
        unprivileged(read("/proc/sys/kernel/unprivileged_bpf_disabled").as_deref()),
        clock_source(
            read("/sys/devices/system/clocksource/clocksource0/current_clocksource").as_deref(),
            read("/proc/cpuinfo").is_some_and(|info| info.contains(" hypervisor")),
        ),
    ]
}

/// Read leases need a clock that counts every pause.
fn clock_source(name: Option<&str>, is_guest: bool) -> Finding {
    let name = name.unwrap_or("unknown");
    match is_guest {
true => Finding::note("clock source", format!("{name}, in a virtual machine: it may stand still while the machine is paused"))
.remedy("with read leases, a primary can then give stale reads for 87 ms after it resumes; run `electrode transfer-primary` before a pause"),
false => Finding::ok("clock source", name),
}
}

/// Programs exchange 64-bit words with user space through atomics, which BPF has since 5.12. 5.15
/// is the oldest supported kernel.
fn kernel(release: Option<&str>) -> Finding {
    let Some(release) = release else {
        return Finding::note("kernel", "/proc/sys/kernel/osrelease can't be read");
    };
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(str::parse::<u32>);
    let mut next = || numbers.next().and_then(Result::ok);
    let detail = format!("Linux {release}");
    match (next(), next()) {
        (Some(major), Some(minor)) if (major, minor) < (5, 12) => Finding::not_ok("kernel", detail)
            .remedy("its BPF has no 64-bit atomics; use Linux 5.15 or later"),
        (Some(major), Some(minor)) if (major, minor) < (5, 15) => Finding::note("kernel", detail)
            .remedy("the fast path is written for Linux 5.15 or later"),
        (Some(_), Some(_)) => Finding::ok("kernel", detail),
        _ => Finding::note("kernel", format!("{detail}: the version can't be parsed")),
    }
}

fn capabilities(missing: Option<&[&str]>) -> Finding {
    match missing {
        None => Finding::note("capabilities", "/proc/self/status has no CapEff line"),
        Some([]) => Finding::ok("capabilities", "CAP_BPF, CAP_NET_ADMIN, CAP_PERFMON"),
        Some(missing) => {
            Finding::not_ok("capabilities", format!("no {}", missing.join(", "))).remedy(RIGHTS)
        }
    }
}

fn jit(setting: Option<&str>) -> Finding {
    match setting {
        // Kernels from 6.10 on panic when an interpreted program tail-calls one with a deeper
        // stack, so a replica attaches none.
        Some("0") => Finding::not_ok(
            "BPF JIT",
            "off (net.core.bpf_jit_enable is 0), and interpreted programs can crash the kernel",
        )
        .remedy("sysctl -w net.core.bpf_jit_enable=1"),
        Some(_) => Finding::ok("BPF JIT", "on"),
        None => Finding::note(
            "BPF JIT",
            "unknown (only the first network namespace sees net.core.bpf_jit_enable)",
        ),
    }
}

/// The programs read no kernel structure through BTF. It only improves the verifier's messages.
fn btf(present: bool) -> Finding {
    if present {
        Finding::ok("kernel BTF", "/sys/kernel/btf/vmlinux")
    } else {
        Finding::note("kernel BTF", "absent; the programs don't need it")
    }
}

fn unprivileged(setting: Option<&str>) -> Finding {
    let subject = "unprivileged BPF";
    match setting {
        Some("0") => Finding::note(subject, "allowed, which the fast path doesn't need")
            .remedy("sysctl -w kernel.unprivileged_bpf_disabled=1 forbids it"),
        Some(_) => Finding::ok(subject, "forbidden"),
        None => Finding::note(subject, "unknown"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Verdict;
    use super::*;

    #[test]
    fn kernels_are_told_apart_by_their_atomics() {
        let verdict = |release| kernel(Some(release)).verdict;
        assert_eq!(verdict("4.19.0-27-amd64"), Verdict::NotOk);
        assert_eq!(verdict("5.11.22"), Verdict::NotOk);
        assert_eq!(verdict("5.12.0"), Verdict::Note);
        assert_eq!(verdict("5.15.0-164-generic"), Verdict::Ok);
        assert_eq!(verdict("6.1.0"), Verdict::Ok);
        assert_eq!(verdict("7.0-rc1"), Verdict::Ok);
        assert_eq!(verdict("unknown"), Verdict::Note);
    }

    #[test]
    fn capabilities_that_are_missing_are_named_with_the_command_that_gives_them() {
        let missing = capabilities(Some(&["CAP_BPF", "CAP_PERFMON"]));
        assert_eq!(missing.verdict, Verdict::NotOk);
        assert_eq!(missing.detail, "no CAP_BPF, CAP_PERFMON");
        assert!(missing.remedy.unwrap().contains("setcap cap_bpf"));
        assert_eq!(capabilities(Some(&[])).verdict, Verdict::Ok);
        assert_eq!(capabilities(None).verdict, Verdict::Note);
    }

    #[test]
    fn without_a_jit_the_fast_path_cannot_run() {
        let off = jit(Some("0"));
        assert_eq!(off.verdict, Verdict::NotOk);
        assert!(off.detail.contains("net.core.bpf_jit_enable"));
        assert_eq!(
            off.remedy.as_deref(),
            Some("sysctl -w net.core.bpf_jit_enable=1")
        );
        assert_eq!(jit(Some("1")).verdict, Verdict::Ok);
        assert_eq!(jit(None).verdict, Verdict::Note);
    }
}
