//! A machine's own name gives an address that no other machine reaches (docs/reference/network.md,
//! "Names and addresses").

use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;

use electrode_client::Membership;
use electrode_lab::{HostOptions, TestGroup, patience};
use electrode_testkit::require_tool;
use electrode_vr::{Epoch, ReplicaId};
use electrode_wire::Key;

use super::pod::shell;
use crate::{launch, timeout_factor};

/// An address of every machine that leads nowhere else, as that of a bridge for containers.
const BRIDGE: &str = "172.17.0.1";

/// Stands for a machine's real address.
const REAL: &str = "real";

/// A group that isn't running yet.
fn group(ipv6: bool) -> Option<TestGroup> {
    let launch = launch(timeout_factor()).with(&["--durability", "disk"]);
    let group = TestGroup::in_namespaces(3, ipv6, HostOptions::default(), &launch)?;
    for host in &group.hosts {
        shell(host, &format!("ip address add {BRIDGE}/32 dev lo"));
    }
    Some(group)
}

/// Starts a replica whose configuration has names. On its machine its own name gives these addresses.
fn start(group: &mut TestGroup, replica: usize, own: &[&str]) {
    let mut config = String::new();
    let mut hosts = String::new();
    for (index, address) in group.addresses.iter().enumerate() {
        config += &format!("replica node{index}:{}\n", address.port());
        for ip in if index == replica { own } else { &[REAL] } {
            let ip = ip.replace(REAL, &address.ip().to_string());
            hosts += &format!("{ip} node{index}\n");
        }
    }
    let file = |name: &str, text: &str| {
        let path = group.lab.scratch().join(format!("{name}-{replica}"));
        std::fs::write(&path, text).unwrap();
        path
    };
    let launch = group.launch(replica);
    // `ip netns exec` gives the command a mount namespace of its own.
    let mut command = group.hosts[replica].command("sh");
    command
        .args(["-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#])
        .args([&file("hosts", &hosts), &launch.binary])
        .args(["replica", "--accelerate", "none", "--index"])
        .arg(replica.to_string())
        .arg("--config")
        .arg(file("config", &config))
        .arg("--state-dir")
        .arg(group.state_dir(replica))
        .args(&launch.arguments)
        .env("RESOLV_MULTI", "on")
        .stdin(Stdio::null());
    group.start_command(replica, command).unwrap();
}

/// Starts all replicas, and waits until the group has a member list.
fn start_all(group: &mut TestGroup, own: &[&str]) {
    for replica in 0..group.size() {
        start(group, replica, own);
    }
    group.wait("a member list", |all| {
        all.iter().all(|report| report.epoch > 0)
    });
    group.wait_ready();
}

fn members(group: &TestGroup) -> Epoch {
    let ask = || Membership::new(&group.addresses, Key::UNKEYED)?.members(patience());
    group.client.in_namespace(ask).unwrap().unwrap()
}

#[track_caller]
fn assert_real_addresses(group: &TestGroup) {
    let members = members(group).members;
    let listed = members.iter().map(|member| member.address.parse().unwrap());
    assert_eq!(listed.collect::<Vec<SocketAddr>>(), group.addresses);
}

#[test]
fn a_member_keeps_its_address_whatever_its_own_name_gives() {
    let ipv4: &[&[&str]] = &[
        &["127.0.1.1"],
        &["127.0.1.1", REAL],
        &["::1"],
        &[BRIDGE],
        &[BRIDGE, REAL],
    ];
    let ipv6: &[&[&str]] = &[&["::1"], &["::1", REAL], &["127.0.1.1"]];
    for (is_ipv6, cases) in [(false, ipv4), (true, ipv6)] {
        let Some(mut group) = group(is_ipv6) else {
            return;
        };
        start_all(&mut group, &[REAL]);
        let before = members(&group);
        for own in cases {
            start(&mut group, 2, own);
            group.wait_ready();
            assert_eq!(members(&group), before, "{own:?}");
        }
        assert!(group.logged(2, "although `node2` gives") > 0);
    }
}

#[test]
fn a_group_forms_and_restarts_although_every_own_name_gives_a_wrong_address() {
    let ipv4: &[&[&str]] = &[&["127.0.1.1"], &["127.0.1.1"], &[BRIDGE]];
    let several: &[&[&str]] = &[&[BRIDGE, REAL]];
    for (ipv6, starts) in [(false, ipv4), (false, several), (true, &[&["::1"]])] {
        let Some(mut group) = group(ipv6) else {
            return;
        };
        for own in starts {
            start_all(&mut group, own);
            assert_real_addresses(&group);
            (0..group.size()).for_each(|replica| group.kill(replica));
        }
    }
}

#[test]
fn a_replica_with_only_loopback_and_no_route_names_the_cause() {
    let Some(mut group) = group(false) else {
        return;
    };
    shell(&group.hosts[2], "ip route flush dev eth0");
    start(&mut group, 2, &["127.0.1.1"]);
    assert_eq!(group.wait_exit(2), Some(1));
    assert_eq!(group.logged(2, "`node2` gives only a loopback address"), 1);
}

#[test]
fn a_new_incarnation_is_not_listed_at_an_address_that_nobody_reaches() {
    let Some(mut group) = group(false).filter(|_| require_tool("nft")) else {
        return;
    };
    start_all(&mut group, &[REAL]);
    let before = members(&group);
    group.kill(2);
    std::fs::remove_dir_all(group.state_dir(2)).unwrap();
    start(&mut group, 2, &[BRIDGE]);
    group.wait_logged(2, "reach this machine, but not at that address");
    // As on a host of containers: replies arrive, but nobody else can start an exchange.
    let chain = "chain out { type nat hook postrouting priority 100; masquerade; }";
    let rules = format!("echo 'table ip bridged {{ {chain}; }}' | nft -f -");
    shell(&group.hosts[2], &rules);
    let real = group.addresses[2].ip();
    group.wait_logged(2, &format!("arrive from {real}, not from {BRIDGE}"));
    assert_eq!(members(&group), before);
}

#[test]
fn a_member_that_an_earlier_release_had_listed_at_such_an_address_returns_with_its_state() {
    for (ipv6, wrong, own) in [
        (false, "127.0.1.1", REAL),
        (false, "127.0.1.1", "127.0.1.1"),
        (false, BRIDGE, REAL),
        (true, "::1", REAL),
    ] {
        let Some(mut group) = group(ipv6) else {
            return;
        };
        start_all(&mut group, &[REAL]);
        let lost = group.backups()[0];
        group.kill(lost);
        // The request of 0.5.0. Only the primary's own machine can make it today.
        let wrong: IpAddr = wrong.parse().unwrap();
        let wrong = SocketAddr::new(wrong, group.addresses[lost].port());
        let index = ReplicaId(lost.try_into().unwrap());
        let record = || {
            let mut asking =
                Membership::new(&group.addresses, Key::UNKEYED)?.sending_from(wrong)?;
            let epoch = asking.members(patience())?;
            asking.move_member(&epoch, index, wrong, patience())
        };
        let primary = &group.hosts[group.primary()];
        primary.in_namespace(record).unwrap().unwrap();
        start(&mut group, lost, &[own]);
        group.wait_ready();
        assert_real_addresses(&group);
        assert_eq!(
            group.logged(lost, "rejoining group"),
            1,
            "{}",
            group.describe()
        );
    }
}
