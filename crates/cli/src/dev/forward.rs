//! The ports on 127.0.0.1, and the forwarding of their connections to replicas.

use std::io::{self, ErrorKind, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use electrode_local::Host;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::socket::{Backlog, listen};

use super::{listens_at, relay};

/// How long a connection to the group's port waits if no replica runs.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause before another attempt to accept or to connect.
const RETRY: Duration = Duration::from_millis(50);

/// Most connections to the ports of one service. Each takes two threads, and a process aborts when
/// its threads use up Linux's 65,530 memory mappings.
const CONNECTIONS: usize = 2000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Resp,
    Http,
}

/// The replicas to which connections can go.
pub(super) struct Routes {
    hosts: Vec<Host>,
    /// The replicas that are normal, with the primary first.
    normal: Mutex<Vec<usize>>,
}

impl Routes {
    pub(super) fn new(hosts: Vec<Host>) -> Routes {
        let normal = Mutex::default();
        Routes { hosts, normal }
    }

    pub(super) fn set_normal(&self, primary_first: Vec<usize>) {
        *self.normal.lock().unwrap_or_else(PoisonError::into_inner) = primary_first;
    }

    fn connect(&self, replica: usize, port: u16) -> io::Result<TcpStream> {
        let host = &self.hosts[replica];
        let stream = host.in_namespace(|| TcpStream::connect(listens_at(host, port)));
        let stream = stream.map_err(io::Error::other)??;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    fn connect_any(&self, service: Service, port: u16) -> io::Result<TcpStream> {
        let started = Instant::now();
        while started.elapsed() < TIMEOUT {
            let normal = self.normal.lock().unwrap_or_else(PoisonError::into_inner);
            let mut replicas = normal.clone();
            drop(normal);
            // The primary's page has the commit times. A backup's connections outlive the primary.
            if service == Service::Resp {
                replicas.reverse();
            }
            let mut replicas = replicas.into_iter().chain(0..self.hosts.len());
            if let Some(stream) = replicas.find_map(|replica| self.connect(replica, port).ok()) {
                return Ok(stream);
            }
            thread::sleep(RETRY);
        }
        Err(ErrorKind::TimedOut.into())
    }
}

/// The ports of one service: first the group's, then one for each replica.
pub(super) struct Ports {
    service: Service,
    listeners: Vec<(u16, Arc<TcpListener>)>,
}

impl Ports {
    /// Binds `first` and the ports after it; any free ports if that is 0.
    pub(super) fn bind(service: Service, first: u16, replicas: usize) -> Result<Ports> {
        let (name, flag) = match service {
            Service::Resp => ("Redis", "--resp-port"),
            Service::Http => ("the status page", "--http-port"),
        };
        let mut listeners = Vec::new();
        for offset in (0..).take(1 + replicas) {
            let port = if first == 0 { 0 } else { first + offset };
            let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => bail!(
                    "port {port} is in use, and {name} needs the ports {first} to {}: stop the \
                     program that has it, or give {flag} another port ({flag} 0 picks free ones)",
                    usize::from(first) + replicas
                ),
                bound => bound.with_context(|| format!("{flag}: listening on port {port}"))?,
            };
            listen(&listener, Backlog::MAXALLOWABLE).context("listening")?;
            listeners.push((listener.local_addr()?.port(), Arc::new(listener)));
        }
        Ok(Ports { service, listeners })
    }

    /// The port that leads to any running replica.
    pub(super) fn group(&self) -> u16 {
        self.listeners[0].0
    }

    /// The port that leads to one replica.
    pub(super) fn of(&self, replica: usize) -> u16 {
        self.listeners[1 + replica].0
    }

    /// Forwards connections until the process exits.
    pub(super) fn forward(&self, routes: &Arc<Routes>) -> Result<()> {
        let (service, port) = (self.service, self.group());
        // Many systems allow 1,024 open files, unless a process asks for more.
        let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, files, files).context("allowing more open files")?;
        // Each listener and each connection holds a reference.
        let (open, most) = (Arc::new(()), CONNECTIONS + self.listeners.len());
        for (at, (_, listener)) in self.listeners.iter().enumerate() {
            let open = Arc::clone(&open);
            let (listener, routes) = (Arc::clone(listener), Arc::clone(routes));
            let serve = move |client: TcpStream| {
                client.set_nodelay(true)?;
                let any = || routes.connect_any(service, port);
                match (at.checked_sub(1), service) {
                    (Some(replica), _) => splice(&client, &routes.connect(replica, port)?),
                    (None, Service::Http) => splice(&client, &any()?),
                    (None, Service::Resp) => relay::serve(&client, any),
                }
            };
            let accept = move || {
                for client in listener.incoming() {
                    let (serve, open) = (serve.clone(), Arc::clone(&open));
                    // An error ends one connection, and its client sees that.
                    let spawn = |client| match Arc::strong_count(&open) > most {
                        true => refuse(client, service),
                        false => {
                            let serve = move || {
                                let _open = open;
                                serve(client)
                            };
                            thread::Builder::new().spawn(serve).map(drop)
                        }
                    };
                    if client.and_then(spawn).is_err() {
                        thread::sleep(RETRY);
                    }
                }
            };
            let thread = thread::Builder::new().spawn(accept);
            thread.context("starting a thread")?;
        }
        Ok(())
    }
}

fn refuse(mut client: TcpStream, service: Service) -> io::Result<()> {
    client.write_all(match service {
        Service::Resp => b"-ERR max number of clients reached\r\n",
        Service::Http => b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n",
    })
}

/// Copies bytes in both directions until the replica closes its connection.
fn splice(mut client: &TcpStream, mut replica: &TcpStream) -> io::Result<()> {
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, move || {
            let _ = io::copy(&mut client, &mut replica);
            replica.shutdown(Shutdown::Write)
        })?;
        let _ = io::copy(&mut replica, &mut client);
        client.shutdown(Shutdown::Both)
    })
}
