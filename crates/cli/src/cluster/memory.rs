//! The limits of memory while the number of shards changes. The machines must hold the shards, and the shards the data.
//! So a limit rises before slots move, and falls afterwards.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use electrode_redis_machine::settings::{self, IS_LIMIT_AUTOMATIC, LEAST_MEMORY_MIB};
use electrode_replica::query::Answer;
use electrode_store::cluster::{Shard, Survey};
use electrode_store::settings::{
    AUTOMATIC, MEMORY_LIMIT, NO_LIMIT, POLICY, QUOTA, footprint_within,
};
use indicatif::HumanBytes;

use super::moving::report;
use super::plan::{Goal, Transfer, plan};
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
    ensure!(
        value != AUTOMATIC,
        "--memory-limit {text}: run `electrode config set memory-limit auto`, and leave this option out"
    );
    Ok(if value == NO_LIMIT { 0 } else { value.parse()? })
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
    /// What an automatic limit will be once the new shards run, unless a limit is given.
    automatic: Option<u64>,
    quota: u64,
    /// Whether the policy evicts any key at a limit.
    is_cache: bool,
}

impl<'a> Memory<'a> {
    /// The limits for a change from `before` shards to `count`.
    pub(super) fn of(
        group: &'a Group<'a>,
        given: Option<u64>,
        (before, count): (Shard, Shard),
    ) -> Result<Memory<'a>> {
        let settings = group.run(&[b"config", b"get"])?;
        let setting = |wanted: &str| {
            let mut pairs = settings.as_chunks().0.iter();
            let pair = pairs.find(|[name, _]| name == wanted);
            pair.map(|[_, value]| value)
                .with_context(|| format!("the cluster reports no {wanted}"))
        };
        let present = or_unlimited(setting(MEMORY_LIMIT)?.parse()?);
        // Shards that leave share the machines until their slots have moved.
        let share_mib = (present >> 20) * u64::from(before) / u64::from(count.max(before));
        let is_automatic = given.is_none() && setting(IS_LIMIT_AUTOMATIC).is_ok();
        Ok(Memory {
            group,
            present,
            automatic: is_automatic.then_some(share_mib.max(LEAST_MEMORY_MIB) << 20),
            given: given.map(or_unlimited),
            quota: or_unlimited(setting(QUOTA)?.parse()?),
            // An automatic limit evicts nothing when it falls.
            is_cache: setting(POLICY)?.starts_with("allkeys") && !(is_automatic && count > before),
        })
    }

    fn wanted(&self) -> u64 {
        self.given.or(self.automatic).unwrap_or(self.present)
    }

    /// Fails if the smallest machine can't hold the new number of shards. It only warns if the operator has given the limit, or
    /// if the shards run already.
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
        if self.given.is_some() || count <= present {
            report(&format!("warning: {problem}"));
            return Ok(());
        }
        let same_total = limit / u64::from(count) * u64::from(present);
        let remedy = match highest >> 20 {
            LEAST_MEMORY_MIB.. => {
                let mib = (same_total.min(highest) >> 20).max(LEAST_MEMORY_MIB);
                format!("add --memory-limit {mib}mb")
            }
            _ => "use fewer shards".into(),
        };
        bail!(Failure::Refused(format!(
            "{problem}: {remedy}. Nothing was changed"
        )))
    }

    /// Fails if a shard's data would exceed its limits once the goal is reached. A cache evicts instead, which is reported.
    pub(super) fn check_data(&self, shards: &Shards, goal: &Goal) -> Result<()> {
        for (shard, size) in estimates(shards, goal)? {
            let is_tighter = size.gains_slots || self.wanted() < self.present;
            let problem = if is_tighter && size.footprint >= footprint_within(self.wanted()) {
                Some((self.excess(size.footprint), "give a higher --memory-limit"))
            } else if size.gains_slots && size.bytes >= self.quota {
                let [bytes, quota] = [size.bytes, self.quota].map(HumanBytes);
                let excess = format!("{bytes} of keys and values, and maxmemory is {quota}");
                Some((excess, "raise it by `electrode config set`"))
            } else {
                None
            };
            match problem {
                None => {}
                Some((excess, _)) if self.is_cache => report(&format!(
                    "warning: shard {shard} will evict keys: it gets about {excess}"
                )),
                Some((excess, remedy)) => bail!(Failure::Refused(format!(
                    "shard {shard} would have about {excess}: {remedy}. Nothing was changed"
                ))),
            }
        }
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

    /// Sets a higher limit before shards are drained. A leaving shard without slots may be down, and miss it.
    pub(super) fn raise(&self) -> Result<()> {
        let Some(limit) = self.given.filter(|limit| *limit > self.present) else {
            return Ok(());
        };
        self.set(limit).or_else(|error| match error.downcast_ref() {
            Some(Failure::Incomplete(_)) => Ok(()),
            _ => Err(error),
        })
    }

    /// Sets the limit after the slots have moved; a lower one only if every shard's data fit. Hash tags can make one shard
    /// much larger than its estimate.
    pub(super) fn finish(&self, shards: &Shards) -> Result<()> {
        let Some(limit) = self.given else {
            return Ok(());
        };
        let may_not_fit = limit < self.present && !self.is_cache;
        for shard in shards.numbers().filter(|_| may_not_fit) {
            let footprint = shards.survey(shard)?.footprint;
            ensure!(
                footprint < footprint_within(limit),
                Failure::Refused(format!(
                    "the slots have moved, but the memory-limit wasn't lowered: shard {shard} has {}. Repeat the command with a higher --memory-limit",
                    self.excess(footprint)
                ))
            );
        }
        self.set(limit)?;
        report(&format!(
            "each shard has {MEMORY_LIMIT} {}",
            as_argument(limit)
        ));
        Ok(())
    }

    fn set(&self, limit: u64) -> Result<()> {
        let (name, value) = (MEMORY_LIMIT.as_bytes(), as_argument(limit));
        let words: [&[u8]; 4] = [b"config", b"set", name, value.as_bytes()];
        self.group.run(&words).map(drop)
    }
}

/// A shard's data, as the memory limit and as the quota count them.
#[derive(Clone, Copy, Default)]
struct Estimate {
    footprint: u64,
    bytes: u64,
    gains_slots: bool,
}

/// The shards' data once a goal is reached, if the slots of each shard are equally large. It asks only the shards that have
/// slots: the others may not run.
fn estimates(shards: &Shards, goal: &Goal) -> Result<BTreeMap<Shard, Estimate>> {
    let first = shards.survey(0)?.cluster;
    let map = first.context("shard 0 hasn't joined the cluster")?.map;
    let mut present = BTreeMap::new();
    for shard in shards
        .numbers()
        .filter(|shard| map.slots_of(*shard).count() > 0)
    {
        let Survey {
            footprint, bytes, ..
        } = shards.survey(shard)?;
        present.insert(
            shard,
            Estimate {
                footprint,
                bytes,
                gains_slots: false,
            },
        );
    }
    let mut after = present.clone();
    for Transfer {
        source,
        target,
        slots,
    } in plan(goal, &map, &shards.numbers().collect())?
    {
        let share = |all: u64| all * slots.len() as u64 / map.slots_of(source).count() as u64;
        let Estimate {
            footprint, bytes, ..
        } = present[&source];
        let source = after.entry(source).or_default();
        source.footprint -= share(footprint);
        source.bytes -= share(bytes);
        let target = after.entry(target).or_default();
        target.footprint += share(footprint);
        target.bytes += share(bytes);
        target.gains_slots = true;
    }
    Ok(after)
}

impl fmt::Display for Memory<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [limit, quota] = [self.wanted(), self.quota].map(as_argument);
        let limit = if self.automatic.is_some() {
            AUTOMATIC
        } else {
            &limit
        };
        write!(f, "{QUOTA} {quota} and {MEMORY_LIMIT} {limit}")
    }
}
