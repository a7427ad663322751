//! State directories and backups of earlier builds (`fixtures`) open whole.

mod releases;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use electrode_lab::{TestGroup, patience};

use crate::{ELECTRODE, launch, timeout_factor};

const KEPT: &str = "kept/after\tlog\nkept/before\tcheckpoint\nkept/both\tabc\nkept/swapped\tnew\n";

fn fixture(path: &str) -> PathBuf {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/system/fixtures");
    fixtures.join(path)
}

fn group(replicas: usize) -> TestGroup {
    let launch = launch(timeout_factor()).with(&["--durability", "disk"]);
    TestGroup::on_loopback(replicas, false, &launch)
}

fn copy_state_dirs(commit: &str, group: &TestGroup) {
    for index in 0..group.size() {
        let mut copy = Command::new("cp");
        copy.arg("-RT");
        copy.args([
            fixture(&format!("{commit}/{index}")),
            group.state_dir(index),
        ]);
        assert!(copy.status().unwrap().success());
        // The fixtures may be read-only, and BusyBox's cp always keeps modes.
        let mut chmod = Command::new("chmod");
        chmod.args(["-R", "u+w"]).arg(group.state_dir(index));
        assert!(chmod.status().unwrap().success());
    }
}

#[track_caller]
fn client(group: &TestGroup, words: &[&str]) -> String {
    let output = group.run(&[&["client", "--timeout", "120"], words].concat());
    assert!(output.status.success(), "{output:?}\n{}", group.describe());
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_group_of_format_1_keeps_what_was_committed_and_nothing_else() {
    let mut group = group(3);
    copy_state_dirs("9a1fcfe", &group);
    // Replica 0 has to drop its last op, and fetch migrated ones.
    group.spawn(0);
    group.spawn(1);
    assert_eq!(client(&group, &["scan", "kept/"]), KEPT);
    client(&group, &["put", "new", "value"]);
    // Replica 2 fetches new ops after its migrated ones.
    group.spawn(2);
    group.wait_equal();
    (0..3).for_each(|index| group.kill(index));
    // Replica 0 fetches a migrated state, and old and new ops together.
    std::fs::remove_dir_all(group.state_dir(0).join("log")).unwrap();
    group.start_all().unwrap();
    assert_eq!(client(&group, &["scan", "kept/"]), KEPT);
    assert_eq!(client(&group, &["get", "new"]), "value\n");
    assert_eq!(client(&group, &["count", "bench/"]), "8\n");
    group.wait_equal();
}

/// Starts a group of one, and checks its keys of every type, before and after a restart.
fn expect_whole(mut group: TestGroup, streams: usize) {
    let address = SocketAddr::new(group.addresses[0].ip(), 16379);
    let arguments = ["--resp".to_owned(), address.to_string()];
    group.launch_mut(0).arguments.extend(arguments);
    for count in 1..=2 {
        group.spawn(0);
        assert_eq!(client(&group, &["scan", "kept/"]), KEPT);
        let mut redis = group.poll("the Redis port", || TcpStream::connect(address).ok());
        redis.set_read_timeout(Some(patience())).unwrap();
        let commands = "HMGET hash a b\r\nLRANGE list 0 -1\r\nSCARD set\r\nZRANGE sorted 0 -1\r\n\
                        EXPIRETIME timed\r\nEXISTS stream\r\nINCR starts\r\nQUIT\r\n";
        redis.write_all(commands.as_bytes()).unwrap();
        let mut replies = String::new();
        redis.read_to_string(&mut replies).unwrap();
        let expected = format!(
            "*2 $1 1 $1 2 *2 $1 a $1 b :2 *2 $1 a $1 b :4102444800 :{streams} :{count} +OK "
        );
        assert_eq!(replies.replace("\r\n", " "), expected);
        group.kill(0);
    }
}

#[test]
fn state_directories_of_format_2_open_whole() {
    for (commit, streams) in [("8659da8", 0), ("706c809", 1)] {
        let group = group(1);
        copy_state_dirs(commit, &group);
        expect_whole(group, streams);
    }
}

#[test]
fn a_backup_of_706c809_restores() {
    let group = group(1);
    let (backup, state_dir) = (fixture("706c809/backup"), group.state_dir(0));
    let (backup, state_dir) = (backup.to_str().unwrap(), state_dir.to_str().unwrap());
    let restored = group.run(&["restore", backup, "--state-dir", state_dir]);
    assert!(restored.status.success(), "{restored:?}");
    expect_whole(group, 1);
}

#[test]
fn a_directory_of_any_format_is_backed_up_offline_and_stays_as_it_is() {
    for (commit, index) in [("9a1fcfe", 1), ("8659da8", 0), ("706c809", 0)] {
        let (old, mut new) = (group(index + 1), group(1));
        copy_state_dirs(commit, &old);
        let paths = [
            old.state_dir(index),
            new.state_dir(0),
            new.lab.scratch().join("backup"),
            fixture(&format!("{commit}/{index}")),
        ];
        let [from, to, backup, original] = paths.each_ref().map(|path| path.to_str().unwrap());
        for command in [
            &[ELECTRODE, "inspect", from][..],
            &[ELECTRODE, "backup", "--state-dir", from, "--output", backup],
            &[ELECTRODE, "restore", backup, "--state-dir", to],
            &["diff", "--recursive", original, from],
        ] {
            let output = Command::new(command[0])
                .args(&command[1..])
                .output()
                .unwrap();
            assert!(output.status.success(), "{command:?}: {output:?}");
        }
        new.spawn(0);
        assert_eq!(client(&new, &["scan", "kept/"]), KEPT, "{commit}");
    }
}

/// Gives each replica a Redis port and these arguments.
fn with_ports(mut group: TestGroup, arguments: &[&str]) -> TestGroup {
    for index in 0..group.size() {
        let port = format!("--resp={}:16379", group.addresses[index].ip());
        let all = arguments.iter().map(|it| (*it).to_owned()).chain([port]);
        group.launch_mut(index).arguments.extend(all);
    }
    group
}

#[track_caller]
fn expect_replies(group: &TestGroup, index: usize, commands: &str, expected: &str) {
    let address = SocketAddr::new(group.addresses[index].ip(), 16379);
    let mut redis = group.poll("the Redis port", || TcpStream::connect(address).ok());
    redis.set_read_timeout(Some(patience())).unwrap();
    let commands = format!("{commands};QUIT;").replace(';', "\r\n");
    redis.write_all(commands.as_bytes()).unwrap();
    let mut replies = String::new();
    redis.read_to_string(&mut replies).unwrap();
    assert_eq!(replies.replace("\r\n", " "), format!("{expected} +OK "));
}

#[test]
fn a_log_of_91c963f5_gives_the_state_that_it_gave_whatever_the_quota_becomes() {
    let mut group = with_ports(group(3), &["--quota-mib=1"]);
    copy_state_dirs("91c963f5", &group);
    let expect_same = |group: &TestGroup, index: usize| {
        let commands = "DBSIZE;GET count;SCARD set;EXISTS refused0 refused1 refused2;\
                        EVAL \"return redis.call('XPENDING', 'q10', 'g')[1]\" 0";
        expect_replies(group, index, commands, ":13 $2 40 :25 :0 :1");
    };
    group.start_all().unwrap();
    expect_same(&group, 0);
    let set = group.run(&["config", "--timeout", "120", "set", "maxmemory", "64mb"]);
    assert!(set.status.success(), "{set:?}");
    group.wait_equal();
    // With this quota, the old log would give more keys.
    let lost = group.backups()[0];
    group.kill(lost);
    std::fs::remove_dir_all(group.state_dir(lost)).unwrap();
    let arguments = &mut group.launch_mut(lost).arguments;
    arguments.retain(|argument| !argument.starts_with("--quota-mib"));
    group.spawn(lost);
    group.wait_equal();
    expect_same(&group, lost);
    // The log is short against the state, but nothing may depend on it any more.
    let has_checkpoint = |index| {
        let files = std::fs::read_dir(group.state_dir(index).join("log")).unwrap();
        let mut names = files
            .flatten()
            .map(|file| file.file_name().into_string().unwrap());
        names.any(|name| name.starts_with("checkpoint-") && !name.contains('.'))
    };
    group.poll("the checkpoints", || {
        (0..3).all(has_checkpoint).then_some(())
    });
    (0..3).for_each(|index| group.kill(index));
    for index in 0..3 {
        std::fs::remove_file(group.state_dir(index).join("flags")).unwrap();
        let arguments = &mut group.launch_mut(index).arguments;
        arguments.retain(|argument| !argument.starts_with("--quota-mib"));
    }
    group.start_all().unwrap();
    group.wait_equal();
    (0..3).for_each(|index| expect_same(&group, index));
}

#[test]
fn the_state_saved_at_a_stop_and_a_backup_of_91c963f5_open_whole() {
    let in_memory = TestGroup::on_loopback(3, false, &launch(timeout_factor()));
    copy_state_dirs("91c963f5/stopped", &in_memory);
    let restored = group(1);
    let (backup, state_dir) = (fixture("91c963f5/backup"), restored.state_dir(0));
    let (backup, state_dir) = (backup.to_str().unwrap(), state_dir.to_str().unwrap());
    let output = restored.run(&["restore", backup, "--state-dir", state_dir]);
    assert!(output.status.success(), "{output:?}");
    for group in [in_memory, restored] {
        let mut group = with_ports(group, &[]);
        group.start_all().unwrap();
        let commands = "GET timed;PERSIST timed;EVALSHA 59b6ab2fbe0ee4b25733de0f62e6cda4899ef8e9 0;\
                        SELECT 3;HGETALL hash";
        let expected = "$1 v :1 :7 +OK *4 $1 b $1 1 $1 a $1 2";
        expect_replies(&group, 0, commands, expected);
        group.wait_equal();
    }
}

#[test]
fn a_log_of_d73d0f3e_gives_the_state_that_it_gave() {
    let mut group = with_ports(group(1), &[]);
    copy_state_dirs("d73d0f3e", &group);
    let commands = "STRLEN long;BITCOUNT long;GETRANGE long 20000 -1;EXISTS huge;GET count;LRANGE list 0 -1;\
                    ZCARD sorted;XLEN stream;XACK stream gone 9;HPEXPIRETIME hash FIELDS 2 a b;CONFIG GET maxmemory";
    let expected = ":20005 :24 $5 xyz18 :0 $1 1 *3 $1 b $1 c $1 d :3 :1 :0 *2 :4102444800000 :-1 \
                    *2 $9 maxmemory $8 67108864";
    for _ in 0..2 {
        group.spawn(0);
        expect_replies(&group, 0, commands, expected);
        group.kill(0);
    }
}
