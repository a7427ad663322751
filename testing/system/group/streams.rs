//! Long messages travel on TCP streams, and in datagrams where there are none.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use electrode_lab::patience;

use super::harness::{Group, connect};
use super::in_parts::{put, write};

fn count(group: &Group, index: usize, what: &str) -> u64 {
    let streams = group.expect_status(index).driver.streams;
    streams.get(what).copied().unwrap_or(0)
}

/// Writes until the primary has a stream to each live backup.
fn open_streams(group: &Group) {
    let client = group.connect();
    group.poll("the streams", || {
        put(&client, "long", 20_000);
        let peers = group.expect_status(group.primary()).peers;
        let open = peers.iter().filter(|peer| peer.stream_open);
        (open.count() + 1 == group.live().len()).then_some(())
    });
}

#[test]
fn long_values_take_the_streams_through_a_failover_and_short_ones_stay_in_the_kernel() {
    for ipv6 in [false, true] {
        let Some(mut group) = Group::start(&["all"; 3], ipv6) else {
            return;
        };
        for _ in 0..2 {
            open_streams(&group);
            let client = group.connect();
            for length in [0, 1300, 1500, 11_000, 12_000, 300_000, 1_000_000, 64] {
                put(&client, "any", length);
            }
            group.wait_equal();
            assert!(
                (0..3)
                    .map(|index| count(&group, index, "received"))
                    .sum::<u64>()
                    >= 6
            );
            group.expect_kernel_commits(100);
            let killed = group.kill_primary();
            write(&group, 50_000, 3);
            group.spawn(killed);
            group.wait_equal();
        }
    }
}

#[test]
fn a_clients_long_requests_and_replies_take_streams_through_a_failover() {
    long_requests_take_streams(false);
}

#[test]
fn a_clients_long_requests_and_replies_take_streams_over_ipv6() {
    long_requests_take_streams(true);
}

fn long_requests_take_streams(ipv6: bool) {
    // The client's background thread makes connections too. It is in the namespace of the process's first client.
    if electrode_lab::ran_in_own_process() {
        return;
    }
    let Some(mut group) = Group::start(&["all"; 3], ipv6) else {
        return;
    };
    let host = group.client.clone();
    let client = connect(&host, &group.addresses, patience());
    for _ in 0..2 {
        // The thread that sends makes the connections, so it has to be on the client's host.
        let use_streams = || {
            group.poll("the client's streams", || {
                for length in [1400, 20_000, 1_000_000, 64] {
                    put(&client, "any", length);
                }
                let counts = ["requests", "replies"].map(|it| count(&group, group.primary(), it));
                counts.iter().all(|it| *it >= 6).then_some(())
            });
        };
        host.in_namespace(use_streams).unwrap();
        let killed = group.kill_primary();
        host.in_namespace(|| put(&client, "any", 1_000_000))
            .unwrap();
        group.spawn(killed);
        group.wait_equal();
    }
}

#[test]
fn a_backup_file_comes_on_a_stream() {
    let Some(group) = Group::steady(Some("00112233445566778899aabbccddeeff")) else {
        return;
    };
    let client = group.connect();
    (0..40).for_each(|key| put(&client, &key.to_string(), 1_000_000));
    let streamed = || (0..3).map(|it| count(&group, it, "replies")).sum::<u64>();
    drop(client);
    let before = streamed();
    let file = group.lab.scratch().join("backup");
    let key = group.key_file(0);
    let [to, key] = [&file, &key].map(|it| it.to_str().unwrap());
    let output = group.run(&["backup", "--output", to, "--group-key-file", key]);
    assert!(output.status.success(), "{output:?}");
    assert!(file.metadata().unwrap().len() > 40_000_000 && streamed() > before);
}

#[test]
fn a_backup_that_stands_still_loses_its_stream_and_catches_up() {
    let Some(group) = Group::steady(Some("00112233445566778899aabbccddeeff")) else {
        return;
    };
    open_streams(&group);
    let (primary, backup) = (group.primary(), group.backups()[0]);
    let view = group.expect_status(primary).view;
    group.pause(backup);
    write(&group, 500_000, 5);
    group.poll("the end of the stream", || {
        (count(&group, primary, "failed") > 0).then_some(())
    });
    group.resume(backup);
    assert_eq!(group.wait_equal()[0].view, view);
    open_streams(&group);
}

#[test]
fn a_replica_without_its_tcp_port_gets_datagrams_and_status_says_why() {
    let Some(mut group) = Group::steady(None) else {
        return;
    };
    let backup = group.backups()[0];
    group.kill(backup);
    let address = group.addresses[backup];
    let _other_program = group.hosts[backup]
        .in_namespace(|| TcpListener::bind(address))
        .unwrap()
        .unwrap();
    group.spawn(backup);
    group.wait_logged(backup, "Long messages come in datagrams");
    group.poll("the reason", || {
        write(&group, 50_000, 1);
        let status = String::from_utf8(group.run(&["status"]).stdout).unwrap();
        status
            .contains(&format!(
                "replica {backup} are slow: no TCP stream (no answer)"
            ))
            .then_some(())
    });
    group.wait_equal();
    assert_eq!(count(&group, backup, "received"), 0);
}

#[test]
fn connections_without_a_claim_are_closed_and_change_nothing() {
    let Some(group) = Group::steady(None) else {
        return;
    };
    open_streams(&group);
    let (primary, backup) = (group.primary(), group.backups()[0]);
    let (view, address) = (group.expect_status(primary).view, group.addresses[backup]);
    let mut connections = Vec::new();
    for host in [&group.client, &group.hosts[primary]] {
        for number in 0..50 {
            let mut stream = host.in_namespace(|| TcpStream::connect(address)).unwrap();
            if let (Ok(stream), 0) = (&mut stream, number % 2) {
                // The replica may have closed it already.
                let _ = stream.write_all(b"ELCT, and half a message");
            }
            connections.extend(stream);
        }
    }
    write(&group, 50_000, 5);
    for mut stream in connections {
        stream.set_read_timeout(Some(patience())).unwrap();
        let mut came = Vec::new();
        let end = stream.read_to_end(&mut came).map_err(|error| error.kind());
        assert!(
            came.len() <= 16 && end != Err(std::io::ErrorKind::WouldBlock),
            "{end:?}"
        );
    }
    assert_eq!(count(&group, backup, "refused"), 100);
    assert_eq!(group.wait_equal()[0].view, view);
}
