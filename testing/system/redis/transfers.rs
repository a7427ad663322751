//! Field TTLs and functions on every way by which data moves.

use redis::Connection;

use super::harness::Group;

const LIBRARY: &str = "#!lua name=mine\nredis.register_function('deadlines', function(keys) \
    return redis.call('hpexpiretime', keys[1], 'fields', 3, 'f0', 'f1', 'f2') end)";

const DEADLINE: i64 = 9_999_999_999_000;

/// The keys, and their numbers of fields. The large hash needs several ops.
const HASHES: [(&str, usize); 2] = [("small", 3), ("large", 3000)];

fn connect(group: &Group) -> Connection {
    let client = redis::Client::open(group.addresses.url(group.backups()[0])).unwrap();
    group.poll("the Redis port", || client.get_connection().ok())
}

#[track_caller]
fn expect(group: &Group) {
    let mut connection = connect(group);
    for (key, fields) in HASHES {
        let mut call = redis::cmd("FCALL");
        call.arg("deadlines").arg(1).arg(key);
        let deadlines: Vec<i64> = group.poll("the function", || call.query(&mut connection).ok());
        assert_eq!(deadlines, [DEADLINE, -1, DEADLINE + 2], "{key}");
        assert_eq!(
            redis::cmd("HLEN").arg(key).query(&mut connection),
            Ok(fields)
        );
    }
}

fn flush(connection: &mut Connection) {
    let mut flush = redis::pipe();
    flush
        .cmd("FLUSHALL")
        .cmd("FUNCTION")
        .arg("FLUSH")
        .exec(connection)
        .unwrap();
}

#[track_caller]
fn succeeds(group: &Group, words: &[&str]) {
    let output = group.run(words);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn they_survive_dump_export_import_a_failover_and_a_backup() {
    let mut group = Group::start();
    let (mut connection, mut fill) = (connect(&group), redis::pipe());
    fill.cmd("FUNCTION").arg("LOAD").arg(LIBRARY);
    for (key, fields) in HASHES {
        for field in 0..fields {
            fill.cmd("HSETEX").arg(key);
            if field % 2 == 0 {
                fill.arg("PXAT")
                    .arg(DEADLINE + i64::try_from(field).unwrap());
            }
            fill.arg("FIELDS")
                .arg(1)
                .arg(format!("f{field}"))
                .arg("v".repeat(500));
        }
    }
    fill.exec(&mut connection).unwrap();
    expect(&group);

    let mut restore = redis::pipe();
    let mut dump = |words: [&str; 2]| {
        redis::cmd(words[0])
            .arg(words[1])
            .query::<Vec<u8>>(&mut connection)
            .unwrap()
    };
    restore
        .cmd("FUNCTION")
        .arg("RESTORE")
        .arg(dump(["FUNCTION", "DUMP"]));
    for (key, _) in HASHES {
        restore
            .cmd("RESTORE")
            .arg(key)
            .arg(0)
            .arg(dump(["DUMP", key]));
    }
    flush(&mut connection);
    restore.exec(&mut connection).unwrap();
    expect(&group);

    let path = |name| group.lab.scratch().join(name).display().to_string();
    let backup = path("backup");
    for (file, options) in [
        (path("redis.rdb"), &[][..]),
        (path("valkey.rdb"), &["--valkey"]),
    ] {
        succeeds(&group, &[&["export", "--output", &file], options].concat());
        flush(&mut connection);
        succeeds(&group, &["import", &file]);
        expect(&group);
    }

    let former = group.kill_primary();
    expect(&group);
    group.spawn(former);
    group.wait_equal();

    succeeds(&group, &["backup", "--output", &backup]);
    for index in 0..3 {
        group.kill(index);
        let directory = group.state_dir(index);
        std::fs::remove_dir_all(&directory).unwrap();
        succeeds(
            &group,
            &[
                "restore",
                &backup,
                "--state-dir",
                directory.to_str().unwrap(),
            ],
        );
    }
    group.start_all().unwrap();
    group.wait_ready();
    expect(&group);
}
