//! Reads, which every replica answers from its own store (docs/internals/protocol.md, rule 39).
//!
//! Without a lease the server asks for a read index, once for all reads that wait, and answers them when
//! its store has got that far. The index is a read of the group like any other, so it is linearizable.

use std::collections::VecDeque;

use electrode_client::RequestError;
use electrode_driver::Local;
use electrode_store::batch::{self, Header, Kind, Marks, ReadIndex};
use electrode_store::lookups::Lookups;
use electrode_store::pipeline::MAX_COMMANDS;
use electrode_store::stopwatch::Stopwatch;
use electrode_vr::rules::{Rule, kept};
use electrode_vr::{ReadCounts, Time};

use super::slot::Slot;
use super::{MS, RedisServer};
use crate::request::{Outcome, State};
use electrode_redis_machine::Job;

/// Most read indexes under way. A read that finds this many waits for one of them before its own round trip.
const UNDER_WAY: usize = 16;

/// How long reads wait for this replica to catch up, in nanoseconds. Then they go through the log.
pub(super) const LAG: u64 = 100 * MS;

/// Most long reads that run at a time.
const JOBS: usize = 2;

/// The keys of requests with fewer commands are loaded into the processor's cache together.
const FEW: usize = 4;

/// Most connections whose reads are answered before the first of them gets its replies, and the nanoseconds after which
/// no further one is. So slow reads don't delay each other's replies.
const TOGETHER: usize = 16;
const TOGETHER_FOR: u64 = MS / 5;

/// A read on a worker, which returns its result, its times, and its hits and misses.
type LongRead = Job<(Vec<u8>, Stopwatch, Lookups)>;

/// The reads of all connections, by their connections' numbers.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Those that need an index.
    waiting: Vec<u64>,
    /// Those whose index was asked for, by its token.
    asked: Vec<(u64, Vec<u64>)>,
    /// Those that have one, and until when they wait for the store.
    indexed: VecDeque<(ReadIndex, Time, Vec<u64>)>,
    /// Those that need a worker, and those that have one.
    long: VecDeque<u64>,
    jobs: Vec<(u64, LongRead)>,
    buffer: Vec<u8>,
    /// Those under a lease that have ended since the last poll.
    counts: ReadCounts,
    /// Whether some have come since a lease admitted the last ones. The next poll is due at once.
    awaits_lease: bool,
}

impl Reads {
    pub(super) fn push(&mut self, id: u64) {
        match self
            .asked
            .last_mut()
            .filter(|_| !kept(Rule::IndexAfterRead))
        {
            Some((_, asked)) => asked.push(id),
            None => self.waiting.push(id),
        }
    }

    /// The tokens of the read indexes under way.
    pub(super) fn tokens(&self) -> impl Iterator<Item = u64> {
        self.asked.iter().map(|asked| asked.0)
    }

    pub(super) fn wait_for_state(&self) -> bool {
        !self.indexed.is_empty()
    }

    pub(super) fn has_jobs(&self) -> bool {
        !self.jobs.is_empty() || !self.long.is_empty()
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn take_waiting(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.waiting)
    }

    pub(super) fn deadline(&self, now: Time) -> Option<Time> {
        let lag = self.indexed.front().map(|(_, until, _)| *until);
        lag.into_iter()
            .chain(self.has_jobs().then(|| now.plus(MS)))
            .chain(self.awaits_lease.then_some(now))
            .min()
    }
}

impl RedisServer {
    /// Asks for the index of the reads that have come since the last one was asked for.
    pub(super) fn ask_for_index(&mut self, replica: &mut Local<'_>) {
        *replica.read_counts = std::mem::take(&mut self.reads.counts);
        self.reads.awaits_lease = self.reads.has_waiting() && (replica.backup_lease)().is_some();
        let reads = &self.reads;
        if !reads.has_waiting() || reads.awaits_lease || reads.asked.len() >= UNDER_WAY {
            return;
        }
        let (ids, timeout) = (self.reads.take_waiting(), self.timeout());
        // A primary counts the request for the index.
        let counted = u64::from(self.standing.leads);
        replica.read_counts.others += self.commands_of(&ids).saturating_sub(counted);
        let at = replica.serves_reads.then_some(self.standing.index);
        let seed = context!(self).ask_for_index(timeout, at);
        self.reads.asked.push((seed, ids));
    }

    /// A lease has admitted these connections' reads. They are counted when it is known whether they need the log.
    pub(super) fn note_leased(&mut self, ids: &[u64]) {
        for id in ids {
            if let Some(slot) = self.slots.get_mut(id) {
                slot.leased_reads = slot.connection.request.unanswered() as u64;
            }
        }
    }

    fn take_leased_reads(&mut self, id: u64) -> u64 {
        (self.slots.get_mut(&id)).map_or(0, |slot| std::mem::take(&mut slot.leased_reads))
    }

    /// The number of commands in these connections' requests.
    fn commands_of(&self, ids: &[u64]) -> u64 {
        let slots = ids.iter().filter_map(|id| self.slots.get(id));
        slots
            .map(|slot| slot.connection.request.unanswered() as u64)
            .sum()
    }

    /// Gives the waiting reads their index at once, if this replica leads under a lease.
    pub(super) fn index_by_lease(&mut self, replica: &mut Local<'_>) -> bool {
        if self.reads.waiting.is_empty() || !self.standing.leads {
            return false;
        }
        let (kind, marks, seed) = (Kind::Index, Marks::empty(), 0);
        let op = Header { kind, marks, seed }.encode();
        let result = (replica.read_leased)((replica.clock)(), &op);
        let Some(index) = result.as_deref().and_then(ReadIndex::decode) else {
            return false;
        };
        self.clock.learn(index, self.now());
        let ids = self.reads.take_waiting();
        self.note_leased(&ids);
        self.reads
            .indexed
            .push_back((index, self.now().plus(LAG), ids));
        self.take_indexed();
        true
    }

    /// Takes the answer to a request. False: it is not for a read index.
    pub(super) fn on_index(&mut self, token: u64, result: &Result<Vec<u8>, RequestError>) -> bool {
        let Some(at) = self.reads.asked.iter().position(|asked| asked.0 == token) else {
            return false;
        };
        let (_, ids) = self.reads.asked.remove(at);
        match result.as_deref().map(ReadIndex::decode) {
            Ok(Some(index)) => {
                self.clock.learn(index, self.now());
                (self.reads.indexed).push_back((index, self.now().plus(LAG), ids));
            }
            Ok(None) => ids.into_iter().for_each(|id| self.read_through_log(id)),
            Err(error) => {
                let problem = match error {
                    RequestError::DeadlineUnknown { waited_ms } => {
                        format!("no reply within {waited_ms} ms")
                    }
                    other => other.to_string(),
                };
                ids.into_iter()
                    .for_each(|id| self.end(id, Outcome::unsent(&problem)));
            }
        }
        true
    }

    /// Lets the reads go on whose index the store has reached, or whose worker is done.
    pub(super) fn take_indexed(&mut self) {
        let (changes, now) = (self.service.machine.store().changes(), self.now());
        let is_reached =
            |index: &ReadIndex| index.changes <= changes || !kept(Rule::ReadWaitsForIndex);
        let is_due =
            |(index, until, _): &mut (ReadIndex, Time, _)| is_reached(index) || *until <= now;
        while let Some((index, _, ids)) = self.reads.indexed.pop_front_if(is_due) {
            match is_reached(&index) {
                true => self.give_index(index, &ids, true),
                false => ids.into_iter().for_each(|id| self.read_through_log(id)),
            }
        }
        let done: Vec<_> = self
            .reads
            .jobs
            .extract_if(.., |(_, job)| job.poll())
            .collect();
        for (id, job) in done {
            let (result, mut stopwatch, lookups) = job.join();
            self.timings.of_reads.append(&mut stopwatch);
            let outcome = batch::Results::decode(&result).and_then(|mut outcomes| outcomes.next());
            self.on_read(id, outcome.expect("the worker wrote one"), lookups);
        }
        // The memory limit leaves room for the copies of one long reply.
        let is_limited = || self.service.machine.store().most_footprint().is_some();
        let most = if self.reads.long.is_empty() || is_limited() {
            1
        } else {
            JOBS
        };
        while self.reads.jobs.len() < most
            && let Some(id) = self.reads.long.pop_front()
        {
            self.start_long_read(id);
        }
    }

    /// Lets these connections' reads go on. Unless the store `is_current`, the index holds only for their keys.
    pub(super) fn give_index(&mut self, index: ReadIndex, ids: &[u64], is_current: bool) {
        for id in ids {
            let Some(slot) = self.slots.get_mut(id) else {
                continue;
            };
            slot.connection.request.state = State::Indexed(index);
            match is_current {
                true => slot.connection.recency.is_ahead = false,
                false => slot.connection.chain.share_no_index(),
            }
            self.wake(*id);
        }
    }

    /// Answers the reads of the next ready connections, of `most` at most. Returns the number of those connections.
    ///
    /// A write to a socket displaces much of the processor's cache, and may have to wake the client. So several reads
    /// come first, and then their writes.
    pub(super) fn read_together(
        &mut self,
        most: usize,
        clock: &mut dyn FnMut() -> Time,
        until: Time,
    ) -> usize {
        let (count, until) = (most.min(TOGETHER), until.min(self.now().plus(TOGETHER_FOR)));
        if count > 1 {
            let slots = (self.ready.iter().take(count)).filter_map(|id| self.slots.get(id));
            let requests = slots.map(|slot| &slot.connection.request);
            let indexed = requests.filter(|it| matches!(it.state, State::Indexed(_)));
            let units = indexed.map(|request| request.unit(&[]));
            (self.service.machine.store()).prefetch(units.filter(|unit| unit.commands.len() < FEW));
        }
        let mut is_late = |at: &usize| self.read_if_indexed(self.ready[*at]) && clock() >= until;
        (0..count).find(&mut is_late).map_or(count, |at| at + 1)
    }

    /// Answers the connection's next reads, if they have their index and the client takes answers. False: there were none.
    pub(super) fn read_if_indexed(&mut self, id: u64) -> bool {
        let is_indexed = |slot: &Slot| matches!(slot.connection.request.state, State::Indexed(_));
        if !self.slots.get(&id).is_some_and(|slot| is_indexed(slot)) {
            return false;
        }
        // Short followers share a write to the socket.
        let mut commands = 0;
        while commands < MAX_COMMANDS
            && let Some(count) = self.read_next(id)
        {
            commands += count.max(1);
        }
        true
    }

    /// The same for one request. Returns its number of commands.
    fn read_next(&mut self, id: u64) -> Option<usize> {
        let slot = self.slots.get_mut(&id)?;
        let State::Indexed(index) = slot.connection.request.state else {
            return None;
        };
        if !slot.connection.takes_answers() {
            return None;
        }
        let slot = match slot.connection.request.needs_check {
            true => self.check_again(id).then(|| self.slots.get_mut(&id))??,
            false => slot,
        };
        let request = &slot.connection.request;
        let count = request.unanswered();
        let mut buffer = std::mem::take(&mut self.reads.buffer);
        let store = self.service.machine.store();
        slot.connection.recency.changes = store.changes();
        if request.writes() {
            drop(store);
            self.reads.buffer = buffer;
            self.read_by_scripts(id, index);
            return None;
        }
        self.timings
            .of_reads
            .switch_on(self.service.statistics.slow_from());
        let mut lookups = self.service.new_lookups();
        let outcome = store.read_timed(
            &request.unit(&[]),
            (index, self.ops.seed(), false),
            &mut buffer,
            &mut self.timings.of_reads,
            &mut lookups,
        );
        let string =
            (outcome == batch::Outcome::Long).then(|| store.shared_string(&request.unit(&[])));
        drop(store);
        if let Some(Some(string)) = string {
            self.timings.count_reads(&mut self.service, id);
            self.reads.counts.leased += self.take_leased_reads(id);
            self.service.statistics.hits += 1;
            self.end(id, Outcome::String(&string));
            return None;
        }
        let is_whole = matches!(outcome, batch::Outcome::Executed { commands, .. } if commands as usize == count);
        self.on_read(id, outcome, lookups);
        self.reads.buffer = buffer;
        if is_whole
            && self.evictor.is_some()
            && self
                .slots
                .get(&id)?
                .connection
                .request
                .state
                .index()
                .is_some()
        {
            self.note_uses(id);
        }
        is_whole.then_some(count)
    }

    fn read_by_scripts(&mut self, id: u64, index: ReadIndex) {
        let at = (index, self.standing.level, self.ops.seed());
        let unit = self.slots[&id].connection.request.unit(&[]);
        let (result, mut stopwatch) =
            (self.service.machine.read_by_scripts(&unit, at)).unwrap_or_default();
        self.timings.of_reads.append(&mut stopwatch);
        match batch::Results::decode(&result).and_then(|mut outcomes| outcomes.next()) {
            Some(outcome) => self.on_read(id, outcome, Lookups::default()),
            None => self.read_through_log(id),
        }
    }

    fn on_read(&mut self, id: u64, outcome: batch::Outcome<'_>, lookups: Lookups) {
        self.timings.count_reads(&mut self.service, id);
        if let batch::Outcome::Executed { .. } = outcome
            && let Some(slot) = self.slots.get_mut(&id)
        {
            self.reads.counts.leased += std::mem::take(&mut slot.leased_reads);
            slot.connection.on_lookups(&mut self.service, lookups);
        }
        match outcome {
            batch::Outcome::Executed { commands, answers } => {
                self.end(id, Outcome::Executed { commands, answers })
            }
            batch::Outcome::Refused(error) => self.end(id, Outcome::Refused(error)),
            // The time of an op decides whether a key has expired.
            batch::Outcome::Overdue | batch::Outcome::Aborted | batch::Outcome::Skipped => {
                self.read_through_log(id)
            }
            batch::Outcome::Long => {
                if let Some(slot) = self.slots.get_mut(&id)
                    && let State::Indexed(index) = slot.connection.request.state
                {
                    slot.connection.request.state = State::OnWorker(index);
                }
                self.reads.long.push_back(id);
            }
        }
    }

    fn start_long_read(&mut self, id: u64) {
        let Some(slot) = self.slots.get(&id) else {
            return;
        };
        if slot.connection.request.needs_check && !self.check_again(id) {
            return;
        }
        let request = &self.slots[&id].connection.request;
        let (index, seed) = (request.state.index().unwrap_or_default(), self.ops.seed());
        let (store, mut bytes) = (self.service.machine.store().clone(), Vec::new());
        request.unit(&[]).write(&mut bytes);
        let mut stopwatch = self.timings.of_reads.clone();
        let mut lookups = self.service.new_lookups();
        let work = move || {
            let unit = batch::Unit::all(&bytes).next().unwrap_or_default();
            let mut results = batch::Results::default();
            results.push(store.read_timed(
                &unit,
                (index, seed, true),
                &mut Vec::new(),
                &mut stopwatch,
                &mut lookups,
            ));
            (results.encode(), stopwatch, lookups)
        };
        self.reads
            .jobs
            .push((id, self.service.machine.workers().start(seed, work)));
    }

    pub(super) fn read_through_log(&mut self, id: u64) {
        self.reads.counts.others += self.take_leased_reads(id);
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.connection.request.need_log();
            self.dispatch(id);
        }
    }
}
