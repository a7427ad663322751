//! A replica's cluster, for its status.

use std::collections::BTreeSet;

use electrode_redis_machine::settings::catalog::Head;
use electrode_redis_machine::settings::ports::Address;
use electrode_replica::{ClusterReport, ShardReport};
use electrode_store::Kv;
use electrode_store::cluster::{Cluster, Phase, Ranges, Shard, Standing};

/// The report of a group with this state, or else with the name and the number in its configuration.
pub(crate) fn report(
    store: &Kv,
    (configured, listed): (Option<&(String, Shard)>, &BTreeSet<Shard>),
    [problem, difference]: [Option<&str>; 2],
) -> Option<ClusterReport> {
    let (state, mut report) = (store.cluster(), ClusterReport::default());
    (report.name, report.shard) = state
        .map(|it| (it.name.clone(), it.shard))
        .or(configured.cloned())?;
    report.problem = problem.map(str::to_owned);
    if let Some(head) = Head::of(store) {
        report.catalog_owner = Some(head.owner);
        report.catalog_revision = Some(head.version.revision);
    }
    let Some(cluster) = state else {
        return Some(report);
    };
    report.joined = cluster.is_member() && !cluster.details.is_superseded;
    report.difference = difference.map(str::to_owned);
    let unlisted = (cluster.details.addresses.iter())
        .filter(|(it, _)| !listed.contains(it) && cluster.peers.contains_key(it));
    report.unlisted = unlisted
        .map(|(shard, addresses)| format!("shard {shard} {addresses}"))
        .collect();
    let slots_of = |shard| {
        if report.joined {
            cluster.map.slots_of(shard).count()
        } else {
            0
        }
    };
    report.slots = slots_of(cluster.shard);
    report.moving = moving(cluster);
    for (shard, profile, is_silent) in cluster.groups() {
        let mut group = ShardReport::default();
        (group.shard, group.slots) = (shard, slots_of(shard));
        let address = |host: &String, port| {
            Address {
                host: host.clone(),
                port,
            }
            .to_string()
        };
        group.primary = profile.nodes.first().map(|it| address(&it.host, it.port));
        group.status = String::from(match profile.standing {
            _ if is_silent => "unreachable",
            Standing::Proposed | Standing::Restored => "joining",
            Standing::Member if profile.nodes.iter().any(|it| it.is_down) => "degraded",
            Standing::Member => "serving",
        });
        if let Some(addresses) = cluster.details.addresses.get(&shard) {
            group.addresses.clone_from(addresses);
        }
        report.shards.push(group);
    }
    Some(report)
}

fn moving(cluster: &Cluster) -> Option<String> {
    let counted = |slots: &Ranges| match slots.count() {
        1 => "1 slot".to_owned(),
        count => format!("{count} slots"),
    };
    let outgoing = cluster.current_move().map(|it| match it.phase {
        Phase::Released => format!("has released {} to shard {}", counted(&it.slots), it.target),
        _ => format!("sends {} to shard {}", counted(&it.slots), it.target),
    });
    let incoming = (cluster.import.iter())
        .map(|it| format!("receives {} from shard {}", counted(&it.slots), it.source));
    outgoing
        .into_iter()
        .chain(incoming)
        .reduce(|one, other| format!("{one}; {other}"))
}
