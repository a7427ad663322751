//! Our own header in a packet, and its check.

use bpf_asm::builder::Packets;
use bpf_asm::lang::*;
use electrode_wire::header::{self as wire, HEADER_BYTES, Kind, MAGIC, VERSION};

use super::frames::{Parsed, parse};
use super::siphash::{Key, SipHash};

use crate::abi::FLAG_RECEIPTS;

/// Declares a struct of `electrode_wire::header` with native numbers, which are little-endian in programs.
macro_rules! as_on_the_wire {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {$(
        #[derive(Clone, Copy, Data)]
        #[repr(C)]
        pub(super) struct $name {
            $(pub(super) $field: $type),*
        }

        const _: () = {
            assert!(size_of::<$name>() == size_of::<wire::$name>());
            $(assert!(core::mem::offset_of!($name, $field) == core::mem::offset_of!(wire::$name, $field));)*
        };
    )*};
}

as_on_the_wire! {
    Header {
        magic: u32, version: u8, kind: u8, sender: u8, flags: u8, check: u64, group: u64, view: u64, op: u64,
        first: u64, commit: u64, client: u64, request: u64, length: u32, epoch: u32
    }
    EntryHeader { client: u64, request: u64, length: u32, time: u32 }
}

pub(super) const REQUEST: u8 = Kind::Request as u8;
pub(super) const REPLY: u8 = Kind::Reply as u8;
pub(super) const PREPARE: u8 = Kind::Prepare as u8;
pub(super) const PREPARE_OK: u8 = Kind::PrepareOk as u8;
pub(super) const PREPARE_HELD: u8 = Kind::PrepareHeld as u8;
pub(super) const SLICE: u8 = Kind::Slice as u8;
pub(super) const ALIVE: u8 = Kind::Alive as u8;
pub(super) const ALIVE_OK: u8 = Kind::AliveOk as u8;
pub(super) const READ_PROBE: u8 = Kind::ReadProbe as u8;
pub(super) const READ_PROBE_OK: u8 = Kind::ReadProbeOk as u8;

/// The header's words, and the one that holds the check.
pub(super) const HEADER_WORDS: usize = HEADER_BYTES / 8;
pub(super) const CHECK_WORD: usize = core::mem::offset_of!(Header, check) / 8;

/// The kind of message that acknowledges a Prepare under these flags of a block.
#[function]
pub(super) fn ack_kind(flags: u64) -> u8 {
    // A branch would make the verifier follow the rest of the program twice.
    PREPARE_OK + ((flags / FLAG_RECEIPTS) & 1) as u8 * (PREPARE_HELD - PREPARE_OK)
}

/// The header behind the UDP header at this offset.
#[function]
pub(super) fn header_at<K: Packets>(ctx: &Ctx<K>, udp: usize) -> Option<&mut Header> {
    ctx.packet(udp + 8)
}

/// The packet as a datagram that is long enough for a header.
#[function]
pub(super) fn message<K: Packets>(ctx: &Ctx<K>) -> Option<(Parsed, &mut Header)> {
    let parsed = parse(ctx)?;
    Some((parsed, header_at(ctx, parsed.frame.udp)?))
}

impl Header {
    /// Whether `magic` and `version` are ours. The view tells the epoch.
    #[function]
    pub(super) fn is_ours(&self) -> bool {
        self.magic == MAGIC && self.version == VERSION
    }

    /// The length of the whole message.
    #[function]
    pub(super) fn message_bytes(&self) -> usize {
        self.length as usize + HEADER_BYTES
    }

    /// Makes it the header of another message, from this replica.
    #[function]
    pub(super) fn turn_into(&mut self, kind: u8, sender: u32) {
        self.kind = kind;
        self.sender = sender as u8;
        self.flags = 0;
    }

    /// Adds its words to a hash, all but the check.
    #[function]
    pub(super) fn add_to(&self, hash: &mut SipHash) {
        let words: &[u64; HEADER_WORDS] = part(self, 0);
        for at in build_time!((0..HEADER_WORDS).filter(|at| *at != CHECK_WORD)) {
            hash.word(words[at]);
        }
    }

    /// The check of a message without a body.
    #[function]
    pub(super) fn check_by(&self, key: Key) -> u64 {
        let mut hash = SipHash::new(key);
        self.add_to(&mut hash);
        hash.finish(0, HEADER_BYTES as u64 - 8)
    }
}

/// Whether the last word of an op of so many bytes ends with zeros. It has 1 to 8 of these bytes: 8 if there is no
/// padding, also for an empty op, whose last word is its header's.
#[function]
pub(super) fn is_padded(last_word: u64, bytes: usize) -> bool {
    // A shift by 64 isn't defined.
    last_word >> (((bytes - 1) & 7) << 3) >> 8 == 0
}

/// So many bytes, rounded up to whole words.
#[function]
pub(super) fn padded(bytes: usize) -> usize {
    (bytes + 7) & !7
}
