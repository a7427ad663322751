//! The secret files that a service manager passes in `$CREDENTIALS_DIRECTORY`.
//!
//! A unit passes the word `none` in place of a file that the machine lacks. That can be an accident, so it never ends a
//! protection that was in use. The word `off` does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use electrode_config::text::{self, Comments};

use super::Replica;

pub(super) const GROUP_KEY: &str = "group-key";
pub(super) const CLIENT_KEYS: &str = "client-keys";
pub(super) const USERS: &str = "resp-users";
pub(super) const TLS: &str = "resp-tls";
pub(super) const SENTINEL_PASSWORD: &str = "resp-sentinel-password";

/// What a credential holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    /// The word `none`.
    Missing,
    /// The word `off`.
    Off,
    /// Anything else. Its reader reports an empty or unreadable file.
    Secret,
}

fn content(credential: &Path) -> Content {
    let text = text::read(credential, Comments::Separate).unwrap_or_default();
    match &*text.trim().to_ascii_lowercase() {
        "none" => Content::Missing,
        "off" => Content::Off,
        _ => Content::Secret,
    }
}

pub(super) fn directory() -> Option<PathBuf> {
    std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from)
}

/// A credential's file, whatever it holds. One that can't be examined counts as present, so that reading it fails.
pub(super) fn file(name: &str) -> Option<PathBuf> {
    Some(directory()?.join(name)).filter(|file| file.try_exists().unwrap_or(true))
}

/// The file that a flag names, or else a credential that holds a secret.
pub(super) fn named_or_secret(named: &Option<PathBuf>, name: &str) -> Option<PathBuf> {
    let of_unit = || file(name).filter(|file| content(file) == Content::Secret);
    named.clone().or_else(of_unit)
}

/// The names of the credentials that protect this replica. `before` has those of its last start.
///
/// The users file isn't among them, since the group keeps its users.
pub(super) fn in_use(arguments: &Replica, before: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for (name, flag, has_port) in [
        (GROUP_KEY, &arguments.group_key_file, true),
        (CLIENT_KEYS, &arguments.client_keys, true),
        (TLS, &arguments.resp_tls, arguments.resp.is_some()),
        (
            SENTINEL_PASSWORD,
            &arguments.resp_sentinel_password_file,
            arguments.resp_sentinel.is_some(),
        ),
    ] {
        let Some(file) = file(name).filter(|_| flag.is_none() && has_port) else {
            continue;
        };
        match content(&file) {
            Content::Secret => drop(names.insert(name.to_owned())),
            Content::Missing if before.contains(name) => bail!(
                "the credential {name} was in use at the last start, and its file is missing now: restore the file. \
                 To run without that protection, write the word `off` into it"
            ),
            Content::Missing | Content::Off => {}
        }
    }
    Ok(names)
}
