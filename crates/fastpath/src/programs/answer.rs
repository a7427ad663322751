//! Turns a question in a packet into its answer, and sends it back to its source; for
//! `prepare`, `read_probe` and `alive`.

use bpf_asm::lang::*;
use electrode_wire::header::HEADER_BYTES;

use super::checksum::{checksum, sum_of, udp_checksum};
use super::frames::{Ethernet, Frame, Ipv4, Ipv6, Udp};
use super::header::Header;
use super::ingress::Ingress;
use super::maps::Counter;
use super::siphash::Key;

/// A datagram with a header alone.
#[derive(Clone, Copy, Data)]
#[repr(C)]
struct Datagram {
    udp: Udp,
    header: Header,
}

const BYTES: u16 = (8 + HEADER_BYTES) as u16;

/// The sum of the length and the protocol in IPv6's pseudo-header.
const PSEUDO_HEADER: u64 = (BYTES as u32).to_be() as u64 + 17_u32.to_be() as u64;

/// Signs the header with which the packet ends, sends that back, and ends the program. It returns only if that fails.
#[function]
pub(super) fn answer<K: Ingress>(
    ctx: &mut Ctx<K>,
    frame: Frame,
    key: Key,
    counter: Counter,
) -> Option<()> {
    let ethernet = ctx.packet::<Ethernet>(0)?;
    (ethernet.source, ethernet.destination) = (ethernet.destination, ethernet.source);
    let datagram = ctx.packet::<Datagram>(frame.udp)?;
    datagram.header.check = datagram.header.check_by(key);
    let udp = &mut datagram.udp;
    (udp.source, udp.destination) = (udp.destination, udp.source);
    udp.length = Be16::new(BYTES);
    udp.checksum = 0;
    if frame.family == 4 {
        let ip = ctx.packet::<Ipv4>(frame.ip)?;
        (ip.source, ip.destination) = (ip.destination, ip.source);
        ip.length = Be16::new(20 + BYTES);
        ip.ttl = 64;
        ip.checksum = 0;
        ip.checksum = checksum(sum_of::<5>(part(ip, 0)));
    } else {
        let ip = ctx.packet::<Ipv6>(frame.ip)?;
        for at in build_time!(0..2_usize) {
            (ip.source[at], ip.destination[at]) = (ip.destination[at], ip.source[at]);
        }
        ip.length = Be16::new(BYTES);
        ip.hop_limit = 64;
        // IPv6 requires a UDP checksum.
        let words = sum_of::<{ BYTES as usize / 4 }>(part(datagram, 0));
        datagram.udp.checksum = udp_checksum(PSEUDO_HEADER + sum_of::<8>(part(ip, 8)) + words);
    }
    K::send_back(ctx, counter)
}
