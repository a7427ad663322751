//! The state machine of the key-value store.

use electrode_vr::{
    ClientId, Context, CoreMachine, Credit, OpClass, Payload, RestoreError, StateMachine, Step,
    StoredSettings,
};

use super::cost;
use super::eviction::Uses;
use super::quota::Quota;
use super::snapshot::Arriving;
use crate::batch::{self, Header, Marks};
use crate::cluster;
use crate::commands;
use crate::commands::Failure;
use crate::data::created::Created;
use crate::data::history::History;
use crate::data::keyspace::{INTERNAL, Keyspace};
use crate::data::value::SharedOp;
use crate::data::value::{Joined, Text, Value, ValueRef};
use crate::kv::{
    Compare, KvOp, KvResult, KvTxn, MAX_ANSWER_BYTES, MAX_COST, MAX_KEY_BYTES, MAX_RESULT_BYTES,
    MAX_VALUE_BYTES, Operation, SINGLE, TXN_RESULT,
};
use crate::level;
use crate::pipeline::put;
use crate::settings::Settings;
use crate::slot::SHARDS_REQUEST;
use crate::users::Fingerprints;
use crate::watch::{Event, Wanted, Watched};

/// The key-value store.
///
/// Its digest is made from the wrapping sum of a hash of each key with its value. So a write costs
/// only the hash of what it changes. The digest detects accidents, not forgeries.
///
/// It is its own snapshot: clones share their entries, so a clone costs nothing but a copy of what
/// is changed later.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Kv {
    pub(crate) space: Keyspace,
    /// `None`: the store may always grow.
    pub(crate) quota: Option<Quota>,
    /// The quota that it was made with, which applies until the state has settings.
    pub(crate) first_quota: Option<Quota>,
    pub(crate) settings: Option<Settings>,
    pub(crate) fingerprints: Fingerprints,
    pub(crate) uses: Uses,
    pub(super) watched: Watched,
    pub(crate) created: Created,
    pub(crate) stopwatch: crate::stopwatch::Stopwatch,
    pub(crate) history: History,
    /// Of a snapshot that is being put together.
    pub(crate) arriving: Arriving,
}

impl Drop for Kv {
    fn drop(&mut self) {
        std::mem::take(&mut self.space).discard();
    }
}

#[deny(clippy::missing_trait_methods)]
impl StateMachine for Kv {
    type Snapshot = Kv;

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        if context.session == ClientId::MIGRATED {
            self.apply_migrated(op);
            return Vec::new();
        }
        self.begin_op(context);
        let result = match Header::read(op) {
            Some((header, body)) if header.kind == batch::Kind::Cluster => match context.level {
                level::SETTINGS.. => self.apply_cluster(context, body),
                _ => KvResult::BadOperation.encode(),
            },
            Some((header, body))
                if header.kind == batch::Kind::Memory && context.level >= level::MEASURED =>
            {
                self.apply_measurement(body)
            }
            Some((header, body))
                if context.level >= level::BATCHES && !self.classify(op).is_admin =>
            {
                self.apply_batch(context, header, body)
            }
            _ => self.apply_op(context, op),
        };
        if context.level >= level::SETTINGS {
            self.space.set_importing(false);
            // Only now, so that a script's effects meet the state on which it ran.
            self.space.sweep_for_added();
        }
        self.space.keep_fall();
        self.end_op();
        result
    }

    /// Settings, users and the steps of a slot move; and of native clients a sequence's INCRBY, and a lock's writes, which
    /// ask for its fencing token by WATCH.
    fn needs_disk(&self, op: &[u8]) -> bool {
        match Header::read(op) {
            Some((header, _)) => {
                header.marks.contains(Marks::ADMIN) && header.kind != batch::Kind::Memory
            }
            None => {
                op.first() != Some(&SINGLE)
                    && matches!(Operation::decode(op), Some(Operation::Pipeline(pipeline)) if pipeline.commands().any(|words| matches!(words[0], b"watch" | b"incrby")))
            }
        }
    }

    fn is_cacheable(&self, op: &[u8]) -> bool {
        matches!(
            Operation::decode(op),
            Some(Operation::Single(KvOp::Get { .. }))
        )
    }

    fn ignores_time(&self, _: &[u8]) -> bool {
        // The store itself sends a read through the log if its key has expired since the last op.
        true
    }

    fn is_ready_for_level(&self, _: u32) -> bool {
        true
    }

    fn elapsed_from_level(&self) -> Option<u32> {
        Some(level::BATCHES)
    }

    fn has_timers(&self) -> bool {
        self.space.has_deadlines()
    }

    fn advance(&mut self, context: &Context) {
        self.begin_op(context);
        self.end_op();
    }

    fn level(&self) -> u32 {
        level::LATEST
    }

    /// A state of that level has the same digest in every later release.
    fn digest_version(&self) -> u32 {
        level::BATCHES
    }

    fn session_close_level(&self) -> Option<u32> {
        Some(level::BATCHES)
    }

    fn is_read(&self, op: &[u8]) -> bool {
        match Operation::decode(op) {
            Some(Operation::Single(op)) => op.is_read(),
            Some(Operation::Pipeline(pipeline)) => commands::only_reads(&pipeline),
            Some(Operation::Txn(_)) => false,
            None => is_index(op) || cluster::Op::is_read(op) || cluster::Survey::is_request(op),
        }
    }

    fn keys(&self, op: &[u8], name: &mut dyn FnMut(&[u8])) -> bool {
        self.keys_of(op, name)
    }

    fn is_within(&self, op: &[u8], prefix: &[u8]) -> bool {
        match Operation::decode(op) {
            Some(Operation::Single(op)) => op.is_within(prefix),
            Some(Operation::Txn(txn)) => txn.is_within(prefix),
            Some(Operation::Pipeline(pipeline)) => commands::are_within(&pipeline, prefix),
            None => op == SHARDS_REQUEST,
        }
    }

    fn read(&self, op: &[u8]) -> Option<Vec<u8>> {
        self.read_at(0, op)
    }

    fn timed_read(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>> {
        self.read_at(elapsed, op)
    }

    fn before_restore(&mut self, _: &Context) {}

    fn snapshot(&self) -> Kv {
        self.clone()
    }

    fn restore(&mut self, snapshot: Kv) -> Result<(), RestoreError> {
        if snapshot.is_cut_off() {
            return Err(RestoreError("the last entry is cut off".into()));
        }
        let mut snapshot = self.make_way_for(snapshot);
        snapshot.space.end_loading();
        (snapshot.space.load_cluster()).map_err(|problem| RestoreError(problem.into()))?;
        (snapshot.space.load_measured()).map_err(|problem| RestoreError(problem.into()))?;
        (snapshot.first_quota, snapshot.settings) = (self.first_quota, None);
        snapshot.follow_settings();
        snapshot.uses = std::mem::take(&mut self.uses);
        snapshot.stopwatch = std::mem::take(&mut self.stopwatch);
        snapshot.watched = std::mem::take(&mut self.watched);
        snapshot.created = Created::since(snapshot.space.changes());
        snapshot.history = History::since(snapshot.space.changes());
        *self = snapshot;
        if self.watched.wanted.notices {
            self.watched.events.push(Event::Missed);
        }
        Ok(())
    }

    fn erase<'m>(self, eraser: electrode_vr::Eraser<Self>) -> electrode_vr::AnyMachine<'m>
    where
        Self: 'm,
    {
        eraser.core(self)
    }
}

impl CoreMachine for Kv {
    fn apply_shared(&mut self, context: &Context, op: &Payload) -> Vec<u8> {
        self.space.op = SharedOp::of(op);
        let result = self.apply(context, op);
        self.space.op = SharedOp::default();
        result
    }

    /// The time of a read is that of the last op. So a key that has expired since may still be
    /// there for it, but not for a pipeline: that is answered by
    /// [`PipelineResult::Overdue`](crate::pipeline::PipelineResult::Overdue).
    fn read_at(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>> {
        if is_index(op) {
            return Some(self.read_index(elapsed).encode());
        }
        if op == SHARDS_REQUEST {
            let lines = self.cluster().map(cluster::Cluster::shard_lines);
            return Some(lines.unwrap_or_default().into());
        }
        if cluster::Op::is_read(op) {
            return Some(self.cluster_report());
        }
        if cluster::Survey::is_request(op) {
            return Some(self.survey());
        }
        self.space.select(0);
        let operation = Operation::decode(op)?;
        if let Some(refusal) = self
            .refusal_of(&operation, level::LATEST)
            .filter(|_| self.is_read(op))
        {
            return Some(refusal);
        }
        match operation {
            Operation::Single(op) => {
                let joined = Joined::default();
                let result = self.look(&op, MAX_ANSWER_BYTES, &joined)?;
                Some(result.encode())
            }
            Operation::Pipeline(pipeline) => commands::read(&self.space, elapsed, &pipeline),
            Operation::Txn(_) => None,
        }
    }

    fn classify(&self, op: &[u8]) -> OpClass {
        let marks = batch::marks_of(op);
        OpClass {
            is_urgent: marks.contains(Marks::URGENT),
            is_admin: marks.contains(Marks::ADMIN),
        }
    }

    fn needs_resolving(&self, _: &[u8]) -> bool {
        false
    }

    fn resolve(&mut self, _: &Context, op: &[u8]) -> Option<Vec<Vec<u8>>> {
        Some(vec![op.to_vec()])
    }

    fn resolve_after(&mut self, _: &[Step<'_>], _: &Context, _: &[u8]) -> Option<Vec<Vec<u8>>> {
        None
    }

    fn is_ready(&mut self, _: &Context, _: &[u8]) -> bool {
        true
    }

    fn should_yield(&self) -> bool {
        false
    }

    fn downtime_from_level(&self) -> Option<u32> {
        Some(level::SAFE_DEFAULTS)
    }

    /// Puts, as many as are sure to start below the quota.
    fn credit(&self, op_bytes: usize) -> Credit {
        /// The second byte of an op: the place of [`KvOp::Put`] among the variants.
        const PUT: u8 = 1;
        /// A key takes fewer bytes than this in the store, besides those of its op.
        const OVERHEAD: u64 = 64;
        /// The same for its footprint, besides twice those of its op.
        const FOOTPRINT: u64 = 320;
        let puts = |quota: Quota| {
            let by_bytes =
                quota.bytes.saturating_sub(self.used_bytes()) / (op_bytes as u64 + OVERHEAD);
            let room = quota
                .footprint
                .saturating_sub(self.footprint() + self.space.needed_surplus());
            let by_memory = room / (2 * op_bytes as u64 + FOOTPRINT);
            let may_redirect = self.space.table().is_some_and(|it| !it.serves_all());
            let is_read_only = self.space.is_following || self.space.read_only.is_set;
            if quota.is_disk_full || is_read_only || may_redirect {
                0
            } else {
                by_bytes.min(by_memory)
            }
        };
        Credit {
            ops: match op_bytes {
                ..=MAX_KEY_BYTES => puts(self.quota.unwrap_or(Quota::of(u64::MAX))),
                _ => 0,
            },
            mask: 0xffff,
            pattern: u16::from_le_bytes([SINGLE, PUT]).into(),
        }
    }

    fn stored_settings(&self) -> Option<StoredSettings> {
        self.settings.map(|settings| settings.for_core)
    }

    fn empty_snapshot(&self) -> Kv {
        Kv::default()
    }

    fn migrate_snapshot(&self, bytes: &[u8]) -> Result<Kv, RestoreError> {
        Kv::from_format_1(bytes)
    }
}

impl Kv {
    /// An empty store that refuses to grow when its keys and values have so many bytes. Reads and
    /// deletions always work. All replicas need the same quota, until the state has
    /// [settings](crate::settings).
    #[must_use]
    pub fn with_quota(bytes: u64) -> Kv {
        let mut kv = Kv::default();
        kv.first_quota = Some(Quota::of(bytes));
        kv.follow_settings();
        kv
    }

    /// From now on the store keeps these events for [`Kv::take_events`].
    pub fn want(&mut self, wanted: Wanted) {
        self.watched.wanted = wanted;
    }

    /// The events since the last call, in order.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.watched.events)
    }

    /// Number of changes so far. It never falls, and is the same at all replicas after the same op.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.space.changes()
    }

    /// A copy on which another thread can execute the next op, for [`Kv::adopt`].
    #[must_use]
    pub fn fork(&self) -> Kv {
        let mut fork = self.clone();
        fork.want(match self.watched.wanted.notices {
            true => Wanted::ALL,
            false => Wanted::default(),
        });
        fork.space.limit_copies(self.room_for_copies());
        fork
    }

    /// Whether this fork has given up, since its op would copy more than the memory limit leaves. The store itself then has
    /// to execute that op.
    #[must_use]
    pub fn has_given_up(&self) -> bool {
        self.space.copies.is_exceeded()
    }

    /// Takes the state of a fork, as if this store had executed its ops.
    pub fn adopt(&mut self, mut fork: Kv) {
        std::mem::swap(&mut self.space, &mut fork.space);
        self.space.limit_copies(None);
        self.space.inherit(&mut fork.space);
        self.history.adopt(std::mem::take(&mut fork.history));
        self.created.append(&fork.created);
        self.stopwatch.append(&mut fork.stopwatch);
        self.follow_settings();
        self.watched.wanted = fork.watched.wanted;
        self.watched.events.append(&mut fork.watched.events);
    }

    /// Advances the time.
    fn begin_op(&mut self, context: &Context) {
        self.space.events.begin(self.watched.wanted);
        History::begin(&mut self.space.recent);
        self.space.begin(context);
        self.quota.inspect(|quota| quota.make_room(&mut self.space));
    }

    /// Reports what the op has changed so far.
    pub(crate) fn end_op(&mut self) {
        commands::report_appended(&mut self.space);
        self.history.add(&mut self.space.recent);
        let changes = self.space.changes();
        for key in self.space.events.created.drain(..) {
            self.created.add(changes, key);
        }
        self.space.events.report(&mut self.watched);
    }

    fn apply_op(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        let operation = Operation::decode(op);
        if let Some(refusal) = operation
            .as_ref()
            .and_then(|it| self.refusal_of(it, context.level))
        {
            return refusal;
        }
        match operation {
            // Replicas may remember different changes, so this is no part of the log.
            Some(Operation::Single(KvOp::Changes { .. })) | None => KvResult::BadOperation.encode(),
            Some(Operation::Single(op)) => {
                self.execute(&op, MAX_ANSWER_BYTES, |result| result.encode())
            }
            Some(Operation::Txn(txn)) if cost::of_txn(&txn, self) > MAX_COST => {
                KvResult::TooCostly.encode()
            }
            Some(Operation::Txn(txn)) => self.execute_txn(&txn),
            Some(Operation::Pipeline(pipeline)) => {
                commands::execute(&mut self.space, context, &pipeline, self.quota)
            }
        }
    }

    /// Whether the quota is reached.
    #[must_use]
    pub fn is_full(&self) -> bool {
        (self.quota).is_some_and(|quota| quota.is_reached(&self.space))
    }

    /// The bytes that count for the quota: those of all keys and values in a snapshot.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.space.used_bytes()
    }

    /// The databases that have keys: the number of each, its keys, and how many of those have a
    /// deadline. Keys that have expired count until they are removed.
    pub fn databases(&self) -> impl Iterator<Item = (u8, usize, usize)> {
        let public = self.space.databases().filter(|(db, _)| *db != INTERNAL);
        public.map(|(db, database)| (db, database.entries().len(), database.expiring()))
    }

    /// Number of elements of a key in the internal database; 0 if it doesn't exist.
    #[must_use]
    pub fn internal_len(&self, key: &[u8]) -> usize {
        let entry = self
            .space
            .database(INTERNAL)
            .entry(key, self.space.clocks());
        entry.map_or(0, |entry| entry.value.len())
    }

    /// Number of keys in all databases.
    #[must_use]
    pub fn len(&self) -> usize {
        self.databases().map(|(_, keys, _)| keys).sum()
    }

    /// Whether there is no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The present value of a key of database 0; `None` if it doesn't exist or is no string.
    ///
    /// A long string that commands have changed in place is copied for this, and the copy stays until its next change.
    #[must_use]
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        Some(match self.text(key).ok()?? {
            Text::Whole(bytes) => bytes,
            Text::Chunked(chunked) => chunked.joined(),
        })
    }

    fn stored(&self, key: &[u8]) -> Option<ValueRef<'_>> {
        let entry = self.space.database(0).entry(key, self.space.clocks());
        entry.map(|entry| entry.value)
    }

    pub(super) fn text(&self, key: &[u8]) -> Result<Option<Text<'_>>, Failure> {
        self.stored(key)
            .map(|value| value.text().ok_or(Failure::WRONG_TYPE))
            .transpose()
    }

    /// Executes one op and gives its result to `then`, which may borrow it only for the call. A
    /// scan returns at most `budget` bytes of keys and values; the caller checks whether other
    /// results fit.
    fn execute<R>(
        &mut self,
        op: &KvOp<'_>,
        budget: usize,
        then: impl FnOnce(KvResult<'_>) -> R,
    ) -> R {
        let joined = Joined::default();
        if let Some(result) = self.look(op, budget, &joined) {
            return then(result);
        }
        if self.space.write_refusal().is_some() {
            return then(KvResult::Full);
        }
        self.space.events.begin_command(match op {
            KvOp::Append { .. } => "append",
            _ => "set",
        });
        match *op {
            KvOp::Put { key, value } => then(self.put(key, value)),
            KvOp::Delete { key } => then(KvResult::Deleted {
                existed: self.space.remove(key),
            }),
            KvOp::CompareAndSwap { key, expected, .. } if matches!(self.stored(key), Some(ValueRef::Chunked(it)) if it.len() > budget.max(expected.map_or(0, <[u8]>::len))) => {
                then(KvResult::Omitted)
            }
            KvOp::CompareAndSwap { key, expected, new } => {
                match self.text(key).map(|text| text.map(|text| joined.of(text))) {
                    Err(_) => then(KvResult::WrongType),
                    Ok(actual) if actual == expected => then(self.put(key, new)),
                    Ok(actual) => then(within(budget, actual, KvResult::Mismatch { actual })),
                }
            }
            KvOp::Append { key, value } => then(self.append(key, value)),
            KvOp::Get { .. } | KvOp::Scan { .. } | KvOp::Count { .. } | KvOp::Changes { .. } => {
                unreachable!("what only looks was answered above")
            }
        }
    }

    /// The result of a read-only op; `None` for an op that may change something.
    fn look<'a>(
        &'a self,
        op: &KvOp<'a>,
        budget: usize,
        joined: &'a Joined,
    ) -> Option<KvResult<'a>> {
        match *op {
            KvOp::Get { key } => Some(match self.stored(key) {
                None => KvResult::Value(None),
                Some(ValueRef::Chunked(chunked)) if chunked.len() > budget => KvResult::Omitted,
                Some(value) => match value.text().map(|text| joined.of(text)) {
                    None => KvResult::WrongType,
                    value => within(budget, value, KvResult::Value(value)),
                },
            }),
            KvOp::Scan {
                prefix,
                after,
                limit,
            } => Some(self.scan(prefix, after, limit, budget, joined)),
            KvOp::Count { prefix } => Some(KvResult::Count(self.space.count_prefix(prefix) as u64)),
            KvOp::Changes { prefix, after } => {
                let present = self.space.changes();
                Some((self.history).after(after.unwrap_or(present), prefix, present, joined))
            }
            _ => None,
        }
    }

    fn execute_txn(&mut self, txn: &KvTxn<'_>) -> Vec<u8> {
        let holds = |compare: &Compare<'_>| match (self.text(compare.key), compare.expected) {
            (Ok(Some(text)), Some(expected)) => {
                text.len() == expected.len() && *text.bytes() == *expected
            }
            (actual, expected) => matches!((actual, expected), (Ok(None), None)),
        };
        let succeeded = txn.compares.iter().all(holds);
        let branch = if succeeded {
            &txn.success
        } else {
            &txn.failure
        };
        if self.space.write_refusal().is_some() && !branch.iter().all(KvOp::is_read) {
            return KvResult::Full.encode();
        }
        let mut bytes = put(&branch.len(), put(&succeeded, vec![TXN_RESULT]));
        let mut budget = MAX_RESULT_BYTES;
        for op in branch {
            let before = bytes.len();
            bytes = self.execute(op, budget, |result| {
                put(&result, std::mem::take(&mut bytes))
            });
            if bytes.len() - before > budget {
                bytes.truncate(before);
                bytes = put(&KvResult::Omitted, bytes);
            }
            // Saturating, because the bytes of `Omitted` itself aren't in the budget. There are at
            // most MAX_TXN_STEPS of them.
            budget = budget.saturating_sub(bytes.len() - before);
        }
        bytes
    }

    fn scan<'a>(
        &'a self,
        prefix: &'a [u8],
        after: Option<&'a [u8]>,
        limit: u32,
        budget: usize,
        joined: &'a Joined,
    ) -> KvResult<'a> {
        // Most bytes for the two lengths of an entry.
        const LENGTHS: usize = 7;
        let (start, inclusive) = match after {
            Some(after) if after >= prefix => (after, false),
            _ => (prefix, true),
        };
        let found = self.space.range(start, inclusive);
        let found = found.take_while(|entry| entry.key.whole().starts_with(prefix));
        let (mut keys, mut entries) = (Vec::new(), Vec::new());
        let (mut bytes, mut more) = (0, false);
        for entry in found {
            let longest = MAX_ANSWER_BYTES - 2 * LENGTHS - entry.key.len();
            let fits = entry.value.bytes() <= longest as u64;
            let value = entry.value.text().filter(|_| fits);
            bytes += entry.key.len() + value.map_or(0, Text::len) + LENGTHS;
            // A single entry may be as long as any value.
            let most = match entries.is_empty() {
                true => budget,
                false => budget.min(MAX_RESULT_BYTES),
            };
            if bytes > most.saturating_sub(LENGTHS) || entries.len() as u64 >= u64::from(limit) {
                more = true;
                break;
            }
            let start = keys.len();
            keys.extend_from_slice(entry.key.prefix);
            keys.extend_from_slice(entry.key.rest);
            entries.push((start..keys.len(), value.map(|text| joined.of(text))));
        }
        let keys = joined.keep(keys);
        let entries = entries.into_iter().map(|(key, value)| (&keys[key], value));
        KvResult::Entries {
            entries: entries.collect(),
            more,
        }
    }

    fn put<'a>(&mut self, key: &[u8], value: &[u8]) -> KvResult<'a> {
        if key.len() > MAX_KEY_BYTES || value.len() > MAX_VALUE_BYTES {
            return KvResult::TooLarge;
        }
        if self.is_full() {
            return KvResult::Full;
        }
        self.space.put_string(key, value, 0);
        KvResult::Stored
    }

    fn append<'a>(&mut self, key: &[u8], value: &[u8]) -> KvResult<'a> {
        let Some(known) = self
            .stored(key)
            .map_or(Some(Text::default()), ValueRef::text)
        else {
            return KvResult::WrongType;
        };
        let length = known.len() + value.len();
        if key.len() > MAX_KEY_BYTES || length > MAX_VALUE_BYTES {
            return KvResult::TooLarge;
        }
        if self.is_full() {
            return KvResult::Full;
        }
        let longer = [&*known.bytes(), value].concat().into();
        let expires = self.space.entry(key).map_or(0, |entry| entry.expires);
        self.space.put(key, Value::String(longer), expires);
        KvResult::Appended {
            length: length as u64,
        }
    }
}

/// The result, or [`KvResult::Omitted`] if its value alone exceeds the budget: then no byte of it
/// is copied.
fn within<'a>(budget: usize, value: Option<&[u8]>, result: KvResult<'a>) -> KvResult<'a> {
    // Bytes for the result's kind, the presence of a value, and its length.
    const FRONT: usize = 5;
    match value {
        Some(value) if value.len() + FRONT > budget => KvResult::Omitted,
        _ => result,
    }
}

fn is_index(op: &[u8]) -> bool {
    Header::read(op).is_some_and(|(header, _)| header.kind == batch::Kind::Index)
}
