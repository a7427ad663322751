//! Reads under leases at real replicas (docs/internals/reads.md).

use std::time::Duration;

use redis::{Commands as _, Connection};

use super::harness::Group;

fn connect(group: &Group, index: usize) -> Connection {
    let client = redis::Client::open(group.addresses.url(index)).unwrap();
    group.poll("the Redis port", || client.get_connection().ok())
}

fn set_leases(group: &Group, value: &str) {
    let (mut connection, mut set) = (connect(group, 0), redis::cmd("CONFIG"));
    set.arg(&["SET", "read-leases", value]);
    group.poll("the setting", || set.exec(&mut connection).ok());
}

fn metric(group: &Group, index: usize, name: &str) -> u64 {
    group.poll(name, || group.metric(index, name))
}

/// Repeats `read` until this replica has taken one under its lease.
fn until_local(group: &Group, index: usize, mut read: impl FnMut()) {
    let before = metric(group, index, "local_reads_total");
    group.poll("a local read", || {
        read();
        (metric(group, index, "local_reads_total") > before).then_some(())
    });
}

#[test]
fn a_backup_reads_each_write_while_the_setting_changes() {
    let group = Group::start();
    let [backup, other] = group.backups()[..] else {
        panic!("a group of three has two backups");
    };
    let (mut reader, mut writer) = (connect(&group, backup), connect(&group, other));
    let mut write_and_read = || {
        let written: u64 = writer.incr("counter", 1).unwrap();
        assert_eq!(reader.get("counter"), Ok(written));
    };
    for value in ["all", "no", "all", "yes"] {
        set_leases(&group, value);
        (0..50).for_each(|_| write_and_read());
        if value == "all" {
            until_local(&group, backup, &mut write_and_read);
        } else {
            group.poll("the lease's end", || {
                write_and_read();
                (metric(&group, backup, "holds_lease") == 0).then_some(())
            });
        }
    }
}

#[test]
fn scripts_that_only_read_run_at_a_backup_and_see_keys_expire() {
    let group = Group::start();
    set_leases(&group, "all");
    let backup = group.backups()[0];
    let mut connection = connect(&group, backup);
    let run = |connection: &mut Connection, script: &str| {
        let mut call = redis::cmd("EVAL_RO");
        call.arg(&[script, "1", "key"])
            .query::<Option<String>>(connection)
    };
    let get = "return redis.call('get', KEYS[1])";
    let () = connection.set("key", "value").unwrap();
    until_local(&group, backup, || {
        assert_eq!(run(&mut connection, get), Ok(Some("value".into())));
    });
    group.poll("ten scripts without an op", || {
        let before = metric(&group, backup, "op");
        (0..10).for_each(|_| drop(run(&mut connection, get).unwrap()));
        (metric(&group, backup, "op") < before + 10).then_some(())
    });
    assert!(run(&mut connection, "return redis.call('del', KEYS[1])").is_err());
    assert_eq!(connection.pexpire("key", 30), Ok(true));
    std::thread::sleep(Duration::from_millis(40));
    assert_eq!(run(&mut connection, get), Ok(None));
}

#[test]
fn a_native_client_reads_at_its_nearest_replica_and_survives_its_death() {
    let mut group = Group::start_with(&["--backup-leases", "--durability=disk"]);
    let config = electrode::Config::load(group.config()).unwrap();
    let client = crate::setup::native_client(&group, &config);
    let store = electrode::store::Store::new(client.with_nearest_reads());
    let write_and_read = |value: u32| {
        smol::block_on(store.put(b"key", &value.to_le_bytes())).unwrap();
        let read = smol::block_on(store.get(b"key")).unwrap();
        assert_eq!(read.as_deref(), Some(&value.to_le_bytes()[..]));
    };
    (0..100).for_each(write_and_read);
    group.poll("the setting", || {
        group.status(0)?.backup_leases.then_some(())
    });
    let busiest = (0..3).max_by_key(|index| metric(&group, *index, "reads_total"));
    let busiest = busiest.unwrap();
    until_local(&group, busiest, || write_and_read(100));
    group.kill(busiest);
    (101..200).for_each(write_and_read);
}
