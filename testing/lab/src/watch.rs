//! Observes the replicas all the time, from a host whose links are always good, and compares their
//! reports.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

use electrode_client::datagrams::Datagrams;
use electrode_local::Host;
use electrode_replica::{StatusReport, query};
use electrode_vr::View;
use electrode_wire::ClientKey;
use serde::Serialize;

/// Time between two questions to the replicas.
const EVERY: Duration = Duration::from_millis(150);

/// How long to wait for their answers.
const ANSWERING: Duration = Duration::from_millis(100);

/// An older answer doesn't tell a replica's present state.
const FRESH: Duration = Duration::from_millis(1500);

/// Most digests that are remembered. Reports of the same commit number are only seconds apart.
const MAX_DIGESTS: usize = 65_536;

/// The work of the replicas' programs in the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Kernel {
    /// Prepares that arrived at replicas with the program `prepare`.
    pub prepares: u64,
    /// New Prepares that the kernel stored.
    pub stored: u64,
    /// Prepares that the kernel answered itself.
    pub acked: u64,
    /// PrepareOks that `prepare_ok` counted or found surplus.
    pub counted: u64,
    /// Prepares that `broadcast` copied.
    pub broadcast: u64,
    /// Writes that `confirm` acknowledged to their clients.
    pub writes: u64,
    /// Reads that `lookup` answered.
    pub reads: u64,
}

impl Kernel {
    /// The counts that a replica reports of its own programs.
    pub fn of(report: &StatusReport) -> Kernel {
        let count = |program: &str, names: &[&str]| {
            let counters = report.counters.get(program);
            let count = |name: &&str| counters.and_then(|all| all.get(*name)).copied();
            names.iter().filter_map(count).sum()
        };
        let counted = ["counted", "completed", "completed_noticed", "surplus"];
        Kernel {
            prepares: count("dispatch", &["prepare"]),
            stored: count("prepare", &["stored"]),
            acked: count("prepare", &["acked"]),
            counted: count("prepare_ok", &counted),
            broadcast: count("broadcast", &["handled"]),
            writes: count("confirm", &["answered"]),
            reads: count("lookup", &["answered"]),
        }
    }

    /// Adds other counts.
    pub fn add(&mut self, other: &Kernel) {
        self.prepares += other.prepares;
        self.stored += other.stored;
        self.acked += other.acked;
        self.counted += other.counted;
        self.broadcast += other.broadcast;
        self.writes += other.writes;
        self.reads += other.reads;
    }

    /// The share of Prepares that the kernel answered, from 0 to 1; None if there were none.
    #[must_use]
    pub fn acked_share(&self) -> Option<f64> {
        (self.prepares > 0).then(|| self.acked as f64 / self.prepares as f64)
    }
}

/// The observations of all replicas.
#[derive(Debug, Default)]
pub struct Seen {
    replicas: Vec<Replica>,
    /// Per commit number and key that conceals them, the digests of log and state, and the replica that reported them first.
    digests: BTreeMap<(u64, Option<String>), (String, String, u8)>,
    highest_view: View,
    /// How often the highest view of a normal replica rose.
    pub view_changes: u64,
    /// How often a replica became normal in a new process.
    pub recoveries: u64,
    /// Contradictions between reports.
    pub violations: Vec<String>,
    /// The work of programs whose processes have ended.
    kernel_before: Kernel,
}

#[derive(Clone, Debug, Default)]
struct Replica {
    latest: Option<(Instant, StatusReport)>,
    /// The highest view in which it was normal.
    view: View,
    /// The last process that was normal.
    normal_pid: Option<u32>,
}

impl Seen {
    fn new(replicas: usize) -> Seen {
        Seen {
            replicas: vec![Replica::default(); replicas],
            ..Seen::default()
        }
    }

    /// A replica's last report, if it isn't old.
    pub fn fresh(&self, index: usize) -> Option<&StatusReport> {
        let (at, report) = self.replicas.get(index)?.latest.as_ref()?;
        (at.elapsed() < FRESH).then_some(report)
    }

    /// Whether this process of a replica has been normal.
    pub fn was_normal(&self, index: usize, pid: u32) -> bool {
        self.replicas[index].normal_pid == Some(pid)
    }

    /// The primary of the highest view in which a replica is normal.
    pub fn primary(&self) -> Option<usize> {
        let reports = (0..self.replicas.len()).filter_map(|index| self.fresh(index));
        let normal = reports.filter(|report| report.status == "normal" && report.role == "primary");
        let primary = normal.max_by_key(|report| (report.epoch, report.view))?;
        Some(usize::from(primary.index))
    }

    /// The work of all programs, also of those that ended with their processes.
    pub fn kernel(&self) -> Kernel {
        let mut sum = self.kernel_before;
        for (_, report) in self.replicas.iter().filter_map(|one| one.latest.as_ref()) {
            sum.add(&Kernel::of(report));
        }
        sum
    }

    /// One line about each replica.
    pub fn describe(&self) -> String {
        let line = |(index, replica): (usize, &Replica)| match &replica.latest {
            None => format!("  replica {index}: never answered\n"),
            Some((at, report)) => format!(
                "  replica {index}: {:.1} s ago {} {} of view {}, op {}, commit {}, {}{}\n",
                at.elapsed().as_secs_f64(),
                report.status,
                report.role,
                report.view,
                report.op,
                report.commit,
                match (report.accelerated.mode(), report.accelerated.armed) {
                    ("off", _) => "not accelerated",
                    (_, true) => "armed",
                    (_, false) => "not armed",
                },
                match &report.reason {
                    Some(reason) => format!(" ({reason})"),
                    None => String::new(),
                }
            ),
        };
        self.replicas.iter().enumerate().map(line).collect()
    }

    fn take(&mut self, index: usize, report: StatusReport) {
        let replica = &mut self.replicas[index];
        if let Some((_, before)) = &replica.latest {
            if before.pid != report.pid {
                self.kernel_before.add(&Kernel::of(before));
            } else if report.commit < before.commit {
                self.violations.push(format!(
                    "replica {index} had committed op {}, and now says {}",
                    before.commit, report.commit
                ));
            }
        }
        if report.status == "normal" {
            let view = View(View::first_of(report.epoch).0 + report.view);
            if view < replica.view {
                self.violations.push(format!(
                    "replica {index} was normal in view {}, and is normal in view {} now",
                    replica.view, view
                ));
            }
            replica.view = view;
            if replica
                .normal_pid
                .replace(report.pid)
                .is_some_and(|before| before != report.pid)
            {
                self.recoveries += 1;
            }
            if view > self.highest_view {
                self.highest_view = view;
                self.view_changes += 1;
            }
            let key = report.keys.first().filter(|_| report.encryption != "off");
            let digests = (&report.log_digest, &report.state_digest);
            let first = self
                .digests
                .entry((report.commit, key.cloned()))
                .or_insert_with(|| (digests.0.clone(), digests.1.clone(), report.index));
            if (&first.0, &first.1) != digests {
                self.violations.push(format!(
                    "at commit {} replica {index} has log {} and state {}, replica {} had log {} and state {}",
                    report.commit, digests.0, digests.1, first.2, first.0, first.1
                ));
            }
            while self.digests.len() > MAX_DIGESTS {
                self.digests.pop_first();
            }
        }
        replica.latest = Some((Instant::now(), report));
    }
}

/// The thread that observes. Dropping this ends it.
#[derive(Debug)]
pub struct Watch {
    seen: Arc<Mutex<Seen>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Watch {
    /// Starts to observe these replicas from this host. A group that encrypts shows its digests only with a key.
    pub fn start(host: Host, replicas: Vec<SocketAddr>, key: Option<ClientKey>) -> Result<Watch> {
        let seen = Arc::new(Mutex::new(Seen::new(replicas.len())));
        let stop = Arc::new(AtomicBool::new(false));
        let (shared, stopped) = (Arc::clone(&seen), Arc::clone(&stop));
        let thread = std::thread::Builder::new().name("watch".to_owned());
        let thread = thread.spawn(move || {
            host.enter()?;
            drop(host);
            let first = replicas.first().ok_or_else(|| anyhow!("no replicas"))?;
            let mut socket = Datagrams::towards(*first)?.with_status_key(key);
            while !stopped.load(Ordering::Relaxed) {
                let begun = Instant::now();
                query::exchange(
                    &mut socket,
                    &replicas,
                    begun + ANSWERING,
                    |index, report| {
                        if let Ok(report) = report {
                            lock(&shared).take(index, report);
                        }
                    },
                )?;
                std::thread::sleep(EVERY.saturating_sub(begun.elapsed()));
            }
            Ok(())
        })?;
        Ok(Watch {
            seen,
            stop,
            thread: Some(thread),
        })
    }

    /// The observations so far.
    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        lock(&self.seen)
    }

    /// An error if the thread has ended.
    pub fn check(&mut self) -> Result<()> {
        match &self.thread {
            Some(thread) if thread.is_finished() => self.end(),
            _ => Ok(()),
        }
    }

    fn end(&mut self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(Ok(done)) => done,
            Some(Err(_)) => Err(anyhow!("the thread that looks at the replicas panicked")),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            eprintln!("watching the replicas: {error:#}");
        }
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}
