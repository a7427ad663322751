//! A primary's kernel orders only for a process that is in time, and what it tells a client comes true.

use std::collections::BTreeMap;

use electrode_vr::{OpNumber, Time, View};

use super::{Life, Rule, Verdict};
use crate::machine::{Blind, Ledger, OpKey};
use crate::plan::MS;

pub(super) const ORDERS: Rule = Rule {
    name: "a kernel orders only for a primary that has had a turn lately",
    source: "docs/internals/fast-path.md R11, R16",
};

pub(crate) const TRUE: Rule = Rule {
    name: "an op is executed with the number that its client was told, and accepted if a kernel told it",
    source: "docs/internals/fast-path.md R13, R14",
};

/// A primary that has delegated sleeps for at most so many nanoseconds.
const SLEEP: u64 = 5 * MS;

/// What a client heard about a put that needed no result.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Told {
    pub(crate) key: OpKey,
    pub(crate) number: OpNumber,
    pub(crate) by_kernel: bool,
}

/// What kernels have confirmed, and how such ops were executed.
#[derive(Debug, Default)]
pub(crate) struct Delegated {
    pub(super) heartbeat: u64,
    /// The last op that a kernel has declared committed.
    pub(super) confirmed: OpNumber,
    executed: BTreeMap<OpKey, Blind>,
}

impl Delegated {
    pub(super) fn note(&mut self, ledger: &Ledger) {
        let executed = ledger.blind.take().into_iter();
        self.executed
            .extend(executed.map(|blind| (blind.key, blind)));
    }

    pub(super) fn place(&self, key: OpKey) -> Option<u64> {
        Some(self.executed.get(&key)?.place)
    }

    /// Whether the ledger refused this op, which then had no effect.
    pub(crate) fn was_refused(&self, key: OpKey) -> bool {
        self.executed.get(&key).is_some_and(|blind| blind.refused)
    }

    /// `order` began with an op at `began`, and the process had its last turn at `turn`.
    pub(super) fn ordered(&self, life: &Life, generation: u16, began: u64, turn: Time) -> Verdict {
        if !matches!(life.generations.get(&generation), Some((_, true))) {
            return Err(format!("generation {generation} isn't a primary's"));
        }
        match began.saturating_sub(turn.0) {
            idle if idle > SLEEP + self.heartbeat => {
                Err(format!("its last turn was {} us before", idle / 1000))
            }
            _ => Ok(()),
        }
    }

    /// At the end of a run, when every committed op is executed.
    pub(crate) fn came_true(&self, told: &Told) -> Verdict {
        match self.executed.get(&told.key) {
            Some(it) if it.number == told.number && !(it.refused && told.by_kernel) => Ok(()),
            other => Err(format!("{told:?}, but its execution is {other:?}")),
        }
    }
}

/// A Prepare leaves that a kernel has built.
pub(super) fn prepared(life: &Life, view: View) -> Verdict {
    match life
        .generations
        .values()
        .any(|armed| *armed == (view, true))
    {
        true => Ok(()),
        false => Err(format!(
            "a kernel sends a Prepare of view {view}, which its replica never led"
        )),
    }
}
