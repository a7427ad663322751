//! Replies as Lua's values, and values as replies.

use electrode_store::answer::{Answer, format_double};
use mlua::{IntoLua, Lua, Table, Value};

use super::limits::{deeper, has_room};

/// The version of Redis's protocol whose types a script sees (`redis.setresp`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Two,
    Three,
}

/// How deep a reply may be nested.
const DEPTH: usize = 200;

/// The value of a number. Lua has only one kind, which mlua hands over as two.
pub(super) fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// The highest key of a table, and how many it has, if all are positive integers.
pub(super) fn indexes(table: &Table) -> mlua::Result<Option<(usize, usize)>> {
    let (mut highest, mut count) = (0, 0);
    for pair in table.pairs::<Value, Value>() {
        match number(&pair?.0) {
            Some(key) if key >= 1.0 && key.fract() == 0.0 => highest = highest.max(key as usize),
            _ => return Ok(None),
        }
        count += 1;
    }
    Ok(Some((highest, count)))
}

/// The next item of a reply as a value, with those that belong to it.
pub(super) fn to_lua<'a>(
    lua: &Lua,
    protocol: Protocol,
    item: Answer<'a>,
    rest: &mut impl Iterator<Item = Answer<'a>>,
) -> mlua::Result<Value> {
    let three = protocol == Protocol::Three;
    let tagged = |tag: &str, value: Value| lua.create_table_from([(tag, value)]).map(Value::Table);
    let mut next = || {
        // Each version of the protocol shows only one of the two kinds of pairs.
        let hidden = if three { Answer::Row } else { Answer::Pair };
        let next = rest.find(|item| *item != hidden);
        next.map_or(Ok(Value::Nil), |next| to_lua(lua, protocol, next, rest))
    };
    let count = match item {
        Answer::Null | Answer::NullArray if three => return Ok(Value::Nil),
        Answer::Null | Answer::NullArray => return Ok(Value::Boolean(false)),
        Answer::Integer(number) => return Ok(Value::Number(number as f64)),
        Answer::Boolean(yes) if three => return Ok(Value::Boolean(yes)),
        Answer::Boolean(yes) => return Ok(Value::Number(f64::from(u8::from(yes)))),
        Answer::Bulk(bytes) => return lua.create_string(bytes).map(Value::String),
        Answer::Verbatim(text) if three => {
            let text = lua.create_table_from([("format", "txt"), ("string", text)])?;
            return tagged("verbatim_string", Value::Table(text));
        }
        Answer::Verbatim(text) => return text.into_lua(lua),
        Answer::Double(number) if three => return tagged("double", Value::Number(number)),
        Answer::Double(number) => return format_double(number).into_lua(lua),
        Answer::Decimal(digits) if three => {
            return tagged("double", Value::Number(digits.parse().unwrap_or(f64::NAN)));
        }
        Answer::Decimal(digits) => return digits.into_lua(lua),
        Answer::Status(text) => return tagged("ok", text.into_lua(lua)?),
        Answer::Error(text) => return tagged("err", text.into_lua(lua)?),
        Answer::Map(count) | Answer::Table(count) | Answer::Set(count) if three => {
            let (table, is_set) = (lua.create_table()?, matches!(item, Answer::Set(_)));
            for _ in 0..count {
                table.raw_set(
                    next()?,
                    if is_set {
                        Value::Boolean(true)
                    } else {
                        next()?
                    },
                )?;
            }
            return tagged(if is_set { "set" } else { "map" }, Value::Table(table));
        }
        Answer::Pairs(pairs) if three => pairs,
        Answer::Array(count) | Answer::Set(count) | Answer::Table(count) => count,
        Answer::Row | Answer::Pair => 2,
        Answer::Map(pairs) | Answer::Pairs(pairs) => pairs.saturating_mul(2),
    };
    let table = lua.create_table()?;
    for index in 1..=count {
        table.raw_set(index, next()?)?;
    }
    Ok(Value::Table(table))
}

/// A script's result as the items of a reply. `protocol` is the one that the script has chosen.
pub(super) fn to_answer(value: &Value, protocol: Protocol) -> mlua::Result<Vec<u8>> {
    let mut writer = Writer {
        protocol,
        items: Vec::new(),
    };
    writer.value(value, DEPTH)?;
    Ok(writer.items)
}

struct Writer {
    protocol: Protocol,
    items: Vec<u8>,
}

impl Writer {
    fn put(&mut self, item: Answer<'_>) -> mlua::Result<()> {
        let more = if let Answer::Bulk(bytes) = item {
            bytes.len()
        } else {
            0
        };
        has_room(self.items.len() + more)?;
        self.items = item.append_to(std::mem::take(&mut self.items));
        Ok(())
    }

    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        match value {
            Value::Boolean(yes) if self.protocol == Protocol::Three => {
                self.put(Answer::Boolean(*yes))
            }
            Value::Boolean(true) => self.put(Answer::Integer(1)),
            Value::Integer(number) => self.put(Answer::Integer(*number)),
            // As Redis does: the fraction is cut off.
            Value::Number(number) => self.put(Answer::Integer(*number as i64)),
            Value::String(text) => self.put(Answer::Bulk(&text.as_bytes())),
            Value::Table(table) => self.table(table, deeper(depth)?),
            _ => self.put(Answer::Null),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if let Some(text) = text_in(table, "err")? {
            return self.put(Answer::Error(&text));
        }
        if let Some(text) = text_in(table, "ok")? {
            return self.put(Answer::Status(&text));
        }
        if let Some(number) = number(&table.raw_get("double")?) {
            return self.put(Answer::Double(number));
        }
        if let Some(digits) = text_in(table, "big_number")? {
            return self.put(Answer::Bulk(digits.as_bytes()));
        }
        if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Some(text) = text_in(&verbatim, "string")?
        {
            return self.put(Answer::Verbatim(&text));
        }
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        for tag in ["map", "set"] {
            let Value::Table(inner) = table.raw_get(tag)? else {
                continue;
            };
            let kind = if tag == "map" {
                Answer::Map
            } else {
                Answer::Set
            };
            self.put(kind(count(inner.pairs::<Value, Value>().count())))?;
            return inner.pairs().try_for_each(|pair| {
                let (key, value) = pair?;
                self.value(&key, depth)?;
                if tag == "map" {
                    self.value(&value, depth)
                } else {
                    Ok(())
                }
            });
        }
        self.put(Answer::Array(count(
            table.sequence_values::<Value>().count(),
        )))?;
        table
            .sequence_values()
            .try_for_each(|item| self.value(&item?, depth))
    }
}

pub(super) fn text_in(table: &Table, field: &str) -> mlua::Result<Option<String>> {
    Ok(match table.raw_get(field)? {
        Value::String(text) => Some(text.to_string_lossy()),
        _ => None,
    })
}
