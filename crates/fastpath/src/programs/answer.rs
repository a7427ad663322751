//! Turns a question in a packet into its answer, and sends it back to its source; for
//! `prepare` and `alive`.

use bpf_asm::builder::{Be, Function, Val, View};
use bpf_asm::field;
use electrode_wire::header::{HEADER_BYTES, Header};

use super::frames::{Ethernet, IP_MAX, Ipv4, Ipv6, UDP_MAX, Udp, folded};
use super::header::{self, Words, set};
use super::ingress::Ingress;

/// The offsets of the packet's headers, and the key for the answer's check.
#[derive(Clone, Copy)]
pub(super) struct Frame<'f> {
    pub(super) ip: Val<'f, u64>,
    pub(super) udp: Val<'f, u64>,
    pub(super) family: Val<'f, u32>,
    pub(super) key: [Val<'f, u64>; 2],
}

/// Turns a packet around. `fill` writes our header, with which the message ends; everything else is
/// done here, the check included. `failed` must end the program, and so must the caller,
/// afterwards, by [`Ingress::send_back`].
pub(super) fn answer<'f, K: Ingress>(
    f: Function<'f, K>,
    frame: Frame<'f>,
    failed: impl Fn() + Copy,
    fill: impl FnOnce(View<'_, 'f, Header>),
) {
    let Frame {
        ip,
        udp,
        family,
        key,
    } = frame;
    let packet = f.packet();
    let ethernet = packet.view::<Ethernet>(0, failed);
    let (high, low) = (Ethernet::source_high, Ethernet::source_low);
    let (to_high, to_low) = (Ethernet::destination_high, Ethernet::destination_low);
    swap::<u32, [u8; 4]>(ethernet.at(high), ethernet.at(to_high));
    swap::<u16, [u8; 2]>(ethernet.at(low), ethernet.at(to_low));

    let header = packet.view_with::<Header>(udp, UDP_MAX, 8, failed);
    fill(header);
    let words = packet.view_with::<Words>(udp, UDP_MAX, 8, failed);
    let check = header::check(f, words, key);
    set(f, header, field!(Header, check), check);

    let ports = packet.view_at::<Udp>(udp, UDP_MAX, failed);
    let source = ports.load(Udp::source);
    ports.store(Udp::source, ports.load(Udp::destination));
    ports.store(Udp::destination, source);
    ports.store(Udp::length, Be::new((8 + HEADER_BYTES) as u16));
    ports.store(Udp::checksum, 0);

    f.if_else(
        family.eq(4),
        || {
            let header = packet.view_at::<Ipv4>(ip, IP_MAX, failed);
            let source = header.load(Ipv4::source);
            header.store(Ipv4::source, header.load(Ipv4::destination));
            header.store(Ipv4::destination, source);
            header.store(Ipv4::length, Be::new((20 + 8 + HEADER_BYTES) as u16));
            header.store(Ipv4::ttl, 64);
            header.store(Ipv4::checksum, 0);
            let words = packet.view_at::<[u32; 5]>(ip, IP_MAX, failed);
            let mut sum = f.value(0u64);
            for at in 0..5 {
                sum = sum + words.element(at).read().cast::<u64>();
            }
            header.store(Ipv4::checksum, (folded(sum) ^ 0xffffu64).cast::<u16>());
        },
        || {
            let header = packet.view_at::<Ipv6>(ip, IP_MAX, failed);
            for at in 0..2 {
                let from = header.at(Ipv6::source).element(at);
                let to = header.at(Ipv6::destination).element(at);
                let (source, destination) = (from.read(), to.read());
                from.write(destination);
                to.write(source);
            }
            header.store(Ipv6::length, Be::new((8 + HEADER_BYTES) as u16));
            header.store(Ipv6::hop_limit, 64);
            // IPv6 requires a UDP checksum: over addresses, length, next header, and everything
            // from the UDP header on.
            let addresses = packet.view_with::<[u32; 8]>(ip, IP_MAX, 8, failed);
            let segment = packet.view_at::<[u32; (8 + HEADER_BYTES) / 4]>(udp, UDP_MAX, failed);
            let pseudo = ((8 + HEADER_BYTES) as u32).to_be() as u64 + 17_u32.to_be() as u64;
            let mut sum = f.value(pseudo);
            for at in 0..8 {
                sum = sum + addresses.element(at).read().cast::<u64>();
            }
            for at in 0..(8 + HEADER_BYTES) / 4 {
                sum = sum + segment.element(at).read().cast::<u64>();
            }
            let checksum = f.var((folded(sum) ^ 0xffffu64).cast::<u16>());
            f.if_(checksum.eq(0), || checksum.set(0xffff));
            ports.store(Udp::checksum, checksum);
        },
    );
}

/// Swaps two equal parts of the packet, each read and written as one `T`.
fn swap<'f, T, P>(a: bpf_asm::builder::View<'_, 'f, P>, b: bpf_asm::builder::View<'_, 'f, P>)
where
    T: bpf_asm::builder::Cell,
{
    let (a, b) = (a.reinterpret::<T>(), b.reinterpret::<T>());
    let (left, right) = (a.read(), b.read());
    a.write(right);
    b.write(left);
}
