//! One level-triggered epoll; the timeout is an argument of the wait, so that no timer needs a
//! system call of its own.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::time::Timespec;

use crate::calls::counted;
use crate::clock::MS;

/// A source that can be readable.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub(crate) enum Source {
    /// The UDP socket.
    Socket = 1,
    /// The kernel's ring buffer.
    Ring = 2,
    /// Interfaces, routes, neighbours and IPsec policies.
    Netlink = 4,
    /// The executor was woken.
    Background = 8,
    /// SIGTERM or SIGINT.
    Signal = 16,
    /// A [`crate::Stop`] handle.
    Stop = 32,
    /// The log on disk.
    Disk = 64,
    /// The promise.
    Promise = 128,
    /// The fast path is attached, or has failed to load.
    Loaded = 256,
    /// The front's connections.
    Front = 512,
    /// The streams between replicas.
    Streams = 1024,
}

/// The sources that are readable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ready(u64);

impl Ready {
    pub(crate) fn has(self, source: Source) -> bool {
        self.0 & source as u64 != 0
    }
}

/// The epoll.
pub(crate) struct Reactor {
    epoll: OwnedFd,
    events: Vec<Event>,
}

impl Reactor {
    /// Watches these sources. They have to stay open as long as the reactor.
    pub(crate) fn watching(sources: &[(BorrowedFd<'_>, Source)]) -> io::Result<Reactor> {
        let reactor = Reactor {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            events: Vec::with_capacity(16),
        };
        reactor.watch(sources)?;
        Ok(reactor)
    }

    /// Watches these sources too, until they are closed.
    pub(crate) fn watch(&self, sources: &[(BorrowedFd<'_>, Source)]) -> io::Result<()> {
        for (fd, source) in sources {
            let data = EventData::new_u64(*source as u64);
            epoll::add(&self.epoll, fd, data, EventFlags::IN)?;
        }
        Ok(())
    }

    /// Waits at most `nanoseconds` (`None`: for ever) and returns the readable sources.
    pub(crate) fn wait(&mut self, nanoseconds: Option<u64>) -> io::Result<Ready> {
        let timeout = nanoseconds.map(|nanoseconds| Timespec {
            tv_sec: i64::try_from(nanoseconds / 1_000_000_000).unwrap_or(i64::MAX),
            tv_nsec: (nanoseconds % 1_000_000_000).try_into().unwrap_or(0),
        });
        // An epoll's own timeout is in whole milliseconds, rounded up, on kernels before 5.11.
        if nanoseconds.is_some_and(|it| (1..MS).contains(&it)) {
            let mut any = [PollFd::new(&self.epoll, PollFlags::IN)];
            match counted(|| poll(&mut any, timeout.as_ref())) {
                Ok(0) | Err(Errno::INTR) => return Ok(Ready::default()),
                Ok(_) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        self.events.clear();
        let spare = rustix::buffer::spare_capacity(&mut self.events);
        match counted(|| epoll::wait(&self.epoll, spare, timeout.as_ref())) {
            Ok(_) => {}
            Err(Errno::INTR) => return Ok(Ready::default()),
            Err(errno) => return Err(errno.into()),
        }
        Ok(Ready(
            self.events
                .iter()
                .fold(0, |ready, event| ready | event.data.u64()),
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn names_what_is_readable_until_it_is_drained() {
        let stop = crate::Stop::new().unwrap();
        let mut reactor = Reactor::watching(&[(stop.as_fd(), Source::Stop)]).unwrap();
        assert_eq!(reactor.wait(Some(0)).unwrap(), Ready::default());
        stop.stop();
        for _ in 0..2 {
            let ready = reactor.wait(None).unwrap();
            assert!(ready.has(Source::Stop) && !ready.has(Source::Socket));
        }
    }

    #[test]
    fn sleeps_as_long_as_asked() {
        let started = Instant::now();
        let mut reactor = Reactor::watching(&[]).unwrap();
        reactor.wait(Some(20_000_000)).unwrap();
        assert!(started.elapsed() >= Duration::from_millis(19));
    }
}
