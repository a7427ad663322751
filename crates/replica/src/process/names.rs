//! Finds the addresses with which a replica starts (docs/reference/network.md, "Names and addresses").
//!
//! A name that doesn't resolve is a replica that is down. Its address comes from a member list: the
//! replica's own, or that of a replica that runs. Without any list the replica waits for the name,
//! since replicas in the first epoch compare their addresses.

use std::cell::LazyCell;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use electrode_client::{GroupKey, Membership};
use electrode_config::{Config, ResolveError, Resolver};
use electrode_driver::NOWHERE;
use electrode_vr::{Durability, Epoch, ReplicaId, Status};
use nix::sys::signal::Signal;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::coming::Coming;
use super::first_addresses;
use crate::clock;
use crate::error::RunError;
use crate::inspect::{member_list, promises};
use crate::own_address::{choose_address, is_assigned, listed_at};
use crate::signals::Signals;
use crate::stop::Stop;
use crate::stop::Told;
use crate::supervisor::Supervisor;

/// The pause between two attempts.
const PAUSE: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 250_000_000,
};

/// How long the other replicas get to send their member list. They may all be down.
const LIST_TIMEOUT: Duration = Duration::from_millis(300);

/// The search for the addresses with which a replica starts.
#[derive(Clone, Debug)]
pub struct AddressSearch {
    /// The group.
    pub config: Config,
    /// The replica's index, which the configuration must have.
    pub own: ReplicaId,
    /// Its state directory, which needn't exist.
    pub state_dir: PathBuf,
    /// The key for requests to the other replicas.
    pub key: GroupKey,
}

/// The result of one attempt.
#[derive(Debug)]
pub enum Attempt {
    /// The address of each replica. This replica's own is the one to bind.
    Found(Vec<SocketAddr>),
    /// The replica can't start before more of these names resolve.
    Missing(Vec<ResolveError>),
}

impl AddressSearch {
    /// Resolves the names once. This may block for some seconds.
    ///
    /// # Errors
    /// The addresses can't be those of one group, or this machine has none that the others reach.
    pub fn attempt(&self) -> Result<Attempt, RunError> {
        let resolver = Resolver::new(&self.config)?;
        let Some(mut addresses) = self.completed(&resolver) else {
            return Ok(Attempt::Missing(resolver.failures().to_vec()));
        };
        for failure in resolver.failures() {
            tracing::warn!("{failure}; using the address in the member list");
        }
        let own = self.own.index();
        if addresses[own] != NOWHERE {
            let host = &self.config.replicas[own].host;
            addresses[own] = choose_address(host, self.own, &addresses, &self.state_dir, self.key)?;
        }
        Ok(Attempt::Found(addresses))
    }

    /// Repeats [`AddressSearch::attempt`] until it finds the addresses. `None`: the replica was stopped
    /// first, by `stop`, or with `handles_signals` by SIGTERM or SIGINT.
    ///
    /// # Errors
    /// As [`AddressSearch::attempt`].
    pub fn wait(
        &self,
        stop: Option<&Stop>,
        handles_signals: bool,
    ) -> Result<Option<Vec<SocketAddr>>, RunError> {
        let signals = handles_signals.then(|| Signals::take(false)).transpose();
        let mut signals = signals.map_err(RunError::system("handling signals"))?;
        let began = clock::now();
        let mut supervisor = Supervisor::from_environment(began, (Durability::Memory, 1), None);
        let mut coming = Coming::begin(began);
        let status = if promises(&self.state_dir).is_some() {
            Status::Recovering
        } else {
            Status::Starting
        };
        let mut logged = Vec::new();
        loop {
            let missing = match self.attempt()? {
                Attempt::Found(addresses) => return Ok(Some(addresses)),
                Attempt::Missing(missing) => missing,
            };
            for failure in missing.iter().filter(|failure| !logged.contains(*failure)) {
                tracing::warn!(
                    "{failure}; waiting for that name. Add it to DNS or /etc/hosts, or correct that line and restart"
                );
            }
            let now = clock::now();
            supervisor.status(now, &format!("waiting for a name: {}", missing[0]));
            supervisor.feed(now);
            coming.tell(now, status, false, &mut supervisor);
            logged = missing;
            if is_stopped_in_pause(stop, signals.as_mut()) {
                tracing::info!("shutting down");
                return Ok(None);
            }
        }
    }

    /// The addresses, if they suffice for a start.
    fn completed(&self, resolver: &Resolver) -> Option<Vec<SocketAddr>> {
        let mut addresses = resolver.addresses();
        let unresolved = resolver.unresolved();
        if unresolved.is_empty() {
            return Some(addresses);
        }
        let own = self.own.index();
        if let Some(epoch) = member_list(&self.state_dir) {
            // The list defines the members, so only the address to bind is needed.
            if unresolved.contains(&own) {
                addresses[own] = listed_at(&epoch, self.own).filter(is_assigned)?;
            }
            return Some(addresses);
        }
        let earlier = first_addresses::read(&self.state_dir, &self.config, &addresses);
        let earlier = earlier.filter(|_| promises(&self.state_dir).is_some());
        let group = LazyCell::new(|| self.list_of_others(resolver));
        // No member is left out: a smaller first epoch would have a smaller quorum.
        for index in unresolved {
            addresses[index] = match &earlier {
                Some(earlier) => earlier[index],
                None => listed_at(group.as_ref()?, ReplicaId(index.try_into().ok()?))?,
            };
            if index == own && !is_assigned(&addresses[own]) {
                return None;
            }
        }
        Some(addresses)
    }

    /// The member list of the other replicas, if one of them runs.
    fn list_of_others(&self, resolver: &Resolver) -> Option<Epoch> {
        let mut others = resolver.addresses();
        others.remove(self.own.index());
        let mut group = Membership::new(&others, self.key).ok()?;
        group.members(LIST_TIMEOUT).ok()
    }
}

/// Sleeps for [`PAUSE`], or until the replica is to stop.
fn is_stopped_in_pause(stop: Option<&Stop>, signals: Option<&mut Signals>) -> bool {
    let of_signals = signals.iter().map(|signals| signals.descriptor());
    let mut watched: Vec<PollFd<'_>> = of_signals
        .chain(stop.map(Stop::as_fd))
        .map(|descriptor| PollFd::from_borrowed_fd(descriptor, PollFlags::IN))
        .collect();
    // An interrupted call only shortens the pause.
    let _ = poll(&mut watched, Some(&PAUSE));
    let received = signals.map(Signals::received).unwrap_or_default();
    let told = stop.and_then(Stop::told);
    received.iter().any(|signal| *signal != Signal::SIGHUP)
        || told.is_some_and(|told| told != Told::Reload)
}
