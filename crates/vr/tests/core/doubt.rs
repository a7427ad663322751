//! A backup's doubt (protocol.md, rule 22): a backup asks the primary's kernel first, and an answer
//! only puts the doubt off.

use electrode_vr::message::{Alive, AliveOk, PreVote, PreVoteOk, Resign};
use electrode_vr::{Effect, Input, LifeSign, Message, Nonce, OpNumber, View};

use crate::group::Group;
use crate::support::*;

fn pre_votes(effects: &[Effect]) -> bool {
    let asks = |effect: &Effect| matches!(effect, Effect::Broadcast(Message::PreVote(_)));
    effects.iter().any(asks)
}

/// The nonce of the question that is among these effects.
fn question(effects: &[Effect]) -> Option<Nonce> {
    effects.iter().find_map(|effect| match effect {
        Effect::Send {
            message: Message::Alive(Alive { nonce, .. }),
            ..
        } => Some(*nonce),
        _ => None,
    })
}

fn alive_ok(view: u64, nonce: Nonce, since: u64) -> Message {
    let view = View(view);
    Message::AliveOk(AliveOk { view, nonce, since })
}

/// Lets time pass until the backup asks the primary's kernel.
fn ask(bench: &mut Bench) -> Nonce {
    for _ in 0..10 {
        bench.now = bench.now.max(bench.replica.deadline());
        let effects = bench.tick();
        assert!(!pre_votes(&effects), "it asks before it doubts");
        if let Some(nonce) = question(&effects) {
            return nonce;
        }
    }
    panic!("it doesn't ask");
}

/// For how long, in ms, a backup puts off its doubt if the kernel answers each question that comes
/// up to then.
fn held(bench: &mut Bench, answers: u64) -> u64 {
    let begun = bench.now;
    loop {
        bench.now = bench.now.max(bench.replica.deadline());
        let since = bench.now.0 - begun.0;
        let effects = bench.tick();
        if pre_votes(&effects) {
            return since / MS;
        }
        if let Some(nonce) = question(&effects)
            && since <= answers * MS
        {
            bench.hear(0, alive_ok(0, nonce, since));
        }
    }
}

#[test]
fn rule_22_a_dead_primary_is_doubted_as_early_as_ever() {
    let waited = held(&mut Bench::normal(config(3, 1)), 0);
    assert!((150..=200).contains(&waited), "{waited} ms");
}

#[test]
fn rule_22_it_asks_twice_by_one_nonce_before_it_doubts() {
    let mut bench = Bench::normal(config(3, 1));
    let nonce = ask(&mut bench);
    bench.now = bench.now.max(bench.replica.deadline());
    assert_eq!(question(&bench.tick()), Some(nonce));
    bench.now = bench.now.max(bench.replica.deadline());
    assert!(pre_votes(&bench.tick()));
}

#[test]
fn rule_22_who_comes_late_asks_before_it_doubts() {
    let mut bench = Bench::normal(config(3, 1));
    let effects = bench.tick_after(210);
    assert!(question(&effects).is_some() && !pre_votes(&effects));
    assert!(!pre_votes(&bench.tick_after(4)));
    assert!(question(&bench.tick_after(1)).is_some());
    assert!(pre_votes(&bench.tick_after(5)));
}

#[test]
fn rule_22_answers_hold_a_doubt_off_for_a_bounded_time() {
    let waited = held(&mut Bench::normal(config(3, 1)), 400);
    assert!((400..=500).contains(&waited), "{waited} ms");
    let waited = held(&mut Bench::normal(config(3, 1)), 60_000);
    assert!(
        (1000..=1250).contains(&waited),
        "a program that answers for ever: {waited} ms"
    );
}

#[test]
fn rule_22_an_answer_holds_back_support_and_is_no_sign_of_life() {
    let mut bench = Bench::normal(config(3, 1));
    let heard = bench.replica.heard_primary_at();
    let nonce = ask(&mut bench);
    bench.now = bench.now.plus(20 * MS);
    let pre_vote = Message::PreVote(PreVote { view: View(1) });
    let support = [send(2, Message::PreVoteOk(PreVoteOk { view: View(1) }))];
    assert_eq!(bench.hear(2, pre_vote.clone()), support);
    assert_eq!(bench.hear(0, alive_ok(0, nonce, 200 * MS)), []);
    assert_eq!(bench.replica.heard_primary_at(), heard);
    assert_eq!(
        bench.hear(2, pre_vote.clone()),
        [],
        "while the answer holds"
    );
    bench.now = bench.now.plus(60 * MS);
    assert_eq!(bench.hear(2, pre_vote), support);
}

/// Found by seed 43455: the StartView of a primary that took up its office again was lost. From then
/// on the backup doubted it without asking.
#[test]
fn rule_22_a_primary_that_is_heard_after_its_resign_is_asked_again() {
    let mut bench = Bench::normal(config(3, 1));
    let (view, op, sign) = (View(0), OpNumber(0), LifeSign(0));
    let resign = Message::Resign(Resign { view, op, sign });
    assert!(pre_votes(&bench.hear(0, resign)));
    bench.hear(0, commit(0, 0));
    ask(&mut bench);
}

#[test]
fn rule_22_only_the_answer_to_the_open_question_counts() {
    let mut bench = Bench::normal(config(3, 1));
    let nonce = ask(&mut bench);
    let doubt = bench.replica.deadline();
    bench.hear(0, alive_ok(0, Nonce(nonce.0 ^ 1), MS));
    bench.hear(0, alive_ok(3, nonce, MS));
    bench.hear(2, alive_ok(0, nonce, MS));
    assert_eq!(bench.replica.deadline(), doubt);
    bench.hear(0, alive_ok(0, nonce, 200 * MS));
    let held = bench.replica.deadline();
    assert!(held > doubt);
    bench.now = bench.now.plus(20 * MS);
    bench.hear(0, alive_ok(0, nonce, 200 * MS));
    assert_eq!(bench.replica.deadline(), held, "a recorded answer");
}

#[test]
fn rule_22_a_primary_that_runs_unheard_hears_a_complaint() {
    let mut bench = Bench::normal(config(3, 1));
    let nonce = ask(&mut bench);
    let complaint = send(0, Message::PreVote(PreVote { view: View(1) }));
    assert_eq!(bench.hear(0, alive_ok(0, nonce, 10 * MS)), [complaint]);
    let nonce = ask(&mut bench);
    assert_eq!(
        bench.hear(0, alive_ok(0, nonce, 100 * MS)),
        [],
        "it starves"
    );
}

#[test]
fn rule_22_user_space_answers_for_a_primary_in_office_alone() {
    let ask = |view| {
        Message::Alive(Alive {
            view: View(view),
            nonce: Nonce(5),
        })
    };
    let mut bench = Bench::normal(config(3, 0));
    bench.hear(1, prepare_ok(0, 0, 0));
    let answer = send(1, alive_ok(0, Nonce(5), 0));
    assert_eq!(bench.hear(1, ask(0)), [answer]);
    assert_eq!(bench.hear(1, ask(3)), [], "another view");
    assert!(bench.replica.is_serving_primary());
    for _ in 0..20 {
        bench.tick_after(25);
    }
    assert!(!bench.replica.is_serving_primary(), "nobody follows it");
    assert_eq!(bench.hear(1, ask(0)), [], "it has stepped down");
    let mut bench = Bench::normal(config(3, 0));
    bench.hear(1, prepare_ok(0, 0, 0));
    bench.step(Input::HandOver);
    assert!(!bench.replica.is_serving_primary());
    assert_eq!(bench.hear(1, ask(0)), [], "it has resigned");
}

#[test]
fn rule_22_who_hears_of_a_resignation_waits_for_no_answer() {
    let mut bench = Bench::normal(config(3, 2));
    let nonce = ask(&mut bench);
    bench.hear(
        0,
        Message::Resign(Resign {
            view: View(0),
            op: bench.shows().op,
            sign: bench.sign,
        }),
    );
    let doubt = bench.replica.deadline();
    bench.hear(0, alive_ok(0, nonce, 100 * MS));
    assert_eq!(bench.replica.deadline(), doubt);
    bench.now = doubt;
    assert!(pre_votes(&bench.tick()));
}

#[test]
fn rule_11_a_backup_that_stood_still_itself_waits_once_more_and_only_once() {
    let mut bench = Bench::normal(config(3, 1));
    bench.hear(0, commit(0, 0));
    assert_eq!(bench.tick_after(1000), [], "it stood still");
    let waited = held(&mut bench, 0);
    assert!((150..=200).contains(&waited), "{waited} ms");
    assert!(question(&bench.tick_after(1000)).is_some(), "always late");
    assert!(question(&bench.tick_after(1000)).is_some());
    assert!(pre_votes(&bench.tick_after(1000)), "and silence");
}

#[test]
fn rule_11_without_a_fast_path_time_outs_learn_from_silences_that_end() {
    let heartbeat = |bench: &mut Bench| bench.hear(0, commit(0, 0));
    let after_a_gap = |fast_path| {
        let mut settings = config(3, 1);
        settings.fast_path = fast_path;
        let mut bench = Bench::normal(settings);
        heartbeat(&mut bench);
        bench.now = bench.now.plus(140 * MS);
        heartbeat(&mut bench);
        bench
    };
    let waited = held(&mut after_a_gap(false), 0);
    assert!(
        (280..=374).contains(&waited),
        "twice the silence: {waited} ms"
    );
    let waited = held(&mut after_a_gap(true), 0);
    assert!(
        (150..=200).contains(&waited),
        "a kernel would answer: {waited} ms"
    );
    // The learned silence is forgotten within ten seconds of regular heartbeats.
    let mut bench = after_a_gap(false);
    for _ in 0..400 {
        bench.now = bench.now.plus(25 * MS);
        heartbeat(&mut bench);
    }
    let waited = held(&mut bench, 0);
    assert!((150..=200).contains(&waited), "{waited} ms");
    // The time-out is never longer than a second, and an outage teaches nothing.
    let mut bench = after_a_gap(false);
    for gap in [250, 450, 800, 990] {
        bench.now = bench.now.plus(gap * MS);
        heartbeat(&mut bench);
    }
    let waited = held(&mut bench, 0);
    assert!((980..=1334).contains(&waited), "{waited} ms");
    let mut bench = after_a_gap(false);
    bench.now = bench.now.plus(5000 * MS);
    heartbeat(&mut bench);
    let waited = held(&mut bench, 0);
    assert!((150..=374).contains(&waited), "{waited} ms");
}

#[test]
fn rule_11_a_primary_that_stood_still_itself_excuses_a_silence_once() {
    let mut bench = Bench::normal(config(3, 0));
    bench.hear(1, prepare_ok(0, 0, 0));
    bench.tick_after(25);
    bench.tick_after(1000);
    assert!(bench.replica.is_serving_primary(), "it stood still");
    for _ in 0..11 {
        bench.tick_after(25);
    }
    assert!(bench.replica.is_serving_primary(), "they have 300 ms");
    bench.tick_after(25);
    assert!(!bench.replica.is_serving_primary());
    let mut bench = Bench::normal(config(3, 0));
    bench.hear(1, prepare_ok(0, 0, 0));
    bench.tick_after(25);
    bench.tick_after(1000);
    bench.tick_after(1000);
    assert!(
        !bench.replica.is_serving_primary(),
        "always late, and silence"
    );
}

#[test]
fn rule_11_a_primary_that_stood_still_denies_the_pre_votes_that_came_meanwhile() {
    let asked_after = |ms: u64| {
        let mut bench = Bench::normal(config(3, 0));
        bench.tick_after(25);
        bench.hear(1, prepare_ok(0, 0, 0));
        bench.tick_after(25);
        bench.now = bench.now.plus(ms * MS);
        let view = View(1);
        let effects = bench.hear(1, Message::PreVote(PreVote { view }));
        let agrees = |effect: &Effect| {
            let Effect::Send { message, .. } = effect else {
                return false;
            };
            matches!(message, Message::PreVoteOk(_))
        };
        effects.iter().any(agrees)
    };
    assert!(
        !asked_after(1000),
        "it didn't hear its backups, but it didn't listen either"
    );
    assert!(!asked_after(10));
}

#[test]
fn rule_11_two_primaries_that_stepped_down_find_each_other() {
    let mut group = Group::of(3);
    group.works();
    group.cut.insert(0);
    group.pass(1000);
    assert_eq!(group.leader(), Some(1), "{}", group.describe());
    group.cut.insert(2);
    group.pass(1000);
    // Each leads a view of its own, and nobody follows them any more.
    assert_eq!(group.leader(), None, "{}", group.describe());
    group.cut.remove(&0);
    group.pass(500);
    group.works();
}
