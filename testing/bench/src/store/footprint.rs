//! Memory and disk beside the data: under a limit, after FLUSHALL, and in disk mode.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use electrode_lab::MemoryLimit;

use super::servers::{Servers, Setup, Work, command, peer_version};
use crate::Options;
use crate::table::{Cell, Table};

/// The values of a cache, in bytes.
const VALUES: [usize; 3] = [100, 16 << 10, 1_000_000];

/// Bytes of the values in one pipeline.
const PIPELINE_BYTES: usize = 256 << 10;

const CONNECTIONS: usize = 4;

/// How long memory gets to go, and how long clients write beside a recovery.
const PATIENCE: Duration = Duration::from_secs(30);

/// The time between two readings of the memory during a recovery.
const SAMPLED: Duration = Duration::from_millis(500);

/// Ours, and then the peer if it is installed.
fn both(
    options: &Options,
    [ours, peer]: [Setup; 2],
    measure: impl Fn(Servers) -> Result<Vec<Cell>>,
) -> Result<Vec<Vec<Cell>>> {
    let named = |name, servers: Servers| {
        let figures = measure(servers.filled(0)?)?;
        anyhow::Ok([Cell::text(name)].into_iter().chain(figures).collect())
    };
    let mut rows = vec![named("Electrode", Servers::ours(options, ours)?)?];
    rows.extend(
        Servers::peer(peer)?
            .map(|servers| named("peer", servers))
            .transpose()?,
    );
    Ok(rows)
}

fn table(setting: String, columns: &[&'static str], rows: Vec<Vec<Cell>>) -> Table {
    Table {
        setting,
        columns: columns.to_vec(),
        rows,
        notes: vec![format!("The peer is {}.", peer_version())],
    }
}

/// A number in a file of each server's process, after this name.
fn of_processes(servers: &Servers, file: &str, name: &str) -> Result<Vec<u64>> {
    let read = |pid| of_process(pid, file, name);
    servers.process_ids()?.into_iter().map(read).collect()
}

fn of_process(pid: u32, file: &str, name: &str) -> Result<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/{file}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|it| it.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("/proc/{pid}/{file} has no {name}"))
}

/// A process's resident MiB, and those that only its children have. The peer's snapshot is a child.
fn mib_with_children(pid: u32) -> Result<u64> {
    let all = std::fs::read_dir("/proc")?.flatten();
    let all = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    // A process may end meanwhile.
    let is_child = |other: &u32| of_process(*other, "status", "PPid:").ok() == Some(pid.into());
    let private = |child| of_process(child, "smaps_rollup", "Private_Dirty:").ok();
    let of_children: u64 = all.filter(is_child).filter_map(private).sum();
    Ok((of_process(pid, "status", "VmRSS:")? + of_children) >> 10)
}

/// The most of any server, in MiB.
pub(super) fn most_mib(servers: &Servers, name: &str) -> Result<u64> {
    Ok(of_processes(servers, "status", name)?
        .into_iter()
        .max()
        .unwrap_or(0)
        >> 10)
}

/// Sets the keys with these numbers, which are spread over the order of the keys.
fn set(servers: &Servers, numbers: impl Iterator<Item = usize>, bytes: usize) -> Result<()> {
    let value = "v".repeat(bytes);
    let line = |number: usize| {
        let key = format!("key:{:012}", number * 618_033_988_749 % 1_000_000_000_000);
        // `write` ends each line.
        command(&["SET", &key, &value]).trim_end().to_owned()
    };
    let pipeline = (PIPELINE_BYTES / bytes).clamp(1, 500);
    servers.write_on(CONNECTIONS, numbers.map(line), pipeline)
}

fn keys(servers: &Servers) -> Result<u64> {
    Ok(servers.ask(0, "DBSIZE")?.trim_start_matches(':').parse()?)
}

/// A cache under a limit, while a replica recovers; then FLUSHALL.
fn cache(mut servers: Servers, mib: u32, bytes: usize) -> Result<Vec<Cell>> {
    let is_ours = matches!(servers.setup, Setup::Ours | Setup::OursOnDisk);
    let name = if is_ours { "memory-limit" } else { "maxmemory" };
    let setting = format!("CONFIG SET {name} {mib}mb maxmemory-policy allkeys-lru");
    servers.write([setting].into_iter(), 1)?;
    let confine = |servers: &Servers| {
        let pids = servers.process_ids()?.into_iter().filter(|_| is_ours);
        let limits = pids.map(|pid| MemoryLimit::new(pid, (u64::from(mib) << 20) / 4 * 5));
        anyhow::Ok(limits.collect::<Result<Vec<_>, _>>()?)
    };
    let confined = confine(&servers)?;
    // A key takes about this much more than its value in the peer.
    let count = ((mib as usize) << 20) / (bytes + 60);
    let (pipeline, begun) = ((16_000 / bytes).max(1), Instant::now());
    set(
        &servers,
        (0..count * 3 / 2).chain(count..count * 3 / 2),
        bytes,
    )?;
    let rate = (2 * count) as f64 / begun.elapsed().as_secs_f64();
    let mut peak = most_mib(&servers, "VmHWM:")?;
    let load = servers.load_with(
        Work::Set,
        (8, pipeline),
        (count.min((128 << 20) / bytes), bytes),
    )?;
    // The peer's full sync may start over for as long as clients write.
    let (synced, wait) = mpsc::channel::<()>();
    let (primary, lost) = (servers.process_ids()?[0], Instant::now());
    let writers = thread::spawn(move || {
        let mut most = 0;
        while lost.elapsed() < PATIENCE
            && wait.recv_timeout(SAMPLED) == Err(mpsc::RecvTimeoutError::Timeout)
        {
            most = most.max(mib_with_children(primary)?);
        }
        anyhow::Ok((most, load.end()?.rate() * pipeline as f64))
    });
    servers.resync()?;
    let recovery = lost.elapsed().as_secs_f64();
    drop(synced);
    let (with_children, rate_meanwhile) = writers
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    peak = peak.max(most_mib(&servers, "VmHWM:")?);
    drop(confined);
    eprintln!("values of {bytes} bytes: a peak of {peak} MiB");
    let kept = keys(&servers)?;
    servers.write(["FLUSHALL".to_owned()].into_iter(), 1)?;
    let flushed = Instant::now();
    while most_mib(&servers, "VmRSS:")? > peak / 5 && flushed.elapsed() < PATIENCE {
        thread::sleep(Duration::from_millis(200));
    }
    let (left, after) = (
        most_mib(&servers, "VmRSS:")?,
        flushed.elapsed().as_secs_f64(),
    );
    let counts =
        [bytes as u64, kept, peak, peak.max(with_children), left].map(|it| Cell::whole(it as f64));
    let times = [after, recovery].map(|seconds| Cell::Number(seconds, 1));
    let rates = [rate_meanwhile, rate].map(|rate| Cell::whole(rate.round()));
    Ok(counts.into_iter().chain(times).chain(rates).collect())
}

/// The peak of resident memory under a limit.
pub(crate) fn measure_limit(options: &Options) -> Result<Table> {
    let (mib, mut rows) = (options.state_mib, Vec::new());
    ensure!(
        mib >= 256,
        "--state-mib {mib}: a memory limit is 256 MiB or more"
    );
    let setups = match options.on_disk {
        true => [Setup::OursOnDisk, Setup::PeerOnDisk],
        false => [Setup::Ours, Setup::Peer],
    };
    for (at, bytes) in VALUES.into_iter().enumerate() {
        if options.row.is_empty() || options.row.contains(&(at + 1)) {
            rows.extend(both(options, setups, |servers| cache(servers, mib, bytes))?);
        }
    }
    Ok(table(
        format!(
            "a limit of {mib} MiB with allkeys-lru: new keys, overwrites, and a recovery beside writers; our replicas are in \
             cgroups of 1.25 times the limit; the most of any server"
        ),
        &[
            "side",
            "value, bytes",
            "keys kept",
            "peak MiB",
            "with a fork",
            "MiB after FLUSHALL",
            "after, s",
            "recovery, s",
            "SET/s meanwhile",
            "SET/s before",
        ],
        rows,
    ))
}

/// Overwrites a state twice.
fn amplification(mut servers: Servers, mib: u32) -> Result<Vec<Cell>> {
    const BYTES: usize = 16 << 10;
    let count = ((mib as usize) << 20) / BYTES;
    set(&servers, 0..count, BYTES)?;
    // A child's writes count for its parent when it has ended.
    let written = |servers: &Servers| {
        let mut last = 0;
        loop {
            let now = of_processes(servers, "io", "write_bytes:")?[0];
            if now - std::mem::replace(&mut last, now) < 1 << 20 {
                return anyhow::Ok(now);
            }
            thread::sleep(Duration::from_secs(2));
        }
    };
    let (before, views, begun) = (written(&servers)?, servers.view_changes(), Instant::now());
    set(&servers, (0..count).chain(0..count), BYTES)?;
    let (took, bytes) = (begun.elapsed(), (2 * count * BYTES) as f64);
    let ratio = (written(&servers)? - before) as f64 / bytes;
    let mut cells = vec![
        Cell::Number(ratio, 2),
        Cell::whole((bytes / 1e6 / took.as_secs_f64()).round()),
    ];
    cells.push(
        views
            .zip(servers.view_changes())
            .map_or(Cell::text(""), |it| Cell::whole((it.1 - it.0) as f64)),
    );
    let begun = Instant::now();
    cells.push(match servers.setup {
        Setup::OursOnDisk => servers
            .resync()
            .map(|()| Cell::Number(begun.elapsed().as_secs_f64(), 1))?,
        _ => Cell::text(""),
    });
    Ok(cells)
}

/// The bytes that the primary writes to its disk.
pub(crate) fn measure_amplification(options: &Options) -> Result<Table> {
    let mib = options.state_mib;
    Ok(table(
        format!(
            "disk mode; {mib} MiB in values of 16 KiB are overwritten twice; the peer has appendfsync always"
        ),
        &[
            "side",
            "bytes written per byte stored",
            "MB/s",
            "view changes",
            "a backup's restart, s",
        ],
        both(options, [Setup::OursOnDisk, Setup::PeerOnDisk], |servers| {
            amplification(servers, mib)
        })?,
    ))
}
