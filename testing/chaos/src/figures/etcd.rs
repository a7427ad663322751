//! A group of etcd under the same load, for comparison, if etcd is installed. Its data is in memory
//! (`/dev/shm`), and its settings are its defaults.
//! Clients use its own protocol, gRPC.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use electrode_lab::{Child, Host, Lab};
use tempfile::TempDir;

use super::grpc::{Channel, with_length};
use super::measured::REPLICAS;

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// The file system for its data.
const MEMORY: &str = "/dev/shm";

/// The longest time for a group to start.
const STARTS: Duration = Duration::from_secs(60);

/// How long a client waits for an answer before it asks another member.
const PATIENCE: Duration = Duration::from_secs(5);

/// The counter of elections that a member has seen.
const ELECTIONS: &str = "etcd_server_leader_changes_seen_total ";

/// Its processes. Dropping this kills them, and then removes their data.
pub(super) struct Etcd {
    members: Vec<Child>,
    addresses: Vec<SocketAddr>,
    pub(super) client: Host,
    _data: TempDir,
    _lab: Arc<Lab>,
}

impl Etcd {
    /// Starts a group of three. `None` if etcd isn't installed.
    pub(super) fn start() -> Result<Option<Etcd>> {
        let found = Command::new("etcd")
            .arg("--version")
            .stdout(Stdio::null())
            .status();
        if !found.is_ok_and(|status| status.success()) {
            return Ok(None);
        }
        let lab = Arc::new(Lab::new("etcd").context("making network namespaces")?);
        let hosts: Vec<Host> = (0..REPLICAS)
            .map(|index| lab.host(&format!("e{index}")))
            .collect::<Result<_, _>>()?;
        let client = lab.host("client")?;
        let data = TempDir::new_in(MEMORY).with_context(|| format!("a directory in {MEMORY}"))?;
        let url = |host: &Host, port: u16| format!("http://{}:{port}", host.ipv4());
        let cluster: Vec<String> = (0..)
            .zip(&hosts)
            .map(|(index, host)| format!("e{index}={}", url(host, PEER_PORT)))
            .collect();
        let mut members = Vec::new();
        for (index, host) in hosts.iter().enumerate() {
            let (clients, peers) = (url(host, CLIENT_PORT), url(host, PEER_PORT));
            let mut command = host.command("etcd");
            command
                .args(["--name", &format!("e{index}")])
                .arg("--data-dir")
                .arg(data.path().join(format!("e{index}")))
                .args(["--listen-client-urls", &clients])
                .args(["--advertise-client-urls", &clients])
                .args(["--listen-peer-urls", &peers])
                .args(["--initial-advertise-peer-urls", &peers])
                .args(["--initial-cluster", &cluster.join(",")])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            members.push(host.spawn(command)?);
        }
        let etcd = Etcd {
            members,
            addresses: hosts
                .iter()
                .map(|host| SocketAddr::new(host.ip(), CLIENT_PORT))
                .collect(),
            client,
            _data: data,
            _lab: lab,
        };
        etcd.wait()?;
        Ok(Some(etcd))
    }

    /// Waits until it answers a put.
    fn wait(&self) -> Result<()> {
        let give_up = Instant::now() + STARTS;
        let mut client = self.connect(0)?;
        while let Err(error) = client.try_put() {
            if Instant::now() > give_up {
                return Err(error.context("etcd doesn't start"));
            }
            client.ask_another();
            thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// A client that puts a value under a key of its own.
    pub(super) fn connect(&self, number: usize) -> Result<Client> {
        let host = self.client.clone();
        let key = with_length(format!("key-{number:05}").as_bytes());
        // A PutRequest has the key as its field 1, and the value as its field 2.
        let body = [vec![0x0a], key, vec![0x12], with_length(&[7; 64])].concat();
        Ok(Client {
            host,
            addresses: self.addresses.clone(),
            at: number % self.addresses.len(),
            connection: None,
            body,
        })
    }

    /// Elections since its start, as the member says that saw most of them.
    pub(super) fn elections(&self) -> Result<u64> {
        let mut most = None;
        for address in &self.addresses {
            let Ok(text) = self.client.in_namespace(|| get(*address, "/metrics"))? else {
                continue;
            };
            let counted = text.lines().find_map(|line| line.strip_prefix(ELECTIONS));
            most = most.max(counted.and_then(|count| count.parse().ok()));
        }
        most.context("no member of etcd tells its elections")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for member in &mut self.members {
            // It may have ended by itself.
            let _ = member.kill();
        }
    }
}

/// One client, on a connection that it keeps.
pub(super) struct Client {
    host: Host,
    addresses: Vec<SocketAddr>,
    at: usize,
    connection: Option<Channel>,
    body: Vec<u8>,
}

impl Client {
    /// Puts its value, at another member if one doesn't answer. Putting it twice does no harm.
    pub(super) fn put(&mut self, deadline: Duration) -> Result<()> {
        let give_up = Instant::now() + deadline;
        while let Err(error) = self.try_put() {
            if Instant::now() > give_up {
                return Err(error);
            }
            self.ask_another();
        }
        Ok(())
    }

    fn ask_another(&mut self) {
        self.connection = None;
        self.at = (self.at + 1) % self.addresses.len();
    }

    fn try_put(&mut self) -> Result<()> {
        let address = self.addresses[self.at];
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => {
                let stream = self.host.in_namespace(|| connect(address))??;
                self.connection
                    .insert(Channel::new(stream, "/etcdserverpb.KV/Put"))
            }
        };
        connection.call(&self.body)
    }
}

fn connect(address: SocketAddr) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// A page with its head, on a connection that is closed behind it.
fn get(address: SocketAddr, path: &str) -> Result<String> {
    let mut connection = connect(address)?;
    // A server of HTTP/1.0 sends no chunks.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    connection.write_all(request.as_bytes())?;
    let mut text = String::new();
    connection.read_to_string(&mut text)?;
    Ok(text)
}
