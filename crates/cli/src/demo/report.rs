//! The demo's results, as `--output` writes them.

use std::collections::BTreeMap;

use serde::Serialize;

use super::group::Op;

/// Counters of the programs: program, then reason.
pub(super) type Counters = BTreeMap<String, BTreeMap<String, u64>>;

/// The whole report.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Report {
    /// The latency of the network itself.
    pub(super) floor: Floor,
    /// One per mode, round and number of clients.
    pub(super) runs: Vec<Run>,
    /// One client's puts and gets, which an accelerated group's kernels answer alone; none without root.
    pub(super) whole_requests: Vec<WholeRun>,
}

/// One load on the store.
#[derive(Clone, Debug, Serialize)]
pub(super) struct WholeRun {
    pub(super) op: Op,
    #[serde(flatten)]
    pub(super) run: Run,
}

impl WholeRun {
    /// The share of its requests that a kernel answered.
    pub(super) fn in_kernel(&self) -> f64 {
        let program = if self.op == Op::Get {
            "lookup"
        } else {
            "confirm"
        };
        self.run.counted(program, "answered") as f64 / self.run.requests as f64
    }
}

/// Median round trips of 64 bytes between the same hosts, without any protocol.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Floor {
    /// Both ends block in the kernel.
    pub(super) udp_blocking_us: f64,
    /// Both ends poll.
    pub(super) udp_polling_us: f64,
    /// An XDP program on the other end sends the datagram back; none without root.
    pub(super) xdp_echo_us: Option<f64>,
}

/// One load on one group.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Run {
    /// `plain`, `accelerated` or `unreplicated`.
    pub(super) mode: String,
    /// The round, from 1.
    pub(super) round: u32,
    pub(super) replicas: usize,
    pub(super) clients: usize,
    pub(super) requests: u64,
    pub(super) requests_per_s: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    /// The CPU time of all replicas' processes, user and system.
    pub(super) replica_cpu_s_per_10k: f64,
    pub(super) primary_cpu_s_per_10k: f64,
    /// The CPU time of the whole machine, with clients and interrupts.
    pub(super) system_cpu_s_per_10k: f64,
    pub(super) primary_syscalls_per_request: f64,
    /// The counters of all replicas together, for this run.
    pub(super) kernel: Counters,
    /// The number of replies whose bytes were compared with the expected ones.
    pub(super) replies_verified: u64,
    /// Whether all replicas ended with the same commit number, log and state.
    pub(super) digests_equal: bool,
    pub(super) attach: Attach,
}

/// The way in which the programs were attached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Attach {
    /// `native`, `generic` or `off`.
    pub(super) xdp: String,
    /// The same, or `tcx` or `clsact` for TC ingress.
    pub(super) ingress: String,
    /// `tcx`, `clsact` or `off`.
    pub(super) tc: String,
}

impl Run {
    /// A counter of a program; 0 if it doesn't exist.
    pub(super) fn counted(&self, program: &str, name: &str) -> u64 {
        let program = self.kernel.get(program);
        program
            .and_then(|names| names.get(name))
            .copied()
            .unwrap_or(0)
    }
}

/// The difference between two readings of the counters, without those that didn't change.
pub(super) fn difference(after: &Counters, before: &Counters) -> Counters {
    let mut difference = after.clone();
    for (program, names) in &mut difference {
        for (name, value) in names {
            let earlier = before.get(program).and_then(|names| names.get(name));
            *value = value.saturating_sub(earlier.copied().unwrap_or(0));
        }
    }
    for names in difference.values_mut() {
        names.retain(|_, value| *value > 0);
    }
    difference.retain(|_, names| !names.is_empty());
    difference
}

/// Adds one replica's counters.
pub(super) fn add(sum: &mut Counters, counters: &Counters) {
    for (program, names) in counters {
        for (name, value) in names {
            let program = sum.entry(program.clone()).or_default();
            *program.entry(name.clone()).or_default() += value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(program: &str, name: &str, value: u64) -> Counters {
        let names = BTreeMap::from([(name.to_owned(), value)]);
        BTreeMap::from([(program.to_owned(), names)])
    }

    #[test]
    fn a_counter_that_was_not_there_before_counts_from_zero() {
        let mut after = counters("prepare", "stored", 10);
        add(&mut after, &counters("prepare", "acked", 4));
        add(&mut after, &counters("broadcast", "unfit", 5));
        let mut before = counters("prepare", "stored", 7);
        add(&mut before, &counters("broadcast", "unfit", 5));
        let difference = difference(&after, &before);
        assert_eq!(difference.len(), 1, "{difference:?}");
        assert_eq!(difference["prepare"]["stored"], 3);
        assert_eq!(difference["prepare"]["acked"], 4);
    }

    #[test]
    fn the_json_has_the_fields_that_are_promised() {
        let json = serde_json::to_value(Report {
            floor: Floor::default(),
            runs: vec![Run::default()],
            whole_requests: Vec::new(),
        })
        .unwrap();
        for field in ["udp_blocking_us", "udp_polling_us", "xdp_echo_us"] {
            assert!(json["floor"].get(field).is_some(), "{field}");
        }
        for field in [
            "mode",
            "replicas",
            "clients",
            "requests",
            "requests_per_s",
            "p50_us",
            "p99_us",
            "replica_cpu_s_per_10k",
            "primary_cpu_s_per_10k",
            "system_cpu_s_per_10k",
            "primary_syscalls_per_request",
            "kernel",
            "replies_verified",
            "digests_equal",
            "attach",
        ] {
            assert!(json["runs"][0].get(field).is_some(), "{field}");
        }
    }
}
