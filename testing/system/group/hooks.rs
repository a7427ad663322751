//! With default options the programs run at TC ingress. They leave the interface as it is, and share it.

use electrode_lab::{Host, HostOptions, TestGroup};
use electrode_testkit::require_tool;

use super::harness::{Group, kernel};
use crate::{launch, timeout_factor};

fn output_of(host: &Host, line: &str) -> String {
    let output = host.command("sh").args(["-ec", line]).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A group in containers whose host has done nothing for XDP. It isn't started.
fn in_containers(ipv6: bool) -> Option<TestGroup> {
    let options = HostOptions {
        xdp_tx: false,
        ..HostOptions::default()
    };
    let launch = launch(timeout_factor()).accelerate("auto");
    TestGroup::in_namespaces(3, ipv6, options, &launch)
}

fn expect_all_at_tc(group: &Group) {
    group.expect_kernel_commits(100);
    for report in group.wait_ready() {
        let said = &report.accelerated;
        assert!(["tcx", "clsact"].contains(&said.mode()), "{said:?}");
        assert_eq!((&*said.xdp, &said.tc), ("off", &said.ingress));
    }
}

#[test]
fn in_containers_the_kernels_store_count_and_answer_with_and_without_checksum_offload() {
    for ipv6 in [false, true] {
        let Some(group) = in_containers(ipv6).filter(|_| require_tool("ethtool")) else {
            return;
        };
        let group = Group::of(group);
        for offload in ["on", "off"] {
            // Without offload the primary's kernel completes what its peers have left to the device.
            let primary = group.primary();
            output_of(
                &group.hosts[primary],
                &format!("ethtool -K eth0 tx {offload}"),
            );
            expect_all_at_tc(&group);
            let answered = || kernel(&group.expect_status(primary), "confirm", "answered");
            let before = answered();
            // A client whose replies are damaged makes the kernel stop after a few.
            group.poll("replies of the kernel", || {
                let bench = group.run(&[
                    "bench",
                    "--clients",
                    "1",
                    "--op",
                    "put",
                    "--warmup",
                    "0",
                    "--requests",
                    "300",
                ]);
                assert!(bench.status.success(), "{bench:?}");
                (answered() > before + 200).then_some(())
            });
            let errors = output_of(
                &group.client,
                "awk '/^Udp:/ { print $8 }' /proc/net/snmp | tail -1; awk '/Udp6InCsumErrors/ { print $2 }' /proc/net/snmp6",
            );
            assert_eq!(errors, "0\n0\n");
        }
        assert!(!output_of(&group.hosts[0], "ip link").contains("xdp"));
    }
}

#[test]
fn the_programs_get_in_front_of_others_and_end_with_their_process() {
    let Some(group) = in_containers(false) else {
        return;
    };
    let others = |host: &Host| {
        [
            host.filter_ingress().unwrap(),
            host.filter_egress().unwrap(),
        ]
    };
    let _others: Vec<_> = group.hosts.iter().map(others).collect();
    // A second group has the same interfaces.
    let (second, config) = (
        group.lab.scratch().join("second"),
        std::fs::read_to_string(group.config()).unwrap(),
    );
    let port = group.addresses[0].port();
    std::fs::write(
        &second,
        config.replace(&format!(":{port}"), &format!(":{}", port + 1)),
    )
    .unwrap();
    let start = |(index, host): (usize, &Host)| {
        let mut command = host.command(&group.launch(0).binary);
        command
            .args(["replica", "--index", &index.to_string(), "--config"])
            .arg(&second);
        command
            .arg("--state-dir")
            .arg(second.with_extension(index.to_string()));
        command.stderr(std::process::Stdio::null());
        host.spawn(command).unwrap()
    };
    let _second: Vec<_> = group.hosts.iter().enumerate().map(start).collect();
    let mut group = Group::of(group);
    let ask = format!(
        "{} status --config {}",
        group.launch(0).binary.display(),
        second.display()
    );
    group.poll("the second group's programs", || {
        let status = output_of(&group.client, &format!("{ask} || true"));
        let hooks = ["ingress tcx, TC tcx", "ingress clsact, TC clsact"];
        (hooks.map(|it| status.matches(it).count()).contains(&3)).then_some(())
    });
    expect_all_at_tc(&group);

    for backup in group.backups() {
        group.kill(backup);
    }
    let put = group.run(&["client", "--timeout", "1", "put", "a", "b"]);
    assert!(
        !put.status.success(),
        "a dead replica's programs have acknowledged it"
    );
}
