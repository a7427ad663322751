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

/// The Redis port's connections have their numbers plus this.
pub(crate) const CLIENT: u64 = 1 << 63;

/// Most events that are taken at a time.
const EVENTS: usize = 512;

/// Thousands of ready connections may be ahead of these sources in the epoll's queue. Then they count as readable.
const URGENT: u64 =
    Source::Socket as u64 | Source::Streams as u64 | Source::Disk as u64 | Source::Netlink as u64;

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
    /// The Redis port's own epoll.
    RedisPort = 512,
    /// The streams between replicas.
    Streams = 1024,
    /// The Redis port's connections. They are edge-triggered.
    Clients = 2048,
}

/// The sources that are readable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ready(u64);

impl Ready {
    pub(crate) fn has(self, source: Source) -> bool {
        self.0 & source as u64 != 0
    }

    pub(crate) fn has_only(self, source: Source) -> bool {
        self.0 == source as u64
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
            events: Vec::with_capacity(EVENTS),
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

    /// Another descriptor of the epoll, for the Redis port's connections.
    pub(crate) fn share(&self) -> io::Result<OwnedFd> {
        self.epoll.try_clone()
    }

    /// The connections that the last wait has found. They are reported only once, so this has to follow each wait that
    /// returns [`Source::Clients`].
    pub(crate) fn take_clients(&mut self) -> impl Iterator<Item = (u64, EventFlags)> {
        let events = self.events.drain(..);
        events
            .filter_map(|Event { flags, data, .. }| Some((data.u64().checked_sub(CLIENT)?, flags)))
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
        let is_crowded = self.events.len() == self.events.capacity();
        let assumed = if is_crowded { URGENT } else { 0 };
        let sources = self.events.iter().map(|event| match event.data.u64() {
            CLIENT.. => Source::Clients as u64,
            source => source,
        });
        Ok(Ready(sources.fold(assumed, |ready, source| ready | source)))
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
    fn a_crowd_of_connections_is_reported_once_and_hides_no_datagram() {
        let mut reactor = Reactor::watching(&[]).unwrap();
        let (shared, count) = (reactor.share().unwrap(), EVENTS as u64 + 1);
        let add = |id| {
            let ready = rustix::event::eventfd(1, rustix::event::EventfdFlags::CLOEXEC).unwrap();
            let (data, flags) = (
                EventData::new_u64(CLIENT + id),
                EventFlags::IN | EventFlags::ET,
            );
            epoll::add(&shared, &ready, data, flags).unwrap();
            ready
        };
        let _connections: Vec<_> = (0..count).map(add).collect();
        assert!(reactor.wait(Some(0)).unwrap().has(Source::Socket));
        let mut ids: Vec<_> = reactor.take_clients().map(|(id, _)| id).collect();
        assert!(reactor.wait(Some(0)).unwrap().has_only(Source::Clients));
        ids.extend(reactor.take_clients().map(|(id, _)| id));
        assert!(ids.into_iter().eq(0..count));
        assert_eq!(reactor.wait(Some(0)).unwrap(), Ready::default());
    }

    #[test]
    fn sleeps_as_long_as_asked() {
        let started = Instant::now();
        let mut reactor = Reactor::watching(&[]).unwrap();
        reactor.wait(Some(20_000_000)).unwrap();
        assert!(started.elapsed() >= Duration::from_millis(19));
    }
}
