//! What `order` and `lookup` share: they verify a client's request in the CPU's scratch memory, build
//! another message there, and put that into the packet.

use bpf_asm::builder::{Be, Cond, Field, Function, Kind, Packet, Ptr, Val, View};
use bpf_asm::field;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{CLIENT, FLAG_KERNEL, HEADER_BYTES, Header, Kind as Message};

use super::frames::{Ethernet, IP_MAX, Ipv4, Ipv6, Parsed, UDP_MAX, Udp, folded, is_peer};
use super::header::CHECK_WORD;
use super::siphash::SipHash;
use crate::abi::delegation::{Admitted, CLIENTS, Delegated, SCRATCH_WORDS, Scratch};
use crate::abi::{Peer, RecordHeader};

/// A message in the scratch memory: it starts at word `first`, and has at most `words` whole ones. Its
/// length is that of the record's header.
#[derive(Clone, Copy)]
pub(super) struct Draft<'f> {
    pub(super) scratch: Ptr<'f, Scratch>,
    pub(super) first: usize,
    pub(super) words: usize,
}

impl<'f> Draft<'f> {
    /// Its bytes. Each loop reads this again: the verifier learns an exact length in each iteration, and
    /// would follow the rest of the program once per length if that value were used afterwards.
    pub(super) fn length(self) -> Val<'f, u64> {
        self.scratch.at(Scratch::header).load(RecordHeader::length)
    }

    pub(super) fn set_length(self, bytes: Val<'f, u64>) {
        let header = self.scratch.at(Scratch::header);
        header.store(RecordHeader::length, bytes);
    }

    pub(super) fn word(self, index: usize) -> Ptr<'f, u64> {
        self.scratch.at(Scratch::words).element(self.first + index)
    }

    pub(super) fn word_at(self, index: Val<'f, u64>, beyond: impl FnOnce()) -> Ptr<'f, u64> {
        let words = self.scratch.at(Scratch::words);
        words.index(index + self.first as u64, beyond)
    }

    /// The `T` at this word.
    pub(super) fn part<T>(self, index: usize) -> Ptr<'f, T> {
        assert!(8 * (self.first + index) + size_of::<T>() <= 8 * SCRATCH_WORDS);
        let part = Field::new(8 * (self.first + index), |_| {
            unreachable!("it names the types")
        });
        self.scratch.at(Scratch::words).at(part)
    }

    pub(super) fn header(self) -> Ptr<'f, Header> {
        self.part(0)
    }

    /// A 64-bit field of the header as a native number.
    pub(super) fn number(self, field: Field<Header, Number>) -> Val<'f, u64> {
        self.header().load(field).to_native()
    }

    /// Writes such a field.
    pub(super) fn set(self, field: Field<Header, Number>, value: Val<'f, u64>) {
        self.header().store(field, value.to_le());
    }

    /// The message's check. `beyond` has to end the program.
    pub(super) fn check<K: Kind>(
        self,
        f: Function<'f, K>,
        key: Ptr<'f, [u64; 2]>,
        beyond: impl Fn(),
    ) -> Val<'f, u64> {
        let hash = SipHash::new(f, [0, 1].map(|at| key.element(at).read()));
        hash.word(self.word(0).read());
        let rest = CHECK_WORD as u64 + 1;
        let whole = self.length() >> 3;
        f.loop_up_to(self.words as u64 - rest, |at, lp| {
            f.if_((at + rest).ge(whole), || lp.break_());
            hash.word(self.word_at(at + rest, &beyond).read());
        });
        let length = self.length();
        hash.finish_by(self.word_at(length >> 3, &beyond).read() | (length - 8) << 56)
    }

    /// The sum of its 32-bit words, for UDP's checksum.
    pub(super) fn sum<K: Kind>(self, f: Function<'f, K>, beyond: impl Fn()) -> Val<'f, u64> {
        let sum = f.var(0u64);
        let words = (self.length() + 7) >> 3;
        f.loop_up_to(self.words as u64, |at, lp| {
            f.if_(at.ge(words), || lp.break_());
            sum.set(sum + halves(self.word_at(at, &beyond).read()));
        });
        sum.get()
    }

    /// Whether the header is that of a request of this group that the kernel may answer.
    pub(super) fn is_request(self, group: Val<'f, u64>) -> Cond<'f> {
        let header = self.header();
        header.load(field!(Header, kind)).eq(Message::Request as u8)
            & header.load(field!(Header, sender)).eq(CLIENT)
            & (header.load(field!(Header, flags)) & FLAG_KERNEL).ne(0)
            & (self.number(field!(Header, group)).eq(group)
                | self.number(field!(Header, group)).eq(0))
    }

    /// The index and the entry of the request's client. `stranger` runs, and has to end the program,
    /// unless user space has verified all that the request says about its sender (R13).
    pub(super) fn client<K: Kind>(
        self,
        f: Function<'f, K>,
        delegated: Ptr<'f, Delegated>,
        parsed: &Parsed<'f>,
        stranger: impl Fn(),
    ) -> (Val<'f, u64>, Ptr<'f, Admitted>) {
        const HALF: u64 = CLIENTS as u64 / 2;
        let client = self.number(field!(Header, client));
        // Older verifiers know no bound of an `or` of two variables.
        let index = (client & (HALF - 1)) + (client >> 63) * HALF;
        let entry = delegated.at(Delegated::clients).index_masked(index);
        f.require(entry.load(Admitted::client).eq(client), &stranger);
        if kept(Rule::KernelKnowsClient) {
            let key_id = self.header().load(field!(Header, epoch)).to_native();
            let same = (entry.load(Admitted::token)).eq(self.number(field!(Header, first)))
                & (entry.load(Admitted::cookie)).eq(self.number(field!(Header, commit)))
                & entry.load(Admitted::key_id).eq(key_id.cast::<u64>())
                & is_peer(entry.at(Admitted::peer), parsed.family, parsed.source);
            f.require(same, &stranger);
        }
        (index, entry)
    }
}

type Number = zerocopy::byteorder::little_endian::U64;

/// The words of a header.
pub(super) const HEADER_WORDS: usize = HEADER_BYTES / 8;

pub(super) fn halves(word: Val<'_, u64>) -> Val<'_, u64> {
    (word & 0xffff_ffff) + (word >> 32)
}

/// The frame's source MAC, in the low 48 bits.
pub(super) fn source_mac<'f>(ethernet: View<'_, 'f, Ethernet>) -> Val<'f, u64> {
    let high = ethernet.at(Ethernet::source_high).reinterpret::<u32>();
    let low = ethernet.at(Ethernet::source_low).reinterpret::<u16>();
    high.read().cast::<u64>() | low.read().cast::<u64>() << 32
}

/// The sums of 32-bit words that UDP's checksum covers besides the payload.
pub(super) struct Sums<'f> {
    /// The pseudo-header's.
    pub(super) pseudo: Val<'f, u64>,
    /// The UDP header's.
    pub(super) udp: Val<'f, u64>,
}

/// Readdresses a datagram that came for this replica: it goes from here to `mac` and `to`, and has
/// `payload` bytes. Its UDP checksum is 0 then. `failed` has to end the program.
pub(super) fn readdress<'f, K: Kind>(
    f: Function<'f, K>,
    packet: &Packet<'f>,
    parsed: &Parsed<'f>,
    (mac, to): (Val<'f, u64>, Ptr<'f, Peer>),
    payload: Val<'f, u64>,
    failed: impl Fn() + Copy,
) -> Sums<'f> {
    let ethernet = packet.view::<Ethernet>(0, failed);
    let high = |field| ethernet.at::<[u8; 4]>(field).reinterpret::<u32>();
    let low = |field| ethernet.at::<[u8; 2]>(field).reinterpret::<u16>();
    high(Ethernet::source_high).write(high(Ethernet::destination_high).read());
    low(Ethernet::source_low).write(low(Ethernet::destination_low).read());
    high(Ethernet::destination_high).write(mac.cast::<u32>());
    low(Ethernet::destination_low).write((mac >> 32).cast::<u16>());

    let length = (payload + 8).cast::<u16>().to_be();
    let ports = packet.view_at::<Udp>(parsed.udp, UDP_MAX, failed);
    ports.store(Udp::source, ports.load(Udp::destination));
    ports.store(Udp::destination, to.load(Peer::port).cast::<u16>());
    ports.store(Udp::length, length);
    ports.store(Udp::checksum, 0);
    let udp = halves(ports.reinterpret::<u64>().read());

    let address = |at| to.at(Peer::address).element(at).read();
    let pseudo = f.var(length.raw().cast::<u64>() + u64::from(17_u16.to_be()));
    f.if_else(
        parsed.family.eq(4),
        || {
            let header = packet.view_at::<Ipv4>(parsed.ip, IP_MAX, failed);
            let own = header.load(Ipv4::destination);
            header.store(Ipv4::source, own);
            header.store(Ipv4::destination, address(0).cast::<u32>());
            header.store(Ipv4::tos, 0);
            header.store(Ipv4::length, (payload + 28).cast::<u16>().to_be());
            header.store(Ipv4::fragment, Be::new(DONT_FRAGMENT));
            header.store(Ipv4::ttl, 64);
            header.store(Ipv4::checksum, 0);
            let words = header.reinterpret::<[u32; 5]>();
            let word = |at| words.element(at).read().cast::<u64>();
            let addresses = word(3) + word(4);
            let sum = word(0) + word(1) + word(2) + addresses;
            header.store(Ipv4::checksum, (folded(sum) ^ 0xffffu64).cast::<u16>());
            pseudo.set(pseudo + addresses);
        },
        || {
            let header = packet.view_at::<Ipv6>(parsed.ip, IP_MAX, failed);
            for at in 0..2 {
                let (own, other) = (header.at(Ipv6::destination).element(at).read(), address(at));
                header.at(Ipv6::source).element(at).write(own);
                header.at(Ipv6::destination).element(at).write(other);
                pseudo.set(pseudo + halves(own) + halves(other));
            }
            header.store(Ipv6::length, length);
            header.store(Ipv6::hop_limit, 64);
        },
    );
    let pseudo = pseudo.get();
    Sums { pseudo, udp }
}

/// Writes the UDP checksum of a packet, from the sum of all that it covers.
pub(super) fn set_checksum<'f, K: Kind>(
    f: Function<'f, K>,
    ports: View<'_, 'f, Udp>,
    sum: Val<'f, u64>,
) {
    let checksum = (folded(sum) ^ 0xffffu64).cast::<u16>();
    ports.store(Udp::checksum, f.choose(checksum.eq(0), 0xffffu16, checksum));
}

/// In IPv4's field of flags and offset.
const DONT_FRAGMENT: u16 = 0x4000;
