//! The primary is killed while clients write: no write that they were told of is lost.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use electrode_lab::patience;

use super::debian;
use super::harness::{Addresses, Group, StopOnDrop};

/// Each client has to get so many answers before the primary dies, and again after it.
const WRITES: usize = 15;

/// Sets keys through the master that Redis Sentinel would name, and prints those that were
/// acknowledged. A key whose outcome isn't known is given up.
const PYTHON: &str = r#"
import sys, redis, redis.sentinel
from urllib.parse import urlsplit
urls = list(map(urlsplit, sys.argv[1:]))
ssl = urls[0].scheme == "rediss"
sentinel = redis.sentinel.Sentinel([(url.hostname, url.port) for url in urls], sentinel_kwargs={"socket_timeout": 1, "ssl": ssl})
master = sentinel.master_for("mymaster", socket_timeout=10, ssl=ssl, username=urls[0].username, password=urls[0].password)
number = 0
while True:
    number += 1
    try:
        if master.set(f"python:{number}", number):
            print(number, flush=True)
    except redis.exceptions.RedisError:
        pass
"#;

/// The same with the addresses alone, one after the other.
const NODE: &str = r#"
const { createClient } = require("redis");
const urls = process.argv.slice(1);
(async () => {
  let number = 0;
  for (let at = 0; ; at++) {
    const socket = { connectTimeout: 1000, reconnectStrategy: () => new Error("gone") };
    const client = createClient({ url: urls[at % urls.length], socket });
    client.on("error", () => {});
    try {
      await client.connect();
      for (;;) {
        number += 1;
        await client.set(`node:${number}`, number);
        console.log(number);
      }
    } catch {
      await client.disconnect().catch(() => {});
    }
  }
})();
"#;

/// The acknowledged writes of one client: the numbers of its keys. The highest count means that the
/// client's program isn't here.
struct Writer<'a> {
    name: &'static str,
    count: &'a AtomicUsize,
    acknowledged: Vec<usize>,
}

impl Writer<'_> {
    fn acknowledge(&mut self, number: usize) {
        self.acknowledged.push(number);
        self.count.store(self.acknowledged.len(), Ordering::Relaxed);
    }
}

fn rust(group: Addresses, writer: &mut Writer<'_>, stop: &AtomicBool) {
    let mut connection = None;
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let connected = connection.take().or_else(|| {
            let client = redis::Client::open(group.url(number % 3)).unwrap();
            client
                .get_connection_with_timeout(Duration::from_secs(1))
                .ok()
        });
        let Some(mut connected) = connected else {
            continue;
        };
        let key = format!("{}:{number}", writer.name);
        let set = redis::cmd("SET").arg(key).arg(number).exec(&mut connected);
        if set.is_ok() {
            writer.acknowledge(number);
            connection = Some(connected);
        }
    }
}

fn redis_cli(group: Addresses, writer: &mut Writer<'_>, stop: &AtomicBool) {
    if !debian::has(&[debian::REDIS_CLI]) {
        return writer.count.store(usize::MAX, Ordering::Relaxed);
    }
    for number in 0.. {
        let key = format!("{}:{number}", writer.name);
        let set = ["set", &key, &number.to_string()];
        let output = group.redis_cli(number % 3, &set);
        if output.stdout == b"OK\n" {
            writer.acknowledge(number);
        }
        if stop.load(Ordering::Relaxed) {
            return;
        }
    }
}

fn python(group: Addresses, writer: &mut Writer<'_>, stop: &AtomicBool) {
    program(
        &mut debian::python(PYTHON),
        debian::REDIS_PY,
        group,
        writer,
        stop,
    );
}

fn node(group: Addresses, writer: &mut Writer<'_>, stop: &AtomicBool) {
    program(
        &mut debian::node(NODE),
        debian::NODE_REDIS,
        group,
        writer,
        stop,
    );
}

/// Runs a program that prints the numbers of its acknowledged writes.
fn program(
    command: &mut Command,
    library: debian::Tool,
    group: Addresses,
    writer: &mut Writer<'_>,
    stop: &AtomicBool,
) {
    if !debian::has(&[library]) {
        return writer.count.store(usize::MAX, Ordering::Relaxed);
    }
    let child = command
        .args(group.urls())
        .envs(group.trust())
        .stdout(Stdio::piped())
        .spawn();
    let mut child = child.unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for line in lines {
        writer.acknowledge(line.unwrap().parse().unwrap());
        if stop.load(Ordering::Relaxed) {
            break;
        }
    }
    child.kill().unwrap();
    child.wait().unwrap();
}

type Program = fn(Addresses, &mut Writer<'_>, &AtomicBool);

#[test]
fn a_backup_forwards_pipelines_of_long_values_on_a_stream_through_a_failover() {
    Group::on_hosts(|mut group| {
        let backup = group.backups()[1];
        let client = redis::Client::open(group.addresses.url(backup)).unwrap();
        let mut connection = client.get_connection().unwrap();
        let mut length = 0;
        for _ in 0..2 {
            group.poll("requests on a stream", || {
                let mut pipeline = redis::pipe();
                let mut lengths = Vec::new();
                for bytes in [16_000, 100_000, 600, 900_000, 16_000, 16_000] {
                    pipeline.rpush("list", vec![7_u8; bytes]);
                    length += 1;
                    lengths.push(length);
                }
                assert_eq!(pipeline.query(&mut connection), Ok(lengths));
                let primary = group.primary();
                let streams = group.expect_status(primary).driver.streams;
                (primary == backup || streams.contains_key("requests")).then_some(())
            });
            let primary = group.primary();
            if primary != backup {
                group.kill(primary);
                group.wait_normal(2);
                group.spawn(primary);
                group.wait_equal();
            }
        }
    });
}

#[test]
fn no_acknowledged_write_is_lost_when_the_primary_is_killed() {
    Group::on_hosts(write_through_a_failover);
}

fn write_through_a_failover(mut group: Group) {
    let programs: [(&str, Program); 5] = [
        ("rust", rust),
        ("rust-too", rust),
        ("cli", redis_cli),
        ("python", python),
        ("node", node),
    ];
    let counts = [0; 5].map(|_| AtomicUsize::new(0));
    let stop = AtomicBool::new(false);
    let addresses = group.addresses;
    let (killed, written) = thread::scope(|scope| {
        let load = StopOnDrop(&stop);
        let running: Vec<_> = programs
            .iter()
            .zip(&counts)
            .map(|((name, program), count)| {
                let mut writer = Writer {
                    name,
                    count,
                    acknowledged: Vec::new(),
                };
                let stop = &stop;
                // A skip is reported under the thread's name.
                let test = thread::current().name().unwrap().to_owned();
                let thread = thread::Builder::new().name(test);
                let write = move || {
                    program(addresses, &mut writer, stop);
                    (writer.name, writer.acknowledged)
                };
                thread.spawn_scoped(scope, write).unwrap()
            })
            .collect();
        wait_for_more(&counts);
        let killed = group.kill_primary();
        wait_for_more(&counts);
        drop(load);
        let written: Vec<_> = running
            .into_iter()
            .map(|writer| writer.join().unwrap())
            .collect();
        (killed, written)
    });
    assert!(!group.live().contains(&killed));
    for index in group.live() {
        let mut connection = redis::Client::open(addresses.url(index))
            .unwrap()
            .get_connection()
            .unwrap();
        for (name, acknowledged) in &written {
            let mut reads = redis::pipe();
            reads.ping().ignore();
            for number in acknowledged {
                reads.get(format!("{name}:{number}"));
            }
            let values: Vec<usize> = reads.query(&mut connection).unwrap();
            assert_eq!(values, *acknowledged, "{name} at replica {index}");
        }
    }
}

fn wait_for_more(counts: &[AtomicUsize]) {
    let load = || counts.iter().map(|count| count.load(Ordering::Relaxed));
    let wanted: Vec<_> = load().map(|count| count.saturating_add(WRITES)).collect();
    let end = Instant::now() + patience();
    while load().zip(&wanted).any(|(count, wanted)| count < *wanted) {
        assert!(
            Instant::now() < end,
            "{:?} of {wanted:?}",
            load().collect::<Vec<_>>()
        );
        thread::sleep(Duration::from_millis(10));
    }
}
