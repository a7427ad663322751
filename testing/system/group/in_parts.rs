//! Messages longer than a packet. Electrode sends them in its own parts, never in IP fragments.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use electrode_client::Client;
use electrode_lab::{Faults, Host, HostFaults};
use electrode_store::{KvOp, KvResult};

use super::harness::Group;

/// Shares of 1024.
const FIVE_PERCENT: u32 = 51;
const TEN_PERCENT: u32 = 102;

pub(super) fn put(client: &Client, key: &str, length: usize) {
    let value: Vec<u8> = (0..length).map(|at| (at * 31 + at / 256) as u8).collect();
    let key = key.as_bytes();
    let stored = smol::block_on(client.request(KvOp::Put { key, value: &value }.encode())).unwrap();
    assert_eq!(KvResult::decode(&stored), Ok(KvResult::Stored));
    let found = smol::block_on(client.request(KvOp::Get { key }.encode())).unwrap();
    assert!(
        KvResult::decode(&found) == Ok(KvResult::Value(Some(&value))),
        "{length} bytes"
    );
}

/// The number of fragments that a host has sent and received so far, over IPv4 and IPv6.
fn fragments(host: &Host) -> u64 {
    let read = || {
        let snmp = std::fs::read_to_string("/proc/thread-self/net/snmp").unwrap();
        let snmp6 = std::fs::read_to_string("/proc/thread-self/net/snmp6").unwrap_or_default();
        (snmp, snmp6)
    };
    let (snmp, snmp6) = host.in_namespace(read).unwrap();
    let mut ip = snmp.lines().filter_map(|line| line.strip_prefix("Ip: "));
    let (names, values) = (ip.next().unwrap(), ip.next().unwrap());
    let mut sum = 0;
    for (name, value) in names.split(' ').zip(values.split(' ')) {
        if matches!(name, "FragCreates" | "FragOKs" | "ReasmReqds") {
            sum += value.parse::<u64>().unwrap();
        }
    }
    for line in snmp6.lines() {
        let mut words = line.split_whitespace();
        if let (Some("Ip6FragCreates" | "Ip6ReasmReqds"), Some(value)) =
            (words.next(), words.next())
        {
            sum += value.parse::<u64>().unwrap();
        }
    }
    sum
}

/// Four clients write `count` values of `length` bytes each. Returns when all are acknowledged.
pub(super) fn write(group: &Group, length: usize, count: usize) {
    let value = &vec![7; length];
    thread::scope(|scope| {
        for key in [b"a", b"b", b"c", b"d"] {
            let client = group.connect();
            scope.spawn(move || {
                for _ in 0..count {
                    smol::block_on(client.request(KvOp::Put { key, value }.encode())).unwrap();
                }
            });
        }
    });
}

fn everywhere(group: &Group, drop: u32) {
    let faults = Faults {
        drop,
        ..Faults::default()
    };
    for host in group.hosts.iter().chain([&group.client]) {
        host.set_faults(faults).unwrap();
    }
}

#[test]
fn p1_no_ip_fragment_ever_leaves_whatever_is_put_and_however_many_parts_are_lost() {
    for ipv6 in [false, true] {
        let Some(group) = Group::start(&["all"; 3], ipv6) else {
            return;
        };
        let client = group.connect();
        for length in [1200, 1300, 1400, 1472, 2000, 9000, 32_000] {
            put(&client, "small-or-large", length);
        }
        everywhere(&group, TEN_PERCENT);
        for length in [1400, 2000, 32_000] {
            put(&client, "lossy", length);
        }
        everywhere(&group, 0);
        for host in group.hosts.iter().chain([&group.client]) {
            assert_eq!(fragments(host), 0, "{}", group.describe());
        }
        let parts = &group.expect_status(group.primary()).driver.parts;
        assert!(parts["cut"] >= 3 && parts["joined"] >= 3, "{parts:?}");
    }
}

#[test]
fn p2_ten_percent_loss_with_values_of_20_kb_slows_clients_down_and_stalls_none() {
    let Some(group) = Group::steady(None) else {
        return;
    };
    let view = group.expect_status(group.primary()).view;
    for drop in [0, FIVE_PERCENT, TEN_PERCENT] {
        everywhere(&group, drop);
        write(&group, 20_000, 10);
    }
    everywhere(&group, 0);
    for host in group.hosts.iter().chain([&group.client]) {
        assert!(host.fault_counts().unwrap().dropped > 0);
    }
    let reports = group.wait_equal();
    assert_eq!(reports[0].view, view, "{}", group.describe());
}

fn set_mtu(host: &Host, mtu: u32) {
    let mut ip: Command = host.command("ip");
    let done = ip
        .args(["link", "set", "eth0", "mtu", &mtu.to_string()])
        .status();
    assert!(done.unwrap().success());
}

/// On a veth device, packets that are too long for the receiver's interface vanish without an
/// error.
#[test]
fn a_path_that_swallows_full_packets_is_found_out_and_used_with_short_ones() {
    let Some(group) = Group::accelerated(3) else {
        return;
    };
    let backup = (group.primary() + 1) % 3;
    set_mtu(&group.hosts[backup], 1280);
    set_mtu(&group.client, 1280);
    let client = group.connect();
    for length in [1000, 1250, 1300, 1400, 2000, 9000, 32_000] {
        let begun = Instant::now();
        put(&client, "narrow", length);
        println!("{length} bytes: {:?}", begun.elapsed());
    }
    write(&group, 1300, 50);
    // A status report is one long packet, and isn't sent again in short ones.
    set_mtu(&group.client, 1500);
    // The backup behind this path has all ops too.
    let reports = group.wait_equal();
    assert!(
        reports
            .iter()
            .any(|report| report.driver.parts.contains_key("narrow"))
    );
    for host in group.hosts.iter().chain([&group.client]) {
        assert_eq!(fragments(host), 0, "{}", group.describe());
    }
}

#[test]
fn interfaces_that_carry_less_than_usual_are_respected() {
    for mtu in [1400, 1280] {
        let Some(group) = Group::accelerated(3) else {
            return;
        };
        for host in group.hosts.iter().chain([&group.client]) {
            set_mtu(host, mtu);
        }
        let client = group.connect();
        for length in [1000, 1250, 1300, 1400, 2000, 9000, 32_000] {
            put(&client, "less", length);
        }
        group.wait_equal();
        for host in group.hosts.iter().chain([&group.client]) {
            assert_eq!(fragments(host), 0, "{}", group.describe());
        }
    }
}

#[test]
fn a_long_value_keeps_full_batches_on_the_fast_path_at_a_small_mtu() {
    let Some(mut group) = Group::steady(None) else {
        return;
    };
    for index in 0..3 {
        group.terminate(index);
        set_mtu(&group.hosts[index], 1460);
        group.spawn(index);
        group.wait_ready();
    }
    let client = group.connect();
    let broadcasts = || group.expect_status(group.primary()).driver.broadcasts;
    let stays_fast = || {
        put(&client, "long", 4096);
        let before = broadcasts();
        // Each Prepare is longer than the packets of a narrow path.
        (0..20).for_each(|_| put(&client, "full", 1250));
        broadcasts() >= before + 30
    };
    // A sender that loses its CPU within a message suspects the path for a second. A fragment that the
    // interface refuses would make it narrow for a minute, and so for all of these attempts.
    let mut attempts = (0..4).map(|pause| {
        thread::sleep(Duration::from_secs(2 * pause));
        stays_fast()
    });
    assert!(attempts.any(|is_fast| is_fast), "{}", group.describe());
}
