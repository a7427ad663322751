//! The steps of a move at its source. [`Transition::Release`] is the one decision.

use electrode_vr::rules::{Rule, kept};

use super::{Cluster, Move, Phase, Ranges, Reply, Shard, Standing, Transition};
use crate::data::keyspace::Keyspace;

/// Most moves that wait, and most that are listed after their end.
const QUEUED: usize = 1024;
const LISTED: usize = 32;

/// A freeze sweeps up to so many times.
const SWEEPS: usize = 64;

impl Cluster {
    /// Returns the number of the last one. The errors are in Valkey's words where it has some.
    pub(super) fn queue(&mut self, moves: Vec<(Ranges, Shard)>, now: u64) -> Result<u64, Reply> {
        let mut id = self.moves.last().map_or(0, |last| last.id);
        for (slots, target) in moves {
            self.check_move(&slots, target).map_err(Reply::Refused)?;
            id += 1;
            self.moves.push(Move {
                id,
                slots,
                target,
                phase: Phase::Queued,
                created: now,
                updated: now,
                message: String::new(),
            });
        }
        let ended = self.moves.iter().take_while(|it| it.phase.is_final());
        self.moves.drain(..ended.count().saturating_sub(LISTED));
        Ok(id)
    }

    fn check_move(&self, slots: &Ranges, target: Shard) -> Result<(), String> {
        let open = || self.moves.iter().filter(|it| !it.phase.is_final());
        let peer = self.peers.get(&target).map(|it| it.profile.standing);
        if !self.is_member() || slots.slots().any(|it| self.map.owner(it) != self.shard) {
            return Err("ERR Slots are not served by this node.".into());
        }
        if target == self.shard {
            return Err("ERR Target node can not be this node.".into());
        }
        if peer != Some(Standing::Member) {
            return Err(format!(
                "ERR shard {target} hasn't joined the cluster yet: see `electrode status`"
            ));
        }
        let is_moving =
            |slot: &u16| open().any(|it| it.phase != Phase::Released && it.slots.contains(*slot));
        if let Some(slot) = slots.slots().find(is_moving) {
            return Err(format!("ERR I am already migrating slot {slot}."));
        }
        match open().count() {
            ..QUEUED => Ok(()),
            _ => Err(format!(
                "ERR {QUEUED} moves are waiting: try again when some have ended"
            )),
        }
    }

    /// Ends some of the moves that haven't released their slots. Returns whether there were any.
    fn end_moves(
        &mut self,
        which: impl Fn(&Move) -> bool,
        (phase, message): (Phase, &str),
        now: u64,
    ) -> bool {
        let (mut has_ended, mut was_running) = (false, false);
        let open = (self.moves.iter_mut())
            .filter(|it| !it.phase.is_final() && it.phase != Phase::Released);
        for one in open.filter(|it| which(it)) {
            (has_ended, was_running) = (true, was_running || one.phase != Phase::Queued);
            (one.phase, one.message, one.updated) = (phase, message.to_owned(), now);
        }
        if was_running {
            self.own.attempt = None;
            self.announce();
        }
        self.step += u64::from(has_ended);
        has_ended
    }

    pub(super) fn cancel(&mut self, now: u64) -> Result<(), Reply> {
        let has_ended = self.end_moves(|_| true, (Phase::Cancelled, ""), now);
        has_ended.ok_or_else(|| Reply::refused("ERR No migrations ongoing"))
    }

    pub(super) fn fail_moves_to(&mut self, shard: Shard, now: u64) {
        let end = (Phase::Failed, "the target was restored or replaced");
        self.end_moves(|it| it.target == shard, end, now);
    }

    pub(super) fn advance(
        &mut self,
        step: u64,
        transition: Transition,
        space: &mut Keyspace,
    ) -> Result<(), Reply> {
        let outdated = || Reply::later("the move has gone on meanwhile");
        let at = self.moves.iter().position(|it| !it.phase.is_final());
        let at = at.filter(|_| step == self.step || !kept(Rule::MoveStepsInOrder));
        let current = &mut self.moves[at.ok_or_else(outdated)?];
        let mut attempt = self.own.attempt;
        current.phase = match (current.phase, transition) {
            (Phase::Queued | Phase::Copying | Phase::Frozen, Transition::Begin(number)) => {
                attempt = Some(number);
                Phase::Copying
            }
            (Phase::Copying, Transition::Freeze) => {
                remove_expired(space)?;
                Phase::Frozen
            }
            (Phase::Frozen, Transition::Thaw) => Phase::Copying,
            (Phase::Frozen, Transition::Release) => {
                (self.map, attempt) = (self.map.moved(&current.slots, current.target), None);
                Phase::Released
            }
            (Phase::Released, Transition::Finish) => Phase::Done,
            (Phase::Queued | Phase::Copying | Phase::Frozen, Transition::Fail(why)) => {
                (current.message, attempt) = (why, None);
                Phase::Failed
            }
            _ => return Err(outdated()),
        };
        (current.updated, self.step) = (space.now(), self.step + 1);
        if std::mem::replace(&mut self.own.attempt, attempt).is_some() && attempt.is_none() {
            self.announce();
        }
        Ok(())
    }
}

/// The target's copy of a key expires a little later. If a client has seen the key expire here, it must not
/// find it there, so its removal has to be among the last changes.
fn remove_expired(space: &mut Keyspace) -> Result<(), Reply> {
    for _ in 0..SWEEPS {
        if !space.has_expired_data() {
            return Ok(());
        }
        space.sweep();
    }
    Err(Reply::later("many keys are expiring"))
}
