//! Small disks that run full, by the clients' data and by another program, amid the other faults. No acknowledged write
//! is lost, no refused one is stored, and deleting the keys or adding space brings the group back.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use electrode_redis_server::Settings;
use electrode_redis_server::net::memory::Stream;
use electrode_sim::{
    Failure, Port, Programs, Random, Rule, Service, Started, Stepped, Store, Violation,
};

use super::replies::Reply;
use super::{Counts, MS, Shared};

/// What a test of many seeds has to have seen.
#[cfg(not(electrode_mutations))]
pub(super) const KINDS: [&str; 6] = [
    "added space",
    "deleted keys",
    "filled",
    "refused",
    "stored",
    "waited for room",
];

const WAY_BACK: Rule = Rule {
    name: "full disks lose nothing, and deleting keys or adding space ends the refusals",
    source: "docs/internals/storage.md, \"A full disk\"",
};

#[derive(Debug, Default)]
struct Servers(Rc<Shared>);

impl Service for Servers {
    fn start(self: Rc<Self>, started: Started) -> (Store, Box<dyn Port>) {
        self.0.start(started, 1 << 30, Settings::default())
    }

    fn tick(&self, now: u64, _: bool) -> bool {
        self.0.now.set(now);
        false
    }

    fn on_clock_jump(&self) {}

    fn verdict(&self) -> Result<(), String> {
        unreachable!("the run judges its clients")
    }
}

/// A connection, and the keys of its commands without a reply.
struct Connection {
    stream: Stream,
    input: Vec<u8>,
    waiting: VecDeque<u32>,
    since: u64,
}

impl Connection {
    fn reply(&mut self) -> Option<Reply> {
        self.input.extend(self.stream.take());
        let mut rest = &self.input[..];
        let reply = Reply::take(&mut rest)?;
        self.input = rest.to_vec();
        Some(reply)
    }
}

struct Run {
    seed: u64,
    group: Stepped,
    shared: Rc<Shared>,
    random: Random,
    now: u64,
    writers: [Option<Connection>; 3],
    /// The longest value, and the next key.
    longest: usize,
    next: u32,
    /// The keys that were stored, and those that were refused.
    is_stored: BTreeMap<u32, bool>,
    counts: Counts,
}

impl Run {
    fn fail(&self, text: &str) -> Failure {
        Failure {
            seed: self.seed,
            at: self.now,
            violation: Violation {
                rule: WAY_BACK,
                text: text.to_owned(),
            },
            state: format!("{:?}", self.group),
        }
    }

    fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }

    fn step(&mut self) -> Result<(), Failure> {
        self.now += MS;
        if self.group.waits_for_room() {
            self.count("waited for room");
        }
        self.group.run_until(self.now)
    }

    fn connect(&mut self) -> Option<Connection> {
        let fronts = self.shared.fronts.borrow();
        let sockets = fronts.values().nth(self.random.index(fronts.len()))?;
        Some(Connection {
            stream: sockets.connect(1 << 20),
            input: Vec::new(),
            waiting: VecDeque::new(),
            since: self.now,
        })
    }

    /// Each writer stores new keys, overwrites some, and goes on when it is refused.
    fn write(&mut self, ms: u64) -> Result<(), Failure> {
        for turn in 0..ms * 3 {
            let at = turn as usize % 3;
            if at == 0 {
                self.step()?;
            }
            let is_usable =
                |it: &Connection| !it.stream.is_closed() && self.now < it.since + 1000 * MS;
            let Some(mut writer) = self.writers[at]
                .take()
                .filter(is_usable)
                .or_else(|| self.connect())
            else {
                continue;
            };
            while let Some(reply) = writer.reply() {
                let key = writer.waiting.pop_front().expect("it was asked");
                writer.since = self.now;
                if reply == Reply::of("OK") {
                    self.count("stored");
                    self.is_stored.insert(key, true);
                } else if reply.is_error("MISCONF") {
                    self.count("refused");
                    self.is_stored.insert(key, false);
                }
            }
            if writer.waiting.len() < 2 && self.random.chance(400) {
                self.next += 1;
                let value = "v".repeat(1 + self.random.index(self.longest));
                let (key, name) = match self.random.chance(600) {
                    true => (self.next, format!("k{}", self.next)),
                    false => (0, "overwritten".to_owned()),
                };
                writer
                    .stream
                    .send(format!("set {name} {value}\r\n").as_bytes());
                writer.waiting.push_back(key);
            }
            self.writers[at] = Some(writer);
        }
        self.is_stored.remove(&0);
        Ok(())
    }

    /// Repeats a command, at any replica, until its reply is no error.
    fn insist(&mut self, line: &str) -> Result<Reply, Failure> {
        let (deadline, mut last) = (self.now + 15_000 * MS, None);
        while self.now < deadline {
            let mut connection = self.connect().expect("replicas have started");
            connection.stream.send(format!("{line}\r\n").as_bytes());
            for _ in 0..800 {
                self.step()?;
                match connection.reply() {
                    Some(error @ Reply::Error(_)) => last = Some(error),
                    Some(reply) => return Ok(reply),
                    None if connection.stream.is_closed() => {}
                    None => continue,
                }
                break;
            }
            (0..20).try_for_each(|_| self.step())?;
        }
        Err(self.fail(&format!("{line} gets {last:?}")))
    }

    /// Whether every replica serves within 10 s.
    fn all_come_back(&mut self) -> Result<bool, Failure> {
        let deadline = self.now + 10_000 * MS;
        while !self.group.all_serve() && self.now <= deadline {
            self.step()?;
        }
        Ok(self.group.all_serve())
    }

    fn check_keys(&mut self) -> Result<(), Failure> {
        let Reply::Array(keys) = self.insist("keys k*")? else {
            return Err(self.fail("KEYS gives no array"));
        };
        let is_wrong = |(key, is_stored): &(&u32, &bool)| {
            keys.contains(&Reply::of(format!("k{key}"))) != **is_stored
        };
        match self.is_stored.iter().find(is_wrong) {
            Some((key, true)) => Err(self.fail(&format!("the acknowledged key {key} is lost"))),
            Some((key, false)) => Err(self.fail(&format!("the refused key {key} is stored"))),
            None => Ok(()),
        }
    }
}

/// Runs a seed, and returns what has happened how often.
pub(crate) fn run(seed: u64, programs: &Rc<Programs>) -> Result<Counts, Failure> {
    let (mut random, servers) = (Random::new(seed ^ 0xf011), Rc::<Servers>::default());
    let capacity = random.pick(&[150_000, 250_000, 400_000]);
    let is_traced = std::env::var_os("TRACE").is_some();
    let mut run = Run {
        seed,
        shared: Rc::clone(&servers.0),
        group: Stepped::on_small_disks(seed, capacity, servers, programs, is_traced),
        longest: random.pick(&[200, 600]),
        random,
        now: 0,
        writers: Default::default(),
        next: 0,
        is_stored: BTreeMap::new(),
        counts: Counts::new(),
    };
    // Refusals need the group's level and its settings.
    run.insist("config set maxmemory-policy noeviction")?;
    let (has_other_program, has_faults) = (run.random.chance(500), run.random.chance(700));
    for _ in 0..8 {
        run.group.set_faulty(has_faults && run.random.chance(600));
        for node in (0..run.group.replicas()).filter(|_| has_other_program) {
            match run.random.below(8) {
                0 | 1 => {
                    run.count("filled");
                    run.group
                        .fill_disk(node, run.random.pick(&[0, 0, 1000, capacity / 20]));
                }
                2 => run.group.empty_disk(node),
                _ => {}
            }
        }
        run.write(300)?;
    }
    run.group.set_faulty(false);
    run.write(500)?;
    run.writers = Default::default();
    let adds_space = has_other_program || run.random.chance(300);
    if adds_space {
        run.count("added space");
        (0..run.group.replicas()).for_each(|node| run.group.enlarge_disk(node, 2 * capacity));
        run.check_keys()?;
    } else {
        run.count("deleted keys");
        run.check_keys()?;
        run.insist("flushall")?;
    }
    run.insist("set last value")?;
    if run.all_come_back()? {
        return Ok(run.counts);
    }
    // The group takes writes again. But a replica whose disk was already full can't log the deletion or write a
    // checkpoint, and needs space.
    let full = run.group.full_disks();
    if !adds_space && !full.is_empty() {
        run.count("added space after deleting keys");
        for node in full {
            run.group.enlarge_disk(node, 2 * capacity);
        }
        if run.all_come_back()? {
            return Ok(run.counts);
        }
    }
    Err(run.fail("a replica doesn't serve, or its disk stays low"))
}
