//! A system on paper: it writes down each call, and the test does the work of the kernel's
//! programs.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use electrode_fastpath::abi::{Block, OP_BITS, PEERS, SLOTS};
use electrode_fastpath::host::{Host, Identity, Memory, Word};
use electrode_store::Null;
use electrode_vr::message::Commit;
use electrode_vr::{
    Config, Durability, Epoch, FastPathEvent, GroupId, Input, LifeSign, Limits, Members, Message,
    Nonce, Note, OpNumber, Prepare, Promise, ReplicaId, Start, Time, Timing, UnixTime, View, Write,
};
use electrode_wire::Key;
use electrode_wire::admission::Refusal;

use crate::{
    BATCH, Clock, Door, Driver, Fallible, Happened, Kernel, Network, Observer, Ready, Received,
    ReplyTo, Setup, Stopped, Storage, Waiting,
};

/// The shared words.
#[derive(Default)]
pub(super) struct Words(RefCell<BTreeMap<Word, u64>>);

impl Memory for Words {
    fn load(&self, word: Word) -> u64 {
        self.0.borrow().get(&word).copied().unwrap_or(0)
    }

    fn store(&self, word: Word, value: u64) {
        self.0.borrow_mut().insert(word, value);
    }

    fn fetch_add(&self, word: Word, value: u64) -> u64 {
        let before = self.load(word);
        self.store(word, before + value);
        before
    }

    fn compare_exchange(&self, word: Word, expected: u64, new: u64) -> u64 {
        let before = self.load(word);
        if before == expected {
            self.store(word, new);
        }
        before
    }

    fn write_block(&self, _which: usize, _block: &Block) {}

    fn ring_has_record(&self) -> bool {
        false
    }
}

#[derive(Default)]
pub(super) struct Paper {
    pub(super) clock: Time,
    /// The calls so far, with their arguments.
    pub(super) lines: Vec<(&'static str, String)>,
    pub(super) inbox: Vec<Received>,
    batch: VecDeque<Received>,
    pub(super) ring: VecDeque<Prepare>,
    /// A record that is in the ring as soon as the driver waits for it.
    pub(super) late: Option<Prepare>,
    /// Whether the disk hangs.
    pub(super) hangs: bool,
    /// How long a pause takes, in nanoseconds.
    pub(super) pause: u64,
    pub(super) carrier: Option<(ReplicaId, Vec<ReplicaId>)>,
    /// The number of the latest sign of life that was said.
    pub(super) sign: LifeSign,
    /// How many copies the kernel ever made.
    pub(super) copies: Option<u64>,
    pub(super) interface_changed: bool,
    /// Whether the kernel copies packets to a carrier.
    pub(super) copying: bool,
    host: Option<Host<Words>>,
    waiting: usize,
}

/// Replica `index` of three, normal in view 0.
pub(super) fn started(index: u8, fast_path: bool) -> (Driver<'static>, Paper) {
    let index = ReplicaId(index);
    let identity = Identity {
        members: Members::new(3, index),
        key: [0; 16],
        other_key: None,
        peers: [Default::default(); PEERS],
        store: true,
        answer: true,
        count: true,
        starved: 1_000_000_000,
    };
    let mut paper = Paper {
        clock: Time(1_000_000_000),
        host: fast_path.then(|| Host::new(Words::default(), identity)),
        ..Paper::default()
    };
    let config = Config {
        epoch: Arc::new(Epoch::first(0..3)),
        own: index,
        timing: Timing::default(),
        limits: Limits {
            batch_ops: 1,
            ..Limits::default()
        },
        fast_path,
        lease_reads: false,
        backup_leases: false,
        durability: Durability::Memory,
        terms: None,
    };
    let start = Start::Bootstrap(GroupId(7));
    let addresses = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let door = Door::new(
        index,
        Key::UNKEYED,
        crate::Secret([1; 16]),
        &Epoch::first(addresses),
        start,
    );
    let setup = Setup {
        config,
        start,
        stored: None,
        saved: None,
        machine: electrode_vr::AnyMachine::new(Null::default()),
        door,
        busy_poll: false,
    };
    let mut driver = Driver::new(setup, paper.clock, Nonce(1)).unwrap();
    driver.begin_with_sessions(7);
    driver.turn(&mut paper, Ready::default()).unwrap();
    (driver, paper)
}

/// The same, without the calls that were written down so far.
pub(super) fn begin(index: u8, fast_path: bool) -> (Driver<'static>, Paper) {
    let (driver, mut paper) = started(index, fast_path);
    paper.lines.clear();
    (driver, paper)
}

impl Paper {
    /// Takes the lines of one kind; the others are forgotten.
    pub(super) fn lines(&mut self, kind: &str) -> Vec<String> {
        let lines = self.lines.drain(..);
        lines
            .filter(|line| line.0 == kind)
            .map(|line| line.1)
            .collect()
    }

    fn memory(&self) -> &Words {
        self.host.as_ref().expect("it has a fast path").memory()
    }

    /// A program accepts the next Prepare.
    pub(super) fn accept(&mut self, prepare: Prepare) {
        self.memory().fetch_add(Word::Tail, 1);
        self.ring.push_back(prepare);
    }

    /// A program marks acks in the slot of an op.
    pub(super) fn mark(&mut self, op: OpNumber, acks: u16) {
        let slot = Word::Slot(usize::try_from(op.0 % u64::from(SLOTS)).unwrap());
        let word = self.memory().load(slot);
        self.memory().store(slot, word | u64::from(acks));
    }

    /// When user space last had a turn, as its kernel knows it.
    pub(super) fn turn_noted(&self) -> u64 {
        self.memory().load(Word::Turn)
    }

    /// A program hears a backup whose acknowledgement no quorum needs.
    pub(super) fn heard(&mut self, from: usize, op: OpNumber) {
        let host = self.host.as_ref().expect("it has a fast path");
        let word = u64::from(host.generation()) << OP_BITS | op.0;
        self.memory().store(Word::HeardOp(from), word);
        self.memory().fetch_add(Word::HeardAt(from), 1);
        self.memory().fetch_add(Word::HeardSign(from), 1);
    }

    fn line(&mut self, kind: &'static str, text: impl ToString) {
        self.lines.push((kind, text.to_string()));
    }
}

fn name(input: &Input) -> &'static str {
    match input {
        Input::Message { .. } => "message",
        Input::Register { .. } => "register",
        Input::Request { .. } => "request",
        Input::Tick { .. } => "tick",
        Input::Persisted { .. } => "persisted",
        Input::Disk { .. } => "disk",
        Input::OutvotedSaved => "outvoted saved",
        Input::WriteDeferred => "write deferred",
        Input::HandOver => "hand over",
        Input::Flush => "flush",
        Input::FastPath(FastPathEvent::Attached) => "attached",
        Input::FastPath(FastPathEvent::Stored(_)) => "stored",
        Input::FastPath(FastPathEvent::Ordered { .. }) => "ordered",
        Input::FastPath(FastPathEvent::Fenced { .. }) => "fenced",
        Input::FastPath(FastPathEvent::Claimed) => "claimed",
        Input::FastPath(FastPathEvent::Lost) => "lost",
        Input::FastPath(FastPathEvent::SlotAcks { .. }) => "acks",
        Input::FastPath(FastPathEvent::Heard { .. }) => "heard",
    }
}

impl Fallible for Paper {
    type Error = Stopped;
}

impl Clock for Paper {
    fn now(&mut self) -> Time {
        self.clock
    }

    fn wall(&mut self) -> UnixTime {
        UnixTime(0)
    }

    fn entropy(&mut self) -> Nonce {
        Nonce(1)
    }

    fn programs_clock(&mut self) -> Time {
        self.clock
    }

    fn on_own_clock(&mut self, at: Time) -> Time {
        at
    }
}

impl Network for Paper {
    fn receive(&mut self) -> Result<usize, Stopped> {
        let count = self.inbox.len().min(BATCH);
        self.batch = self.inbox.drain(..count).collect();
        self.line("receive", count);
        Ok(count)
    }

    fn received(&mut self, _door: &mut Door, _index: usize) -> Result<Received, Refusal> {
        self.batch.pop_front().ok_or(Refusal::NoSource)
    }

    fn send(&mut self, _door: &mut Door, flags: u8, message: &Message, to: &[ReplicaId]) {
        let text = format!("{message:?}");
        let name = text.split(['(', ' ']).next().unwrap_or_default();
        if let Message::Commit(Commit { sign, .. }) = message {
            self.sign = *sign;
        }
        for to in to {
            if self.copying && flags == 1 {
                self.copies = self.copies.map(|copies| copies + 1);
            }
            self.waiting += 1;
            self.line("send", format!("{name} with flags {flags} to {to}"));
        }
    }

    fn reply(&mut self, _door: &mut Door, to: SocketAddr, reply: ReplyTo<'_>) {
        self.line("reply", format!("{to} {}", reply.question.request));
    }

    fn flush(&mut self, _door: &mut Door) -> usize {
        self.line("flush", self.waiting);
        std::mem::take(&mut self.waiting)
    }

    fn answer_status(&mut self, _: &Driver<'_>, _: Nonce, _: bool) -> Result<Vec<u8>, Refusal> {
        Err(Refusal::TooOften)
    }

    fn answer(&mut self, _door: &mut Door, _to: SocketAddr, _message: Vec<u8>) {
        unreachable!("nobody is told anything")
    }
}

impl Storage for Paper {
    fn store(&mut self, promise: Promise) -> Result<(), Stopped> {
        self.line("store", promise.view);
        Ok(())
    }

    fn remember(&mut self, epoch: &Arc<Epoch>) {
        self.line("remember", epoch.number);
    }

    fn write(&mut self, _write: Write, _: Option<electrode_vr::LogEnd>) -> Result<(), Stopped> {
        unreachable!("it is in memory mode")
    }

    fn settled(&mut self) -> Result<bool, Stopped> {
        self.line("settled", !self.hangs);
        Ok(!self.hangs)
    }

    fn save_outvoted(&mut self, _: electrode_vr::GroupId, _: electrode_vr::SavedState) {
        unreachable!("its state machine is deterministic")
    }

    fn outvoted_saved(&mut self) -> bool {
        unreachable!("nothing is being saved")
    }

    fn persisted(&mut self) -> Result<Option<(View, OpNumber)>, Stopped> {
        Ok(None)
    }
}

impl Kernel for Paper {
    type Memory = Words;

    fn host(&mut self) -> Option<&mut Host<Words>> {
        self.host.as_mut()
    }

    fn take_stored(&mut self, _door: &mut Door) -> Result<Option<Prepare>, Stopped> {
        Ok(self.ring.pop_front())
    }

    /// Probes would come between the lines that the tests expect.
    fn may_have_firewall(&self) -> bool {
        false
    }

    fn reach(&mut self, door: &Door) {
        self.line("reach", door.others().len());
    }

    fn carrier(&mut self, _bytes: usize, plain: &mut Vec<ReplicaId>) -> Option<ReplicaId> {
        let (carrier, others) = self.carrier.clone()?;
        plain.extend(others);
        Some(carrier)
    }

    fn copies(&mut self) -> Option<u64> {
        self.copies
    }

    fn bypassed(&mut self, wanted: u64, made: u64) {
        self.lines.push(("bypassed", format!("{made} of {wanted}")));
    }

    fn interface_changed(&mut self) -> bool {
        std::mem::take(&mut self.interface_changed)
    }

    fn copies_again(&mut self) {
        self.lines.push(("again", String::new()));
    }

    fn pause(&mut self, waiting: &Waiting) -> bool {
        self.clock = self.clock.plus(self.pause);
        self.ring.extend(self.late.take());
        self.clock < waiting.until
    }
}

impl Observer for Paper {
    fn note(&mut self, _note: Note) {}

    fn saw(&mut self, _driver: &Driver<'_>, what: Happened<'_>) {
        match what {
            Happened::Given(input) => self.line("given", name(input)),
            Happened::Joined => self.line("joined", ""),
            Happened::Armed { view, .. } => self.line("armed", view),
            _ => {}
        }
    }
}
