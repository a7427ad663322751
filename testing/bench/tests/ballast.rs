//! A replica with ballast works as a replica, and holds the memory that it was told to.

use electrode_bench::{REPLICA_WITH_BALLAST, resident_mib};
use electrode_lab::{Launch, TestGroup};

#[test]
fn a_replica_with_ballast_has_as_much_memory_and_makes_its_promise() {
    let launch = Launch {
        subcommand: REPLICA_WITH_BALLAST.to_owned(),
        ..Launch::new(env!("CARGO_BIN_EXE_electrode-bench")).with(&["--ballast-mib", "64"])
    };
    let mut group = TestGroup::on_loopback(1, false, &launch);
    let pid = group.spawn(0);
    group.wait_ready();
    assert!(resident_mib(pid).unwrap() >= 64);
    assert!(group.state_dir(0).join("promise").exists());
}
