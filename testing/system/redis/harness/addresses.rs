//! How clients reach a group's Redis ports: with TLS and a login, if the set-up has them.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Deref;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use electrode_lab::{TestGroup, patience};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use crate::setup::{self, PASSWORD, RESP_PORT, USER, manual};

/// Where each replica speaks Redis's protocol. Clients know no more of the group.
#[derive(Clone, Copy)]
pub(crate) struct Addresses(pub(crate) [SocketAddr; 3], Access);

#[derive(Clone, Copy, Default)]
struct Access {
    /// The file that clients trust, if the port has TLS.
    certificate: Option<&'static str>,
    logs_in: bool,
    /// Whether programs get the balancer's address.
    is_balanced: bool,
}

impl Addresses {
    /// Those of a group with the set-up. A smaller group's hosts repeat.
    pub(crate) fn of(group: &TestGroup) -> Addresses {
        // With the feature `post-quantum` rustls has two providers. Only the first call chooses.
        #[allow(deprecated)]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let file = manual::file(group.lab.scratch(), "certificate.pem");
        let access = Access {
            certificate: setup::credential(group, "resp-tls")
                .map(|_| &*file.display().to_string().leak()),
            logs_in: setup::credential(group, "resp-users").is_some(),
            is_balanced: setup::has(setup::Part::Balancer),
        };
        let ips = [0, 1, 2].map(|index| group.hosts[index % group.size()].ip());
        Addresses(ips.map(|ip| SocketAddr::new(ip, RESP_PORT)), access)
    }

    /// The same hosts with another port. Users don't apply to the Sentinel port.
    pub(crate) fn with_port(self, port: u16) -> Addresses {
        let other = Addresses(
            self.0.map(|address| SocketAddr::new(address.ip(), port)),
            self.direct().1,
        );
        if port == setup::SENTINEL_PORT {
            other.anonymous()
        } else {
            other
        }
    }

    /// The same for clients that don't log in.
    pub(crate) fn anonymous(mut self) -> Addresses {
        self.1.logs_in = false;
        self
    }

    /// The same for programs that connect to the replicas themselves.
    pub(crate) fn direct(mut self) -> Addresses {
        self.1.is_balanced = false;
        self
    }

    /// The same for servers without TLS or users.
    pub(crate) fn plain(self) -> Addresses {
        Addresses(self.0, Access::default())
    }

    fn standard_url(self, address: SocketAddr) -> String {
        let scheme = self.1.certificate.map_or("redis", |_| "rediss");
        match self.1.logs_in {
            true => format!("{scheme}://{USER}:{PASSWORD}@{address}"),
            false => format!("{scheme}://{address}"),
        }
    }

    /// A replica's URL for `redis::Client::open`.
    pub(crate) fn url(self, index: usize) -> String {
        self.url_at(self.0[index], "")
    }

    /// The same for any address, and with an end such as `/3` or `?protocol=resp3`.
    pub(crate) fn url_at(self, address: SocketAddr, end: &str) -> String {
        // A URL can't name a certificate.
        self.standard_url(address) + end + self.1.certificate.map_or("", |_| "#insecure")
    }

    /// All of them, as programs get them for arguments. Those also need [`Addresses::trust`].
    pub(crate) fn urls(self) -> [String; 3] {
        let balancer = self
            .1
            .is_balanced
            .then(|| SocketAddr::new(self.0[0].ip(), super::balancer::PORT));
        self.0
            .map(|address| self.standard_url(balancer.unwrap_or(address)))
    }

    /// The variables with which a program trusts the group's certificate.
    pub(crate) fn trust(self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let names = ["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"].into_iter();
        names.filter_map(move |name| Some((name, self.1.certificate?)))
    }

    /// The flags of `redis-cli` for TLS and the login.
    pub(crate) fn cli_flags(self) -> Vec<&'static str> {
        let tls = self.1.certificate.map(|file| ["--tls", "--cacert", file]);
        let login =
            self.1
                .logs_in
                .then_some(["--no-auth-warning", "--user", USER, "--pass", PASSWORD]);
        tls.into_iter()
            .flatten()
            .chain(login.into_iter().flatten())
            .collect()
    }

    /// Runs `redis-cli` against a replica.
    pub(crate) fn redis_cli(self, index: usize, arguments: &[&str]) -> Output {
        let output = Command::new("redis-cli")
            .args(["-h", &self.0[index].ip().to_string()])
            .args(["-p", &self.0[index].port().to_string()])
            .args(self.cli_flags())
            .args(arguments)
            .stdin(Stdio::null())
            .output();
        output.unwrap()
    }

    /// A connection for raw bytes, after the login.
    pub(crate) fn stream(self, index: usize) -> Stream {
        let socket = TcpStream::connect(self.0[index]).unwrap();
        socket.set_read_timeout(Some(patience())).unwrap();
        socket.set_nodelay(true).unwrap();
        let tls = self.1.certificate.map(|file| {
            let mut roots = RootCertStore::empty();
            roots
                .add(CertificateDer::from_pem_file(file).unwrap())
                .unwrap();
            let provider = rustls::crypto::CryptoProvider::get_default()
                .unwrap()
                .clone();
            let config = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(roots)
                .with_no_client_auth();
            ClientConnection::new(Arc::new(config), self.0[index].ip().into()).unwrap()
        });
        let mut stream = Stream { socket, tls };
        if self.1.logs_in {
            let mut reply = [0; 5];
            stream
                .write_all(format!("AUTH {USER} {PASSWORD}\r\n").as_bytes())
                .unwrap();
            stream.read_exact(&mut reply).unwrap();
            assert_eq!(&reply, b"+OK\r\n");
        }
        stream
    }
}

/// A connection with or without TLS. It has the options of its socket.
pub(crate) struct Stream {
    socket: TcpStream,
    tls: Option<ClientConnection>,
}

impl Deref for Stream {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        &self.socket
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(tls, &mut self.socket).read(buffer),
            None => self.socket.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(tls, &mut self.socket).write(bytes),
            None => self.socket.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(tls, &mut self.socket).flush(),
            None => Ok(()),
        }
    }
}
