//! Compares the states of all shards.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use electrode_redis_machine::settings::catalog::LIMITS;
use electrode_replica::query::Health;
use electrode_store::cluster::{CONFLICT, Cluster, Shard, SlotMap, Survey};
use electrode_store::slot::SLOTS;
use indicatif::{HumanBytes, HumanCount};

use super::RETRY;
use super::listing::{self, ask, idle_remedy};
use super::settings::Settings;
use super::shards::Shards;
use crate::admin_request::Failure;
use crate::environment::{Instant, print, sleep};
use crate::status::table::aligned;

/// What all shards report.
pub(super) struct State(pub(super) BTreeMap<Shard, Survey>);

impl State {
    /// Asks the shards one after the other, so a move can make them seem to disagree. It repeats that until
    /// they agree or the time is over, and returns the problems that remain.
    pub(super) fn settled(shards: &Shards) -> Result<(State, Vec<String>)> {
        let until = Instant::now() + shards.timeout;
        loop {
            // A round in which this command was paused may have outlasted the time, and proves nothing.
            let is_last = Instant::now() >= until;
            let surveys = shards
                .numbers()
                .map(|shard| Ok((shard, shards.survey(shard)?)));
            let state = State(surveys.collect::<Result<_>>()?);
            let problems = state.problems(&shards.name);
            let has_lost = state.members().any(|(_, cluster)| cluster.loss().is_some());
            if problems.is_empty() || has_lost || is_last {
                return Ok((state, problems));
            }
            sleep(RETRY);
        }
    }

    /// The shards that have joined.
    pub(super) fn members(&self) -> impl Iterator<Item = (Shard, &Cluster)> {
        let all = self.0.iter();
        all.filter_map(|(shard, survey)| Some((*shard, survey.cluster.as_ref()?)))
            .filter(|(_, cluster)| cluster.is_member())
    }

    /// Whether users, functions and settings belong to the whole cluster.
    pub(super) fn shares(&self) -> bool {
        self.members().any(|(_, cluster)| cluster.details.shares)
    }

    /// The latest claims of those.
    pub(super) fn map(&self) -> Option<SlotMap> {
        let maps = self.members().map(|(_, cluster)| cluster.map.clone());
        maps.reduce(|one, other| one.merged(&other))
    }

    fn problems(&self, name: &str) -> Vec<String> {
        let strangers = self.0.iter().filter_map(|(shard, survey)| match &survey.cluster {
            Some(it) if (&*it.name, it.shard) != (name, *shard) => Some(format!(
                "the addresses of shard {shard} are those of shard {} of the cluster {}: correct the `shard` line",
                it.shard, it.name
            )),
            Some(cluster) if cluster.details.is_superseded => Some(format!(
                "{CONFLICT}the others have accepted another group as shard {shard}: see \"Conflicts\" in docs/cluster.md"
            )),
            Some(cluster) if cluster.is_member() => cluster.loss(),
            _ => Some(format!(
                "shard {shard} hasn't joined the cluster: `electrode status` says why"
            )),
        });
        let mut problems: Vec<_> = strangers.collect();
        problems.extend(self.conflicts());
        if problems.is_empty() {
            problems.extend(self.unserved());
        }
        problems
    }

    /// The first conflict of each pair of shards.
    fn conflicts(&self) -> Vec<String> {
        let members: Vec<_> = self.members().collect();
        let mut conflicts = Vec::new();
        for (place, (first, one)) in members.iter().enumerate() {
            for (second, other) in &members[place + 1..] {
                let finds = |shard: Shard, own: &Cluster, other: &Cluster| {
                    let report = other.report();
                    let conflict = own.foreign(&report).or_else(|| own.tie(&report))?;
                    Some(format!("shard {shard}: {conflict}"))
                };
                conflicts.extend(finds(*first, one, other).or_else(|| finds(*second, other, one)));
            }
        }
        conflicts
    }

    /// The first slot that isn't served by its latest owner alone.
    fn unserved(&self) -> Option<String> {
        let map = self.map()?;
        let maps = self.members().map(|(_, it)| &it.map).chain([&map]);
        let ranges = maps.flat_map(SlotMap::owners);
        let first_slots: BTreeSet<_> = ranges.map(|(slots, _)| *slots.start()).collect();
        first_slots.into_iter().find_map(|slot| {
            let owner = map.owner(slot);
            let serving = self.members().filter(|(shard, it)| it.map.owner(slot) == *shard);
            match serving.map(|(shard, _)| shard).collect::<Vec<_>>()[..] {
                [only] if only == owner => None,
                _ if !self.0.contains_key(&owner) => Some(format!(
                    "shard {owner} has slots, and the configuration lacks it: add its `shard` line"
                )),
                [] => Some(format!(
                    "slot {slot} belongs to shard {owner}, which doesn't serve it: `electrode status` says why"
                )),
                ref serving => Some(format!(
                    "{CONFLICT}slot {slot} belongs to shard {owner}, and is served by {serving:?}: see \"Conflicts\" in \
                     docs/cluster.md"
                )),
            }
        })
    }

    fn table(&self) -> String {
        let mut rows = vec![["SHARD", "SLOTS", "KEYS", "SIZE", "MOVES"].map(str::to_owned)];
        for (shard, survey) in &self.0 {
            let member = survey.cluster.as_ref().filter(|it| it.is_member());
            let count = |count: fn(&Cluster) -> usize| {
                member.map_or("-".into(), |it| count(it).to_string())
            };
            rows.push([
                shard.to_string(),
                count(|it| it.map.slots_of(it.shard).count()),
                HumanCount(survey.keys).to_string(),
                HumanBytes(survey.bytes).to_string(),
                count(|it| it.moves.iter().filter(|one| !one.phase.is_final()).count()),
            ]);
        }
        aligned(&rows)
    }
}

/// The error for these problems, if there are any.
pub(super) fn refuse(problems: &[String]) -> Result<(), Failure> {
    match problems {
        [] => Ok(()),
        _ => Err(Failure::Refused(problems.join("\n"))),
    }
}

/// Fails if one of these shards reports that writes may be lost. The report would go with the shard.
pub(super) fn refuse_unconfirmed_loss(
    shards: &Shards,
    leaving: impl IntoIterator<Item = Shard>,
) -> Result<(), Failure> {
    /// A shard that is between two views, or answers late, shows no such report. One that stays down may still leave.
    const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
    let began = Instant::now();
    let reports = leaving.into_iter().filter_map(|shard| {
        let config = shards.config.of_shard(shard)?;
        let health = loop {
            let health = Health::of(&ask(&config, listing::TIMEOUT));
            let is_late = began.elapsed() >= STATUS_TIMEOUT.min(shards.timeout);
            if health.serves() || shards.idle.contains(&shard) || is_late {
                break health;
            }
            sleep(RETRY);
        };
        (health.serves() && !health.is_healthy())
            .then(|| format!("shard {shard} can't leave before its loss is confirmed: {health}"))
    });
    refuse(&reports.collect::<Vec<_>>())
}

/// `electrode cluster check`.
pub(super) fn run(connect: impl Fn() -> Result<Shards>) -> Result<String> {
    let (began, mut shards) = (Instant::now(), connect()?);
    while !shards.idle.is_empty() && began.elapsed() < shards.timeout {
        sleep(RETRY);
        shards = connect()?;
    }
    let shards = &shards;
    let (state, mut problems) = State::settled(shards)?;
    let idle = shards.idle.iter();
    problems.extend(idle.map(|shard| format!("shard {shard}: {}", idle_remedy(*shard))));
    print(state.table().as_bytes())?;
    refuse(&problems)?;
    let mut text = String::from("\n");
    match differences(shards) {
        Ok(lines) => text.extend(lines.iter().map(|line| format!("warning: {line}\n"))),
        Err(error) => {
            eprintln!("warning: users, functions and settings weren't compared: {error:#}")
        }
    }
    let all: Vec<_> = shards
        .numbers()
        .filter_map(|shard| Some((shard, limits(shards, shard).ok()?)))
        .collect();
    if all.iter().any(|(_, limits)| *limits != all[0].1) {
        text.extend(
            all.iter()
                .map(|(shard, limits)| format!("note: shard {shard} has {limits}\n")),
        );
    }
    text += &super::catalog::describe(shards)?;
    let _ = writeln!(
        text,
        "cluster {}: each of the {SLOTS} slots has one owner",
        shards.name
    );
    Ok(text)
}

/// A shard's limits of memory, in words.
fn limits(shards: &Shards, shard: Shard) -> Result<String> {
    let settings = shards.run(shard, &[b"config", b"get"])?;
    let limits = settings
        .as_chunks()
        .0
        .iter()
        .filter(|[name, _]| LIMITS.iter().any(|limit| limit.as_bytes() == name));
    Ok(limits
        .map(|[name, value]| format!("{} {}", name.escape_ascii(), value.escape_ascii()))
        .collect::<Vec<_>>()
        .join(" and "))
}

/// How the shards' users, functions and settings differ from those of the first.
pub(super) fn differences(shards: &Shards) -> Result<Vec<String>> {
    let all = shards
        .numbers()
        .map(|shard| Ok((shard, Settings::of(shards, shard)?)));
    let all = all.collect::<Result<Vec<_>>>()?;
    let (first, reference) = &all[0];
    let lines = all.iter().filter_map(|(shard, settings)| {
        let what = settings.difference(reference)?;
        Some(format!("shards {first} and {shard} differ in {what}"))
    });
    Ok(lines.collect())
}
