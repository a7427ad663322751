//! The shards of a line `shards`, as the cluster lists them. The file has only the number to start with. This uses status
//! requests, so it needs no key.

use std::time::Duration;

use electrode::Config;
use electrode_config::with_shards;
use electrode_replica::query::{Answer, Health, ask_group};
use electrode_store::cluster::Shard;

use super::shard_count;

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
    /// The file with the cluster's number.
    pub(crate) config: Config,
    pub(crate) source: Source,
}

/// The status of a group's replicas; none if they can't be asked.
pub(crate) fn ask(config: &Config, timeout: Duration) -> Vec<Answer> {
    let addresses = config.resolve_known().ok();
    addresses
        .and_then(|(addresses, _)| ask_group(&addresses, timeout).ok())
        .unwrap_or_default()
}

fn count_at(file: &Config, shard: Shard, timeout: Duration) -> Option<(Shard, Source)> {
    // The cluster may have grown beyond the file, whose shards may all be down.
    let grown = with_shards(file, shard_count(file)?.max(shard + 1)).ok()?;
    let answers = ask(&grown.of_shard(shard)?, timeout);
    let reports = answers
        .iter()
        .filter_map(|answer| answer.report.as_ref().ok());
    let is_converting = shard == 0
        && reports
            .clone()
            .any(|report| report.is_ready() && report.cluster.is_none());
    let latest =
        reports.max_by_key(|report| (report.epoch, report.view, report.role == "primary"))?;
    let name = &file.cluster.as_ref()?.name;
    let Some(cluster) = latest
        .cluster
        .as_ref()
        .filter(|cluster| cluster.joined && (&cluster.name, cluster.shard) == (name, shard))
    else {
        return is_converting.then_some((1, Source::Replica));
    };
    let known = (1..)
        .zip(&cluster.shards)
        .take_while(|(count, other)| other.shard + 1 == *count);
    match (
        cluster.catalog_owner,
        cluster
            .shard_count
            .filter(|_| Health::of(&answers).serves()),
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
        };
        for shard in (0..ASKED).filter(|_| shard_count(file).is_some()) {
            if let Some((count, source)) = count_at(&listing.config, shard, timeout)
                && let Ok(config) = with_shards(file, count)
            {
                listing = Listing { config, source };
            }
            if matches!(listing.source, Source::Catalog(_) | Source::NoCatalog) {
                break;
            }
        }
        listing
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
