//! A counter that clients increment by compare-and-swap, and a check that its history has a single
//! order.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use electrode_client::Client;
use electrode_load::Load;
use electrode_store::{KvOp, KvResult};

use super::harness::Group;

const KEY: &[u8] = b"counter";

/// Clients that increment one counter. Each reads it first.
pub(crate) struct Counter {
    shared: Arc<Shared>,
    clients: Load,
}

#[derive(Default)]
struct Shared {
    /// The highest value that any client has seen. Later reads may not return less.
    highest: AtomicU64,
    /// For each value, the client whose increment to it was acknowledged.
    raised: Mutex<BTreeMap<u64, usize>>,
    /// The number of swaps without an answer.
    unknown: AtomicU64,
}

impl Counter {
    /// Starts `count` clients on the clients' host.
    pub(crate) fn start(group: &Group, count: usize) -> Counter {
        let (shared, mut clients) = (Arc::new(Shared::default()), Load::default());
        for index in 0..count {
            let (shared, client) = (Arc::clone(&shared), group.connect());
            let raise = move || {
                shared.raise(index, &client);
                std::thread::sleep(Duration::from_millis(4));
                Ok(())
            };
            clients.add(Box::new(raise)).unwrap();
        }
        Counter { shared, clients }
    }

    /// Ends the clients, and checks that the increments happened in a single order. Returns their
    /// number.
    #[track_caller]
    pub(crate) fn prove(self, group: &Group) -> usize {
        self.clients.end().unwrap();
        let last = read(&group.connect()).expect("the group answers");
        let raised = self.shared.raised.lock().unwrap();
        let unknown = self.shared.unknown.load(Ordering::Relaxed);
        let highest = self.shared.highest.load(Ordering::Relaxed);
        assert!(last >= highest, "{highest} was seen, and later {last}");
        // Each value without an acknowledged increment comes from a swap without an answer.
        let missing = last - raised.len() as u64;
        assert!(
            missing <= unknown,
            "the counter is at {last}, {} raises were acknowledged, and only {unknown} had no answer",
            raised.len()
        );
        assert!(!raised.is_empty(), "nobody raised the counter");
        raised.len()
    }
}

impl Shared {
    fn raise(&self, index: usize, client: &Client) {
        let seen = self.highest.load(Ordering::SeqCst);
        let Some(value) = read(client) else {
            return;
        };
        assert!(value >= seen, "{seen} was seen, and later {value}");
        self.highest.fetch_max(value, Ordering::SeqCst);
        let (old, new) = (value.to_string(), (value + 1).to_string());
        let op = KvOp::CompareAndSwap {
            key: KEY,
            expected: (value > 0).then_some(old.as_bytes()),
            new: new.as_bytes(),
        };
        let result = match smol::block_on(client.request(op.encode())) {
            Ok(result) => result,
            Err(error) => {
                let unknown = u64::from(error.outcome_unknown());
                self.unknown.fetch_add(unknown, Ordering::Relaxed);
                return;
            }
        };
        match KvResult::decode(&result) {
            Ok(KvResult::Stored) => {
                self.highest.fetch_max(value + 1, Ordering::SeqCst);
                let other = self.raised.lock().unwrap().insert(value + 1, index);
                assert_eq!(other, None, "{} was reached twice", value + 1);
            }
            Ok(KvResult::Mismatch { actual }) => {
                let actual = number(actual);
                assert!(actual > value, "{value} was read, and later {actual}");
                self.highest.fetch_max(actual, Ordering::SeqCst);
            }
            other => panic!("a swap was answered by {other:?}"),
        }
    }
}

fn read(client: &Client) -> Option<u64> {
    let op = KvOp::Get { key: KEY };
    let result = smol::block_on(client.request(op.encode())).ok()?;
    match KvResult::decode(&result) {
        Ok(KvResult::Value(value)) => Some(number(value)),
        other => panic!("a read was answered by {other:?}"),
    }
}

/// An absent counter is 0.
fn number(value: Option<&[u8]>) -> u64 {
    value.map_or(0, |value| {
        std::str::from_utf8(value).unwrap().parse().unwrap()
    })
}
