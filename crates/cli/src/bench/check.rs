//! Checks the arguments before anything is sent.

use std::path::Path;

use electrode_load::bench::{Application, Distribution};
use electrode_store::kv::MAX_VALUE_BYTES;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};

use super::{Bench, BenchError, Operation};

/// The most clients of one run.
const MAX_CLIENTS: usize = 4096;

/// Refuses arguments that make no sense, whatever the group runs.
pub(super) fn arguments(arguments: &Bench) -> Result<(), BenchError> {
    let usage = |words: String| Err(BenchError::Usage(words));
    if !(1..=MAX_CLIENTS).contains(&arguments.clients()) {
        return usage(format!("--clients: expected 1 to {MAX_CLIENTS}"));
    }
    if arguments.requests == Some(0) {
        return usage("--requests: expected at least 1".to_owned());
    }
    if arguments.rate == Some(0) {
        return usage("--rate: expected at least 1".to_owned());
    }
    keys(arguments)?;
    if let Some(path) = &arguments.plot {
        plot(path)?;
    }
    if arguments.value_size > MAX_VALUE_BYTES {
        return usage(format!("--value-size: expected at most {MAX_VALUE_BYTES}"));
    }
    Ok(())
}

fn keys(arguments: &Bench) -> Result<(), BenchError> {
    let usage = |words: &str| Err(BenchError::Usage(words.to_owned()));
    if arguments.keys == Some(0) {
        return usage("--keys: expected at least 1");
    }
    if arguments.shared_keys().is_none() && arguments.distribution.is_some() {
        return usage("--distribution: needs --keys");
    }
    if arguments.shared_keys().is_none() && arguments.preload {
        return usage("--preload: needs --keys");
    }
    if arguments.keys == Some(1) && arguments.distribution() == Distribution::Zipf {
        return usage("--distribution: zipf needs at least 2 --keys");
    }
    if arguments.read_share.is_some() && arguments.op == Operation::Retwis {
        return usage("--read-share: retwis has a fixed mix of transactions");
    }
    let share = arguments.read_share.unwrap_or_default();
    if !(0.0..=1.0).contains(&share) {
        return usage("--read-share: expected 0 to 1");
    }
    Ok(())
}

/// Refuses a plot that can't be written. A long run would have been for nothing otherwise.
fn plot(path: &Path) -> Result<(), BenchError> {
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let problem = if !folder.is_dir() {
        Some("there is no such directory")
    } else if path.is_dir() {
        Some("this is a directory")
    } else {
        let written = if path.exists() { path } else { folder };
        access(written, AccessFlags::W_OK).err().map(Errno::desc)
    };
    problem.map_or(Ok(()), |problem| {
        let path = path.display();
        Err(BenchError::Usage(format!("--plot {path}: {problem}")))
    })
}

/// Refuses keys where the group has none.
pub(super) fn application(arguments: &Bench, application: Application) -> Result<(), BenchError> {
    let given = [
        ("--keys", arguments.keys.is_some()),
        ("--read-share", arguments.read_share.is_some()),
    ];
    match given.iter().find(|(_, given)| *given) {
        Some((name, _)) if application == Application::Null => Err(BenchError::Usage(format!(
            "{name}: the application null only echoes, and has no keys"
        ))),
        _ => Ok(()),
    }
}
