//! Finds out how many shards a machine has to run. It waits for replies, so the supervisor runs it on a thread.

use std::path::Path;
use std::time::Duration;

use electrode::Config;
use electrode_config::{of_local_shard, recorded_shards};

use super::directories::shards_in;
use crate::cluster::listing::{Listing, Source, ask};

/// What the supervisor has to do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Wanted {
    /// It runs so many shards, records that, and retires all others.
    Exactly(u16),
    /// It runs and records at least so many.
    AtLeast(u16),
    /// The same without a record, since the cluster has no catalog.
    ByFile(u16),
}

pub(super) fn look(file: &Config, machine: &Path, timeout: Duration) -> Option<Wanted> {
    let listing = Listing::within(file, timeout);
    let count = listing.count()?;
    let is_empty = |shard: u16| {
        of_local_shard(file, machine, shard).is_some_and(|config| {
            let mut reports = ask(&config, timeout)
                .into_iter()
                .filter_map(|answer| answer.report.ok()?.cluster);
            reports.all(|report| report.slots == 0 && report.moving.is_none())
        })
    };
    let surplus = || {
        shards_in(machine)
            .into_iter()
            .filter(|shard| *shard >= count)
    };
    match listing.source {
        // The shards' copies may differ for a moment, so only one of them lowers the number.
        Source::Catalog(0) if surplus().all(is_empty) => Some(Wanted::Exactly(count)),
        Source::Catalog(_) => Some(Wanted::AtLeast(count)),
        Source::NoCatalog => Some(Wanted::ByFile(count)),
        Source::File if recorded_shards(machine).is_none() => Some(Wanted::ByFile(count)),
        Source::File | Source::Replica => None,
    }
}
