//! State directories and backups of earlier builds (`fixtures`) open whole.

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
