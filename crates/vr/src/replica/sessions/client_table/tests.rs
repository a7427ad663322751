use alloc::vec::Vec;

use super::replies::REPLY_OVERHEAD;
use super::*;
use crate::ids::UnixTime;
use crate::pieces::Pieces;

const BOUNDS: Bounds = Bounds {
    sessions: 2,
    replies: 2,
    reply_bytes: 1 << 20,
};

fn run(table: &mut ClientTable, op: u64, client: u64, request: u64) -> Reply {
    if table.highest(ClientId(client)).is_none() && request == 1 {
        table.begin(ClientId(client), Token(client), QuotaClass(0));
    }
    let entry = Entry {
        client: ClientId(client),
        request: RequestNumber(request),
        time: UnixTime::default(),
        op: crate::Payload::from(&b"x"[..]),
    };
    table.execute(OpNumber(op), &entry, BOUNDS, true, |_| {
        alloc::vec![u8::try_from(op).unwrap()]
    })
}

fn done(byte: u8) -> Reply {
    Reply::Done(Arc::from(&[byte][..]))
}

fn register(table: &mut ClientTable, op: u64, token: u64, idle: u64) -> Reply {
    let registration = Registration {
        token: Token(token),
        class: QuotaClass(0),
        idle: OpNumber(idle),
        unused: OpNumber(idle),
    };
    table.register(OpNumber(op), &registration, BOUNDS)
}

#[test]
fn a_session_has_the_name_of_its_op_and_a_registration_that_comes_again_the_same() {
    let mut table = ClientTable::default();
    assert_eq!(
        register(&mut table, 7, 70, 0),
        Reply::Registered(ClientId(7))
    );
    assert_eq!(
        register(&mut table, 8, 70, 0),
        Reply::Registered(ClientId(7))
    );
    assert_eq!(table.token(ClientId(7)), Some(Token(70)));
    assert_eq!(table.len(), 1);
}

#[test]
fn the_longest_unused_session_is_evicted_and_what_comes_of_it_is_never_executed() {
    let mut table = ClientTable::default();
    register(&mut table, 1, 10, 0);
    register(&mut table, 2, 20, 0);
    assert_eq!(run(&mut table, 3, 1, 1), done(3));
    assert_eq!(run(&mut table, 4, 2, 1), done(4));
    assert_eq!(run(&mut table, 5, 1, 2), done(5));
    assert_eq!(
        register(&mut table, 6, 30, 4),
        Reply::Registered(ClientId(6))
    );
    assert_eq!(table.highest(ClientId(2)), None);
    let again = Entry {
        client: ClientId(2),
        request: RequestNumber(1),
        time: UnixTime::default(),
        op: crate::Payload::from(&b"x"[..]),
    };
    let reply = table.execute(OpNumber(7), &again, BOUNDS, true, |_| {
        panic!("executed again")
    });
    assert_eq!(reply, Reply::NoSession);
    assert_eq!(table.highest(ClientId(1)), Some(RequestNumber(2)));
}

#[test]
fn sessions_used_lately_stay_and_a_registration_hears_that_there_is_no_room() {
    let mut table = ClientTable::default();
    register(&mut table, 1, 10, 0);
    register(&mut table, 2, 20, 0);
    run(&mut table, 3, 1, 1);
    run(&mut table, 4, 2, 1);
    let busy = Reply::Busy {
        retry_after_ms: FULL_RETRY_MS,
    };
    assert_eq!(register(&mut table, 5, 30, 2), busy);
    assert_eq!(table.len(), 2);
    assert_eq!(
        register(&mut table, 6, 30, 3),
        Reply::Registered(ClientId(6))
    );
}

/// The table that a replica has after it fetched this one, in pieces of this length.
fn fetched(table: &ClientTable, count: usize) -> ClientTable {
    let (sessions, mut copy) = (table.snapshot(), Sessions::default());
    while copy.length() < sessions.length() {
        copy.add(&sessions.piece(copy.length(), count)).unwrap();
    }
    assert_eq!(copy.digest(), sessions.digest());
    ClientTable::try_from(&copy).unwrap()
}

fn all_bytes(table: &ClientTable) -> Vec<u8> {
    let sessions = table.snapshot();
    let bytes = sessions.piece(0, usize::MAX);
    assert_eq!(bytes.len() as u64, sessions.length());
    bytes
}

#[test]
fn an_executed_number_is_answered_from_the_table_and_not_executed() {
    let mut table = ClientTable::default();
    for number in 1..=3 {
        run(&mut table, number, 10, number);
    }
    assert_eq!(run(&mut table, 9, 10, 3), done(3));
    assert_eq!(run(&mut table, 9, 10, 2), done(2));
    assert_eq!(run(&mut table, 9, 10, 1), Reply::NoSession);
    assert_eq!(run(&mut table, 9, 10, 5), Reply::NoSession);
    assert_eq!(
        table.answer(ClientId(10), RequestNumber(u64::MAX)),
        Reply::NoSession
    );
}

/// Gives many sessions long replies, in an order without a pattern. Every so often the second table
/// is made anew from the bytes of the first, as at a replica that catches up by a checkpoint.
#[test]
fn replies_keep_to_their_bytes_and_go_alike_by_log_and_by_checkpoint() {
    const REPLY: usize = 1000;
    let bounds = Bounds {
        sessions: 20,
        replies: 4,
        reply_bytes: 10 * REPLY,
    };
    let (mut by_log, mut by_checkpoint) = (ClientTable::default(), ClientTable::default());
    let (mut numbers, mut names) = ([0; 30], [None; 30]);
    let (mut random, mut emptied) = (1_u64, 0);
    for op in 1..=3000 {
        random = random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(op);
        let client = usize::try_from((random >> 33) % 30).unwrap();
        let length = usize::try_from((random >> 40) % 2).unwrap() * REPLY;
        if names[client].is_none_or(|name| by_log.highest(name).is_none()) {
            let registration = Registration {
                token: Token(op << 8),
                class: QuotaClass(0),
                idle: OpNumber(op),
                unused: OpNumber(op),
            };
            let name = OpNumber(op + 10_000);
            by_log.register(name, &registration, bounds);
            by_checkpoint.register(name, &registration, bounds);
            (names[client], numbers[client]) = (Some(ClientId(name.0)), 0);
        }
        numbers[client] += 1;
        let entry = Entry {
            client: names[client].unwrap(),
            request: RequestNumber(numbers[client]),
            time: UnixTime::default(),
            op: crate::Payload::from(&b"x"[..]),
        };
        let apply = |_: &Payload| alloc::vec![7; length];
        let reply = by_log.execute(OpNumber(op), &entry, bounds, true, apply);
        assert!(matches!(reply, Reply::Done(_)), "nobody lost its place");
        assert_eq!(
            by_checkpoint.execute(OpNumber(op), &entry, bounds, true, apply),
            reply
        );
        assert_eq!(by_log.answer(entry.client, entry.request), reply);
        let bytes = all_bytes(&by_log);
        assert_eq!(all_bytes(&by_checkpoint), bytes);
        let digest = |table: &ClientTable| table.snapshot().digest();
        assert_eq!(digest(&by_checkpoint), digest(&by_log));
        assert!(by_log.reply_bytes <= bounds.reply_bytes);
        assert!(bytes.len() <= bounds.reply_bytes + 60 * bounds.sessions);
        let counted: usize = by_log
            .sessions
            .sorted()
            .map(|(_, seat)| seat.session.replies.bytes())
            .sum();
        assert_eq!(by_log.reply_bytes, counted);
        let empty = by_log
            .sessions
            .sorted()
            .filter(|(_, seat)| seat.session.replies.len() == 0);
        emptied += empty.count();
        if op % 37 == 0 {
            by_checkpoint = fetched(&by_log, 1 + usize::try_from(op).unwrap());
        }
    }
    assert!(emptied > 1000 && by_log.len() == 18, "{emptied}");
}

#[test]
fn a_reply_that_was_forgotten_is_no_session_and_the_session_goes_on() {
    let bounds = Bounds {
        reply_bytes: 2 * REPLY_OVERHEAD + 2,
        ..BOUNDS
    };
    let mut table = ClientTable::default();
    for client in [10, 20] {
        table.begin(ClientId(client), Token(client), QuotaClass(0));
    }
    let mut run = |op: u64, client: u64, request: u64| {
        let entry = Entry {
            client: ClientId(client),
            request: RequestNumber(request),
            time: UnixTime::default(),
            op: crate::Payload::from(&b"x"[..]),
        };
        let byte = u8::try_from(op).unwrap();
        table.execute(OpNumber(op), &entry, bounds, true, |_| alloc::vec![byte])
    };
    run(1, 10, 1);
    run(2, 20, 1);
    run(3, 20, 2);
    assert_eq!(run(9, 10, 1), Reply::NoSession);
    assert_eq!(run(9, 20, 1), done(2));
    assert_eq!(run(4, 10, 2), done(4));
    assert_eq!(run(9, 20, 2), Reply::NoSession);
    assert_eq!(run(9, 10, 2), done(4));
}

#[test]
fn one_session_alone_keeps_its_latest_replies() {
    let bounds = Bounds {
        reply_bytes: REPLY_OVERHEAD,
        ..BOUNDS
    };
    let mut table = ClientTable::default();
    table.begin(ClientId(10), Token(10), QuotaClass(0));
    for number in 1..=2 {
        let entry = Entry {
            client: ClientId(10),
            request: RequestNumber(number),
            time: UnixTime::default(),
            op: crate::Payload::from(&b"x"[..]),
        };
        let reply = table.execute(
            OpNumber(number),
            &entry,
            bounds,
            true,
            |_| alloc::vec![1; 50],
        );
        assert_eq!(table.answer(ClientId(10), RequestNumber(number)), reply);
    }
    assert_eq!(table.reply_bytes, REPLY_OVERHEAD + 50);
    let older = table.answer(ClientId(10), RequestNumber(1));
    assert_eq!(older, Reply::NoSession);
}

#[test]
fn a_table_comes_back_from_its_pieces() {
    let mut table = ClientTable::default();
    run(&mut table, 1, 10, 1);
    run(&mut table, 2, 20, 1);
    run(&mut table, 3, 20, 2);
    let bytes = all_bytes(&table);
    for count in 1..=bytes.len() {
        let mut back = fetched(&table, count);
        register(&mut back, 30, 300, 1);
        assert_eq!(back.highest(ClientId(10)), None);
        assert_eq!(back.by_token(Token(20)), Some(ClientId(20)));
        assert_eq!(back.answer(ClientId(20), RequestNumber(1)), done(2));
        assert_eq!(run(&mut back, 9, 20, 2), done(3));
        let mut short = Sessions::default();
        short.add(&bytes[..count - 1]).unwrap();
        // Without any byte, or between two sessions, it is a whole table, with another digest.
        let whole = ClientTable::try_from(&short).is_ok();
        assert!(!whole || short.digest() != table.snapshot().digest());
    }
}

#[test]
fn no_session_comes_twice() {
    let mut table = ClientTable::default();
    table.begin(ClientId(10), Token(10), QuotaClass(0));
    let one = all_bytes(&table);
    let mut twice = Sessions::default();
    twice.add(&one).unwrap();
    assert!(twice.add(&one).is_err());
}

#[test]
fn a_snapshot_stays_as_it_was() {
    let mut table = ClientTable::default();
    run(&mut table, 1, 10, 1);
    let (sessions, bytes) = (table.snapshot(), all_bytes(&table));
    let digest = sessions.digest();
    run(&mut table, 2, 10, 2);
    assert_eq!(sessions.piece(0, usize::MAX), bytes);
    assert!(digest == sessions.digest() && digest != table.snapshot().digest());
}
