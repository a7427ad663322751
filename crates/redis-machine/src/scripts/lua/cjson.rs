//! The library `cjson`. A JSON crate won't do: strings are bytes here, not UTF-8, and numbers have C's
//! syntax and 14 digits.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{FromLua, Function, IntoLua, Lua, LuaString, Table, Value};

use super::fail;
use super::limits::{append, deeper, has_room};
use super::values::{indexes, number};

/// How deep a value may be nested.
const DEPTH: usize = 1000;

/// Escapes other than `\u`: the letter, and the byte that it stands for.
const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (b'b', 8),
    (b'f', 12),
    (b'n', b'\n'),
    (b'r', b'\r'),
    (b't', b'\t'),
];

#[derive(Clone, Copy, Debug)]
struct Settings {
    /// Significant digits of a number.
    precision: usize,
    /// Whether an array that is too sparse becomes an object, and no error.
    converts: bool,
    /// An array is too sparse if it is longer than `safe`, and `ratio` times as long as it has items.
    ratio: usize,
    safe: usize,
    encode_depth: usize,
    decode_depth: usize,
    /// Whether NaN and infinity are encoded, though JSON has neither.
    encodes_invalid: bool,
    /// It has no effect: no buffer is kept.
    keeps_buffer: bool,
}

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let cjson = lua.create_table()?;
    let shared = Rc::new(Cell::new(Settings {
        precision: 14,
        converts: false,
        ratio: 2,
        safe: 10,
        encode_depth: DEPTH,
        decode_depth: DEPTH,
        encodes_invalid: false,
        keeps_buffer: true,
    }));
    let settings = shared.clone();
    let encode = move |lua: &Lua, value: Value| {
        let mut json = Vec::new();
        let settings = settings.get();
        settings.encode(&value, &mut json, settings.encode_depth)?;
        lua.create_string(json)
    };
    let settings = shared.clone();
    let decode = move |lua: &Lua, text: LuaString| {
        let text = text.as_bytes();
        has_room(text.len())?;
        let mut parser = Parser {
            lua,
            text: &text,
            at: 0,
        };
        let value = parser.value(settings.get().decode_depth)?;
        parser
            .peek()
            .map_or(Ok(value), |_| parser.expected("the end"))
    };
    let settings = shared.clone();
    let precision = move |_: &Lua, digits: Option<usize>| {
        let precision = digits.unwrap_or(settings.get().precision);
        if !(1..=14).contains(&precision) {
            return fail("expected integer between 1 and 14");
        }
        settings.set(Settings {
            precision,
            ..settings.get()
        });
        Ok(precision)
    };
    let depths: [Field<usize>; 2] = [
        ("encode_max_depth", |it| &mut it.encode_depth),
        ("decode_max_depth", |it| &mut it.decode_depth),
    ];
    for field in depths {
        let limited = |depth: usize| match depth {
            0 => fail("expected a positive integer"),
            _ => Ok(depth.min(DEPTH)),
        };
        cjson.set(field.0, setter(lua, &shared, field, limited)?)?;
    }
    let switches: [Field<bool>; 2] = [
        ("encode_invalid_numbers", |it| &mut it.encodes_invalid),
        ("encode_keep_buffer", |it| &mut it.keeps_buffer),
    ];
    for field in switches {
        cjson.set(field.0, setter(lua, &shared, field, Ok)?)?;
    }
    let sparse =
        move |_: &Lua, (converts, ratio, safe): (Option<bool>, Option<usize>, Option<usize>)| {
            let mut now = shared.get();
            now.converts = converts.unwrap_or(now.converts);
            (now.ratio, now.safe) = (ratio.unwrap_or(now.ratio), safe.unwrap_or(now.safe));
            shared.set(now);
            Ok((now.converts, now.ratio, now.safe))
        };
    cjson.set("encode", lua.create_function(encode)?)?;
    cjson.set("decode", lua.create_function(decode)?)?;
    cjson.set("encode_number_precision", lua.create_function(precision)?)?;
    cjson.set("encode_sparse_array", lua.create_function(sparse)?)?;
    cjson.set("new", lua.create_function(|lua, ()| library(lua))?)?;
    cjson.set("null", Value::NULL)?;
    Ok(cjson)
}

/// A setting's name, and its field.
type Field<T> = (&'static str, fn(&mut Settings) -> &mut T);

/// The function that returns a setting, and first changes it if it has an argument.
fn setter<T: Copy + FromLua + IntoLua + 'static>(
    lua: &Lua,
    shared: &Rc<Cell<Settings>>,
    (_, field): Field<T>,
    check: fn(T) -> mlua::Result<T>,
) -> mlua::Result<Function> {
    let shared = shared.clone();
    lua.create_function(move |_, value: Option<T>| {
        let mut settings = shared.get();
        if let Some(value) = value {
            *field(&mut settings) = check(value)?;
        }
        shared.set(settings);
        Ok(*field(&mut settings))
    })
}

impl Settings {
    fn encode(self, value: &Value, json: &mut Vec<u8>, depth: usize) -> mlua::Result<()> {
        match value {
            Value::Nil => append(json, b"null"),
            Value::LightUserData(pointer) if pointer.0.is_null() => append(json, b"null"),
            Value::Boolean(yes) => append(json, if *yes { b"true" } else { b"false" }),
            Value::String(text) => quote(&text.as_bytes(), json),
            Value::Table(table) => self.table(table, json, deeper(depth)?),
            other => match number(other) {
                Some(number) => append(json, self.digits(number)?.as_bytes()),
                None => fail(format!(
                    "Cannot serialise {}: type not supported",
                    other.type_name()
                )),
            },
        }
    }

    /// The length of a table as an array; 0: it is an object.
    fn length(self, table: &Table) -> mlua::Result<usize> {
        let (highest, count) = indexes(table)?.unwrap_or_default();
        let sparse =
            self.ratio > 0 && highest > count.saturating_mul(self.ratio) && highest > self.safe;
        match (sparse, self.converts) {
            (true, false) => fail("Cannot serialise table: excessively sparse array"),
            (true, true) => Ok(0),
            (false, _) => Ok(highest),
        }
    }

    fn table(self, table: &Table, json: &mut Vec<u8>, depth: usize) -> mlua::Result<()> {
        let length = self.length(table)?;
        if length > 0 {
            for index in 1..=length {
                json.push(if index == 1 { b'[' } else { b',' });
                self.encode(&table.raw_get(index)?, json, depth)?;
            }
            return append(json, b"]");
        }
        json.push(b'{');
        for (at, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            json.extend((at > 0).then_some(b','));
            self.key(&key, json)?;
            self.encode(&value, json, depth)?;
        }
        append(json, b"}")
    }

    fn key(self, key: &Value, json: &mut Vec<u8>) -> mlua::Result<()> {
        match (key, number(key)) {
            (Value::String(text), _) => quote(&text.as_bytes(), json)?,
            (_, Some(number)) => quote(self.digits(number)?.as_bytes(), json)?,
            _ => {
                return fail(format!(
                    "Cannot serialise {}: table key must be a number or string",
                    key.type_name()
                ));
            }
        }
        append(json, b":")
    }

    /// A number as C's `%g` prints it.
    fn digits(self, number: f64) -> mlua::Result<String> {
        if !number.is_finite() {
            return match self.encodes_invalid {
                true => Ok(number.to_string().to_lowercase()),
                false => fail("Cannot serialise number: must not be NaN or Inf"),
            };
        }
        let trimmed = |digits: &str| match digits.contains('.') {
            true => digits
                .trim_end_matches('0')
                .trim_end_matches('.')
                .to_owned(),
            false => digits.to_owned(),
        };
        let scientific = format!("{number:.*e}", self.precision - 1);
        let (mantissa, exponent) = scientific.split_once('e').expect("it has an exponent");
        let exponent: isize = exponent.parse().expect("an exponent is a number");
        Ok(match (self.precision - 1).checked_add_signed(-exponent) {
            Some(decimals) if exponent >= -4 => trimmed(&format!("{number:.decimals$}")),
            _ => format!("{}e{exponent:+03}", trimmed(mantissa)),
        })
    }
}

fn quote(text: &[u8], json: &mut Vec<u8>) -> mlua::Result<()> {
    has_room(json.len() + text.len())?;
    json.push(b'"');
    for byte in text {
        match ESCAPES.iter().find(|(_, meant)| meant == byte) {
            Some((letter, _)) => json.extend([b'\\', *letter]),
            None if byte.is_ascii_control() => json.extend(format!("\\u{byte:04x}").bytes()),
            None => json.push(*byte),
        }
    }
    append(json, b"\"")
}

struct Parser<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    at: usize,
}

impl Parser<'_> {
    fn expected<T>(&self, what: &str) -> mlua::Result<T> {
        fail(format!(
            "Expected {what} but found invalid token at character {}",
            self.at + 1
        ))
    }

    /// Skips white space, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.text.get(self.at) {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    /// Takes this token if it is the next one.
    fn takes(&mut self, token: &[u8]) -> bool {
        let found = self.peek().is_some() && self.text[self.at..].starts_with(token);
        self.at += if found { token.len() } else { 0 };
        found
    }

    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        match self.peek() {
            Some(b'"') => self.string(),
            Some(b'[') => self.table(b"]", deeper(depth)?),
            Some(b'{') => self.table(b"}", deeper(depth)?),
            _ if self.takes(b"null") => Ok(Value::NULL),
            _ if self.takes(b"true") => Ok(Value::Boolean(true)),
            _ if self.takes(b"false") => Ok(Value::Boolean(false)),
            _ => self.number(),
        }
    }

    fn table(&mut self, end: &[u8], depth: usize) -> mlua::Result<Value> {
        self.at += 1;
        let table = self.lua.create_table()?;
        let mut count = 0;
        while !self.takes(end) {
            if count > 0 && !self.takes(b",") {
                return self.expected("comma or the end of the array or object");
            }
            count += 1;
            let key = if end == b"}" {
                self.key()?
            } else {
                Value::Integer(count)
            };
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    fn key(&mut self) -> mlua::Result<Value> {
        if self.peek() != Some(b'"') {
            return self.expected("object key string");
        }
        let key = self.string()?;
        if self.takes(b":") {
            Ok(key)
        } else {
            self.expected("colon")
        }
    }

    /// As in Redis, more than JSON allows: a plus sign, leading zeros, hexadecimal digits, `inf` and `nan`.
    fn number(&mut self) -> mlua::Result<Value> {
        let rest = self.text[self.at..].iter();
        let token = rest.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte));
        let token: String = token
            .map(|byte| char::from(byte.to_ascii_lowercase()))
            .collect();
        let (sign, digits) = match token.strip_prefix('-') {
            Some(digits) => (-1.0, digits),
            None => (1.0, token.strip_prefix('+').unwrap_or(&token)),
        };
        let hex = digits
            .strip_prefix("0x")
            .and_then(|hex| u128::from_str_radix(hex, 16).ok());
        let number = hex
            .map(|hex| sign * hex as f64)
            .or_else(|| token.parse().ok());
        let Some(number) = number.filter(|_| !token.starts_with('.')) else {
            return self.expected("value");
        };
        self.at += token.len();
        Ok(Value::Number(number))
    }

    fn string(&mut self) -> mlua::Result<Value> {
        let mut bytes = Vec::new();
        self.at += 1;
        loop {
            match self.text[self.at..] {
                [b'"', ..] => break,
                [b'\\', b'u', ..] => match self.character() {
                    Some(character) => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
                    None => return self.expected("a Unicode escape"),
                },
                [b'\\', letter, ..] => {
                    let Some((_, meant)) = ESCAPES.iter().find(|(known, _)| *known == letter)
                    else {
                        return self.expected("an escape");
                    };
                    bytes.push(*meant);
                    self.at += 2;
                }
                [] | [0, ..] => return self.expected("the end of the string"),
                [byte, ..] => {
                    bytes.push(byte);
                    self.at += 1;
                }
            }
        }
        self.at += 1;
        self.lua.create_string(bytes).map(Value::String)
    }

    /// One `\uXXXX`, or a surrogate pair.
    fn character(&mut self) -> Option<char> {
        let units = std::iter::from_fn(|| {
            let digits = self.text.get(self.at..self.at + 6)?.strip_prefix(b"\\u")?;
            let mut digits = digits.iter().map(|digit| char::from(*digit).to_digit(16));
            let unit = digits.try_fold(0, |unit, digit| Some(unit << 4 | digit?))?;
            self.at += 6;
            u16::try_from(unit).ok()
        });
        char::decode_utf16(units).next()?.ok()
    }
}
