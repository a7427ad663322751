//! The injector's program: a classifier on the egress of a host's port on the switch. It sees every
//! frame to that host once, also one that an XDP program sent back.
//!
//! ```text
//!   a frame ── marked as sent by the injector ───────────────────────────▶ pass
//!      │
//!      ├─ not IP, or not of the link's ports ────────────────────────────▶ pass
//!      │
//!      └─ its faults are drawn from the link's seed and the frame's number on the link:
//!           the link is cut? lost?                                       ─▶ drop
//!           one bit flipped?  sent twice?  a copy for much later?
//!           held until the next has overtaken it, or for a time?         ─▶ into the ring
//!           else                                                         ─▶ pass
//! ```
//! A program can't keep a frame. A frame that is held back goes to user space as bytes, and is sent
//! on by [`sender`].

mod layouts;
#[cfg(test)]
mod tests;

use bpf_asm::builder::{
    Array, Be, BuildError, Function, Ptr, RingBuf, TC_ACT_OK, TC_ACT_SHOT, Tc, Val, classifier,
};
use bpf_asm::field;
use bpf_asm::program::Program;

pub use layouts::FaultCounts;
pub(crate) use layouts::{BLOCK, BLOCKS, Held, RecordHeader, Rule};
use layouts::{Ethernet, Ipv4, Ports, State};

/// Upper bound of the hosts' numbers. A host's number is the last byte of its Ethernet address.
const HOSTS: u32 = 256;
/// The first bytes of the address of every host in a lab.
const LAB: u32 = u32::from_ne_bytes([0x02, 0xe1, 0xec, 0x00]);

/// Kinds of records: a frame that waits until another has overtaken it; a frame that leaves later;
/// a copy that leaves much later; and the news that a frame has overtaken the waiting ones.
pub(crate) const REORDER: u32 = 0;
pub(crate) const DELAY: u32 = 1;
pub(crate) const LATE: u32 = 2;
pub(crate) const OVERTAKEN: u32 = 3;

/// The map of [`Rule`]s, by the sender's number.
pub(crate) const RULES: &str = "rules";
/// The map with the [`FaultCounts`].
pub(crate) const COUNTS: &str = "counts";
/// The ring of frames that are held back.
pub(crate) const RING: &str = "held";
/// The map with the port that [`sender`] sends to.
pub(crate) const TARGET: &str = "target";

const RULE: Array<Rule> = Array::new(RULES, HOSTS);
const STATE: Array<State> = Array::new("states", HOSTS);
const COUNT: Array<FaultCounts> = Array::new(COUNTS, 1);
/// Has room for some 900 frames that user space hasn't fetched yet.
const HELD: RingBuf = RingBuf::new(RING, 2 << 20);
const PORT: Array<u64> = Array::new(TARGET, 1);

/// The mark of frames that this program or [`sender`] has sent.
const OURS: u32 = 0x00c4_a050;

const ETHERTYPE_IPV4: u16 = 0x0800;
const ETHERTYPE_IPV6: u16 = 0x86dd;
const UDP: u8 = 17;
const FRAGMENT: u8 = 44;
const ETHERNET_BYTES: u32 = 14;

/// The program for a host's port.
pub(crate) fn injector() -> Result<Program, BuildError> {
    classifier("faults", |f| {
        let pass = || f.ret(TC_ACT_OK);
        f.if_(f.mark().eq(OURS), || {
            // The receiving host must not see the mark.
            f.set_mark(0u32);
            f.ret(TC_ACT_OK);
        });
        let from = source(f);
        let rule = RULE.lookup(f, from, pass);
        let state = STATE.lookup(f, from, pass);
        let counts = COUNT.lookup(f, 0u32, pass);
        let count = |field| counts.atomic_add(field, 1u64);
        let front = f.stack::<RecordHeader>();
        let overtake = || {
            f.if_rare(state.load(field!(State, waiting)).ne(0u64), || {
                state.exchange(field!(State, waiting), 0u64);
                write_front(f, front, OVERTAKEN, from, 0u64);
                HELD.output(f, front, 0u64);
            });
        };
        spare_other_ports(f, rule, || {
            overtake();
            f.ret(TC_ACT_OK);
        });
        count(field!(FaultCounts, seen));
        let number = state.fetch_add(field!(State, frames), 1u64);
        f.if_(rule.load(field!(Rule, cut)).ne(0u32), || {
            count(field!(FaultCounts, cut));
            f.ret(TC_ACT_SHOT);
        });
        let seed = rule.load(field!(Rule, seed));
        let first = f.var(mixed(seed ^ (number << 1u64)));
        let second = f.var(mixed(first.get() ^ seed));
        let meets = |at, field| drawn(first.get(), at).lt(rule.load(field));
        f.if_rare(meets(0, field!(Rule, drop)), || {
            count(field!(FaultCounts, dropped));
            f.ret(TC_ACT_SHOT);
        });
        // This frame has overtaken all waiting ones, even if it is held back itself.
        overtake();
        f.if_rare(meets(1, field!(Rule, corrupt)), || {
            flip_a_bit(f, second.get(), pass);
            count(field!(FaultCounts, corrupted));
        });
        f.if_rare(meets(2, field!(Rule, duplicate)), || {
            f.set_mark(OURS);
            f.clone_redirect(f.packet(), f.ifindex(), 0);
            f.set_mark(0u32);
            count(field!(FaultCounts, duplicated));
        });
        let draw = second.get() >> 32u64;
        let held = |kind, then: &dyn Fn()| {
            let done = || {
                count(field!(FaultCounts, held));
                then();
            };
            let full = || count(field!(FaultCounts, ring_full));
            f.if_else(hold(f, kind, from, draw).ne(0u64), done, full);
        };
        // Holds back a copy; the frame itself goes on.
        f.if_rare(meets(3, field!(Rule, late)), || {
            held(LATE, &|| count(field!(FaultCounts, late)));
        });
        f.if_rare(meets(4, field!(Rule, reorder)), || {
            held(REORDER, &|| {
                state.atomic_add(field!(State, waiting), 1u64);
                f.ret(TC_ACT_SHOT);
            });
        });
        f.if_rare(meets(5, field!(Rule, delay)), || {
            held(DELAY, &|| {
                count(field!(FaultCounts, delayed));
                f.ret(TC_ACT_SHOT);
            });
        });
        f.ret(TC_ACT_OK);
    })
}

/// The number of the host that sent the frame. Any frame but an IP packet from a host of the lab
/// ends the program.
fn source(f: Function<'_, Tc>) -> Val<'_, u32> {
    let pass = || f.ret(TC_ACT_OK);
    let packet = f.packet();
    let ethernet = packet.view::<Ethernet>(0, pass);
    let high = ethernet.at(field!(Ethernet, source_high));
    f.require(high.reinterpret::<u32>().read().eq(LAB), pass);
    let ethertype = ethernet.load(field!(Ethernet, ethertype));
    let is = |wanted| ethertype.eq(Be::new(wanted));
    f.require(is(ETHERTYPE_IPV4) | is(ETHERTYPE_IPV6), pass);
    let low = ethernet.at(field!(Ethernet, source_low));
    low.element(1).read().cast::<u32>()
}

/// If the rule names ports, calls `spare` for any frame but a unicast datagram of these ports.
fn spare_other_ports<'f>(f: Function<'f, Tc>, rule: Ptr<'f, Rule>, spare: impl Fn() + Copy) {
    let source = rule.load(field!(Rule, source_port));
    let destination = rule.load(field!(Rule, destination_port));
    f.if_((source | destination).ne(Be::new(0u16)), || {
        let packet = f.packet();
        let ports = |at| {
            let ports = packet.view::<Ports>(at, spare);
            let from = ports.load(field!(Ports, source)).eq(source);
            let to = ports.load(field!(Ports, destination)).eq(destination);
            f.require(from | to, spare);
        };
        let ethernet = packet.view::<Ethernet>(0, spare);
        let high = ethernet.at(field!(Ethernet, destination_high));
        f.require(high.reinterpret::<u32>().read().eq(LAB), spare);
        let ethertype = ethernet.load(field!(Ethernet, ethertype));
        // Only a first fragment has ports. Only replicas and clients send datagrams that are
        // fragmented, so later ones are theirs.
        f.if_else(
            ethertype.eq(Be::new(ETHERTYPE_IPV4)),
            || {
                let ip = packet.view::<Ipv4>(14, spare);
                f.require(ip.load(field!(Ipv4, version_length)).eq(0x45u8), spare);
                f.require(ip.load(field!(Ipv4, protocol)).eq(UDP), spare);
                let offset = ip.load(field!(Ipv4, fragment)) & Be::new(0x1fffu16);
                f.if_(offset.eq(Be::new(0u16)), || ports(34));
            },
            || {
                let next = packet.view::<u8>(20, spare).read();
                f.if_(next.ne(FRAGMENT), || {
                    f.require(next.eq(UDP), spare);
                    ports(54);
                });
            },
        );
    });
}

/// The program that sends frames that were held back. It is run once for each frame, and sends a
/// copy out of the port in [`TARGET`].
pub(crate) fn sender() -> Result<Program, BuildError> {
    classifier("faults_send", |f| {
        let port = PORT.lookup(f, 0u32, || f.ret(TC_ACT_SHOT)).read();
        f.set_mark(OURS);
        f.clone_redirect(f.packet(), port.cast::<u32>(), 0);
        f.ret(TC_ACT_SHOT);
    })
}

/// Ten of the drawn bits, to compare with a share.
fn drawn(bits: Val<'_, u64>, at: u64) -> Val<'_, u32> {
    (bits >> (10 * at)).cast::<u32>() & 1023u32
}

/// SplitMix64's mixing (Steele et al., OOPSLA 2014).
fn mixed(word: Val<'_, u64>) -> Val<'_, u64> {
    let mut word = word + electrode_vr::random::GAMMA;
    for (shift, by) in [
        (30u64, 0xbf58_476d_1ce4_e5b9u64),
        (27, 0x94d0_49bb_1331_11eb),
    ] {
        word = (word ^ (word >> shift)) * by;
    }
    word ^ (word >> 31u64)
}

/// Flips a bit after the Ethernet header. On a real link the frame's checksum would catch damage to
/// that header.
fn flip_a_bit<'f>(f: Function<'f, Tc>, draw: Val<'f, u64>, unfit: impl Fn() + Copy) {
    let length = f.len();
    f.require(length.gt(ETHERNET_BYTES), unfit);
    let at = f.var(ETHERNET_BYTES + (draw.cast::<u32>() >> 3u32) % (length - ETHERNET_BYTES));
    let byte = f.stack::<u8>();
    byte.write(0u8);
    f.if_(f.load_bytes(at.get(), byte).is_negative(), unfit);
    let bit = f.value(1u64) << (draw & 7u64);
    byte.write((byte.read().cast::<u64>() ^ bit).cast::<u8>());
    f.store_bytes(f.packet(), at.get(), byte, 0);
}

fn write_front<'f>(
    f: Function<'f, Tc>,
    front: Ptr<'f, RecordHeader>,
    kind: u32,
    from: Val<'f, u32>,
    draw: impl bpf_asm::builder::IntoVal<'f, u64>,
) {
    front.store(field!(RecordHeader, kind), kind);
    front.store(field!(RecordHeader, from), from);
    front.store(field!(RecordHeader, port), f.ifindex());
    front.store(field!(RecordHeader, length), f.len());
    front.store(field!(RecordHeader, draw), draw);
}

/// Copies the frame into the ring; returns 0 if there is no room, or if the frame's length is
/// unfit.
fn hold<'f>(
    f: Function<'f, Tc>,
    kind: u32,
    from: Val<'f, u32>,
    draw: Val<'f, u64>,
) -> Val<'f, u64> {
    let done = f.var(0u64);
    let length = f.len();
    let fits = length.ge(BLOCK as u32) & length.le((BLOCK * BLOCKS) as u32);
    f.if_(fits, || {
        f.loop_up_to(1, |_, once| {
            let record = HELD.reserve::<Held, _>(f, || once.break_());
            let held = record.ptr();
            write_front(f, held.at(field!(Held, front)), kind, from, draw);
            let blocks = held.at(field!(Held, blocks));
            f.loop_up_to(BLOCKS as u64, |at, blocks_done| {
                let start = at.cast::<u32>() * BLOCK as u32;
                f.if_((start + BLOCK as u32).gt(length), || blocks_done.break_());
                f.load_bytes(start, blocks.index_masked(at));
            });
            f.load_bytes(length - BLOCK as u32, held.at(field!(Held, tail)));
            record.submit(0u64);
            done.set(1u64);
        });
    });
    done.get()
}
