//! The limits of memory while the number of shards changes. The machines must hold the shards, and the shards the data.
//! So a limit rises before slots move, and falls afterwards.

use std::fmt;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use electrode_redis_machine::settings::{self, LEAST_MEMORY_MIB};
use electrode_replica::query::Answer;
use electrode_store::cluster::{Shard, Survey};
use electrode_store::settings::{MEMORY_LIMIT, POLICY, QUOTA, footprint_within};
use indicatif::HumanBytes;

use super::moving::report;
use super::shards::Shards;
use crate::admin_request::{Failure, Group};

/// The value of a limit that isn't set, for comparisons.
const UNLIMITED: u64 = u64::MAX;

/// The highest memory limit for each of so many shards on a machine. A replica can exceed its limit by a quarter.
pub(crate) fn highest_limit(machine_bytes: u64, shards: u64) -> u64 {
    machine_bytes / 5 * 4 / shards
}

/// The bytes of `--memory-limit`; 0 is no limit.
pub(super) fn parse_limit(text: &str) -> Result<u64> {
    let setting = settings::find(MEMORY_LIMIT.as_bytes()).expect("it is a setting");
    let value = setting.value(text.as_bytes());
    let value =
        value.map_err(|_| anyhow!("--memory-limit {text}: expected {}", setting.expected))?;
    Ok(value.parse()?)
}

fn or_unlimited(bytes: u64) -> u64 {
    if bytes == 0 { UNLIMITED } else { bytes }
}

/// A limit as `--memory-limit` takes it.
fn as_argument(limit: u64) -> String {
    match limit {
        UNLIMITED => "0".into(),
        _ if limit.is_multiple_of(1 << 20) => format!("{}mb", limit >> 20),
        _ => limit.to_string(),
    }
}

/// The limits of each shard, in bytes.
pub(super) struct Memory<'a> {
    group: &'a Group<'a>,
    present: u64,
    /// `--memory-limit`.
    given: Option<u64>,
    quota: u64,
    /// Whether the policy evicts any key at a limit.
    is_cache: bool,
}

impl<'a> Memory<'a> {
    pub(super) fn of(group: &'a Group<'a>, given: Option<u64>) -> Result<Memory<'a>> {
        let settings = group.run(&[b"config", b"get"])?;
        let setting = |wanted: &str| {
            let mut pairs = settings.as_chunks().0.iter();
            let pair = pairs.find(|[name, _]| name == wanted);
            pair.map(|[_, value]| value)
                .with_context(|| format!("the cluster reports no {wanted}"))
        };
        Ok(Memory {
            group,
            present: or_unlimited(setting(MEMORY_LIMIT)?.parse()?),
            given: given.map(or_unlimited),
            quota: or_unlimited(setting(QUOTA)?.parse()?),
            is_cache: setting(POLICY)?.starts_with("allkeys"),
        })
    }

    fn wanted(&self) -> u64 {
        self.given.unwrap_or(self.present)
    }

    /// Fails if the smallest machine can't hold the new number of shards. An operator who gives the limit only gets a warning.
    pub(super) fn check_machines(
        &self,
        answers: &[Answer],
        (present, count): (Shard, Shard),
    ) -> Result<()> {
        let machines = answers.iter().filter_map(|answer| {
            let cluster = answer.report.as_ref().ok()?.cluster.as_ref()?;
            Some((cluster.machine_memory?, answer.index))
        });
        let (limit, Some((bytes, index))) = (self.wanted(), machines.min()) else {
            return Ok(());
        };
        let highest = highest_limit(bytes, count.into());
        if limit == UNLIMITED || limit <= highest {
            return Ok(());
        }
        let problem = format!(
            "{count} shards with a memory-limit of {} each leave no reserve on machine {index}, which has {}",
            HumanBytes(limit),
            HumanBytes(bytes)
        );
        if self.given.is_some() {
            report(&format!("warning: {problem}"));
            return Ok(());
        }
        let same_total = limit / u64::from(count) * u64::from(present);
        bail!(Failure::Refused(match same_total.min(highest) >> 20 {
            mib @ LEAST_MEMORY_MIB.. =>
                format!("{problem}: add --memory-limit {mib}mb. Nothing was changed"),
            _ if highest >> 20 >= LEAST_MEMORY_MIB =>
                format!("{problem}: add --memory-limit {LEAST_MEMORY_MIB}mb. Nothing was changed"),
            _ => format!("{problem}: use fewer shards. Nothing was changed"),
        }))
    }

    /// Fails if the data of these shards, evenly spread, would exceed the limits of the new number.
    pub(super) fn check_data(
        &self,
        shards: &Shards,
        (present, count): (Shard, Shard),
    ) -> Result<()> {
        let surveys = shards.numbers().map(|shard| shards.survey(shard));
        let surveys = surveys.collect::<Result<Vec<_>>>()?;
        let serving = surveys.iter().filter(|survey| has_slots(survey)).count();
        let is_merging = count < present && usize::from(count) < serving;
        if self.is_cache || !is_merging && self.wanted() >= self.present {
            return Ok(());
        }
        let share =
            |size: fn(&Survey) -> u64| surveys.iter().map(size).sum::<u64>() / u64::from(count);
        let (footprint, bytes) = (share(|one| one.footprint), share(|one| one.bytes));
        ensure!(
            footprint < footprint_within(self.wanted()),
            Failure::Refused(format!(
                "each of {count} shards would have {}: give a higher --memory-limit. Nothing was changed",
                self.excess(footprint)
            ))
        );
        ensure!(
            !is_merging || bytes < self.quota,
            Failure::Refused(format!(
                "each of {count} shards would have {} of keys and values, and maxmemory is {}: raise it by `electrode config set`. Nothing was changed",
                HumanBytes(bytes),
                HumanBytes(self.quota)
            ))
        );
        Ok(())
    }

    fn excess(&self, footprint: u64) -> String {
        format!(
            "{} of data, and a memory-limit of {} has room for {}",
            HumanBytes(footprint),
            HumanBytes(self.wanted()),
            HumanBytes(footprint_within(self.wanted()))
        )
    }

    /// Sets the limit before any slot moves, unless it falls. The same value is set too, which completes an interrupted change.
    pub(super) fn raise(&self) -> Result<()> {
        match self.given {
            Some(limit) if limit >= self.present => self.set(limit),
            _ => Ok(()),
        }
    }

    /// Sets a lower limit after the slots have moved, if every shard's data fit. Hash tags can make one shard much larger than the others.
    pub(super) fn lower(&self, shards: &Shards) -> Result<()> {
        let Some(limit) = self.given.filter(|limit| *limit < self.present) else {
            return Ok(());
        };
        for shard in shards.numbers().filter(|_| !self.is_cache) {
            let footprint = shards.survey(shard)?.footprint;
            ensure!(
                footprint < footprint_within(limit),
                Failure::Refused(format!(
                    "the slots have moved, but the memory-limit wasn't lowered: shard {shard} has {}. Repeat the command with a higher --memory-limit",
                    self.excess(footprint)
                ))
            );
        }
        self.set(limit)
    }

    fn set(&self, limit: u64) -> Result<()> {
        let value = as_argument(limit);
        let name = MEMORY_LIMIT.as_bytes();
        self.group
            .run(&[b"config", b"set", name, value.as_bytes()])?;
        report(&format!("each shard has {MEMORY_LIMIT} {value}"));
        Ok(())
    }
}

fn has_slots(survey: &Survey) -> bool {
    let member = survey.cluster.as_ref().filter(|own| own.is_member());
    member.is_some_and(|own| own.map.slots_of(own.shard).count() > 0)
}

impl fmt::Display for Memory<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [limit, quota] = [self.wanted(), self.quota].map(as_argument);
        write!(f, "{QUOTA} {quota} and {MEMORY_LIMIT} {limit}")
    }
}
