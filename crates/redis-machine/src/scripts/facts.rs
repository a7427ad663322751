//! What the primary's Redis port knows, for INFO and PUBSUB in scripts.
//!
//! A script that needs it is stopped. The port then supplies it, and the script runs again.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use electrode_store::answer::Answer;
use electrode_store::commands::matches;

/// A section of INFO.
#[derive(Clone, Debug)]
pub struct Section {
    /// Its name.
    pub name: &'static str,
    /// Whether INFO has it without arguments.
    pub is_usual: bool,
    /// Its lines.
    pub text: String,
}

/// Whether INFO with these arguments has a section.
#[must_use]
pub fn is_asked(name: &str, is_usual: bool, asked: &[&[u8]]) -> bool {
    let has = |name: &str| (asked.iter()).any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    let by_default = is_usual && (asked.is_empty() || has("default"));
    by_default || [name, "all", "everything"].into_iter().any(has)
}

/// The number of subscribers of each name that has some. Clones are handles to the same numbers, so a script needs no copy.
#[derive(Clone, Debug, Default)]
pub struct Subscribers(Arc<RwLock<BTreeMap<Vec<u8>, usize>>>);

impl Subscribers {
    /// The numbers.
    pub fn read(&self) -> RwLockReadGuard<'_, BTreeMap<Vec<u8>, usize>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<Vec<u8>, usize>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts one more subscriber.
    pub fn add(&self, name: &[u8]) {
        *self.write().entry(name.to_vec()).or_default() += 1;
    }

    /// Counts one less.
    pub fn remove(&self, name: &[u8]) {
        let mut counts = self.write();
        match counts.get_mut(name) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.remove(name)),
        }
    }
}

/// The port's state before a script.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// All sections of INFO.
    pub info: Vec<Section>,
    /// The group's subscribers of each channel.
    pub channels: Subscribers,
    /// The same for shard channels.
    pub shard_channels: Subscribers,
    /// The number of patterns with subscribers.
    pub patterns: usize,
}

#[cfg_attr(not(feature = "lua"), expect(dead_code, reason = "only Lua asks"))]
impl Facts {
    pub(super) fn info(&self, asked: &[&[u8]]) -> Vec<u8> {
        let sections = (self.info.iter()).filter(|it| is_asked(it.name, it.is_usual, asked));
        let texts: Vec<&str> = sections.map(|it| it.text.as_str()).collect();
        Answer::Verbatim(&texts.join("\r\n")).append_to(Vec::new())
    }

    /// The answer to PUBSUB with these arguments; `None` if it has no such form.
    pub(super) fn pubsub(&self, sub: &[u8], rest: &[&[u8]]) -> Option<Vec<u8>> {
        let sub = sub.to_ascii_lowercase();
        let channels = match sub.starts_with(b"shard") {
            true => self.shard_channels.read(),
            false => self.channels.read(),
        };
        let count = |count: usize| Answer::Integer(i64::try_from(count).unwrap_or(i64::MAX));
        let items: Vec<Answer<'_>> = match (&sub[..], rest) {
            (b"numpat", []) => return Some(count(self.patterns).append_to(Vec::new())),
            (b"channels" | b"shardchannels", [] | [_]) => (channels.keys())
                .filter(|name| rest.iter().all(|pattern| matches(pattern, name)))
                .map(|name| Answer::Bulk(name))
                .collect(),
            (b"numsub" | b"shardnumsub", _) => (rest.iter())
                .flat_map(|name| {
                    [
                        Answer::Bulk(name),
                        count(*channels.get(*name).unwrap_or(&0)),
                    ]
                })
                .collect(),
            _ => return None,
        };
        let start = Answer::Array(u32::try_from(items.len()).ok()?).append_to(Vec::new());
        Some(items.iter().fold(start, |bytes, it| it.append_to(bytes)))
    }
}
