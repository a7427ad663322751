//! Each reply belongs to its command, whatever room there is.

use super::lab::{Lab, command};

#[test]
fn nothing_follows_a_reply_for_which_there_is_no_room() {
    const NO_ROOM: &str = "-TRYAGAIN no room for the reply";
    // The lines, and the start of each reply. After the last one that is listed, the connection closes.
    let cases: [(&str, &[&str]); 5] = [
        ("mget big;get other;quit", &[NO_ROOM, "$5", "value", "+OK"]),
        ("get big;set n 1;get other", &[]),
        ("get other;ping;getex big;ping", &["$5", "value", "+PONG"]),
        (
            "multi;get big;set n 1;exec;get other",
            &["+OK", "+QUEUED", "+QUEUED", "*2"],
        ),
        ("blpop list 0;get other", &[]),
    ];
    for (lines, expected) in cases {
        let (mut lab, big) = (Lab::new(""), "b".repeat(300_000));
        let client = lab.connect();
        for words in [
            ["set", "big", &big],
            ["set", "other", "value"],
            ["rpush", "list", &big],
        ] {
            lab.say(&client, &command(&words));
        }
        let _all_but_a_little = lab.server.service().room.take((1 << 30) - 200_000).unwrap();
        client.send((lines.replace(';', "\r\n") + "\r\n").as_bytes());
        lab.settle();
        let said = String::from_utf8(client.take()).unwrap();
        assert!(client.is_closed(), "{lines}");
        assert_eq!(said.lines().count(), expected.len(), "{lines}: {said}");
        assert!(
            said.lines()
                .zip(expected)
                .all(|(line, start)| line.starts_with(start)),
            "{said}"
        );
    }
}

#[test]
fn a_consumer_that_finds_nothing_is_inactive_but_not_idle_and_aborts_no_transaction() {
    let mut lab = Lab::new("");
    let (consumer, watcher) = (lab.connect(), lab.connect());
    lab.say(
        &consumer,
        b"xgroup create s g 0 mkstream\r\nxadd s 1 f v\r\n",
    );
    let read = b"xreadgroup group g w noack streams s >\r\n";
    lab.say(&consumer, read);
    lab.say(&watcher, b"watch s\r\n");
    for (polls, request) in (1..).zip([
        &read[..],
        b"xautoclaim s g w 0 0\r\n",
        b"xclaim s g w 0 9\r\n",
    ]) {
        lab.wait(500);
        lab.say(&consumer, request);
        let info = lab.say(&consumer, b"xinfo consumers s g\r\n");
        assert!(
            info.ends_with(&format!("idle :0 $8 inactive :{} ", 500 * polls)),
            "{info}"
        );
    }
    assert_eq!(
        lab.say(&watcher, b"multi\r\nxlen s\r\nexec\r\n"),
        "+OK +QUEUED *1 :1 "
    );
}

#[test]
fn a_long_string_is_sent_as_it_was_read_and_in_its_place_however_slowly_the_client_reads() {
    for (length, capacity) in [
        (65_535, 999),
        (65_536, 999),
        (70_000, usize::MAX),
        (3_000_000, 50_001),
    ] {
        let mut lab = Lab::new("");
        let (writer, reader) = (lab.connect(), lab.sockets.connect(capacity));
        let whole: String = (0..length)
            .map(|at| char::from(b'a' + (at % 23) as u8))
            .collect();
        lab.say(&writer, &command(&["set", "whole", &whole]));
        lab.say(&writer, b"copy whole chunked\r\nappend chunked !\r\n");
        reader
            .send(b"strlen whole\r\nget whole\r\nget chunked\r\nincr n\r\nget chunked\r\nping\r\n");
        let mut came = Vec::new();
        while !came.ends_with(b"+PONG\r\n") {
            lab.settle();
            let more = reader.take();
            assert!(!more.is_empty());
            came.extend(more);
            if came.len() > 100 {
                lab.say(&writer, b"del whole\r\n");
            }
        }
        let chunked = format!("${}\r\n{whole}!\r\n", length + 1);
        let expected =
            format!(":{length}\r\n${length}\r\n{whole}\r\n{chunked}:1\r\n{chunked}+PONG\r\n");
        assert!(came == expected.as_bytes(), "{length}");
    }
}

#[test]
fn wait_counts_the_backups_that_have_the_write_and_waits_only_for_those_that_respond() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    lab.voters_with = 0b010;
    assert_eq!(
        lab.say(&client, b"set a 1\r\nwait 1 0\r\nwait 2 100\r\nping\r\n"),
        "+OK :1 "
    );
    lab.wait(99);
    assert_eq!(lab.say(&client, b""), "");
    lab.wait(1);
    assert_eq!(lab.say(&client, b"wait 2 0\r\n"), ":1 +PONG ");
    lab.voters_with = 0b110;
    assert_eq!(lab.say(&client, b"wait 9 0\r\n"), ":2 :2 ");
    (lab.voters_with, lab.unresponsive) = (0b010, 0b100);
    assert_eq!(
        lab.say(&client, b"wait 2 0\r\nwait 2 -1\r\n"),
        ":1 -ERR timeout is negative "
    );
    lab.unresponsive = 0;
    assert_eq!(lab.say(&client, b"wait 2 0\r\n"), "");
    lab.view = Some(electrode_vr::View(1));
    assert_eq!(lab.say(&client, b""), ":1 ");
}

#[test]
fn a_number_with_a_leading_zero_is_refused_as_in_redis() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    let refusal = "-ERR value is not an integer or out of range ";
    lab.say(&client, b"set k v\r\n");
    for command in ["select 01", "select -0", "select +1", "wait 01 0"] {
        let reply = lab.say(&client, format!("{command}\r\n").as_bytes());
        assert_eq!(reply, refusal, "{command}");
    }
    assert_eq!(
        lab.say(&client, b"multi\r\nselect 01\r\nexec\r\nget k\r\n"),
        format!("+OK +QUEUED *1 {refusal}$1 v ")
    );
}

#[test]
fn the_lag_returns_to_zero_after_a_group_has_passed_a_deleted_entry() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    let adds: String = (1..=4).map(|id| format!("xadd q {id} a b\r\n")).collect();
    lab.say(&client, adds.as_bytes());
    lab.say(
        &client,
        b"xgroup create q g 0\r\nxreadgroup group g c count 1 streams q >\r\nxdel q 2\r\n",
    );
    lab.say(&client, b"xreadgroup group g c streams q >\r\n");
    let groups = lab.say(&client, b"xinfo groups q\r\n");
    assert!(groups.ends_with("entries-read :4 $3 lag :0 "), "{groups}");
}
