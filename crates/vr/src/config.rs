//! A replica's configuration: its place in the group, time-outs, bounds, and how it starts.

use alloc::sync::Arc;

use crate::effect::Promise;
use crate::epoch::Epoch;
use crate::ids::{GroupId, ReplicaId};
use crate::terms::Terms;

/// A replica's configuration.
#[derive(Clone, Debug, Hash)]
pub struct Config {
    /// The members of the group when this replica starts; the promise on its disk is of this epoch.
    pub epoch: Arc<Epoch>,
    /// This replica, one of them.
    pub own: ReplicaId,
    /// Time-outs.
    pub timing: Timing,
    /// Bounds.
    pub limits: Limits,
    /// Whether there is a fast path. Without one no [`crate::Effect::FastPath`] is given, until
    /// [`crate::FastPathEvent::Attached`].
    pub fast_path: bool,
    /// Whether this replica, as a primary, answers reads from its own state while its lease holds
    /// (rule 15).
    pub lease_reads: bool,
    /// Whether backups get leases too. It implies `lease_reads`.
    pub backup_leases: bool,
    /// Which state survives the process. In memory mode no [`crate::Effect::Write`] is ever given.
    pub durability: Durability,
    /// Settings that have to be the same at every replica (rule 23). `None`, for models of the core
    /// that have no time: this replica takes part without meeting the others first, and no replica
    /// asks what it remembers of them.
    pub terms: Option<Terms>,
}

impl Config {
    /// Whether ops may commit by receipts, before they are on disk.
    #[must_use]
    pub fn is_adaptive(&self) -> bool {
        self.durability == Durability::Disk && self.timing.sync_delay > 0
    }
}

/// The part of a replica's state that survives its process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Durability {
    /// Only the promised view: after a crash the log is recovered from the others.
    #[default]
    Memory,
    /// The log too: no op is acknowledged before it is on disk.
    Disk,
}

/// Time-outs, in nanoseconds.
#[derive(Clone, Debug, Hash)]
pub struct Timing {
    /// An idle primary sends a Commit this often.
    pub heartbeat: u64,
    /// A backup that hears nothing from its primary for this long (plus jitter) asks for a view
    /// change.
    pub view_change: u64,
    /// A primary whose process lives but gets no turn stays in office for this long after its last
    /// one, if its kernel answers for it. No adaptive time-out is longer.
    pub starved: u64,
    /// A primary sends an unanswered Prepare again after this.
    pub resend: u64,
    /// It waits for twice the round trip to a quorum if that is longer, but no longer than this.
    pub longest_resend: u64,
    /// Recovery, state transfer and first-start questions are asked again after this.
    pub retry: u64,
    /// A backup that acknowledged joins no newer view within this time; with 0 it is never bound.
    /// The same on all replicas, since the primary's read lease relies on it. More than
    /// `view_change` would delay view changes.
    pub lease: u64,
    /// A primary that answers reads under its lease renews it so often while no op does; with 0 never.
    pub renewal: u64,
    /// A backup checks so often that its messages reach its primary; with 0 never.
    pub probe: u64,
    /// A session that executed nothing for this long may be evicted for another. The primary's
    /// value counts.
    pub session_idle: u64,
    /// A session that never executed anything may be evicted after this long already.
    pub session_unused: u64,
    /// Replicas compare their state digests this often. The same on all replicas, since it decides
    /// at which ops they do.
    pub compare: u64,
    /// In disk mode, by how much a sync may be put off while receipts commit the ops. Above 0 this selects adaptive durability.
    pub sync_delay: u64,
}

impl Default for Timing {
    fn default() -> Timing {
        const MS: u64 = 1_000_000;
        Timing {
            heartbeat: 25 * MS,
            view_change: 150 * MS,
            starved: 1000 * MS,
            resend: 10 * MS,
            longest_resend: 200 * MS,
            retry: 50 * MS,
            lease: 100 * MS,
            renewal: 20 * MS,
            probe: 250 * MS,
            session_idle: 600_000 * MS,
            session_unused: 10_000 * MS,
            compare: 1000 * MS,
            sync_delay: 0,
        }
    }
}

impl Timing {
    /// [`Timing::sync_delay`] of `--durability adaptive`.
    pub const SYNC_DELAY: u64 = 10_000_000;

    /// The longest lease of a backup.
    #[must_use]
    pub fn longest_grant(&self) -> u64 {
        self.lease / 2
    }

    /// Multiplies each time-out by `factor`, for machines or networks that are that much slower.
    ///
    /// The lease stays as it is: a primary relies on it for as long as its backups are bound, so it
    /// must be the same at every replica, whatever factor each has. The ages of sessions stay as
    /// well, since they are long enough for any factor.
    #[must_use]
    pub fn slower(self, factor: u32) -> Timing {
        let factor = u64::from(factor);
        Timing {
            heartbeat: self.heartbeat.saturating_mul(factor),
            view_change: self.view_change.saturating_mul(factor),
            starved: self.starved.saturating_mul(factor),
            resend: self.resend.saturating_mul(factor),
            longest_resend: self.longest_resend.saturating_mul(factor),
            retry: self.retry.saturating_mul(factor),
            lease: self.lease,
            renewal: self.renewal,
            probe: self.probe.saturating_mul(factor),
            session_idle: self.session_idle,
            session_unused: self.session_unused,
            compare: self.compare,
            sync_delay: self.sync_delay,
        }
    }
}

/// For how many checkpoints' worth of ops the log is kept for a peer that fetches a checkpoint.
/// With the default limits that is a million ops, or ten seconds at 100,000 ops a second. In that
/// time a peer fetches some hundred megabytes.
const PINNED: u64 = 64;

/// The same in bytes, as a multiple of `Limits::checkpoint_bytes`.
const PINNED_BYTES: usize = 4;

/// Upper bounds for a kernel's ring: more entries than fit it, and more bytes than it has.
const RING_OPS: u64 = 1 << 16;
const RING_BYTES: usize = 4 << 20;

/// The most bytes in flight on a long link: more than 1 Gbit/s carries in 150 ms.
pub(crate) const WINDOW_BYTES: usize = 24 << 20;

/// The most bytes that an entry has besides its op, padding included.
const LONGEST_HEADER: usize = 32;

/// The bounds of everything that could grow.
#[derive(Clone, Debug, Hash)]
pub struct Limits {
    /// The longest operation, in bytes.
    pub op_bytes: usize,
    /// A Prepare takes entries until they have this many bytes on the wire (one entry always fits).
    pub batch_bytes: usize,
    /// A Prepare has at most this many entries.
    pub batch_ops: usize,
    /// Prepares in flight. A long or narrow link gets more, up to so many times `batch_ops` ops.
    pub window: usize,
    /// Requests that wait for the window, and as many that wait for a predecessor. Beyond it
    /// clients hear `Busy`.
    pub queue: usize,
    /// Bytes of the requests that wait for the window, and as many of those that wait for a
    /// predecessor. One more request is taken while there are fewer.
    pub queue_bytes: usize,
    /// A replica takes a checkpoint at every multiple of this many ops. The log keeps at most twice
    /// as many entries, except for peers that are fetching it ([`Limits::executed_ops`]).
    pub checkpoint_ops: u64,
    /// A replica also takes a checkpoint when the entries since the last one have this many bytes.
    /// All replicas do so at the same op, so this has to be the same on all replicas.
    pub checkpoint_bytes: usize,
    /// Places for client sessions. When all are taken, a new session takes the place of one that
    /// wasn't used lately; if there is no such session, it gets none ([`Timing::session_idle`]).
    /// The same on all replicas.
    pub sessions: usize,
    /// Registrations of one quota class that a primary orders in a second.
    pub class_registrations: u32,
    /// Registrations of one quota class that a primary orders at once, after a while without any.
    pub class_burst: u32,
    /// Requests of one session that may be in flight, and replies that are kept for it.
    pub session_requests: usize,
    /// Bytes of all replies that are kept. Beyond it the replies of the sessions unused the longest
    /// go first, the same ones at every replica. The same on all replicas.
    pub reply_bytes: usize,
    /// Bytes of log or checkpoint in one state-transfer message.
    pub chunk_bytes: usize,
    /// How many chunks of a checkpoint at most are asked for before the next one has come: they are on
    /// their way while it is read.
    pub chunks_ahead: usize,
    /// Bytes of the largest checkpoint that is fetched from the primary. A larger one comes from a
    /// backup, which has less to do.
    pub from_primary: u64,
    /// Disk mode: ops that may wait for the disk. Beyond it a primary orders no more, and a backup
    /// takes no more. Ops that a kernel's ring had stored by then come on top.
    pub undurable_ops: u64,
}

impl Limits {
    /// The same limits with a Prepare for each op. As many ops as before may be in flight.
    #[must_use]
    pub fn without_batching(self) -> Limits {
        Limits {
            window: self.window * self.batch_ops,
            batch_ops: 1,
            ..self
        }
    }

    /// How many ops a backup takes beyond its commit number. That is twice what a primary has in
    /// flight, since a new view inherits the ops that were in flight when the last one ended. A
    /// backup refuses a Prepare further ahead, and its kernel is fenced ("soft limit").
    #[must_use]
    pub fn uncommitted(&self) -> u64 {
        2 * self.window as u64 * self.batch_ops as u64
    }

    /// Entries kept below a checkpoint: at least those of one Prepare, since the primary may have
    /// to send it again.
    pub(crate) fn kept_ops(&self) -> u64 {
        self.checkpoint_ops.max(self.batch_ops as u64)
    }

    /// Entries kept below a checkpoint for peers that make progress in fetching state. A log on disk
    /// has at most so many after its checkpoint.
    #[must_use]
    pub fn pinned_ops(&self) -> u64 {
        self.kept_ops().saturating_mul(PINNED)
    }

    /// How many executed entries the log has at most.
    #[must_use]
    pub fn executed_ops(&self) -> u64 {
        self.pinned_ops().saturating_add(self.checkpoint_ops)
    }

    /// Bytes of the entries below a checkpoint that are kept for peers that make progress in
    /// fetching state. For others it is [`Limits::checkpoint_bytes`]. A log on disk has at most so
    /// many after its checkpoint.
    #[must_use]
    pub fn pinned_bytes(&self) -> usize {
        self.checkpoint_bytes.saturating_mul(PINNED_BYTES)
    }

    /// How many bytes the executed entries of the log have at most: those kept below a checkpoint,
    /// those that come until the next one, and in any case those of a Prepare that may have to be
    /// sent again.
    #[must_use]
    pub fn executed_bytes(&self) -> usize {
        let kept = self.pinned_bytes().saturating_add(self.checkpoint_bytes);
        kept.saturating_add(self.largest(self.batch_ops as u64 + 1))
    }

    /// How many entries a peer's log can have at most, with those that its kernel's ring had
    /// acknowledged.
    pub(crate) fn log_ops(&self) -> u64 {
        let uncommitted = self.uncommitted().saturating_mul(2);
        // A recorded loss is padded with fewer than `undurable_ops` entries.
        let unexecuted = uncommitted + RING_OPS + self.undurable_ops;
        self.executed_ops().saturating_add(unexecuted)
    }

    /// The most Prepares in flight, on any link.
    pub(crate) fn widest_window(&self) -> usize {
        self.window.saturating_mul(self.batch_ops)
    }

    /// How many short Prepares and chunks of the log may wait at a backup: all that can be in flight.
    pub(crate) fn early_chunks(&self) -> usize {
        self.window.max(self.chunks_ahead.saturating_add(1))
    }

    /// How many bytes a peer's log can have at most. Entries from a kernel's ring fit the ring, so
    /// they count with its size.
    pub(crate) fn log_bytes(&self) -> usize {
        let uncommitted = self.uncommitted().saturating_mul(2);
        let executed = self.executed_bytes().saturating_add(RING_BYTES);
        executed.saturating_add(self.largest(uncommitted))
    }

    /// How many bytes so many of the longest entries take.
    pub(crate) fn largest(&self, entries: u64) -> usize {
        let entries = usize::try_from(entries).unwrap_or(usize::MAX);
        let longest = self.op_bytes.saturating_add(LONGEST_HEADER);
        entries.saturating_mul(longest)
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            op_bytes: 1 << 20,
            batch_bytes: 1320,
            batch_ops: 64,
            window: 8,
            queue: 4096,
            queue_bytes: 16 << 20,
            checkpoint_ops: 16384,
            checkpoint_bytes: 64 << 20,
            sessions: 4096,
            class_registrations: 256,
            class_burst: 1024,
            session_requests: 64,
            reply_bytes: 64 << 20,
            chunk_bytes: 256 << 10,
            chunks_ahead: 16,
            from_primary: 4 << 20,
            undurable_ops: 4096,
        }
    }
}

/// How a replica comes up (protocol.md, rule 4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// No promise on disk: a first start, normal only when all n turn out to be new; otherwise
    /// recovery.
    New,
    /// The operator begins the group: normal in view 0 of this group.
    Bootstrap(GroupId),
    /// There is a promise on disk: recover.
    Recover(Promise),
}
