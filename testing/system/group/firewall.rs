//! R18: after a second an nftables rule has the effect that it has without the fast path.
//!
//! A starved process may need longer, so each test lets the replica take a turn after that second.

use std::net::IpAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use electrode_client::Client;
use electrode_lab::{Host, HostOptions, TestGroup, patience};
use electrode_store::KvOp;
use electrode_testkit::require_tool;
use smol::block_on;

use super::harness::{Group, connect, kernel};
use super::load::{Load, Shape};
use crate::{launch, release, timeout_factor};

const SECOND: Duration = Duration::from_secs(1);

/// A replica of each release in a mixed group.
const NEW: usize = 0;
const OLD: usize = 2;

/// Few writes, so that they fit a stopped backup's ring.
const TRICKLE: Shape = Shape {
    writers: 1,
    depth: 1,
    bytes: 12,
    pause: Duration::from_millis(20),
};

#[derive(Clone, Copy, Debug)]
enum Chain {
    Input,
    Output,
}

/// A rule that drops all packets from or to one address, until it is dropped itself.
struct DropRule(Host);

impl DropRule {
    fn add(host: &Host, chain: Chain, peer: IpAddr) -> DropRule {
        let (hook, field) = match chain {
            Chain::Input => ("input", "saddr"),
            Chain::Output => ("output", "daddr"),
        };
        let family = if peer.is_ipv4() { "ip" } else { "ip6" };
        // Neighbour discovery goes on, so that no path fails for lack of a MAC address.
        let table = format!(
            "table inet cut {{ chain cut {{ type filter hook {hook} priority 0; \
             {family} {field} {peer} meta l4proto {{ udp, tcp }} drop; }}; }}"
        );
        let output = host.command("nft").arg(table).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        DropRule(host.clone())
    }
}

impl Drop for DropRule {
    fn drop(&mut self) {
        let removed = self.0.command("nft").arg("delete table inet cut").status();
        assert!(thread::panicking() || removed.unwrap().success());
    }
}

/// Three replicas whose kernels acknowledge. Replica [`OLD`] runs the binary `old`, if there is one.
fn start(hook: &str, ipv6: bool, old: Option<&Path>) -> Option<Group> {
    if !require_tool("nft") {
        return None;
    }
    let flags = ["--hook", hook, "--durability", "memory", "--read-leases"];
    // No rule here is a reason for a view change, and no stall of the machine may cause one.
    let launch = launch(3 * timeout_factor()).accelerate("all").with(&flags);
    let mut group = TestGroup::in_namespaces(3, ipv6, HostOptions::default(), &launch)?;
    if let Some(binary) = old {
        let launch = group.launch_mut(OLD);
        binary.clone_into(&mut launch.binary);
        // 0.6.0 is open without this flag, and refuses it.
        launch.arguments.retain(|word| word != "--insecure");
    }
    Some(Group::of(group))
}

/// Adds a rule at a replica against another, one of which is the primary. Nothing may cross it after a second.
#[track_caller]
fn expect_cut(group: &Group, load: &Load, at: usize, chain: Chain, against: usize) {
    group.wait_ready();
    group.expect_kernel_commits(20);
    let primary = group.primary();
    let (sender, receiver) = match chain {
        Chain::Input => (against, at),
        Chain::Output => (at, against),
    };
    // A backup receives ops, and the primary acknowledgements.
    let received = || {
        let report = group.expect_status(receiver);
        if receiver != primary {
            return report.op;
        }
        let mut peers = report.peers.iter();
        let backup = peers.find(|peer| usize::from(peer.index) == sender);
        backup.unwrap().acked
    };
    let rule = DropRule::add(&group.hosts[at], chain, group.addresses[against].ip());
    thread::sleep(SECOND);
    let _ = group.expect_status(at);
    // Packets from before that turn arrive meanwhile.
    load.wait_for(group, 5);
    let before = received();
    load.wait_for(group, 40);
    assert_eq!(
        received(),
        before,
        "the {chain:?} rule of replica {at} against {against} is ignored\n{}",
        group.describe()
    );
    drop(rule);
    let op = group.expect_status(primary).op;
    group.poll("the backup's return", || (received() >= op).then_some(()));
}

fn rules_between_replicas_apply(hook: &str, ipv6: bool) {
    let Some(group) = start(hook, ipv6, None) else {
        return;
    };
    let load = Load::start(&group, TRICKLE);
    let primary = group.primary();
    // The first backup gets the primary's own packet, and the last one a copy.
    let [first, last] = group.backups()[..] else {
        panic!("two backups")
    };
    expect_cut(&group, &load, last, Chain::Output, primary);
    expect_cut(&group, &load, primary, Chain::Output, last);
    expect_cut(&group, &load, primary, Chain::Output, first);
    expect_cut(&group, &load, primary, Chain::Input, last);
    expect_cut(&group, &load, last, Chain::Input, primary);
    group.expect_kernel_commits(100);
    load.prove(&group);
}

#[test]
fn rules_between_replicas_apply_at_tc() {
    rules_between_replicas_apply("tc", false);
}

#[test]
fn rules_between_replicas_apply_at_xdp() {
    rules_between_replicas_apply("xdp", true);
}

#[test]
fn rules_apply_beside_the_previous_release() {
    let Some(previous) = release("previous") else {
        return;
    };
    let Some(group) = start("tc", false, Some(&previous)) else {
        return;
    };
    let load = Load::start(&group, TRICKLE);
    for primary in [NEW, OLD] {
        let to = primary.to_string();
        group.poll("the primary", || {
            let _ = group.run(&["transfer-primary", "--to", &to]);
            (group.primary() == primary).then_some(())
        });
        expect_cut(&group, &load, NEW, Chain::Output, OLD);
        expect_cut(&group, &load, NEW, Chain::Input, OLD);
    }
    group.expect_kernel_commits(100);
    load.prove(&group);
}

#[test]
fn a_stopped_backups_kernel_acknowledges_until_an_input_rule_forbids_it() {
    for (hook, ipv6) in [("tc", true), ("xdp", false)] {
        let Some(group) = start(hook, ipv6, None) else {
            return;
        };
        let (primary, stopped) = (group.primary(), group.backups()[0]);
        let load = Load::start(&group, TRICKLE);
        let acked = || {
            let peers = group.expect_status(primary).peers;
            let backup = peers.iter().find(|peer| usize::from(peer.index) == stopped);
            backup.unwrap().acked
        };
        // A stall of the machine may close the path just before the stop, or cause a gap after it.
        let acknowledges = (0..5).any(|attempt| {
            if attempt > 0 {
                group.resume(stopped);
            }
            group.expect_kernel_commits(20);
            group.pause(stopped);
            thread::sleep(SECOND);
            let before = acked();
            load.wait_for(&group, 20);
            acked() > before
        });
        assert!(acknowledges, "{}", group.describe());

        let from = group.addresses[primary].ip();
        let _rule = DropRule::add(&group.hosts[stopped], Chain::Input, from);
        thread::sleep(SECOND);
        load.wait_for(&group, 5);
        let before = acked();
        load.wait_for(&group, 20);
        assert_eq!(acked(), before, "{}", group.describe());
        load.stop();
    }
}

/// Sends a request that this program can answer. Returns whether a reply came in time.
fn is_answered(client: &Client, program: &str, timeout: Duration) -> bool {
    let (key, value) = (b"key", b"value");
    if program == "lookup" {
        return block_on(client.read_within(KvOp::Get { key }.encode(), timeout)).is_ok();
    }
    block_on(client.append_within(KvOp::Put { key, value }.encode(), timeout)).is_ok()
}

fn rules_against_a_client_apply(hook: &str) {
    let Some(group) = start(hook, false, None) else {
        return;
    };
    // The test's own status requests come from another machine.
    let machine = group.lab.host("application").unwrap();
    let primary = group.primary();
    let at_primary = (&group.hosts[primary], machine.ip());
    let at_client = (&machine, group.addresses[primary].ip());
    // A client's first retry comes after 50 ms.
    let [without_retry, with_retry] = [20, 150].map(Duration::from_millis);
    for (program, (host, peer), chain, timeout) in [
        ("confirm", at_primary, Chain::Input, with_retry),
        ("confirm", at_primary, Chain::Output, with_retry),
        ("lookup", at_primary, Chain::Input, with_retry),
        ("lookup", at_primary, Chain::Output, with_retry),
        ("lookup", at_primary, Chain::Output, without_retry),
        ("confirm", at_client, Chain::Input, with_retry),
        ("confirm", at_client, Chain::Output, with_retry),
    ] {
        let client = connect(&machine, &group.addresses, patience());
        let answered = || kernel(&group.expect_status(primary), program, "answered");
        let before = answered();
        group.poll("replies of the kernel", || {
            for _ in 0..30 {
                assert!(is_answered(&client, program, patience()));
                // Only a primary that sleeps delegates, and a client on its CPU may never let it.
                thread::sleep(Duration::from_millis(2));
            }
            (answered() > before + 10).then_some(())
        });
        let _rule = DropRule::add(host, chain, peer);
        let replies_in_a_second = || {
            // The primary takes the requests that have waited in its socket.
            let _ = group.expect_status(primary);
            let end = Instant::now() + SECOND;
            let requests = (0..).take_while(|_| Instant::now() < end);
            let is_reply = |_: &u32| is_answered(&client, program, timeout);
            requests.filter(is_reply).count()
        };
        replies_in_a_second();
        assert_eq!(
            replies_in_a_second(),
            0,
            "`{program}` ignores the {chain:?} rule of {}",
            host.name()
        );
    }
}

#[test]
fn rules_against_a_client_apply_at_tc() {
    rules_against_a_client_apply("tc");
}

#[test]
fn rules_against_a_client_apply_at_xdp() {
    rules_against_a_client_apply("xdp");
}
