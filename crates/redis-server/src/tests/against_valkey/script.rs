//! The random commands of a seed. Each seed uses few keys of one or two types, so that its commands meet.

use electrode_test_commands::{Random, SHAPES, VALKEY_9_2_SHAPES, VALKEY_9_SHAPES};

use super::Words;
use super::pair::{CLIENTS, ID_OF};

/// The state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Free,
    InTransaction,
    /// It has subscriptions, and speaks RESP2.
    Subscribed,
    /// It is blocked in XREAD.
    Reading,
    /// It is blocked in a command that takes what it waits for.
    Popping,
}

/// The store's own comparison covers these. Their replies are random, depend on the time, or have other digits here.
const LEFT_OUT: &[&str] = &[
    "dump",
    "restore",
    "randomkey",
    "spop",
    "srandmember",
    "hrandfield",
    "zrandmember",
    "ttl|pttl",
    "httl|hpttl|hexpiretime|hpexpiretime",
    "expiretime|pexpiretime",
    "geopos|geohash",
    "georadius|georadius_ro",
    "georadius",
    "georadiusbymember|georadiusbymember_ro",
    "georadiusbymember",
    "geosearch",
    "geosearchstore",
    "blpop|brpop",
    "bzpopmin|bzpopmax",
    "sort",
    "sort|sort_ro",
];

/// Commands for the state of a connection and of the server.
const CONNECTION: &str = "
multi
exec
watch $k+
unwatch
select 0|0|1
hello 2|3
reset
flushdb|flushall
subscribe|unsubscribe c1|c2
psubscribe|punsubscribe c*|__keyevent@0__*
ssubscribe|sunsubscribe c1|c2
publish|spublish c1|c2|c3 $v
pubsub channels|shardchannels c*?
pubsub numsub|shardnumsub c1 c2
pubsub numpat
client setname a|b
client setinfo lib-name|lib-ver x|y
client capa redirect|other
client unblock @0|@1|@2|@3 timeout|error?
script load return(7)
script show|exists 3a6c1b6dd1d1b8a2f1ab1a3d0ab4e2c1f5b7c9d0
eval return(server.call('publish',ARGV[1],'m')) 0 c1|c2|c3
eval return(redis.call('spublish',ARGV[1],'m')) 0 c1|c2
eval return(redis.call('pubsub','numsub',ARGV[1])) 0 c1|c2
";

const IN_TRANSACTION: &str = "
exec
exec
exec
discard
publish c1 $v
nonsense
";

const SUBSCRIBED: &str = "
unsubscribe|subscribe c1|c2
punsubscribe c*|__keyevent@0__*
sunsubscribe c1|c2
ping
get $s
reset
";

/// Commands that wait, commands that end a wait, and Valkey's options.
const MORE: &str = "
blpop|brpop $l+ 0
bzpopmin|bzpopmax $z+ 0
xread count:$n? block 0 streams $q $|$i
xread block 0 streams $q $q $|$i $|$i
xreadgroup group g1|g2 c1|c2 count:$n? noack? block 0 streams $q >
xadd $q 1-*|3-*|5-*|8-* $m $v
xadd $q maxlen 0|1|2 1-*|3-*|5-*|8-* $m $v
xgroup create $q g1|g2 0 mkstream
xinfo groups $q
xinfo consumers $q g1|g2
del $q
del $l
del $z
zscan $z 0 noscores
zrank|zrevrank $z $m withscore
geosearch $p bypolygon 3 $o $o $o $o $o $o withdist? withhash?
geosearch $p bypolygon 4|4|4|2|5|x $o $o $o $o $o $o $o $o count:$n? desc?
geosearchstore $p $p bypolygon 3 $o $o $o $o $o $o
";

/// EXEC since Valkey 9.2.
const CONDITIONS: &str = "
exec ifeq:$s:$v|ifne:$s:$v|ifne:$k:a|nx:$k|xx:$k+
exec ifne:$s:$v|nx:$k
";

/// The life of one stream's consumer groups. Its steps are too rare among all shapes.
const CONSUMERS: &str = "
xadd q0 5-* $m $v
xadd q0 5-* $m $v
xadd q0 5-* $m $v
xadd q0 maxlen 1|2|3|5 5-* $m $v
xtrim q0 maxlen 0|1|2|3
xdel q0 5-0|5-1|5-2|5-3|5-5|5-8|5-13|5-21
xgroup create q0 g1|g2 0|$ mkstream
xreadgroup group g1|g2 c1|c2 count:1|count:2? noack? block:0? streams q0 >
xreadgroup group g1|g2 c1|c2 streams q0 0
xack q0 g1|g2 5-0|5-1|5-2|5-3 5-4|5-5|5-6|5-7
xautoclaim q0 g1|g2 c1|c2 0 - count:2?
xread block 0 streams q0 $
xinfo groups q0
xinfo groups q0
xpending q0 g1|g2
";

/// More of those since Valkey 9.2.
const DELETIONS: &str = "
xdelex q0 keepref|delref|acked ids 2 5-0|5-1|5-2|5-3|5-5 5-5|5-8|5-13|5-21
xackdel q0 g1|g2 keepref|delref|acked ids 2 5-0|5-1|5-2|5-3|5-5 5-5|5-8|5-13|5-21
";

fn lines(text: &'static str) -> impl Iterator<Item = &'static str> {
    text.trim().lines()
}

pub(super) struct Script {
    random: Random,
    /// The shapes of this seed's types.
    data: Vec<&'static str>,
    has_notifications: bool,
    is_9_2: bool,
    /// The client that may be blocked in a move.
    mover: Option<usize>,
}

impl Script {
    pub(super) fn new(mut random: Random, is_9_2: bool) -> Script {
        let classes = [
            "$q", "$q", "$q", "$l", "$l", "$z", "$s", "$h", "$t", "$u", "$p",
        ];
        let classes = [(); 2].map(|()| classes[random.below(classes.len())]);
        let is_left_out = |shape: &str| LEFT_OUT.contains(&shape.split(' ').next().unwrap());
        let known = lines(SHAPES)
            .chain(lines(VALKEY_9_SHAPES))
            .filter(|shape| !is_left_out(shape));
        let all = known
            .chain(lines(MORE))
            .chain(lines(MORE))
            .chain(lines(VALKEY_9_2_SHAPES).filter(|_| is_9_2));
        let is_wanted = |shape: &&str| {
            shape.contains("$k")
                || shape.starts_with("swapdb")
                || classes.iter().any(|class| shape.contains(class))
        };
        let data = match random.below(8) {
            0 => lines(CONSUMERS)
                .chain(lines(DELETIONS).filter(|_| is_9_2))
                .collect(),
            _ => all.filter(is_wanted).collect(),
        };
        Script {
            data,
            has_notifications: random.below(3) == 0,
            is_9_2,
            mover: None,
            random,
        }
    }

    pub(super) fn has_notifications(&self) -> bool {
        self.has_notifications
    }

    fn one_of(&mut self, shapes: &'static str) -> Words {
        self.random.command(&lines(shapes).collect::<Vec<_>>())
    }

    /// A command on data, now and then in a script.
    fn on_data(&mut self) -> Words {
        let mut words = self.random.command(&self.data);
        // From a counter that was set beyond the stream's end, Redis 7 computes a lag, and Valkey doesn't.
        while is_checked_later(&words)
            || words.iter().any(|word| word == "entriesread")
            || self.has_notifications && sets_expired_string(&words)
        {
            words = self.random.command(&self.data);
        }
        if self.random.below(8) == 0 {
            let text = [
                "return redis.pcall(unpack(ARGV))",
                "redis.setresp(3) return redis.pcall(unpack(ARGV))",
            ];
            words.splice(
                ..0,
                ["eval", text[self.random.below(2)], "0"].map(String::from),
            );
        }
        words
    }

    fn pipelined_transaction(&mut self) -> Vec<Words> {
        let exec = match self.is_9_2 && self.random.below(2) == 0 {
            true => self.one_of(CONDITIONS),
            false => vec!["exec".into()],
        };
        let [before, within] = [(); 2].map(|()| {
            let words = Some(self.on_data()).filter(|words| !may_block(words));
            words.unwrap_or_else(|| self.one_of("exists $k"))
        });
        vec![before, vec!["multi".into()], within, exec]
    }

    /// A client that isn't blocked, and its next pipeline.
    pub(super) fn next_step(&mut self, modes: [Mode; CLIENTS]) -> (usize, Vec<Words>) {
        let is_blocked = |client: &usize| matches!(modes[*client], Mode::Reading | Mode::Popping);
        let (blocked, free): (Vec<usize>, Vec<usize>) = (0..CLIENTS).partition(is_blocked);
        let client = free[self.random.below(free.len())];
        let choice = self.random.below(10);
        let mut commands = match modes[client] {
            Mode::Subscribed => vec![self.one_of(SUBSCRIBED)],
            Mode::InTransaction if choice < 3 => vec![self.one_of(IN_TRANSACTION)],
            Mode::InTransaction if choice == 3 && self.is_9_2 => vec![self.one_of(CONDITIONS)],
            Mode::Free if choice < 2 => vec![self.one_of(CONNECTION)],
            // A transaction behind another request is sent before that has its reply.
            Mode::Free
                if choice == 2
                    && !modes
                        .iter()
                        .any(|it| matches!(it, Mode::Reading | Mode::Popping)) =>
            {
                self.pipelined_transaction()
            }
            // A blocked pop is served after a whole pipeline here, and after each command there.
            Mode::Free if choice < 5 && !modes.contains(&Mode::Popping) => {
                (0..3).map(|_| self.on_data()).collect()
            }
            _ => vec![self.on_data()],
        };
        if modes.contains(&Mode::Reading) && !has_one_moment_for_readers(&commands) {
            commands.truncate(1);
        }
        // When one client's move ends another's wait, several orders are right.
        let is_move = |words: &Words| ["blmove", "brpoplpush"].contains(&&words[0][..]);
        self.mover.take_if(|mover| modes[*mover] != Mode::Popping);
        let first = &commands[0];
        if may_block(first)
            && (self.mover.is_some() || is_move(first) && modes.contains(&Mode::Popping))
        {
            commands = vec![vec!["ping".into()]];
        } else if commands.iter().any(is_move) {
            self.mover = Some(client);
        }
        // Valkey leaves a consumer blocked when its group is set back. Here it gets the entries.
        if modes.contains(&Mode::Popping) && commands[0].iter().any(|word| word == "setid") {
            commands[0] = vec!["ping".into()];
        }
        // When one transaction fills the keys of several clients, several orders are right.
        let poppers = modes.iter().filter(|mode| **mode == Mode::Popping);
        if commands[0][0] == "exec" && poppers.count() > 1 {
            commands[0] = vec!["discard".into()];
        }
        // A change of a stream's groups aborts a transaction only here.
        if commands[0][0] == "watch" {
            let streams = commands[0].iter_mut().filter(|key| key.starts_with('q'));
            streams.for_each(|key| *key = "s0".into());
        }
        if let Some(at) = commands.iter().position(may_block) {
            commands.truncate(at + 1);
            // One client stays free to end the others' waits.
            if free.len() == 1 && modes[client] != Mode::InTransaction {
                let id = format!("{ID_OF}{}", blocked[0]);
                commands = vec![["client", "unblock", &id].map(String::from).into()];
            }
        }
        (client, commands)
    }
}

/// Whether it has an invalid argument that Valkey checks before it looks for the key, and Redis 7 afterwards.
fn is_checked_later(words: &Words) -> bool {
    let least = |at: usize, least: i64| {
        words
            .get(at)
            .is_none_or(|it| it.parse().is_ok_and(|it: i64| it >= least))
    };
    match &words[0][..] {
        "getex" => !least(3, 1),
        "bitcount" => !(least(2, i64::MIN) && least(3, i64::MIN)),
        "bitpos" => !(least(3, i64::MIN) && least(4, i64::MIN)),
        _ => false,
    }
}

/// Valkey has no event `set` for such a string, and Redis 7 has.
fn sets_expired_string(words: &Words) -> bool {
    let has_passed = |pair: &[String]| match (&pair[0][..], pair[1].len()) {
        ("pxat", digits) => digits < 13,
        ("exat", digits) => digits < 10,
        _ => false,
    };
    ["set", "msetex"].contains(&&words[0][..]) && words.windows(2).any(has_passed)
}

/// Whether a blocked XREAD gets the same from this pipeline here and there. Here it may also get the entry of a second
/// XADD, and it sees only the end of a pipeline that has a script or replaces a stream.
fn has_one_moment_for_readers(commands: &[Words]) -> bool {
    let replaces = ["eval", "swapdb", "rename", "renamenx", "copy", "move"];
    let additions = commands.iter().filter(|it| it[0] == "xadd").count();
    additions < 2 && !commands.iter().any(|it| replaces.contains(&&it[0][..]))
}

fn may_block(words: &Words) -> bool {
    words[0].starts_with("bl")
        || words[0].starts_with("br")
        || words[0].starts_with("bz")
        || words.contains(&"block".to_owned())
}
