//! Starts that are refused, each with an error that says what to do.

use std::fs;

use electrode_lab::ran_in_own_process;
use electrode_replica::{
    Accelerate, DiskError, InterfaceError, Options, RunError, StateError, Stop, run,
};
use electrode_store::Null;
use electrode_vr::{MAX_REPLICAS, ReplicaId};

use super::harness::{Client, Group};

pub(super) fn refusal(options: Options) -> RunError {
    // A replica that starts after all ends at once, and so does the test.
    let stop = Stop::new().unwrap();
    stop.stop();
    let options = Options {
        stop: Some(stop),
        ..options
    };
    run(options, Null::default()).expect_err("it must not start")
}

#[test]
fn one_damaged_copy_of_the_promise_is_repaired_and_two_are_never_taken_for_a_first_start() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::start();
    group.kill(1);
    let file = group.state_dir(1).join("promise");
    let good = fs::read(&file).unwrap();
    let slot = good.len() / 2;
    for damaged in 0..2 {
        let mut bytes = good.clone();
        bytes[damaged * slot..][..slot].fill(0);
        fs::write(&file, &bytes).unwrap();
        group.start_all();
        group.kill(1);
        let whole = |slot: &[u8]| slot.starts_with(b"ELOG");
        let repaired = fs::read(&file).unwrap();
        assert!(
            repaired.chunks(slot).all(whole),
            "slot {damaged} is repaired"
        );
    }
    let zeros = vec![0; good.len()];
    for lost in [&zeros[..], &good[..20], &[]] {
        fs::write(&file, lost).unwrap();
        let error = refusal(group.options(1));
        assert!(
            matches!(error, RunError::Disk(DiskError::LostPromise(_))),
            "{error}"
        );
        assert!(
            error
                .to_string()
                .contains("must not start as a new replica"),
            "{error}"
        );
        assert!(fs::read(&file).unwrap() == lost, "nothing is touched");
    }
    fs::write(&file, good).unwrap();
    group.start_all();
}

#[test]
fn a_state_directory_in_use_is_refused() {
    if ran_in_own_process() {
        return;
    }
    let group = Group::start();
    let other = Group::idle(3, false);
    let error = refusal(Options {
        state_dir: group.state_dir(0),
        ..other.options(0)
    });
    assert!(
        matches!(error, RunError::State(StateError::Locked(_))),
        "{error}"
    );
}

#[test]
fn the_state_of_another_replica_is_refused() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::start();
    group.kill(0);
    group.kill(1);
    let error = refusal(Options {
        state_dir: group.state_dir(0),
        ..group.options(1)
    });
    assert!(
        matches!(error, RunError::Disk(DiskError::Foreign { .. })),
        "{error}"
    );
}

#[test]
fn a_port_in_use_is_refused_with_a_hint() {
    if ran_in_own_process() {
        return;
    }
    let group = Group::start();
    let elsewhere = tempfile::tempdir().unwrap();
    let error = refusal(Options {
        state_dir: elsewhere.path().to_owned(),
        ..group.options(0)
    });
    assert!(matches!(error, RunError::Bind { .. }), "{error}");
    assert!(
        error
            .to_string()
            .ends_with("is this replica running already?"),
        "{error}"
    );
}

#[test]
fn a_start_with_the_index_of_another_machine_leaves_the_directory_unclaimed() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::start();
    let new = tempfile::tempdir().unwrap();
    let options = |group: &Group, index| Options {
        state_dir: new.path().to_owned(),
        ..group.options(index)
    };
    let error = refusal(options(&group, 0));
    assert!(matches!(error, RunError::Bind { .. }), "{error}");
    group.kill(1);
    let stop = Stop::new().unwrap();
    stop.stop();
    let corrected = Options {
        stop: Some(stop),
        ..options(&group, 1)
    };
    run(corrected, Null::default()).unwrap();
}

#[test]
fn an_explicit_bootstrap_of_one_replica_takes_the_others_in() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::idle(3, false);
    // The third replica doesn't run, so it can't say that it is new. Only the operator's word can
    // begin the group.
    group.thread(Options {
        bootstrap: true,
        ..group.options(1)
    });
    let options = group.options(0);
    group.thread(options);
    let mut client = Client::new(&group, 1);
    client.call(b"two of three");
    let options = group.options(2);
    group.thread(options);
    client.call(b"all three");
    group.wait_equal(2);
}

#[test]
fn a_second_bootstrap_is_refused() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::start();
    group.kill(0);
    let error = refusal(Options {
        bootstrap: true,
        ..group.options(0)
    });
    assert!(matches!(error, RunError::BootstrapTwice(_)), "{error}");
}

#[test]
fn groups_and_indices_that_cannot_be_are_refused() {
    if ran_in_own_process() {
        return;
    }
    let group = Group::idle(3, false);
    let mut options = group.options(0);
    options.replicas = vec![options.replicas[0]; MAX_REPLICAS + 1];
    assert!(matches!(refusal(options), RunError::GroupSize(_)));
    let options = Options {
        index: ReplicaId(3),
        ..group.options(0)
    };
    assert!(matches!(refusal(options), RunError::NoSuchReplica { .. }));
}

#[test]
fn acceleration_that_was_demanded_and_is_impossible_is_an_error() {
    if ran_in_own_process() {
        return;
    }
    let group = Group::idle(3, false);
    let demanded = Accelerate::Only(Accelerate::ALL);
    let error = refusal(Options {
        accelerate: demanded,
        ..group.options(0)
    });
    assert!(
        matches!(error, RunError::Interface(InterfaceError::Local(_))),
        "{error}"
    );
    let interface = Some("no-such-link".to_owned());
    let error = refusal(Options {
        accelerate: demanded,
        interface,
        ..group.options(0)
    });
    assert!(error.to_string().contains("no-such-link"), "{error}");
}

#[test]
fn a_metrics_address_in_use_is_refused() {
    if ran_in_own_process() {
        return;
    }
    let group = Group::idle(3, false);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let error = refusal(Options {
        metrics: Some(taken.local_addr().unwrap()),
        ..group.options(0)
    });
    assert!(matches!(error, RunError::Metrics { .. }), "{error}");
}
