//! No poll of the Redis server and no op exceeds a bound on its work, whatever 10,000 clients do together and whatever
//! faults the seed has (docs/internals/redis-port.md, "Bounded steps").

mod work;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use electrode_driver::{Interest, Local};
use electrode_redis_server::net::memory::{Sockets, Stream};
use electrode_redis_server::{Machine, RedisServer, Settings, Workers};
use electrode_sim::{Failure, Port, Programs, Service, Started, Store, run_service};
use electrode_store::batch::{Commands, Header, Kind, Marks, Unit};
use electrode_store::{Kv, level};
use electrode_vr::{ClientId, Context, OpNumber, StateMachine, Time, UnixTime};

use super::observed::{Apply, Observed, Observer};
use super::{Counts, MS, flags_of, run_seeds};

const BOUND: u64 = 5 * MS;
const CLIENTS: usize = 10_000;

/// As many as a real listener accepts at a time.
const ACCEPTED: usize = 64;

/// What each client sends, with its number for `#`. Then another client sends the trigger, so many times, until the
/// first one has received the result.
struct Load {
    name: &'static str,
    commands: &'static str,
    trigger: (&'static str, usize),
    result: &'static str,
}

const LOADS: [Load; 5] = [
    Load {
        name: "subscribers",
        commands: "subscribe all a# b#\r\n",
        trigger: ("publish all news\r\n", 16),
        result: "news",
    },
    Load {
        name: "waiters",
        commands: "blpop a# b# c# d# 0\r\n",
        trigger: ("flushall\r\nrpush a0 job\r\n", 1),
        result: "job",
    },
    Load {
        name: "readers",
        commands: "xread block 0 streams s 0\r\n",
        trigger: ("xadd s * entry 1\r\n", 1),
        result: "entry",
    },
    Load {
        name: "trackers",
        commands: "hello 3\r\nclient tracking on\r\nmget a# b# c# d#\r\n",
        trigger: ("flushall\r\n", 1),
        result: "invalidate",
    },
    Load {
        name: "writers",
        commands: "set a# 1 px 100\r\nsubscribe __keyspace@0__:a#\r\n",
        trigger: (
            "config set notify-keyspace-events KA\r\nset a0 1 px 1\r\n",
            1,
        ),
        result: "expired",
    },
];

#[derive(Debug, Default)]
struct Crowd {
    seed: usize,
    servers: BTreeMap<usize, Sockets>,
    /// Each attempt has its own replica, and ends with the result or with a closed connection.
    attempts: usize,
    clients: Vec<Stream>,
    trigger: Option<Stream>,
    trigger_at: u64,
    counts: Counts,
    /// The most work so far, and what did it.
    longest: (u64, &'static str),
}

impl Crowd {
    fn load(&self) -> &'static Load {
        &LOADS[self.seed % LOADS.len()]
    }

    /// Returns whether an attempt has had its result.
    fn tick(&mut self, now: u64) -> bool {
        let (load, nth) = (self.load(), self.seed + self.attempts);
        let server = self.servers.values().nth(nth % self.servers.len().max(1));
        let Some(server) = server.cloned().filter(|_| self.counts.is_empty()) else {
            return !self.counts.is_empty();
        };
        let first = self.clients.first();
        let output = String::from_utf8(first.map(Stream::take).unwrap_or_default()).unwrap();
        if self.trigger.is_some() && output.contains(load.result) {
            self.counts.insert(load.name, 1);
            self.clients.clear();
        } else if first.is_some_and(Stream::is_closed) || output.starts_with('-') {
            (self.clients, self.trigger) = (Vec::new(), None);
            self.attempts += 1;
        } else if self.clients.len() < CLIENTS && (first.is_none() || !server.is_ready()) {
            for number in (self.clients.len()..CLIENTS).take(ACCEPTED) {
                let client = server.connect(usize::MAX);
                client.send(load.commands.replace('#', &number.to_string()).as_bytes());
                self.clients.push(client);
            }
            self.trigger_at = now + 300 * MS;
        } else if self.clients.len() == CLIENTS && now >= self.trigger_at {
            let trigger = self.trigger.insert(server.connect(usize::MAX));
            trigger.send(load.trigger.0.repeat(load.trigger.1).as_bytes());
            self.trigger_at = now + 300 * MS;
        }
        false
    }
}

#[derive(Debug)]
struct Steps(RefCell<Crowd>);

impl Steps {
    fn measure<T>(&self, what: &'static str, step: impl FnOnce() -> T) -> T {
        let (start, result) = (work::now(), work::within(BOUND, step));
        let longest = &mut self.0.borrow_mut().longest;
        *longest = (work::now() - start, what).max(*longest);
        result
    }
}

impl Service for Steps {
    fn start(self: Rc<Self>, started: Started) -> (Store, Box<dyn Port>) {
        let machine =
            Machine::new(Kv::default(), Workers::Simulated(3)).with_flags(flags_of(started));
        let entropy = [1, 2, 3].map(|bits| started.entropy.rotate_left(bits));
        let server = MeteredServer {
            front: RedisServer::new(Settings::default(), machine.clone(), entropy),
            sockets: Sockets::default(),
            busy_until: Time(0),
            steps: self.clone(),
        };
        (self.0.borrow_mut().servers).insert(started.replica, server.sockets.clone());
        (Observed::store(machine, self), Box::new(server))
    }

    fn tick(&self, now: u64, finishes: bool) -> bool {
        self.0.borrow_mut().tick(now) && finishes
    }

    fn on_clock_jump(&self) {}

    fn verdict(&self) -> Result<(), String> {
        let crowd = self.0.borrow();
        let ((time, what), name) = (crowd.longest, crowd.load().name);
        let text = format!("with {name}, {what} has worked for {} µs", time / 1000);
        println!("{text}");
        (time <= BOUND).then_some(()).ok_or(text)
    }
}

impl Observer for Rc<Steps> {
    fn around(&self, machine: &mut Machine, _: &Context, _: &[u8], apply: Apply<'_>) -> Vec<u8> {
        self.measure("an op", || apply(machine))
    }
}

/// A server whose clock advances with its work, so that its budgets apply.
struct MeteredServer {
    front: RedisServer,
    sockets: Sockets,
    busy_until: Time,
    steps: Rc<Steps>,
}

impl Drop for MeteredServer {
    fn drop(&mut self) {
        self.sockets.close_all();
    }
}

impl electrode_driver::LocalClient for MeteredServer {
    fn poll(&mut self, replica: Local<'_>) -> Interest {
        let (start, worked) = ((replica.clock)().max(self.busy_until), work::now());
        let mut clock = || start.plus(work::now() - worked);
        let mut replica = Local {
            clock: &mut clock,
            ..replica
        };
        let interest = self.steps.measure("a poll", || {
            self.front.poll(&mut replica, &mut self.sockets)
        });
        self.busy_until = clock();
        interest
    }

    fn deadline(&self) -> Option<Time> {
        self.front.deadline()
    }
}

impl Port for MeteredServer {
    fn is_ready(&self) -> bool {
        self.sockets.is_ready()
    }

    fn deliver(&mut self, from: SocketAddr, datagram: &[u8]) {
        self.sockets.deliver(from, datagram);
    }

    fn take_sent(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        self.sockets.take_sent()
    }
}

fn run(seed: u64, programs: &Rc<Programs>) -> Result<Counts, Failure> {
    let crowd = Crowd {
        seed: seed as usize,
        ..Crowd::default()
    };
    let (steps, trace) = (
        Rc::new(Steps(crowd.into())),
        std::env::var_os("TRACE").is_some(),
    );
    run_service(seed, ([level::LATEST; 2], trace), steps.clone(), programs)?;
    Ok(steps.0.take().counts)
}

#[test]
fn no_step_exceeds_its_bound_with_ten_thousand_clients() {
    run_seeds(5, run, &LOADS.map(|load| load.name));
}

#[test]
fn an_op_leaves_large_values_to_another_thread_however_they_end() {
    let apply = |store: &mut Kv, line: &str| {
        let mut commands = Commands::default();
        commands.push(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let (kind, marks) = (Kind::Batch, Marks::empty());
        let mut op = Header {
            kind,
            marks,
            seed: 1,
        }
        .encode()
        .to_vec();
        Unit {
            commands: commands.list(),
            ..Unit::default()
        }
        .write(&mut op);
        let (context, start) = (
            Context::new(OpNumber(1), ClientId(1), UnixTime(9)),
            work::now(),
        );
        store.apply(&context.at_level(level::LATEST), &op);
        work::now() - start
    };
    let members: Vec<_> = (0..2000).map(|number| format!("{number:0300}")).collect();
    let long = format!("set k {}", members[0]);
    for line in [
        "del k",
        "pexpireat k 1",
        "set k v",
        &long,
        "rename small k",
        "sunionstore k small",
    ] {
        let mut store = Kv::default();
        apply(&mut store, "sadd small a");
        let filling = apply(&mut store, &format!("sadd k {}", members.join(" ")));
        assert_eq!(store.describe(0, b"k"), Some(("set", members.len())));
        assert!(apply(&mut store, line) < filling / 20, "{line}");
        assert!(store.used_bytes() < 1000, "{line}");
    }
}
