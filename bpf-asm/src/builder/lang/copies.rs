//! Assignments from memory to memory. They give what reading the whole source first would give.

use super::chunks;
use super::value::{Memory, Place, Ty};
use super::writer::Writer;
use crate::builder::error::BuildErrorKind;
use crate::builder::ir::{At, Base, Operand, Reg, Terminator};
use crate::insn::{JumpOp, Width};

/// Up to this size, a copy can keep its whole source in registers or on the stack.
pub(super) const MOST_BUFFERED_BYTES: usize = 256;

/// The object that a place lies in.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Region {
    Stack(usize),
    Packet,
    /// The map's number, and the register with the value's start. Two look-ups may find one value.
    MapValue(usize, Reg),
    /// The context or a ring record, by the register with its start.
    Record(Reg),
    Unknown,
}

/// What building knows about the target of a reference.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Provenance {
    pub(super) region: Region,
    /// Whether `packet` or `part` may have made it. Other places of one type are the same or disjoint.
    pub(super) is_view: bool,
}

impl Provenance {
    pub(super) const ANY: Provenance = Provenance {
        region: Region::Unknown,
        is_view: true,
    };

    /// What holds for a reference that is one of the two.
    pub(super) fn or(mut self, other: Provenance) -> Provenance {
        if self.region != other.region {
            self.region = Region::Unknown;
        }
        self.is_view |= other.is_view;
        self
    }

    /// Whether two places of one type may share some of their bytes, but not all.
    pub(super) fn may_overlap(self, other: Provenance) -> bool {
        self.may_share(other) && (self.is_view || other.is_view)
    }

    pub(super) fn may_share(self, other: Provenance) -> bool {
        match (self.region, other.region) {
            (Region::Packet, Region::Unknown) => other.is_view,
            (Region::Unknown, Region::Packet) => self.is_view,
            (Region::Unknown, _) | (_, Region::Unknown) => true,
            (Region::MapValue(a, _), Region::MapValue(b, _)) => a == b,
            (a, b) => a == b,
        }
    }
}

/// A long copy of unknown direction is safe in a program without a long view. In a loop, that view
/// may be written after the copy.
#[derive(Default)]
pub(super) struct LongCopies {
    undirected: Option<At>,
    has_view: bool,
}

impl Writer<'_> {
    /// The `ty` at any offset of other memory.
    pub(super) fn view(&mut self, whole: Memory, ty: Ty, at: usize) -> Memory {
        self.long_copies.has_view |= ty.bytes() > MOST_BUFFERED_BYTES;
        let mut view = whole.part(ty, at);
        view.provenance.is_view = true;
        view
    }

    pub(super) fn transfer(&mut self, to: &Place, from: &Place) -> Option<()> {
        if let (Place::Memory(to), Place::Memory(from)) = (to, from) {
            return self.copy(*to, *from);
        }
        let value = self.read(from)?;
        self.write(to, value)
    }

    pub(super) fn copy(&mut self, to: Memory, from: Memory) -> Option<()> {
        self.check_packet_write(to)?;
        self.check_timer(to).and(self.check_timer(from))?;
        let (body, is_short) = (self.body, to.ty.bytes() <= MOST_BUFFERED_BYTES);
        let is_stack = |memory: Memory| matches!(memory.base, Base::Stack(_));
        let is_in_value = |memory: Memory| match memory.provenance.region {
            Region::MapValue(_, start) => memory.base == Base::Reg(start),
            _ => false,
        };
        let is_number = matches!(to.ty, Ty::Int(_));
        let may_overlap = to.provenance.may_overlap(from.provenance);
        if (is_short && !is_stack(to) && !is_stack(from)) || (is_number && may_overlap) {
            let value = self.read(&Place::Memory(from))?;
            return self.write(&Place::Memory(to), value);
        }
        self.accesses.read(&Place::Memory(from));
        self.accesses.write(&Place::Memory(to));
        let region = to.provenance.region;
        if !may_overlap {
            chunks::copy(body, to, from, false);
        } else if to.base == from.base || (is_in_value(to) && is_in_value(from)) {
            chunks::copy(body, to, from, to.offset > from.offset);
        } else if region == from.provenance.region && region != Region::Unknown {
            return self.copy_by_addresses(to, from);
        } else if is_short {
            self.scoped(|writer| {
                let buffer = writer.scoped_buffer(to.ty);
                chunks::copy(body, buffer, from, false);
                chunks::copy(body, to, buffer, false);
                None
            });
        } else {
            self.long_copies.undirected.get_or_insert(body.here());
            chunks::copy(body, to, from, false);
        }
        Some(())
    }

    /// Chooses the direction at run time. Only addresses within one object can be compared.
    fn copy_by_addresses(&self, to: Memory, from: Memory) -> Option<()> {
        let body = self.body;
        let [a, b] = [to, from].map(|it| Operand::Reg(body.address(it.base, it.offset)));
        let (then, otherwise) = (body.block(), body.block());
        body.end(Terminator::Branch {
            width: Width::W64,
            op: JumpOp::Gt,
            a,
            b,
            then,
            otherwise,
        });
        let ends = [otherwise, then].map(|block| {
            body.begin(block);
            chunks::copy(body, to, from, block == then);
            body.suspend()
        });
        self.join_blocks(ends.into_iter().flatten())
    }

    /// Runs after the whole program is written.
    pub(super) fn check_long_copies(&self) {
        if let (Some(at), true) = (self.long_copies.undirected, self.long_copies.has_view) {
            let message = "these two places may overlap, and one is chosen at run time: assign in the branch \
                that chooses it, or at most 256 bytes at once";
            self.body.fail_at(BuildErrorKind::Misuse(message), at);
        }
    }
}
