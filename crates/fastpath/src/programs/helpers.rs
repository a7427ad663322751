//! The kernel's helpers and context fields, as the programs use them. Those that give a `bool` tell whether they worked.

use bpf_asm::builder::Kind;
use bpf_asm::helper::KTIME_GET_COARSE_NS;
use bpf_asm::lang::*;

use super::frames::Udp;
use super::maps::{PROGRAMS, RING};

/// `BPF_F_PSEUDO_HDR`: the change is in the pseudo-header too.
pub(super) const PSEUDO: u64 = 1 << 4;
/// `BPF_F_MARK_MANGLED_0`: a UDP checksum of 0 means "none" and stays.
pub(super) const MANGLED_0: u64 = 1 << 5;
/// With `BPF_F_MARK_ENFORCE`: a checksum of 0 is written as all ones.
pub(super) const NEVER_0: u64 = MANGLED_0 | 1 << 6;

/// The time of `ktime_ns` at the last timer tick. It takes no reading of the clock source.
#[function]
pub(super) fn coarse_ktime_ns() -> u64 {
    const COARSE_CLOCK: KernelFunction<(), u64> = KernelFunction::helper(KTIME_GET_COARSE_NS);
    COARSE_CLOCK.call(())
}

/// Continues in another program, if that is loaded.
#[function]
pub(super) fn continue_in<K: Kind>(ctx: &Ctx<K>, index: u32) {
    PROGRAMS.jump(ctx, index);
}

/// Updates the checksum of the UDP header at this offset, for a change from one number to another.
#[function]
pub(super) fn update_checksum<const FLAGS: u64>(
    ctx: &mut Ctx<Tc>,
    udp: usize,
    from: u64,
    to: u64,
) -> bool {
    let at = udp + build_time!(core::mem::offset_of!(Udp, checksum));
    ctx.l4_csum_replace(at, from, to, FLAGS)
}

/// The action that sends the packet out of its interface.
#[function]
pub(super) fn redirect_out(ctx: &Ctx<Tc>) -> u32 {
    redirect(ctx.ifindex(), 0)
}

/// Sends a copy of the packet out of its interface.
#[function]
pub(super) fn clone_out(ctx: &mut Ctx<Tc>) -> bool {
    ctx.clone_redirect(ctx.ifindex(), 0)
}

/// The packet's length, with its pages.
#[function]
pub(super) fn whole_length(ctx: &Ctx<Tc>) -> u32 {
    ctx.total_len() as u32
}

/// Whether GRO has joined the packet, or a device will cut it into several. A guest's packet has no `gso_segs`.
#[function]
pub(super) fn has_segments(ctx: &Ctx<Tc>) -> bool {
    ctx.gso_size() != 0
}

/// Whether the packet's type is `PACKET_HOST`.
#[function]
pub(super) fn has_host_type(ctx: &Ctx<Tc>) -> bool {
    ctx.packet_type() == 0
}

/// Whether a VLAN tag was taken out of the packet.
#[function]
pub(super) fn had_tag(ctx: &Ctx<Tc>) -> bool {
    ctx.vlan_present() != 0
}

/// Copies so many bytes of the packet. There is at least one, and `into` has room for all.
#[function]
pub(super) fn load_prefix<T: Data>(ctx: &Ctx<Tc>, at: u32, into: &mut T, bytes: usize) -> bool {
    let Some(prefix) = bytes_of_mut(into).get_mut(..=bytes.wrapping_sub(1)) else {
        exit(TC_ACT_UNSPEC)
    };
    ctx.load_slice(at, prefix)
}

/// Copies the first bytes of `from` into the packet, on the same terms.
#[function]
pub(super) fn store_prefix<T: Data>(ctx: &mut Ctx<Tc>, at: u32, from: &T, bytes: usize) -> bool {
    let Some(prefix) = bytes_of(from).get(..=bytes.wrapping_sub(1)) else {
        exit(TC_ACT_SHOT)
    };
    ctx.store_slice(at, prefix)
}

/// Copies the first bytes of a record into the ring, on the same terms.
#[function]
pub(super) fn output<K: Kind, T: Data>(
    _ctx: &Ctx<K>,
    record: &T,
    bytes: usize,
    flags: u64,
) -> bool {
    let Some(prefix) = bytes_of(record).get(..=bytes.wrapping_sub(1)) else {
        exit(TC_ACT_UNSPEC)
    };
    RING.send(prefix, flags)
}

/// The ring's bytes that user space hasn't read.
#[function]
pub(super) fn unread_bytes<K: Kind>(_ctx: &Ctx<K>) -> u64 {
    RING.unread_bytes()
}
