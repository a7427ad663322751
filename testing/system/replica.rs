//! Tests of whole replicas. Over loopback, without the kernel's help, they cover a group's service,
//! starts that are refused, and hostile or mistaken datagrams. On hosts of their own, they cover
//! groups with the kernel's help.

mod disk;
mod failures;
mod full_disk;
pub(crate) mod harness;
mod hostility;
mod kernel;
mod late_disk;
mod service;
mod starts;
mod starvation;

use electrode_replica::{Options, run};
use electrode_store::Null;
use electrode_vr::{Durability, Limits, ReplicaId, Timing};

/// Not a test of its own: other tests start this binary again to get replicas that they can kill
/// and measure.
#[test]
#[ignore = "run by other tests as their child process"]
fn replica_in_a_process_of_its_own() {
    let arguments = std::env::var(harness::CHILD).expect("started by Group::spawn");
    let mut words = arguments.split('\n');
    let mut word = || {
        words
            .next()
            .expect("index, state directory, addresses, programs, on disk, checkpoint, factor")
    };
    let index = ReplicaId(word().parse().unwrap());
    let state_dir = word().into();
    let replicas = word()
        .split(',')
        .map(|address| address.parse().unwrap())
        .collect();
    let accelerate = word().parse().unwrap();
    let durability = if word() == "true" {
        Durability::Disk
    } else {
        Durability::Memory
    };
    let limits = Limits {
        checkpoint_ops: word().parse().unwrap(),
        ..Limits::default()
    };
    let options = Options {
        accelerate,
        durability,
        limits,
        handle_signals: true,
        insecure: true,
        timing: Timing::default().slower(word().parse().unwrap()),
        ..Options::new(replicas, index, state_dir)
    };
    run(options, Null::default()).unwrap();
}
