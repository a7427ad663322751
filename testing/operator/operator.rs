//! Gives commands, disturbs them, and judges what they report.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::time::Duration;

use argh::FromArgs;
use electrode_sim::Random;
use electrode_store::cluster::Shard;

use super::schedule::{FOREGROUND, Foreground, Moment, TASKS, at_once, wait, wait_for};
use super::world::{World, address, with};
use super::{Counts, machine};
use crate::status::Verdict;

const MOST_SHARDS: u64 = 4;

/// The time in which a cluster with all its machines comes to rest.
const REST: Duration = Duration::from_secs(30);

/// The refusals of a command that the present cluster doesn't allow.
const MISTAKES: [&str; 4] = [
    "add one first",
    "Only the last",
    "the next one is",
    "the configuration has no shard",
];

/// The refusal after a shard has formed during a replacement.
const OTHER_MACHINES: &str = "repeat the last `electrode member` command";

/// What happens to a running command.
#[derive(Clone, Debug)]
pub(super) enum Event {
    Kill,
    /// It stops for longer than its lease lasts, and this other command runs.
    Pause(String),
    /// It is slow but keeps its lease, and this other command is given.
    Overlap(String),
    /// These machines lose their power.
    Cut(Vec<usize>),
}

/// The payload with which a killed command unwinds.
struct Killed;

fn parsed<T: FromArgs>(machine: usize, words: &[&str]) -> T {
    let file = with(|world| world.file_of(machine));
    let arguments = [&["--config", file.to_str().unwrap()], words].concat();
    T::from_args(&["electrode"], &arguments).unwrap()
}

/// Runs a command with the file of this machine.
fn run(machine: usize, line: &str) -> Result<(), String> {
    with(|world| world.note(format!("{line}, at machine {machine}")));
    let words: Vec<_> = line.split(' ').collect();
    let outcome = match words[0] {
        "cluster" => crate::cluster::command::act(&parsed(machine, &words[1..])),
        _ => crate::member::act(&parsed(
            machine,
            &[&["--timeout", "30"], &words[1..]].concat(),
        )),
    };
    let outcome = outcome.map_err(|error| format!("{error:#}"));
    with(|world| world.note(format!("{line}: {outcome:?}")));
    outcome.map(drop)
}

pub(super) struct Operator {
    random: Random,
    /// The machines that are meant to be members.
    machines: Vec<usize>,
    /// The command that replaces a machine, and that machine, until the command has succeeded.
    replacement: Option<(String, usize)>,
    /// The last such command that has succeeded.
    replaced: Option<String>,
    /// When a fault was last present.
    disturbed: Duration,
    pub(super) counts: Counts,
}

impl Operator {
    pub(super) fn new(shards: Shard) -> Operator {
        let machines = vec![0, 1, 2];
        for _ in &machines {
            machine::start(with(|world| world.add_machine(&machines, shards)));
        }
        let has_formed =
            |world: &mut World| (world.is_sound() && world.count() == shards).then_some(());
        wait_for(REST, has_formed).expect("the cluster forms");
        Operator {
            random: with(|world| world.random.fork()),
            machines,
            replacement: None,
            replaced: None,
            disturbed: Duration::ZERO,
            counts: Counts::new(),
        }
    }

    fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }

    fn down(&self) -> Vec<usize> {
        let is_down = |it: &usize| with(|world| world.machines[*it].supervisor.is_none());
        self.machines.iter().copied().filter(is_down).collect()
    }

    pub(super) fn pause(&mut self) {
        let most = self.random.pick(&[1, 300, 3000, 8000]);
        wait(Duration::from_millis(self.random.below(most)));
    }

    /// Starts the machine that replaces another one, unless that has happened. Machine 0 stays, since each file has to
    /// list a member.
    fn completed(&mut self, line: &str) -> String {
        let Some(old) = line.strip_prefix("member replace ") else {
            return line.into();
        };
        if self.replacement.is_none() {
            let old = self.machines[old.parse::<usize>().unwrap()];
            let shards = 1 + self.random.below(MOST_SHARDS) as Shard;
            self.machines.push(with(|world| world.machines.len()));
            let new = with(|world| world.add_machine(&self.machines, shards));
            machine::start(new);
            self.pause();
            self.replacement = Some((format!("member replace {old} {}", address(new, 0)), old));
        }
        self.replacement.clone().unwrap().0
    }

    /// Runs a command, and returns the number of its changes.
    pub(super) fn give(&mut self, line: &str, event: Option<(Moment, Event)>) -> u64 {
        let (line, at) = (self.completed(line), self.random.pick(&self.machines));
        let is_calm =
            self.down().is_empty() && with(|world| !world.is_rough && world.now >= self.disturbed);
        let happened = Rc::new(Cell::new(None));
        let event = event.map(|(moment, event)| {
            let happened = Rc::clone(&happened);
            let happen: Box<dyn FnOnce()> = Box::new(move || happen(&event, at, &happened));
            (moment, happen)
        });
        FOREGROUND.set(Foreground {
            event,
            ..Foreground::default()
        });
        let outcome = catch_unwind(AssertUnwindSafe(|| run(at, &line)));
        let (changes, happened) = (FOREGROUND.take().changes, happened.get());
        happened.inspect(|kind| self.count(kind));
        match outcome {
            Err(payload) if payload.is::<Killed>() => {}
            Err(payload) => resume_unwind(payload),
            Ok(Ok(())) => {
                let words: Vec<_> = line.split(' ').collect();
                let is_overtaken = matches!(happened, Some("paused" | "overtaken"));
                assert!(
                    is_overtaken || with(|world| world.has_reached(&words)),
                    "{line} is not done"
                );
                self.count("reached");
                if let Some((_, old)) = self.replacement.take_if(|it| it.0 == line) {
                    self.machines.retain(|it| *it != old);
                    self.count("replaced");
                    self.replaced = Some(line);
                    if self.random.chance(500) {
                        with(|world| world.kill_machine(old));
                    }
                }
            }
            Ok(Err(error)) => {
                self.count("refused");
                self.judge(&error, is_calm && happened.is_none());
            }
        }
        changes
    }

    /// In a calm cluster only a mistake, or a replacement that is half done, stops a command.
    fn judge(&self, error: &str, is_calm: bool) {
        let has = |phrases: &[&str]| phrases.iter().any(|it| error.contains(it));
        let awaits_member = self.replacement.is_some() && has(&["`electrode member"])
            || self.replaced.is_some() && has(&[OTHER_MACHINES]);
        assert!(
            has(&MISTAKES) || !has(&["`shard` line"]),
            "the files have no such line: {error}"
        );
        let has_remedy = has(&[
            "`electrode ",
            "repeat",
            "Is the group running",
            "is the group running",
        ]);
        assert!(
            has(&MISTAKES) || awaits_member || has_remedy && !is_calm,
            "{error}"
        );
    }

    fn choose(&mut self) -> String {
        let count = u64::from(with(|world| world.count()));
        let any = self.random.below(count + 1);
        match self.random.below(10) {
            0 | 1 if count < MOST_SHARDS => format!("cluster add {count}"),
            2 if any < MOST_SHARDS => format!("cluster add {any}"),
            3 => format!("cluster remove {}", (count - 1).max(1)),
            4 => format!("cluster drain {any}"),
            5 => "cluster rebalance".into(),
            6 => format!("cluster remove {any}"),
            _ => format!("cluster resize {}", 1 + self.random.below(MOST_SHARDS)),
        }
    }

    fn event(&mut self) -> Option<(Moment, Event)> {
        let (most, one) = (self.random.pick(&[3, 12]), self.random.pick(&self.machines));
        let moment = match self.random.chance(500) {
            true => Moment::Change(1 + self.random.below(most)),
            false => Moment::Call(self.random.below(most * 30)),
        };
        let event = match self.random.below(12) {
            0..4 => Event::Kill,
            4 => Event::Pause(self.choose()),
            5 => Event::Overlap(self.choose()),
            6 | 7 => Event::Cut(vec![one]),
            8 => Event::Cut(self.machines.clone()),
            _ => return None,
        };
        Some((moment, event))
    }

    fn start_machines(&mut self, permille: u64) {
        for index in self.down() {
            if self.random.chance(permille) {
                machine::start(index);
                self.disturbed = with(|world| world.now) + REST;
                self.pause();
            }
        }
    }

    pub(super) fn step(&mut self) {
        let (one, is_rough) = (self.random.pick(&self.machines), self.random.chance(200));
        with(|world| {
            if world.is_rough {
                self.disturbed = world.now + REST;
            }
            world.is_rough = is_rough;
            if self.random.chance(200) && world.machines[one].supervisor.is_some() {
                world.kill_machine(one);
            }
            // Few files are ever updated, and their number of shards is the one that they had.
            if self.random.chance(100) {
                let shards = crate::cluster::shard_count(&world.machines[one].file).unwrap();
                world.machines[one].file = world.write_file(one, &self.machines, shards);
            }
        });
        let line = match self
            .random
            .chance(if self.replacement.is_some() { 400 } else { 170 })
        {
            true => format!("member replace {}", 1 + self.random.below(2)),
            false => self.choose(),
        };
        let event = self.event();
        self.give(&line, event);
        self.pause();
        if self.random.chance(300) {
            self.check_exit_codes();
        }
        self.start_machines(if self.down().len() > 1 { 900 } else { 700 });
    }

    /// Compares them with the truth, if that has stayed the same for a while.
    fn check_exit_codes(&mut self) {
        let at = self.random.pick(&self.machines);
        if with(|world| !world.finds_cluster(at)) {
            return;
        }
        let is_sound = with(|world| {
            world.is_rough = false;
            world.is_sound()
        });
        let changes = |world: &mut World| (world.is_sound() != is_sound).then_some(());
        if wait_for(Duration::from_secs(4), changes).is_some() {
            return;
        }
        let status = at_once(|| crate::status::describe(&parsed(at, &[]), Duration::ZERO));
        let (verdict, text) = status.unwrap();
        assert_eq!(verdict == Verdict::Healthy, is_sound, "{text}");
        let checked = run(at, "cluster check --timeout 3");
        assert!(
            checked.is_ok() == is_sound || with(changes).is_some(),
            "{checked:?}"
        );
        self.count(if is_sound { "sound" } else { "unsound" });
    }

    /// With all machines up, the pending replacement and one more command leave no trace of what has happened.
    pub(super) fn finish(&mut self) {
        if with(|world| std::mem::take(&mut world.is_rough)) {
            self.disturbed = with(|world| world.now) + REST;
        }
        self.start_machines(1000);
        wait(self.disturbed.saturating_sub(with(|world| world.now)));
        if self.replacement.is_some() {
            self.give("member replace 1", None);
        }
        assert_eq!(self.replacement, None);
        let line = format!("cluster resize {}", with(|world| world.count()));
        if let Err(error) = run(0, &line) {
            assert!(error.contains(OTHER_MACHINES), "{error}");
            assert_eq!(run(0, self.replaced.as_ref().unwrap()), Ok(()));
            assert_eq!(run(0, &line), Ok(()));
        }
        let is_tidy = |world: &mut World| world.is_tidy(&self.machines).then_some(());
        assert!(
            wait_for(REST, is_tidy).is_some(),
            "the machines keep other shards or members"
        );
        self.check_exit_codes();
        assert!(with(|world| world.is_sound() && world.write_keys()));
    }
}

/// `at` is the machine of the running command.
fn happen(event: &Event, at: usize, happened: &Cell<Option<&'static str>>) {
    with(|world| world.note(format!("{event:?}")));
    let second = |line: &str| {
        let first = FOREGROUND.take();
        let outcome = run(at, line);
        FOREGROUND.set(first);
        outcome
    };
    match event {
        Event::Kill => {
            happened.set(Some("killed"));
            resume_unwind(Box::new(Killed));
        }
        Event::Pause(line) => {
            happened.set(Some("paused"));
            let tasks = TASKS.take();
            let _ = second(line);
            TASKS.set(tasks);
        }
        Event::Overlap(line) => {
            let is_refused = second(line).is_err_and(|error| error.contains("is running"));
            happened.set(Some(if is_refused {
                "overlapped"
            } else {
                "overtaken"
            }));
        }
        Event::Cut(machines) => {
            happened.set(Some("cut"));
            with(|world| machines.iter().for_each(|it| world.kill_machine(*it)));
        }
    }
}
