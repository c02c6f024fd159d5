//! How a Gateway's listener terminates TLS: its certificates, and those that it requires of clients.

use crate::authority::Authority;
use crate::certificates::has_name;
use kubus_client::internal::tls::CertificateRequest;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;

#[derive(Debug)]
pub struct Termination {
    pub certificates: Vec<Arc<CertifiedKey>>,
    pub clients: Option<ClientValidation>,
}

impl Termination {
    /// The first certificate that has the server name, or else the first.
    pub fn certificate(&self, name: &str) -> Option<&Arc<CertifiedKey>> {
        let all = &self.certificates;
        all.iter().find(|one| all.len() == 1 || has_name(one, name)).or(all.first())
    }
}

/// Equal ones can share a port and a hostname.
impl PartialEq for Termination {
    fn eq(&self, other: &Self) -> bool {
        self.certificates.iter().map(|one| &one.cert).eq(other.certificates.iter().map(|one| &one.cert))
            && self.clients == other.clients
    }
}

/// The CAs of a listener's clients.
#[derive(Debug)]
pub struct ClientValidation {
    pub authorities: Vec<Arc<Authority>>,
    /// False if the backends decide about clients without a valid certificate.
    pub is_required: bool,
}

impl PartialEq for ClientValidation {
    fn eq(&self, other: &Self) -> bool {
        self.is_required == other.is_required
            && self.authorities.iter().map(Arc::as_ptr).eq(other.authorities.iter().map(Arc::as_ptr))
    }
}

/// Fails the handshake of a client without a certificate from one of the CAs.
#[derive(Debug)]
pub struct RequiredCertificate {
    pub request: CertificateRequest,
    pub authorities: Vec<Arc<Authority>>,
}

impl ClientCertVerifier for RequiredCertificate {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.request.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain: Vec<_> = [leaf].into_iter().chain(intermediates).map(|one| CertificateDer::from(&**one)).collect();
        let is_valid = self.authorities.iter().any(|authority| authority.accepts_client(&chain, now));
        is_valid.then(ClientCertVerified::assertion).ok_or(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.request.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.request.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.request.supported_verify_schemes()
    }
}
