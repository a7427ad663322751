//! `confirm` (ingress, primary): counts an ack as `prepare_ok` does. If that completes the quorum of an op
//! that `order` took, it turns the ack into the client's reply.

use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::HEADER_BYTES;

use super::checksum::{sum_of, udp_checksum};
use super::frames::Udp;
use super::header::{REPLY, message};
use super::ingress::Ingress;
use super::maps::{delegated, ordered, refuse};
use super::order::ordered_ops;
use super::prepare_ok::{Marked, count_ack, tell_user_space};
use super::request::readdress;
use super::siphash::key_of;
use crate::abi::Shared;
use crate::abi::delegation::{Admitted, CLIENTS, OPEN, STATE_MASK, UNDECIDED};
use crate::counters::Counters;

#[program(K::HOOK, otherwise = K::PASS, target = &super::target())]
pub(super) fn confirm<K: Ingress>(ctx: &mut Ctx<K>) -> u32 {
    let (shared, marked) = count_ack(ctx);
    if marked.acks == marked.quorum || !build_time!(kept(Rule::ConfirmedByQuorum)) {
        decide(ctx, shared, marked);
    }
    tell_user_space(ctx, shared, marked)
}

/// Answers the client and ends the program, if the op is the undecided one of an open delegation.
#[function]
fn decide<K: Ingress>(ctx: &mut Ctx<K>, shared: &mut Shared, marked: Marked) {
    let word = ordered(&mut shared.delegation);
    let delegated = delegated();
    if word & STATE_MASK != OPEN | UNDECIDED
        || marked.op != delegated.grant.last_op + ordered_ops(word)
    {
        return;
    }
    // After the exchange the next op may overwrite all of this.
    let entry = &delegated.clients[delegated.last.client as usize & (CLIENTS - 1)];
    let client = *entry;
    let (mac, number) = (delegated.last.mac, marked.op + delegated.grant.shift);
    if atomic_compare_exchange(&mut shared.delegation, word, word - UNDECIDED) == word {
        reply(ctx, marked.index, &client, mac, number);
        refuse(Counters::confirm_unanswered, K::DROP);
    }
}

/// Sends the op's number to the client, and ends the program. It returns only if that fails.
#[function]
fn reply<K: Ingress>(
    ctx: &mut Ctx<K>,
    index: u32,
    client: &Admitted,
    mac: u64,
    number: u64,
) -> Option<()> {
    let (parsed, header) = message(ctx)?;
    header.turn_into(REPLY, index);
    (header.op, header.first, header.commit) = (number, client.token, 0);
    (header.client, header.request) = (client.client, client.next - 1);
    header.check = header.check_by(key_of(&client.key));
    let sums = readdress(ctx, parsed.frame, mac, &client.peer, HEADER_BYTES)?;
    let sum =
        sums.pseudo_header + sums.udp_header + sum_of::<{ HEADER_BYTES / 4 }>(part(header, 0));
    ctx.packet::<Udp>(parsed.frame.udp)?.checksum = udp_checksum(sum);
    K::send_back(ctx, Counters::confirm_answered)
}
