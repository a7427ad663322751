//! The memory of a delegation, in which a sleeping primary's kernel answers whole requests
//! (docs/internals/fast-path.md, "Whole requests").
//!
//! ```text
//! Shared::delegation = serial number (32 bits) | ops ordered (24) | UNDECIDED, BUSY, OPEN (8)
//! ```
//! User space writes [`Delegated`] only while neither [`OPEN`] nor [`BUSY`] is set, and a program only
//! while it has set [`BUSY`]. A program reads the word, then what it needs, and then exchanges the word
//! or reads it again. The word never repeats, so that step validates all that the program has read.

use bpf_asm::lang::Data;
use zerocopy::{Immutable, IntoBytes};

use super::{MESSAGE_BYTES, Peer, RecordHeader};

/// The delegation hasn't been recalled.
pub const OPEN: u64 = 1;
/// A program is ordering an op.
pub const BUSY: u64 = 2;
/// The last op that was ordered has no quorum yet.
pub const UNDECIDED: u64 = 4;
/// The bits of those three.
pub const STATE_MASK: u64 = 0xff;
/// The place of the number of ops in the word.
pub const ORDERED_SHIFT: u64 = 8;
/// The bits of that number, after the shift.
pub const ORDERED_MASK: u64 = 0xff_ffff;
/// The place of the serial number in the word.
pub const SERIAL_SHIFT: u64 = 32;

/// Entries of [`Delegated::clients`]: half for sessions, half for readers.
pub const CLIENTS: usize = 128;
/// Entries of [`Delegated::cache`].
pub const CACHED: usize = 256;
/// The longest read in the cache, in words.
pub const READ_WORDS: usize = 8;
/// The longest body of a reply in the cache, in words.
pub const REPLY_WORDS: usize = 32;
/// The multiplier of [`cache_index`].
pub(crate) const MIXER: u64 = electrode_vr::random::GAMMA;

/// The settings of one delegation. Moments are on the kernel's boot clock, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoBytes, Immutable, Data)]
#[repr(C)]
pub struct Grant {
    /// The log's last op when the delegation began.
    pub last_op: u64,
    /// How many ops `order` may take.
    pub ops: u64,
    /// The most bytes of such an op.
    pub op_bytes: u64,
    /// The bits of an op's first word that have to equal `pattern`.
    pub mask: u64,
    /// See `mask`.
    pub pattern: u64,
    /// `order` takes nothing from then on.
    pub until: u64,
    /// `lookup` answers nothing from then on.
    pub lease_until: u64,
    /// The [`Cached::version`] of results that are valid.
    pub version: u64,
    /// The heartbeat number for Prepares.
    pub sign: u64,
    /// What a client is told as an op's number, minus its place in the log.
    pub shift: u64,
    /// The lowest time of an op, in milliseconds.
    pub least_ms: u64,
    /// The time of an op that would have been ordered at `clock_at`, in milliseconds.
    pub clock_ms: u64,
    /// See `clock_ms`.
    pub clock_at: u64,
    /// The backup to which a Prepare is addressed; `broadcast` copies it to the others.
    pub carrier: u64,
    /// The group's epoch.
    pub epoch: u64,
}

/// The last op that `order` took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Data)]
#[repr(C)]
pub struct LastOrdered {
    /// Its client's index in [`Delegated::clients`].
    pub client: u64,
    /// The MAC from which the request came, in the low 48 bits.
    pub mac: u64,
    /// A moment before its Prepare left.
    pub sent: u64,
}

/// A client whose request user space has verified lately. All zeros: none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoBytes, Immutable, Data)]
#[repr(C)]
pub struct Admitted {
    /// Its session, or its name as a reader.
    pub client: u64,
    /// Its session's token.
    pub token: u64,
    /// The cookie of its address.
    pub cookie: u64,
    /// The number of its session's next request.
    pub next: u64,
    /// Its key, as two little-endian words.
    pub key: [u64; 2],
    /// The number by which its requests name that key.
    pub key_id: u64,
    /// Its address.
    pub peer: Peer,
}

/// A read and the body of its reply, both padded with zeros to whole words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoBytes, Immutable, Data)]
#[repr(C)]
pub struct Cached {
    /// Names the state that was read; never 0.
    pub version: u64,
    /// Bytes of `read`.
    pub read_bytes: u64,
    /// Bytes of `reply`.
    pub reply_bytes: u64,
    /// The operation.
    pub read: [u64; READ_WORDS],
    /// The body of the reply.
    pub reply: [u64; REPLY_WORDS],
}

/// The one entry of the map `delegated`.
#[derive(Clone, Copy, Debug, Data)]
#[repr(C)]
pub struct Delegated {
    /// Written by user space.
    pub grant: Grant,
    /// Written by `order`.
    pub last: LastOrdered,
    /// By [`client_index`]. `order` raises [`Admitted::next`].
    pub clients: [Admitted; CLIENTS],
    /// By [`cache_index`].
    pub cache: [Cached; CACHED],
}

/// A CPU's own memory, in which `order` and `lookup` read one message and build another. It starts
/// like a record of the ring.
#[derive(Clone, Copy, Debug, Data)]
#[repr(C)]
pub struct Scratch {
    /// The front of the record; its length is that of the message that is being worked on.
    pub header: RecordHeader,
    /// The message, and zeros up to the next whole word.
    pub words: [u64; SCRATCH_WORDS],
}

/// Words of [`Scratch::words`].
pub const SCRATCH_WORDS: usize = MESSAGE_BYTES / 8 + 2;

/// The place of a session or a reader in [`Delegated::clients`]. A reader's name has its highest bit set.
#[must_use]
pub const fn client_index(client: u64) -> usize {
    ((client & (CLIENTS as u64 / 2 - 1)) | ((client >> 63) * (CLIENTS as u64 / 2))) as usize
}

/// The place of a read in [`Delegated::cache`]. Reads that collide only displace each other.
#[must_use]
pub fn cache_index(read: &[u64; READ_WORDS]) -> usize {
    let mix = |hash: u64, word: &u64| (hash.rotate_left(32) ^ word).wrapping_mul(MIXER);
    (read.iter().fold(0, mix) >> (64 - CACHED.ilog2())) as usize
}

const _: () = {
    assert!(size_of::<Grant>() == 120);
    assert!(size_of::<LastOrdered>() == 24);
    assert!(size_of::<Admitted>() == 80);
    assert!(size_of::<Cached>() == 344);
    assert!(size_of::<Delegated>() == 98448);
    assert!(size_of::<Scratch>() == 1504);
};
