//! Random calls of every command of the store.

use electrode_vr::SplitMix64;

/// Commands by their shape. `|` separates alternatives, `:` joins words, `?` makes a word optional,
/// `+` lets it come up to three times. `$` and a letter is a random key (s, h, l, t and z for the
/// types, q for a stream, y for a sorted set whose scores are 0, k for any), member, value, number, float, decimal (d), ID (i), end of IDs (j), score limit (c), member limit (x), time (w),
/// pattern (g), duration (r), key of a HyperLogLog (u) or of places (p), random element (e), coordinate
/// (o), distance (a), or the key that a payload comes from (b).
pub const SHAPES: &str = "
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
xinfo stream|groups $q
xgroup create|setid $q g1|g2 $i entriesread $n
xtrim $q maxlen ~ $n limit:$n?
set $s $v ex|px:$r
setex|psetex $s $r $v
getex $s ex|px:$r
expire|pexpire $k $r nx|xx?
ttl|pttl $k
substr $s $n $n
blpop|brpop $l+ 0|1|0.5|-1|x
blmove $l $l left|right left|right 0
brpoplpush $l $l 0
blmpop 0 2 $l $l left|right count:$n?
bzpopmin|bzpopmax $z+ 0|-1
bzmpop 0 2 $z $z min|max count:$n?
spop $t 0|100|-1|x
srandmember $t $n?
hrandfield $h 2|-3|0?
hrandfield $h 1|-2|7 withvalues
zrandmember $z 2|-3|0?
zrandmember $z 1|-2|7 withscores
randomkey
dbsize
scan 0 match:$g? count 1000 type:string|zset|x?
sscan $t 0 match:a*? count 1000
hscan $h 0 match:a*? count 1000
zscan $z 0 match:a*? count 1000
move $k 0|1|1|16|x
copy $k $k db 0|1|16 replace?
swapdb 0|1 1|2|16|x
rpush $l 0|1|2|3+
sadd $t 0|1|2+
sort|sort_ro $l alpha? asc|desc? limit:$n:$n? get:#|s*|h*->a|x?
sort $l by s*|h*->a|h*->|nosort asc|desc? limit:$n:$n? get:#|s*|h*->b? get:#? store:$l?
sort $l by s*|h*->a alpha asc|desc? store:$l?
sort $z by s*|nosort? desc? limit:$n:$n? store:$l?
sort $t alpha? desc? limit:$n:$n? get:s*? store:$l?
sort $t by nosort store $l
lcs $s $s len? idx? minmatchlen:$n? withmatchlen?
pfadd $u $e+
pfadd $u $m?
pfcount $u+
pfmerge $u+
geoadd $p nx|xx? ch? $o:$o:$m+
geoadd $p $o:$o:$m+
geopos|geohash $p $m+
geodist $p $m $m m|km|ft|mi|x?
georadius|georadius_ro $p $o $o $a m|km|mi withcoord? withdist? withhash? asc|desc?
georadius $p $o $o $a km count:$n? any? store:$p?
georadiusbymember|georadiusbymember_ro $p $m $a km|ft withdist? count:$n? desc?
georadiusbymember $p $m $a km storedist far
geosearch $p frommember:$m|fromlonlat:$o:$o byradius:$a:km|bybox:$a:$a:km asc|desc? count:$n? any? withdist?
geosearchstore $p $p frommember:$m|fromlonlat:$o:$o byradius:$a:mi|bybox:$a:$a:km count:$n?
geosearchstore far $p fromlonlat:$o:$o bybox:$a:$a:km storedist
dump $k
restore $k 0|$r $b replace? idletime:$n? freq:$n?
restore $k $w $b absttl replace?
";

/// Shapes of commands and options that Redis 7.0 lacks, to which Valkey 9 answers alike.
pub const VALKEY_9_SHAPES: &str = "
hexpire|hpexpire $h $r nx|xx? fields:1:$m|fields:3:$m:$m:$m
hexpireat|hpexpireat $h $w nx|xx|gt|lt? fields:1:$m|fields:3:$m:$m:$m
hpexpireat $h 9999999999998|9999999999999 nx|xx|gt|lt? nx|xx|gt|lt? fields 2|2|2|1|0|x $m $m
httl|hpttl|hexpiretime|hpexpiretime $h fields:1:$m|fields:4:$m:$m:$m:$m
hpersist $h fields:1:$m|fields:3:$m:$m:$m
hgetdel $h fields:1:$m|fields:2:$m:$m
hgetex $h persist|ex:$r|px:$r|exat:$w|pxat:$w? fields:1:$m|fields:3:$m:$m:$m
hsetex $h nx|xx? fnx|fxx? keepttl|ex:$r|px:$r|exat:$w|pxat:$w? fields:1:$m:$v|fields:2:$m:$v:$m:$v
hsetex $h pxat:9999999999999|ex:100000000 fields 3 $m $v $m $v $m $v
set $s a|b|$v ifeq:a|ifeq:$v? get? keepttl|pxat:9999999999999?
set $s a nx|xx? ifeq a|b
delifeq $s a|$v
msetex 1:$s:$v|2:$s:$v:$s:$v nx|xx? keepttl|ex:$r|px:$r|exat:9999999999|pxat:9999999999999?
";

/// What Valkey 9.2 has added.
pub const VALKEY_9_2_SHAPES: &str = "
increx $s nx|xx? byint:$n? lbound:$n? ubound:$n? saturate? persist|ex:$r|px:$r|pxat:$w? enx?
increx huge byfloat 10000000000000001|-10000000000000003
increx tiny byfloat 0.0000152587890625
increx big byint 9223372036854775807|-9223372036854775808|5 lbound:9223372036854775800|ubound:-9223372036854775800? saturate?
increx $s nx|xx? byfloat $d lbound:$d? ubound:$d? saturate? persist|ex:$r|exat:$w?
increx $s ubound 3 ex 100000000 enx
increx $s nx|byint|ex|saturate|enx|persist xx|byfloat|1|saturate|enx|persist
move $k 0|1|1|x replace|replace|x
sismember $t $m xx|xx|x
zrange|zrevrange $z $n $n withscores? xx
zrangebyscore|zrevrangebyscore $z $c $c xx limit:$n:$n?
zrangebylex|zrevrangebylex $y $x $x xx
zrangestore $z $z 0 1 xx
set $s a|b|$v ifne:a|ifne:$v get?
delex $s ifeq:a|ifne:a|ifeq:$v|ifne:$v|x:a
xadd $q $i $m $v
xgroup create $q g1|g2 0 mkstream
xreadgroup group g1|g2 c1|c2 count 2 streams $q >
xdelex $q keepref|delref|acked? ids:1:$i|ids:3:$i:$i:$i
xackdel $q g1|g2 keepref|delref|acked? ids:1:$i|ids:4:$i:$i:$i:$i
";

/// The same for Redis 8. The digest is that of `a`.
pub const REDIS_8_SHAPES: &str = "
set $s a|b|$v ifeq:a|ifne:a|ifeq:$v|ifne:$v? get? keepttl|pxat:9999999999999?
set $s a|b ifdeq|ifdne e6c632b61e964e1f|E6C632B61E964E1F|0000000000000000
delex $k ifeq:a|ifne:a|ifeq:$v|ifne:$v|ifeq?
delex $s ifdeq|ifdne e6c632b61e964e1f|0000000000000000|x
digest $s
xadd $q $i $m $v
xgroup create $q g1|g2 0 mkstream
xreadgroup group g1|g2 c1|c2 count 2 streams $q >
xdelex $q keepref|delref? ids:1:$i|ids:3:$i:$i:$i
xackdel $q g1|g2 keepref|delref? ids:1:$i|ids:4:$i:$i:$i:$i
xnack $q g1|g2 silent|fail|fatal ids:1:$i|ids:4:$i:$i:$i:$i force? retrycount:$n?
xpending $q g1|g2
xpending $q g1|g2 idle 100000 - + 10
";

/// Shapes to which Redis answers differently, or that would leave little to compare. They also have a
/// cursor (C), a short duration (R), and a count that may be large (N).
pub const OWN_SHAPES: &str = "
publish|spublish c $v
watch $k+
object encoding|idletime|refcount|freq|help $k
memory usage $k
flushall|flushdb
scan $C match:$g? count:$N?
clusterscan 0
sscan $t $C match:*1*? count:$N?
hscan $h $C match:*1*? count:$N? novalues?
zscan $z $C match:*1*? count:$N?
pexpire $k $R
set $s $v px $R
hpexpire $h $R nx|xx|gt|lt? fields 3 $m $m $m
hsetex $h px $R fields 2 $m $v $m $v
hgetex $h px $R fields 2 $m $m
restore $h 0 $b append|merge
xread streams $q +
spop $t $N?
srandmember $t $N
hrandfield $h $N withvalues?
zrandmember $z $N withscores?
lpop|rpop $l $N
zpopmin|zpopmax $z $N
zrange $z $x $x bylex rev? limit:$n:$N?
zrangestore $z $z $x $x bylex
zlexcount|zremrangebylex $z $x $x
sort $t by nosort limit:$n:$N? store:$l?
xadd $q maxlen:~:$N? * $m:$v+
xread count:$N? streams $q $q 0 0
xreadgroup group g1|g2 c1|c2 count:$N? noack? streams $q >|0
xautoclaim $q g1|g2 c1|c2 0|5 0 count:$N? justid?
xpending $q g1|g2 idle 3 - + $N
xinfo consumers $q g1|g2
xinfo stream $q full count:$N?
";

/// Every shape.
pub fn all_shapes() -> impl Iterator<Item = &'static str> {
    let lists = [
        SHAPES,
        VALKEY_9_SHAPES,
        VALKEY_9_2_SHAPES,
        REDIS_8_SHAPES,
        OWN_SHAPES,
    ];
    lists.into_iter().flat_map(|list| list.trim().lines())
}

/// A word that starts so stands for Redis's DUMP of the key that follows.
pub const PAYLOAD_OF: &str = "payload of ";

/// A number that no integer holds.
pub const HUGE: &str = "99999999999999999999";

/// Makes calls from shapes.
#[derive(Debug)]
pub struct Random(pub SplitMix64);

impl Random {
    /// A number below another.
    pub fn below(&mut self, below: usize) -> usize {
        ((self.0.next() >> 33) as usize) % below
    }

    fn one<'a>(&mut self, of: &[&'a str]) -> &'a str {
        of[self.below(of.len())]
    }

    pub(crate) fn word(&mut self, class: u8) -> String {
        let number = [
            "0", "1", "2", "-1", "-2", "3", "7", "12", "100", "-100", "x", "",
        ];
        match class {
            b'k' => {
                let kind = self.one(&["s", "h", "l", "t", "z", "q"]);
                format!("{kind}{}", self.below(3))
            }
            b'u' if self.below(30) == 0 => self.one(&["s0", "l0"]).to_owned(),
            b'p' if self.below(30) == 0 => self.one(&["s0", "none"]).to_owned(),
            b'u' | b'p' => format!("{}{}", char::from(class), self.below(2)),
            b'b' => format!("{PAYLOAD_OF}{}", self.word(b'k')),
            b'e' => self.0.next().to_string()[..1 + self.below(12)].to_owned(),
            // No key expires while a test runs.
            b'r' => self.one(&["100000000", "200000000", "0", "-1"]).to_owned(),
            b'o' if self.below(30) == 0 => self.one(&["179.99", "-85.05", "181", "x"]).to_owned(),
            b'o' => {
                let spread = [0.1, 10.0, 85.0][self.below(3)];
                format!("{:.6}", spread * (self.below(2_000_000) as f64 / 1e6 - 1.0))
            }
            b'a' => self
                .one(&["0", "5", "20", "700", "2000", "9000", "50000", "-1"])
                .to_owned(),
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

    /// A call of one of these shapes.
    pub fn command(&mut self, shapes: &[&str]) -> Vec<String> {
        self.command_with(shapes, &mut Random::word)
    }

    /// The same with other words for the classes.
    pub(crate) fn command_with(
        &mut self,
        shapes: &[&str],
        of_class: &mut dyn FnMut(&mut Random, u8) -> String,
    ) -> Vec<String> {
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
                        [b'$', class] => of_class(self, *class),
                        _ => word.to_owned(),
                    });
                }
            }
        }
        words
    }

    /// Makes a mistake in a call's arguments.
    pub fn spoil(&mut self, words: &mut Vec<String>) {
        let at = 1 + self.below(words.len());
        let wrong = self.one(&["x", "", "0", "-1", "1.5", HUGE]);
        match self.below(4) {
            _ if at == words.len() => words.push(wrong.to_owned()),
            0 => drop(words.remove(at)),
            1 => words.truncate(at),
            2 => words.insert(at, words[at].clone()),
            _ => words[at] = wrong.to_owned(),
        }
    }
}
