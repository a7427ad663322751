//! Sets of slots, and the owners of all slots.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::Shard;
use crate::slot::SLOTS;

/// Ranges of slots, in order, without overlaps. They are displayed as `0-9 20-20`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<(u16, u16)>")]
pub struct Ranges(Vec<(u16, u16)>);

/// From the first and the last slot of each range. The error is in Valkey's words.
impl TryFrom<Vec<(u16, u16)>> for Ranges {
    type Error = String;

    fn try_from(mut ranges: Vec<(u16, u16)>) -> Result<Ranges, String> {
        ranges.sort_unstable();
        let mut before: Option<(u16, u16)> = None;
        for (first, last) in ranges.iter().copied() {
            if last >= SLOTS {
                return Err("ERR Invalid or out of range slot".into());
            }
            if first > last {
                return Err(format!(
                    "ERR Start slot number {first} is greater than end slot number {last}."
                ));
            }
            if let Some((start, end)) = before.replace((first, last)).filter(|it| it.1 >= first) {
                return Err(format!(
                    "ERR Slot range {first}-{last} overlaps with previous range {start}-{end}."
                ));
            }
        }
        Ok(Ranges(ranges))
    }
}

impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self.0.iter().map(|(first, last)| format!("{first}-{last}"));
        f.write_str(&each.collect::<Vec<_>>().join(" "))
    }
}

impl Ranges {
    /// Those of these slots, which ascend.
    ///
    /// # Panics
    /// They don't, or one is no slot.
    pub fn of(slots: impl IntoIterator<Item = u16>) -> Ranges {
        let mut ranges: Vec<(u16, u16)> = Vec::new();
        for slot in slots {
            match ranges.last_mut() {
                Some((_, last)) if *last + 1 == slot => *last = slot,
                _ => ranges.push((slot, slot)),
            }
        }
        ranges.try_into().expect("the slots ascend")
    }

    /// The ranges.
    pub fn iter(&self) -> impl Iterator<Item = RangeInclusive<u16>> {
        self.0.iter().map(|(first, last)| *first..=*last)
    }

    /// The slots.
    pub fn slots(&self) -> impl Iterator<Item = u16> {
        self.iter().flatten()
    }

    /// Whether it has this slot.
    #[must_use]
    pub fn contains(&self, slot: u16) -> bool {
        let next = self.0.get(self.0.partition_point(|it| it.1 < slot));
        next.is_some_and(|(first, _)| *first <= slot)
    }

    /// The number of slots.
    #[must_use]
    pub fn count(&self) -> usize {
        self.iter().map(|range| range.len()).sum()
    }
}

/// A slot's owner. The epoch rises with each move of the slot, so of two claims the higher one is the later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) epoch: u32,
    pub(super) owner: Shard,
}

/// The owner of each slot: for each run of equal claims, its last slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<(u16, Claim)>")]
pub struct SlotMap(Vec<(u16, Claim)>);

impl TryFrom<Vec<(u16, Claim)>> for SlotMap {
    type Error = &'static str;

    fn try_from(runs: Vec<(u16, Claim)>) -> Result<SlotMap, &'static str> {
        let is_whole = runs.last().is_some_and(|last| last.0 == SLOTS - 1)
            && runs.is_sorted_by(|one, next| one.0 < next.0);
        is_whole.then_some(SlotMap(runs)).ok_or("slots are missing")
    }
}

impl SlotMap {
    /// A cluster's first map.
    #[must_use]
    pub fn first(owner_of: impl Fn(u16) -> Shard) -> SlotMap {
        let owners = (0..SLOTS).map(owner_of);
        SlotMap::of(owners.map(|owner| Claim { epoch: 0, owner }))
    }

    pub(super) fn of(claims: impl Iterator<Item = Claim>) -> SlotMap {
        let mut runs: Vec<(u16, Claim)> = Vec::new();
        for (slot, claim) in (0..SLOTS).zip(claims) {
            match runs.last_mut() {
                Some(run) if run.1 == claim => run.0 = slot,
                _ => runs.push((slot, claim)),
            }
        }
        SlotMap(runs)
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = (RangeInclusive<u16>, Claim)> {
        let mut next = 0;
        (self.0.iter())
            .map(move |(last, claim)| (std::mem::replace(&mut next, last + 1)..=*last, *claim))
    }

    fn claims(&self) -> impl Iterator<Item = Claim> {
        (self.runs()).flat_map(|(slots, claim)| slots.map(move |_| claim))
    }

    pub(super) fn claim(&self, slot: u16) -> Claim {
        self.0[self.0.partition_point(|run| run.0 < slot)].1
    }

    /// The owner of a slot below [`SLOTS`].
    #[must_use]
    pub fn owner(&self, slot: u16) -> Shard {
        self.claim(slot).owner
    }

    /// The highest epoch of a group's slots, or of all.
    #[must_use]
    pub fn epoch(&self, of: Option<Shard>) -> u32 {
        let own = (self.0.iter()).filter(|run| of.is_none_or(|it| it == run.1.owner));
        own.map(|run| run.1.epoch).max().unwrap_or(0)
    }

    /// The longest ranges that have one owner, in order.
    #[must_use]
    pub fn owners(&self) -> Vec<(RangeInclusive<u16>, Shard)> {
        let mut all: Vec<(RangeInclusive<u16>, Shard)> = Vec::new();
        for (slots, Claim { owner, .. }) in self.runs() {
            match all.last_mut() {
                Some((known, same)) if *same == owner => *known = *known.start()..=*slots.end(),
                _ => all.push((slots, owner)),
            }
        }
        all
    }

    /// A group's slots.
    #[must_use]
    pub fn slots_of(&self, shard: Shard) -> Ranges {
        let own = self.owners().into_iter().filter(|it| it.1 == shard);
        Ranges(own.map(|(slots, _)| slots.into_inner()).collect())
    }

    /// The later claim of each slot.
    #[must_use]
    pub fn merged(&self, other: &SlotMap) -> SlotMap {
        self.combined(other, |_, own, other| own.max(other))
    }

    pub(super) fn combined(
        &self,
        other: &SlotMap,
        choose: impl Fn(u16, Claim, Claim) -> Claim,
    ) -> SlotMap {
        let pairs = (0..SLOTS).zip(self.claims().zip(other.claims()));
        SlotMap::of(pairs.map(|(slot, (own, other))| choose(slot, own, other)))
    }

    /// The map after a move.
    pub(super) fn moved(&self, slots: &Ranges, owner: Shard) -> SlotMap {
        let epochs = slots.slots().map(|slot| self.claim(slot).epoch);
        let epoch = epochs.max().unwrap_or(0).saturating_add(1);
        self.combined(self, |slot, old, _| match slots.contains(slot) {
            true => Claim { epoch, owner },
            false => old,
        })
    }
}
