//! The same random commands for the store and for a real Redis, which has to be installed (package
//! redis-tools). Their answers have to be equal.
//!
//! `REDIS_SEED=7` runs one sequence, and `REDIS_SEEDS=1000` so many. `REDIS_COMMANDS=x` runs only
//! commands that begin so. In thousands of them a sum of
//! INCRBYFLOAT may differ, since Redis keeps the errors of binary fractions.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use electrode_vr::SplitMix64;

use crate::support::{Reply, Store, reply};

/// Commands by their shape. `|` separates alternatives, `:` joins words, `?` makes a word optional,
/// `+` lets it come up to three times. `$` and a letter is a random key (s, h, l, t and z for the
/// types, q for a stream, y for a sorted set whose scores are 0, k for any), member, value, number, float, decimal (d), ID (i), end of IDs (j), score limit (c), member limit (x), time (w),
/// pattern (g).
const SHAPES: &str = "
set $s $v nx|xx? get? keepttl|exat:$w|pxat:$w?
get $s
getset $s $v
getdel $s
getex $s persist|exat:$w|pxat:$w?
getrange $s $n $n
setrange $s $n $v
append $s $v
strlen $s
incr $s
decr $s
incrby $s $n
decrby $s $n
incrbyfloat $s $d
mget $k+
mset $s:$v+
msetnx $s:$v+
setnx $s $v
setbit $s $n 0|1|$n
getbit $s $n
bitcount $s $n:$n?
bitcount $s $n $n bit|byte
bitpos $s 0|1 $n?
bitpos $s 0|1 $n $n bit|byte?
bitop and|or|xor|not $s $s+
bitfield $s get:u4|i7|u63|i64:$n|#1? overflow:wrap|sat|fail? incrby:u3|i5|i64:$n|#2:$n? set:u8|i8:$n:$n?
bitfield_ro $s get:u5:$n+
hset $h $m:$v+
hmset $h $m:$v+
hsetnx $h $m $v
hget $h $m
hmget $h $m+
hgetall $h
hkeys $h
hvals $h
hlen $h
hstrlen $h $m
hexists $h $m
hdel $h $m+
hincrby $h $m $n
hincrbyfloat $h $m $d
lpush|rpush|lpushx|rpushx $l $m+
lpop|rpop $l $n?
llen $l
lrange $l $n $n
lindex $l $n
lset $l $n $m
linsert $l before|after $m $m
lrem $l $n $m
ltrim $l $n $n
lpos $l $m rank:$n? count:$n? maxlen:$n?
lmove $l $l left|right left|right
rpoplpush $l $l
lmpop 1|2 $l $l left|right count:$n?
lmpop 1 $l left|right count:$n?
sadd $t $m+
srem $t $m+
scard $t
sismember $t $m
smismember $t $m+
smembers $t
smove $t $t $m
sinter|sunion|sdiff $t+
sinterstore|sunionstore|sdiffstore $t $t+
sintercard 2 $t $t limit:$n?
zadd $z nx|xx? gt|lt? ch? $f:$m+
zadd $z nx|xx? gt|lt? incr $f $m
zincrby $z $f $m
zrem $z $m+
zcard $z
zscore $z $m
zmscore $z $m+
zrank|zrevrank $z $m
zcount $z $c $c
zadd $y 0:$m+
zlexcount $y $x $x
zrange $z $n $n rev? withscores?
zrange $z $c $c byscore rev? limit:$n:$n? withscores?
zrange $y $x $x bylex rev? limit:$n:$n?
zrevrange $z $n $n withscores?
zrangebyscore|zrevrangebyscore $z $c $c withscores? limit:$n:$n?
zrangebylex|zrevrangebylex $y $x $x limit:$n:$n?
zrangestore $z $z $n $n rev?
zrangestore $z $z $c $c byscore limit:$n:$n?
zremrangebyrank $z $n $n
zremrangebyscore $z $c $c
zremrangebylex $y $x $x
zpopmin|zpopmax $z $n?
zmpop 1 $z min|max count:$n?
zunion|zinter|zdiff 2 $z $z withscores?
zunion|zinter 2 $z $t weights:$f:$f? aggregate:sum|min|max? withscores?
zunionstore|zinterstore $z 2 $z $z weights:$f:$f? aggregate:sum|min|max?
zdiffstore $z 2 $z $z
zintercard 2 $z $z limit:$n?
del|unlink|exists|touch $k+
type $k
rename|renamenx $k $k
copy $k $k replace?
keys $g
expireat $k $w nx|xx|gt|lt?
pexpireat $k $w nx|xx|gt|lt?
expiretime|pexpiretime $k
persist $k
xadd $q nomkstream? maxlen:$n|minid:$i? $i $m:$v+
xadd $q $i $m:$v+
xdel $q $i+
xlen $q
xrange|xrevrange $q $j $j count:$n?
xread count:$n? streams $q $i
xread count:$n? streams $q $q $i $i
xtrim $q maxlen:$n|minid:$i
xsetid $q 8-3|9-0
xgroup create $q g1|g2 $i|$ mkstream?
xgroup setid $q g1|g2 $i|+|$|-
xgroup createconsumer|delconsumer $q g1|g2 c1|c2
xgroup destroy $q g1|g2
xreadgroup group g1|g2 c1|c2 count:$n? noack? streams $q >
xreadgroup group g1|g2 c1|c2 count:$n? streams $q $q $i >
xack $q g1|g2 $i+
xpending $q g1|g2
xpending $q g1|g2 $j $j 10 c1|c2?
xclaim $q g1|g2 c1|c2 0 $i+ force|justid? retrycount:$n?
xautoclaim $q g1|g2 c1|c2 0 $j count:$n? justid?
";

struct Random(SplitMix64);

impl Random {
    fn below(&mut self, below: usize) -> usize {
        ((self.0.next() >> 33) as usize) % below
    }

    fn one<'a>(&mut self, of: &[&'a str]) -> &'a str {
        of[self.below(of.len())]
    }

    fn word(&mut self, class: u8) -> String {
        let number = [
            "0", "1", "2", "-1", "-2", "3", "7", "12", "100", "-100", "x", "",
        ];
        match class {
            b'k' => {
                let kind = self.one(&["s", "h", "l", "t", "z", "q"]);
                format!("{kind}{}", self.below(3))
            }
            b'y' => "zero".to_owned(),
            b's' | b'h' | b'l' | b't' | b'z' | b'q' if self.below(50) == 0 => self.word(b'k'),
            b'j' if self.below(2) == 0 => self.one(&["-", "+", "(3-1", "(5"]).to_owned(),
            b'i' | b'j' => match self.below(12) {
                0 => self.one(&["0", "x", "1-", "3-*", "0-0", "-1"]).to_owned(),
                1 => self.below(9).to_string(),
                _ => format!("{}-{}", self.below(9), self.below(4)),
            },
            b's' | b'h' | b'l' | b't' | b'z' | b'q' => {
                format!("{}{}", char::from(class), self.below(3))
            }
            b'm' => self
                .one(&["a", "b", "c", "d", "e", "aa", "", "10", "\u{ff}"])
                .to_owned(),
            b'v' if self.below(4) == 0 => "long value ".repeat(self.below(9)),
            b'v' => self
                .one(&["a", "b", "7", "-3", "2.5", "\0\u{ff}", "", "12", "0"])
                .to_owned(),
            // Most numbers are valid.
            b'n' => {
                let choices = if self.below(20) == 0 { 12 } else { 8 };
                self.one(&number[..choices]).to_owned()
            }
            b'f' if self.below(20) == 0 => {
                self.one(&["inf", "-inf", "nan", "x", "1e400"]).to_owned()
            }
            b'd' if self.below(20) == 0 => self.one(&["inf", "nan", "x", ""]).to_owned(),
            b'f' | b'd' => self
                .one(&["1", "2", "-1", "0.5", "0.25", "3e2", "-7.125", "0"])
                .to_owned(),
            b'c' => self
                .one(&["-inf", "+inf", "0", "1", "(1", "2", "(2.5", "300", "x"])
                .to_owned(),
            b'x' => self
                .one(&["-", "+", "[a", "(a", "[b", "(c", "[d", "[", "x"])
                .to_owned(),
            b'w' => self
                .one(&[
                    "1",
                    "0",
                    "-5",
                    "99999999999",
                    "9999999999999",
                    "9999999999998",
                    "x",
                ])
                .to_owned(),
            b'g' => self
                .one(&["*", "s*", "?1", "[hl]*", "z1", "[^z]?"])
                .to_owned(),
            other => panic!("there is no class {other}"),
        }
    }

    fn command(&mut self, shapes: &[&str]) -> Vec<String> {
        let mut words = Vec::new();
        for part in self.one(shapes).split(' ') {
            let (part, times) = match part.split_at(part.len() - 1) {
                (part, "?") => (part, self.below(2)),
                (part, "+") => (part, 1 + self.below(3)),
                _ => (part, 1),
            };
            for _ in 0..times {
                // An alternative may have several words, and such a word alternatives.
                let choices: Vec<&str> = part.split('|').collect();
                let whole = choices.iter().skip(1).any(|choice| choice.contains(':'));
                let part = if whole { self.one(&choices) } else { part };
                for word in part.split(':') {
                    let word = self.one(&word.split('|').collect::<Vec<_>>());
                    words.push(match word.as_bytes() {
                        [b'$', class] => self.word(*class),
                        _ => word.to_owned(),
                    });
                }
            }
        }
        words
    }
}

/// A real Redis.
struct Redis {
    process: Child,
    stream: BufReader<UnixStream>,
    _directory: tempfile::TempDir,
}

impl Redis {
    /// `None` if it isn't installed.
    fn start() -> Option<Redis> {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("socket");
        // The server has this name too. So Debian's redis-tools is enough, and starts no service.
        let mut command = Command::new("redis-check-rdb");
        command.arg0("redis-server");
        command
            .args(["--port", "0", "--save", "", "--unixsocket"])
            .arg(&socket);
        command.current_dir(&directory).stdout(Stdio::null());
        let mut process = command.spawn().ok()?;
        let begun = Instant::now();
        let stream = loop {
            match UnixStream::connect(&socket) {
                Ok(stream) => break stream,
                Err(error) if begun.elapsed() > Duration::from_secs(20) => {
                    let _ = process.kill();
                    panic!("redis-server doesn't answer: {error}");
                }
                Err(_) => std::thread::sleep(Duration::from_millis(10)),
            }
        };
        Some(Redis {
            process,
            stream: BufReader::new(stream),
            _directory: directory,
        })
    }

    fn run(&mut self, words: &[String]) -> Reply {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend(format!("${}\r\n{word}\r\n", word.len()).into_bytes());
        }
        self.stream.get_mut().write_all(&bytes).unwrap();
        self.reply()
    }

    fn reply(&mut self) -> Reply {
        let mut line = String::new();
        self.stream.read_line(&mut line).unwrap();
        let (kind, text) = line.trim_end().split_at(1);
        match kind {
            "+" => Reply::Status(text.to_owned()),
            "-" => Reply::Error(text.to_owned()),
            ":" => Reply::Integer(text.parse().unwrap()),
            "$" if text == "-1" => Reply::Null,
            "*" if text == "-1" => Reply::NullArray,
            "$" => {
                let mut bytes = vec![0; text.parse::<usize>().unwrap() + 2];
                self.stream.read_exact(&mut bytes).unwrap();
                bytes.truncate(bytes.len() - 2);
                Reply::Bulk(bytes)
            }
            "*" => Reply::Array((0..text.parse().unwrap()).map(|_| self.reply()).collect()),
            _ => panic!("{line:?}"),
        }
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Whether the answers are the same: some have no order, and doubles may be written with more digits.
fn same(words: &[String], ours: Reply, theirs: Reply) -> bool {
    const UNORDERED: &str = "smembers sinter sunion sdiff hkeys hvals keys";
    let sorted = |reply| match reply {
        Reply::Array(mut items) if UNORDERED.split(' ').any(|name| name == words[0]) => {
            items.sort();
            Reply::Array(items)
        }
        Reply::Array(items) if words[0] == "hgetall" => {
            let mut pairs: Vec<_> = items.chunks(2).map(<[Reply]>::to_vec).collect();
            pairs.sort();
            Reply::Array(pairs.concat())
        }
        // Redis 7.0 doesn't know a consumer that has asked in vain. Redis 7.2 does.
        Reply::Integer(_) if words[0] == "xgroup" && words[1] == "createconsumer" => {
            Reply::Integer(1)
        }
        // How long entries wait depends on two clocks.
        Reply::Array(mut items) if words[0] == "xpending" && words.len() > 3 => {
            for item in &mut items {
                if let Reply::Array(parts) = item {
                    parts[2] = Reply::Null;
                }
            }
            Reply::Array(items)
        }
        other => other,
    };
    equal(&sorted(ours), &sorted(theirs))
}

fn equal(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Array(ours), Reply::Array(theirs)) => {
            let mut both = ours.iter().zip(theirs);
            ours.len() == theirs.len() && both.all(|(ours, theirs)| equal(ours, theirs))
        }
        (Reply::Bulk(left), Reply::Bulk(right)) if left != right => {
            let number = |bytes: &[u8]| str::from_utf8(bytes).ok()?.parse::<f64>().ok();
            matches!((number(left), number(right)), (Some(left), Some(right)) if left == right)
        }
        _ => ours == theirs,
    }
}

/// Runs some commands. The error is the last of them, and how the answers differ.
fn sequence(redis: &mut Redis, seed: u64) -> Result<(), (String, String)> {
    let only = std::env::var("REDIS_COMMANDS").unwrap_or_default();
    let shapes = SHAPES.trim().lines();
    let shapes: Vec<&str> = shapes.filter(|it| it.starts_with(&only)).collect();
    let mut random = Random(SplitMix64(seed));
    let mut store = Store::default();
    redis.run(&["flushall".to_owned()]);
    let mut before = Vec::new();
    for _ in 0..300 {
        let words = random.command(&shapes);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        store.time = now.as_millis().try_into().unwrap();
        let ours = reply(&mut store.run(&words).into_iter());
        let theirs = redis.run(&words);
        before.push(words.join(" "));
        if !same(&words, ours.clone(), theirs.clone()) {
            let shown = if std::env::var("REDIS_SEED").is_ok() {
                300
            } else {
                6
            };
            let before = before[before.len().saturating_sub(shown)..].join("\n");
            let problem =
                format!("REDIS_SEED={seed}\n{before}\nours:   {ours:?}\ntheirs: {theirs:?}");
            return Err((words[0].clone(), problem));
        }
    }
    Ok(())
}

#[test]
fn random_commands_are_answered_as_redis_does() {
    let Some(mut redis) = Redis::start() else {
        return electrode_testkit::skip("redis-check-rdb isn't installed");
    };
    let number = |name| std::env::var(name).ok().map(|value| value.parse().unwrap());
    let seeds = match number("REDIS_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("REDIS_SEEDS").unwrap_or(100),
    };
    let problems = seeds.filter_map(|seed| sequence(&mut redis, seed).err());
    // One problem of each command is enough to read.
    let problems: BTreeMap<String, String> = problems.collect();
    let problems: Vec<String> = problems.into_values().collect();
    assert!(problems.is_empty(), "\n{}", problems.join("\n\n"));
}
