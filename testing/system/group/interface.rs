//! A replica's interface changes while it runs. Status and log say which programs run, and the
//! programs come back by themselves.

use std::process::Stdio;
use std::thread;

use electrode_lab::HostOptions;
use electrode_replica::Accelerated;
use electrode_testkit::{require, require_tool};

use super::harness::{Group, kernel};
use super::load::{Load, Shape};

/// The replica whose interface changes; a backup at first.
const OURS: usize = 1;

#[track_caller]
fn shell(group: &Group, script: &str) {
    let host = &group.hosts[OURS];
    let mut command = host.command("sh");
    command.args(["-ec", script]).stderr(Stdio::piped());
    let output = host.spawn(command).unwrap().wait_with_output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

/// Waits until status has this mode, and these words in its reason.
#[track_caller]
fn wait_status(group: &Group, mode: &str, words: &str) {
    group.wait(words, |reports| {
        let said = &reports[OURS].accelerated;
        said.mode() == mode && said.why.as_ref().is_some_and(|why| why.contains(words))
    });
}

/// Waits until status says that all programs run on this interface, and checks that they do.
#[track_caller]
fn expect_all_on(group: &Group, name: &str) {
    // A replica that has doubted its programs' replies needs traffic to judge them again.
    let load = Load::start(
        group,
        Shape {
            writers: 1,
            depth: 1,
            ..Shape::default()
        },
    );
    group.wait(name, |reports| {
        let Accelerated {
            xdp,
            tc,
            interface,
            why,
            ..
        } = &reports[OURS].accelerated;
        xdp == "native" && tc != "off" && interface.as_deref() == Some(name) && why.is_none()
    });
    load.stop();
    group.wait_equal();
    group.expect_kernel_commits(100);
}

#[test]
fn the_programs_follow_an_interface_that_goes_comes_back_and_is_renamed() {
    let Some(group) = Group::accelerated(3) else {
        return;
    };
    shell(&group, "ip link del eth0");
    group.wait_logged(OURS, "XDP off, TC off, MTU 1500: interface eth0 is gone");
    assert!(group.run(&["client", "put", "a", "1"]).status.success());
    let host = &group.hosts[OURS];
    group
        .lab
        .add_interface(host, HostOptions::default())
        .unwrap();
    expect_all_on(&group, "eth0");

    shell(&group, "ip link set eth0 down; ip link set eth0 name lan0");
    group.wait_logged(OURS, "XDP off, TC off, MTU 1500: interface lan0 is down");
    shell(&group, "ip link set lan0 up");
    expect_all_on(&group, "lan0");

    // The successor has another name, and is found by the replica's address.
    shell(&group, "ip link del lan0");
    group
        .lab
        .add_interface(host, HostOptions::default())
        .unwrap();
    expect_all_on(&group, "eth0");

    // A routed host has its address on loopback, which is no successor.
    let address = format!("{}/32 dev lo", host.ipv4());
    let gone = group.logged(OURS, "interface eth0 is gone");
    shell(&group, &format!("ip addr add {address}; ip link del eth0"));
    group.poll("the interface is gone", || {
        (group.logged(OURS, "interface eth0 is gone") > gone).then_some(())
    });
    group
        .lab
        .add_interface(host, HostOptions::default())
        .unwrap();
    expect_all_on(&group, "eth0");
    shell(&group, &format!("ip addr del {address}"));

    let led = group.run(&["transfer-primary", "--to", &group.index(OURS).to_string()]);
    assert!(led.status.success(), "{led:?}");
    expect_all_on(&group, "eth0");
    assert!(kernel(&group.expect_status(OURS), "broadcast", "cloned") >= 90);
}

#[test]
fn another_mtu_is_told_and_other_queues_change_nothing() {
    let Some(group) = Group::accelerated(3) else {
        return;
    };
    shell(&group, "ip link set eth0 mtu 1280");
    wait_status(&group, "native", "the MTU of eth0 fell to 1280");
    let put = group.run(&["client", "put", "long", &"v".repeat(1300)]);
    assert!(put.status.success(), "{put:?}");
    group.wait_equal();
    shell(&group, "ip link set eth0 mtu 1500");
    expect_all_on(&group, "eth0");
    // A veth has at most one queue for each processor.
    let cpus = thread::available_parallelism().unwrap().get();
    if require_tool("ethtool") && require(cpus > 1, "a second queue needs a second CPU") {
        shell(&group, "ethtool -L eth0 rx 2");
        expect_all_on(&group, "eth0");
    }
}

#[test]
fn a_foreign_program_in_place_of_ours_is_named_and_ours_come_back_after_it() {
    let Some(group) = Group::accelerated(3).filter(|_| require_tool("bpftool")) else {
        return;
    };
    let pid = group.expect_status(OURS).pid;
    // The replica stands still, or it might be first at the free place.
    group.pause(OURS);
    let link = format!("$(grep -l 'link_type:.xdp' /proc/{pid}/fdinfo/*)");
    shell(
        &group,
        &format!("bpftool link detach id $(sed -n 's/link_id://p' {link})"),
    );
    let firewall = group.hosts[OURS].filter_ingress().unwrap();
    group.resume(OURS);
    wait_status(&group, "tc", "another XDP program, `lab_pass`");
    drop(firewall);
    expect_all_on(&group, "eth0");
}

/// So it is below a VLAN device or a bond, too. Not every kernel has those.
#[test]
fn below_a_bridge_broadcast_is_said_to_be_off_and_on_a_wrong_interface_all_is() {
    let Some(mut group) = Group::accelerated(3) else {
        return;
    };
    let address = group.hosts[OURS].ip();
    shell(
        &group,
        &format!(
            "ip link add top up type bridge; ip addr flush dev eth0; ip link set eth0 master top; ip addr add {address}/24 dev top"
        ),
    );
    wait_status(
        &group,
        "native",
        "leave through top, not eth0: pass --interface top",
    );
    assert_eq!(group.expect_status(OURS).accelerated.tc, "off");

    group.kill(OURS);
    shell(
        &group,
        "ip link set eth0 down; ip link set eth0 name lan0; ip link set lan0 up
         ip link add eth0 up type veth peer name nowhere; ip link set nowhere up",
    );
    group.spawn(OURS);
    wait_status(&group, "off", "pass --interface top");
}
