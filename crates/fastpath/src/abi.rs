//! The memory that the programs and user space share, declared once: user space maps it, and the
//! programs look it up.
//!
//! ```text
//! shared (array, mmapable, 1 entry)            slots (array, mmapable, SLOTS entries)
//!   0  tail   generation 16 | last op 48         generation 16 | low 32 bits of op | acks 16
//!   8  wake   the events that wake             targets (array, mmapable, PEERS entries)
//!             user space while it sleeps         next-hop MAC, address and port of each replica
//!  24  turn   user space's last turn           heard (array, mmapable, PEERS entries)
//!  32  owner  the thread that takes turns        last time, highest op and life sign of each
//!  40  slice  the next slice of a Prepare
//!  48  delegation  see [`delegation`]            backup
//!  56  mac    the interface's
//!  64  blocks[2]  used in turn
//! 1024  paths[PEERS]  until when each is open
//! ```
//! The tail is written by both sides, by atomics. Blocks, wake, turn, mac and targets are written by
//! user space alone. Slots are opened by user space and marked by `prepare_ok`, which alone writes
//! `heard`. The owner is written by user space, and by the kernel when that thread dies. Paths are opened
//! and closed by user space, and `delivered` keeps an open one open.

pub mod delegation;

use std::net::SocketAddr;

use bpf_asm::lang::Data;
use zerocopy::{Immutable, IntoBytes};

/// Bits of the tail word that hold the op.
pub const OP_BITS: u32 = 48;
/// The op part of the tail word.
pub const OP_MASK: u64 = (1 << OP_BITS) - 1;
/// Added to the tail, it raises the generation by one and leaves the op alone.
pub const GENERATION_STEP: u64 = 1 << OP_BITS;

/// Quorum slots; slot = op mod `SLOTS`. There are at least window * batch ops of the core, so that
/// no two undecided Prepares share one. (The builds for mutation tests have few, so that ops share
/// slots within one short run.)
pub const SLOTS: u32 = if cfg!(electrode_mutations) { 16 } else { 1024 };
/// Most ops in one Prepare that the kernel takes.
pub const BATCH_OPS: u64 = 64;
/// The longest message (header and body) that the kernel stores: the UDP payload of a 1500-byte
/// IPv4 packet.
pub const MESSAGE_BYTES: usize = 1472;
/// Messages up to this length take the small record.
pub const SMALL_MESSAGE_BYTES: usize = 256;
/// Bytes of the ring buffer.
pub const RING_BYTES: u32 = 1 << 20;
/// Entries of the per-replica arrays.
pub const PEERS: usize = 16;
/// The skb mark of a copy that `broadcast` made. It avoids the bits of Calico (`0xffff0000`), Cilium (`0xf00`) and
/// kube-proxy (`0xc000`).
pub const CLONE_MARK: u32 = 0x2045;
/// A message of an older view is passed at most once in this many nanoseconds, so that user space
/// tells a deposed primary.
pub const STALE_INTERVAL_NS: u64 = 50_000_000;

/// [`Block::flags`]: `prepare` stores Prepares.
pub const FLAG_STORE: u64 = 1;
/// [`Block::flags`]: `prepare` answers the Prepares that it stored. Off in disk mode, where a
/// stored Prepare isn't durable yet.
pub const FLAG_ANSWER: u64 = 2;
/// [`Block::flags`]: `prepare_ok` counts acks.
pub const FLAG_COUNT: u64 = 4;
/// [`Block::flags`]: the others may sign with [`Block::other_key`].
pub const FLAG_OTHER_KEY: u64 = 8;

/// [`Block::flags`]: the acks that `prepare` gives and `prepare_ok` counts are receipts (adaptive durability).
pub const FLAG_RECEIPTS: u64 = 16;

/// [`Shared::wake`]: user space sleeps, and a completed quorum must wake it.
pub const WAKE_ON_QUORUM: u64 = 1;
/// [`Shared::wake`]: user space sleeps, and the next stored Prepare must wake it.
pub const WAKE_ON_STORE: u64 = 2;

/// [`Shared::owner`]: the thread is dead (`FUTEX_OWNER_DIED`).
pub const OWNER_DIED: u64 = 1 << 30;

/// [`Shared::paths`]: the programs leave this replica's packets to the network stack. It is a time long past.
pub const PATH_CLOSED: u64 = 1;
/// The time for which one datagram through the network stack keeps a path open, in nanoseconds. A
/// firewall rule has to take effect within a second (R18).
pub const PATH_OPEN_NS: u64 = 700_000_000;

/// A replica's address as the programs compare it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, IntoBytes, Immutable, Data)]
#[repr(C)]
pub struct Peer {
    /// The address's bytes as they are on the wire, IPv4 in the first four.
    pub address: [u64; 2],
    /// The UDP port as it is on the wire (network order in the low 16 bits).
    pub port: u32,
    /// 4 or 6.
    pub family: u32,
}

/// Zeros for an address without a port: no replica has it.
impl From<SocketAddr> for Peer {
    fn from(address: SocketAddr) -> Peer {
        if address.port() == 0 {
            return Peer::default();
        }
        let mut bytes = [0; 16];
        let family = match address {
            SocketAddr::V4(v4) => {
                bytes[..4].copy_from_slice(&v4.ip().octets());
                4
            }
            SocketAddr::V6(v6) => {
                bytes.copy_from_slice(&v6.ip().octets());
                6
            }
        };
        let word = |at: usize| u64::from_ne_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        Peer {
            address: [word(0), word(8)],
            port: u32::from(address.port().to_be()),
            family,
        }
    }
}

/// The replicas' addresses as the programs compare them, by index.
#[must_use]
pub fn peers(addresses: &[SocketAddr]) -> [Peer; PEERS] {
    let mut peers = [Peer::default(); PEERS];
    for (peer, address) in peers.iter_mut().zip(addresses) {
        *peer = (*address).into();
    }
    peers
}

/// The settings of one generation. A block is written whole before the tail names its
/// generation, and never while it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoBytes, Immutable, Data)]
#[repr(C)]
pub struct Block {
    /// The generation it belongs to.
    pub generation: u64,
    /// `FLAG_*`; 0 when fenced.
    pub flags: u64,
    /// The view.
    pub view: u64,
    /// The group.
    pub group: u64,
    /// The authenticator's key, as two little-endian words.
    pub key: [u64; 2],
    /// This replica's index.
    pub index: u32,
    /// One more than the highest index of a replica.
    pub replicas: u32,
    /// Acks that complete a quorum with the primary's own copy.
    pub quorum: u32,
    /// The view's primary.
    pub primary: u32,
    /// Acks that complete a quorum without the primary's own copy: one more in disk mode, where
    /// that copy may be late.
    pub sufficient: u32,
    /// The replicas that vote: bit `i` is replica `i`. User space takes the acks of others. Bit
    /// `PEERS + i` is set while replica `i` holds a read lease: commits wait for its acks.
    pub voters: u32,
    /// How long after user space's last turn `alive` still answers, in nanoseconds.
    pub starved: u64,
    /// The replicas' addresses; zeros where there is no replica.
    pub peers: [Peer; PEERS],
    /// Another key that the others may sign with.
    pub other_key: [u64; 2],
}

/// The shared words and blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Data)]
#[repr(C)]
#[repr(align(64))]
pub struct Shared {
    /// generation (16 bits) | last op (48 bits).
    pub tail: u64,
    /// `WAKE_*`, 0 while user space is awake.
    pub wake: u64,
    /// Time when a message of an older view was last passed (ktime, nanoseconds).
    pub stale_passed: u64,
    /// Time of user space's last turn as the primary (ktime, nanoseconds); 0: `alive` must not
    /// answer for it.
    pub turn: u64,
    /// A robust futex in the low half (set_robust_list(2)): the number of the thread that takes
    /// turns. The kernel sets [`OWNER_DIED`] when that thread dies, before it tears the process
    /// down.
    pub owner: u64,
    /// The slice of a Prepare that follows the last one stored: generation (16 bits) | low bits
    /// of the op (24) | bytes from there to the op's end (24). Only `slice` uses it.
    pub slice: u64,
    /// The state of the [`delegation`].
    pub delegation: u64,
    /// The MAC at which this host receives on the interface, as in [`Target::mac`] but without a flag; 0: it has none.
    pub mac: u64,
    /// The control blocks; generation mod 2 chooses.
    pub blocks: [Block; 2],
    /// For each replica, the time until which the programs take its messages (ktime, nanoseconds), or
    /// [`PATH_CLOSED`]. 0, in fresh memory, is no limit.
    pub paths: [u64; PEERS],
}

/// The destination of a copy of a Prepare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, IntoBytes, Immutable, Data)]
#[repr(C)]
pub struct Target {
    /// The next hop's MAC: wire bytes in the low 48 bits, [`TARGET_RESOLVED`] if it is known.
    /// It is one word, so that it never tears.
    pub mac: u64,
    /// The replica's address.
    pub peer: Peer,
}

/// [`Target::mac`]: the MAC is known.
pub const TARGET_RESOLVED: u64 = 1 << 63;

/// The life signs and the progress of one backup, from acks that the kernel kept (rule R9).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Data)]
#[repr(C)]
pub struct Heard {
    /// `bpf_ktime_get_ns` (CLOCK_MONOTONIC) of the last valid ack that echoed a new life sign.
    pub at: u64,
    /// generation (16) | highest op (48) that the backup acknowledged.
    pub op: u64,
    /// The highest life sign that it echoed in that generation.
    pub sign: u64,
}

/// The front of a ring record; the message follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Data)]
#[repr(C)]
pub struct RecordHeader {
    /// The generation in which it was stored; [`RECORD_NOTICE`] for a quorum notice.
    pub generation: u64,
    /// Bytes of the message that follows.
    pub length: u64,
}

/// [`RecordHeader::generation`] of a notice: a quorum is complete, and `length` is its op. User
/// space then reads the slots.
pub const RECORD_NOTICE: u64 = u64::MAX;

/// Beside [`RecordHeader::generation`] in the record of a slice that isn't the last one. No tail names
/// it, so it may come out of the ring when its generation is over, and means nothing then.
pub const RECORD_SLICE: u64 = 1 << 32;

/// A record for a message of at most `WORDS` 64-bit words.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Record<const WORDS: usize> {
    /// Its front.
    pub header: RecordHeader,
    /// The message.
    pub words: [u64; WORDS],
}

/// The tail word of a generation and an op.
#[must_use]
#[inline]
pub const fn tail(generation: u16, op: u64) -> u64 {
    (generation as u64) << OP_BITS | (op & OP_MASK)
}

/// The word of a quorum slot that was just opened.
#[must_use]
#[inline]
pub const fn slot(generation: u16, op: u64) -> u64 {
    (generation as u64) << OP_BITS | (op & 0xffff_ffff) << 16
}

const _: () =
    assert!(size_of::<Shared>().is_multiple_of(64) && core::mem::offset_of!(Shared, blocks) == 64);
const _: () = assert!(SLOTS.is_power_of_two());

const _: () = {
    assert!(size_of::<Peer>() == 24);
    assert!(size_of::<Block>() == 480);
    assert!(size_of::<Shared>() == 1152);
    assert!(size_of::<Target>() == 32);
    assert!(size_of::<Heard>() == 24);
    assert!(size_of::<RecordHeader>() == 16);
};
