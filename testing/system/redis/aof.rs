//! `electrode import` of the append-only files of a real server.

use std::fs;

use super::follow::Workload;
use super::harness::Group;
use super::source::{DEBIAN, REDIS, Source, VALKEY, call, connect, expect};
use crate::setup::{self, Part};

fn import_each_form(program: &'static str) {
    if setup::skips(&[Part::Shards], "its source has several databases") {
        return;
    }
    setup::leave_out(&[Part::Ballast], "it compares all data with the source's");
    let group = Group::start();
    let Some(source) = Source::start(
        &group,
        program,
        0,
        &["--appendonly", "yes", "--aof-timestamp-enabled", "yes"],
    ) else {
        return;
    };
    let (mut redis, mut ours, mut workload) =
        (source.connect(), connect(&group, 0), Workload::of(program));
    let directory = source.directory.path().join("appendonlydir");
    let named = |end: &str| {
        let mut all = fs::read_dir(&directory)
            .unwrap()
            .map(|it| it.unwrap().path());
        all.find(|it| it.to_str().unwrap().ends_with(end)).unwrap()
    };
    let (folder, single) = (
        directory.to_str().unwrap(),
        source.directory.path().join("one.aof"),
    );
    let mut import = |path: &str| {
        call::<()>(&mut ours, "flushall");
        call::<()>(&mut ours, "function flush");
        expect(&group, &["import", "--timeout", "120", path], 0, "imported");
        source.expect_same_as(&group);
    };
    for (preamble, base) in [("no", ".base.aof"), ("yes", ".base.rdb")] {
        (0..120).for_each(|_| workload.step(&mut redis).unwrap());
        call::<()>(
            &mut redis,
            &format!("config set aof-use-rdb-preamble {preamble}"),
        );
        call::<()>(&mut redis, "bgrewriteaof");
        group.poll("the rewrite", || {
            let is_done = call::<String>(&mut redis, "info persistence")
                .contains("aof_rewrite_in_progress:0");
            (is_done && fs::read_dir(&directory).unwrap().count() == 3).then_some(())
        });
        (0..120).for_each(|_| workload.step(&mut redis).unwrap());
        // The server then appends nothing while the files are read.
        call::<()>(&mut redis, "debug set-active-expire 0");
        call::<()>(&mut redis, "config set appendfsync always");
        call::<()>(&mut redis, "set last 1");
        import(folder);
        // Redis 6 has both in one file.
        fs::write(
            &single,
            [base, ".incr.aof"]
                .map(|it| fs::read(named(it)).unwrap())
                .concat(),
        )
        .unwrap();
        import(single.to_str().unwrap());
    }

    let (base, tail) = (named(".base.rdb"), named(".incr.aof"));
    expect(
        &group,
        &["import", "--check", base.to_str().unwrap()],
        0,
        "import the AOF's directory",
    );
    expect(
        &group,
        &["import", "--replace", tail.to_str().unwrap()],
        1,
        "only a part of an AOF",
    );
    let upgraded = named(".manifest").with_extension("");
    fs::copy(&single, &upgraded).unwrap();
    expect(
        &group,
        &["import", "--check", upgraded.to_str().unwrap()],
        1,
        "only a part of an AOF",
    );
    let bytes = fs::read(&tail).unwrap();
    for (end, words) in [
        ("*1\r\n$5\r\nMULTI\r\n", "redis-check-aof"),
        ("garbage\r\n", &format!("incr.aof: offset {}", bytes.len())),
        ("*2\r\n$4\r\nVADD\r\n$1\r\nk\r\n", "--skip-command VADD"),
        (
            "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*2\r\n$4\r\nINCR\r\n$4\r\nlist\r\n",
            "INCR of key \"list\" in database 0: WRONGTYPE",
        ),
    ] {
        fs::write(&tail, [&bytes, end.as_bytes()].concat()).unwrap();
        expect(&group, &["import", "--replace", folder], 1, words);
    }
    fs::remove_file(&tail).unwrap();
    expect(
        &group,
        &["import", "--replace", folder],
        1,
        "incr.aof is missing",
    );
    assert_eq!(call::<u64>(&mut ours, "get counter"), 480);
}

#[test]
fn directories_and_single_files_are_imported_whole_or_not_at_all() {
    import_each_form(DEBIAN);
}

mod later {
    use super::*;

    #[test]
    fn valkey_9() {
        import_each_form(VALKEY);
    }

    #[test]
    fn redis_8() {
        import_each_form(REDIS);
    }

    #[test]
    fn the_arrays_and_vector_sets_of_redis_8_are_named_and_can_be_skipped() {
        let group = Group::start();
        let Some(source) = Source::start(&group, REDIS, 0, &[]) else {
            return;
        };
        let (url, mut redis) = (source.url(), source.connect());
        for command in [
            "arset a 70000 x 12 1.5 a-string-that-is-not-short",
            "arinsert b x",
            "vadd v values 2 1 2 e",
            "set s 1",
        ] {
            call::<()>(&mut redis, command);
        }
        expect(
            &group,
            &["import", &url, "--skip-type", "vectorset"],
            1,
            "--skip-type array",
        );
        expect(
            &group,
            &["import", &url, "--skip-type", "array"],
            1,
            "--skip-type vectorset",
        );
        let output = expect(
            &group,
            &[
                "import",
                &url,
                "--skip-type",
                "array",
                "--skip-type",
                "vectorset",
            ],
            0,
            "imported 1 keys",
        );
        assert!(
            output.contains("skipped array: 2\nskipped vectorset: 1"),
            "{output}"
        );
    }
}
