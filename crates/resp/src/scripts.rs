//! Scripts in Lua: EVAL and its relatives.
//!
//! The replica that a client is connected to runs its script, on a copy of the store
//! ([`Rehearsal`]). Then the group executes the commands that changed something, as a transaction. If
//! a key that the script used has changed meanwhile, the script runs again. So the group executes
//! nothing but commands that every release knows, and a script that never ends, or takes all memory it
//! can get, costs only its own connection.

mod header;
#[cfg(feature = "lua")]
mod lua;

use std::collections::{HashMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;

use electrode_apps::answer::Answer;
#[cfg(feature = "lua")]
use electrode_apps::command::Flags;
use electrode_apps::kv::commands::Rehearsal;
use sha1::{Digest as _, Sha1};

use crate::call::{Call, Kind, Outcome, Request};
use crate::group::Group;
use crate::users::User;

/// Most scripts that are kept for EVALSHA, and the most bytes of all of them.
const KEPT: usize = 1024;
const KEPT_BYTES: usize = 8 << 20;

/// How often a script runs at most because others change its keys.
const ATTEMPTS: usize = 64;

/// How many scripts run at the same time.
pub(crate) const AT_ONCE: usize = 4;

/// A script with its arguments.
#[derive(Debug)]
#[cfg_attr(not(feature = "lua"), expect(dead_code, reason = "only Lua reads it"))]
pub struct Script {
    /// The text.
    text: Arc<[u8]>,
    keys: Vec<Vec<u8>>,
    arguments: Vec<Vec<u8>>,
    /// Whether it may change nothing.
    only_reads: bool,
    /// Its commands are those of this user.
    user: Arc<User>,
}

/// Two are the same only if they are one.
impl PartialEq for Script {
    fn eq(&self, other: &Script) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Script {}

/// The scripts that clients may call by their digests. Each replica has its own, as in Redis, so a
/// client has to be ready to send the text again.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    known: HashMap<String, Arc<[u8]>>,
    order: VecDeque<String>,
    bytes: usize,
}

impl Scripts {
    /// Keeps a script, and returns its digest. The oldest ones make room.
    pub(crate) fn keep(&mut self, text: &[u8]) -> String {
        let name = digest(text);
        if !self.known.contains_key(&name) {
            self.bytes += text.len();
            self.known.insert(name.clone(), text.into());
            self.order.push_back(name.clone());
        }
        while (self.order.len() > KEPT || self.bytes > KEPT_BYTES) && self.order.len() > 1 {
            let oldest = self
                .order
                .pop_front()
                .and_then(|name| self.known.remove(&name));
            self.bytes -= oldest.map_or(0, |text| text.len());
        }
        name
    }

    /// The script with this digest, in any case.
    pub(crate) fn find(&self, name: &[u8]) -> Option<Arc<[u8]>> {
        let name = std::str::from_utf8(name).ok()?.to_ascii_lowercase();
        self.known.get(&name).cloned()
    }
}

/// Whether a script's text compiles; if not, the error.
pub(crate) fn check(text: &[u8]) -> Result<(), String> {
    lua::check(&text[header::read(text)?.end..])
}

/// The digest of a script or another text: SHA-1, in hexadecimal digits.
fn digest(text: &[u8]) -> String {
    let mut digits = String::with_capacity(40);
    for byte in Sha1::digest(text) {
        write!(digits, "{byte:02x}").expect("a string takes everything");
    }
    digits
}

impl Script {
    /// The script of a call of EVAL or one of its relatives, whose text is known.
    ///
    /// # Errors
    /// The error to answer.
    pub(crate) fn new(words: &[&[u8]], text: Arc<[u8]>, user: Arc<User>) -> Result<Script, String> {
        let number = std::str::from_utf8(words[2]).ok();
        let number = number.and_then(|word| word.parse::<i64>().ok());
        let number = number.ok_or("ERR value is not an integer or out of range")?;
        let rest = &words[3..];
        let count = usize::try_from(number);
        let count = count.map_err(|_| "ERR Number of keys can't be negative")?;
        if count > rest.len() {
            return Err("ERR Number of keys can't be greater than number of args".into());
        }
        let header = header::read(&text)?;
        let copied = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect();
        Ok(Script {
            text: match header.end {
                0 => text,
                end => text[end..].into(),
            },
            keys: copied(&rest[..count]),
            arguments: copied(&rest[count..]),
            only_reads: header.only_reads || words[0].to_ascii_lowercase().ends_with(b"_ro"),
            user,
        })
    }

    /// Whether its user may run this command; if not, the error.
    #[cfg(feature = "lua")]
    fn permits(&self, words: &[&[u8]]) -> Result<(), String> {
        let Some(command) = words.first().and_then(|name| crate::table::find(name)) else {
            return Ok(());
        };
        if self.only_reads && command.flags.contains(Flags::WRITE) {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        self.user.permit(command, words)
    }
}

impl Group {
    /// Runs a script, and has the group execute what it changes.
    pub(crate) async fn run(self: &Arc<Group>, script: Arc<Script>) -> Outcome {
        let _turn = self.scripts.acquire().await;
        for _ in 0..ATTEMPTS {
            let copy = match self.copy().await {
                Ok(copy) => copy,
                Err(outcome) => return outcome,
            };
            let played = script.clone();
            let (copy, answer) = smol::unblock(move || lua::play(&played, copy)).await;
            let executed = Outcome::Executed {
                commands: 1,
                answers: answer,
            };
            let Some(request) = changes(&copy) else {
                // Everything that it read was there at the same moment.
                return executed;
            };
            match self.ask(request).await {
                Outcome::Executed { .. } => return executed,
                Outcome::Aborted => {}
                other => return other,
            }
        }
        let error = "TRYAGAIN the script's keys change all the time: it changed nothing";
        Outcome::Refused(error.to_owned())
    }
}

/// The transaction that does to the store what was done to the copy; `None`: nothing.
fn changes(copy: &Rehearsal) -> Option<Request> {
    let calls = copy.changes().iter();
    let calls = calls.filter_map(|words| Call::new(words.iter().map(|word| &word[..])));
    let calls: Vec<Call> = calls.collect();
    (!calls.is_empty()).then(|| Request {
        calls: Arc::new(calls),
        from: 0,
        kind: Kind::Transaction(Arc::new(copy.used())),
    })
}

/// A build without Lua knows the commands, and refuses them.
#[cfg(not(feature = "lua"))]
mod lua {
    use super::{Rehearsal, Script, error};

    const NO_LUA: &str = "ERR this replica was built without Lua";

    pub(super) fn check(_: &[u8]) -> Result<(), String> {
        Err(NO_LUA.into())
    }

    pub(super) fn play(_: &Script, copy: Rehearsal) -> (Rehearsal, Vec<u8>) {
        (copy, error(NO_LUA))
    }
}

/// An error as the answer to a script.
fn error(text: &str) -> Vec<u8> {
    Answer::Error(text).append_to(Vec::new())
}

#[cfg(all(test, feature = "lua"))]
mod against_redis;
#[cfg(all(test, feature = "lua"))]
mod tests;
