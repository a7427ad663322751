//! The users in the state: a hash with each one's line of an ACL file. Until the state has users, each
//! replica has those of its own file.

use electrode_store::Kv;
use electrode_store::answer::Answer;
use electrode_store::settings::{KEY, USERS};

use super::USERS_FILE;
use super::report::Reports;
use super::request::{Reply, State, array, last_given, ok};
use crate::acl::{DEFAULT_USER, User, Users, digest_of};

/// The hash, in the internal database.
const LINES: &[u8] = b"users";

/// The field with the digest of the users that a command has loaded since a replica last gave its file.
const LOADED: &str = "loaded users";

/// The group's users; `None` if its state has none.
#[must_use]
pub fn stored_users(store: &Kv) -> Option<Users> {
    store.setting(USERS)?;
    Some(Users::of_lines(store.internal_values(LINES)))
}

fn parse(text: &[u8]) -> Result<Users, String> {
    let text = str::from_utf8(text).map_err(|_| "ERR the users are not UTF-8")?;
    Users::parse(text).map_err(|error| format!("ERR {error}"))
}

/// The users that a change starts from, if the state has none yet: those that all replicas have.
fn base(state: &mut State<'_>) -> Result<Option<Users>, String> {
    if state.get(USERS).is_some() {
        return Ok(None);
    }
    const REMEDY: &str = "give the group one file, with ACL LOAD or `electrode users load`";
    match Reports::read(|name| state.get(name)) {
        Reports::Agree(text) => parse(text.as_bytes()).map(Some),
        Reports::Differ => Err(format!(
            "ERR the replicas have different users files: {REMEDY}"
        )),
        Reports::Missing => Err(format!(
            "TRYAGAIN not every replica has reported its users file, or none has --resp: start them, or {REMEDY}"
        )),
    }
}

/// Replaces all users by those of a replica's file.
pub(super) fn replace(state: &mut State<'_>, users: &Users) {
    install(state, users);
    note_given(state, &users.digest().to_string());
}

/// Takes a replica's changed file, unless a command has loaded the same already. Returns whether it did.
pub(super) fn take_changed(state: &mut State<'_>, users: &Users) -> bool {
    let digest = users.digest().to_string();
    let is_new = state.get(LOADED).as_ref() != Some(&digest);
    if is_new {
        install(state, users);
    }
    note_given(state, &digest);
    is_new
}

fn note_given(state: &mut State<'_>, digest: &str) {
    state.set(&last_given(USERS_FILE), digest);
    state.strings(&[b"hdel", KEY, LOADED.as_bytes()]);
}

fn install(state: &mut State<'_>, users: &Users) {
    state.strings(&[b"del", LINES]);
    for user in users.iter() {
        state.strings(&[
            b"hset",
            LINES,
            user.name().as_bytes(),
            user.line().as_bytes(),
        ]);
    }
    state.set(USERS, &users.digest().to_string());
    super::report::forget_all(state);
}

fn line(state: &mut State<'_>, name: &[u8]) -> Option<String> {
    state.strings(&[b"hget", LINES, name]).pop()
}

/// Sets or removes a user's line. Returns whether there was one.
fn put(state: &mut State<'_>, name: &[u8], new: Option<&str>) -> bool {
    let old = line(state, name);
    match new {
        Some(new) => state.strings(&[b"hset", LINES, name, new.as_bytes()]),
        None => state.strings(&[b"hdel", LINES, name]),
    };
    let digest: u64 = state.get(USERS).and_then(|it| it.parse().ok()).unwrap_or(0);
    let digest = digest.wrapping_sub(old.as_deref().map_or(0, digest_of));
    state.set(
        USERS,
        &digest.wrapping_add(new.map_or(0, digest_of)).to_string(),
    );
    old.is_some()
}

/// ACL LIST: the rules, without passwords.
pub(super) fn list(state: &mut State<'_>) -> Reply {
    let users = base(state)?.unwrap_or_else(|| {
        let lines = state.strings(&[b"hvals", LINES]);
        Users::of_lines(lines.iter().map(String::as_bytes))
    });
    array(&users.iter().map(User::to_string).collect::<Vec<_>>())
}

/// ACL SETUSER.
pub(super) fn set(state: &mut State<'_>, name: &[u8], rules: &[&[u8]]) -> Reply {
    let base = base(state)?;
    let known = base
        .clone()
        .unwrap_or_else(|| Users::of_lines(line(state, name).iter().map(String::as_bytes)));
    let user = known.changed(name, rules)?;
    base.inspect(|users| replace(state, users));
    put(state, name, Some(&user.line()));
    ok()
}

/// ACL DELUSER.
pub(super) fn delete(state: &mut State<'_>, names: &[&[u8]]) -> Reply {
    if names.contains(&DEFAULT_USER.as_bytes()) {
        return Err(
            "ERR The 'default' user cannot be removed: switch it off with ACL SETUSER default off"
                .into(),
        );
    }
    base(state)?.inspect(|users| replace(state, users));
    let removed = names.iter().map(|name| i64::from(put(state, name, None)));
    Ok(Answer::Integer(removed.sum()).append_to(Vec::new()))
}

/// ACL LOAD, with the file's text.
pub(super) fn load(state: &mut State<'_>, text: &[u8]) -> Reply {
    let users = parse(text)?;
    install(state, &users);
    state.set(LOADED, &users.digest().to_string());
    ok()
}
