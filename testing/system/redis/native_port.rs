//! The native port of a replica whose Redis port has users.

use std::fs;
use std::process::Output;

use super::harness::Group;

const WARNING: &str = "anyone can read and write all data";

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn an_open_native_port_is_reported_and_one_flag_closes_it() {
    let directory = tempfile::tempdir().unwrap();
    let [users, key] = ["users", "key"].map(|it| directory.path().join(it).display().to_string());
    fs::write(&users, "user default on >secret ~* &* +@all\n").unwrap();
    fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    let mut group = Group::start_with(&["--resp-users", &users, "--group-key-file", &key]);
    assert!(
        group
            .run(&["client", "put", "key", "value"])
            .status
            .success()
    );
    group.wait_logged(0, WARNING);
    assert!(printed(&group.run(&["status"])).contains(WARNING));
    assert!(printed(&group.run(&["doctor"])).contains("--require-client-key"));

    for index in 0..3 {
        assert_eq!(group.terminate(index), Some(0));
        group
            .launch_mut(index)
            .arguments
            .push("--require-client-key".into());
        group.spawn(index);
        group.wait_ready();
    }
    let refused = group.run(&["client", "--timeout", "1", "get", "key"]);
    assert_eq!(refused.status.code(), Some(3), "{refused:?}");
    let by_operator = group.run(&["client", "--client-key-file", &key, "get", "key"]);
    assert_eq!(printed(&by_operator).trim(), "value");
    let write = ["-a", "secret", "set", "key", "new"];
    assert_eq!(
        printed(&group.addresses.redis_cli(group.backups()[0], &write)).trim(),
        "OK"
    );
    assert!(!printed(&group.run(&["status"])).contains(WARNING));
    assert!(!printed(&group.run(&["doctor"])).contains("--require-client-key"));
}

#[test]
fn keygen_overwrites_nothing_and_settings_without_a_key_are_refused() {
    let launch = crate::launch(1);
    let mut group = electrode_lab::TestGroup::on_loopback(1, false, &launch);
    let file = group.lab.scratch().join("key").display().to_string();
    assert!(group.run(&["keygen", &file]).status.success());
    let key = fs::read_to_string(&file).unwrap();
    assert_eq!(key.trim().len(), 32);
    assert_eq!(group.run(&["keygen", &file]).status.code(), Some(1));
    assert_eq!(fs::read_to_string(&file).unwrap(), key);
    assert_ne!(printed(&group.run(&["keygen"])), key);

    let config = fs::read_to_string(group.config()).unwrap();
    fs::write(group.config(), config + "encrypt\n").unwrap();
    group.spawn(0);
    assert_eq!(group.wait_exit(0), Some(2));
    assert_eq!(
        group.logged(0, "needs a group key: copy the group's file"),
        1
    );
    let client = group.run(&["client", "get", "key"]);
    assert_eq!(client.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&client.stderr).contains("--client-key-file"));
}

#[test]
fn with_encryption_the_digests_in_a_status_depend_on_the_key_and_agree_between_replicas() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let keys = ["0123456789abcdef", "fedcba9876543210"].map(|it| it.repeat(2));
    std::fs::write(&file, keys.join("\n")).unwrap();
    let launch = crate::launch(crate::timeout_factor());
    let launch = launch.with(&["--group-key-file", file.path().to_str().unwrap()]);
    let group = electrode_lab::TestGroup::on_loopback(3, false, &launch);
    let text = std::fs::read_to_string(group.config()).unwrap();
    std::fs::write(group.config(), text + "encrypt\n").unwrap();
    let group = Group::serve(group);
    super::source::call::<()>(&mut super::source::connect(&group, 0), "set code 471108");
    group.wait_equal();

    std::fs::write(&file, format!("{}\n{}", keys[1], keys[0])).unwrap();
    crate::signal(group.expect_status(0).pid, nix::sys::signal::Signal::SIGHUP);
    let (one, other) = group.poll("two first keys at one op", || {
        let (one, other) = (group.status(0)?, group.status(1)?);
        (one.keys != other.keys && one.commit == other.commit).then_some((one, other))
    });
    assert_ne!(one.log_digest, other.log_digest);
    assert_ne!(one.state_digest, other.state_digest);
    assert_eq!((one.divergences, other.divergences), (0, 0));
}

#[test]
fn a_key_that_is_text_works_with_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "correct-horse-42").unwrap();
    let group = Group::start_with(&["--group-key-file", file.path().to_str().unwrap()]);
    group.wait_logged(0, "the group key is 16 characters of text");
}
