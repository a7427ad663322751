//! The state of a group is read while it works (docs/operating/maintenance.md, "Backups"), and a new group begins
//! with it (protocol.md, rule 4).

use std::sync::Arc;

use electrode_vr::{
    Durability, Effect, GroupReply, LogReply, Nonce, OpNumber, Replica, Start, Status,
    StoredCheckpoint, Time, Wish, Write,
};

use crate::group::Group;
use crate::support::*;

const READER: Nonce = Nonce(5);

fn keeps(reader: Nonce, from: u64) -> Wish {
    let from = OpNumber(from);
    Wish::Checkpoint { reader, from }
}

fn piece_at(offset: u64) -> Wish {
    Wish::Piece {
        reader: READER,
        offset,
        count: 16,
        of: None,
    }
}

/// Reads the whole checkpoint that is kept for [`READER`], with `between` after each piece.
fn read(group: &mut Group, mut between: impl FnMut(&mut Group)) -> StoredCheckpoint {
    let Some(GroupReply::Checkpoint(shown)) = group.wish(keeps(READER, 0)) else {
        panic!("no checkpoint");
    };
    let mut content = Vec::new();
    loop {
        let offset = content.len() as u64;
        match group.wish(piece_at(offset)) {
            Some(GroupReply::Piece(piece)) if piece.is_empty() => break,
            Some(GroupReply::Piece(piece)) => content.extend(piece),
            other => panic!("{other:?}"),
        }
        between(group);
    }
    assert_eq!(content.len() as u64, shown.length);
    StoredCheckpoint {
        op: shown.op,
        log_digest: shown.log_digest,
        digest: shown.digest,
        content: Arc::new(content),
    }
}

/// A new replica of three; `None`: without a saved state.
fn new(index: u8, saved: Option<&StoredCheckpoint>, durability: Durability) -> Bench {
    let config = electrode_vr::Config {
        durability,
        ..config(3, index)
    };
    let mut bench = Bench::unstarted(config.clone(), Start::New);
    if let Some(saved) = saved {
        let (now, entropy) = (Time(1000 * MS), Nonce(u64::from(index)));
        let machine = Tape::default();
        let begun = Replica::begin_with(config, Start::New, saved, machine.wrapped(), now, entropy);
        bench.replica = begun.unwrap();
    }
    bench
}

fn group_of(members: [Option<&StoredCheckpoint>; 3]) -> Group {
    let mut group = Group::of(0);
    for (index, saved) in (0..).zip(members) {
        group
            .up
            .insert(index, new(index, saved, Durability::Memory));
    }
    group
}

#[test]
fn a_checkpoint_is_read_while_ops_go_on_and_by_one_reader_at_a_time() {
    let mut group = Group::of(3);
    group.works();
    let then = group.up[&0].shows();
    let saved = read(&mut group, Group::works);
    assert_eq!((saved.op, saved.log_digest), (then.commit, then.log_digest));
    assert!(group.up[&0].shows().commit > saved.op, "ops went on");
    let other = group.wish(keeps(Nonce(6), 0));
    assert!(matches!(other, Some(GroupReply::NotYet(_))), "{other:?}");
    // The reader says nothing any more.
    group.pass(10_001);
    let over = group.wish(piece_at(0));
    assert!(matches!(over, Some(GroupReply::Refused(_))), "{over:?}");
    let next = group.wish(keeps(Nonce(6), 0));
    assert!(matches!(next, Some(GroupReply::Checkpoint(_))), "{next:?}");
}

#[test]
fn a_late_copy_of_a_readers_first_request_gives_it_no_bytes_of_another_checkpoint() {
    let mut group = Group::of(3);
    group.works();
    let Some(GroupReply::Checkpoint(shown)) = group.wish(keeps(READER, 0)) else {
        panic!("no checkpoint");
    };
    let next = Wish::Piece {
        reader: READER,
        offset: 0,
        count: 16,
        of: Some(shown.digest),
    };
    assert!(
        next.encode().starts_with(&piece_at(0).encode()),
        "earlier releases read it"
    );
    assert!(matches!(
        group.wish(next.clone()),
        Some(GroupReply::Piece(_))
    ));
    // The replica drops the checkpoint, as it does at a repair or a restart.
    group.pass(10_001);
    group.works();
    group.wish(keeps(READER, 0));
    assert!(matches!(group.wish(next), Some(GroupReply::Refused(_))));
}

#[test]
fn rule_30_a_silent_reader_is_forgotten_by_replicas_that_wait_for_nothing() {
    for replica in [0, 1] {
        let mut group = Group::of(3);
        let kept = group.wish_at(replica, keeps(READER, 0));
        assert!(matches!(kept, Some(GroupReply::Checkpoint(_))), "{kept:?}");
        group.pass_under_load(11_001);
        let over = group.wish_at(replica, piece_at(0));
        assert!(matches!(over, Some(GroupReply::Refused(_))), "{over:?}");
    }
}

#[test]
fn a_replica_that_lacks_ops_is_not_read() {
    let mut group = Group::of(3);
    group.works();
    let commit = group.up[&0].shows().commit;
    let behind = group.wish(keeps(READER, commit.0 + 1));
    assert!(matches!(behind, Some(GroupReply::NotYet(_))), "{behind:?}");
    let there = group.wish(keeps(READER, commit.0));
    assert!(
        matches!(there, Some(GroupReply::Checkpoint(_))),
        "{there:?}"
    );
}

#[test]
fn rule_4_a_group_begins_with_a_saved_state_that_all_have() {
    let mut old = Group::of(3);
    old.works();
    old.works();
    let saved = read(&mut old, |_| ());
    let mut group = group_of([Some(&saved); 3]);
    group.pass(200);
    let old = old.up[&0].shows();
    for bench in group.up.values() {
        let now = bench.shows();
        assert_eq!(now.status, Status::Normal, "{}", group.describe());
        assert_eq!((now.commit, now.log_digest), (old.commit, old.log_digest));
        assert_eq!(now.state_digest, old.state_digest);
    }
    // A client may have gone on in the old group, so no session is taken over.
    assert_eq!(group.up[&0].shows().sessions, 0);
    let request = group.up.get_mut(&0).unwrap().request(1, 3, "op");
    let refused = answer(1, 3, 0, electrode_vr::Reply::NoSession);
    assert_eq!(request, [refused]);
}

#[test]
fn rule_4_a_replica_without_the_saved_state_is_no_part_of_the_group() {
    let mut old = Group::of(3);
    old.works();
    let saved = read(&mut old, |_| ());
    for lacks in 0..3 {
        let has = |index| (index != lacks).then_some(&saved);
        let mut group = group_of([has(0), has(1), has(2)]);
        group.pass(2000);
        let up: Vec<u8> = group.up.keys().copied().collect();
        assert_eq!(up.len(), 2, "it is unfit: {}", group.describe());
        assert!(!up.contains(&u8::try_from(lacks).unwrap()));
        let waits = |bench: &Bench| bench.shows().status == Status::Starting;
        assert!(group.up.values().all(waits), "{}", group.describe());
    }
}

#[test]
fn rule_4_a_saved_state_is_not_dropped_for_a_group_that_works() {
    let mut group = group_of([None; 3]);
    group.pass(200);
    group.works();
    let saved = read(&mut group, |_| ());
    let mut bench = new(2, Some(&saved), Durability::Memory);
    bench.now = group.up[&0].now;
    group.up.insert(2, bench);
    group.pass(3000);
    let stays = group.up[&2].shows();
    assert_eq!(stays.status, Status::Starting);
    let reason = stays.reason.unwrap();
    assert!(reason.contains("saved state"), "{reason}");
}

#[test]
fn on_disk_the_saved_state_comes_before_the_log_and_the_promise() {
    let mut old = Group::of(3);
    old.works();
    let saved = read(&mut old, |_| ());
    let config = electrode_vr::Config {
        durability: Durability::Disk,
        ..config(1, 0)
    };
    let (now, machine) = (Time(1000 * MS), Tape::default());
    let begun = Replica::begin_with(config, Start::New, &saved, machine.wrapped(), now, Nonce(1));
    let mut bench = new(0, None, Durability::Disk);
    bench.replica = begun.unwrap();
    let effects = bench.tick();
    let place = |wanted: fn(&Effect) -> bool| effects.iter().position(wanted).unwrap();
    let installed = place(|it| matches!(it, Effect::Write(Write::Installed(_))));
    let entered =
        place(|it| matches!(it, Effect::Write(Write::Enter { after, .. }) if after.0 > 0));
    let promised = place(|it| matches!(it, Effect::Persist(_)));
    assert!(installed < entered && entered < promised, "{effects:?}");
    assert_eq!(bench.shows().commit, saved.op);
}

#[test]
fn a_state_of_another_kind_is_refused() {
    let saved = StoredCheckpoint {
        op: OpNumber(3),
        log_digest: electrode_vr::Digest(1),
        digest: electrode_vr::Digest(2),
        content: Arc::new(b"nothing of the kind".to_vec()),
    };
    let (config, now) = (config(3, 0), Time(0));
    let begun = Replica::begin_with(
        config,
        Start::New,
        &saved,
        Tape::default().wrapped(),
        now,
        Nonce(1),
    );
    assert!(begun.is_err());
}

/// Replica 1's reply to a reader whose copy ends at this op.
fn log_after(group: &mut Group, op: OpNumber) -> LogReply {
    let (reader, durable, after) = (READER, op, Some(op));
    match group.wish_at(
        1,
        Wish::Log {
            reader,
            durable,
            after,
        },
    ) {
        Some(GroupReply::Log(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_log_is_kept_for_a_reader_within_a_bound_and_for_a_while() {
    let mut group = Group::with((0..3).map(|index| {
        let mut small = config(3, index);
        (small.limits.checkpoint_ops, small.limits.batch_ops) = (4, 1);
        Bench::unstarted(small, Start::Bootstrap(GROUP))
    }));
    group.works();
    let start = log_after(&mut group, OpNumber(0)).commit;
    (0..100).for_each(|_| group.works());
    let reply = log_after(&mut group, start.op);
    let chunk = reply.chunk.unwrap();
    assert_eq!(
        (chunk.after, chunk.end, reply.primary_op),
        (start, reply.commit, None)
    );
    assert_eq!(
        chunk.entries().unwrap().len() as u64,
        chunk.end.op.0 - start.op.0
    );
    // 64 checkpoint intervals are kept.
    (0..300).for_each(|_| group.works());
    let reply = log_after(&mut group, start.op);
    assert!(reply.chunk.is_none() && (256..=260).contains(&(reply.commit.op.0 - reply.base.0)));
    group.pass(60_001);
    (0..8).for_each(|_| group.works());
    let reply = log_after(&mut group, start.op);
    assert!(reply.commit.op.0 - reply.base.0 <= 8, "{reply:?}");
}
