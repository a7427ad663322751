//! Finds out how many shards a machine has to run, and with whom. It waits for replies, so the supervisor runs it on a thread.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use electrode::Config;
use electrode_config::{of_local_shard, recorded_shards};
use electrode_replica::query::{Answer, Health};

use super::directories::shards_in;
use crate::cluster::listing::{Listing, Source, ask, latest};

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

/// What the cluster demands of a machine.
pub(crate) struct Outlook {
    pub(super) wanted: Wanted,
    /// The shards that haven't formed, if shard 0 tells; each with whether some machine's replica keeps it from that.
    pub(super) unformed: Option<BTreeMap<u16, bool>>,
}

/// Whether a replica of an unformed shard has the state of an earlier group, or waits for other machines than the cluster's.
fn is_blocked(group: &Config, answers: &[Answer]) -> bool {
    let Ok((addresses, _)) = group.resolve_known() else {
        return false;
    };
    let machines = || {
        (0..)
            .zip(addresses.clone())
            .filter(|(_, it)| it.port() != 0)
    };
    let mut reports = answers.iter().filter_map(|it| it.report.as_ref().ok());
    reports.any(|report| {
        let members = report.members().into_iter();
        report.group.is_some()
            || !members
                .map(|(index, address, _)| (index, address))
                .eq(machines())
    })
}

pub(crate) fn look(file: &Config, machine: &Path, timeout: Duration) -> Option<Outlook> {
    let listing = Listing::within(file, timeout);
    let count = listing.count()?;
    // A replica without a quorum may have missed its shard's end, so only a group that serves can object.
    let is_in_use = |shard: u16| {
        let config = of_local_shard(&listing.config, machine, shard);
        let answers = config.map_or(Vec::new(), |config| ask(&config, timeout));
        let health = Health::of(&answers);
        let has_slots = latest(&answers).is_some_and(|it| it.slots > 0 || it.moving.is_some());
        health.serves() && (has_slots || !health.is_healthy())
    };
    let mut surplus = shards_in(machine).into_iter().filter(|it| *it >= count);
    let wanted = match listing.source {
        // The shards' copies may differ for a moment, so only one of them lowers the number.
        Source::Catalog(0) if !surplus.any(is_in_use) => Wanted::Exactly(count),
        Source::Catalog(_) => Wanted::AtLeast(count),
        Source::NoCatalog => Wanted::ByFile(count),
        Source::File if recorded_shards(machine).is_none() => Wanted::ByFile(count),
        Source::File | Source::Replica => return None,
    };
    let unformed = listing.idle.iter().filter(|(_, idle)| idle.is_unformed);
    let unformed = unformed.filter_map(|(shard, idle)| {
        Some((
            *shard,
            is_blocked(&listing.config.of_shard(*shard)?, &idle.answers),
        ))
    });
    let unformed = (listing.source == Source::Catalog(0)).then(|| unformed.collect());
    Some(Outlook { wanted, unformed })
}

/// The file with the cluster's machines, for a shard that is new on one of them. All of its replicas need the same list.
pub(crate) fn with_present_machines(file: Config, index: u8, timeout: Duration) -> Config {
    let listed = Listing::within(&file, timeout).config;
    let own = listed.replicas.get(usize::from(index));
    match own.is_some_and(|it| !it.is_none()) {
        true => listed,
        false => file,
    }
}
