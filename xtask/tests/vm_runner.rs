//! Tests the runner of virtual machines (`vm-tests/runner`) in cases where it can't work. It has to
//! print one clear line, exit with an error code, and leave no process behind. Scripts replace
//! QEMU.

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// A limit for steps that may be slow on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A folder with a plan for one machine, and with all commands that the runner can find.
struct Place {
    folder: tempfile::TempDir,
}

impl Place {
    fn new() -> Place {
        let folder = tempfile::tempdir().unwrap();
        let place = Place { folder };
        fs::create_dir_all(place.path("bin")).unwrap();
        fs::create_dir_all(place.path("scripts")).unwrap();
        fs::write(place.path("scripts/prelude.py"), "").unwrap();
        fs::write(place.path("scripts/boot.py"), "start_all()\n").unwrap();
        let run = place.path("run");
        let plan = format!(
            r#"{{"kernels": [{{"name": "6.12", "architecture": "x86_64", "image": "i", "archive": "a", "scenarios": ["boot"]}}],
                "scenarios": {{"boot": {{"machines": ["machine"]}}}}, "folder": "{}", "scripts": "{}",
                "slowness": 1, "accelerator": "tcg"}}"#,
            run.display(),
            place.path("scripts").display(),
        );
        fs::write(place.path("plan.json"), plan).unwrap();
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Adds a command that runs this shell script.
    fn command(&self, name: &str, script: &str) {
        let path = self.path("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn runner(&self) -> Command {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let mut runner = Command::new(python());
        runner
            .arg("-B")
            .arg(repository.join("vm-tests/runner"))
            .arg(self.path("plan.json"))
            .env("PATH", self.path("bin"))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        runner
    }

    fn run(&self) -> (Option<i32>, String, String) {
        let Output {
            status,
            stdout,
            stderr,
        } = self.runner().output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        (status.code(), text(stdout), text(stderr))
    }

    /// Starts a runner and waits for its machine. Returns the runner and the id of the machine's
    /// process.
    fn running(&self) -> (Child, u32) {
        self.command("mke2fs", "exit 0");
        let id = self.path("id");
        let script = format!(
            "PATH='{1}'\necho $$ > {0}.new\nmv {0}.new {0}\nexec sleep 600",
            id.display(),
            std::env::var("PATH").unwrap()
        );
        self.command("qemu-system-x86_64", &script);
        let runner = self.runner().spawn().unwrap();
        let mut machine = None;
        wait("a machine", || {
            let text = fs::read_to_string(&id).ok();
            machine = text.and_then(|text| text.trim().parse().ok());
            machine.is_some()
        });
        (runner, machine.unwrap())
    }
}

/// The path of the interpreter itself, because `python3` may be a script that needs commands
/// missing in the folder.
fn python() -> PathBuf {
    let said = Command::new("python3")
        .args(["-c", "import sys; print(sys.executable)"])
        .output();
    let said = said.expect("python3, which the virtual machines need");
    String::from_utf8(said.stdout).unwrap().trim().into()
}

#[track_caller]
fn wait(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "waited for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn signal(process: u32, signal: &str) {
    let process = process.to_string();
    let sent = Command::new("kill").args(["-s", signal, &process]).status();
    assert!(sent.unwrap().success());
}

fn is_running(process: u32) -> bool {
    // A process that has ended is a zombie until its parent waits for it.
    let stat = fs::read_to_string(format!("/proc/{process}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn without_qemu_the_runner_names_the_package() {
    let (code, _, said) = Place::new().run();
    assert_eq!(
        said,
        "vm: qemu-system-x86_64 is missing (package qemu-system-x86)\n"
    );
    assert_eq!(code, Some(2));
}

#[test]
fn a_disk_that_cannot_be_made_is_named_with_the_reason() {
    let place = Place::new();
    place.command("qemu-system-x86_64", "exit 0");
    place.command(
        "mke2fs",
        "echo 'mke2fs: No space left on device' >&2; exit 1",
    );
    let (code, _, said) = place.run();
    let disk = place.path("run/6.12/machine/machine.disk");
    let expected = format!(
        "vm: mke2fs {}: mke2fs: No space left on device\n",
        disk.display()
    );
    assert_eq!(said, expected);
    assert_eq!(code, Some(2));
}

#[test]
fn a_folder_that_cannot_be_made_is_named() {
    let place = Place::new();
    place.command("qemu-system-x86_64", "exit 0");
    fs::write(place.path("run"), "a file").unwrap();
    let (code, _, said) = place.run();
    assert!(
        said.starts_with("vm: ") && said.contains("run/6.12"),
        "{said}"
    );
    assert_eq!((code, said.lines().count()), (Some(2), 1), "{said}");
}

#[test]
fn a_machine_that_does_not_start_fails_its_scenario_with_qemus_words() {
    let place = Place::new();
    place.command("mke2fs", "exit 0");
    let words = "qemu-system-x86_64: could not set up the network: Address already in use";
    place.command("qemu-system-x86_64", &format!("echo '{words}' >&2; exit 1"));
    let (code, said, _) = place.run();
    assert!(
        said.starts_with("FAILED  boot on 6.12, at vm-tests/scenarios/boot.py:1: machine: "),
        "{said}"
    );
    assert!(said.contains(words), "{said}");
    assert!(said.ends_with("FAILED boot on 6.12\n"), "{said}");
    assert_eq!(code, Some(1));
}

#[test]
fn no_scenario_is_dropped_after_one_that_failed() {
    let place = Place::new();
    place.command("mke2fs", "exit 0");
    place.command("qemu-system-x86_64", "exit 1");
    let plan = fs::read_to_string(place.path("plan.json")).unwrap();
    let plan = plan.replace(r#"["boot"]"#, r#"["boot", "boot"]"#);
    fs::write(place.path("plan.json"), plan).unwrap();
    let (code, said, _) = place.run();
    assert!(
        said.ends_with(
            &"FAILED boot on 6.12
"
            .repeat(2)
        ),
        "{said}"
    );
    assert_eq!(code, Some(1));
}

#[test]
fn machines_end_with_a_runner_that_is_told_to_end() {
    let place = Place::new();
    let (mut runner, machine) = place.running();
    signal(runner.id(), "TERM");
    assert_eq!(runner.wait().unwrap().code(), Some(143));
    wait("the machine's end", || !is_running(machine));
}

#[test]
fn machines_end_with_a_runner_that_is_killed() {
    let place = Place::new();
    let (mut runner, machine) = place.running();
    signal(runner.id(), "KILL");
    runner.wait().unwrap();
    wait("the machine's end", || !is_running(machine));
    // No other process holds its output open either.
    let mut said = String::new();
    runner
        .stdout
        .take()
        .unwrap()
        .read_to_string(&mut said)
        .unwrap();
}
