//! All groups of a cluster, for the commands that cover it.

mod amend;
pub(crate) mod catalog;
mod check;
pub(crate) mod command;
pub(crate) mod lease;
pub(crate) mod listing;
pub(crate) mod memory;
mod moving;
mod plan;
mod resize;
mod settings;
mod shards;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use electrode::{Client, ClientKey, Config};
use electrode_store::cluster::{Op, Report, Shard, SlotMap, Standing};

use electrode_redis_server::cluster::Fetched;
use listing::Listing;

use crate::environment::ShardList;

/// The pause before the groups are asked again whether they agree.
const RETRY: Duration = Duration::from_millis(100);

/// How long [`report_of`] waits.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster doesn't hold still, or isn't the configured one.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unsettled(String);

/// A cluster whose groups agree on the owners of all slots.
pub(crate) struct Cluster {
    pub(crate) groups: BTreeMap<Shard, (Config, Client)>,
    pub(crate) map: SlotMap,
}

/// Whether the configuration has a line `shards`. Commands then cover all of them.
pub(crate) fn shares_machines(config: &Config) -> bool {
    config.cluster.as_ref().is_some_and(|it| it.shares_machines)
}

/// The number of that line.
pub(crate) fn shard_count(config: &Config) -> Option<Shard> {
    config
        .cluster
        .as_ref()
        .filter(|cluster| cluster.shares_machines)?
        .shards
        .len()
        .try_into()
        .ok()
}

/// The groups that a command for one group covers, each with the start of a message about it. A shard that hasn't formed
/// is no group.
pub(crate) fn covered(file: &Config) -> Vec<(String, Config)> {
    groups_of(&Listing::of(file))
}

fn groups_of(listing: &Listing) -> Vec<(String, Config)> {
    match shares_machines(&listing.config) {
        true => all_of(&listing.config)
            .filter(|(shard, _)| !listing.is_unformed(*shard))
            .map(|(shard, config)| (format!("shard {shard}: "), config))
            .collect(),
        false => vec![(String::new(), listing.config.clone())],
    }
}

/// The same for a change. It fails if the cluster has a shard that the line `shards` lacks.
pub(crate) fn all_covered(
    config: &Config,
    key: Option<&ClientKey>,
) -> Result<Vec<(String, Config)>> {
    let listing = Listing::of(config);
    let Listing { config, source, .. } = &listing;
    if shares_machines(config) && !matches!(source, listing::Source::Catalog(_)) {
        let lacking = shard_list(&listing, key)?
            .list()
            .1
            .into_iter()
            .rfind(|it| config.of_shard(*it).is_none());
        if let Some(shard) = lacking {
            bail!(
                "the cluster has a shard {shard}, which the line `shards` lacks: raise its number"
            );
        }
    }
    Ok(groups_of(&listing))
}

pub(crate) fn client(config: &Config, key: Option<&ClientKey>) -> Result<Client> {
    Ok(match key {
        Some(key) => Client::connect_with_key(config, key.clone())?,
        None => Client::connect(config)?,
    })
}

/// A group's report, if it sends one soon.
pub(crate) fn report_of(config: &Config, key: Option<&ClientKey>) -> Option<Report> {
    let client = client(config, key).ok()?.with_deadline(REPORT_TIMEOUT);
    Some(fetch_report(&client).ok()??.report)
}

/// The report of a group, if it has begun to join a cluster.
pub(crate) fn fetch_report(client: &Client) -> Result<Option<Fetched>, electrode::RequestError> {
    let result = smol::block_on(client.read(Op::Report.encode(0, false)))?;
    Ok(Fetched::decode(&result))
}

/// A session in which to ask a cluster for its shards.
pub(crate) fn shard_list(
    Listing { config, .. }: &Listing,
    key: Option<&ClientKey>,
) -> Result<ShardList> {
    ensure!(
        config.cluster.is_some(),
        "the configuration has no `cluster` line"
    );
    ShardList::connect(config, key)
}

/// The configuration of each shard in it.
fn all_of(config: &Config) -> impl Iterator<Item = (Shard, Config)> {
    let shards = config.cluster.iter().flat_map(|it| it.shards.keys());
    shards.filter_map(|it| Some((*it, config.of_shard(*it)?)))
}

impl Cluster {
    /// Asks all groups of the configuration's cluster, which it has to have. It leaves out those that have no slots, and
    /// don't serve.
    pub(crate) fn connect(
        config: &Config,
        key: Option<&ClientKey>,
        timeout: Duration,
    ) -> Result<Cluster> {
        let mut groups = BTreeMap::new();
        for (shard, config) in all_of(&shard_list(&Listing::of(config), key)?.list().0) {
            let client = client(&config, key)?.with_deadline(timeout);
            groups.insert(shard, (config, client));
        }
        let until = Instant::now() + timeout;
        leave_out_idle(&mut groups);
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

/// [`common_map`] fails if one of those gets a slot after all.
fn leave_out_idle(groups: &mut BTreeMap<Shard, (Config, Client)>) {
    let of_member = |client: &Client| {
        let report = fetch_report(&client.clone().with_deadline(REPORT_TIMEOUT))
            .ok()??
            .report;
        Some(report).filter(|report| report.profile.standing == Standing::Member)
    };
    let Some(Report { map, .. }) = groups.values().find_map(|(_, client)| of_member(client)) else {
        return;
    };
    groups.retain(|shard, (_, client)| {
        let stays = map.slots_of(*shard).count() > 0 || of_member(client).is_some();
        if !stays {
            eprintln!("warning: shard {shard} is left out: it has no slots, and doesn't serve");
        }
        stays
    });
}

fn common_map(groups: &BTreeMap<Shard, (Config, Client)>) -> Result<SlotMap> {
    let mut common: Option<SlotMap> = None;
    for (shard, (config, client)) in groups {
        let fetched = fetch_report(client).with_context(|| format!("shard {shard}"))?;
        let report = match fetched.map(|fetched| fetched.report) {
            Some(report) if report.profile.standing == Standing::Member => report,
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
