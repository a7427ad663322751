//! A large value doesn't fit into registers. While the memory that it was read from is unchanged, it is read from
//! there again where it is needed, and the compiler drops the first loads.

use std::collections::HashSet;

use super::chunks;
use super::copies::{MOST_BUFFERED_BYTES, Region};
use super::value::{Chunk, Memory, Ty, Value};
use super::writer::Writer;
use crate::builder::compile::targets;
use crate::builder::ir::{Arg, Base, Block, BlockId, Callee, Op};
use crate::helper;

const MOST_REGISTER_BYTES: usize = 64;

/// The helpers that write no memory, except that of their first argument if it is an address.
const HARMLESS: &[u32] = &[
    helper::GET_CURRENT_CGROUP_ID,
    helper::GET_CURRENT_COMM,
    helper::GET_CURRENT_PID_TGID,
    helper::GET_CURRENT_TASK,
    helper::GET_CURRENT_UID_GID,
    helper::GET_PRANDOM_U32,
    helper::GET_SMP_PROCESSOR_ID,
    helper::KTIME_GET_BOOT_NS,
    helper::KTIME_GET_NS,
    helper::MAP_LOOKUP_ELEM,
    helper::PROBE_READ_KERNEL,
    helper::RINGBUF_RESERVE,
];

/// A place in the code: a block, and the number of its operations before it.
pub(super) type Point = (BlockId, usize);

/// A large value, and where it was read.
pub(super) struct Loaded {
    from: Memory,
    chunks: Vec<Chunk>,
    point: Point,
}

impl Writer<'_> {
    pub(super) fn point(&self) -> Option<Point> {
        let block = self.body.current_block()?;
        Some((block, self.body.state.borrow().blocks[block].ops.len()))
    }

    /// Whether every path to here comes from a point, by harmless operations. None may enter a loop, whose later
    /// operations aren't written yet.
    pub(super) fn is_quiet_since(
        &self,
        (source, op): Point,
        is_harmless: &dyn Fn(&Op) -> bool,
    ) -> bool {
        let blocks = &self.body.state.borrow().blocks;
        let mut sources = vec![Vec::new(); blocks.len()];
        for (from, block) in blocks.iter().enumerate() {
            targets(block).for_each(|to| sources[to].push(from));
        }
        let mut next = Vec::from_iter(self.body.current_block());
        let mut seen: HashSet<_> = next.iter().copied().collect();
        while let Some(number) = next.pop() {
            let (Block { ops, depth, .. }, is_source) = (&blocks[number], number == source);
            let is_quiet = ops[if is_source { op } else { 0 }..]
                .iter()
                .all(|(op, _)| is_harmless(op));
            if !is_quiet || *depth != blocks[source].depth || (number == 0 && !is_source) {
                return false;
            }
            let before = sources[number].iter().copied().filter(|_| !is_source);
            next.extend(before.filter(|block| seen.insert(*block)));
        }
        true
    }

    pub(super) fn load(&mut self, from: Memory) -> Vec<Chunk> {
        let chunks = chunks::load(self.body, from);
        if from.ty.bytes() > MOST_REGISTER_BYTES
            && let Some(point) = self.point()
        {
            self.loaded.insert(
                chunks[0].operand,
                Loaded {
                    from,
                    chunks: chunks.clone(),
                    point,
                },
            );
        }
        chunks
    }

    /// The memory that still holds the first of these chunks, and some that follow it.
    fn source(&self, all: &[Chunk]) -> Option<Memory> {
        let first = all.first()?;
        let Loaded {
            from,
            chunks,
            point,
        } = self.loaded.get(&first.operand)?;
        let moved = chunks.iter().map(|chunk| Chunk {
            at: first.at + chunk.at,
            ..*chunk
        });
        let is_elsewhere = |base: Base| match (base, from.provenance.region) {
            (Base::Reg(_), _) => false,
            (Base::Stack(buffer), Region::Unknown) => self
                .body
                .state
                .borrow()
                .key_buffers
                .values()
                .any(|key| *key == buffer),
            (Base::Stack(buffer), region) => region != Region::Stack(buffer),
        };
        let is_harmless = |op: &Op| match op {
            Op::Store { base, .. } | Op::Atomic { base, .. } => is_elsewhere(*base),
            Op::Call {
                callee: Callee::Helper(number),
                args,
                ..
            } if HARMLESS.contains(number) => match args.first() {
                Some(Arg::Address(base, _)) => is_elsewhere(*base),
                other => matches!(other, None | Some(Arg::Map(_))),
            },
            other => !matches!(other, Op::Call { .. }),
        };
        (moved.eq(all.iter().copied().take(chunks.len()))
            && self.is_quiet_since(*point, &is_harmless))
        .then_some(*from)
    }

    /// The memory that still holds a whole value, and that no helper's result will overwrite.
    pub(super) fn source_of(&self, value: &Value) -> Option<Memory> {
        let Value::Data(ty, all) = value else {
            return None;
        };
        let is_shared = |from: &Memory| {
            self.body
                .state
                .borrow()
                .key_buffers
                .values()
                .any(|key| Base::Stack(*key) == from.base)
        };
        self.source(all)
            .filter(|from| from.ty.bytes() == ty.bytes() && !is_shared(from))
    }

    /// Writes all bytes of `to`.
    pub(super) fn store(&mut self, to: Memory, all: &[Chunk]) -> Option<()> {
        let sources = (0..all.len())
            .filter_map(|number| Some((all[number].at, self.source(&all[number..])?)));
        let mut sources: Vec<_> = sources.collect();
        match sources[..] {
            [(0, from)]
                if from.ty.bytes() == to.ty.bytes() && to.ty.bytes() > MOST_BUFFERED_BYTES =>
            {
                return self.copy(to, from);
            }
            [(0, from)]
                if from.ty.bytes() == to.ty.bytes()
                    && !to.provenance.may_overlap(from.provenance) => {}
            _ => sources.retain(|(_, from)| !to.provenance.may_share(from.provenance)),
        }
        sources.sort_by_key(|(at, _)| *at);
        let (body, mut done) = (self.body, 0);
        let gap = |start, end| {
            chunks::store(
                body,
                to.part(Ty::Array(&Ty::BYTE, end - start), start),
                &chunks::slice(body, all, start, end - start),
            )
        };
        for (at, from) in sources {
            gap(done, at);
            chunks::copy(body, to.part(from.ty, at), from, false);
            done = at + from.ty.bytes();
        }
        gap(done, to.ty.bytes());
        Some(())
    }
}
