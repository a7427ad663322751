//! The line `encrypt` (docs/operating/security.md, "Encryption").

use std::os::fd::{AsRawFd, OwnedFd};
use std::process::{Output, Stdio};

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt,
};
use redis::Commands;

use super::harness::Group;
use super::load::{Load, Shape};
use crate::Running;

const OLD: &str = "0123456789abcdef0123456789abcdef";
const NEW: &str = "fedcba9876543210fedcba9876543210";

/// Every key and every value has this.
const SECRET: &str = "confidential";

/// A packet socket that sees every frame of the group's switch.
struct Capture {
    socket: OwnedFd,
    encrypts: bool,
}

impl Capture {
    fn start(group: &Group, encrypts: bool) -> Capture {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let open = || {
            socket(
                AddressFamily::Packet,
                SockType::Raw,
                flags,
                SockProtocol::EthAll,
            )
        };
        let socket = group.client.in_switch(open).unwrap().unwrap();
        setsockopt(&socket, sockopt::RcvBufForce, &(256 << 20)).unwrap();
        Capture { socket, encrypts }
    }

    /// Looks at the frames since the last call.
    #[track_caller]
    fn check(&self, during: &str) {
        let (mut frames, mut telling, mut frame) = (0, 0, vec![0; 1 << 17]);
        while let Ok(length) = recv(self.socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
            let mut places = frame[..length].windows(SECRET.len());
            frames += 1;
            telling += usize::from(places.any(|bytes| bytes == SECRET.as_bytes()));
        }
        assert!(frames > 0, "{during}");
        assert_eq!(
            telling == 0,
            self.encrypts,
            "{during}: {telling} of {frames} frames"
        );
    }
}

#[track_caller]
fn done(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Writes and reads values for one packet, for slices and for a stream, on the backups' own machines.
fn write_at_backup(group: &Group) {
    let connect = || {
        redis::Client::open("redis://127.0.0.1")
            .unwrap()
            .get_connection()
    };
    let backups = group.backups();
    let [mut writer, mut reader] = [backups[0], backups[backups.len() - 1]]
        .map(|index| group.hosts[index].in_namespace(connect).unwrap().unwrap());
    for repeats in [1, 100, 110, 120, 300, 1366, 30_000, 90_000] {
        let (key, value) = (format!("{SECRET}-{repeats}"), SECRET.repeat(repeats));
        let () = writer.set(&key, &value).unwrap();
        assert!(reader.get::<_, String>(&key).unwrap() == value);
    }
}

fn capture_everything(encrypts: bool) {
    let Some(mut group) = Group::with_keys(OLD, encrypts) else {
        return;
    };
    let capture = Capture::start(&group, encrypts);
    write_at_backup(&group);
    capture.check("writes at a backup");

    let (key, long) = (group.client_key_file(), SECRET.repeat(5000));
    let client = [
        "client",
        "--timeout",
        "60",
        "--client-key-file",
        key.to_str().unwrap(),
    ];
    for value in [SECRET, &long] {
        done(&group.run(&[&client[..], &["put", SECRET, value]].concat()));
        assert!(done(&group.run(&[&client[..], &["get", SECRET]].concat())).trim() == value);
    }
    capture.check("a native client's requests");

    let behind = group.backups()[0];
    group.pause(behind);
    done(&group.run(&[&client[..], &["put", SECRET, &long]].concat()));
    group.resume(behind);
    group.wait_equal();
    capture.check("a backup that was stopped");

    let killed = group.kill_primary();
    group.wait_ready();
    write_at_backup(&group);
    capture.check("a failover");

    group.spawn(killed);
    group.wait_equal();
    capture.check("a recovery");

    for command in ["backup", "export"] {
        let file = group.lab.scratch().join(command);
        let path = file.to_str().unwrap();
        done(&group.run_as_operator(&[command, "--output", path, "--timeout", "120"]));
        assert!(String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains(SECRET));
        capture.check(command);
    }

    let file = group.lab.scratch().join("export");
    let import = ["import", "--replace", file.to_str().unwrap()];
    done(&group.run(&[&import, &client[1..]].concat()));
    capture.check("an import");

    let (archive, keys) = (group.lab.scratch().join("archive"), group.key_file(0));
    let mut command = group.electrode("archive");
    command.arg(&archive).arg("--group-key-file").arg(keys);
    let process = Running::start(command.stderr(Stdio::null()));
    let list = ["archive", archive.to_str().unwrap(), "--list"];
    group.poll("the archive", || {
        done(&group.run(&[&client[..], &["put", SECRET, SECRET]].concat()));
        let listed = group.run(&list).stdout;
        String::from_utf8_lossy(&listed)
            .contains(SECRET)
            .then_some(())
    });
    drop(process);
    capture.check("an archive");

    let new = group.add_machine();
    group.spawn(new);
    group.change(&["promote", &group.index(new).to_string()]);
    group.wait_equal();
    capture.check("a member change");
}

#[test]
fn no_packet_has_a_key_or_a_value() {
    capture_everything(true);
}

#[test]
fn without_the_setting_the_same_capture_finds_them() {
    capture_everything(false);
}

fn restart(group: &mut Group, index: usize) {
    assert_eq!(group.terminate(index), Some(0));
    group.spawn(index);
    group.wait_ready();
}

#[test]
fn a_group_switches_it_on_and_rotates_its_key_under_load() {
    let Some(mut group) = Group::with_keys(OLD, false) else {
        return;
    };
    let shapes = Shape {
        bytes: 1500,
        writers: 2,
        ..Shape::default()
    };
    let load = Load::start(&group, shapes);
    let modes = |group: &Group| [0, 1, 2].map(|index| group.expect_status(index).encryption);
    load.wait_for(&group, 100);
    assert_eq!(modes(&group), ["off"; 3]);
    group.set_encrypt(true);
    for index in 0..3 {
        restart(&mut group, index);
        load.wait_for(&group, 100);
        let due = [0, 1, 2].map(|it| if it <= index { "required" } else { "optional" });
        group.poll("the modes", || (modes(&group) == due).then_some(()));
    }
    for keys in [&[OLD, NEW][..], &[NEW, OLD], &[NEW]] {
        for index in 0..3 {
            group.set_keys(index, &keys.join("\n"));
            load.wait_for(&group, 50);
        }
    }
    group.expect_kernel_commits(100);

    // Neither a client nor a replica with an old configuration gets the others to take cleartext.
    group.set_encrypt(false);
    let key = group.client_key_file();
    let key = key.to_str().unwrap();
    let clear = group.run(&[
        "client",
        "--timeout",
        "2",
        "--client-key-file",
        key,
        "get",
        "kernel",
    ]);
    assert_eq!(clear.status.code(), Some(3), "{clear:?}");
    let status = done(&group.run_as_operator(&["status"]));
    assert!(status.contains("cleartext"), "{status}");
    restart(&mut group, 0);
    assert_eq!(modes(&group), ["optional", "required", "required"]);
    group.expect_kernel_commits(100);
    assert!(!group.expect_status(0).accelerated.writes);
    load.wait_for(&group, 100);
    load.prove(&group);
    group.wait_equal();
}
