//! The client's side of TLS, for a connection to another server.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned,
};

use super::files::{Authorities, Identity, VERSION_1};
use super::{TlsError, check_revoked, provider};
use crate::net::certificate::{Certificate, Revoked};

/// Verifies servers, and may have a certificate of its own.
#[derive(Clone, Debug)]
pub struct TlsClient(Arc<ClientConfig>, Arc<Revoked>);

/// Also accepts a certificate that is itself in the file of authorities. `openssl req -x509` marks a self-signed one as an
/// authority, which rustls refuses for a server.
#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    usual: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match Certificate::parse(own) {
            Some(it) if it.is_version_1 => Err(Error::General(format!(
                "the server's certificate {VERSION_1}"
            ))),
            Some(it) if self.trusted.contains(own) => match it.expiry < now.as_secs() {
                true => Err(CertificateError::Expired.into()),
                false => {
                    verify_server_name(&own.try_into()?, name)?;
                    Ok(ServerCertVerified::assertion())
                }
            },
            parsed => {
                (self.usual.verify_server_cert(own, issuers, name, ocsp, now)).map_err(|error| {
                    match parsed.is_some_and(|it| it.subject == it.issuer) {
                    true => Error::General(
                        "the server's certificate is self-signed, and isn't among the trusted ones"
                            .into(),
                    ),
                    false => error,
                }
                })
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// The system's authorities.
fn native() -> Authorities {
    let (certificates, mut roots) = (
        rustls_native_certs::load_native_certs().certs,
        RootCertStore::empty(),
    );
    roots.add_parsable_certificates(certificates.iter().cloned());
    Authorities {
        certificates,
        roots,
        revoked: Revoked::default(),
    }
}

impl TlsClient {
    /// Reads files in PEM format: the authorities that sign servers' certificates, and this client's
    /// certificate with its key. Without the first, the system's authorities apply.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn load(servers: Option<&Path>, own: Option<&Path>) -> Result<TlsClient, TlsError> {
        let Authorities {
            certificates: trusted,
            roots,
            revoked,
        } = servers.map_or_else(|| Ok(native()), Authorities::read)?;
        let provider = Arc::new(provider());
        let usual =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
        let usual = usual.build().map_err(|_| TlsError::NoAuthority)?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier { trusted, usual }));
        let config = match own {
            None => builder.with_no_client_auth(),
            Some(file) => {
                let Identity { chain, key, .. } = Identity::read(file)?;
                let config = builder.with_client_auth_cert(chain, key);
                config.map_err(|error| TlsError::Refused(file.to_owned(), error.to_string()))?
            }
        };
        Ok(TlsClient(Arc::new(config), Arc::new(revoked)))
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
        connection
            .complete_io(&mut socket)
            .map_err(|error| match error.downcast() {
                Ok(Error::General(why)) => io::Error::other(why),
                Ok(other) => io::Error::other(other),
                Err(error) => error,
            })?;
        check_revoked(&connection, &self.1)?;
        Ok(StreamOwned::new(connection, socket))
    }
}
