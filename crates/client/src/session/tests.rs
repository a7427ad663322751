//! Tests of the session, event by event.

use electrode_wire::ReplyView;

use super::*;

const NOW: Time = Time(1_000 * MS);
const GROUP: GroupId = GroupId(77);

/// A registered session.
fn session(replicas: usize) -> Session {
    established(Settings {
        retry_most: 400 * MS,
        ..Settings::new(replicas)
    })
}

/// A session that isn't registered.
fn new_session(replicas: usize) -> Session {
    Session::new(Settings::new(replicas), 42)
}

fn after(ms: u64) -> Time {
    NOW.plus(ms * MS)
}

fn submit(session: &mut Session, token: u64) {
    session
        .submit(NOW, token, vec![token as u8], after(1000))
        .unwrap();
}

fn established(settings: Settings) -> Session {
    let mut session = Session::new(settings, 42);
    session.client = Some(ClientId(7));
    session
}

/// Answers the registration that is due.
fn register(session: &mut Session, (from, view): (u8, u64), now: Time) {
    let token = session.token();
    assert_eq!(sent(session, now), [(from, token.0)]);
    answer_to(
        session,
        GROUP,
        from,
        (view, Question::registration(token)),
        ReplyRef::Registered(ClientId(8)),
    );
}

/// The datagrams that are due, as (replica, request number).
fn sent(session: &mut Session, now: Time) -> Vec<(u8, u64)> {
    let mut sent = Vec::new();
    session.transmit(now, |transmit| {
        sent.push((transmit.to.0, transmit.question.request.0))
    });
    sent
}

fn answer<'a>(
    session: &mut Session,
    from: u8,
    (view, request): (u64, u64),
    reply: ReplyRef<'a>,
) -> Option<Done<'a>> {
    answer_of(session, GROUP, from, (view, request), reply)
}

fn answer_of<'a>(
    session: &mut Session,
    group: GroupId,
    from: u8,
    (view, request): (u64, u64),
    reply: ReplyRef<'a>,
) -> Option<Done<'a>> {
    let request = RequestNumber(request);
    let (client, token) = if request.is_read() {
        (session.reader, Token(0))
    } else {
        (session.client.unwrap_or_default(), session.token())
    };
    let question = Question {
        client,
        token,
        request,
    };
    answer_to(session, group, from, (view, question), reply)
}

fn answer_to<'a>(
    session: &mut Session,
    group: GroupId,
    from: u8,
    (view, question): (u64, Question),
    reply: ReplyRef<'a>,
) -> Option<Done<'a>> {
    let envelope = Envelope {
        group,
        epoch: 0,
        sender: from,
        flags: 0,
    };
    let reply = ReplyView {
        envelope,
        op: None,
        view: View(view),
        question,
        reply,
    };
    session.on_reply(NOW, ReplicaId(from), &reply)
}

fn failures(session: &mut Session) -> Vec<(u64, RequestError)> {
    std::iter::from_fn(|| session.poll_failed())
        .map(|failed| (failed.token, failed.error))
        .collect()
}

#[test]
fn a_request_goes_to_the_primary_and_its_reply_ends_it() {
    let mut session = session(3);
    submit(&mut session, 9);
    assert_eq!(sent(&mut session, NOW), [(0, 1)]);
    assert_eq!(sent(&mut session, NOW), []);
    let done = answer(&mut session, 0, (0, 1), ReplyRef::Done(b"yes")).unwrap();
    assert_eq!(
        done,
        Done {
            token: 9,
            result: b"yes",
            number: None,
            op: vec![9]
        }
    );
    assert_eq!(
        answer(&mut session, 0, (0, 1), ReplyRef::Done(b"yes")),
        None
    );
    assert_eq!(session.deadline(), None);
    assert_eq!(session.group(), GROUP);
}

#[test]
fn a_session_is_registered_before_its_first_request_and_nothing_overtakes_that() {
    let mut session = new_session(3);
    (0..3).for_each(|token| submit(&mut session, token));
    register(&mut session, (0, 0), NOW);
    assert_eq!(sent(&mut session, NOW), [(0, 1), (0, 2), (0, 3)]);
}

#[test]
fn a_registration_comes_again_by_the_same_token_until_it_is_answered() {
    let mut session = new_session(3);
    submit(&mut session, 0);
    let token = session.token().0;
    assert_eq!(sent(&mut session, NOW), [(0, token)]);
    assert_eq!(sent(&mut session, NOW), []);
    session.on_time(after(70));
    assert_eq!(sent(&mut session, after(70)), [(0, token)]);
    session.on_time(after(300));
    let all = [(0, token), (1, token), (2, token)];
    assert_eq!(sent(&mut session, after(300)), all);
    let question = Question::registration(session.token());
    let moved = answer_to(&mut session, GROUP, 1, (4, question), ReplyRef::NotPrimary);
    assert_eq!(moved, None);
    register(&mut session, (1, 4), after(300));
    // A second answer to the registration changes nothing.
    let late = ReplyRef::Registered(ClientId(9));
    answer_to(&mut session, GROUP, 1, (4, question), late);
    assert_eq!(session.client, Some(ClientId(8)));
    assert_eq!(sent(&mut session, after(300)), [(1, 1)]);
}

#[test]
fn what_waited_for_a_session_in_vain_was_not_executed() {
    for (answered, expected) in [
        (None, RequestError::NotSent { waited_ms: 1000 }),
        (
            Some(ReplyRef::Busy {
                retry_after_ms: 500,
            }),
            RequestError::NoRoom { waited_ms: 1000 },
        ),
    ] {
        let mut session = new_session(3);
        submit(&mut session, 5);
        sent(&mut session, NOW);
        if let Some(reply) = answered {
            let question = Question::registration(session.token());
            answer_to(&mut session, GROUP, 0, (0, question), reply);
            assert_eq!(session.deadline(), Some(after(500)));
        }
        session.on_time(after(1000));
        assert!(!expected.outcome_unknown());
        assert_eq!(failures(&mut session), [(5, expected)]);
        assert_eq!(
            session.deadline(),
            None,
            "nobody wants the session any more"
        );
    }
}

#[test]
fn numbers_have_no_gap_and_replies_come_in_any_order() {
    let mut session = session(3);
    (0..3).for_each(|token| submit(&mut session, token));
    assert_eq!(sent(&mut session, NOW), [(0, 1), (0, 2), (0, 3)]);
    for (number, token) in [(2, 1), (1, 0), (3, 2)] {
        let done = answer(&mut session, 0, (0, number), ReplyRef::Done(b"")).unwrap();
        assert_eq!(done.token, token);
    }
}

#[test]
fn the_window_is_one_of_numbers() {
    let mut session = established(Settings {
        window: 2,
        ..Settings::new(3)
    });
    (0..4).for_each(|token| submit(&mut session, token));
    assert_eq!(sent(&mut session, NOW), [(0, 1), (0, 2)]);
    answer(&mut session, 0, (0, 2), ReplyRef::Done(b"")).unwrap();
    assert_eq!(sent(&mut session, NOW), [], "1 is still open");
    answer(&mut session, 0, (0, 1), ReplyRef::Done(b"")).unwrap();
    assert_eq!(sent(&mut session, NOW), [(0, 3), (0, 4)]);
}

#[test]
fn an_unanswered_request_goes_to_the_primary_again_and_then_to_all() {
    let mut session = session(3);
    submit(&mut session, 0);
    sent(&mut session, NOW);
    let mut times = Vec::new();
    let mut receivers = Vec::new();
    for _ in 0..5 {
        let time = session.deadline().unwrap();
        times.push((time.0 - NOW.0) / MS);
        session.on_time(time);
        receivers.push(sent(&mut session, time).len());
    }
    assert_eq!(receivers, [1, 3, 3, 3, 0], "the last time is the deadline");
    assert!(times.windows(2).all(|pair| pair[0] < pair[1]), "{times:?}");
    assert!(
        (50..63).contains(&times[0]) && times[4] == 1000,
        "{times:?}"
    );
}

#[test]
fn not_primary_leads_to_the_primary_of_its_view_at_once() {
    let mut session = established(Settings::new(3));
    submit(&mut session, 0);
    submit(&mut session, 1);
    sent(&mut session, NOW);
    answer(&mut session, 0, (4, 1), ReplyRef::NotPrimary);
    assert_eq!(sent(&mut session, NOW), [(1, 1), (1, 2)]);
    answer(&mut session, 0, (4, 2), ReplyRef::NotPrimary);
    assert_eq!(sent(&mut session, NOW), [], "nothing new");
    answer(&mut session, 2, (3, 1), ReplyRef::NotPrimary);
    assert_eq!(sent(&mut session, NOW), [], "an older view says nothing");
    assert_eq!(session.view(), View(4));
}

#[test]
fn a_new_primary_that_calls_is_asked_at_once_and_one_call_counts_for_a_view() {
    let mut session = established(Settings::new(3));
    submit(&mut session, 0);
    sent(&mut session, NOW);
    // During the view change, the next primary named its view already, but couldn't answer yet.
    answer(&mut session, 1, (4, 1), ReplyRef::Unavailable);
    assert_eq!(sent(&mut session, NOW), [(1, 1)]);
    answer(&mut session, 1, (4, 1), ReplyRef::Unavailable);
    assert_eq!(sent(&mut session, NOW), []);
    answer(&mut session, 1, (4, 1), ReplyRef::NotPrimary);
    assert_eq!(sent(&mut session, NOW), [(1, 1)], "it leads now");
    answer(&mut session, 1, (4, 1), ReplyRef::NotPrimary);
    assert_eq!(sent(&mut session, NOW), [], "nobody keeps it asking");
    submit_read(&mut session, 1);
    sent(&mut session, NOW);
    answer(&mut session, 2, (5, 1), ReplyRef::Unavailable);
    assert_eq!(sent(&mut session, NOW).len(), 2);
    answer(
        &mut session,
        2,
        (5, RequestNumber::READS),
        ReplyRef::NotPrimary,
    );
    assert_eq!(sent(&mut session, NOW).len(), 2, "reads too");
}

#[test]
fn busy_waits_as_long_as_it_was_told() {
    let mut session = session(3);
    submit(&mut session, 0);
    sent(&mut session, NOW);
    answer(
        &mut session,
        0,
        (0, 1),
        ReplyRef::Busy { retry_after_ms: 7 },
    );
    assert_eq!(session.deadline(), Some(after(7)));
    session.on_time(after(7));
    assert_eq!(sent(&mut session, after(7)), [(0, 1)]);
    answer(
        &mut session,
        0,
        (0, 1),
        ReplyRef::Busy {
            retry_after_ms: u32::MAX,
        },
    );
    assert_eq!(
        session.deadline(),
        Some(after(400)),
        "a hint can't put a request to sleep for ever"
    );
}

#[test]
fn a_client_that_was_sent_away_asks_all_at_once_and_then_as_usual() {
    let mut session = session(3);
    submit(&mut session, 0);
    sent(&mut session, NOW);
    answer(&mut session, 0, (0, 1), ReplyRef::Unavailable);
    assert_eq!(sent(&mut session, NOW), [(0, 1), (1, 1), (2, 1)]);
    answer(&mut session, 0, (0, 1), ReplyRef::Unavailable);
    assert_eq!(sent(&mut session, NOW), [], "nobody keeps it asking");
    session.on_time(after(130));
    assert_eq!(sent(&mut session, after(130)), [(0, 1), (1, 1), (2, 1)]);
}

#[test]
fn a_deadline_ends_a_request_with_an_unknown_outcome() {
    let mut session = session(3);
    submit(&mut session, 5);
    sent(&mut session, NOW);
    session.on_time(after(1000));
    let error = RequestError::DeadlineUnknown { waited_ms: 1000 };
    assert!(error.outcome_unknown());
    assert_eq!(failures(&mut session), [(5, error)]);
    assert_eq!(session.deadline(), None);
}

#[test]
fn a_reply_after_the_deadline_is_not_reported_twice() {
    let mut session = established(Settings::new(3));
    submit(&mut session, 0);
    session.submit(NOW, 1, vec![], after(5000)).unwrap();
    sent(&mut session, NOW);
    session.on_time(after(1000));
    assert_eq!(failures(&mut session).len(), 1);
    assert_eq!(
        answer(&mut session, 0, (0, 1), ReplyRef::Done(b"late")),
        None
    );
    assert_eq!(
        answer(&mut session, 0, (0, 2), ReplyRef::Done(b""))
            .unwrap()
            .token,
        1
    );
}

#[test]
fn an_expired_number_is_sent_as_long_as_later_ones_wait_behind_it() {
    let mut session = established(Settings::new(3));
    submit(&mut session, 0);
    session.submit(NOW, 1, vec![], after(5000)).unwrap();
    sent(&mut session, NOW);
    session.on_time(after(1000));
    assert_eq!(failures(&mut session).len(), 1);
    session.on_time(after(2000));
    assert!(sent(&mut session, after(2000)).contains(&(0, 1)));
}

#[test]
fn after_expiry_the_next_request_begins_a_new_session() {
    let mut session = session(3);
    let first = session.token();
    submit(&mut session, 0);
    sent(&mut session, NOW);
    session.on_time(after(1000));
    session.submit(after(1000), 1, vec![], after(2000)).unwrap();
    assert_ne!(session.token(), first);
    register(&mut session, (0, 0), after(1000));
    assert_eq!(sent(&mut session, after(1000)), [(0, 1)]);
}

#[test]
fn a_lost_session_fails_what_is_in_flight_and_the_queue_goes_on_in_a_new_one() {
    let mut session = established(Settings {
        window: 2,
        ..Settings::new(3)
    });
    let first = session.token();
    (0..3).for_each(|token| submit(&mut session, token));
    sent(&mut session, NOW);
    answer(&mut session, 0, (0, 2), ReplyRef::NoSession);
    let lost = RequestError::SessionLost;
    assert_eq!(failures(&mut session), [(0, lost.clone()), (1, lost)]);
    assert_ne!(session.token(), first);
    register(&mut session, (0, 0), NOW);
    assert_eq!(sent(&mut session, NOW), [(0, 1)]);
    assert_eq!(
        answer(&mut session, 0, (0, 1), ReplyRef::Done(b""))
            .unwrap()
            .token,
        2
    );
}

#[test]
fn a_primary_of_an_earlier_view_cant_say_that_the_session_is_lost() {
    let mut session = established(Settings::new(3));
    submit(&mut session, 1);
    sent(&mut session, NOW);
    answer(&mut session, 1, (4, 1), ReplyRef::NotPrimary);
    assert_eq!(sent(&mut session, NOW), [(1, 1)]);
    // It has been cut off since view 0, and doesn't know the session.
    answer(&mut session, 0, (0, 1), ReplyRef::NoSession);
    assert_eq!(failures(&mut session), []);
    let done = answer(&mut session, 1, (4, 1), ReplyRef::Done(b"")).unwrap();
    assert_eq!(done.token, 1);
}

#[test]
fn a_limit_that_a_replica_tells_is_kept() {
    let mut session = session(3);
    session.submit(NOW, 0, vec![0; 100], after(1000)).unwrap();
    sent(&mut session, NOW);
    answer(&mut session, 0, (0, 1), ReplyRef::TooLarge { limit: 64 });
    let error = RequestError::TooLarge {
        length: 100,
        limit: 64,
    };
    assert_eq!(failures(&mut session), [(0, error)]);
    let error = RequestError::TooLarge {
        length: 65,
        limit: 64,
    };
    assert_eq!(session.submit(NOW, 1, vec![0; 65], after(1000)), Err(error));
    let before = session.token();
    session.submit(NOW, 2, vec![0; 64], after(1000)).unwrap();
    assert_ne!(
        session.token(),
        before,
        "number 1 was never executed, so 2 never would be"
    );
    register(&mut session, (0, 0), NOW);
    assert_eq!(sent(&mut session, NOW), [(0, 1)]);
}

#[test]
fn what_came_back_undeliverable_was_not_executed() {
    let mut session = session(3);
    submit(&mut session, 0);
    sent(&mut session, NOW);
    session.on_refused(ReplicaId(0));
    sent(&mut session, NOW);
    (0..3).for_each(|replica| session.on_refused(ReplicaId(replica)));
    session.on_time(after(70));
    sent(&mut session, after(70));
    session.on_send_failed(ReplicaId(0));
    session.on_time(after(1000));
    let error = RequestError::Unavailable { waited_ms: 1000 };
    assert!(!error.outcome_unknown());
    assert_eq!(failures(&mut session), [(0, error)]);
}

#[test]
fn who_finds_no_process_at_the_primary_asks_the_others_at_once() {
    let mut session = established(Settings::new(3));
    submit(&mut session, 0);
    assert_eq!(sent(&mut session, NOW), [(0, 1)]);
    session.on_refused(ReplicaId(0));
    assert_eq!(sent(&mut session, NOW), [(0, 1), (1, 1), (2, 1)]);
    // Those datagrams come back as well. The next ones have to wait.
    session.on_refused(ReplicaId(0));
    assert_eq!(sent(&mut session, NOW), []);
}

#[test]
fn what_never_left_the_queue_was_not_executed() {
    let mut session = established(Settings {
        window: 1,
        ..Settings::new(3)
    });
    submit(&mut session, 0);
    submit(&mut session, 1);
    sent(&mut session, NOW);
    session.on_time(after(1000));
    let waited_ms = 1000;
    let expected = [
        (1, RequestError::NotSent { waited_ms }),
        (0, RequestError::DeadlineUnknown { waited_ms }),
    ];
    assert_eq!(failures(&mut session), expected);
}

#[test]
fn another_groups_replies_are_ignored_and_named() {
    let mut session = session(3);
    submit(&mut session, 0);
    answer(&mut session, 0, (0, 1), ReplyRef::Done(b"")).unwrap();
    submit(&mut session, 1);
    sent(&mut session, NOW);
    assert_eq!(
        answer_of(&mut session, GroupId(5), 0, (0, 2), ReplyRef::Done(b"")),
        None
    );
    session.on_time(after(1000));
    let error = RequestError::WrongGroup {
        expected: GROUP,
        found: GroupId(5),
    };
    assert_eq!(
        error.to_string(),
        "only group 0000000000000005 answers here, expected group 000000000000004d: whether the operation was executed \
         isn't known"
    );
    assert_eq!(failures(&mut session), [(1, error)]);
}

#[test]
fn a_reply_under_anothers_name_or_for_another_session_is_ignored() {
    let mut session = session(3);
    submit(&mut session, 0);
    sent(&mut session, NOW);
    let envelope = Envelope {
        group: GROUP,
        epoch: 0,
        sender: 0,
        flags: 0,
    };
    let question = Question {
        client: ClientId(7),
        token: session.token(),
        request: RequestNumber(1),
    };
    let reply = ReplyView {
        envelope,
        op: None,
        view: View(0),
        question,
        reply: ReplyRef::Done(b""),
    };
    assert_eq!(session.on_reply(NOW, ReplicaId(1), &reply), None);
    for other in [
        Question {
            client: ClientId(8),
            ..question
        },
        Question {
            token: Token(question.token.0 ^ 1),
            ..question
        },
    ] {
        let other = ReplyView {
            question: other,
            ..reply
        };
        assert_eq!(session.on_reply(NOW, ReplicaId(0), &other), None);
    }
    assert!(session.on_reply(NOW, ReplicaId(0), &reply).is_some());
}

#[test]
fn the_queue_is_bounded() {
    let mut session = established(Settings {
        window: 1,
        queue: 2,
        ..Settings::new(3)
    });
    (0..3).for_each(|token| submit(&mut session, token));
    let error = RequestError::QueueFull { waiting: 2 };
    assert_eq!(session.submit(NOW, 3, vec![], after(1)), Err(error));
}

fn submit_read(session: &mut Session, token: u64) {
    session
        .submit_read(NOW, token, vec![token as u8], after(1000))
        .unwrap();
}

#[test]
fn reads_have_numbers_of_their_own_and_take_no_place_in_the_window() {
    const READ: u64 = RequestNumber::READS;
    let mut session = session(3);
    submit(&mut session, 1);
    submit_read(&mut session, 2);
    submit_read(&mut session, 3);
    assert_eq!(sent(&mut session, NOW), [(0, 1), (0, READ), (0, READ + 1)]);
    let done = answer(&mut session, 0, (0, READ + 1), ReplyRef::Done(b"r")).unwrap();
    assert_eq!((done.token, done.result), (3, &b"r"[..]));
    assert_eq!(
        answer(&mut session, 0, (0, READ + 1), ReplyRef::Done(b"r")),
        None
    );
    // There is a new primary: open requests go there at once, reads too.
    answer(&mut session, 0, (1, READ), ReplyRef::NotPrimary);
    assert_eq!(sent(&mut session, NOW), [(1, 1), (1, READ)]);
    answer(&mut session, 1, (1, READ), ReplyRef::NotRead);
    assert_eq!(failures(&mut session), [(2, RequestError::NotRead)]);
    let error = RequestError::NotRead;
    assert!(!error.outcome_unknown());
}

#[test]
fn an_unanswered_read_goes_to_all_and_ends_with_its_deadline() {
    let mut session = session(3);
    submit_read(&mut session, 1);
    assert_eq!(sent(&mut session, NOW).len(), 1);
    session.on_time(after(70));
    assert_eq!(sent(&mut session, after(70)).len(), 1);
    session.on_time(after(300));
    assert_eq!(sent(&mut session, after(300)).len(), 3);
    session.on_time(after(1000));
    assert!(matches!(
        failures(&mut session)[..],
        [(1, RequestError::DeadlineUnknown { .. })]
    ));
    assert_eq!(session.deadline(), None);
}

#[test]
fn reads_in_flight_are_bounded() {
    let settings = Settings {
        queue: 2,
        ..Settings::new(3)
    };
    let mut session = Session::new(settings, 42);
    submit_read(&mut session, 1);
    submit_read(&mut session, 2);
    let error = session
        .submit_read(NOW, 3, vec![], after(1000))
        .unwrap_err();
    assert_eq!(error, RequestError::QueueFull { waiting: 2 });
}

#[test]
fn only_a_replica_that_takes_packs_gets_some_and_what_wasnt_answered_is_sent_alone() {
    let mut session = session(3);
    let packs = |session: &mut Session, now| {
        let mut packs = Vec::new();
        session.transmit(now, |transmit| {
            packs.push((transmit.envelope.flags & FLAG_PACKS != 0, transmit.packs));
        });
        packs
    };
    submit(&mut session, 1);
    assert_eq!(packs(&mut session, NOW), [(true, false)]);
    let envelope = Envelope {
        group: GROUP,
        epoch: 0,
        sender: 0,
        flags: FLAG_PACKS,
    };
    let question = Question {
        client: ClientId(7),
        token: session.token(),
        request: RequestNumber(1),
    };
    let (view, reply) = (View(0), ReplyRef::Done(b""));
    let reply = ReplyView {
        envelope,
        op: None,
        view,
        question,
        reply,
    };
    assert!(session.on_reply(NOW, ReplicaId(0), &reply).is_some());
    submit(&mut session, 2);
    assert_eq!(packs(&mut session, NOW), [(true, true)]);
    session.on_time(after(100));
    assert_eq!(packs(&mut session, after(100)), [(false, false)]);
    submit(&mut session, 3);
    assert_eq!(packs(&mut session, after(100)), [(true, false)]);
}

#[test]
fn requests_name_no_epoch_since_a_key_has_that_place() {
    let mut session = session(3);
    let mut epoch = electrode_vr::Epoch::first(["a", "b", "c"]);
    epoch.number = 4;
    session.set_members(&epoch);
    submit(&mut session, 1);
    let mut epochs = Vec::new();
    session.transmit(NOW, |transmit| epochs.push(transmit.envelope.epoch));
    assert_eq!(epochs, [0]);
}

#[test]
fn a_request_that_the_key_forbids_fails_and_the_next_one_begins_a_new_session() {
    let mut session = session(3);
    submit(&mut session, 1);
    assert_eq!(sent(&mut session, NOW), [(0, 1)]);
    answer(&mut session, 0, (0, 1), ReplyRef::Forbidden);
    assert_eq!(failures(&mut session), [(1, RequestError::Forbidden)]);
    assert!(!RequestError::Forbidden.outcome_unknown());
    submit(&mut session, 2);
    register(&mut session, (0, 0), NOW);
    assert_eq!(sent(&mut session, NOW), [(0, 1)]);

    // A key that only reads gets no session.
    let mut reader = new_session(3);
    submit(&mut reader, 1);
    let token = reader.token();
    assert_eq!(sent(&mut reader, NOW), [(0, token.0)]);
    let question = Question::registration(token);
    answer_to(&mut reader, GROUP, 0, (0, question), ReplyRef::Forbidden);
    assert_eq!(failures(&mut reader), [(1, RequestError::Forbidden)]);
    assert_eq!(reader.deadline(), None);
}

/// The flags of the datagrams that are due, without that for coalescing.
fn flags(session: &mut Session, now: Time) -> Vec<u8> {
    let mut flags = Vec::new();
    session.transmit(now, |transmit| {
        flags.push(transmit.envelope.flags & !FLAG_PACKS)
    });
    flags.dedup();
    flags
}

#[test]
fn only_a_lone_first_transmission_that_needs_no_result_is_offered_to_the_kernel() {
    let mut session = session(3);
    submit(&mut session, 1);
    assert_eq!(flags(&mut session, NOW), [0]);
    let committed = ReplyRef::Committed(OpNumber(5));
    assert_eq!(
        answer(&mut session, 0, (0, 1), committed),
        None,
        "it needs its result"
    );
    session
        .submit_for(Wanted::Commit, NOW, 2, vec![2], after(1000))
        .unwrap();
    assert_eq!(flags(&mut session, NOW), [0], "another is in flight");
    for request in [1, 2] {
        answer(&mut session, 0, (0, request), ReplyRef::Done(b"")).unwrap();
    }
    session
        .submit_for(Wanted::Commit, NOW, 3, vec![3], after(1000))
        .unwrap();
    assert_eq!(flags(&mut session, NOW), [FLAG_KERNEL]);
    session.on_time(after(400));
    assert_eq!(flags(&mut session, after(400)), [FLAG_AGAIN]);
    let done = answer(&mut session, 0, (0, 3), committed).unwrap();
    assert_eq!((done.token, done.number), (3, Some(OpNumber(5))));
}

#[test]
fn an_append_asks_once_more_for_its_number_and_then_fails() {
    let mut session = session(3);
    session
        .submit_for(Wanted::Number, NOW, 1, vec![1], after(1000))
        .unwrap();
    for _ in 0..2 {
        assert!(flags(&mut session, NOW)[0] & FLAG_NUMBER != 0);
        assert_eq!(answer(&mut session, 0, (0, 1), ReplyRef::Done(b"")), None);
    }
    assert_eq!(failures(&mut session), [(1, RequestError::NoNumber)]);
}

#[test]
fn a_session_may_give_a_request_more_time_after_a_slow_registration() {
    for (mut session, expires) in [
        (new_session(3), true),
        (new_session(3).allowing_for_latency(), false),
    ] {
        session
            .submit(Time(NOW.0 - 900 * MS), 1, vec![1], after(100))
            .unwrap();
        register(&mut session, (0, 0), NOW);
        session.on_time(after(1899));
        assert_eq!(session.poll_failed().is_some(), expires);
        session.on_time(after(1900));
        assert_eq!(session.poll_failed().is_some(), !expires);
    }
}
