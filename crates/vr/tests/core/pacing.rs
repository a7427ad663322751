//! A transfer ends although clients write faster than it travels (protocol.md, rule 41).

use std::collections::VecDeque;

use electrode_vr::message::CheckpointChunk;
use electrode_vr::{Config, Digest, Effect, Message, Note, OpNumber, View};

use crate::support::*;

fn settings(index: u8) -> Config {
    let mut config = config(3, index);
    (config.limits.checkpoint_ops, config.limits.checkpoint_bytes) = (8, 4000);
    config.limits.chunk_bytes = 256;
    config
}

/// A primary that backup 1 acknowledges at once, and backup 2 behind a slow link.
struct Loaded {
    primary: Bench,
    behind: Bench,
    requests: u64,
    questions: VecDeque<Message>,
    warnings: Vec<String>,
}

impl Loaded {
    fn new(ops: u64) -> Loaded {
        let mut loaded = Loaded {
            primary: Bench::normal(settings(0)),
            behind: Bench::normal(settings(2)),
            requests: 0,
            questions: VecDeque::new(),
            warnings: Vec::new(),
        };
        assert_eq!(loaded.write(ops), ops);
        loaded
    }

    /// Offers so many writes, one after the other. Returns how many were committed.
    fn write(&mut self, count: u64) -> u64 {
        let before = self.primary.shows().op.0;
        for _ in 0..count {
            if self.primary.shows().op.0 == self.requests {
                self.requests += 1;
                self.primary.request_nth(self.requests, "payload");
            }
            let effects = self.primary.flush();
            self.note(effects);
            let op = self.primary.shows().op.0;
            self.primary.hear(1, prepare_ok(0, op, op));
        }
        self.primary.shows().commit.0 - before
    }

    /// Keeps the warnings, and returns the messages.
    fn note(&mut self, effects: Vec<Effect>) -> Vec<Message> {
        let mut messages = Vec::new();
        for effect in effects {
            match effect {
                Effect::Note(Note::Warning(text)) => self.warnings.push(text),
                Effect::Send { message, .. } => messages.push(message),
                _ => {}
            }
        }
        messages
    }

    fn tell(&mut self, message: Message) {
        let effects = self.behind.hear(0, message);
        let messages = self.note(effects);
        self.questions.extend(messages);
    }

    /// The backup hears a heartbeat, and gets one chunk.
    fn transfer(&mut self) {
        self.tell(commit(0, self.primary.shows().commit.0));
        while let Some(message) = self.questions.pop_front() {
            let effects = self.primary.hear(2, message);
            if let Some(answer) = self.note(effects).pop() {
                return self.tell(answer);
            }
        }
    }
}

#[test]
fn rule_41_a_backup_catches_up_beside_writers_that_outrun_its_link() {
    let mut loaded = Loaded::new(1500);
    let (mut written, mut rounds, mut was_catching_up) = (0, 0, false);
    while !loaded.warnings.iter().any(|it| it.contains("full speed")) {
        loaded.transfer();
        written += loaded.write(20);
        was_catching_up |= loaded.behind.replica.is_catching_up();
        rounds += 1;
        assert!(rounds < 500, "it ends: {:?}", loaded.warnings);
    }
    assert_eq!(
        loaded.warnings[0],
        "writes are slowed until replica 2 has caught up"
    );
    assert!(
        was_catching_up && (rounds..rounds * 10).contains(&written),
        "{written} in {rounds}"
    );
    assert_eq!(
        (loaded.write(20), loaded.primary.shows().reason),
        (20, None)
    );
    (0..20).for_each(|_| loaded.transfer());
    assert_eq!(
        loaded.behind.shows().state_digest,
        loaded.primary.shows().state_digest
    );
    assert!(!loaded.behind.replica.is_catching_up());
}

#[test]
fn rule_41_a_peer_that_falls_silent_holds_writes_up_only_briefly() {
    let mut loaded = Loaded::new(1500);
    (0..3).for_each(|_| loaded.transfer());
    assert!(loaded.write(300) < 300);
    assert!(loaded.primary.shows().reason.unwrap().contains("slowed"));
    loaded.primary.now.0 += 300 * MS;
    assert!((1..300).contains(&loaded.write(300)));
    loaded.primary.now.0 += 600 * MS;
    assert_eq!(
        (loaded.write(300), loaded.primary.shows().reason),
        (300, None)
    );
}

#[test]
fn rule_41_each_attempt_may_be_silent_for_twice_as_long_up_to_a_bound() {
    let mut loaded = Loaded::new(1500);
    for allowed in [800, 1600, 3200, 6400, 6400] {
        (0..6).for_each(|_| loaded.transfer());
        assert!(loaded.write(300) < 300, "{allowed}");
        loaded.primary.now.0 += (allowed - 100) * MS;
        assert!(loaded.write(300) < 300, "{allowed}");
        loaded.primary.now.0 += 200 * MS;
        assert_eq!(loaded.write(300), 300, "{allowed}");
    }
}

/// A backup has all of a checkpoint, whose chunks took so many nanoseconds each. Then it is silent for the usual 800 ms,
/// and so many nanoseconds for each byte. Returns the checkpoint's op too.
fn installing(chunk_ns: u64, byte_ns: u64) -> (Loaded, OpNumber) {
    let mut loaded = Loaded::new(1500);
    while loaded.behind.shows().commit == OpNumber(0) {
        loaded.primary.now.0 += chunk_ns;
        loaded.transfer();
    }
    let bytes = 1500 * (2 + "payload".len() as u64);
    loaded.primary.now.0 += 800 * MS + byte_ns * bytes;
    let op = loaded.behind.shows().commit;
    (loaded, op)
}

#[test]
fn rule_41_writes_wait_longer_for_the_installation_of_a_checkpoint_that_came_slowly() {
    for (chunk_ns, byte_ns, waits) in [
        (0, 5, true),
        (0, 35, false),
        (MS, 35, true),
        (MS, 60, false),
    ] {
        let written = installing(chunk_ns, byte_ns).0.write(1000);
        assert_eq!(written < 1000, waits, "{chunk_ns}, {byte_ns}");
    }
}

#[test]
fn rule_12_the_log_is_kept_while_a_peer_installs_the_checkpoint_also_if_no_write_waits() {
    for (byte_ns, is_kept) in [(35, true), (60, false)] {
        let (mut loaded, op) = installing(0, byte_ns);
        assert_eq!(loaded.write(100), 100);
        assert_eq!(loaded.primary.replica.log_digest_at(op).is_some(), is_kept);
    }
}

#[test]
fn rule_41_a_read_overtakes_the_writes_that_wait() {
    let mut loaded = Loaded::new(1500);
    (0..3).for_each(|_| loaded.transfer());
    assert!(loaded.write(300) < 300);
    let (primary, number) = (&mut loaded.primary, electrode_vr::RequestNumber::READS);
    let op = primary.shows().op.0 + 1;
    primary.now.0 += 10 * MS;
    primary.request(7, number, "?");
    primary.flush();
    let effects = primary.hear(1, prepare_ok(0, op, op));
    assert!(
        matches!(effects[..], [Effect::Reply { request, .. }] if request.0 == number),
        "{effects:?}"
    );
    assert_eq!(loaded.write(1), 0);
}

#[test]
fn rule_41_a_second_checkpoint_comes_from_the_primary() {
    let mut config = settings(2);
    config.limits.from_primary = 0;
    let mut behind = Bench::normal(config);
    let (nonce, _) = asked_state(&behind.hear(0, commit(0, 100)));
    let mut asks_next = |from, op| {
        let chunk = CheckpointChunk {
            view: View(0),
            nonce,
            op: OpNumber(op),
            log_digest: Digest(1),
            digest: Digest(2),
            total: 3 << 20,
            offset: 0,
            bytes: vec![0; 4],
        };
        match behind.hear(from, Message::CheckpointChunk(chunk))[0] {
            Effect::Send { to, .. } => to.0,
            ref other => panic!("{other:?}"),
        }
    };
    let asked = [(0, 90), (1, 90), (1, 95), (0, 96)].map(|(from, op)| asks_next(from, op));
    assert_eq!(asked, [1, 1, 0, 0]);
    let reason = behind.shows().reason.unwrap();
    assert!(
        reason.starts_with("0 of 3 MiB have come from replica 0"),
        "{reason}"
    );
}

#[test]
fn an_old_commit_number_does_not_show_that_a_backup_has_caught_up() {
    let mut loaded = Loaded::new(1500);
    while loaded.behind.shows().commit == OpNumber(0) {
        loaded.transfer();
        loaded.write(5);
    }
    loaded.tell(commit(0, 1));
    assert!(loaded.behind.shows().op < loaded.primary.shows().commit);
    assert!(loaded.behind.replica.is_catching_up());
}
