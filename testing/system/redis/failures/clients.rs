//! Clients that add numbers to a set of their own, and report those that were acknowledged.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use electrode_lab::Child;
use redis::sentinel::{Sentinel, SentinelNodeConnectionInfo};
use redis::{Connection, RedisConnectionInfo, RedisResult};

use super::SERVED;
use super::servers::{DATA_PORT, Kind, PASSWORD, SENTINEL_PORT, Servers};
use crate::redis::programs::{installed, program, source};

const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    RedisPy,
    DebianRedisPy,
    Ioredis,
    NodeRedis,
    Glide,
    RedisRb,
    GoRedis,
    Phpredis,
    RedisRs,
    /// With redis-rs behind it.
    Haproxy,
}

/// The numbers, and when each was acknowledged.
type Acknowledged = Mutex<Vec<(u64, Instant)>>;

/// A running client. Dropping it ends it.
pub(super) struct Writer {
    acknowledged: Arc<Acknowledged>,
    errors: PathBuf,
    _process: Option<Child>,
}

impl Client {
    pub(super) const ALL: [Client; 9] = [
        Client::RedisPy,
        Client::Ioredis,
        Client::NodeRedis,
        Client::Glide,
        Client::RedisRb,
        Client::GoRedis,
        Client::Phpredis,
        Client::RedisRs,
        Client::Haproxy,
    ];

    pub(super) const WITH_TLS: [Client; 4] = [
        Client::RedisPy,
        Client::Ioredis,
        Client::NodeRedis,
        Client::Glide,
    ];

    /// Each program gets its key and the hosts. `CA` names the certificate to trust, if there is TLS.
    fn program(self, servers: &Servers) -> Option<Command> {
        let mut command = match self {
            Client::RedisPy | Client::Glide => program("clients/writer.py"),
            Client::DebianRedisPy => {
                let mut python = Command::new("/usr/bin/python3");
                python.arg(source("clients/writer.py"));
                python
            }
            Client::Ioredis | Client::NodeRedis => program("clients/writer.js"),
            Client::RedisRb => program("clients/writer.rb"),
            Client::Phpredis => program("clients/writer.php"),
            Client::GoRedis => Command::new(installed().join("go-writer")),
            Client::RedisRs => return None,
            Client::Haproxy => {
                let mut haproxy = Command::new("haproxy");
                haproxy
                    .arg("-db")
                    .arg("-f")
                    .arg(source("clients/haproxy.cfg"));
                haproxy.envs(["A", "B", "C", "D"].into_iter().zip(servers.names()));
                return Some(haproxy);
            }
        };
        // Only a client that can't discover a new member is told of the spare host.
        let hosts = if self == Client::Glide { 4 } else { 3 };
        command
            .arg(format!("{self:?}"))
            .args(&servers.names()[..hosts]);
        if servers.kind == Kind::OursWithTls {
            command.env("CA", servers.file("ca.pem"));
        }
        Some(command)
    }

    pub(super) fn start(self, servers: &Servers) -> Writer {
        let (acknowledged, errors) = (
            Arc::<Acknowledged>::default(),
            servers.file(&format!("{self:?}.log")),
        );
        let process = self.program(servers).map(|program| {
            let mut command = servers.command(&program);
            command
                .stdout(Stdio::piped())
                .stderr(fs::File::create(&errors).unwrap());
            let mut process = servers.group.client.spawn(command).unwrap();
            let (lines, list) = (
                BufReader::new(process.take_stdout().unwrap()).lines(),
                Arc::clone(&acknowledged),
            );
            thread::spawn(move || {
                let numbers = lines
                    .map_while(Result::ok)
                    .filter_map(|line| line.parse().ok());
                numbers.for_each(|number| list.lock().unwrap().push((number, Instant::now())));
            });
            process
        });
        if matches!(self, Client::RedisRs | Client::Haproxy) {
            let (host, hosts, list) = (
                servers.group.client.clone(),
                servers.names(),
                Arc::downgrade(&acknowledged),
            );
            thread::spawn(move || {
                host.enter().unwrap();
                drop(host);
                self.write(hosts[..3].to_vec(), &list);
            });
        }
        Writer {
            acknowledged,
            errors,
            _process: process,
        }
    }

    /// Writes by redis-rs, until the list is gone.
    fn write(self, mut hosts: Vec<String>, list: &Weak<Acknowledged>) {
        let mut connection = None;
        for number in (0..).take_while(|_| list.strong_count() > 0) {
            connection = connection.or_else(|| match self {
                Client::Haproxy => connect(
                    &redis::Client::open(format!("redis://:{PASSWORD}@127.0.0.1:{DATA_PORT}"))
                        .unwrap(),
                )
                .ok(),
                _ => connect(&master(&mut hosts)?).ok(),
            });
            let mut add = redis::cmd("SADD");
            add.arg(format!("{self:?}")).arg(number);
            connection = connection.and_then(|mut it| add.exec(&mut it).ok().map(|()| it));
            if let Some(list) = list.upgrade().filter(|_| connection.is_some()) {
                list.lock().unwrap().push((number, Instant::now()));
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

fn connect(client: &redis::Client) -> RedisResult<Connection> {
    let connection = client.get_connection_with_timeout(TIMEOUT)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    Ok(connection)
}

/// The blocking lookup of redis-rs has no timeout. One that hangs is abandoned, and the next starts elsewhere.
fn master(hosts: &mut [String]) -> Option<redis::Client> {
    let urls = hosts
        .iter()
        .map(|host| format!("redis://{host}:{SENTINEL_PORT}"));
    let (mut sentinel, (sender, receiver)) = (Sentinel::build(urls.collect()).unwrap(), channel());
    let login = RedisConnectionInfo::default().set_password(PASSWORD);
    let node = SentinelNodeConnectionInfo::default().set_redis_connection_info(login);
    thread::spawn(move || {
        sender
            .send(sentinel.master_for("mymaster", Some(&node)).ok())
            .is_ok()
    });
    let found = receiver.recv_timeout(TIMEOUT / 2);
    found.inspect_err(|_| hosts.rotate_left(1)).ok()?
}

impl Writer {
    pub(super) fn acknowledged(&self) -> Vec<(u64, Instant)> {
        self.acknowledged.lock().unwrap().clone()
    }

    /// Whether it gets enough acknowledgements after `since`, if one waits so long.
    pub(super) fn is_served_after(&self, since: Instant, wait: Duration) -> bool {
        let end = Instant::now() + wait;
        loop {
            let is_served = self.acknowledged().iter().filter(|it| it.1 > since).count() >= SERVED;
            if is_served || Instant::now() > end {
                return is_served;
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// The last lines of its standard error.
    pub(super) fn errors(&self) -> String {
        let text = fs::read_to_string(&self.errors).unwrap_or_default();
        text.lines()
            .skip(text.lines().count().saturating_sub(6))
            .collect::<Vec<_>>()
            .join("\n")
    }
}
