//! The tools and libraries of Redis Cluster, unmodified.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use electrode_store::slot::slot_of;

use super::harness::{Cluster, ask};
use crate::redis::debian;
use crate::redis::harness::StopOnDrop;
use crate::redis::jobs::{acknowledged_through_a_failover, succeeds};
use crate::redis::programs::{are_installed, installed, program};
use crate::setup::{self, Part};

/// Runs a tool, in whose arguments HOST and PORT are those of the first replica. Returns its output.
#[track_caller]
fn tool(cluster: &Cluster, line: &str) -> String {
    let address = cluster[0].addresses.0[0];
    let line = line
        .replace("HOST", &address.ip().to_string())
        .replace("PORT", &address.port().to_string());
    let words: Vec<_> = line.split(' ').collect();
    let mut access = cluster[0].addresses.cli_flags();
    // Each group has a certificate of its own.
    access.extend(setup::has(Part::Tls).then_some("--insecure"));
    let output = Command::new(words[0])
        .args(&access)
        .args(&words[1..])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.success() && !text.contains("ERR"),
        "{line}: {text}"
    );
    text
}

fn checks_and_reshards(cli: &str, option: &str, slots: u32) -> Cluster {
    let cluster = Cluster::start(&["slots=0-8191", "slots=8192-16383", ""], &[]);
    // The first key is in slot 0.
    for key in ["3560", "a", "b"] {
        assert_eq!(
            tool(&cluster, &format!("{cli} -c -h HOST -p PORT set {key} 1")).trim(),
            "OK"
        );
    }
    let [from, to]: [String; 2] = [0, 2].map(|it| ask(&cluster[it], "cluster myid"));
    let reshard = format!(
        "reshard HOST:PORT --cluster-from {from} --cluster-to {to} --cluster-slots {slots} --cluster-yes"
    );
    tool(&cluster, &format!("{cli} --cluster {reshard}{option}"));
    assert_eq!(ask::<u8>(&cluster[2], "get 3560"), 1);
    cluster.wait_agreed();
    let checked = tool(&cluster, &format!("{cli} --cluster check HOST:PORT"));
    for line in [
        "3 keys in 3 ",
        "All nodes agree about slots configuration",
        "All 16384 slots covered",
    ] {
        assert!(checked.contains(line), "{checked}");
    }
    cluster
}

#[test]
fn redis_cli_checks_a_cluster_and_moves_slots_one_by_one() {
    if debian::has(&[debian::REDIS_CLI]) {
        checks_and_reshards("/usr/bin/redis-cli", "", 20);
    }
}

mod later {
    use super::*;

    #[test]
    fn valkey_s_tools_rebalance_drain_and_load_a_cluster() {
        setup::leave_out(
            &[Part::Tls, Part::Users],
            "valkey-benchmark lacks some flags of redis-cli",
        );
        if !electrode_testkit::require_tool("valkey-cli") {
            return;
        }
        let atomic = " --cluster-use-atomic-slot-migration";
        let cluster = checks_and_reshards("valkey-cli", atomic, 100);
        tool(
            &cluster,
            "valkey-benchmark --cluster -h HOST -p PORT -n 3000 -r 5000 -t set,get,incr,lpush,mset -q",
        );
        let sum = || {
            cluster
                .iter()
                .map(|it| ask::<u32>(it, "dbsize"))
                .sum::<u32>()
        };
        let (keys, id): (_, String) = (sum(), ask(&cluster[0], "cluster myid"));
        for (weights, slots) in [
            (String::new(), 5461..=5462),
            (format!(" --cluster-weight {id}=0"), 0..=0),
        ] {
            tool(
                &cluster,
                &format!("valkey-cli --cluster rebalance HOST:PORT{atomic}{weights}"),
            );
            cluster.wait_agreed();
            assert!(slots.contains(&cluster[0].metric(0, "cluster_slots").unwrap()));
            assert_eq!(sum(), keys);
        }
    }
}

mod libraries {
    use super::*;

    #[test]
    fn five_cluster_clients_lose_no_write() {
        if are_installed() {
            let clients = [
                ("redis-py", "cluster.py"),
                ("valkey-glide", "cluster.py"),
                ("ioredis", "cluster.js"),
                ("node-redis", "cluster.js"),
            ];
            let mut clients = Vec::from(clients.map(|(name, file)| (name, program(file))));
            clients.push(("go-redis", Command::new(installed().join("go-cluster"))));
            super::super::chaos::loses_no_write(30, clients);
        }
    }

    #[test]
    fn bullmq_executes_every_acknowledged_job_through_moves_and_a_failover() {
        setup::leave_out(
            &[Part::Tls, Part::Users],
            "the program takes only addresses",
        );
        if !are_installed() {
            return;
        }
        let mut cluster = Cluster::start(&super::super::ONE_FULL, &[]);
        let role = |role: &str| {
            let mut command = program("bullmq_jobs.js");
            command.arg(role).env("CLUSTER", "1");
            command
        };
        let (urls, slot, stop) = (cluster.urls(), slot_of(b"jobs"), AtomicBool::new(false));
        let _worker = crate::Running::start(role("work").args(&urls));
        let mut jobs = acknowledged_through_a_failover(&mut cluster.0[0], &mut role("enqueue"));
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            scope.spawn(|| {
                for from in (0..).take_while(|it| *it < 6 || !stop.load(Ordering::Relaxed)) {
                    cluster.expect_move(from % 2, 1 - from % 2, slot..=slot);
                    std::thread::sleep(std::time::Duration::from_millis(300));
                }
            });
            let output = tempfile::NamedTempFile::new().unwrap();
            let _producer =
                crate::Running::start(role("enqueue").args(&urls).stdout(output.reopen().unwrap()));
            jobs.extend(electrode_lab::wait_for("more jobs", || {
                let text = std::fs::read_to_string(&output).unwrap();
                (text.lines().count() > 2000).then(|| {
                    text.lines()
                        .take(2000)
                        .map(str::to_owned)
                        .collect::<Vec<_>>()
                })
            }));
        });
        succeeds(role("verify").args(&urls).env("JOBS", jobs.join("\n")));
    }
}
