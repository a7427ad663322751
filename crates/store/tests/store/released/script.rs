//! Ops that take each type across every threshold of size and form. Digests of their results are recorded, so this
//! file must not change. It uses only what release 0.4.0 has.

use electrode_store::Kv;
use electrode_store::batch::{Commands, Header, Kind, Marks, Unit};
use electrode_store::pipeline::{Asker, Pipeline};
use electrode_vr::{
    ClientId, Context, OpNumber, Pieces as _, SplitMix64, StateMachine as _, UnixTime,
};
use twox_hash::XxHash3_64;

/// For each type the commands that add, those that remove, and others. `M` is a name, `V` a value, `S` a score, `N` a
/// position, `C` a cursor, `T` a duration, and `I` an ID.
const TYPES: [[&str; 3]; 6] = [
    [
        "set M V,set M V,set M V px T,hset M V V,sadd M V,rpush M V,zadd M S V",
        "del M,del M,getdel M,lpop M",
        "get M,append M V,incr M,scan C,randomkey,pexpire M T,persist M,rename M M,copy M M,dump M,keys 1*,dbsize",
    ],
    [
        "hset k M V",
        "hdel k M",
        "hget k M,hincrby k M N,hscan k C,hscan k 0,hrandfield k 3 withvalues,hgetall k,hsetnx k M V,copy k c replace,hpexpire c T fields 2 M M,hpersist c fields 1 M,hkeys c",
    ],
    [
        "sadd k M",
        "srem k M,spop k",
        "sismember k M,sscan k C,sscan k 0,srandmember k -3,smembers k,smove k c M,sinter k c,sort k alpha limit N 2,object encoding k",
    ],
    [
        "zadd k S M",
        "zrem k M,zrem k M,zpopmin k,zpopmax k",
        "zincrby k S M,zrank k M,zscan k C,zscan k 0,zrandmember k -3 withscores,zrange k N N withscores,zcount k S S,zremrangebyrank c N N,copy k c replace,zrevrangebyscore k S S limit 0 3",
    ],
    [
        "rpush k V,lpush k M",
        "lpop k,rpop k,lrem k 1 M",
        "lindex k N,lset k N V,linsert k before M V,lrange k N N,lmove k k left right,ltrim c N N,copy k c replace,lpos k M",
    ],
    [
        "xadd k I a V b V,xadd k I a V b V,xadd k I M V",
        "xdel k I,xtrim k minid I,xack k g I",
        "xgroup create k g 0,xreadgroup group g M count 2 streams k >,xrange k I + count 3,xrevrange k I - count 2,xpending k g - + 3,xautoclaim k g M 0 I count 2,xlen k,xinfo stream k",
    ],
];

/// Each is a little above a threshold.
const COUNTS: [u64; 7] = [5, 36, 70, 140, 40, 600, 4000];
const LENGTHS: [u64; 9] = [1, 8, 22, 30, 56, 64, 80, 126, 255];

/// With so many seeds each type meets each count.
pub(crate) const SEEDS: u64 = (TYPES.len() * COUNTS.len()) as u64;

pub(crate) type Call = Vec<Vec<u8>>;

/// The string with a number. A style has numbers of one width or of all, one length, or everything.
fn string(style: u64, number: u64) -> Vec<u8> {
    let mut random = SplitMix64(number);
    let style = match style % 16 {
        11..14 => random.next() % 11,
        14.. if number % 37 == 36 => 8,
        14.. => 0,
        style => style,
    };
    let Some(length) = LENGTHS.get(style as usize) else {
        let number = if style == 9 {
            1_000_000 + number
        } else {
            random.next() >> (number % 64)
        };
        return number.to_string().into();
    };
    let mut bytes = number.to_string().into_bytes();
    let fill = [b'0', b'k', b'k', b'-', 0, 0x80, 0xc0, 0xc1, 0xff][(random.next() % 9) as usize];
    let length = (length + random.next() % 3 - 1) as usize;
    bytes.splice(..0, vec![fill; length.saturating_sub(bytes.len())]);
    if number == 3 { Vec::new() } else { bytes }
}

/// A value grows, shrinks, and grows again.
pub(crate) fn calls(seed: u64) -> Vec<Call> {
    let kinds = TYPES[seed as usize % TYPES.len()].map(|all| all.split(',').collect::<Vec<_>>());
    let (count, mut random, mut calls) = (
        COUNTS[seed as usize % COUNTS.len()],
        SplitMix64(seed),
        Vec::new(),
    );
    let (names, values, mut id) = (random.next(), random.next(), 0);
    for phase in [0, 1, 0] {
        for step in 0..count + 20 {
            let others = (random.next() % count < 100).then_some(2);
            for kind in [phase].into_iter().chain(others) {
                let shape = kinds[kind][random.next() as usize % kinds[kind].len()];
                id += u64::from(kind == 0);
                let word = |word: &str| {
                    let any = random.next();
                    let own = if kind == 2 { any } else { step } % count;
                    let text = match (word, any >> 61) {
                        ("M", _) => return string(names, own),
                        ("V", _) => return string(values, any % 1000),
                        ("S", 0) => {
                            ["inf", "-inf", "-0", "1e300", "5e-324"][any as usize % 5].to_owned()
                        }
                        ("S", 1) => format!("{}.25", any % 100),
                        ("S", 2..5) => ((any << 3).cast_signed() >> (any % 64)).to_string(),
                        ("S", _) => (any % 3).to_string(),
                        ("N", _) => own.to_string(),
                        ("C", _) => (any >> 16).to_string(),
                        ("T", _) => (1 + any % 300).to_string(),
                        ("I", _) => {
                            let id = if kind == 0 { id } else { own };
                            format!("{}-{}", (id / 3).pow(5), id % 3 * 200)
                        }
                        _ => word.to_owned(),
                    };
                    text.into_bytes()
                };
                calls.push(shape.split(' ').map(word).collect());
            }
        }
    }
    calls
}

fn op_of(calls: &[Call], level: u32, seed: u64) -> Vec<u8> {
    if level < 2 {
        let mut pipeline = Pipeline::new(Asker { time: 0, seed });
        calls.iter().for_each(|call| _ = pipeline.push(call));
        return pipeline.encode();
    }
    let (kind, marks, mut commands) = (Kind::Batch, Marks::empty(), Commands::default());
    for call in calls {
        commands.push(&call.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    let (mut op, commands) = (
        Header { kind, marks, seed }.encode().to_vec(),
        commands.list(),
    );
    Unit {
        atomic: seed.is_multiple_of(5),
        commands,
        ..Unit::default()
    }
    .write(&mut op);
    op
}

/// After each op a hash of all results, digests, footprints and snapshots so far. `between` runs after each op.
pub(crate) fn trace(calls: &[Call], level: u32, mut between: impl FnMut(&mut Kv)) -> Vec<u64> {
    let (mut kv, mut kept, mut sum, mut sums) = (Kv::default(), Kv::default(), 0, Vec::new());
    let period = 1 + calls.len() as u64 / 28;
    for (number, calls) in (1..).zip(calls.chunks(4)) {
        let mut add = |bytes: &[u8]| sum = XxHash3_64::oneshot_with_seed(sum, bytes);
        let mut context = Context::new(
            OpNumber(number),
            ClientId(1),
            UnixTime(1_800_000_000_000 + number),
        )
        .at_level(level);
        context.elapsed = number;
        add(&kv.apply(&context, &op_of(calls, level, number)));
        add([kv.digest().0, kv.footprint(), kv.used_bytes()]
            .map(u64::to_le_bytes)
            .as_flattened());
        if number % period == 0 {
            // A snapshot is read after the changes that have followed it.
            add(&std::mem::replace(&mut kept, kv.snapshot()).piece(0, usize::MAX >> 1));
        }
        if number % (3 * period) == 0 {
            let mut snapshot = Kv::default();
            while snapshot.length() < kv.length() {
                let piece = kv.piece(snapshot.length(), 3001);
                add(&piece);
                snapshot.add(&piece).unwrap();
            }
            kv.restore(snapshot).unwrap();
        }
        between(&mut kv);
        sums.push(sum);
    }
    sums
}
