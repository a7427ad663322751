//! What clients of Redis's protocol saw has an order that explains all of it: registers that are read,
//! written, compared and swapped by a script, and appended to, while the primary is killed.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use electrode_chaos::check_history;
use electrode_lab::patience;
use electrode_sim::{Action, Answer, Call, Outcome, Random, Step};

use super::harness::{Addresses, Group, StopOnDrop};

const CLIENTS: usize = 6;
const KEYS: u64 = 3;

/// Answers before the primary dies, and again after it.
const ANSWERS: usize = 600;

/// Sets a key if it has a value, and otherwise returns what it has.
const SWAP: &str = "local known = redis.call('get', KEYS[1])
if known == ARGV[1] then redis.call('set', KEYS[1], ARGV[2]) return {ok = 'OK'} end
return known";

/// Executes a step; `None`: nobody knows whether it was executed.
fn ask(connection: &mut redis::Connection, key: usize, step: &Step) -> Option<Answer> {
    let key = format!("register:{key}");
    let mut command = redis::Cmd::new();
    match step {
        Step::Get => command.arg("GET").arg(&key),
        Step::Put(value) => command.arg("SET").arg(&key).arg(value),
        Step::Append(value) => command.arg("APPEND").arg(&key).arg(value),
        Step::CompareAndSwap(expected, new) => {
            let expected = expected.as_deref().unwrap_or_default();
            let eval = command.arg("EVAL").arg(SWAP).arg(1).arg(&key);
            eval.arg(expected).arg(new)
        }
    };
    match (step, command.query(connection).ok()?) {
        (Step::Get, redis::Value::Nil) => Some(Answer::Value(None)),
        (Step::Get, redis::Value::BulkString(value)) => Some(Answer::Value(Some(value))),
        (Step::Append(_), redis::Value::Int(length)) => {
            Some(Answer::Length(u64::try_from(length).unwrap()))
        }
        (Step::Put(_) | Step::CompareAndSwap(..), redis::Value::Okay) => Some(Answer::Stored),
        (Step::CompareAndSwap(..), redis::Value::Nil) => Some(Answer::Mismatch(None)),
        (Step::CompareAndSwap(..), redis::Value::BulkString(value)) => {
            Some(Answer::Mismatch(Some(value)))
        }
        (step, other) => panic!("{step:?}: {other:?}"),
    }
}

/// The calls of one client. It asks another replica when its own doesn't answer.
fn client(
    number: usize,
    group: Addresses,
    begun: Instant,
    answered: &AtomicUsize,
    stop: &AtomicBool,
) -> Vec<Call> {
    let mut random = Random::new(number as u64);
    let now = || u64::try_from(begun.elapsed().as_nanos()).unwrap();
    let (mut calls, mut connection, mut seen) = (Vec::new(), None, None);
    for round in 0_u16.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let at = number + usize::from(round);
        let connected = connection.take().or_else(|| {
            let client = redis::Client::open(group.url(at % 3)).unwrap();
            client
                .get_connection_with_timeout(Duration::from_secs(1))
                .ok()
        });
        let Some(mut connected) = connected else {
            continue;
        };
        // No other call has these bytes.
        let [high, low] = round.to_be_bytes();
        let value = vec![b'A' + u8::try_from(number).unwrap(), high, low];
        let step = match random.below(8) {
            0..3 => Step::Get,
            3..5 => Step::Put(value),
            5 => Step::Append(value),
            _ => match seen.take() {
                Some(expected) => Step::CompareAndSwap(Some(expected), value),
                None => Step::Get,
            },
        };
        let key = usize::try_from(random.below(KEYS)).unwrap();
        let invoked = now();
        let answer = ask(&mut connected, key, &step);
        if let Some(answer) = &answer {
            answered.fetch_add(1, Ordering::Relaxed);
            connection = Some(connected);
            if let Answer::Value(value) | Answer::Mismatch(value) = answer {
                seen.clone_from(value);
            }
        }
        calls.push(Call {
            action: Action::Single(key, step),
            invoked,
            returned: answer.map(|answer| {
                let outcome = Outcome {
                    succeeded: true,
                    answers: vec![answer],
                };
                (now(), outcome)
            }),
            hint: 0,
        });
    }
    calls
}

#[test]
fn registers_are_linearizable_when_the_primary_is_killed() {
    Group::on_hosts(check_a_failover);
}

fn check_a_failover(mut group: Group) {
    let (addresses, begun) = (group.addresses, Instant::now());
    let (answered, stop) = (AtomicUsize::new(0), AtomicBool::new(false));
    let history: Vec<Call> = thread::scope(|scope| {
        let load = StopOnDrop(&stop);
        let clients: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let (answered, stop) = (&answered, &stop);
                scope.spawn(move || client(number, addresses, begun, answered, stop))
            })
            .collect();
        let wait = |count| {
            while answered.load(Ordering::Relaxed) < count {
                assert!(begun.elapsed() < patience(), "{answered:?} of {count}");
                thread::sleep(Duration::from_millis(5));
            }
        };
        wait(ANSWERS);
        group.kill_primary();
        wait(answered.load(Ordering::Relaxed) + ANSWERS);
        drop(load);
        clients
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });
    let swapped = |call: &&Call| {
        let swap = matches!(call.action, Action::Single(_, Step::CompareAndSwap(..)));
        let outcome = call
            .returned
            .as_ref()
            .map(|(_, outcome)| &outcome.answers[..]);
        swap && outcome == Some(&[Answer::Stored])
    };
    assert!(history.iter().filter(swapped).count() > 10);
    // A value that no call wrote is noticed.
    let mut wrong = history.clone();
    let seen = wrong.iter_mut().filter_map(|call| call.returned.as_mut());
    let read = seen.filter_map(|(_, outcome)| match &mut outcome.answers[0] {
        Answer::Value(Some(value)) => Some(value),
        _ => None,
    });
    read.last().unwrap().push(0);
    assert!(check_history(wrong).is_err());
    check_history(history).unwrap();
}
