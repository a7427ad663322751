//! `confirm` (ingress, primary): counts an ack as `prepare_ok` does. If that completes the quorum of an op
//! that `order` took, it turns the ack into the client's reply.

use bpf_asm::builder::{BuildError, Function};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{HEADER_BYTES, Header, Kind as Message};

use super::frames::{UDP_MAX, Udp, parse};
use super::header::{self, Words, set};
use super::ingress::Ingress;
use super::prepare_ok::{Marked, counting};
use super::request::{readdress, set_checksum};
use super::{DELEGATED, leave};
use crate::abi::Shared;
use crate::abi::delegation::{
    Admitted, Delegated, Grant, LastOrdered, OPEN, ORDERED_MASK, ORDERED_SHIFT, STATE_MASK,
    UNDECIDED,
};
use crate::counters::Counters;

pub(super) fn build<K: Ingress>() -> Result<Program, BuildError> {
    counting::<K>("confirm", |f, marked| match kept(Rule::ConfirmedByQuorum) {
        true => f.if_(marked.is_quorum, || confirm(f, marked)),
        false => confirm(f, marked),
    })
}

/// Answers the client and ends the program, if the op is the undecided one of an open delegation.
fn confirm<'f, K: Ingress>(f: Function<'f, K>, marked: &Marked<'f>) {
    let failed = || leave(f, Counters::confirm_unanswered, K::DROP);
    let shared = marked.shared;
    let word = shared.fetch_add(Shared::delegation, 0u64);
    let delegated = DELEGATED.lookup(f, 0u32, failed);
    let (grant, last) = (
        delegated.at(Delegated::grant),
        delegated.at(Delegated::last),
    );
    let op = grant.load(Grant::last_op) + ((word >> ORDERED_SHIFT) & ORDERED_MASK);
    f.if_(
        (word & STATE_MASK).eq(OPEN | UNDECIDED) & op.eq(marked.op),
        || {
            // After the exchange the next op may overwrite all of this.
            let client = f.stack::<Admitted>();
            let clients = delegated.at(Delegated::clients);
            client.write(clients.index_masked(last.load(LastOrdered::client)));
            let mac = last.load(LastOrdered::mac);
            let number = op + grant.load(Grant::shift);
            let old = shared.compare_exchange(Shared::delegation, word, word - UNDECIDED);
            f.if_(old.eq(word), || {
                let packet = f.packet();
                let parsed = parse(f, &packet, failed);
                let header = header::view(&packet, parsed.udp, failed);
                header.store(field!(Header, kind), Message::Reply as u8);
                header.store(field!(Header, sender), marked.index.cast::<u8>());
                header.store(field!(Header, flags), 0);
                set(f, header, field!(Header, op), number);
                set(
                    f,
                    header,
                    field!(Header, first),
                    client.load(Admitted::token),
                );
                set(f, header, field!(Header, commit), 0u64);
                set(
                    f,
                    header,
                    field!(Header, client),
                    client.load(Admitted::client),
                );
                set(
                    f,
                    header,
                    field!(Header, request),
                    client.load(Admitted::next) - 1,
                );
                let words = header.reinterpret::<Words>();
                let key = [0, 1].map(|at| client.at(Admitted::key).element(at).read());
                set(
                    f,
                    header,
                    field!(Header, check),
                    header::check(f, words, key),
                );

                let to = (mac, client.at(Admitted::peer));
                let sums = readdress(
                    f,
                    &packet,
                    &parsed,
                    to,
                    f.value(HEADER_BYTES as u64),
                    failed,
                );
                let halves = header.reinterpret::<[u32; HEADER_BYTES / 4]>();
                let halves =
                    (0..HEADER_BYTES / 4).map(|at| halves.element(at).read().cast::<u64>());
                let sum = halves.fold(sums.pseudo + sums.udp, |sum, half| sum + half);
                set_checksum(f, packet.view_at::<Udp>(parsed.udp, UDP_MAX, failed), sum);
                K::send_back(f, Counters::confirm_answered, failed);
            });
        },
    );
}
