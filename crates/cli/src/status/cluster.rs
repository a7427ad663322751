//! The groups of a cluster, each as its own replicas report it.

use std::fmt::Write as _;
use std::time::Duration;

use electrode_config::Config;
use electrode_replica::ClusterReport;
use electrode_replica::query::{Answer, Health};
use electrode_store::cluster::ProblemKind;
use serde_json::{Value, json};

use super::Verdict;
use super::table::aligned;
use crate::cluster::listing::{Listing, idle_remedy, latest};
use crate::environment::concurrently;

/// A group's state.
pub(super) struct Group {
    shard: u16,
    is_healthy: bool,
    /// That of its replicas, whether it has joined or not.
    verdict: Verdict,
    /// Whether it serves, and only waits for the confirmation of a loss.
    reports_loss: bool,
    /// Whether the cluster knows no group under its number, and none serves.
    is_unformed: bool,
    summary: String,
    /// Its primary's report, or else another replica's.
    report: Option<ClusterReport>,
}

impl Group {
    fn of(shard: u16, answers: &[Answer]) -> Group {
        let health = Health::of(answers);
        let report = latest(answers).cloned();
        Group {
            shard,
            is_unformed: false,
            verdict: Verdict::of(&health),
            reports_loss: health.serves() && !health.is_healthy(),
            is_healthy: health.is_healthy()
                && !health.has_diverged()
                && report
                    .as_ref()
                    .is_some_and(|it| it.joined && it.shard == shard),
            summary: health.to_string(),
            report,
        }
    }
}

/// Whether the groups disagree about the owner of a slot.
fn has_conflict(groups: &[Group]) -> bool {
    let mut problems = (groups.iter()).filter_map(|it| it.report.as_ref()?.problem.as_ref());
    problems.any(|problem| ProblemKind::of(problem) == ProblemKind::Conflict)
}

/// The worst state among the cluster's shards. A file with `shard` lines may have groups that it doesn't list.
pub(super) fn verdict(config: &Config, groups: &[Group]) -> Verdict {
    let is_listed = |group: &&Group| {
        let mut members = groups
            .iter()
            .filter_map(|other| other.report.as_ref())
            .filter(|report| report.joined);
        groups.len() > 1 && crate::cluster::shares_machines(config)
            || members.any(|report| {
                report.shards.is_empty()
                    || report.shards.iter().any(|other| other.shard == group.shard)
            })
    };
    let each = groups
        .iter()
        .filter(is_listed)
        .map(|group| match &group.report {
            _ if group.is_unformed => Verdict::NeedsOperator,
            Some(report) if report.joined && report.shard == group.shard => group.verdict,
            _ => Verdict::Down,
        });
    each.chain(has_conflict(groups).then_some(Verdict::NeedsOperator))
        .max()
        .unwrap_or(Verdict::Healthy)
}

fn with_unlisted(listing: &Listing, own: &[Answer]) -> Config {
    let mut config = listing.config.clone();
    let reports = own
        .iter()
        .filter_map(|it| it.report.as_ref().ok()?.cluster.as_ref());
    (reports.flat_map(|it| &it.unlisted)).for_each(|line| config.add_shards(line));
    config
}

/// A line about the shards that an interrupted command has removed, if the others still know some.
pub(super) fn note_removed(listing: &Listing, own: &[Answer]) -> Option<String> {
    let (config, count) = (with_unlisted(listing, own), listing.count()?);
    let mut shards = config.cluster.as_ref()?.shards.keys();
    let shard = shards.find(|it| listing.has_removed(&config, **it))?;
    Some(format!(
        "shard {shard} was removed, and the others still ask for it: `electrode cluster remove {count}` ends that\n"
    ))
}

/// Asks the other groups at once. `own` are the answers of the configuration's group.
pub(super) fn ask(listing: &Listing, own: &[Answer], timeout: Duration) -> Vec<Group> {
    let config = with_unlisted(listing, own);
    let ask = |shard: u16| {
        let other = config.of_shard(shard).expect("it is listed");
        super::ask_configured(&other, timeout)
    };
    let Some(cluster) = &config.cluster else {
        return Vec::new();
    };
    let shards = cluster.shards.keys().copied();
    concurrently(
        shards.filter(|it| !listing.has_removed(&config, *it)),
        |shard| match (shard != cluster.own).then(|| ask(shard)) {
            None => Group::of(shard, own),
            Some(Ok(answers)) => Group {
                is_unformed: listing.is_unformed(shard),
                ..Group::of(shard, &answers)
            },
            Some(Err(error)) => Group {
                shard,
                is_healthy: false,
                verdict: Verdict::Down,
                reports_loss: false,
                is_unformed: false,
                summary: format!("{error:#}"),
                report: None,
            },
        },
    )
}

pub(super) fn render(name: &str, groups: &[Group]) -> String {
    let mut rows = vec![["SHARD", "SLOTS", "STATE"].map(str::to_owned)];
    let mut details = String::new();
    for Group {
        shard,
        summary,
        report,
        is_unformed,
        ..
    } in groups
    {
        let slots = report.as_ref().filter(|it| it.joined);
        rows.push([
            shard.to_string(),
            slots.map_or("-".into(), |it| it.slots.to_string()),
            summary.clone(),
        ]);
        let notes = report.iter().flat_map(|it| {
            let other = ((&*it.name, it.shard) != (name, *shard))
                .then(|| format!("it is shard {} of the cluster {}", it.shard, it.name));
            let joining =
                (!it.joined && it.problem.is_none()).then(|| "it hasn't joined yet".to_owned());
            [
                other,
                joining,
                it.problem.clone(),
                it.difference.clone(),
                it.moving.clone(),
            ]
        });
        for note in notes
            .chain([is_unformed.then(|| idle_remedy(*shard))])
            .flatten()
        {
            let _ = writeln!(details, "  {shard}: {note}");
        }
    }
    let serving = groups
        .iter()
        .filter(|it| it.is_healthy || it.reports_loss)
        .count();
    let conflict = match has_conflict(groups) {
        true => ", and their slot maps CONFLICT",
        false => "",
    };
    format!(
        "\n{}{details}\ncluster {name}: {serving} of {} shards serve{conflict}\n",
        aligned(&rows),
        groups.len()
    )
}

pub(super) fn as_json(name: &str, groups: &[Group]) -> Value {
    let row = |it: &Group| {
        let report = it.report.as_ref();
        json!({
            "shard": it.shard,
            "healthy": it.is_healthy,
            "summary": it.summary,
            "slots": report.filter(|it| it.joined).map(|it| it.slots),
            "moving": report.and_then(|it| it.moving.as_ref()),
            "difference": report.and_then(|it| it.difference.as_ref()),
            "problem": report.and_then(|it| it.problem.as_ref()),
        })
    };
    json!({
        "name": name,
        "healthy": groups.iter().all(|it| it.is_healthy) && !has_conflict(groups),
        "shards": groups.iter().map(row).collect::<Vec<_>>(),
    })
}
