//! Adaptive durability: the primary's flag and its copy of the tail.

use electrode_vr::{Durability, Effect, Input, OpNumber, TailWrite, Timing, View, Write};

use crate::support::*;

fn persisted(primary: &mut Bench, op: u64) -> Vec<Effect> {
    let (view, op) = (View(0), OpNumber(op));
    [primary.step(Input::Persisted { view, op }), primary.flush()].concat()
}

fn order(primary: &mut Bench, op: u64) -> Vec<Effect> {
    [primary.request(1, op, "a"), primary.flush()].concat()
}

fn acknowledge(primary: &mut Bench, op: u64) -> Vec<Effect> {
    let mut effects = [1, 2]
        .map(|backup| primary.hear(backup, prepare_ok(0, op, op)))
        .concat();
    effects.extend(primary.flush());
    effects
}

fn begins_copy(effects: &[Effect]) -> bool {
    (effects.iter()).any(|effect| matches!(effect, Effect::CopyTail(TailWrite::Begin(..))))
}

#[test]
fn a_copy_is_replaced_only_when_no_flag_on_disk_relies_on_it() {
    let mut config = config(3, 0);
    (config.durability, config.timing.sync_delay) = (Durability::Disk, Timing::SYNC_DELAY);
    let primary = &mut Bench::normal(config);
    let first = [
        order(primary, 1),
        acknowledge(primary, 1),
        persisted(primary, 1),
    ];
    assert!(begins_copy(&first.concat()));

    // The group is idle, so the primary clears its flag. Its disk may not have that record yet.
    let idle = (0..50).flat_map(|_| [primary.tick_after(25), acknowledge(primary, 1)].concat());
    let idle: Vec<_> = idle.collect();
    assert!(idle.contains(&Effect::Write(Write::Dirty(None))));

    // Op 2 is in no copy. A start that found the first flag couldn't use a copy that begins behind op 2.
    let second = [order(primary, 2), acknowledge(primary, 2)];
    assert!(!begins_copy(&second.concat()));
    assert!(begins_copy(&persisted(primary, 2)));
}
