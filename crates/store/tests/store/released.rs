//! At the released levels, ops give the results, digests, footprints and snapshots that they gave in 0.4.0.

mod other_levels;
mod script;

use electrode_store::Defragmentation;

use script::{SEEDS, calls, trace};

/// For levels 1 to 4, from this test with the store of commit e3db18ab.
const RECORDED: [u64; 4] = [
    0xc94b_37fc_a9c0_6449,
    0x4a73_a16f_d31f_3b23,
    0x8f1d_1a46_1fcb_f3ac,
    0xd4bf_44fc_304a_3206,
];

fn check(level: u32) {
    check_against(level, RECORDED[level as usize - 1]);
}

fn check_against(level: u32, recorded: u64) {
    let mut pass = Defragmentation::default();
    let sums = (0..SEEDS).map(|seed| {
        let calls = calls(seed + SEEDS * u64::from(level));
        trace(&calls, level, |kv| _ = kv.defragment(&mut pass, 1))
            .pop()
            .unwrap()
    });
    assert_eq!(sums.fold(0, u64::wrapping_add), recorded, "level {level}");
    assert!(pass.moved_bytes() > 0);
}

#[test]
fn level_4_is_as_in_its_release_while_data_is_moved() {
    check(4);
}

#[test]
fn so_are_the_earlier_levels() {
    (1..4).for_each(check);
}
