//! Strings as rows of bits: bit 0 is the highest of the first byte.

use std::ops::Range;

use super::edit;
use super::numbers::span_of_string;
use super::{Call, Done, Failure, family};
use crate::data::keyspace::Keyspace;
use crate::data::value::{Bytes, CHUNK, Chunked, Text, Value};
use crate::level;

family! { Bitmap:
    "bitcount" -2 Read(bitcount) [] (1 1 1) "2.6.0" "Counts the bits that are set.";
    "bitfield" -2 Write(super::bitfield::bitfield) [DENYOOM] (1 1 1) "3.2.0" "Reads and changes numbers of any width."
        .needs_by(|words| crate::command::Access::of(true, has_option(words, 2, "set") || has_option(words, 2, "incrby"))).event("setbit");
    "bitfield_ro" -2 Read(super::bitfield::bitfield_ro) [FAST] (1 1 1) "6.0.0" "Reads numbers of any width.";
    "bitop" -4 Write(bitop) [DENYOOM] (2 -1 1) "2.6.0" "Combines strings bit by bit."
        .needs_first(Write, Read).event("set");
    "bitpos" -3 Read(bitpos) [] (1 1 1) "2.8.7" "Finds the first bit that is set, or that isn't.";
    "getbit" 3 Read(getbit) [FAST] (1 1 1) "2.2.0" "Returns a bit.";
    "setbit" 4 Write(setbit) [DENYOOM] (1 1 1) "2.2.0" "Sets a bit, and returns the old one.";
}

fn offset(call: &Call<'_>) -> Done<usize> {
    let offset = call.number(2).ok().and_then(|at| usize::try_from(at).ok());
    offset
        .filter(|at| *at < 8 * call.max_grown())
        .ok_or(Failure::error(
            "ERR bit offset is not an integer or out of range",
        ))
}

/// The bit of a byte that has this offset in a string.
fn mask(at: usize) -> u8 {
    128 >> (at % 8)
}

fn bit(text: Text<'_>, at: usize) -> bool {
    text.byte(at / 8) & mask(at) != 0
}

fn string<'a>(space: &'a Keyspace, key: &[u8]) -> Done<Text<'a>> {
    Ok(space.text(key)?.unwrap_or_default())
}

/// From level 4 on, a step reads so many times the usual bytes. Below, a whole string counts.
const READ_AT_ONCE: usize = 4;

fn getbit(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let at = offset(call)?;
    let value = string(space, call.words[1])?;
    call.flag(bit(value, at))
}

fn setbit(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let at = offset(call)?;
    let new = match call.words[3] {
        b"0" => false,
        b"1" => true,
        _ => {
            return Err(Failure::error("ERR bit is not an integer or out of range"));
        }
    };
    let value = string(space, call.words[1])?;
    let length = value.len().max(at / 8 + 1);
    call.check_growth(space, call.words[1], value.len(), length)?;
    edit::spend(call, value, length, (1, 1))?;
    let old = bit(value, at);
    if call.level() >= level::BATCHES && old == new && length == value.len() {
        return call.flag(old);
    }
    let byte = value.byte(at / 8) & !mask(at) | if new { mask(at) } else { 0 };
    edit::write(space, call, length, &[(at / 8, &[byte])]);
    call.flag(old)
}

/// The bits that the words from `at` on choose: a first and a last byte, or with BIT bits.
fn chosen(call: &Call<'_>, at: usize, len: usize) -> Done<Range<usize>> {
    let words = call.words.len();
    if words <= at {
        return Ok(0..8 * len);
    }
    let in_bits = match words - at {
        1 | 2 => false,
        3 if call.is(at + 2, "bit") => true,
        3 if call.is(at + 2, "byte") => false,
        _ => return Err(Failure::SYNTAX),
    };
    let start = call.number(at)?;
    let end = if words > at + 1 {
        call.number(at + 1)?
    } else {
        -1
    };
    if in_bits {
        return Ok(span_of_string(start, end, 8 * len));
    }
    let bytes = span_of_string(start, end, len);
    Ok(8 * bytes.start..8 * bytes.end)
}

fn bitcount(space: &Keyspace, call: &mut Call<'_>) -> Done {
    if call.words.len() == 3 {
        return Err(Failure::SYNTAX);
    }
    let value = string(space, call.words[1])?;
    if space.entry(call.words[1]).is_none() {
        return call.count(0);
    }
    let mut bits = chosen(call, 2, value.len())?;
    if call.words.len() > 3 {
        let (start, end) = (call.number(2)?, call.number(3)?);
        bits = if start < 0 && end < start { 0..0 } else { bits };
    }
    call.spend_bytes(match call.level() {
        level::CHAINS.. => bits.len() / 8 / READ_AT_ONCE,
        _ => 4 * value.len(),
    })?;
    let (first, bytes, last) = split(bits);
    let singly = first.chain(last).filter(|at| bit(value, *at)).count();
    let in_bytes: u64 = value.chunks(bytes).map(simd_popcnt::popcnt).sum();
    call.count(singly + usize::try_from(in_bytes).expect("the string is in memory"))
}

/// The bits before the first whole byte, the whole bytes, and the bits after them.
fn split(bits: Range<usize>) -> (Range<usize>, Range<usize>, Range<usize>) {
    let bytes = bits.start.div_ceil(8)..bits.end / 8;
    match bytes.is_empty() {
        true => (bits, 0..0, 0..0),
        false => (
            bits.start..8 * bytes.start,
            bytes.clone(),
            8 * bytes.end..bits.end,
        ),
    }
}

/// The offset of the first byte that isn't this one.
fn first_other(bytes: &[u8], other: u8) -> Option<usize> {
    const BLOCK: usize = 256;
    let is_plain = |block: &&[u8]| block.iter().fold(0, |all, byte| all | (byte ^ other)) == 0;
    let start = bytes
        .len()
        .min(BLOCK * bytes.chunks(BLOCK).take_while(is_plain).count());
    Some(start + bytes[start..].iter().position(|byte| *byte != other)?)
}

/// The first of these bits that has a value. From level 4 on it takes the steps for the bytes that it passes.
fn find_bit(
    call: &mut Call<'_>,
    value: Text<'_>,
    bits: Range<usize>,
    wanted: bool,
) -> Done<Option<usize>> {
    const AT_ONCE: usize = 64 << 10;
    let among = |mut bits: Range<usize>| bits.find(|at| bit(value, *at) == wanted);
    let (first, bytes, last) = split(bits);
    if let Some(at) = among(first) {
        return Ok(Some(at));
    }
    let mut start = bytes.start;
    for part in value.chunks(bytes).flat_map(|chunk| chunk.chunks(AT_ONCE)) {
        if let Some(at) = first_other(part, if wanted { 0 } else { 0xff }) {
            return Ok(among(8 * (start + at)..8 * (start + at + 1)));
        }
        if call.level() >= level::CHAINS {
            call.spend_bytes(part.len() / READ_AT_ONCE)?;
        }
        start += part.len();
    }
    Ok(among(last))
}

fn bitpos(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let wanted = match call.number(2)? {
        0 => false,
        1 => true,
        _ => return Err(Failure::error("ERR The bit argument must be 1 or 0.")),
    };
    let exists = space.entry(call.words[1]).is_some();
    let value = string(space, call.words[1])?;
    if !exists {
        return call.integer(if wanted { -1 } else { 0 });
    }
    let bits = chosen(call, 3, value.len())?;
    if call.level() < level::CHAINS {
        call.spend_bytes(8 * value.len())?;
    }
    if let Some(at) = find_bit(call, value, bits.clone(), wanted)? {
        return call.count(at);
    }
    // Behind a string come zeros without end, unless the caller has named an end.
    if wanted || call.words.len() > 4 || bits.is_empty() {
        call.integer(-1)
    } else {
        call.count(8 * value.len())
    }
}

fn bitop(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let (target, sources) = (call.words[2], &call.words[3..]);
    let name = call.words[1].to_ascii_lowercase();
    let combine: fn(&mut [u8], &[u8]) = match name.as_slice() {
        b"and" => |result, bytes| {
            result
                .iter_mut()
                .zip(bytes)
                .for_each(|(own, byte)| *own &= byte)
        },
        b"or" => |result, bytes| {
            result
                .iter_mut()
                .zip(bytes)
                .for_each(|(own, byte)| *own |= byte)
        },
        b"xor" => |result, bytes| {
            result
                .iter_mut()
                .zip(bytes)
                .for_each(|(own, byte)| *own ^= byte)
        },
        b"not" if sources.len() == 1 => |result, bytes| {
            result
                .iter_mut()
                .zip(bytes)
                .for_each(|(own, byte)| *own = !byte)
        },
        b"not" => {
            return Err(Failure::error(
                "ERR BITOP NOT must be called with a single source key.",
            ));
        }
        _ => return Err(Failure::SYNTAX),
    };
    let mut values = Vec::new();
    for key in sources {
        let value = string(space, key)?;
        call.spend_bytes(value.len())?;
        values.push(value);
    }
    let length = values.iter().map(|value| value.len()).max().unwrap_or(0);
    let replaced = space
        .text(target)
        .ok()
        .flatten()
        .filter(|_| call.level() >= level::FINGERPRINTS);
    call.check_growth(space, target, replaced.unwrap_or_default().len(), length)?;
    call.check_replacing(space, target, length as u64)?;
    call.spend_bytes(length * values.len())?;
    let is_and = name == b"and";
    let write = |range: Range<usize>, result: &mut [u8]| {
        result.fill(if is_and { 0xff } else { 0 });
        for value in &values {
            let mut start = 0;
            for chunk in value.chunks(range.start..range.end.min(value.len())) {
                combine(&mut result[start..], chunk);
                start += chunk.len();
            }
            if is_and {
                result[start..].fill(0);
            }
        }
    };
    if length == 0 {
        space.remove(target);
    } else if length <= call.max_string() {
        let result = Bytes::filled_by(length, |result| write(0..length, result));
        space.put(target, Value::String(result), 0);
    } else {
        let mut result = Chunked::default();
        let mut buffer = vec![0; CHUNK];
        for start in (0..length).step_by(CHUNK) {
            let chunk = &mut buffer[..CHUNK.min(length - start)];
            write(start..start + chunk.len(), chunk);
            result.write(start, chunk);
        }
        space.put(target, Value::Chunked(result), 0);
    }
    call.count(length)
}
