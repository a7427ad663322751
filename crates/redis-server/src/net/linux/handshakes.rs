//! TLS handshakes. Each takes about a millisecond, so they run on smol's thread, and the event loop gets
//! connections that are encrypted already.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{EventfdFlags, eventfd};
use smol::channel::{Receiver, Sender, bounded};
use smol::{Async, Task, Timer};

use crate::net::tls::{Session, Tls};

/// So many handshakes may be under way whatever the limit of open files is.
pub(super) const AT_ONCE: usize = 256;

/// How long a client may take until its connection is encrypted.
const TIMEOUT: Duration = Duration::from_secs(10);

type Encrypted = (TcpStream, Session);

/// Accepts connections until it is dropped.
#[derive(Debug)]
pub(super) struct Handshakes {
    done: Receiver<Encrypted>,
    /// Readable while a connection may wait.
    bell: Arc<OwnedFd>,
    _accepts: Task<()>,
}

impl Handshakes {
    /// Beyond `most` handshakes a further one ends the oldest, so idle connections lock nobody out.
    pub(super) fn start(
        listener: TcpListener,
        tls: Arc<Tls>,
        most: usize,
    ) -> io::Result<Handshakes> {
        let bell = Arc::new(eventfd(
            0,
            EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK | EventfdFlags::SEMAPHORE,
        )?);
        let (sender, done) = bounded(AT_ONCE);
        let accepts = smol::spawn(accept(
            Async::new(listener)?,
            tls,
            most,
            sender,
            Arc::clone(&bell),
        ));
        Ok(Handshakes {
            done,
            bell,
            _accepts: accepts,
        })
    }

    /// The next encrypted connection.
    pub(super) fn next(&self) -> io::Result<Encrypted> {
        rustix::io::read(&self.bell, &mut [0; 8])?;
        self.done
            .try_recv()
            .map_err(|_| ErrorKind::WouldBlock.into())
    }
}

impl AsFd for Handshakes {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.bell.as_fd()
    }
}

async fn accept(
    listener: Async<TcpListener>,
    tls: Arc<Tls>,
    most: usize,
    done: Sender<Encrypted>,
    bell: Arc<OwnedFd>,
) {
    let mut under_way: VecDeque<Task<()>> = VecDeque::new();
    loop {
        let accepted = listener.accept().await;
        let (stream, session) = match accepted.and_then(|(stream, _)| Ok((stream, tls.accept()?))) {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!("a client can't connect: {error}");
                // Such errors last, for example for want of file descriptors.
                Timer::after(Duration::from_millis(100)).await;
                continue;
            }
        };
        if under_way.len() >= most {
            under_way.retain(|task| !task.is_finished());
        }
        if under_way.len() >= most {
            // A burst of real clients gets time to finish.
            Timer::after(Duration::from_millis(5)).await;
            if under_way.iter().all(|task| !task.is_finished()) {
                under_way.pop_front();
            }
        }
        let (done, bell) = (done.clone(), Arc::clone(&bell));
        under_way.push_back(smol::spawn(async move {
            match greet(stream, session).await {
                Ok(encrypted) => {
                    if done.send(encrypted).await.is_ok() {
                        let _ = rustix::io::write(&bell, &1_u64.to_ne_bytes());
                    }
                }
                Err(error) => tracing::debug!("a client's handshake failed: {error}"),
            }
        }));
        smol::future::yield_now().await;
    }
}

async fn greet(stream: Async<TcpStream>, mut session: Session) -> io::Result<Encrypted> {
    stream.get_ref().set_nodelay(true)?;
    let too_slow = async {
        Timer::after(TIMEOUT).await;
        Err(ErrorKind::TimedOut.into())
    };
    let greeting = async {
        while session.greets(stream.get_ref())? {
            match session.holds() {
                true => stream.writable().await?,
                false => stream.readable().await?,
            }
        }
        io::Result::Ok(())
    };
    smol::future::or(greeting, too_slow).await?;
    Ok((stream.into_inner()?, session))
}
