//! The line `shards`: each shard of a machine has ports and a state directory of its own.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use electrode::Config;
use electrode_config::{MOST_PER_MACHINE, of_local_shard, recorded_shards};
use electrode_replica::inspect::promises;
use electrode_replica::saved::has_state;

use super::Replica;
use super::directories::{RESTORING, convert, directory, is_converting};
use super::shard_count::with_present_machines;
use super::supervisor::look_timeout;
use crate::arguments::config_path;
use crate::cluster::{shard_count, shares_machines};

/// The state directory of the machine, in the process of one shard.
pub(super) fn machine_of(arguments: &Replica) -> PathBuf {
    arguments
        .state_dir()
        .parent()
        .map(Path::to_owned)
        .unwrap_or_default()
}

/// The configuration of the group that a process runs.
pub(super) fn of_shard(config: Config, machine: &Path, shard: Option<u16>) -> Result<Config> {
    let Some(shard) = shard else {
        return Ok(config);
    };
    ensure!(
        shares_machines(&config),
        "--shard needs a line `shards` in the configuration"
    );
    of_local_shard(&config, machine, shard).with_context(|| {
        format!(
            "--shard {shard}: the ports of the `replica` lines don't suffice for so many shards"
        )
    })
}

/// The file with which a process starts.
pub(super) fn file_at_start(file: Config, arguments: &Replica) -> Config {
    let (first, own) = (directory(&machine_of(arguments), 0), arguments.state_dir());
    if arguments.shard.is_none() || promises(&own).is_some() || promises(&first).is_none() {
        return file;
    }
    with_present_machines(file, arguments.index, look_timeout(arguments))
}

/// The number of a line `shards`, if the ports suffice for it.
pub(super) fn count(arguments: &Replica, config: &Config) -> Result<Option<u16>> {
    let count = shard_count(config);
    count.map_or(Ok(()), |count| check_ports(arguments, config, count))?;
    Ok(count)
}

/// The most shards for which the ports suffice. `config` and `arguments` are those of one shard.
pub(super) fn most(arguments: &Replica, config: &Config) -> Option<u16> {
    arguments.shard?;
    (1..=MOST_PER_MACHINE)
        .take_while(|count| check_ports(arguments, config, *count).is_ok())
        .last()
}

pub(super) fn check_ports(arguments: &Replica, config: &Config, count: u16) -> Result<()> {
    let own = config.replicas.get(usize::from(arguments.index));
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
    Ok(())
}

/// Returns the number of the line `shards`, if this process has to start the shards. With `--shard` it makes the arguments that shard's.
pub(super) fn prepare(arguments: &mut Replica) -> Result<Option<u16>> {
    // The replica's own checks report that.
    let (Ok(config), state_dir) = (
        Config::load(config_path(arguments.config.clone())),
        arguments.state_dir(),
    ) else {
        return Ok(None);
    };
    let (name, first) = (state_dir.display(), directory(&state_dir, 0));
    let own = arguments.shard.map(|shard| directory(&state_dir, shard));
    for directory in own.iter().chain([&state_dir]) {
        ensure!(
            !directory.join(RESTORING).exists(),
            "a restore into {} was interrupted: repeat that command",
            directory.display()
        );
    }
    let count = count(arguments, &config)?;
    match count {
        Some(_) if has_state(&state_dir) || is_converting(&state_dir) => {
            // A wrong flag must leave the directory as it is.
            super::resp::ServerOptions::new(arguments)?;
            ensure!(
                arguments.resp.is_some(),
                "the configuration has a `cluster` line, which needs --resp"
            );
            ensure!(
                arguments.shard.is_none(),
                "{name} has the state of one group: start once without --shard, which converts it"
            );
            convert(&state_dir)?;
        }
        None if is_converting(&state_dir) => bail!(
            "the conversion of {name} was interrupted: start with the line `shards` again, which completes it"
        ),
        None if arguments.shard.is_none() && has_state(&first) && !has_state(&state_dir) => bail!(
            "{name} has the states of several shards, and the configuration has no line `shards`: add it, or give \
             --state-dir the directory of one shard"
        ),
        _ => {}
    }
    let known = count.max(recorded_shards(&state_dir));
    of_shard(config, &state_dir, arguments.shard)?;
    let Some(shard) = arguments.shard else {
        return Ok(count);
    };
    let is_supervised = super::supervisor::end_with_it()?;
    ensure!(
        is_supervised || Some(shard) < known,
        "--shard {shard}: the line `shards` has fewer, counted from 0"
    );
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
