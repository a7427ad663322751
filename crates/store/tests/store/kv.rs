//! The key-value store, op by op, and against a simple model.

use std::collections::BTreeMap;

use electrode_store::kv::{
    MAX_KEY_BYTES, MAX_RESULT_BYTES, MAX_TXN_STEPS, MAX_VALUE_BYTES, ResultError,
};
use electrode_store::{Compare, Kv, KvOp, KvResult, KvTxn, TxnResult};
use electrode_vr::{ClientId, Context, OpNumber, Pieces, StateMachine, UnixTime};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

/// A value that is long for a transaction: its results have to fit into a datagram.
const LONG_BYTES: usize = 32 << 10;

/// The store ignores the context, so any will do.
const CONTEXT: Context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));

/// Applies an op, and passes its result to `look`.
fn apply<R>(kv: &mut Kv, op: KvOp<'_>, look: impl FnOnce(KvResult<'_>) -> R) -> R {
    let bytes = kv.apply(&CONTEXT, &op.encode());
    look(KvResult::decode(&bytes).unwrap())
}

#[track_caller]
fn expect(kv: &mut Kv, op: KvOp<'_>, expected: KvResult<'_>) {
    apply(kv, op, |result| assert_eq!(result, expected));
}

fn with(entries: &[(&[u8], &[u8])]) -> Kv {
    let mut kv = Kv::default();
    for (key, value) in entries {
        expect(&mut kv, KvOp::Put { key, value }, KvResult::Stored);
    }
    kv
}

#[test]
fn a_full_store_refuses_to_grow_until_something_is_deleted() {
    let mut kv = Kv::with_quota(10_000);
    let put = |key| KvOp::Put {
        key,
        value: &[7; 3000],
    };
    for key in [b"1", b"2", b"3", b"4"] {
        expect(&mut kv, put(key), KvResult::Stored);
    }
    let (key, value) = (&b"1"[..], &b"x"[..]);
    for op in [put(b"5"), put(b"1"), KvOp::Append { key, value }] {
        expect(&mut kv, op, KvResult::Full);
    }
    expect(&mut kv, KvOp::Get { key: b"5" }, KvResult::Value(None));
    // A replica that fetches the state has its own quota, and decides alike.
    let mut other = Kv::with_quota(10_000);
    other.restore(kv.snapshot()).unwrap();
    for kv in [&mut kv, &mut other] {
        expect(kv, put(b"5"), KvResult::Full);
        let existed = true;
        expect(
            kv,
            KvOp::Delete { key: b"2" },
            KvResult::Deleted { existed },
        );
        expect(kv, put(b"5"), KvResult::Stored);
    }
    assert_eq!(kv.snapshot().digest(), other.snapshot().digest());
}

#[test]
fn a_value_is_there_from_put_to_delete() {
    let mut kv = Kv::default();
    expect(&mut kv, KvOp::Get { key: b"k" }, KvResult::Value(None));
    expect(
        &mut kv,
        KvOp::Put {
            key: b"k",
            value: b"v",
        },
        KvResult::Stored,
    );
    expect(
        &mut kv,
        KvOp::Get { key: b"k" },
        KvResult::Value(Some(b"v")),
    );
    expect(
        &mut kv,
        KvOp::Put {
            key: b"k",
            value: b"",
        },
        KvResult::Stored,
    );
    expect(&mut kv, KvOp::Get { key: b"k" }, KvResult::Value(Some(b"")));
    expect(
        &mut kv,
        KvOp::Delete { key: b"k" },
        KvResult::Deleted { existed: true },
    );
    expect(
        &mut kv,
        KvOp::Delete { key: b"k" },
        KvResult::Deleted { existed: false },
    );
    assert!(kv.is_empty());
}

#[test]
fn compare_and_swap_changes_only_what_is_as_expected() {
    let mut kv = Kv::default();
    let swap = |expected, new| KvOp::CompareAndSwap {
        key: b"k",
        expected,
        new,
    };
    expect(
        &mut kv,
        swap(Some(b"a"), b"b"),
        KvResult::Mismatch { actual: None },
    );
    expect(&mut kv, swap(None, b"a"), KvResult::Stored);
    expect(
        &mut kv,
        swap(None, b"z"),
        KvResult::Mismatch { actual: Some(b"a") },
    );
    expect(&mut kv, swap(Some(b"a"), b"b"), KvResult::Stored);
    assert_eq!(kv.value(b"k"), Some(b"b".as_slice()));
}

#[test]
fn append_extends_and_begins_with_nothing() {
    let mut kv = Kv::default();
    expect(
        &mut kv,
        KvOp::Append {
            key: b"k",
            value: b"ab",
        },
        KvResult::Appended { length: 2 },
    );
    expect(
        &mut kv,
        KvOp::Append {
            key: b"k",
            value: b"c",
        },
        KvResult::Appended { length: 3 },
    );
    assert_eq!(kv.value(b"k"), Some(b"abc".as_slice()));
}

#[test]
fn scan_and_count_see_the_prefix_alone() {
    let mut kv = with(&[
        (b"a", b"0"),
        (b"b", b"1"),
        (b"b\xff", b"2"),
        (b"b\xff\xff", b"3"),
        (b"c", b"4"),
    ]);
    expect(
        &mut kv,
        KvOp::Scan {
            prefix: b"b",
            after: None,
            limit: 10,
        },
        KvResult::Entries {
            entries: vec![
                (b"b", Some(b"1")),
                (b"b\xff", Some(b"2")),
                (b"b\xff\xff", Some(b"3")),
            ],
            more: false,
        },
    );
    expect(&mut kv, KvOp::Count { prefix: b"b" }, KvResult::Count(3));
    expect(&mut kv, KvOp::Count { prefix: b"" }, KvResult::Count(5));
    expect(&mut kv, KvOp::Count { prefix: b"d" }, KvResult::Count(0));
}

#[test]
fn a_scan_that_was_cut_goes_on_after_its_last_key() {
    let mut kv = with(&[(b"a", b""), (b"b", b""), (b"c", b"")]);
    let scan = |after, limit| KvOp::Scan {
        prefix: b"",
        after,
        limit,
    };
    let entries = |entries, more| KvResult::Entries { entries, more };
    expect(
        &mut kv,
        scan(None, 2),
        entries(vec![(b"a", Some(b"")), (b"b", Some(b""))], true),
    );
    expect(
        &mut kv,
        scan(Some(b"b"), 2),
        entries(vec![(b"c", Some(b""))], false),
    );
    expect(&mut kv, scan(Some(b"c"), 2), entries(vec![], false));
    expect(&mut kv, scan(None, 0), entries(vec![], true));
    expect(
        &mut kv,
        KvOp::Scan {
            prefix: b"b",
            after: Some(b"a"),
            limit: 9,
        },
        entries(vec![(b"b", Some(b""))], false),
    );
}

#[test]
fn a_scan_stops_before_the_answer_is_too_long() {
    let value = vec![7; 20 << 10];
    let mut kv = with(&[(b"a", &value), (b"b", &value), (b"c", &value)]);
    let op = KvOp::Scan {
        prefix: b"",
        after: None,
        limit: u32::MAX,
    };
    assert!(kv.apply(&CONTEXT, &op.encode()).len() <= MAX_RESULT_BYTES);
    apply(&mut kv, op, |result| {
        assert_eq!(
            result,
            KvResult::Entries {
                entries: vec![(b"a", Some(&value)), (b"b", Some(&value))],
                more: true
            }
        );
    });
}

#[test]
fn what_is_too_long_is_refused_and_changes_nothing() {
    let mut kv = with(&[(b"k", &[1; MAX_VALUE_BYTES])]);
    let before = kv.clone();
    let long_key = [0; MAX_KEY_BYTES + 1];
    let long_value = [0; MAX_VALUE_BYTES + 1];
    for op in [
        KvOp::Put {
            key: &long_key,
            value: b"",
        },
        KvOp::Put {
            key: b"k",
            value: &long_value,
        },
        KvOp::Append {
            key: b"k",
            value: b"x",
        },
        KvOp::Append {
            key: &long_key,
            value: b"x",
        },
        KvOp::CompareAndSwap {
            key: b"n",
            expected: None,
            new: &long_value,
        },
    ] {
        expect(&mut kv, op, KvResult::TooLarge);
    }
    assert_eq!(kv, before);
}

#[test]
fn a_transaction_takes_one_branch_whole() {
    let mut kv = with(&[(b"from", b"10"), (b"to", b"0")]);
    let txn = KvTxn {
        compares: vec![
            Compare {
                key: b"from",
                expected: Some(b"10"),
            },
            Compare {
                key: b"lock",
                expected: None,
            },
        ],
        success: vec![
            KvOp::Put {
                key: b"from",
                value: b"3",
            },
            KvOp::Append {
                key: b"to",
                value: b"7",
            },
            KvOp::Get { key: b"from" },
        ],
        failure: vec![KvOp::Get { key: b"from" }],
    };
    let bytes = kv.apply(&CONTEXT, &txn.encode());
    let results = vec![
        KvResult::Stored,
        KvResult::Appended { length: 2 },
        KvResult::Value(Some(b"3")),
    ];
    assert_eq!(
        TxnResult::decode(&bytes),
        Ok(TxnResult {
            succeeded: true,
            results
        })
    );
    let bytes = kv.apply(&CONTEXT, &txn.encode());
    let results = vec![KvResult::Value(Some(b"3"))];
    assert_eq!(
        TxnResult::decode(&bytes),
        Ok(TxnResult {
            succeeded: false,
            results
        })
    );
}

#[test]
fn a_transactions_answer_is_bounded_and_later_results_are_left_out() {
    let value = vec![1; 20 << 10];
    let mut kv = with(&[(b"k", &value)]);
    let mut success = vec![KvOp::Get { key: b"k" }; 4];
    success.push(KvOp::Put {
        key: b"done",
        value: b"yes",
    });
    let bytes = kv.apply(
        &CONTEXT,
        &KvTxn {
            success,
            ..KvTxn::default()
        }
        .encode(),
    );
    assert!(bytes.len() <= MAX_RESULT_BYTES + MAX_TXN_STEPS + 8);
    let full = KvResult::Value(Some(&value));
    let results = vec![
        full.clone(),
        full,
        KvResult::Omitted,
        KvResult::Omitted,
        KvResult::Stored,
    ];
    assert_eq!(TxnResult::decode(&bytes).unwrap().results, results);
    assert_eq!(kv.value(b"done"), Some(b"yes".as_slice()));
}

#[test]
fn a_transaction_with_too_many_steps_is_refused_whole() {
    let mut kv = Kv::default();
    let success = vec![
        KvOp::Put {
            key: b"k",
            value: b"v"
        };
        MAX_TXN_STEPS + 1
    ];
    let bytes = kv.apply(
        &CONTEXT,
        &KvTxn {
            success,
            ..KvTxn::default()
        }
        .encode(),
    );
    assert_eq!(TxnResult::decode(&bytes), Err(ResultError::BadOperation));
    assert!(kv.is_empty());
}

#[test]
fn the_dearest_datagram_of_counts_is_answered() {
    // Counting the keys one by one would take a minute.
    let mut kv = Kv::default();
    for number in 0..300_000_u32 {
        let key = format!("key{number:08}");
        let (key, value) = (key.as_bytes(), &b"v"[..]);
        kv.apply(&CONTEXT, &KvOp::Put { key, value }.encode());
    }
    let count = |prefix| KvOp::Count { prefix };
    let txn = KvTxn {
        success: (0..MAX_TXN_STEPS).map(|_| count(&b"key"[..])).collect(),
        ..KvTxn::default()
    };
    let bytes = kv.apply(&CONTEXT, &txn.encode());
    let result = TxnResult::decode(&bytes).unwrap();
    let expected = vec![KvResult::Count(300_000); MAX_TXN_STEPS];
    assert_eq!(result.results, expected);
}

#[test]
fn a_transaction_that_would_cost_too_much_is_refused_before_it_runs() {
    let long = vec![7; LONG_BYTES - 200];
    let append = |key| KvOp::Append { key, value: b"x" };
    let txn = |keys: &[&'static [u8]], times: usize| KvTxn {
        success: keys
            .iter()
            .cycle()
            .take(times)
            .map(|key| append(key))
            .collect(),
        ..KvTxn::default()
    };
    let mut kv = with(&[(b"long", &long), (b"short", b"")]);
    let before = kv.clone();
    let refused = kv.apply(&CONTEXT, &txn(&[b"long"], MAX_TXN_STEPS).encode());
    assert_eq!(TxnResult::decode(&refused), Err(ResultError::TooCostly));
    assert_eq!(kv, before, "nothing of it was executed");
    // The same ops on a short value, and a few on a long one, are accepted.
    for (keys, times) in [([&b"short"[..]], MAX_TXN_STEPS), ([&b"long"[..]], 2)] {
        let taken = kv.apply(&CONTEXT, &txn(&keys, times).encode());
        assert_eq!(TxnResult::decode(&taken).unwrap().results.len(), times);
    }
    // Lengths that ops of the same transaction add are counted too.
    let mut grows = txn(&[b"grown"], 100);
    let value = &long[..LONG_BYTES / 2];
    grows.success.insert(
        0,
        KvOp::Put {
            key: b"grown",
            value,
        },
    );
    let refused = kv.apply(&CONTEXT, &grows.encode());
    assert_eq!(TxnResult::decode(&refused), Err(ResultError::TooCostly));
    assert_eq!(kv.value(b"grown"), None);
}

#[test]
fn values_that_do_not_fit_the_answer_any_more_are_not_copied_for_it() {
    let long = vec![7; LONG_BYTES];
    let mut kv = with(&[(b"long", &long)]);
    let get = KvOp::Get { key: b"long" };
    let txn = KvTxn {
        success: vec![get; MAX_TXN_STEPS],
        ..KvTxn::default()
    };
    let bytes = kv.apply(&CONTEXT, &txn.encode());
    let result = TxnResult::decode(&bytes).unwrap();
    assert_eq!(result.results[0], KvResult::Value(Some(&long)));
    assert_eq!(
        result.results[1..],
        vec![KvResult::Omitted; MAX_TXN_STEPS - 1]
    );
}

#[test]
fn bytes_that_are_no_operation_are_answered_as_such() {
    let mut kv = with(&[(b"k", b"v")]);
    let before = kv.clone();
    let put = KvOp::Put {
        key: b"k",
        value: b"w",
    }
    .encode();
    let longer = [put.as_slice(), b"x"].concat();
    for op in [
        b"".as_slice(),
        b"\xff",
        b"\0",
        b"\0\xff",
        &put[..put.len() - 1],
        &longer,
        b"\x01\xff\xff\xff\xff\x0f",
    ] {
        assert_eq!(
            KvResult::decode(&kv.apply(&CONTEXT, op)),
            Ok(KvResult::BadOperation),
            "{op:?}"
        );
    }
    assert_eq!(kv, before);
}

#[test]
fn an_op_is_no_result() {
    let op = KvOp::Get { key: b"k" }.encode();
    assert_eq!(KvResult::decode(&op), Err(ResultError::Malformed));
    let txn = KvTxn::default().encode();
    assert_eq!(TxnResult::decode(&txn), Err(ResultError::Malformed));
}

#[test]
fn the_digest_depends_on_keys_values_and_versions() {
    let one = with(&[(b"a", b"1"), (b"b", b"2")]);
    assert_eq!(one.digest(), with(&[(b"a", b"1"), (b"b", b"2")]).digest());
    for other in [
        &[(&b"a"[..], &b"1"[..]), (b"b", b"3")][..],
        &[(b"a", b"1"), (b"c", b"2")],
        // The other key was changed last.
        &[(b"b", b"2"), (b"a", b"1")],
        &[(b"a", b"1"), (b"b", b"2"), (b"b", b"2")],
    ] {
        assert_ne!(one.digest(), with(other).digest());
    }
}

/// An op that owns its bytes.
#[derive(Clone, Debug)]
enum Owned {
    Get(Vec<u8>),
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    Swap(Vec<u8>, Option<Vec<u8>>, Vec<u8>),
    Append(Vec<u8>, Vec<u8>),
    Scan(Vec<u8>, Option<Vec<u8>>, u32),
    Count(Vec<u8>),
}

impl Owned {
    fn op(&self) -> KvOp<'_> {
        match self {
            Owned::Get(key) => KvOp::Get { key },
            Owned::Put(key, value) => KvOp::Put { key, value },
            Owned::Delete(key) => KvOp::Delete { key },
            Owned::Swap(key, expected, new) => KvOp::CompareAndSwap {
                key,
                expected: expected.as_deref(),
                new,
            },
            Owned::Append(key, value) => KvOp::Append { key, value },
            Owned::Scan(prefix, after, limit) => KvOp::Scan {
                prefix,
                after: after.as_deref(),
                limit: *limit,
            },
            Owned::Count(prefix) => KvOp::Count { prefix },
        }
    }

    /// The expected effect and result of the op, computed without prefix bounds, ranges or budgets.
    fn on<'a>(&'a self, model: &'a mut BTreeMap<Vec<u8>, Vec<u8>>) -> KvResult<'a> {
        match self {
            Owned::Get(key) => KvResult::Value(model.get(key).map(Vec::as_slice)),
            Owned::Put(key, value) => {
                model.insert(key.clone(), value.clone());
                KvResult::Stored
            }
            Owned::Delete(key) => KvResult::Deleted {
                existed: model.remove(key).is_some(),
            },
            Owned::Swap(key, expected, new) if model.get(key) == expected.as_ref() => {
                model.insert(key.clone(), new.clone());
                KvResult::Stored
            }
            Owned::Swap(key, ..) => KvResult::Mismatch {
                actual: model.get(key).map(Vec::as_slice),
            },
            Owned::Append(key, value) => {
                let all = model.entry(key.clone()).or_default();
                all.extend_from_slice(value);
                KvResult::Appended {
                    length: all.len() as u64,
                }
            }
            Owned::Scan(prefix, after, limit) => {
                let all: Vec<(&[u8], Option<&[u8]>)> = model
                    .iter()
                    .filter(|(key, _)| key.starts_with(prefix))
                    .filter(|(key, _)| after.as_ref().is_none_or(|after| *key > after))
                    .map(|(key, value)| (key.as_slice(), Some(value.as_slice())))
                    .collect();
                let count = all.len().min(*limit as usize);
                KvResult::Entries {
                    entries: all[..count].to_vec(),
                    more: count < all.len(),
                }
            }
            Owned::Count(prefix) => {
                KvResult::Count(model.keys().filter(|key| key.starts_with(prefix)).count() as u64)
            }
        }
    }
}

fn short() -> impl Strategy<Value = Vec<u8>> {
    vec(prop_oneof![Just(0u8), Just(1), Just(0xff)], 0..4)
}

fn owned() -> impl Strategy<Value = Owned> {
    prop_oneof![
        1 => short().prop_map(Owned::Get),
        3 => (short(), short()).prop_map(|(key, value)| Owned::Put(key, value)),
        1 => short().prop_map(Owned::Delete),
        2 => (short(), option::of(short()), short()).prop_map(|(key, old, new)| Owned::Swap(key, old, new)),
        1 => (short(), short()).prop_map(|(key, value)| Owned::Append(key, value)),
        1 => (short(), option::of(short()), 0..6u32).prop_map(|(prefix, after, limit)| Owned::Scan(prefix, after, limit)),
        1 => short().prop_map(Owned::Count),
    ]
}

proptest! {
    #[test]
    fn answers_and_state_are_the_models(ops in vec(owned(), 1..60)) {
        let mut kv = Kv::default();
        let mut model = BTreeMap::new();
        for op in &ops {
            let bytes = kv.apply(&CONTEXT, &op.op().encode());
            prop_assert_eq!(KvResult::decode(&bytes).unwrap(), op.on(&mut model));
            prop_assert_eq!(kv.len(), model.len());
        }
        for (key, value) in &model {
            prop_assert_eq!(kv.value(key), Some(value.as_slice()));
        }
        let mut restored = with(&[(b"old", b"gone")]);
        restored.restore(kv.snapshot()).unwrap();
        prop_assert_eq!(restored, kv);
    }

    #[test]
    fn a_transaction_is_its_ops_one_after_another(
        before in vec(owned(), 0..20),
        compares in vec((short(), option::of(short())), 0..3),
        success in vec(owned(), 0..6),
        failure in vec(owned(), 0..6),
    ) {
        let mut kv = Kv::default();
        for op in [&Owned::Get(vec![])].into_iter().chain(&before) {
            kv.apply(&CONTEXT, &op.op().encode());
        }
        let mut one_by_one = kv.clone();
        let holds = compares.iter().all(|(key, expected)| kv.value(key) == expected.as_deref());
        let txn = KvTxn {
            compares: compares.iter().map(|(key, expected)| Compare { key, expected: expected.as_deref() }).collect(),
            success: success.iter().map(Owned::op).collect(),
            failure: failure.iter().map(Owned::op).collect(),
        };
        let bytes = kv.apply(&CONTEXT, &txn.encode());
        let result = TxnResult::decode(&bytes).unwrap();
        prop_assert_eq!(result.succeeded, holds);
        let branch = if holds { &success } else { &failure };
        prop_assert_eq!(result.results.len(), branch.len());
        for (op, result) in branch.iter().zip(&result.results) {
            let bytes = one_by_one.apply(&CONTEXT, &op.op().encode());
            prop_assert_eq!(&KvResult::decode(&bytes).unwrap(), result);
        }
        prop_assert_eq!(kv, one_by_one);
    }

    #[test]
    fn no_bytes_make_it_panic(op in prop_oneof![
        vec(any::<u8>(), 0..60),
        (0..2u8, vec(0..9u8, 0..40)).prop_map(|(tag, rest)| [&[tag], rest.as_slice()].concat()),
    ]) {
        let mut kv = with(&[(b"\x01", b"v")]);
        let answer = kv.apply(&CONTEXT, &op);
        prop_assert!(KvResult::decode(&answer).is_ok() || TxnResult::decode(&answer).is_ok());
        let _ = Kv::default().add(&op);
        let _ = KvResult::decode(&op);
        let _ = TxnResult::decode(&op);
    }
}

/// A read that the primary answers by its lease has the same result as one through the log.
#[test]
fn reads_answer_as_execution_does_and_writes_are_no_reads() {
    use electrode_vr::StateMachine as _;
    let mut kv = Kv::default();
    for (key, value) in [(b"a", b"1"), (b"b", b"2")] {
        kv.apply(&CONTEXT, &KvOp::Put { key, value }.encode());
    }
    let looks = [
        KvOp::Get { key: b"a" },
        KvOp::Get { key: b"absent" },
        KvOp::Count { prefix: b"" },
        KvOp::Scan {
            prefix: b"",
            after: Some(b"a"),
            limit: 9,
        },
    ];
    for op in looks {
        assert!(kv.is_read(&op.encode()), "{op:?}");
        let read = kv.read(&op.encode());
        assert_eq!(read, Some(kv.apply(&CONTEXT, &op.encode())), "{op:?}");
    }
    let writes = [
        KvOp::Put {
            key: b"a",
            value: b"3",
        },
        KvOp::Delete { key: b"a" },
        KvOp::Append {
            key: b"a",
            value: b"3",
        },
        KvOp::CompareAndSwap {
            key: b"a",
            expected: None,
            new: b"3",
        },
    ];
    for op in writes {
        assert!(!kv.is_read(&op.encode()), "{op:?}");
        assert_eq!(kv.read(&op.encode()), None, "{op:?}");
    }
    assert_eq!(kv.read(&KvTxn::default().encode()), None);
    assert_eq!(kv.read(b"no operation"), None);
}

#[test]
fn every_put_within_the_credit_is_stored_and_no_other_op_has_its_pattern() {
    use electrode_vr::{ClientId, Context, CoreMachine as _, OpNumber, StateMachine, UnixTime};
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));
    let mut store = Kv::with_quota(100_000);
    let fits = |store: &Kv, op: &[u8]| {
        let credit = store.credit(1128);
        u64::from(u16::from_le_bytes([op[0], op[1]])) & credit.mask == credit.pattern
    };
    let mut keys = (0_u32..).map(u32::to_le_bytes);
    while let ops @ 1.. = store.credit(1128).ops {
        for key in keys.by_ref().take(usize::try_from(ops).unwrap()) {
            let op = KvOp::Put {
                key: &key,
                value: &[7; 1119],
            }
            .encode();
            assert!(op.len() == 1128 && fits(&store, &op));
            assert_eq!(
                KvResult::decode(&store.apply(&context, &op)),
                Ok(KvResult::Stored)
            );
        }
    }
    assert!(store.used_bytes() > 98_000);
    let key = &b"key"[..];
    for other in [
        KvOp::Get { key },
        KvOp::Delete { key },
        KvOp::Append { key, value: key },
    ] {
        assert!(!fits(&store, &other.encode()));
    }
}
