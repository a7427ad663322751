//! Mistakes in a state machine, and what its author is told.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use electrode::testing::Group;
use electrode::{Context, Durability, Replica, RequestError, RestoreError, Role, StateMachine};

use super::wait_for;

/// An op is a length, and its result has that many bytes. An empty op panics, unless that is fixed.
#[derive(Default)]
struct Filler {
    fixed: bool,
    /// The number of the latest op.
    latest: Arc<AtomicU64>,
}

impl StateMachine for Filler {
    type Snapshot = Vec<u8>;

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        self.latest.store(context.op.0, Ordering::SeqCst);
        assert!(self.fixed || !op.is_empty(), "an empty op");
        self.read(op).unwrap_or_default()
    }

    fn is_read(&self, op: &[u8]) -> bool {
        op.len() == size_of::<usize>()
    }

    fn read(&self, op: &[u8]) -> Option<Vec<u8>> {
        Some(vec![7; usize::from_le_bytes(op.try_into().ok()?)])
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: Vec<u8>) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[test]
fn a_result_over_the_limit_is_a_named_error_and_the_session_continues() {
    let group = Group::start(1, || Replica::builder(Filler::default())).unwrap();
    let client = group.client().unwrap();
    let error = client.request(2_000_000_usize.to_le_bytes()).unwrap_err();
    let RequestError::ResultTooLarge { length, limit } = error else {
        panic!("{error}");
    };
    assert!(length == 2_000_000 && limit > 1 << 20 && error.outcome_unknown());
    assert_eq!(client.request(limit.to_le_bytes()).unwrap().len(), limit);
    let length = limit as u64 + 1;
    let error = client.read((limit + 1).to_le_bytes()).unwrap_err();
    assert_eq!(error, RequestError::ResultTooLarge { length, limit });
}

#[test]
fn a_panic_names_its_op_and_a_fixed_binary_continues() {
    let (fixed, latest) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    let shared = (Arc::clone(&fixed), Arc::clone(&latest));
    let mut group = Group::start(1, move || {
        let (fixed, latest) = (shared.0.load(Ordering::SeqCst), Arc::clone(&shared.1));
        Replica::builder(Filler { fixed, latest }).durability(Durability::Disk)
    })
    .unwrap();
    let mut changes = group.replica(0).unwrap().role_changes();
    let client = electrode::Client::connect(group.config()).unwrap();
    let client = client.with_deadline(Duration::from_secs(60));
    let request = client.request([]);
    wait_for(&mut changes, |change| change.role == Role::Stopped);
    let panic = catch_unwind(AssertUnwindSafe(|| group.primary())).unwrap_err();
    let message = panic.downcast::<String>().unwrap();
    let op = format!("panicked in op {} ", latest.load(Ordering::SeqCst));
    assert!(
        message.contains(&op) && message.contains("an empty op"),
        "{message}"
    );
    fixed.store(true, Ordering::SeqCst);
    group.restart(0).unwrap();
    assert_eq!(electrode::store::block_on(request), Ok(Vec::new()));
}

#[test]
fn a_replica_of_a_renamed_type_is_told_to_set_the_former_name() {
    let named = Arc::new(AtomicBool::new(true));
    let shared = Arc::clone(&named);
    let mut group = Group::start(3, move || match shared.load(Ordering::SeqCst) {
        true => Replica::builder(Filler::default()).name("Former"),
        false => Replica::builder(Filler::default()),
    })
    .unwrap();
    let backup = (group.primary().unwrap() + 1) % 3;
    named.store(false, Ordering::SeqCst);
    let error = group
        .restart(backup)
        .and_then(|()| group.primary())
        .unwrap_err();
    assert!(error.to_string().contains("`.name(..)`"), "{error}");
    named.store(true, Ordering::SeqCst);
    group.restart(backup).unwrap();
    group.primary().unwrap();
    assert_ne!(group.replica(backup).unwrap().role(), Role::Stopped);
}
