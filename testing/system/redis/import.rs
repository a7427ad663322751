//! `electrode import`, `electrode export` and `redis-cli --rdb`, between a group and real Redis.

use std::os::unix::fs::PermissionsExt as _;

use super::harness::Group;
use super::source::{DEBIAN, Source, call, expect};
use crate::setup::{self, Part};

#[test]
fn the_data_of_a_running_redis_is_imported_and_exported_unchanged() {
    if setup::skips(&[Part::Shards], "its source has several databases") {
        return;
    }
    setup::leave_out(&[Part::Ballast], "it compares all data with the source's");
    let group = Group::start();
    let Some(source) = Source::start(&group, DEBIAN, 0, &[]) else {
        return;
    };
    let (url, mut redis, directory) = (source.url(), source.connect(), &source.directory);
    let elements: Vec<String> = (0..5000).map(|number| number.to_string()).collect();
    for command in [
        "debug populate 3000",
        "setrange longer-than-an-op 3000000 x",
        "select 9",
        &format!("rpush list {}", elements.join(" ")),
        "expire list 100000",
        "xadd stream 1-1 a b",
    ] {
        call::<()>(&mut redis, command);
    }
    let library = "#!lua name=mine\nredis.register_function('seven', function() return 7 end)";
    let mut load = redis::cmd("function");
    load.arg("load").arg(library).exec(&mut redis).unwrap();
    let digest: String = call(&mut redis, "debug digest");

    call::<()>(&mut redis, "save");
    let (file, cut) = (
        directory.path().join("dump.rdb"),
        directory.path().join("cut.rdb"),
    );
    let bytes = std::fs::read(&file).unwrap();
    std::fs::write(&cut, &bytes[..bytes.len() - 8]).unwrap();
    let (file, cut) = (file.to_str().unwrap(), cut.to_str().unwrap());
    expect(
        &group,
        &["import", cut],
        1,
        &format!("offset {}", bytes.len() - 8),
    );
    expect(
        &group,
        &["import", &url.replace("secret", "wrong")],
        1,
        "WRONGPASS",
    );
    expect(
        &group,
        &["import", "--check", file],
        0,
        "can import 3,003 keys",
    );
    expect(&group, &["export", "--output", cut], 0, ": 0 keys");

    expect(
        &group,
        &["import", &format!("{url}/9")],
        0,
        "imported 2 keys",
    );
    expect(
        &group,
        &["import", file],
        1,
        "database 9 of the group is not empty",
    );
    call::<()>(&mut redis, "config set repl-diskless-sync no");
    expect(
        &group,
        &["import", "--replace", &url],
        0,
        "imported 3,003 keys",
    );

    expect(&group, &["export", "--output", file], 0, ": 3,003 keys");
    assert_eq!(
        std::fs::metadata(file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    call::<()>(&mut redis, "function flush");
    call::<()>(&mut redis, "debug reload nosave");
    assert_eq!(call::<String>(&mut redis, "debug digest"), digest);
    assert_eq!(call::<u8>(&mut redis, "fcall seven 0"), 7);

    // Each replica's snapshot has the last acknowledged write.
    let ours = redis::Client::open(group.addresses.url(0)).unwrap();
    let mut ours = ours.get_connection().unwrap();
    for index in 0..3 {
        call::<()>(&mut ours, &format!("set last {index}"));
        std::fs::remove_file(file).unwrap();
        let output = group.addresses.redis_cli(index, &["--rdb", file]);
        assert!(output.status.success(), "{output:?}");
        call::<()>(&mut redis, "debug reload nosave");
        call::<()>(&mut redis, "select 0");
        assert_eq!(call::<usize>(&mut redis, "getdel last"), index);
        assert_eq!(call::<String>(&mut redis, "debug digest"), digest);
    }
}
