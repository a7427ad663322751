//! The log alone decides: what an op does and returns depends on nothing but the ops before it.
//!
//! Three stores get the same random ops. One runs on. One is saved, and restored under another quota,
//! before many ops. One runs each op on a working copy, as the primary runs scripts, and then executes
//! the effects; it also reloads its collections. After every op their replies, step counts and digests are equal. A loaded store takes no more memory than the
//! one that was saved.
//!
//! `TWIN_SEED` runs one seed, and `TWIN_SECONDS` runs seeds from that one on for so long.

use std::time::{Duration, Instant};

use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{
    self, Commands, Header, Kind, LOCAL_RESULT, Marks, Outcome, Results, Unit,
};
use electrode_store::command::Flags;
use electrode_store::commands::find;
use electrode_store::pipeline::{Asker, Pipeline};
use electrode_store::watch::{Event, Wanted};
use electrode_store::{Kv, Reload, Stage, Voter, level, settings};
use electrode_test_commands::{PAYLOAD_OF, Random, SHAPES, VALKEY_9_SHAPES, Workload};
use electrode_vr::{
    ClientId, Context, OpNumber, Pieces as _, SplitMix64, StateMachine as _, UnixTime,
};

type Call = Vec<Vec<u8>>;
type Verdict<T = ()> = Result<T, String>;

/// A load divides the rows into other leaves, whose size classes may add this fraction and these bytes.
const LEAVES: (u64, u64) = (16, 4096);

struct Twins {
    random: Random,
    context: Context,
    live: Kv,
    restored: Kv,
    staged: Kv,
    /// Whether the state has a measurement of memory, so the data get more of the limit.
    is_measured: bool,
}

fn list(calls: &[Call]) -> Commands {
    let mut commands = Commands::default();
    for call in calls {
        commands.push(&call.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    commands
}

fn shown(call: &Call) -> String {
    let words = call
        .iter()
        .take(9)
        .map(|word| word[..word.len().min(24)].escape_ascii().to_string());
    words.collect::<Vec<_>>().join(" ")
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Verdict {
    holds.ok_or_else(what)
}

/// Names the first call whose answers differ.
fn same_answers(calls: &[Call], [one, other]: [&[u8]; 2], between: &str) -> Verdict {
    require(one == other, || {
        let (mut one, mut other) = (Answers::new(one), Answers::new(other));
        let call = calls
            .iter()
            .find(|_| one.next_command() != other.next_command());
        format!(
            "{}: the replies differ between {between}",
            call.map_or(String::new(), shown)
        )
    })
}

fn bytes(kv: &Kv) -> Vec<u8> {
    kv.piece(0, usize::MAX >> 1)
}

/// Executes an op, in parts if it needs them, and returns its whole result.
fn apply(kv: &mut Kv, context: &Context, ops: &[Vec<u8>], wanted: Wanted) -> Vec<u8> {
    kv.want(Wanted {
        notices: true,
        ..wanted
    });
    let (mut named, mut expired) = (std::collections::HashSet::new(), Vec::new());
    let names_all = ops
        .iter()
        .all(|op| kv.keys(op, &mut |key| named.extend([key.to_vec()])));
    let result = ops.iter().fold(Vec::new(), |_, op| kv.apply(context, op));
    let local = kv.take_events().into_iter().find_map(|event| match event {
        Event::Result { bytes, .. } => Some(bytes),
        // Reads at a backup rely on this (docs/internals/reads.md, invariant 5).
        Event::Changed { event, key, .. } if names_all && !named.contains(&key) => {
            // A hash goes with its last field.
            let is_expiry = event.ends_with("expired") || event == "del" && expired.contains(&key);
            expired.push(key.clone());
            assert!(
                is_expiry,
                "{event} of {}, which wasn't named",
                key.escape_ascii()
            );
            None
        }
        Event::Flushed { .. } if names_all => panic!("a flush names its keys"),
        _ => None,
    });
    local.filter(|_| result == LOCAL_RESULT).unwrap_or(result)
}

fn executed(result: &[u8]) -> Option<(usize, &[u8])> {
    match Results::decode(result)?.next()? {
        Outcome::Executed { commands, answers } => Some((commands as usize, answers)),
        _ => None,
    }
}

/// Runs calls on a working copy, within small limits if it can. Returns the copy, the answers, and the
/// steps after each call.
fn stage(
    kv: &Kv,
    context: &Context,
    seed: u64,
    unit: &Unit<'_>,
    calls: &[Call],
) -> (Stage, Vec<u8>, Vec<usize>) {
    let attempt = |long| {
        let (mut stage, mut answers, mut steps) =
            (kv.stage(context, seed, long), Vec::new(), Vec::new());
        assert!(stage.begin_unit(unit), "the quota has let it pass");
        for call in calls {
            stage.begin_command(false);
            answers.extend(stage.call(&call.iter().map(Vec::as_slice).collect::<Vec<_>>()));
            steps.push(stage.steps());
        }
        (stage, answers, steps)
    };
    Some(attempt(false))
        .filter(|run| !run.0.is_exceeded())
        .unwrap_or_else(|| attempt(true))
}

impl Twins {
    fn new(seed: u64, level: u32) -> Twins {
        Twins {
            random: Random(SplitMix64(!seed)),
            context: Context::new(OpNumber(0), ClientId(1), UnixTime(1_800_000_000_000))
                .at_level(level),
            live: Kv::default(),
            restored: Kv::default(),
            staged: Kv::default(),
            is_measured: false,
        }
    }

    /// Gives all three the same op. Returns its result.
    fn apply_to_all(&mut self, ops: &[Vec<u8>]) -> Verdict<Vec<u8>> {
        let result = apply(&mut self.live, &self.context, ops, Wanted::default());
        for kv in [&mut self.restored, &mut self.staged] {
            let other = apply(kv, &self.context, ops, Wanted::ALL);
            require(other == result, || {
                format!("results of an op of kind {} differ", ops[0][0])
            })?;
        }
        Ok(result)
    }

    fn restore(&mut self) -> Verdict {
        let (mut snapshot, saved) = (Kv::default(), bytes(&self.restored));
        for piece in saved.chunks(1 + saved.len() / 3) {
            snapshot.add(piece).unwrap();
        }
        self.restored = match self.live.settings_version() {
            Some(_) => Kv::with_quota(self.random.below(5000) as u64),
            None => Kv::default(),
        };
        self.restored.restore(snapshot).unwrap();
        let (saved, loaded) = (self.live.allocated_bytes(), self.restored.allocated_bytes());

        require(loaded <= saved + saved / LEAVES.0 + LEAVES.1, || {
            format!("{saved} bytes are loaded as {loaded}")
        })
    }

    /// Stores another quota and policy, as an admin request does.
    fn configure(&mut self) -> Verdict {
        let used = self.live.used_bytes();
        let quota = [0, 0, used / 2, used, used + 100, 2 * used][self.random.below(6)].to_string();
        let policy = ["noeviction", "allkeys-lru", "volatile-ttl"][self.random.below(3)];
        // The limit at which the present footprint is reached.
        let part = if self.is_measured { 6 } else { 5 };
        let reached = (self.live.footprint() + (16 << 20)) / (part - 1) * part;
        let memory = [0, 0, 0, reached - 300, reached + 300][self.random.below(5)].to_string();
        let mut stage = self.live.stage(&self.context, 0, false);
        for (name, value) in [
            (settings::QUOTA, &*quota),
            (settings::POLICY, policy),
            (settings::MEMORY_LIMIT, &*memory),
            (
                settings::DISK_FULL,
                if self.random.below(10) == 0 {
                    "yes"
                } else {
                    "no"
                },
            ),
            (settings::SINCE, "1"),
        ] {
            stage.call_internal(&[b"hset", settings::KEY, name.as_bytes(), value.as_bytes()]);
        }
        let ops = stage.into_ops(self.header(Marks::empty()), b"");
        self.apply_to_all(&ops).map(drop)
    }

    /// One of the three reports its memory, in either role.
    fn measure(&mut self) -> Verdict {
        let index = self.random.below(3);
        let backups = self.random.below(8) as u16;
        let primary = Voter::Primary {
            index: index as u8,
            quorum: 2,
            backups: backups & !(1 << index),
        };
        let voter = [primary, Voter::Backup(index as u8)][self.random.below(2)];
        let store = [&self.live, &self.restored, &self.staged][index];
        if let Some(measurement) = store.measurement(voter) {
            self.apply_to_all(&[measurement.op(0)])?;
            self.is_measured = true;
        }
        Ok(())
    }

    fn header(&mut self, marks: Marks) -> Header {
        Header {
            kind: Kind::Batch,
            marks,
            seed: self.random.0.next(),
        }
    }

    /// The bytes of a word. A key's payload comes from the store.
    fn word(&self, word: String) -> Vec<u8> {
        let Some(key) = word.strip_prefix(PAYLOAD_OF) else {
            return word.into_bytes();
        };
        let mut stage = self.live.stage(&self.context, 0, true);
        match Answers::new(stage.call(&[b"dump", key.as_bytes()])).next() {
            Some(Answer::Bulk(payload)) => payload.to_vec(),
            _ => Vec::new(),
        }
    }

    /// Executes calls as a native client's pipeline.
    fn run_pipeline(&mut self, calls: &[Call]) -> Verdict {
        let mut pipeline = Pipeline::new(Asker {
            time: 0,
            seed: self.random.0.next(),
        });
        let _ = calls.iter().all(|call| pipeline.push(call));
        let result = self.apply_to_all(&[pipeline.encode()]);
        result
            .map(drop)
            .map_err(|why| format!("{}: {why}", shown(&calls[0])))
    }

    /// Executes the first calls as a batch. Returns how many have been answered.
    fn run_batch(&mut self, calls: &[Call], atomic: bool, marks: Marks) -> Verdict<usize> {
        let (header, commands, context) = (self.header(marks), list(calls), self.context);
        let unit = Unit {
            atomic,
            commands: commands.list(),
            ..Unit::default()
        };
        let mut op = header.encode().to_vec();
        unit.write(&mut op);
        let (ops, before) = (batch::parts(op), self.restored.clone());
        let result = apply(&mut self.live, &context, &ops, Wanted::default());
        let twin = apply(&mut self.restored, &context, &ops, Wanted::ALL);
        let [answers, of_twin] = [&result, &twin].map(|it| executed(it).unwrap_or_default().1);
        same_answers(calls, [answers, of_twin], "a store and its restored twin")?;
        require(result == twin, || {
            format!("{}: the outcomes differ after a restore", shown(&calls[0]))
        })?;
        let Some((count, _)) = executed(&result).filter(|_| ops.len() == 1) else {
            require(
                apply(&mut self.staged, &context, &ops, Wanted::ALL) == result,
                || "the outcomes differ".into(),
            )?;
            return match Results::decode(&result).and_then(|mut it| it.next()) {
                Some(Outcome::Long) => self.run_batch(calls, atomic, Marks::LONG),
                Some(Outcome::Executed { commands, .. }) => Ok(commands as usize),
                _ => Ok(if atomic { calls.len() } else { 1 }),
            };
        };
        let calls = &calls[..count];
        let (copy, of_copy, steps) = stage(&self.staged, &context, header.seed, &unit, calls);
        let (_, _, of_twin) = stage(&before, &context, header.seed, &unit, calls);
        let differs = calls
            .iter()
            .zip(steps.iter().zip(&of_twin))
            .find(|(_, steps)| steps.0 != steps.1);
        differs.map_or(Ok(()), |(call, steps)| {
            Err(format!("{}: the steps differ: {steps:?}", shown(call)))
        })?;
        // Below level 3 these differ by design; the effects still have to make what the copy was.
        let is_fixed = context.level >= level::SETTINGS;
        // Only a command outside a transaction or a script says where its wait begins.
        let waits = calls.iter().flatten().any(|word| word == b"block");
        if is_fixed && !waits {
            same_answers(calls, [answers, &of_copy], "an op and a working copy")?;
        }
        let (expected, effects) = (copy.snapshot(), copy.into_ops(header, b""));
        apply(&mut self.staged, &context, &effects, Wanted::default());
        // Parts pass through the store, and count as changes.
        let is_same = effects.len() > 1 || self.staged.digest() == expected.digest();
        let last = || calls.iter().map(shown).collect::<Vec<_>>().join("; ");
        require(is_same, || {
            format!("{}: the effects differ from the working copy", last())
        })?;
        if effects.len() > 1 || !is_fixed {
            self.staged = self.live.clone();
        }
        self.read_locally(&unit, calls, header.seed, answers)?;
        Ok(count)
    }

    /// One replica answers reads as the log would.
    fn read_locally(&self, unit: &Unit<'_>, calls: &[Call], seed: u64, answers: &[u8]) -> Verdict {
        let reads =
            |call: &Call| find(&call[0]).is_some_and(|it| it.flags.contains(Flags::READONLY));
        if self.context.level < level::LATEST || !calls.iter().all(reads) {
            return Ok(());
        }
        let (commands, mut buffer) = (list(calls), Vec::new());
        let unit = Unit {
            commands: commands.list(),
            ..*unit
        };
        let index = self.live.read_index(self.context.elapsed);
        match self.live.read_unit(&unit, (index, seed, true), &mut buffer) {
            Outcome::Executed { answers: local, .. } => {
                same_answers(calls, [answers, local], "an op and a local read")
            }
            // Keys that have expired wait for the next ops.
            outcome => require(outcome == Outcome::Overdue, || {
                format!("a local read ends with {outcome:?}")
            }),
        }
    }

    fn compare(&self, whole: bool) -> Verdict {
        for (kv, name) in [(&self.restored, "restored"), (&self.staged, "staged")] {
            require(kv.digest() == self.live.digest(), || {
                format!("the digest of the {name} store differs")
            })?;
            let counts = |kv: &Kv| (kv.footprint(), kv.most_footprint());
            require(counts(kv) == counts(&self.live), || {
                format!("the footprint of the {name} store differs")
            })?;
            require(!whole || bytes(kv) == bytes(&self.live), || {
                format!("the snapshot of the {name} store differs")
            })?;
        }
        Ok(())
    }

    fn step(&mut self, workload: &mut Workload) -> Verdict {
        self.context.op.0 += 1;
        self.context.time.0 += [0, 1, 9][self.random.below(3)];
        self.context.elapsed = self.context.time.0;
        // Saving a large store takes long.
        if self.random.below(2 + self.live.length() as usize / 40_000) == 0 {
            self.compare(true)?;
            self.restore()?;
        }
        if self.context.level >= level::SETTINGS && self.random.below(40) == 0 {
            self.configure()?;
        }
        if self.context.level >= level::MEASURED && self.random.below(4) == 0 {
            self.measure()?;
        }
        if self.random.below(8) == 0 {
            let (mut reload, bytes) = (Reload::default(), self.random.below(20_000));
            while !self.staged.reload(&mut reload, bytes) {}
        }
        if let Some(op) = self.live.eviction_op(self.random.0.next()) {
            self.apply_to_all(&[op])?;
        }
        let calls = (0..[1, 1, 3, 12][self.random.below(4)]).flat_map(|_| workload.calls());
        let calls: Vec<Call> = calls
            .map(|call| call.into_iter().map(|it| self.word(it)).collect())
            .collect();
        match self.random.below(10) {
            0 => self.run_pipeline(&calls)?,
            way => {
                let mut rest = &calls[..];
                while !rest.is_empty() {
                    let count = self.run_batch(rest, way < 3, Marks::empty())?;
                    self.compare(false)
                        .map_err(|why| format!("{}: {why}", shown(&rest[0])))?;
                    rest = &rest[count..];
                }
            }
        }
        self.compare(false)
    }
}

/// Runs a seed at a level.
fn run(seed: u64, level: u32) -> Verdict {
    let (most_bytes, steps) = match seed % 100 {
        99 if seed % 1000 == 999 => (17 << 20, 25),
        7 | 32 | 57 | 82 => (3 << 20, 25),
        rest if rest % 5 == 3 => (64 << 10, 60),
        _ => (9 << 10, 150),
    };
    let mut workload = Workload::new(seed, most_bytes);
    let mut twins = Twins::new(seed, level);
    let done = (0..steps).try_for_each(|_| twins.step(&mut workload));
    done.and_then(|()| twins.compare(true))
        .map_err(|why| format!("TWIN_SEED={seed}, op {}: {why}", twins.context.op))
}

fn asked(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap())
}

#[test]
fn a_store_its_restored_twin_and_its_staged_twin_agree() {
    let (first, begun) = (asked("TWIN_SEED"), Instant::now());
    let goes_on = |count: u64| match asked("TWIN_SECONDS") {
        Some(seconds) => begun.elapsed() < Duration::from_secs(seconds),
        None => count < first.map_or(electrode_testkit::cases(400), |_| 1),
    };
    let seeds = (0..)
        .take_while(|count| goes_on(*count))
        .map(|count| first.unwrap_or(0) + count);
    let verdicts = seeds.map(|seed| run(seed, level::LATEST).inspect_err(|why| println!("{why}")));
    let verdicts: Vec<_> = verdicts.collect();
    println!("{} seeds", verdicts.len());
    assert!(verdicts.iter().all(Result::is_ok));
}

/// A random run rarely meets a command with a value that exceeds the room of a short run.
#[test]
fn they_agree_on_every_command_for_values_of_megabytes() {
    let makers = [
        ("$h", "hset KEY VALUE 1"),
        ("$l", "rpush KEY VALUE"),
        ("$t", "sadd KEY VALUE"),
        ("$z", "zadd KEY 1 VALUE"),
        ("$q", "xadd KEY * f VALUE"),
    ];
    let mut faults = Vec::new();
    for ((class, maker), level) in makers
        .into_iter()
        .flat_map(|it| [(it, level::BATCHES), (it, level::LATEST)])
    {
        let mut full = Twins::new(0, level);
        for key in (0..3).map(|number| format!("{}{number}", &class[1..])) {
            let values = (0..12).map(|number| format!("{number}{}", "v".repeat(100_000)));
            let adds = values.map(|value| maker.replace("KEY", &key).replace("VALUE", &value));
            let groups = ["g1", "g2"].map(|group| format!("xgroup create {key} {group} 0"));
            for line in adds.chain(groups) {
                let call = line.split(' ').map(Vec::from).collect();
                full.run_batch(&[call], false, Marks::empty()).unwrap();
            }
        }
        let mut workload = Workload::new(0, 9 << 10);
        let shapes = SHAPES.lines().chain(VALKEY_9_SHAPES.lines());
        let shapes = shapes.filter(|shape| shape.contains(class));
        for shape in shapes.flat_map(|shape| [shape; 3]) {
            let mut twins = Twins {
                context: full.context,
                live: full.live.clone(),
                restored: full.restored.clone(),
                staged: full.staged.clone(),
                ..Twins::new(0, level)
            };
            let call = workload
                .call_of(shape)
                .into_iter()
                .map(|it| twins.word(it))
                .collect();
            let done = twins.run_batch(&[call], false, Marks::empty());
            faults.extend(done.and_then(|_| twins.compare(false)).err());
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// That level is fixed, with its faults. The server keeps them out of the log.
#[test]
fn at_level_2_they_differ_only_in_sscan_and_zscan() {
    let faults =
        (0..electrode_testkit::cases(200)).filter_map(|seed| run(seed, level::BATCHES).err());
    // A native pipeline is named by its first command.
    let faults: Vec<String> = faults.filter(|why| !why.contains("of kind 4")).collect();
    let is_scan = |why: &String| why.contains(": sscan ") || why.contains(": zscan ");
    assert!(faults.iter().all(is_scan), "{faults:#?}");
    let found =
        |name| (0..2000).any(|seed| run(seed, level::BATCHES).is_err_and(|why| why.contains(name)));
    assert!(!electrode_testkit::is_full() || found(": sscan "));
}

/// A saved page may have passed its limit by any one element, and a load adds the elements in another order.
#[test]
fn collections_near_the_limit_of_a_page_are_no_larger_after_a_load() {
    let mut faults = Vec::new();
    for (line, usual, counts, longest) in [
        ("zadd K 0 E", 100, 60..120, 4000),
        ("sadd K E", 100, 18..42, 4000),
        ("sadd K E", 9, 380..440, 4000),
        ("lpush K E", 100, 18..42, 4000),
        ("lpush K E", 9, 380..440, 4000),
        ("hset K N E", 100, 18..42, 4000),
        ("hsetex K ex 100 fields 1 N E", 200, 8..24, 4000),
        ("hsetex K ex 100 fields 1 E N", 70, 20..31, 255),
    ] {
        for last in [longest / 20, longest / 4, longest] {
            let mut store = crate::support::Store::default();
            for key in 0..60 {
                let count = counts.start + key % counts.len();
                for (at, length) in std::iter::repeat_n(usual, count).chain([last]).enumerate() {
                    let line = (line.replace('K', &key.to_string()))
                        .replace('N', &at.to_string())
                        .replace('E', &format!("{:x>length$}", key * 1000 + at));
                    store.run(&line.split(' ').collect::<Vec<_>>());
                }
            }
            let mut twins = Twins::new(0, level::LATEST);
            (twins.live, twins.restored) = (store.kv.clone(), store.kv);
            let fault = twins.restore().err();
            faults.extend(fault.map(|why| format!("{line}, {usual} and {last}: {why}")));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
