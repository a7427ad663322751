//! One process with many requests in flight to the null service, in turn with another build. Each
//! group is asked by the `electrode bench` of its own build.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use electrode_lab::Launch;
use electrode_load::median;
use nix::errno::Errno;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use crate::Options;
use crate::measured::{Measured, REPLICAS};
use crate::table::{Cell, Table};

/// Bytes of a request, and requests in flight.
const SETTINGS: [(usize, usize); 5] = [(64, 1), (64, 64), (64, 256), (16, 64), (16, 256)];

/// Which processors the processes run on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placement {
    /// Any. The figure is that of the busiest thread.
    Free,
    /// The client shares one processor with the primary, and the backups share another. The figure
    /// counts the work at both ends of the client's path.
    Shared,
}

/// A row for each placement and setting.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(2).as_secs());
    let other = options
        .other
        .clone()
        .context("clients: --other names the binary to compare with")?;
    let binaries = [other, options.binary()?];
    let mut rows = Vec::new();
    for placement in [Placement::Shared, Placement::Free] {
        let mut rates = SETTINGS.map(|_| [Vec::new(), Vec::new()]);
        for round in 1..=rounds {
            // The groups are new in each round, since a group has few places for sessions.
            let groups = binaries.iter().map(|binary| start(binary, placement));
            let groups: Vec<Measured> = groups.collect::<Result<_>>()?;
            for (setting, rates) in SETTINGS.into_iter().zip(&mut rates) {
                for (measured, rates) in groups.iter().zip(rates) {
                    rates.push(bench(measured, placement, setting, seconds)?);
                }
            }
            eprintln!("{placement:?}: round {round} of {rounds}");
        }
        for ((bytes, clients), rates) in SETTINGS.into_iter().zip(rates) {
            let [other, this] = rates.map(median);
            rows.push(vec![
                Cell::text(match placement {
                    Placement::Free => "any",
                    Placement::Shared => "the primary's",
                }),
                Cell::count(bytes),
                Cell::count(clients),
                Cell::whole(other),
                Cell::whole(this),
                Cell::Number(this / other, 1),
            ]);
        }
    }
    Ok(Table {
        setting: format!(
            "{REPLICAS} accelerated replicas in memory, null service; medians of {rounds} rounds of {seconds} s"
        ),
        columns: vec![
            "client's processor",
            "bytes",
            "in flight",
            "other, requests/s",
            "this",
            "ratio",
        ],
        rows,
        notes: Vec::new(),
    })
}

fn start(binary: &Path, placement: Placement) -> Result<Measured> {
    let launch = Launch::new(binary).accelerate("all");
    let measured = Measured::start(&launch.with(&["--app", "null"]))?;
    if placement == Placement::Shared {
        let primary = measured.wait()?;
        for index in 0..REPLICAS {
            pin(measured.pid(index)?, usize::from(index != primary))?;
        }
    }
    Ok(measured)
}

/// Keeps all threads of a process on the first (0) or second (1) processor that this process may use.
/// If there is only one, it serves as both.
fn pin(pid: u32, which: usize) -> Result<()> {
    let allowed = sched_getaffinity(Pid::this())?;
    let allowed = (0..CpuSet::count()).filter(|number| allowed.is_set(*number) == Ok(true));
    let mut only = CpuSet::new();
    only.set(allowed.take(which + 1).last().context("no processor")?)?;
    for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = Pid::from_raw(task?.file_name().to_string_lossy().parse()?);
        match sched_setaffinity(thread, &only) {
            // A thread may end meanwhile.
            Err(Errno::ESRCH) => {}
            pinned => pinned.with_context(|| format!("choosing a processor for {thread}"))?,
        }
    }
    Ok(())
}

/// Requests per second.
fn bench(
    measured: &Measured,
    placement: Placement,
    (bytes, clients): (usize, usize),
    seconds: u64,
) -> Result<f64> {
    let words = format!(
        "--json --warmup 200ms --seconds {seconds} --clients {clients} --value-size {bytes}"
    );
    let mut command = measured.group.electrode("bench");
    command
        .args(words.split(' '))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let client = measured.group.client.spawn(command)?;
    if placement == Placement::Shared {
        pin(client.pid(), 0)?;
    }
    let output = client.wait_with_output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{} bench {words}: {said}",
        measured.group.launch(0).binary.display()
    );
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let requests = report["requests"]
        .as_f64()
        .context("a report has requests")?;
    Ok(requests / seconds as f64)
}
