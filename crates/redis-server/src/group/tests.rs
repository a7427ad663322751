//! What needs several connections, a slow client, or ops that take long.

use electrode_store::Kv;
use electrode_store::Policy;
use electrode_store::watch::Event;
use electrode_vr::Time;

use crate::clients::Clients;
use crate::pubsub::{Hub, Item, Kind, Notice};
use crate::room::Room;
use crate::tests::lab::{Lab, command};

#[test]
fn requests_of_many_connections_share_an_op_and_reads_an_index() {
    let mut lab = Lab::new("");
    let streams = [(); 4].map(|()| lab.connect());
    lab.say(&streams[0], b"set k 0\r\n");
    for (input, answers) in [
        ("incr k", ":1 :2 :3 :4 "),
        ("get k", "$1 4 $1 4 $1 4 $1 4 "),
    ] {
        let before = lab.ops;
        streams
            .iter()
            .for_each(|stream| stream.send(format!("{input}\r\n").as_bytes()));
        assert_eq!(
            streams
                .iter()
                .map(|stream| lab.say(stream, b""))
                .collect::<String>(),
            answers
        );
        assert_eq!(lab.ops, before + 1, "{input}");
    }
}

#[test]
fn a_pipeline_of_long_values_takes_few_ops_and_keeps_its_order() {
    for length in [400, 600, 16_000, 32_768, 40_000, 200_000, 458_000, 460_000] {
        let mut lab = Lab::new("");
        let stream = lab.connect();
        // Ops grow while the link keeps up.
        for _ in 0..40 {
            lab.say(&stream, &command(&["set", "k", &"v".repeat(9000)]));
        }
        let (count, value) = (2_000_000 / length, "v".repeat(length));
        let (mut input, mut expected) = (Vec::new(), String::new());
        for number in 1..=count {
            input.extend(command(&["set", "k", &value]));
            input.extend(command(&["incr", "n"]));
            expected += &format!("+OK :{number} ");
            if number == count / 2 {
                input.extend(command(&["client", "getname"]));
                expected += "$-1 ";
            }
        }
        let before = lab.ops;
        assert_eq!(lab.say(&stream, &input), expected, "{length}");
        let ops = lab.ops - before;
        assert!(
            !(16_000..=200_000).contains(&length) || ops <= 8,
            "{ops} ops for {length}"
        );
    }
}

#[cfg(feature = "lua")]
#[test]
fn a_script_that_a_short_run_cannot_read_is_executed_each_time() {
    let mut lab = Lab::new("");
    let stream = lab.connect();
    let script = format!(
        "--{}\nreturn redis.call('incr', 'n')",
        "x".repeat(1_200_000)
    );
    let loaded = lab.say(&stream, &command(&["script", "load", &script]));
    let digest = loaded.split(' ').nth(1).unwrap();
    for count in 1..=3 {
        assert_eq!(
            lab.say(&stream, &command(&["evalsha", digest, "0"])),
            format!(":{count} ")
        );
    }
}

#[test]
fn a_pipeline_may_be_written_before_anything_is_read() {
    let mut lab = Lab::new("");
    let stream = lab.sockets.connect(1000);
    lab.say(&stream, format!("set k {}\r\n", "x".repeat(100)).as_bytes());
    stream.send(&b"get k\r\n".repeat(30_000));
    lab.settle();
    assert_eq!(stream.unread(), (0, 1000));
    let mut bytes = 0;
    while stream.unread().1 > 0 {
        bytes += stream.take().len();
        lab.settle();
    }
    assert_eq!(bytes, 30_000 * 108);
    // One that never reads is given up.
    stream.send(&b"get k\r\n".repeat(30_000));
    lab.settle();
    lab.wait(59_000);
    assert!(!stream.is_closed());
    lab.wait(2_000);
    assert!(stream.is_closed());
}

#[test]
fn long_values_transactions_and_replies_travel_in_parts() {
    let mut lab = Lab::new("");
    let stream = lab.connect();
    let value = "v".repeat(3 << 20);
    assert_eq!(lab.say(&stream, &command(&["set", "a", &value])), "+OK ");
    let bulk = format!("${} {value} ", value.len());
    for words in [
        &["get", "a"][..],
        &["getset", "a", &value],
        &[
            "eval",
            "return redis.call('getset', 'a', ARGV[1])",
            "0",
            &value,
        ],
    ] {
        assert!(lab.say(&stream, &command(words)) == bulk, "{}", words[0]);
    }
    let transaction = [
        &b"multi\r\n"[..],
        &b"rpush l element\r\n".repeat(100_000),
        b"exec\r\n",
    ]
    .concat();
    assert!(lab.say(&stream, &transaction).ends_with(":99999 :100000 "));
    assert_eq!(
        lab.say(&stream, b"lrange l 0 -1\r\n").len(),
        8 + 100_000 * 11
    );
    assert_eq!(
        lab.say(&stream, b"lrem l 0 element\r\ndbsize\r\n"),
        ":100000 :1 "
    );
    assert_eq!(lab.machine.store().next_expiry(), None, "no part is left");
}

#[test]
fn a_transaction_that_turns_out_long_runs_once() {
    let mut lab = Lab::new("");
    let [stream, ear] = [lab.connect(), lab.connect()];
    lab.say(&ear, b"subscribe c\r\n");
    let input = b"multi\r\nincr n\r\npublish c m\r\nsetrange big 9000000 x\r\nexec\r\n";
    assert!(lab.say(&stream, input).ends_with("*3 :1 :1 :9000001 "));
    assert_eq!(lab.say(&ear, b""), "*3 $7 message $1 c $1 m ");
}

#[test]
fn the_quota_refuses_a_transaction_or_script_before_its_first_write_or_not_at_all() {
    let mut lab = Lab::with("", Kv::with_quota(1000), electrode_store::level::LATEST);
    let stream = lab.connect();
    let fill = b"multi\r\nsetrange ballast 2000 x\r\nset a 1\r\nexec\r\n";
    assert!(lab.say(&stream, fill).ends_with("*2 :2001 +OK "));
    assert!(
        lab.say(&stream, b"multi\r\ndel a\r\nset b 1\r\nexec\r\n")
            .contains("-EXECABORT")
    );
    assert!(
        lab.say(
            &stream,
            &command(&["eval", "redis.call('set', 'b', 1)", "0"])
        )
        .starts_with("-OOM")
    );
    let moves = "redis.call('del', 'a') return redis.call('set', 'b', 1)";
    assert_eq!(lab.say(&stream, &command(&["eval", moves, "0"])), "+OK ");
    assert_eq!(lab.say(&stream, b"mget a b\r\n"), "*2 $-1 $1 1 ");
}

#[test]
fn watch_notices_a_key_that_came_and_went_and_no_other() {
    let mut lab = Lab::new("");
    let [one, other] = [lab.connect(), lab.connect()];
    for (key, answer) in [("k", "*-1 "), ("another", "*1 +OK ")] {
        lab.say(&one, b"watch k\r\n");
        lab.say(&other, format!("set {key} 1\r\ndel {key}\r\n").as_bytes());
        assert_eq!(
            lab.say(&one, b"multi\r\nset done 1\r\nexec\r\n"),
            format!("+OK +QUEUED {answer}")
        );
    }
}

#[test]
fn databases_are_apart_in_pipelines_transactions_and_scripts() {
    let mut lab = Lab::new("");
    let stream = lab.connect();
    assert_eq!(
        lab.say(&stream, b"set k 0\r\nselect 15\r\nget k\r\nset k 15\r\n"),
        "+OK +OK $-1 +OK "
    );
    let transaction = b"multi\r\nget k\r\nselect 0\r\nget k\r\nexec\r\nget k\r\n";
    assert!(
        lab.say(&stream, transaction)
            .ends_with("*3 $2 15 +OK $1 0 $1 0 ")
    );
    let script = command(&[
        "eval",
        "redis.call('select', 15) return redis.call('incr', 'k')",
        "0",
    ]);
    assert_eq!(
        lab.say(&stream, &[&script[..], b"get k\r\n"].concat()),
        ":16 $1 0 "
    );
    assert!(
        lab.say(&stream, b"info keyspace\r\n")
            .contains("db15:keys=1,expires=0")
    );
}

#[test]
fn a_client_that_has_gone_takes_no_element_and_the_first_gets_it_in_the_same_op() {
    let mut lab = Lab::new("");
    let [gone, worker, other] = [(); 3].map(|()| lab.connect());
    lab.say(&gone, b"blpop jobs 0\r\nquit\r\n");
    lab.say(&worker, b"blpop jobs 0\r\n");
    drop(gone);
    lab.settle();
    let before = lab.ops;
    assert_eq!(lab.say(&other, b"rpush jobs a b\r\n"), ":2 ");
    assert_eq!(
        (lab.say(&worker, b"").as_str(), lab.ops),
        ("*2 $4 jobs $1 a ", before + 1)
    );
    assert_eq!(lab.say(&other, b"llen jobs\r\n"), ":1 ");
}

#[test]
fn one_client_unblocks_or_closes_another() {
    let mut lab = Lab::new("");
    let [worker, other] = [lab.connect(), lab.connect()];
    for (how, answer) in [
        ("", "*-1 "),
        ("error", "-UNBLOCKED client unblocked via CLIENT UNBLOCK "),
    ] {
        lab.say(&worker, b"blpop jobs 0\r\n");
        assert_eq!(
            lab.say(&other, format!("client unblock 1 {how}\r\n").as_bytes()),
            ":1 "
        );
        assert_eq!(lab.say(&worker, b""), answer);
    }
    assert_eq!(
        lab.say(&other, b"client unblock 1\r\nclient kill type normal\r\n"),
        ":0 :1 "
    );
    assert_eq!(lab.say(&worker, b""), "(closed)");
}

#[test]
fn a_client_that_caches_hears_once_of_each_key_that_it_has_read() {
    let mut lab = Lab::new("");
    let [cache, all, other] = [(); 3].map(|()| lab.connect());
    lab.say(&cache, b"hello 3\r\nclient tracking on\r\nget a\r\n");
    lab.say(&all, b"hello 3\r\nclient tracking on bcast prefix b\r\n");
    lab.say(&other, b"set a 1\r\nset a 2\r\nset b 1\r\n");
    assert_eq!(lab.say(&cache, b""), ">2 $10 invalidate *1 $1 a ");
    assert_eq!(lab.say(&all, b""), ">2 $10 invalidate *1 $1 b ");
    lab.say(&other, b"flushall\r\n");
    assert_eq!(lab.say(&cache, b""), ">2 $10 invalidate _ ");
    lab.say(&cache, b"client tracking off\r\nclient tracking on optin\r\nget a\r\nclient caching yes\r\nget c\r\nget d\r\n");
    lab.say(&other, b"mset a 1 c 1 d 1\r\n");
    assert_eq!(lab.say(&cache, b""), ">2 $10 invalidate *1 $1 c ");
}

#[test]
fn the_events_and_the_slow_log_can_be_configured() {
    let mut lab = Lab::new("");
    let [ear, other] = [lab.connect(), lab.connect()];
    lab.say(&ear, b"psubscribe __key*\r\n");
    let input = b"config set notify-keyspace-events Kl slowlog-log-slower-than 0\r\nset a 1\r\nrpush l 1\r\n";
    assert_eq!(lab.say(&other, input), "+OK +OK :1 ");
    assert_eq!(
        lab.say(&ear, b""),
        "*4 $8 pmessage $6 __key* $16 __keyspace@0__:l $5 rpush "
    );
    assert!(
        lab.say(&other, b"slowlog get\r\n")
            .contains("*3 $3 set $1 a $1 1 ")
    );
    assert!(
        lab.say(&other, b"config set notify-keyspace-events Q\r\n")
            .starts_with("-ERR")
    );
    assert!(
        lab.say(&other, b"info commandstats\r\n")
            .contains("cmdstat_rpush:calls=1,")
    );
}

#[test]
fn a_group_with_old_data_gets_no_op_until_its_level_has_risen() {
    use electrode_store::level;
    for old in level::FIRST..level::PREVIOUS {
        let mut lab = Lab::with("", Kv::default(), old);
        assert!(
            lab.say(&lab.connect(), b"ping\r\n")
                .starts_with("-MASTERDOWN")
        );
        let stream = lab.connect();
        assert_eq!(lab.say(&stream, b"set k v\r\n"), "");
        lab.wait(5_000);
        let reply = lab.say(&stream, b"");
        assert!(reply.contains("`electrode member remove`"), "{reply}");
        assert_eq!(lab.entries, 0);
        lab.epoch
            .levels
            .push((electrode_vr::OpNumber(0), level::LATEST));
        lab.wait(1);
        assert_eq!(lab.say(&lab.connect(), b"set k v\r\n"), "+OK ");
    }
}

#[test]
fn a_list_of_all_subscriptions_includes_the_changes_that_are_under_way() {
    let notice = |server: u8, items| Event::Notice {
        bytes: Notice {
            replica: server,
            server: server.into(),
            items,
        }
        .encode(),
        attempt: electrode_store::watch::Attempt::Empty,
    };
    let mut lab = Lab::new("");
    let [coming, leaving] = [lab.connect(), lab.connect()];
    lab.say(&leaving, b"subscribe old\r\n");
    lab.is_broken = true;
    lab.say(&coming, b"subscribe new\r\n");
    lab.say(&leaving, b"unsubscribe old\r\n");
    // Another server asks for the list, which follows both changes in the log.
    let hub = &mut lab.server.service.hub;
    hub.on_event(notice(2, vec![Item::Hello]), Time(0));
    let mut other = Hub::new(2, "", Clients::new(Room::new(0)));
    other.on_event(notice(1, hub.peers.next_items()), Time(0));
    assert_eq!(
        *other.channels.counts(Kind::Channel).read(),
        [(b"new".to_vec(), 1)].into()
    );
}

#[test]
fn shard_channels_have_their_own_subscribers() {
    let mut lab = Lab::new("");
    let [stream, shard, pattern] = [(); 3].map(|()| lab.connect());
    lab.say(&pattern, b"psubscribe *\r\n");
    assert_eq!(
        lab.say(&shard, b"subscribe d\r\nssubscribe c\r\n"),
        "*3 $9 subscribe $1 d :1 *3 $10 ssubscribe $1 c :1 "
    );
    assert_eq!(
        lab.say(
            &stream,
            b"spublish c 1\r\nspublish d 2\r\npublish c 3\r\npubsub shardnumsub c\r\n"
        ),
        ":1 :0 :1 *2 $1 c :1 "
    );
    lab.say(
        &stream,
        &command(&["eval", "redis.call('spublish', 'c', 4)", "0"]),
    );
    assert_eq!(
        lab.say(&shard, b"sunsubscribe\r\n"),
        "*3 $8 smessage $1 c $1 1 *3 $8 smessage $1 c $1 4 *3 $12 sunsubscribe $1 c :0 "
    );
    assert_eq!(lab.say(&pattern, b""), "*4 $8 pmessage $1 * $1 c $1 3 ");
}

#[test]
fn a_monitor_sees_commands_but_no_passwords() {
    let mut lab = Lab::new("");
    let [stream, monitor] = [lab.connect(), lab.connect()];
    assert_eq!(lab.say(&monitor, b"monitor\r\n"), "+OK ");
    lab.say(&stream, &command(&["set", "a\"\n", "é"]));
    lab.say(
        &stream,
        b"auth secret\r\nhello 2 auth default secret\r\nconfig set masterauth secret\r\n",
    );
    lab.say(&stream, &command(&["set", "long", &"x".repeat(100_000)]));
    let seen = lab.say(&monitor, b"");
    assert!(seen.contains(r#"] "set" "a\"\n" "\xc3\xa9" +"#), "{seen}");
    assert!(seen.contains(r#""auth" "(redacted)""#) && !seen.contains("secret"));
    assert!(seen.len() < 70_000 && seen.ends_with("x...\" "));
    lab.say(&monitor, b"reset\r\n");
    lab.say(&stream, b"ping\r\n");
    assert_eq!(lab.say(&monitor, b""), "");
}

#[cfg(feature = "lua")]
#[test]
fn a_monitor_sees_the_first_calls_of_a_script() {
    let mut lab = Lab::new("");
    let [stream, monitor] = [lab.connect(), lab.connect()];
    lab.say(&monitor, b"monitor\r\n");
    let writes = "redis.call('select', 3) for i = 1, 2000 do redis.call('incr', 'n') end";
    for (name, script) in [
        ("eval", writes),
        ("eval_ro", "return redis.call('get', 'n')"),
    ] {
        // The second call of a script that only reads stays out of the log.
        (0..2).for_each(|_| _ = lab.say(&stream, &command(&[name, script, "0"])));
    }
    let seen = lab.say(&monitor, b"");
    let count = |line| seen.matches(line).count();
    assert_eq!(count(r#"[0 lua] "select" "3""#), 2);
    assert_eq!(count(r#"[3 lua] "incr" "n""#), 2 * 1023);
    assert_eq!(count(r#"[0 lua] "get" "n""#), 2);
}

#[test]
fn info_counts_errors_by_code_and_by_command() {
    let mut lab = Lab::new("");
    let stream = lab.connect();
    lab.say(
        &stream,
        b"set k v\r\nlpush k v\r\nget k\r\nget\r\nselect 99\r\nmulti\r\nincr k\r\nexec\r\n",
    );
    let info = lab.say(&stream, b"info all\r\n");
    for (name, end) in [
        ("cmdstat_set:", "rejected_calls=0,failed_calls=0"),
        ("cmdstat_lpush:", "rejected_calls=0,failed_calls=1"),
        ("cmdstat_get:", "rejected_calls=1,failed_calls=0"),
        ("cmdstat_select:", "failed_calls=1"),
        ("cmdstat_incr:", "failed_calls=1"),
        ("errorstat_ERR:", "count=3"),
        ("errorstat_WRONGTYPE:", "count=1"),
        ("total_error_replies:", ":4"),
    ] {
        let line = info.split(' ').find(|line| line.starts_with(name));
        assert!(
            line.is_some_and(|line| line.ends_with(end)),
            "{name} {line:?}"
        );
    }
}

#[test]
fn a_full_cache_evicts_what_was_not_used_and_tells_of_it() {
    let mut lab = Lab::with(
        "",
        Kv::with_quota(3500).evicting(Policy::AllKeysLru),
        electrode_store::level::LATEST,
    );
    let [stream, ear] = [lab.connect(), lab.connect()];
    lab.say(&stream, b"config set notify-keyspace-events Ee\r\n");
    lab.say(&ear, b"subscribe __keyevent@0__:evicted\r\n");
    let fill = b"setrange a 999 x\r\nsetrange b 999 x\r\nsetrange c 999 x\r\n";
    lab.say(&stream, fill);
    let script = "eval 'return redis.call(\"strlen\", KEYS[1])' 1 a";
    for (read, new, evicted) in [
        ("strlen a", "d", "b"),
        ("exists c", "e", "c"),
        (script, "f", "d"),
        ("client no-touch on\r\nstrlen a\r\ntouch e", "g", "a"),
    ] {
        lab.say(&stream, format!("{read}\r\n").as_bytes());
        let write = format!("multi\r\nsetrange {new} 999 x\r\nexec\r\n");
        assert!(lab.say(&stream, write.as_bytes()).ends_with(":1000 "));
        let heard = lab.say(&ear, b"");
        assert!(
            heard.ends_with(&format!(":evicted $1 {evicted} ")),
            "{read}: {heard}"
        );
    }
    let info = lab.say(&stream, b"info\r\n");
    assert!(info.contains(" evicted_keys:4 ") && info.contains("_policy:allkeys-lru "));
    // Writes that outrun eviction wait for it.
    let flood = (0..3000).map(|number| format!("set k{number} v\r\n"));
    let answers = lab.say(&stream, flood.collect::<String>().as_bytes());
    assert_eq!(answers, "+OK ".repeat(3000));
    assert!(lab.machine.store().used_bytes() < 3500);
}

#[test]
fn sync_sends_one_snapshot_to_few_clients_at_a_time() {
    let mut lab = Lab::new("");
    let stream = lab.connect();
    lab.say(&stream, b"setrange long 5000000 x\r\n");
    let mut file = Vec::new();
    lab.machine.store().write_rdb(&mut file).unwrap();
    let slow = [(); 2].map(|()| lab.sockets.connect(100_000));
    for stream in &slow {
        assert_eq!(lab.say(stream, b"replconf capa eof\r\n"), "+OK ");
        stream.send(b"sync\r\nping\r\n");
        lab.settle();
    }
    assert!(
        lab.say(&stream, b"del long\r\nsync\r\n")
            .starts_with(":1 -TRYAGAIN")
    );
    let mut received = Vec::new();
    while !slow[0].is_closed() {
        std::thread::sleep(std::time::Duration::from_millis(1));
        received.extend(slow[0].take());
        lab.wait(1);
    }
    received.extend(slow[0].take());
    assert!(received == [format!("${}\r\n", file.len()).into_bytes(), file].concat());
    let answers = lab.say(&stream, b"replconf listening-port 1\r\nsync\r\n");
    assert_eq!(answers.matches("needs PSYNC").count(), 1);
    // One that never reads is given up.
    while !slow[1].is_closed() {
        lab.wait(61_000);
    }
}

#[test]
fn info_counts_changes_scripts_and_the_keys_of_blocked_clients() {
    let mut lab = Lab::new("");
    let [stream, popper, reader] = [(); 3].map(|()| lab.connect());
    lab.say(&stream, b"xgroup create s g $ mkstream\r\n");
    lab.say(&popper, b"blpop a b 0\r\n");
    lab.say(&reader, b"xreadgroup group g c block 0 streams s >\r\n");
    lab.say(&stream, &command(&["script", "load", "return 1"]));
    let changes = lab.machine.store().changes() + 1;
    let info = lab.say(&stream, b"set k v\r\ninfo\r\n");
    for line in [
        &format!(" rdb_changes_since_last_save:{changes} "),
        " number_of_cached_scripts:1 ",
        " total_blocking_keys:3 ",
        " total_blocking_keys_on_nokey:1 ",
    ] {
        assert!(info.contains(line), "{line}: {info}");
    }
}
