//! Reads without leases write nothing (docs/internals/protocol.md, rule 57).

use redis::{Commands as _, Connection};

use super::harness::Group;

const READS: u64 = 200;

fn connect(group: &Group, index: usize) -> Connection {
    let client = redis::Client::open(group.addresses.url(index)).unwrap();
    group.poll("the Redis port", || client.get_connection().ok())
}

fn turn_leases_off(group: &Group, connection: &mut Connection) {
    let mut set = redis::cmd("CONFIG");
    set.arg(&["SET", "read-leases", "no"]);
    group.poll("the setting", || set.exec(connection).ok());
}

/// Waits until [`READS`] calls of `read` have passed without a new entry. The servers order a few of their own.
fn until_nothing_is_logged(group: &Group, mut read: impl FnMut()) {
    let last_op = || group.expect_status(group.primary()).op;
    group.poll("reads without a log entry", || {
        let before = last_op();
        (0..READS).for_each(|_| read());
        (last_op() == before).then_some(())
    });
}

#[test]
fn reads_add_no_log_entry_in_disk_mode() {
    let group = Group::start_with(&["--durability=disk"]);
    let mut writer = connect(&group, group.primary());
    turn_leases_off(&group, &mut writer);

    for index in 0..3 {
        let mut reader = connect(&group, index);
        let written: u64 = writer.incr("counter", 1).unwrap();
        until_nothing_is_logged(&group, || assert_eq!(reader.get("counter"), Ok(written)));
    }

    let config = electrode::Config::load(group.config()).unwrap();
    let store = electrode::store::Store::new(crate::setup::native_client(&group, &config));
    smol::block_on(store.put(b"native", b"value")).unwrap();
    until_nothing_is_logged(&group, || {
        let read = smol::block_on(store.get(b"native")).unwrap();
        assert_eq!(read.as_deref(), Some(&b"value"[..]));
    });
}

#[test]
fn the_backups_kernels_confirm_the_view_for_each_read() {
    if !electrode_testkit::require_root() {
        return;
    }
    Group::on_hosts(|group| {
        let mut connection = connect(&group, group.primary());
        turn_leases_off(&group, &mut connection);
        let () = connection.set("key", 7).unwrap();
        let backup = group.backups()[0];
        let confirmed = || {
            let report = group.expect_status(backup);
            let counters = report.counters.get("read_probe");
            counters
                .and_then(|counters| counters.get("answered").copied())
                .unwrap_or(0)
        };
        group.poll("a kernel's reply to each probe", || {
            let before = confirmed();
            (0..READS).for_each(|_| assert_eq!(connection.get("key"), Ok(7)));
            (confirmed() >= before + READS).then_some(())
        });
    });
}

#[test]
fn a_key_is_gone_for_every_read_after_its_deadline() {
    let group = Group::start_with(&["--durability=disk"]);
    for index in 0..3 {
        let mut connection = connect(&group, index);
        let () = connection.pset_ex("key", "value", 30).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(40));
        assert_eq!(connection.get("key"), Ok(None::<String>));
    }
}
