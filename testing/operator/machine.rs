//! A machine's supervisor. It makes the product's decisions, in a real state directory, about simulated processes.

use std::fs;
use std::time::Duration;

use electrode::Config;
use electrode_config::of_local_shard;
use electrode_store::cluster::Shard;

use super::world::{Process, with};
use crate::cluster::shard_count;
use crate::replica::directories::{directory, shards_in};
use crate::replica::shard_count::{Outlook, look, with_present_machines};
use crate::replica::shard_set::{Forming, Runner, ShardSet};

const POLL: Duration = Duration::from_millis(100);
const LOOK: Duration = Duration::from_millis(500);
const RESTART: Duration = Duration::from_secs(1);

struct Processes {
    machine: usize,
    shard: Shard,
    /// When the next one starts.
    due: Duration,
}

impl Runner for Processes {
    fn is_running(&self) -> bool {
        with(|world| (world.machines[self.machine].processes).contains_key(&self.shard))
    }

    fn terminate(&self) {
        with(|world| {
            let at = world.now + world.delay(1000);
            if let Some(process) = world.machines[self.machine].processes.get_mut(&self.shard) {
                process.ends_at.get_or_insert(at);
            }
        });
    }

    fn reset(&mut self) {
        self.due = Duration::ZERO;
    }
}

impl Processes {
    fn on(machine: usize) -> impl Fn(Shard) -> anyhow::Result<Processes> {
        move |shard| {
            Ok(Processes {
                machine,
                shard,
                due: Duration::ZERO,
            })
        }
    }

    fn start(&self) {
        let (index, shard) = (self.machine, self.shard);
        let (mut file, path, is_new) = with(|world| {
            let machine = &world.machines[index];
            let is_new = !machine.disks.contains_key(&shard) && machine.disks.contains_key(&0);
            (machine.file.clone(), machine.directory.clone(), is_new)
        });
        if is_new {
            file = with_present_machines(file, u8::try_from(index).unwrap(), LOOK);
        }
        let group = of_local_shard(&file, &path, shard).unwrap();
        fs::create_dir_all(directory(&path, shard)).unwrap();
        with(|world| {
            let process = Process {
                listed: group.resolve().unwrap(),
                ready_at: world.now + world.delay(500),
                ends_at: None,
            };
            world.machines[index].processes.insert(shard, process);
        });
    }
}

pub(super) struct Supervisor {
    index: usize,
    file: Config,
    set: ShardSet<Processes>,
    poll_at: Duration,
    /// What it has seen, and acts on only then.
    outlook: Option<Outlook>,
    look_at: Duration,
}

impl Supervisor {
    fn poll(&mut self, now: Duration) {
        let path = with(|world| world.machines[self.index].directory.clone());
        for shard in &mut self.set.shards {
            if shard.runner.is_running() {
                shard.runner.due = now + RESTART;
            } else if shard.forming != Forming::Held && shard.runner.due <= now {
                shard.runner.start();
            }
        }
        let mut may_have_retired = !self.set.leaving.is_empty();
        if self.set.retire_ended().unwrap() && self.look_at <= now {
            if let Some(outlook) = self.outlook.take() {
                self.set.follow(outlook, Processes::on(self.index)).unwrap();
                (self.look_at, may_have_retired) = (now + LOOK, true);
            } else {
                self.outlook = look(&self.file, &path, LOOK);
                // Each silent machine costs a request its timeout.
                self.look_at = now + with(|world| world.delay(2500));
            }
        }
        if may_have_retired {
            for entry in fs::read_dir(&path).unwrap().flatten() {
                if entry.file_name().to_string_lossy().starts_with("retired") {
                    fs::remove_dir(entry.path()).unwrap();
                    with(|world| world.keep_disks(self.index, &shards_in(&path)));
                }
            }
        }
    }
}

pub(super) fn start(index: usize) {
    let (file, path) = with(|world| {
        world.note(format!("machine {index} starts"));
        let machine = &world.machines[index];
        (machine.file.clone(), machine.directory.clone())
    });
    let given = (shard_count(&file).unwrap(), LOOK);
    let set = ShardSet::new(&path, given, Processes::on(index)).unwrap();
    with(|world| {
        world.machines[index].supervisor = Some(Supervisor {
            index,
            file,
            set,
            poll_at: world.now,
            outlook: None,
            look_at: world.now + LOOK,
        });
    });
}

pub(super) fn poll_all(now: Duration) {
    for index in 0..with(|world| world.machines.len()) {
        let due = with(|world| (world.machines[index].supervisor).take_if(|it| it.poll_at <= now));
        if let Some(mut supervisor) = due {
            supervisor.poll(now);
            supervisor.poll_at = now + POLL;
            with(|world| world.machines[index].supervisor = Some(supervisor));
        }
    }
}
