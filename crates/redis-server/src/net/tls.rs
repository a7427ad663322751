//! How clients' connections are encrypted: the server's certificate and its key, from a file that is
//! read again when it changes.

mod client;

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use electrode_config::text;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection};

use super::certificate;
pub use client::TlsClient;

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
}

impl Tls {
    /// Reads a file in PEM format: the certificate, those of its issuers, and its private key. If there
    /// is a second one, clients need certificates that an authority in it has signed.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn load(file: PathBuf, clients: Option<PathBuf>) -> Result<Tls, TlsError> {
        let times = times(&file, clients.as_deref());
        let (config, expiry) = config(&file, clients.as_deref())?;
        Ok(Tls {
            file,
            clients,
            loaded: Mutex::new(Loaded { config, times }),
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
            match config(&self.file, self.clients.as_deref()) {
                Ok((config, expiry)) => {
                    self.expiry.store(expiry, Ordering::Relaxed);
                    loaded.config = config;
                    tracing::info!("reloaded the certificate in {}", self.file.display());
                }
                Err(error) => tracing::error!("the previous certificate stays in use: {error}"),
            }
        }
        let config = Arc::clone(&loaded.config);
        drop(loaded);
        let mut connection = ServerConnection::new(config).map_err(io::Error::other)?;
        connection.set_buffer_limit(Some(BUFFER));
        Ok(Session(Box::new(connection)))
    }
}

fn times(file: &Path, clients: Option<&Path>) -> [Option<Stamp>; 2] {
    let files = [Some(file), clients].map(|file| file?.metadata().ok());
    files.map(|file| file.map(|it| (it.ino(), it.ctime(), it.ctime_nsec())))
}

/// The configuration, and when its certificate expires.
fn config(file: &Path, clients: Option<&Path>) -> Result<(Arc<ServerConfig>, u64), TlsError> {
    let refused = |error: String| TlsError::Refused(file.to_owned(), error);
    let text = read(file)?;
    let chain = certificates(file, &text)?;
    let expiry = certificate::expiry(&chain[0]).unwrap_or(0);
    let key = private_key(file, &text)?;
    let provider = Arc::new(provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| refused(error.to_string()))?;
    let builder = match clients {
        None => builder.with_no_client_auth(),
        Some(file) => {
            let refused = |error: String| TlsError::Refused(file.to_owned(), error);
            let roots = authorities(file)?;
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            let verifier = verifier
                .build()
                .map_err(|error| refused(error.to_string()))?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    match builder.with_single_cert(chain, key) {
        Ok(config) => Ok((Arc::new(config), expiry)),
        Err(rustls::Error::InconsistentKeys(_)) => Err(refused(
            "the private key doesn't match the certificate".to_owned(),
        )),
        Err(error) => Err(refused(error.to_string())),
    }
}

fn private_key(file: &Path, text: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(text).map_err(|error| match error {
        rustls::pki_types::pem::Error::NoItemsFound => TlsError::NoKey(file.to_owned()),
        error => TlsError::Refused(file.to_owned(), error.to_string()),
    })
}

fn authorities(file: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file, &read(file)?)? {
        let added = roots.add(certificate);
        added.map_err(|error| TlsError::Refused(file.to_owned(), error.to_string()))?;
    }
    Ok(roots)
}

fn read(file: &Path) -> Result<Vec<u8>, TlsError> {
    let bytes = text::read_bytes(file, text::MAX_BYTES);
    let bytes = bytes.map_err(|error| TlsError::Read(file.to_owned(), error))?;
    // A certificate that was copied out of YAML is indented.
    let text = text::normalize(&bytes);
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    Ok(lines.collect::<Vec<_>>().join(&b'\n'))
}

fn certificates(file: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let all = all.map_err(|error| TlsError::Refused(file.to_owned(), error.to_string()))?;
    match all.is_empty() {
        true => Err(TlsError::NoCertificate(file.to_owned())),
        false => Ok(all),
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
pub(crate) struct Session(Box<ServerConnection>);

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
        Ok(false)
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
