//! The memory of a delegation, in which a sleeping primary's kernel answers whole requests
//! (docs/internals/fast-path.md, "Whole requests").
//!
//! ```text
//! Shared::delegation = serial number (32 bits) | ops ordered (24) | UNDECIDED, BUSY, OPEN (8)
//! ```
//! User space writes [`Delegated`] only while neither [`OPEN`] nor [`BUSY`] is set, and a program only
//! while it has set [`BUSY`]. A program reads the word, then what it needs, and then exchanges the word
//! or reads it again. The word never repeats, so that step validates all that the program has read.

use bpf_asm::layout;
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
pub(crate) const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;

layout! {
    /// The settings of one delegation. Moments are on the kernel's boot clock, in nanoseconds.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoBytes, Immutable)]
    pub struct Grant: 120 bytes {
        /// The log's last op when the delegation began.
        0 => last_op: u64,
        /// How many ops `order` may take.
        8 => ops: u64,
        /// The most bytes of such an op.
        16 => op_bytes: u64,
        /// The bits of an op's first word that have to equal `pattern`.
        24 => mask: u64,
        /// See `mask`.
        32 => pattern: u64,
        /// `order` takes nothing from then on.
        40 => until: u64,
        /// `lookup` answers nothing from then on.
        48 => lease_until: u64,
        /// The [`Cached::version`] of results that are valid.
        56 => version: u64,
        /// The heartbeat number for Prepares.
        64 => sign: u64,
        /// What a client is told as an op's number, minus its place in the log.
        72 => shift: u64,
        /// The lowest time of an op, in milliseconds.
        80 => least_ms: u64,
        /// The time of an op that would have been ordered at `clock_at`, in milliseconds.
        88 => clock_ms: u64,
        /// See `clock_ms`.
        96 => clock_at: u64,
        /// The backup to which a Prepare is addressed; `broadcast` copies it to the others.
        104 => carrier: u64,
        /// The group's epoch.
        112 => epoch: u64,
    }

    /// The last op that `order` took.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct LastOrdered: 24 bytes {
        /// Its client's index in [`Delegated::clients`].
        0 => client: u64,
        /// The MAC from which the request came, in the low 48 bits.
        8 => mac: u64,
        /// A moment before its Prepare left.
        16 => sent: u64,
    }

    /// A client whose request user space has verified lately. All zeros: none.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoBytes, Immutable)]
    pub struct Admitted: 80 bytes {
        /// Its session, or its name as a reader.
        0 => client: u64,
        /// Its session's token.
        8 => token: u64,
        /// The cookie of its address.
        16 => cookie: u64,
        /// The number of its session's next request.
        24 => next: u64,
        /// Its key, as two little-endian words.
        32 => key: [u64; 2],
        /// The number by which its requests name that key.
        48 => key_id: u64,
        /// Its address.
        56 => peer: Peer,
    }

    /// A read and the body of its reply, both padded with zeros to whole words.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoBytes, Immutable)]
    pub struct Cached: 344 bytes {
        /// Names the state that was read; never 0.
        0 => version: u64,
        /// Bytes of `read`.
        8 => read_bytes: u64,
        /// Bytes of `reply`.
        16 => reply_bytes: u64,
        /// The operation.
        24 => read: [u64; READ_WORDS],
        /// The body of the reply.
        88 => reply: [u64; REPLY_WORDS],
    }

    /// The one entry of the map `delegated`.
    #[derive(Clone, Copy, Debug)]
    pub struct Delegated: 98448 bytes {
        /// Written by user space.
        0 => grant: Grant,
        /// Written by `order`.
        120 => last: LastOrdered,
        /// By [`client_index`]. `order` raises [`Admitted::next`].
        144 => clients: [Admitted; CLIENTS],
        /// By [`cache_index`].
        10384 => cache: [Cached; CACHED],
    }

    /// A CPU's own memory, in which `order` and `lookup` read one message and build another. It starts
    /// like a record of the ring.
    #[derive(Clone, Copy, Debug)]
    pub struct Scratch: 1504 bytes {
        /// The front of the record; its length is that of the message that is being worked on.
        0 => header: RecordHeader,
        /// The message, and zeros up to the next whole word.
        16 => words: [u64; SCRATCH_WORDS],
    }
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
