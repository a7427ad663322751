//! An edit of the users file changes only the users whose lines it has changed. So it doesn't undo what commands have
//! done to the others, such as the replacement of a leaked password.
//!
//! For that the state keeps a digest of each line of the last file. Their sum is that file's digest, which shows whether
//! they are current: a shard's copy of the catalog doesn't include them.

use std::collections::BTreeMap;

use electrode_store::Kv;
use electrode_store::settings::USERS;

use super::USERS_FILE;
use super::request::{State, last_given};
use super::users::{install, put};
use crate::acl::{Users, digest_of};

/// The field with each user's name and the digest of its line, separated by spaces.
const FIELD: &str = "given user digests";

/// The digests of a file's lines, by the users' names.
struct Lines(BTreeMap<String, u64>);

impl Lines {
    fn of(users: &Users) -> Lines {
        let lines = users.iter();
        Lines(
            lines
                .map(|user| (user.name().to_owned(), digest_of(&user.line())))
                .collect(),
        )
    }

    fn parse(text: &str) -> Lines {
        let words = Vec::from_iter(text.split(' '));
        let pairs = words.as_chunks().0.iter();
        Lines(
            pairs
                .filter_map(|[name, digest]| Some(((*name).to_owned(), digest.parse().ok()?)))
                .collect(),
        )
    }

    fn text(&self) -> String {
        let pairs = self
            .0
            .iter()
            .map(|(name, digest)| format!("{name} {digest}"));
        Vec::from_iter(pairs).join(" ")
    }

    /// Those of the last file that the group has taken, if the state has them. Before any file, the users are the default.
    fn last(mut field: impl FnMut(&str) -> Option<String>) -> Option<Lines> {
        let default = Lines::of(&Users::default());
        let Some(given) = field(&last_given(USERS_FILE)) else {
            return Some(default);
        };
        let stored = Lines::parse(&field(FIELD).unwrap_or_default());
        let is_current = |lines: &Lines| {
            let sum = lines.0.values().copied().fold(0, u64::wrapping_add);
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
        let line = user.line();
        if last.remove(user.name()) != Some(digest_of(&line)) {
            put(state, user.name().as_bytes(), Some(&line));
        }
    }
    for name in last.keys() {
        put(state, name.as_bytes(), None);
    }
}
