//! Reads after READONLY. While the lab loses requests, only those that need none are answered.

use super::lab::{Lab, command};
use crate::net::memory::Stream;

/// A client that has written `k`, read it, and then sent READONLY.
fn reader() -> (Lab, Stream) {
    let mut lab = Lab::new("");
    let client = lab.connect();
    lab.say(&client, b"set k 1 px 900\r\n");
    assert_eq!(lab.say(&client, b"get k\r\nreadonly\r\n"), "$1 1 +OK ");
    (lab, client)
}

#[test]
fn they_need_no_request_and_judge_expiry_by_the_present() {
    let (mut lab, client) = reader();
    lab.is_broken = true;
    assert!(lab.say(&client, b"client info\r\n").contains(" flags=r "));
    assert_eq!(
        lab.say(&client, b"multi\r\nget k\r\nexec\r\n"),
        "+OK +QUEUED *1 $1 1 "
    );
    lab.wait(400);
    assert_eq!(lab.say(&client, b"pttl k\r\n"), ":500 ");
    // Only the log can remove the key.
    lab.wait(501);
    assert_eq!(lab.say(&client, b"get k\r\n"), "");
}

#[test]
fn the_first_one_after_a_write_waits_for_a_read_index() {
    for has_index in [false, true] {
        let (mut lab, client) = reader();
        assert_eq!(lab.say(&client, b"set k 2\r\n"), "+OK ");
        if has_index {
            assert_eq!(lab.say(&client, b"get k\r\n"), "$1 2 ");
        }
        lab.is_broken = true;
        assert_eq!(
            lab.say(&client, b"get k\r\n"),
            if has_index { "$1 2 " } else { "" }
        );
    }
}

#[test]
fn they_end_with_readwrite_and_reset_and_concern_one_connection() {
    for request in ["readwrite", "reset"] {
        let (mut lab, client) = reader();
        let other = lab.connect();
        lab.is_broken = true;
        assert_eq!(lab.say(&other, b"get k\r\n"), "");
        lab.say(&client, format!("{request}\r\n").as_bytes());
        assert_eq!(lab.say(&client, b"get k\r\n"), "");
    }
}

#[test]
fn a_replica_that_is_far_behind_or_out_of_service_does_not_answer_them() {
    let (mut lab, client) = reader();
    (lab.is_broken, lab.is_catching_up) = (true, true);
    assert_eq!(lab.say(&client, b"get other\r\n"), "");

    let (mut lab, client) = reader();
    lab.say(&client, b"persist k\r\n");
    lab.say(&client, b"get k\r\n");
    (lab.is_broken, lab.has_quorum, lab.view) = (true, false, None);
    assert_eq!(lab.say(&client, b"get k\r\n"), "$1 1 ");
    lab.wait(1000);
    assert!(client.is_closed());
    let again = lab.connect();
    assert_eq!(lab.say(&again, b"readonly\r\nget k\r\n"), "+OK ");
}

#[test]
fn a_backup_that_lags_behind_its_own_long_writes_holds_them_back_for_a_while() {
    for catches_up in [true, false] {
        let (mut lab, client) = reader();
        let write = command(&["set", "long", &"v".repeat(600_000)]);
        lab.is_broken = true;
        lab.say(&client, &write);
        (lab.is_broken, lab.is_catching_up) = (false, true);
        lab.wait(800);
        assert_eq!(lab.say(&client, &write), "+OK ");
        lab.wait(4000);
        assert_eq!(lab.say(&client, b""), "");
        lab.is_catching_up = !catches_up;
        lab.wait(1100);
        let expected = if catches_up { "+OK " } else { "(closed)" };
        assert_eq!(lab.say(&client, b""), expected);
    }
}
