//! One group of replicas as processes, from start to end.

use std::fmt;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use electrode_load::bench::BenchReport;
use electrode_local::cpu;
use electrode_replica::StatusReport;

use super::report::{Attach, Counters, Run, add, difference};
use super::testbed::Testbed;

/// The time limit for a new group to become ready, and for its replicas to agree after a load.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The mode in which the group runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Only user space.
    Plain,
    /// All programs in the kernel.
    Accelerated,
    /// One server with the same state machine, without a group.
    Unreplicated,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Plain => "plain",
            Mode::Accelerated => "accelerated",
            Mode::Unreplicated => "unreplicated",
        })
    }
}

/// What the clients ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Op {
    /// A request to the echo application, which needs its result.
    Echo,
    /// A put to the store.
    Put,
    /// A get of one key, under a lease.
    Get,
}

/// A running group. Dropping it kills the replicas.
pub(super) struct Group {
    mode: Mode,
    replicas: electrode_local::Group,
}

/// The processor time used so far, in seconds.
struct Cpu {
    replicas: Vec<f64>,
    system: f64,
}

impl Group {
    /// Starts a new group on the first `count` hosts. It accepts requests when this returns.
    pub(super) fn start(
        testbed: &Testbed,
        mode: Mode,
        count: usize,
        round: u32,
        op: Op,
    ) -> Result<Group> {
        let accelerate = match mode {
            Mode::Accelerated => "all",
            Mode::Plain | Mode::Unreplicated => "none",
        };
        let (app, arguments): (_, &[&str]) = match op {
            Op::Echo => ("null", &["--app", "null"]),
            Op::Put | Op::Get => ("kv", &["--read-leases"]),
        };
        let name = format!("{app}-{mode}-{round}");
        let mut replicas = testbed.group(&name, count, accelerate, arguments)?;
        replicas.start_all()?;
        replicas.wait("all replicas normal and armed", TIMEOUT, |reports| {
            let armed = reports.iter().all(|report| report.accelerated.armed);
            electrode_local::are_ready(reports) && (armed || mode != Mode::Accelerated)
        })?;
        Ok(Group { mode, replicas })
    }

    /// Puts the group under the load of this many clients. Each waits for its reply before it sends
    /// the next request.
    pub(super) fn load(&self, op: Op, clients: usize, duration: Duration) -> Result<BenchReport> {
        let op: &[&str] = match op {
            Op::Echo => &["--op", "echo"],
            Op::Put => &["--op", "put", "--read-share", "0"],
            Op::Get => &[
                "--op",
                "put",
                "--read-share",
                "1",
                "--keys",
                "1",
                "--preload",
            ],
        };
        let mut command = self.replicas.electrode("bench");
        command
            .args(["--clients", &clients.to_string()])
            .args(["--seconds", &duration.as_secs_f64().to_string()])
            .args(op)
            .arg("--json")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let output = self.replicas.client.spawn(command)?.wait_with_output()?;
        let said = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            bail!(
                "the load generator ended with {}: {}{}\n{}",
                output.status,
                said,
                String::from_utf8_lossy(&output.stderr).trim(),
                self.replicas.describe()
            );
        }
        serde_json::from_str(said.trim())
            .with_context(|| format!("the load generator printed {said:?}"))
    }

    /// Loads the group and measures it.
    pub(super) fn measure(
        &self,
        op: Op,
        clients: usize,
        duration: Duration,
        round: u32,
    ) -> Result<Run> {
        let before = self.replicas.wait("a status report", TIMEOUT, |_| true)?;
        let before_cpu = self.cpu()?;
        let bench = self.load(op, clients, duration)?;
        let after_cpu = self.cpu()?;
        if bench.requests == 0 || bench.errors > 0 {
            bail!(
                "{} requests were answered and {} failed\n{}",
                bench.requests,
                bench.errors,
                self.replicas.describe()
            );
        }
        let (after, digests_equal) = self.settle()?;
        let primary = after
            .iter()
            .position(|report| report.role == "primary")
            .ok_or_else(|| anyhow!("no replica reports being the primary"))?;
        let per_10k = 10_000.0 / bench.requests as f64;
        let cpu_s = |index: usize| after_cpu.replicas[index] - before_cpu.replicas[index];
        let mut kernel = Counters::new();
        for (after, before) in after.iter().zip(&before) {
            add(&mut kernel, &difference(&after.counters, &before.counters));
        }
        let syscalls = after[primary]
            .driver
            .syscalls
            .saturating_sub(before[primary].driver.syscalls);
        Ok(Run {
            mode: self.mode.to_string(),
            round: round + 1,
            replicas: self.replicas.size(),
            clients,
            requests: bench.requests,
            requests_per_s: bench.requests_per_s,
            p50_us: bench.p50_us,
            p99_us: bench.p99_us,
            replica_cpu_s_per_10k: (0..after.len()).map(cpu_s).sum::<f64>() * per_10k,
            primary_cpu_s_per_10k: cpu_s(primary) * per_10k,
            system_cpu_s_per_10k: (after_cpu.system - before_cpu.system) * per_10k,
            primary_syscalls_per_request: syscalls as f64 / bench.requests as f64,
            kernel,
            replies_verified: bench.replies_verified,
            digests_equal,
            attach: Attach {
                xdp: after[primary].accelerated.xdp.clone(),
                ingress: after[primary].accelerated.ingress.clone(),
                tc: after[primary].accelerated.tc.clone(),
            },
        })
    }

    fn cpu(&self) -> Result<Cpu> {
        let pids = (0..self.replicas.size()).filter_map(|index| self.replicas.pid(index));
        Ok(Cpu {
            replicas: pids.map(cpu::of_process).collect::<Result<_>>()?,
            system: cpu::of_system()?,
        })
    }

    /// Waits until all replicas have committed the same ops. Returns also whether their logs and
    /// states are equal.
    fn settle(&self) -> Result<(Vec<StatusReport>, bool)> {
        let reports = self.replicas.wait_committed(TIMEOUT)?;
        let equal = reports.iter().all(|report| {
            report.state_digest == reports[0].state_digest
                && report.log_digest == reports[0].log_digest
        });
        Ok((reports, equal))
    }
}
