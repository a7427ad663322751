//! A replica with ballast works as a replica, and holds the memory that it was told to.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use electrode_chaos::REPLICA_WITH_BALLAST;

const BALLAST_MIB: u64 = 64;

struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn resident_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
    kib.unwrap_or_default() / 1024
}

#[test]
fn a_replica_with_ballast_has_as_much_memory_and_makes_its_promise() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("config.txt");
    // The port is free again after this line.
    let free = std::net::UdpSocket::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    let port = free.unwrap().port();
    std::fs::write(&config, format!("f 0\nreplica 127.0.0.1:{port}\n")).unwrap();
    let state = folder.path().join("state");
    let child = Command::new(env!("CARGO_BIN_EXE_electrode-chaos"))
        .args([REPLICA_WITH_BALLAST, "--index", "0", "--accelerate", "none"])
        .args(["--ballast-mib", &BALLAST_MIB.to_string()])
        .arg("--config")
        .arg(&config)
        .arg("--state-dir")
        .arg(&state)
        .stdin(Stdio::null())
        .spawn()
        .unwrap();
    let mut child = Ended(child);
    let give_up = Instant::now() + Duration::from_secs(60);
    while resident_mib(child.0.id()) < BALLAST_MIB || !state.join("promise").exists() {
        assert_eq!(child.0.try_wait().unwrap(), None, "it ended");
        assert!(Instant::now() < give_up, "it isn't there");
        std::thread::sleep(Duration::from_millis(50));
    }
}
