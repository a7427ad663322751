//! The contexts of programs, structs of linux/bpf.h, and the actions that programs return. This
//! file has those of XDP and TC.

mod cgroups;
mod sockets;
mod tracing;
mod usdt;

pub use sockets::FlowKeys;

use super::error::BuildErrorKind;
use super::function::Function;
use super::hooks::{Kind, Tc, Xdp};
use super::ir::{Base, Op, Operand, Reg};
use super::memory::size;
use super::scalar::{Be, Cell};
use super::value::{IntoVal, Val};
use crate::insn::Size;

/// `XDP_ABORTED`: drops the packet and triggers the tracepoint `xdp_exception`.
pub const XDP_ABORTED: u32 = 0;
/// `XDP_DROP`.
pub const XDP_DROP: u32 = 1;
/// `XDP_PASS`: passes the packet to the network stack.
pub const XDP_PASS: u32 = 2;
/// `XDP_TX`: sends the packet back out of the interface that received it.
pub const XDP_TX: u32 = 3;
/// `XDP_REDIRECT`.
pub const XDP_REDIRECT: u32 = 4;
/// `TC_ACT_OK`: lets the packet pass.
pub const TC_ACT_OK: u32 = 0;
/// `TC_ACT_SHOT`: drops the packet.
pub const TC_ACT_SHOT: u32 = 2;
/// `TC_ACT_STOLEN`: the program has consumed the packet.
pub const TC_ACT_STOLEN: u32 = 4;
/// `TC_ACT_REDIRECT`: the action that [`Function::redirect`] returns.
pub const TC_ACT_REDIRECT: u32 = 7;
/// `TC_ACT_UNSPEC`: the next program decides.
pub const TC_ACT_UNSPEC: u32 = u32::MAX;
/// `NETKIT_NEXT`: the next program of the netkit device decides, or the device's policy.
pub const NETKIT_NEXT: u32 = TC_ACT_UNSPEC;
/// `NETKIT_PASS`: passes the packet to the other device of the pair.
pub const NETKIT_PASS: u32 = TC_ACT_OK;
/// `NETKIT_DROP`: drops the packet.
pub const NETKIT_DROP: u32 = TC_ACT_SHOT;
/// `NETKIT_REDIRECT`: the action that [`Function::redirect`] returns.
pub const NETKIT_REDIRECT: u32 = TC_ACT_REDIRECT;
/// `SK_DROP`: drops the packet or message.
pub const SK_DROP: u32 = 0;
/// `SK_PASS`: passes it to the socket.
pub const SK_PASS: u32 = 1;
/// `NF_DROP`: drops the packet.
pub const NF_DROP: u32 = 0;
/// `NF_ACCEPT`: passes the packet to the next hook.
pub const NF_ACCEPT: u32 = 1;

impl<'f, K: Kind> Function<'f, K> {
    /// A field of the context.
    #[track_caller]
    fn context_field<T: Cell>(self, offset: i32) -> Val<'f, T::Value> {
        let context = self.body.context();
        let field = self.body.load(size::<T>(), Base::Reg(context), offset);
        Val::loaded(self.body, field)
    }

    /// Writes a field of the context.
    #[track_caller]
    fn set_context_field<T: Cell>(self, offset: i32, value: impl IntoVal<'f, T::Value>) {
        let context = self.body.context();
        let value = value.operand(self.body);
        let value = self.in_register(value);
        self.body
            .store(size::<T>(), Base::Reg(context), offset, value);
    }

    /// A pointer in the context.
    #[track_caller]
    pub(super) fn context_pointer(self, offset: i32) -> Reg {
        let context = self.body.context();
        let pointer = self.body.load(Size::DW, Base::Reg(context), offset);
        self.body.state.borrow_mut().regs[pointer as usize].pointer = true;
        pointer
    }

    /// The lower half of a word: a port in network byte order, as in a packet.
    #[track_caller]
    fn context_port(self, offset: i32) -> Val<'f, Be<u16>> {
        let word = self.context_word(offset);
        Val::new(self.body, (word & 0xffffu32).used())
    }

    /// The offset of element `number` in an array of words. After an error, that of the first
    /// element.
    #[track_caller]
    fn context_place(self, first: i32, words: usize, number: usize) -> i32 {
        if number >= words {
            self.body.fail(BuildErrorKind::OutOfRange {
                index: number as u64,
                len: words as u64,
            });
            return first;
        }
        first + 4 * number as i32
    }

    /// Before Linux 6.4 the verifier refuses to store a constant into the context, so it goes
    /// through a register.
    #[track_caller]
    fn in_register(self, value: Operand) -> Operand {
        match value {
            Operand::Const(value) => {
                let dst = self.body.fresh(false, value);
                let src = Operand::Const(value);
                self.body.emit(Op::Copy { dst, src });
                Operand::Reg(dst)
            }
            register => register,
        }
    }

    #[track_caller]
    fn context_word(self, offset: i32) -> Val<'f, u32> {
        let context = self.body.context();
        Val::new(
            self.body,
            Operand::Reg(self.body.load(Size::W, Base::Reg(context), offset)),
        )
    }
}

/// Methods that read and write fields of a context.
macro_rules! fields {
    ($kind:ident: $($(#[$doc:meta])* $name:ident $offset:literal $type:ty $(, $set:ident)?;)*) => {
        impl<'f> Function<'f, $kind> {
            $($(#[$doc])*
            #[track_caller]
            pub fn $name(self) -> Val<'f, <$type as Cell>::Value> {
                self.context_field::<$type>($offset)
            }
            $(#[doc = concat!("Sets [`", stringify!($name), "`](Self::", stringify!($name), ").")]
            #[track_caller]
            pub fn $set(self, value: impl IntoVal<'f, <$type as Cell>::Value>) {
                self.set_context_field::<$type>($offset, value);
            })?)*
        }
    };
}

/// Methods that read and write words of arrays in a context.
macro_rules! arrays {
    ($kind:ident: $($(#[$doc:meta])* $name:ident $offset:literal [$type:ty; $words:literal] $(, $set:ident)?;)*) => {
        impl<'f> Function<'f, $kind> {
            $($(#[$doc])*
            #[track_caller]
            pub fn $name(self, word: usize) -> Val<'f, <$type as Cell>::Value> {
                let offset = self.context_place($offset, $words, word);
                self.context_field::<$type>(offset)
            }
            $(#[doc = concat!("Sets a word of [`", stringify!($name), "`](Self::", stringify!($name), ").")]
            #[track_caller]
            pub fn $set(self, word: usize, value: impl IntoVal<'f, <$type as Cell>::Value>) {
                let offset = self.context_place($offset, $words, word);
                self.set_context_field::<$type>(offset, value);
            })?)*
        }
    };
}
use {arrays, fields};

macro_rules! words {
    ($kind:ident: $($(#[$doc:meta])* $name:ident $offset:literal;)*) => {
        impl<'f> Function<'f, $kind> {
            $($(#[$doc])*
            #[track_caller]
            pub fn $name(self) -> Val<'f, u32> {
                self.context_word($offset)
            })*
        }
    };
}

words! { Xdp:
    /// `ingress_ifindex`.
    ingress_ifindex 12;
    /// `rx_queue_index`.
    rx_queue_index 16;
}

words! { Tc:
    /// `len`: bytes of the packet.
    len 0;
    /// `pkt_type`: the packet's addressee (`PACKET_HOST` 0, `_BROADCAST` 1, `_MULTICAST` 2,
    /// `_OTHERHOST` 3, `_OUTGOING` 4).
    packet_type 4;
    /// `mark`.
    mark 8;
    /// `queue_mapping`.
    queue_mapping 12;
    /// `vlan_present`.
    vlan_present 20;
    /// `vlan_tci`, valid with `vlan_present`.
    vlan_tci 24;
    /// `priority`.
    priority 32;
    /// `ingress_ifindex`, 0 for packets that this host sends.
    ingress_ifindex 36;
    /// `ifindex` of the device.
    ifindex 40;
    /// `tc_index`.
    tc_index 44;
    /// `hash`.
    hash 68;
    /// `tc_classid`.
    tc_classid 72;
    /// `napi_id`.
    napi_id 84;
    /// `gso_segs`: the number of segments that the device will make of the packet.
    gso_segs 164;
    /// `gso_size`: the bytes of each segment, 0 for an ordinary packet.
    gso_size 176;
}

macro_rules! settable_words {
    ($($(#[$doc:meta])* $name:ident $offset:literal;)*) => {
        impl<'f> Function<'f, Tc> {
            $($(#[$doc])*
            #[track_caller]
            pub fn $name(self, value: impl IntoVal<'f, u32>) {
                let value = value.operand(self.body);
                self.set_context_word($offset, value);
            })*
        }
    };
}

settable_words! {
    /// Sets `mark`.
    set_mark 8;
    /// Sets `queue_mapping`.
    set_queue_mapping 12;
    /// Sets `priority`.
    set_priority 32;
    /// Sets `tc_index`.
    set_tc_index 44;
    /// Sets `tc_classid`.
    set_tc_classid 72;
}

/// The offset of `cb` in `struct __sk_buff`, and its number of words.
const CB: (i32, usize) = (48, 5);
/// The offset of `tstamp`.
const TSTAMP: i32 = 152;

impl<'f> Function<'f, Tc> {
    #[track_caller]
    fn set_context_word(self, offset: i32, value: Operand) {
        let context = self.body.context();
        let value = self.in_register(value);
        self.body.store(Size::W, Base::Reg(context), offset, value);
    }

    /// `protocol`: the EtherType after VLAN tags that are in the metadata.
    #[track_caller]
    pub fn protocol(self) -> Val<'f, Be<u16>> {
        let word = self.context_word(16);
        Val::new(self.body, (word & 0xffffu32).used())
    }

    /// `cb[number]`: scratch words that travel with the packet from program to program.
    #[track_caller]
    pub fn cb(self, number: usize) -> Val<'f, u32> {
        match self.cb_offset(number) {
            Some(offset) => self.context_word(offset),
            None => self.value(0),
        }
    }

    /// Sets `cb[number]`.
    #[track_caller]
    pub fn set_cb(self, number: usize, value: impl IntoVal<'f, u32>) {
        let value = value.operand(self.body);
        if let Some(offset) = self.cb_offset(number) {
            self.set_context_word(offset, value);
        }
    }

    #[track_caller]
    fn cb_offset(self, number: usize) -> Option<i32> {
        let (first, words) = CB;
        if number >= words {
            self.body.fail(BuildErrorKind::OutOfRange {
                index: number as u64,
                len: words as u64,
            });
            return None;
        }
        Some(first + 4 * number as i32)
    }

    /// `tstamp`: the time in nanoseconds at which the packet is to be sent, or was received.
    #[track_caller]
    pub fn timestamp(self) -> Val<'f, u64> {
        let context = self.body.context();
        let word = self.body.load(Size::DW, Base::Reg(context), TSTAMP);
        Val::new(self.body, Operand::Reg(word))
    }

    /// Sets `tstamp`.
    #[track_caller]
    pub fn set_timestamp(self, nanoseconds: impl IntoVal<'f, u64>) {
        let context = self.body.context();
        let value = nanoseconds.operand(self.body);
        let value = self.in_register(value);
        self.body.store(Size::DW, Base::Reg(context), TSTAMP, value);
    }
}
