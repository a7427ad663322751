//! Scripts, and the lock of redis-py, which is made of some.

use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use electrode_lab::patience;
use redis::Commands;

use super::debian;
use super::harness::Group;

/// Takes a number from one key, and writes the next one to another.
const STEP: &str = "local n = tonumber(redis.call('get', KEYS[1]) or '0') redis.call('set', KEYS[1], n + ARGV[1]) return n";

/// Threads at both backups count under a lock. Its functions are tried, too.
const PYTHON: &str = r#"
import sys, threading, redis
clients = [redis.from_url(url) for url in sys.argv[1:]]

holders, turns, failures = [], [], []
threading.excepthook = failures.append

def count(client):
    while not client.exists("stop"):
        with client.lock("lock", timeout=60, sleep=0.001):
            holders.append(client)
            turns.append(int(client.get("number") or 0))
            client.set("number", turns[-1] + 1)
            assert len(holders) == 1
            holders.pop()

threads = [threading.Thread(target=count, args=[client]) for client in clients * 3]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
assert not failures, failures
assert turns == list(range(len(turns))), turns

mine, other = (client.lock("other", timeout=10) for client in clients)
assert mine.acquire() and not other.acquire(blocking=False)
assert mine.extend(50) and mine.reacquire() and mine.owned()
assert 0 < clients[1].pttl("other") <= 10000
other.local.token = b"not mine"
try:
    other.release()
    raise SystemExit("a stranger released the lock")
except redis.exceptions.LockNotOwnedError:
    pass
mine.release()
assert other.acquire(blocking=False)
print("held")
"#;

#[test]
fn scripts_at_all_replicas_take_effect_one_after_the_other() {
    let group = Group::start();
    let addresses = group.addresses;
    let threads: Vec<_> = (0..6)
        .map(|number| {
            thread::spawn(move || {
                let client = redis::Client::open(addresses.url(number % 3)).unwrap();
                let mut connection = client.get_connection().unwrap();
                let mut eval = redis::cmd("EVAL");
                eval.arg(STEP).arg(1).arg("n").arg(1);
                (0..20)
                    .map(|_| eval.query::<u32>(&mut connection).unwrap())
                    .collect::<Vec<u32>>()
            })
        })
        .collect();
    let numbers = threads.into_iter().flat_map(|it| it.join().unwrap());
    let mut numbers: Vec<u32> = numbers.collect();
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..120), "each of them once");
}

#[test]
fn the_lock_of_redis_py_has_one_holder_at_a_time_when_the_primary_is_killed() {
    if !debian::has(&[debian::REDIS_PY]) {
        return;
    }
    Group::on_hosts(count_through_a_failover);
}

fn count_through_a_failover(mut group: Group) {
    let primary = group.primary();
    let backups = [1, 2].map(|step| group.addresses.url((primary + step) % 3));
    let mut python = debian::python(PYTHON);
    python
        .args(&backups)
        .envs(group.addresses.trust())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let python = python.spawn().unwrap();
    let client = redis::Client::open(backups[0].as_str()).unwrap();
    let mut connection = client.get_connection().unwrap();
    let mut counts_on = || {
        let mut number = || {
            connection
                .get::<_, Option<u32>>("number")
                .unwrap()
                .unwrap_or(0)
        };
        let (wanted, end) = (number() + 30, Instant::now() + patience());
        while number() < wanted && Instant::now() < end {
            thread::sleep(Duration::from_millis(10));
        }
        number() >= wanted
    };
    let before = counts_on();
    group.kill(primary);
    let after = counts_on();
    let () = connection.set("stop", 1).unwrap();
    let output = python.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.stdout, b"held\n", "{errors}");
    assert!(before && after, "the lock was handed on");
}
