//! The front on Linux: TCP connections and one UDP socket behind an epoll, which the replica's own
//! epoll watches.

mod handshakes;
mod sockets;

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd};

use electrode_driver::Local;
use electrode_vr::Time;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::group::Front;
use crate::net::tls::Tls;
use crate::service::Settings;
use electrode_redis_machine::Machine;
use sockets::Sockets;

/// Most connections that wait to be accepted. The kernel may allow fewer.
const BACKLOG: i32 = 4096;

/// The front can't start.
#[derive(Debug, thiserror::Error)]
#[error("{address}: {error}")]
pub struct StartError {
    address: SocketAddr,
    error: io::Error,
}

/// A front with its sockets.
#[derive(Debug)]
pub struct Server {
    address: Option<SocketAddr>,
    front: Front,
    sockets: Sockets,
}

impl Server {
    /// Listens at an address, if there is one. `replica` is this replica's own, for its family. With a certificate, all
    /// connections are encrypted.
    ///
    /// # Errors
    /// The address can't be had.
    pub fn start(
        address: Option<SocketAddr>,
        replica: SocketAddr,
        mut settings: Settings,
        tls: Option<Tls>,
        machine: Machine,
    ) -> Result<Server, StartError> {
        let failed = |error| StartError {
            address: address.unwrap_or(replica),
            error,
        };
        let listener = address.map(listen).transpose().map_err(failed)?;
        let address = listener.as_ref().map(TcpListener::local_addr);
        let address = address.transpose().map_err(failed)?;
        settings.has_port = address.is_some();
        if let Some(address) = address {
            settings.port = address.port();
            allow_files(&mut settings.connections);
        }
        let entropy = [0_u8, 1, 2].map(|number| RandomState::new().hash_one(number));
        Ok(Server {
            address,
            sockets: Sockets::new(listener, tls, replica).map_err(failed)?,
            front: Front::new(settings, machine, entropy),
        })
    }

    /// The address, with the port that the kernel chose if 0 was asked for.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Its descriptor is readable.
    pub fn on_readable(&mut self) {
        self.sockets.wait();
        self.front.on_readable();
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
    }

    fn deadline(&self) -> Option<Time> {
        self.front.deadline()
    }

    fn follows_log(&self) -> bool {
        self.front.follows_log()
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    rustix::net::listen(&listener, BACKLOG)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Each connection takes a file descriptor, and many systems allow 1024 unless a process asks for
/// more. Clients must never take those that the replica needs, so they may get fewer.
fn allow_files(connections: &mut usize) {
    /// For the replica, for handshakes, and for connections that are about to be refused.
    const OTHERS: u64 = 128 + handshakes::AT_ONCE as u64 * 2 + sockets::ACCEPTED as u64;
    let limit = getrlimit(Resource::Nofile);
    let wanted = *connections as u64 + OTHERS;
    let allowed = limit.maximum.map_or(wanted, |maximum| maximum.min(wanted));
    if limit.current.is_some_and(|current| current < allowed) {
        let raised = Rlimit {
            current: Some(allowed),
            ..limit
        };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            tracing::warn!("the limit of open files can't be raised to {allowed}: {error}");
        }
    }
    if let Some(files) = getrlimit(Resource::Nofile)
        .current
        .filter(|files| *files < wanted)
    {
        *connections = usize::try_from(files.saturating_sub(OTHERS))
            .unwrap_or(0)
            .max(16);
        tracing::warn!(
            "the limit of {files} open files allows {connections} Redis clients: raise it to {wanted}"
        );
    }
}
