//! `electrode import --follow`, from a real server under load.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use electrode_lab::wait_until;
use electrode_test_commands::{PAYLOAD_OF, REDIS_8_SHAPES, Random, SHAPES, VALKEY_9_SHAPES};
use electrode_vr::SplitMix64;
use redis::{Commands as _, Connection, RedisResult};

use super::harness::{Group, StopOnDrop};
use super::source::{
    Background, DEBIAN, LIBRARY, REDIS, SHORT_TTL_MS, Source, VALKEY, call, connect, expect,
};
use crate::setup::{self, Part};

const SCRIPT: &str =
    "redis.call('rpush', 'scripted', redis.call('incr', 'scripts')) redis.call('spop', 'set')";

/// Writes of every kind, which a repetition or a loss would show in.
pub(super) struct Workload {
    random: Random,
    shapes: Vec<&'static str>,
    round: u64,
}

impl Workload {
    pub(super) fn of(program: &str) -> Workload {
        let later = match program {
            VALKEY => VALKEY_9_SHAPES,
            REDIS => REDIS_8_SHAPES,
            _ => "",
        };
        let is_usable = |it: &&str| {
            !it.is_empty()
                && !["flush", "swapdb", "bl", "br", "bz"]
                    .iter()
                    .any(|name| it.starts_with(name))
        };
        Workload {
            random: Random(SplitMix64(48)),
            shapes: SHAPES
                .lines()
                .chain(later.lines())
                .filter(is_usable)
                .collect(),
            round: 0,
        }
    }

    /// Increments `counter` once, among other writes.
    pub(super) fn step(&mut self, redis: &mut Connection) -> RedisResult<()> {
        self.round += 1;
        let (round, mut pipe) = (self.round, redis::pipe());
        let short = 1 + round % SHORT_TTL_MS;
        for line in [
            "select 0".to_owned(),
            "incr counter".into(),
            format!("rpush list {round}"),
            "ltrim list -500 -1".into(),
            format!("sadd set {round} -{round}"),
            format!("xadd stream maxlen ~ 300 limit 1000 * n {round}"),
            format!("set short:{} x px {short}", round % 500),
            // A copy that applies these late must not let the key expire in between.
            format!("set saved:{} {round} px 1", round % 500),
            format!("persist saved:{}", round % 500),
            format!("append lease:{} x", round % 7),
            format!("pexpire lease:{} {short}", round % 7),
            "multi".into(),
            "incrby account 3".into(),
            "select 2".into(),
            "decrby account 3".into(),
            "exec".into(),
            "select 0".into(),
        ] {
            let words: Vec<_> = line.split(' ').collect();
            pipe.cmd(words[0]).arg(&words[1..]);
        }
        pipe.cmd("eval").arg(SCRIPT).arg(0);
        match round {
            1 => pipe
                .cmd("xgroup")
                .arg(&["create", "stream", "workers", "0"]),
            _ => pipe.cmd("xreadgroup").arg(&[
                "group", "workers", "ann", "count", "1", "streams", "stream", ">",
            ]),
        };
        if round % 100 == 20 {
            pipe.cmd("multi")
                .cmd("function")
                .arg(&["load", "replace", LIBRARY])
                .incr("loads", 1)
                .cmd("exec");
            let length = [1000, 20_000, 1_500_000][(round / 100 % 3) as usize];
            pipe.set("long", vec![round.to_le_bytes()[1]; length]);
        }
        pipe.cmd("select").arg(5).exec(redis)?;
        for words in (0..5).map(|_| self.random.command(&self.shapes)) {
            if !words.iter().any(|it| it.starts_with(PAYLOAD_OF)) {
                match redis::cmd(&words[0]).arg(&words[1..]).exec(redis) {
                    Err(error) if error.is_io_error() => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Sends a follower the next of all commands, on the keys that [`Workload::step`] changes. It refuses the writes.
    pub(super) fn read_at(&mut self, follower: &mut Connection) {
        const EACH_ROUND: usize = 20;
        let mut random = Random(SplitMix64(self.round));
        let mut pipe = redis::pipe();
        pipe.cmd("select").arg(5);
        let shapes = self.shapes.iter().cycle();
        for shape in shapes
            .skip(self.round as usize * EACH_ROUND % self.shapes.len())
            .take(EACH_ROUND)
        {
            let words = random.command(&[shape]);
            pipe.cmd(&words[0]).arg(&words[1..]);
        }
        let outcome = pipe.exec(follower);
        assert!(!outcome.is_err_and(|error| error.is_io_error()));
    }
}

fn refusal(connection: &mut Connection, words: &[&str]) -> String {
    redis::cmd(words[0])
        .arg(&words[1..])
        .exec(connection)
        .unwrap_err()
        .to_string()
}

fn follow_through_faults(program: &'static str) {
    if setup::skips(&[Part::Shards], "its source has several databases") {
        return;
    }
    setup::leave_out(&[Part::Ballast], "it compares all data with the source's");
    let mut group = Group::start();
    let Some(source) = Source::start(&group, program, 0, &["--repl-backlog-size", "200mb"]) else {
        return;
    };
    let (url, mut admin) = (source.url(), source.connect());
    call::<()>(&mut admin, "debug populate 3000");
    let follow = ["import", "--follow", &url, "--timeout", "120"];
    let (stops, acknowledged) = (AtomicBool::new(false), AtomicU64::new(0));
    let more = |rounds| {
        let due = acknowledged.load(Ordering::Relaxed) + rounds;
        wait_until("writes at the source", || {
            acknowledged.load(Ordering::Relaxed) >= due
        });
    };
    let has_caught_up = |group: &Group, index| {
        let (due, mut ours) = (acknowledged.load(Ordering::Relaxed), connect(group, index));
        group.poll("the counter", || {
            ours.get::<_, u64>("counter").ok().filter(|it| *it >= due)
        });
    };
    let mut writer = source.connect();
    let killed: u64 = call(&mut writer, "client id");
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stops);
        scope.spawn(|| {
            let mut workload = Workload::of(program);
            while !stops.load(Ordering::Relaxed)
                && workload.round < 50_000
                && workload.step(&mut writer).is_ok()
            {
                acknowledged.fetch_add(1, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(3));
            }
        });
        more(50);
        let mut importer = Background::start(&group, &follow);
        importer.wait_printed("following", 1);
        has_caught_up(&group, 1);
        let mut ours = connect(&group, 1);
        for write in [
            &["del", "counter"][..],
            &["flushall"],
            &["function", "flush"],
            &["eval", SCRIPT, "0"],
        ] {
            assert!(
                refusal(&mut ours, write).contains("follows another server"),
                "{write:?}"
            );
        }
        group.poll("the status", || {
            let status = String::from_utf8(group.run(&["status"]).stdout).unwrap();
            status.contains("follows another server").then_some(())
        });
        assert!(refusal(&mut ours, &["follow", "", ""]).contains("unknown command"));
        assert_ne!(
            group.run(&["client", "put", "counter", "0"]).status.code(),
            Some(0)
        );

        // The backlog no longer reaches back to the group's position.
        drop(importer);
        call::<()>(
            &mut admin,
            "config set repl-backlog-size 16kb repl-diskless-sync no",
        );
        call::<()>(&mut admin, "del key:1");
        for _ in 0..400 {
            let () = admin.set("filler", vec![1; 20_000]).unwrap();
        }
        importer = Background::start(&group, &follow);
        importer.wait_printed("all data is copied again", 1);
        importer.wait_printed("following", 1);
        call::<()>(&mut admin, "config set repl-backlog-size 200mb");
        more(2);
        has_caught_up(&group, 1);

        for _ in 0..2 {
            drop(importer);
            more(50);
            importer = Background::start(&group, &follow);
            importer.wait_printed("following", 1);
        }
        call::<()>(&mut admin, "client kill type replica");
        importer.wait_printed("following", 2);
        more(50);
        let old = group.kill_primary();
        more(50);
        has_caught_up(&group, (old + 1) % 3);
        group.spawn(old);
        assert!(
            call::<String>(&mut admin, "info stats").contains("sync_full:2\r"),
            "{}",
            importer.output()
        );

        expect(
            &group,
            &["import", "--cut-over", &url, "--timeout", "120"],
            0,
            "Switch the clients now",
        );
        importer.expect_end(0, "stopped following");
        call::<()>(&mut admin, &format!("client kill id {killed}"));
    });
    source.expect_same_as(&group);
    let mut ours = connect(&group, 0);
    assert!(call::<u64>(&mut ours, "incr counter") > acknowledged.into_inner());
    group.poll("expiry", || {
        call::<Vec<String>>(&mut ours, "keys short:*")
            .is_empty()
            .then_some(())
    });
    group.wait_equal();
}

#[test]
fn the_data_is_equal_after_a_dead_importer_a_broken_link_and_a_failover() {
    follow_through_faults(DEBIAN);
}

mod later {
    #[test]
    fn valkey_9() {
        super::follow_through_faults(super::VALKEY);
    }

    #[test]
    fn redis_8() {
        super::follow_through_faults(super::REDIS);
    }
}

#[test]
fn what_cannot_be_followed_is_named_and_changes_nothing() {
    setup::leave_out(&[Part::Ballast], "only an empty group can follow a server");
    let group = Group::start();
    let Some((source, other)) =
        Source::start(&group, DEBIAN, 0, &[]).zip(Source::start(&group, DEBIAN, 1, &[]))
    else {
        return;
    };
    let (url, mut redis, mut ours) = (source.url(), source.connect(), connect(&group, 0));
    let follow = ["import", "--follow", &url];
    call::<()>(&mut redis, "acl setuser limited on >secret +@all -psync ~*");
    call::<()>(&mut redis, "pfadd visitors a");
    expect(
        &group,
        &["import", "--follow", &url.replace("default", "limited")],
        1,
        "+psync",
    );
    expect(
        &group,
        &["import", "--follow", &format!("{url}/3")],
        2,
        "all databases",
    );
    call::<()>(&mut ours, "set mine 1");
    expect(&group, &follow, 1, "only an empty one can follow");
    expect(
        &group,
        &["import", "--cut-over", &url, "--timeout", "2"],
        1,
        "follows no server",
    );
    assert_eq!(call::<u8>(&mut ours, "getdel mine"), 1);

    let mut importer = Background::start(&group, &follow);
    importer.wait_printed("following", 1);
    call::<()>(&mut redis, "pfdebug todense visitors");
    call::<()>(&mut redis, "set later 1");
    importer.expect_end(4, "--skip-command PFDEBUG");
    expect(
        &group,
        &["import", "--cut-over", &url, "--timeout", "2"],
        1,
        "bytes behind",
    );
    let moving = [&follow[..], &["--cut-over", "--timeout", "3600"]].concat();
    expect(&group, &moving, 4, "--skip-command PFDEBUG");
    call::<()>(&mut redis, "set unpaused 1");
    expect(
        &group,
        &["import", "--follow", &other.url()],
        1,
        "it is another server",
    );
    assert_eq!(call::<Vec<String>>(&mut ours, "keys *"), ["visitors"]);

    // A cache evicts nothing meanwhile, so it refuses what has no room.
    call::<()>(
        &mut ours,
        "config set maxmemory 1 maxmemory-policy allkeys-lru",
    );
    let skipping = [&follow[..], &["--skip-command", "pfdebug"]].concat();
    assert!(expect(&group, &skipping, 4, "OOM").contains("skipping PFDEBUG"));
    call::<()>(&mut ours, "config set maxmemory 0");
    let mut importer = Background::start(&group, &skipping);
    group.poll("the writes", || {
        call::<bool>(&mut ours, "exists unpaused").then_some(())
    });
    expect(&group, &["import", "--stop-following"], 0, "takes new ones");
    importer.expect_end(0, "stopped following");
    for key in ["visitors", "later", "unpaused"] {
        assert_eq!(call::<u8>(&mut ours, &format!("del {key}")), 1);
    }
}
