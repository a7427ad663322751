//! Executes the ops of the Redis port ([`crate::batch`]), and its reads.

mod chains;
mod guards;
pub(super) mod parts;
pub(super) mod prefetch;
mod runner;
mod stage;
#[cfg(test)]
mod tests;

use electrode_vr::Context;
use electrode_vr::rules::{Rule, kept};

use crate::Kv;
use crate::answer::{Answer, Answers};
use crate::batch::commands::{take_bytes, take_words};
use crate::batch::{
    Header, Kind, LOCAL_RESULT, MAX_REPLY_BYTES, Marks, Outcome, ReadIndex, Results, TRACKED_READ,
    Unit, Words,
};
use crate::commands::{Access, is_due};
use crate::data::keyspace::INTERNAL;
use crate::data::tree::Purpose;
use crate::error_kind::ErrorKind;
use crate::level;
use crate::lookups::Lookups;
use crate::stopwatch::Stopwatch;
use crate::watch::Attempt;
use prefetch::prefetch;
use runner::Runner;

pub use stage::{Mark, Stage};

/// An empty batch removes so many times the usual number of expired keys.
fn sweeps(level: u32) -> usize {
    match level {
        ..level::SETTINGS => 32,
        level::SETTINGS..level::FINGERPRINTS => 64,
        _ => 12,
    }
}

impl Kv {
    /// Executes an op of the Redis port.
    pub(crate) fn apply_batch(
        &mut self,
        context: &Context,
        mut header: Header,
        body: &[u8],
    ) -> Vec<u8> {
        let long = header.marks.contains(Marks::LONG);
        let (whole, mut body) = (body, body);
        let joined;
        if header.kind == Kind::Part {
            let mut runner = Runner::new(header.seed, context.level, true);
            let mut call = |words: &[&[u8]]| {
                self.space.select(INTERNAL);
                runner.answer(&mut self.space, words)
            };
            joined = match parts::take((header.seed, false), whole, &mut call) {
                Ok(op) => op,
                Err(result) => return result,
            };
            (header, body) = Header::read(&joined).expect("it was checked");
        }
        let is_limited = long && context.level >= level::CHAINS;
        let runner =
            Runner::new(header.seed, context.level, long).within(is_limited.then_some(self));
        let result = match header.kind {
            Kind::Index => self.read_index(context.elapsed).encode(),
            Kind::Effects => self.apply_effects(context, body),
            Kind::Evict => {
                self.apply_evictions(body);
                Results::default().encode()
            }
            Kind::Uses => {
                self.apply_uses(body);
                Results::default().encode()
            }
            Kind::Batch if header.marks.contains(Marks::AT_PRIMARY) => {
                Results::refusal("ERR the primary can't run scripts")
            }
            Kind::Cluster | Kind::Memory => {
                unreachable!("it is executed elsewhere, and has no parts")
            }
            Kind::Batch | Kind::Part => self.apply_units(context, runner, body),
        };
        if result.len() <= MAX_REPLY_BYTES {
            return result;
        }
        self.space.events.result(header.seed, result);
        LOCAL_RESULT.to_vec()
    }

    fn apply_units(&mut self, context: &Context, mut runner: Runner, body: &[u8]) -> Vec<u8> {
        if body.is_empty() {
            (1..sweeps(context.level)).for_each(|_| self.space.sweep());
        }
        let mut results = Results::default();
        // Below their levels, a chain and a sender make a unit malformed.
        let is_known = |unit: &Unit<'_>| {
            context.level >= level::FINGERPRINTS
                || unit.sender.is_none() && (unit.chain.is_none() || context.level >= level::CHAINS)
        };
        let mut is_allowed = true;
        self.stopwatch.begin_op(runner.seed);
        let (mut units, mut prefetched) = (Unit::all(body).take_while(is_known), 0);
        while let Some(unit) = units.next() {
            if prefetched == 0 {
                prefetched = prefetch(
                    &self.space,
                    [unit].into_iter().chain(units.clone()),
                    Purpose::Write,
                );
            }
            prefetched -= 1;
            self.stopwatch.begin_unit();
            if let Some(sender) = unit.sender {
                is_allowed = self.fingerprints.contains(sender);
            }
            let is_admitted = is_allowed && chains::admit(&mut self.space, &unit);
            let outcome = match (is_admitted, unit.atomic) {
                (false, _) => Outcome::Skipped,
                (true, true) => self.apply_transaction(&mut runner, &unit),
                (true, false) => runner.run_unit(
                    Access::Write(&mut self.space),
                    &unit,
                    self.quota,
                    &mut self.stopwatch,
                    None,
                ),
            };
            if let Outcome::Executed { commands, answers } = outcome
                && commands as usize == unit.commands.len()
                && !unit.notice.is_empty()
            {
                let attempt = attempt_of(&unit, answers);
                self.space.events.notice(unit.notice, attempt);
            }
            self.space.set_importing(false);
            chains::note(&mut self.space, &unit, Some(outcome));
            results.push(outcome);
            if runner.has_done_enough(results.bytes()) {
                break;
            }
        }
        self.stopwatch.stop();
        units.for_each(|unit| chains::note(&mut self.space, &unit, None));
        results.encode()
    }

    fn apply_transaction<'r>(&mut self, runner: &'r mut Runner, unit: &Unit<'_>) -> Outcome<'r> {
        if let Some(Err(error)) = self
            .space
            .table()
            .map(|it| it.admit_unit(unit, runner.level))
        {
            return runner.refuse(&error);
        }
        if let Some(outcome) = guards::failure(&self.space, unit, runner.level) {
            return outcome;
        }
        let mut quota = self.quota;
        runner.quota = quota;
        if kept(Rule::QuotaBeforeTransaction) {
            if let Some(quota) = quota.filter(|it| it.is_reached(&self.space))
                && runner::may_grow(unit, runner.level)
            {
                return Outcome::Refused(quota.refusal(true));
            }
            quota = None;
        }
        // What earlier units did is reported now, so that a rollback needn't tell it apart.
        self.end_op();
        let before = runner.may_stop(unit).then(|| self.space.savepoint());
        if before.is_some() {
            runner.bound_growth(&self.space);
        }
        let is_limited = before.is_some() && runner.level >= level::SAFE_DEFAULTS;
        let room = is_limited.then(|| self.room_for_copies()).flatten();
        let outside = self.space.limit_copies(room);
        let outcome = runner.run_unit(
            Access::Write(&mut self.space),
            unit,
            quota,
            &mut self.stopwatch,
            None,
        );
        self.space.copies = outside;
        match (before, outcome) {
            (None, Outcome::Executed { .. }) => {}
            (Some(before), Outcome::Executed { .. }) => self.space.commit(before),
            (before, _) => self
                .space
                .roll_back(before.expect("no limit stops bounded commands")),
        }
        outcome
    }

    /// The primary has run these writes on the same state, at the same time, so none is refused.
    fn apply_effects(&mut self, context: &Context, mut body: &[u8]) -> Vec<u8> {
        let result = take_bytes(&mut body).unwrap_or_default();
        let quota = self.quota.filter(|_| !kept(Rule::QuotaSparesEffects));
        let (mut runner, mut words) = (Runner::new(0, context.level, true), Words::new());
        while let Some(([seed @ .., db], rest)) = body.split_first_chunk::<9>() {
            body = rest;
            if take_words(&mut body, &mut words).is_none() {
                break;
            }
            if *db == TRACKED_READ && context.level >= level::SETTINGS {
                self.space.events.read(words[0], &words[1..]);
                continue;
            }
            if *db > INTERNAL {
                break;
            }
            if kept(Rule::EffectsKeepSeeds) {
                runner.seed = u64::from_le_bytes(*seed);
            }
            self.space.select(*db);
            runner.begin(true);
            let _ = runner.run(&mut Access::Write(&mut self.space), &words, quota);
        }
        self.follow_settings();
        result.to_vec()
    }

    /// The read index at this time of the elapsed clock.
    #[must_use]
    pub fn read_index(&self, elapsed: u64) -> ReadIndex {
        let clocks = self.space.clocks();
        let since = elapsed.saturating_sub(clocks.elapsed.unwrap_or(elapsed));
        ReadIndex {
            changes: self.space.changes(),
            wall: clocks.wall.saturating_add(since),
            elapsed: elapsed.max(clocks.elapsed.unwrap_or(0)),
            users: self.settings.and_then(|settings| settings.users),
        }
    }

    /// Answers a unit that changes nothing. The store must have reached the index. `buffer` takes the
    /// answers.
    pub fn read_unit<'b>(
        &self,
        unit: &Unit<'_>,
        at: (ReadIndex, u64, bool),
        buffer: &'b mut Vec<u8>,
    ) -> Outcome<'b> {
        self.read_timed(
            unit,
            at,
            buffer,
            &mut Stopwatch::default(),
            &mut Lookups::default(),
        )
    }

    /// As [`Kv::read_unit`], and times the commands and counts their keys. The counts hold only if the unit
    /// is executed.
    pub fn read_timed<'b>(
        &self,
        unit: &Unit<'_>,
        (index, seed, long): (ReadIndex, u64, bool),
        buffer: &'b mut Vec<u8>,
        stopwatch: &mut Stopwatch,
        lookups: &mut Lookups,
    ) -> Outcome<'b> {
        let time = self.space.clocks().at(index.wall, index.elapsed);
        self.space.select(unit.db);
        if self.space.any_expires_before(time) && kept(Rule::ExpiryByIndex) {
            let (mut commands, mut words) = (unit.commands, Words::new());
            while commands.next_into(&mut words) {
                if is_due(&self.space, time, &words) {
                    return Outcome::Overdue;
                }
            }
        }
        if prefetch::may_have_many_keys(unit) {
            prefetch(&self.space, std::iter::once(*unit), Purpose::Read);
        }
        let mut runner = Runner::new(seed, level::LATEST, long).within(long.then_some(self));
        runner.is_local = true;
        runner.frequencies = self.counts_uses().then(|| self.uses.frequencies.clone());
        (runner.index, runner.answers) = (index, std::mem::take(buffer));
        let space = Access::Read(&self.space);
        let outcome = runner.run_unit(space, unit, None, stopwatch, Some(lookups));
        stopwatch.stop();
        let commands = match outcome {
            Outcome::Executed { commands, .. } => commands,
            Outcome::Refused(error) => {
                *buffer = error.into();
                return Outcome::Refused(str::from_utf8(buffer).expect("it is text"));
            }
            _ => return Outcome::Long,
        };
        *buffer = runner.answers;
        Outcome::Executed {
            commands,
            answers: buffer,
        }
    }

    /// The type of a key, as TYPE names it, and the number of its elements.
    #[must_use]
    pub fn describe(&self, db: u8, key: &[u8]) -> Option<(&'static str, usize)> {
        self.space.select(db);
        let value = &self.space.entry(key)?.value;
        Some((value.type_name(), value.len()))
    }

    /// How many milliseconds after the last op a key or a field will have expired.
    #[must_use]
    pub fn next_expiry(&self) -> Option<u64> {
        let next = self.space.next_deadline_in(self.space.clocks());
        next.filter(|_| !self.space.is_following)
    }
}

/// What the answer to a unit's blocking command says.
#[must_use]
pub fn attempt_of(unit: &Unit<'_>, answers: &[u8]) -> Attempt {
    let is_xread = || {
        let (mut commands, mut words) = (unit.commands, Words::new());
        commands.next_into(&mut words) && words[0].eq_ignore_ascii_case(b"xread")
    };
    match Answers::new(answers).next() {
        Some(Answer::Null | Answer::NullArray) => Attempt::Empty,
        // XREAD gives a table. In place of one it says where to go on.
        Some(Answer::Array(_)) if is_xread() => Attempt::Empty,
        Some(Answer::Error(text)) if ErrorKind::of(text) == ErrorKind::WrongType => {
            Attempt::WrongType
        }
        _ => Attempt::Done,
    }
}
