//! How often a group without enough processor time elects a new primary though none died. Several
//! busy loops per core compete with the replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use anyhow::{Context, Result};
use electrode_load::Load;

use crate::etcd::Etcd;
use crate::measured::{Measured, Plan, REPLICAS, Rounds};
use crate::table::{Cell, Table};
use crate::{Options, mode};

const PLAN: Plan = Plan {
    clients: 32,
    value_bytes: 64,
};

/// Busy loops for each core.
const LOOPS: usize = 4;

/// A group that is measured.
enum Setting {
    Ours(&'static str, Box<Measured>),
    Etcd(Box<Etcd>),
}

impl Setting {
    fn name(&self) -> &'static str {
        match self {
            Setting::Ours(programs, _) => mode(programs),
            Setting::Etcd(_) => "etcd",
        }
    }

    /// Starts the clients, when the group is well.
    fn load(&self) -> Result<Load> {
        match self {
            Setting::Ours(_, measured) => {
                measured.wait()?;
                measured.load(PLAN)
            }
            Setting::Etcd(etcd) => etcd.load(PLAN.clients),
        }
    }

    /// View changes, or elections, so far.
    fn changes(&self) -> Result<u64> {
        match self {
            Setting::Ours(_, measured) => Ok(measured.view_changes()),
            Setting::Etcd(etcd) => etcd.elections(),
        }
    }
}

#[derive(Default)]
struct Outcome {
    rounds: Rounds,
    view_changes: u64,
}

/// Measures a plain group, an accelerated one, and one of etcd in turn, without load on the
/// processors and with it.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(1), options.seconds(60));
    let busy = LOOPS * thread::available_parallelism()?.get();
    let mut settings = Vec::new();
    for programs in ["none", "all"] {
        let measured = Measured::start(&options.launch(programs)?)?;
        settings.push((Setting::Ours(programs, measured.into()), outcomes()));
    }
    let etcd = Etcd::start()?;
    let notes = match etcd {
        Some(_) => "etcd has its own time-outs (an election after 1 s).",
        None => "etcd isn't installed (Debian package etcd-server), so it isn't measured.",
    };
    settings.extend(etcd.map(|etcd| (Setting::Etcd(etcd.into()), outcomes())));
    for round in 1..=rounds {
        for (setting, outcomes) in &mut settings {
            for (loops, outcome) in [0, busy].into_iter().zip(outcomes) {
                let load = setting.load()?;
                let before = setting.changes()?;
                let running = Busy::start(loops)?;
                thread::sleep(seconds);
                drop(running);
                let answers = load.end()?;
                let changes = setting.changes()? - before;
                outcome.rounds.add(&answers);
                outcome.view_changes += changes;
                eprintln!(
                    "round {round}: {}, {loops} busy loops: {:.0}/s, {changes} view changes",
                    setting.name(),
                    answers.rate()
                );
            }
        }
    }
    let rows = settings.into_iter().flat_map(|(setting, outcomes)| {
        let name = setting.name();
        let with = [0, busy].into_iter().zip(outcomes);
        with.map(move |(loops, outcome)| {
            vec![
                Cell::text(name),
                Cell::count(loops),
                Cell::whole(outcome.rounds.rate()),
                Cell::Number(outcome.view_changes as f64, 0),
                Cell::ms(outcome.rounds.gap),
            ]
        })
    });
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas in memory, {} clients; {rounds} rounds of {} s; {LOOPS} busy loops for each core, of the same priority",
            PLAN.clients,
            seconds.as_secs()
        ),
        columns: vec![
            "mode",
            "busy loops",
            "puts/s (median)",
            "view changes",
            "longest gap, ms",
        ],
        rows: rows.collect(),
        notes: vec![notes.to_owned()],
    })
}

/// Without busy loops, and with them.
fn outcomes() -> [Outcome; 2] {
    [Outcome::default(), Outcome::default()]
}

/// Threads that run busy loops. Dropping this ends them.
struct Busy {
    over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Busy {
    fn start(count: usize) -> Result<Busy> {
        let mut busy = Busy {
            over: Arc::default(),
            threads: Vec::new(),
        };
        for _ in 0..count {
            let over = Arc::clone(&busy.over);
            let thread = thread::Builder::new().name("busy".to_owned());
            let thread = thread.spawn(move || while !over.load(Ordering::Relaxed) {});
            busy.threads.push(thread.context("starting a busy loop")?);
        }
        Ok(busy)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
