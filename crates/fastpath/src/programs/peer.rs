//! The checks that `prepare_ok`, `alive` and `read_probe` make of every message: they take one
//! that is a header alone, from another replica of the group.

use bpf_asm::lang::*;

use super::frames::Address;
use super::header::Header;
use super::ingress::Ingress;
use super::maps::{Counter, refuse};
use super::siphash::{Key, key_of};
use crate::abi::{Block, FLAG_OTHER_KEY};

/// The counters of the messages that are refused.
#[derive(Typed)]
pub(super) struct Refused {
    /// Of another group.
    pub(super) group: Counter,
    /// By an index that no other replica has.
    pub(super) index: Counter,
    /// From an address that isn't the sender's.
    pub(super) source: Counter,
    /// The check is wrong.
    pub(super) check: Counter,
}

/// Ends the program unless the message is another replica's; returns that one's index.
#[function]
pub(super) fn admit<K: Ingress>(
    header: &Header,
    source: Address,
    block: &Block,
    key: Key,
    refused: Refused,
) -> u64 {
    if header.group != block.group {
        refuse(refused.group, K::PASS);
    }
    let sender = u64::from(header.sender);
    if sender >= u64::from(block.replicas) || sender == u64::from(block.index) {
        refuse(refused.index, K::DROP);
    }
    let Some(peer) = block.peers.get(sender as usize) else {
        refuse(refused.index, K::DROP)
    };
    if !source.is(peer) {
        refuse(refused.source, K::DROP);
    }
    if header.check_by(key) != header.check {
        cold_path();
        if block.flags & FLAG_OTHER_KEY == 0
            || header.check_by(key_of(&block.other_key)) != header.check
        {
            refuse(refused.check, K::DROP);
        }
    }
    sender
}
