//! Checks that three replicas, however they are started, form a group on loopback and survive the
//! loss of their primary.

use std::fs::{self, File};
use std::path::Path;
use std::process::{self, Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::tools::output_of;

/// The flags that every replica should get.
pub(crate) const FLAGS: &str = "--accelerate none --timeout-factor 8";

/// Only a check that has already failed waits this long.
const TIMEOUT_SECONDS: &str = "120";

/// A configuration on an address that no other process on this machine picks.
pub(crate) fn configuration() -> String {
    let [_, a, b, c] = process::id().to_be_bytes();
    let line = |port| format!("replica 127.{}.{b}.{c}:{port}\n", 192 | a);
    [7700, 7701, 7702].map(line).concat()
}

/// A process that is killed with this value.
pub(crate) struct Replica(pub(crate) Child);

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs the commands as replicas 0, 1 and 2 of [`configuration`]. `client` gives the `electrode`
/// command that talks to them. All run in `directory`, which gets config.txt and their logs.
pub(crate) fn check(
    directory: &Path,
    replicas: [Command; 3],
    client: impl Fn() -> Command,
) -> Result<()> {
    fs::write(directory.join("config.txt"), configuration())?;
    let log = directory.join("replicas.log");
    let output = File::create(&log)?;
    let mut running = Vec::new();
    for mut command in replicas {
        command.current_dir(directory).stdin(Stdio::null());
        command
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        running.push(Replica(command.spawn().context("starting a replica")?));
    }
    let ask = |subcommand: &str, arguments: &[&str]| {
        let mut command = client();
        command.current_dir(directory).arg(subcommand);
        command.args(["--config", "config.txt", "--timeout", TIMEOUT_SECONDS]);
        output_of(command.args(arguments)).with_context(|| {
            format!(
                "the replicas logged:\n{}",
                fs::read_to_string(&log).unwrap_or_default()
            )
        })
    };
    ask("wait-normal", &["--all"])?;
    ask("client", &["put", "greeting", "hello"])?;
    // A new group's first primary is replica 0.
    running.remove(0);
    let value = ask("client", &["get", "greeting"])?;
    ensure!(
        value.trim() == "hello",
        "wrote \"hello\", and read {value:?}"
    );
    Ok(())
}
