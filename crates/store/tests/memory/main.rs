//! Memory is bounded before it is allocated: whatever its counts, offsets and ranges, a command takes
//! little more than what it returns and stores. This is a binary of its own, for its allocator.

mod large_values;
mod limit;

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use electrode_store::batch::{Commands, Header, Kind, Marks, Unit};
use electrode_store::watch::{Event, Wanted};
use electrode_store::{Compare, Kv, KvOp, KvTxn, level};
use electrode_test_commands::{Random, Workload, all_shapes};
use electrode_vr::{ClientId, Context, OpNumber, SplitMix64, StateMachine as _, UnixTime};

/// What a command may take besides its reply and what it stores.
const SLACK: usize = 48 << 20;

/// Beyond this, allocations fail, so that a fault can't take the machine's memory.
const CAP: usize = 3 << 30;

const EXTREMES: &[&str] = &[
    "67000000",
    "-67000000",
    "-33000000",
    "536870911",
    "4294967295",
    "4294967296",
    "-4294967296",
    "#8000000",
    "9223372036854775807",
    "-9223372036854775807",
    "-9223372036854775808",
    "4611686018427387903",
    "-4611686018427387903",
    "18446744073709551615",
    "1e308",
];

struct Counting;

static USED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

/// The bytes that an allocator with four size classes for each power of two would add to `USED`.
static ROUNDING: AtomicUsize = AtomicUsize::new(0);

fn rounding(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16)) - bytes
}

/// The bytes that are in use, with their size classes.
fn taken() -> usize {
    USED.load(Relaxed) + ROUNDING.load(Relaxed)
}

/// The tests share those counters, also with the thread that frees an earlier test's data.
fn alone() -> impl Sized {
    static ALONE: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let guard = ALONE.lock();
    while electrode_store::lazy_free::pending() > 0 {
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    guard
}

fn take(bytes: usize) -> bool {
    ROUNDING.fetch_add(rounding(bytes), Relaxed);
    let used = USED.fetch_add(bytes, Relaxed) + bytes;
    PEAK.fetch_max(used, Relaxed);
    used <= CAP
}

fn give_back(bytes: usize) {
    ROUNDING.fetch_sub(rounding(bytes), Relaxed);
    USED.fetch_sub(bytes, Relaxed);
}

// SAFETY: it only counts, and leaves the rest to the system's allocator.
#[expect(unsafe_code, reason = "an allocator can't be written without")]
unsafe impl GlobalAlloc for Counting {
    // SAFETY: the caller's promises are those that the system's allocator needs.
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match take(layout.size()) {
            true => unsafe { System.alloc(layout) },
            false => std::ptr::null_mut(),
        }
    }

    // SAFETY: as above.
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        give_back(layout.size());
        unsafe { System.dealloc(pointer, layout) }
    }

    // SAFETY: as above.
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        give_back(layout.size());
        match take(size) {
            true => unsafe { System.realloc(pointer, layout, size) },
            false => std::ptr::null_mut(),
        }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Executes a call as a long op. Returns the length of its result.
fn execute(kv: &mut Kv, words: &[String]) -> usize {
    let mut commands = Commands::default();
    commands.push(&words.iter().map(String::as_bytes).collect::<Vec<_>>());
    let mut op = Header {
        kind: Kind::Batch,
        marks: Marks::LONG,
        seed: 1,
    }
    .encode()
    .to_vec();
    Unit {
        commands: commands.list(),
        ..Unit::default()
    }
    .write(&mut op);
    kv.want(Wanted {
        notices: true,
        ..Wanted::default()
    });
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(level::LATEST);
    let result = kv.apply(&context, &op);
    let local = kv.take_events().into_iter().map(|event| match event {
        Event::Result { bytes, .. } => bytes.len(),
        _ => 0,
    });
    result.len() + local.sum::<usize>()
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// Every key of the shapes, with elements of which one is long.
fn store() -> Kv {
    let (mut kv, long) = (Kv::default(), "7".repeat(30_000));
    for number in 0..3 {
        for element in ["a", "b", "1", "2", &long] {
            let lines = [
                format!(
                    "append s{number} {}",
                    &element[..element
                        .len()
                        .min(if number == 1 { usize::MAX } else { 900 })]
                ),
                format!("hset h{number} {element} {long}"),
                format!("rpush l{number} {element} 1 2"),
                format!("sadd t{number} {element}"),
                format!("zadd z{number} 1 {element}"),
                format!("geoadd p{number} 1 1 {element}"),
                format!("pfadd u{number} {element}"),
                format!("xadd q{number} * f {element}"),
                format!("xgroup create q{number} g1 0"),
            ];
            lines
                .iter()
                .for_each(|line| _ = execute(&mut kv, &words(line)));
        }
    }
    kv
}

fn check(kv: &Kv, words: &[String]) {
    let (mut copy, used) = (kv.clone(), USED.load(Relaxed));
    PEAK.store(used, Relaxed);
    let reply = execute(&mut copy, words);
    let taken = PEAK.load(Relaxed) - used;
    let stored = copy.used_bytes().saturating_sub(kv.used_bytes()) as usize;
    let asked: usize = words.iter().map(|word| word.len() + 16).sum();
    let start: Vec<_> = words
        .iter()
        .take(9)
        .map(|word| &word[..word.len().min(24)])
        .collect();
    // LCS needs a bit for each pair of bytes, and its steps bound those.
    let table = if words[0] == "lcs" { 128 << 20 } else { 0 };
    let allowed = SLACK + table + 2 * reply + 3 * stored + 16 * asked;
    assert!(
        taken <= allowed,
        "{start:?} took {taken} bytes, for a reply of {reply} and to store {stored}"
    );
}

#[test]
fn no_command_takes_much_more_memory_than_it_returns_and_stores() {
    let _alone = alone();
    let (mut kv, mut random) = (store(), Random(SplitMix64(1)));
    let mut workload = Workload::new(0, 0);
    for shape in all_shapes() {
        for _ in 0..electrode_testkit::cases(30) {
            let mut call = workload.call_of(shape);
            let places: Vec<_> = (1..call.len())
                .filter(|at| call[*at].parse::<f64>().is_ok())
                .collect();
            if random.below(4) == 0 && call.len() > 1 {
                // The same keys, fields or options many times.
                let tail = call[call.len() - 1 - random.below(2.min(call.len() - 1))..].to_vec();
                let bytes: usize = tail.iter().map(String::len).sum();
                (0..20_000.min((1 << 20) / (1 + bytes))).for_each(|_| call.extend(tail.clone()));
            } else if !places.is_empty() {
                for _ in 0..=random.below(2) {
                    EXTREMES[random.below(EXTREMES.len())]
                        .clone_into(&mut call[places[random.below(places.len())]]);
                }
            }
            check(&kv, &call);
        }
    }
    execute(&mut kv, &words(&format!("rpush many{}", " 1".repeat(3000))));
    for line in [
        "srandmember t0 -67000000".to_owned(),
        "srandmember t0 -33000000".to_owned(),
        "hrandfield h0 -33000000 withvalues".to_owned(),
        "zrandmember z0 -33000000".to_owned(),
        format!("mget{}", " s1".repeat(20_000)),
        format!("sort many{}", " get #".repeat(12_000)),
        format!("sort many{}", " get s*".repeat(20)),
        format!("sort many store l0{}", " get s*".repeat(20)),
        format!("sort many store l0{}", " get #".repeat(8000)),
    ] {
        check(&kv, &words(&line));
    }
}

#[test]
fn no_read_leaves_a_copy_of_a_string_in_chunks() {
    const BYTES: usize = 200_000;
    let (_alone, mut kv) = (alone(), Kv::default());
    execute(&mut kv, &words(&format!("setrange s1 {BYTES} x")));
    execute(&mut kv, &words("rpush l 1 1"));
    let (key, prefix, expected, used) = (b"s1", b"s", None, USED.load(Relaxed));
    for read in [
        KvOp::Get { key },
        KvOp::Scan {
            prefix,
            after: None,
            limit: 9,
        },
        KvOp::Changes {
            prefix,
            after: Some(0),
        },
    ] {
        assert!(kv.read(&read.encode()).unwrap().len() > BYTES);
    }
    assert!(execute(&mut kv, &words("sort l by s* alpha get s*")) > 2 * BYTES);
    let swap = KvOp::CompareAndSwap {
        key,
        expected,
        new: b"",
    };
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(level::LATEST);
    assert!(kv.apply(&context, &swap.encode()).len() > BYTES);
    let txn = KvTxn {
        compares: vec![Compare { key, expected }],
        success: vec![swap],
        failure: Vec::new(),
    };
    kv.apply(&context, &txn.encode());
    assert!(USED.load(Relaxed) < used + BYTES / 2);
}

#[test]
fn a_string_in_chunks_takes_little_more_than_its_bytes_with_their_size_classes() {
    const BYTES: usize = 4 << 20;
    let _alone = alone();
    let mut kv = Kv::default();
    let before = taken();
    // One string is split into chunks, and the other grows by them.
    execute(&mut kv, &words(&format!("set a {}", "x".repeat(BYTES))));
    execute(&mut kv, &words(&format!("setbit a {} 1", 8 * BYTES)));
    for _ in 0..BYTES / 10_000 {
        execute(&mut kv, &words(&format!("append b {}", "x".repeat(10_000))));
    }
    let grown = taken() - before;
    assert!(
        (2 * BYTES - 10_000..2 * BYTES * 11 / 10).contains(&grown),
        "{grown}"
    );
}
