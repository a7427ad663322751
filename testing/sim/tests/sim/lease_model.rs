//! All states of a model of docs/internals/reads.md, in discrete time. The search of the real code has no clocks.
//!
//! There are a primary, a holder, and other backups that act as one. A message may arrive any number of times, at any
//! later moment, until the next one of its kind replaces it. Clocks don't drift, and there is one op.

use std::collections::HashSet;

/// A backup is bound for so many ticks, and a grant lasts at most so many.
const BOUND: u8 = 3;
const GRANT: u8 = 2;

const HOLDER: usize = 0;

/// A rule that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    RenewalDoesntBind,
    CommitIgnoresHolder,
    CountsFromArrival,
    GrantBeyondOwnLease,
    IgnoresGrantsOp,
    PrimaryUnbound,
    ResignsAtOnce,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Backup {
    has_op: bool,
    /// Whether the last renewal has bound it, and for how many more ticks it is bound.
    has_renewed: bool,
    bound: u8,
    has_resign: bool,
    has_left: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    backups: [Backup; 2],
    is_committed: bool,
    has_resigned: bool,
    has_left: bool,
    /// The ticks that are left: of the primary's lease, of its wait for the holder, and of the holder's lease.
    lease: u8,
    waits: u8,
    holds: u8,
    /// Whether the holder's reads wait for the op.
    needs_op: bool,
    /// The age of each message. A grant has its request's, its length, and whether the op was committed.
    renewal: Option<u8>,
    request: Option<u8>,
    grant: Option<(u8, u8, bool)>,
}

struct Model {
    /// The number of the other backups.
    others: usize,
    flaw: Option<Flaw>,
}

impl Model {
    fn keeps(&self, rule: Flaw) -> bool {
        self.flaw != Some(rule)
    }

    fn is_quorum(&self, state: &State, primary: bool, counts: fn(&Backup) -> bool) -> bool {
        let [holder, others] = state.backups.map(|it| usize::from(counts(&it)));
        2 * (usize::from(primary) + holder + others * self.others) > 2 + self.others
    }

    /// Invariants 1 to 3.
    fn holds(&self, state: &State) -> bool {
        let sees_op = state.backups[HOLDER].has_op || state.needs_op || !state.is_committed;
        let has_new_view = self.is_quorum(state, state.has_left, |it| it.has_left);
        state.holds == 0 || sees_op && !has_new_view && state.holds <= state.waits
    }

    fn successors(&self, now: State) -> Vec<State> {
        let mut all = Vec::new();
        let mut may = |is_possible: bool, change: &dyn Fn(&mut State)| {
            let mut next = now;
            is_possible.then(|| change(&mut next));
            all.push(next);
        };
        let leads = !now.has_resigned && !now.has_left;
        may(true, &tick);
        may(leads, &|next| {
            next.renewal = Some(0);
            next.backups
                .iter_mut()
                .for_each(|it| it.has_renewed = false);
        });
        let is_renewed = self.is_quorum(&now, true, |it| it.has_renewed);
        may(leads && is_renewed, &|next| {
            next.lease = next.lease.max(BOUND - now.renewal.unwrap_or(BOUND));
        });
        let holder = now.backups[HOLDER];
        let is_awaited = now.waits > 0 && !holder.has_op && self.keeps(Flaw::CommitIgnoresHolder);
        let is_decided = self.is_quorum(&now, true, |it| it.has_op);
        may(!now.has_left && is_decided && !is_awaited, &|next| {
            next.is_committed = true
        });
        may(!holder.has_left, &|next| next.request = Some(0));
        if let Some(age) = now.request {
            may(leads && now.lease > 0, &|next| {
                let rest = if self.keeps(Flaw::GrantBeyondOwnLease) {
                    now.lease
                } else {
                    GRANT
                };
                next.grant = Some((age, rest.min(GRANT), now.is_committed));
                next.waits = next.waits.max(rest.min(GRANT));
            });
        }
        if let Some((age, length, needs_op)) = now.grant {
            let age = if self.keeps(Flaw::CountsFromArrival) {
                age
            } else {
                0
            };
            may(
                !holder.has_left && length.saturating_sub(age) > now.holds,
                &|next| {
                    next.holds = length - age;
                    next.needs_op = needs_op && self.keeps(Flaw::IgnoresGrantsOp);
                },
            );
        }
        let is_free = |flaw| now.waits == 0 || !self.keeps(flaw);
        may(leads && is_free(Flaw::ResignsAtOnce), &|next| {
            next.has_resigned = true
        });
        may(is_free(Flaw::PrimaryUnbound), &|next| next.has_left = true);
        for (at, backup) in now.backups.into_iter().enumerate() {
            let is_new = now.renewal.is_some() && !backup.has_renewed;
            may(!backup.has_left && !backup.has_resign && is_new, &|next| {
                next.backups[at].has_renewed = true;
                next.backups[at].bound = if self.keeps(Flaw::RenewalDoesntBind) {
                    BOUND
                } else {
                    0
                };
            });
            may(!backup.has_left, &|next| next.backups[at].has_op = true);
            may(now.has_resigned, &|next| {
                (next.backups[at].has_resign, next.backups[at].bound) = (true, 0);
            });
            may(backup.bound == 0, &|next| {
                next.backups[at].has_left = true;
                next.holds = if at == HOLDER { 0 } else { next.holds };
            });
        }
        all
    }

    /// The number of states, or one that breaks an invariant.
    fn explore(&self) -> Result<usize, State> {
        let (mut seen, mut left) = (HashSet::new(), vec![State::default()]);
        while let Some(state) = left.pop() {
            if !self.holds(&state) {
                return Err(state);
            }
            let next = self.successors(state).into_iter();
            left.extend(next.filter(|next| *next != state && seen.insert(*next)));
        }
        Ok(seen.len())
    }
}

fn tick(state: &mut State) {
    let [one, other] = &mut state.backups;
    for left in [
        &mut one.bound,
        &mut other.bound,
        &mut state.lease,
        &mut state.waits,
        &mut state.holds,
    ] {
        *left = left.saturating_sub(1);
    }
    state.renewal = state.renewal.map(|age| BOUND.min(age + 1));
    state.request = state.request.map(|age| GRANT.min(age + 1));
    state.grant = (state.grant).map(|(age, length, op)| (GRANT.min(age + 1), length, op));
}

#[test]
fn no_order_of_events_lets_a_holder_miss_an_op_or_a_view() {
    for others in [1, 3] {
        let states = Model { others, flaw: None }.explore().unwrap();
        println!("{} replicas: {states} states", others + 2);
        assert!(states > 10_000);
    }
}

#[test]
fn each_rule_is_needed() {
    for (flaw, others) in [
        (Flaw::RenewalDoesntBind, 3),
        (Flaw::CommitIgnoresHolder, 1),
        (Flaw::CountsFromArrival, 1),
        (Flaw::GrantBeyondOwnLease, 3),
        (Flaw::IgnoresGrantsOp, 1),
        (Flaw::PrimaryUnbound, 1),
        (Flaw::ResignsAtOnce, 3),
    ] {
        let flaw = Some(flaw);
        assert!(Model { others, flaw }.explore().is_err(), "{flaw:?}");
    }
}
