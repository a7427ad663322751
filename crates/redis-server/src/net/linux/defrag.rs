//! Decides when memory goes back to the system: when the store is defragmented and for how long at a time, and whether
//! the allocator keeps its free pages.

use electrode_os::process::resident_bytes;
use electrode_redis_machine::Machine;
use electrode_store::Policy;
use electrode_vr::Time;

/// The time between two checks of the memory, in nanoseconds.
const PERIOD: u64 = 100_000_000;

/// A pass works for so long at a time, in steps of so many bytes.
const SLICE: u64 = 400_000;
const STEP_BYTES: usize = 64 << 10;

/// The same while the replica has other work, unless the memory is needed. A slice delays every client.
const BUSY_SLICE: u64 = SLICE / 8;

/// With more polls than these between two slices, the replica has clients.
const IDLE_POLLS: u32 = 8;

/// The time between two slices, and the same while the process is near its memory limit.
const PAUSE: u64 = 9 * SLICE;
const URGENT_PAUSE: u64 = SLICE / 2;

/// Away from the limit, the next pass waits for so many times as long as the last one took, within these nanoseconds.
/// The log grows and shrinks with the load, and would cause one pass after the other.
const REST: (u64, u64, u64) = (9, 3_000_000_000, 10_000_000_000);

/// A change of memory matters from one part in so many, and so many bytes.
const NOTABLE: (u64, u64) = (16, 2 << 20);

/// The same part near the memory limit, and after a load of writes.
const SLIGHT: u64 = 48;

/// After so many checks without a change of the store, nobody writes.
const QUIET_CHECKS: u32 = 3;

/// So many passes then need no rest, if there was a change for every so many bytes of the footprint since the last such passes.
const EAGER: (u32, u64) = (3, 4096);

/// No free memory is kept for so many nanoseconds after the store has shrunk, or was near its limit. Another thread may
/// still be freeing the data.
const RETURNING: u64 = 10_000_000_000;

/// A replica reloads its collections when it has been far above the other voters for so many nanoseconds, since their reports
/// of the same growth may be under way. It then rests for so many.
const RELOAD: (u64, u64) = (500_000_000, 60_000_000_000);

/// Decides when a replica that is far above the other voters reloads.
#[derive(Debug, Default)]
struct Reloads {
    /// While it is far above them.
    next: Option<Time>,
    rests_until: Time,
}

impl Reloads {
    fn is_due(&mut self, now: Time, is_outlier: bool) -> bool {
        self.next = is_outlier.then(|| self.next.unwrap_or(now.plus(RELOAD.0)));
        let is_due = self
            .next
            .is_some_and(|next| now >= next.max(self.rests_until));
        if is_due {
            self.rests_until = now.plus(RELOAD.1);
        }
        is_due
    }
}

/// The process's resident memory and the store's allocated bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Sizes {
    resident: u64,
    footprint: u64,
}

impl Sizes {
    /// Whether pages may have become sparse since an earlier time. A steady load costs no passes.
    fn differ_from(self, earlier: Sizes, part: u64) -> bool {
        let differ = |one: u64, other: u64| one.abs_diff(other) > (other / part).max(NOTABLE.1);
        differ(self.resident, earlier.resident) || differ(self.footprint, earlier.footprint)
    }
}

/// Finds the end of a load of writes.
#[derive(Debug, Default)]
struct Lull {
    /// The store's last change, and the number of checks since.
    change: u64,
    checks: u32,
    /// The last change of the last load, and how many passes that still allows.
    load_ended: u64,
    passes: u32,
}

impl Lull {
    /// Takes the store's state at a check. Returns whether a pass may start without a rest.
    fn allows_pass(&mut self, change: u64, footprint: u64) -> bool {
        if std::mem::replace(&mut self.change, change) != change {
            self.checks = 0;
        }
        self.checks = self.checks.saturating_add(1);
        let is_quiet = self.is_quiet();
        if is_quiet && change.abs_diff(self.load_ended) > footprint / EAGER.1 {
            (self.load_ended, self.passes) = (change, EAGER.0);
        }
        is_quiet && self.passes > 0
    }

    fn is_quiet(&self) -> bool {
        self.checks > QUIET_CHECKS
    }

    fn count_pass(&mut self) {
        self.passes = self.passes.saturating_sub(1);
    }
}

/// Runs the passes of defragmentation, a slice at a time.
#[derive(Debug, Default)]
pub struct Defragmenter {
    next_check: Time,
    /// While a pass is under way.
    next_slice: Option<Time>,
    is_urgent: bool,
    /// Whether the store has shrunk before this pass, or is near its limit.
    is_needed: bool,
    /// The polls since the last slice, and the store's last change then.
    polls: u32,
    change: u64,
    /// When the last pass began, and when the rest after it ends.
    begun: Time,
    rests_until: Time,
    /// At the start of the last pass. So one that has freed much is followed by another.
    known: Sizes,
    lull: Lull,
    reloads: Reloads,
    /// A pass drops the records of an earlier eviction policy.
    policy: Option<Policy>,
    keeps_free_memory: bool,
    /// Whether a check has found the process above its memory limit, and nobody has taken that yet.
    has_excess: bool,
    /// The earliest time at which free memory may be kept.
    returns_memory_until: Time,
}

impl Defragmenter {
    /// Does the work that is due at the replica with this index.
    pub fn poll(&mut self, machine: &Machine, index: u8, clock: &mut dyn FnMut() -> Time) {
        let now = clock();
        if now >= self.next_check || self.next_slice.is_none() && machine.is_defragmenting() {
            self.check(machine, index, now);
        }
        self.polls = self.polls.saturating_add(1);
        if self.next_slice.is_none_or(|next| now < next) {
            return;
        }
        let slice = self.begin_slice(machine.store().changes());
        // A snapshot would keep the old allocations.
        while !machine.store().has_clones() && clock() < now.plus(slice) {
            if machine.defragment(STEP_BYTES) {
                let rest = (now.0.saturating_sub(self.begun.0) * REST.0).clamp(REST.1, REST.2);
                (self.next_slice, self.rests_until) = (None, now.plus(rest));
                return;
            }
        }
        let hurries = self.is_urgent && !machine.store().has_clones();
        self.next_slice = Some(clock().plus(if hurries { URGENT_PAUSE } else { PAUSE }));
    }

    /// Takes the store's last change, and returns the length of the slice.
    fn begin_slice(&mut self, change: u64) -> u64 {
        let has_changed = std::mem::replace(&mut self.change, change) != change;
        let is_busy = std::mem::take(&mut self.polls) > IDLE_POLLS || has_changed;
        if is_busy && !self.is_needed {
            BUSY_SLICE
        } else {
            SLICE
        }
    }

    fn check(&mut self, machine: &Machine, index: u8, now: Time) {
        let store = machine.store();
        let surplus = store.surplus_of(index);
        let is_outlier = surplus > 0;
        if self.reloads.is_due(now, is_outlier) {
            tracing::info!(
                "this replica takes {} MiB more for the data than any other voter, so it compacts its collections",
                surplus >> 20
            );
            machine.begin_reload();
        }
        let sizes = Sizes {
            resident: resident_bytes().unwrap_or(0),
            footprint: store.allocated_bytes(),
        };
        self.next_check = now.plus(PERIOD);
        self.has_excess = store
            .memory_limit()
            .is_some_and(|limit| sizes.resident > limit);
        if self.policy.replace(store.policy()) != Some(store.policy()) {
            self.known = Sizes::default();
        }
        // The footprint may reach five sixths of the limit.
        self.is_urgent = store
            .most_footprint()
            .is_some_and(|most| sizes.resident > most + most / 5);
        let is_eager = self.lull.allows_pass(store.changes(), sizes.footprint) || self.is_urgent;
        let has_shrunk = sizes.footprint + self.known.footprint / SLIGHT < self.known.footprint;
        let rests = now < self.rests_until && !is_eager && !has_shrunk;
        let part = if is_eager { SLIGHT } else { NOTABLE.0 };
        let is_due = machine.is_defragmenting() || !rests && sizes.differ_from(self.known, part);
        if self.next_slice.is_none() && is_due {
            (self.known, self.next_slice, self.begun) = (sizes, Some(now), now);
            self.lull.count_pass();
            self.is_needed = has_shrunk;
        }
        self.is_needed |= has_shrunk
            || is_outlier
            || store
                .most_footprint()
                .is_some_and(|most| sizes.resident > most);
        self.decide_on_free_memory(now, has_shrunk, sizes.resident, store.most_footprint());
    }

    /// Near the limit, resident memory decides when writes wait and passes start, so it must not include free pages.
    /// Without a limit, other processes may need those pages.
    fn decide_on_free_memory(
        &mut self,
        now: Time,
        has_shrunk: bool,
        resident: u64,
        most_footprint: Option<u64>,
    ) {
        if has_shrunk || most_footprint.is_none_or(|most| resident > most / 4 * 3) {
            self.returns_memory_until = now.plus(RETURNING);
        }
        self.keeps_free_memory = !self.lull.is_quiet() && now >= self.returns_memory_until;
    }

    /// Whether the allocator should keep its free pages. Under writes the log and the snapshots take them again within
    /// seconds, and each page that has gone back to the system costs a fault.
    #[must_use]
    pub fn keeps_free_memory(&self) -> bool {
        self.keeps_free_memory
    }

    /// Whether the allocator should return its free pages now. Above the limit, a second's worth of them could fill the
    /// container. It is true once for each check.
    pub fn take_excess(&mut self) -> bool {
        std::mem::take(&mut self.has_excess)
    }

    /// Checks need none, since heartbeats wake a replica.
    /// When it has to be polled again.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        self.next_slice
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_is_short_beside_reads_or_writes_unless_the_memory_is_needed() {
        let mut defragmenter = Defragmenter::default();
        assert_eq!(defragmenter.begin_slice(0), SLICE);
        assert_eq!(defragmenter.begin_slice(1), BUSY_SLICE);
        defragmenter.polls = IDLE_POLLS + 1;
        assert_eq!(defragmenter.begin_slice(1), BUSY_SLICE);
        assert_eq!(defragmenter.begin_slice(1), SLICE);
        defragmenter.is_needed = true;
        assert_eq!(defragmenter.begin_slice(2), SLICE);
    }

    #[test]
    fn free_memory_is_kept_only_under_writes_that_need_none_back() {
        let mut defragmenter = Defragmenter::default();
        let mut now = Time(0);
        let mut keeps = |after, change, has_shrunk, resident, most| {
            now = now.plus(after);
            defragmenter.lull.allows_pass(change, 0);
            defragmenter.decide_on_free_memory(now, has_shrunk, resident, most);
            defragmenter.keeps_free_memory()
        };
        let most = Some(1000);
        assert!(!keeps(PERIOD, 1, false, 1, None), "there is no limit");
        assert!(keeps(RETURNING, 2, false, 750, most));
        assert!(!keeps(PERIOD, 3, false, 751, most), "near the limit");
        assert!(!keeps(RETURNING - 1, 4, false, 500, most));
        assert!(keeps(1, 5, false, 500, most));
        assert!(!keeps(PERIOD, 6, true, 500, most), "the store has shrunk");
        assert!(keeps(RETURNING, 7, false, 500, most));
        let idle = [(); 4].map(|()| keeps(PERIOD, 7, false, 500, most));
        assert_eq!(idle, [true, true, false, false]);
    }

    #[test]
    fn a_reload_waits_for_the_other_reports_and_then_rests() {
        let mut reloads = Reloads::default();
        assert!(!reloads.is_due(Time(0), true) && !reloads.is_due(Time(RELOAD.0), false));
        let checks = (10..1000).map(|check| Time(check * PERIOD));
        let due: Vec<_> = checks.filter(|now| reloads.is_due(*now, true)).collect();
        assert_eq!(due, [15, 615].map(|check| Time(check * PERIOD)));
    }

    #[test]
    fn only_a_few_passes_after_many_writes_need_no_rest() {
        const FOOTPRINT: u64 = 1000 * EAGER.1;
        let mut lull = Lull::default();
        let mut passes = |changes: &mut dyn Iterator<Item = u64>| {
            let mut starts = |change| {
                let starts = lull.allows_pass(change, FOOTPRINT);
                starts.then(|| lull.count_pass())
            };
            changes.filter_map(&mut starts).count()
        };
        assert_eq!(passes(&mut (0..5000)), 0, "under writes");
        assert_eq!(passes(&mut [5000; 100].into_iter()), 3);
        assert_eq!(passes(&mut [5900; 100].into_iter()), 0, "few writes");
        assert_eq!(passes(&mut [6100; 100].into_iter()), 3);
    }
}
