//! What `order` and `lookup` share: they verify a client's request in the CPU's scratch memory, build
//! another message there, and put that into the packet.

use bpf_asm::builder::Packets;
use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{CLIENT, FLAG_KERNEL};

use super::checksum::{checksum, halves, length_and_protocol, sum_of};
use super::frames::{Address, DONT_FRAGMENT, Ethernet, Frame, Ipv4, Ipv6, Udp, set_mac};
use super::header::{CHECK_WORD, Header, REQUEST};
use super::siphash::{SipHash, key_of};
use crate::abi::Peer;
use crate::abi::delegation::{Admitted, CLIENTS, Scratch};

/// A message in the scratch memory: it starts at word `first`, and has at most `words` whole ones.
#[derive(Clone, Copy, Typed)]
pub(super) struct Draft {
    pub(super) first: usize,
    pub(super) words: usize,
}

impl Scratch {
    /// The bytes of its message. Each loop reads this again: the verifier learns an exact length in each iteration, and
    /// would follow the rest of the program once per length if that value were used afterwards.
    #[function]
    pub(super) fn length(&self) -> usize {
        self.header.length as usize
    }
}

impl Draft {
    /// The `T` at one of its words.
    #[function]
    pub(super) fn at<T: Data>(self, scratch: &mut Scratch, word: usize) -> &mut T {
        part_mut(&mut scratch.words, 8 * (self.first + word))
    }

    #[function]
    pub(super) fn header(self, scratch: &mut Scratch) -> &mut Header {
        self.at(scratch, 0)
    }

    #[function]
    pub(super) fn word(self, scratch: &mut Scratch, word: usize) -> &mut u64 {
        &mut scratch.words[self.first + word]
    }

    /// The message's check.
    #[function]
    pub(super) fn check(self, scratch: &mut Scratch, key: &[u64; 2]) -> u64 {
        let mut hash = SipHash::new(key_of(key));
        hash.word(*self.word(scratch, 0));
        let whole = scratch.length() >> 3;
        for word in CHECK_WORD + 1..self.words {
            if word >= whole {
                break;
            }
            hash.word(*self.word(scratch, word));
        }
        let length = scratch.length();
        hash.finish(*self.word(scratch, length >> 3), length as u64 - 8)
    }

    /// The sum of its 32-bit words, for UDP's checksum.
    #[function]
    pub(super) fn sum(self, scratch: &mut Scratch) -> u64 {
        let (mut sum, words) = (0, (scratch.length() + 7) >> 3);
        for word in 0..self.words {
            if word >= words {
                break;
            }
            sum += halves(*self.word(scratch, word));
        }
        sum
    }
}

impl Header {
    /// Whether it is a request of this group that the kernel may answer.
    #[function]
    pub(super) fn is_request(&self, group: u64) -> bool {
        self.kind == REQUEST
            && self.sender == CLIENT
            && self.flags & FLAG_KERNEL != 0
            && (self.group == group || self.group == 0)
    }

    /// The place of the request's client among the admitted ones, as [`crate::abi::delegation::client_index`] gives it.
    #[function]
    pub(super) fn client_index(&self) -> usize {
        let (client, half) = (self.client as usize, CLIENTS / 2);
        // Older verifiers know no bound of an `or` of two variables.
        (client & (half - 1)) + (client >> 63) * half
    }
}

impl Admitted {
    /// R13: whether user space has verified all that a request says about its sender.
    #[function]
    pub(super) fn has_sent(&self, request: &Header, source: Address) -> bool {
        self.client == request.client
            && (!build_time!(kept(Rule::KernelKnowsClient))
                || self.token == request.first
                    && self.cookie == request.commit
                    && self.key_id == u64::from(request.epoch)
                    && source.is(&self.peer))
    }
}

/// The sums of 32-bit words that UDP's checksum covers besides the payload.
#[derive(Typed)]
pub(super) struct Sums {
    pub(super) pseudo_header: u64,
    pub(super) udp_header: u64,
}

/// Readdresses a datagram that came for this replica: it goes from here to `mac` and `to`, and has
/// `payload` bytes. Its UDP checksum is 0 then.
#[function]
pub(super) fn readdress<K: Packets>(
    ctx: &Ctx<K>,
    frame: Frame,
    mac: u64,
    to: &Peer,
    payload: usize,
) -> Option<Sums> {
    let ethernet = ctx.packet::<Ethernet>(0)?;
    ethernet.source = ethernet.destination;
    set_mac(&mut ethernet.destination, mac);
    let udp = ctx.packet::<Udp>(frame.udp)?;
    let length = Be16::new((payload + 8) as u16);
    (udp.source, udp.destination) = (udp.destination, to.port as u16);
    (udp.length, udp.checksum) = (length, 0);
    let (udp_header, rest) = (halves(*part(udp, 0)), length_and_protocol(&udp.length));
    let addresses = if frame.family == 4 {
        let ip = ctx.packet::<Ipv4>(frame.ip)?;
        (ip.source, ip.destination) = (ip.destination, to.address[0] as u32);
        ip.length = Be16::new((payload + 28) as u16);
        (ip.tos, ip.fragment, ip.ttl, ip.checksum) = (0, DONT_FRAGMENT, 64, 0);
        let addresses = u64::from(ip.source) + u64::from(ip.destination);
        ip.checksum = checksum(sum_of::<3>(part(ip, 0)) + addresses);
        addresses
    } else {
        let (ip, mut sum) = (ctx.packet::<Ipv6>(frame.ip)?, 0);
        for at in build_time!(0..2_usize) {
            let (own, other) = (ip.destination[at], to.address[at]);
            (ip.source[at], ip.destination[at]) = (own, other);
            sum += halves(own) + halves(other);
        }
        (ip.length, ip.hop_limit) = (length, 64);
        sum
    };
    Some(Sums {
        pseudo_header: addresses + rest,
        udp_header,
    })
}
