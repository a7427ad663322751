//! An edit of the users file changes only what it has changed in the file: a user's passwords, permissions, or `on`. So it
//! doesn't undo what commands have done to the rest, such as the replacement of a leaked password.
//!
//! For that the state keeps digests of each line of the last file. The lines' sum is that file's digest, which shows whether
//! they are current: a shard's copy of the catalog doesn't include them.

use std::collections::BTreeMap;

use electrode_store::Kv;
use electrode_store::settings::USERS;

use super::USERS_FILE;
use super::request::{State, last_given};
use super::users::{install, line, put};
use crate::acl::{PartDigests, User, Users, digest_of};

/// The field with each user's name and the four digests of its [`Line`], separated by spaces.
const FIELD: &str = "given user digests";

/// The digests of a line of the file.
struct Line {
    whole: u64,
    parts: PartDigests,
}

/// A file's lines, by the users' names.
struct Lines(BTreeMap<String, Line>);

impl Lines {
    fn of(users: &Users) -> Lines {
        let line = |user: &User| {
            let (whole, parts) = (digest_of(&user.line()), user.part_digests());
            (user.name().to_owned(), Line { whole, parts })
        };
        Lines(users.iter().map(line).collect())
    }

    fn parse(text: &str) -> Lines {
        let line = |[name, whole, switch, passwords, permissions]: &[&str; 5]| {
            let parts = PartDigests {
                switch: switch.parse().ok()?,
                passwords: passwords.parse().ok()?,
                permissions: permissions.parse().ok()?,
            };
            let whole = whole.parse().ok()?;
            Some(((*name).to_owned(), Line { whole, parts }))
        };
        let words = Vec::from_iter(text.split(' '));
        Lines(words.as_chunks().0.iter().filter_map(line).collect())
    }

    fn text(&self) -> String {
        let lines = self.0.iter().map(|(name, Line { whole, parts })| {
            let PartDigests {
                switch,
                passwords,
                permissions,
            } = parts;
            format!("{name} {whole} {switch} {passwords} {permissions}")
        });
        Vec::from_iter(lines).join(" ")
    }

    /// Those of the last file that the group has taken, if the state has them. Before any file, the users are the default.
    fn last(mut field: impl FnMut(&str) -> Option<String>) -> Option<Lines> {
        let default = Lines::of(&Users::default());
        let Some(given) = field(&last_given(USERS_FILE)) else {
            return Some(default);
        };
        let stored = Lines::parse(&field(FIELD).unwrap_or_default());
        let is_current = |lines: &Lines| {
            let digests = lines.0.values().map(|line| line.whole);
            let sum = digests.fold(0, u64::wrapping_add);
            sum.to_string() == given
        };
        [stored, default].into_iter().find(is_current)
    }
}

/// Whether these are the users of the last file, and the state lacks its lines. A report supplies them.
pub(super) fn are_wanted(store: &Kv, users: &Users) -> bool {
    let field = |name: &str| store.setting(name).map(str::to_owned);
    field(&last_given(USERS_FILE)) == Some(users.digest().to_string())
        && Lines::last(field).is_none()
}

/// Keeps the lines of these users, if they are those of the last file.
pub(super) fn record(state: &mut State<'_>, users: &Users) {
    if state.get(&last_given(USERS_FILE)) == Some(users.digest().to_string()) {
        state.set(FIELD, &Lines::of(users).text());
    }
}

/// Applies the difference between the last file and this one. If the last one is unknown, this one replaces all users.
pub(super) fn apply(state: &mut State<'_>, users: &Users) {
    let has_users = state.get(USERS).is_some();
    let Some(Lines(mut last)) = Lines::last(|name| state.get(name)).filter(|_| has_users) else {
        return install(state, users);
    };
    for user in users.iter() {
        let new = match last.remove(user.name()) {
            Some(before) if before.whole == digest_of(&user.line()) => None,
            Some(before) => edited(state, user, before.parts),
            None => Some(user.clone()),
        };
        if let Some(new) = new {
            put(state, user.name().as_bytes(), Some(&new.line()));
        }
    }
    for name in last.keys() {
        put(state, name.as_bytes(), None);
    }
}

/// The group's user after an edit of its line. One that a command has deleted returns only with other passwords.
fn edited(state: &mut State<'_>, user: &User, before: PartDigests) -> Option<User> {
    let name = user.name().as_bytes();
    let stored = Users::of_lines(line(state, name).iter().map(String::as_bytes));
    let Some(stored) = stored.get(name) else {
        return (user.part_digests().passwords != before.passwords).then(|| user.clone());
    };
    let mut stored = User::clone(stored);
    stored.take_edit(user, before);
    Some(stored)
}
