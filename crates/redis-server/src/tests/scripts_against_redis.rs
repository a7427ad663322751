//! A script gives what it gives in Redis, or fails where it fails there.

use electrode_vr::SplitMix64;
use redis::Value;

use super::scripts::lab;
use crate::tests::lab::command;
use crate::tests::real_redis::Redis;

/// `all` shows any values as text, and the results of a failed `pcall` as one word.
const SHOW: &str = "local function show(v) if type(v) == 'number' then return v ~= v and 'nan' or string.format('%.17g', v) end \
    if type(v) == 'userdata' then return 'null' end \
    if type(v) ~= 'table' then return type(v) .. ':' .. tostring(v) end \
    local parts = {} for k, item in pairs(v) do parts[#parts + 1] = show(k) .. '=' .. show(item) end \
    table.sort(parts) return '{' .. table.concat(parts, ',') .. '}' end \
    local function all(ok, ...) if not ok then return 'error' end \
    local parts = {} for i = 1, select('#', ...) do parts[i] = show((select(i, ...))) end return table.concat(parts, ' ') end ";

const SCRIPTS: &[&str] = &[
    "redis.call('set', 'a', 'b')",
    "1 + 1",
    "local t = {} for i = 1, 100 do t[i] = i end return select('#', pcall(unpack, t)), unpack(t)",
    "return all(true, pcall(error, 'as it is'))",
    "return {double = 2.5}",
    "return {map = {a = 1}}",
    "return {set = {a = true}}",
    "return {big_number = '123456789012345678901'}",
    "return {verbatim_string = {format = 'txt', string = 'x'}}",
    "return {1, {2, {3, false, true}}, nil, 4}",
    "redis.setresp(3) return {true, false}",
    "redis.setresp(4)",
    "redis.setresp(3) return all(true, redis.call('hgetall', 'h'), redis.call('get', 'nothing'), redis.call('mget', 'x', 'n'))",
    "redis.setresp(3) redis.call('zadd', 'z', 1.5, 'a') return all(true, redis.call('zrange', 'z', 0, -1, 'withscores'), redis.call('zscore', 'z', 'a'))",
    "redis.call('zadd', 'z', 1.5, 'a') return all(true, redis.call('zrange', 'z', 0, -1, 'withscores'))",
    "redis.setresp(3) redis.call('sadd', 's', 'a') return all(true, redis.call('smembers', 's'))",
    "return all(true, redis.error_reply('x'), redis.error_reply('-MY error'), redis.status_reply('x'))",
    "return all(true, pcall(redis.call, 'incr', 'l'))",
    "return all(true, type(redis.pcall('get', {}).err), type(redis.pcall().err))",
    "return all(true, pcall(error, {1, 2}), pcall(error, {err = 'X y'}))",
    "return all(true, select(2, pcall(error, {1, 2})), select(2, pcall(error, {err = 'X y'})))",
    "return all(true, pcall(function() error('boom') end))",
    "return all(true, pcall(function() return nil, 2, nil end))",
    "return all(true, xpcall(function() error('boom') end, function(e) return 'got ' .. e end))",
    "return all(true, xpcall(function() return 1, 2 end, tostring))",
    "return all(true, xpcall(function() redis.call('incr', 'l') end, function(e) return e.err end))",
    "local t = {3, 1, 2} table.sort(t) local u = {3, 1, 2} table.sort(u, function(a, b) return a > b end) return {t, u}",
    "table.sort({1, 'a'})",
    "return all(true, string.rep('ab', 2.5), string.rep('', 1000), string.rep('a', -1), ('x'):rep(2))",
    "return string.match(string.rep('a', 20000) .. ':1:2:3', '^(%a+):(%d+):(%d+):(%d+)$')",
    "return all(true, string.gsub('hello world', '%w+', string.upper), string.gsub('a b', '%w', {a = 1, b = false}))",
    "return all(true, string.gsub(123, 2, 4), string.find('a.b', '.', 1, true), string.find('a\\0b', '\\0'))",
    "return cjson.encode({[1] = 'a', [3] = 'c'})",
    "return cjson.encode({[1] = 'a', [20] = 'c'})",
    "cjson.encode_sparse_array(true) local json = cjson.encode({[20] = 'c'}) cjson.encode_sparse_array(false) return json",
    "cjson.encode_number_precision(3) local json = cjson.encode(1234.5) cjson.encode_number_precision(14) return json",
    "return cjson.encode({tostring})",
    "local json = cjson.new() json.encode_max_depth(1) json.decode_max_depth(2) \
     return {all(pcall(json.encode, {1})), all(pcall(json.encode, {{1}})), all(pcall(json.decode, '[[1]]')), all(pcall(json.decode, '[[[1]]]'))}",
    "local json = cjson.new() json.encode_keep_buffer(false) json.encode_invalid_numbers(true) return json.encode({1/0, -1/0})",
    "redis.set_repl(redis.REPL_ALL) return {redis.REPL_NONE, redis.REPL_AOF, redis.REPL_REPLICA, redis.REPL_ALL}",
    "local t = {} for i = 2, 1000 do t = {t} end return #cjson.encode(cjson.decode(cjson.encode(t)))",
    "local t = {} t[1] = t return cmsgpack.pack(t)",
    "return #cmsgpack.unpack(cmsgpack.pack(string.rep('a', 70000)))",
    "local t = {} for i = 1, 70000 do t[i] = i end return redis.sha1hex(cmsgpack.pack(t, {unpack(t, 1, 16)}))",
    "local packed = cmsgpack.pack(1, 'a', {2}) return {all(pcall(cmsgpack.unpack_one, packed, 1)), \
     all(pcall(cmsgpack.unpack_limit, packed, 2, 1)), all(pcall(cmsgpack.unpack_one, packed, 9))}",
    "return all(true, struct.unpack('Bc0s', struct.pack('Bc0s', 2, 'ab', 'cd')))",
];

const NUMBERS: &str = "0 1 -1 2 5 31 32 -32 -33 127 128 -128 -129 255 256 65535 65536 -32768 -32769 2^31 -2^31 2^32 2^32-1 \
    2^40+3 2^53 -2^53 0.5 1.5 2.5 0.1 -1.25 1e-5 0.0001 1e14 1e15 123456789012345 99999999999999.9 1/3";

fn pick<'a>(random: &mut SplitMix64, words: &'a str) -> &'a str {
    let words: Vec<&str> = words.split_whitespace().collect();
    words[random.next() as usize % words.len()]
}

/// Up to `most` of these words, one after the other.
fn joined(random: &mut SplitMix64, words: &str, most: u64) -> String {
    (0..random.next() % (most + 1))
        .map(|_| pick(random, words))
        .collect()
}

fn value(random: &mut SplitMix64, depth: u64) -> String {
    match random.next() % if depth == 0 { 4 } else { 7 } {
        0 => pick(random, NUMBERS).to_owned(),
        1 => pick(random, "true false nil cjson.null 1e300 1/0 -2^63").to_owned(),
        2 | 3 => format!(
            "'{}'",
            joined(
                random,
                r#"a / " \\ \000 \001 \008 \010 \127 \255 é 0123456789abcdef"#,
                5
            )
        ),
        kind => {
            let keys = if kind == 4 {
                "[1]= [2]= [3]= [12]= [0]= [1.5]= a= b= [true]="
            } else {
                ""
            };
            let item = |_| {
                let key = if keys.is_empty() {
                    ""
                } else {
                    pick(random, keys)
                };
                format!("{key}{},", value(random, depth - 1))
            };
            format!(
                "{{{}}}",
                (0..kind % 3 + depth).map(item).collect::<String>()
            )
        }
    }
}

/// A call of a library, as the arguments of `pcall`.
fn call(random: &mut SplitMix64) -> String {
    let text = joined(random, r"a b ab 1 ( ) - \032 \000 %", 8);
    let pattern = joined(
        random,
        "a b . %a %d %S %z %% %- [ab] [^a] [a-c] [%d-] []] [ ( ) () (a) (.-) * + - ? ^ $ %1 %b() %f[%a] %",
        5,
    );
    let small = pick(random, "nil nil 0 1 2 -2 9 -9");
    let format = joined(random, "< > ! !2 b B h H i I i3 I5 l L f d x c2 s", 4);
    let [a, b] = [(); 2].map(|()| pick(random, NUMBERS));
    match random.next() % 13 {
        0 => format!("string.find, '{text}', '{pattern}', {small}"),
        1 => format!("string.match, '{text}', '{pattern}', {small}"),
        2 => format!(
            "string.gsub, '{text}', '{pattern}', '{}', {small}",
            joined(random, "x %0 %1 %2 %%", 3)
        ),
        3 => format!(
            "function() local t = {{}} for a, b in string.gmatch('{text}', '{pattern}') do t[#t + 1] = {{a, b}} end return t end"
        ),
        4 => format!(
            "bit.{}, {a}, {b}",
            pick(
                random,
                "tobit bnot bswap lshift rshift arshift rol ror band bor bxor"
            )
        ),
        5 => format!("bit.tohex, {a}, {}", pick(random, "8 2 -4 0 12")),
        6 => format!("cjson.encode, {}", value(random, 2)),
        7 => format!(
            "function() return cjson.decode(cjson.encode({})) end",
            value(random, 2)
        ),
        8 => {
            let tokens = r#"[ ] { } , : "a" "a": "\\u00e9" "\\ud83d\\ude00" "\\ud83d" "\\x" " null true 1 -0.5 1e3 01 +1 0x1f inf \032"#;
            format!("cjson.decode, '{}'", joined(random, tokens, 4))
        }
        9 => format!(
            "function() local p = cmsgpack.pack({}, {a}) return p, cmsgpack.unpack(p) end",
            value(random, 2)
        ),
        10 => format!(
            "cmsgpack.unpack, '{}'",
            joined(
                random,
                r"\001 \129 \146 \161 \192 \193 \196 \202 \205 \208 \209 \217 \220 \255 a",
                5
            )
        ),
        11 => format!(
            "function() local p = struct.pack('{format}', {a}, {b}, 77, -3) return p, struct.unpack('{format}', p) end"
        ),
        _ => format!("struct.size, '{format}'"),
    }
}

/// The script's reply here and in Redis; `None` for an error.
fn both(redis: &mut Redis, text: &str) -> [Option<Value>; 2] {
    let text = if text.contains("all(") {
        format!("{SHOW}{text}")
    } else {
        text.to_owned()
    };
    let mut lab = lab("");
    let stream = lab.connect();
    stream.send(&command(&["eval", &text, "0"]));
    lab.settle();
    let bytes = stream.take();
    let ours = redis::parse_redis_value(&bytes)
        .ok()
        .and_then(|value| value.extract_error().ok());
    [ours, redis.call(&["eval", &text, "0"]).ok()]
}

#[test]
fn scripts_give_what_they_give_in_redis() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    for words in [
        &["set", "n", "7"][..],
        &["rpush", "l", "a", "b"],
        &["hset", "h", "f", "v"],
    ] {
        redis.call::<Value>(words).unwrap();
    }
    let mut differ = Vec::new();
    for text in SCRIPTS {
        let [ours, theirs] = both(&mut redis, text);
        if ours != theirs {
            differ.push(format!("{text}\n  here {ours:?}\n  Redis {theirs:?}"));
        }
    }
    let (mut random, mut succeeded) = (SplitMix64(1), 0);
    for _ in 0..100 {
        let calls: Vec<String> = (0..100)
            .map(|_| format!("all(pcall({}))", call(&mut random)))
            .collect();
        let both = both(&mut redis, &format!("return {{{}}}", calls.join(",")));
        let [ours, theirs] = both.map(|all| all.unwrap().into_sequence().unwrap());
        succeeded += ours
            .iter()
            .filter(|it| **it != Value::BulkString(b"error".into()))
            .count();
        let each = calls.iter().zip(ours.iter().zip(&theirs));
        let wrong = each.filter(|(_, (ours, theirs))| ours != theirs);
        differ.extend(
            wrong.map(|(call, (ours, theirs))| {
                format!("{call}\n  here {ours:?}\n  Redis {theirs:?}")
            }),
        );
    }
    assert!(
        differ.is_empty(),
        "{} differ:\n{}",
        differ.len(),
        differ[..differ.len().min(20)].join("\n")
    );
    assert!(succeeded > 6_000, "{succeeded}");
}
