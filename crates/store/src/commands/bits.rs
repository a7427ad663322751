//! Strings as rows of bits: bit 0 is the highest of the first byte.

use std::ops::Range;

use super::numbers::span_of_string;
use super::strings::replace;
use super::{Call, Done, Failure, family};
use crate::data::keyspace::Keyspace;
use crate::data::value::{Bytes, Value};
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
        .filter(|at| *at < 8 * call.max_string())
        .ok_or(Failure::error(
            "ERR bit offset is not an integer or out of range",
        ))
}

fn bit(bytes: &[u8], at: usize) -> bool {
    bytes
        .get(at / 8)
        .is_some_and(|byte| byte & (128 >> (at % 8)) != 0)
}

fn string<'a>(space: &'a Keyspace, key: &[u8]) -> Done<&'a [u8]> {
    let value = space.read::<Bytes>(key)?;
    Ok(value.map(|value| &**value).unwrap_or_default())
}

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
    call.spend_bytes(length)?;
    let old = bit(value, at);
    if call.level() >= level::BATCHES && old == new && length == value.len() {
        return call.flag(old);
    }
    let mut value = value.to_vec();
    value.resize(length, 0);
    let mask = 128 >> (at % 8);
    if new {
        value[at / 8] |= mask;
    } else {
        value[at / 8] &= !mask;
    }
    replace(space, call.words[1], &value);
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
    call.spend_bytes(4 * value.len())?;
    let mut count = 0;
    for (at, byte) in value
        .iter()
        .enumerate()
        .take(bits.end.div_ceil(8))
        .skip(bits.start / 8)
    {
        let from = bits.start.saturating_sub(8 * at).min(8);
        let to = (bits.end - 8 * at).min(8);
        let mask = (0xff_u32 >> from) & !(0xff_u32 >> to);
        count += (u32::from(*byte) & mask).count_ones() as usize;
    }
    call.count(count)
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
    call.spend_bytes(8 * value.len())?;
    let other = if wanted { 0 } else { 0xff };
    let mut at = bits.start;
    while at < bits.end {
        if at % 8 == 0 && value[at / 8] == other {
            at += 8;
        } else if bit(value, at) == wanted {
            return call.count(at);
        } else {
            at += 1;
        }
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
    let negates = call.is(1, "not");
    let combine: fn(u8, u8) -> u8 = match call.words[1].to_ascii_lowercase().as_slice() {
        b"and" => |left, right| left & right,
        b"or" => |left, right| left | right,
        b"xor" => |left, right| left ^ right,
        b"not" if sources.len() == 1 => |left, _| left,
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
    call.check_length(length)?;
    call.spend_bytes(length * values.len())?;
    let byte = |at: usize| {
        let mut bytes = values
            .iter()
            .map(|value| value.get(at).copied().unwrap_or(0));
        let first = bytes.next().unwrap_or(0);
        if negates {
            !first
        } else {
            bytes.fold(first, combine)
        }
    };
    let result: Vec<u8> = (0..length).map(byte).collect();
    if result.is_empty() {
        space.remove(target);
    } else {
        let value = Value::String(result.into());
        space.put(target, value, 0);
    }
    call.count(length)
}
