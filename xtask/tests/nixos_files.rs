//! `nixos-modules/files.sh`, with a `systemctl` that only records its arguments.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../nixos-modules/files.sh");

/// Stand-ins, and then the script. Each of the watcher's looks at the files leaves a line in `looks`.
const SHELL: &str = r#"
systemctl() { if [ "$1" = is-active ]; then cat state; else echo "$*" >> calls; fi; }
sleep() { echo >> looks; command sleep 0.01; }
. "$0"
wait
"#;

struct Machine(TempDir);

impl Machine {
    fn new() -> Machine {
        let machine = Machine(tempfile::tempdir().unwrap());
        for folder in ["given", "run"] {
            fs::create_dir(machine.path(folder)).unwrap();
        }
        for name in ["key", "password", "late", "given/group-key", "given/other"] {
            machine.write(name, "old");
        }
        machine.write("state", "active");
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// As agenix does it: by another link.
    fn write(&self, name: &str, text: &str) {
        let file = tempfile::NamedTempFile::new_in(self.0.path()).unwrap();
        let (_, file) = file.keep().unwrap();
        fs::write(&file, text).unwrap();
        symlink(file, self.path("link")).unwrap();
        fs::rename(self.path("link"), self.path(name)).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", SHELL, SCRIPT]).args(words.split(' '));
        command.env("CREDENTIALS_DIRECTORY", self.path("given"));
        command.env("RUNTIME_DIRECTORY", self.path("run"));
        command.current_dir(self.0.path());
        command
    }

    /// The watcher's calls since the last time, after it has looked at the files several times.
    fn calls(&self) -> String {
        let (started, looks) = (Instant::now(), self.read("looks").len());
        while self.read("looks").len() < looks + 5 {
            assert!(started.elapsed() < Duration::from_secs(120), "no looks");
            std::thread::sleep(Duration::from_millis(5));
        }
        let calls = self.read("calls");
        let _ = fs::remove_file(self.path("calls"));
        calls
    }
}

/// A watcher that is killed with this value.
struct Watcher(std::process::Child);

impl Drop for Watcher {
    fn drop(&mut self) {
        let kill = format!("kill -KILL -{}", self.0.id());
        let _ = Command::new("sh").args(["-c", &kill]).status();
        let _ = self.0.wait();
    }
}

#[test]
fn a_refresh_changes_the_credentials_of_a_started_command_but_takes_no_empty_file() {
    let machine = Machine::new();
    let started = machine.command("start env").output().unwrap();
    let copy = format!(
        "CREDENTIALS_DIRECTORY={}\n",
        machine.path("run/credentials").display()
    );
    assert!(
        String::from_utf8_lossy(&started.stdout).contains(&copy),
        "{started:?}"
    );
    let key = "run/credentials/group-key";
    assert_eq!(machine.read(key), "old");

    machine.write("key", "new");
    machine.write("password", "");
    let words = "refresh other:password group-key:key";
    let refreshed = machine.command(words).output().unwrap();
    let error = String::from_utf8_lossy(&refreshed.stderr);
    assert!(refreshed.status.success(), "{error}");
    assert!(error.starts_with("password is missing or empty"), "{error}");
    let copies = [key, "run/credentials/other"].map(|it| machine.read(it));
    assert_eq!(copies, ["new", "old"]);
    let mode = fs::metadata(machine.path(key))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn the_watcher_acts_once_on_each_changed_content_and_never_starts_a_stopped_unit() {
    let machine = Machine::new();
    let mut watch = machine.command("watch unit 1 reload:key restart:password report:late");
    let _watcher = Watcher(watch.process_group(0).spawn().unwrap());
    assert_eq!(machine.calls(), "");
    let restart = "--no-block restart unit\n";
    for (file, text, calls) in [
        ("key", "old", ""),
        ("key", "new", "reload unit\n"),
        ("late", "new", ""),
        ("late", "\n", ""),
        ("password", "new", restart),
        ("password", "", ""),
        ("key", "second", "reload unit\n"),
        ("password", "new", ""),
        ("state", "inactive", ""),
        ("key", "third", ""),
        ("state", "activating", restart),
        ("state", "failed", ""),
        ("key", "fourth", restart),
        ("late", "corrected", restart),
    ] {
        machine.write(file, text);
        assert_eq!(machine.calls(), calls, "{file} {text:?}");
    }
}
