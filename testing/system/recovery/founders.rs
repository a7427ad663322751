//! The level of a new group (protocol.md, rule 48).

use super::*;

#[test]
fn a_bootstrapped_group_has_its_level_before_the_last_member_comes() {
    let mut group = idle(3, DISK);
    group.launch_mut(1).arguments.push("--bootstrap".into());
    group.spawn(1);
    group.spawn(2);
    put(&group, "k", "v");
    group.wait_ready();
    let before = group.expect_status(1);
    assert_eq!(before.level, electrode_store::level::LATEST);
    group.spawn(0);
    let after = group.wait_equal();
    assert!(
        after
            .iter()
            .all(|report| (report.epoch, report.level) == (1, before.level))
    );
}
