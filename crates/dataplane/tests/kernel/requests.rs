//! `order`, `confirm` and `lookup`: what they send is what user space would send, and what they pass
//! changes nothing (R8, R13 to R17). They are loaded once, since that takes seconds in a virtual machine.

use std::collections::BTreeSet;
use std::mem::offset_of;

use bpf_asm::builder::{TC_ACT_REDIRECT, TC_ACT_UNSPEC};
use electrode_dataplane::Image;
use electrode_fastpath::abi::delegation::{Admitted, Grant, client_index};
use electrode_fastpath::abi::{OWNER_DIED, Peer, Shared, TARGET_RESOLVED, Target, peers};
use electrode_fastpath::counters::Counters;
use electrode_testkit::require_root;
use electrode_vr::{
    ClientId, Entry, GroupId, LifeSign, Members, Message, OpNumber, Prepare, ReplicaId, Reply,
    RequestNumber, Token, UnixTime, View,
};
use electrode_wire::{
    CLIENT, Cookie, Envelope, FLAG_BROADCAST, FLAG_KERNEL, Key, Question, ReplyRef, check,
    encode_message, encode_reply, encode_request,
};

use crate::foreign::{Noise, damaged};
use crate::frame::Frame;
use crate::group::{GROUP, Group, KEY, NETS, VIEW, XDP_DROP, XDP_PASS, XDP_TX, prepare_ok};

pub(crate) const PROGRAMS: [&str; 3] = ["order", "confirm", "lookup"];

/// Paths that need a second thread, which `electrode-fastpath`'s search has, or a helper that fails.
const ELSEWHERE: [(&str, &str); 5] = [
    ("confirm", "dropped_unanswered"),
    ("lookup", "dropped_unanswered"),
    ("lookup", "passed_no_room"),
    ("order", "dropped_unsent"),
    ("order", "passed_lost_race"),
];

/// The client's host, by the numbers of replicas.
const HOST: u8 = 9;
const CLIENT_KEY: Key = Key(*b"a client's  key.");
const SESSION: u64 = 0x51;
const READER: u64 = RequestNumber::READS + 0x52;
const LONGEST_OP: usize = 1128;
/// The time of every op: the grant's clock starts in the future.
const TIME: u64 = 0x1_2345_6789;

/// The fields of a request.
#[derive(Clone)]
struct Request {
    envelope: Envelope,
    question: Question,
    cookie: u64,
    key: Key,
    host: u8,
    op: Vec<u8>,
}

/// A change of a request or of a grant, and the counter that it leads to.
type Change<T> = (fn(&mut T), &'static str);

const STRANGERS: [Change<Request>; 6] = [
    (|it| it.question.client.0 += 64, "passed_unknown_client"),
    (|it| it.question.token.0 += 1, "passed_unknown_client"),
    (|it| it.cookie += 1, "passed_unknown_client"),
    (|it| it.envelope.epoch += 1, "passed_unknown_client"),
    (|it| it.host += 1, "passed_unknown_client"),
    (|it| it.key = Key::UNKEYED, "passed_bad_check"),
];

struct Primary {
    group: Group,
    /// The log's last op, which is also the number of the session's last request.
    last: u64,
    taken: BTreeSet<(&'static str, &'static str)>,
}

#[test]
fn every_engine_orders_confirms_and_looks_up_alike() {
    if !require_root() {
        return;
    }
    let mut primary = Primary {
        group: Group::for_requests(),
        last: 0,
        taken: BTreeSet::new(),
    };
    for (index, net) in NETS.into_iter().enumerate() {
        primary.group.net = net;
        primary.arm();
        primary.writes();
        primary.reads();
        if index < 2 {
            primary.refused_writes();
            primary.refused_reads();
            primary.damaged_frames();
        }
    }
    assert!(primary.group.is_followed());
    primary.fills_the_ring();
    let all = Counters::NAMES.iter().copied();
    let all: BTreeSet<_> = all
        .filter(|(program, _)| PROGRAMS.contains(program))
        .collect();
    let missed: Vec<_> = all.difference(&primary.taken).copied().collect();
    assert_eq!(missed, ELSEWHERE, "ways that no frame took");
}

/// For each kind of frame: a primary's maps, a write that `order` takes, and a read that `lookup` answers.
pub(crate) fn samples() -> [(Image, Frame, Frame); NETS.len()] {
    let mut primary = Primary {
        group: Group::for_requests(),
        last: 0,
        taken: BTreeSet::new(),
    };
    NETS.map(|net| {
        primary.group.net = net;
        primary.arm();
        primary.delegate(&[(&op(9), b"result")], |_| {});
        let [write, read] =
            [SESSION, READER].map(|client| primary.frame(&primary.request(client, &op(9))));
        (primary.group.dataplane.image(), write, read)
    })
}

fn op(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (0xa1 + 7 * at) as u8).collect()
}

impl Primary {
    fn arm(&mut self) {
        let addresses = [0, 1, 2].map(|of| self.group.net.address(of));
        let dataplane = &mut self.group.dataplane;
        dataplane.host_mut().recall();
        dataplane.host_mut().fence();
        dataplane
            .host_mut()
            .set_members(Members::new(3, ReplicaId(0)), peers(&addresses));
        dataplane
            .host_mut()
            .arm(View(VIEW), true, OpNumber(self.last));
        let (peer, mut image) = (Peer::from(addresses[1]), dataplane.image());
        let mac = u64::from_le_bytes([0x02, 0xaa, 0xbb, 0xcc, 0xdd, 1, 0, 0]) | TARGET_RESOLVED;
        let port = u64::from(peer.port) | u64::from(peer.family) << 32;
        let words = size_of::<Target>() / 8;
        image.targets[words..2 * words].copy_from_slice(&[
            mac,
            peer.address[0],
            peer.address[1],
            port,
        ]);
        dataplane.restore(&image);
    }

    /// Opens a delegation, in which these reads have these results.
    fn delegate(&mut self, cached: &[(&[u8], &[u8])], change: fn(&mut Grant)) {
        let peer = self.group.net.address(HOST).into();
        let host = self.group.dataplane.host_mut();
        host.recall();
        let (key, _) = CLIENT_KEY.0.as_chunks();
        let key = [key[0], key[1]].map(u64::from_le_bytes);
        for client in [SESSION, READER] {
            let next = self.last + 1;
            let entry = Admitted {
                client,
                token: 3,
                cookie: 4,
                next,
                key,
                key_id: 5,
                peer,
            };
            host.admit(client_index(client), &entry);
        }
        for (read, result) in cached {
            let mut body = [0; 256];
            assert!(host.cache(
                1,
                read,
                ReplyRef::Done(result).encode_into(&mut body).unwrap()
            ));
        }
        let mut grant = Grant {
            last_op: self.last,
            ops: 4096,
            op_bytes: LONGEST_OP as u64,
            mask: 0xff,
            pattern: 0xa1,
            until: u64::MAX,
            lease_until: u64::MAX,
            version: 1,
            sign: 6,
            shift: 1000,
            least_ms: 0,
            clock_ms: TIME,
            clock_at: i64::MAX as u64,
            carrier: 1,
            epoch: 0,
        };
        change(&mut grant);
        host.delegate(&grant);
    }

    fn request(&self, client: u64, op: &[u8]) -> Request {
        let request = RequestNumber((client & RequestNumber::READS) + self.last + 1);
        Request {
            envelope: Envelope {
                group: GroupId(0),
                epoch: 5,
                sender: CLIENT,
                flags: FLAG_KERNEL,
            },
            question: Question {
                client: ClientId(client),
                token: Token(3),
                request,
            },
            cookie: 4,
            key: CLIENT_KEY,
            host: HOST,
            op: op.to_vec(),
        }
    }

    fn frame(&self, request: &Request) -> Frame {
        let mut bytes = Vec::new();
        encode_request(
            &request.envelope,
            request.question,
            Cookie(request.cookie),
            &request.op,
            &mut bytes,
        );
        let check = check(&request.key, &bytes);
        bytes[8..16].copy_from_slice(&check.to_le_bytes());
        self.group.net.frame(request.host, 0, &bytes)
    }

    /// The frame with which user space would reply.
    fn reply(&self, request: &Request, reply: &Reply) -> Frame {
        let envelope = Envelope {
            group: GROUP,
            epoch: 0,
            sender: 0,
            flags: 0,
        };
        let mut bytes = Vec::new();
        encode_reply(
            &envelope,
            &CLIENT_KEY,
            View(VIEW),
            request.question,
            reply,
            &mut bytes,
        );
        self.group.net.frame(0, HOST, &bytes)
    }

    /// The counters of the three programs that have moved.
    fn moved(&mut self) -> Vec<&'static str> {
        let moved = self.group.moved().into_iter().map(|(name, _)| name);
        let moved: Vec<_> = moved
            .filter(|(program, _)| PROGRAMS.contains(program))
            .collect();
        self.taken.extend(&moved);
        moved.into_iter().map(|(_, name)| name).collect()
    }

    /// Asserts that a request is passed as it came, and changes nothing but these counters.
    #[track_caller]
    fn passes(&mut self, request: &Request, counters: &[&str]) {
        let (frame, before) = (self.frame(request).bytes(), self.group.dataplane.image());
        assert_eq!(
            self.group.run(&frame),
            (XDP_PASS, frame.clone()),
            "{counters:?}"
        );
        assert_eq!(
            self.group.order(&frame),
            (TC_ACT_UNSPEC, frame),
            "{counters:?}"
        );
        assert!(
            self.group.dataplane.image() == before,
            "{counters:?}: the maps"
        );
        assert_eq!(self.moved(), counters);
    }

    fn acknowledge(&mut self, from: u8) -> (u32, Vec<u8>) {
        self.group
            .receive(from, &prepare_ok(from, VIEW, self.last, self.last))
    }

    fn writes(&mut self) {
        self.delegate(&[], |_| {});
        for bytes in [1, 7, 8, 9, 64, 1001, LONGEST_OP] {
            let request = self.request(SESSION, &op(bytes));
            let (verdict, sent) = self.group.order(&self.frame(&request).bytes());
            assert_eq!((verdict, self.moved()), (TC_ACT_REDIRECT, vec!["ordered"]));
            let entry = Entry {
                client: request.question.client,
                request: request.question.request,
                time: UnixTime(TIME),
                op: op(bytes).into(),
            };
            let prepare = Message::Prepare(Prepare {
                sign: LifeSign(6),
                view: View(VIEW),
                first: OpNumber(self.last + 1),
                commit: OpNumber(self.last),
                entries: vec![entry],
            });
            let envelope = Envelope {
                group: GROUP,
                epoch: 0,
                sender: 0,
                flags: FLAG_BROADCAST,
            };
            let mut expected = Vec::new();
            encode_message(&envelope, &KEY, &prepare, &mut expected);
            assert_eq!(Frame::parse(&sent), self.group.net.frame(0, 1, &expected));
            assert_eq!(self.group.drain(), [expected]);
            self.last += 1;

            self.passes(&self.request(SESSION, &op(8)), &["passed_not_delegated"]);
            let (verdict, reply) = self.acknowledge(2);
            assert_eq!((verdict, self.moved()), (XDP_TX, vec!["answered"]));
            let committed = Reply::Committed(OpNumber(self.last + 1000));
            assert_eq!(Frame::parse(&reply), self.reply(&request, &committed));
            assert_eq!((self.acknowledge(1).0, self.moved()), (XDP_DROP, vec![]));
            self.passes(&request, &["passed_other_number"]);
        }
    }

    fn refused_writes(&mut self) {
        self.delegate(&[], |_| {});
        let own: [Change<Request>; 4] = [
            (|it| it.question.request.0 += 1, "passed_other_number"),
            (|it| it.op.clear(), "passed_no_credit"),
            (|it| it.op[0] += 1, "passed_no_credit"),
            (|it| it.op = op(LONGEST_OP + 1), "passed_no_credit"),
        ];
        let right = self.request(SESSION, &op(20));
        for (change, counter) in STRANGERS.into_iter().chain(own) {
            let mut request = right.clone();
            change(&mut request);
            self.passes(&request, &[counter]);
        }
        for envelope in [
            Envelope {
                flags: 0,
                ..right.envelope
            },
            Envelope {
                group: GroupId(1),
                ..right.envelope
            },
        ] {
            self.passes(
                &Request {
                    envelope,
                    ..right.clone()
                },
                &[],
            );
        }
        let grants: [Change<Grant>; 3] = [
            (|it| it.ops = 0, "passed_no_credit"),
            (|it| it.until = 0, "passed_stalled"),
            (|it| it.carrier = 2, "passed_no_route"),
        ];
        for (change, counter) in grants {
            self.delegate(&[], change);
            self.passes(&right, &[counter]);
        }
        self.delegate(&[], |_| {});
        self.passes_while_dying_and_recalled(&right, "passed_stalled");
    }

    fn passes_while_dying_and_recalled(&mut self, request: &Request, counter: &str) {
        let alive = self.group.dataplane.image();
        let mut dying = alive.clone();
        dying.shared[offset_of!(Shared, owner) / 8] |= OWNER_DIED;
        self.group.dataplane.restore(&dying);
        self.passes(request, &[counter]);
        self.group.dataplane.restore(&alive);
        self.group.dataplane.host_mut().recall();
        self.passes(request, &["passed_not_delegated"]);
    }

    fn reads(&mut self) {
        for (read, result) in [(0, 9), (1, 0), (7, 1), (8, 8), (9, 31), (63, 250), (64, 2)] {
            let (request, result) = (self.request(READER, &op(read)), op(result));
            self.delegate(&[(&request.op, &result)], |_| {});
            let (verdict, reply) = self.group.run(&self.frame(&request).bytes());
            assert_eq!((verdict, self.moved()), (XDP_TX, vec!["answered"]));
            assert_eq!(
                Frame::parse(&reply),
                self.reply(&request, &Reply::Done(result.into()))
            );
        }
    }

    fn refused_reads(&mut self) {
        let right = self.request(READER, &op(20));
        self.delegate(&[(&right.op, b"result")], |_| {});
        let own: [Change<Request>; 3] = [
            (|it| it.op[19] += 1, "passed_miss"),
            (|it| it.op.push(0), "passed_miss"),
            (|it| it.op = op(65), "passed_miss"),
        ];
        for (change, counter) in STRANGERS.into_iter().chain(own) {
            let mut request = right.clone();
            change(&mut request);
            self.passes(&request, &[counter]);
        }
        let grants: [Change<Grant>; 2] = [
            (|it| it.version = 2, "passed_miss"),
            (|it| it.lease_until = 0, "passed_no_lease"),
        ];
        for (change, counter) in grants {
            self.delegate(&[], change);
            self.passes(&right, &[counter]);
        }
        self.delegate(&[], |_| {});
        self.passes_while_dying_and_recalled(&right, "passed_no_lease");
        self.delegate(&[], |_| {});
        self.write(8);
        self.group.drain();
        self.moved();
        self.passes(&right, &["passed_not_delegated"]);
    }

    /// Lets the kernel order and confirm an op. Returns whether it did.
    fn write(&mut self, bytes: usize) -> bool {
        let frame = self.frame(&self.request(SESSION, &op(bytes))).bytes();
        let is_ordered = self.group.order(&frame).0 == TC_ACT_REDIRECT;
        self.last += u64::from(is_ordered);
        is_ordered && self.acknowledge(1).0 == XDP_TX
    }

    /// A frame whose message is damaged is passed as it came.
    fn damaged_frames(&mut self) {
        let mut noise = Noise(0xde1e);
        for client in [SESSION, READER].repeat(25) {
            self.delegate(&[(&op(20), b"result")], |_| {});
            let right = self.frame(&self.request(client, &op(20)));
            let frame = damaged(&right, &mut noise);
            if frame.len() < right.payload_offset() {
                // The kernel makes no socket buffer of less than its headers.
                continue;
            }
            let before = self.group.dataplane.image();
            let (xdp, tc) = (self.group.run(&frame), self.group.order(&frame));
            if frame
                .windows(right.payload.len())
                .all(|part| part != right.payload)
            {
                assert_eq!(
                    [xdp, tc],
                    [(XDP_PASS, frame.clone()), (TC_ACT_UNSPEC, frame)]
                );
                assert!(self.group.dataplane.image() == before, "the maps");
            }
            self.last += self.group.drain().len() as u64;
        }
        self.moved();
    }

    fn fills_the_ring(&mut self) {
        self.group.unfollow();
        self.delegate(&[], |_| {});
        while self.write(LONGEST_OP) {}
        assert_eq!(self.moved(), ["ordered", "passed_ring_full", "answered"]);
        let progress = self.group.dataplane.host_mut().progress();
        assert_eq!(
            (self.group.drain().len() as u64, progress.busy),
            (progress.ordered, false)
        );
        assert!(self.write(LONGEST_OP));
    }
}
