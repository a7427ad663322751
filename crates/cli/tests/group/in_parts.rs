//! Messages longer than a packet. Electrode sends them in its own parts, never in IP fragments.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use electrode_apps::{KvOp, KvResult};
use electrode_client::Client;
use electrode_lab::{Faults, Host, HostFaults};

use crate::group::{Group, connect};

const DEADLINE: Duration = Duration::from_secs(20);

/// The longest time that a client may wait for an answer while parts are lost. A repair takes
/// milliseconds; the rest is for other work on the machine.
const REPAIR: Duration = Duration::from_secs(1);

/// Shares of 1024.
const FIVE_PERCENT: u32 = 51;
const TEN_PERCENT: u32 = 102;

fn put(client: &Client, key: &str, length: usize) {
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

/// The results of clients that write values of `length` bytes one after the other.
struct Written {
    /// The number of values of all clients together.
    count: u64,
    /// The longest time that a client waited for an answer.
    slowest: Duration,
}

fn write(group: &Group, clients: usize, length: usize, time: Duration) -> Written {
    let stop = AtomicBool::new(false);
    let value = vec![7; length];
    thread::scope(|scope| {
        let one = |number: usize| {
            let client = connect(&group.client, &group.addresses, DEADLINE);
            let (stop, value) = (&stop, &value);
            scope.spawn(move || {
                let (mut count, mut slowest) = (0, Duration::ZERO);
                let key = format!("key-{number}");
                while !stop.load(Ordering::Relaxed) {
                    let begun = Instant::now();
                    let op = KvOp::Put {
                        key: key.as_bytes(),
                        value,
                    };
                    smol::block_on(client.request(op.encode())).unwrap();
                    count += 1;
                    slowest = slowest.max(begun.elapsed());
                }
                (count, slowest)
            })
        };
        let threads: Vec<_> = (0..clients).map(one).collect();
        thread::sleep(time);
        stop.store(true, Ordering::Relaxed);
        let mut written = Written {
            count: 0,
            slowest: Duration::ZERO,
        };
        for thread in threads {
            let (count, slowest) = thread.join().unwrap();
            written.count += count;
            written.slowest = written.slowest.max(slowest);
        }
        written
    })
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
        let client = group.connect(DEADLINE);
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
        assert!(parts["cut"] >= 6 && parts["joined"] >= 3, "{parts:?}");
    }
}

#[test]
fn p2_ten_percent_loss_with_values_of_20_kb_slows_clients_down_and_stalls_none() {
    let Some(group) = Group::accelerated(3) else {
        return;
    };
    let view = group.expect_status(group.primary()).view;
    let without = write(&group, 4, 20_000, Duration::from_secs(2));
    let mut lines = vec![format!(
        "no loss: {} in 2 s, slowest {:?}",
        without.count, without.slowest
    )];
    for (drop, name) in [(FIVE_PERCENT, "5 %"), (TEN_PERCENT, "10 %")] {
        everywhere(&group, drop);
        let lossy = write(&group, 4, 20_000, Duration::from_secs(4));
        lines.push(format!(
            "{name}: {} in 4 s, slowest {:?}",
            lossy.count, lossy.slowest
        ));
        assert!(lossy.slowest < REPAIR, "{lines:?}\n{}", group.describe());
    }
    everywhere(&group, 0);
    println!("{}", lines.join("; "));
    let reports = group.wait_equal();
    for report in &reports {
        println!("replica {}: {:?}", report.index, report.driver.parts);
    }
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
    let client = group.connect(DEADLINE);
    for length in [1000, 1250, 1300, 1400, 2000, 9000, 32_000] {
        let begun = Instant::now();
        put(&client, "narrow", length);
        println!("{length} bytes: {:?}", begun.elapsed());
    }
    let written = write(&group, 4, 1300, Duration::from_secs(2));
    println!(
        "values of 1,300 bytes: {} in 2 s, slowest {:?}",
        written.count, written.slowest
    );
    assert!(written.slowest < REPAIR, "{}", group.describe());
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
        let client = group.connect(DEADLINE);
        for length in [1000, 1250, 1300, 1400, 2000, 9000, 32_000] {
            put(&client, "less", length);
        }
        group.wait_equal();
        for host in group.hosts.iter().chain([&group.client]) {
            assert_eq!(fragments(host), 0, "{}", group.describe());
        }
    }
}
