//! Batches that only the primary runs: scripts, admin requests, and transactions that watch an absent key.
//!
//! The primary runs them once, on a copy of the store after the log's last op ([`Stage`]). It then
//! orders their writes together with their answers (docs/internals/protocol.md, rule 37). No backup
//! runs Lua, and a script that is stopped has changed nothing but the copy.

pub mod audience;
mod cache;
pub mod facts;
pub(crate) mod functions;
mod header;
#[cfg(feature = "lua")]
mod lua;
mod time_limit;

use std::sync::Arc;
use std::time::{Duration, Instant};

use electrode_store::Kv;
use electrode_store::Stage;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{Header, Kind, MAX_BYTES, Marks, Outcome, ReadIndex, Results, Unit};
use electrode_store::error_kind::ErrorKind;
use electrode_store::stopwatch::Stopwatch;
use electrode_store::{follow, level};
use electrode_vr::Context;

pub use cache::{KEPT_BYTES, TEXTS, digest};

use audience::Audience;
use facts::Facts;
use functions::Function;
use time_limit::TimeLimit;

use crate::acl::User;
use crate::clock::ThreadClock;
use crate::job::Workers;
use crate::settings::catalog::{self, Gate};
use crate::settings::{self, First, stamps};
use crate::table::{self, AtPrimary, Here, Place};
use electrode_store::commands::integer;

/// How long the scripts of an op may run in the event loop. On a worker they get [`settings::SCRIPT_LIMIT`].
const SHORT_TIME: Duration = Duration::from_millis(5);

/// The same in the simulator, whose seeds must not depend on the speed of the machine.
const SIMULATED_TIME: Duration = Duration::from_hours(24);

/// An op begins no further command after this time, or with answers of so many bytes.
const ENOUGH_TIME: Duration = Duration::from_millis(2);
const ENOUGH_BYTES: usize = 256 << 10;

/// The error of a script that ran for too long.
pub const TOO_LONG: &str =
    "BUSY the script ran for more than busy-reply-threshold: it changed nothing";

/// The error for replies beyond half of the clients' budget. The log copies them.
const LONG_REPLY: &str = "OOM the memory limit leaves no room for so long a value";

/// The error of a command that the group's level doesn't have yet.
const TOO_EARLY: &str =
    "ERR the command needs every replica to run 0.3.0 or later: finish the upgrade";

/// Why a run has resolved nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// The first command needs a long run.
    Worker,
    /// It needs [`Facts`].
    Facts,
}

/// The ops that replace an op, and the times of its commands.
pub(crate) type Resolved = (Vec<Vec<u8>>, Stopwatch);

/// A script with its arguments.
#[derive(Debug)]
#[cfg_attr(not(feature = "lua"), expect(dead_code, reason = "only Lua reads it"))]
struct Script<'a> {
    /// The digest of its text, or of its library's.
    name: &'a [u8],
    /// The function, if FCALL runs it.
    function: Option<&'a Function>,
    keys: &'a [&'a [u8]],
    arguments: &'a [&'a [u8]],
    /// Whether it may change nothing.
    only_reads: bool,
    /// Its user, as rules and parsed; `None` may do everything.
    rules: &'a [u8],
    user: Option<Arc<User>>,
    facts: Option<Arc<Facts>>,
    audience: Arc<Audience>,
    limits: Limits,
}

/// The limits of Lua code.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "lua"), expect(dead_code, reason = "only Lua reads it"))]
pub(crate) struct Limits {
    /// Whether they are those of a worker.
    long: bool,
    time: TimeLimit,
    /// The bytes that the memory limit leaves for clients.
    budget: usize,
    /// Those that it leaves for Lua's values.
    for_values: usize,
}

/// Under a memory limit the script cache gets one part in so many of the data's bytes, and so do the libraries.
const CODE_SHARE: u64 = 16;

/// So many bytes of code, or fewer under a memory limit.
fn code_bytes(stage: &Stage, most: usize) -> usize {
    let share = stage.most_footprint().map(|bytes| bytes / CODE_SHARE);
    share
        .and_then(|it| usize::try_from(it).ok())
        .unwrap_or(most)
        .min(most)
}

/// Why a command was stopped. Its writes don't count.
#[derive(Debug)]
pub(crate) enum Stopped {
    /// The error to reply with, mostly for a limit.
    Error(String),
    /// A script needs the state of the Redis port, and runs again with it.
    #[cfg_attr(not(feature = "lua"), expect(dead_code, reason = "no script runs"))]
    LacksFacts,
}

/// What a run takes from its replica.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) workers: Workers,
    pub(crate) flags: settings::OtherFlags,
    pub(crate) audience: Arc<Audience>,
}

/// One attempt to resolve an op.
#[derive(Debug)]
pub(crate) struct Run {
    /// Lua has it while a script runs.
    stage: Option<Box<Stage>>,
    header: Header,
    /// `Some` if the op is an admin request.
    admin: Option<First>,
    gate: Gate,
    /// The feature level of the op.
    level: u32,
    facts: Option<Arc<Facts>>,
    audience: Arc<Audience>,
    limits: Limits,
    /// In the simulator, the number of commands after which it begins no further one.
    simulated: Option<u64>,
    /// The processor time that a long run may take.
    long_time: Option<Duration>,
    thread_clock: Option<ThreadClock>,
    started: Instant,
    /// The commands that were executed, and the answers of the present unit.
    executed: u64,
    answers: Vec<u8>,
}

impl Run {
    /// A run that isn't `long` is for the event loop, and has small limits.
    pub(crate) fn new(
        store: &Kv,
        context: &Context,
        header: Header,
        long: bool,
        host: Host,
    ) -> Run {
        let is_admin = header.marks.contains(Marks::ADMIN) && context.level >= level::SETTINGS;
        Run {
            admin: is_admin.then(|| First {
                values: settings::first(store, host.flags),
                op: context.log_op,
                is_upgraded: false,
            }),
            long_time: long.then(|| settings::script_limit(store)),
            ..Run::on(store.stage(context, header.seed, long), header, long, host)
        }
    }

    /// The result of a unit whose scripts only read, outside the log. `None`: it has to go through the log, since it
    /// takes long, brings a new script, needs [`Facts`], or reads a key that is about to expire.
    pub(crate) fn read(
        store: &Kv,
        unit: &Unit<'_>,
        (index, level, seed): (ReadIndex, u32, u64),
        host: Host,
    ) -> Option<(Vec<u8>, Stopwatch)> {
        let (kind, marks, mut body) = (Kind::Batch, Marks::empty(), Vec::new());
        unit.write(&mut body);
        let stage = store.stage_for_reads(index, level, seed);
        let mut run = Run::on(stage, Header { kind, marks, seed }, false, host);
        let result = run.run_units(&body).ok()?;
        let stopwatch = std::mem::take(&mut run.stage().stopwatch);
        run.stage().has_only_read().then_some((result, stopwatch))
    }

    fn on(stage: Stage, header: Header, long: bool, host: Host) -> Run {
        let Host {
            workers, audience, ..
        } = host;
        Run {
            level: stage.level(),
            limits: Limits {
                long,
                time: TimeLimit::of(SHORT_TIME, None),
                budget: stage.bytes_for_clients().unwrap_or(usize::MAX),
                for_values: stage.bytes_for_script_values().unwrap_or(usize::MAX),
            },
            stage: Some(Box::new(stage)),
            header,
            admin: None,
            gate: Gate::default(),
            facts: None,
            audience,
            simulated: (workers != Workers::Threads).then_some(1 + (header.seed >> 32) % 8),
            long_time: None,
            thread_clock: None,
            started: Instant::now(),
            executed: 0,
            answers: Vec::new(),
        }
    }

    /// The same for a store that is a clone of `committed`, and has executed later ops.
    pub(crate) fn ahead_of(mut self, committed: &Kv) -> Run {
        self.stage().follow(committed);
        self
    }

    /// The same for a group that may be new, and about to join a cluster.
    pub(crate) fn joining(mut self, is_about_to_join: bool, is_alone: bool) -> Run {
        self.gate.is_alone = is_alone;
        self.gate.is_about_to_join = is_about_to_join;
        self
    }

    /// The same for a group that may have run below level 7.
    pub(crate) fn upgraded(mut self, is_upgraded: bool) -> Run {
        if let Some(first) = &mut self.admin {
            first.is_upgraded = is_upgraded;
        }
        self
    }

    /// The same with what the Redis port knows.
    pub(crate) fn knowing(self, facts: Option<Arc<Facts>>) -> Run {
        Run { facts, ..self }
    }

    /// The same with the clock for the limit of a long run.
    pub(crate) fn timed_by(self, thread_clock: Option<ThreadClock>) -> Run {
        Run {
            thread_clock,
            ..self
        }
    }

    fn stage(&mut self) -> &mut Stage {
        self.stage.as_mut().expect("no script runs")
    }

    /// The ops that replace the op with this body.
    pub(crate) fn resolve(mut self, body: &[u8]) -> Result<Resolved, Needs> {
        let header = self.header;
        match header.marks.contains(Marks::ADMIN) {
            // The slow log must not show passwords.
            true => self.stage().stopwatch = Stopwatch::default(),
            false => self.stage().stopwatch.begin_op(header.seed),
        }
        let result = match header.kind {
            Kind::Batch => self.run_units(body)?,
            Kind::Part if header.marks.contains(Marks::AT_PRIMARY) => {
                match self.stage().join(header, body) {
                    Ok(op) => self.run_units(&op[Header::BYTES..])?,
                    Err(result) => result,
                }
            }
            Kind::Part
            | Kind::Effects
            | Kind::Index
            | Kind::Evict
            | Kind::Uses
            | Kind::Cluster
            | Kind::Memory => Results::refusal("ERR clients can't send this operation"),
        };
        let stopwatch = std::mem::take(&mut self.stage().stopwatch);
        Ok((
            (self.stage.expect("no script runs")).into_ops(header, &result),
            stopwatch,
        ))
    }

    fn run_units(&mut self, body: &[u8]) -> Result<Vec<u8>, Needs> {
        self.started = Instant::now();
        self.limits.time = match (self.simulated, self.long_time) {
            (Some(_), _) => TimeLimit::of(SIMULATED_TIME, None),
            (None, Some(time)) => TimeLimit::of(time, self.thread_clock),
            (None, None) => TimeLimit::of(SHORT_TIME, None),
        };
        let mut results = Results::default();
        let mut sender = None;
        for unit in Unit::all(body) {
            self.stage().stopwatch.begin_unit();
            sender = unit.sender.or(sender);
            if sender.is_some_and(|sender| !self.stage().has_user(sender)) {
                results.push(Outcome::Skipped);
                continue;
            }
            if let Some(error) = self.stage().refusal_of_watched(&unit) {
                results.push(Outcome::Refused(&error));
                continue;
            }
            if let Some(outcome) = self.stage().failure_of_guards(&unit) {
                results.push(outcome);
                continue;
            }
            if !self.stage().begin_unit(&unit) {
                results.push(Outcome::Refused(self.stage().refusal(true)));
                continue;
            }
            let is_first = self.executed == 0;
            let (commands, stopped) = self.run_unit(&unit);
            // An importer expects nothing after the answers.
            if let Some(receipt) = self.gate.end_unit()
                && (sender.is_some() || self.admin.is_some())
            {
                self.answers.extend(receipt);
            }
            let answers = &self.answers;
            match &stopped {
                Some(Stopped::LacksFacts) if commands == 0 && is_first => {
                    return Err(Needs::Facts);
                }
                Some(Stopped::Error(why))
                    if commands == 0
                        && matches!(
                            ErrorKind::of(why),
                            ErrorKind::Paused | ErrorKind::Moved(_)
                        ) =>
                {
                    results.push(Outcome::Refused(why));
                }
                Some(_) if commands == 0 && !self.limits.long && is_first => {
                    return Err(Needs::Worker);
                }
                // It is first in the next op.
                Some(_) if commands == 0 && !is_first => {}
                Some(Stopped::Error(error)) if commands == 0 => {
                    results.push(Outcome::Refused(error))
                }
                _ => results.push(Outcome::Executed { commands, answers }),
            }
            // The copy still has the writes of a command that was stopped.
            if stopped.is_some() || self.has_done_enough(results.bytes()) {
                break;
            }
        }
        Ok(results.encode())
    }

    /// Runs the first commands of a unit, or all of an atomic one. Returns their number, and what
    /// stopped the next one.
    fn run_unit(&mut self, unit: &Unit<'_>) -> (u32, Option<Stopped>) {
        self.answers.clear();
        let (user, is_import) = (User::of_rules(unit.user), unit.is_import(self.level));
        let (mut list, mut words) = (unit.commands, Default::default());
        let (mut mark, mut commands) = (self.stage().mark(), 0);
        while list.next_into(&mut words) {
            let length = self.answers.len();
            self.stage().stopwatch.begin(words[0]);
            let mut done = self.run_command(unit, user.as_ref(), &words);
            self.stage().stopwatch.end(&words, true);
            if is_import && done.is_ok() {
                if let Some(Answer::Error(error)) = Answers::new(&self.answers).next() {
                    done = Err(Stopped::Error(follow::refusal(commands, error)));
                }
                self.answers.clear();
            }
            if let Err(stopped) = done {
                self.stage().undo(mark);
                self.answers.truncate(length);
                return (if unit.atomic { 0 } else { commands }, Some(stopped));
            }
            commands += 1;
            self.executed += 1;
            if !unit.atomic {
                mark = self.stage().mark();
                // The next command has to find a change of the catalog made.
                if self.has_done_enough(self.answers.len()) || self.gate.has_receipt() {
                    break;
                }
            }
        }
        (commands, None)
    }

    fn has_done_enough(&self, bytes: usize) -> bool {
        bytes >= ENOUGH_BYTES
            || match self.simulated {
                Some(commands) => self.executed >= commands,
                None => self.started.elapsed() >= ENOUGH_TIME,
            }
    }

    /// Runs a command, and appends its answer.
    fn run_command(
        &mut self,
        unit: &Unit<'_>,
        user: Option<&Arc<User>>,
        words: &[&[u8]],
    ) -> Result<(), Stopped> {
        self.stage().begin_command(false);
        self.admit(words)?;
        let answer = match table::locate(words[0]) {
            Some((command, Place::Primary(_))) if !command.accepts(words.len()) => {
                error(&command.arity_error())
            }
            Some((command, Place::Primary(_))) if command.level > self.level => error(TOO_EARLY),
            Some((command, Place::Primary(AtPrimary::Function)))
                if let Some(refusal) = self.stage().write_refusal()
                    && functions::is_write(command, words) =>
            {
                error(refusal)
            }
            Some((_, Place::Primary(AtPrimary::Function))) => {
                let (limits, is_import) = (self.limits, unit.is_import(self.level));
                let stage = self.stage.as_mut().expect("no script runs");
                self.gate.run(stage, (words, is_import), |stage| {
                    functions::command(stage, words, limits)
                })?
            }
            Some((_, Place::Primary(AtPrimary::Call { only_reads }))) => {
                self.call(only_reads, (unit.user, user.cloned()), words)?
            }
            Some((_, Place::Primary(AtPrimary::Script))) => cache::command(self.stage(), words),
            Some((
                _,
                Place::Primary(AtPrimary::Eval {
                    by_digest,
                    only_reads,
                }),
            )) => self.evaluate((by_digest, only_reads), (unit.user, user.cloned()), words)?,
            Some(_)
                if self.admin.is_some()
                    && (words.starts_with(&stamps::MERGE) || words.starts_with(&catalog::ACT)) =>
            {
                let limits = self.limits;
                match words.starts_with(&catalog::ACT) {
                    true => catalog::act(self.stage(), &words[2..], limits)?,
                    false => stamps::merge(self.stage(), &words[2..], limits)?,
                }
            }
            Some((_, Place::Here(Here::Acl | Here::Config))) if self.admin.is_some() => {
                let (stage, first) = self
                    .stage
                    .as_mut()
                    .zip(self.admin.as_ref())
                    .expect("no script runs");
                self.gate.run(stage, (words, false), |stage| {
                    Ok(settings::run(stage, first, words))
                })?
            }
            _ => self.stage().call(words).to_vec(),
        };
        self.answers.extend(answer);
        if self.stage().is_exceeded() || self.answers.len() > MAX_BYTES / 4 + ENOUGH_BYTES {
            return Err(Stopped::Error(self.stage().excess().into()));
        }
        if self.answers.len() > self.limits.budget / 2 + ENOUGH_BYTES {
            return Err(Stopped::Error(LONG_REPLY.into()));
        }
        match unit.atomic && self.limits.time.is_over() {
            true => Err(Stopped::Error(TOO_LONG.into())),
            false => Ok(()),
        }
    }

    /// In a cluster, stops a command whose keys aren't served here now.
    fn admit(&mut self, words: &[&[u8]]) -> Result<(), Stopped> {
        let stage = self.stage();
        let refusal = match stage
            .is_in_cluster()
            .then(|| table::locate(words[0]))
            .flatten()
        {
            None => None,
            Some((_, Place::Store)) => stage.refusal_of_command(words),
            Some((command, _)) => {
                (command.keys(words).iter()).find_map(|key| stage.refusal_of_key(key))
            }
        };
        refusal.map_or(Ok(()), |error| Err(Stopped::Error(error.into_owned())))
    }

    /// EVAL or one of its relatives.
    fn evaluate(
        &mut self,
        (by_digest, only_reads): (bool, bool),
        (rules, user): (&[u8], Option<Arc<User>>),
        words: &[&[u8]],
    ) -> Result<Vec<u8>, Stopped> {
        let (keys, arguments) = match split_keys(words) {
            Ok(split) => split,
            Err(text) => return Ok(error(text)),
        };
        let name = match by_digest {
            true => words[1].to_ascii_lowercase(),
            false => cache::digest(words[1]).into(),
        };
        if !cache::has(self.stage(), &name) {
            if by_digest {
                return Ok(error("NOSCRIPT No matching script. Please use EVAL."));
            }
            if let Err(text) = cache::keep(self.stage(), &name, words[1], false) {
                return Ok(error(&text));
            }
        }
        self.play(Script {
            name: &name,
            function: None,
            keys,
            arguments,
            only_reads,
            rules,
            user,
            facts: self.facts.clone(),
            audience: Arc::clone(&self.audience),
            limits: self.limits,
        })
    }

    /// FCALL or `FCALL_RO`.
    fn call(
        &mut self,
        only_reads: bool,
        (rules, user): (&[u8], Option<Arc<User>>),
        words: &[&[u8]],
    ) -> Result<Vec<u8>, Stopped> {
        let Some(function) = Function::find(self.stage(), words[1]) else {
            return Ok(error("ERR Function not found"));
        };
        let (keys, arguments) = match split_keys(words) {
            Ok(split) => split,
            Err(_) if integer(words[2]).is_none() => {
                return Ok(error("ERR Bad number of keys provided"));
            }
            Err(text) => return Ok(error(text)),
        };
        if only_reads && !function.has_flag("no-writes") {
            return Ok(error(
                "ERR Can not execute a script with write flag using *_ro command.",
            ));
        }
        self.stage().begin_command(function.has_flag("allow-oom"));
        self.play(Script {
            name: function.digest.as_bytes(),
            function: Some(&function),
            keys,
            arguments,
            only_reads: function.has_flag("no-writes"),
            rules,
            user,
            facts: self.facts.clone(),
            audience: Arc::clone(&self.audience),
            limits: self.limits,
        })
    }

    fn play(&mut self, script: Script<'_>) -> Result<Vec<u8>, Stopped> {
        let db = self.stage().db();
        let (stage, answer) = lua::play(script, self.stage.take().expect("no script runs"));
        self.stage.insert(stage).select(db);
        answer
    }
}

type Words<'a> = &'a [&'a [u8]];

/// The keys and the other arguments of EVAL.
fn split_keys<'a>(words: Words<'a>) -> Result<(Words<'a>, Words<'a>), &'static str> {
    let count = integer(words[2]).ok_or("ERR value is not an integer or out of range")?;
    let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
    let split = words[3..].split_at_checked(count);
    split.ok_or("ERR Number of keys can't be greater than number of args")
}

/// Whether a script's text compiles; if not, the error.
pub fn check(text: &[u8]) -> Result<(), String> {
    lua::check(&text[header::read(text)?.end..])
}

/// A build without Lua knows the commands, and refuses them.
#[cfg(not(feature = "lua"))]
mod lua {
    use super::functions::{Declared, Refusal};
    use super::{Limits, Script, Stage, Stopped, error};

    const NO_LUA: &str = "ERR the primary was built without Lua";

    pub(super) fn check(_: &[u8]) -> Result<(), String> {
        Err(NO_LUA.into())
    }

    pub(super) fn declared(_: &[u8], _: Limits) -> Result<Vec<Declared>, Refusal> {
        Err(NO_LUA.into())
    }

    pub(super) fn play(_: Script<'_>, stage: Box<Stage>) -> (Box<Stage>, Result<Vec<u8>, Stopped>) {
        (stage, Ok(error(NO_LUA)))
    }
}

/// An error as the answer to a script.
pub(crate) fn error(text: &str) -> Vec<u8> {
    Answer::Error(text).append_to(Vec::new())
}

/// The items as the store encodes them.
#[must_use]
pub fn encoded(items: &[Answer<'_>]) -> Vec<u8> {
    items
        .iter()
        .fold(Vec::new(), |bytes, item| item.append_to(bytes))
}
