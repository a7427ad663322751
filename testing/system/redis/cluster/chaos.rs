//! Real cluster clients write while slots move all the time, and replicas are killed and stopped.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use electrode_lab::{wait_for, wait_until};
use electrode_vr::SplitMix64;
use tempfile::NamedTempFile;

use super::harness::{Cluster, command};
use crate::redis::debian;
use crate::redis::programs::source;
use crate::setup::{self, Part};
use crate::{Running, launch};

/// A program that writes as `programs/cluster.py` describes, and the numbers that it has printed.
struct Writer {
    name: &'static str,
    process: Running,
    output: NamedTempFile,
}

impl Writer {
    fn acknowledged(&mut self) -> Vec<u64> {
        let text = fs::read_to_string(&self.output).unwrap();
        text[..text.rfind('\n').unwrap_or(0)]
            .lines()
            .map(|it| it.parse().unwrap())
            .collect()
    }

    fn wait_for_more(&mut self) {
        let before = self.acknowledged().len();
        wait_until(self.name, || {
            assert_eq!(
                self.process.0.try_wait().unwrap(),
                None,
                "{} has exited",
                self.name
            );
            self.acknowledged().len() > before + 20
        });
    }
}

/// Asks a replica to move some of its group's slots to another group, unless it is moving some.
fn move_some(cluster: &Cluster, random: &mut SplitMix64) -> Option<()> {
    let [from, to] = [(); 2].map(|()| &cluster[random.next() as usize % cluster.len()]);
    let ask = |group: &crate::redis::harness::Group, line: &str, replica: u64| {
        let client = redis::Client::open(group.addresses.url(replica as usize % 3)).ok()?;
        let mut connection = client
            .get_connection_with_timeout(Duration::from_millis(200))
            .ok()?;
        connection
            .set_read_timeout(Some(Duration::from_millis(200)))
            .ok()?;
        command(line).query::<String>(&mut connection).ok()
    };
    let (id, first) = (
        ask(to, "cluster myid", random.next())?,
        random.next() % 32 * 512,
    );
    ask(
        from,
        &format!(
            "cluster migrateslots slotsrange {first} {} node {id}",
            first + 511
        ),
        random.next(),
    )
    .map(drop)
}

/// Runs for so many seconds, or for `CLUSTER_CHAOS_SECONDS`.
pub(super) fn loses_no_write(seconds: u64, programs: Vec<(&'static str, Command)>) {
    setup::leave_out(
        &[Part::Tls, Part::Users],
        "the programs take only addresses",
    );
    let seconds = std::env::var("CLUSTER_CHAOS_SECONDS").map_or(seconds, |it| it.parse().unwrap());
    super::harness::has_own_shards();
    // In memory mode a failover on a busy machine could meet a replica that still recovers.
    let group = || setup::idle(3, &launch(2).with(&["--durability", "disk"]));
    let mut cluster = Cluster::of(
        vec![group(), group(), group()],
        &["slots=0-8191", "slots=8192-16383", ""],
    );
    let start = |(name, mut program): (&'static str, Command)| {
        let output = NamedTempFile::new().unwrap();
        let process = Running::start(
            program
                .arg(name)
                .args(cluster.urls())
                .stdout(output.reopen().unwrap()),
        );
        Writer {
            name,
            process,
            output,
        }
    };
    let mut writers: Vec<_> = programs.into_iter().map(start).collect();
    writers.iter_mut().for_each(Writer::wait_for_more);
    let (mut random, mut faults, mut moves) = (SplitMix64(std::process::id().into()), 0, 0);
    let end = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < end || moves < 5 {
        let mut work = |cluster: &Cluster, random: &mut SplitMix64| {
            let until = Instant::now() + Duration::from_millis(random.next() % 1500);
            while Instant::now() < until {
                moves += usize::from(move_some(cluster, random).is_some());
                std::thread::sleep(Duration::from_millis(10));
            }
        };
        work(&cluster, &mut random);
        let shard = random.next() as usize % cluster.len();
        let (primary, kind) = (cluster[shard].primary(), random.next() % 8);
        let victims = match kind {
            0 => vec![0, 1, 2],
            1 => vec![(primary + 1) % 3],
            _ => vec![primary],
        };
        for victim in &victims {
            if kind >= 6 {
                cluster[shard].pause(*victim)
            } else {
                cluster.0[shard].kill(*victim)
            }
        }
        work(&cluster, &mut random);
        for victim in &victims {
            if kind >= 6 {
                cluster[shard].resume(*victim)
            } else {
                cluster.0[shard].spawn(*victim);
            }
        }
        faults += 1;
    }
    writers.iter_mut().for_each(Writer::wait_for_more);
    writers
        .iter_mut()
        .for_each(|it| it.process.0.kill().unwrap());
    wait_for("the end of the moves", || {
        cluster
            .iter()
            .all(|it| it.metric(it.primary(), "cluster_moves") == Some(0))
            .then_some(())
    });
    cluster.wait_agreed();
    let mut client = cluster.client();
    for writer in &mut writers {
        let (name, numbers) = (writer.name, writer.acknowledged());
        let mut by_key = BTreeMap::<u64, Vec<u64>>::new();
        numbers
            .iter()
            .for_each(|it| by_key.entry(it % 512).or_default().push(*it));
        for (key, numbers) in by_key {
            let stored: std::collections::BTreeSet<u64> =
                client.call(&format!("smembers {name}:{key}"));
            assert_eq!(
                numbers.iter().find(|it| !stored.contains(it)),
                None,
                "{name}:{key} has lost a write"
            );
        }
        println!("{name}: {} acknowledged writes, none lost", numbers.len());
    }
    println!("{faults} faults and {moves} moves in {seconds} s");
}

#[test]
fn debian_s_redis_py_loses_no_write() {
    if debian::has(&[debian::REDIS_PY]) {
        let program = debian::python(&fs::read_to_string(source("cluster.py")).unwrap());
        loses_no_write(10, vec![("redis-py", program)]);
    }
}
