//! The shards and machines of a line `shards`, as the cluster lists them. The machines are the members of shard 0. The file
//! has only the number to start with, and helps to find the cluster. This uses status requests, so it needs no key.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use electrode::Config;
use electrode_config::{with_machines, with_shards};
use electrode_replica::ClusterReport;
use electrode_replica::key_files::status_key;
use electrode_replica::query::{Answer, Health};
use electrode_store::cluster::Shard;

use super::shard_count;
use crate::environment::{ask_group, concurrently};

/// How long a shard may take to reply, unless the command has a timeout for that.
pub(super) const TIMEOUT: Duration = Duration::from_millis(500);

/// So many shards are asked in turn. They share their machines, so a further one is unlikely to reply.
const ASKED: Shard = 3;

/// Where a listing has its number from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The catalog at this shard's present primary.
    Catalog(Shard),
    /// The file, and the shards that have slots.
    NoCatalog,
    /// The shards that some replica knows.
    Replica,
    /// No member has replied, or there is no line `shards`.
    File,
}

pub(crate) struct Listing {
    /// The file with the cluster's number and machines.
    pub(crate) config: Config,
    pub(crate) source: Source,
    /// The shards that have no slots, and don't serve. Only a catalog tells.
    pub(crate) idle: BTreeMap<Shard, Idle>,
}

pub(crate) struct Idle {
    /// Whether the cluster knows no group under its number: none has formed, or the others have forgotten it.
    pub(crate) is_unformed: bool,
    pub(crate) answers: Vec<Answer>,
}

/// Index and address of each replica that was asked.
pub(crate) fn members(answers: &[Answer]) -> Vec<(usize, SocketAddr)> {
    let each = answers.iter();
    each.filter_map(|answer| Some((answer.index, answer.address.parse().ok()?)))
        .collect()
}

/// What the most recent replica among these reports of its cluster.
pub(crate) fn latest(answers: &[Answer]) -> Option<&ClusterReport> {
    let reports = answers.iter().filter_map(|it| it.report.as_ref().ok());
    let latest = reports.max_by_key(|it| (it.epoch, it.view, it.role == "primary"));
    latest?.cluster.as_ref()
}

/// Asks the shards to which this report gives no slots.
fn idle(config: &Config, report: &ClusterReport, timeout: Duration) -> BTreeMap<Shard, Idle> {
    let listed = |shard: Shard| report.shards.iter().find(|other| other.shard == shard);
    // A report with too many shards lists none.
    let count = shard_count(config).filter(|_| !report.shards.is_empty());
    let empty =
        (0..count.unwrap_or(0)).filter(|shard| listed(*shard).is_none_or(|it| it.slots == 0));
    let look = |shard: Shard| {
        let answers = ask(&config.of_shard(shard)?, timeout);
        let is_unformed = listed(shard).is_none();
        (!Health::of(&answers).serves()).then_some((
            shard,
            Idle {
                is_unformed,
                answers,
            },
        ))
    };
    concurrently(empty, look).into_iter().flatten().collect()
}

/// The status of a group's replicas; none if they can't be asked.
pub(crate) fn ask(config: &Config, timeout: Duration) -> Vec<Answer> {
    let addresses = config.resolve_known().ok();
    addresses
        .and_then(|(addresses, _)| ask_group(&addresses, status_key(config).as_ref(), timeout).ok())
        .unwrap_or_default()
}

fn count_at(file: &Config, shard: Shard, answers: &[Answer]) -> Option<(Shard, Source)> {
    let mut reports = answers.iter().filter_map(|it| it.report.as_ref().ok());
    let is_converting = shard == 0 && reports.any(|it| it.is_ready() && it.cluster.is_none());
    let name = &file.cluster.as_ref()?.name;
    let Some(cluster) = latest(answers)
        .filter(|cluster| cluster.joined && (&cluster.name, cluster.shard) == (name, shard))
    else {
        return is_converting.then_some((1, Source::Replica));
    };
    let known = (1..)
        .zip(&cluster.shards)
        .take_while(|(count, other)| other.shard + 1 == *count);
    match (
        cluster.catalog_owner,
        cluster.shard_count.filter(|_| Health::of(answers).serves()),
    ) {
        (Some(_), Some(count)) => Some((count, Source::Catalog(shard))),
        (Some(_), None) => Some((known.last()?.0, Source::Replica)),
        // It may be replaying its log. A replica of 0.4.0 reports neither number.
        (None, None) if cluster.most_shards.is_some() => None,
        (None, needed) => Some((shard_count(file).max(needed)?, Source::NoCatalog)),
    }
}

impl Listing {
    pub(crate) fn of(file: &Config) -> Listing {
        Listing::within(file, TIMEOUT)
    }

    pub(crate) fn within(file: &Config, timeout: Duration) -> Listing {
        let mut listing = Listing {
            config: file.clone(),
            source: Source::File,
            idle: BTreeMap::new(),
        };
        for shard in 0..ASKED {
            // The cluster may have grown beyond the file, whose shards may all be down.
            let grown = (listing.count()).and_then(|it| with_shards(file, it.max(shard + 1)).ok());
            let Some(group) = grown.and_then(|grown| grown.of_shard(shard)) else {
                break;
            };
            let answers = ask(&group, timeout);
            if let Some((count, source)) = count_at(&listing.config, shard, &answers)
                && let Ok(config) = with_shards(file, count)
            {
                (listing.config, listing.source) = (config, source);
            }
            if listing.source == Source::Catalog(0)
                && let Ok(config) = with_machines(&listing.config, &members(&answers))
            {
                listing.config = config;
            }
            match (listing.source, latest(&answers)) {
                (Source::Catalog(_), Some(report)) => {
                    listing.idle = idle(&listing.config, report, timeout);
                    break;
                }
                (Source::NoCatalog, _) => break,
                _ => {}
            }
        }
        listing
    }

    pub(crate) fn is_unformed(&self, shard: Shard) -> bool {
        self.idle.get(&shard).is_some_and(|idle| idle.is_unformed)
    }

    /// Whether a shard that others still know ran on these machines, and is beyond their number. `whole` has its addresses.
    pub(crate) fn has_removed(&self, whole: &Config, shard: Shard) -> bool {
        let is_beyond = matches!(self.source, Source::Catalog(_)) && Some(shard) >= self.count();
        let local = with_shards(&self.config, shard + 1)
            .ok()
            .filter(|_| is_beyond);
        let both = local
            .and_then(|it| it.of_shard(shard))
            .zip(whole.of_shard(shard));
        both.is_some_and(|(local, listed)| {
            (local.replicas.iter())
                .any(|replica| !replica.is_none() && listed.replicas.contains(replica))
        })
    }

    pub(crate) fn count(&self) -> Option<Shard> {
        shard_count(&self.config)
    }

    /// A group that serves, for a request that any shard takes.
    pub(crate) fn any_group(self) -> Config {
        match self.source {
            Source::Catalog(shard) => self.config.of_shard(shard).unwrap_or(self.config),
            _ => self.config,
        }
    }
}

/// What an operator can do about a shard that has no slots, and doesn't serve.
pub(crate) fn idle_remedy(shard: Shard) -> String {
    format!(
        "it has no slots, and doesn't serve. When all machines are up, `electrode cluster add {shard}` gives it some; `electrode \
         cluster resize {shard}` removes it, with all later shards"
    )
}
