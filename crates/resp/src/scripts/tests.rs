use electrode_apps::Kv;
use electrode_apps::answer::Answers;
use electrode_apps::pipeline::{Asker, Pipeline};
use electrode_vr::{ClientId, Context, OpNumber, StateMachine, UnixTime};

use super::*;
use crate::users::Users;

/// A store with the keys `n` (7), `l` (a, b) and `h` (f: v).
pub(super) fn store() -> Kv {
    let mut store = Kv::default();
    let mut pipeline = Pipeline::new(Asker::default());
    for words in ["set n 7", "rpush l a b", "hset h f v"] {
        let words: Vec<&str> = words.split(' ').collect();
        assert!(pipeline.push(&words));
    }
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));
    store.apply(&context, &pipeline.encode());
    store
}

pub(super) fn script(name: &str, text: &str, arguments: &[&str], users: &Users) -> Script {
    let words: Vec<&[u8]> = [name, text]
        .iter()
        .chain(arguments)
        .map(|word| word.as_bytes())
        .collect();
    Script::new(&words, text.as_bytes().into(), users.initial().unwrap()).unwrap()
}

/// Runs a script, and returns its answer as RESP2.
fn run(name: &str, text: &str, arguments: &[&str]) -> String {
    let script = script(name, text, arguments, &Users::default());
    let (_, answer) = lua::play(&script, store().rehearse(1, 0));
    let mut bytes = Vec::new();
    let items = Answers::decode(&answer, 1).expect("one answer");
    crate::encode::Protocol::Two.put_all(items, &mut bytes);
    String::from_utf8(bytes).unwrap().replace("\r\n", " ")
}

fn eval(text: &str) -> String {
    run("eval", text, &["1", "n", "x", "9"])
}

#[test]
fn values_become_answers_and_answers_values() {
    for (text, answer) in [
        ("return 3.99", ":3 "),
        ("return {1, 'a', {2}, nil, 5}", "*3 :1 $1 a *1 :2 "),
        ("return true", ":1 "),
        ("return false", "$-1 "),
        ("return {ok = 'fine'}", "+fine "),
        ("return redis.error_reply('MY error')", "-MY error "),
        ("return {KEYS[1], ARGV[2], #ARGV}", "*3 $1 n $1 9 :2 "),
        ("return redis.call('get', KEYS[1])", "$1 7 "),
        ("return redis.call('get', 'nothing') == false", ":1 "),
        ("return redis.call('incrby', KEYS[1], 2) + 1", ":10 "),
        ("return redis.call('lrange', 'l', 0, -1)[2]", "$1 b "),
        ("return redis.call('hgetall', 'h')", "*2 $1 f $1 v "),
        ("return redis.call('set', 'a', 1).ok", "$2 OK "),
        ("return redis.call('time')[1] + 0 > 1.7e9", ":1 "),
        (
            "redis.call('set', 'a', 5) return redis.call('get', 'a')",
            "$1 5 ",
        ),
        (
            "return cjson.encode({a = {1, 'x'}})",
            "$13 {\"a\":[1,\"x\"]} ",
        ),
        (
            "return cjson.encode({{}, {b = true}, 1.5})",
            "$19 [{},{\"b\":true},1.5] ",
        ),
        ("return cjson.decode('{\"a\": [1, 2.5]}').a[2] * 2", ":5 "),
        ("return cjson.decode('[null]')[1] == cjson.null", ":1 "),
        (
            "return redis.sha1hex('')",
            "$40 da39a3ee5e6b4b0d3255bfef95601890afd80709 ",
        ),
    ] {
        assert_eq!(eval(text), answer, "{text}");
    }
}

#[test]
fn errors_say_what_happened_and_can_be_caught() {
    let wrong = "WRONGTYPE Operation against a key holding the wrong kind of value";
    assert_eq!(eval("return redis.call('incr', 'l')"), format!("-{wrong} "));
    assert_eq!(
        eval("return redis.pcall('incr', 'l').err"),
        format!("${} {wrong} ", wrong.len())
    );
    let caught = "local ok, e = pcall(redis.call, 'incr', 'l') return {ok, e}";
    assert_eq!(eval(caught), format!("*2 $-1 ${} {wrong} ", wrong.len()));
    assert_eq!(eval("error({err = 'MINE x'})"), "-MINE x ");
    for (text, part) in [
        ("return x y", "-ERR Error compiling script: "),
        ("error('boom')", "boom"),
        ("local nothing return nothing.field", "nil value"),
        ("return redis.call()", "at least one argument"),
        ("return redis.call('keys', '*')", "not allowed from script"),
        ("return os.time()", "nonexistent global variable 'os'"),
        (
            "return dofile('/etc/passwd')",
            "nonexistent global variable 'dofile'",
        ),
        ("total = 1", "readonly table"),
    ] {
        let answer = eval(text);
        assert!(
            answer.starts_with("-ERR ") && answer.contains(part),
            "{text}: {answer}"
        );
    }
    let changes = run("eval_ro", "return redis.call('set', 'a', 1)", &["0"]);
    assert!(changes.contains("read-only scripts"), "{changes}");
    let changes = eval("#!lua flags=no-writes\nreturn redis.call('set', 'a', 1)");
    assert!(changes.contains("read-only scripts"), "{changes}");
    assert!(eval("#!lua\nerror('boom')").contains("user_script:2: boom"));
}

#[test]
fn compiled_chunks_are_refused() {
    let compiled = "\u{1b}LuaQ";
    assert!(eval(compiled).starts_with("-ERR "), "{}", eval(compiled));
    let hidden = "local f, e = loadstring('\\27LuaQ') return {tostring(f), e}";
    assert!(eval(hidden).starts_with("*2 $3 nil $"), "{}", eval(hidden));
    assert_eq!(eval("return loadstring('return 1 + 1')()"), ":2 ");
    assert_eq!(
        eval("return {rawget(_G, 'load') == nil, string.dump == nil}"),
        "*2 :1 :1 "
    );
}

#[test]
fn a_script_has_limits_that_it_cannot_catch() {
    for (text, part) in [
        (
            "while true do pcall(function() while true do end end) end",
            "-BUSY ",
        ),
        ("return string.rep('x', 1e9)", "memory"),
        (
            "local t = {} while true do t[#t + 1] = string.rep('x', 2^20) .. #t end",
            "memory",
        ),
        (
            "return string.find(string.rep('a', 9999), '.-.-.-.-b')",
            "-BUSY ",
        ),
        (
            "local function spin() while true do end end while true do xpcall(spin, spin) end",
            "-BUSY ",
        ),
        (
            "return string.gsub(string.rep('a', 1e5), '.+', string.rep('%0', 1e5))",
            "memory",
        ),
        ("local t = {} t[1] = t return t", "nested"),
    ] {
        let answer = eval(text);
        assert!(answer.contains(part), "{text}: {answer}");
    }
    for text in [
        "local t = {1} for i = 1, 30 do t = {t, t} end return t",
        "local t = {1} for i = 1, 30 do t = {t, t} end return cjson.encode(t)",
        "local t = {} for i = 1, 200000 do t = {t} end return cjson.encode(t)",
        "return cjson.decode(string.rep('[', 100000))",
        "return string.find('a', string.rep('.-', 200000))",
        "return string.rep('x', 2^21)",
    ] {
        let answer = eval(text);
        assert!(answer.starts_with("-ERR "), "{text}: {answer:.200}");
    }
    // No function of the library, under any name, gets a pattern that overflows the stack.
    let every = "local n = 0 for _, f in pairs(string) do n = n + 1 \
        pcall(function() f(string.rep('a', 200000), string.rep('a?', 200000), 1)() end) end return n";
    assert_eq!(eval(every), ":14 ");
    // These call C from Lua from C, and so on. They end somehow, and this process goes on.
    for text in [
        "local function f() return pcall(f) end f() return 1",
        "local t = {} for i = 2, 999 do t = {t} end local json, packed = cjson.encode(t), string.rep('\\145', 998) .. '\\1' \
         local function f() if pcall(string.gsub, 'a', 'a', f) then return end pcall(cjson.encode, t) pcall(cjson.decode, json) \
         pcall(cmsgpack.unpack, packed) pcall(string.find, '', string.rep('a*', 499)) end f() return 1",
        "local function f(n) if n > 0 then return (string.gsub('a', 'a', function() return f(n - 1) end)) end \
         return cjson.encode(cjson.decode(string.rep('[', 999) .. string.rep(']', 999))) end return #f(190) / 1998",
        "local function f() return (string.gsub('a', 'a', f)) end pcall(f) return 1",
        "local t = setmetatable({}, {}) getmetatable(t).__index = function(t, k) return t[k] end pcall(function() return t.x end) return 1",
    ] {
        assert_eq!(eval(text), ":1 ", "{text}");
    }
    assert_eq!(eval("return string.match('id:42', '^id:(%d+)$')"), "$2 42 ");
}

#[test]
fn a_script_that_is_ended_changes_nothing_and_one_that_fails_stays_where_it_was() {
    for (rest, changes) in [
        ("while true do end", 0),
        ("return string.rep('x', 1e9)", 0),
        ("error('boom')", 1),
        ("return redis.call('incr', 'l')", 1),
    ] {
        let text = format!("redis.call('set', 'a', 1) {rest}");
        let script = script("eval", &text, &["0"], &Users::default());
        let (copy, _) = lua::play(&script, store().rehearse(1, 0));
        assert_eq!(copy.changes().len(), changes, "{text}");
    }
}

#[test]
fn a_script_may_do_what_its_user_may() {
    let users = Users::parse("user default on nopass ~mine:* +get +eval").unwrap();
    for (text, part) in [
        ("return redis.call('get', 'mine:a')", "$-1"),
        ("return redis.call('get', 'n')", "-NOPERM"),
        ("return redis.call('set', 'mine:a', 1)", "-NOPERM"),
    ] {
        let script = script("eval", text, &["0"], &users);
        let (_, answer) = lua::play(&script, store().rehearse(1, 0));
        let mut bytes = Vec::new();
        crate::encode::Protocol::Two.put_all(Answers::decode(&answer, 1).unwrap(), &mut bytes);
        assert!(bytes.starts_with(part.as_bytes()), "{text}");
    }
}

#[test]
fn scripts_are_known_by_their_digests_until_others_take_their_place() {
    let mut scripts = Scripts::default();
    let first = scripts.keep(b"return 1");
    assert_eq!(first, "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    assert!(scripts.find(first.to_uppercase().as_bytes()).is_some());
    for number in 0..KEPT {
        scripts.keep(number.to_string().as_bytes());
    }
    assert!(scripts.find(first.as_bytes()).is_none());
    assert!(scripts.known.len() <= KEPT && scripts.bytes <= KEPT_BYTES);
    scripts.keep(&vec![b' '; KEPT_BYTES]);
    assert_eq!(scripts.known.len(), 1);
}

#[test]
fn a_text_is_compiled_before_it_is_kept() {
    assert_eq!(check(b"#!lua\nwhile true do end"), Ok(()));
    assert!(
        check(b"return x y")
            .unwrap_err()
            .starts_with("ERR Error compiling script")
    );
}
