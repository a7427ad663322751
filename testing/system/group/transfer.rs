//! A primary that hands over under load: by command (`electrode transfer-primary`), and since it is
//! stopped by SIGTERM.

use std::time::{Duration, Instant};

use super::harness::Group;
use super::load::{Load, Proved, Shape};

const TIMES: usize = 30;

/// Fewer, since each replica takes a second to come back.
const STOPS: usize = 5;

const SHAPE: Shape = Shape {
    writers: 8,
    depth: 2,
    bytes: 12,
    pause: Duration::from_millis(4),
};

#[test]
fn the_primary_hands_over_by_command_and_nothing_is_lost() {
    let Some(group) = Group::accelerated(3) else {
        return;
    };
    let load = Load::start(&group, SHAPE);
    load.wait_for(&group, 200);
    let mut times = Vec::new();
    for time in 0..TIMES {
        let before = group.primary();
        // Every other time it isn't the next one's turn.
        let to = (before + 1 + time % 2) % 3;
        let begun = Instant::now();
        let output = group.run(&[
            "transfer-primary",
            "--to",
            &to.to_string(),
            "--timeout",
            "120",
        ]);
        assert!(output.status.success(), "{output:?}\n{}", group.describe());
        assert_eq!(output.stdout, format!("replica {to} leads\n").as_bytes());
        assert_eq!(group.primary(), to);
        load.wait_for(&group, 50);
        times.push((begun, Instant::now()));
    }
    let there = group.run(&["transfer-primary", "--to", &group.primary().to_string()]);
    assert!(there.status.success(), "it leads already: {there:?}");
    let refused = group.run(&["transfer-primary", "--to", "7"]);
    assert_eq!(refused.status.code(), Some(1));
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(said.contains("replica 7 has no vote"), "{said}");
    report("by command", &load.prove(&group), &times);
    group.wait_equal();
}

#[test]
fn a_primary_that_is_told_to_stop_hands_over_and_nothing_is_lost() {
    let Some(mut group) = Group::accelerated(3) else {
        return;
    };
    let load = Load::start(&group, SHAPE);
    load.wait_for(&group, 200);
    let mut times = Vec::new();
    for _ in 0..STOPS {
        let before = group.primary();
        let begun = Instant::now();
        assert_eq!(group.terminate(before), Some(0), "{}", group.describe());
        load.wait_for(&group, 50);
        times.push((begun, Instant::now()));
        group.spawn(before);
        group.wait_ready();
        assert_ne!(group.primary(), before);
    }
    report("by SIGTERM", &load.prove(&group), &times);
    group.wait_equal();
}

/// Prints how long requests waited in each of these times.
fn report(how: &str, proved: &Proved, times: &[(Instant, Instant)]) {
    let waits = times
        .iter()
        .map(|(begun, end)| proved.longest_wait(*begun, *end));
    let mut waits: Vec<Duration> = waits.collect();
    waits.sort_unstable();
    println!(
        "{} hand-overs {how} under {} writes: the longest wait of a request was {:?} (median) to {:?}",
        waits.len(),
        proved.acknowledged,
        waits[waits.len() / 2],
        waits[waits.len() - 1],
    );
}
