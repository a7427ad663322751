//! Client-side caching: CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.

use electrode_store::answer::Answer;
use electrode_store::command::{Command, Flags, Group};
use electrode_store::commands::{integer, pattern_option};

use super::Connection;
use crate::pubsub::{Item, Kind, Tracker};
use crate::request::Cached;
use crate::service::Service;

/// Most bytes of a client's prefixes.
const PREFIX_BYTES: usize = 16 << 10;

const SYNTAX: &str = "ERR syntax error";

/// Which keys a client caches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Those that it reads.
    All,
    /// Those that it reads after CLIENT CACHING YES.
    OptIn,
    /// Those that it reads, except after CLIENT CACHING NO.
    OptOut,
    /// Any with its prefixes.
    Broadcast,
}

/// A connection's part of the tracking.
#[derive(Debug, Default)]
pub(super) struct Caching {
    /// `None`: it is off.
    mode: Option<Mode>,
    /// Whether CLIENT CACHING came before this command.
    is_flipped: bool,
    /// Whether the open transaction has a CLIENT command.
    pub(super) is_unsure: bool,
    /// Whether the keys of the request under way were registered.
    was_tracking: bool,
}

impl Caching {
    pub(super) fn is_off(&self) -> bool {
        self.mode.is_none()
    }

    pub(super) fn end_command(&mut self) {
        (self.is_flipped, self.is_unsure) = (false, false);
    }
}

impl Connection {
    /// Whether the client may cache the reply to its present command.
    fn caches(&self) -> bool {
        // CLIENT TRACKING and CLIENT CACHING take effect only after a transaction's other commands.
        self.caching.is_unsure
            || match self.caching.mode {
                None | Some(Mode::Broadcast) => false,
                Some(Mode::All) => true,
                Some(Mode::OptIn) => self.caching.is_flipped,
                Some(Mode::OptOut) => !self.caching.is_flipped,
            }
    }

    /// What the client may cache of a command.
    pub(super) fn cached_by(&self, command: &Command, words: &[&[u8]]) -> Option<Cached> {
        let is_script = command.group == Group::Scripting;
        let is_read = is_script || command.flags.contains(Flags::READONLY);
        (self.caches() && is_read).then(|| Cached {
            keys: command
                .keys(words)
                .into_iter()
                .map(<[u8]>::to_vec)
                .collect(),
            is_script,
            has_other_keys: pattern_option(command, words).is_some(),
        })
    }

    /// Registers the keys of the request before it is executed, so that no change after it is missed.
    pub(super) fn track_before(&mut self, service: &mut Service) {
        let (hub, client) = (&mut service.hub, self.client.id);
        self.caching.was_tracking =
            matches!(self.caching.mode, Some(mode) if mode != Mode::Broadcast);
        for key in self.request.cached.iter().flat_map(|cached| &cached.keys) {
            hub.tracking.track(client, key, &mut hub.clients);
        }
        if self.request.cached.iter().any(|cached| cached.is_script) {
            // Only the primary knows which keys a script reads.
            self.request.notice = vec![Item::Track { client }];
        }
    }

    /// Registers them again when it has ended, since a change before it may have used that up. A reply
    /// whose keys weren't watched is invalidated at once.
    pub(super) fn track_after(&mut self, service: &mut Service, cached: &[Cached]) {
        let (hub, client) = (&mut service.hub, self.client.id);
        for cached in cached {
            for key in &cached.keys {
                match self.caching.was_tracking && !cached.has_other_keys {
                    true => hub.tracking.track(client, key, &mut hub.clients),
                    false => hub.tracking.refuse(client, key, &mut hub.clients),
                }
            }
        }
    }

    pub(super) fn stop_tracking(&mut self, service: &mut Service) {
        if self.caching.mode.take().is_some() {
            service.hub.tracking.stop(self.client.id);
            service.hub.clients[self.client.id].details.is_tracking = false;
            self.unlisten(service, Kind::Tracking, b"");
        }
    }

    /// CLIENT TRACKING, from ON or OFF on.
    pub(super) fn set_tracking(
        &mut self,
        service: &mut Service,
        words: &[&[u8]],
    ) -> Result<(), &'static str> {
        if words[0].eq_ignore_ascii_case(b"off") {
            self.stop_tracking(service);
            return Ok(());
        }
        if !words[0].eq_ignore_ascii_case(b"on") {
            return Err(SYNTAX);
        }
        let id = self.client.id;
        let known = service.hub.tracking.trackers.get(&id).cloned();
        let mut tracker = Tracker {
            client: id,
            target: id,
            ..known.unwrap_or_default()
        };
        let (mut mode, mut has_prefix) = (Mode::All, false);
        let mut words = words[1..].iter();
        while let Some(word) = words.next() {
            let chosen = match &word.to_ascii_lowercase()[..] {
                b"redirect" => {
                    let target = integer(words.next().ok_or(SYNTAX)?);
                    self.client.expect_here(target.unwrap_or(0))?;
                    let target = target.and_then(|it| u64::try_from(it).ok());
                    let clients = &service.hub.clients;
                    let target = target
                        .filter(|id| clients.get(*id).is_some_and(|it| !it.identity.is_sentinel));
                    tracker.target =
                        target.ok_or("ERR The client ID you want redirect to does not exist")?;
                    continue;
                }
                b"prefix" => {
                    tracker.prefixes.push(words.next().ok_or(SYNTAX)?.to_vec());
                    has_prefix = true;
                    continue;
                }
                // The log doesn't say which client wrote, so its own writes invalidate too.
                b"noloop" => continue,
                b"bcast" => Mode::Broadcast,
                b"optin" => Mode::OptIn,
                b"optout" => Mode::OptOut,
                _ => return Err(SYNTAX),
            };
            if mode != Mode::All && mode != chosen {
                return Err("ERR BCAST, OPTIN and OPTOUT exclude each other");
            }
            mode = chosen;
        }
        if has_prefix && mode != Mode::Broadcast {
            return Err("ERR PREFIX option requires BCAST mode to be enabled");
        }
        // As in Redis, OPTIN and OPTOUT may be added or left out.
        let may_switch =
            |modes: [Mode; 2]| modes.contains(&Mode::All) && !modes.contains(&Mode::Broadcast);
        if (self.caching.mode).is_some_and(|known| known != mode && !may_switch([known, mode])) {
            return Err("ERR You can't switch the mode before disabling tracking for this client");
        }
        if tracker
            .prefixes
            .iter()
            .map(|prefix| prefix.len() + 24)
            .sum::<usize>()
            > PREFIX_BYTES
        {
            return Err("ERR the prefixes are longer than 16384 bytes");
        }
        if mode == Mode::Broadcast && tracker.prefixes.is_empty() {
            tracker.prefixes.push(Vec::new());
        }
        service.hub.tracking.start(id, tracker);
        service.hub.clients[self.client.id].details.is_tracking = true;
        self.caching.mode = Some(mode);
        self.listen(service, Kind::Tracking, b"");
        Ok(())
    }

    /// CLIENT CACHING.
    pub(super) fn set_caching(&mut self, word: &[u8]) -> Result<(), &'static str> {
        match (&word.to_ascii_lowercase()[..], self.caching.mode) {
            (b"yes", Some(Mode::OptIn)) | (b"no", Some(Mode::OptOut)) => {
                self.caching.is_flipped = true;
                Ok(())
            }
            (b"yes", Some(_)) => {
                Err("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
            }
            (b"no", Some(_)) => {
                Err("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
            }
            (_, Some(_)) => Err(SYNTAX),
            (_, None) => Err(
                "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
            ),
        }
    }

    fn tracker(&self, service: &Service) -> Option<Tracker> {
        service.hub.tracking.trackers.get(&self.client.id).cloned()
    }

    /// The client that gets the invalidations: 0 for this one, -1 without tracking.
    pub(super) fn redirection(&self, service: &Service) -> i64 {
        match self.tracker(service).map(|tracker| tracker.target) {
            None => -1,
            Some(target) if target == self.client.id => 0,
            Some(target) => target.cast_signed(),
        }
    }

    pub(super) fn describe_tracking(&mut self, service: &Service) {
        let flags: &[&str] = match self.caching.mode {
            None => &["off"],
            Some(Mode::All) => &["on"],
            Some(Mode::OptIn) => &["on", "optin"],
            Some(Mode::OptOut) => &["on", "optout"],
            Some(Mode::Broadcast) => &["on", "bcast"],
        };
        self.say_all([Answer::Map(3), Answer::Bulk(b"flags")]);
        self.say_texts(flags.iter());
        let redirection = Answer::Integer(self.redirection(service));
        self.say_all([
            Answer::Bulk(b"redirect"),
            redirection,
            Answer::Bulk(b"prefixes"),
        ]);
        let prefixes = self.tracker(service).unwrap_or_default().prefixes;
        self.say_array(prefixes.len());
        self.say_all(prefixes.iter().map(|prefix| Answer::Bulk(prefix)));
    }
}
