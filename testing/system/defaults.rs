//! The shortest command line loses nothing and lets nobody in.

mod init;
mod passwords;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use electrode::{Client, Config};
use electrode_lab::{HostOptions, TestGroup, patience};
use redis::{Commands as _, RedisResult};
use serde_json::Value;

use crate::redis::harness::StopOnDrop;
use crate::{ELECTRODE, launch, timeout_factor};

/// Three machines and one for clients, whose replicas have no flag for security.
fn machines() -> Option<TestGroup> {
    let launch = launch(timeout_factor()).with(&["--resp", "0.0.0.0:6379"]);
    let mut group = TestGroup::in_namespaces(3, false, HostOptions::default(), &launch)?;
    (0..3).for_each(|index| group.launch_mut(index).clone_from(&launch));
    Some(group)
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Runs the command in a directory, with no variable that names a file.
fn run_in(directory: &Path, words: &[&str]) -> Output {
    let mut command = Command::new(ELECTRODE);
    command.env_clear().current_dir(directory).args(words);
    command.output().unwrap()
}

/// Runs a command on the clients' machine, with the configuration but without its key.
fn as_stranger(group: &TestGroup, words: &[&str]) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let members = fs::read_to_string(group.config()).unwrap();
    let file = directory.path().join("config.txt");
    fs::write(&file, members.replace("encrypt\n", "")).unwrap();
    group.run(&[words, &["--config", file.to_str().unwrap()]].concat())
}

#[track_caller]
fn expect_closed_native_port(group: &TestGroup) {
    let copy = group.lab.scratch().join("copy").display().to_string();
    for words in [
        &["client", "put", "key", "value"][..],
        &["backup", "--output", &copy],
        &["member", "remove", "2"],
    ] {
        let output = as_stranger(group, &[words, &["--timeout", "1"]].concat());
        assert!(!output.status.success(), "{output:?}");
    }
}

/// Calls `write` with rising numbers until all replicas are killed and started again. Returns the numbers that it acknowledged.
fn kill_under_writes(
    group: &mut TestGroup,
    write: impl Fn(u64) -> bool + Sync,
    start: impl Fn(&mut TestGroup),
) -> Vec<u64> {
    let (acknowledged, stops) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let client = group.client.clone();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stops);
        scope.spawn(|| {
            client.enter().unwrap();
            let numbers = (0..100_000).take_while(|_| !stops.load(Ordering::Relaxed));
            numbers
                .filter(|number| write(*number))
                .for_each(|number| acknowledged.lock().unwrap().push(number));
        });
        group.poll("writes", || {
            (acknowledged.lock().unwrap().len() >= 20).then_some(())
        });
        (0..3).for_each(|index| group.kill(index));
    });
    start(group);
    acknowledged.into_inner().unwrap()
}

#[test]
fn the_commands_that_init_prints_lose_nothing_and_let_nobody_in() {
    let Some(mut group) = machines() else {
        return;
    };
    let directory = group.lab.scratch().to_owned();
    fs::remove_file(group.config()).unwrap();
    let addresses = Vec::from_iter(group.addresses.iter().map(SocketAddr::to_string));
    let words = Vec::from_iter(
        ["init"]
            .into_iter()
            .chain(addresses.iter().map(String::as_str)),
    );
    let steps = printed(&run_in(&directory, &words));
    let starts = Vec::from_iter(
        steps
            .lines()
            .filter_map(|line| line.trim().strip_prefix("electrode ")),
    );
    assert_eq!(starts.len(), 3, "{steps}");
    let start = |group: &mut TestGroup| {
        for (index, line) in starts.iter().enumerate() {
            let mut command = group.hosts[index].command(ELECTRODE);
            command.args(line.split('#').next().unwrap().split_whitespace());
            command.args(["--timeout-factor", &timeout_factor().to_string()]);
            command.current_dir(&directory);
            group.start_command(index, command).unwrap();
        }
        group.wait_ready();
    };
    start(&mut group);

    let users = fs::read_to_string(directory.join("resp-users")).unwrap();
    let password = users
        .split(' ')
        .find_map(|rule| rule.strip_prefix('>'))
        .unwrap();
    let host = group.hosts[1].ip();
    let connect = |login: &str| {
        #[allow(deprecated, reason = "rustls deprecates ring, which this build has")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let trusted = redis::TlsCertificates {
            client_tls: None,
            root_cert: Some(fs::read(directory.join("certificate.pem"))?),
        };
        redis::Client::build_with_tls(format!("rediss://{login}{host}"), trusted)?.get_connection()
    };
    let login = format!("app:{password}@");
    let write = |number| {
        connect(&login)
            .and_then(|mut app| app.set::<_, _, ()>(number, number))
            .is_ok()
    };
    let acknowledged = kill_under_writes(&mut group, write, start);
    let read = || {
        let values: Vec<u64> = group.poll("the keys", || {
            connect(&login).ok()?.mget(&acknowledged).ok()
        });
        assert_eq!(acknowledged, values);
        let refusal = connect("").unwrap().get::<_, u64>(0).unwrap_err();
        assert_eq!(refusal.code(), Some("NOAUTH"));
    };
    group.client.in_namespace(read).unwrap();
    expect_closed_native_port(&group);

    let status = |output: Output| {
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["replicas"][0].take()
    };
    let json = ["status", "--json", "--timeout", "20"];
    assert!(status(group.run(&json))["commit"].as_u64() >= Some(20));
    assert_eq!(status(as_stranger(&group, &json))["needs_key"], true);
    assert!(
        as_stranger(&group, &["wait-normal", "--all"])
            .status
            .success()
    );
    let wrong = electrode::ClientKey::parse("web 000102030405060708090a0b0c0d0e0f").unwrap();
    for key in [None, Some(&wrong)] {
        let ask = || electrode_replica::query::ask(&group.addresses, key, patience()).unwrap();
        let report = group
            .client
            .in_namespace(ask)
            .unwrap()
            .remove(0)
            .report
            .unwrap();
        assert!(report.is_ready() && report.keys.is_empty() && report.usage.is_none());
        assert_eq!(
            (report.commit, report.state_bytes, &*report.state_digest),
            (0, 0, "")
        );
    }
}

#[test]
fn a_program_with_the_librarys_defaults_loses_nothing_and_lets_nobody_in() {
    let Some(mut group) = machines() else {
        return;
    };
    let directory = group.lab.scratch().to_owned();
    let start = |group: &mut TestGroup| {
        for index in 0..3 {
            let mut command = group.hosts[index].command(crate::library::example("counter"));
            command
                .args(["config.txt", &index.to_string()])
                .current_dir(&directory);
            group.start_command(index, command).unwrap();
        }
    };
    start(&mut group);
    for index in 0..3 {
        assert_eq!(group.wait_exit(index), Some(1));
        group.wait_logged(index, "OpenPort");
    }
    assert!(run_in(&directory, &["init"]).status.success());
    start(&mut group);

    let config = Config::load(group.config()).unwrap();
    // The executor's thread inherits the namespace of its first user, and other tests need the host's.
    smol::block_on(smol::spawn(async {}));
    let client = (group.client.in_namespace(|| Client::connect(&config)))
        .unwrap()
        .unwrap();
    let hurried = client.clone().with_deadline(Duration::from_secs(1));
    let write = |_| smol::block_on(hurried.request(1_u64.to_le_bytes())).is_ok();
    let acknowledged = kill_under_writes(&mut group, write, start);
    let count = smol::block_on(client.with_deadline(patience()).read([])).unwrap();
    assert!(u64::from_le_bytes(count.try_into().unwrap()) >= acknowledged.len() as u64);
    expect_closed_native_port(&group);
}

#[test]
fn other_machines_need_a_closed_port_or_insecure() {
    let Some(mut group) = machines() else {
        return;
    };
    let key = group.lab.scratch().join("key").display().to_string();
    assert!(group.run(&["keygen", &key]).status.success());
    for (count, flags) in (1..).zip([&[][..], &["--group-key-file", &key]]) {
        let mut command = group.command(0);
        command.args(flags);
        group.start_command(0, command).unwrap();
        assert_eq!(group.wait_exit(0), Some(2));
        assert_eq!(group.logged(0, "`electrode init`"), count);
        assert_eq!(group.logged(0, "--insecure"), count);
        assert!(!group.state_dir(0).exists());
    }
    for index in 0..3 {
        let closed = ["--group-key-file", &key, "--require-client-key"].map(String::from);
        let arguments = &mut group.launch_mut(index).arguments;
        arguments.extend(closed);
        arguments.extend((index == 2).then(|| "--insecure".into()));
    }
    group.start_all().unwrap();
    group.wait_ready();
    expect_closed_native_port(&group);
    let set = |host: String| -> RedisResult<()> {
        redis::Client::open(format!("redis://{host}"))?
            .get_connection()?
            .set("key", 1)
    };
    let from_client = |index: usize| {
        group
            .client
            .in_namespace(|| set(group.hosts[index].ip().to_string()))
            .unwrap()
    };
    assert_eq!(from_client(0).unwrap_err().code(), Some("DENIED"));
    group.poll("a write with --insecure", || from_client(2).ok());
    let on_loopback = || {
        group.hosts[0]
            .in_namespace(|| set("127.0.0.1".into()))
            .unwrap()
    };
    group.poll("a write on loopback", || on_loopback().ok());
}

#[test]
fn a_start_from_another_directory_forms_no_new_group() {
    let mut group = TestGroup::on_loopback(1, false, &launch(1));
    let (home, elsewhere) = (group.lab.scratch().to_owned(), tempfile::tempdir().unwrap());
    let start_in = |group: &mut TestGroup, directory: &Path| {
        let mut command = group.electrode("replica");
        command.args(["--index", "0", "--accelerate", "none"]);
        command
            .current_dir(directory)
            .env_remove("STATE_DIRECTORY")
            .stdin(Stdio::null());
        group.start_command(0, command).unwrap();
    };
    start_in(&mut group, elsewhere.path());
    assert_eq!(group.wait_exit(0), Some(2));
    group.wait_logged(0, "--state-dir");
    start_in(&mut group, &home);
    assert!(
        group
            .run(&["client", "put", "key", "kept", "--timeout=120"])
            .status
            .success()
    );
    start_in(&mut group, elsewhere.path());
    assert_eq!(
        group.run(&["client", "get", "key", "--timeout=120"]).stdout,
        b"kept\n"
    );
    assert_eq!(fs::read_dir(&elsewhere).unwrap().count(), 0);
}
