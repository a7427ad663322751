//! User space's half of the fast path: tail, blocks, slots and wake word. It is generic over the
//! memory, so that the data plane and the simulator run the same code, and the simulator can
//! interleave every access.
//!
//! Generations alternate: an even one is fenced (its block has no flags), an odd one armed.
//! [`Host::fence`] ends an armed generation, and [`Host::arm`] a fenced one. Each raises the
//! generation by exactly one, and a generation's block is written whole before the tail names it
//! (docs/internals/fast-path.md).

mod delegation;
mod paths;

use std::collections::VecDeque;
use std::sync::atomic::{Ordering, fence};

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{LifeSign, Members, OpNumber, ReplicaId, Time, View};

use crate::abi::{
    Block, FLAG_ANSWER, FLAG_COUNT, FLAG_OTHER_KEY, FLAG_RECEIPTS, FLAG_STORE, GENERATION_STEP,
    OP_BITS, OP_MASK, PEERS, Peer, RECORD_NOTICE, RECORD_SLICE, RecordHeader, SLOTS,
    WAKE_ON_QUORUM, WAKE_ON_STORE, slot, tail,
};
use crate::programs::Requests;

pub use delegation::Progress;

/// One of the shared words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Word {
    /// [`crate::abi::Shared::tail`].
    Tail,
    /// [`crate::abi::Shared::wake`].
    Wake,
    /// [`crate::abi::Shared::turn`].
    Turn,
    /// The quorum slot of this index.
    Slot(usize),
    /// [`crate::abi::Heard::at`] of this replica.
    HeardAt(usize),
    /// [`crate::abi::Heard::op`] of this replica.
    HeardOp(usize),
    /// [`crate::abi::Heard::sign`] of this replica.
    HeardSign(usize),
    /// [`crate::abi::Shared::delegation`].
    Delegation,
    /// The word at this offset in [`crate::abi::delegation::Delegated`].
    Delegated(usize),
    /// [`crate::abi::Shared::paths`] of this replica.
    Path(usize),
}

impl Word {
    /// The name of its map, and its offset there.
    #[must_use]
    pub const fn place(self) -> (&'static str, usize) {
        use crate::abi::{Heard, Shared};
        use std::mem::offset_of;
        const HEARD: usize = size_of::<Heard>();
        match self {
            Word::Tail => ("shared", offset_of!(Shared, tail)),
            Word::Wake => ("shared", offset_of!(Shared, wake)),
            Word::Turn => ("shared", offset_of!(Shared, turn)),
            Word::Delegation => ("shared", offset_of!(Shared, delegation)),
            Word::Path(index) => ("shared", offset_of!(Shared, paths) + 8 * index),
            Word::Slot(index) => ("slots", 8 * index),
            Word::HeardAt(index) => ("heard", index * HEARD + offset_of!(Heard, at)),
            Word::HeardOp(index) => ("heard", index * HEARD + offset_of!(Heard, op)),
            Word::HeardSign(index) => ("heard", index * HEARD + offset_of!(Heard, sign)),
            Word::Delegated(offset) => ("delegated", offset),
        }
    }
}

/// The memory that the programs share with user space. Every access to a word is a sequentially
/// consistent atomic.
pub trait Memory {
    /// Reads a word.
    fn load(&self, word: Word) -> u64;
    /// Writes a word.
    fn store(&self, word: Word, value: u64);
    /// Adds to a word; returns its old value.
    fn fetch_add(&self, word: Word, value: u64) -> u64;
    /// Writes `new` if the word is `expected`; returns its old value.
    fn compare_exchange(&self, word: Word, expected: u64, new: u64) -> u64;
    /// Writes the block for generations of this parity (0 or 1). No program takes it for valid
    /// before the tail names its generation; later only its flags change.
    fn write_block(&self, which: usize, block: &Block);
    /// Whether the ring has a record (perhaps not yet submitted).
    fn ring_has_record(&self) -> bool;
    /// Writes whole words at this offset in [`crate::abi::delegation::Delegated`]. They needn't be
    /// ordered: the next store of [`Word::Delegation`] publishes them.
    fn write_delegated(&self, offset: usize, bytes: &[u8]) {
        for (at, word) in (offset..).step_by(8).zip(bytes.as_chunks().0) {
            self.store(Word::Delegated(at), u64::from_ne_bytes(*word));
        }
    }
}

/// The settings that are the same in all generations of an epoch.
#[derive(Clone, Debug, Hash)]
pub struct Identity {
    /// The group, and this replica's place in it.
    pub members: Members,
    /// The replicas' addresses, by index.
    pub peers: [Peer; PEERS],
    /// The key with which this replica signs.
    pub key: [u8; 16],
    /// Another key that the others may sign with.
    pub other_key: Option<[u8; 16]>,
    /// Whether `prepare` stores on a backup.
    pub store: bool,
    /// Whether `prepare` answers the Prepares that it stored. Off in disk mode, where a stored
    /// Prepare isn't durable yet. The primary's own copy may be late there as well, so `prepare_ok`
    /// wakes user space twice: when a quorum is complete with that copy, and when it is complete
    /// without.
    pub answer: bool,
    /// Whether `prepare_ok` counts, and `alive` answers, on the primary.
    pub count: bool,
    /// How long after the process's last turn `alive` still answers for it, in nanoseconds.
    pub starved: u64,
}

/// The life signs and the progress of a backup, from acks that the kernel kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heard {
    /// The backup.
    pub from: ReplicaId,
    /// Time when it first echoed `sign` (CLOCK_MONOTONIC).
    pub at: Time,
    /// The highest op that it acknowledged.
    pub op: OpNumber,
    /// The highest life sign that it echoed.
    pub sign: LifeSign,
}

/// An undecided Prepare of the primary.
#[derive(Clone, Copy, Debug, Hash)]
struct OpenSlot {
    op: OpNumber,
    /// The acks that have been reported since it was opened.
    reported: u16,
}

/// User space's half: one per replica, used by one thread. (A clone needs a copy of the memory too;
/// the exploration of all states makes both.)
#[derive(Clone, Debug, Hash)]
pub struct Host<M> {
    memory: M,
    identity: Identity,
    group: u64,
    generation: u16,
    armed: bool,
    primary: bool,
    /// The view that it was last armed for.
    view: View,
    /// Whether `prepare` answers, if it may ([`Identity::answer`]).
    answers: bool,
    /// Whether the programs give or count receipts.
    receipts: bool,
    /// The backups with read leases, as a bit for each index.
    holders: u16,
    /// The replicas whose paths are closed, as a bit for each index.
    closed_paths: u16,
    /// The undecided Prepares, by op.
    open: VecDeque<OpenSlot>,
    /// Per replica, the time and op that were last reported from `heard`.
    reported: [(u64, u64); PEERS],
    requests: Requests,
    /// The serial number of the last delegation, and whether that is open.
    delegated: (u32, bool),
}

impl<M: Memory> Host<M> {
    /// Takes over fresh (zeroed) memory: generation 0, fenced.
    #[must_use]
    pub fn new(memory: M, identity: Identity) -> Host<M> {
        let host = Host {
            memory,
            identity,
            group: 0,
            generation: 0,
            armed: false,
            primary: false,
            view: View(0),
            answers: true,
            receipts: false,
            holders: 0,
            closed_paths: 0,
            open: VecDeque::new(),
            reported: [(0, 0); PEERS],
            requests: Requests::NONE,
            delegated: (0, false),
        };
        host.memory.write_block(0, &host.block(0, 0, View(0)));
        host.memory.store(Word::Tail, tail(0, 0));
        host
    }

    /// The memory.
    #[must_use]
    pub fn memory(&self) -> &M {
        &self.memory
    }

    /// Sets the group's id for the next generation's block.
    pub fn set_group(&mut self, group: u64) {
        self.group = group;
    }

    /// The group has other members from the next generation on.
    ///
    /// # Panics
    /// The kernel's part is armed.
    pub fn set_members(&mut self, members: Members, peers: [Peer; PEERS]) {
        assert!(!self.armed, "members change behind a fence");
        (self.identity.members, self.identity.peers) = (members, peers);
    }

    /// From the next generation on a backup's kernel gives receipts, and a primary's counts only those; or not.
    ///
    /// # Panics
    /// The kernel's part is armed.
    pub fn set_receipts(&mut self, receipts: bool) {
        assert!(!self.armed, "receipts begin and end behind a fence");
        self.receipts = receipts;
    }

    /// The current generation. The ring holds no records of any other armed generation.
    #[must_use]
    pub fn generation(&self) -> u16 {
        self.generation
    }

    /// Whether programs may store or count.
    #[must_use]
    pub fn armed(&self) -> bool {
        self.armed
    }

    /// The message in a record of the ring. None for a notice, which only asks user space to read the
    /// slots, and for a slice of an earlier generation.
    ///
    /// # Panics
    /// The ring holds a record that none of our programs writes: memory is corrupt, and going on
    /// could lose acknowledged ops.
    #[must_use]
    pub fn message<'a>(&self, record: &'a [u8]) -> Option<&'a [u8]> {
        const FRONT: usize = size_of::<RecordHeader>();
        assert!(
            record.len() >= FRONT,
            "a ring record of {} bytes",
            record.len()
        );
        let word = |at: usize| u64::from_ne_bytes(record[at..at + 8].try_into().expect("8 bytes"));
        let (generation, length) = (word(0), word(8));
        if generation == RECORD_NOTICE {
            return None;
        }
        // While fenced (even generations), the ring may still hold records of the armed generation
        // before.
        let stored_by = if self.armed {
            self.generation
        } else {
            self.generation.wrapping_sub(1)
        };
        if generation & RECORD_SLICE != 0 && generation != u64::from(stored_by) | RECORD_SLICE {
            return None;
        }
        assert_eq!(
            generation & !RECORD_SLICE,
            u64::from(stored_by),
            "a ring record of another generation"
        );
        let end = usize::try_from(length)
            .ok()
            .and_then(|length| FRONT.checked_add(length))
            .filter(|end| *end <= record.len())
            .expect("a ring record longer than its reservation");
        Some(&record[FRONT..end])
    }

    /// Acks that complete a quorum with the primary's own copy, and without it.
    fn quorum(&self) -> (u32, u32) {
        let others = self.identity.members.quorum() - 1;
        let others = u32::try_from(others).expect("at most MAX_REPLICAS");
        if self.receipts {
            return (others + 1, others + 1);
        }
        // If a backup's stored Prepare isn't durable yet, neither is the primary's when it is sent.
        (others, others + u32::from(!self.identity.answer))
    }

    fn block(&self, generation: u16, flags: u64, view: View) -> Block {
        let (quorum, sufficient) = self.quorum();
        let members = self.identity.members;
        let words = |key: [u8; 16]| {
            let word = |at: usize| u64::from_le_bytes(key[at..at + 8].try_into().expect("8 bytes"));
            [word(0), word(8)]
        };
        Block {
            generation: u64::from(generation),
            flags,
            view: view.0,
            group: self.group,
            key: words(self.identity.key),
            index: u32::from(members.own().0),
            replicas: u32::try_from(members.places()).expect("at most PEERS"),
            quorum,
            primary: u32::from(members.primary(view).0),
            sufficient,
            voters: u32::from(members.voting()) | u32::from(self.holders) << PEERS,
            starved: self.identity.starved,
            peers: self.identity.peers,
            other_key: words(self.identity.other_key.unwrap_or_default()),
        }
    }

    /// Writes the next generation's block whole, before the tail names that generation.
    fn write_next_block(&mut self, flags: u64, view: View) -> u16 {
        let next = self.generation.wrapping_add(1);
        let block = self.block(next, flags, view);
        // The overwritten block belongs to the generation before the current one. A program that is
        // still copying it can do nothing with its copy, since its exchange expects the older tail.
        // The fence keeps our stores after the atomic that ended that generation, on every CPU.
        fence(Ordering::SeqCst);
        self.memory.write_block(usize::from(next & 1), &block);
        fence(Ordering::SeqCst);
        next
    }

    /// Ends the kernel's part at once: from here on no program, however late, can advance the tail
    /// or mark a slot that counts. Returns exactly the last op that the kernel accepted. The caller
    /// must take the ring's records up to it next.
    pub fn fence(&mut self) -> OpNumber {
        self.memory.store(Word::Turn, 0);
        self.view = View(0);
        let next = self.write_next_block(0, self.view);
        if !kept(Rule::FenceMovesTail) {
            // The next arm's store raises the generation by two at once; until then programs go on.
            let old = self.memory.load(Word::Tail);
            self.generation = next;
            self.armed = false;
            self.open.clear();
            return OpNumber(old & OP_MASK);
        }
        let old = self.memory.fetch_add(Word::Tail, GENERATION_STEP);
        assert_eq!(
            (old >> OP_BITS) as u16,
            self.generation,
            "only this host moves the generation"
        );
        self.generation = next;
        self.armed = false;
        self.open.clear();
        OpNumber(old & OP_MASK)
    }

    /// Starts the kernel's part. The view must be persisted, and the log contiguous up to
    /// `last_op`.
    pub fn arm(&mut self, view: View, primary: bool, last_op: OpNumber) {
        assert!(!self.armed, "armed twice: every arm follows a fence");
        assert!(last_op.0 < OpNumber::LIMIT, "op numbers end at 2^48");
        self.open.clear();
        if primary {
            // Clears acks of older generations, which could match again after 2^16 generations. An
            // ack that arrives between here and the exchange below finds the tail fenced.
            for index in 0..SLOTS as usize {
                self.memory.store(Word::Slot(index), 0);
            }
        }
        (self.primary, self.view) = (primary, view);
        let next = self.write_next_block(self.flags(), view);
        // While fenced, no program moves the tail, so this store races with none.
        self.memory.store(Word::Tail, tail(next, last_op.0));
        self.generation = next;
        self.armed = true;
    }

    /// The flags of an armed generation.
    fn flags(&self) -> u64 {
        let Identity {
            count,
            store,
            answer,
            ..
        } = self.identity;
        let answers = (answer || self.receipts) && self.answers || !kept(Rule::KernelSilentOnDisk);
        let other_key = if self.identity.other_key.is_some() {
            FLAG_OTHER_KEY
        } else {
            0
        };
        let receipts = FLAG_RECEIPTS * u64::from(self.receipts);
        match self.primary {
            true if count => FLAG_COUNT | other_key | receipts,
            false if store && answers => FLAG_STORE | FLAG_ANSWER | other_key | receipts,
            false if store => FLAG_STORE | other_key,
            _ => 0,
        }
    }

    /// Whether `prepare` may answer on a backup.
    #[must_use]
    pub fn may_answer(&self) -> bool {
        self.identity.store && self.identity.answer
    }

    /// Sets whether `prepare` answers the Prepares that it stores from now on, or leaves that to
    /// user space.
    ///
    /// A program that still sees the old flag does what it would have done a moment earlier, and both
    /// are right at any time.
    pub fn set_answering(&mut self, answers: bool) {
        self.answers = answers;
        if !self.primary {
            self.rewrite();
        }
    }

    /// From now on the acks of these backups wake user space, also after a quorum. If a program misses that, the op
    /// is committed when it is due to be sent again.
    pub fn set_holders(&mut self, holders: u16) {
        if std::mem::replace(&mut self.holders, holders) != holders {
            self.rewrite();
        }
    }

    /// The last op that a backup's kernel has accepted. Its record may not be out of the ring yet.
    #[must_use]
    pub fn accepted(&self) -> OpNumber {
        OpNumber(self.memory.load(Word::Tail) & OP_MASK)
    }

    /// From now on this replica signs with `own`, and the others with that or with `other`.
    ///
    /// A program may read half of a key. Then the packet or its answer is refused, as if it had been lost.
    pub fn set_keys(&mut self, own: [u8; 16], other: Option<[u8; 16]>) {
        (self.identity.key, self.identity.other_key) = (own, other);
        self.rewrite();
    }

    /// From now on the same members are at these addresses.
    ///
    /// A program may read half of an address. Then the packet isn't from a member, and is passed on.
    pub fn set_peers(&mut self, peers: [Peer; PEERS]) {
        self.identity.peers = peers;
        self.rewrite();
    }

    /// Writes the present generation's block again. While the tail names its generation, nothing in
    /// it changes but flags, keys, addresses and holders; all other words are written as they are.
    fn rewrite(&mut self) {
        if self.armed {
            let block = self.block(self.generation, self.flags(), self.view);
            fence(Ordering::SeqCst);
            self.memory
                .write_block(usize::from(self.generation & 1), &block);
        }
    }

    /// Claims `after + 1 ..= last` for a backup that appends them itself. False if the kernel
    /// accepted an op first: take its records, then look again.
    pub fn claim(&mut self, after: OpNumber, last: OpNumber) -> bool {
        assert!(
            after < last && last.0 < OpNumber::LIMIT,
            "a claim is for at least one op"
        );
        let expected = if kept(Rule::ClaimFromLog) {
            tail(self.generation, after.0)
        } else {
            self.memory.load(Word::Tail)
        };
        self.memory
            .compare_exchange(Word::Tail, expected, tail(self.generation, last.0))
            == expected
    }

    /// Opens the slot of a Prepare that ends with `op`. The primary calls it right before it sends
    /// that Prepare, also for the second time.
    pub fn open_slot(&mut self, op: OpNumber) {
        assert!(
            self.armed && self.primary,
            "only an armed primary opens slots"
        );
        assert!(op.0 < OpNumber::LIMIT, "op numbers end at 2^48");
        let slots = u64::from(SLOTS);
        match self.open.iter_mut().find(|open| open.op == op) {
            Some(open) => open.reported = 0,
            None => {
                if !kept(Rule::SlotOpenUntilDecided) {
                    self.open.retain(|open| open.op.0 % slots != op.0 % slots);
                }
                assert!(
                    self.open
                        .iter()
                        .all(|open| open.op.0 % slots != op.0 % slots),
                    "slot of op {op} is still undecided for another op"
                );
                let at = self.open.partition_point(|open| open.op < op);
                self.open.insert(at, OpenSlot { op, reported: 0 });
            }
        }
        self.memory.store(
            Word::Slot((op.0 % slots) as usize),
            slot(self.generation, op.0),
        );
        // The programs take the primary's newest op from the tail. No program moves it while
        // FLAG_STORE is off.
        let newest = self.memory.load(Word::Tail) & OP_MASK;
        if op.0 > newest {
            self.memory.fetch_add(Word::Tail, op.0 - newest);
        }
    }

    /// Appends the open slots above `commit` with acks that haven't been reported yet, newest
    /// first; forgets the slots up to `commit`.
    pub fn acks(&mut self, commit: OpNumber, out: &mut Vec<(OpNumber, u16)>) {
        while self.open.front().is_some_and(|open| open.op <= commit) {
            self.open.pop_front();
        }
        for open in self.open.iter_mut().rev() {
            let acks = slot_acks(&self.memory, self.generation, open.op);
            if acks & !open.reported != 0 {
                open.reported |= acks;
                out.push((open.op, acks));
            }
        }
    }

    /// Appends the life signs of each backup since the last call.
    pub fn heard(&mut self, out: &mut Vec<Heard>) {
        for index in 0..self.identity.members.places() {
            let at = self.memory.load(Word::HeardAt(index));
            let word = self.memory.load(Word::HeardOp(index));
            if (at, word) == self.reported[index] {
                continue;
            }
            self.reported[index] = (at, word);
            let present = (word >> OP_BITS) as u16 == self.generation;
            if present || !kept(Rule::HeardOfOneGeneration) {
                out.push(Heard {
                    from: ReplicaId(index as u8),
                    at: Time(at),
                    op: OpNumber(word & OP_MASK),
                    sign: LifeSign(self.memory.load(Word::HeardSign(index))),
                });
            }
        }
    }

    /// Notes that user space had a turn as the primary, at `now` on the programs' clock. From then
    /// on `alive` may answer for it. None: it isn't the primary any more or has stepped down, and
    /// `alive` must not answer.
    pub fn had_turn(&mut self, now: Option<Time>) {
        if self.armed && self.primary {
            let turn = now.map_or(0, |now| now.0);
            self.memory.store(Word::Turn, turn);
        }
    }

    /// Announces that user space will sleep, and which events shall wake it. True if one has
    /// happened already: don't sleep.
    pub fn before_sleep(&mut self, wake_on_store: bool) -> bool {
        let wake = WAKE_ON_QUORUM | if wake_on_store { WAKE_ON_STORE } else { 0 };
        // Programs write a slot and then read this word; user space writes the word and then reads
        // the slots. So at least one side sees the other's write.
        self.memory.store(Word::Wake, wake);
        let (quorum, _) = self.quorum();
        let completed = self.open.iter().any(|open| {
            let acks = slot_acks(&self.memory, self.generation, open.op);
            acks & !open.reported != 0 && acks.count_ones() >= quorum
        });
        completed || (wake_on_store && self.memory.ring_has_record())
    }

    /// Announces that user space is awake. It reads slots and ring before it sleeps again.
    pub fn after_sleep(&mut self) {
        self.memory.store(Word::Wake, 0);
    }
}

/// The acks in the slot of `op`; none if the slot is another generation's or another op's.
fn slot_acks<M: Memory>(memory: &M, generation: u16, op: OpNumber) -> u16 {
    let word = memory.load(Word::Slot((op.0 % u64::from(SLOTS)) as usize));
    if word & !0xffff == slot(generation, op.0) {
        (word & 0xffff) as u16
    } else {
        0
    }
}
