//! A group of etcd under the same load, for comparison, if etcd is installed. Its data is in memory
//! (`/dev/shm`), and its settings are its defaults.
//! Clients use its own protocol, gRPC.

use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::Result;
use electrode_lab::Host;
use electrode_load::Load;

use crate::grpc::{Channel, with_length};
use crate::measured::{DEADLINE, until_started};
use crate::network::Link;
use crate::peers::Peers;

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;

/// How long a client waits for an answer before it asks another member.
const PATIENCE: Duration = Duration::from_secs(5);

/// Its members.
pub(crate) struct Etcd(Peers);

impl Etcd {
    /// Starts a group of three. `None` if etcd isn't installed.
    pub(crate) fn start() -> Result<Option<Etcd>> {
        let url = |host: &Host, port: u16| format!("http://{}:{port}", host.ipv4());
        let members = Peers::start("etcd", (Link::Lan, CLIENT_PORT), &|index, hosts, data| {
            let member = |host: &Host| format!("{}={}", host.name(), url(host, PEER_PORT));
            let cluster: Vec<String> = hosts.iter().map(member).collect();
            let host = &hosts[index];
            let (clients, peers) = (url(host, CLIENT_PORT), url(host, PEER_PORT));
            let mut command = host.command("etcd");
            command
                .args(["--name", host.name()])
                .arg("--data-dir")
                .arg(data.path().join(host.name()))
                .args(["--listen-client-urls", &clients])
                .args(["--advertise-client-urls", &clients])
                .args(["--listen-peer-urls", &peers])
                .args(["--initial-advertise-peer-urls", &peers])
                .args(["--initial-cluster", &cluster.join(",")]);
            command
        })?;
        let Some(etcd) = members.map(Etcd) else {
            return Ok(None);
        };
        let mut client = etcd.connect(0);
        until_started("etcd", || client.try_put())?;
        Ok(Some(etcd))
    }

    /// Starts so many clients, with values of 64 bytes.
    pub(crate) fn load(&self, clients: usize) -> Result<Load> {
        let mut load = Load::default();
        for number in 0..clients {
            let mut client = self.connect(number);
            load.add(Box::new(move || client.put()))?;
        }
        Ok(load)
    }

    /// A client that puts a value under a key of its own.
    fn connect(&self, number: usize) -> Client {
        let key = with_length(format!("key-{number:05}").as_bytes());
        // A PutRequest has the key as its field 1, and the value as its field 2.
        let body = [vec![0x0a], key, vec![0x12], with_length(&[7; 64])].concat();
        Client {
            host: self.0.client.clone(),
            addresses: self.0.addresses.clone(),
            at: number % self.0.addresses.len(),
            connection: None,
            body,
        }
    }
}

/// One client, on a connection that it keeps.
struct Client {
    host: Host,
    addresses: Vec<SocketAddr>,
    at: usize,
    connection: Option<Channel>,
    body: Vec<u8>,
}

impl Client {
    /// Puts its value, at another member if one doesn't answer. Putting it twice does no harm.
    fn put(&mut self) -> Result<()> {
        let give_up = Instant::now() + DEADLINE;
        while let Err(error) = self.try_put() {
            if Instant::now() > give_up {
                return Err(error);
            }
        }
        Ok(())
    }

    /// After a failure the next attempt goes to another member.
    fn try_put(&mut self) -> Result<()> {
        self.call().inspect_err(|_| {
            self.connection = None;
            self.at = (self.at + 1) % self.addresses.len();
        })
    }

    fn call(&mut self) -> Result<()> {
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
