//! PEM files as authorities and OpenSSL write them. Each works, or its error names the cause.

use std::path::Path;
use std::time::{Duration, SystemTime};

use electrode_config::text;
use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::{TlsError, provider};
use crate::net::certificate::{Certificate, Revoked};

pub(super) const VERSION_1: &str = "has X.509 version 1, which isn't supported: sign it again with an extension such as subjectAltName, which gives it version 3";

struct Pem<'a> {
    file: &'a Path,
    text: String,
}

impl Pem<'_> {
    fn read(file: &Path) -> Result<Pem<'_>, TlsError> {
        let bytes = text::read_bytes(file, text::MAX_BYTES);
        let bytes = bytes.map_err(|error| TlsError::Read(file.to_owned(), error))?;
        // `cat` joins the lines of files without a last newline, and a certificate that was copied out of YAML is indented.
        let text = String::from_utf8_lossy(&text::normalize(&bytes))
            .replace("----------BEGIN ", "-----\n-----BEGIN ");
        let text = Vec::from_iter(text.lines().map(str::trim)).join("\n");
        Ok(Pem { file, text })
    }

    fn refused(&self, why: impl ToString) -> TlsError {
        TlsError::Refused(self.file.to_owned(), why.to_string())
    }

    fn all<T: PemObject>(&self) -> Result<Vec<T>, TlsError> {
        let all = T::pem_slice_iter(self.text.as_bytes()).collect::<Result<_, _>>();
        all.map_err(|error| match error {
            pem::Error::MissingSectionEnd { .. } => {
                self.refused("a block lacks its line -----END: copy the whole file again")
            }
            _ => self
                .refused("a block between -----BEGIN and -----END is damaged: copy the file again"),
        })
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let all = Some(self.all()?).filter(|all| !all.is_empty());
        all.ok_or_else(|| TlsError::NoCertificate(self.file.to_owned()))
    }
}

/// A certificate with its chain and its key.
pub(super) struct Identity {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// In seconds since 1970.
    pub(super) expiry: u64,
}

impl Identity {
    /// The blocks may have any order. The certificate is the one that has the key.
    pub(super) fn read(file: &Path) -> Result<Identity, TlsError> {
        let pem = Pem::read(file)?;
        let key = pem
            .all::<PrivateKeyDer<'static>>()
            .map(|all| all.into_iter().next());
        let is_locked =
            ["BEGIN ENCRYPTED PRIVATE KEY", "4,ENCRYPTED"].map(|it| pem.text.contains(it));
        if is_locked.contains(&true) && !matches!(key, Ok(Some(_))) {
            return Err(pem.refused("the private key has a passphrase: put the output of `openssl pkey -in KEY` in its place"));
        }
        let mut rest = pem.certificates()?;
        let key = key?.ok_or_else(|| TlsError::NoKey(file.to_owned()))?;
        let signer = provider().key_provider.load_private_key(key.clone_key());
        let signer = signer.map_err(|_| pem.refused("the private key is of a kind that isn't supported: use RSA with 2,048 to 4,096 bits, P-256, P-384 or Ed25519"))?;
        let has_key = |it: &CertificateDer<'static>| {
            CertifiedKey::new(vec![it.clone()], signer.clone())
                .keys_match()
                .is_ok()
        };
        let Some(own) = rest.iter().position(has_key) else {
            return Err(
                match rest
                    .iter()
                    .any(|it| Certificate::parse(it).is_some_and(|it| it.is_version_1))
                {
                    true => pem.refused(format!("the certificate {VERSION_1}")),
                    false => pem.refused("the private key doesn't match the certificate"),
                },
            );
        };
        let mut chain = vec![rest.remove(own)];
        while let Some(issuer) = rest
            .iter()
            .position(|it| has_issued(it, &chain[chain.len() - 1]))
        {
            chain.push(rest.remove(issuer));
        }
        chain.append(&mut rest);
        let expiry = Certificate::parse(&chain[0]).map_or(0, |it| it.expiry);
        if let Ok(time) = (SystemTime::UNIX_EPOCH + Duration::from_secs(expiry)).elapsed() {
            let (file, hours) = (file.display(), time.as_secs() / 3600);
            tracing::warn!(
                "the certificate in {file} expired {hours} hours ago, so those who verify it refuse the connection: renew it"
            );
        }
        if pem.text.contains("BEGIN X509 CRL") {
            tracing::warn!(
                "the revocation list in {} has no effect there: put it into the file with the authorities",
                file.display()
            );
        }
        Ok(Identity { chain, key, expiry })
    }
}

fn has_issued(issuer: &[u8], certificate: &[u8]) -> bool {
    let both = Certificate::parse(issuer).zip(Certificate::parse(certificate));
    both.is_some_and(|(issuer, certificate)| issuer.subject == certificate.issuer)
}

/// The certificates in a file of authorities, and those that its lists revoke.
pub(super) struct Authorities {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) roots: RootCertStore,
    pub(super) revoked: Revoked,
}

impl Authorities {
    pub(super) fn read(file: &Path) -> Result<Authorities, TlsError> {
        let (pem, mut revoked) = (Pem::read(file)?, Revoked::default());
        let mut issuers = Vec::new();
        for list in pem.all::<CertificateRevocationListDer<'static>>()? {
            let added = revoked.add(&list);
            issuers.push(
                added.ok_or_else(|| pem.refused("a revocation list is damaged: copy it again"))?,
            );
        }
        // DER's tags for a number and an identifier.
        if pem.text.contains('\x02') && pem.text.contains('\x06') {
            return Err(pem.refused("it has binary data. Convert a revocation list by `openssl crl -inform DER`, and append that text"));
        }
        let (mut certificates, mut roots) = (pem.certificates()?, RootCertStore::empty());
        for issuer in issuers {
            // The issuer of an authority may revoke it without being in the file.
            let mut known = certificates
                .iter()
                .filter_map(|bytes| Certificate::parse(bytes));
            if !known.any(|known| known.subject == issuer || known.issuer == issuer) {
                return Err(pem.refused(format!(
                    "the revocation list of {issuer} matches no authority: add that authority's certificate, or remove the list"
                )));
            }
        }
        let is_root = |it: &&CertificateDer<'_>| has_issued(it, it);
        revoked.roots = certificates
            .iter()
            .filter(is_root)
            .map(|it| it.to_vec())
            .collect();
        revoked.has_all = certificates.iter().all(|it| revoked.has(it));
        if revoked.has_all {
            tracing::error!(
                "every authority in {} is revoked, so nobody can connect",
                file.display()
            );
        } else {
            certificates.retain(|certificate| !revoked.has(certificate));
        }
        for certificate in &certificates {
            (roots.add(certificate.clone())).map_err(|error| pem.refused(error))?;
        }
        Ok(Authorities {
            certificates,
            roots,
            revoked,
        })
    }
}
