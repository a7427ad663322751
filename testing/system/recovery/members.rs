//! The operator repairs the members (protocol.md, rules 4 and 28).

use super::*;

#[test]
fn a_dead_member_is_removed_after_a_restart_of_all_and_learns_of_it_much_later() {
    let mut group = started(3, DISK);
    kill_all(&mut group);
    group.spawn(0);
    group.spawn(1);
    ok(&group, &["member", "remove", "2"]);
    // These learners never start. The second one gets the index of the removed replica.
    for address in new_addresses(&group, 2) {
        ok(&group, &["member", "add", &address.to_string()]);
    }
    group.spawn(2);
    assert_eq!(group.wait_exit(2), Some(2));
    ok(&group, &["member", "remove", "2"]);
    ok(&group, &["member", "remove", "3"]);
    group.spawn(2);
    assert_eq!(group.wait_exit(2), Some(2));
    assert_eq!(
        group.logged(2, "was removed from its group"),
        setup::shards()
    );
    assert_has_keys(&group);
}

#[test]
fn a_change_without_a_quorum_does_not_blame_the_key() {
    let mut group = started(3, DISK);
    let left = group.backups()[0];
    (0..3)
        .filter(|it| *it != left)
        .for_each(|it| group.kill(it));
    let output = group.run(&[
        "member",
        "--timeout",
        "1",
        "remove",
        &((left + 1) % 3).to_string(),
    ]);
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert!(errors.contains("needs a quorum"), "{errors}");
}

#[test]
fn the_first_replica_of_a_grown_group_rejoins_with_its_old_file_and_no_disk() {
    let mut group = started(1, DISK);
    let mut others = Vec::new();
    for (index, address) in (1..).zip(new_addresses(&group, 2)) {
        ok(&group, &["member", "add", &address.to_string()]);
        let config = directory(&group).join(format!("{index}.txt"));
        std::fs::write(&config, ok(&group, &["member", "list", "--as-config"])).unwrap();
        others.push(start_extra(&config, index, &group.state_dir(index)));
        ok(&group, &["member", "promote", &index.to_string()]);
    }
    ok(&group, &["wait-normal", "--all"]);
    let before = group.expect_status(0).group;
    group.kill(0);
    std::fs::remove_dir_all(group.state_dir(0)).unwrap();
    group.spawn(0);
    assert_eq!(group.wait_ready()[0].group, before);
    assert_has_keys(&group);
}

#[test]
fn a_new_group_starts_without_a_replica_0() {
    let mut group = idle(4, &[]);
    let lines = std::fs::read_to_string(group.config()).unwrap();
    let lines = lines
        .lines()
        .filter(|line| line.starts_with("replica"))
        .skip(1);
    let lines: Vec<&str> = ["replica none"].into_iter().chain(lines).collect();
    std::fs::write(
        group.config(),
        lines.join("\n") + "\n" + &setup::config_lines(&directory(&group)),
    )
    .unwrap();
    for replica in 1..4 {
        group.spawn(replica);
    }
    put(&group, "k", "v");
    group.wait_equal();
}

#[test]
fn a_member_whose_name_is_gone_keeps_no_replica_from_starting_and_is_removed() {
    let mut group = started(3, DISK);
    kill_all(&mut group);
    let config = std::fs::read_to_string(group.config()).unwrap();
    let config = config.replace(&group.addresses[2].to_string(), "no-such-host.invalid:1");
    std::fs::write(group.config(), config).unwrap();
    group.spawn(0);
    group.spawn(1);
    group.wait_ready();
    assert_eq!(
        group
            .run(&["wait-normal", "--all", "--timeout", "0"])
            .status
            .code(),
        Some(3)
    );
    ok(&group, &["member", "remove", "2"]);
    ok(&group, &["wait-normal", "--all"]);
}
