//! The store as a replica's state machine. The front shares it, to read it and to take its events.
//! Scripts and long ops run here, on another thread if they would hold up the replica.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use electrode_store::batch::{self, Header, Marks, ReadIndex, Unit};
use electrode_store::stopwatch::Stopwatch;
use electrode_store::{Defragmentation, Kv, Reload, cluster, level, slot};
use electrode_vr::rules::{Rule, kept};
use electrode_vr::{
    Context, CoreMachine, Credit, OpClass, Payload, RestoreError, SplitMix64, StateMachine, Step,
    StoredSettings,
};

use crate::clock::ThreadClock;
use crate::headroom::{Headroom, Resident};
use crate::job::{Job, Workers};
use crate::overgrowth::{Overgrowth, Reading};
use crate::scripts::audience::Audience;
use crate::scripts::facts::Facts;
use crate::scripts::{Host, Needs, Resolved, Run};
use crate::settings::{self, Given, shared};
use crate::spill::{Snapshots, Spools};
use crate::time_slice::TimeSlice;

/// A fetched state goes to a file if the old one takes more than one part in so many of the memory limit.
const SPOOLS_FROM: u64 = 16;

/// A store with scripts. Clones are handles to the same one.
#[derive(Clone, Debug)]
pub struct Machine(Rc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    store: RefCell<Kv>,
    defragmentation: RefCell<Defragmentation>,
    /// It precedes the rest of the pass.
    reload: RefCell<Option<Reload>>,
    workers: Workers,
    time_slice: TimeSlice,
    thread_clock: Cell<Option<ThreadClock>>,
    resident: Cell<Option<Resident>>,
    release: Cell<Option<fn()>>,
    is_defragmenting: Cell<bool>,
    overgrowth: RefCell<Overgrowth>,
    /// With its start, while snapshots exist or defragmentation runs.
    headroom: RefCell<Option<(Instant, Headroom)>>,
    memory_wait: Arc<AtomicU64>,
    /// This replica's flags, which the group gets if this primary stores the first settings.
    flags: Cell<settings::OtherFlags>,
    /// Whether the group has run below level 7.
    is_upgraded: Cell<bool>,
    /// Whether this replica's configuration lists other groups.
    has_other_groups: Cell<bool>,
    /// Whether it gives this group all slots, and whether this process has seen keys outside a cluster.
    claims_all_slots: Cell<bool>,
    had_keys: Cell<bool>,
    spools: RefCell<Option<Arc<dyn Spools>>>,
    snapshots: RefCell<Snapshots>,
    /// The scripts that the primary runs in the background.
    resolving: Pending<Result<Resolved, Needs>>,
    facts: RefCell<Inquiry>,
    audience: Arc<Audience>,
    /// The store after the next op, and that op's result.
    applying: Pending<(Kv, Vec<u8>)>,
}

/// A script's need for [`Facts`].
#[derive(Debug, Default)]
enum Inquiry {
    /// No Redis port answers.
    #[default]
    Closed,
    Idle,
    Asked,
    Answered(Arc<Facts>),
}

/// A job, with the context and the header of its op.
type Pending<T> = RefCell<Option<((Context, Header), Job<T>)>>;

impl Machine {
    /// Wraps a store.
    #[must_use]
    pub fn new(store: Kv, workers: Workers) -> Machine {
        Machine(Rc::new(Shared {
            store: RefCell::new(store),
            workers,
            ..Shared::default()
        }))
    }

    /// The same at a replica that can keep a fetched state in a file until it is whole, and a snapshot while it is sent.
    #[must_use]
    pub fn spooling(self, spools: impl Spools + 'static) -> Machine {
        self.0.spools.replace(Some(Arc::new(spools)));
        self
    }

    /// Those files.
    #[must_use]
    pub fn spools(&self) -> Option<Arc<dyn Spools>> {
        self.0.spools.borrow().clone()
    }

    /// Makes the limit of scripts count processor time by this clock, instead of wall time.
    pub fn set_thread_clock(&self, clock: ThreadClock) {
        self.0.thread_clock.set(Some(clock));
    }

    /// The time that ops have taken in this step of the event loop.
    #[must_use]
    pub fn time_slice(&self) -> &TimeSlice {
        &self.0.time_slice
    }

    /// Makes ops wait while snapshots or fragmentation take the process beyond its memory limit. The process must have no other store.
    pub fn set_resident(&self, resident: Resident) {
        self.0.resident.set(Some(resident));
    }

    /// Sets the function that returns the allocator's free pages to the system at once.
    pub fn set_release(&self, release: fn()) {
        self.0.release.set(Some(release));
    }

    /// Starts a pass of defragmentation if the process has outgrown its memory limit. The event loop runs it while ops
    /// pause. Without a turn of that loop, it runs here.
    fn contain_growth(&self) {
        if !self.has_outgrown_limit() {
            return;
        }
        self.0.is_defragmenting.set(true);
        if self.time_slice().is_stalled() && !self.store().has_clones() {
            self.release_free_pages();
            // A step of a reload holds both forms of its values.
            while !self.defragment(1 << 20) {}
            self.release_free_pages();
            self.note_end_of_pass();
        }
    }

    fn has_outgrown_limit(&self) -> bool {
        let now = self.time_slice().total();
        let mut overgrowth = self.0.overgrowth.borrow_mut();
        if overgrowth.is_reading_due(now)
            && let Some(limit) = self.store().memory_limit()
            && let Some(resident) = self.resident()
        {
            let reading = Reading {
                resident,
                allocated: self.store().allocated_bytes(),
            };
            return overgrowth.needs_pass(now, limit, reading);
        }
        false
    }

    /// The resident bytes of the process, if it [reports](Machine::set_resident) them.
    #[must_use]
    pub fn resident(&self) -> Option<u64> {
        self.0.resident.get()?()
    }

    fn release_free_pages(&self) {
        if let Some(release) = self.0.release.get() {
            release();
        }
    }

    fn note_end_of_pass(&self) {
        let resident = self.resident().unwrap_or(0);
        self.0.overgrowth.borrow_mut().end_pass(resident);
    }

    /// For how many microseconds ops have waited for that reason. A thread that holds a snapshot can watch it.
    #[must_use]
    pub fn memory_wait(&self) -> &Arc<AtomicU64> {
        &self.0.memory_wait
    }

    fn waits_for_memory(&self) -> bool {
        // A long op has begun on a copy, which only its end frees.
        if self.0.applying.borrow().is_some() {
            return false;
        }
        let mut known = self.0.headroom.borrow_mut();
        // Only these two give memory back while ops wait.
        let may_shrink = self.0.is_defragmenting.get() || self.store().has_clones();
        let resident = self.0.resident.get().filter(|_| may_shrink);
        let Some((resident, limit)) = resident.zip(self.store().memory_limit()) else {
            *known = None;
            return false;
        };
        let (start, headroom) = known.get_or_insert_with(|| (Instant::now(), Headroom::default()));
        let (admits, waited) = headroom.admits(start.elapsed(), limit, resident);
        (self.0.memory_wait).fetch_add(waited.as_micros() as u64, Relaxed);
        if let (false, Some(spools)) = (waited.is_zero(), &*self.0.spools.borrow()) {
            self.0.snapshots.borrow_mut().charge(waited, spools);
        }
        !admits
    }

    /// The same at a replica that was started with these flags.
    #[must_use]
    pub fn with_flags(self, flags: settings::OtherFlags) -> Machine {
        self.0.flags.set(flags);
        self
    }

    /// Records that the group has run below level 7, so that its first settings keep the defaults of that time.
    pub fn note_upgrade(&self) {
        self.0.is_upgraded.set(true);
    }

    /// Tells it whether this replica's configuration lists other groups of a cluster, and gives this one all slots.
    pub fn set_cluster_plan(&self, has_other_groups: bool, claims_all_slots: bool) {
        self.0.has_other_groups.set(has_other_groups);
        self.0.claims_all_slots.set(claims_all_slots);
    }

    /// Whether the group has served outside a cluster, and hasn't begun to join one. It serves all keys until it can
    /// join, also if its clients remove the last one meanwhile.
    #[must_use]
    pub fn is_converting(&self) -> bool {
        let (store, had_keys) = (self.store(), self.0.had_keys.get());
        store.cluster().is_none()
            && (had_keys && self.0.claims_all_slots.get() || !store.is_empty())
    }

    fn note_keys(&self) {
        let (store, had_keys) = (self.store(), &self.0.had_keys);
        had_keys.set(store.cluster().is_none() && (had_keys.get() || !store.is_empty()));
    }

    /// Whether the group is new and hasn't begun to join its cluster. Its state doesn't show that, and other groups
    /// may own any slot, so the primary keeps native ops out of the log.
    fn is_about_to_join(&self) -> bool {
        let is_new = || self.store().cluster().is_none() && !self.is_converting();
        self.0.has_other_groups.get() && is_new() && kept(Rule::NewGroupServesNothing)
    }

    fn refuses(&self, op: &[u8]) -> bool {
        self.is_about_to_join() && Kv::is_native(op)
    }

    /// The values of this replica that apply until the state has settings.
    #[must_use]
    pub fn first_settings(&self) -> Given {
        settings::first(&self.store(), self.0.flags.get())
    }

    /// The store, at the replica's commit number.
    #[must_use]
    pub fn store(&self) -> Ref<'_, Kv> {
        self.0.store.borrow()
    }

    /// The same for what isn't state: events, uses and counters.
    pub fn store_mut(&self) -> RefMut<'_, Kv> {
        self.0.store.borrow_mut()
    }

    /// Starts a pass of defragmentation that begins with [`Kv::reload`].
    pub fn begin_reload(&self) {
        self.0.reload.borrow_mut().get_or_insert_default();
        self.0.is_defragmenting.set(true);
    }

    /// As [`Kv::defragment`].
    pub fn defragment(&self, bytes: usize) -> bool {
        let reload = &mut self.0.reload.borrow_mut();
        if reload.is_some() {
            reload.take_if(|reload| self.store_mut().reload(reload, bytes));
            return false;
        }
        let pass = &mut self.0.defragmentation.borrow_mut();
        let is_over = self.store_mut().defragment(pass, bytes);
        self.0.is_defragmenting.set(!is_over);
        if is_over {
            self.note_end_of_pass();
        }
        is_over
    }

    /// Whether a pass is under way, or ops wait for one.
    #[must_use]
    pub fn is_defragmenting(&self) -> bool {
        self.0.is_defragmenting.get()
    }

    /// The bytes that this has moved.
    #[must_use]
    pub fn defragmented_bytes(&self) -> u64 {
        self.0.defragmentation.borrow().moved_bytes()
    }

    /// Whether the group's setting `read-leases` is `all`.
    #[must_use]
    pub fn has_backup_leases(&self) -> bool {
        self.stored_settings().is_some_and(|it| it.backup_leases)
    }

    /// The result of a unit whose scripts only read, at a read index, a level and a seed. `None`: it has to go through
    /// the log.
    #[must_use]
    pub fn read_by_scripts(
        &self,
        unit: &Unit<'_>,
        at: (ReadIndex, u32, u64),
    ) -> Option<(Vec<u8>, Stopwatch)> {
        Run::read(&self.store(), unit, at, self.host())
    }

    /// How it does long work.
    pub fn workers(&self) -> Workers {
        self.0.workers
    }

    /// The subscribers that scripts count. The Redis port keeps the numbers current.
    #[must_use]
    pub fn audience(&self) -> &Audience {
        &self.0.audience
    }

    fn host(&self) -> Host {
        Host {
            workers: self.workers(),
            flags: self.0.flags.get(),
            audience: Arc::clone(&self.0.audience),
        }
    }

    /// Supplies the facts if a script waits for them. After the first call it has to be called in each
    /// pass of the event loop.
    pub fn supply(&self, facts: impl FnOnce() -> Facts) {
        let next = match *self.0.facts.borrow() {
            Inquiry::Closed => Inquiry::Idle,
            Inquiry::Asked => Inquiry::Answered(Arc::new(facts())),
            Inquiry::Idle | Inquiry::Answered(_) => return,
        };
        self.0.facts.replace(next);
    }

    /// The facts for the next run.
    fn facts(&self) -> Option<Arc<Facts>> {
        match &*self.0.facts.borrow() {
            Inquiry::Closed => Some(Arc::default()),
            Inquiry::Answered(facts) => Some(Arc::clone(facts)),
            Inquiry::Idle | Inquiry::Asked => None,
        }
    }

    fn forget_facts(&self) {
        let mut facts = self.0.facts.borrow_mut();
        if !matches!(*facts, Inquiry::Closed) {
            *facts = Inquiry::Idle;
        }
    }

    /// The ops of a run, unless it has to be repeated with facts.
    fn or_inquire(&self, resolved: Result<Resolved, Needs>) -> Option<Vec<Vec<u8>>> {
        if resolved.is_err() {
            self.0.facts.replace(Inquiry::Asked);
        }
        resolved.ok().map(|resolved| self.keep_times(resolved))
    }

    fn keep_times(&self, (ops, mut stopwatch): Resolved) -> Vec<Vec<u8>> {
        self.store_mut().stopwatch().append(&mut stopwatch);
        ops
    }

    /// Takes the result of the job that has executed an op, or else lets `apply` execute it.
    fn apply_by(&self, context: &Context, apply: impl FnOnce(&mut Kv) -> Vec<u8>) -> Vec<u8> {
        let applying = self.0.applying.take();
        self.0.resolving.take();
        self.forget_facts();
        if let Some((_, headroom)) = &mut *self.0.headroom.borrow_mut() {
            headroom.end_wait();
        }
        let job = applying.filter(|((known, _), _)| known == context);
        let mut forked = job.map(|(_, job)| job.join());
        if forked.take_if(|(fork, _)| fork.has_given_up()).is_some() {
            // The followers' record would keep the old leaves too.
            self.store_mut().record_changes(false);
        }
        let result = match forked {
            None => {
                self.contain_growth();
                self.time_slice().charge(|| apply(&mut self.store_mut()))
            }
            Some((fork, result)) => {
                self.store_mut().adopt(fork);
                result
            }
        };
        self.note_keys();
        result
    }

    /// A job that is for another state must not be used.
    fn abandon_jobs(&self) {
        self.forget_facts();
        self.0.resolving.take();
        self.0.applying.take();
    }
}

#[deny(clippy::missing_trait_methods)]
impl StateMachine for Machine {
    type Snapshot = Kv;

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        self.apply_by(context, |store| store.apply(context, op))
    }

    fn needs_disk(&self, op: &[u8]) -> bool {
        let store = self.store();
        // Other shards copy a version of the catalog, so no power cut may take it back.
        store.needs_disk(op)
            || store.cluster().is_some() && settings::catalog::changes_libraries(op)
    }

    fn is_cacheable(&self, op: &[u8]) -> bool {
        self.store().is_cacheable(op)
    }

    fn ignores_time(&self, op: &[u8]) -> bool {
        self.store().ignores_time(op)
    }

    fn is_ready_for_level(&self, _: u32) -> bool {
        true
    }

    fn is_read(&self, op: &[u8]) -> bool {
        self.store().is_read(op) || shared::is_request(op)
    }

    fn keys(&self, op: &[u8], name: &mut dyn FnMut(&[u8])) -> bool {
        self.store().keys(op, name)
    }

    fn is_within(&self, op: &[u8], prefix: &[u8]) -> bool {
        self.store().is_within(op, prefix)
    }

    fn read(&self, op: &[u8]) -> Option<Vec<u8>> {
        self.read_at(0, op)
    }

    fn timed_read(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>> {
        self.read_at(elapsed, op)
    }

    fn before_restore(&mut self, _: &Context) {}

    fn elapsed_from_level(&self) -> Option<u32> {
        self.store().elapsed_from_level()
    }

    fn has_timers(&self) -> bool {
        self.store().has_timers()
    }

    fn advance(&mut self, context: &Context) {
        self.abandon_jobs();
        self.store_mut().advance(context);
    }

    fn level(&self) -> u32 {
        self.store().level()
    }

    fn session_close_level(&self) -> Option<u32> {
        self.store().session_close_level()
    }

    fn digest_version(&self) -> u32 {
        self.store().digest_version()
    }

    fn snapshot(&self) -> Kv {
        let snapshot = self.store().snapshot();
        // A limit may be set while the snapshot is in use.
        match self.0.resident.get().is_some() && self.0.spools.borrow().is_some() {
            true => self.0.snapshots.borrow_mut().movable(snapshot),
            false => snapshot,
        }
    }

    fn restore(&mut self, snapshot: Kv) -> Result<(), RestoreError> {
        self.abandon_jobs();
        self.store_mut().restore(snapshot)?;
        self.note_keys();
        Ok(())
    }

    fn erase<'m>(self, eraser: electrode_vr::Eraser<Self>) -> electrode_vr::AnyMachine<'m>
    where
        Self: 'm,
    {
        eraser.core(self)
    }
}

impl CoreMachine for Machine {
    fn apply_shared(&mut self, context: &Context, op: &Payload) -> Vec<u8> {
        self.apply_by(context, |store| store.apply_shared(context, op))
    }

    fn read_at(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>> {
        if self.refuses(op) && self.is_read(op) {
            return Some(slot::refusal(slot::PAUSED));
        }
        let store = self.store();
        match store.read_at(elapsed, op) {
            None => shared::read(&store, op),
            Some(report) if cluster::Op::is_read(op) && op != slot::SHARDS_REQUEST => {
                Some(shared::with_digests(report, &store))
            }
            result => result,
        }
    }

    fn classify(&self, op: &[u8]) -> OpClass {
        self.store().classify(op)
    }

    fn needs_resolving(&self, op: &[u8]) -> bool {
        // A client's effects are refused.
        batch::marks_of(op).contains(Marks::AT_PRIMARY)
            || batch::has_effects(op)
            || self.refuses(op)
            || self.store().disks_refuse(op)
    }

    fn resolve(&mut self, context: &Context, op: &[u8]) -> Option<Vec<Vec<u8>>> {
        if self.refuses(op) {
            let seed = SplitMix64(context.op.0).next();
            return Some(vec![cluster::Op::Refuse.encode(seed, false)]);
        }
        if self.store().disks_refuse(op) {
            return Some(vec![Kv::refusal_op(SplitMix64(context.op.0).next())]);
        }
        let header = Header::read(op).filter(|_| context.level >= level::BATCHES);
        let Some((header, body)) = header else {
            return Some(vec![op.to_vec()]);
        };
        let key = (*context, header);
        let known = self.0.resolving.take().filter(|(known, _)| *known == key);
        let mut job = match known {
            Some((_, job)) => job,
            None if matches!(*self.0.facts.borrow(), Inquiry::Asked) => return None,
            None => {
                let run = |long| {
                    Run::new(&self.store(), context, header, long, self.host())
                        .knowing(self.facts())
                        .upgraded(self.0.is_upgraded.get())
                        .timed_by(self.0.thread_clock.get())
                        .joining(self.is_about_to_join(), !self.0.has_other_groups.get())
                };
                // Most scripts are short. One that isn't has changed nothing but its copy.
                let is_short = !header.marks.contains(Marks::LONG);
                if let (Workers::Threads, true) = (self.workers(), is_short) {
                    let resolved = run(false).resolve(body);
                    if resolved != Err(Needs::Worker) {
                        return self.or_inquire(resolved);
                    }
                }
                let (run, body) = (run(true), body.to_vec());
                let work = move || run.resolve(&body);
                self.workers().start(header.seed, work)
            }
        };
        if job.poll() {
            return self.or_inquire(job.join());
        }
        self.0.resolving.replace(Some((key, job)));
        None
    }

    fn resolve_after(
        &mut self,
        earlier: &[Step<'_>],
        context: &Context,
        op: &[u8],
    ) -> Option<Vec<Vec<u8>>> {
        let (header, body) = Header::read(op).filter(|_| context.level >= level::SETTINGS)?;
        let is_long = |op: &[u8]| batch::marks_of(op).contains(Marks::LONG);
        let waits = |step: &Step<'_>| matches!(step, Step::Apply(_, op) if is_long(op));
        if header.marks.intersects(Marks::LONG | Marks::ADMIN) || earlier.iter().any(waits) {
            return None;
        }
        let mut ahead = self.store().clone();
        for step in earlier {
            match step {
                Step::Apply(context, op) => drop(ahead.apply(context, op)),
                Step::Advance(context) => ahead.advance(context),
            }
        }
        let run = Run::new(&ahead, context, header, false, self.host());
        let resolved = run
            .ahead_of(&self.store())
            .joining(self.is_about_to_join(), !self.0.has_other_groups.get())
            .resolve(body)
            .ok()?;
        Some(self.keep_times(resolved))
    }

    fn is_ready(&mut self, context: &Context, op: &[u8]) -> bool {
        if self.waits_for_memory() {
            return false;
        }
        let header = Header::read(op).map(|(header, _)| header);
        let Some(header) = header.filter(|header| header.marks.contains(Marks::LONG)) else {
            return true;
        };
        let key = (*context, header);
        let mut applying = self.0.applying.borrow_mut();
        applying.take_if(|(known, _)| *known != key);
        let (_, job) = applying.get_or_insert_with(|| {
            let (mut fork, context, op) = (self.store().fork(), *context, op.to_vec());
            let work = move || {
                let result = fork.apply(&context, &op);
                (fork, result)
            };
            (key, self.workers().start(header.seed, work))
        });
        job.poll()
    }

    fn should_yield(&self) -> bool {
        self.time_slice().is_used_up()
    }

    fn downtime_from_level(&self) -> Option<u32> {
        self.store().downtime_from_level()
    }

    fn credit(&self, op_bytes: usize) -> Credit {
        let mut credit = self.store().credit(op_bytes);
        if self.is_about_to_join() {
            credit.ops = 0;
        }
        credit
    }

    fn stored_settings(&self) -> Option<StoredSettings> {
        self.store().stored_settings()
    }

    fn empty_snapshot(&self) -> Kv {
        let (store, spools) = (self.store(), self.0.spools.borrow());
        let is_large = |most| store.footprint() > most / SPOOLS_FROM;
        let most = store.most_footprint().filter(|most| is_large(*most));
        // The state that comes may be as large as the limit allows. A stream's bytes can be many times its memory.
        let file = spools
            .as_ref()
            .zip(most)
            .and_then(|(spools, most)| spools.open(most.max(store.used_bytes())));
        file.map_or_else(Kv::default, Kv::spooling)
    }

    fn migrate_snapshot(&self, bytes: &[u8]) -> Result<Kv, RestoreError> {
        self.store().migrate_snapshot(bytes)
    }
}
