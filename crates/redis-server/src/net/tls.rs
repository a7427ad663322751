//! How clients' connections are encrypted: the server's certificate and its key, from a file that is
//! read again when it changes.

mod client;
mod files;

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use rustls::server::WebPkiClientVerifier;
use rustls::{CommonState, ServerConfig, ServerConnection};

use super::certificate::Revoked;
pub use client::TlsClient;
use files::{Authorities, Identity};

/// Most bytes of a connection that wait to be encrypted or sent.
const BUFFER: usize = 64 << 10;

/// The certificate of the server, and perhaps the authority that has to have signed those of clients.
#[derive(Debug)]
pub struct Tls {
    file: PathBuf,
    clients: Option<PathBuf>,
    loaded: Mutex<Loaded>,
    /// Outside the mutex, which is held while a file is read.
    expiry: AtomicU64,
}

#[derive(Clone, Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    revoked: Arc<Revoked>,
    /// Which files it is of.
    times: [Option<Stamp>; 2],
}

/// A file's inode, and when that last changed. Unlike the time of modification, no copy keeps them.
type Stamp = (u64, i64, i64);

/// The files for TLS are no good.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file can't be read.
    #[error("{}: {}", .0.display(), .1)]
    Read(PathBuf, io::Error),
    /// A file has no certificate.
    #[error("{} has no certificate: expected PEM text with BEGIN CERTIFICATE", .0.display())]
    NoCertificate(PathBuf),
    /// A file has no private key.
    #[error("{} has no private key: put it below the certificate, as PEM text", .0.display())]
    NoKey(PathBuf),
    /// The certificate, or its key, is refused.
    #[error("{}: {}", .0.display(), .1)]
    Refused(PathBuf, String),
    /// A client has nothing by which to verify a server.
    #[error(
        "no authority is trusted: give a file with the certificate of the server's, or install the system's certificates"
    )]
    NoAuthority,
}

impl Tls {
    /// Reads a file in PEM format: the certificate, those of its issuers, and its private key. If there
    /// is a second one, clients need certificates that an authority in it has signed, and no list in it revokes.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn load(file: PathBuf, clients: Option<PathBuf>) -> Result<Tls, TlsError> {
        let (loaded, expiry) = load(&file, clients.as_deref())?;
        Ok(Tls {
            file,
            clients,
            loaded: Mutex::new(loaded),
            expiry: expiry.into(),
        })
    }

    /// When the certificate in use expires, in seconds since 1970.
    pub(crate) fn expiry(&self) -> u64 {
        self.expiry.load(Ordering::Relaxed)
    }

    /// The server's side of a new connection. If a file has changed, it is read again. A mistake
    /// in it is logged, and the certificate before it stays.
    pub(crate) fn accept(&self) -> io::Result<Session> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let times = times(&self.file, self.clients.as_deref());
        if loaded.times != times {
            loaded.times = times;
            match load(&self.file, self.clients.as_deref()) {
                Ok((new, expiry)) => {
                    self.expiry.store(expiry, Ordering::Relaxed);
                    *loaded = new;
                    tracing::info!("reloaded the certificate in {}", self.file.display());
                }
                Err(error) => tracing::error!(
                    "the previous certificate stays in use, with the previous authorities and revocation lists: {error}"
                ),
            }
        }
        let Loaded {
            config, revoked, ..
        } = loaded.clone();
        drop(loaded);
        let mut connection = ServerConnection::new(config).map_err(io::Error::other)?;
        connection.set_buffer_limit(Some(BUFFER));
        Ok(Session(Box::new(connection), revoked))
    }
}

fn times(file: &Path, clients: Option<&Path>) -> [Option<Stamp>; 2] {
    let files = [Some(file), clients].map(|file| file?.metadata().ok());
    files.map(|file| file.map(|it| (it.ino(), it.ctime(), it.ctime_nsec())))
}

/// Reads the files. Also returns when the certificate expires.
fn load(file: &Path, clients: Option<&Path>) -> Result<(Loaded, u64), TlsError> {
    let times = times(file, clients);
    let Identity { chain, key, expiry } = Identity::read(file)?;
    let provider = Arc::new(provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .expect("the provider has the default versions");
    let (builder, revoked) = match clients {
        None => (builder.with_no_client_auth(), Revoked::default()),
        Some(file) => {
            let Authorities { roots, revoked, .. } = Authorities::read(file)?;
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
            let verifier =
                verifier.map_err(|error| TlsError::Refused(file.to_owned(), error.to_string()))?;
            (builder.with_client_cert_verifier(verifier), revoked)
        }
    };
    let config = builder.with_single_cert(chain, key);
    let config = config.map_err(|error| TlsError::Refused(file.to_owned(), error.to_string()))?;
    let (config, revoked) = (Arc::new(config), Arc::new(revoked));
    Ok((
        Loaded {
            config,
            revoked,
            times,
        },
        expiry,
    ))
}

/// Fails if the handshake has shown a revoked certificate, the peer's own or an issuer's.
fn check_revoked(connection: &CommonState, revoked: &Revoked) -> io::Result<()> {
    let shown = connection.peer_certificates().unwrap_or_default();
    match shown.iter().any(|certificate| revoked.has(certificate)) {
        true => Err(io::Error::new(
            ErrorKind::InvalidData,
            "its certificate is revoked",
        )),
        false => Ok(()),
    }
}

/// A socket that notes whether a read has emptied it. That saves a system call for each command.
struct Source<'a> {
    socket: &'a TcpStream,
    is_drained: bool,
}

impl io::Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.socket.read(buffer)?;
        self.is_drained = length < buffer.len();
        Ok(length)
    }
}

/// The server's side of an encrypted connection.
#[derive(Debug)]
pub(crate) struct Session(Box<ServerConnection>, Arc<Revoked>);

impl Session {
    /// Goes on with the greeting. False: it is over, and the connection is encrypted.
    pub(crate) fn greets(&mut self, socket: &TcpStream) -> io::Result<bool> {
        self.send(socket)?;
        while self.0.is_handshaking() {
            match self.receive(&mut Source {
                socket,
                is_drained: false,
            }) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                received => received?,
            }
            self.send(socket)?;
        }
        check_revoked(&self.0, &self.1).map(|()| false)
    }

    /// Takes bytes from the client; none: it has closed. Also returns whether there may be more.
    pub(crate) fn read(
        &mut self,
        socket: &TcpStream,
        buffer: &mut [u8],
    ) -> io::Result<(usize, bool)> {
        let mut source = Source {
            socket,
            is_drained: false,
        };
        loop {
            match self.0.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.receive(&mut source)?,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok((0, false)),
                // The session wants no input while it keeps bytes, or the client's closure.
                read => return Ok((read?, !(source.is_drained && self.0.wants_read()))),
            }
        }
    }

    /// Takes what has arrived.
    fn receive(&mut self, source: &mut Source<'_>) -> io::Result<()> {
        let (socket, at_end) = (source.socket, self.0.read_tls(source)? == 0);
        if let Err(error) = self.0.process_new_packets() {
            // The client hears the reason, if the kernel takes it at once.
            let _ = self.send(socket);
            return Err(io::Error::new(ErrorKind::InvalidData, error));
        }
        match at_end && self.0.is_handshaking() {
            true => Err(ErrorKind::UnexpectedEof.into()),
            false => Ok(()),
        }
    }

    /// Encrypts some of the bytes, and returns their number.
    pub(crate) fn write(&mut self, socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        self.send(socket)?;
        let taken = self.0.writer().write(bytes)?;
        self.send(socket)?;
        match taken {
            0 => Err(ErrorKind::WouldBlock.into()),
            taken => Ok(taken),
        }
    }

    /// Sends encrypted bytes for as long as the kernel takes them.
    pub(crate) fn send(&mut self, mut socket: &TcpStream) -> io::Result<()> {
        while self.0.wants_write() {
            match self.0.write_tls(&mut socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                sent => drop(sent?),
            }
        }
        Ok(())
    }

    /// Whether there are encrypted bytes that the kernel hasn't taken.
    pub(crate) fn holds(&self) -> bool {
        self.0.wants_write()
    }

    /// Tells the client that nothing more comes.
    pub(crate) fn close(&mut self, socket: &TcpStream) {
        self.0.send_close_notify();
        let _ = self.send(socket);
    }
}

/// The ciphers, with the hybrid key exchange X25519MLKEM768.
#[cfg(feature = "post-quantum")]
fn provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

/// The ciphers. rustls deprecates ring for its lack of a post-quantum key exchange, but aws-lc takes
/// as long to build as all of Electrode.
#[cfg(not(feature = "post-quantum"))]
#[allow(deprecated)]
fn provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
