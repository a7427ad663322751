//! The certificate of a new group's Redis port.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result};
use electrode::Config;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use super::{CERTIFICATE, PUBLIC, TLS, keep_or_create};
use crate::keygen::create;

/// Writes a self-signed certificate for all replicas' hosts beside `file`, unless there is one. It doesn't expire, since
/// clients trust it directly. Returns the lines that report what was done.
pub(super) fn provide(file: &Path, config: &Config) -> Result<String> {
    let (private, public) = (file.with_file_name(TLS), file.with_file_name(CERTIFICATE));
    let hosts = BTreeSet::from_iter(config.replicas.iter().map(|replica| &*replica.host));
    let mut wrote_public = String::new();
    let report = keep_or_create(&private, || {
        let names = &hosts | &BTreeSet::from(["localhost", "127.0.0.1"]);
        let mut parameters =
            rcgen::CertificateParams::new(Vec::from_iter(names.into_iter().map(String::from)))?;
        parameters
            .distinguished_name
            .push(rcgen::DnType::CommonName, "electrode");
        parameters.is_ca = rcgen::IsCa::ExplicitNoCa;
        let key = rcgen::KeyPair::generate()?;
        let certificate = parameters.self_signed(&key)?.pem();
        create(&public, &certificate, PUBLIC)?;
        wrote_public = format!("wrote {}\n", public.display());
        Ok(certificate + &key.serialize_pem())
    })?;
    let shown = private.display();
    let unnamed =
        unnamed(&private, hosts).with_context(|| format!("the certificate in {shown}"))?;
    if !unnamed.is_empty() {
        eprintln!(
            "warning: the certificate in {shown} doesn't name {}, so clients will refuse it there. For a new one, delete \
             it, {CERTIFICATE} and {}, and repeat this command",
            unnamed.join(" or "),
            file.display()
        );
    }
    Ok(report + &wrote_public)
}

/// The hosts that no certificate in this file names.
fn unnamed<'a>(file: &Path, hosts: BTreeSet<&'a str>) -> Result<Vec<&'a str>> {
    let all: Vec<_> = CertificateDer::pem_file_iter(file)?.collect::<Result<_, _>>()?;
    let all = Vec::from_iter(all.iter().flat_map(ParsedCertificate::try_from));
    let is_named = |host: &str| {
        let name = ServerName::try_from(host);
        name.is_ok_and(|name| all.iter().any(|one| verify_server_name(one, &name).is_ok()))
    };
    Ok(hosts.into_iter().filter(|host| !is_named(host)).collect())
}
