//! When the store refuses to grow: at its quota, at its memory limit, and while the group's disks are full.

use super::eviction::Policy;
use crate::batch::{Header, Kind, Marks, commands::put_bytes};
use crate::data::allocated::Allocated as _;
use crate::data::keyspace::Keyspace;
use crate::kv::{KvOp, KvResult, Operation};
use crate::{Defragmentation, Kv};

/// The errors of a command, and of a transaction, that would grow a full store.
pub(crate) const NO_MEMORY: [&str; 2] = [
    "OOM command not allowed when used memory > 'maxmemory'.",
    "EXECABORT Transaction discarded because of: OOM command not allowed when used memory > 'maxmemory'.",
];
pub(crate) const BEYOND_CEILING: &str = "OOM the data would exceed the memory limit: nothing was changed; store less at \
     once, delete keys, or acknowledge pending entries";
const NO_DISK: [&str; 2] = [
    "MISCONF the group's disks are nearly full: free or add space, or delete keys; `electrode status` names the replicas",
    "EXECABORT Transaction discarded because of: MISCONF the group's disks are nearly full: free or add space, or delete keys",
];

/// By how many bytes writes may outrun eviction and expiry before they are refused.
const OVERDRAFT: u64 = 256 << 20;

/// The same for the memory limit: one part in so many, and at least so many bytes.
const FOOTPRINT_OVERDRAFT: (u64, u64) = (32, 16 << 20);

/// From level 4 on no op takes the data further beyond the footprint's limit than one part in so many, or so many bytes.
const CEILING: (u64, u64) = (8, 20 << 20);

/// Eviction is behind while a limit is exceeded by one part in so many.
const BEHIND: u64 = 64;

/// The memory of a replica without data. It is left for the log and for buffers, with one part in so many of the limit:
/// while the data are only estimated, and once they are measured.
const EMPTY_REPLICA: u64 = 16 << 20;
const RESERVE: (u64, u64) = (5, 6);

/// Clients' buffers get one part in so many of the footprint's limit, and one in so many of what is unused. A long
/// command or reply is copied up to three times.
const CLIENTS: (u64, u64) = (8, 4);

/// A script's Lua values and a long command's working memory get one part in so many of what is unused instead, since
/// those run one at a time.
/// Whatever is copied stays within the clients' bytes: its writes, and the strings that libraries build.
const WORKING: u64 = 2;

/// The leaves that a transaction, a script or a long op copies get one part in so many of the footprint's limit, and all
/// that is unused.
const COPIES: u64 = 4;

/// All get at least so many bytes, which take a page of XREAD.
const LEAST_FOR_CLIENTS: u64 = 20 << 20;

/// An op that finds the store full sweeps up to so many times more.
const SWEEPS_FOR_ROOM: usize = 64;

/// How large the store may grow. It is the same at all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quota {
    /// The limits of [`Keyspace::used_bytes`] and [`Keyspace::footprint`]; `u64::MAX` is none.
    pub(crate) bytes: u64,
    pub(crate) footprint: u64,
    pub(crate) policy: Policy,
    /// Whether the policy applies only to `bytes`: see [`KEEPS_KEYS`](crate::settings::KEEPS_KEYS).
    pub(crate) keeps_keys: bool,
    pub(crate) is_disk_full: bool,
}

/// Whether the next ops will make room without evicting anything. Below level 3 they aren't waited for.
pub(super) fn frees_by_expiry(space: &Keyspace) -> bool {
    space.bulk.0.is_some() && space.has_expired_data()
}

impl Quota {
    /// A quota of so many bytes of keys and values.
    pub(crate) fn of(bytes: u64) -> Quota {
        Quota {
            bytes,
            footprint: u64::MAX,
            policy: Policy::NoEviction,
            keeps_keys: false,
            is_disk_full: false,
        }
    }

    /// The footprint that a process with this memory limit has room for.
    pub(crate) fn footprint_within(limit: u64, is_measured: bool) -> u64 {
        let part = if is_measured { RESERVE.1 } else { RESERVE.0 };
        (limit - limit / part).saturating_sub(EMPTY_REPLICA)
    }

    /// The limits for which keys are evicted.
    pub(super) fn for_eviction(self) -> Quota {
        let footprint = if self.keeps_keys {
            u64::MAX
        } else {
            self.footprint
        };
        Quota { footprint, ..self }
    }

    /// By how much each limit is exceeded, if it is reached.
    #[inline]
    fn excesses(self, space: &Keyspace) -> [Option<u64>; 2] {
        let over = |limit: u64, used: fn(&Keyspace) -> u64| match limit {
            u64::MAX => None,
            limit => used(space).checked_sub(limit),
        };
        [
            over(self.bytes, Keyspace::used_bytes),
            over(self.footprint, Keyspace::footprint),
        ]
    }

    /// The larger of those.
    #[inline]
    pub(super) fn excess(self, space: &Keyspace) -> Option<u64> {
        let [bytes, footprint] = self.excesses(space);
        bytes.max(footprint)
    }

    pub(super) fn is_far_exceeded(self, space: &Keyspace) -> bool {
        let [bytes, footprint] = self.excesses(space);
        bytes > Some(self.bytes / BEHIND) || footprint > Some(self.footprint / BEHIND)
    }

    /// Whether writes that may grow the store are refused.
    #[inline]
    pub(crate) fn is_reached(self, space: &Keyspace) -> bool {
        // Below the limit only a large fall of the estimate can hide data beyond the ceiling.
        if space.deepest_fall() > CEILING.1
            && space.footprint_at_most() > Quota::ceiling(Some(self), crate::level::MEASURED)
        {
            return true;
        }
        let needed = space.needed_surplus();
        if needed > 0 && space.footprint().saturating_add(needed) >= self.footprint {
            return true;
        }
        let [bytes, footprint] = self.excesses(space);
        if self.is_disk_full || bytes.max(footprint).is_none() {
            return self.is_disk_full;
        }
        let (share, least) = FOOTPRINT_OVERDRAFT;
        let may_evict = !self.keeps_keys || footprint.is_none();
        bytes >= Some(OVERDRAFT)
            || footprint >= Some((self.footprint / share).max(least))
            || !(may_evict && self.can_evict(space) || frees_by_expiry(space))
    }

    /// How many bytes one value may gain. Eviction could give it all room.
    pub(crate) fn spare(self, space: &Keyspace) -> u64 {
        let most = self.bytes.min(self.footprint);
        let unused = self
            .footprint
            .saturating_sub(space.footprint() + space.needed_surplus());
        if !self.policy.takes_all_keys() {
            unused.min(self.bytes.saturating_sub(space.used_bytes()))
        } else if self.keeps_keys {
            unused.min(most)
        } else {
            most
        }
    }

    /// The most that [`Keyspace::footprint`] may become. It holds where a full store refuses nothing: for a command that has
    /// begun, one that Redis allows then, and the rest of a transaction or script.
    pub(crate) fn ceiling(quota: Option<Quota>, level: u32) -> u64 {
        let limit = quota.filter(|_| level >= crate::level::CHAINS);
        limit.map_or(u64::MAX, |it| {
            (it.footprint).saturating_add((it.footprint / CEILING.0).max(CEILING.1))
        })
    }

    /// The error for a command, or for a whole transaction, when it is reached.
    pub(crate) fn refusal(self, is_transaction: bool) -> &'static str {
        let errors = if self.is_disk_full {
            NO_DISK
        } else {
            NO_MEMORY
        };
        errors[usize::from(is_transaction)]
    }

    /// Removes expired keys while the store is full.
    pub(crate) fn make_room(self, space: &mut Keyspace) {
        for _ in 0..SWEEPS_FOR_ROOM {
            if self.excess(space).is_none() || !frees_by_expiry(space) {
                break;
            }
            space.sweep();
        }
    }
}

impl Kv {
    /// The memory of the keys and values as the memory limit counts it, which is the same at all replicas: the last
    /// [measurements](Kv::measurement), and the estimated change since.
    #[must_use]
    pub fn footprint(&self) -> u64 {
        self.space.footprint()
    }

    /// The bytes that this replica has allocated for the keys and values, and for its records of their uses.
    #[must_use]
    pub fn allocated_bytes(&self) -> u64 {
        (self.space.allocated() + self.uses.allocated()) as u64
    }

    /// Whether a snapshot or another clone of it exists.
    #[must_use]
    pub fn has_clones(&self) -> bool {
        self.space.has_clones()
    }

    /// Moves data out of the allocator's sparse pages, for as long as it takes to copy about so many bytes. The state stays the
    /// same. Returns whether the pass is over; the next call then starts another.
    ///
    /// What a [clone](Kv::has_clones) shares is neither counted nor moved.
    pub fn defragment(&mut self, pass: &mut Defragmentation, bytes: usize) -> bool {
        self.trim_uses(bytes)
            && pass.step(
                &mut [&mut self.space, &mut self.uses, &mut self.history],
                bytes,
            )
    }

    /// The footprint at which the memory limit is reached.
    #[must_use]
    pub fn most_footprint(&self) -> Option<u64> {
        (self.quota.map(|it| it.footprint)).filter(|it| *it != u64::MAX)
    }

    /// The size of the data and their limit, by the quota or by the memory limit: the one that is closer to being reached.
    #[must_use]
    pub fn closest_limit(&self) -> Option<(u64, u64)> {
        let limits = [
            self.most_footprint().map(|most| (self.footprint(), most)),
            self.quota().map(|most| (self.used_bytes(), most)),
        ];
        let share = |(used, most): &(u64, u64)| *used as f64 / *most as f64;
        (limits.into_iter().flatten()).max_by(|one, other| share(one).total_cmp(&share(other)))
    }

    /// Whether writes are refused because the group's disks are full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.quota.is_some_and(|quota| quota.is_disk_full)
    }

    /// The error for a command, or for a whole transaction, that may grow the store while the disks are full.
    #[must_use]
    pub fn disk_refusal(&self, is_transaction: bool) -> Option<&'static str> {
        self.is_disk_full()
            .then(|| NO_DISK[usize::from(is_transaction)])
    }

    /// Whether this is a native write of one value, and the disks are full.
    #[must_use]
    pub fn disks_refuse(&self, op: &[u8]) -> bool {
        self.is_disk_full()
            && Operation::decode(op).is_some_and(|operation| {
                let stores = matches!(
                    operation,
                    Operation::Single(
                        KvOp::Put { .. } | KvOp::Append { .. } | KvOp::CompareAndSwap { .. }
                    )
                );
                stores && self.refusal_of(&operation, crate::level::LATEST).is_none()
            })
    }

    /// A short op that stands in the log for such a write: it changes nothing, and its result is the refusal.
    #[must_use]
    pub fn refusal_op(seed: u64) -> Vec<u8> {
        let header = Header {
            kind: Kind::Effects,
            marks: Marks::empty(),
            seed,
        };
        let mut op = header.encode().to_vec();
        put_bytes(&KvResult::Full.encode(), &mut op);
        op
    }

    /// The bytes that the memory limit leaves for clients' long commands and replies. It is the same at all replicas.
    #[must_use]
    pub fn bytes_for_clients(&self) -> Option<usize> {
        self.budget(CLIENTS.1)
    }

    /// The same for a script's Lua values, and for what a long command gathers while it works.
    pub(crate) fn working_memory(&self) -> Option<usize> {
        self.budget(WORKING)
    }

    /// The bytes that writes may [copy](Keyspace::limit_copies) while the earlier state is kept.
    pub(crate) fn room_for_copies(&self) -> Option<u64> {
        let most = self.most_footprint()?;
        Some((most / COPIES + most.saturating_sub(self.footprint())).max(LEAST_FOR_CLIENTS))
    }

    fn budget(&self, part_of_unused: u64) -> Option<usize> {
        let most = self.most_footprint()?;
        let bytes = most / CLIENTS.0 + most.saturating_sub(self.footprint()) / part_of_unused;
        usize::try_from(bytes.max(LEAST_FOR_CLIENTS)).ok()
    }
}
