//! Runs the commands of units within the limits of an op.

use super::guards;
use super::prefetch;
use crate::answer::{Answer, Answers};
use crate::batch::{DATABASES, MAX_BYTES, Outcome, ReadIndex, Unit, Words};
use crate::command::Flags;
use crate::commands::call::{Call, Done, Failure, MAX_STEPS, NO_WORKING_MEMORY, Sizing};
use crate::commands::numbers::integer;
use crate::commands::report_appended;
use crate::commands::{Access, SMALL_ANSWER, find, run};
use crate::data::keyspace::Keyspace;
use crate::exec::eviction::Frequencies;
use crate::exec::quota::{BEYOND_CEILING, Quota};
use crate::kv::MAX_ANSWER_BYTES;
use crate::lookups::Lookups;
use crate::pipeline::MAX_PIPELINE_BYTES;
use crate::stopwatch::Stopwatch;
use crate::{Kv, cluster, follow, level};

/// Most steps of a long command or transaction: some seconds.
const LONG_STEPS: usize = 64 << 20;

/// What a command costs besides the steps that it counts itself.
const COMMAND_STEPS: usize = 8;

/// A command of so many steps can't be slow. 64 bytes of its words or its answer count as one.
const LITTLE_WORK: usize = 128;

/// So many bounded commands stay far within the limits of any op.
const BOUNDED_COMMANDS: usize = 512;

const _: () = assert!(
    4 * BOUNDED_COMMANDS * SMALL_ANSWER <= MAX_ANSWER_BYTES
        && 4 * BOUNDED_COMMANDS * COMMAND_STEPS <= MAX_STEPS
);

/// An op takes no further command when it has answers of so many bytes.
const ENOUGH_BYTES: usize = 256 << 10;

/// From level 3 on, a consumer of a stream gets new entries of up to so many bytes, however they are run.
const PAGE_BYTES: usize = 16 << 20;

/// The error for what exceeds the limits of a long op.
pub(super) const TOO_LARGE: &str = "ERR the command or transaction visits more than 67108864 elements, or its reply is longer \
     than 256 MiB: nothing was changed; use smaller ranges or the SCAN commands";

/// The error for a reply that exceeds what the memory limit leaves for clients.
pub(super) const BEYOND_LIMIT: &str = "OOM the memory limit leaves no room for the reply: nothing was changed; use smaller \
     ranges or the SCAN commands";

const NO_MEMORY: &str = "OOM this replica has no memory for the reply: ask for less at once";

/// The limits of an op, and what it has used of them.
#[derive(Debug)]
pub(super) struct Runner {
    /// The seed of the next command.
    pub(super) seed: u64,
    pub(super) level: u32,
    long: bool,
    /// Most bytes of a long answer.
    long_bytes: usize,
    /// The working memory of each command. Only a long one has the steps to need much.
    working_memory: Option<usize>,
    /// The bytes that a command may copy while its answer is measured.
    room_for_copies: Option<u64>,
    /// Whether its writes are executed again, as effects.
    pub(super) is_staged: bool,
    /// Whether it reads for this replica alone.
    pub(super) is_local: bool,
    /// That replica's counters, under an LFU policy.
    pub(super) frequencies: Option<Frequencies>,
    /// It bounds the growth of one value also where a full store refuses nothing: within a transaction or a script.
    pub(super) quota: Option<Quota>,
    /// The footprint beyond which the present unit is stopped. Its caller can undo it.
    pub(super) ceiling: Option<u64>,
    atomic: bool,
    /// The time of a read.
    pub(super) index: ReadIndex,
    /// The answers since [`Runner::begin`].
    pub(super) answers: Vec<u8>,
    /// The last command's [`Call::found`].
    found: Option<usize>,
    /// The steps of the whole op, and those before the present unit.
    pub(super) steps: usize,
    steps_before: usize,
}

impl Runner {
    pub(super) fn new(seed: u64, level: u32, long: bool) -> Runner {
        Runner {
            seed,
            level,
            long,
            long_bytes: MAX_BYTES,
            working_memory: None,
            room_for_copies: None,
            is_staged: false,
            is_local: false,
            frequencies: None,
            quota: None,
            ceiling: None,
            atomic: false,
            index: ReadIndex::default(),
            answers: Vec::new(),
            found: None,
            steps: 0,
            steps_before: 0,
        }
    }

    /// The same within what this store's memory limit leaves for long answers, and for the work on them.
    pub(super) fn within(self, store: Option<&Kv>) -> Runner {
        let for_answers = store.and_then(Kv::bytes_for_clients);
        Runner {
            long_bytes: for_answers.unwrap_or(MAX_BYTES).min(MAX_BYTES),
            working_memory: store.and_then(Kv::working_memory),
            room_for_copies: store
                .and_then(Kv::room_for_copies)
                .filter(|_| self.level >= level::SAFE_DEFAULTS),
            ..self
        }
    }

    /// Stops the next unit, or what a stage runs, when it raises the data beyond the ceiling.
    pub(super) fn bound_growth(&mut self, space: &Keyspace) {
        let ceiling = Some(Quota::ceiling(self.quota, self.level)).filter(|it| *it != u64::MAX);
        self.ceiling = ceiling.map(|it| it.max(space.footprint_at_most()));
    }

    /// Begins commands whose answers belong together. Atomic ones also share their limits.
    pub(super) fn begin(&mut self, atomic: bool) {
        self.answers.clear();
        (self.atomic, self.steps_before) = (atomic, self.steps);
    }

    /// Whether the rest has to wait for another op, given the length of the result so far.
    pub(super) fn has_done_enough(&self, bytes: usize) -> bool {
        self.steps >= MAX_STEPS || bytes >= ENOUGH_BYTES
    }

    /// Whether an atomic unit may fail after it has begun.
    pub(super) fn may_stop(&self, unit: &Unit<'_>) -> bool {
        let (mut list, mut words) = (unit.commands, Words::new());
        let mut may_stop = list.len() > BOUNDED_COMMANDS || list.bytes() > MAX_PIPELINE_BYTES / 2;
        while !may_stop && list.next_into(&mut words) {
            may_stop = !find(words[0]).is_some_and(|it| it.is_bounded(&words, self.level));
        }
        may_stop
    }

    /// Runs the first commands of a unit, or all of an atomic one. The caller undoes an atomic unit
    /// that wasn't executed.
    pub(super) fn run_unit(
        &mut self,
        mut space: Access<'_>,
        unit: &Unit<'_>,
        quota: Option<Quota>,
        stopwatch: &mut Stopwatch,
        mut lookups: Option<&mut Lookups>,
    ) -> Outcome<'_> {
        self.begin(unit.atomic);
        space.look().select(unit.db);
        let (mut list, mut words) = (unit.commands, Words::new());
        let (mut commands, is_import) = (0, unit.is_import(self.level));
        let (ceiling, mut unread) = (self.ceiling.take(), list.bytes());
        let mut window = prefetch::Window::default();
        while list.next_into(&mut words) {
            match space
                .look()
                .table()
                .map(|it| it.admit_keys(&words, self.level))
            {
                Some(Err(_)) if commands > 0 && !unit.atomic => break,
                Some(Err(error)) => return self.refuse(&error),
                _ => {}
            }
            let (steps, answered) = (self.steps, self.answers.len());
            stopwatch.begin(words[0]);
            let done = self.run(&mut space, &words, quota);
            let bytes = std::mem::replace(&mut unread, list.bytes()) - list.bytes()
                + self.answers.len()
                - answered;
            let may_be_slow = self.steps - steps + bytes / 64 > LITTLE_WORK;
            // A command that exceeds the limits of a short op runs again in a long one.
            if done.is_ok() || self.long {
                stopwatch.end(&words, self.long || may_be_slow);
            }
            match done {
                Ok(()) if ceiling.is_some_and(|it| space.look().footprint_at_most() > it) => {
                    return Outcome::Refused(BEYOND_CEILING);
                }
                Ok(()) => commands += 1,
                Err(_) if commands > 0 && !unit.atomic => break,
                Err(Failure::NoRoom) => return Outcome::Refused(BEYOND_CEILING),
                Err(Failure::NoWorkingMemory) => return Outcome::Refused(NO_WORKING_MEMORY),
                Err(Failure::TooLong) if self.long && self.long_bytes < MAX_BYTES => {
                    return Outcome::Refused(BEYOND_LIMIT);
                }
                Err(_) if self.long => return Outcome::Refused(TOO_LARGE),
                Err(_) => return Outcome::Long,
            }
            if let Access::Write(space) = &mut space
                && (!unit.atomic || list.is_empty())
            {
                report_appended(space);
            }
            if let Some(lookups) = &mut lookups {
                lookups.count_command(space.look(), &words, &self.answers[answered..], self.found);
            }
            if is_import {
                if let Some(Answer::Error(error)) = Answers::new(&self.answers).next() {
                    return self.refuse(&follow::refusal(commands - 1, error));
                }
                self.answers.clear();
            }
            if !unit.atomic && self.has_done_enough(self.answers.len()) {
                break;
            }
            if window.ends_with(words.len()) {
                prefetch::prefetch_rest(&space, list);
            }
        }
        Outcome::Executed {
            commands,
            answers: &self.answers,
        }
    }

    pub(super) fn refuse(&mut self, error: &str) -> Outcome<'_> {
        self.answers = error.into();
        Outcome::Refused(str::from_utf8(&self.answers).expect("it is text"))
    }

    /// Runs a command and appends its answer, which may be an error.
    ///
    /// # Errors
    /// It exceeds the limits, and has neither changed nor answered anything.
    pub(super) fn run(
        &mut self,
        space: &mut Access<'_>,
        words: &[&[u8]],
        quota: Option<Quota>,
    ) -> Done {
        let (mut steps, mut bytes) = match self.long {
            true => (LONG_STEPS, self.long_bytes),
            false => (MAX_STEPS, MAX_ANSWER_BYTES),
        };
        let length = self.answers.len();
        if self.atomic {
            steps = steps.saturating_sub(self.steps - self.steps_before);
        } else {
            bytes += length;
        }
        if steps == 0 || length + SMALL_ANSWER > bytes {
            return Err(Failure::TooCostly);
        }
        let (answers, sizing) = (std::mem::take(&mut self.answers), Sizing::Unknown);
        let (mut call, mut done) =
            self.attempt(space, words, quota, (steps, bytes), (answers, sizing));
        if call.sizing == Sizing::Needed {
            call.answers.truncate(length);
            (call, done) = self.run_measured(space, words, quota, (steps, bytes), call.answers);
        }
        if let Access::Write(space) = space {
            space.note_fall();
        }
        // An odd step visits every number.
        self.seed = self.seed.wrapping_add(0x2545_f491_4f6c_dd1d);
        self.steps += call.spent() + COMMAND_STEPS;
        (self.answers, self.found) = (call.answers, call.found);
        let Err(failure) = done else {
            return Ok(());
        };
        self.answers.truncate(length);
        if !matches!(failure, Failure::Error(_)) && (self.atomic || failure != Failure::NoRoom) {
            self.steps += steps;
            return Err(failure);
        }
        self.answers = Answer::Error(failure.text()).append_to(std::mem::take(&mut self.answers));
        Ok(())
    }

    /// Runs a command within so many steps and bytes, and appends its answer to others.
    #[inline]
    fn attempt<'w>(
        &self,
        space: &mut Access<'_>,
        words: &'w [&'w [u8]],
        quota: Option<Quota>,
        (steps, bytes): (usize, usize),
        (answers, sizing): (Vec<u8>, Sizing),
    ) -> (Call<'w>, Done) {
        let mut call = Call::new(self.seed, self.atomic, self.level).with_limits(steps, bytes);
        call.page = match self.level {
            level::SETTINGS.. => Some(PAGE_BYTES),
            // This is the room that each command of the effects has.
            _ => self.is_staged.then_some(MAX_BYTES),
        };
        call.begin_after(answers, words, sizing);
        call.quota = self.quota;
        call.working_memory = self.working_memory.unwrap_or(usize::MAX);
        call.shares_strings = self.is_local && !self.atomic && !self.long;
        (call.read_at, call.read_at_elapsed) = (self.index.wall, self.index.elapsed);
        if let (Some(frequencies), [name, _, key]) = (&self.frequencies, words)
            && name.eq_ignore_ascii_case(b"object")
        {
            let space = space.look();
            call.frequency = Some(frequencies.of(space, space.selected(), key));
        }
        let done = match words[0] {
            b"select" => select(space.look(), &mut call),
            b"watch" => watch(space.look(), &mut call),
            follow::COMMAND if self.level >= level::SETTINGS => {
                follow::run(space, &mut call, quota)
            }
            cluster::RELAY if space.look().table().is_some() => relay(space, &mut call),
            _ => run(space, &mut call, quota),
        };
        (call, done)
    }

    /// The same for a very long answer. It is first counted, on a copy of the store, so that one which
    /// exceeds the limits takes no memory.
    #[cold]
    fn run_measured<'w>(
        &self,
        space: &mut Access<'_>,
        words: &'w [&'w [u8]],
        quota: Option<Quota>,
        limits: (usize, usize),
        answers: Vec<u8>,
    ) -> (Call<'w>, Done) {
        let (length, mut copy) = (answers.len(), space.look().clone());
        if !self.atomic {
            copy.limit_copies(self.room_for_copies);
        }
        let measuring = (answers, Sizing::Measuring(0));
        let (mut call, done) = self.attempt(
            &mut Access::Write(&mut copy),
            words,
            quota,
            limits,
            measuring,
        );
        // Effects report no failure, so their fork has to give up.
        if let Access::Write(space) = space
            && self.atomic
            && copy.copies.is_exceeded()
        {
            space.copies = copy.copies.clone();
        }
        copy.discard();
        let (Sizing::Measuring(dropped), Ok(())) = (call.sizing, &done) else {
            return (call, done);
        };
        let bytes = dropped + call.answers.len() - length + SMALL_ANSWER;
        call.answers.truncate(length);
        // What is in the log can't depend on this machine's memory.
        if call.answers.try_reserve_exact(bytes).is_err() && self.is_local {
            return (call, Err(Failure::error(NO_MEMORY)));
        }
        self.attempt(space, words, quota, limits, (call.answers, Sizing::Known))
    }

    /// Runs a command without a quota, and returns its answer.
    pub(super) fn answer(&mut self, space: &mut Keyspace, words: &[&[u8]]) -> Vec<u8> {
        self.begin(true);
        let _ = self.run(&mut Access::Write(space), words, None);
        std::mem::take(&mut self.answers)
    }
}

fn select(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let [_, db] = call.words else {
        return Err(Failure::SYNTAX);
    };
    let db = u8::try_from(integer(db).ok_or(Failure::NO_INTEGER)?).ok();
    let db = db.filter(|db| {
        *db < if space.table().is_some() {
            1
        } else {
            DATABASES
        }
    });
    space.select(db.ok_or(Failure::error("ERR DB index is out of range"))?);
    call.ok()
}

fn relay(space: &mut Access<'_>, call: &mut Call<'_>) -> Done {
    let (Access::Write(space), [_, channel, message]) = (space, call.words) else {
        return Err(Failure::SYNTAX);
    };
    space.events.relayed(channel, message);
    call.count(0)
}

fn watch(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let keys = &call.words[1..];
    call.items(Answer::Array, keys.len())?;
    (keys.iter()).try_for_each(|key| call.integer(guards::version(space, key)))
}

/// Whether a command of the unit may make the store larger at this level.
pub(super) fn may_grow(unit: &Unit<'_>, level: u32) -> bool {
    let (mut list, mut words) = (unit.commands, Words::new());
    while list.next_into(&mut words) {
        let known = find(words[0]).filter(|command| command.level <= level);
        if known.is_some_and(|command| command.flags.contains(Flags::DENYOOM)) {
            return true;
        }
    }
    false
}
