//! A cluster of the previous release is upgraded under load. `cargo xtask test` builds that release for this test.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use electrode::store::{Store, block_on};

use super::*;
use crate::redis::harness::StopOnDrop;

#[test]
fn a_cluster_keeps_its_data_users_files_and_archive() {
    let previous = Path::new(crate::ELECTRODE).with_file_name("../releases/previous");
    if !electrode_testkit::require(
        previous.exists(),
        "the previous release isn't built: use `cargo xtask test`",
    ) || !setup::needs(&[setup::Part::Users], "it changes the users file")
    {
        return;
    }
    has_own_shards();
    let mut old = launch(timeout_factor()).with(&["--durability=disk"]);
    old.binary = previous;
    let mut machines = Machines {
        lab: setup::idle(4, &old),
        running: Default::default(),
    };
    machines.configure(THREE, 2);
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("cluster check", "one owner");
    let [archive, rdb] = ["archive", "dump.rdb"]
        .map(|name| machines.lab.lab.scratch().join(name).display().to_string());
    Background::start(&machines.lab, &["archive", &archive]).wait_printed("saved a checkpoint", 2);
    machines.count(0, 1);
    let file = setup::credential(&machines.lab, "resp-users").unwrap();
    fs::write(
        &file,
        fs::read_to_string(&file).unwrap() + "\nuser bob on >password\nuser eve on >password\n",
    )
    .unwrap();
    machines.run(&format!("users load {}", file.display()), "");
    machines.run("users delete bob", "");
    machines.run("users set web on >password", "");

    (0..3).for_each(|machine| machines.lab.launch_mut(machine).binary = crate::ELECTRODE.into());
    let _archiver = Background::start(&machines.lab, &["archive", &archive]);
    let store = Store::new(setup::native_client(
        &machines.lab,
        &Config::load(machines.lab.config()).unwrap(),
    ));
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in (1..).take_while(|_| !done.load(Ordering::Relaxed)) {
                for key in [b"a", b"b"] {
                    assert_eq!(block_on(store.take(key, 1)).unwrap(), round..=round);
                }
            }
        });
        let _stop = StopOnDrop(&done);
        machines.restart(0);
        machines.run("users delete eve", "");
        wait_until("the change in a mixed cluster", || {
            !machines.logs_in(1, "eve")
        });
        (1..3).for_each(|machine| machines.restart(machine));
        wait_until("the catalog", || {
            expect(&machines.lab, &["cluster", "check", "--timeout=120"], 0, "")
                .contains("owns the catalog")
        });
        machines.run("cluster add 2", "shard 2 has joined");
    });
    machines.count(0, 2);
    for shard in 0..3 {
        assert_eq!(
            ["bob", "eve", "web"].map(|user| machines.logs_in(shard, user)),
            [false, false, true]
        );
    }
    wait_until("the archive", || {
        let text = String::from_utf8(
            machines
                .lab
                .run(&["restore", &archive, "--rdb", &rdb])
                .stdout,
        )
        .unwrap();
        text.contains("shard 2: 5461 slots") && text.contains(": 22 keys")
    });
}
