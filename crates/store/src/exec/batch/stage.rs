//! The working copy on which the primary runs scripts. It records the writes, which all replicas then
//! execute on the same state, at the same time and with the same seeds, and so with the same results.

use std::borrow::Cow;

use electrode_vr::Context;
use electrode_vr::rules::{Rule, kept};

use super::guards::{self, Guard};
use super::parts;
use super::runner::{self, Runner};
use crate::Kv;
use crate::answer::Answer;
use crate::batch::commands::{put_bytes, put_words};
use crate::batch::{self, Header, Kind, MAX_BYTES, Marks, Outcome, ReadIndex, TRACKED_READ, Unit};
use crate::command::{Command, Flags, Group};
use crate::commands::call::{Failure, MAX_STEPS, NO_WORKING_MEMORY};
use crate::commands::{Access, find, is_due};
use crate::data::created::{Created, hash_of};
use crate::data::keyspace::{INTERNAL, Keyspace};
use crate::exec::quota::{BEYOND_CEILING, Quota};
use crate::level;
use crate::settings::{self, Settings};
use crate::users::{Fingerprint, Fingerprints};
use crate::watch::Wanted;

/// Most bytes of the writes of one op. The rest of an op is for its result.
const MAX_EFFECT_BYTES: usize = MAX_BYTES / 2;

/// The error for writes beyond the clients' budget.
const MANY_WRITES: &str =
    "OOM the memory limit leaves no room for so many writes at once: nothing was changed";

/// A copy of the store, and the writes that were made to it.
#[derive(Debug)]
pub struct Stage {
    /// Its caller times the commands.
    pub stopwatch: crate::stopwatch::Stopwatch,
    space: Keyspace,
    /// The store's creations, and those of the store that it is a clone of.
    created: [Created; 2],
    quota: Option<Quota>,
    fingerprints: Fingerprints,
    /// Whether the quota no longer refuses commands.
    is_exempt: bool,
    /// Whether a transaction keeps it that way.
    in_transaction: bool,
    runner: Runner,
    level: u32,
    long: bool,
    /// The error of the limit that a command has exceeded.
    exceeded: Option<&'static str>,
    /// What the memory limit leaves for clients, from level 4 on.
    budget: Option<usize>,
    /// The same for a script's Lua values.
    for_values: Option<usize>,
    /// The unit's notice, if the keys that it reads are to be reported with it.
    notice: Vec<u8>,
    effects: Vec<u8>,
    write_steps: usize,
    /// Whether it reads outside the log, and no key that it has read may have expired since the last op.
    is_current_read: bool,
}

/// A place in the record of writes.
#[derive(Clone, Copy, Debug)]
pub struct Mark(usize);

impl Kv {
    /// A working copy for the op with this context. Only a `long` one takes commands that take long.
    #[must_use]
    pub fn stage(&self, context: &Context, seed: u64, long: bool) -> Stage {
        let mut space = self.space.clone();
        space.events.begin(Wanted::default());
        space.begin(context);
        self.quota.inspect(|quota| quota.make_room(&mut space));
        self.stage_of(space, context.level, seed, long)
    }

    /// A working copy for scripts that only read, outside the log. The store must have reached the index.
    #[must_use]
    pub fn stage_for_reads(&self, index: ReadIndex, level: u32, seed: u64) -> Stage {
        let mut space = self.space.clone();
        space.events.begin(Wanted::default());
        space.level.0 = level;
        let mut stage = self.stage_of(space, level, seed, false);
        (stage.runner.index, stage.is_current_read) = (index, true);
        stage
    }

    fn stage_of(&self, mut space: Keyspace, level: u32, seed: u64, long: bool) -> Stage {
        let budget = self.bytes_for_clients().filter(|_| level >= level::CHAINS);
        let mut runner = Runner::new(seed, level, long).within(budget.and(Some(self)));
        (runner.is_staged, runner.quota) = (true, self.quota);
        runner.bound_growth(&space);
        space.limit_copies(
            self.room_for_copies()
                .filter(|_| level >= level::SAFE_DEFAULTS),
        );
        Stage {
            stopwatch: self.stopwatch.clone(),
            space,
            created: [self.created.share(), Created::default()],
            quota: self.quota,
            fingerprints: self.fingerprints.clone(),
            is_exempt: false,
            in_transaction: false,
            runner,
            level,
            long,
            exceeded: None,
            budget,
            for_values: budget.and(self.working_memory()),
            notice: Vec::new(),
            effects: Vec::new(),
            write_steps: 0,
            is_current_read: false,
        }
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        std::mem::take(&mut self.space).discard();
    }
}

impl Stage {
    /// The error for what exceeds the limits of a long stage.
    pub const TOO_LARGE: &str = runner::TOO_LARGE;

    /// Its store is a clone of `original`, which knows the keys that were created before.
    pub fn follow(&mut self, original: &Kv) {
        self.created[1] = original.created.share();
    }

    /// Whether a [sender](Unit::sender) is unchanged, also by the stage's own commands.
    pub fn has_user(&mut self, sender: Fingerprint) -> bool {
        self.fingerprints.follow(&self.space);
        self.fingerprints.contains(sender)
    }

    /// The outcome of a unit if a watched key has another version, an absent one was there in between, or a
    /// condition doesn't hold.
    #[must_use]
    pub fn failure_of_guards(&self, unit: &Unit<'_>) -> Option<Outcome<'static>> {
        let was_created = |(db, key, guard): (u8, &[u8], Guard<'_>)| {
            let Guard::Version(version @ ..0) = guard else {
                return false;
            };
            let (key, after) = (hash_of(db, key), version.unsigned_abs() - 1);
            self.created.iter().any(|it| it.may_have(key, after))
                || self.space.events.created.contains(&key)
        };
        if kept(Rule::WatchSeesCreation) && guards::of(unit, self.level()).any(was_created) {
            return Some(Outcome::Aborted);
        }
        guards::failure(&self.space, unit, self.level())
    }

    /// The error for a command, or for a whole transaction, that is refused because the store is full.
    #[must_use]
    pub fn refusal(&self, is_transaction: bool) -> &'static str {
        self.quota.unwrap_or(Quota::of(0)).refusal(is_transaction)
    }

    /// Whether the quota is reached.
    #[must_use]
    pub fn is_full(&self) -> bool {
        (self.quota).is_some_and(|quota| quota.is_reached(&self.space))
    }

    /// The error if the present unit may not write: the group is read-only, or follows another server.
    #[must_use]
    pub fn write_refusal(&self) -> Option<&'static str> {
        self.space.write_refusal()
    }

    /// Whether the group is in a cluster.
    #[must_use]
    pub fn is_in_cluster(&self) -> bool {
        self.space.table().is_some()
    }

    /// Whether the group's users, functions and settings are those of a whole cluster.
    #[must_use]
    pub fn shares_settings(&self) -> bool {
        self.space.cluster().is_some_and(|it| it.details.shares)
    }

    /// The time of its op, in milliseconds since 1970.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.space.now()
    }

    /// In a cluster: the error if a key isn't served here now.
    #[must_use]
    pub fn refusal_of_key(&self, key: &[u8]) -> Option<Cow<'static, str>> {
        self.space.table()?.admit_key(key).err()
    }

    /// The same for the keys of a command of the store.
    #[must_use]
    pub fn refusal_of_command(&self, words: &[&[u8]]) -> Option<Cow<'static, str>> {
        self.space
            .table()?
            .admit_keys(words, crate::level::LATEST)
            .err()
    }

    /// The same for a unit's watched keys.
    #[must_use]
    pub fn refusal_of_watched(&self, unit: &Unit<'_>) -> Option<Cow<'static, str>> {
        guards::of(unit, self.level()).find_map(|(_, key, _)| self.refusal_of_key(key))
    }

    /// Begins a unit. False: it is a transaction that the quota refuses.
    pub fn begin_unit(&mut self, unit: &Unit<'_>) -> bool {
        self.space.select(unit.db);
        self.space.set_importing(false);
        if self.level >= level::SETTINGS {
            unit.notice.clone_into(&mut self.notice);
        }
        self.in_transaction = unit.atomic;
        self.is_exempt = false;
        !(unit.atomic && self.is_full() && runner::may_grow(unit, self.level))
    }

    /// Begins a command or script of the unit. As in Redis, the quota applies until its first write,
    /// or in a transaction until the transaction's. With `exempt` it doesn't apply at all.
    pub fn begin_command(&mut self, exempt: bool) {
        self.is_exempt = exempt || (self.in_transaction && self.is_exempt);
    }

    /// The selected database.
    #[must_use]
    pub fn db(&self) -> u8 {
        self.space.selected()
    }

    /// Selects a database.
    pub fn select(&mut self, db: u8) {
        self.space.select(db);
    }

    /// Runs a command, and returns the items of its answer.
    pub fn call(&mut self, words: &[&[u8]]) -> &[u8] {
        let (seed, db) = (self.runner.seed, self.db());
        let (changes, steps) = (self.space.changes(), self.runner.steps);
        let reported = self.space.events.reported;
        let quota = self.quota.filter(|_| !self.is_exempt);
        let was_full = quota.is_some() && self.is_full();
        // No other replica executes a read of the stage, so it gives this release's corrected reply.
        let is_read = |it: &Command| it.flags.contains(Flags::READONLY) && it.level <= self.level;
        self.runner.level = match self.level < level::LATEST && find(words[0]).is_some_and(is_read)
        {
            true => level::LATEST,
            false => self.level,
        };
        if self.is_current_read && db != INTERNAL {
            let index = self.runner.index;
            let time = self.space.clocks().at(index.wall, index.elapsed);
            self.is_current_read =
                !(self.space.any_expires_before(time) && is_due(&self.space, time, words));
        }
        self.runner.begin(true);
        let done = self
            .runner
            .run(&mut Access::Write(&mut self.space), words, quota);
        let publishes = || find(words[0]).is_some_and(|it| it.group == Group::PubSub);
        // A write that leaves its value as it was may still have an event.
        let has_event = self.space.events.reported != reported;
        if self.space.changes() != changes || has_event || publishes() {
            self.effects.extend(seed.to_le_bytes());
            self.effects.push(db);
            put_words(words, &mut self.effects);
            self.write_steps += self.runner.steps - steps;
        }
        if !self.notice.is_empty() && db != INTERNAL {
            self.report_read(words);
        }
        if quota.is_some() && db != INTERNAL && kept(Rule::QuotaSparesEffects) {
            let flags = find(words[0]).map_or(Flags::empty(), |command| command.flags);
            self.is_exempt =
                flags.contains(Flags::WRITE) && !(was_full && flags.contains(Flags::DENYOOM));
        }
        let is_slow = !self.long && self.runner.steps > 2 * MAX_STEPS;
        let (budget, written) = (self.budget.unwrap_or(usize::MAX), self.effects.len());
        let has_grown =
            |ceiling| self.space.changes() != changes && self.space.footprint_at_most() > ceiling;
        let exceeded = match done {
            Err(Failure::NoRoom) => Some(BEYOND_CEILING),
            Err(Failure::NoWorkingMemory) => Some(NO_WORKING_MEMORY),
            Err(Failure::TooLong) if budget < MAX_BYTES => Some(runner::BEYOND_LIMIT),
            _ if done.is_err() || is_slow || written > MAX_EFFECT_BYTES => Some(Stage::TOO_LARGE),
            // The op and the log copy them.
            _ if written > budget / 2 => Some(MANY_WRITES),
            _ => self
                .runner
                .ceiling
                .is_some_and(has_grown)
                .then_some(BEYOND_CEILING),
        };
        if let Some(error) = exceeded {
            self.exceeded.get_or_insert(error);
            self.runner.answers = Answer::Error(error).append_to(Vec::new());
        }
        &self.runner.answers
    }

    /// The same with the items in a vector. A long answer isn't copied, since both would have to fit into memory.
    pub fn call_owned(&mut self, words: &[&[u8]]) -> Vec<u8> {
        const COPIED_BYTES: usize = 64 << 10;
        if self.call(words).len() > COPIED_BYTES {
            return std::mem::take(&mut self.runner.answers);
        }
        self.runner.answers.clone()
    }

    /// Whether the replies of a [stage for reads](Kv::stage_for_reads) hold without an op in the log.
    #[must_use]
    pub fn has_only_read(&self) -> bool {
        self.is_current_read && self.effects.is_empty() && self.exceeded.is_none()
    }

    /// The feature level of its op.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Records the keys of a read, at its place among the writes.
    fn report_read(&mut self, words: &[&[u8]]) {
        let read = find(words[0]).filter(|it| it.flags.contains(Flags::READONLY));
        let mut record = read.map_or(Vec::new(), |command| command.keys(words));
        if !record.is_empty() {
            record.insert(0, &self.notice);
            self.effects
                .extend([0; 8].into_iter().chain([TRACKED_READ]));
            put_words(&record, &mut self.effects);
        }
    }

    /// Runs a command in the internal database, which clients can't select.
    pub fn call_internal(&mut self, words: &[&[u8]]) -> &[u8] {
        let (db, seed) = (self.db(), self.runner.seed);
        self.select(INTERNAL);
        self.call(words);
        self.select(db);
        // Whether a script was compiled before must not change its random numbers.
        self.runner.seed = seed;
        if words.get(1) == Some(&settings::KEY)
            && let Some(settings) = Settings::of(&self.space)
        {
            self.quota = settings.quota;
        }
        &self.runner.answers
    }

    /// How many steps its commands have taken.
    #[must_use]
    pub fn steps(&self) -> usize {
        self.runner.steps
    }

    /// The store as it is after its commands, which the effects have to reproduce.
    #[must_use]
    pub fn snapshot(&self) -> Kv {
        let mut kv = Kv::default();
        kv.space = self.space.clone();
        kv.space.set_importing(false);
        if self.level >= level::SETTINGS {
            kv.space.sweep_for_added();
        }
        kv.space.keep_fall();
        kv
    }

    /// Takes the last part of an op. Returns the whole op, or else the result to answer.
    ///
    /// # Errors
    /// A part is missing.
    pub fn join(&mut self, header: Header, body: &[u8]) -> Result<Vec<u8>, Vec<u8>> {
        let is_admin = header.marks.contains(Marks::ADMIN);
        parts::take((header.seed, is_admin), body, &mut |words| {
            self.call_internal(words).to_vec()
        })
    }

    /// Whether a command has exceeded the stage's limits.
    #[must_use]
    pub fn is_exceeded(&self) -> bool {
        self.exceeded.is_some()
    }

    /// The error to answer then.
    #[must_use]
    pub fn excess(&self) -> &'static str {
        self.exceeded.unwrap_or(Stage::TOO_LARGE)
    }

    /// As [`Kv::bytes_for_clients`], from level 4 on.
    #[must_use]
    pub fn bytes_for_clients(&self) -> Option<usize> {
        self.budget
    }

    /// The bytes that the memory limit leaves for a script's Lua values, from level 4 on.
    #[must_use]
    pub fn bytes_for_script_values(&self) -> Option<usize> {
        self.for_values
    }

    /// As [`Kv::most_footprint`], from level 4 on.
    #[must_use]
    pub fn most_footprint(&self) -> Option<u64> {
        (self.quota.map(|it| it.footprint))
            .filter(|it| *it != u64::MAX && self.level >= level::CHAINS)
    }

    /// The present place in the record of writes.
    #[must_use]
    pub fn mark(&self) -> Mark {
        Mark(self.effects.len())
    }

    /// Forgets the writes since a mark. The copy still has them, so no further command may run.
    pub fn undo(&mut self, mark: Mark) {
        self.effects.truncate(mark.0);
    }

    /// The ops that make the recorded writes, and return this result. `batch` is the op that they
    /// replace.
    #[must_use]
    pub fn into_ops(self, batch: Header, result: &[u8]) -> Vec<Vec<u8>> {
        let mut marks = batch.marks & Marks::URGENT;
        marks.set(Marks::LONG, self.write_steps > MAX_STEPS);
        let header = Header {
            kind: Kind::Effects,
            marks,
            seed: batch.seed,
        };
        let mut op = Vec::with_capacity(2 * Header::BYTES + result.len() + self.effects.len());
        op.extend(header.encode());
        put_bytes(result, &mut op);
        op.extend_from_slice(&self.effects);
        batch::parts(op)
    }
}
