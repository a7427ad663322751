//! The packet, in programs that have one.

use std::collections::HashSet;

use super::bridge::{Lift, Lower};
use super::callee::{Bpf, Code, native};
use super::copies::Region;
use super::hooks::Ctx;
use super::types::Data;
use super::value::{Memory, Place, Value};
use super::writer::Writer;
use crate::builder::compile::targets;
use crate::builder::ir::{BlockId, Op, Operand, Reg};
use crate::builder::{
    CgroupSkb, Function, Packet, Packets, SkMsg, SkReuseport, SkSkb, SocketFilter, Tc, Xdp,
};

/// The registers with the packet's start and end, and the place in a block where they were loaded.
#[derive(Clone, Copy)]
pub(super) struct Ends {
    registers: [Reg; 2],
    block: BlockId,
    op: usize,
}

impl<K: Packets> Ctx<K> {
    /// The `T` at an offset of the packet, if the packet is long enough. The reference ends where a
    /// method with `&mut self` moves the packet.
    pub fn packet<T: Data>(&self, _offset: usize) -> Bpf<Option<&mut T>, impl Code + use<K, T>> {
        native!(|writer, _, offset| {
            let (body, offset) = (writer.body, usize::lower(writer, offset));
            let (packet, none) = (writer.packet::<K>()?, body.block());
            let view = match offset.used() {
                Operand::Const(offset) => packet.view::<T>(offset, || body.jump(none)),
                Operand::Reg(_) => packet.view_at::<T>(offset, u16::MAX.into(), || body.jump(none)),
            };
            body.forget_proven();
            let bytes = Memory::new(T::TY, Region::Packet, view.ptr.base, view.ptr.offset);
            let mut memory = writer.view(bytes, T::TY, 0);
            memory.is_input = true;
            Some(writer.found(Some(Value::reference(Place::Memory(memory))), none))
        })
    }

    /// The number of bytes that [`Ctx::packet`] can reach: the packet's linear part. Except at XDP,
    /// that is often only the headers. To count traffic, use `total_len`.
    pub fn packet_len(&self) -> Bpf<usize, impl Code + use<K>> {
        native!(|writer, _| Lift::<usize>::lift(writer.packet::<K>()?.length(), writer))
    }
}

macro_rules! total_len {
    ($($(#[$doc:meta])* $hook:ident $field:ident;)*) => {$(
        impl Ctx<$hook> {
            /// The number of bytes in the whole packet, with its fragments.
            $(#[$doc])*
            pub fn total_len(&self) -> Bpf<usize, impl Code + use<>> {
                native!(|writer, _| {
                    let bytes = Function::<$hook>::of(writer.body).$field();
                    Lift::<usize>::lift(bytes.cast::<u64>(), writer)
                })
            }
        }
    )*};
}
total_len! {
    CgroupSkb len;
    SkMsg size;
    SkReuseport len;
    SkSkb len;
    SocketFilter len;
    Tc len;
    /// It needs Linux 5.18.
    Xdp buffer_len;
}

impl<'f> Writer<'f> {
    fn packet<K: Packets>(&mut self) -> Option<Packet<'f>> {
        let (body, block) = (self.body, self.body.current_block()?);
        if let Some(ends) = self.packet.filter(|ends| self.are_at_hand(*ends, block)) {
            let [data, end] = ends.registers;
            return Some(Packet { body, data, end });
        }
        let packet = Function::<K>::of(body).packet();
        let op = body.state.borrow().blocks[block].ops.len();
        self.packet = Some(Ends {
            registers: [packet.data, packet.end],
            block,
            op,
        });
        Some(packet)
    }

    /// Whether every path to `here` comes from their loads, without a call, which may move the packet.
    /// Nor may it enter a loop, whose later calls aren't written yet.
    fn are_at_hand(&self, ends: Ends, here: BlockId) -> bool {
        let blocks = &self.body.state.borrow().blocks;
        let mut sources = vec![Vec::new(); blocks.len()];
        for (from, block) in blocks.iter().enumerate() {
            targets(block).for_each(|to| sources[to].push(from));
        }
        let (mut seen, mut next) = (HashSet::from([here]), vec![here]);
        while let Some(number) = next.pop() {
            let (block, is_source) = (&blocks[number], number == ends.block);
            let ops = &block.ops[if is_source { ends.op } else { 0 }..];
            let calls = ops.iter().any(|(op, _)| matches!(op, Op::Call { .. }));
            if calls || block.depth != blocks[ends.block].depth || (number == 0 && !is_source) {
                return false;
            }
            let before = sources[number].iter().copied().filter(|_| !is_source);
            next.extend(before.filter(|it| seen.insert(*it)));
        }
        true
    }
}
