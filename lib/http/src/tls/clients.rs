//! Verifies client certificates in two steps. The handshake proves that the client has the key, and the chain is
//! checked afterwards, so that a refusal is an HTTP response rather than a TLS alert.

use super::{algorithms, check_time, has_issued, parse, signature, verifying_provider};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use x509_parser::x509::X509Version;

/// The CAs that issue client certificates.
#[derive(Debug)]
pub struct ClientCa {
    certificates: Vec<CertificateDer<'static>>,
    chains: Arc<dyn ClientCertVerifier>,
    has_revocations: bool,
}

impl ClientCa {
    /// Trusts `certificates`, of which `roots` was made.
    pub fn new(
        certificates: Vec<CertificateDer<'static>>,
        roots: Arc<RootCertStore>,
        revocations: &[CertificateRevocationListDer<'static>],
    ) -> Result<Self, VerifierBuilderError> {
        let chains = WebPkiClientVerifier::builder_with_provider(roots, verifying_provider())
            .with_crls(revocations.iter().cloned())
            .enforce_revocation_expiration()
            .build()?;
        Ok(Self { certificates, chains, has_revocations: !revocations.is_empty() })
    }

    /// Checks the chain of a completed handshake. A version 1 certificate must be issued directly by one of the CAs,
    /// and is refused if there is a revocation list.
    pub fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let version_1 = parse(leaf).ok().filter(|leaf| leaf.version() == X509Version::V1 && !self.has_revocations);
        let Some(leaf) = version_1 else { return self.chains.verify_client_cert(leaf, intermediates, now).map(drop) };
        check_time(&leaf, now)?;
        let mut issuers = self.certificates.iter().filter_map(|issuer| parse(issuer).ok());
        let is_trusted = issuers.any(|issuer| check_time(&issuer, now).is_ok() && has_issued(&issuer, &leaf));
        if is_trusted { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

/// Asks a client for its certificate.
#[derive(Clone, Debug)]
pub struct CertificateRequest {
    /// The CAs that a client should choose its certificate by.
    hints: Vec<DistinguishedName>,
    required_issuers: Option<Vec<Arc<ClientCa>>>,
}

impl CertificateRequest {
    /// Accepts no certificate, or any whose key the client has.
    pub fn optional(hints: Vec<DistinguishedName>) -> Self {
        Self { hints, required_issuers: None }
    }

    /// Fails the handshake of a client without a certificate from one of `issuers`.
    pub fn required(hints: Vec<DistinguishedName>, issuers: Vec<Arc<ClientCa>>) -> Self {
        Self { hints, required_issuers: Some(issuers) }
    }
}

impl ClientCertVerifier for CertificateRequest {
    fn client_auth_mandatory(&self) -> bool {
        self.required_issuers.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Some(issuers) = &self.required_issuers else { return Ok(ClientCertVerified::assertion()) };
        let is_valid = issuers.iter().any(|issuer| issuer.check(leaf, intermediates, now).is_ok());
        is_valid.then(ClientCertVerified::assertion).ok_or(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::tls12(message, certificate, signed, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::tls13(message, certificate, signed, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
