//! The places that the code so far reads and writes. They show where an order of evaluation matters.

use std::ops::Range;

use super::value::{Memory, Place};
use crate::builder::ir::Reg;

#[derive(Clone, Copy)]
enum Target {
    Number(Reg),
    Pointer(Reg),
    Memory(Memory),
}

impl Target {
    /// The parts of a tuple, and the content of an option, have accesses of their own.
    fn of(place: &Place) -> Option<Target> {
        match *place {
            Place::Register(_, register) | Place::Option(register, _) => {
                Some(Target::Number(register))
            }
            Place::Pointer(_, register) => Some(Target::Pointer(register)),
            Place::Memory(memory) => Some(Target::Memory(memory)),
            Place::Fixed(_) | Place::Tuple(_) | Place::Foreign(_) => None,
        }
    }

    fn may_overlap(self, other: Target) -> bool {
        let end = |memory: Memory| memory.part(memory.ty, memory.ty.bytes()).offset;
        match (self, other) {
            (Target::Number(a), Target::Number(b)) | (Target::Pointer(a), Target::Pointer(b)) => {
                a == b
            }
            (Target::Memory(a), Target::Memory(b)) if a.base == b.base => {
                a.offset < end(b) && b.offset < end(a)
            }
            (Target::Memory(a), Target::Memory(b)) => a.provenance.may_share(b.provenance),
            _ => false,
        }
    }
}

struct Access {
    target: Target,
    is_write: bool,
}

/// The accesses in the order in which their code was written.
#[derive(Default)]
pub(super) struct Accesses(Vec<Access>);

impl Accesses {
    pub(super) fn read(&mut self, place: &Place) {
        self.add(place, false);
    }

    pub(super) fn write(&mut self, place: &Place) {
        self.add(place, true);
    }

    fn add(&mut self, place: &Place, is_write: bool) {
        self.0
            .extend(Target::of(place).map(|target| Access { target, is_write }));
    }

    /// The position of the next access.
    pub(super) fn position(&self) -> usize {
        self.0.len()
    }

    /// Whether the code at `writes` may change something that the code at `reads` reads.
    pub(super) fn changes(&self, writes: Range<usize>, reads: Range<usize>) -> bool {
        self.changed(writes, reads).next().is_some()
    }

    /// The same for variables that hold a reference.
    pub(super) fn redirects(&self, writes: Range<usize>, reads: Range<usize>) -> bool {
        self.changed(writes, reads)
            .any(|target| matches!(target, Target::Pointer(_)))
    }

    fn changed(&self, writes: Range<usize>, reads: Range<usize>) -> impl Iterator<Item = Target> {
        let (writes, reads) = (&self.0[writes], &self.0[reads]);
        let written = writes
            .iter()
            .filter(|access| access.is_write)
            .map(|access| access.target);
        written.filter(move |target| {
            reads
                .iter()
                .any(|read| !read.is_write && read.target.may_overlap(*target))
        })
    }
}
