//! Spreads the primaries of a line `shards` over the machines: shard K belongs to voter K modulo their number, and that
//! replica asks for the lead whenever it is fit.

use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use electrode_client::Membership;
use electrode_replica::query::ask_group;
use electrode_vr::{ReplicaId, Standing};

use super::Replica;
use super::shards::{machine_of, of_shard};
use crate::member::config_and_key;

/// The pause between two looks at the group. It doubles with each request that changes the view, up to the second value, so
/// that a replica which keeps losing the lead does little harm.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(512)];

/// How long the group may take to reply, with the default timeouts.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn start(arguments: &Replica) -> io::Result<()> {
    let Some(shard) = arguments.shard.filter(|_| !arguments.no_spreading) else {
        return Ok(());
    };
    let (config, key_file) = (arguments.config.clone(), arguments.group_key_file.clone());
    let (own, machine) = (ReplicaId(arguments.index), machine_of(arguments));
    let timeout = TIMEOUT * u32::from(arguments.timeout_factor).isqrt();
    let work = move || {
        let (mut pause, mut asked) = (PAUSES[0], Instant::now());
        loop {
            thread::sleep(pause);
            match take_lead((&config, &key_file), (&machine, shard, own), timeout) {
                Ok(true) => (pause, asked) = (PAUSES[1].min(2 * pause), Instant::now()),
                Ok(false) if asked.elapsed() > 4 * pause => pause = PAUSES[0].max(pause / 2),
                Ok(false) => {}
                Err(error) => tracing::debug!("spreading the primaries: {error:#}"),
            }
        }
    };
    thread::Builder::new()
        .name("spreading".into())
        .spawn(work)
        .map(drop)
}

/// Returns whether this replica has asked for the lead, and the view may have changed for that.
fn take_lead(
    (config, key_file): (&Option<PathBuf>, &Option<PathBuf>),
    (machine, shard, own): (&Path, u16, ReplicaId),
    timeout: Duration,
) -> Result<bool> {
    let (config, key) = config_and_key(config, key_file)?;
    let config = of_shard(config, machine, Some(shard))?;
    let (addresses, _) = config.resolve_known()?;
    let mut group = Membership::new(&addresses, key)?;
    let epoch = group.members(timeout)?;
    let voters: Vec<_> = epoch
        .members
        .iter()
        .filter(|it| it.standing == Standing::Voter)
        .collect();
    if voters
        .iter()
        .cycle()
        .nth(shard.into())
        .is_none_or(|it| it.replica != own)
    {
        return Ok(false);
    }
    let own_report = || -> Result<_> {
        let answers = ask_group(&addresses, None, timeout)?.into_iter();
        Ok(answers
            .filter_map(|it| it.report.ok())
            .find(|it| it.index == own.0))
    };
    let Some(before) = own_report()?
        .filter(|it| it.is_ready() && it.role != "primary" && !it.stopping && !it.disk_hangs)
    else {
        return Ok(false);
    };
    match group.hand_over(Some(own), timeout) {
        Ok(_) => {
            tracing::info!("this replica has taken the lead, so that the primaries are spread")
        }
        // A busy group may refuse for a while. That has disturbed nobody.
        Err(error) if own_report()?.is_some_and(|it| it.view == before.view) => {
            return Err(error.into());
        }
        Err(error) => {
            tracing::info!("this replica should lead, so that the primaries are spread: {error}")
        }
    }
    Ok(true)
}
