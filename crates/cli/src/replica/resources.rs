//! The memory and the free ports that a machine has for further shards. Shard 0 reports them, so `electrode cluster` can
//! refuse a shard that wouldn't start. A thread reads the kernel's lists of sockets: a trial bind could get in a real one's way.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use electrode::without_signals;
use electrode_config::recorded_shards;
use electrode_replica::{ClusterReport, available_memory};

use super::{Replica, shards};

/// The pause between two readings.
const INTERVAL: Duration = Duration::from_secs(1);

/// The state of a listening socket in /proc/net/tcp.
const LISTEN: &str = "0A";

/// What the shards of a machine need.
pub(super) struct Needs {
    /// Shard 0's TCP ports, other than that of its `replica` line. Shard K adds K to each.
    listeners: Vec<SocketAddr>,
    /// The machine's state directory, which records how many shards run.
    machine: PathBuf,
    /// The number of shards that run until there is such a record, and the most that can.
    shards: Range<u16>,
}

#[derive(Clone, Copy, Debug)]
struct Reading {
    memory: Option<u64>,
    /// The first further shard with a port that is in use, and that port.
    blocked: Option<(u16, u16)>,
}

/// The latest reading. Dropping it ends the thread.
pub(super) struct Resources(Arc<Mutex<Reading>>);

impl Needs {
    /// `None` unless these are the arguments of shard 0.
    pub(super) fn of(arguments: &Replica, shards: Range<u16>) -> Option<Needs> {
        let listeners = [arguments.resp, arguments.resp_sentinel, arguments.http];
        (arguments.shard == Some(0)).then(|| Needs {
            listeners: listeners.into_iter().flatten().collect(),
            machine: shards::machine_of(arguments),
            shards,
        })
    }

    /// Starts the thread, for the replica at this address.
    pub(super) fn watch(mut self, replica: SocketAddr) -> anyhow::Result<Resources> {
        self.listeners.push(replica);
        self.listeners.retain(|address| address.port() != 0);
        let latest = Arc::new(Mutex::new(self.read(replica)));
        let shared = Arc::downgrade(&latest);
        let run = move || {
            loop {
                thread::sleep(INTERVAL);
                let (reading, Some(latest)) = (self.read(replica), shared.upgrade()) else {
                    return;
                };
                *latest.lock().unwrap_or_else(PoisonError::into_inner) = reading;
            }
        };
        without_signals(|| thread::Builder::new().name("resources".into()).spawn(run))??;
        Ok(Resources(latest))
    }

    fn read(&self, replica: SocketAddr) -> Reading {
        let further = recorded_shards(&self.machine).unwrap_or(self.shards.start)..self.shards.end;
        let taken = |protocol, own: &[SocketAddr]| {
            let sockets = bound_sockets(protocol).into_iter();
            let clashes = sockets.flat_map(|other| {
                let clash = move |own: &SocketAddr| Some((shard_at(*own, other)?, other.port()));
                own.iter().filter_map(clash).collect::<Vec<_>>()
            });
            clashes.filter(|(shard, _)| further.contains(shard)).min()
        };
        let blocked = [taken("tcp", &self.listeners), taken("udp", &[replica])];
        Reading {
            memory: available_memory(),
            blocked: blocked.into_iter().flatten().min(),
        }
    }
}

impl Resources {
    pub(super) fn report(&self, report: &mut ClusterReport) {
        let reading = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        report.machine_memory = reading.memory;
        (report.blocked_shard, report.blocked_port) = reading.blocked.unzip();
    }
}

/// The shard that can't bind its port because of the socket `other`, if shard 0 binds `first`.
fn shard_at(first: SocketAddr, other: SocketAddr) -> Option<u16> {
    let covers = |wide: IpAddr, narrow: IpAddr| {
        wide == narrow || wide.is_unspecified() && (wide.is_ipv6() || narrow.is_ipv4())
    };
    let [own, foreign] = [first, other].map(|address| address.ip().to_canonical());
    let shard = other.port().checked_sub(first.port())?;
    (covers(own, foreign) || covers(foreign, own)).then_some(shard)
}

/// The local addresses of all UDP sockets, or of the listening TCP sockets. The kernel lists those before the connections.
fn bound_sockets(protocol: &str) -> Vec<SocketAddr> {
    let files = ["", "6"].map(|family| File::open(format!("/proc/self/net/{protocol}{family}")));
    let sockets = files.into_iter().flatten().flat_map(|file| {
        let rows = BufReader::new(file).lines().skip(1);
        rows.map_while(io::Result::ok).map_while(|row| {
            let mut columns = row.split_whitespace();
            let (local, state) = (columns.nth(1)?, columns.nth(1)?);
            parse_address(local).filter(|_| protocol == "udp" || state == LISTEN)
        })
    });
    sockets.collect()
}

/// An address as /proc/net has it: words of 32 bits in the machine's byte order, and the port.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for word in words.as_bytes().chunks(8) {
        let word = u32::from_str_radix(str::from_utf8(word).ok()?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(four) => IpAddr::from(four),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn the_kernel_s_lists_have_the_bound_sockets() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        // The kernel may skip a row of a list that changes while it is read.
        let is_listed =
            |protocol, address| (0..100).any(|_| bound_sockets(protocol).contains(&address));
        assert!(is_listed("tcp", tcp.local_addr().unwrap()));
        assert!(is_listed("udp", udp.local_addr().unwrap()));
    }

    #[test]
    fn a_port_clashes_at_the_same_address_or_at_a_wildcard() {
        for (first, other, shard) in [
            ("10.0.0.1:9100", "10.0.0.1:9103", Some(3)),
            ("10.0.0.1:9100", "10.0.0.2:9103", None),
            ("10.0.0.1:9100", "10.0.0.1:9099", None),
            ("10.0.0.1:9100", "[::]:9101", Some(1)),
            ("10.0.0.1:9100", "[::ffff:10.0.0.1]:9101", Some(1)),
            ("0.0.0.0:9100", "127.0.0.1:9102", Some(2)),
            ("0.0.0.0:9100", "[::1]:9102", None),
        ] {
            let found = shard_at(first.parse().unwrap(), other.parse().unwrap());
            assert_eq!(found, shard, "{first} {other}");
        }
    }
}
