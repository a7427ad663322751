//! The front on TCP: a task for each connection, on smol's global executor, whose thread is never
//! the replica's.

use std::cell::RefCell;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use electrode_apps::watch::Watcher;
use electrode_client::{Client, ConnectError};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use smol::channel::Receiver;
use smol::{Async, Timer};

use crate::call::Kind;
use crate::connection::{Connection, Step};
use crate::group::Group;
use crate::service::{Service, Settings};
use crate::stream::Stream;
use crate::tls::Tls;

/// Most bytes that are read at a time.
const READ_BYTES: usize = 16 << 10;

/// With more unsent bytes a connection gets no further answers. Clients that write long pipelines
/// before they read rely on some room.
const UNSENT_BYTES: usize = 1 << 20;

/// How long a client with so many unsent bytes may take none of them.
const PATIENCE: Duration = Duration::from_secs(60);

/// The front can't start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The address can't be had.
    #[error("{address}: {error}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The kernel's error.
        error: io::Error,
    },
    /// There is no client for the group.
    #[error(transparent)]
    Client(#[from] ConnectError),
}

/// A running front. Dropping it takes no new connections; those that are open stay.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    service: Arc<Service>,
    _accepts: smol::Task<()>,
}

impl Server {
    /// Listens at an address, and passes commands to the group that these options name. With a
    /// certificate, all connections are encrypted.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(
        address: SocketAddr,
        settings: Settings,
        tls: Option<Tls>,
        group: electrode_client::Options,
    ) -> Result<Server, StartError> {
        let listen = |error| StartError::Listen { address, error };
        let listener = TcpListener::bind(address).map_err(listen)?;
        let address = listener.local_addr().map_err(listen)?;
        let listener = Async::new(listener).map_err(listen)?;
        allow_files(settings.connections);
        let service = Service::new(settings, address.port());
        let group = Group::new(Client::connect(group)?, service.hub.clone(), seed());
        let hub = service.hub.clone();
        smol::spawn(async move { hub.work().await }).detach();
        Ok(Server {
            address,
            service: service.clone(),
            _accepts: smol::spawn(accept(listener, service, tls, group)),
        })
    }

    /// The watcher for this replica's store: it passes messages on, and wakes clients that wait for
    /// keys.
    #[must_use]
    pub fn watcher(&self) -> Arc<dyn Watcher> {
        self.service.watcher()
    }

    /// The address, with the port that the kernel chose if 0 was asked for.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn accept(
    listener: Async<TcpListener>,
    service: Arc<Service>,
    tls: Option<Tls>,
    group: Arc<Group>,
) {
    loop {
        let accepted = listener.accept().await;
        let accepted = accepted.and_then(|(stream, peer)| {
            let local = stream.get_ref().local_addr()?;
            stream.get_ref().set_nodelay(true)?;
            let tls = tls.as_ref().map(Tls::accept).transpose()?;
            Ok((stream, tls, peer, local))
        });
        match accepted {
            Ok((stream, tls, peer, local)) => match service.connect(peer, local) {
                Some(connection) => {
                    let stream = Stream::new(stream, tls);
                    smol::spawn(serve(stream, connection, group.clone())).detach();
                }
                // If the kernel doesn't take these few bytes at once, the client hears nothing.
                None => drop(
                    stream
                        .get_ref()
                        .write(b"-ERR max number of clients reached\r\n"),
                ),
            },
            Err(error) => {
                tracing::warn!("a client can't connect: {error}");
                // Such errors last, for example for want of file descriptors.
                Timer::after(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve(mut stream: Stream, mut connection: Connection, group: Arc<Group>) {
    if let Err(error) = exchange(&mut stream, &mut connection, &group).await {
        tracing::debug!("a client's connection ended: {error}");
    }
}

/// Serves until either side closes. While the group is asked, nothing is read: TCP makes a client
/// wait that writes more.
async fn exchange(
    stream: &mut Stream,
    connection: &mut Connection,
    group: &Arc<Group>,
) -> io::Result<()> {
    stream.greet().await?;
    let mut unsent = Unsent::default();
    loop {
        let step = connection.advance();
        unsent.bytes.append(connection.output());
        match step {
            Step::Ask(request) => {
                unsent.write(stream)?;
                let outcome = match &request.kind {
                    Kind::Script(script) => group.run(Arc::clone(script)).await,
                    _ => group.ask(request).await,
                };
                connection.on_outcome(&outcome);
            }
            Step::Flush => {
                unsent.make_room(stream, UNSENT_BYTES).await?;
                // Others get their turn, too.
                smol::future::yield_now().await;
            }
            Step::Wait(pause) => {
                unsent.write(stream)?;
                let time = async {
                    Timer::after(pause).await;
                };
                smol::future::or(time, rung(connection.bell())).await;
                if stream.has_closed()? {
                    return Ok(());
                }
                connection.on_waited();
            }
            Step::Receive => {
                unsent.make_room(stream, UNSENT_BYTES).await?;
                if !receive(stream, connection, &mut unsent).await? {
                    return Ok(());
                }
            }
            Step::Close => {
                unsent.make_room(stream, 0).await?;
                stream.close();
                return Ok(());
            }
        }
    }
}

/// Waits until the connection's bell rings; for ever if it has none.
async fn rung(bell: Option<Receiver<()>>) {
    match bell {
        // The connection has the sender, so the channel is open.
        Some(bell) => drop(bell.recv().await),
        None => smol::future::pending().await,
    }
}

/// Waits for input or for the bell, and sends meanwhile what is still unsent. False: the client has
/// closed.
async fn receive(
    stream: &mut Stream,
    connection: &mut Connection,
    unsent: &mut Unsent,
) -> io::Result<bool> {
    // A client that waited for its answer has hardly sent more since it got it.
    let mut may_have_input = !stream.is_drained();
    loop {
        if may_have_input {
            match read(stream, connection) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
        }
        may_have_input = true;
        let sends = !unsent.write(stream)?;
        let until = connection.arrives_until();
        let ready = async {
            match sends {
                true => smol::future::or(stream.readable(), stream.writable()).await,
                false => stream.readable().await,
            }
            .map(|()| false)
        };
        let bell = async {
            rung(connection.bell()).await;
            Ok(true)
        };
        let too_slow = async {
            match until {
                Some(until) => Timer::at(until).await,
                None => smol::future::pending().await,
            };
            Err(io::ErrorKind::TimedOut.into())
        };
        if smol::future::or(smol::future::or(ready, bell), too_slow).await? {
            // A bell that rings all the time must not keep the client from being heard.
            stream.expect_input();
            return Ok(true);
        }
    }
}

/// The buffer is the thread's, so that an idle connection has none.
fn read(stream: &mut Stream, connection: &mut Connection) -> io::Result<bool> {
    thread_local! {
        static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
    }
    BUFFER.with_borrow_mut(|buffer| {
        let length = stream.read(buffer)?;
        connection.receive(&buffer[..length]);
        Ok(length > 0)
    })
}

/// Bytes that the kernel hasn't taken yet.
#[derive(Debug, Default)]
struct Unsent {
    bytes: Vec<u8>,
    /// So many of them were sent.
    sent: usize,
}

impl Unsent {
    /// Sends what the kernel takes without waiting. False: some bytes are left.
    fn write(&mut self, stream: &mut Stream) -> io::Result<bool> {
        while self.sent < self.bytes.len() {
            match stream.write(&self.bytes[self.sent..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => self.sent += sent,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if self.sent > self.bytes.len() / 2 {
                        self.bytes.drain(..self.sent);
                        self.sent = 0;
                    }
                    return Ok(false);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        // A slow or idle client keeps no buffer.
        (self.bytes, self.sent) = (Vec::new(), 0);
        stream.flush()
    }

    /// Sends, and waits until fewer bytes than this are left; 0: none.
    async fn make_room(&mut self, stream: &mut Stream, most: usize) -> io::Result<()> {
        while !self.write(stream)? && self.bytes.len() - self.sent >= most {
            let too_slow = async {
                Timer::after(PATIENCE).await;
                Err(io::ErrorKind::TimedOut.into())
            };
            smol::future::or(stream.writable(), too_slow).await?;
        }
        Ok(())
    }
}

/// Each connection takes a file descriptor, and many systems allow 1024 unless a process asks for
/// more.
fn allow_files(connections: usize) {
    let limit = getrlimit(Resource::Nofile);
    // The replica needs some, too.
    let wanted = connections as u64 + 512;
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
}

/// A number that differs from start to start.
fn seed() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(std::process::id())
}
