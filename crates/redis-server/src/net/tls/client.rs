//! The client's side of TLS, for a connection to another server.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::{TlsError, authorities, certificates, private_key, provider, read};

/// Verifies servers, and may have a certificate of its own.
#[derive(Clone, Debug)]
pub struct TlsClient(Arc<ClientConfig>);

impl TlsClient {
    /// Reads files in PEM format: the authorities that sign servers' certificates, and this client's
    /// certificate with its key. Without the first, the system's authorities apply.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn load(servers: Option<&Path>, own: Option<&Path>) -> Result<TlsClient, TlsError> {
        let mut roots = servers.map_or_else(|| Ok(RootCertStore::empty()), authorities)?;
        if servers.is_none() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions")
            .with_root_certificates(roots);
        let Some(file) = own else {
            return Ok(TlsClient(Arc::new(builder.with_no_client_auth())));
        };
        let text = read(file)?;
        builder
            .with_client_auth_cert(certificates(file, &text)?, private_key(file, &text)?)
            .map(|config| TlsClient(Arc::new(config)))
            .map_err(|error| TlsError::Refused(file.to_owned(), error.to_string()))
    }

    /// Completes the handshake with the server of this name or address.
    ///
    /// # Errors
    /// The connection fails, or the server's certificate is refused.
    pub fn connect(
        &self,
        host: &str,
        mut socket: TcpStream,
    ) -> io::Result<impl Read + Write + Send + use<>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut connection =
            ClientConnection::new(Arc::clone(&self.0), name).map_err(io::Error::other)?;
        connection.complete_io(&mut socket)?;
        Ok(StreamOwned::new(connection, socket))
    }
}
