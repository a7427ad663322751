//! Tests a crate outside this workspace that uses only the library.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::harness::Group;

const MANIFEST: &str = r#"[package]
name = "stranger"
edition = "2024"
publish = false

[dependencies]
electrode = { path = "PATH" }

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

#[test]
fn a_crate_of_somebody_else_builds_and_runs_a_group() {
    let group = Group::new(0);
    let folder = tempfile::tempdir().unwrap();
    let library = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("electrode");
    let workspace = library.ancestors().nth(2).unwrap();
    // With the versions of this workspace, nothing has to be fetched.
    let manifest = MANIFEST.replace("PATH", library.to_str().unwrap());
    fs::write(folder.path().join("Cargo.toml"), manifest).unwrap();
    fs::copy(
        workspace.join("Cargo.lock"),
        folder.path().join("Cargo.lock"),
    )
    .unwrap();
    fs::create_dir(folder.path().join("src")).unwrap();
    fs::write(folder.path().join("src/main.rs"), MAIN).unwrap();

    let output = Command::new(env!("CARGO"))
        .args(["run", "--quiet", "--offline", "--target-dir"])
        .arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join("stranger"))
        .arg("--")
        .arg(group.config_file())
        .current_dir(folder.path())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "one\n");
}
