//! What the commands report while disks hang (protocol.md, rule 47).

use electrode_lab::{Disk, root_or_skip};

use super::*;

#[test]
fn an_idle_group_is_not_all_ready_with_one_hung_disk_and_not_healthy_with_two() {
    if !root_or_skip("a file system on a loop device") {
        return;
    }
    let mut group = idle(3, DISK);
    let disks: Vec<Disk> = (0..3)
        .map(|replica| Disk::new(&group.state_dir(replica), 256 << 20).unwrap())
        .collect();
    start_all(&mut group);
    put(&group, "k", "v");
    group.wait_equal();
    let mut frozen = Vec::new();
    for (backup, status) in group.backups().into_iter().zip([0, 3]) {
        frozen.push(disks[backup].freeze().unwrap());
        group.wait("a stalled disk", |all| all[backup].disk_stalled);
        let waited = group.run(&["wait-normal", "--all", "--timeout", "0"]);
        assert_eq!(waited.status.code(), Some(3));
        group.poll("the exit code of status", || {
            (group.run(&["status"]).status.code() == Some(status)).then_some(())
        });
    }
    drop(frozen);
    ok(&group, &["wait-normal", "--all"]);
    put(&group, "k", "w");
    kill_all(&mut group);
}
