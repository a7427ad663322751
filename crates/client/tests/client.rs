//! The client over real sockets, against a fake group that misbehaves on demand.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use electrode_client::{Client, ConnectError, Options, RequestError};
use electrode_lab::{FakeGroup, Lab, PORT, Trouble, patience, wait_until};
use electrode_vr::{Context, RestoreError, StateMachine};
use smol::future::FutureExt;

/// A state machine that returns each op as its result.
struct Echo;

impl StateMachine for Echo {
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _context: &Context, op: &[u8]) -> Vec<u8> {
        op.to_vec()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: Vec<u8>) -> Result<(), RestoreError> {
        Ok(())
    }
}

fn group(trouble: Trouble) -> FakeGroup {
    FakeGroup::start(3, trouble, Echo)
}

/// The deadline of requests that get no reply.
const SHORT: Duration = Duration::from_millis(300);

fn client(addresses: &[SocketAddr]) -> Client {
    let deadline = patience();
    Client::connect(Options {
        deadline,
        ..Options::new(addresses.to_vec())
    })
    .unwrap()
}

/// Sends the requests at once, each in a task of its own, and returns the answers in order.
fn ask_all(client: &Client, count: u32) -> Vec<Result<Vec<u8>, RequestError>> {
    let tasks: Vec<_> = (0..count)
        .map(|number| smol::spawn(client.request(number.to_le_bytes().to_vec())))
        .collect();
    smol::block_on(async {
        let mut answers = Vec::new();
        for task in tasks {
            answers.push(task.await);
        }
        answers
    })
}

fn expected(count: u32) -> Vec<Result<Vec<u8>, RequestError>> {
    (0..count)
        .map(|number| Ok(number.to_le_bytes().to_vec()))
        .collect()
}

#[test]
fn many_requests_at_once_are_each_answered_and_executed_once() {
    let group = group(Trouble::default());
    let client = client(&group.addresses);
    assert_eq!(ask_all(&client, 300), expected(300));
    assert_eq!(group.executed(), 300);
}

#[test]
fn requests_at_the_same_time_share_datagrams_with_replicas_that_take_packs() {
    for no_packs in [false, true] {
        let group = group(Trouble {
            no_packs,
            ..Trouble::default()
        });
        let client = client(&group.addresses);
        assert_eq!(ask_all(&client, 1), expected(1));
        // One task asks 30 times before any other task of the executor can run.
        let rounds = smol::spawn(async move {
            for _ in 0..10 {
                let asked: Vec<_> = (0..30).map(|number| client.request(vec![number])).collect();
                for (number, answer) in (0..).zip(asked) {
                    assert_eq!(answer.await, Ok(vec![number]));
                }
            }
        });
        smol::block_on(rounds);
        let datagrams = group.datagrams();
        assert_eq!(datagrams < 150, !no_packs, "{datagrams} for 300 requests");
    }
}

#[test]
fn loss_and_busy_replicas_cost_time_and_nothing_else() {
    let group = group(Trouble {
        lost: 10,
        busy: 10,
        ..Trouble::default()
    });
    let client = client(&group.addresses);
    assert_eq!(ask_all(&client, 100), expected(100));
    assert_eq!(group.executed(), 100);
}

#[test]
fn the_client_follows_the_primary() {
    let group = group(Trouble::default());
    let client = client(&group.addresses);
    let mut view = 0;
    for step in [1, 4, 2] {
        // The former primary names the new view, so no timer has to run out. One round that is
        // faster than the timer shows that; a busy machine may need several.
        wait_until("a reply before the retry timer", || {
            view += step;
            group.enter_view(view);
            let begun = Instant::now();
            let reply = smol::block_on(client.request(b"x".to_vec()));
            assert_eq!(reply, Ok(b"x".to_vec()));
            begun.elapsed() < Duration::from_millis(45)
        });
    }
}

#[test]
fn where_nobody_listens_a_request_ends_as_not_executed() {
    let lab = Lab::loopback("nobody").unwrap();
    let hosts = lab.replica_hosts(3).unwrap();
    let addresses: Vec<SocketAddr> = hosts.iter().map(|host| (host.ip(), PORT).into()).collect();
    let client = client(&addresses);
    let begun = Instant::now();
    let error = smol::block_on(client.request_within(b"x".to_vec(), SHORT)).unwrap_err();
    assert!(matches!(error, RequestError::Unavailable { .. }), "{error}");
    assert!(begun.elapsed() >= SHORT);
    // The deadline passes while the last refusal still waits in the socket.
    for micros in 0..100 {
        let deadline = Duration::from_micros(micros);
        let error = smol::block_on(client.request_within(b"x".to_vec(), deadline)).unwrap_err();
        assert!(matches!(error, RequestError::Unavailable { .. }), "{error}");
    }
}

#[test]
fn where_somebody_listens_but_nobody_answers_the_outcome_is_unknown() {
    let group = group(Trouble::default());
    let client = client(&group.addresses);
    smol::block_on(client.request(b"before".to_vec())).unwrap();
    group.fall_silent();
    let begun = Instant::now();
    let error = smol::block_on(client.request_within(b"x".to_vec(), SHORT)).unwrap_err();
    assert!(
        matches!(error, RequestError::DeadlineUnknown { .. }),
        "{error}"
    );
    assert!(begun.elapsed() >= SHORT);
}

#[test]
fn a_forgotten_session_is_reported_and_the_next_request_begins_anew() {
    let group = group(Trouble::default());
    let client = client(&group.addresses);
    let ask = || smol::block_on(client.request(b"x".to_vec()));
    assert_eq!(ask(), Ok(b"x".to_vec()));
    group.forget_sessions();
    assert_eq!(ask(), Err(RequestError::SessionLost));
    assert_eq!(ask(), Ok(b"x".to_vec()));
}

#[test]
fn a_group_that_was_replaced_by_another_gets_nothing_executed() {
    let group = group(Trouble::default());
    let client = client(&group.addresses);
    assert_eq!(
        smol::block_on(client.request(b"x".to_vec())),
        Ok(b"x".to_vec())
    );
    group.become_group(5);
    let error = smol::block_on(client.request_within(b"x".to_vec(), SHORT)).unwrap_err();
    assert!(error.outcome_unknown(), "{error}");
    assert_eq!(group.executed(), 1);
    let fresh = self::client(&group.addresses);
    assert_eq!(
        smol::block_on(fresh.request(b"x".to_vec())),
        Ok(b"x".to_vec())
    );
}

#[test]
fn a_request_beyond_the_limit_is_refused_at_once() {
    let group = group(Trouble::default());
    let client = client(&group.addresses);
    let error = smol::block_on(client.request(vec![0; (1 << 20) + 1])).unwrap_err();
    assert_eq!(
        error,
        RequestError::TooLarge {
            length: (1 << 20) + 1,
            limit: 1 << 20
        }
    );
    assert_eq!(
        smol::block_on(client.request(vec![7; 1 << 20])),
        Ok(vec![7; 1 << 20])
    );
}

#[test]
fn a_dropped_request_doesnt_stop_the_others() {
    let group = group(Trouble {
        lost: 20,
        ..Trouble::default()
    });
    let client = client(&group.addresses);
    smol::block_on(async {
        for number in 0..20u8 {
            let request = client.request(vec![number]);
            let impatient = async {
                smol::Timer::after(Duration::from_micros(50)).await;
                Ok(vec![])
            };
            request.or(impatient).await.unwrap();
        }
    });
    assert_eq!(ask_all(&client, 10), expected(10));
}

#[test]
fn dropping_the_client_ends_what_waits() {
    let group = group(Trouble {
        mute: true,
        ..Trouble::default()
    });
    let client = client(&group.addresses);
    let request = client.request(b"x".to_vec());
    drop(client);
    assert_eq!(smol::block_on(request), Err(RequestError::Closed));
}

#[test]
fn a_group_has_one_to_fifteen_replicas() {
    let connect =
        |count| Client::connect(Options::new(vec!["127.0.0.1:9".parse().unwrap(); count]));
    assert!(matches!(connect(0), Err(ConnectError::Replicas(0))));
    assert!(matches!(connect(16), Err(ConnectError::Replicas(16))));
    assert!(connect(15).is_ok());
}

#[test]
fn where_nobody_answers_a_new_client_its_request_was_not_executed() {
    let group = group(Trouble {
        lost: 100,
        ..Trouble::default()
    });
    let client = client(&group.addresses);
    let error = smol::block_on(client.request_within(b"x".to_vec(), SHORT)).unwrap_err();
    assert!(matches!(error, RequestError::NotSent { .. }), "{error}");
}
