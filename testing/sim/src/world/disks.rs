//! Disks: starts from them, the threads that write them, and their faults.

use std::io::ErrorKind;

use electrode_journal::forgetful::Failing;
use electrode_journal::{
    DiskError, DiskLog, FORMAT, Identity, Opened, Opening, PromiseFile, PromiseStep,
    written_by_another,
};
use std::sync::Arc;

use electrode_vr::{Epoch, Members, OpNumber, ReplicaId, Start, Stored, View};

use super::{Clock, Happening, Machine, World};
use crate::checks::Rule;
use crate::disk::{Damage, Notice, TailFault};
use crate::plan::MS;
use crate::process::{Journal, Keeper};
use crate::random::Random;

const DAMAGE: Rule = Rule {
    name: "a torn write is no damage, and damage is never passed over",
    source: "docs/internals/storage.md, \"Durability\"",
};
const PROMISED: Rule = Rule {
    name: "a promise that was made is kept, whatever becomes of one of its copies",
    source: "docs/internals/protocol.md rule 4",
};
const IN_ORDER: Rule = Rule {
    name: "a promise releases messages only when the writes before it are durable",
    source: "docs/internals/protocol.md rule 4",
};
const VERSION: Rule = Rule {
    name: "another version of the format on disk is no damage, and nothing of it changes",
    source: "docs/internals/storage.md, \"Durability\"",
};
const REASON: Rule = Rule {
    name: "a disk that can't be written stops its replica, with a reason",
    source: "docs/internals/storage.md, \"Durability\"",
};

/// Damage that no start could notice isn't done. Then another one is drawn, up to so many in all.
const TRIES: usize = 4;

/// An opened log, and its content.
type Log = (Option<Journal>, Option<Stored>);

impl World {
    pub(super) fn identity(&self, node: usize) -> Identity {
        Identity {
            index: ReplicaId(u8::try_from(node).expect("few replicas")),
            replicas: self.plan.replicas,
        }
    }

    pub(crate) fn disk(&mut self, node: usize) -> &mut crate::disk::Disk {
        &mut self.machines[node].disk
    }

    /// A start opens the log on disk, and the checkers judge the result. None: a rule is broken.
    pub(super) fn open_log(&mut self, node: usize, start: Start, epoch: &Epoch) -> Option<Log> {
        if !self.plan.disk {
            return Some((None, None));
        }
        let identity = self.identity(node);
        let opening = Opening {
            identity,
            alone: Members::of(epoch, identity.index).is_alone(),
            start,
            begins_at: OpNumber(0),
            stopped_at: None,
        };
        if !self.machines[node].disk.damaged && self.random.chance(100) {
            self.start_another_release(node);
            self.start_without_promise(node, opening);
        }
        if self.plan.loses_tails && self.plan.disk_faults && !self.calm {
            // These draws have their own sequence, so they change no run in which nothing is spoiled.
            let mut random = Random::new(self.plan.seed ^ self.now);
            if random.chance(250) {
                self.spoil_tail(node, random.pick(&TailFault::ALL), &mut random);
            }
        }
        let disk = &mut self.machines[node].disk;
        disk.repair();
        disk.broken = false;
        let (damaged, expected) = (disk.damaged, disk.book.clone());
        let mut aside = None;
        let opened = opening.open(disk.files.clone(), |damage| {
            aside = Some(damage.to_string());
            disk.set_aside();
            Ok(disk.files.clone())
        });
        let opened = match (opened.map_err(|error| error.to_string()), aside) {
            (Ok(_), None) if damaged => Err("starts with a log that was damaged".to_owned()),
            (Ok(opened), None) => Ok(opened),
            (Ok(opened), Some(damage)) if damaged || expected.is_short => {
                self.fault(Some(node), || format!("its log is moved aside: {damage}"));
                Ok(opened)
            }
            (Err(error), _) | (_, Some(error)) => {
                Err(format!("can't open its log ({expected:?}): {error}"))
            }
        };
        let (log, opened) = match opened {
            Ok(opened) => opened,
            Err(text) => {
                let text = format!("replica {node} {text}");
                self.checks.require(DAMAGE, Err(text));
                return None;
            }
        };
        let (mut stored, resumed) = match opened {
            Opened::Empty => (None, false),
            Opened::Abandoned(stored) => (Some(stored), false),
            Opened::Resumed(found) => (Some(found.stored), true),
        };
        let disk = &mut self.machines[node].disk;
        let mut log = log.within(&self.plan.limits);
        let verdict = disk.book.found(stored.as_ref());
        if let Some(stored) = &mut stored {
            (log.complete_from(disk.tail.clone(), stored)).expect("the disk was repaired");
            disk.book.completed(stored);
        }
        let mut journal = Journal::new(
            log,
            disk.volume.clone(),
            self.plan.disk_delay,
            disk.slowness,
        );
        let verdict = verdict.and_then(|()| disk.log_survives_power_cut());
        self.checks.read_back(node, verdict);
        if self.random.chance(500) {
            // In the other half of the starts, the thread hasn't come to it yet when something
            // happens.
            let marked = journal.mark(&mut self.machines[node].disk.book);
            marked.expect("the disk was repaired");
        }
        Some((Some(journal), stored.filter(|_| resumed)))
    }

    /// Spoils the copy that a process has left, if there is one. That may cost as much as a power cut.
    pub(crate) fn spoil_tail(&mut self, node: usize, fault: TailFault, random: &mut Random) {
        let disk = &mut self.machines[node].disk;
        if disk.tail.disk().seen.is_empty() {
            return;
        }
        fault.inflict(disk, random);
        self.checks.adaptive.may_report = true;
        self.fault(Some(node), || {
            format!("the copy of its tail is spoiled: {fault:?}")
        });
    }

    /// An operator starts a replica on a copy of its log, and forgets the promise. If the log has
    /// more than its beginning, the replica has voted, and must not start as a new one.
    fn start_without_promise(&mut self, node: usize, opening: Opening) {
        let files = self.machines[node].disk.files.copy();
        files.disk().left = None;
        let start = Start::New;
        let opened = Opening { start, ..opening }.open(files, |_| Err(DiskError::Gone));
        if let Ok((_, Opened::Abandoned(stored))) = opened
            && (stored.op(), stored.last_normal()) != (OpNumber(0), View(0))
        {
            let text = format!("replica {node} starts with a log, but without its promise");
            self.checks.require(PROMISED, Err(text));
        }
    }

    /// An operator starts this release over a log of which another release wrote some file. This
    /// release refuses, and the operator starts the other one instead.
    fn start_another_release(&mut self, node: usize) {
        let files = self.machines[node].disk.files.copy();
        let names: Vec<String> = files.disk().seen.keys().cloned().collect();
        if names.is_empty() {
            return;
        }
        let name = &names[self.random.index(names.len())];
        // A start removes a superseded checkpoint without reading it.
        let is_later = |other: &String| other.starts_with("checkpoint-") && other > name;
        if name.starts_with("checkpoint-") && names.iter().any(is_later) {
            return;
        }
        let mut bytes = files.disk().seen[name].clone();
        if !written_by_another(name, &mut bytes, FORMAT + 1) {
            return;
        }
        files.tamper(name, Some(bytes));
        files.disk().left = None;
        let before = files.disk().seen.clone();
        let refused = DiskLog::open(files.clone(), self.identity(node)).map(|_| ());
        let unchanged = files.disk().seen == before;
        let verdict = match refused {
            Err(DiskError::OtherVersion { version, .. }) if version == FORMAT + 1 && unchanged => {
                Ok(())
            }
            other => Err(format!(
                "replica {node} finds {name} of version {}: {other:?}, unchanged: {unchanged}",
                FORMAT + 1
            )),
        };
        self.checks.require(VERSION, verdict);
    }

    /// A start opens the promise's file, or makes it. None: a rule is broken.
    pub(super) fn open_promise(&mut self, node: usize) -> Option<(Keeper, Arc<Epoch>)> {
        let (identity, delay) = (self.identity(node), self.plan.promise_delay);
        let disk = &mut self.machines[node].disk;
        disk.repair();
        let (file, kept) = match PromiseFile::open(disk.state.clone(), identity) {
            Ok(opened) => opened,
            Err(error) => {
                let text = format!("replica {node} can't open its promise: {error}");
                self.checks.require(PROMISED, Err(text));
                return None;
            }
        };
        let holds = match (disk.promise, kept.promise) {
            (Some(made), Some(kept)) => kept.view >= made.view && kept.group == made.group,
            (made, _) => made.is_none(),
        };
        let verdict = if holds {
            disk.promise_survives_power_cut()
        } else {
            Err(format!(
                "replica {node} promised {:?}, and finds {:?}",
                disk.promise, kept.promise
            ))
        };
        disk.promise = kept.promise;
        disk.promise_damaged = false;
        self.checks.require(PROMISED, verdict);
        self.counts.repaired_promises += u64::from(kept.repaired.is_some());
        let epoch = kept
            .epoch
            .unwrap_or_else(|| Arc::new(self.plan.first_epoch()));
        Some((Keeper::new(file, delay), epoch))
    }

    /// Plans the next moment of the thread that writes the promise, if it has something to do.
    pub(super) fn schedule_promise(&mut self, node: usize) {
        let machine = &self.machines[node];
        let due = machine
            .process
            .as_ref()
            .and_then(|it| it.equipment.keeper.due());
        if let Some(due) = due
            && !machine.promise_scheduled
        {
            let (life, due) = (machine.life, due.max(machine.disk.hangs_until));
            self.machines[node].promise_scheduled = true;
            self.put(due, Happening::Promise { node, life });
        }
    }

    /// A moment of the thread that writes the promise.
    pub(super) fn write_promise(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(process) = machine.process.as_mut() else {
            return;
        };
        if machine.disk.hangs_until > self.now {
            return self.schedule_promise(node);
        }
        let journal = process.equipment.journal.as_ref();
        let log = journal.is_none_or(Journal::quiet);
        let keeper = &mut process.equipment.keeper;
        match keeper.go_on(log, self.now, machine.disk.sync_ns, &mut self.random) {
            PromiseStep::AwaitsLog | PromiseStep::Unfinished => {
                // The replica may die between the slots, or before the first one.
                if !self.calm
                    && self.later_faults.chance(self.plan.promise_death / 4)
                    && self.may_crash()
                {
                    let after = MS + self.later_faults.below(60 * MS);
                    return self.fail(node, after);
                }
            }
            PromiseStep::Made(promise) => {
                machine.disk.promise = Some(promise);
                if !log {
                    let text =
                        format!("replica {node} makes {promise:?} before its log is durable");
                    self.checks.require(IN_ORDER, Err(text));
                }
                let latency = self.latency(node);
                self.schedule_wake(node, self.now + latency);
            }
            PromiseStep::Failed(error) => {
                let named = error.contains("/disk/promise");
                let verdict = if named {
                    Ok(())
                } else {
                    Err(format!("replica {node}: {error}"))
                };
                self.checks.require(REASON, verdict);
                self.counts.refused_promises += 1;
                // Sooner or later the disk has room again.
                if self.later_faults.chance(200) {
                    self.machines[node].disk.state.disk().left = None;
                }
            }
        }
        self.schedule_promise(node);
    }

    /// The process ends, perhaps with its machine. Unsynced data of the promise's file may be lost,
    /// and one copy of the promise may be damaged.
    pub(super) fn lose_promise(&mut self, node: usize, making: bool) {
        if self.later_faults.chance(500) {
            let state = self.machines[node].disk.state.clone();
            state
                .disk()
                .lose_power(|below| self.later_faults.index(below));
        }
        // A promise that was being made has only one good copy until the next start, since the other one may be
        // torn. So no copy is damaged then.
        self.machines[node].disk.promise_damaged |= making;
        if !self.calm && self.later_faults.chance(self.plan.promise_faults) {
            let disk = &mut self.machines[node].disk;
            if disk.damage_promise(&mut self.later_faults) {
                self.fault(Some(node), || "a copy of its promise is damaged".to_owned());
            }
        }
    }

    /// Now and then the state directory has no room for a while, or fails, or its disk hangs.
    pub(crate) fn refuse_promise(&mut self, node: usize) {
        if !self.later_faults.chance(self.plan.promise_faults) {
            return;
        }
        let disk = &mut self.machines[node].disk;
        match self.later_faults.below(3) {
            0 => {
                disk.hangs_until = self.now + self.later_faults.below(400 * MS);
                self.fault(Some(node), || "its disk hangs".to_owned());
            }
            kind => {
                let error = [ErrorKind::StorageFull, ErrorKind::Other][usize::from(kind == 1)];
                let mut state = disk.state.disk();
                state.left = Some(self.later_faults.index(6));
                state.error = Failing(error);
                drop(state);
                self.fault(Some(node), || format!("its disk takes no promise: {error}"));
            }
        }
    }

    /// Plans the next moment of the thread that writes the log, if it has something to do.
    pub(super) fn schedule_disk(&mut self, node: usize) {
        let machine = &self.machines[node];
        let journal = machine
            .process
            .as_ref()
            .and_then(|it| it.equipment.journal.as_ref());
        if let Some(due) = journal.and_then(Journal::due)
            && !machine.disk_scheduled
        {
            let life = machine.life;
            self.machines[node].disk_scheduled = true;
            self.put(due, Happening::Disk { node, life });
        }
        if self.plan.disk && !self.formed {
            let begun = |at: usize| self.machines[at].disk.book.exists();
            self.formed = (0..self.plan.replicas).all(begun);
        }
    }

    /// A moment of the thread that writes the log.
    pub(super) fn write_log(&mut self, node: usize) {
        // Now and then the power goes while the thread writes.
        let dies = !self.calm && self.formed && self.random.rarely(50 * self.plan.sudden_death);
        let dies = dies && self.survives_power_cuts();
        let machine = &mut self.machines[node];
        let Some(journal) = machine
            .process
            .as_mut()
            .and_then(|it| it.equipment.journal.as_mut())
        else {
            return;
        };
        let until = machine.disk.hangs_until;
        if until > self.now {
            journal.put_off(until);
            return self.schedule_disk(node);
        }
        let fails_already = machine.disk.broken;
        if dies && !fails_already {
            machine.disk.fail_after(self.random.index(6));
        }
        journal.sync_ns = machine.disk.sync_ns;
        journal.go_on(&mut machine.disk.book, self.now, &mut self.random);
        if dies && !fails_already {
            let after = MS + self.random.below(60 * MS);
            return self.power_off(node, after);
        }
        if journal.rings() {
            let latency = self.latency(node);
            self.schedule_wake(node, self.now + latency);
        }
        self.schedule_disk(node);
    }

    /// The process ends, or its whole machine.
    pub(crate) fn fail(&mut self, node: usize, restart_after: u64) {
        if self.plan.disk && self.random.chance(500) {
            self.power_off(node, restart_after);
        } else {
            self.crash(node, Some(restart_after));
        }
    }

    /// The machine loses its power. Some of the unsynced data is lost, and its clock begins anew.
    pub(crate) fn power_off(&mut self, node: usize, restart_after: u64) {
        self.fault(Some(node), || "loses its power".to_owned());
        self.machines[node].disk.lose_power(&mut self.random);
        if self.plan.loses_tails {
            let disk = &mut self.machines[node].disk;
            self.checks.adaptive.may_report |=
                !std::mem::take(&mut disk.tail).disk().seen.is_empty();
        }
        self.machines[node].clock.offset = Clock::begin(&mut self.random);
        self.crash(node, Some(restart_after));
        if self.plan.disk_faults && !self.calm && self.random.chance(300) {
            self.damage_files(node);
        }
    }

    /// All machines lose their power at once.
    pub(crate) fn power_cut(&mut self) {
        self.fault(None, || "the power is cut".to_owned());
        self.counts.power_cuts += 1;
        for node in 0..self.plan.replicas {
            if self.machines[node].process.is_some() {
                let after = MS + self.random.below(50 * MS);
                self.power_off(node, after);
            }
        }
    }

    /// A replica has stopped because its disk failed. It starts again when the disk works.
    pub(super) fn disk_failed(&mut self, node: usize, why: &str) {
        let disk = &self.machines[node].disk;
        let named = why.contains("/disk/") && why.contains("no room left");
        let verdict = if disk.broken && named {
            Ok(())
        } else {
            Err(format!("replica {node} stops: {why}"))
        };
        self.checks.require(REASON, verdict);
        self.fault(Some(node), || format!("stops: {why}"));
        self.counts.disk_failures += 1;
        let after = MS + self.random.below(60 * MS);
        self.fail(node, after);
    }

    /// The disk answers nothing until then. The threads that write log and promise go on after
    /// that, and a process that waits for them waits as long.
    pub(crate) fn hang_disk(&mut self, node: usize, until: u64) {
        self.fault(Some(node), || {
            format!("its disk hangs until {} ms", until / MS)
        });
        self.counts.hangs += 1;
        self.machines[node].disk.hangs_until = until;
    }

    /// Each write and each sync takes at least so long.
    pub(crate) fn slow_disk(&mut self, node: usize, slowness: u64) {
        self.fault(Some(node), || {
            format!("its disk takes {} us for everything", slowness / 1000)
        });
        self.machines[node].disk.slowness = slowness;
        if let Some(journal) = self.journal(node) {
            journal.slow_down(slowness);
        }
    }

    /// The disk is fast again.
    pub(crate) fn mend_disk(&mut self, node: usize) {
        let disk = &mut self.machines[node].disk;
        (disk.hangs_until, disk.slowness) = (0, 0);
        let now = self.now;
        if let Some(journal) = self.journal(node) {
            journal.hurry(now);
            self.machines[node].disk_scheduled = false;
            self.schedule_disk(node);
        }
        self.machines[node].promise_scheduled = false;
        self.schedule_promise(node);
    }

    /// Whether the moment of the thread that writes the log has come. An event may be left over from
    /// a disk that hung and was mended. If the thread has nothing to do, it must stay as it is: the
    /// event for its next work would come too early, and be the only one.
    pub(super) fn disk_is_due(&self, node: usize) -> bool {
        let process = self.machines[node].process.as_ref();
        let journal = process.and_then(|it| it.equipment.journal.as_ref());
        let due = journal.and_then(Journal::due);
        due.is_some_and(|due| due <= self.now)
    }

    /// The same of the thread that writes the promise.
    pub(super) fn promise_is_due(&self, node: usize) -> bool {
        let process = self.machines[node].process.as_ref();
        let due = process.and_then(|it| it.equipment.keeper.due());
        due.is_some_and(|due| due <= self.now)
    }

    pub(super) fn journal(&mut self, node: usize) -> Option<&mut Journal> {
        self.machines[node]
            .process
            .as_mut()?
            .equipment
            .journal
            .as_mut()
    }

    /// Now and then a disk hangs, or is slow for a while, apart from the other faults.
    pub(crate) fn delay_disks(&mut self) {
        if !self.plan.disk || !self.later_faults.chance(120) {
            return;
        }
        let anybody = self.later_faults.index(self.plan.replicas);
        let victim = self.leader().filter(|_| self.later_faults.chance(400));
        let victim = victim.unwrap_or(anybody);
        match self.later_faults.below(3) {
            0 => {
                let slowness = self.later_faults.pick(&[MS, 20 * MS, 200 * MS]);
                self.slow_disk(victim, slowness);
            }
            1 => self.mend_disk(victim),
            _ => {
                let until = self.now + self.later_faults.below(1_500 * MS);
                self.hang_disk(victim, until);
            }
        }
    }

    /// The disk fills up, or breaks: from some moment on, writes fail.
    pub(crate) fn break_disk(&mut self, node: usize) {
        if self.process(node).is_some() && self.may_crash() {
            let operations = self.random.index(8);
            self.fault(Some(node), || {
                format!("its disk is full after {operations} operations")
            });
            self.machines[node].disk.fail_after(operations);
        }
    }

    /// The machine loses its power, and something in its files changes.
    pub(crate) fn damage_log(&mut self, node: usize) {
        if self.formed {
            let restart = MS + self.random.below(50 * MS);
            self.power_off(node, restart);
            self.damage_files(node);
        }
    }

    /// Damages a replica's files, unless that would leave more than f replicas without a log.
    fn damage_files(&mut self, node: usize) {
        let without = |machine: &&Machine| {
            // A new member of a group begins a log, and recovers before it has what was decided.
            let recovers = machine.process.as_ref().is_some_and(|it| !it.has_state());
            let book = &machine.disk.book;
            machine.disk.damaged || book.is_unverified || !book.exists() || recovers
        };
        let lost = self.machines.iter().filter(without).count();
        if !self.formed || lost >= self.faults() {
            return;
        }
        let disk = &mut self.machines[node].disk;
        // Incomplete replicas wait for all voters, and one without its log has no vote.
        if self.plan.loses_tails || !disk.tail.disk().seen.is_empty() {
            return;
        }
        // A second damage might destroy the only witness of the first.
        if disk.damaged || disk.book.is_unverified {
            return;
        }
        if self.random.chance(250) {
            disk.lose_marker_and_end(&mut self.random);
            return self.fault(Some(node), || {
                "its marker and the end of its log are lost".to_owned()
            });
        }
        for _ in 0..TRIES {
            let Some(damage) = Damage::draw(disk, &mut self.random) else {
                return;
            };
            let name = damage.name.clone();
            let what = match damage.notice {
                Notice::Impossible => continue,
                Notice::Undue => "where nothing durable is lost",
                Notice::Due => "which was durable",
            };
            self.counts.damaged_logs += u64::from(damage.notice == Notice::Due);
            damage.inflict(disk);
            return self.fault(Some(node), || format!("its {name} is damaged, {what}"));
        }
    }
}
