//! Tests a crate outside this workspace that depends on the library by a git URL.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::harness::Group;

const MANIFEST: &str = r#"[package]
name = "stranger"
edition = "2024"
publish = false

[dependencies]
electrode = { git = "URL", features = ["testing"] }
serde = { version = "1", features = ["derive"] }
tempfile = "3"

# As in the repository, so that `user.rs` finds the example.
[[test]]
name = "user"
path = "testing/system/library/root.rs"

[profile.dev]
debug = false
incremental = false

[workspace]
"#;

/// A program with a group of one replica, to which it sends one request.
const MAIN: &str = r#"
use electrode::{Config, Context, Replica, RestoreError, StateMachine, blocking};

#[derive(Default)]
struct Register(Vec<u8>);

impl StateMachine for Register {
    type Snapshot = Vec<u8>;
    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        let old = std::mem::replace(&mut self.0, op.to_vec());
        assert!(context.op.0 > context.session.0);
        old
    }
    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }
    fn restore(&mut self, snapshot: Vec<u8>) -> Result<(), RestoreError> {
        self.0 = snapshot;
        Ok(())
    }
}

/// The async client can be used from any thread of any runtime.
async fn swap(client: &electrode::Client) -> Result<Vec<u8>, electrode::RequestError> {
    client.request(*b"async").await
}

fn is_send<F: Future + Send>(_: F) {}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args().nth(1).expect("the configuration");
    let config = Config::load(&file)?;
    is_send(swap(&electrode::Client::connect(&config)?));
    let replica = Replica::builder(Register::default())
        .config(&file)
        .index(0)
        .state_dir(file + ".state")
        .spawn()?;
    let client = blocking::Client::connect(&config)?;
    client.request(*b"one")?;
    let old = client.request(*b"two")?;
    println!("{}", String::from_utf8(old)?);
    Ok(replica.leave()?)
}
"#;

/// Offline, cargo clones no repository, not even a local one. Online, it would ask the registry for
/// the library's dependencies. So it first clones the repository for a package that has none.
const LEAF: &str = "[package]\nname = \"leaf\"\n[lib]\npath = \"Cargo.toml\"\n[workspace]\n";

/// Runs a command that has to succeed, and returns its output.
#[track_caller]
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {text}{errors}");
    text
}

fn write(file: &Path, content: &str) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, content).unwrap();
}

/// Commits the working tree to a new repository, and returns its URL. The same files give the same
/// commit, so cargo builds nothing twice.
fn repository(workspace: &Path, scratch: &Path, repository: &Path) -> String {
    let git = |tree: &Path, arguments: &[&str]| {
        let mut git = Command::new("git");
        git.env("GIT_DIR", repository).env("GIT_WORK_TREE", tree);
        git.env("GIT_CONFIG_GLOBAL", "/dev/null")
            .env_remove("GIT_INDEX_FILE");
        for who in ["AUTHOR", "COMMITTER"] {
            git.env(format!("GIT_{who}_NAME"), "test");
            git.env(format!("GIT_{who}_EMAIL"), "test@example.org");
            git.env(format!("GIT_{who}_DATE"), "2026-01-01T00:00:00Z");
        }
        output(git.current_dir(tree).args(arguments));
    };
    // It exists only after an earlier run.
    let _ = fs::remove_dir_all(repository);
    git(workspace, &["init", "--quiet"]);
    git(
        workspace,
        &[
            "add",
            "Cargo.toml",
            "LICENSE-*",
            "bpf-asm",
            "crates",
            "testing",
            "xtask",
        ],
    );
    write(&scratch.join("leaf/Cargo.toml"), LEAF);
    git(scratch, &["add", "leaf"]);
    git(
        workspace,
        &["commit", "--quiet", "--message", "The working tree"],
    );
    format!("file://{}", repository.display())
}

/// A home for cargo that shares the user's registry, and keeps the clone out of the user's cache.
fn cargo_home(home: &Path) {
    let usual = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let usual = usual.unwrap_or_else(|| std::env::home_dir().unwrap().join(".cargo"));
    // It exists only after an earlier run.
    let _ = fs::remove_dir_all(home);
    fs::create_dir_all(home).unwrap();
    for name in ["registry", "config.toml"] {
        symlink(usual.join(name), home.join(name)).unwrap();
    }
}

#[test]
fn a_crate_of_somebody_else_builds_and_runs_a_group() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .unwrap();
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stranger");
    let folder = tempfile::tempdir().unwrap();
    let (fetcher, package) = (
        folder.path().join("fetcher"),
        folder.path().join("stranger"),
    );
    cargo_home(&target.join("home"));
    let url = repository(workspace, folder.path(), &target.join("electrode.git"));
    let cargo = |directory: &Path| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo
            .env("CARGO_HOME", target.join("home"))
            .env("CARGO_TARGET_DIR", &target);
        cargo.current_dir(directory).arg("--quiet");
        cargo
    };
    let manifest =
        LEAF.replace("leaf", "fetcher") + &format!("[dependencies]\nleaf.git = {url:?}\n");
    write(&fetcher.join("Cargo.toml"), &manifest);
    output(
        cargo(&fetcher)
            .arg("fetch")
            .env("CARGO_NET_OFFLINE", "false"),
    );

    write(&package.join("Cargo.toml"), &MANIFEST.replace("URL", &url));
    write(&package.join("src/main.rs"), MAIN);
    write(
        &package.join("testing/system/library/root.rs"),
        "mod user;\n",
    );
    // With the versions of this workspace, nothing has to be downloaded.
    let copied = [
        "Cargo.lock",
        "crates/electrode/examples/ledger.rs",
        "testing/system/library/user.rs",
        "testing/system/library/user",
    ];
    let mut copy = Command::new("cp");
    output(
        copy.current_dir(workspace)
            .args(["-r", "--parents"])
            .args(copied)
            .arg(&package),
    );

    // Megabyte results are slow in an unoptimised build. The workspace runs those tests.
    let arguments = ["test", "--offline", "--test=user", "--", "--skip=faults::"];
    let tested = output(cargo(&package).args(arguments));
    assert!(!tested.contains(" 0 passed"), "{tested}");
    let group = Group::new(0);
    let ran = output(
        cargo(&package)
            .args(["run", "--offline", "--"])
            .arg(group.config_file()),
    );
    assert_eq!(ran, "one\n");
}
