//! A secret file that is gone from one machine removes no protection. The packaged unit passes `none` in its place.

use std::fs;
use std::path::Path;

use redis::{Commands as _, RedisResult};

use super::harness::Group;
use crate::setup::{self, Part};

/// Restarts a replica with this content in one of its credentials, and the group's files in the others.
fn restart_with(group: &mut Group, index: usize, name: &str, content: &str) {
    let own = group.lab.scratch().join(format!("credentials-{index}"));
    fs::create_dir_all(&own).unwrap();
    for shared in ["group-key", "resp-users", "resp-tls"] {
        fs::copy(setup::credential(group, shared).unwrap(), own.join(shared)).unwrap();
    }
    fs::write(own.join(name), content).unwrap();
    let environment = &mut group.launch_mut(index).environment;
    environment.push(("CREDENTIALS_DIRECTORY", own));
    group.spawn(index);
}

fn wait_recorded(group: &Group, index: usize, words: &str) {
    let has = |file: &Path| fs::read_to_string(file).is_ok_and(|text| text.contains(words));
    let directory = setup::first_shard(group, index);
    group.poll(words, || has(&directory.join("flags")).then_some(()));
}

fn get(url: String) -> RedisResult<String> {
    redis::Client::open(url)?.get_connection()?.get("secret")
}

#[test]
fn a_missing_users_file_leaves_the_groups_users() {
    if !setup::needs(&[Part::Users], "it removes the users file") {
        return;
    }
    let mut group = Group::start();
    group.redirected().call::<String>("set secret 1234");
    for index in 0..3 {
        wait_recorded(&group, index, "last users");
        restart_with(&mut group, index, "resp-users", "none");
        group.wait_logged(index, "has none now");
        group.wait_equal();
        group.reload(index).unwrap();
        for index in 0..3 {
            let value = group.poll("a login", || get(group.addresses.url(index)).ok());
            assert_eq!(value, "1234");
            let refusal = get(group.addresses.anonymous().url(index)).unwrap_err();
            assert_eq!(refusal.code(), Some("NOAUTH"));
        }
    }
}

#[test]
fn a_missing_secret_that_was_in_use_ends_the_start() {
    if !setup::needs(&[Part::Tls], "it removes the set-up's files")
        || setup::skips(&[Part::Shards], "it waits for the record of one shard")
    {
        return;
    }
    let mut group = Group::start();
    let backup = group.backups()[0];
    let expect_refusal = |group: &mut Group, name| {
        wait_recorded(group, backup, name);
        restart_with(group, backup, name, "none");
        assert_eq!(group.wait_exit(backup), Some(2));
        group.wait_logged(backup, &format!("the credential {name} was in use"));
    };
    for (name, secret) in [
        ("client-keys", "web 000102030405060708090a0b0c0d0e0f"),
        ("resp-sentinel-password", "a-password"),
    ] {
        // A file that was never used is optional.
        restart_with(&mut group, backup, name, "none");
        group.wait_ready();
        restart_with(&mut group, backup, name, secret);
        expect_refusal(&mut group, name);
        restart_with(&mut group, backup, name, "off");
        group.wait_ready();
    }
    expect_refusal(&mut group, "group-key");
    expect_refusal(&mut group, "resp-tls");
    restart_with(&mut group, backup, "resp-tls", "off");
    let plain = || get(group.addresses.plain().anonymous().url(backup)).err();
    group.poll("a reply without TLS", || {
        plain().filter(|error| error.code() == Some("NOAUTH"))
    });
}
