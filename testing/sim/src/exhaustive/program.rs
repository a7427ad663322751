//! A model of `prepare` and `prepare_ok`, in steps between accesses to shared memory. It does the
//! same as the bytecode of `electrode_fastpath::programs`, in a form that can be copied, compared
//! and stopped. `twin` compares the two.
//!
//! A step is one access that others could tell from its neighbours. The block is copied in one
//! step: a program that copies a block while it is being written has read an old tail, so its
//! exchange fails. (The simulator writes blocks word by word.)

#[cfg(test)]
mod twin;

use std::rc::Rc;

use electrode_fastpath::abi::{
    BATCH_OPS, FLAG_ANSWER, FLAG_COUNT, FLAG_STORE, OP_BITS, OP_MASK, SLOTS, slot,
};
use electrode_vr::message::PrepareOk;
use electrode_vr::rules::{Rule, kept};
use electrode_vr::{LifeSign, Message, OpNumber, Prepare, ReplicaId, View};

use super::memory::{Record, State};

/// Tries for a slot's word before the ack is passed up.
const TRIES: u8 = 4;

/// The fate of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// User space gets it.
    Pass,
    /// It is dropped.
    Drop,
    /// It was answered.
    Answered,
}

/// A program's next step, and the values that it needs for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum At {
    /// Reads the tail.
    Tail,
    /// Copies the block of the generation that the tail named, and judges the message. A Prepare
    /// that it takes gets its record.
    Block { tail: u64 },
    /// `prepare`: exchanges the tail.
    Exchange { tail: u64, answers: bool },
    /// `prepare`: submits its record, and answers; in disk mode it passes the message instead.
    Submit { view: u64, answers: bool },
    /// `prepare`, for ops that are there already: checks that the generation is still the same, and
    /// answers.
    Again { tail: u64 },
    /// `prepare_ok`: reads the slot, which has to be opened like this.
    Slot { opened: u64, tries: u8 },
    /// `prepare_ok`: exchanges the slot's word.
    Mark { opened: u64, word: u64, tries: u8 },
}

/// One run of a program.
#[derive(Clone, Debug, Hash)]
pub(super) struct Program {
    pub(super) number: u8,
    pub(super) from: ReplicaId,
    pub(super) message: Rc<Message>,
    at: At,
    /// `prepare`: it has lost a race for the tail once.
    retried: bool,
    /// The ring has no room for it.
    full: bool,
}

impl Program {
    /// A program that takes a packet. None if `dispatch` calls neither of the two for it.
    pub(super) fn new(
        number: u8,
        from: ReplicaId,
        message: &Rc<Message>,
        full: bool,
    ) -> Option<Program> {
        matches!(**message, Message::Prepare(_) | Message::PrepareOk(_)).then(|| Program {
            number,
            from,
            message: Rc::clone(message),
            at: At::Tail,
            retried: false,
            full,
        })
    }

    /// One step; the verdict if it was the last.
    pub(super) fn step(&mut self, state: &mut State) -> Option<Verdict> {
        let message = Rc::clone(&self.message);
        match (&*message, self.at) {
            (_, At::Tail) => {
                self.at = At::Block { tail: state.tail };
                None
            }
            (Message::Prepare(prepare), At::Block { tail }) => self.judge(state, prepare, tail),
            (Message::Prepare(prepare), At::Exchange { tail, answers }) => {
                self.exchange(state, prepare, tail, answers)
            }
            (Message::Prepare(prepare), At::Submit { view, answers }) => {
                for record in &mut state.ring {
                    if record.writer == Some(self.number) {
                        record.writer = None;
                    }
                }
                let control = state.blocks[(state.generation() & 1) as usize];
                let view = if kept(Rule::ViewReadOnce) {
                    view
                } else {
                    control.view
                };
                if !answers {
                    return Some(Verdict::Pass);
                }
                self.answer(state, view, prepare, prepare.last());
                Some(Verdict::Answered)
            }
            (Message::Prepare(prepare), At::Again { tail }) => {
                let control = state.blocks[(tail >> OP_BITS & 1) as usize];
                let same = state.generation() == tail >> OP_BITS;
                if !same || control.flags & FLAG_ANSWER == 0 {
                    return Some(Verdict::Pass);
                }
                let newest = OpNumber(tail & OP_MASK);
                self.answer(state, prepare.view.0, prepare, newest);
                Some(Verdict::Answered)
            }
            (
                Message::PrepareOk(PrepareOk {
                    view,
                    op,
                    last_op,
                    sign,
                }),
                At::Block { tail },
            ) => self.judge_ack(state, tail, (*view, *op, *last_op), *sign),
            (Message::PrepareOk(PrepareOk { op, .. }), At::Slot { opened, tries }) => {
                let word = state.slot(op.0);
                if word & !0xffff != opened {
                    return Some(Verdict::Pass);
                }
                if word & (1 << self.from.0) != 0 {
                    return Some(Verdict::Drop);
                }
                self.at = At::Mark {
                    opened,
                    word,
                    tries,
                };
                None
            }
            (
                Message::PrepareOk(PrepareOk { op, .. }),
                At::Mark {
                    opened,
                    word,
                    tries,
                },
            ) => {
                let bit = 1 << self.from.0;
                let now = state.slot(op.0);
                if now & !0xffff != opened && !kept(Rule::SlotByExchange) {
                    state.broken.get_or_insert(format!(
                        "an ack of op {op} marks a slot that was opened anew: {now:x}"
                    ));
                }
                if !kept(Rule::SlotByExchange) {
                    state.set_slot(op.0, now | bit);
                    return Some(Verdict::Drop);
                }
                if now == word {
                    state.set_slot(op.0, word | bit);
                    return Some(Verdict::Drop);
                }
                if tries + 1 == TRIES {
                    return Some(Verdict::Pass);
                }
                self.at = At::Slot {
                    opened,
                    tries: tries + 1,
                };
                None
            }
            (message, at) => unreachable!("{message:?} at {at:?}"),
        }
    }

    /// `prepare`, up to its record.
    fn judge(&mut self, state: &mut State, prepare: &Prepare, tail: u64) -> Option<Verdict> {
        let (generation, last_op) = (tail >> OP_BITS, tail & OP_MASK);
        let control = state.blocks[(generation & 1) as usize];
        let fenced = if kept(Rule::KernelRefusesFenced) {
            control.generation != generation || control.flags & FLAG_STORE == 0
        } else {
            control.replicas == 0
        };
        let (view, first, last) = (prepare.view.0, prepare.first.0, prepare.last().0);
        if fenced || (view > control.view && kept(Rule::KernelRefusesNewerView)) {
            return Some(Verdict::Pass);
        }
        if first == 0 || last > OP_MASK || last - first >= BATCH_OPS {
            return Some(Verdict::Drop);
        }
        if view < control.view && kept(Rule::KernelRefusesOlderView) {
            return Some(Verdict::Drop);
        }
        let any_view = !kept(Rule::KernelRefusesNewerView) || !kept(Rule::KernelRefusesOlderView);
        if u32::from(self.from.0) != control.primary && !any_view {
            return Some(Verdict::Drop);
        }
        if last <= last_op {
            self.at = At::Again { tail };
            return None;
        }
        if first > last_op + 1 && kept(Rule::KernelRefusesGap) {
            return Some(Verdict::Pass);
        }
        if self.full {
            if !kept(Rule::StoredBeforeAck) && state.tail == tail {
                state.tail = generation << OP_BITS | last;
            }
            return Some(Verdict::Pass);
        }
        state.ring.push_back(Record {
            generation,
            prepare: prepare.clone(),
            writer: Some(self.number),
            accepted: false,
        });
        let answers = control.flags & FLAG_ANSWER != 0;
        self.at = At::Exchange { tail, answers };
        None
    }

    /// `prepare`: the atomic that decides.
    fn exchange(
        &mut self,
        state: &mut State,
        prepare: &Prepare,
        tail: u64,
        answers: bool,
    ) -> Option<Verdict> {
        let tail = if kept(Rule::TailOfOneGeneration) {
            tail
        } else {
            state.tail
        };
        let own = |record: &Record| record.writer == Some(self.number);
        if state.tail == tail {
            state.tail = (tail & !OP_MASK) | prepare.last().0;
            if let Some(record) = state.ring.iter_mut().find(|record| own(record)) {
                record.accepted = true;
            }
            self.check_accepted(state, prepare);
            self.at = At::Submit {
                view: prepare.view.0,
                answers,
            };
            return None;
        }
        if kept(Rule::LostRaceDiscarded) {
            // A discarded record. Only user space can tell it from none, and skips it when it takes
            // records.
            state.ring.retain(|record| !own(record));
        } else {
            for record in &mut state.ring {
                if record.writer == Some(self.number) {
                    record.writer = None;
                }
            }
        }
        if self.retried {
            return Some(Verdict::Pass);
        }
        self.retried = true;
        self.at = At::Tail;
        None
    }

    /// R2, R3: only for a normal backup of the view, which is the promised one.
    fn check_accepted(&self, state: &mut State, prepare: &Prepare) {
        let right = state.armed.is_some_and(|armed| {
            u64::from(armed.generation) == state.generation()
                && !armed.primary
                && armed.view == prepare.view
                && armed.view == state.promised
        });
        if !right {
            let (armed, promised) = (state.armed, state.promised);
            let (op, view) = (prepare.last(), prepare.view);
            state.broken.get_or_insert(format!(
                "the kernel accepts op {op} of view {view}; it was started for {armed:?}, and view {promised} is promised"
            ));
        }
    }

    fn answer(&self, state: &mut State, view: u64, prepare: &Prepare, last_op: OpNumber) {
        let message = Message::PrepareOk(PrepareOk {
            view: View(view),
            op: prepare.last(),
            last_op,
            sign: prepare.sign,
        });
        state.answers.push((self.from, message));
    }

    /// `prepare_ok`, up to its slot.
    fn judge_ack(
        &mut self,
        state: &mut State,
        tail: u64,
        (View(view), OpNumber(op), OpNumber(progress)): (View, OpNumber, OpNumber),
        sign: LifeSign,
    ) -> Option<Verdict> {
        let (generation, newest) = (tail >> OP_BITS, tail & OP_MASK);
        let control = state.blocks[(generation & 1) as usize];
        if control.generation != generation || control.flags & FLAG_COUNT == 0 {
            return Some(Verdict::Pass);
        }
        let from = u32::from(self.from.0);
        if from >= control.replicas || from == control.index {
            return Some(Verdict::Drop);
        }
        if kept(Rule::KernelCountsOneView) && view != control.view {
            return Some(if view > control.view {
                Verdict::Pass
            } else {
                Verdict::Drop
            });
        }
        if control.voters >> from & 1 == 0 {
            return Some(Verdict::Pass);
        }
        if op > progress || progress > newest {
            return Some(Verdict::Drop);
        }
        if newest - op >= u64::from(SLOTS) {
            return Some(Verdict::Pass);
        }
        // R9. There is no time here, but `at` still changes when there is news.
        let word = generation << OP_BITS | progress;
        let heard = state.heard.entry(usize::from(self.from.0)).or_default();
        let another = heard.op >> OP_BITS != generation;
        if another || word > heard.op {
            (heard.at, heard.op) = (word + 1, word);
        }
        if another || sign.0 > heard.sign {
            heard.sign = sign.0;
        }
        let opened = slot(u16::try_from(generation).expect("16 bits"), op);
        self.at = At::Slot { opened, tries: 0 };
        None
    }
}
