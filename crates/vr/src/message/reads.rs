//! Reads outside the log: probes, leases and read indexes (docs/internals/reads.md).

use crate::ids::{LifeSign, Nonce, OpNumber, Time, View};

/// Primary to voters, after reads have arrived: are you still normal in this view?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadProbe {
    /// The primary's view.
    pub view: View,
    /// The probe's number. The first of a view is random, and each later one is one more.
    pub number: Nonce,
    /// Whether the backup's process has to reply, since its kernel's replies may be lost.
    pub bypasses_kernel: bool,
}

/// Backup, or its kernel, to primary: I was normal in the view after this probe had arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadProbeOk(pub ReadProbe);

/// Primary to backups, while no op renews its lease: join no newer view for `Timing::lease`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Renew {
    /// The primary's view.
    pub view: View,
    /// Its heartbeat number, which is the time at which it was sent.
    pub sign: LifeSign,
}

/// Backup to primary: I am bound by this [`Renew`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RenewOk {
    /// The view.
    pub view: View,
    /// The request's heartbeat number.
    pub sign: LifeSign,
}

/// Backup to primary: I am normal in this view. Which op must the reads see that have arrived here?
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GetReadIndex {
    /// The view.
    pub view: View,
    /// It names the backup's process in this view.
    pub nonce: Nonce,
    /// When it was sent, on the backup's clock. No two requests have the same time.
    pub sent: Time,
    /// Whether the backup also asks for a lease.
    pub wants_lease: bool,
}

/// The reply to [`GetReadIndex`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadIndex {
    /// The view.
    pub view: View,
    /// The request's nonce.
    pub nonce: Nonce,
    /// The request's time.
    pub sent: Time,
    /// The primary's commit number. `None`: it can't tell that no newer view has begun.
    pub commit: Option<OpNumber>,
    /// Its elapsed clock, in milliseconds.
    pub elapsed: u64,
    /// For so many nanoseconds it commits no further op that the backup lacks.
    pub lease: u64,
}

/// Lease holder to primary, in disk mode: my log has every op up to `op`, though perhaps not on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Receipt {
    /// The view.
    pub view: View,
    /// As in [`GetReadIndex`]. The next process may lack these ops.
    pub nonce: Nonce,
    /// The last op.
    pub op: OpNumber,
}

impl Receipt {
    /// A nonce below this is no lease's, but a time in milliseconds. Release 0.4.0 finds no lease for it, and ignores it.
    const TIMES: u64 = 1 << 24;

    /// A backup's report that its disk has `op`, and takes so long for what follows.
    pub(crate) fn of_slow_disk(view: View, op: OpNumber, wait_ns: u64) -> Receipt {
        let nonce = Nonce((wait_ns / 1_000_000).min(Receipt::TIMES - 1));
        Receipt { view, nonce, op }
    }

    /// That time, if this is such a report.
    pub(crate) fn disk_wait_ns(&self) -> Option<u64> {
        (self.nonce.0 < Receipt::TIMES).then(|| self.nonce.0 * 1_000_000)
    }
}
