//! The library `struct`: values as the bytes of C's types, by a format string.

use mlua::{FromLua, IntoLua, Lua, LuaString, MultiValue, Table, Value};

use super::fail;
use super::limits::{append, has_room};
use super::values::number;

/// Most bytes of an integer.
const WIDEST: usize = 32;

/// Most values that one call returns, as in Lua.
const RESULTS: usize = 7_900;

/// An item of a format.
#[derive(Clone, Copy, Debug)]
struct Field {
    letter: u8,
    /// Its bytes; 0 for a string whose length the format doesn't give.
    size: usize,
    big_endian: bool,
    alignment: usize,
}

impl Field {
    /// The bytes of padding before it, at this offset.
    fn padding(self, offset: usize) -> usize {
        if self.size == 0 || self.letter == b'c' {
            return 0;
        }
        let mask = self.size.min(self.alignment) - 1;
        (mask + 1 - (offset & mask)) & mask
    }

    /// Converts between little-endian bytes and its own order.
    fn ordered(self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.big_endian {
            bytes.reverse();
        }
        bytes
    }
}

fn fields(format: &LuaString) -> mlua::Result<Vec<Field>> {
    let format = format.as_bytes();
    has_room(format.len())?;
    let mut bytes = format
        .iter()
        .copied()
        .take_while(|byte| *byte != 0)
        .peekable();
    let (mut fields, mut big_endian, mut alignment) = (Vec::new(), cfg!(target_endian = "big"), 1);
    while let Some(letter) = bytes.next() {
        let mut count = |default: usize| {
            let digits = std::iter::from_fn(|| bytes.next_if(u8::is_ascii_digit));
            let digits: String = digits.map(char::from).collect();
            match digits.parse::<i32>() {
                _ if digits.is_empty() => Ok(default),
                Ok(count) => Ok(count as usize),
                Err(_) => fail("integral size overflow"),
            }
        };
        let size = match letter {
            b'b' | b'B' | b'x' => 1,
            b'h' | b'H' => 2,
            b'f' => 4,
            b'l' | b'L' | b'T' | b'd' => 8,
            b's' => 0,
            b'c' => count(1)?,
            b'i' | b'I' => match count(4)? {
                size @ 0..=WIDEST => size,
                size => {
                    return fail(format!(
                        "integral size {size} is larger than limit of {WIDEST}"
                    ));
                }
            },
            b' ' | b'<' | b'>' | b'!' => {
                match letter {
                    b'!' => alignment = count(8)?,
                    b' ' => {}
                    _ => big_endian = letter == b'>',
                }
                if !alignment.is_power_of_two() {
                    return fail(format!("alignment {alignment} is not a power of 2"));
                }
                continue;
            }
            _ => return fail(format!("invalid format option '{}'", char::from(letter))),
        };
        fields.push(Field {
            letter,
            size,
            big_endian,
            alignment,
        });
    }
    Ok(fields)
}

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let size = |_: &Lua, format: LuaString| {
        fields(&format)?
            .into_iter()
            .try_fold(0, |at, field| match field {
                Field {
                    letter: b's' | b'c',
                    size: 0,
                    ..
                } => fail("options 's' and 'c0' have no fixed size"),
                _ => Ok(at + field.padding(at) + field.size),
            })
    };
    lua.create_table_from([
        ("pack", lua.create_function(pack)?),
        ("unpack", lua.create_function(unpack)?),
        ("size", lua.create_function(size)?),
    ])
}

fn pack(lua: &Lua, (format, mut values): (LuaString, MultiValue)) -> mlua::Result<LuaString> {
    let mut out = Vec::new();
    for field in fields(&format)? {
        out.resize(out.len() + field.padding(out.len()), 0);
        let mut next = || values.pop_front().unwrap_or(Value::Nil);
        let bytes = match field.letter {
            b'x' => vec![0],
            b's' => LuaString::from_lua(next(), lua)?
                .as_bytes_with_nul()
                .to_vec(),
            b'c' => {
                let text = LuaString::from_lua(next(), lua)?.as_bytes();
                let length = if field.size == 0 {
                    text.len()
                } else {
                    field.size
                };
                text.get(..length)
                    .map_or_else(|| fail("string too short"), |it| Ok(it.to_vec()))?
            }
            b'f' => field.ordered((f64::from_lua(next(), lua)? as f32).to_le_bytes().into()),
            b'd' => field.ordered(f64::from_lua(next(), lua)?.to_le_bytes().into()),
            _ => {
                let number = f64::from_lua(next(), lua)?;
                let bits = if number < 0.0 {
                    (number as i64).cast_unsigned()
                } else {
                    number as u64
                };
                let mut bytes = bits.to_le_bytes().to_vec();
                bytes.resize(field.size, 0);
                field.ordered(bytes)
            }
        };
        append(&mut out, &bytes)?;
    }
    lua.create_string(out)
}

/// The values, and then the position after them.
fn unpack(
    lua: &Lua,
    (format, data, from): (LuaString, LuaString, Option<usize>),
) -> mlua::Result<MultiValue> {
    let (data, mut values) = (data.as_bytes(), MultiValue::new());
    let Some(mut at) = from.unwrap_or(1).checked_sub(1) else {
        return fail("offset must be 1 or greater");
    };
    for field in fields(&format)? {
        at = at.saturating_add(field.padding(at));
        let rest = data.get(at..).unwrap_or_default();
        let size = match (field.letter, field.size) {
            (b's', _) => match rest.iter().position(|byte| *byte == 0) {
                Some(length) => length + 1,
                None => return fail("unfinished string in data"),
            },
            (b'c', 0) => match values.pop_back().as_ref().and_then(number) {
                Some(length) => length as usize,
                None => return fail("format 'c0' needs a previous size"),
            },
            (_, size) => size,
        };
        let Some(bytes) = rest.get(..size).filter(|_| at <= data.len()) else {
            return fail("data string too short");
        };
        at += size;
        match field.letter {
            b'x' => {}
            b's' => values.push_back(Value::String(lua.create_string(&bytes[..size - 1])?)),
            b'c' => values.push_back(Value::String(lua.create_string(bytes)?)),
            _ => values.push_back(Value::Number(read_number(field, bytes))),
        }
        if values.len() > RESULTS {
            return fail("too many results");
        }
    }
    values.push_back((at + 1).into_lua(lua)?);
    Ok(values)
}

fn read_number(field: Field, bytes: &[u8]) -> f64 {
    let bytes = field.ordered(bytes.to_vec());
    let bits = bytes
        .iter()
        .take(8)
        .rfold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let unused = 64 - 8 * field.size.clamp(1, 8);
    match field.letter {
        b'f' => f32::from_bits(bits as u32).into(),
        b'd' => f64::from_bits(bits),
        b'b' | b'h' | b'i' | b'l' => ((bits << unused).cast_signed() >> unused) as f64,
        _ => bits as f64,
    }
}
