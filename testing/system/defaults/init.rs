//! `electrode init` with files that exist, and with wrong addresses.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use electrode::Config;

use super::{printed, run_in};

fn files(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    entries
        .map(|entry| {
            (
                entry.file_name().into_string().unwrap(),
                fs::read(entry.path()).unwrap(),
            )
        })
        .collect()
}

#[test]
fn no_secret_is_overwritten_or_readable_by_others() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let words = ["init", "db-0.example", "2001:db8::1", "[2001:db8::2]:7000"];
    assert!(run_in(path, &words).status.success());
    let first = files(path);
    assert_eq!(
        first["config.txt"],
        b"replica db-0.example:51510\nreplica [2001:db8::1]:51510\nreplica [2001:db8::2]:7000\nencrypt\n"
    );
    for secret in ["group-key", "resp-users", "resp-tls.pem"] {
        let mode = fs::metadata(path.join(secret))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o077, 0, "{secret}");
    }
    assert!(run_in(path, &words).status.success() && run_in(path, &["init"]).status.success());
    assert!(printed(&run_in(path, &["init", "other"])).contains("lists other replicas"));
    // An interrupted run has no configuration yet.
    fs::remove_file(path.join("config.txt")).unwrap();
    let again = run_in(path, &words);
    assert!(
        again.status.success() && again.stderr.is_empty(),
        "{again:?}"
    );
    assert_eq!(files(path), first);
    // The operator corrects a mistyped address.
    fs::remove_file(path.join("config.txt")).unwrap();
    let corrected = run_in(
        path,
        &["init", "db-0.example", "2001:db8::1", "2001:db8::3"],
    );
    assert!(printed(&corrected).contains("doesn't name 2001:db8::3, so"));
}

#[test]
fn an_existing_configuration_gets_one_line_and_one_key() {
    let text = "# ours\r\nreplica a:1\r\nreplica b:1\r\nreplica c:1 # no newline";
    let utf16 = Vec::from_iter(
        "\u{feff}"
            .encode_utf16()
            .chain(text.encode_utf16())
            .flat_map(u16::to_le_bytes),
    );
    for content in [text.as_bytes(), &utf16] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::write(path.join("config.txt"), content).unwrap();
        assert!(printed(&run_in(path, &["init"])).contains("Copy both files"));
        assert!(files(path).keys().eq(["config.txt", "group-key"]));
        let config = Config::load(path.join("config.txt")).unwrap();
        assert!(config.encrypt && config.replicas.len() == 3 && config.key_file.is_some());

        // Another machine has got only the configuration.
        fs::remove_file(path.join("group-key")).unwrap();
        assert!(printed(&run_in(path, &["init"])).contains("copy the group's key"));
        assert!(files(path).keys().eq(["config.txt"]));
    }
}

#[test]
fn wrong_addresses_leave_no_file() {
    let directory = tempfile::tempdir().unwrap();
    for addresses in [
        &[][..],
        &["a", "a"],
        &["a:0"],
        &["a,b,c"],
        &["a b"],
        &["a#b"],
        &["redis://a"],
        &["a:6379"],
        &["0.0.0.0"],
        &["10.0.0.1", "127.0.0.1"],
        &["10.0.0.1", "b", "2001:db8::1"],
    ] {
        let output = run_in(directory.path(), &[&["init"], addresses].concat());
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(files(directory.path()).is_empty(), "{addresses:?}");
    }
}
