//! The line `shards`: each shard of a machine has ports and a state directory of its own.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use electrode::Config;
use electrode_replica::saved::has_state;

use super::Replica;
use crate::arguments::config_path;
use crate::cluster::shares_machines;

/// The state directory of a shard, below that of its machine.
pub(crate) fn directory(machine: &Path, shard: u16) -> PathBuf {
    machine.join(format!("shard-{shard}"))
}

/// The configuration of the group that a process runs.
pub(super) fn of_shard(config: Config, shard: Option<u16>) -> Result<Config> {
    let Some(shard) = shard else {
        return Ok(config);
    };
    ensure!(
        shares_machines(&config),
        "--shard needs a line `shards` in the configuration"
    );
    (config.of_shard(shard))
        .with_context(|| format!("--shard {shard}: the line `shards` has fewer, counted from 0"))
}

/// The number of a line `shards`, if the ports suffice for it.
pub(super) fn count(arguments: &Replica, config: &Config) -> Result<Option<u16>> {
    let Some(cluster) = config.cluster.as_ref().filter(|it| it.shares_machines) else {
        return Ok(None);
    };
    let (count, own) = (
        u16::try_from(cluster.shards.len())?,
        config.replicas.get(usize::from(arguments.index)),
    );
    let ports = [
        ("the `replica` line", own.map(|it| it.port)),
        ("--resp", arguments.resp.map(|it| it.port())),
        (
            "--resp-sentinel",
            arguments.resp_sentinel.map(|it| it.port()),
        ),
        ("--http", arguments.http.map(|it| it.port())),
    ];
    let ports: Vec<_> = ports
        .into_iter()
        .filter_map(|(name, port)| Some((name, port.filter(|it| *it != 0)?)))
        .collect();
    for (at, (name, port)) in ports.iter().enumerate() {
        ensure!(
            port.checked_add(count - 1).is_some(),
            "{count} shards need {count} ports from that of {name} on: lower it"
        );
        if let Some((other, _)) = ports[..at]
            .iter()
            .find(|(_, it)| it != port && it.abs_diff(*port) < count)
        {
            bail!(
                "{count} shards need the ports of {other} and {name} to be {count} or more apart"
            );
        }
    }
    Ok(Some(count))
}

/// Returns the number of shards, if this process has to start them. With `--shard` it makes the arguments that shard's.
pub(super) fn prepare(arguments: &mut Replica) -> Result<Option<u16>> {
    // The replica's own checks report that.
    let (Ok(config), state_dir) = (
        Config::load(config_path(arguments.config.clone())),
        arguments.state_dir(),
    ) else {
        return Ok(None);
    };
    let (name, first) = (state_dir.display(), directory(&state_dir, 0));
    let count = count(arguments, &config)?;
    match count {
        Some(_) if has_state(&state_dir) => bail!(
            "{name} has the state of one group, and the configuration has a line `shards`: remove that line, or see \
             \"Convert a group\" in docs/cluster.md"
        ),
        None if arguments.shard.is_none() && has_state(&first) && !has_state(&state_dir) => bail!(
            "{name} has the states of several shards, and the configuration has no line `shards`: add it, or give \
             --state-dir the directory of one shard"
        ),
        _ => {}
    }
    of_shard(config, arguments.shard)?;
    let Some(shard) = arguments.shard else {
        return Ok(count);
    };
    super::supervisor::end_with_it()?;
    let raise = |address: &mut SocketAddr| {
        address.set_port(address.port() + if address.port() == 0 { 0 } else { shard })
    };
    [
        &mut arguments.resp,
        &mut arguments.resp_sentinel,
        &mut arguments.http,
    ]
    .into_iter()
    .flatten()
    .for_each(raise);
    for announced in [
        &mut arguments.resp_announce,
        &mut arguments.resp_sentinel_announce,
    ]
    .into_iter()
    .flatten()
    {
        *announced = announced
            .raised(shard)
            .context("an announced port is too high for this shard: lower it")?;
    }
    arguments.state_dir = Some(directory(&state_dir, shard));
    Ok(None)
}
