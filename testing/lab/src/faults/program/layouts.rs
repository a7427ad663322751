//! The data that the program and user space share, and the headers that the program reads.

use bpf_asm::layout;
use serde::Serialize;
use zerocopy::byteorder::big_endian::U16;
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// Bytes that are copied at a time; also the length of the shortest frame that can be held back.
pub(crate) const BLOCK: usize = 32;
/// Blocks of a record: a power of two, and more than any frame of a lab needs.
pub(crate) const BLOCKS: usize = 64;

layout! {
    /// A [`Link`](crate::Link) as the program reads it.
    #[derive(Clone, Copy, Debug, Default, IntoBytes, Immutable)]
    pub(crate) struct Rule: 40 bytes {
        0 => seed: u64,
        8 => cut: u32,
        12 => drop: u32,
        16 => corrupt: u32,
        20 => duplicate: u32,
        24 => reorder: u32,
        28 => delay: u32,
        32 => late: u32,
        36 => source_port: U16,
        38 => destination_port: U16,
    }

    /// The program's state for one link.
    pub(crate) struct State: 16 bytes {
        0 => frames: u64,
        /// Not 0 if a held frame waits to be overtaken.
        8 => waiting: u64,
    }

    /// How often each fault has happened.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Serialize)]
    pub struct FaultCounts: 80 bytes {
        /// Packets that faults could apply to.
        0 => seen: u64,
        /// Dropped on a link that was cut.
        8 => cut: u64,
        /// Lost.
        #[serde(rename = "lost")]
        16 => dropped: u64,
        /// Sent with a flipped bit.
        24 => corrupted: u64,
        /// Sent twice.
        32 => duplicated: u64,
        /// Overtaken by another packet.
        40 => reordered: u64,
        /// Held for some time.
        48 => delayed: u64,
        /// Sent, with a copy much later.
        56 => late: u64,
        /// Not held, because the ring was full or the packet too long.
        64 => ring_full: u64,
        /// Packets that are held now.
        #[serde(skip)]
        72 => held: u64,
    }
}

layout! {
    /// The start of a record in the ring.
    #[derive(FromBytes)]
    pub(crate) struct RecordHeader: 24 bytes {
        0 => kind: u32,
        4 => from: u32,
        8 => port: u32,
        12 => length: u32,
        16 => draw: u64,
    }
}

layout! {
    /// A record with a frame: whole blocks from its beginning, and a copy of its last bytes.
    pub(crate) struct Held: 2104 bytes {
        0 => front: RecordHeader,
        24 => blocks: [[u8; BLOCK]; BLOCKS],
        2072 => tail: [u8; BLOCK],
    }
}

layout! {
    pub(crate) struct Ethernet: 14 bytes {
        0 => destination_high: [u8; 4],
        4 => destination_low: [u8; 2],
        6 => source_high: [u8; 4],
        10 => source_low: [u8; 2],
        12 => ethertype: U16,
    }
}

layout! {
    /// The fields of an IPv4 header.
    pub(crate) struct Ipv4: 20 bytes {
        0 => version_length: u8,
        1 => tos: u8,
        2 => length: U16,
        4 => identification: U16,
        6 => fragment: U16,
        8 => ttl: u8,
        9 => protocol: u8,
        10 => checksum: U16,
        12 => source: [u8; 4],
        16 => destination: [u8; 4],
    }
}

layout! {
    pub(crate) struct Ports: 4 bytes {
        0 => source: U16,
        2 => destination: U16,
    }
}
