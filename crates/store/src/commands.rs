//! The commands of Redis that the store executes: their table, and how a pipeline runs.
//!
//! Each family of commands has a file with its part of the table and the functions that execute
//! them. Such a function first looks at its words and the keys, then writes its answer, and changes
//! the store last: what fails has changed nothing.

mod algebra;
mod appended;
mod bitfield;
mod bits;
mod by_name;
pub(crate) mod call;
mod chosen;
mod conditional;
mod describe;
mod dump;
mod edit;
mod expiry;
mod field_expiry;
mod geo;
mod glob;
mod hashes;
mod hyperloglog;
mod increx;
mod keys;
mod lcs;
mod list_moves;
mod lists;
pub(crate) mod numbers;
mod publish;
mod ranges;
mod scan;
mod sets;
mod sort;
mod sorted_sets;
mod stream_deletion;
mod stream_groups;
mod stream_info;
mod streams;
mod strings;
mod unions;

use std::sync::LazyLock;

pub(crate) use appended::report_appended;
pub use appended::{Appended, read_appended};
pub use by_name::ByName;

use electrode_vr::Context;

use crate::answer::Answer;
use crate::command::{Command, Flags, Group};
use crate::data::clocks::Clocks;
use crate::data::keyspace::{INTERNAL, Keyspace};
use crate::exec::quota::Quota;
use crate::kv::MAX_RESULT_BYTES;
use crate::level;
use crate::pipeline::{Outcome, PIPELINE_RESULT, Received, put};

pub(crate) use call::Failure;
use call::{Call, Done};
pub use glob::matches;
pub use numbers::integer;
pub use sort::pattern_option;
pub(crate) use sort::patterns;

/// A command with the function that executes it.
#[derive(Clone, Copy, Debug)]
struct Entry {
    command: Command,
    run: Run,
}

/// What executes a command.
#[derive(Clone, Copy, Debug)]
enum Run {
    /// It changes nothing.
    Read(fn(&Keyspace, &mut Call<'_>) -> Done),
    /// It may change the store.
    Write(fn(&mut Keyspace, &mut Call<'_>) -> Done),
}

impl Run {
    const fn flags(&self) -> Flags {
        match self {
            Run::Read(_) => Flags::READONLY,
            Run::Write(_) => Flags::WRITE,
        }
    }
}

/// Declares a family, group by group: name, arity, how it is executed, further flags, first and last key and step,
/// perhaps a function that finds more keys, the version of Redis that introduced it, a summary,
/// and any further facts, as calls of [`Command`]'s builder methods.
macro_rules! family {
    ($($group:ident: $(
        $name:literal $arity:literal $kind:ident($run:path) [$($flag:ident)*]
        ($first:literal $last:literal $step:literal $($by:expr)?) $since:literal $summary:literal
        $(.$fact:ident($($detail:expr),*))*;
    )*)*) => {
        pub(super) const COMMANDS: &[super::Entry] = &[$($({
            #[allow(unused_imports, reason = "each row takes what it needs")]
            use $crate::{command::{Access::*, Categories, Command, Group, has_option}, level};
            let run = super::Run::$kind($run);
            let flags = run.flags()$(.union($crate::command::Flags::$flag))*;
            let command = Command::new($name, $arity, Group::$group, $since, $summary);
            let command = command.with(flags).keys_at($first, $last, $step)$(.keys_by($by))?;
            let command = command.since_level(super::level_of(Group::$group))$(.$fact($($detail),*))*;
            super::Entry { command, run }
        },)*)*];
    };
}
use family;

const FAMILIES: &[&[Entry]] = &[
    keys::COMMANDS,
    describe::COMMANDS,
    expiry::COMMANDS,
    strings::COMMANDS,
    conditional::COMMANDS,
    increx::COMMANDS,
    bits::COMMANDS,
    hashes::COMMANDS,
    field_expiry::COMMANDS,
    lists::COMMANDS,
    list_moves::COMMANDS,
    sets::COMMANDS,
    algebra::COMMANDS,
    sorted_sets::COMMANDS,
    ranges::COMMANDS,
    unions::COMMANDS,
    scan::COMMANDS,
    publish::COMMANDS,
    streams::COMMANDS,
    stream_deletion::COMMANDS,
    stream_groups::COMMANDS,
    sort::COMMANDS,
    dump::COMMANDS,
    lcs::COMMANDS,
    hyperloglog::COMMANDS,
    geo::COMMANDS,
    stream_info::COMMANDS,
];

/// The level of operations that a group's commands came with.
const fn level_of(group: Group) -> u32 {
    match group {
        Group::Stream => level::STREAMS,
        Group::HyperLogLog | Group::Geo => level::BATCHES,
        _ => level::FIRST,
    }
}

const COUNT: usize = {
    let (mut count, mut at) = (0, 0);
    while at < FAMILIES.len() {
        count += FAMILIES[at].len();
        at += 1;
    }
    count
};

/// The commands, family by family.
pub const COMMANDS: &[Command] = &{
    let mut all = [Command::new("", 0, Group::Generic, "", ""); COUNT];
    let (mut next, mut family) = (0, 0);
    while family < FAMILIES.len() {
        let mut at = 0;
        while at < FAMILIES[family].len() {
            all[next] = FAMILIES[family][at].command;
            next += 1;
            at += 1;
        }
        family += 1;
    }
    all
};

/// No command has a longer name.
const NAME_BYTES: usize = 32;

/// The commands by their names.
static BY_NAME: LazyLock<ByName<&Entry>> = LazyLock::new(|| {
    let all = FAMILIES.iter().copied().flatten();
    all.map(|entry| (entry.command.name.as_bytes(), entry))
        .collect()
});

/// Finds a command by its name, in any case.
#[must_use]
pub fn find(name: &[u8]) -> Option<&'static Command> {
    find_entry(name).map(|entry| &entry.command)
}

fn find_entry(name: &[u8]) -> Option<&'static Entry> {
    BY_NAME.get(name)
}

/// Looks up a command's name in lower case.
#[inline]
pub fn by_lower_case<T>(name: &[u8], find: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
    let mut lower = [0; NAME_BYTES];
    let lower = lower.get_mut(..name.len())?;
    (lower.iter_mut().zip(name)).for_each(|(lower, byte)| *lower = byte.to_ascii_lowercase());
    find(lower)
}

/// Whether no command of the pipeline may change anything.
pub(crate) fn only_reads(pipeline: &Received<'_>) -> bool {
    let mut commands = pipeline.commands().filter_map(|words| find(words[0]));
    !commands.any(|command| command.flags.contains(Flags::WRITE))
}

/// Whether all commands of a pipeline use keys, and only some with this prefix.
pub(crate) fn are_within(pipeline: &Received<'_>, prefix: &[u8]) -> bool {
    pipeline.commands().all(|words| {
        find(words[0]).is_some_and(|command| {
            let keys = command.keys(words);
            !keys.is_empty()
                && pattern_option(command, words).is_none()
                && keys.iter().all(|key| key.starts_with(prefix))
        })
    })
}

/// The keyspace as a pipeline may use it.
pub(crate) enum Access<'a> {
    Read(&'a Keyspace),
    Write(&'a mut Keyspace),
}

impl Access<'_> {
    pub(crate) fn look(&self) -> &Keyspace {
        match self {
            Access::Read(space) => space,
            Access::Write(space) => space,
        }
    }
}

/// Answers a pipeline that changes nothing; `None` for others.
pub(crate) fn read(space: &Keyspace, elapsed: u64, pipeline: &Received<'_>) -> Option<Vec<u8>> {
    if !only_reads(pipeline) {
        return None;
    }
    let time = space.clocks().at(pipeline.asker.time, elapsed);
    if space.any_expires_before(time) && pipeline.commands().any(|words| is_due(space, time, words))
    {
        return Some(put(&Outcome::Overdue, vec![PIPELINE_RESULT]));
    }
    // Nobody else executes a read.
    let mut call = Call::new(pipeline.asker.seed, pipeline.atomic, level::LATEST);
    (call.read_at, call.read_at_elapsed) = (pipeline.asker.time, elapsed);
    Some(run_all(Access::Read(space), pipeline, call, None))
}

/// Whether the answer may be another at this time, because a key has expired by then.
pub(crate) fn is_due(space: &Keyspace, time: Clocks, words: &[&[u8]]) -> bool {
    find(words[0]).is_some_and(|command| {
        let keys = command.keys(words);
        keys.is_empty()
            || pattern_option(command, words).is_some()
            || keys.iter().any(|key| space.expires_before(key, time))
    })
}

/// Executes a pipeline. Commands that may make the store larger are
/// refused when it has reached its quota.
pub(crate) fn execute(
    space: &mut Keyspace,
    context: &Context,
    pipeline: &Received<'_>,
    quota: Option<Quota>,
) -> Vec<u8> {
    let seed = pipeline.asker.seed ^ context.op.0.rotate_left(32);
    let mut call = Call::new(seed, pipeline.atomic, context.level);
    // Only a native client's pipeline has a time, and its INCRBY is a `take`. That of a Redis client never jumps.
    let is_native = pipeline.asker.time != 0;
    if is_native && context.restore_floor != 0 && context.level >= level::SAFE_DEFAULTS {
        call.sequence_floor = i64::try_from(context.restore_floor).ok();
    }
    if !pipeline.atomic {
        return run_all(Access::Write(space), pipeline, call, quota);
    }
    let before = space.savepoint();
    let result = run_all(Access::Write(space), pipeline, call, quota);
    if matches!(
        crate::pipeline::take(&result[1..]),
        Some((Outcome::Refused(_), _))
    ) {
        space.roll_back(before);
    } else {
        space.commit(before);
    }
    result
}

fn run_all<'a>(
    mut space: Access<'_>,
    pipeline: &'a Received<'a>,
    mut call: Call<'a>,
    quota: Option<Quota>,
) -> Vec<u8> {
    let result = |outcome: Outcome<'_>| put(&outcome, vec![PIPELINE_RESULT]);
    let changed = |(key, version): &(&[u8], u64)| !space.look().is_unchanged(key, *version);
    if pipeline.watched.iter().any(changed) {
        return result(Outcome::Aborted);
    }
    let mut commands = 0;
    for words in pipeline.commands() {
        let length = call.begin(words);
        let done = match length {
            Some(_) => run(&mut space, &mut call, quota),
            None => Err(Failure::TooLong),
        };
        let length = length.unwrap_or(call.answers.len());
        match done {
            Ok(()) => {}
            Err(failure @ Failure::NoRoom) if pipeline.atomic => {
                return result(Outcome::Refused(failure.text()));
            }
            Err(Failure::TooLong | Failure::TooCostly) if pipeline.atomic && commands > 0 => {
                return result(Outcome::Refused(
                    "ERR the transaction is too large to be executed in one step",
                ));
            }
            // It is first in the next op, and has all room there.
            Err(Failure::TooLong | Failure::TooCostly) if commands > 0 => {
                call.answers.truncate(length);
                break;
            }
            Err(failure) => {
                call.answers.truncate(length);
                let text = call.text_of(&failure);
                call.answers = put(&Answer::Error(&text), std::mem::take(&mut call.answers));
            }
        }
        commands += 1;
    }
    let mut bytes = result(Outcome::Executed { commands });
    bytes.extend(call.answers);
    bytes
}

pub(crate) fn run(space: &mut Access<'_>, call: &mut Call<'_>, quota: Option<Quota>) -> Done {
    let words = call.words;
    let entry = find_entry(words[0]).filter(|entry| call.knows(&entry.command));
    let Some(Entry { command, run }) = entry else {
        return Err(Failure::error("ERR unknown command"));
    };
    if !command.accepts(words.len()) {
        return Err(Failure::Error(command.arity_error().into()));
    }
    call.check_words(command)?;
    if space.look().table().is_some()
        && space.look().selected() != INTERNAL
        && (space.look().selected() != 0
            || command
                .flags
                .intersects(Flags::NAMES_DATABASE | Flags::READS_BY_PATTERN))
        && let Some(error) = space.look().refusal_in_cluster(command.name, words)
    {
        return Err(Failure::Error(error));
    }
    if let Some(refusal) = space.look().write_refusal()
        && command.flags.contains(Flags::WRITE)
        && command.group != Group::PubSub
        && space.look().selected() != INTERNAL
    {
        return Err(Failure::error(refusal));
    }
    let is_full =
        |quota: &Quota| space.look().selected() != INTERNAL && quota.is_reached(space.look());
    if command.flags.contains(Flags::DENYOOM)
        && let Some(quota) = quota.filter(is_full)
    {
        return Err(Failure::error(quota.refusal(false)));
    }
    call.quota = quota.or(call.quota);
    if let Some(quota) = call.quota
        && command.flags.contains(Flags::DENYOOM)
        && !command.is_bounded(words, call.level())
    {
        call.spare = quota.spare(space.look());
    }
    let before = (call.spent(), call.answers.len());
    let done = match (run, space) {
        (Run::Read(run), space) => run(space.look(), call),
        (Run::Write(run), Access::Write(space)) => {
            let always = command.flags.contains(Flags::ALWAYS_NOTIFIES);
            space.events.begin_event(command.event, always);
            space.count_copies(command, words)?;
            run(space, call)
        }
        (Run::Write(_), Access::Read(_)) => unreachable!("a pipeline that writes is no read"),
    };
    debug_assert!(
        !command.is_bounded(words, call.level())
            || (call.spent() == before.0 && call.answers.len() <= before.1 + SMALL_ANSWER),
        "{} isn't bounded",
        command.name
    );
    done
}

/// Room for answers that are always accepted: numbers, states and errors.
pub(crate) const SMALL_ANSWER: usize = 512;

const _: () = assert!(SMALL_ANSWER < MAX_RESULT_BYTES / 8);

#[cfg(test)]
mod tests;
