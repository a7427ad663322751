//! Writes and reads that the kernels answer alone (docs/internals/fast-path.md, "Whole requests").

use std::fs;

use electrode_client::{Client, Options};
use electrode_lab::patience;
use electrode_store::{KvOp, KvResult};
use electrode_wire::ClientKey;
use smol::block_on;

use super::harness::{Group, kernel};

const KEYS: [&str; 2] = [
    "admin 0123456789abcdef0123456789abcdef",
    "web fedcba9876543210fedcba9876543210",
];

fn put(key: &str, value: &[u8]) -> Vec<u8> {
    let key = key.as_bytes();
    KvOp::Put { key, value }.encode()
}

fn get(client: &Client, key: &str) -> Option<Vec<u8>> {
    let key = key.as_bytes();
    let result = block_on(client.read(KvOp::Get { key }.encode())).unwrap();
    match KvResult::decode(&result) {
        Ok(KvResult::Value(value)) => value.map(<[u8]>::to_vec),
        other => panic!("{other:?}"),
    }
}

/// A counter of all running replicas together.
fn counted(group: &Group, program: &str, name: &str) -> u64 {
    let reports = group.wait_ready();
    reports.iter().map(|it| kernel(it, program, name)).sum()
}

/// Repeats `request` until a program's counter has risen by 20.
fn until_counted(group: &Group, (program, name): (&str, &str), mut request: impl FnMut()) {
    let before = counted(group, program, name);
    group.poll(&format!("{program} {name}"), || {
        (0..30).for_each(|_| request());
        (counted(group, program, name) >= before + 20).then_some(())
    });
}

#[test]
fn appends_that_kernels_acknowledge_get_rising_numbers_and_outlive_the_primary() {
    let Some(mut group) = Group::accelerated(3) else {
        return;
    };
    let client = group.connect();
    let mut numbers = Vec::new();
    let mut append = || {
        let op = put(
            &format!("key-{}", numbers.len()),
            &vec![7; numbers.len() % 1100],
        );
        numbers.push(block_on(client.append_within(op, patience())).unwrap());
    };
    until_counted(&group, ("confirm", "answered"), &mut append);
    // The process never learns of what its kernel acknowledges from here on.
    let primary = group.primary();
    append();
    group.pause(primary);
    append();
    group.kill(primary);
    until_counted(&group, ("confirm", "answered"), &mut append);
    group.spawn(primary);
    let reports = group.wait_equal();
    assert!(
        reports
            .iter()
            .all(|it| it.accelerated.writes && !it.accelerated.reads)
    );
    assert!(numbers.is_sorted_by(|one, next| one < next), "{numbers:?}");
    for at in 0..numbers.len() {
        assert_eq!(get(&client, &format!("key-{at}")), Some(vec![7; at % 1100]));
    }
}

#[test]
fn kernels_keep_to_keys_rights_and_the_quota_and_never_give_an_old_value() {
    let group = Group::with_arguments(true, |scratch| {
        let file = |name: &str, text: &str| {
            fs::write(scratch.join(name), text).unwrap();
            scratch.join(name).display().to_string()
        };
        let group_key = file("group.key", "00112233445566778899aabbccddeeff");
        let clients = file("clients", &format!("{}\n{} prefix=web/", KEYS[0], KEYS[1]));
        let files = ["--group-key-file", &group_key, "--client-keys", &clients];
        let all = files
            .into_iter()
            .chain(["--read-leases", "--quota-mib", "1"]);
        all.map(str::to_owned).collect()
    });
    let Some(group) = group else {
        return;
    };
    // The executor's thread has to start outside the namespace.
    block_on(smol::spawn(async {}));
    let [admin, web] = KEYS.map(|key| {
        let options = Options {
            deadline: patience(),
            key: Some(ClientKey::parse(key).unwrap()),
            ..Options::new(group.addresses.clone())
        };
        group
            .client
            .in_namespace(|| Client::connect(options))
            .unwrap()
            .unwrap()
    });
    let write = |client: &Client, op| block_on(client.write_within(op, patience()));

    until_counted(&group, ("order", "passed_not_delegated"), || {
        assert!(!write(&web, put("web/key", b"value")).unwrap().is_empty());
    });
    let mut value = 0_u64;
    for program in ["confirm", "lookup"] {
        until_counted(&group, (program, "answered"), || {
            value += 1;
            write(&admin, put("hot", &value.to_le_bytes().repeat(20))).unwrap();
            for _ in 0..4 {
                assert_eq!(get(&admin, "hot"), Some(value.to_le_bytes().repeat(20)));
            }
            assert!(write(&web, put("hot", b"forbidden")).is_err());
            write(&admin, put("other", b"")).unwrap();
            write(&admin, put("other", b"")).unwrap();
        });
    }

    assert_eq!(counted(&group, "lookup", "passed_no_room"), 0);

    let is_stored = |at: &u32| {
        let result = write(&admin, put(&format!("fill-{at}"), &[1; 1000])).unwrap();
        result.is_empty() || KvResult::decode(&result) == Ok(KvResult::Stored)
    };
    let stored = (0..2000).take_while(is_stored).count();
    assert!(
        (900..1100).contains(&stored),
        "{stored} values of 1 kB in 1 MiB"
    );
    assert!((0..stored).all(|at| get(&admin, &format!("fill-{at}")).is_some()));
    group.wait_equal();
}

#[test]
fn each_kind_of_request_can_be_left_to_user_space() {
    let arguments = ["--read-leases", "--no-kernel-writes"].map(str::to_owned);
    let Some(group) = Group::with_arguments(false, |_| arguments.to_vec()) else {
        return;
    };
    let client = group.connect();
    until_counted(&group, ("lookup", "answered"), || {
        assert!(block_on(client.append_within(put("key", b"value"), patience())).is_ok());
        (0..4).for_each(|_| assert!(get(&client, "key").is_some()));
    });
    for report in group.wait_ready() {
        assert!(!report.accelerated.writes && report.accelerated.reads);
        assert!(!report.counters.contains_key("order"));
    }
}
