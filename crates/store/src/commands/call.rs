//! One command's words, its answer, and what it may cost.

use std::borrow::Cow;
use std::ops::{Range, RangeInclusive};

use electrode_vr::SplitMix64;

use super::SMALL_ANSWER;
use super::chosen::{Chosen, draw};
use super::numbers::{float, integer, long_float};
use crate::answer::{Answer, begin_bulk};
use crate::command::Command;
use crate::data::element::Element;
use crate::data::keyspace::{INTERNAL, Keyspace};
use crate::data::tree::Row;
use crate::data::value::{Rows, Text, ValueRef};
use crate::exec::quota::{BEYOND_CEILING, NO_MEMORY, Quota};
use crate::kv::{
    MAX_ANSWER_BYTES, MAX_GROWN_STRING_BYTES, MAX_KEY_BYTES, MAX_REDIS_KEY_BYTES,
    MAX_REDIS_VALUE_BYTES, MAX_RESULT_BYTES, MAX_VALUE_BYTES,
};
use crate::level;
use crate::pipeline::MAX_PIPELINE_BYTES;

/// Most steps of a pipeline. A step visits an element, finds it, or copies and hashes
/// [`STEP_BYTES`]: some ten to some hundred nanoseconds. So a pipeline takes some milliseconds at
/// most.
pub(crate) const MAX_STEPS: usize = 32 << 10;

const STEP_BYTES: usize = 128;

/// Most bytes of an answer's item besides its text.
const FRONT: usize = 12;

/// The working memory of a position that was chosen at random.
const POSITION_BYTES: usize = 24;

pub(crate) const NO_WORKING_MEMORY: &str = "OOM the memory limit leaves no room to work on so many elements at once: nothing \
     was changed; use fewer elements or the SCAN commands, or raise memory-limit";

/// Why a command wasn't executed. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// It can't be: the error in Redis's words.
    Error(Cow<'static, str>),
    /// There is no room for its answer.
    TooLong,
    /// It would take more steps than its call has, with those before it.
    TooCostly,
    /// It would take the data beyond the ceiling. A transaction or script is undone.
    NoRoom,
    /// It needs more working memory than the memory limit leaves. A transaction or script is undone.
    NoWorkingMemory,
}

pub(crate) type Done<T = ()> = Result<T, Failure>;

impl Failure {
    pub(crate) const WRONG_TYPE: Failure =
        Failure::error("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(crate) const SYNTAX: Failure = Failure::error("ERR syntax error");
    pub(crate) const NO_INTEGER: Failure =
        Failure::error("ERR value is not an integer or out of range");
    pub(crate) const NO_FLOAT: Failure = Failure::error("ERR value is not a valid float");
    pub(crate) const NOT_POSITIVE: Failure =
        Failure::error("ERR value is out of range, must be positive");

    pub(crate) const fn error(text: &'static str) -> Failure {
        Failure::Error(Cow::Borrowed(text))
    }

    /// The error to answer under the default limits; see [`Call::text_of`].
    pub(crate) fn text(&self) -> &str {
        match self {
            Failure::Error(text) => text,
            Failure::NoRoom => BEYOND_CEILING,
            Failure::NoWorkingMemory => NO_WORKING_MEMORY,
            Failure::TooLong => {
                "ERR the answer is longer than 1 MiB: ask for a part of it, or use the SCAN commands"
            }
            Failure::TooCostly => {
                "ERR the command concerns too many elements at once: take fewer, or the SCAN commands"
            }
        }
    }
}

/// The start of a word, for an error: on one line.
pub(crate) fn shown(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(128)]).replace(['\r', '\n'], " ")
}

fn check_length(bytes: usize, most: usize) -> Done {
    if bytes > most {
        let error = format!("ERR string exceeds maximum allowed size ({most} bytes)");
        return Err(Failure::Error(error.into()));
    }
    Ok(())
}

/// An answer of more bytes is measured before memory is taken for it.
const UNMEASURED_BYTES: usize = 16 << 20;

/// What a call does when its answer passes [`UNMEASURED_BYTES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sizing {
    /// It fails, and becomes [`Sizing::Needed`].
    Unknown,
    /// It has failed, and has to be measured.
    Needed,
    /// It counts the bytes, and drops them. So many are dropped.
    Measuring(usize),
    /// It goes on.
    Known,
}

/// A command while it is executed.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    /// The command's words; the first is its name.
    pub(crate) words: &'a [&'a [u8]],
    /// The answers of the pipeline up to here.
    pub(crate) answers: Vec<u8>,
    /// Most bytes of the answers when the present command has answered.
    limit: usize,
    /// Up to so many bytes of answers, an item is simply written.
    unchecked: usize,
    /// Where the present command's answer begins, and what happens if it gets very long.
    start: usize,
    pub(crate) sizing: Sizing,
    /// The limit for the commands after the first.
    later_limit: usize,
    /// How many bytes a command that returns as much as fits may return. `None`: the room that is left.
    pub(crate) page: Option<usize>,
    /// Whether all commands have to be answered at once.
    atomic: bool,
    /// The time of a read, in milliseconds since 1970. An op has that of its place in the log, so this
    /// is 0 then.
    pub(crate) read_at: u64,
    /// The same on the elapsed clock.
    pub(crate) read_at_elapsed: u64,
    /// For OBJECT FREQ, the counter of its key. Only a read outside the log has one.
    pub(crate) frequency: Option<u8>,
    /// How many of its keys exist, if the command has counted them. That saves the statistics a second search.
    pub(crate) found: Option<usize>,
    /// Whether its caller can take a long string from the store by itself.
    pub(crate) shares_strings: bool,
    /// By how many bytes a long string may grow. It is known only for a command that may grow the store.
    pub(crate) spare: u64,
    /// The quota that this and the ceiling follow from, even if the command is exempt from it otherwise.
    pub(crate) quota: Option<Quota>,
    /// The bytes that the command may still [hold](Call::hold) while it works.
    pub(crate) working_memory: usize,
    /// A counter continues from at least this number: in a restored group it is above all that a sequence has given.
    pub(crate) sequence_floor: Option<i64>,
    /// The level of operations that the group uses.
    level: u32,
    /// Steps that are left to the pipeline.
    steps: usize,
    /// Steps that it had at first.
    max_steps: usize,
    random: SplitMix64,
}

impl<'a> Call<'a> {
    pub(crate) fn new(seed: u64, atomic: bool, level: u32) -> Call<'a> {
        let call = Call {
            words: &[],
            answers: Vec::new(),
            limit: 0,
            unchecked: 0,
            start: 0,
            sizing: Sizing::Known,
            later_limit: 0,
            page: None,
            atomic,
            read_at: 0,
            read_at_elapsed: 0,
            frequency: None,
            found: None,
            shares_strings: false,
            spare: u64::MAX,
            quota: None,
            working_memory: usize::MAX,
            sequence_floor: None,
            level,
            steps: 0,
            max_steps: 0,
            random: SplitMix64(seed),
        };
        let mut call = call.with_limits(MAX_STEPS, MAX_ANSWER_BYTES);
        if !atomic {
            // A long answer comes alone, or with the others of its transaction.
            call.later_limit = MAX_RESULT_BYTES;
        }
        call
    }

    /// The same with other limits for all of its commands together.
    pub(crate) fn with_limits(mut self, steps: usize, answer_bytes: usize) -> Call<'a> {
        (self.steps, self.max_steps) = (steps, steps);
        (self.limit, self.later_limit) = (answer_bytes, answer_bytes);
        self.unchecked = answer_bytes.min(UNMEASURED_BYTES);
        self
    }

    /// Begins the only command of the call, whose answer follows these.
    pub(crate) fn begin_after(&mut self, answers: Vec<u8>, words: &'a [&'a [u8]], sizing: Sizing) {
        (self.start, self.answers) = (answers.len(), answers);
        (self.words, self.sizing) = (words, sizing);
    }

    /// The error to answer. It names the limit that applied.
    pub(crate) fn text_of<'f>(&self, failure: &'f Failure) -> Cow<'f, str> {
        match failure {
            Failure::TooLong if self.level >= level::BATCHES => {
                let limit = match self.limit.trailing_zeros() {
                    20.. => format!("{} MiB", self.limit >> 20),
                    10.. => format!("{} KiB", self.limit >> 10),
                    _ => format!("{} bytes", self.limit),
                };
                failure.text().replace("1 MiB", &limit).into()
            }
            Failure::TooCostly if self.level >= level::BATCHES => {
                let (text, steps) = (failure.text(), self.max_steps);
                format!("{text} (limit: {steps} steps of one element or {STEP_BYTES} bytes)").into()
            }
            _ => failure.text().into(),
        }
    }

    /// The longest string, in bytes.
    pub(crate) fn max_string(&self) -> usize {
        match self.level {
            ..level::BATCHES => MAX_VALUE_BYTES,
            _ => MAX_REDIS_VALUE_BYTES,
        }
    }

    /// The longest string that changes in place may lead to.
    pub(crate) fn max_grown(&self) -> usize {
        match self.level {
            level::CHAINS.. => MAX_GROWN_STRING_BYTES,
            _ => self.max_string(),
        }
    }

    /// Refuses what would be longer than a string may be.
    pub(crate) fn check_length(&self, bytes: usize) -> Done {
        check_length(bytes, self.max_string())
    }

    /// The same for a string that grows from one length to another. A short command can ask for hundreds of
    /// mebibytes, so those have to fit the quota.
    pub(crate) fn check_growth(
        &mut self,
        space: &Keyspace,
        key: &[u8],
        old: usize,
        new: usize,
    ) -> Done {
        const UNCHECKED_BYTES: u64 = 1 << 20;
        check_length(new, self.max_grown())?;
        let growth = new.saturating_sub(old) as u64;
        if growth <= self.spare.max(UNCHECKED_BYTES) || self.level < level::CHAINS {
            return Ok(());
        }
        if let Some(quota) = self.quota.filter(|_| self.level >= level::FINGERPRINTS) {
            for spare in quota.spare_after_evictions(space, key, growth) {
                self.spend(1)?;
                if spare >= growth {
                    return Ok(());
                }
            }
        }
        Err(Failure::error(NO_MEMORY[0]))
    }

    /// The bytes that the store may gain below its ceiling.
    pub(crate) fn headroom(&self, space: &Keyspace) -> u64 {
        match Quota::ceiling(self.quota, self.level) {
            ceiling if ceiling == u64::MAX || space.selected() == INTERNAL => u64::MAX,
            ceiling => ceiling.saturating_sub(space.footprint_at_most()),
        }
    }

    /// Refuses a command that would add more. Its words don't bound that, or a full store allows it.
    pub(crate) fn check_headroom(&self, space: &Keyspace, bytes: u64) -> Done {
        match bytes > 0 && bytes > self.headroom(space) {
            true => Err(Failure::NoRoom),
            false => Ok(()),
        }
    }

    /// The same for a value that replaces this key's. Both exist for a moment, so the old one makes up for half at most.
    pub(crate) fn check_replacing(&self, space: &Keyspace, key: &[u8], bytes: u64) -> Done {
        let old = space
            .entry(key)
            .map_or(0, |entry| space.estimate().of(&entry));
        self.check_headroom(space, bytes - old.min(bytes / 2))
    }

    /// Refuses a command with a key or another word that is too long. One that is larger than a
    /// pipeline takes steps for its words, since nothing else bounds its work.
    pub(crate) fn check_words(&mut self, command: &Command) -> Done {
        let most = match self.level {
            ..level::BATCHES => MAX_KEY_BYTES,
            _ => MAX_REDIS_KEY_BYTES,
        };
        let words = self.words;
        let bytes: usize = words.iter().map(|word| word.len()).sum();
        let is_long = |word: &&[u8]| word.len() > most;
        if bytes > most && words.iter().any(is_long) && command.keys(words).iter().any(is_long) {
            let error = format!("ERR a key is longer than {most} bytes");
            return Err(Failure::Error(error.into()));
        }
        if self.level >= level::BATCHES && bytes + words.len() > MAX_PIPELINE_BYTES {
            // A payload holds a whole value, whose elements are checked as they are read.
            if command.name != "restore" || self.level < level::FINGERPRINTS {
                (words.iter()).try_for_each(|word| self.check_length(word.len()))?;
            }
            self.spend(words.len())?;
            self.spend_bytes(bytes)?;
        }
        Ok(())
    }

    /// Begins the next command. Returns where its answer begins; `None` if there may be no room even
    /// for a small one.
    pub(crate) fn begin(&mut self, words: &'a [&'a [u8]]) -> Option<usize> {
        self.words = words;
        let length = self.answers.len();
        if length > 0 {
            self.limit = self.later_limit;
            self.unchecked = self.unchecked.min(self.limit);
        }
        (length + SMALL_ANSWER <= self.limit).then_some(length)
    }

    /// The level of operations that the group uses.
    pub(crate) fn level(&self) -> u32 {
        self.level
    }

    /// Whether the last word is this option of level 7, which only the word at this place may be.
    pub(crate) fn ends_with_option(&self, at: usize, option: &str) -> Done<bool> {
        match self.words.len() - at {
            0 => Ok(false),
            _ if self.level < level::SAFE_DEFAULTS => {
                let command = super::find(self.words[0]).expect("it is in the table");
                Err(Failure::Error(command.arity_error().into()))
            }
            1 if self.is(at, option) => Ok(true),
            _ => Err(Failure::SYNTAX),
        }
    }

    /// Whether all replicas know this command.
    pub(crate) fn knows(&self, command: &Command) -> bool {
        command.level <= self.level
    }

    /// Whether the commands are a transaction or a script's, which never waits.
    pub(crate) fn is_atomic(&self) -> bool {
        self.atomic
    }

    /// How many bytes the answer may still have.
    pub(crate) fn room(&self) -> usize {
        self.limit.saturating_sub(self.answers.len())
    }

    /// Refuses an answer of so many bytes before it is made.
    pub(crate) fn check_room(&self, bytes: usize) -> Done {
        (bytes <= self.room()).ok_or(Failure::TooLong)
    }

    /// How many bytes of entries a command may choose. With a [`Call::page`] the first entry is chosen
    /// whatever its size, and an answer that then has no room is [`Failure::TooLong`].
    pub(crate) fn page_bytes(&self) -> usize {
        self.page.unwrap_or_else(|| self.room())
    }

    /// More elements than this take too many steps, if each takes `steps`.
    pub(crate) fn too_many(&self, steps: usize) -> usize {
        self.steps / steps + 1
    }

    /// Writes items that were encoded before.
    pub(crate) fn ready(&mut self, items: &[u8]) -> Done {
        if self.answers.len() + items.len() > self.unchecked {
            self.make_room(items.len())?;
        }
        self.answers.extend(items);
        Ok(())
    }

    /// Checks that a long answer may have so many more bytes.
    fn make_room(&mut self, bytes: usize) -> Done {
        if self.answers.len() + bytes > self.limit {
            return Err(Failure::TooLong);
        }
        let own = self.answers.len() - self.start;
        match &mut self.sizing {
            Sizing::Unknown if own > UNMEASURED_BYTES => {
                self.sizing = Sizing::Needed;
                return Err(Failure::TooLong);
            }
            Sizing::Measuring(dropped) => {
                self.answers.truncate(self.start);
                (*dropped, self.limit) = (*dropped + own, self.limit - own);
                self.unchecked = self.unchecked.min(self.limit);
            }
            _ => {}
        }
        if self.answers.capacity() - self.answers.len() < bytes {
            // Doubling would go far beyond the limit.
            let more = (self.answers.len() / 4).clamp(bytes, self.room());
            self.answers.reserve_exact(more);
        }
        Ok(())
    }

    /// Writes an item of the answer. A single number, state or null always has room.
    #[inline]
    pub(crate) fn answer(&mut self, answer: Answer<'_>) -> Done {
        let bytes = match answer {
            Answer::Bulk(bytes) => bytes.len(),
            Answer::Status(text) | Answer::Error(text) | Answer::Verbatim(text) => text.len(),
            _ => 0,
        };
        if self.answers.len() + bytes + FRONT > self.unchecked {
            self.make_room(bytes + FRONT)?;
        }
        answer.write(&mut self.answers);
        Ok(())
    }

    pub(crate) fn ok(&mut self) -> Done {
        self.answer(Answer::Status("OK"))
    }

    pub(crate) fn integer(&mut self, number: i64) -> Done {
        self.answer(Answer::Integer(number))
    }

    pub(crate) fn count(&mut self, number: usize) -> Done {
        self.integer(i64::try_from(number).unwrap_or(i64::MAX))
    }

    pub(crate) fn flag(&mut self, flag: bool) -> Done {
        self.integer(flag.into())
    }

    pub(crate) fn bulk(&mut self, bytes: &[u8]) -> Done {
        self.answer(Answer::Bulk(bytes))
    }

    /// Answers a string of this length that `append` writes in place, so that it exists only once.
    pub(crate) fn bulk_by(&mut self, length: usize, append: impl FnOnce(&mut Vec<u8>)) -> Done {
        self.make_room(length + FRONT)?;
        begin_bulk(length, &mut self.answers);
        append(&mut self.answers);
        Ok(())
    }

    pub(crate) fn bulk_or_null<B: AsRef<[u8]>>(&mut self, bytes: Option<B>) -> Done {
        match bytes {
            Some(bytes) => self.bulk(bytes.as_ref()),
            None => self.answer(Answer::Null),
        }
    }

    /// Answers a part of a string.
    #[inline]
    pub(crate) fn part(&mut self, text: Text<'_>, range: Range<usize>) -> Done {
        // Chunks aren't joined for an answer that has no room.
        if range.len() > self.room() {
            return Err(Failure::TooLong);
        }
        self.bulk(&text.range(range))
    }

    #[inline]
    pub(crate) fn text_or_null(&mut self, text: Option<Text<'_>>) -> Done {
        match text {
            Some(text) => self.part(text, 0..text.len()),
            None => self.answer(Answer::Null),
        }
    }

    /// Begins a container of so many items, each of which takes a step.
    pub(crate) fn items(&mut self, container: fn(u32) -> Answer<'static>, count: usize) -> Done {
        // Any item takes a byte at least.
        if count > self.limit.saturating_sub(self.answers.len()) {
            return Err(Failure::TooLong);
        }
        self.spend(count)?;
        let count = u32::try_from(count).map_err(|_| Failure::TooLong)?;
        self.answer(container(count))
    }

    /// Takes steps from what the pipeline may do.
    pub(crate) fn spend(&mut self, steps: usize) -> Done {
        self.steps = self.steps.checked_sub(steps).ok_or(Failure::TooCostly)?;
        Ok(())
    }

    /// Takes working memory for `count` items of `bytes` each, before they are allocated. From level 7 on, the memory
    /// limit bounds it. `bytes` is a constant and never a `size_of`, since all replicas have to refuse alike.
    pub(crate) fn hold(&mut self, count: usize, bytes: usize) -> Done {
        if self.level >= level::SAFE_DEFAULTS {
            let left = self.working_memory.checked_sub(count.saturating_mul(bytes));
            self.working_memory = left.ok_or(Failure::NoWorkingMemory)?;
        }
        Ok(())
    }

    /// Collects items of `bytes` each, and stops at the first one for which there is no working memory.
    pub(crate) fn gather<T>(
        &mut self,
        items: impl Iterator<Item = T>,
        bytes: usize,
    ) -> Done<Vec<T>> {
        items
            .map(|item| self.hold(1, bytes).map(|()| item))
            .collect()
    }

    /// How many steps it has taken.
    pub(crate) fn spent(&self) -> usize {
        self.max_steps - self.steps
    }

    /// Takes the steps for copying, comparing or hashing so many bytes.
    pub(crate) fn spend_bytes(&mut self, bytes: usize) -> Done {
        self.spend(bytes / STEP_BYTES)
    }

    /// Takes the steps for every element of a value, and for all their bytes, so many times.
    pub(crate) fn spend_tree<T: Row>(&mut self, tree: Rows<'_, T>, times: usize) -> Done {
        let bytes = usize::try_from(tree.bytes()).unwrap_or(usize::MAX);
        self.spend(tree.len().saturating_mul(times))?;
        self.spend_bytes(bytes.saturating_mul(times))
    }

    /// Takes the steps for hashing a string again, below level 4. Other values keep their hashes.
    pub(crate) fn spend_string(&mut self, value: ValueRef<'_>) -> Done {
        match value {
            ValueRef::String(bytes, _) if self.level < level::CHAINS => {
                self.spend_bytes(bytes.len())
            }
            _ => Ok(()),
        }
    }

    /// A word as a number.
    pub(crate) fn number(&self, at: usize) -> Done<i64> {
        integer(self.words[at]).ok_or(Failure::NO_INTEGER)
    }

    /// A word as a number that may have a fraction.
    pub(crate) fn float(&self, word: &[u8]) -> Option<f64> {
        match self.level {
            ..level::BATCHES => float(word),
            _ => long_float(word),
        }
    }

    /// A word as a number whose negative is one, too.
    pub(crate) fn symmetric(&self, at: usize) -> Done<i64> {
        match self.number(at)? {
            i64::MIN if self.level >= level::BATCHES => Err(Failure::error(
                "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
            )),
            number => Ok(number),
        }
    }

    /// Finds the second word among subcommands, each with its number of words and its help. HELP is
    /// answered here, and gives `None`.
    pub(crate) fn subcommand(
        &mut self,
        all: &[(&'static str, RangeInclusive<usize>, &str)],
    ) -> Done<Option<&'static str>> {
        let command = String::from_utf8_lossy(self.words[0]).to_uppercase();
        let help = ("help", 2..=2, "HELP: this list.");
        let all = || all.iter().chain([&help]);
        let Some((name, words, _)) = all().find(|it| self.is(1, it.0)) else {
            let name = shown(self.words[1]);
            let error = format!("ERR unknown subcommand '{name}'. Try {command} HELP.");
            return Err(Failure::Error(error.into()));
        };
        if !words.contains(&self.words.len()) {
            let command = command.to_lowercase();
            let error = format!("ERR wrong number of arguments for '{command}|{name}' command");
            return Err(Failure::Error(error.into()));
        }
        if *name != "help" {
            return Ok(Some(name));
        }
        self.items(Answer::Array, 1 + all().count())?;
        let title = format!("{command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
        self.answer(Answer::Status(&title))?;
        all().try_for_each(|it| self.answer(Answer::Status(it.2)))?;
        Ok(None)
    }

    /// Whether a word is this option, in any case.
    pub(crate) fn is(&self, at: usize, option: &str) -> bool {
        self.words[at].eq_ignore_ascii_case(option.as_bytes())
    }

    /// A random number below another one, which isn't 0.
    pub(crate) fn random(&mut self, below: usize) -> usize {
        draw(&mut self.random, below)
    }

    /// Answers random parts of a value, alone or, with this option, each with what belongs to it.
    pub(crate) fn random_parts<'t, B>(
        &mut self,
        len: usize,
        option: &str,
        part: impl Fn(usize) -> (Element<'t>, B),
        answer: fn(&B) -> Answer<'_>,
    ) -> Done {
        if self.words.len() == 2 {
            let at = (len > 0).then(|| self.random(len));
            return self.bulk_or_null(at.map(|at| part(at).0));
        }
        let in_pairs = match self.words.len() {
            3 => false,
            4 if self.is(3, option) => true,
            _ => return Err(Failure::SYNTAX),
        };
        let count = self.symmetric(2)?;
        if self.level >= level::BATCHES
            && in_pairs
            && count.unsigned_abs() > i64::MAX.unsigned_abs() / 2
        {
            return Err(Failure::error("ERR value is out of range"));
        }
        let chosen = self.choose(len, count)?;
        let container: fn(u32) -> Answer<'static> = match in_pairs {
            true => Answer::Pairs,
            false => Answer::Array,
        };
        self.items(container, chosen.len())?;
        for at in chosen {
            let (name, belonging) = part(at);
            if in_pairs {
                self.answer(Answer::Pair)?;
            }
            self.bulk(&name)?;
            if in_pairs {
                self.answer(answer(&belonging))?;
            }
        }
        Ok(())
    }

    /// Positions of elements chosen at random, as the commands do that take a count: so many
    /// different ones, or if it is negative, so many of which some may be the same.
    pub(crate) fn choose(&mut self, len: usize, count: i64) -> Done<Chosen> {
        let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        if len == 0 {
            return Ok(Chosen::different([].into()));
        }
        if count < 0 {
            self.spend(wanted)?;
            return Ok(Chosen::any(&mut self.random, wanted, len));
        }
        let wanted = wanted.min(len);
        self.spend(wanted)?;
        self.hold(wanted, POSITION_BYTES)?;
        // Floyd's algorithm: every set of so many positions is equally likely.
        let mut chosen = std::collections::BTreeSet::new();
        for last in len - wanted..len {
            let at = self.random(last + 1);
            chosen.insert(if chosen.contains(&at) { last } else { at });
        }
        Ok(Chosen::different(chosen))
    }
}
