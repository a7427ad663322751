//! `--shards`: the groups of a cluster, and their configuration.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use electrode_config::Config;
use electrode_local::Group;

/// The most that `dev` runs.
pub(super) const MOST: u16 = 16;

/// The cluster that a run starts.
pub(super) struct Shards {
    /// For each group the word with its first slots, or nothing.
    slots: Vec<String>,
}

impl Shards {
    /// `earlier` is the configuration of a data directory's last run. Its data stays where it is.
    pub(super) fn new(asked: Option<u16>, earlier: Option<&Config>) -> Result<Option<Shards>> {
        let word = |ranges: &[std::ops::RangeInclusive<u16>]| {
            let each: Vec<_> = ranges
                .iter()
                .map(|it| format!("{}-{}", it.start(), it.end()))
                .collect();
            if each.is_empty() {
                String::new()
            } else {
                format!(" slots={}", each.join(","))
            }
        };
        let mut slots: Vec<String> = match earlier.map(|it| &it.cluster) {
            Some(Some(cluster)) => cluster.shards.values().map(|it| word(&it.slots)).collect(),
            _ if asked.is_none() => return Ok(None),
            Some(None) => vec![word(std::slice::from_ref(
                &(0..=electrode_store::slot::SLOTS - 1),
            ))],
            None => Vec::new(),
        };
        let (count, before) = (asked.map_or(slots.len(), usize::from), slots.len());
        ensure!(
            count >= before,
            "--shards {count}: the data directory has {before}; give at least as many, or another directory"
        );
        slots.resize(count, String::new());
        Ok(Some(Shards { slots }))
    }

    pub(super) fn count(&self) -> usize {
        self.slots.len()
    }

    /// Appends the cluster to the configuration of each group.
    pub(super) fn configure(&self, groups: &[Group]) -> Result<()> {
        let mut lines = String::from("cluster dev\n");
        for (shard, (group, slots)) in groups.iter().zip(&self.slots).enumerate() {
            let replicas: Vec<_> = group.addresses.iter().map(ToString::to_string).collect();
            writeln!(lines, "shard {shard}{slots} {}", replicas.join(" "))?;
        }
        groups.iter().map(Group::config).try_for_each(|file| {
            let written =
                std::fs::read_to_string(&file).and_then(|own| std::fs::write(&file, own + &lines));
            written.with_context(|| format!("writing {}", file.display()))
        })
    }
}

/// The directory of a group's files. The first group has those of a run without a cluster.
pub(super) fn directory(root: &Path, shard: usize) -> PathBuf {
    match shard {
        0 => root.to_owned(),
        _ => root.join(format!("shard-{shard}")),
    }
}
