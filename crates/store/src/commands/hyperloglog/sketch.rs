//! A HyperLogLog in Redis's string format.
//!
//! ```text
//! header: "HYLL" | 0: dense, 1: sparse | 3 unused bytes | cached count (8; stale if negative)
//! dense:  six bits for each register, the lowest first
//! sparse: runs of equal registers; lengths and values count from 1
//!         00llllll: zeros | 01llllll llllllll: zeros | 1vvvvvll: a value
//! ```

use std::borrow::Cow;

use super::estimate::{REGISTERS, Registers};
use crate::commands::{Done, Failure};

const HEADER: usize = 16;
const ENCODING: usize = 4;
const DENSE_BYTES: usize = HEADER + REGISTERS * 6 / 8;

/// A sparse string that would grow beyond this becomes dense: Redis's `hll-sparse-max-bytes`.
const MAX_SPARSE_BYTES: usize = 3000;

/// The highest value of a sparse register, and the longest run of one that isn't 0.
const MAX_SPARSE_VALUE: u8 = 32;
const MAX_VALUE_RUN: usize = 4;

/// No sketch has so many bytes, so no more of a string needs to be read.
pub(super) const TOO_LONG: usize = HEADER + 2 * REGISTERS + 1;

const CORRUPT: Failure = Failure::error("INVALIDOBJ Corrupted HLL object detected");

/// The string. Its header is valid. It is copied at its first change.
#[derive(PartialEq, Eq)]
pub(super) struct Sketch<'a>(Cow<'a, [u8]>);

/// Equal registers of a sparse string.
#[derive(Clone, Copy)]
struct Run {
    value: u8,
    count: usize,
    /// The length of its encoding.
    bytes: usize,
}

fn run_at(bytes: &[u8], at: usize) -> Option<Run> {
    let first = *bytes.get(at)?;
    let low = usize::from(first & 63);
    let (value, count, bytes) = match first >> 6 {
        0 => (0, low, 1),
        1 => (0, low << 8 | usize::from(*bytes.get(at + 1)?), 2),
        _ => ((first >> 2 & 31) + 1, low & 3, 1),
    };
    let count = count + 1;
    Some(Run {
        value,
        count,
        bytes,
    })
}

/// Encodes any number of equal registers.
fn put_runs(bytes: &mut Vec<u8>, value: u8, count: usize) {
    match (value, count) {
        (0, 1..=64) => bytes.push((count - 1) as u8),
        (0, 65..) => bytes.extend((0x4000 | (count - 1) as u16).to_be_bytes()),
        _ => {
            for start in (0..count).step_by(MAX_VALUE_RUN) {
                let count = (count - start).min(MAX_VALUE_RUN);
                bytes.push(0x80 | (value - 1) << 2 | (count - 1) as u8);
            }
        }
    }
}

/// Four registers share three bytes.
fn unpack([first, second, third]: [u8; 3]) -> [u8; 4] {
    let bits = u32::from_le_bytes([first, second, third, 0]);
    [0, 6, 12, 18].map(|shift| (bits >> shift) as u8 & 63)
}

/// The same for eight registers. Each step moves the upper half of every group of them into a lane of its own.
#[inline]
fn unpack_eight(bytes: &[u8; 6]) -> [u8; 8] {
    let mut word = [0; 8];
    word[..6].copy_from_slice(bytes);
    let spread =
        |bits: u64, half: u32, mask: u64| bits & mask | (bits >> half & mask) << (half / 3 * 4);
    let fours = spread(u64::from_le_bytes(word), 24, 0x00ff_ffff);
    let twos = spread(fours, 12, 0x0000_0fff_0000_0fff);
    spread(twos, 6, 0x003f_003f_003f_003f).to_le_bytes()
}

fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}

/// The reverse of [`unpack_eight`].
#[inline]
fn pack_eight(registers: [u8; 8]) -> [u8; 6] {
    let join =
        |bits: u64, half: u32, mask: u64| bits & mask | (bits >> (half / 3 * 4) & mask) << half;
    let twos = join(u64::from_le_bytes(registers), 6, 0x003f_003f_003f_003f);
    let fours = join(twos, 12, 0x0000_0fff_0000_0fff);
    let [bytes @ .., _, _] = join(fours, 24, 0x00ff_ffff).to_le_bytes();
    bytes
}

impl<'a> Sketch<'a> {
    pub(super) fn empty() -> Self {
        let mut bytes = b"HYLL\x01".to_vec();
        bytes.resize(HEADER, 0);
        put_runs(&mut bytes, 0, REGISTERS);
        Sketch(bytes.into())
    }

    pub(super) fn parse(bytes: Cow<'a, [u8]>) -> Done<Self> {
        match (bytes.strip_prefix(b"HYLL"), bytes.len()) {
            (Some([0, ..]), DENSE_BYTES) => Ok(Sketch(bytes)),
            (Some([1, ..]), TOO_LONG..) => Err(CORRUPT),
            (Some([1, ..]), HEADER..) => Ok(Sketch(bytes)),
            _ => Err(Failure::error(
                "WRONGTYPE Key is not a valid HyperLogLog string value.",
            )),
        }
    }

    pub(super) fn is_dense(&self) -> bool {
        self.0[ENCODING] == 0
    }

    /// The count that Redis has left in the header.
    pub(super) fn cached(&self) -> Option<i64> {
        let count = i64::from_le_bytes(*self.0[..HEADER].last_chunk()?);
        (count >= 0).then_some(count)
    }

    /// The string, with its cached count marked as stale.
    pub(super) fn into_changed(mut self) -> Vec<u8> {
        self.0.to_mut()[HEADER - 1] |= 0x80;
        self.0.into_owned()
    }

    pub(super) fn into_owned(self) -> Sketch<'static> {
        Sketch(self.0.into_owned().into())
    }

    /// Raises each of these registers to its own.
    pub(super) fn merge_into(&self, registers: &mut Registers) -> Done {
        if self.is_dense() {
            let (packed, mut own) = (self.0[HEADER..].as_chunks().0, [[0; 8]; REGISTERS / 8]);
            for (own, packed) in own.iter_mut().zip(packed) {
                *own = unpack_eight(packed);
            }
            // The compiler makes vector instructions of a loop that does nothing else.
            for (known, own) in registers.iter_mut().zip(own.as_flattened()) {
                *known = (*known).max(*own);
            }
            return Ok(());
        }
        let (mut at, mut index) = (HEADER, 0);
        while at < self.0.len() {
            let run = run_at(&self.0, at).ok_or(CORRUPT)?;
            let known = registers.get_mut(index..index + run.count).ok_or(CORRUPT)?;
            if run.value > 0 {
                known.iter_mut().for_each(|it| *it = run.value.max(*it));
            }
            (at, index) = (at + run.bytes, index + run.count);
        }
        (index == REGISTERS).ok_or(CORRUPT)
    }

    /// Replaces the registers. Unless `dense`, the string is sparse if it can be.
    pub(super) fn set_all(&mut self, registers: &Registers, dense: bool) {
        self.0.to_mut().truncate(HEADER);
        self.0.to_mut()[ENCODING] = 1;
        if !dense && registers.iter().all(|it| *it <= MAX_SPARSE_VALUE) {
            for run in registers.chunk_by(u8::eq) {
                put_runs(self.0.to_mut(), run[0], run.len());
            }
            if self.0.len() <= MAX_SPARSE_BYTES {
                return;
            }
        }
        let bytes = self.0.to_mut();
        bytes.resize(DENSE_BYTES, 0);
        bytes[ENCODING] = 0;
        let packed = bytes[HEADER..].as_chunks_mut().0.iter_mut();
        for (packed, eight) in packed.zip(registers.as_chunks().0) {
            *packed = pack_eight(*eight);
        }
    }

    /// A sparse string is searched from its start.
    pub(super) fn steps_of_raise(&self) -> usize {
        1 + if self.is_dense() {
            0
        } else {
            self.0.len() / 64
        }
    }

    /// Raises a register to a value; false if it is as high already.
    pub(super) fn raise(&mut self, index: usize, value: u8) -> Done<bool> {
        if !self.is_dense() {
            if let Some(raised) = self.raise_sparse(index, value)? {
                return Ok(raised);
            }
            let mut registers = [0; REGISTERS];
            self.merge_into(&mut registers)?;
            self.set_all(&registers, true);
        }
        let mut four = unpack(self.0[HEADER..].as_chunks().0[index / 4]);
        let raised = four[index % 4] < value;
        if raised {
            four[index % 4] = value;
            self.0.to_mut()[HEADER..].as_chunks_mut().0[index / 4] = pack(four);
        }
        Ok(raised)
    }

    /// `None` if the string has to become dense first.
    fn raise_sparse(&mut self, index: usize, value: u8) -> Done<Option<bool>> {
        if value > MAX_SPARSE_VALUE {
            return Ok(None);
        }
        let (mut previous, mut at, mut first) = (HEADER, HEADER, 0);
        let run = loop {
            let run = run_at(&self.0, at).ok_or(CORRUPT)?;
            if index < first + run.count {
                break run;
            }
            (previous, at, first) = (at, at + run.bytes, first + run.count);
        };
        if run.value >= value {
            return Ok(Some(false));
        }
        let mut split = Vec::new();
        put_runs(&mut split, run.value, index - first);
        put_runs(&mut split, value, 1);
        put_runs(&mut split, run.value, first + run.count - 1 - index);
        if split.len() > run.bytes && self.0.len() + split.len() - run.bytes > MAX_SPARSE_BYTES {
            return Ok(None);
        }
        self.0.to_mut().splice(at..at + run.bytes, split);
        self.join_runs(previous);
        Ok(Some(true))
    }

    /// Joins equal neighbours among the next five runs, as Redis does.
    fn join_runs(&mut self, mut at: usize) {
        for _ in 0..5 {
            let Some(run) = run_at(&self.0, at) else {
                return;
            };
            let next = run_at(&self.0, at + run.bytes).filter(|next| {
                run.value > 0 && next.value == run.value && run.count + next.count <= MAX_VALUE_RUN
            });
            match next {
                Some(next) => {
                    self.0.to_mut().remove(at + 1);
                    self.0.to_mut()[at] += next.count as u8;
                }
                None => at += run.bytes,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::SplitMix64;

    use super::*;

    #[test]
    fn a_dense_string_raises_each_register_to_its_own() {
        let mut random = SplitMix64(1);
        let [own, known]: [Registers; 2] =
            [(); 2].map(|()| std::array::from_fn(|_| (random.next() % 64) as u8));
        let (mut sketch, mut merged) = (Sketch::empty(), known);
        sketch.set_all(&own, true);
        assert!(sketch.merge_into(&mut merged).is_ok());
        assert!(merged == std::array::from_fn(|at| own[at].max(known[at])));
    }
}
