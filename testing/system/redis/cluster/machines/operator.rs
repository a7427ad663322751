//! An operator gives commands at random, kills some at any moment, stops machines, and updates no file. A native client, a
//! lock and a watch live through all of it.
//!
//! `FROM=100 OPERATOR_SEEDS=20 cargo xtask test machines::operator` runs other seeds.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use electrode::store::{LockOptions, StoreError, Value};
use electrode_vr::SplitMix64;

use super::*;
use crate::redis::harness::StopOnDrop;

const STEPS: usize = 6;
const MOST_SHARDS: u64 = 3;

/// They are in different thirds and halves of the slots.
const KEYS: [&str; 4] = ["n{a}", "n{b}", "n{c}", "n{d}"];

struct Operator {
    machines: Machines,
    random: SplitMix64,
    /// The machine that the spare replaces, once the spare runs.
    replaced: Option<usize>,
    is_replacing: bool,
}

impl Operator {
    fn below(&mut self, bound: u64) -> u64 {
        self.random.next() % bound
    }

    /// The slots of each shard that the cluster lists, and the exit code of `status`.
    fn status(&self) -> (Vec<u64>, Option<i32>) {
        let output = self.machines.lab.run(&["status", "--json", "--timeout=2"]);
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let shards = status["cluster"]["shards"].as_array().unwrap().iter();
        let slots = shards.map(|shard| shard["slots"].as_u64().unwrap_or(0));
        (slots.collect(), output.status.code())
    }

    fn choose(&mut self) -> String {
        let count = self.status().0.len() as u64;
        match self.below(7) {
            0 if count < MOST_SHARDS => format!("cluster add {count}"),
            1 => format!("cluster remove {}", (count - 1).max(1)),
            2 => format!("cluster drain {}", self.below(count)),
            3 => "cluster rebalance".into(),
            4 if self.replaced.is_none() => {
                // Machine 0 stays, since each file has to list one member.
                self.replaced = Some(1 + self.below(2) as usize);
                (self.machines).start_new(3, [0, 1, 2, 3].map(Some), 1);
                self.is_replacing = true;
                self.replacement()
            }
            _ => format!("cluster resize {}", 1 + self.below(MOST_SHARDS)),
        }
    }

    fn replacement(&self) -> String {
        format!(
            "member replace {} {}:17000",
            self.replaced.unwrap(),
            self.machines.ip(3)
        )
    }

    /// Runs a command to its end. It reaches its goal, or names a remedy.
    fn finish(&mut self, line: &str, timeout: u64) -> bool {
        let timeout = format!("--timeout={timeout}");
        let words: Vec<_> = line.split(' ').chain([&*timeout]).collect();
        let output = self.machines.lab.run(&words);
        let errors = String::from_utf8_lossy(&output.stderr);
        eprintln!("{line}: {:?} {errors}", output.status.code());
        let remedies = [
            "`electrode ",
            "repeat",
            "add one first",
            "Only the last",
            "the next one is",
        ];
        let has_remedy = remedies.iter().any(|words| errors.contains(words));
        assert!(output.status.success() || has_remedy, "{line}: {errors}");
        if let (true, ["cluster", action, number, _]) = (output.status.success(), &words[..]) {
            let number: usize = number.parse().unwrap();
            let share = 16384 / number.max(1) as u64;
            wait_until(line, || {
                let slots = self.status().0;
                match *action {
                    "resize" => {
                        slots.len() == number && slots.iter().all(|it| it.abs_diff(share) <= 1)
                    }
                    "remove" => slots.len() == number,
                    "drain" => slots.get(number).is_none_or(|it| *it == 0),
                    _ => slots.get(number) >= Some(&(16384 / MOST_SHARDS)),
                }
            });
        }
        output.status.success()
    }

    fn step(&mut self) {
        let line = self.choose();
        let absent =
            (self.below(4) == 0 && self.replaced.is_none()).then(|| 1 + self.below(2) as usize);
        let stops_first = self.below(2) == 0;
        if let Some(machine) = absent.filter(|_| stops_first) {
            eprintln!("machine {machine} is down");
            self.machines.running[machine] = None;
        }
        if self.below(3) > 0 {
            let time =
                Duration::from_millis(1 << self.below(12)) + Duration::from_millis(self.below(300));
            eprintln!("{line}: killed after {time:?}");
            let _command =
                Background::start(&self.machines.lab, &line.split(' ').collect::<Vec<_>>());
            std::thread::sleep(time);
            if let Some(machine) = absent {
                self.machines.running[machine] = None;
            }
        } else {
            self.finish(
                &line,
                if absent.is_some() {
                    4
                } else {
                    patience().as_secs()
                },
            );
        }
        if let Some(machine) = absent {
            self.machines.running[machine] = None;
            let line = format!("cluster resize {}", 1 + self.below(MOST_SHARDS));
            self.finish(&line, 4);
            self.machines.start(machine);
            self.machines.run("wait-normal --all", "");
        }
        if std::mem::take(&mut self.is_replacing) {
            // Another command comes between the two attempts.
            let line = self.choose();
            self.finish(&line, 4);
            assert!(self.finish(&self.replacement(), patience().as_secs()));
            let members = expect(&self.machines.lab, &["member", "list"], 0, "3   voter");
            assert_eq!(members.matches("epoch").count(), 1, "{members}");
            assert_eq!(members.matches("voter").count(), 3, "{members}");
            self.machines.running[self.replaced.unwrap()] = None;
        }
    }
}

fn run(seed: u64) {
    eprintln!("seed {seed}");
    let mut machines = Machines::with(&[SMALL_LIMIT, "--durability=disk"]);
    machines.configure(THREE, 1 + (seed % 2) as u16);
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("cluster check", "one owner");
    let store = machines.store();
    let mut watch = block_on(store.watch_cluster("n")).unwrap();
    let lock = block_on(store.lock("job", LockOptions::default().ttl(patience()))).unwrap();
    let mut operator = Operator {
        machines,
        random: SplitMix64(seed),
        replaced: None,
        is_replacing: false,
    };
    let (done, seen) = (AtomicBool::new(false), Mutex::new(BTreeMap::new()));
    let has_gap = Arc::new(AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&done);
        let writer = scope.spawn(|| {
            let mut round = 0_u64;
            while !done.load(Relaxed) {
                round += 1;
                for key in KEYS {
                    assert_eq!(
                        block_on(store.take(key, 1)).unwrap(),
                        round..=round,
                        "{key}"
                    );
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            round
        });
        let mut watcher = smol::spawn({
            let (sender, changes) = std::sync::mpsc::channel();
            scope.spawn(|| {
                for (key, value) in changes {
                    *seen.lock().unwrap().entry(key).or_insert(0) +=
                        u64::from(matches!(value, Value::String(_)));
                }
            });
            let has_gap = Arc::clone(&has_gap);
            async move {
                loop {
                    match watch.next().await {
                        Ok(change) => sender.send((change.key, change.value)).unwrap(),
                        // On a busy machine a shard ends, or a replica loads a checkpoint, before the watch has caught up.
                        Err(StoreError::Compacted(_)) => has_gap.store(true, Relaxed),
                        Err(error) => return error,
                    }
                }
            }
        });
        (0..STEPS).for_each(|_| operator.step());
        assert!(operator.finish("cluster resize 2", patience().as_secs()));
        operator.machines.run("cluster check", "one owner");
        wait_until("a healthy status", || operator.status().1 == Some(0));
        done.store(true, Relaxed);
        let rounds = writer.join().unwrap();
        let mut counts = || {
            assert!(!watcher.is_finished(), "{}", block_on(&mut watcher));
            seen.lock().unwrap().clone()
        };
        wait_until("every change, or the report of a gap", || {
            let counts = counts();
            assert!(counts.values().all(|it| *it <= rounds), "{counts:?}");
            counts.values().eq(&[rounds; 4]) || has_gap.load(Relaxed)
        });
        wait_until("a later change in each shard", || {
            let later = KEYS.map(|key| format!("{key}:later"));
            for key in &later {
                block_on(store.put(key, "")).unwrap();
            }
            let counts = counts();
            later.iter().all(|key| counts.contains_key(key.as_bytes()))
        });
    });
    assert!(lock.until().is_some());
    block_on(lock.release()).unwrap();
}

#[test]
fn every_command_reaches_its_goal_or_names_the_remedy() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first: u64 = number("FROM", 1);
    (first..first + number("OPERATOR_SEEDS", 1)).for_each(run);
}
