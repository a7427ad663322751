//! Asks replicas for their status over the network, as `electrode status` does.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use electrode_local::Host;
use electrode_replica::{StatusReport, query};

/// The time limit for an answer, which comes from the same machine.
const PATIENCE: Duration = Duration::from_millis(500);

/// Asks every replica from `host`; None for those that don't answer.
pub(super) fn ask(host: &Host, replicas: &[SocketAddr]) -> Result<Vec<Option<StatusReport>>> {
    let answers = host.in_namespace(|| query::ask(replicas, PATIENCE))?;
    let answers = answers.context("asking the replicas for their status")?;
    Ok(answers.into_iter().map(|it| it.report.ok()).collect())
}
