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
        group.logged(0, "needs a group key: `electrode keygen FILE`"),
        1
    );
    let client = group.run(&["client", "get", "key"]);
    assert_eq!(client.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&client.stderr).contains("--client-key-file"));
}
