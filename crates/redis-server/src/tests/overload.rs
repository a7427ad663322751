//! More writes than the group executes within a command's timeout.

use electrode_redis_machine::{Machine, Workers};
use electrode_store::{Kv, level};

use super::lab::{Lab, command};
use super::permissions::acl;
use crate::Settings;
use crate::net::memory::Stream;

/// Each of so many clients sends pipelined SETs of its own keys. The group then takes a second for each round of ops,
/// until the requests have waited for longer than the timeout.
fn overloaded(clients: usize, pipeline: usize, bytes: usize) -> (Lab, Vec<Stream>) {
    let machine = Machine::new(Kv::default(), Workers::Threads);
    let mut lab = Lab::of(Settings::default(), machine, level::LATEST);
    let streams: Vec<_> = (0..clients).map(|_| lab.connect()).collect();
    lab.settle();
    let value = "v".repeat(bytes);
    for (client, stream) in streams.iter().enumerate() {
        for key in 0..pipeline {
            stream.send(&command(&["set", &format!("{client}:{key}"), &value]));
        }
    }
    (0..8).for_each(|_| lab.poll_after(1000));
    assert!(keys(&lab) < clients * pipeline / 2);
    (lab, streams)
}

fn keys(lab: &Lab) -> usize {
    lab.machine.store().len()
}

#[test]
fn a_write_waits_for_its_turn_while_the_group_answers() {
    for (clients, pipeline, bytes) in [(1000, 1, 60_000), (500, 8, 20_000), (1000, 600, 1)] {
        let (mut lab, streams) = overloaded(clients, pipeline, bytes);
        for stream in &streams {
            assert_eq!(lab.say(stream, b""), "+OK ".repeat(pipeline), "{bytes}");
        }
        assert_eq!(keys(&lab), clients * pipeline);
    }
}

#[test]
fn a_late_write_is_dropped_if_its_client_has_gone() {
    let (mut lab, streams) = overloaded(1000, 1, 60_000);
    drop(streams);
    lab.settle();
    assert!(keys(&lab) < 1000);
}

#[test]
fn waiting_writes_are_refused_together_when_the_group_stops_answering() {
    let (mut lab, streams) = overloaded(1000, 1, 60_000);
    lab.is_broken = true;
    (0..20).for_each(|_| lab.wait(1000));
    let replies: Vec<_> = streams.iter().map(|it| lab.say(it, b"")).collect();
    let count = |start| replies.iter().filter(|it| it.starts_with(start)).count();
    assert_eq!(count("+OK"), keys(&lab));
    assert_eq!(count("+OK") + count("-UNKNOWN") + count("-TRYAGAIN"), 1000);
    assert!(count("-TRYAGAIN") > count("-UNKNOWN"));
}

#[test]
fn waiting_writes_stay_out_of_the_log_when_the_disks_fill() {
    let (mut lab, streams) = overloaded(1000, 1, 60_000);
    (lab.disk_is_low, lab.unresponsive) = (true, 0b100);
    while !lab.machine.store().is_disk_full() {
        lab.poll_after(100);
    }
    let before = lab.log_bytes;
    let replies: Vec<_> = streams.iter().map(|it| lab.say(it, b"")).collect();
    let refused = replies.iter().filter(|it| it.starts_with("-MISCONF"));
    assert!(keys(&lab) < 900);
    assert_eq!(refused.count() + keys(&lab), 1000);
    assert!(lab.log_bytes - before < 60_000);
}

#[test]
fn a_write_that_has_waited_is_sent_again_after_a_change_of_its_user() {
    let (mut lab, streams) = overloaded(1000, 1, 60_000);
    acl(&mut lab, &["load", "user default on nopass ~* +@all"]);
    lab.poll_after(10);
    lab.is_broken = true;
    lab.poll_after(10);
    acl(&mut lab, &["setuser", "default", "-flushall"]);
    lab.is_broken = false;
    (0..40).for_each(|_| lab.wait(100));
    for stream in &streams {
        assert_eq!(lab.say(stream, b""), "+OK ");
    }
}
