//! All groups of a cluster, for the commands that cover it.

mod check;
pub(crate) mod command;
mod moving;
mod plan;
mod settings;
mod shards;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use electrode::{Client, ClientKey, Config};
use electrode_store::cluster::{Op, Reply, Shard, SlotMap};

/// The pause before the groups are asked again whether they agree.
const RETRY: Duration = Duration::from_millis(100);

/// The cluster doesn't hold still, or isn't the configured one.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unsettled(String);

/// A cluster whose groups agree on the owners of all slots.
pub(crate) struct Cluster {
    pub(crate) groups: BTreeMap<Shard, (Config, Client)>,
    pub(crate) map: SlotMap,
}

impl Cluster {
    /// Asks all groups of the configuration's cluster, which it has to have.
    pub(crate) fn connect(
        config: &Config,
        key: Option<&ClientKey>,
        timeout: Duration,
    ) -> Result<Cluster> {
        let configured = config
            .cluster
            .as_ref()
            .context("the configuration has no `cluster` line")?;
        let mut groups = BTreeMap::new();
        for (shard, config) in configured
            .shards
            .keys()
            .filter_map(|it| Some((*it, config.of_shard(*it)?)))
        {
            let client = match key {
                Some(key) => Client::connect_with_key(&config, key.clone())?,
                None => Client::connect(&config)?,
            };
            groups.insert(shard, (config, client.with_deadline(timeout)));
        }
        let until = Instant::now() + timeout;
        loop {
            match common_map(&groups) {
                Err(error) if error.is::<Unsettled>() && Instant::now() < until => {
                    std::thread::sleep(RETRY)
                }
                map => return Ok(Cluster { map: map?, groups }),
            }
        }
    }

    /// Fails if a slot has changed its owner since.
    pub(crate) fn confirm(&self) -> Result<()> {
        let moved = || {
            Unsettled(
                "slots have moved meanwhile: repeat the command when the moves have ended".into(),
            )
        };
        match common_map(&self.groups) {
            Ok(map) if map == self.map => Ok(()),
            Err(error) if !error.is::<Unsettled>() => Err(error),
            _ => Err(moved().into()),
        }
    }
}

fn common_map(groups: &BTreeMap<Shard, (Config, Client)>) -> Result<SlotMap> {
    let mut common: Option<SlotMap> = None;
    for (shard, (config, client)) in groups {
        let result = smol::block_on(client.read(Op::Report.encode(0, false)));
        let report = match Reply::decode(&result.with_context(|| format!("shard {shard}"))?) {
            Reply::Report(Some(it))
                if it.profile.standing == electrode_store::cluster::Standing::Member =>
            {
                it
            }
            _ => bail!(Unsettled(format!(
                "shard {shard} hasn't joined the cluster: see `electrode status`"
            ))),
        };
        let (name, found) = (
            config.cluster.as_ref().map(|it| &it.name),
            (&report.name, report.shard),
        );
        ensure!(
            (name, *shard) == (Some(found.0), found.1),
            "the addresses of shard {shard} are those of shard {} of the cluster {}: correct the `shard` line",
            found.1,
            found.0
        );
        if let Some((_, owner)) = report
            .map
            .owners()
            .iter()
            .find(|it| !groups.contains_key(&it.1))
        {
            bail!("shard {owner} has slots, and the configuration lacks it: add its `shard` line");
        }
        let is_common = *common.get_or_insert_with(|| report.map.clone()) == report.map;
        ensure!(
            is_common,
            Unsettled("slots are moving: repeat the command when that has ended".into())
        );
    }
    common.context("the cluster has no group")
}

/// The exit code for an error of these functions.
pub(crate) fn exit_code(error: &anyhow::Error) -> Option<std::process::ExitCode> {
    match error {
        _ if error.is::<Unsettled>() => Some(1.into()),
        _ if error.is::<electrode::RequestError>() => Some(3.into()),
        _ => None,
    }
}
