//! The checks that the primary's programs make of every message: `prepare_ok` and `alive` take one
//! that is a header alone, from another replica of the group.

use bpf_asm::builder::{Field, Function, Packet, Ptr, Val, View};
use bpf_asm::field;
use electrode_wire::header::Header;

use super::frames::{Parsed, UDP_MAX, is_peer};
use super::header::{Words, number};
use super::ingress::Ingress;
use super::{header, leave};
use crate::abi::{Block, FLAG_OTHER_KEY};
use crate::counters::Counters;

/// The counters of the messages that are refused.
pub(super) struct Refused {
    /// Of another group.
    pub(super) group: Field<Counters, u64>,
    /// By an index that no other replica has.
    pub(super) index: Field<Counters, u64>,
    /// From an address that isn't the sender's.
    pub(super) source: Field<Counters, u64>,
    /// The check is wrong.
    pub(super) check: Field<Counters, u64>,
    /// Cut short.
    pub(super) malformed: Field<Counters, u64>,
}

/// Ends the program unless the message is another replica's; returns that one's index.
pub(super) fn admit<'f, K: Ingress>(
    f: Function<'f, K>,
    packet: &Packet<'f>,
    header: View<'_, 'f, Header>,
    parsed: &Parsed<'f>,
    block: Ptr<'f, Block>,
    key: [Val<'f, u64>; 2],
    refused: &Refused,
) -> Val<'f, u64> {
    let malformed = || leave(f, refused.malformed, K::DROP);
    let group = block.load(Block::group);
    f.if_rare(number(header, field!(Header, group)).ne(group), || {
        leave(f, refused.group, K::PASS);
    });
    let bad_index = || leave(f, refused.index, K::DROP);
    let sender = header.load(field!(Header, sender)).cast::<u64>();
    let replicas = block.load(Block::replicas).cast::<u64>();
    let own = block.load(Block::index).cast::<u64>();
    f.if_rare(sender.ge(replicas) | sender.eq(own), bad_index);
    let peer = block.at(Block::peers).index(sender, bad_index);
    f.if_rare(!is_peer(peer, parsed.family, parsed.source), || {
        leave(f, refused.source, K::DROP);
    });
    let words = packet.view_with::<Words>(parsed.udp, UDP_MAX, 8, malformed);
    let claimed = number(header, field!(Header, check));
    let check = f.var(header::check(f, words, key));
    let other_key = (block.load(Block::flags) & FLAG_OTHER_KEY).ne(0);
    f.if_rare(claimed.ne(check.get()) & other_key, || {
        let other = [0, 1].map(|at| block.at(Block::other_key).element(at).read());
        check.set(header::check(f, words, other));
    });
    f.if_rare(claimed.ne(check.get()), || {
        leave(f, refused.check, K::DROP);
    });
    sender
}
