//! The limits that an operator sets for idle clients and for scripts, and the work of a closed connection.

use electrode_store::{Kv, level};

use super::lab::{Lab, command};
use crate::pubsub::{AT_ONCE, Kind};
use crate::{Machine, Settings, Workers};

#[test]
fn only_a_client_that_waits_for_nothing_is_closed_by_the_timeout() {
    let machine = Machine::new(Kv::default(), Workers::Threads);
    let mut lab = Lab::of(Settings::default(), machine, level::LATEST);
    let inputs = ["", "multi", "ping", "subscribe c", "blpop l 0", "monitor"];
    let streams = inputs.map(|input| {
        let stream = lab.connect();
        lab.say(&stream, format!("{input}\r\n").as_bytes());
        stream
    });
    let closed = || streams.each_ref().map(|stream| stream.is_closed());
    lab.wait(20_000);
    assert_eq!(closed(), [false; 6]);
    assert_eq!(lab.say(&streams[2], b"config set timeout 30\r\n"), "+OK ");
    lab.wait(9000);
    assert_eq!(closed(), [false; 6]);
    lab.wait(2000);
    assert_eq!(closed(), [true, true, false, false, false, false]);
    assert_eq!(lab.say(&streams[2], b"config set timeout 0\r\n"), "+OK ");
    lab.wait(60_000);
    assert_eq!(closed(), [true, true, false, false, false, false]);
}

#[test]
fn the_limit_of_scripts_has_two_names_and_lengthens_the_wait_of_a_write() {
    let mut lab = Lab::new("");
    let stream = lab.connect();
    let refusal = lab.say(&stream, b"config set busy-reply-threshold 10\r\n");
    assert!(refusal.contains("expected 2000 to"), "{refusal}");
    lab.say(&stream, b"config set LUA-time-limit 60000\r\n");
    assert_eq!(
        lab.say(&stream, b"config get busy-* lua-*\r\n"),
        "*4 $20 busy-reply-threshold $5 60000 $14 lua-time-limit $5 60000 "
    );
    lab.is_broken = true;
    lab.say(&stream, b"incr n\r\n");
    lab.wait(60_000);
    assert_eq!(lab.say(&stream, b""), "");
    lab.wait(4000);
    assert!(lab.say(&stream, b"").starts_with('-'));
}

#[test]
fn the_subscriptions_of_a_closed_connection_end_a_few_at_a_time() {
    let mut lab = Lab::new("");
    let [stream, other] = [lab.connect(), lab.connect()];
    let names: Vec<_> = (0..10 * AT_ONCE).map(|name| name.to_string()).collect();
    for kind in ["subscribe", "psubscribe"] {
        let words = [kind].into_iter().chain(names.iter().map(String::as_str));
        lab.say(&stream, &command(&words.collect::<Vec<_>>()));
    }
    let counted = |lab: &Lab| {
        let channels = &lab.server.service().hub.channels;
        let each = [Kind::Channel, Kind::Pattern].map(|kind| channels.counts(kind).read().len());
        each.into_iter().sum::<usize>()
    };
    assert_eq!(counted(&lab), 20 * AT_ONCE);
    let id = lab.server.service().hub.clients.ids()[0];
    let service = lab.server.service_mut();
    service.hub.clients.order(id, crate::clients::Order::Close);
    let mut left = 20 * AT_ONCE;
    while left > 0 {
        lab.poll();
        let before = std::mem::replace(&mut left, counted(&lab));
        assert!(before - left <= AT_ONCE, "{before} to {left}");
        lab.server.service().hub.assert_invariants();
    }
    assert!(stream.is_closed());
    assert_eq!(lab.say(&other, b"publish 7 text\r\n"), ":0 ");
}

#[test]
fn only_a_consumer_without_a_count_gets_a_stream_in_pages() {
    let mut lab = Lab::new("");
    let client = lab.connect();
    let entry = command(&["xadd", "s", "*", "field", &"v".repeat(900 << 10)]);
    (0..20).for_each(|_| drop(lab.say(&client, &entry)));
    lab.say(&client, b"xgroup create s g 0\n");
    let mut entries = |input: &[u8]| {
        let mut replies = lab.say(&client, input);
        while let more = lab.say(&client, b"")
            && !more.is_empty()
        {
            replies += &more;
        }
        replies.matches("field").count()
    };
    assert_eq!(entries(b"xread streams s 0\n"), 20);
    assert_eq!(entries(b"xread count 19 streams s 0\n"), 19);
    assert_eq!(entries(b"xread count 19 block 1 streams s 0\n"), 19);
    assert_eq!(entries(b"xreadgroup group g c count 19 streams s >\n"), 19);
    entries(b"xgroup setid s g 0\n");
    let pages = [(); 2].map(|()| entries(b"xreadgroup group g c streams s >\n"));
    assert_eq!(pages, [18, 2]);
    assert_eq!(entries(b"xreadgroup group g c streams s 0\n"), 20);
}
