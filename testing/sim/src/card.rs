//! One machine's network card with its programs, the memory that they share with user space, and
//! the socket behind it.
//!
//! The programs run on two CPUs, and can stop before every access to shared memory. They go on when
//! the world lets them, and between two accesses of user space: `electrode_fastpath::host` works on
//! [`CardMemory`] here, and each of its accesses is such a moment. The card belongs to the process,
//! and goes with it.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;

use electrode_fastpath::abi::delegation::UNDECIDED;
use electrode_fastpath::abi::{Block, SLOTS};
use electrode_fastpath::host::{Memory, Word};
use electrode_wire::header::MAGIC;
use electrode_wire::{Kind, peek};

use crate::firewall::{Chain, DropRule};
use crate::frame::parse;
use crate::nic::{Engine, Stop, Verdict};
use crate::random::Random;

/// CPUs that take packets.
pub(crate) const CPUS: usize = 2;
/// The most frames that wait for a CPU, and the most datagrams that wait in the socket. The card
/// drops the others, as systems do.
pub(crate) const QUEUE: usize = 512;
pub(crate) const SOCKET: usize = 256;
/// More bytes than the headers in front of a message have.
const HEADERS: usize = 80;
/// The atomics of a program, counted from `dispatch`'s own look at the tail: the program's look at
/// it, its exchange (of the tail or of a slot), and one that shouldn't be there.
const LOOK: u32 = 2;
const EXCHANGE: u32 = 3;
const BEHIND: u32 = 4;
/// With at most so many quorum slots (in tests), a program may stand still until its slot is
/// another op's.
const FEW_SLOTS: u32 = 64;
/// Per mille of acks whose program does so, if programs stop at all, and its longest stop in
/// nanoseconds.
const ROUNDS: u64 = 5;
const ROUND: u64 = 150_000_000;

/// How much programs and user space get in each other's way.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Interleaving {
    /// Per mille of user space's accesses before which programs go on.
    pub(crate) accesses: u64,
    /// Per mille of frames whose program stops on its way.
    pub(crate) suspensions: u64,
    /// Per mille of datagrams that are lost between the card and the socket.
    pub(crate) socket_loss: u64,
}

/// An event in the card, for the checkers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The tail's op moved by a program's exchange.
    Accepted { generation: u16, from: u64, to: u64 },
    /// `order` took an op. It began with the request at that time, on the machine's clock.
    Ordered {
        generation: u16,
        op: u64,
        began: u64,
    },
    /// `confirm` declared an op committed.
    Confirmed { view: u64, op: u64 },
    /// `lookup` answered a read that has only just arrived.
    Read { view: u64 },
    /// A program changed memory for a frame that it then refused.
    Tainted { what: String },
    /// A program marked a slot for an ack of this view; the slot is of this generation.
    Marked { generation: u16, view: u64 },
    /// A program answered with another view or op than it was asked about, or marked another op's
    /// slot.
    Answered { what: String },
    /// A program did something that the engine doesn't allow.
    Fault { what: String },
}

/// The card of one process.
pub(crate) struct Card(RefCell<State>);

struct State {
    engine: Option<Engine>,
    waiting: [VecDeque<Vec<u8>>; CPUS],
    busy: [bool; CPUS],
    /// The time until which a CPU stands still in the middle of a program, as if something more
    /// urgent ran on it, or the host had taken it away.
    held_until: [u64; CPUS],
    /// The slot that a CPU stands still for, and the slot's generation and op. The CPU goes on
    /// early when these change.
    held_over: [Option<(usize, u64)>; CPUS],
    /// View and op of the message that each CPU works on.
    asked: [Option<(u64, u64)>; CPUS],
    /// Since when each CPU works on a client's request.
    requested: [Option<u64>; CPUS],
    /// View and op of the PrepareOk that each CPU works on.
    acked: [Option<(u64, u64)>; CPUS],
    /// A Prepare that is on its way, and arrives right before user space stops the programs.
    late: Option<Vec<u8>>,
    socket: VecDeque<(Vec<u8>, SocketAddr)>,
    own: SocketAddr,
    sent: Vec<Vec<u8>>,
    events: Vec<Event>,
    random: Random,
    interleaving: Interleaving,
    /// Whether the programs are attached.
    attached: bool,
    /// Whether outgoing frames bypass the programs.
    bypassed: bool,
    /// Whether frames that programs send vanish, as on a veth whose other end isn't ready for them.
    mute: bool,
    firewall: Option<DropRule>,
    /// Frames of user space that the firewall has dropped.
    refused_sends: u64,
    /// A record was submitted with a wake-up since the world looked last.
    woken: bool,
    now: u64,
}

impl Card {
    /// The card of a process that has just started.
    pub(crate) fn new(
        own: SocketAddr,
        engine: Option<Engine>,
        random: Random,
        interleaving: Interleaving,
    ) -> Rc<Card> {
        Rc::new(Card(RefCell::new(State {
            engine,
            waiting: Default::default(),
            busy: [false; CPUS],
            held_until: [0; CPUS],
            held_over: [None; CPUS],
            asked: [None; CPUS],
            requested: [None; CPUS],
            acked: [None; CPUS],
            late: None,
            socket: VecDeque::new(),
            own,
            sent: Vec::new(),
            events: Vec::new(),
            random,
            interleaving,
            attached: true,
            bypassed: false,
            mute: false,
            firewall: None,
            refused_sends: 0,
            woken: false,
            now: 0,
        })))
    }

    /// Copies go to the replicas with these addresses from now on, by index.
    pub(crate) fn reach(&self, addresses: &[SocketAddr]) {
        if let Some(engine) = &mut self.0.borrow_mut().engine {
            engine.reach(addresses);
        }
    }

    /// Sets how much programs and user space get in each other's way from now on.
    pub(crate) fn set_interleaving(&self, interleaving: Interleaving) {
        self.0.borrow_mut().interleaving = interleaving;
    }

    /// Detaches or attaches the programs. The memory stays, and running programs go on.
    pub(crate) fn set_attached(&self, attached: bool) {
        self.0.borrow_mut().attached = attached;
    }

    /// Sets whether outgoing frames bypass the programs, as if another filter were attached before
    /// them.
    pub(crate) fn set_bypassed(&self, bypassed: bool) {
        self.0.borrow_mut().bypassed = bypassed;
    }

    /// Lets frames that programs send vanish from now on.
    pub(crate) fn make_mute(&self) {
        self.0.borrow_mut().mute = true;
    }

    /// Replaces the firewall's rule.
    pub(crate) fn set_firewall(&self, rule: Option<(Chain, SocketAddr)>) {
        let mut state = self.0.borrow_mut();
        let since = state.now;
        state.firewall = rule.map(|(chain, peer)| DropRule { chain, peer, since });
    }

    pub(crate) fn refused_sends(&self) -> u64 {
        self.0.borrow().refused_sends
    }

    /// The machine's clock, in nanoseconds.
    pub(crate) fn set_time(&self, now: u64) {
        let mut state = self.0.borrow_mut();
        state.now = now;
        if let Some(engine) = &mut state.engine {
            engine.set_time(now);
        }
    }

    /// A frame arrives.
    pub(crate) fn arrive(&self, frame: Vec<u8>, intact: bool) {
        let mut state = self.0.borrow_mut();
        if state.engine.is_none() || !state.attached {
            return state.pass(&frame);
        }
        let cpu = state.random.index(CPUS);
        let is_refused = !intact || state.forbids(Chain::Input, &frame);
        if is_refused && !state.busy.contains(&true) {
            return state.run_refused(cpu, &frame);
        }
        if state.waiting[cpu].len() < QUEUE {
            state.waiting[cpu].push_back(frame);
        }
    }

    /// Keeps a frame that arrives right before user space moves the tail, if user space does so
    /// before it sleeps again.
    pub(crate) fn arrive_late(&self, frame: Option<Vec<u8>>) {
        self.0.borrow_mut().late = frame;
    }

    /// Lets programs run for a while. Returns the time, on the machine's clock, at which the next
    /// unfinished one goes on.
    pub(crate) fn run(&self) -> Option<u64> {
        let mut state = self.0.borrow_mut();
        state.run_some();
        let waits = (0..CPUS).filter(|cpu| state.busy[*cpu] || !state.waiting[*cpu].is_empty());
        waits.map(|cpu| state.held_until[cpu].max(state.now)).min()
    }

    /// Whether a CPU stands still. Its packets wait even if user space has let its program end.
    pub(crate) fn is_held(&self) -> bool {
        let state = self.0.borrow();
        state.held_until.iter().any(|until| *until > state.now)
    }

    /// Lets held CPUs go on: time passes for user space, which waits for a program.
    pub(crate) fn run_held(&self) {
        let mut state = self.0.borrow_mut();
        state.held_until = [0; CPUS];
        state.run_some();
    }

    /// Frames that programs sent.
    pub(crate) fn take_sent(&self) -> Vec<Vec<u8>> {
        let mut state = self.0.borrow_mut();
        let sent = std::mem::take(&mut state.sent);
        state.check_output(&sent);
        sent
    }

    pub(crate) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.0.borrow_mut().events)
    }

    /// Whether a program asked for user space to be woken since the last call.
    pub(crate) fn take_woken(&self) -> bool {
        std::mem::take(&mut self.0.borrow_mut().woken)
    }

    pub(crate) fn readable(&self) -> bool {
        !self.0.borrow().socket.is_empty()
    }

    pub(crate) fn socket_length(&self) -> usize {
        self.0.borrow().socket.len()
    }

    /// Receives at most `most` datagrams.
    pub(crate) fn receive(&self, most: usize) -> Vec<(Vec<u8>, SocketAddr)> {
        let mut state = self.0.borrow_mut();
        let count = most.min(state.socket.len());
        state.socket.drain(..count).collect()
    }

    /// A frame leaves user space. Returns the frames that the egress program makes of it.
    pub(crate) fn egress(&self, frame: Vec<u8>) -> Vec<Vec<u8>> {
        let mut state = self.0.borrow_mut();
        if state.drops(Chain::Output, &frame) {
            state.refused_sends += 1;
            return Vec::new();
        }
        let frames = state.egress(frame);
        state.check_output(&frames);
        frames
    }

    /// The next record of the ring that is submitted, in order.
    pub(crate) fn take_record(&self) -> Option<Vec<u8>> {
        let mut state = self.0.borrow_mut();
        state.interleave(1);
        state.engine.as_mut().and_then(Engine::take_record)
    }

    /// Every record that isn't taken yet and isn't discarded, submitted or not, as messages; for
    /// the checkers.
    pub(crate) fn untaken(&self) -> Vec<Vec<u8>> {
        self.0
            .borrow()
            .engine
            .as_ref()
            .map(Engine::untaken)
            .unwrap_or_default()
    }

    /// A word as it is, for the checkers: nothing runs before it.
    pub(crate) fn peek(&self, word: Word) -> u64 {
        self.0
            .borrow()
            .engine
            .as_ref()
            .map_or(0, |engine| engine.load(word))
    }

    /// Bytes of the ring that are reserved and not taken.
    pub(crate) fn ring_used(&self) -> u64 {
        self.0.borrow().engine.as_ref().map_or(0, Engine::ring_used)
    }

    /// The programs' counters by name, for reports.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        self.0
            .borrow()
            .engine
            .as_ref()
            .map(Engine::counters)
            .unwrap_or_default()
    }
}

impl State {
    /// Whether the network stack drops this frame.
    fn drops(&self, chain: Chain, frame: &[u8]) -> bool {
        self.firewall.is_some_and(|rule| rule.matches(chain, frame))
    }

    /// Whether the programs have to leave this frame to the network stack by now.
    fn forbids(&self, chain: Chain, frame: &[u8]) -> bool {
        self.firewall
            .is_some_and(|rule| rule.binds_programs(chain, frame, self.now))
    }

    fn check_output(&mut self, frames: &[Vec<u8>]) {
        if frames.iter().any(|sent| self.forbids(Chain::Output, sent)) {
            let what = "a program sends a frame that the firewall forbids (R18)".to_owned();
            self.events.push(Event::Tainted { what });
        }
    }

    fn egress(&mut self, frame: Vec<u8>) -> Vec<Vec<u8>> {
        if self.bypassed {
            return vec![frame];
        }
        match &mut self.engine {
            Some(engine) => match engine.egress(frame) {
                Ok(frames) => frames,
                Err(what) => {
                    self.events.push(Event::Fault { what });
                    Vec::new()
                }
            },
            None => vec![frame],
        }
    }

    fn has_work(&self) -> bool {
        self.busy.contains(&true) || self.waiting.iter().any(|queue| !queue.is_empty())
    }

    /// Runs some of the waiting programs in random order, perhaps not to their end.
    fn run_some(&mut self) {
        for _ in 0..2 * QUEUE {
            let free = |cpu: usize| {
                (self.held_until[cpu] <= self.now || self.round_is_over(cpu))
                    && (self.busy[cpu] || !self.waiting[cpu].is_empty())
            };
            let cpu = match (free(0), free(1)) {
                (false, false) => return,
                (true, false) => 0,
                (false, true) => 1,
                (true, true) => self.random.index(CPUS),
            };
            self.held_over[cpu] = None;
            if self.waits_for_a_round(cpu) {
                continue;
            }
            if !self.random.chance(self.interleaving.suspensions) {
                self.advance(cpu, Stop::Never);
                continue;
            }
            let stop = self.somewhere();
            self.advance(cpu, stop);
            if self.busy[cpu] {
                let most = self.random.pick(&[50, 50, 200, 2_000, 30_000, 150_000]);
                self.held_until[cpu] = self.now + 1000 * self.random.below(most);
            }
        }
    }

    /// Now and then the program of an ack stops right before it marks its slot, until the slot is
    /// another op's.
    fn waits_for_a_round(&mut self, cpu: usize) -> bool {
        if SLOTS > FEW_SLOTS || self.busy[cpu] || self.interleaving.suspensions == 0 {
            return false;
        }
        let ack = self.waiting[cpu].front().and_then(|frame| acked(frame));
        let Some((_, op)) = ack.filter(|_| self.random.chance(ROUNDS)) else {
            return false;
        };
        self.advance(cpu, Stop::BeforeAtomic(EXCHANGE));
        if let (true, Some(engine)) = (self.busy[cpu], &self.engine) {
            let slot = usize::try_from(op % u64::from(SLOTS)).expect("few slots");
            self.held_over[cpu] = Some((slot, engine.load(Word::Slot(slot)) >> 16));
            self.held_until[cpu] = self.now + ROUND;
        }
        true
    }

    fn round_is_over(&self, cpu: usize) -> bool {
        let (Some((slot, word)), Some(engine)) = (self.held_over[cpu], &self.engine) else {
            return false;
        };
        engine.load(Word::Slot(slot)) >> 16 != word
    }

    /// Starts the late frame's program, and stops it before one of the atomics that decide.
    fn start_late(&mut self) {
        let free = (0..CPUS).find(|cpu| !self.busy[*cpu]);
        let (Some(cpu), true, Some(frame)) = (free, self.attached, self.late.take()) else {
            return;
        };
        self.waiting[cpu].push_front(frame);
        let count = self.random.pick(&[LOOK, EXCHANGE, BEHIND, BEHIND]);
        self.advance(cpu, Stop::BeforeAtomic(count));
        if self.busy[cpu] {
            let most = self.random.pick(&[50, 2_000, 150_000]);
            self.held_until[cpu] = self.now + 1000 * self.random.below(most);
        }
    }

    /// Starts a request that waits, and stops `order` before or after the exchange that decides.
    fn start_request(&mut self) {
        let is_request = |frame: &Vec<u8>| is_of(frame, Kind::Request);
        let waits =
            |cpu: &usize| !self.busy[*cpu] && self.waiting[*cpu].front().is_some_and(is_request);
        if let Some(cpu) = (0..CPUS).find(waits) {
            let count = self.random.pick(&[EXCHANGE, BEHIND, BEHIND + 1]);
            self.advance(cpu, Stop::BeforeAtomic(count));
        }
    }

    /// How far a program goes before it stops: in half of the cases up to one of the few atomics
    /// that decide, otherwise anywhere. Chance alone would seldom stop it there, since most of its
    /// accesses are to the record that it copies into.
    fn somewhere(&mut self) -> Stop {
        if self.random.chance(500) {
            return Stop::BeforeAtomic(self.random.pick(&[LOOK, EXCHANGE, BEHIND]));
        }
        let most = self.random.pick(&[4, 24, 60, 150]);
        Stop::After(1 + u32::try_from(self.random.below(most)).expect("small"))
    }

    /// Now and then lets a program go on between two accesses of user space.
    fn interleave(&mut self, weight: u64) {
        if self.has_work() && self.random.chance(self.interleaving.accesses * weight) {
            let cpu = self.random.index(CPUS);
            if self.held_until[cpu] > self.now && !self.random.chance(20) {
                return;
            }
            let stop = match self.random.below(4) {
                0 => Stop::After(1),
                1 | 2 => self.somewhere(),
                _ => Stop::Never,
            };
            self.advance(cpu, stop);
        }
    }

    /// Runs one CPU.
    fn advance(&mut self, cpu: usize, stop: Stop) {
        let Some(engine) = &mut self.engine else {
            return;
        };
        let before = engine.load(Word::Tail);
        let undecided = |engine: &Engine| engine.load(Word::Delegation) & UNDECIDED != 0;
        let was_undecided = undecided(engine);
        if !self.busy[cpu] {
            let request = self.waiting[cpu]
                .front()
                .filter(|frame| is_of(frame, Kind::Request));
            self.requested[cpu] = request.map(|_| self.now);
            self.acked[cpu] = self.waiting[cpu].front().and_then(|frame| acked(frame));
        }
        let slot = |engine: &Engine| {
            let (_, op) = self.acked[cpu]?;
            let index = usize::try_from(op % u64::from(SLOTS)).expect("few slots");
            Some((op, engine.load(Word::Slot(index))))
        };
        let slot_before = slot(engine);
        let verdict = if self.busy[cpu] {
            engine.go_on(cpu, stop)
        } else if let Some(frame) = self.waiting[cpu].pop_front() {
            self.asked[cpu] = view_and_op(&frame);
            engine.start(cpu, frame, stop)
        } else {
            return;
        };
        self.busy[cpu] = verdict.is_none();
        self.woken |= engine.take_woken();
        let slot_after = slot(engine);
        if let (Some((view, _)), Some((op, word))) = (self.acked[cpu], slot_after)
            && slot_before != slot_after
        {
            let of = (word >> 16) & 0xffff_ffff;
            if of != op & 0xffff_ffff {
                let what = format!("an ack of op {op} marks the slot of op {of}");
                self.events.push(Event::Answered { what });
            }
            let generation = u16::try_from(word >> 48).expect("16 bits");
            self.events.push(Event::Marked { generation, view });
        }
        let after = engine.load(Word::Tail);
        if let Some((view, op)) = self.acked[cpu].filter(|_| was_undecided && !undecided(engine)) {
            self.events.push(Event::Confirmed { view, op });
        }
        self.note_accepted(cpu, before, after);
        if let Some(verdict) = verdict {
            // No stack reads a frame with a damaged IP header, and `asked` is none for it. A
            // program may answer it all the same, since the message has a check of its own.
            if let Verdict::Send(answer) = &verdict
                && let Some(asked) = self.asked[cpu]
                && view_and_op(answer) != Some(asked)
                && !is_of(answer, Kind::Reply)
            {
                let told = view_and_op(answer);
                let what =
                    format!("a program answers {told:?} (view, op) to a message of {asked:?}");
                self.events.push(Event::Answered { what });
            }
            if let (Verdict::Send(answer), true) = (&verdict, self.requested[cpu] == Some(self.now))
            {
                self.events
                    .extend(view_and_op(answer).map(|(view, _)| Event::Read { view }));
            }
            self.take_verdict(verdict);
        }
    }

    fn note_accepted(&mut self, cpu: usize, before: u64, after: u64) {
        use electrode_fastpath::abi::{OP_BITS, OP_MASK};
        if before != after {
            let generation = u16::try_from(after >> OP_BITS).expect("16 bits");
            let (from, to) = (before & OP_MASK, after & OP_MASK);
            self.events.push(match self.requested[cpu] {
                Some(began) => Event::Ordered {
                    generation,
                    op: to,
                    began,
                },
                None => Event::Accepted {
                    generation,
                    from,
                    to,
                },
            });
        }
    }

    fn take_verdict(&mut self, verdict: Verdict) {
        match verdict {
            Verdict::Pass(frame) => self.pass(&frame),
            Verdict::Send(_) if self.mute => {}
            Verdict::Send(frame) => self.sent.push(frame),
            Verdict::Redirect(frame) => {
                let frames = self.egress(frame);
                self.sent.extend(frames);
            }
            Verdict::Drop => {}
            Verdict::Fault(what) => self.events.push(Event::Fault { what }),
        }
    }

    /// R8: a damaged frame, a foreign one or a fragment changes nothing but counters. The program
    /// passes it up unchanged, or drops it.
    fn run_refused(&mut self, cpu: usize, frame: &[u8]) {
        let Some(engine) = &mut self.engine else {
            return;
        };
        let before = engine.image();
        let verdict = engine.start(cpu, frame.to_vec(), Stop::Never);
        let taint = |what: &str| Event::Tainted {
            what: what.to_owned(),
        };
        if engine.image() != before {
            self.events
                .push(taint("a frame that is to be refused changed a map"));
        }
        match verdict {
            Some(Verdict::Pass(after)) => {
                if after != frame {
                    self.events
                        .push(taint("a frame that was passed up was changed"));
                }
                self.pass(&after);
            }
            Some(Verdict::Send(_) | Verdict::Redirect(_)) => self
                .events
                .push(taint("a frame that is to be refused was answered")),
            Some(Verdict::Drop) => {}
            Some(Verdict::Fault(what)) => self.events.push(Event::Fault { what }),
            None => unreachable!("it was to run to its end"),
        }
    }

    /// The stack takes a frame. The socket receives it if it is whole and for this address.
    fn pass(&mut self, frame: &[u8]) {
        if let Ok(datagram) = parse(frame)
            && datagram.destination == self.own
            && !self.drops(Chain::Input, frame)
        {
            if let Some(Err(what)) = self.engine.as_mut().map(|engine| engine.filter(frame)) {
                self.events.push(Event::Fault { what });
            }
            self.deliver(datagram.payload.to_vec(), datagram.source);
        }
    }

    fn deliver(&mut self, payload: Vec<u8>, source: SocketAddr) {
        let lost = self.random.chance(self.interleaving.socket_loss);
        if self.socket.len() < SOCKET && !lost {
            self.socket.push_back((payload, source));
        }
    }
}

/// Whether a frame has a message of this kind. As for a program, the frame's own checksums don't matter.
fn is_of(frame: &[u8], kind: Kind) -> bool {
    let magic = MAGIC.to_le_bytes();
    let starts = (0..frame.len().min(HEADERS)).filter(|at| frame[*at..].starts_with(&magic));
    starts
        .filter_map(|at| peek(&frame[at..]).ok())
        .any(|header| header.kind == kind as u8)
}

/// View and op of a frame, if it is a PrepareOk.
fn acked(frame: &[u8]) -> Option<(u64, u64)> {
    let header = peek(parse(frame).ok()?.payload).ok()?;
    [Kind::PrepareOk as u8, Kind::PrepareHeld as u8]
        .contains(&header.kind)
        .then(|| (header.view.get(), header.op.get()))
}

/// View and op of the message of ours in a frame.
fn view_and_op(frame: &[u8]) -> Option<(u64, u64)> {
    let header = peek(parse(frame).ok()?.payload).ok()?;
    Some((header.view.get(), header.op.get()))
}

/// The memory as user space's half sees it.
pub(crate) struct CardMemory(pub(crate) Rc<Card>);

impl CardMemory {
    /// `weight` says how much more often than usual programs go on before this access. It is
    /// highest for the words that decide.
    fn access<R>(&self, weight: u64, access: impl FnOnce(&mut Engine) -> R) -> R {
        let mut state = self.0.0.borrow_mut();
        state.interleave(weight);
        let engine = state.engine.as_mut();
        access(engine.expect("a host exists only where programs do"))
    }
}

impl Memory for CardMemory {
    fn load(&self, word: Word) -> u64 {
        self.access(1, |engine| engine.load(word))
    }

    fn store(&self, word: Word, value: u64) {
        self.access(2, |engine| engine.store(word, value));
    }

    fn fetch_add(&self, word: Word, value: u64) -> u64 {
        if word == Word::Tail {
            self.0.0.borrow_mut().start_late();
        }
        if word == Word::Delegation {
            self.0.0.borrow_mut().start_request();
        }
        self.access(4, |engine| engine.fetch_add(word, value))
    }

    fn compare_exchange(&self, word: Word, expected: u64, new: u64) -> u64 {
        self.access(4, |engine| engine.compare_exchange(word, expected, new))
    }

    fn write_block(&self, which: usize, block: &Block) {
        // Word by word: a program may copy a block that is half written.
        for at in 0..size_of::<Block>() / 8 {
            self.access(1, |engine| engine.write_block_word(which, at, block));
        }
    }

    fn ring_has_record(&self) -> bool {
        self.access(1, |engine| engine.ring_used() > 0)
    }
}
