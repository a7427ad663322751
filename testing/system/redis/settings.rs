//! Settings and users are replicated state (docs/reference/settings.md).

use std::fs;
use std::path::{Path, PathBuf};

use redis::{Commands as _, Connection, RedisResult, Value};

use super::harness::Group;
use crate::setup::{self, Part};

const DISK: &str = "--durability=disk";

fn connect(group: &Group, index: usize) -> Connection {
    let client = redis::Client::open(group.addresses.url(index)).unwrap();
    group.poll("the Redis port", || client.get_connection().ok())
}

fn send(connection: &mut Connection, line: &str) -> RedisResult<Value> {
    let mut words = line.split(' ');
    let mut command = redis::cmd(words.next().unwrap());
    command.arg(Vec::from_iter(words)).query(connection)
}

/// Sends a command, again while the replicas' reports are missing.
#[track_caller]
fn change(group: &Group, connection: &mut Connection, line: &str) {
    let reply = group.poll(line, || match send(connection, line) {
        Err(error) if error.code() == Some("TRYAGAIN") => None,
        reply => Some(reply),
    });
    reply.unwrap();
}

fn setting(connection: &mut Connection, name: &str) -> String {
    let mut get = redis::cmd("CONFIG");
    let (_, value): (String, String) = get.arg("GET").arg(name).query(connection).unwrap();
    value
}

/// A connection on which the user has logged in and read a key.
fn login(group: &Group, index: usize, user: &str, password: &str) -> Option<Connection> {
    let mut connection = connect(group, index);
    send(&mut connection, &format!("AUTH {user} {password}")).ok()?;
    send(&mut connection, "GET web:a").ok()?;
    Some(connection)
}

#[track_caller]
fn expect_password(group: &Group, user: &str, right: &str, wrong: &str) {
    for index in group.live() {
        group.poll("the login", || login(group, index, user, right));
        assert!(login(group, index, user, wrong).is_none(), "{index}");
    }
}

/// The exit code of a command, and all that it prints.
fn command(group: &Group, words: &[&str]) -> (i32, String) {
    let output = group.run(&[&words[..1], &["--timeout", "120"], &words[1..]].concat());
    let printed = [output.stdout, output.stderr].concat();
    let code = output.status.code().unwrap();
    (code, String::from_utf8(printed).unwrap())
}

fn set_flag(group: &mut Group, index: usize, flag: &str, value: &str) {
    let arguments = &mut group.launch_mut(index).arguments;
    arguments.retain(|argument| !argument.starts_with(flag));
    arguments.push(format!("{flag}={value}"));
}

fn restart_all(group: &mut Group, between: impl FnOnce(&mut Group)) {
    group.live().into_iter().for_each(|index| group.kill(index));
    between(group);
    group.start_all().unwrap();
    group.wait_ready();
}

/// Writes values of 10,000 bytes, and returns the keys that were acknowledged.
fn fill(connection: &mut Connection, prefix: &str, count: usize) -> Vec<String> {
    let keys = (0..count).map(|number| format!("{prefix}{number}"));
    let value = "v".repeat(10_000);
    let mut writes = redis::pipe();
    keys.clone().for_each(|key| _ = writes.set(key, &value));
    let replies: Vec<Value> = writes.ignore_errors().query(connection).unwrap();
    keys.zip(replies)
        .filter_map(|(key, reply)| (reply == Value::Okay).then_some(key))
        .collect()
}

fn file(directory: &Path, name: &str, text: &str) -> (PathBuf, String) {
    let path = directory.join(name);
    fs::write(&path, text).unwrap();
    (path.clone(), path.display().to_string())
}

fn holds(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| holds(&entry.path(), text)),
        Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text)),
    }
}

#[test]
fn a_changed_quota_flag_applies_to_later_writes_and_never_to_the_log() {
    let mut group = Group::start_with(&[DISK, "--quota-mib=8"]);
    let mut written = fill(&mut connect(&group, 0), "first", 400);
    assert_eq!(written.len(), 400);
    for (mib, accepted) in [(2, 0..1), (5, 50..200), (16, 200..201)] {
        restart_all(&mut group, |group| {
            (0..3).for_each(|index| set_flag(group, index, "--quota-mib", &mib.to_string()));
        });
        let mut connection = connect(&group, 1);
        group.poll("the new quota", || {
            (setting(&mut connection, "maxmemory") == (mib << 20).to_string()).then_some(())
        });
        let more = fill(&mut connection, &format!("under-{mib}-"), 200);
        assert!(accepted.contains(&more.len()), "{mib}: {}", more.len());
        written.extend(more);
        let mut keys: Vec<String> = connection.keys("*").unwrap();
        keys.sort();
        written.sort();
        assert_eq!(keys, written);
        group.wait_equal();
    }
}

#[test]
fn an_earlier_release_that_ran_with_another_quota_is_noticed() {
    if setup::skips(
        &[Part::Shards],
        "the process stays while one of its shards can start",
    ) {
        return;
    }
    let mut group = Group::start_with(&[DISK, "--quota-mib=8"]);
    let written = fill(&mut connect(&group, 0), "key", 200);
    let backup = group.backups()[0];
    group.kill(backup);
    // As after a start during the upgrade, and a rollback.
    let flags = group.state_dir(backup).join("flags");
    fs::write(
        &flags,
        "first quota_mib 1\nfirst maxmemory_policy noeviction\npromises 0\n",
    )
    .unwrap();
    group.spawn(backup);
    assert_eq!(group.wait_exit(backup), Some(2));
    group.wait_logged(backup, "last ran here with --quota-mib 1");
    fs::remove_file(&flags).unwrap();
    group.spawn(backup);
    group.wait_equal();
    assert_eq!(connect(&group, backup).exists(&written), Ok(200));
}

#[test]
fn changes_survive_a_failover_a_restart_and_a_backup() {
    const FIRST: &str = "the-first-password";
    const SECOND: &str = "the-second-password";
    let mut group = Group::start_with(&[DISK, "--quota-mib=8"]);
    let mut admin = connect(&group, group.backups()[0]);
    for line in [
        "CONFIG SET maxmemory 64mb maxmemory-policy allkeys-lru",
        "CONFIG SET notify-keyspace-events Kg read-leases yes",
        &format!("ACL SETUSER web on >{FIRST} ~web:* +@all"),
        &format!("ACL SETUSER web <{FIRST} >{SECOND}"),
    ] {
        change(&group, &mut admin, line);
    }
    let expect_all = |group: &Group| {
        expect_password(group, "web", SECOND, FIRST);
        for index in group.live() {
            let mut connection = connect(group, index);
            for (name, value) in [
                ("maxmemory", "67108864"),
                ("maxmemory-policy", "allkeys-lru"),
                ("notify-keyspace-events", "gK"),
                ("read-leases", "yes"),
            ] {
                assert_eq!(setting(&mut connection, name), value, "{index}");
            }
        }
    };
    expect_all(&group);
    group.kill_primary();
    group.wait_ready();
    expect_all(&group);
    restart_all(&mut group, |_| {});
    expect_all(&group);

    let backup = group.lab.scratch().join("backup");
    let name = backup.to_str().unwrap();
    assert_eq!(command(&group, &["backup", "--output", name]).0, 0);
    let stored = (0..3).flat_map(|index| [group.state_dir(index), group.log(index)]);
    for path in stored.chain([backup.clone()]) {
        assert!(!holds(&path, FIRST) && !holds(&path, SECOND), "{path:?}");
    }
    assert!(holds(&backup, "~web:*"));
    restart_all(&mut group, |group| {
        for index in 0..3 {
            let directory = group.state_dir(index);
            fs::remove_dir_all(&directory).unwrap();
            let restored =
                group.run(&["restore", name, "--state-dir", directory.to_str().unwrap()]);
            assert!(restored.status.success(), "{restored:?}");
        }
    });
    expect_all(&group);
}

#[test]
fn a_removed_users_connections_close_at_every_replica() {
    let group = Group::start();
    let mut admin = connect(&group, 0);
    change(&group, &mut admin, "ACL SETUSER web on >secret ~* +@all");
    let log_in = |password| [0, 1, 2].map(|index| login(&group, index, "web", password).unwrap());
    let expect_closed = |mut connection: Connection| {
        connection
            .set_read_timeout(Some(electrode_lab::patience()))
            .unwrap();
        let end = connection.recv_response().unwrap_err();
        assert!(end.is_connection_dropped(), "{end}");
    };
    // No replica sees a state without the name.
    let connections = log_in("secret");
    for line in [
        "MULTI",
        "ACL DELUSER web",
        "ACL SETUSER web on >new ~* +@all",
        "EXEC",
    ] {
        send(&mut admin, line).unwrap();
    }
    connections.into_iter().for_each(expect_closed);
    let connections = log_in("new");
    assert_eq!(send(&mut admin, "ACL DELUSER web"), Ok(Value::Int(1)));
    connections.into_iter().for_each(expect_closed);
    assert_eq!(send(&mut admin, "ACL GETUSER web"), Ok(Value::Nil));
}

#[test]
fn commands_that_were_read_ahead_lose_a_revoked_permission() {
    let group = Group::start();
    let mut admin = connect(&group, 0);
    change(&group, &mut admin, "ACL SETUSER web on >secret ~* +@all");
    send(&mut admin, "SETRANGE long{n} 500000 x").unwrap();
    let mut slow = login(&group, 0, "web", "secret").unwrap();
    let pipeline = b"MULTI\nGET long{n}\nINCR n\nEXEC\n".repeat(300);
    slow.send_packed_command(&pipeline).unwrap();
    slow.recv_response().unwrap();
    change(&group, &mut admin, "ACL SETUSER web -incr");
    slow.set_read_timeout(Some(electrode_lab::patience()))
        .unwrap();
    let is_closed = (1..1200).any(|_| slow.recv_response().is_err());
    let count: u32 = redis::cmd("GET").arg("n").query(&mut admin).unwrap_or(0);
    assert!(is_closed && count < 300, "{count} increments");
}

#[test]
fn a_users_file_reaches_the_group_by_sighup_and_by_acl_load_but_not_from_a_replaced_replica() {
    let directory = tempfile::tempdir().unwrap();
    let line = |password: &str| format!("user web on >{password} ~* +@all\n");
    let (path, name) = file(directory.path(), "users", &line("one"));
    let mut group = Group::start_with(&[DISK, "--resp-users", &name]);
    expect_password(&group, "web", "one", "two");

    fs::write(&path, line("two")).unwrap();
    let backup = group.backups()[0];
    group.reload(backup).unwrap();
    group.wait_logged(backup, "the group has taken the new value");
    expect_password(&group, "web", "two", "one");

    fs::write(&path, line("three") + "user bad +nonsense\n").unwrap();
    group.reload(backup).unwrap();
    group.wait_logged(backup, "no user was changed");
    let mut admin = login(&group, backup, "web", "two").unwrap();
    let error = send(&mut admin, "ACL LOAD").unwrap_err().to_string();
    assert!(error.contains("line 2") && error.contains(&name), "{error}");
    expect_password(&group, "web", "two", "three");

    fs::write(&path, line("three")).unwrap();
    change(&group, &mut admin, "ACL LOAD");
    expect_password(&group, "web", "three", "two");

    // The other replicas haven't read that file yet. When they do, it is no news.
    for password in ["three", "four"] {
        let (_, other) = file(directory.path(), "other", &line(password));
        assert_eq!(command(&group, &["users", "load", &other]).0, 0);
    }
    let restarted = group
        .backups()
        .into_iter()
        .find(|it| *it != backup)
        .unwrap();
    group.kill(restarted);
    group.spawn(restarted);
    group.wait_logged(restarted, "the group's users differ from the users file");
    expect_password(&group, "web", "four", "three");
    let mut admin = login(&group, backup, "web", "four").unwrap();
    change(&group, &mut admin, "ACL LOAD");

    // A machine from an old image, with an empty disk.
    group.kill(backup);
    fs::remove_dir_all(group.state_dir(backup)).unwrap();
    fs::write(&path, line("one")).unwrap();
    set_flag(&mut group, backup, "--quota-mib", "1");
    group.spawn(backup);
    group.wait_logged(backup, "the group's maxmemory is 0, and applies");
    group.wait_equal();
    expect_password(&group, "web", "three", "one");
}

#[test]
fn the_group_key_lets_an_operator_back_in() {
    setup::leave_out(&[Part::Users], "it locks out the user `default`");
    let directory = tempfile::tempdir().unwrap();
    let (_, key) = file(directory.path(), "key", "00112233445566778899aabbccddeeff");
    let group = Group::start_with(&["--group-key-file", &key]);
    change(&group, &mut connect(&group, 0), "ACL SETUSER default off");
    for index in 0..3 {
        group.poll("the lockout", || {
            send(&mut connect(&group, index), "GET a").err()
        });
    }
    let rules = "on >again ~* +@all";
    for words in [
        &["users", "set", "admin", rules][..],
        &["config", "set", "maxmemory", "1"],
    ] {
        let (code, printed) = command(&group, words);
        assert!(
            code == 2 && printed.contains("--group-key-file"),
            "{printed}"
        );
    }
    assert!(login(&group, 0, "admin", "again").is_none());
    let set = ["users", "--group-key-file", &key, "set", "admin", rules];
    assert_eq!(command(&group, &set), (0, String::new()));
    expect_password(&group, "admin", "again", "other");
}

#[test]
fn a_wrong_setting_or_user_is_named_and_changes_nothing() {
    setup::leave_out(&[Part::Users], "it needs a replica without a users file");
    let group = Group::start();
    let mut connection = connect(&group, group.backups()[0]);
    change(&group, &mut connection, "ACL SETUSER web on >secret +get");
    change(&group, &mut connection, "ACL SETUSER a\x1b[8m");
    let state = || [["config", "get"], ["users", "list"]].map(|words| command(&group, &words));
    let before = state();
    assert!(before[1].1.contains(r#"user "a\x1b[8m" off"#), "{before:?}");
    assert!(before[0].1.contains("maxmemory 0\n") && before[1].1.contains("user web on"));
    for (line, words) in [
        (
            "CONFIG SET maxmemory 1mb maxmemory-policy lru",
            "allkeys-lru",
        ),
        ("CONFIG SET read-leases yes maxmemory much", "'maxmemory'"),
        ("CONFIG SET maxmemory 1mb maxmemori 2mb", "maxmemori"),
        ("CONFIG SET notify-keyspace-events K?", "Ag$lshzxeKEtmdn"),
        ("ACL SETUSER web off +nonsense", "+nonsense"),
        ("ACL SETUSER web off <unknown", "password"),
        ("ACL DELUSER web default", "ACL SETUSER default off"),
        ("ACL LOAD", "--resp-users"),
    ] {
        let error = send(&mut connection, line).unwrap_err().to_string();
        assert!(error.contains(words), "{line}: {error}");
    }
    for (line, words) in [
        ("config set read-leases yes maxmemory much", "512mb"),
        ("config set quota 1", "maxmemory-policy"),
        ("users set web +nonsense", "+nonsense"),
        ("users delete nobody", "users list"),
        ("users load /nowhere/users.acl", "/nowhere/users.acl"),
    ] {
        let (code, printed) = command(&group, &Vec::from_iter(line.split(' ')));
        assert!(code == 2 && printed.contains(words), "{line}: {printed}");
    }
    assert_eq!(state(), before);
}

#[test]
fn a_users_file_without_users_is_refused_and_changes_none() {
    let directory = tempfile::tempdir().unwrap();
    let (path, name) = file(directory.path(), "users", "user web on >one ~* +@all\n");
    let mut group = Group::start_with(&[DISK, "--resp-users", &name]);
    let backup = group.backups()[0];
    let mut admin = group.poll("the login", || login(&group, backup, "web", "one"));
    change(&group, &mut admin, "ACL SETUSER later on >two ~* +@all");
    let refusal = format!("{name} has no user");
    for text in ["", "\u{feff} \r\n", "# user web on\n"] {
        fs::write(&path, text).unwrap();
        let error = send(&mut admin, "ACL LOAD").unwrap_err().to_string();
        assert!(error.contains(&refusal), "{error}");
        let (code, printed) = command(&group, &["users", "load", &name]);
        assert!(code == 2 && printed.contains(&refusal), "{printed}");
    }
    group.reload(backup).unwrap();
    group.wait_logged(backup, &refusal);
    group.spawn(backup);
    assert_eq!(group.wait_exit(backup), Some(2));
    expect_password(&group, "web", "one", "two");
    expect_password(&group, "later", "two", "one");
}
