//! The users, libraries and settings that belong to a whole cluster (docs/internals/cluster.md, "Shared settings").
//!
//! Each of them is an *item* with a *stamp*, the time of its last change. Any group takes changes, and the groups
//! merge their items: the higher stamp wins. A deleted item keeps its stamp for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use electrode_store::answer::Answer;
use electrode_store::batch::{self, Commands, Header, Kind, Marks, Unit};
use electrode_store::pipeline::{put, take};
use electrode_store::rdb::libraries::KEY as CODES;
use electrode_store::settings::{POLICY, READ_LEASES, SINCE, USERS};
use electrode_store::{Kv, Stage};
use sha2::{Digest as _, Sha256};

use super::request::State;
use super::{DEFAULT_EVENTS, EVENTS, Reports, users};
use crate::acl::{DEFAULT_USER, Users};
use crate::scripts::Stopped;

/// The settings with their defaults. The limits of memory stay each shard's own.
pub const SETTINGS: [(&str, &str); 3] = [
    (POLICY, "noeviction"),
    (EVENTS, DEFAULT_EVENTS),
    (READ_LEASES, "no"),
];

/// The hash with each item's stamp, in the internal database. An item that no command has changed has none.
const STAMPS: &[u8] = b"stamps";

/// The first bytes of the items' names.
const USER: u8 = b'u';
const LIBRARY: u8 = b'l';
const SETTING: u8 = b's';

/// How long the stamp of a deleted item is kept, and how long a library's deletion may be repeated, in milliseconds.
const KEPT_MS: u64 = 30 * 24 * 3_600_000;
const REPEATED_MS: u64 = 10_000;

/// The first byte of a request for items, and of its reply. No op of the store starts so.
const REQUEST: u8 = 0xfd;

/// Most bytes of a reply, and most items that a request names.
const REPLY_BYTES: usize = 512 << 10;
const NAMED: usize = 100_000;

/// The admin command that merges items. Its arguments are a mode, and the items.
pub(crate) const MERGE: [&[u8]; 2] = [b"config", b"merge"];
const REPLACE: &[u8] = b"replace";

/// The users of a group that has none: the digest, and the one line.
static OPEN: LazyLock<(u64, String)> = LazyLock::new(|| {
    let users = Users::default();
    (users.digest(), users.text().trim_end().to_owned())
});

/// An item's stamp, and its value unless it was deleted.
type Version<'a> = (u64, Option<&'a [u8]>);

/// By their names.
type Items<'a> = BTreeMap<Vec<u8>, Version<'a>>;

fn named(kind: u8, name: &[u8]) -> Vec<u8> {
    [&[kind], name].concat()
}

fn number(bytes: &[u8]) -> u64 {
    str::from_utf8(bytes)
        .ok()
        .and_then(|it| it.parse().ok())
        .unwrap_or(0)
}

fn hash(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(Sha256::digest(bytes).as_chunks().0[0])
}

fn items(store: &Kv) -> Items<'_> {
    // A file without the default user switches it off.
    let default = store.setting(USERS).is_none().then(|| OPEN.1.as_bytes());
    let mut items = Items::from([(named(USER, DEFAULT_USER.as_bytes()), (0, default))]);
    for (kind, key) in [(USER, electrode_store::users::LINES), (LIBRARY, CODES)] {
        let fields = store.internal_fields(key);
        items.extend(fields.map(|(name, value)| (named(kind, name), (0, Some(value)))));
    }
    for (name, default) in SETTINGS {
        let value = store.setting(name).unwrap_or(default);
        items.insert(named(SETTING, name.as_bytes()), (0, Some(value.as_bytes())));
    }
    for (name, stamp) in store.internal_fields(STAMPS) {
        items.entry(name.to_vec()).or_default().0 = number(stamp);
    }
    items
}

/// Of two versions the higher one wins. Between the files of a new cluster, the default loses.
fn rank<'a>(name: &[u8], (stamp, value): Version<'a>) -> (u64, bool, Option<&'a [u8]>) {
    let is_it = |(setting, default): &(&str, &str)| {
        name[1..] == *setting.as_bytes() && value == Some(default.as_bytes())
    };
    let is_default =
        value == Some(OPEN.1.as_bytes()) || name[0] == SETTING && SETTINGS.iter().any(is_it);
    (stamp, !is_default, value)
}

/// Digests of a group's users, functions, settings and stamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digests([u64; 4]);

impl Digests {
    /// Those of a store.
    #[must_use]
    pub fn of(store: &Kv) -> Digests {
        let values = SETTINGS.map(|(name, default)| store.setting(name).unwrap_or(default));
        Digests([
            store
                .setting(USERS)
                .map_or(OPEN.0, |it| number(it.as_bytes())),
            store.internal_digest(CODES),
            hash(values.join(" ").as_bytes()),
            store.internal_digest(STAMPS),
        ])
    }

    /// Those at the end of a report.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Digests> {
        Some(Digests(take(bytes)?.0))
    }

    /// The parts in which two groups differ.
    #[must_use]
    pub fn difference(&self, other: &Digests) -> Option<String> {
        let parts = ["users", "functions", "settings"]
            .into_iter()
            .zip(self.0.iter().zip(other.0));
        let parts: Vec<_> = parts
            .filter(|(_, (one, other))| *one != other)
            .map(|it| it.0)
            .collect();
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

/// A number that changes with each change that a command makes.
#[must_use]
pub fn version(store: &Kv) -> u64 {
    store.internal_digest(STAMPS)
}

/// Appends the digests to a report that has a supplement.
pub(crate) fn with_digests(report: Vec<u8>, store: &Kv) -> Vec<u8> {
    match store.cluster().and_then(|it| it.supplement()) {
        Some(_) => put(&Digests::of(store).0, report),
        None => report,
    }
}

/// The state before a command, if its changes need stamps.
pub(crate) fn before(stage: &Stage) -> Option<Kv> {
    stage.shares_settings().then(|| stage.snapshot())
}

/// Whether its users are known: it has some, or no replica has a file.
fn has_known_users(store: &Kv) -> bool {
    let reports = || Reports::read(|name| store.setting(name).map(str::to_owned));
    store.setting(USERS).is_some() || matches!(reports(), Reports::Agree(_))
}

/// Stamps the items that a command has changed, and drops the stamps of those that were deleted long ago.
pub(crate) fn stamp(stage: &mut Stage, before: Option<Kv>, words: &[&[u8]]) {
    let Some((before, after)) = before.map(|before| (before, stage.snapshot())) else {
        return;
    };
    // The first settings are the flags' values, and no change.
    if before.setting(SINCE).is_none() || Digests::of(&before) == Digests::of(&after) {
        return;
    }
    let (old, new, now) = (items(&before), items(&after), stage.now());
    // Nor are the first users, which come with the last replica's report.
    let are_first = words.get(1) == Some(&&b"report"[..]) && !has_known_users(&before);
    let names = old
        .keys()
        .chain(new.keys())
        .filter(|name| !(are_first && name[0] == USER));
    for name in names.collect::<BTreeSet<_>>() {
        let [(stamp, was), (_, is)] =
            [&old, &new].map(|it| it.get(name).copied().unwrap_or_default());
        if was != is {
            let stamp = now.max(stamp + 1).to_string();
            stage.call_internal(&[b"hset", STAMPS, name, stamp.as_bytes()]);
        } else if is_forgotten(name, (stamp, is), now) {
            stage.call_internal(&[b"hdel", STAMPS, name]);
        }
    }
}

fn is_forgotten(name: &[u8], (stamp, value): Version<'_>, now: u64) -> bool {
    value.is_none() && stamp + KEPT_MS < now && name != named(USER, DEFAULT_USER.as_bytes())
}

/// Clients delete a library at every primary, and the deletion may have come from another one by then.
pub(crate) fn was_just_deleted(stage: &mut Stage, library: &[u8]) -> bool {
    let stamp = State(stage)
        .strings(&[b"hget", STAMPS, &named(LIBRARY, library)])
        .pop();
    stamp.is_some_and(|it| stage.now() < number(it.as_bytes()) + REPEATED_MS)
}

fn fingerprint(item: (&Vec<u8>, &Version<'_>)) -> u64 {
    hash(&put(&item, Vec::new()))
}

/// Fetches the items of another group that this one lacks, in chunks.
#[derive(Debug)]
pub struct Download {
    /// Whether they replace all of this group's.
    replaces: bool,
    known: Vec<u64>,
    bytes: Vec<u8>,
    /// The hash of all bytes.
    hash: u64,
}

impl Download {
    /// With `replaces` it fetches all items.
    #[must_use]
    pub fn new(store: &Kv, replaces: bool) -> Download {
        let items = items(store);
        let named = items.iter().take(if replaces { 0 } else { NAMED });
        Download {
            replaces,
            known: named.map(fingerprint).collect(),
            bytes: Vec::new(),
            hash: 0,
        }
    }

    /// The read for the next chunk.
    #[must_use]
    pub fn request(&self, seed: u64) -> Vec<u8> {
        let (kind, marks) = (Kind::Cluster, Marks::ADMIN);
        let header = Header { kind, marks, seed }.encode();
        put(
            &(self.bytes.len(), &self.known),
            [&header[..], &[REQUEST]].concat(),
        )
    }

    /// Takes its result. After the last one, returns the ops that merge the items. They have to be executed in order.
    ///
    /// # Errors
    /// The other group has refused.
    pub fn take(&mut self, result: &[u8], seed: u64) -> Result<Option<Vec<Vec<u8>>>, String> {
        let reply = result.strip_prefix(&[REQUEST]).and_then(take);
        let (reply, chunk): (Result<(u64, usize), String>, _) =
            reply.ok_or("it doesn't run 0.4.0 or later")?;
        let (hash, length) = reply?;
        if std::mem::replace(&mut self.hash, hash) != hash && !self.bytes.is_empty() {
            self.bytes.clear();
            return Ok(None);
        }
        self.bytes.extend(chunk);
        if self.bytes.len() < length {
            return Ok(None);
        }
        let (mut commands, mode) = (
            Commands::default(),
            if self.replaces { REPLACE } else { b"newer" },
        );
        commands.push(&[MERGE[0], MERGE[1], mode, &self.bytes]);
        let unit = Unit {
            commands: commands.list(),
            ..Unit::default()
        };
        Ok(Some(batch::parts(unit.to_op(
            Marks::AT_PRIMARY | Marks::ADMIN | Marks::URGENT,
            seed,
        ))))
    }
}

fn request_in(op: &[u8]) -> Option<&[u8]> {
    let (_, body) = Header::read(op).filter(|(header, _)| header.kind == Kind::Cluster)?;
    body.strip_prefix(&[REQUEST])
}

/// Whether these bytes are [`Download::request`].
#[must_use]
pub fn is_request(op: &[u8]) -> bool {
    request_in(op).is_some()
}

/// The result of that read.
pub(crate) fn read(store: &Kv, op: &[u8]) -> Option<Vec<u8>> {
    let ((offset, known), _): ((usize, BTreeSet<u64>), _) = take(request_in(op)?)?;
    if known.is_empty() && !has_known_users(store) {
        let why = "its replicas haven't all reported the same users file: give it one by `electrode users load`";
        return Some(put(&Err::<(), _>(why), vec![REQUEST]));
    }
    let mut items = items(store);
    items
        .retain(|name, version| known.is_empty() || !known.contains(&fingerprint((name, version))));
    let bytes = put(&items, Vec::new());
    let chunk = bytes.get(offset..).unwrap_or_default();
    let mut reply = put(&Ok::<_, ()>((hash(&bytes), bytes.len())), vec![REQUEST]);
    reply.extend(&chunk[..chunk.len().min(REPLY_BYTES)]);
    Some(reply)
}

/// Removes some libraries, and loads others.
type Changed = Result<Result<(), String>, Stopped>;

/// Runs [`MERGE`], and returns its answer. After an error the other kinds of items are merged all the same.
pub(crate) fn merge(
    stage: &mut Stage,
    words: &[&[u8]],
    change: impl Fn(&mut Stage, &[&[u8]], &[&[u8]]) -> Changed,
) -> Result<Vec<u8>, Stopped> {
    let error = |text: &str| Ok(Answer::Error(text).append_to(Vec::new()));
    let (store, now) = (stage.snapshot(), stage.now());
    let given = words.get(1).and_then(|bytes| take::<Items<'_>>(bytes));
    let Some((mut new, _)) = given.filter(|it| it.0.keys().all(|name| !name.is_empty())) else {
        return error("ERR the items are malformed");
    };
    let (own, replaces) = (items(&store), words[0] == REPLACE);
    // A late op of an earlier primary must not undo changes.
    let may_replace = store
        .cluster()
        .is_some_and(|it| !(it.is_member() && it.details.shares));
    if store.setting(SINCE).is_none() || store.is_following() || replaces && !may_replace {
        return error("TRYAGAIN the group can't take them now");
    }
    if replaces {
        own.keys()
            .for_each(|name| _ = new.entry(name.clone()).or_default());
        if store.setting(USERS).is_none() {
            users::install(&mut State(stage), &Users::default());
        }
    }
    new.retain(|name, version| match own.get(name) {
        Some(known) if replaces => known != version,
        Some(known) => rank(name, *version) > rank(name, *known),
        None => replaces || !is_forgotten(name, *version, now),
    });
    let of = |kind: u8| -> Vec<_> { new.iter().filter(|(name, _)| name[0] == kind).collect() };
    let errors = [
        take_users(&mut State(stage), &of(USER)),
        take_settings(&mut State(stage), &of(SETTING)),
        take_libraries(stage, &of(LIBRARY), &change)?,
    ];
    match errors.into_iter().find_map(Result::err) {
        Some(text) => error(&text),
        None => Ok(Answer::Status("OK").append_to(Vec::new())),
    }
}

type Taken<'a, 'b> = [(&'a Vec<u8>, &'a Version<'b>)];

fn set_stamp(stage: &mut Stage, name: &[u8], stamp: u64) {
    match stamp {
        0 => stage.call_internal(&[b"hdel", STAMPS, name]),
        _ => stage.call_internal(&[b"hset", STAMPS, name, stamp.to_string().as_bytes()]),
    };
}

fn take_users(state: &mut State<'_>, items: &Taken<'_, '_>) -> Result<(), String> {
    if !items.is_empty() {
        users::base(state)?.inspect(|users| users::replace(state, users));
    }
    for (name, (stamp, line)) in items {
        users::put(
            state,
            &name[1..],
            line.map(String::from_utf8_lossy).as_deref(),
        );
        set_stamp(state.0, name, *stamp);
    }
    Ok(())
}

fn take_settings(state: &mut State<'_>, items: &Taken<'_, '_>) -> Result<(), String> {
    for (name, (stamp, value)) in items {
        if let Some((setting, value)) = super::find(&name[1..]).zip(*value) {
            state.set(setting.name, &setting.value(value)?);
        }
        set_stamp(state.0, name, *stamp);
    }
    Ok(())
}

/// All together, since a function may have changed its library. If that fails, as many as possible.
fn take_libraries(
    stage: &mut Stage,
    items: &Taken<'_, '_>,
    change: &impl Fn(&mut Stage, &[&[u8]], &[&[u8]]) -> Changed,
) -> Changed {
    if items.is_empty() {
        return Ok(Ok(()));
    }
    let gone: Vec<_> = (items.iter().filter(|it| it.1.1.is_none()))
        .map(|it| &it.0[1..])
        .collect();
    let codes: Vec<_> = items.iter().filter_map(|(_, (_, code))| *code).collect();
    let mut done = change(stage, &gone, &codes)?;
    if done.is_ok() {
        items
            .iter()
            .for_each(|(name, (stamp, _))| set_stamp(stage, name, *stamp));
    } else if items.len() > 1 {
        done = Ok(());
        for item in items {
            done = take_libraries(stage, &[*item], change)?.and(done);
        }
    }
    Ok(done)
}
