//! The front on Linux: TCP connections and one UDP socket behind an epoll, which the replica's own
//! epoll watches.

mod addresses;
mod defrag;
mod groups;
mod handshakes;
mod sockets;

pub use defrag::resident_bytes;

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use electrode_driver::Local;
use electrode_store::cluster::ProblemKind;
use electrode_vr::Time;
use rustix::event::epoll::EventFlags;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::group::Front;
use crate::net::tls::Tls;
use crate::service::{Metric, Settings};
use electrode_redis_machine::Machine;
use electrode_redis_machine::time_slice::TimeSlice;
use sockets::Sockets;

pub use addresses::Addresses;

/// Most connections that wait to be accepted. The kernel may allow fewer.
const BACKLOG: i32 = 4096;

/// The file descriptors of a session with another group, and for how many later groups some are kept.
const FILES_OF_GROUP: usize = 8;
const SPARE_GROUPS: usize = 32;

/// The front can't start.
#[derive(Debug, thiserror::Error)]
#[error("{address}: {error}")]
pub struct StartError {
    address: SocketAddr,
    /// Whether it is the address of the Sentinel port.
    pub is_sentinel: bool,
    error: io::Error,
}

/// A front with its sockets.
#[derive(Debug)]
pub struct Server {
    addresses: Option<Addresses>,
    tls: Option<Arc<Tls>>,
    front: Front,
    sockets: Sockets,
    defragmenter: defrag::Defragmenter,
}

impl Server {
    /// Listens at the addresses, if there are some. `replica` is this replica's own, for its family. With a certificate, all
    /// connections are encrypted.
    ///
    /// # Errors
    /// The address can't be had.
    pub fn start(
        addresses: Option<Addresses>,
        replica: SocketAddr,
        mut settings: Settings,
        tls: Option<Tls>,
        machine: Machine,
    ) -> Result<Server, StartError> {
        let failed = |error| StartError {
            address: addresses.as_ref().map_or(replica, |it| it.data),
            is_sentinel: false,
            error,
        };
        let (mut listeners, mut bound) = ([None, None], addresses.clone());
        settings.has_port = bound.is_some();
        let mut handshakes = handshakes::AT_ONCE;
        if let Some(bound) = &mut bound {
            listeners[0] = Some(listen(&mut bound.data, false)?);
            listeners[1] = (bound.sentinel.as_mut().map(|it| listen(it, true))).transpose()?;
            settings.port = bound.data.port();
            settings.ports = Some(bound.ports(replica.ip()));
            settings.has_one_host = bound.has_one_host();
            handshakes += allow_files(
                &mut settings.connections,
                listeners.iter().flatten().count(),
                settings
                    .cluster
                    .as_ref()
                    .map_or(0, |it| it.others.len() + SPARE_GROUPS),
            );
        }
        machine.time_slice().set_clock(TimeSlice::real_time);
        let entropy = [0_u8, 1, 2].map(|number| RandomState::new().hash_one(number));
        let tls = tls.map(Arc::new);
        let mut sockets =
            Sockets::new(listeners, tls.as_ref(), handshakes, replica).map_err(failed)?;
        if let Some(file) = settings
            .config_file
            .clone()
            .filter(|_| settings.cluster.is_some())
        {
            let added = groups::Sessions::start(file, settings.shard_of_file.clone())
                .and_then(|it| sockets.add_groups(it));
            added.map_err(failed)?;
        }
        Ok(Server {
            addresses: bound,
            sockets,
            tls,
            front: Front::new(settings, machine, entropy),
            defragmenter: Default::default(),
        })
    }

    /// The addresses, with the ports that the kernel chose where 0 was asked for.
    #[must_use]
    pub fn addresses(&self) -> Option<&Addresses> {
        self.addresses.as_ref()
    }

    /// The metrics of the store and the ports: a name after `electrode_`, its help, and its value.
    #[must_use]
    pub fn metrics(&self) -> Vec<Metric> {
        let mut metrics = self.front.service().metrics();
        if self.front.service().is_in_cluster {
            let help =
                "1 at a primary that disagrees with another group about the owner of a slot.";
            let conflict =
                self.cluster_problem().map(ProblemKind::of) == Some(ProblemKind::Conflict);
            metrics.push(("cluster_conflict", help, conflict.into()));
        }
        if self.addresses.is_some() {
            let help = "When the certificate in use expires, in seconds since 1970; 0 without TLS.";
            let expiry = self.tls.as_ref().map_or(0, |tls| tls.expiry());
            metrics.push(("redis_certificate_expiry_seconds", help, expiry));
        }
        metrics
    }

    /// Its descriptor is readable.
    pub fn on_readable(&mut self) {
        self.sockets.wait();
        self.front.on_readable();
    }

    /// Adds later connections to the replica's epoll, each with its number plus `base`.
    pub fn share_epoll(&mut self, epoll: OwnedFd, base: u64) {
        self.sockets.share_epoll(epoll, base);
    }

    /// Takes the event of such a connection.
    pub fn on_client(&mut self, id: u64, flags: EventFlags) {
        self.sockets.on_changed(id, flags);
        self.front.on_readable();
    }

    /// As [`Front::drain`].
    pub fn drain(&mut self) -> bool {
        self.front.drain(&mut self.sockets)
    }

    /// As [`Front::has_users`].
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.front.has_users()
    }

    /// As [`Front::cluster_difference`].
    #[must_use]
    pub fn cluster_difference(&self) -> Option<&str> {
        self.front.cluster_difference()
    }

    /// As [`Front::shard_count`].
    #[must_use]
    pub fn shard_count(&self) -> Option<u16> {
        self.front.shard_count()
    }

    /// As [`Front::cluster_problem`].
    #[must_use]
    pub fn cluster_problem(&self) -> Option<&str> {
        self.front.cluster_problem()
    }

    /// As [`Front::reload`].
    pub fn reload(&mut self) {
        self.front.reload();
    }
}

impl AsFd for Server {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.sockets.as_fd()
    }
}

impl electrode_driver::Front for Server {
    fn poll(&mut self, mut replica: Local<'_>) {
        self.front.poll(&mut replica, &mut self.sockets);
        self.defragmenter
            .poll(&self.front.service().machine, replica.clock);
    }

    fn deadline(&self) -> Option<Time> {
        Time::earliest(&[self.front.deadline(), self.defragmenter.deadline()])
    }

    fn follows_log(&self) -> bool {
        self.front.follows_log()
    }

    fn awaits_backups(&self) -> bool {
        self.front.awaits_backups()
    }
}

/// Port 0 in the address is replaced by the one that the kernel chose.
fn listen(address: &mut SocketAddr, is_sentinel: bool) -> Result<TcpListener, StartError> {
    let bind = || {
        let listener = TcpListener::bind(*address)?;
        rustix::net::listen(&listener, BACKLOG)?;
        listener.set_nonblocking(true)?;
        Ok((listener.local_addr()?, listener))
    };
    let (bound, listener) = bind().map_err(|error| StartError {
        address: *address,
        is_sentinel,
        error,
    })?;
    *address = bound;
    Ok(listener)
}

/// Each connection takes a file descriptor, and many systems allow 1024 unless a process asks for
/// more. Clients must never take those that the replica needs, so they may get fewer. Returns how many
/// more each listener may use for TLS handshakes, so that all clients can reconnect at once.
fn allow_files(connections: &mut usize, listeners: usize, groups: usize) -> usize {
    // For the replica, for handshakes, and for connections that are about to be refused.
    let others = (128
        + groups * FILES_OF_GROUP
        + listeners * (handshakes::AT_ONCE * 2 + sockets::ACCEPTED)) as u64;
    let limit = getrlimit(Resource::Nofile);
    let wanted = *connections as u64 + others;
    let useful = wanted + (listeners * *connections) as u64;
    let allowed = limit.maximum.map_or(useful, |maximum| maximum.min(useful));
    if limit.current.is_some_and(|current| current < allowed) {
        let raised = Rlimit {
            current: Some(allowed),
            ..limit
        };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            tracing::warn!("the limit of open files can't be raised to {allowed}: {error}");
        }
    }
    let files = getrlimit(Resource::Nofile)
        .current
        .map_or(useful, |files| files.min(useful));
    if files < wanted {
        *connections = usize::try_from(files.saturating_sub(others))
            .unwrap_or(0)
            .max(16);
        tracing::warn!(
            "the limit of {files} open files allows {connections} Redis clients: raise it to {wanted}"
        );
    }
    usize::try_from(files.saturating_sub(wanted)).unwrap_or(0) / listeners
}
