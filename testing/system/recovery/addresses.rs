//! New addresses, and incarnations (protocol.md, rules 34 and 35).

use std::net::UdpSocket;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use electrode::Config;
use electrode::blocking::Client;
use electrode_lab::patience;

use super::*;

#[track_caller]
fn wait_listed(group: &TestGroup) {
    group.wait_ready();
    let config = Config::load(group.config()).unwrap();
    group.poll("the new addresses in the member list", || {
        // It fails while one replica is listed at the old address of another.
        let listed = group.run(&["member", "list", "--as-config"]).stdout;
        let listed = Config::parse(&String::from_utf8_lossy(&listed), "the list").ok()?;
        (listed.to_string() == config.to_string()).then_some(())
    });
}

#[test]
fn replicas_that_swap_their_addresses_find_each_other() {
    let mut group = started(3, DISK);
    for swap in [
        |all: &mut [SocketAddr]| all.rotate_left(1),
        |all: &mut [SocketAddr]| all.swap(0, 2),
    ] {
        kill_all(&mut group);
        let mut addresses = group.addresses.clone();
        swap(&mut addresses);
        readdress(&mut group, addresses);
        start_all(&mut group);
        assert_has_keys(&group);
        wait_listed(&group);
    }
}

#[test]
fn a_member_whose_address_was_taken_is_named_and_can_be_removed() {
    let mut group = started(3, DISK);
    kill_all(&mut group);
    let mut addresses = group.addresses.clone();
    addresses.swap(0, 2);
    let taken = addresses[0].to_string();
    readdress(&mut group, addresses);
    group.spawn(0);
    group.spawn(1);
    put(&group, "k", "w");
    group.poll("one address twice", || {
        (ok(&group, &["member", "list"]).matches(&taken).count() == 2).then_some(())
    });
    let new = new_addresses(&group, 1)[0].to_string();
    for arguments in [["member", "list", "--as-config"], ["member", "add", &new]] {
        let output = group.run(&arguments);
        let errors = String::from_utf8_lossy(&output.stderr);
        let expected = format!("replicas 0 and 2 are both listed at {taken}: start");
        assert!(
            !output.status.success() && errors.contains(&expected),
            "{errors}"
        );
    }
    assert!(!ok(&group, &["member", "remove", "2"]).contains(&new));
    let config = ok(&group, &["member", "list", "--as-config"]);
    assert_eq!(config.matches(&taken).count(), 1, "{config}");
}

#[test]
fn a_majority_at_new_addresses_works_without_the_rest() {
    let mut group = started(3, DISK);
    kill_all(&mut group);
    let addresses = new_addresses(&group, 3);
    readdress(&mut group, addresses);
    group.spawn(1);
    group.spawn(2);
    put(&group, "k", "w");
    group.spawn(0);
    wait_listed(&group);
    group.wait_equal();
}

#[test]
fn an_old_process_that_still_runs_ends_when_another_has_its_index() {
    let mut group = started(3, DISK);
    let old = group.backups()[0];
    let mut addresses = group.addresses.clone();
    addresses[old] = new_addresses(&group, 1)[0];
    let (config, state_dir) = (
        directory(&group).join("new.txt"),
        directory(&group).join("new"),
    );
    write_config(&config, &addresses);
    let _new = start_extra(&config, old, &state_dir);
    let log = || std::fs::read_to_string(state_dir.with_extension("log")).unwrap();
    group.poll("a refusal", || {
        log()
            .contains("still answers at its old address")
            .then_some(())
    });
    group.pause(old);
    let listed = || ok(&group, &["member", "list"]).contains(&addresses[old].to_string());
    group.poll("the new incarnation", || listed().then_some(()));
    ok(&group, &["wait-normal", "--all", "--config", text(&config)]);
    put(&group, "k", "w");
    group.resume(old);
    assert_eq!(group.wait_exit(old), Some(2));
    assert_eq!(group.logged(old, "it was replaced"), setup::shards());
    // It doesn't take its index back at a restart either.
    group.spawn(old);
    assert_eq!(group.wait_exit(old), Some(2));
    ok(&group, &["wait-normal", "--all"]);
    assert!(ok(&group, &["member", "list"]).contains(&addresses[old].to_string()));
}

#[test]
fn a_client_keeps_the_addresses_of_its_configuration() {
    if setup::skips(&[Part::Shards], "its relay reaches one group") {
        return;
    }
    setup::leave_out(&[Part::Key], "its relay looks for a request in cleartext");
    let group = started(1, &["--bootstrap"]);
    let relay = UdpSocket::bind((group.addresses[0].ip(), 0)).unwrap();
    relay
        .set_read_timeout(Some(Duration::from_millis(20)))
        .unwrap();
    let config = Config::parse(
        &format!("replica {}\n", relay.local_addr().unwrap()),
        "relay",
    )
    .unwrap();
    let (done, until) = (
        AtomicBool::new(false),
        std::time::Instant::now() + patience(),
    );
    let last = b"the last request".to_vec();
    let relayed_last = std::thread::scope(|scope| {
        let relaying = scope.spawn(|| {
            let (mut buffer, mut client, mut seen) = ([0; 2048], None, false);
            while !done.load(Ordering::Relaxed) && std::time::Instant::now() < until {
                let Ok((length, from)) = relay.recv_from(&mut buffer) else {
                    continue;
                };
                let to = match from == group.addresses[0] {
                    true => client.unwrap(),
                    false => {
                        client = Some(from);
                        group.addresses[0]
                    }
                };
                seen |= buffer[..length].windows(last.len()).any(|it| it == last);
                relay.send_to(&buffer[..length], to).unwrap();
            }
            seen
        });
        let client = Client::connect(&config).unwrap().with_deadline(patience());
        // The first replies name the epoch, whose list has the replica's own address.
        for _ in 0..5 {
            client.request(*b"?").unwrap();
        }
        client.request(last.clone()).unwrap();
        done.store(true, Ordering::Relaxed);
        relaying.join().unwrap()
    });
    assert!(relayed_last);
}

#[test]
fn a_replica_that_moves_after_the_others_asks_them_where_they_are_now() {
    let mut group = started(3, DISK);
    kill_all(&mut group);
    let (old, new) = (group.addresses.clone(), new_addresses(&group, 3));
    // Replica 2 knows the new address of replica 0 alone, and the others don't know its own.
    readdress(&mut group, vec![new[0], new[1], old[2]]);
    group.spawn(0);
    group.spawn(1);
    put(&group, "k", "w");
    let config = directory(&group).join("late.txt");
    write_config(&config, &[new[0], old[1], new[2]]);
    let _late = start_extra(&config, 2, &group.state_dir(2));
    ok(&group, &["wait-normal", "--all"]);
    assert!(ok(&group, &["member", "list"]).contains(&new[2].to_string()));
}
