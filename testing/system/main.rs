//! Everything that runs the command or real groups, as one test binary.
//!
//! The tests run side by side. Those in a module named `exclusive` need the machine to themselves.
//! No test has an upper bound on time: a deadline only ends a test that has failed.

mod cli;
mod compat;
mod defaults;
mod dev;
mod group;
mod library;
mod recovery;
mod redis;
mod replica;
mod sessions;
mod setup;
mod signals;
mod stored;

mod bench {
    mod exclusive;
}

mod chaos {
    mod exclusive;
}

mod demo {
    mod exclusive;
}

use electrode_lab::{Launch, slowness};

/// The command.
const ELECTRODE: &str = env!("CARGO_BIN_EXE_electrode");

/// The timeout factor of the tests' replicas. With the production timeouts, any stall of a busy
/// machine would change the view.
fn timeout_factor() -> u32 {
    slowness().max(8)
}

/// The command of a release. Without it the test is skipped.
fn release(name: &str) -> Option<std::path::PathBuf> {
    let binary = std::path::Path::new(ELECTRODE).with_file_name(format!("../releases/{name}"));
    let reason = "the earlier releases aren't built: use `cargo xtask test`";
    electrode_testkit::require(binary.exists(), reason).then_some(binary)
}

/// An unaccelerated replica with this timeout factor.
fn launch(timeout_factor: u32) -> Launch {
    // A virtual machine has the command on its PATH instead.
    let is_built = std::path::Path::new(ELECTRODE).exists();
    Launch::new(if is_built { ELECTRODE } else { "electrode" })
        .with(&["--timeout-factor", &timeout_factor.to_string()])
}

/// Whether a process exists, and is no zombie.
fn is_running(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"));
    status.is_ok_and(|status| !status.contains("State:\tZ"))
}

/// Sends a signal to a process that the test has started.
fn signal(pid: u32, signal: nix::sys::signal::Signal) {
    assert_ne!(pid, 0, "that would signal the tests' own process group");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid.cast_signed()), signal).unwrap();
}

/// A process that is killed at the end of the test.
struct Running(std::process::Child);

impl Running {
    fn start(command: &mut std::process::Command) -> Running {
        Running(command.spawn().unwrap())
    }

    /// Waits until it exits, and returns its exit code.
    #[track_caller]
    fn wait(&mut self) -> Option<i32> {
        let status = electrode_lab::wait_for("a process's exit", || self.0.try_wait().unwrap());
        if status.code().is_none() {
            println!("process {} ended by {status}", self.0.id());
        }
        status.code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
