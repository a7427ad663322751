//! The latency of a mixed load on skewed keys, in an open loop: commands arrive at random times whatever the replies
//! do, and each latency counts from the time when its command was due.

use std::collections::VecDeque;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use electrode_vr::SplitMix64;
use rustix::buffer::spare_capacity;
use rustix::event::epoll;

use super::servers::{self, MANY_KEYS, Servers, Setup, command, key};
use super::zones::NEAR;
use crate::Options;
use crate::measured::DEADLINE;
use crate::table::{Cell, Table};

const CONNECTIONS: usize = 50;

/// A connection, and for each reply that it waits for when its command was due, if that reply ends one.
struct Client {
    stream: TcpStream,
    input: Vec<u8>,
    waiting: VecDeque<Option<Instant>>,
}

struct Clients {
    all: Vec<Client>,
    epoll: OwnedFd,
    random: SplitMix64,
    /// Whether a WAIT follows each write.
    waits: bool,
    latencies: Vec<Duration>,
}

/// The length of the reply at the start of these bytes, if it is whole.
fn reply_length(bytes: &[u8]) -> Result<Option<usize>> {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return Ok(None);
    };
    let length = match &bytes[..end] {
        [b'+' | b':', ..] | b"$-1\r" => end + 1,
        [b'$', digits @ .., b'\r'] => end + 3 + str::from_utf8(digits)?.parse::<usize>()?,
        line => bail!("the reply is {}", line.escape_ascii()),
    };
    Ok((length <= bytes.len()).then_some(length))
}

impl Clients {
    fn new(servers: &Servers) -> Result<Clients> {
        let (epoll, mut all) = (epoll::create(epoll::CreateFlags::CLOEXEC)?, Vec::new());
        for number in 0..CONNECTIONS as u64 {
            let stream = servers.open_primary()?;
            epoll::add(
                &epoll,
                &stream,
                epoll::EventData::new_u64(number),
                epoll::EventFlags::IN,
            )?;
            let (input, waiting) = Default::default();
            all.push(Client {
                stream,
                input,
                waiting,
            });
        }
        let (random, waits, latencies) = (SplitMix64(1), servers.setup == Setup::Peer, Vec::new());
        Ok(Clients {
            all,
            epoll,
            random,
            waits,
            latencies,
        })
    }

    /// A number from 0 up to 1.
    fn uniform(&mut self) -> f64 {
        (self.random.next() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// A key's share of the commands falls as its rank rises (Zipf's law).
    fn send(&mut self, client: usize, due: Instant) -> Result<()> {
        let key = key(
            (MANY_KEYS as f64).powf(self.uniform()) as usize - 1,
            MANY_KEYS,
        );
        let set = |bytes: usize| command(&["SET", &key, &"v".repeat(bytes), "EX", "3600"]);
        let (mut bytes, writes) = match self.random.next() % 1000 {
            0..600 => (command(&["GET", &key]), false),
            600..825 => (set(64), true),
            825..847 => (set(1 << 10), true),
            847..850 => (set(16 << 10), true),
            850..925 => (command(&["INCR", &format!("count:{key}")]), true),
            _ => (command(&["ZINCRBY", "top", "1", &key]), true),
        };
        let client = &mut self.all[client];
        if writes && self.waits {
            bytes += &command(&["WAIT", "1", "0"]);
            client.waiting.push_back(None);
        }
        client.waiting.push_back(Some(due));
        Ok(client.stream.write_all(bytes.as_bytes())?)
    }

    /// Takes the replies that come within this time.
    fn receive(&mut self, timeout: Duration, buffer: &mut [u8]) -> Result<()> {
        let mut events = Vec::with_capacity(CONNECTIONS);
        epoll::wait(
            &self.epoll,
            spare_capacity(&mut events),
            Some(&timeout.try_into()?),
        )?;
        for event in events {
            let client = &mut self.all[event.data.u64() as usize];
            let length = client.stream.read(buffer)?;
            ensure!(length > 0, "the server has closed");
            client.input.extend(&buffer[..length]);
            while let Some(length) = reply_length(&client.input)? {
                client.input.drain(..length);
                let due = client
                    .waiting
                    .pop_front()
                    .context("a reply has no command")?;
                self.latencies.extend(due.map(|due| due.elapsed()));
            }
        }
        Ok(())
    }

    /// Sends so many commands a second, or without a rate one at a time on each connection. Returns the latencies, sorted.
    fn run(&mut self, rate: Option<f64>, length: Duration) -> Result<Vec<Duration>> {
        let (begun, mut buffer) = (Instant::now(), vec![0; 1 << 16]);
        let (mut due, end) = (begun, begun + length);
        while due < end || self.all.iter().any(|client| !client.waiting.is_empty()) {
            ensure!(
                Instant::now() < end + DEADLINE,
                "replies are missing after {DEADLINE:?}"
            );
            let is_idle = |clients: &Clients, at: usize| clients.all[at].waiting.is_empty();
            while due < end && due <= Instant::now() {
                // As in a pool, an idle connection is preferred.
                let any = self.random.next() as usize % CONNECTIONS;
                let idle = (any..CONNECTIONS)
                    .chain(0..any)
                    .find(|at| is_idle(self, *at));
                let Some(client) = idle.or(rate.map(|_| any)) else {
                    break;
                };
                self.send(client, due)?;
                due = match rate {
                    Some(rate) => {
                        due + Duration::from_secs_f64(-(1.0 - self.uniform()).ln() / rate)
                    }
                    None => Instant::now(),
                };
            }
            let next = rate
                .filter(|_| due < end)
                .map(|_| due.saturating_duration_since(Instant::now()));
            self.receive(next.unwrap_or(Duration::from_millis(100)), &mut buffer)?;
        }
        self.latencies.sort_unstable();
        Ok(std::mem::take(&mut self.latencies))
    }
}

/// Both sides in turn, at half of the lower of their peak rates.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (length, version) = (
        options.seconds(60),
        format!("The peer is {}.", servers::peer_version()),
    );
    let ours = Servers::ours_on(NEAR, options, Setup::OursWithLeases)?.filled(MANY_KEYS)?;
    let peer = Servers::peer_on(NEAR, Setup::Peer)?
        .context(version.clone())?
        .filled(MANY_KEYS)?;
    let (mut sides, short) = (Vec::new(), length.min(Duration::from_secs(3)));
    for (name, servers) in [("Electrode", &ours), ("peer", &peer)] {
        let mut clients = Clients::new(servers)?;
        let peak = clients.run(None, short)?.len() as f64 / short.as_secs_f64();
        sides.push((name, clients, peak));
    }
    let (rate, mut rows) = (sides[0].2.min(sides[1].2) / 2.0, Vec::new());
    for (name, mut clients, peak) in sides {
        let latencies = clients.run(Some(rate), length)?;
        ensure!(!latencies.is_empty(), "{name} has answered nothing");
        let quantile = |permille: usize| latencies[(latencies.len() - 1) * permille / 1000];
        let figures = [500, 990, 999, 1000]
            .map(|permille| Cell::Number(quantile(permille).as_secs_f64() * 1e3, 2));
        rows.push(
            [Cell::text(name), Cell::whole(peak)]
                .into_iter()
                .chain(figures)
                .collect(),
        );
    }
    Ok(Table {
        setting: format!(
            "over 1 ms, with read leases; the peer with WAIT behind each write; {MANY_KEYS} skewed keys; {rate:.0} commands a second \
             on {CONNECTIONS} connections for {} s",
            length.as_secs()
        ),
        columns: vec![
            "side",
            "peak per second",
            "p50, ms",
            "p99, ms",
            "p99.9, ms",
            "longest, ms",
        ],
        rows,
        notes: vec![version],
    })
}
