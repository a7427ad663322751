//! A script's Lua: its library, its limits, and its values as answers.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use electrode_apps::answer::{Answer, Answers, format_double};
use electrode_apps::kv::commands::Rehearsal;
use mlua::chunk::{Chunk, ChunkMode};
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, LuaSerdeExt, LuaString, MultiValue, StdLib, Table,
    Value, Variadic, VmState,
};

use super::{Script, digest, error};
use crate::service::time;

/// How long a script may run.
const TIME: Duration = Duration::from_secs(2);

/// Most bytes of its values.
const MEMORY: usize = 64 << 20;

/// After so many instructions the clock is looked at.
const INSTRUCTIONS: u32 = 10_000;

/// Most steps that matching a pattern may take: Lua can't be stopped amid that.
const MATCHING: f64 = 1e8;

/// The error of a script that ran for too long.
const TOO_LONG: &str = "BUSY the script ran for too long: it changed nothing";

/// How deep an answer and JSON may be nested.
const DEPTH: usize = 32;

/// Most bytes of an answer and of JSON. A small table that is in itself many times makes a long one.
const LONGEST: usize = 1 << 20;

/// Misspelt names are errors, as in Redis, and so are values that a script keeps by mistake.
const STRICT: &[u8] = b"
    local raise = ...
    setmetatable(_G, {
        __index = function(_, name)
            raise(\"Script attempted to access nonexistent global variable '\" .. tostring(name) .. \"'\", 2)
        end,
        __newindex = function() raise('Attempt to modify a readonly table', 2) end,
        __metatable = false,
    })";

/// An error that is answered as it is: that of a command, or one that the script makes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
struct Reply(String);

/// The copy that the script's commands work on.
type Stage = Rc<RefCell<Rehearsal>>;

/// Runs a script on a copy of the store. Returns the copy and the items of the answer.
pub(super) fn play(script: &Script, copy: Rehearsal) -> (Rehearsal, Vec<u8>) {
    let stage = Rc::new(RefCell::new(copy));
    let answer = run(script, &stage).unwrap_or_else(|failure| {
        if is_limit(&failure) {
            stage.borrow_mut().forget_changes();
        }
        error(&text_of(&failure))
    });
    // The functions that had it are gone with their Lua.
    let copy =
        Rc::try_unwrap(stage).map_or_else(|stage| stage.borrow().clone(), RefCell::into_inner);
    (copy, answer)
}

fn run(script: &Script, stage: &Stage) -> mlua::Result<Vec<u8>> {
    let lua = Lua::new_with(
        StdLib::STRING | StdLib::TABLE | StdLib::MATH,
        LuaOptions::default(),
    )?;
    lua.set_memory_limit(MEMORY)?;
    let end = Instant::now() + TIME;
    let triggers = HookTriggers::new().every_nth_instruction(INSTRUCTIONS);
    lua.set_hook(triggers, move |_, _| {
        in_time(end).map(|()| VmState::Continue)
    })?;
    lua.scope(|scope| {
        let call = |raises: bool| {
            scope.create_function(move |lua, words: Variadic<Value>| {
                in_time(end)?;
                let answer = command(script, stage, &words)?;
                let mut items = Answers::decode(&answer, 1).into_iter().flatten();
                match items.next() {
                    Some(Answer::Error(text)) if raises => {
                        Err(mlua::Error::external(Reply(text.to_owned())))
                    }
                    Some(item) => to_lua(lua, item, &mut items),
                    None => Ok(Value::Nil),
                }
            })
        };
        let redis = library(&lua)?;
        redis.set("call", call(true)?)?;
        redis.set("pcall", call(false)?)?;
        let raise: Function = lua.globals().get("error")?;
        protect(&lua, end)?;
        let globals = lua.globals();
        globals.set("redis", redis)?;
        globals.set("cjson", json(&lua)?)?;
        for (name, words) in [("KEYS", &script.keys), ("ARGV", &script.arguments)] {
            let words = words.iter().map(|word| lua.create_string(word));
            let words: Vec<_> = words.collect::<mlua::Result<_>>()?;
            globals.set(name, lua.create_sequence_from(words)?)?;
        }
        text(&lua, STRICT).call::<()>(raise)?;
        let result: Value = text(&lua, &script.text).eval()?;
        let mut answer = Vec::new();
        to_answer(&result, &mut answer, DEPTH)?;
        Ok(answer)
    })
}

/// A script's text. Compiled chunks are refused: Lua trusts them, and forged ones could do anything to
/// this process.
fn text<'a>(lua: &Lua, text: &'a [u8]) -> Chunk<'a> {
    let chunk = lua.load(text).set_name("@user_script");
    chunk.set_mode(ChunkMode::Text)
}

fn in_time(end: Instant) -> mlua::Result<()> {
    match Instant::now() < end {
        true => Ok(()),
        false => Err(reply(TOO_LONG)),
    }
}

fn reply(text: &str) -> mlua::Error {
    mlua::Error::external(Reply(text.to_owned()))
}

/// Tries a command, and returns the items of its answer.
fn command(script: &Script, stage: &Stage, words: &[Value]) -> mlua::Result<Vec<u8>> {
    let words = words.iter().map(|word| match word {
        Value::String(word) => Ok(word.as_bytes().to_vec()),
        Value::Integer(number) => Ok(number.to_string().into_bytes()),
        Value::Number(number) => Ok(format_double(*number).into_bytes()),
        _ => Err(reply(
            "ERR Lua redis lib command arguments must be strings or integers",
        )),
    });
    let words: Vec<Vec<u8>> = words.collect::<mlua::Result<_>>()?;
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    if words.is_empty() {
        return Err(reply(
            "ERR Please specify at least one argument for this redis.call()",
        ));
    }
    Ok(match script.permits(&words) {
        // The group executes only what the script makes of it.
        Ok(()) if words.len() == 1 && words[0].eq_ignore_ascii_case(b"time") => {
            let mut answer = Answer::Array(2).append_to(Vec::new());
            for part in time() {
                answer = Answer::Bulk(part.as_bytes()).append_to(answer);
            }
            answer
        }
        Ok(()) => stage.borrow_mut().call(&words),
        Err(refused) => error(&refused),
    })
}

/// The table `redis`, without the functions that call commands.
fn library(lua: &Lua) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    let single = |field: &'static str| {
        lua.create_function(move |lua, text: LuaString| {
            let table = lua.create_table()?;
            table.set(field, text)?;
            Ok(table)
        })
    };
    redis.set("error_reply", single("err")?)?;
    redis.set("status_reply", single("ok")?)?;
    let hash = |_: &Lua, text: LuaString| Ok(digest(&text.as_bytes()));
    redis.set("sha1hex", lua.create_function(hash)?)?;
    // What a script changes is replicated, never its text.
    let yes = |_: &Lua, _: MultiValue| Ok(true);
    redis.set("replicate_commands", lua.create_function(yes)?)?;
    let nothing = |_: &Lua, _: MultiValue| Ok(());
    redis.set("log", lua.create_function(nothing)?)?;
    redis.set("setresp", lua.create_function(nothing)?)?;
    for (level, name) in (0..).zip(["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"]) {
        redis.set(name, level)?;
    }
    Ok(redis)
}

/// The table `cjson`.
fn json(lua: &Lua) -> mlua::Result<Table> {
    let json = lua.create_table()?;
    let decode = |lua: &Lua, text: LuaString| {
        has_room(0, text.as_bytes().len())?;
        let value: serde_json::Value =
            serde_json::from_slice(&text.as_bytes()).map_err(mlua::Error::external)?;
        lua.to_value(&value)
    };
    let encode = |lua: &Lua, value: Value| {
        let mut json = Vec::new();
        to_json(&value, &mut json, DEPTH)?;
        lua.create_string(json)
    };
    json.set("decode", lua.create_function(decode)?)?;
    json.set("encode", lua.create_function(encode)?)?;
    json.set("null", Value::NULL)?;
    Ok(json)
}

/// Appends a value as JSON.
fn to_json(value: &Value, json: &mut Vec<u8>, depth: usize) -> mlua::Result<()> {
    let Value::Table(table) = value else {
        if let Value::String(text) = value {
            has_room(json.len(), text.as_bytes().len())?;
        }
        has_room(json.len(), 0)?;
        return serde_json::to_writer(json, value).map_err(mlua::Error::external);
    };
    let depth = deeper(depth)?;
    if table.raw_len() > 0 {
        for (value, front) in table.sequence_values::<Value>().zip(fronts(b'[')) {
            json.push(front);
            to_json(&value?, json, depth)?;
        }
        json.push(b']');
        return Ok(());
    }
    let mut fronts = fronts(b'{');
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let key = key.to_string()?;
        has_room(json.len(), key.len())?;
        json.extend(fronts.next());
        serde_json::to_writer(&mut *json, &key).map_err(mlua::Error::external)?;
        json.push(b':');
        to_json(&value, json, depth)?;
    }
    // An empty table is an object, as in Redis.
    json.extend(fronts.next().filter(|front| *front == b'{'));
    json.push(b'}');
    Ok(())
}

/// The text before an item: a bracket, and then commas.
fn fronts(bracket: u8) -> impl Iterator<Item = u8> {
    std::iter::once(bracket).chain(std::iter::repeat(b','))
}

fn has_room(length: usize, more: usize) -> mlua::Result<()> {
    match length + more <= LONGEST {
        true => Ok(()),
        false => Err(reply("ERR the value is longer than 1 MiB")),
    }
}

fn deeper(depth: usize) -> mlua::Result<usize> {
    let depth = depth.checked_sub(1);
    depth.ok_or_else(|| reply("ERR the value is nested too deeply"))
}

/// Takes away what reaches beyond the script, and replaces what could make it endless.
fn protect(lua: &Lua, end: Instant) -> mlua::Result<()> {
    let globals = lua.globals();
    for name in [
        "dofile",
        "loadfile",
        "load",
        "print",
        "coroutine",
        "newproxy",
        "collectgarbage",
    ] {
        globals.set(name, Value::Nil)?;
    }
    let load = |lua: &Lua, source: LuaString| {
        let compiled = text(lua, &source.as_bytes()).into_function();
        Ok(match compiled {
            Ok(function) => (Value::Function(function), None),
            Err(failure) => (Value::Nil, Some(text_of(&failure))),
        })
    };
    globals.set("loadstring", lua.create_function(load)?)?;
    // Otherwise a script could catch the error that ends it.
    let pcall = move |lua: &Lua, (function, arguments): (Function, MultiValue)| match function
        .call::<MultiValue>(
        arguments,
    ) {
        Ok(mut results) => {
            results.push_front(Value::Boolean(true));
            Ok(results)
        }
        Err(failure) => {
            in_time(end)?;
            let caught = caught(lua, &failure)?;
            Ok(MultiValue::from_iter([Value::Boolean(false), caught]))
        }
    };
    globals.set("pcall", lua.create_function(pcall)?)?;
    globals.set("xpcall", Value::Nil)?;
    let raise: Function = globals.get("error")?;
    let error = move |_: &Lua, (value, level): (Value, Option<i64>)| match &value {
        Value::Table(table) if table.contains_key("err")? => {
            Err(reply(&table.get::<String>("err")?))
        }
        _ => raise.call::<()>((value, level.unwrap_or(1) + 1)),
    };
    globals.set("error", lua.create_function(error)?)?;
    let string: Table = globals.get("string")?;
    string.set("dump", Value::Nil)?;
    for name in ["find", "match", "gmatch", "gfind", "gsub"] {
        let function: Function = string.get(name)?;
        let bounded = move |_: &Lua, arguments: MultiValue| {
            let mut texts = arguments.iter().map(|value| match value {
                Value::String(text) => text.as_bytes().to_vec(),
                _ => Vec::new(),
            });
            let (text, pattern) = (texts.next(), texts.next());
            let plain = name == "find" && matches!(arguments.get(3), Some(Value::Boolean(true)));
            if !plain && steps(&text.unwrap_or_default(), &pattern.unwrap_or_default()) > MATCHING {
                return Err(reply(
                    "ERR the pattern may take too long for so long a string",
                ));
            }
            function.call::<MultiValue>(arguments)
        };
        string.set(name, lua.create_function(bounded)?)?;
    }
    Ok(())
}

/// The most steps that matching may take: each repetition in a pattern may try every length, and a
/// pattern without an anchor every place.
fn steps(text: &[u8], pattern: &[u8]) -> f64 {
    let repetitions = pattern.iter().filter(|byte| b"*+-?".contains(byte)).count();
    let places = usize::from(!pattern.starts_with(b"^"));
    let power = i32::try_from(repetitions + places).unwrap_or(i32::MAX);
    // Each repetition is a call in C, too, so there can't be many even for an empty string.
    (text.len().max(2) as f64).powi(power)
}

/// Whether a script was ended, and didn't end by itself. Then it changes nothing. After other errors,
/// what it did before them stays, as in Redis.
fn is_limit(failure: &mlua::Error) -> bool {
    let too_long = failure
        .downcast_ref()
        .is_some_and(|Reply(text)| text == TOO_LONG);
    too_long || matches!(cause_of(failure), mlua::Error::MemoryError(_))
}

/// What went wrong first.
fn cause_of(mut failure: &mlua::Error) -> &mlua::Error {
    while let mlua::Error::CallbackError { cause, .. } = failure {
        failure = cause;
    }
    failure
}

/// An error as a script sees it that catches it.
fn caught(lua: &Lua, failure: &mlua::Error) -> mlua::Result<Value> {
    let text = text_of(failure);
    match failure.downcast_ref::<Reply>() {
        Some(_) => {
            let table = lua.create_table()?;
            table.set("err", text)?;
            Ok(Value::Table(table))
        }
        None => Ok(Value::String(lua.create_string(text)?)),
    }
}

/// The text of an error, as the client gets it.
fn text_of(failure: &mlua::Error) -> String {
    if let Some(Reply(text)) = failure.downcast_ref() {
        return text.clone();
    }
    let text = match cause_of(failure) {
        mlua::Error::RuntimeError(text) | mlua::Error::MemoryError(text) => text.clone(),
        mlua::Error::SyntaxError { message, .. } => format!("Error compiling script: {message}"),
        other => other.to_string(),
    };
    format!("ERR {}", text.lines().next().unwrap_or_default())
}

/// The next item of an answer as a value, with those that belong to it.
fn to_lua<'a>(
    lua: &Lua,
    item: Answer<'a>,
    rest: &mut impl Iterator<Item = Answer<'a>>,
) -> mlua::Result<Value> {
    let count = match item {
        Answer::Null | Answer::NullArray => return Ok(Value::Boolean(false)),
        Answer::Integer(number) => return Ok(Value::Number(number as f64)),
        Answer::Boolean(yes) => return Ok(Value::Number(f64::from(u8::from(yes)))),
        Answer::Bulk(bytes) => return Ok(Value::String(lua.create_string(bytes)?)),
        Answer::Verbatim(text) => return Ok(Value::String(lua.create_string(text)?)),
        Answer::Double(number) => {
            return Ok(Value::String(lua.create_string(format_double(number))?));
        }
        Answer::Status(text) | Answer::Error(text) => {
            let table = lua.create_table()?;
            let field = if matches!(item, Answer::Status(_)) {
                "ok"
            } else {
                "err"
            };
            table.set(field, text)?;
            return Ok(Value::Table(table));
        }
        Answer::Array(count) | Answer::Set(count) | Answer::Table(count) => count,
        Answer::Row => 2,
        // Scripts see answers as RESP2 has them: pairs one after the other.
        Answer::Map(pairs) | Answer::Pairs(pairs) => pairs.saturating_mul(2),
        Answer::Pair => 0,
    };
    let table = lua.create_table()?;
    for _ in 0..count {
        let next = rest.find(|item| !matches!(item, Answer::Pair));
        if let Some(next) = next {
            table.push(to_lua(lua, next, rest)?)?;
        }
    }
    Ok(Value::Table(table))
}

/// Appends a value as the items of an answer.
fn to_answer(value: &Value, answer: &mut Vec<u8>, depth: usize) -> mlua::Result<()> {
    let more = match value {
        Value::String(text) => text.as_bytes().len(),
        _ => 0,
    };
    has_room(answer.len(), more)?;
    let mut put = |item: Answer<'_>| *answer = item.append_to(std::mem::take(answer));
    match value {
        Value::Boolean(true) => put(Answer::Integer(1)),
        Value::Integer(number) => put(Answer::Integer(*number)),
        // As Redis does: the fraction is cut off.
        Value::Number(number) => put(Answer::Integer(*number as i64)),
        Value::String(text) => put(Answer::Bulk(&text.as_bytes())),
        Value::Table(table) => {
            if let Some(text) = text_in(table, "err")? {
                put(Answer::Error(&text));
                return Ok(());
            }
            if let Some(text) = text_in(table, "ok")? {
                put(Answer::Status(&text));
                return Ok(());
            }
            let depth = deeper(depth)?;
            let items = table.sequence_values::<Value>();
            let items: Vec<Value> = items.collect::<mlua::Result<_>>()?;
            put(Answer::Array(
                u32::try_from(items.len()).unwrap_or(u32::MAX),
            ));
            for item in &items {
                to_answer(item, answer, depth)?;
            }
        }
        _ => put(Answer::Null),
    }
    Ok(())
}

fn text_in(table: &Table, field: &str) -> mlua::Result<Option<String>> {
    Ok(match table.raw_get(field)? {
        Value::String(text) => Some(text.to_string_lossy()),
        _ => None,
    })
}
