//! While the group's disks are full, a refused write takes no room in the log.

use electrode_store::kv::{KvOp, KvResult};

use super::lab::{Lab, command};

/// This replica's disk is nearly full, and another replica is down.
fn full() -> Lab {
    let mut lab = Lab::new("");
    let client = lab.connect();
    lab.say(&client, b"mset a 1 b 2\r\n");
    (lab.disk_is_low, lab.unresponsive) = (true, 0b100);
    lab.wait(100);
    assert!(lab.machine.store().is_disk_full());
    lab
}

#[test]
fn refused_commands_stay_out_of_the_log_and_the_others_keep_their_order() {
    let cases = [
        ("set a LONG", "-MISCONF"),
        (
            "get a;set a LONG;rpush l LONG;get a",
            "$1 1 -MISCONF -MISCONF $1 1",
        ),
        (
            "del a;set a LONG;exists a;del b;set b LONG;get b",
            ":1 -MISCONF :0 :1 -MISCONF $-1",
        ),
        (
            "multi;del a;set b LONG;exec;get a",
            "+OK +QUEUED +QUEUED -EXECABORT $1 1",
        ),
        (
            "multi;del a;exec;multi;set b LONG;exec",
            "+OK +QUEUED *1 :1 +OK +QUEUED -EXECABORT",
        ),
    ];
    // Short values share a request, and long ones form a chain.
    for ((lines, expected), length) in cases
        .iter()
        .flat_map(|case| [(case, 2000), (case, 100_000)])
    {
        let (mut lab, value) = (full(), "v".repeat(length));
        let (client, before) = (lab.connect(), lab.log_bytes);
        for line in lines.replace("LONG", &value).split(';') {
            client.send(&command(&line.split(' ').collect::<Vec<_>>()));
        }
        lab.settle();
        let replies = String::from_utf8(client.take()).unwrap();
        let starts = replies.lines().filter_map(|line| line.split(' ').next());
        assert_eq!(starts.collect::<Vec<_>>().join(" "), *expected, "{lines}");
        assert!(lab.log_bytes - before < 1000, "{lines}");

        lab.disk_is_low = false;
        lab.wait(100);
        assert_eq!(lab.say(&client, &command(&["set", "a", &value])), "+OK ");
    }
}

#[test]
fn a_replica_that_is_behind_keeps_refused_values_out_of_the_log_too() {
    let mut lab = full();
    lab.is_catching_up = true;
    lab.wait(1);
    let (client, before) = (lab.connect(), lab.log_bytes);
    let reply = lab.say(&client, &command(&["set", "a", &"v".repeat(2000)]));
    assert!(reply.starts_with("-MISCONF"), "{reply}");
    assert!(lab.log_bytes - before < 1000);
}

#[test]
fn a_refused_native_write_leaves_only_its_result_in_the_log() {
    let (mut lab, key, value) = (full(), &b"a"[..], &[7; 10_000][..]);
    for op in [KvOp::Put { key, value }, KvOp::Append { key, value }] {
        assert_eq!(lab.execute(&op.encode()), KvResult::Full.encode());
        assert!(lab.executed.len() < 100);
    }
    let client = lab.connect();
    assert_eq!(lab.say(&client, b"get a\r\n"), "$1 1 ");
    lab.execute(&KvOp::Delete { key }.encode());
    assert_eq!(lab.say(&client, b"get a\r\n"), "$-1 ");
}
