//! The functions of Lua's library `string` that can run long, within the script's limits.

use std::cell::Cell;
use std::ops::Range;

use mlua::{Function, IntoLua, Lua, LuaString, MultiValue, Table, Value};

use super::limits::{Deadline, longest_string};
use super::pattern::{Capture, Matcher};
use super::{NO_MEMORY, fail};

/// A pattern without these is plain text.
const SPECIAL: &[u8] = b"^$*+?.([%-";

pub(super) fn replace(lua: &Lua, string: &Table) -> mlua::Result<()> {
    string.set("dump", Value::Nil)?;
    for (name, positions) in [("find", true), ("match", false)] {
        let search = move |lua: &Lua, arguments| search(lua, arguments, positions);
        string.set(name, lua.create_function(search)?)?;
    }
    let gmatch = lua.create_function(gmatch)?;
    string.set("gmatch", &gmatch)?;
    string.set("gfind", gmatch)?;
    string.set("gsub", lua.create_function(gsub)?)?;
    let repeat = |lua: &Lua, (text, count): (LuaString, f64)| {
        let text = text.as_bytes();
        let count = if text.is_empty() { 0 } else { count as usize };
        fits(text.len().saturating_mul(count))?;
        lua.create_string(text.repeat(count))
    };
    string.set("rep", lua.create_function(repeat)?)
}

fn fits(length: usize) -> mlua::Result<()> {
    match length <= longest_string() {
        true => Ok(()),
        false => Err(mlua::Error::MemoryError(NO_MEMORY.into())),
    }
}

fn capture(lua: &Lua, text: &[u8], capture: &Capture) -> mlua::Result<Value> {
    match capture {
        Capture::Open(_) => fail("unfinished capture"),
        Capture::Position(at) => (at + 1).into_lua(lua),
        Capture::Text(range) => lua.create_string(&text[range.clone()]).map(Value::String),
    }
}

/// The captures of the last match; without any, the text of `whole`.
fn captures(
    lua: &Lua,
    text: &[u8],
    matcher: &Matcher<'_>,
    whole: Option<Range<usize>>,
) -> mlua::Result<MultiValue> {
    let whole = whole
        .filter(|_| matcher.captures.is_empty())
        .map(Capture::Text);
    let all = matcher.captures.iter().chain(&whole);
    all.map(|each| capture(lua, text, each)).collect()
}

/// Whether a pattern is anchored, and the rest of it.
fn anchor(pattern: &[u8]) -> (bool, &[u8]) {
    pattern
        .strip_prefix(b"^")
        .map_or((false, pattern), |rest| (true, rest))
}

/// `find`, which returns `positions`, and `match`.
fn search(
    lua: &Lua,
    (text, pattern, from, plain): (LuaString, LuaString, Option<f64>, bool),
    positions: bool,
) -> mlua::Result<MultiValue> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let from = match from.unwrap_or(1.0).trunc() {
        from if from < 0.0 => text.len().saturating_sub(-from as usize),
        from => (from as usize).saturating_sub(1).min(text.len()),
    };
    let mut before_zero = pattern.iter().take_while(|byte| **byte != 0);
    let plain = positions && (plain || !before_zero.any(|byte| SPECIAL.contains(byte)));
    let (anchored, rest) = if plain {
        (false, &[][..])
    } else {
        anchor(&pattern)
    };
    let mut matcher = Matcher::new(&text, rest);
    for start in from..=if anchored { from } else { text.len() } {
        let end = if plain {
            matcher.spend(1 + pattern.len() / 64)?;
            text[start..]
                .starts_with(&pattern)
                .then_some(start + pattern.len())
        } else {
            matcher.match_at(start)?
        };
        let Some(end) = end else {
            continue;
        };
        let mut found = captures(lua, &text, &matcher, (!positions).then_some(start..end))?;
        if positions {
            found.push_front(end.into_lua(lua)?);
            found.push_front((start + 1).into_lua(lua)?);
        }
        return Ok(found);
    }
    Ok(MultiValue::from_iter([Value::Nil]))
}

fn gmatch(lua: &Lua, (text, pattern): (LuaString, LuaString)) -> mlua::Result<Function> {
    let from = Cell::new(0);
    let next = lua.create_function(move |lua, (text, pattern): (LuaString, LuaString)| {
        let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
        let mut matcher = Matcher::new(&text, &pattern);
        for start in from.get()..=text.len() {
            if let Some(end) = matcher.match_at(start)? {
                from.set(end.max(start + 1));
                return captures(lua, &text, &matcher, Some(start..end));
            }
        }
        Ok(MultiValue::new())
    })?;
    // Lua holds the strings, so that they count as its memory and not as references from here.
    next.bind((text, pattern))
}

fn gsub(
    lua: &Lua,
    (text, pattern, with, most): (LuaString, LuaString, Value, Option<f64>),
) -> mlua::Result<(LuaString, usize)> {
    let template = lua.coerce_string(with.clone())?;
    if template.is_none() && !with.is_table() && !with.is_function() {
        return fail("bad argument #3 to 'gsub' (string/function/table expected)");
    }
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let (anchored, pattern) = anchor(&pattern);
    let mut matcher = Matcher::new(&text, pattern);
    let (mut out, mut at, mut count) = (Vec::new(), 0, 0);
    while count < most.map_or(usize::MAX, |most| most as usize) {
        let end = matcher.match_at(at)?;
        if let Some(end) = end {
            count += 1;
            match &template {
                Some(template) => expand(
                    lua,
                    &template.as_bytes(),
                    &text,
                    &mut matcher,
                    at..end,
                    &mut out,
                )?,
                None => {
                    Deadline::check()?;
                    let found = captures(lua, &text, &matcher, Some(at..end))?;
                    match look_up(lua, &with, found)? {
                        Some(replacement) => out.extend(&*replacement.as_bytes()),
                        None => out.extend(&text[at..end]),
                    }
                    // A function may call `gsub` again, and each level has a buffer.
                    fits(out.len() * 4)?;
                }
            }
        }
        match (end, text.get(at)) {
            (Some(end), _) if end > at => at = end,
            (_, Some(byte)) => {
                out.push(*byte);
                at += 1;
            }
            (_, None) => break,
        }
        if anchored {
            break;
        }
    }
    out.extend(&text[at..]);
    Ok((lua.create_string(out)?, count))
}

/// The replacement that a table or a function gives for these captures; `None`: the match stays.
fn look_up(lua: &Lua, with: &Value, mut found: MultiValue) -> mlua::Result<Option<LuaString>> {
    let value: Value = match with {
        Value::Table(table) => table.get(found.pop_front())?,
        Value::Function(function) => function.call(found)?,
        _ => Value::Nil,
    };
    if matches!(value, Value::Nil | Value::Boolean(false)) {
        return Ok(None);
    }
    let kind = value.type_name();
    match lua.coerce_string(value)? {
        None => fail(format!("invalid replacement value (a {kind})")),
        text => Ok(text),
    }
}

/// Appends a template, with `%0` to `%9` replaced.
fn expand(
    lua: &Lua,
    template: &[u8],
    text: &[u8],
    matcher: &mut Matcher<'_>,
    whole: Range<usize>,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    let mut bytes = template.iter().copied();
    while let Some(byte) = bytes.next() {
        let before = out.len();
        match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
            Some(b'0') => out.extend(&text[whole.clone()]),
            Some(b'1') if matcher.captures.is_empty() => out.extend(&text[whole.clone()]),
            Some(digit @ b'1'..=b'9') => match matcher.captures.get(usize::from(digit - b'1')) {
                Some(Capture::Text(range)) => out.extend(&text[range.clone()]),
                Some(other) => out.extend(capture(lua, text, other)?.to_string()?.bytes()),
                None => return fail("invalid capture index"),
            },
            escaped => out.push(escaped.unwrap_or(byte)),
        }
        fits(out.len())?;
        matcher.spend(1 + out.len() - before)?;
    }
    Ok(())
}
