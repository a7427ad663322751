//! Histories of the group by number, and the history that follows from each with new observations.
//! Each result is computed once.

use std::collections::HashMap;
use std::rc::Rc;

use electrode_vr::{ReplicaId, View};

use super::history::History;
use super::node::Seen;
use super::numbered::{Numbered, Quick};
use crate::checks::Violation;

/// The number of the history before the first event, and of an empty list of observations.
pub(super) const NOTHING: u32 = 0;

/// Observations about a replica in one of its lives.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Shown {
    who: ReplicaId,
    life: u8,
    seen: Vec<Seen>,
}

pub(super) struct Histories {
    replicas: u8,
    histories: Numbered<History>,
    shown: Numbered<Shown>,
    judged: HashMap<(u32, u32), Result<u32, Violation>, Quick>,
    /// By history, and the views that the replicas have promised.
    settled: HashMap<(u32, u64), u32, Quick>,
    /// The most ops that were committed.
    pub(super) most_commits: usize,
}

impl Histories {
    pub(super) fn new(replicas: u8, first: History) -> Histories {
        let nothing = Shown {
            who: ReplicaId(0),
            life: 0,
            seen: Vec::new(),
        };
        Histories {
            replicas,
            histories: Numbered::beginning_with(Rc::new(first)),
            shown: Numbered::beginning_with(Rc::new(nothing)),
            judged: HashMap::default(),
            settled: HashMap::default(),
            most_commits: 0,
        }
    }

    /// How many there are.
    pub(super) fn len(&self) -> usize {
        self.histories.len()
    }

    pub(super) fn history(&self, number: u32) -> &History {
        &self.histories[number]
    }

    /// The number of these observations about a replica.
    pub(super) fn seen(&mut self, who: usize, life: u8, seen: Vec<Seen>) -> u32 {
        if seen.is_empty() {
            return NOTHING;
        }
        let who = ReplicaId(u8::try_from(who).expect("few replicas"));
        self.shown.number(Rc::new(Shown { who, life, seen }))
    }

    /// A history with new observations about a replica.
    ///
    /// # Errors
    /// It breaks a rule.
    pub(super) fn judged(&mut self, history: u32, shown: u32) -> Result<u32, Violation> {
        if shown == NOTHING {
            return Ok(history);
        }
        if let Some(judged) = self.judged.get(&(history, shown)) {
            return judged.clone();
        }
        let Shown { who, life, seen } = &*Rc::clone(&self.shown[shown]);
        let mut next = (*self.histories[history]).clone();
        let verdict = seen
            .iter()
            .try_for_each(|seen| next.judge(*who, *life, self.replicas, seen));
        let judged = verdict.map(|()| {
            self.most_commits = self.most_commits.max(next.commits());
            self.histories.number(Rc::new(next))
        });
        self.judged.insert((history, shown), judged.clone());
        judged
    }

    /// A history in which a request was taken.
    pub(super) fn begun(&mut self, history: u32) -> u32 {
        if self.histories[history].begun {
            return history;
        }
        let mut next = (*self.histories[history]).clone();
        next.begun = true;
        self.histories.number(Rc::new(next))
    }

    /// A history without the parts that make no difference any more once the replicas have promised
    /// these views.
    pub(super) fn settled(&mut self, history: u32, promised: &[View]) -> u32 {
        let views = promised.iter().fold(0, |views, view| {
            let number = view.number() << 1 | u64::from(view.epoch());
            views << 8 | u64::from(u8::try_from(number).expect("few views"))
        });
        if let Some(settled) = self.settled.get(&(history, views)) {
            return *settled;
        }
        let mut next = (*self.histories[history]).clone();
        next.settle(promised);
        let settled = self.histories.number(Rc::new(next));
        self.settled.insert((history, views), settled);
        settled
    }
}
