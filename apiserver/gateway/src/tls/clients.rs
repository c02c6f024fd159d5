//! Verifies client certificates.
//!
//! As in Kubernetes, the handshake accepts any certificate or none, and verification follows it. A client with an
//! expired certificate then gets a 401 that it can show to its user, instead of a TLS error.

use super::{TlsError, read_certificates};
use kubus_client::certificate::{REVOKED_FILE, Revocations, key_id};
use kubus_http::tls::{CertificateRequest, ClientCa};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The result of verifying a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientCertificate {
    /// The client presented no certificate.
    Nothing,
    /// The certificate was rejected for this reason.
    Refused(String),
    /// The certificate is valid.
    Subject {
        /// The common name, which is the user name.
        name: String,
        /// The organizations, which are the user's groups.
        groups: Vec<String>,
        /// Expiry as Unix time. A connection may outlive its certificate.
        not_after_s: i64,
    },
}

/// Verifies client certificates against the cluster CA.
#[derive(Debug)]
pub struct ClientVerifier {
    ca: ClientCa,
    pub(crate) request: CertificateRequest,
    /// The revocation list, read for each check.
    revoked: PathBuf,
}

impl ClientVerifier {
    /// Trusts the CA certificates in the file `authority`. Signatures are verified with ring, whatever the provider.
    pub fn new(authority: &Path, _provider: Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let (certificates, mut roots) = (read_certificates(authority)?, RootCertStore::empty());
        for certificate in &certificates {
            roots.add(certificate.clone())?;
        }
        let request = CertificateRequest::optional(roots.subjects());
        let ca = ClientCa::new(certificates, Arc::new(roots), &[])?;
        Ok(Self { ca, request, revoked: authority.with_file_name(REVOKED_FILE) })
    }

    /// Verifies the certificate chain of a completed handshake.
    pub fn verify(&self, shown: Option<&[CertificateDer<'_>]>) -> ClientCertificate {
        let Some((own, above)) = shown.and_then(<[_]>::split_first) else { return ClientCertificate::Nothing };
        if let Err(error) = self.ca.check(own, above, UnixTime::now()) {
            return ClientCertificate::Refused(error.to_string());
        }
        self.check_again(own).map_or_else(ClientCertificate::Refused, |certificate| subject(&certificate))
    }

    /// Checks what can change after a chain was verified: its first certificate's expiry and revocation.
    pub(crate) fn check_again<'a>(&self, own: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, String> {
        let (_, certificate) = X509Certificate::from_der(own).map_err(|error| error.to_string())?;
        if certificate.validity().not_after.timestamp() < jiff::Timestamp::now().as_second() {
            return Err("it has expired".to_owned());
        }
        let revocations = Revocations::read(&self.revoked).map_err(|error| error.to_string())?;
        if revocations.text().is_empty() || !revocations.contains(&key_id(&certificate)) {
            return Ok(certificate);
        }
        Err("it is revoked".to_owned())
    }
}

fn subject(certificate: &X509Certificate<'_>) -> ClientCertificate {
    let subject = certificate.subject();
    let name = subject.iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default().to_owned();
    if name.is_empty() {
        return ClientCertificate::Refused("its subject has no common name".to_owned());
    }
    let groups = subject.iter_organization().filter_map(|group| group.as_str().ok()).map(str::to_owned).collect();
    ClientCertificate::Subject { name, groups, not_after_s: certificate.validity().not_after.timestamp() }
}
