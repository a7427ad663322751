//! Loads all programs once, and runs them on a corpus of frames in several states of the maps.
//! Kernel, interpreter and rbpf agree on everything ([`crate::shadow`]). Together the frames take
//! every path through the programs that one thread can take. The virtual machines run this on each
//! kernel, where loading a program again takes seconds.
//!
//! `CORPUS_DAMAGED` is the number of damaged frames in each state.

use std::collections::BTreeSet;
use std::mem::offset_of;
use std::time::Duration;

use electrode_fastpath::abi::{OWNER_DIED, Shared, peers};
use electrode_fastpath::counters::Counters;
use electrode_testkit::require_root;
use electrode_vr::message::{Alive, PreVote, PrepareHeld, PrepareOk, ReadProbe};
use electrode_vr::{
    Entry, Epoch, GroupId, Members, Message, Nonce, OpNumber, Prepare, ReplicaId, Standing, Time,
    View,
};
use electrode_wire::slice::cut;
use electrode_wire::{FLAG_BROADCAST, Key};

use crate::alive::question;
use crate::foreign::{Noise, damaged};
use crate::group::{
    ALL, GROUP, Group, KEY, Net, V4, VIEW, encoded, encoded_with, entry, prepare_ok, sign,
};
use crate::read_probe::{probe_of, with_body};

/// The replica that runs the programs: a backup in [`VIEW`], the primary in the next view.
const ME: u8 = 1;
const REPLICAS: u8 = 5;
const DAMAGED: usize = 10;

/// The interval in which one Prepare of an older view passes, and some more.
const STALE: Duration = Duration::from_millis(60);

const STALE_TRIES: usize = 15;

/// Paths that need a second thread, a full ring of 1 MiB, a socket, a neighbour, or a device that
/// refuses. Other tests take them.
const ELSEWHERE: [(&str, &str); 12] = [
    ("delivered", "renewed"),
    ("broadcast", "closed_path"),
    ("alive", "dropped_unanswered"),
    ("read_probe", "dropped_unanswered"),
    ("prepare", "passed_ring_full"),
    ("prepare", "passed_lost_race"),
    ("prepare", "dropped_unanswered"),
    ("prepare_ok", "passed_ring_full"),
    ("prepare_ok", "passed_lost_race"),
    ("broadcast", "cloned"),
    ("broadcast", "clone_failed"),
    ("broadcast", "unfit"),
];

/// A replica, and the paths that its programs have taken.
struct Corpus {
    group: Group,
    noise: Noise,
    taken: BTreeSet<(&'static str, &'static str)>,
    runs: usize,
}

#[test]
fn every_engine_agrees_on_every_way_through_the_programs() {
    if !require_root() {
        return;
    }
    let mut corpus = Corpus {
        group: Group::new(V4, ME, REPLICAS, ALL).followed_in_full(),
        noise: Noise(0xc0de),
        taken: BTreeSet::new(),
        runs: 0,
    };
    corpus.all_frames("before the first arm", VIEW, 0);
    corpus
        .group
        .dataplane
        .host_mut()
        .arm(View(VIEW), false, OpNumber(0));
    corpus.all_frames("a backup with an empty log", VIEW, 0);
    corpus.all_frames("a backup with records in its ring", VIEW, corpus.last());
    corpus.group.drain();
    let last = corpus.last();
    assert!(
        corpus
            .group
            .dataplane
            .host_mut()
            .claim(OpNumber(last), OpNumber(last + 3))
    );
    assert!(!corpus.group.dataplane.host_mut().before_sleep(true));
    corpus.all_frames("a backup that sleeps behind a gap", VIEW, last);
    corpus.group.dataplane.host_mut().after_sleep();
    // The messages without a key are signed with the other key now.
    let other = Some(Key::UNKEYED.0);
    corpus.group.dataplane.host_mut().set_keys(KEY.0, other);
    let last = corpus.last();
    corpus.all_frames("a backup in a group with two keys", VIEW, last);
    corpus.group.dataplane.host_mut().fence();
    corpus.group.drain();
    let last = corpus.last();
    corpus.group.dataplane.host_mut().set_receipts(true);
    corpus
        .group
        .dataplane
        .host_mut()
        .arm(View(VIEW), false, OpNumber(last));
    corpus.all_frames("a backup that gives receipts", VIEW, last);

    corpus.group.dataplane.host_mut().fence();
    corpus.group.drain();
    let last = corpus.last();
    corpus.all_frames("fenced", VIEW, last);
    corpus.group.dataplane.host_mut().set_receipts(false);
    let view = VIEW + 1;
    corpus
        .group
        .dataplane
        .host_mut()
        .arm(View(view), true, OpNumber(last));
    corpus.all_frames("a primary in a group with two keys", view, last);
    corpus.group.dataplane.host_mut().set_keys(KEY.0, None);
    corpus.all_frames("a primary that has proposed nothing", view, last);
    corpus.open(last);
    // A turn in the future counts as one of just now, however late a program runs.
    let turn = Time(i64::MAX as u64);
    corpus.group.dataplane.host_mut().had_turn(Some(turn));
    corpus.all_frames("a primary with open slots", view, last);
    let mut acks = Vec::new();
    corpus
        .group
        .dataplane
        .host_mut()
        .acks(OpNumber(last), &mut acks);
    assert!(!acks.is_empty());
    corpus.open(last + 8);
    corpus.group.dataplane.host_mut().had_turn(Some(Time(1)));
    assert!(!corpus.group.dataplane.host_mut().before_sleep(false));
    corpus.all_frames("a primary that sleeps", view, last + 8);
    corpus.group.dataplane.host_mut().after_sleep();
    corpus.group.drain();
    corpus.group.dataplane.host_mut().fence();
    corpus.group.drain();
    // The last replica has become a learner.
    let mut epoch = Epoch::first(0..REPLICAS);
    epoch.members[usize::from(REPLICAS) - 1].standing = Standing::Learner;
    let addresses: Vec<_> = (0..REPLICAS).map(|of| V4.address(of)).collect();
    let host = corpus.group.dataplane.host_mut();
    host.set_receipts(true);
    host.set_members(Members::of(&epoch, ReplicaId(ME)), peers(&addresses));
    let (view, last) = (view + 1, last + 8);
    corpus
        .group
        .dataplane
        .host_mut()
        .arm(View(view), true, OpNumber(last));
    corpus.all_frames("a primary of a learner, which counts receipts", view, last);
    corpus.group.drain();
    corpus.group.dataplane.host_mut().close_path(ReplicaId(2));
    let probe = corpus.group.net.frame(2, ME, &question(2, view));
    corpus.receive(&probe.bytes());
    let host = corpus.group.dataplane.host_mut();
    host.open_path(ReplicaId(2), Time(u64::MAX));
    let mut image = corpus.group.dataplane.image();
    image.shared[offset_of!(Shared, owner) / 8] |= OWNER_DIED;
    corpus.group.dataplane.restore(&image);
    let dying = corpus.group.net.frame(2, ME, &question(2, view));
    corpus.receive(&dying.bytes());
    let host = corpus.group.dataplane.host_mut();
    host.fence();
    // The four voters take turns, so replica 2 leads the next view.
    host.arm(View(view + 1), false, OpNumber(last));
    let last_probe = encoded(2, &probe_of(view + 1).into());
    corpus.receive(&corpus.group.net.frame(2, ME, &last_probe).bytes());
    corpus.note();

    let all = Counters::NAMES.iter().copied();
    let all: BTreeSet<_> = all
        .filter(|(program, _)| !crate::requests::PROGRAMS.contains(program))
        .collect();
    let missed: Vec<_> = all.difference(&corpus.taken).copied().collect();
    let mut elsewhere = ELSEWHERE.to_vec();
    elsewhere.sort_unstable();
    assert_eq!(missed, elsewhere, "ways that no frame took");
    assert!(corpus.group.is_followed(), "more frames than are compared");
    println!(
        "{} frames, the same in kernel, interpreter and rbpf",
        corpus.runs
    );
}

impl Corpus {
    /// The last op of the kernel's log.
    fn last(&self) -> u64 {
        self.group.tail().1
    }

    /// Opens slots for the eight ops after `last`.
    fn open(&mut self, last: u64) {
        for op in last + 1..=last + 8 {
            self.group.dataplane.host_mut().open_slot(OpNumber(op));
        }
    }

    /// Runs the programs on all frames, made for a log that ends with `last` in `view`.
    fn all_frames(&mut self, state: &str, view: u64, last: u64) {
        // The test's output names the state if a comparison fails.
        println!("{state}");
        let net = self.group.net;
        for (sender, message) in messages(view, last) {
            self.receive(&net.frame(sender, ME, &message).bytes());
        }
        let newest = Message::Prepare(proposal(view, self.last() + 1, &[30, 4]));
        let right = [
            (primary(view), encoded(primary(view), &newest)),
            (2, prepare_ok(2, view, last + 6, last + 6)),
            (2, question(2, view)),
        ];
        for (sender, message) in right {
            for frame in odd_frames(net, sender, &message) {
                self.receive(&frame);
            }
            let right = net.frame(sender, ME, &message);
            for _ in 0..damaged_frames() {
                let frame = damaged(&right, &mut self.noise);
                self.receive(&frame);
            }
        }
        // One Prepare of an older view passes per interval.
        let stale = encoded(0, &Message::Prepare(proposal(view - 5, last + 1, &[3])));
        let stale = net.frame(primary(view - 5), ME, &stale).bytes();
        std::thread::sleep(STALE);
        self.receive(&stale);
        // The next ones are dropped, if they arrive within the interval. On a busy machine that
        // takes some tries.
        for _ in 0..STALE_TRIES {
            let ran = self.group.runner.run("dispatch", &stale);
            ran.expect("the kernel runs it");
            self.receive(&stale);
            self.note();
            if self.taken.contains(&("prepare", "dropped_older_view")) {
                break;
            }
        }
        for frame in sent(net, view, last) {
            self.send(&frame);
        }
        self.note();
    }

    fn receive(&mut self, frame: &[u8]) {
        self.group.run(frame);
        self.runs += 1;
    }

    fn send(&mut self, frame: &[u8]) {
        self.group.send(frame);
        self.runs += 1;
    }

    fn note(&mut self) {
        let moved = self.group.moved();
        self.taken.extend(moved.into_iter().map(|(way, _)| way));
    }
}

fn damaged_frames() -> usize {
    match std::env::var("CORPUS_DAMAGED") {
        Ok(text) => text.parse().expect("CORPUS_DAMAGED: a number"),
        Err(_) => DAMAGED,
    }
}

fn primary(view: u64) -> u8 {
    (view % u64::from(REPLICAS)) as u8
}

fn proposal(view: u64, first: u64, sizes: &[usize]) -> Prepare {
    let entries: Vec<Entry> = (first..)
        .zip(sizes)
        .map(|(op, size)| entry(op, *size))
        .collect();
    Prepare {
        sign: electrode_vr::LifeSign(0),
        view: View(view),
        first: OpNumber(first),
        commit: OpNumber(first - 1),
        entries,
    }
}

/// Messages and their senders: right ones first, then one for each check.
fn messages(view: u64, last: u64) -> Vec<(u8, Vec<u8>)> {
    let leader = primary(view);
    let prepare_of = |view: u64, first: u64, sizes: &[usize]| {
        let sender = primary(view);
        (
            sender,
            encoded(sender, &Message::Prepare(proposal(view, first, sizes))),
        )
    };
    let mut messages = vec![
        // The next op; the same again; a batch; one that overlaps it; an old one; one after a gap;
        // the largest; one that is too large.
        prepare_of(view, last + 1, &[5]),
        prepare_of(view, last + 1, &[5]),
        prepare_of(view, last + 2, &[8, 0, 31, 256]),
        prepare_of(view, last + 4, &[31, 256, 9]),
        prepare_of(view, 1, &[9]),
        prepare_of(view, last + 30, &[9]),
        prepare_of(view, last + 7, &[1368]),
        prepare_of(view, last + 8, &[1400]),
        // More ops than the kernel takes at once; a newer view; a sender that isn't the view's
        // primary.
        prepare_of(view, last + 8, &[0; 65]),
        prepare_of(view + 5, last + 8, &[3]),
        (
            3,
            encoded(3, &Message::Prepare(proposal(view, last + 8, &[3]))),
        ),
        // A Prepare in the primary's name, from another replica's address.
        (
            2,
            encoded(leader, &Message::Prepare(proposal(view, last + 8, &[3]))),
        ),
        (
            leader,
            encoded(leader, &Message::PreVote(PreVote { view: View(view) })),
        ),
        (leader, b"ELCT".to_vec()),
        (leader, Vec::new()),
    ];
    // Messages with another key, and of another group.
    let next = Message::Prepare(proposal(view, last + 8, &[3]));
    let ack = Message::PrepareOk(PrepareOk {
        sign: electrode_vr::LifeSign(0),
        view: View(view),
        op: OpNumber(last + 1),
        last_op: OpNumber(last + 1),
    });
    let ask = Message::Alive(Alive {
        view: View(view),
        nonce: Nonce(last),
    });
    for message in [&next, &ack, &ask] {
        let sender = if matches!(message, Message::Prepare(_)) {
            leader
        } else {
            2
        };
        messages.push((sender, encoded_with(sender, GROUP, &Key::UNKEYED, message)));
        messages.push((sender, encoded_with(sender, GroupId(9), &KEY, message)));
    }
    // Acks of every backup for an open op, a repeated one, and some of replicas that don't exist or
    // aren't backups. Then acks for ops without a slot, and of other views.
    for sender in [0, 2, 2, 3, 4, ME, REPLICAS, 255] {
        messages.push((
            sender.min(REPLICAS),
            prepare_ok(sender, view, last + 1, last + 2),
        ));
    }
    messages.extend([
        (3, prepare_ok(2, view, last + 2, last + 2)),
        (2, prepare_ok(2, view, last + 2, last + 3)),
        (3, prepare_ok(3, view, last + 2, last + 2)),
        (2, prepare_ok(2, view, 0, last)),
        (2, prepare_ok(2, view, last + 100, last + 100)),
        (2, prepare_ok(2, view, last + 3, last + 2)),
        (2, prepare_ok(2, view + 1, last + 3, last + 3)),
        (2, prepare_ok(2, view - 1, last + 3, last + 3)),
    ]);
    // Questions by backups and by replicas that don't exist, in another replica's name, of other
    // views, and with a body.
    for sender in [0, 2, 4, ME, REPLICAS, 255] {
        messages.push((sender.min(REPLICAS), question(sender, view)));
    }
    messages.extend([
        (3, question(2, view)),
        (2, question(2, view + 5)),
        (2, question(2, view - 5)),
        (2, with_body(question(2, view))),
    ]);
    // The primary's read probe, and one for each check.
    let right = Message::ReadProbe(probe_of(view));
    let for_process = ReadProbe {
        bypasses_kernel: true,
        ..probe_of(view)
    };
    messages.extend([
        (leader, encoded(leader, &right)),
        (leader, with_body(encoded(leader, &right))),
        (leader, encoded(leader, &for_process.into())),
        (leader, encoded_with(leader, GroupId(9), &KEY, &right)),
        (leader, encoded(REPLICAS, &right)),
        (3, encoded(leader, &right)),
        (leader, encoded_with(leader, GROUP, &Key::UNKEYED, &right)),
        (leader, encoded(leader, &probe_of(view + 5).into())),
    ]);
    // Receipts of a voter, and of the replica that becomes a learner.
    for sender in [0, REPLICAS - 1] {
        let (op, sign) = (OpNumber(last + 4), electrode_vr::LifeSign(0));
        let receipt = PrepareHeld(PrepareOk {
            sign,
            view: View(view),
            op,
            last_op: op,
        });
        messages.push((sender, encoded(sender, &receipt.into())));
    }
    // An ack for an op from long before, which had no slot.
    messages.push((
        2,
        prepare_ok(2, view, last.saturating_sub(1).max(1), last + 3),
    ));
    // Prepares with a right check and wrong content: a length, a count, padding.
    let (_, right) = prepare_of(view, last + 8, &[3, 5]);
    for (at, value) in [
        (80, 0xff),
        (72, 1),
        (90, 0),
        (right.len() - 1, 7),
        (48, 0xff),
    ] {
        let mut wrong = right.clone();
        wrong[at] ^= value;
        sign(&mut wrong);
        messages.push((leader, wrong));
    }
    messages.extend(slices(view, last + 10).into_iter().map(|one| (leader, one)));
    messages
}

/// Slices of a Prepare with a long op: out of order, damaged, in order, and all of them again.
fn slices(view: u64, op: u64) -> Vec<Vec<u8>> {
    let whole = encoded(
        primary(view),
        &Message::Prepare(proposal(view, op, &[3001])),
    );
    let (mut packet, mut right) = (Vec::new(), Vec::new());
    cut(&whole, &KEY, &mut packet, |slice| {
        right.push(slice.to_vec())
    });
    let mut slices = vec![right[1].clone()];
    // The place (too much left, too little, far ahead), the entry's length, the padding, and the op.
    let last = right.len() - 1;
    let end = right[last].len() - 1;
    for (slice, at, value) in [
        (0, 48, 1),
        (last, 49, 0xff),
        (1, 54, 0xff),
        (0, 96, 1),
        (last, end, 7),
        (0, 46, 1),
    ] {
        let mut wrong = right[slice].clone();
        wrong[at] ^= value;
        sign(&mut wrong);
        slices.push(wrong);
    }
    slices.extend([&right[..], &right[..]].concat());
    slices
}

/// The message in frames that aren't plain datagrams to this replica: with tags, padding,
/// fragments, options, other protocols, other destinations, and truncated.
fn odd_frames(net: Net, sender: u8, message: &[u8]) -> Vec<Vec<u8>> {
    let plain = net.frame(sender, ME, message);
    let bytes = plain.bytes();
    let patched = |patches: &[(usize, u8)]| {
        let mut frame = bytes.clone();
        for (at, value) in patches {
            frame[*at] = *value;
        }
        frame
    };
    let mut frames: Vec<Vec<u8>> = [1, 2]
        .map(|tags| Net { tags, ..net }.frame(sender, ME, message).bytes())
        .into();
    frames.push([&bytes[..], &[0xee; 40]].concat());
    frames.extend([
        // More fragments; a later fragment; options; version 6; TCP; ARP; a shorter datagram; a
        // longer one.
        patched(&[(20, 0x20)]),
        patched(&[(21, 1)]),
        patched(&[(14, 0x46)]),
        patched(&[(14, 0x65)]),
        patched(&[(23, 6)]),
        patched(&[(12, 8), (13, 6)]),
        patched(&[(38, 0), (39, 20)]),
        patched(&[(38, 0xff)]),
        // To another port and to another address.
        patched(&[(37, 1)]),
        patched(&[(33, 99)]),
    ]);
    frames.push(Net { v6: true, tags: 0 }.frame(sender, ME, message).bytes());
    frames.extend([14, 20, 34, 42, 60, 100].map(|length| bytes[..length].to_vec()));
    frames
}

/// Frames that leave this replica, with and without `FLAG_BROADCAST`.
fn sent(net: Net, view: u64, last: u64) -> Vec<Vec<u8>> {
    let plain = encoded(ME, &Message::Prepare(proposal(view, last + 1, &[30, 2])));
    let mut flagged = plain.clone();
    flagged[7] |= FLAG_BROADCAST;
    sign(&mut flagged);
    let mut frames: Vec<Vec<u8>> = [0, 1, 2]
        .map(|tags| Net { tags, ..net }.frame(ME, 2, &flagged).bytes())
        .into();
    frames.push(net.frame(ME, 2, &plain).bytes());
    // To a port that isn't a replica's, from another port, and no valid message.
    let mut elsewhere = net.frame(ME, 2, &flagged);
    elsewhere.to.set_port(9);
    frames.push(elsewhere.bytes());
    let mut other = net.frame(ME, 2, &flagged);
    other.from.set_port(9);
    frames.push(other.bytes());
    frames.push(net.frame(ME, 2, b"ELCTnonsense").bytes());
    frames
}
