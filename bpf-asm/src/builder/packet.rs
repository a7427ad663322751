//! The packet. A bounds check returns a view, and a view allows access to the checked bytes.

use std::marker::PhantomData;

use super::body::Body;
use super::checks::{check, check_at_most};
use super::error::BuildErrorKind;
use super::function::Function;
use super::hooks::{Packets, Tc, Xdp};
use super::ir::{Arg, Base, Op, Operand, Reg};
use super::memory::Ptr;
use super::scalar::{Cell, Field};
use super::value::{IntoVal, Val};
use crate::helper;
use crate::insn::{AluOp, JumpOp, Width};

/// The kernel tracks packet offsets below this.
const OFFSETS: u64 = 1 << 16;

/// The packet's bytes, valid until a helper moves them. Such helpers take this value, and the
/// program has to ask for the packet again.
pub struct Packet<'f> {
    pub(super) body: &'f Body,
    pub(super) data: Reg,
    pub(super) end: Reg,
}

/// An `S` in the packet whose bounds are proven.
pub struct View<'p, 'f, S> {
    pub(super) ptr: Ptr<'f, S>,
    packet: PhantomData<&'p ()>,
}

impl<S> Clone for View<'_, '_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for View<'_, '_, S> {}

impl<'f, K: Packets> Function<'f, K> {
    /// The packet at its current place.
    #[track_caller]
    pub fn packet(self) -> Packet<'f> {
        let context = self.body.context();
        let [data, end] = [
            self.body.fresh(true, u64::MAX),
            self.body.fresh(true, u64::MAX),
        ];
        for (dst, offset) in [
            (data, K::DATA),
            (end, K::DATA + i32::from(K::WIDTH.bytes())),
        ] {
            self.body.emit(Op::Load {
                size: K::WIDTH,
                dst,
                base: Base::Reg(context),
                offset,
            });
        }
        Packet {
            body: self.body,
            data,
            end,
        }
    }
}

impl<'f> Packet<'f> {
    /// Consumes the packet for a helper of `body` that moves its bytes.
    #[track_caller]
    pub(super) fn give_up(self, body: &Body) {
        body.owns(self.body);
    }

    /// An `S` at a constant offset. `or_else` runs if the packet is too short, and has to end the
    /// program or leave the loop.
    #[track_caller]
    pub fn view<S>(&self, offset: u64, or_else: impl FnOnce()) -> View<'_, 'f, S> {
        self.prove(self.data, offset, size_of::<S>() as u64, or_else)
    }

    /// An `S` at a computed offset of at most `max`. `or_else` runs if the offset is greater or the
    /// packet is too short.
    #[track_caller]
    pub fn view_at<S>(
        &self,
        offset: Val<'f, u64>,
        max: u64,
        or_else: impl Fn(),
    ) -> View<'_, 'f, S> {
        self.view_with(offset, max, 0, or_else)
    }

    /// An `S` at `offset + plus`, where `offset` is computed and at most `max`. The kernel tracks
    /// only the first 65,535 bytes of a packet, so `or_else` also runs if the `S` ends after them.
    #[track_caller]
    pub fn view_with<S>(
        &self,
        offset: Val<'f, u64>,
        max: u64,
        plus: u64,
        or_else: impl Fn(),
    ) -> View<'_, 'f, S> {
        let body = self.body;
        let offset = offset.operand(body);
        if max >= OFFSETS {
            body.fail(BuildErrorKind::PacketOffset { max });
        }
        // The verifier proves nothing for a view that may end beyond the offsets that it tracks.
        let end = plus.saturating_add(size_of::<S>() as u64);
        let room = (OFFSETS - 1).saturating_sub(end);
        let offset = if body.max(offset) > max.min(room) {
            check_at_most(body, offset, max.min(room), &or_else);
            offset
        } else {
            body.provably_at_most(offset, room)
        };
        let start = body.fresh(true, u64::MAX);
        body.emit(Op::Alu {
            width: Width::W64,
            op: AluOp::Add,
            dst: start,
            a: Operand::Reg(self.data),
            b: offset,
        });
        self.prove(start, plus, size_of::<S>() as u64, or_else)
    }

    /// The number of bytes between start and end.
    #[track_caller]
    pub fn length(&self) -> Val<'f, u64> {
        // The verifier derives no bound from a difference of pointers.
        let dst = self.body.fresh(false, u64::MAX);
        let (a, b) = (Operand::Reg(self.end), Operand::Reg(self.data));
        self.body.emit(Op::Alu {
            width: Width::W64,
            op: AluOp::Sub,
            dst,
            a,
            b,
        });
        Val::new(self.body, Operand::Reg(dst))
    }

    #[track_caller]
    fn prove<S>(
        &self,
        start: Reg,
        offset: u64,
        bytes: u64,
        or_else: impl FnOnce(),
    ) -> View<'_, 'f, S> {
        let body = self.body;
        let Some(end) = offset.checked_add(bytes).filter(|end| *end < OFFSETS) else {
            body.fail(BuildErrorKind::PacketOffset {
                max: offset.saturating_add(bytes),
            });
            return View {
                ptr: Ptr::new(body, Base::Reg(start), 0),
                packet: PhantomData,
            };
        };
        let view = |start| View::of(Ptr::new(body, Base::Reg(start), offset as i32));
        if !body.is_written() || body.is_proven(start, self.end, end) {
            return view(start);
        }
        let after = body.address(Base::Reg(start), end as i32);
        let (a, b) = (Operand::Reg(after), Operand::Reg(self.end));
        check(
            body,
            |passed, failed| {
                body.end(super::ir::Terminator::Branch {
                    width: Width::W64,
                    op: JumpOp::Gt,
                    a,
                    b,
                    then: failed,
                    otherwise: passed,
                });
            },
            or_else,
        );
        if start != self.data {
            // Linux 7.2 may tighten the bound of `after` by the offset's low bits, and then refuses
            // an access through `start`, whose bound it has left.
            return view(body.address(Base::Reg(after), -(end as i32)));
        }
        body.set_proven(start, self.end, end);
        view(start)
    }
}

impl<'f, S> View<'_, 'f, S> {
    /// Reads a field, in the byte order of its type.
    #[track_caller]
    pub fn load<T: Cell>(self, field: Field<S, T>) -> Val<'f, T::Value> {
        self.ptr.load(field)
    }

    /// Writes a field.
    #[track_caller]
    pub fn store<T: Cell>(self, field: Field<S, T>, value: impl IntoVal<'f, T::Value>) {
        self.ptr.store(field, value);
    }
}

impl<'p, 'f, S> View<'p, 'f, S> {
    pub(super) fn of(ptr: Ptr<'f, S>) -> View<'p, 'f, S> {
        View {
            ptr,
            packet: PhantomData,
        }
    }

    /// A view of a part of it.
    #[track_caller]
    pub fn at<T>(self, field: Field<S, T>) -> View<'p, 'f, T> {
        View {
            ptr: self.ptr.at(field),
            packet: PhantomData,
        }
    }
}

impl<'p, 'f, S> View<'p, 'f, S> {
    /// The same bytes as another type of the same size.
    #[must_use]
    #[track_caller]
    pub fn reinterpret<T>(self) -> View<'p, 'f, T> {
        const {
            assert!(
                size_of::<S>() == size_of::<T>(),
                "reinterpret keeps the size"
            )
        };
        View {
            ptr: Ptr::new(self.ptr.body, self.ptr.base, self.ptr.offset),
            packet: PhantomData,
        }
    }
}

impl<'p, 'f, T, const N: usize> View<'p, 'f, [T; N]> {
    /// The element at a constant index.
    #[track_caller]
    pub fn element(self, index: usize) -> View<'p, 'f, T> {
        View {
            ptr: self.ptr.element(index),
            packet: PhantomData,
        }
    }
}

impl<'f, T: Cell> View<'_, 'f, T> {
    /// Reads the whole value.
    #[track_caller]
    pub fn read(self) -> Val<'f, T::Value> {
        self.ptr.read()
    }
}

impl<'f> Function<'f, Xdp> {
    /// Grows (positive) or shrinks the packet at its end: `bpf_xdp_adjust_tail`. Returns 0 or a
    /// negative error.
    #[track_caller]
    pub fn adjust_tail(self, packet: Packet<'f>, by: impl IntoVal<'f, i64>) -> Val<'f, i64> {
        packet.give_up(self.body);
        self.move_packet(helper::XDP_ADJUST_TAIL, by.operand(self.body))
    }

    /// Grows (negative) or shrinks the packet at its start: `bpf_xdp_adjust_head`. Returns 0 or a
    /// negative error.
    #[track_caller]
    pub fn adjust_head(self, packet: Packet<'f>, by: impl IntoVal<'f, i64>) -> Val<'f, i64> {
        packet.give_up(self.body);
        self.move_packet(helper::XDP_ADJUST_HEAD, by.operand(self.body))
    }

    #[track_caller]
    fn move_packet(self, helper: u32, by: Operand) -> Val<'f, i64> {
        let arguments = vec![Arg::Value(self.context()), Arg::Value(by)];
        let result = self.body.helper(helper, arguments);
        // Helpers return an int, whose sign is in the lower half.
        Val::<i64>::new(self.body, Operand::Reg(result))
    }
}

impl<'f> Function<'f, Tc> {
    /// Sends a clone out of an interface: `bpf_clone_redirect`. 0 or a negative error.
    #[track_caller]
    pub fn clone_redirect(
        self,
        packet: Packet<'f>,
        interface: Val<'f, u32>,
        flags: u64,
    ) -> Val<'f, i64> {
        packet.give_up(self.body);
        let arguments = vec![
            Arg::Value(self.context()),
            Arg::Value(interface.operand(self.body)),
            Arg::Value(Operand::Const(flags)),
        ];
        Val::new(
            self.body,
            Operand::Reg(self.body.helper(helper::CLONE_REDIRECT, arguments)),
        )
    }

    /// Moves the first `bytes` of the packet into its linear part, writable: `bpf_skb_pull_data`.
    /// Returns 0 or a negative error.
    #[track_caller]
    pub fn pull_data(self, packet: Packet<'f>, bytes: impl IntoVal<'f, u32>) -> Val<'f, i64> {
        packet.give_up(self.body);
        let bytes = bytes.operand(self.body);
        let arguments = vec![Arg::Value(self.context()), Arg::Value(bytes)];
        Val::new(
            self.body,
            Operand::Reg(self.body.helper(helper::SKB_PULL_DATA, arguments)),
        )
    }

    /// Corrects a transport checksum at `offset` after a change from `from` to `to`:
    /// `bpf_l4_csum_replace`. The helper handles sums that the device will complete. `flags` is
    /// `BPF_F_*` and the size of the values.
    #[track_caller]
    pub fn l4_csum_replace(
        self,
        packet: Packet<'f>,
        offset: Val<'f, u64>,
        from: Val<'f, u64>,
        to: Val<'f, u64>,
        flags: u64,
    ) -> Val<'f, i64> {
        packet.give_up(self.body);
        let arguments = vec![
            Arg::Value(self.context()),
            Arg::Value(offset.operand(self.body)),
            Arg::Value(from.operand(self.body)),
            Arg::Value(to.operand(self.body)),
            Arg::Value(Operand::Const(flags)),
        ];
        Val::new(
            self.body,
            Operand::Reg(self.body.helper(helper::L4_CSUM_REPLACE, arguments)),
        )
    }
}
