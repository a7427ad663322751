//! The threads on which a typed state is serialized, and the requests that serialize it.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use electrode::testing::Group;
use electrode::typed::Application;
use electrode::typed::blocking::Client;
use electrode::{Context, Durability, Replica};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::TIMEOUT;

/// The tests, which run in parallel.
const SERVES: usize = 0;
const MIXED: usize = 1;
const MONITORED: usize = 2;

/// For each test, the threads that have serialized or deserialized a state, and a gate at which they wait.
static THREADS: [Mutex<Vec<String>>; 3] = [const { Mutex::new(Vec::new()) }; 3];
static GATES: [RwLock<()>; 3] = [const { RwLock::new(()) }; 3];

/// A field that notes its thread.
#[derive(Clone, Default)]
struct Probe<const TEST: usize>;

impl<const TEST: usize> Probe<TEST> {
    fn pass() {
        let name = thread::current().name().unwrap_or_default().to_owned();
        THREADS[TEST].lock().unwrap().push(name);
        drop(GATES[TEST].read());
    }

    fn passes() -> usize {
        THREADS[TEST].lock().unwrap().len()
    }
}

impl<const TEST: usize> Serialize for Probe<TEST> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::pass();
        serializer.serialize_unit()
    }
}

impl<'de, const TEST: usize> Deserialize<'de> for Probe<TEST> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::pass();
        <()>::deserialize(deserializer).map(|()| Probe)
    }
}

/// A command adds a page of so many bytes, and returns the number of pages.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Book<const TEST: usize>(Probe<TEST>, BTreeMap<u64, Arc<str>>);

impl<const TEST: usize> Application for Book<TEST> {
    const NAME: &str = "book";
    type Command = usize;
    type Output = usize;
    type Query = ();
    type Answer = usize;

    fn apply(&mut self, context: &Context, length: usize) -> usize {
        let page = context
            .op
            .0
            .to_string()
            .chars()
            .cycle()
            .take(length)
            .collect::<String>();
        self.1.insert(context.op.0, page.into());
        self.1.len()
    }

    fn query(&self, (): ()) -> usize {
        self.1.values().map(|page| page.len()).sum()
    }
}

#[track_caller]
fn wait_until(mut is_met: impl FnMut() -> bool) {
    let until = Instant::now() + TIMEOUT;
    while !is_met() {
        assert!(Instant::now() < until, "timed out");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Waits until all replicas show the same digest of a state of so many bytes at least.
#[track_caller]
fn wait_for_equal_states(group: &Group, bytes: u64) {
    wait_until(|| {
        let answers = electrode::status(group.config(), Duration::from_secs(1)).unwrap();
        let reports = answers
            .iter()
            .filter_map(|answer| answer.report.as_ref().ok());
        let digests: Vec<_> = reports
            .filter(|report| report.state_bytes >= bytes && !report.state_digest.is_empty())
            .map(|report| (report.commit, &report.state_digest))
            .collect();
        digests == vec![*digests.first().unwrap_or(&(0, &String::new())); answers.len()]
    });
}

#[test]
fn a_group_serves_while_its_state_is_serialized_and_transfers_it_on_other_threads() {
    let replica = || Replica::typed(Book::<SERVES>::default()).background_snapshots();
    let group = Group::start(3, replica).unwrap();
    let client = Client::<Book<SERVES>>::from(group.client().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup");
    assert_eq!(client.execute(700_000), Ok(1));

    let gate = GATES[SERVES].write().unwrap();
    let passes = Probe::<SERVES>::passes();
    thread::scope(|scope| {
        let admin = group.admin().unwrap();
        let backup = &backup;
        scope.spawn(move || admin.backup(backup).unwrap());
        wait_until(|| Probe::<SERVES>::passes() > passes);
        assert_eq!(client.execute(0), Ok(2));
        drop(gate);
    });
    drop(group);
    // A start decodes its file before the replica serves.
    let mut group = Group::restore(3, &backup, replica).unwrap();
    THREADS[SERVES].lock().unwrap().clear();

    // The log of a restored group doesn't reach back, so this replica needs a snapshot.
    let client = Client::<Book<SERVES>>::from(group.client().unwrap());
    client.execute(5).unwrap();
    let learner = group.add_learner().unwrap();
    group.admin().unwrap().promote(learner).unwrap();
    wait_for_equal_states(&group, 700_000);
    assert_eq!(client.query(()), Ok(700_005));
    let threads = THREADS[SERVES].lock().unwrap().clone();
    let is_replica = |name: &String| name.starts_with("replica");
    assert!(
        !threads.is_empty() && !threads.iter().any(is_replica),
        "{threads:?}"
    );
}

#[test]
fn replicas_with_and_without_it_have_the_same_digests_and_read_each_others_checkpoints() {
    let plain = || Replica::typed(Book::<MIXED>::default()).durability(Durability::Disk);
    let mut group = Group::start(3, move || plain().background_snapshots()).unwrap();
    let client = electrode::typed::Client::<Book<MIXED>>::connect(group.config()).unwrap();
    let client = client.with_deadline(TIMEOUT);
    electrode::store::block_on(client.execute(600_000)).unwrap();
    // A checkpoint follows 16,384 ops.
    let has_checkpoint = |index| {
        let files = std::fs::read_dir(group.state_dir(index).join("log")).unwrap();
        let mut names = files.flatten().map(|file| file.file_name());
        names.any(|name| name.to_string_lossy().starts_with("checkpoint-"))
    };
    wait_until(|| {
        let writes: Vec<_> = (0..2048).map(|_| client.execute(0)).collect();
        for write in writes {
            electrode::store::block_on(write).unwrap();
        }
        has_checkpoint(0) && has_checkpoint(1)
    });
    group.primary().unwrap();
    group.restart(0).unwrap();
    group.primary().unwrap();
    group.deploy(plain);
    group.restart(1).unwrap();
    wait_for_equal_states(&group, 600_000);
}

#[test]
fn health_checks_and_metrics_do_not_serialize_a_plain_state_of_a_megabyte() {
    let address = Arc::new(Mutex::new(None));
    let latest = Arc::clone(&address);
    let replica = move || {
        // No other test has this host, so the port stays free.
        let free = TcpListener::bind("127.109.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        *latest.lock().unwrap() = Some(free);
        Replica::typed(Book::<MONITORED>::default()).metrics(free)
    };
    let group = Group::start(3, replica).unwrap();
    let client = Client::<Book<MONITORED>>::from(group.client().unwrap());
    client.execute(1 << 20).unwrap();
    let address = address.lock().unwrap().unwrap();
    let get = |path: &str| {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    // The replicas serialize their states to compare them, so one round without any is the proof.
    wait_until(|| {
        let passes = Probe::<MONITORED>::passes();
        let [_, _, metrics] = ["/readyz", "/healthz", "/metrics"].map(get);
        let has_length = metrics.contains("\nelectrode_state_bytes 1048");
        has_length && Probe::<MONITORED>::passes() == passes
    });
}
