//! Reads at a backup with a lease, while a write isn't committed.

use electrode_vr::{Leased, OpNumber};

use super::lab::Lab;
use crate::net::memory::Stream;

/// A client that has sent `setup`, at a holder whose op 1 will set `b`. Also returns that op.
fn holder(setup: &[u8]) -> (Lab, Stream, Vec<u8>) {
    let mut lab = Lab::new("");
    let client = lab.connect();
    lab.say(&client, b"set b new\r\n");
    let write = lab.sent.clone();
    lab.say(&client, b"mset a old b old\r\n");
    lab.say(&client, setup);
    let (last_op, elapsed) = (OpNumber(1), 1);
    lab.lease = Some(Leased { last_op, elapsed });
    lab.conflicts.push(last_op, OpNumber(0), |name| {
        name(b"b");
        true
    });
    lab.is_broken = true;
    (lab, client, write)
}

fn commit(lab: &mut Lab, client: &Stream, write: &[u8]) -> String {
    lab.execute(write);
    lab.commit = OpNumber(1);
    lab.say(client, b"")
}

#[test]
fn a_read_waits_for_its_own_keys_also_behind_one_that_need_not() {
    let (mut lab, client, write) = holder(b"");
    assert_eq!(lab.say(&client, b"get a\r\n"), "$3 old ");
    let both = b"multi\r\nget a\r\nexec\r\nmulti\r\nget b\r\nexec\r\n";
    let replies = lab.say(&client, both);
    assert!(replies.starts_with("+OK +QUEUED *1 $3 old "), "{replies}");
    assert_eq!(
        replies + &commit(&mut lab, &client, &write),
        "+OK +QUEUED *1 $3 old +OK +QUEUED *1 $3 new "
    );
}

#[test]
fn a_client_that_caches_waits_for_all_writes() {
    let (mut lab, client, write) = holder(b"hello 3\r\nclient tracking on bcast\r\n");
    assert_eq!(lab.say(&client, b"get a\r\n"), "");
    let replies = commit(&mut lab, &client, &write);
    assert!(replies.contains("$3 old ") && replies.contains("invalidate *1 $1 b "));
}

#[test]
fn a_read_waits_for_a_subscription_to_its_key_that_has_arrived_before_it() {
    let mut lab = Lab::new("");
    let [listener, reader] = [(); 2].map(|()| lab.connect());
    lab.say(&listener, b"subscribe earlier\r\n");
    let (last_op, elapsed) = (OpNumber(0), 1);
    (lab.lease, lab.is_broken) = (Some(Leased { last_op, elapsed }), true);
    lab.say(&listener, b"unsubscribe earlier\r\n");
    lab.say(&listener, b"subscribe result\r\n");
    assert_eq!(lab.say(&reader, b"get other\r\n"), "$-1 ");
    assert_eq!(lab.say(&reader, b"get result\r\n"), "");
    lab.is_broken = false;
    (0..20).for_each(|_| lab.wait(10));
    assert!(lab.say(&listener, b"").contains("result"));
    assert_eq!(lab.say(&reader, b""), "$-1 ");
    assert!(lab.server.service().hub.subscribing.is_empty());
}
