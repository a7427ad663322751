//! How far behind the group this replica may be. A probe is a read index that no read waits for.
//!
//! A backup's users may be outdated, and a replica that is cut off sends no invalidations. So a backup
//! forwards writes only while probes confirm its users, and clients that cache keys are closed when
//! probes fail.

use electrode_client::RequestError;
use electrode_store::batch::ReadIndex;
use electrode_store::level;
use electrode_vr::rules::{Rule, kept};
use electrode_vr::{Time, View};

use super::Front;
use crate::request::Outcome;

/// These times are so many twentieths of a command's timeout, which is 5 s by default: between two
/// probes; for which a probe vouches; and for which AUTH, ACL and CONFIG wait for one.
const PERIOD: u64 = 4;
const VALID: u64 = 12;
const WAIT: u64 = 1;

/// The probes, each known by the time at which it was sent.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    /// The last one, and the token of the one under way.
    sent: Option<Time>,
    pub(super) token: Option<u64>,
    /// One whose index the store hasn't reached yet.
    answered: Option<(Time, ReadIndex)>,
    /// The last one whose index it has reached.
    reached: Option<Time>,
    /// The last one at which the users in effect were the group's, and the last one that found others.
    confirmed: Option<Time>,
    refuted: Option<Time>,
    /// The view in which this replica is normal, and since when.
    normal_since: Option<(View, Time)>,
    /// Whether a request has relied on that since the last probe.
    pub(super) is_relied_on: bool,
    /// The connections that wait for the present settings, and since when.
    waiting: Vec<(u64, Time)>,
    /// Since when clients cache keys.
    tracks_since: Option<Time>,
}

impl Freshness {
    fn has_old_users(&self) -> bool {
        self.refuted > self.confirmed
    }

    pub(super) fn waits_for_state(&self) -> bool {
        self.answered.is_some()
    }
}

impl Front {
    pub(super) fn span(&self, twentieths: u64) -> u64 {
        self.timeout() / 20 * twentieths
    }

    /// Notes the replica's view and role.
    pub(super) fn follow_role(&mut self) {
        let (now, view) = (self.now(), self.standing.view);
        let known = self.freshness.normal_since.filter(|it| Some(it.0) == view);
        self.freshness.normal_since = known.or(view.map(|view| (view, now)));
        // A new primary may not have executed the last changes yet.
        let is_current = self.standing.leads && self.follows_users();
        let level = view.map(|_| self.standing.level);
        self.service.level.set(level);
        (self.service.may_lag).set(level >= Some(level::SETTINGS) && !is_current);
    }

    /// Whether the users in effect can't be outdated: this is the primary, or they aren't replicated.
    fn has_own_users(&self) -> bool {
        self.service.level.get().is_some() && !self.service.may_lag.get()
    }

    /// Up to when logins were checked against the group's users.
    pub(super) fn users_confirmed(&self) -> Option<Time> {
        match self.follows_users() {
            true => Some(self.now()),
            false => self.freshness.confirmed,
        }
    }

    /// Whether the users were confirmed since this replica became normal. It then gets their changes.
    fn follows_users(&self) -> bool {
        let freshness = &self.freshness;
        let is_later = |(_, since)| freshness.confirmed >= Some(since);
        freshness.normal_since.is_some_and(is_later) && !freshness.has_old_users()
    }

    /// Whether a request that the users in effect allow may go to the log.
    pub(super) fn may_forward(&mut self) -> bool {
        if self.has_own_users() || !kept(Rule::UsersConfirmedFirst) {
            return true;
        }
        self.freshness.is_relied_on = true;
        self.has_recent_users()
    }

    fn has_recent_users(&self) -> bool {
        let is_recent = |at: Time| self.now() < at.plus(self.span(VALID));
        !self.freshness.has_old_users() && self.freshness.confirmed.is_some_and(is_recent)
    }

    /// Ends a connection's request when this replica has the settings as of now, or can't get them.
    pub(super) fn await_settings(&mut self, id: u64) {
        match self.service.may_lag.get() {
            true => self.freshness.waiting.push((id, self.now())),
            false => self.end(id, Outcome::DONE),
        }
    }

    /// When the next probe is due.
    fn next_probe(&self) -> Option<Time> {
        let freshness = &self.freshness;
        if freshness.token.is_some() {
            return None;
        }
        let is_awaited =
            (freshness.waiting.last()).is_some_and(|(_, since)| freshness.sent < Some(*since));
        let is_new =
            self.service.may_lag.get() && self.service.settings.has_port && !self.follows_users();
        let is_first = is_new || freshness.is_relied_on && !self.has_recent_users();
        let pause = match () {
            () if is_awaited => 0,
            () if is_first => self.span(WAIT),
            () if freshness.is_relied_on || freshness.tracks_since.is_some() => self.span(PERIOD),
            () => return None,
        };
        Some(freshness.sent.map_or(Time(0), |at| at.plus(pause)))
    }

    pub(super) fn send_probe(&mut self) {
        let (now, tracks) = (self.now(), self.service.hub.borrow().tracking.is_on());
        self.freshness.tracks_since = tracks.then(|| self.freshness.tracks_since.unwrap_or(now));
        if self.next_probe().is_some_and(|at| at <= now) {
            self.freshness.token = Some(self.ask_for_index(self.span(VALID)));
            (self.freshness.sent, self.freshness.is_relied_on) = (Some(now), false);
        }
    }

    /// Takes the answer to a request. False: it is not for a probe.
    pub(super) fn on_probe(&mut self, token: u64, result: &Result<Vec<u8>, RequestError>) -> bool {
        let (now, freshness) = (self.now(), &mut self.freshness);
        let (Some(_), Some(sent)) = (freshness.token.take_if(|it| *it == token), freshness.sent)
        else {
            return false;
        };
        let index = match result {
            // A primary of a release without read indexes has no users either.
            Ok(result) => ReadIndex::decode(result)
                .inspect(|index| self.clock.learn(*index, now))
                .unwrap_or_default(),
            Err(RequestError::NotRead) => ReadIndex::default(),
            Err(_) => return true,
        };
        match index.users.is_some_and(|users| users != self.own.digest) {
            true => freshness.refuted = Some(sent),
            false => freshness.confirmed = freshness.confirmed.max(Some(sent)),
        }
        // A backup that always lags a little still has to reach one.
        let is_reached = index.changes <= self.service.machine.store().changes();
        if is_reached || freshness.answered.is_none() {
            freshness.answered = Some((sent, index));
        }
        true
    }

    pub(super) fn poll_freshness(&mut self) {
        let (now, changes) = (self.now(), self.service.machine.store().changes());
        if self.has_own_users() {
            self.freshness.confirmed = Some(now);
        }
        let freshness = &mut self.freshness;
        if let Some((sent, _)) = freshness
            .answered
            .take_if(|(_, index)| index.changes <= changes)
        {
            freshness.reached = Some(sent);
            freshness.confirmed = freshness.confirmed.max(Some(sent));
            self.release_held();
        }
        if !self.freshness.waiting.is_empty() {
            let (reached, wait) = (self.freshness.reached, self.span(WAIT));
            let is_over =
                |(_, since): &mut (u64, Time)| reached >= Some(*since) || since.plus(wait) <= now;
            let over: Vec<_> = self.freshness.waiting.extract_if(.., is_over).collect();
            over.into_iter()
                .for_each(|(id, _)| self.end(id, Outcome::DONE));
        }
        if self.caches_expire().is_some_and(|at| at <= now) {
            tracing::warn!(
                "this replica doesn't follow the group, so it closes the clients that cache keys"
            );
            let hub = self.service.hub.borrow();
            hub.tracking.close_all(&hub.clients);
            self.freshness.tracks_since = Some(now);
        }
    }

    /// From when on clients may have missed an invalidation.
    fn caches_expire(&self) -> Option<Time> {
        let since = self.freshness.tracks_since?;
        let since = since.max(self.freshness.reached.unwrap_or(since));
        Some(since.plus(self.span(VALID)))
    }

    pub(super) fn freshness_deadline(&self) -> Option<Time> {
        let waits = self.freshness.waiting.first();
        let waits = waits.map(|(_, since)| since.plus(self.span(WAIT)));
        [waits, self.next_probe(), self.caches_expire()]
            .into_iter()
            .flatten()
            .min()
    }
}
