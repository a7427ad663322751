//! The front's part in a cache: it reports reads, evicts while it is the primary's, and delays writes
//! while eviction is behind.

use electrode_store::Kv;
use electrode_store::batch::{DATABASES, Marks};
use electrode_store::command::Flags;
use electrode_vr::Time;

use super::{Front, MS};
use crate::protocol::parser::number;
use crate::request::Request;
use crate::service::Service;
use electrode_redis_machine::table;

/// Reads are reported after this time, in nanoseconds, or when there are so many.
const REPORT_AFTER: u64 = 10 * MS;
const REPORTED_AT_ONCE: usize = 1024;

/// Most reads that wait to be reported. The group doesn't learn of further ones.
const UNREPORTED: usize = 64 * REPORTED_AT_ONCE;

/// The pause after an eviction that changed nothing, in nanoseconds.
const RETRY: u64 = 10 * MS;

/// A write is delayed for at most one part in so many of its timeout.
const LONGEST_DELAY: u64 = 5;

/// The front of a store that evicts.
#[derive(Debug, Default)]
pub(super) struct Evictor {
    /// The reads that haven't been reported, and when they have to be.
    uses: Vec<u64>,
    report_at: Option<Time>,
    /// The seeds of the last ops that report and evict. One of each is under way at a time.
    report: u64,
    eviction: u64,
    /// The store's changes at the last attempt to evict.
    attempted: u64,
    retry_at: Option<Time>,
    /// When the next poll is due.
    pub(super) deadline: Option<Time>,
    is_behind: bool,
}

impl Evictor {
    /// Counts a request as a use of its keys. `no_touch`: its client has sent CLIENT NO-TOUCH.
    pub(super) fn note_uses(&mut self, service: &Service, request: &Request, no_touch: bool) {
        let mut store = service.machine.store_mut();
        let is_lfu = store.policy().is_lfu();
        if !store.policy().is_lru() && !is_lfu {
            return;
        }
        let (mut list, mut words, mut db) = (request.commands.list(), Vec::new(), request.db);
        while list.next_into(&mut words) {
            if let [b"select", selected] = words[..] {
                let selected = number(selected).and_then(|it| u8::try_from(it).ok());
                db = selected.filter(|it| *it < DATABASES).unwrap_or(db);
            } else if let Some(command) = table::find(words[0])
                && let may_create = (is_lfu && command.flags.contains(Flags::DENYOOM))
                && (may_create || !command.flags.contains(Flags::NO_USE))
                && (!no_touch || command.flags.contains(Flags::ALWAYS_USES))
            {
                let keys = command.keys(&words).into_iter().take(REPORTED_AT_ONCE);
                let uses = keys.filter_map(|key| match may_create {
                    true => store.note_write(db, key),
                    false => store.note_use(db, key),
                });
                self.uses.extend(uses);
            }
        }
        self.uses.truncate(UNREPORTED);
    }
}

impl Front {
    /// The same for a connection's new request.
    pub(super) fn note_uses(&mut self, id: u64) {
        if let (Some(evictor), Some(slot)) = (&mut self.evictor, self.slots.get(&id)) {
            evictor.note_uses(
                &self.service,
                &slot.connection.request,
                slot.connection.no_touch,
            );
        }
    }

    pub(super) fn is_eviction_behind(&self) -> bool {
        self.evictor.as_ref().is_some_and(|it| it.is_behind)
    }

    /// Sends the ops that are due. They go before the writes, which may cause evictions.
    pub(super) fn send_evictions(&mut self) {
        let Some(mut evictor) = self.evictor.take() else {
            return;
        };
        (evictor.deadline, evictor.is_behind) = (None, false);
        if self.standing.has_batches() && self.standing.view.is_some() {
            self.report_uses(&mut evictor);
            let excess = self.service.machine.store().evictable_excess();
            evictor.is_behind = self.service.machine.store().is_eviction_behind();
            if excess.is_some() && self.standing.leads {
                self.evict(&mut evictor);
            }
        }
        self.evictor = Some(evictor);
    }

    pub(super) fn is_under_way(&self, seed: u64) -> bool {
        self.flights.iter().any(|flight| flight.0 == seed)
    }

    fn report_uses(&mut self, evictor: &mut Evictor) {
        if evictor.uses.is_empty() || self.is_under_way(evictor.report) {
            return;
        }
        let now = self.now();
        let at = *evictor.report_at.get_or_insert(now.plus(REPORT_AFTER));
        if now < at && evictor.uses.len() < REPORTED_AT_ONCE {
            evictor.deadline = Some(at);
            return;
        }
        let count = evictor.uses.len().min(REPORTED_AT_ONCE);
        (evictor.report, evictor.report_at) = (self.random.next(), None);
        let op = Kv::uses_op(evictor.report, evictor.uses.drain(..count).as_slice());
        self.send_own(evictor.report, op);
    }

    fn evict(&mut self, evictor: &mut Evictor) {
        if self.is_under_way(evictor.eviction) {
            return;
        }
        let (now, changes) = (self.now(), self.service.machine.store().changes());
        if changes != evictor.attempted || evictor.retry_at <= Some(now) {
            (evictor.attempted, evictor.retry_at) = (changes, Some(now.plus(RETRY)));
            evictor.eviction = self.random.next();
            let op = self.service.machine.store().eviction_op(evictor.eviction);
            if let Some(op) = op {
                return self.send_own(evictor.eviction, op);
            }
        }
        evictor.deadline = evictor.deadline.into_iter().chain(evictor.retry_at).min();
    }

    /// Whether this connection's request has to let eviction catch up first.
    pub(super) fn waits_for_eviction(&self, id: u64) -> bool {
        self.is_eviction_behind() && {
            let request = &self.slots[&id].connection.request;
            // A change of the settings may be what ends the eviction.
            request.writes
                && !request.marks.contains(Marks::ADMIN)
                && self.now() < request.since.plus(self.timeout() / LONGEST_DELAY)
        }
    }
}
