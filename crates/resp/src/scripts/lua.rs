//! Runs a script in a Lua of its own, with the libraries that Redis has, within limits.

mod bit;
mod cjson;
mod cmsgpack;
mod limits;
mod pattern;
mod strings;
mod structs;
mod values;

use std::cell::{Cell, RefCell};
use std::panic::resume_unwind;
use std::rc::Rc;
use std::thread;

use electrode_apps::answer::{Answer, Answers, format_double};
use electrode_apps::kv::commands::Rehearsal;
use mlua::chunk::{Chunk, ChunkMode};
use mlua::{
    Function, HookTriggers, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value, Variadic,
    VmState,
};

use super::{Script, digest, error};
use crate::encode::Protocol;
use crate::service::time;
use limits::{Deadline, INSTRUCTIONS, MEMORY, STACK, TOO_LONG};

/// Lua's error when it reaches its memory limit.
const NO_MEMORY: &str = "not enough memory";

/// Runs before each script.
const PRELUDE: &[u8] = include_bytes!("lua/prelude.lua");

/// An error that is answered as it is: that of a command, or one that the script makes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
struct Reply(String);

/// The copy that the script's commands work on.
type Stage = Rc<RefCell<Rehearsal>>;

/// Runs a script on a copy of the store. Returns the copy and the items of the answer.
pub(super) fn play(script: &Script, copy: Rehearsal) -> (Rehearsal, Vec<u8>) {
    let mut copy = Some(copy);
    let played = thread::scope(|scope| {
        let thread = thread::Builder::new()
            .name("script".into())
            .stack_size(STACK);
        let thread = thread.spawn_scoped(scope, || {
            play_here(script, copy.take().expect("it runs once"))
        });
        thread.map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    played.unwrap_or_else(|failure| {
        let answer = error(&format!("TRYAGAIN no thread for the script: {failure}"));
        (copy.expect("nothing has run"), answer)
    })
}

fn play_here(script: &Script, copy: Rehearsal) -> (Rehearsal, Vec<u8>) {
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

/// Compiles a script's text without running it. The error is the one to answer.
pub(super) fn check(source: &[u8]) -> Result<(), String> {
    let compiled = Lua::new_with(StdLib::NONE, LuaOptions::default()).and_then(|lua| {
        lua.set_memory_limit(MEMORY)?;
        text(&lua, source).into_function().map(drop)
    });
    compiled.map_err(|failure| text_of(&failure))
}

fn run(script: &Script, stage: &Stage) -> mlua::Result<Vec<u8>> {
    let lua = Lua::new_with(
        StdLib::STRING | StdLib::TABLE | StdLib::MATH,
        LuaOptions::default(),
    )?;
    lua.set_memory_limit(MEMORY)?;
    let deadline = Deadline::start();
    let triggers = HookTriggers::new().every_nth_instruction(INSTRUCTIONS);
    lua.set_hook(triggers, move |_, _| {
        deadline.check().map(|()| VmState::Continue)
    })?;
    let protocol = Cell::new(Protocol::Two);
    let protocol = &protocol;
    lua.scope(|scope| {
        let call = |raises: bool| {
            scope.create_function(move |lua, words: Variadic<Value>| {
                deadline.check()?;
                let answer = command(script, stage, &words);
                let mut items = Answers::decode(&answer, 1).into_iter().flatten();
                match items.next() {
                    Some(Answer::Error(text)) if raises => Err(reply(text)),
                    Some(item) => values::to_lua(lua, protocol.get(), item, &mut items),
                    None => Ok(Value::Nil),
                }
            })
        };
        let set_protocol = |_: &Lua, version: f64| {
            protocol.set(match version {
                2.0 => Protocol::Two,
                3.0 => Protocol::Three,
                _ => return Err(reply("ERR RESP version must be 2 or 3.")),
            });
            Ok(())
        };
        let redis = library(&lua)?;
        redis.set("call", call(true)?)?;
        redis.set("pcall", call(false)?)?;
        redis.set("setresp", scope.create_function(set_protocol)?)?;
        let globals = lua.globals();
        globals.set("redis", redis)?;
        for (name, words) in [("KEYS", &script.keys), ("ARGV", &script.arguments)] {
            let words = words.iter().map(|word| lua.create_string(word));
            let words: Vec<_> = words.collect::<mlua::Result<_>>()?;
            globals.set(name, lua.create_sequence_from(words)?)?;
        }
        let run = protect(&lua, deadline)?;
        match run.call(text(&lua, &script.text).into_function()?)? {
            (true, result) => values::to_answer(&result, protocol.get()),
            (false, thrown) => Err(failure_of(&lua, thrown)?),
        }
    })
}

/// A script's text. Compiled chunks are refused: Lua trusts them, and forged ones could do anything to
/// this process.
fn text<'a>(lua: &Lua, text: &'a [u8]) -> Chunk<'a> {
    let chunk = lua.load(text).set_name("@user_script");
    chunk.set_mode(ChunkMode::Text)
}

fn reply(text: &str) -> mlua::Error {
    mlua::Error::external(Reply(text.to_owned()))
}

/// An error of a library's function.
fn fail<T>(text: impl Into<String>) -> mlua::Result<T> {
    Err(mlua::Error::RuntimeError(text.into()))
}

/// Tries a command, and returns the items of its answer.
fn command(script: &Script, stage: &Stage, words: &[Value]) -> Vec<u8> {
    let words = words.iter().map(|word| match word {
        Value::String(word) => Some(word.as_bytes().to_vec()),
        Value::Integer(number) => Some(number.to_string().into_bytes()),
        Value::Number(number) => Some(format_double(*number).into_bytes()),
        _ => None,
    });
    let Some(words) = words.collect::<Option<Vec<Vec<u8>>>>() else {
        return error("ERR Lua redis lib command arguments must be strings or integers");
    };
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    if words.is_empty() {
        return error("ERR Please specify at least one argument for this redis.call()");
    }
    match script.permits(&words) {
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
    }
}

/// The table `redis`, without the functions that need the script.
fn library(lua: &Lua) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    let status = |lua: &Lua, text: LuaString| lua.create_table_from([("ok", text)]);
    redis.set("status_reply", lua.create_function(status)?)?;
    let error = |lua: &Lua, text: LuaString| {
        let text = text.as_bytes();
        let text = text.strip_prefix(b"-").unwrap_or(&text);
        // The first word is the error's code.
        let code: &[u8] = if text.contains(&b' ') { b"" } else { b"ERR " };
        lua.create_table_from([("err", lua.create_string([code, text].concat())?)])
    };
    redis.set("error_reply", lua.create_function(error)?)?;
    let hash = |_: &Lua, text: LuaString| Ok(digest(&text.as_bytes()));
    redis.set("sha1hex", lua.create_function(hash)?)?;
    // What a script changes is replicated, never its text.
    let yes = |_: &Lua, _: MultiValue| Ok(true);
    redis.set("replicate_commands", lua.create_function(yes)?)?;
    let nothing = |_: &Lua, _: MultiValue| Ok(());
    redis.set("log", lua.create_function(nothing)?)?;
    for (level, name) in (0..).zip(["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"]) {
        redis.set(name, level)?;
    }
    Ok(redis)
}

/// Takes away what reaches beyond the script, and replaces what could make it endless. Returns a
/// function that runs a script, and returns success and the result or the error.
fn protect(lua: &Lua, deadline: Deadline) -> mlua::Result<Function> {
    let globals = lua.globals();
    for name in [
        "dofile",
        "loadfile",
        "load",
        "print",
        "coroutine",
        "newproxy",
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
    strings::replace(lua, &globals.get("string")?, deadline)?;
    let caught = move |lua: &Lua, thrown: Value| {
        deadline.check()?;
        let failure = match thrown {
            Value::Error(failure) => failure,
            // A function that `pcall` calls itself has no line in the script.
            Value::String(text) if text.as_bytes().starts_with(b"prelude:") => {
                let text = text.as_bytes();
                let rest = text.splitn(2, |byte| *byte == b' ').nth(1);
                return lua
                    .create_string(rest.unwrap_or_default())
                    .map(Value::String);
            }
            other => return Ok(other),
        };
        match failure.downcast_ref() {
            Some(Reply(text)) => lua.create_table_from([("err", &**text)]).map(Value::Table),
            None => lua.create_string(message(&failure)).map(Value::String),
        }
    };
    let open = move |lua: &Lua, name: LuaString| match &*name.as_bytes() {
        b"bit" => bit::library(lua).map(Some),
        b"cjson" => cjson::library(lua).map(Some),
        b"cmsgpack" => cmsgpack::library(lua).map(Some),
        b"struct" => structs::library(lua).map(Some),
        _ => Ok(None),
    };
    let prelude = text(lua, PRELUDE).set_name("=prelude");
    prelude.call((lua.create_function(caught)?, lua.create_function(open)?))
}

/// The error for a value that a script has thrown.
fn failure_of(lua: &Lua, thrown: Value) -> mlua::Result<mlua::Error> {
    Ok(match thrown {
        Value::Error(failure) => *failure,
        Value::Table(table) => match values::text_in(&table, "err")? {
            Some(text) => reply(&text),
            None => reply("ERR unknown error"),
        },
        other => match lua.coerce_string(other)?.map(|text| text.to_string_lossy()) {
            Some(text) if text == NO_MEMORY => mlua::Error::MemoryError(text),
            Some(text) => mlua::Error::RuntimeError(text),
            None => reply("ERR unknown error"),
        },
    })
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

/// The text of an error, as the client gets it.
fn text_of(failure: &mlua::Error) -> String {
    match failure.downcast_ref() {
        Some(Reply(text)) => text.clone(),
        None => format!("ERR {}", message(failure)),
    }
}

fn message(failure: &mlua::Error) -> String {
    let text = match cause_of(failure) {
        mlua::Error::RuntimeError(text) | mlua::Error::MemoryError(text) => text.clone(),
        mlua::Error::SyntaxError { message, .. } => format!("Error compiling script: {message}"),
        other => other.to_string(),
    };
    text.lines().next().unwrap_or_default().to_owned()
}
