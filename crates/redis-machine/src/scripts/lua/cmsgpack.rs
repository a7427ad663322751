//! The library `cmsgpack`: MessagePack, without the binary and extension types, as in Redis.

use mlua::{IntoLua, Lua, LuaString, MultiValue, Table, Value, Variadic};

use super::fail;
use super::limits::{append, deeper, has_room};
use super::values::{indexes, number};

/// A table below so many others is packed as nil, so that one which is in itself has an end.
const PACKED_DEPTH: usize = 16;

/// How deep a value may be nested to be unpacked.
const DEPTH: usize = 1000;

/// Most values that one call returns, as in Lua.
const RESULTS: usize = 7_900;

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let cmsgpack = lua.create_table()?;
    let pack_all = |lua: &Lua, values: Variadic<Value>| {
        if values.is_empty() {
            return fail("MessagePack pack needs input.");
        }
        let mut out = Vec::new();
        values
            .iter()
            .try_for_each(|value| pack(value, &mut out, PACKED_DEPTH))?;
        lua.create_string(out)
    };
    let all = |lua: &Lua, text: LuaString| Ok(unpack(lua, &text.as_bytes(), usize::MAX)?.0);
    let one = |lua: &Lua, (text, offset)| unpack_from(lua, &text, 1, offset);
    let some = |lua: &Lua, (text, limit, offset)| unpack_from(lua, &text, limit, offset);
    cmsgpack.set("pack", lua.create_function(pack_all)?)?;
    cmsgpack.set("unpack", lua.create_function(all)?)?;
    cmsgpack.set("unpack_one", lua.create_function(one)?)?;
    cmsgpack.set("unpack_limit", lua.create_function(some)?)?;
    Ok(cmsgpack)
}

/// Appends a tag, and the last `width` bytes of a number.
fn put(out: &mut Vec<u8>, tag: u8, number: u64, width: usize) -> mlua::Result<()> {
    out.push(tag);
    append(out, &number.to_be_bytes()[8 - width..])
}

/// Appends the header of an array or a map: `short` has the count in its low bits, and the tag after
/// `long` has four bytes of it rather than two.
fn put_count(out: &mut Vec<u8>, short: u8, long: u8, count: usize) -> mlua::Result<()> {
    match count {
        0..16 => put(out, short | count as u8, 0, 0),
        16..0x1_0000 => put(out, long, count as u64, 2),
        _ => put(out, long + 1, count as u64, 4),
    }
}

fn pack(value: &Value, out: &mut Vec<u8>, depth: usize) -> mlua::Result<()> {
    match value {
        Value::Boolean(yes) => put(out, 0xc2 + u8::from(*yes), 0, 0),
        Value::String(text) => {
            let text = text.as_bytes();
            match text.len() as u64 {
                length @ 0..32 => put(out, 0xa0 | length as u8, 0, 0)?,
                length @ 32..0x100 => put(out, 0xd9, length, 1)?,
                length @ 0x100..0x1_0000 => put(out, 0xda, length, 2)?,
                length => put(out, 0xdb, length, 4)?,
            }
            append(out, &text)
        }
        Value::Table(table) if depth > 0 => match indexes(table)? {
            Some((highest, count)) if highest == count => {
                put_count(out, 0x90, 0xdc, count)?;
                (1..=count).try_for_each(|index| pack(&table.raw_get(index)?, out, depth - 1))
            }
            _ => {
                put_count(out, 0x80, 0xde, table.pairs::<Value, Value>().count())?;
                table.pairs().try_for_each(|pair| {
                    let (key, value) = pair?;
                    pack(&key, out, depth - 1)?;
                    pack(&value, out, depth - 1)
                })
            }
        },
        other => match number(other) {
            Some(number) => pack_number(number, out),
            None => put(out, 0xc0, 0, 0),
        },
    }
}

/// Appends the shortest form that loses nothing.
fn pack_number(number: f64, out: &mut Vec<u8>) -> mlua::Result<()> {
    let integer = number as i64;
    if integer as f64 != number || integer == i64::MAX {
        return match f64::from(number as f32) == number {
            true => put(out, 0xca, (number as f32).to_bits().into(), 4),
            false => put(out, 0xcb, number.to_bits(), 8),
        };
    }
    if (-32..128).contains(&integer) {
        return put(out, integer as u8, 0, 0);
    }
    let (first, bits) = match integer < 0 {
        true => (0xd0, 65 - integer.leading_ones()),
        false => (0xcc, 64 - integer.leading_zeros()),
    };
    let width = bits.div_ceil(8).next_power_of_two();
    put(
        out,
        first + width.ilog2() as u8,
        integer.cast_unsigned(),
        width as usize,
    )
}

/// The offset after the values, or -1 at the end; then at most `limit` values from `offset` on.
fn unpack_from(
    lua: &Lua,
    text: &LuaString,
    limit: usize,
    offset: Option<usize>,
) -> mlua::Result<MultiValue> {
    let text = text.as_bytes();
    let Some(rest) = text.get(offset.unwrap_or(0)..) else {
        return fail(format!(
            "Start offset greater than input length {}.",
            text.len()
        ));
    };
    if limit == 0 && rest.len() == text.len() {
        return Ok(unpack(lua, rest, usize::MAX)?.0);
    }
    let (mut values, left) = unpack(lua, rest, limit)?;
    values.push_front(match left {
        0 => Value::Integer(-1),
        _ => (text.len() - left).into_lua(lua)?,
    });
    Ok(values)
}

/// At most `limit` values, and how many bytes are left.
fn unpack(lua: &Lua, bytes: &[u8], limit: usize) -> mlua::Result<(MultiValue, usize)> {
    has_room(bytes.len())?;
    let (mut reader, mut values) = (Reader { lua, bytes }, MultiValue::new());
    while !reader.bytes.is_empty() && values.len() < limit {
        if values.len() == RESULTS {
            return fail("too many return values at once; use unpack_one or unpack_limit instead.");
        }
        values.push_back(reader.value(DEPTH)?);
    }
    Ok((values, reader.bytes.len()))
}

struct Reader<'a> {
    lua: &'a Lua,
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: u64) -> mlua::Result<&'a [u8]> {
        let taken = self
            .bytes
            .split_off(..usize::try_from(count).unwrap_or(usize::MAX));
        taken.map_or_else(|| fail("Missing bytes in input."), Ok)
    }

    fn unsigned(&mut self, width: u64) -> mlua::Result<u64> {
        Ok(self
            .take(width)?
            .iter()
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        let tag = self.take(1)?[0];
        let count = match tag {
            0x80..=0x9f => u64::from(tag & 0xf),
            0xa0..=0xbf => u64::from(tag & 0x1f),
            0xd9..=0xdb => self.unsigned(1 << (tag - 0xd9))?,
            0xdc..=0xdf => self.unsigned(2 << (tag & 1))?,
            _ => return self.scalar(tag),
        };
        if matches!(tag, 0xa0..=0xbf | 0xd9..=0xdb) {
            return self.lua.create_string(self.take(count)?).map(Value::String);
        }
        let (table, depth) = (self.lua.create_table()?, deeper(depth)?);
        for index in 1..=count {
            let key = match tag {
                0x80..=0x8f | 0xde | 0xdf => self.value(depth)?,
                _ => Value::Number(index as f64),
            };
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    fn scalar(&mut self, tag: u8) -> mlua::Result<Value> {
        Ok(Value::Number(match tag {
            0..=0x7f | 0xe0.. => tag.cast_signed().into(),
            0xc0 => return Ok(Value::Nil),
            0xc2 | 0xc3 => return Ok(Value::Boolean(tag == 0xc3)),
            0xca => f32::from_bits(self.unsigned(4)? as u32).into(),
            0xcb => f64::from_bits(self.unsigned(8)?),
            0xcc..=0xcf => self.unsigned(1 << (tag - 0xcc))? as f64,
            0xd0..=0xd3 => {
                let width = 1 << (tag - 0xd0);
                let unused = 64 - 8 * width;
                ((self.unsigned(width)? << unused).cast_signed() >> unused) as f64
            }
            _ => return fail("Bad data format in input."),
        }))
    }
}
