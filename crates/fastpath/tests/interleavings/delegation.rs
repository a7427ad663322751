//! Searches all interleavings of two programs with a user space that recalls a delegation and opens the
//! next one (docs/internals/fast-path.md, R12 to R17). The programs are the shipped bytecode.
//!
//! A step is one access to a word that another thread writes. A thread's state follows from the values
//! that it has read, so the search visits each state once. It reaches a state by running again from the
//! start.

use std::cell::RefCell;
use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::offset_of;
use std::rc::Rc;

use bpf_asm::builder::TC_ACT_REDIRECT;
use bpf_asm::harness::Harness;
use bpf_asm::interpreter::{Access, Machine, Progress as Reached, Run, SkbInput, XdpInput};
use electrode_fastpath::abi::delegation::{
    Admitted, Delegated, Grant, LastOrdered, OPEN, client_index,
};
use electrode_fastpath::abi::{Block, PEERS, RecordHeader, TARGET_RESOLVED, Target};
use electrode_fastpath::host::{Host, Identity, Memory, Progress, Word};
use electrode_fastpath::programs::{IngressHook, NAMES, Programs, Requests, build_interpreted};
use electrode_vr::message::PrepareOk;
use electrode_vr::{
    ClientId, GroupId, LifeSign, Members, Message, OpNumber, ReplicaId, Reply, RequestNumber, Token,
};
use electrode_wire::{
    CLIENT, Cookie, Envelope, FLAG_KERNEL, Key, Packet, Question, ReplyRef, check, decode_reply_by,
    encode_message, encode_request, read_verified,
};
use zerocopy::IntoBytes;

use super::{GROUP, KEY, Maps, VIEW, XDP_TX, framed_between, peer};

/// The log's last op when the first delegation begins.
const BASE: u64 = 10;
/// Two sessions and a reader. The second delegation has another client in the place of `B`.
const A: u64 = 1;
const B: u64 = 2;
const READER: u64 = RequestNumber::READS + 3;
const READ: &[u8] = b"read";
/// The read's result in each delegation. They differ in two words.
const RESULTS: [&[u8]; 2] = [b"old  old", b"new  new"];
/// The headers in front of a message.
const FRONT: usize = 42;
const RINGBUF_OUTPUT: u32 = 130;

/// A packet for the primary.
#[derive(Clone, Copy, Debug)]
enum Arrival {
    /// A client's write with this number.
    Write(u64, u64),
    Read,
    /// A backup's ack of the first op after [`BASE`].
    Ack(u8),
}

/// Memory whose stores wait until the search takes them, one at a time.
#[derive(Clone)]
struct Deferred(Maps, Rc<RefCell<VecDeque<(Word, u64)>>>);

impl Memory for Deferred {
    fn load(&self, word: Word) -> u64 {
        self.0.load(word)
    }

    fn store(&self, word: Word, value: u64) {
        if self.load(word) != value {
            self.1.borrow_mut().push_back((word, value));
        }
    }

    fn fetch_add(&self, word: Word, value: u64) -> u64 {
        self.0.fetch_add(word, value)
    }

    fn compare_exchange(&self, word: Word, expected: u64, new: u64) -> u64 {
        self.0.compare_exchange(word, expected, new)
    }

    fn write_block(&self, which: usize, block: &Block) {
        self.0.write_block(which, block);
    }

    fn ring_has_record(&self) -> bool {
        self.0.ring_has_record()
    }
}

impl Deferred {
    fn take_one(&self) -> Option<Word> {
        let (word, value) = self.1.borrow_mut().pop_front()?;
        self.0.store(word, value);
        Some(word)
    }

    fn take_all(&self) -> Vec<Word> {
        std::iter::from_fn(|| self.take_one()).collect()
    }
}

fn key_of(client: u64) -> Key {
    Key([client as u8; 16])
}

fn admitted(client: u64, next: u64) -> Admitted {
    Admitted {
        client,
        token: 7,
        cookie: 8,
        next,
        key: [u64::from_le_bytes([client as u8; 8]); 2],
        key_id: 0,
        peer: peer(9),
    }
}

fn frame(arrival: Arrival) -> Vec<u8> {
    let mut bytes = Vec::new();
    let envelope = |group, sender, flags| Envelope {
        group,
        epoch: 0,
        sender,
        flags,
    };
    let (client, request, op) = match arrival {
        Arrival::Write(client, request) => (client, request, &b"write"[..]),
        Arrival::Read => (READER, RequestNumber::READS, READ),
        Arrival::Ack(from) => {
            let op = OpNumber(BASE + 1);
            let ack = PrepareOk {
                sign: LifeSign(0),
                view: VIEW,
                op,
                last_op: op,
            };
            encode_message(
                &envelope(GROUP, from, 0),
                &KEY,
                &Message::PrepareOk(ack),
                &mut bytes,
            );
            return framed_between(from, 0, &bytes);
        }
    };
    let question = Question {
        client: ClientId(client),
        token: Token(7),
        request: RequestNumber(request),
    };
    encode_request(
        &envelope(GroupId(0), CLIENT, FLAG_KERNEL),
        question,
        Cookie(8),
        op,
        &mut bytes,
    );
    let check = check(&key_of(client), &bytes);
    bytes[8..16].copy_from_slice(&check.to_le_bytes());
    framed_between(9, 0, &bytes)
}

/// User space opens the first or the second delegation.
fn delegate(host: &mut Host<Deferred>, second: bool, last_op: u64) {
    // Between the two, user space has ordered the first request of `A` if the kernel hadn't.
    let next = 1 + u64::from(second);
    let other = if second { B + 64 } else { B };
    for client in [admitted(A, next), admitted(other, 1), admitted(READER, 0)] {
        host.admit(client_index(client.client), &client);
    }
    let mut body = [0; 32];
    let body = ReplyRef::Done(RESULTS[usize::from(second)]).encode_into(&mut body);
    assert!(host.cache(next, READ, body.unwrap()));
    host.delegate(&Grant {
        last_op,
        ops: 9,
        op_bytes: 100,
        until: u64::MAX,
        lease_until: u64::MAX,
        version: next,
        carrier: 1,
        ..Grant::default()
    });
}

/// The start of every run: a primary in its first delegation.
struct Start {
    harness: Harness,
    memory: Deferred,
    host: Host<Deferred>,
    /// The words that any thread writes, with their first values.
    words: Vec<(Word, u64)>,
}

impl Start {
    fn new() -> Start {
        let built = NAMES.map(|name| build_interpreted(name, IngressHook::Xdp).unwrap().unwrap());
        let harness = Harness::on(Machine::with_cpus(2), built).unwrap();
        for (index, name) in Requests::ALL.jumps(Programs::ALL) {
            harness.jump("programs", index as u32, name).unwrap();
        }
        let target = Target {
            mac: TARGET_RESOLVED,
            peer: peer(1),
        };
        harness
            .map("targets")
            .unwrap()
            .write(size_of::<Target>(), target.as_bytes())
            .unwrap();
        let memory = Deferred(Maps(harness.machine().clone()), Rc::default());
        let identity = Identity {
            members: Members::new(3, ReplicaId(0)),
            key: KEY.0,
            other_key: None,
            peers: std::array::from_fn::<_, PEERS, _>(|index| peer(index as u8)),
            store: true,
            count: true,
            answer: true,
            starved: 1_000_000_000,
        };
        let mut host = Host::new(memory.clone(), identity);
        host.set_group(GROUP.0);
        host.arm(VIEW, true, OpNumber(BASE));
        delegate(&mut host, false, BASE);
        memory.take_all();

        let mut rehearsal = host.clone();
        let open = memory.load(Word::Delegation);
        rehearsal.recall();
        delegate(&mut rehearsal, true, BASE + 1);
        memory.0.store(Word::Delegation, open);
        let mut words: Vec<Word> = memory.1.take().into_iter().map(|(word, _)| word).collect();
        let last = offset_of!(Delegated, last);
        words.extend(
            (last..last + size_of::<LastOrdered>())
                .step_by(8)
                .map(Word::Delegated),
        );
        let next =
            |client| offset_of!(Delegated, clients) + client_index(client) * size_of::<Admitted>();
        words.extend(
            [A, B].map(|client| Word::Delegated(next(client) + offset_of!(Admitted, next))),
        );
        words.extend((1..=4).map(|after| Word::Slot(BASE as usize + after)));
        words.extend(
            [1, 2]
                .into_iter()
                .flat_map(|of| [Word::HeardAt(of), Word::HeardOp(of), Word::HeardSign(of)]),
        );
        words.push(Word::Tail);
        let words = words
            .into_iter()
            .map(|word| (word, memory.load(word)))
            .collect();
        Start {
            harness,
            memory,
            host,
            words,
        }
    }

    /// Whether the order of this access can matter. Words of different maps with the same offset aren't
    /// told apart, which only adds steps.
    fn is_step(&self, access: Access) -> bool {
        let is_written = |at: i64| {
            at == 0
                || self
                    .words
                    .iter()
                    .any(|(word, _)| word.place().1 as i64 == at)
        };
        match access {
            Access::Load(at) => is_written(at.offset & !7),
            Access::Helper(helper) => helper == RINGBUF_OUTPUT,
            _ => true,
        }
    }

    fn run(&self, cpu: u32, arrival: Arrival) -> Run {
        let (machine, program) = (self.harness.machine(), |name| {
            self.harness.program(name).unwrap()
        });
        match arrival {
            Arrival::Write(..) => {
                machine.start_on(cpu, program("order"), SkbInput::new(frame(arrival)))
            }
            _ => machine.start_on(cpu, program("dispatch"), XdpInput::new(frame(arrival))),
        }
    }
}

/// A program on its CPU.
struct Thread {
    run: Run,
    /// Of all values that it has read.
    history: DefaultHasher,
    /// The word of the delegation at its first step.
    began: Option<u64>,
}

impl Thread {
    /// Runs up to its next step.
    fn approach(&mut self, start: &Start) {
        while let Reached::At(point) = self.run.run_until_preemption_point().unwrap()
            && !start.is_step(point.access)
        {}
    }

    fn step(&mut self, start: &Start) {
        self.began
            .get_or_insert_with(|| start.memory.load(Word::Delegation));
        let step = self.run.step().unwrap();
        (self.began, step.slot, format!("{:?}", step.wrote)).hash(&mut self.history);
        self.approach(start);
    }
}

/// How far user space is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum User {
    Sleeping,
    Recalled,
    /// It has seen this, and writes the next delegation.
    Delegating(Progress),
}

/// A scenario: packets that were handled at the start, and two that arrive at once.
struct Scenario {
    before: &'static [Arrival],
    racing: [Arrival; 2],
    waits_for_programs: bool,
}

/// One run.
struct World<'s> {
    start: &'s Start,
    scenario: &'s Scenario,
    host: Host<Deferred>,
    user: User,
    threads: [Thread; 2],
    /// Op, client and request of each record so far.
    log: Vec<(u64, u64, u64)>,
}

impl<'s> World<'s> {
    fn new(start: &'s Start, scenario: &'s Scenario) -> World<'s> {
        start.memory.1.take();
        start.harness.records("ring").unwrap();
        start
            .words
            .iter()
            .for_each(|(word, value)| start.memory.0.store(*word, *value));
        for arrival in scenario.before {
            start.run(0, *arrival).run().unwrap();
        }
        let threads = [0, 1].map(|cpu| {
            let run = start.run(cpu, scenario.racing[cpu as usize]);
            let mut thread = Thread {
                run,
                history: DefaultHasher::new(),
                began: None,
            };
            thread.approach(start);
            thread
        });
        let (host, user) = (start.host.clone(), User::Sleeping);
        World {
            start,
            scenario,
            host,
            user,
            threads,
            log: Vec::new(),
        }
    }

    /// The threads that can take a step; 2 is user space.
    fn enabled(&self) -> Vec<usize> {
        let user = match self.user {
            User::Sleeping => true,
            User::Recalled => !self.host.progress().busy || !self.scenario.waits_for_programs,
            User::Delegating(_) => !self.start.memory.1.borrow().is_empty(),
        };
        let can = |who: &usize| {
            self.threads
                .get(*who)
                .map_or(user, |it| it.run.result().is_none())
        };
        (0..3).filter(can).collect()
    }

    fn step(&mut self, who: usize) -> Result<(), String> {
        if let Some(thread) = self.threads.get_mut(who) {
            thread.step(self.start);
            return Ok(());
        }
        match self.user {
            User::Sleeping => {
                self.host.recall();
                self.user = User::Recalled;
            }
            User::Recalled => {
                let seen = self.host.progress();
                self.read_ring();
                if self.log.len() as u64 != seen.ordered {
                    return Err(format!(
                        "user space sees {seen:?}, and {:?} in the ring",
                        self.log
                    ));
                }
                self.user = User::Delegating(seen);
                delegate(&mut self.host, true, BASE + seen.ordered + 1);
            }
            User::Delegating(_) => drop(self.start.memory.take_one()),
        }
        Ok(())
    }

    fn read_ring(&mut self) {
        for record in self.start.harness.records("ring").unwrap() {
            let message = &record[size_of::<RecordHeader>()..];
            let Ok((_, Packet::Message(Message::Prepare(prepare)))) = read_verified(message) else {
                panic!("a record without a Prepare");
            };
            let entry = &prepare.entries[0];
            self.log
                .push((prepare.first.0, entry.client.0, entry.request.0));
        }
    }

    fn state(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (word, _) in &self.start.words {
            self.start.memory.load(*word).hash(&mut hasher);
        }
        let histories = self
            .threads
            .each_ref()
            .map(|thread| thread.history.finish());
        let left = self.start.memory.1.borrow().len();
        (histories, format!("{:?}", self.user), left).hash(&mut hasher);
        hasher.finish()
    }

    /// Judges a run that has ended. Returns how many ops were ordered, and how many replies were sent.
    fn judge(&mut self) -> Result<(usize, usize), String> {
        let User::Delegating(seen) = self.user else {
            return Err("a program has left the word busy".to_owned());
        };
        self.read_ring();
        let first = seen.ordered as usize;
        let mut requests = HashSet::new();
        for (at, &(op, client, request)) in self.log.iter().enumerate() {
            // User space has ordered one op between the delegations.
            let in_place = op == BASE + 1 + (at + usize::from(at >= first)) as u64;
            let is_admitted = at < first || (client, request) == (A, 2);
            if !in_place || !is_admitted || !requests.insert((client, request)) {
                return Err(format!("after {seen:?} the log is {:?}", self.log));
            }
        }
        let (mut sent, mut confirmed, mut reads) = (self.scenario.before.len(), 0, 0);
        for (thread, arrival) in self.threads.iter().zip(self.scenario.racing) {
            let verdict = *thread.run.result().unwrap().as_ref().unwrap();
            let reply = |client| {
                let reply = decode_reply_by(&key_of(client), &thread.run.packet()[FRONT..]);
                let reply = reply.map_err(|error| format!("the reply to {arrival:?}: {error}"))?;
                Ok::<_, String>((reply.question, Reply::from(reply.reply)))
            };
            match arrival {
                Arrival::Write(..) => sent += usize::from(verdict == u64::from(TC_ACT_REDIRECT)),
                _ if verdict != XDP_TX => {}
                Arrival::Ack(_) => {
                    let (op, client, request) = self.log[0];
                    let (question, reply) = reply(client)?;
                    if (question.client.0, question.request.0, &reply)
                        != (client, request, &Reply::Committed(OpNumber(op)))
                    {
                        return Err(format!(
                            "{question:?} gets {reply:?}; the log is {:?}",
                            self.log
                        ));
                    }
                    confirmed += 1;
                }
                Arrival::Read => {
                    let (_, reply) = reply(READER)?;
                    let is = |which: usize| reply == Reply::Done(RESULTS[which].into());
                    // The old result is right if the read began before anything was ordered.
                    if !(is(0) && thread.began == Some(1 << 32 | OPEN) || is(1)) {
                        return Err(format!(
                            "a read that began at {:x?} gets {reply:?}",
                            thread.began
                        ));
                    }
                    reads += 1;
                }
            }
        }
        if (sent, confirmed) != (self.log.len(), seen.confirmed as usize) {
            return Err(format!(
                "{sent} Prepares and {confirmed} replies; {seen:?}, log {:?}",
                self.log
            ));
        }
        Ok((sent, confirmed + reads))
    }
}

/// Visits every state. Returns the different outcomes in order, or a violation with its schedule.
fn search(scenario: &Scenario) -> Result<Vec<(usize, usize)>, String> {
    let start = Start::new();
    let (mut visited, mut outcomes) = (HashSet::new(), Vec::new());
    let mut schedules = vec![Vec::new()];
    while let Some(mut schedule) = schedules.pop() {
        let mut world = World::new(&start, scenario);
        let mut done = 0;
        loop {
            for who in &schedule[done..] {
                world
                    .step(*who)
                    .map_err(|text| format!("{text}, after {schedule:?}"))?;
            }
            done = schedule.len();
            if !visited.insert(world.state()) {
                break;
            }
            let enabled = world.enabled();
            let Some((next, others)) = enabled.split_first() else {
                outcomes.push(
                    world
                        .judge()
                        .map_err(|text| format!("{text}, after {schedule:?}"))?,
                );
                break;
            };
            schedules.extend(others.iter().map(|who| [&schedule[..], &[*who]].concat()));
            schedule.push(*next);
        }
    }
    println!("{:?}: {} states", scenario.racing, visited.len());
    outcomes.sort_unstable();
    outcomes.dedup();
    Ok(outcomes)
}

fn outcomes(before: &'static [Arrival], racing: [Arrival; 2]) -> Vec<(usize, usize)> {
    let scenario = Scenario {
        before,
        racing,
        waits_for_programs: true,
    };
    search(&scenario).unwrap_or_else(|violation| panic!("{violation}"))
}

const FIRST: Arrival = Arrival::Write(A, 1);

#[test]
fn a_request_that_arrives_twice_is_ordered_at_most_once() {
    assert_eq!(outcomes(&[], [FIRST, FIRST]), [(0, 0), (1, 0)]);
}

#[test]
fn two_clients_never_get_the_same_op_number() {
    let racing = [Arrival::Write(A, 2), Arrival::Write(B, 1)];
    assert_eq!(outcomes(&[], racing), [(0, 0), (1, 0), (2, 0)]);
}

#[test]
fn an_op_is_confirmed_by_one_program_or_left_to_user_space() {
    let racing = [Arrival::Ack(1), Arrival::Ack(2)];
    assert_eq!(outcomes(&[FIRST], racing), [(1, 0), (1, 1)]);
}

#[test]
fn the_next_op_never_changes_the_reply_to_the_last() {
    for next in [Arrival::Write(A, 2), Arrival::Write(B, 1)] {
        assert!(outcomes(&[FIRST], [Arrival::Ack(1), next]).contains(&(2, 1)));
    }
}

#[test]
fn a_read_gets_a_whole_result_that_was_current_while_it_ran() {
    let all = [(0, 0), (0, 1), (1, 0), (1, 1)];
    assert_eq!(outcomes(&[], [Arrival::Read, FIRST]), all);
}

#[test]
fn the_search_notices_a_recall_that_does_not_wait() {
    let scenario = Scenario {
        before: &[],
        racing: [FIRST, FIRST],
        waits_for_programs: false,
    };
    assert!(search(&scenario).is_err());
}
