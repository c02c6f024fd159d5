//! The CAs in a Secret, and the part of the handshake that asks a client for its certificate.
//!
//! rustls rejects X.509 version 1, which `openssl x509 -req` wrote by default before OpenSSL 3.2. nginx accepts it, so
//! such client certificates are checked here.

use crate::certificates::provider;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

/// Trusted CAs and their revocation lists.
#[derive(Debug)]
pub struct Authority {
    pub roots: Arc<RootCertStore>,
    pub revocations: Vec<CertificateRevocationListDer<'static>>,
    certificates: Vec<CertificateDer<'static>>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl Authority {
    /// Reads the values of `ca.crt` and `ca.crl`. The error describes what is wrong with them.
    pub fn read(bundle: Option<&[u8]>, revocations: Option<&[u8]>) -> Result<Self, String> {
        let certificates: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(bundle.ok_or("it has no ca.crt")?).collect();
        let certificates = certificates.map_err(|error| format!("ca.crt is not valid PEM: {error}"))?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| format!("ca.crt has an invalid certificate: {error}"))?;
        }
        let lists: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(revocations.unwrap_or_default()).collect();
        let lists =
            lists.ok().filter(|lists| lists.is_empty() == revocations.is_none()).ok_or("ca.crl is not valid PEM")?;
        let roots = Arc::new(roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), Arc::new(provider()))
            .with_crls(lists.clone())
            .enforce_revocation_expiration()
            .build()
            .map_err(|error| format!("ca.crt or ca.crl cannot be used: {error}"))?;
        Ok(Self { roots, revocations: lists, certificates, verifier })
    }

    pub fn accepts_client(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> bool {
        let Some((leaf, intermediates)) = chain.split_first() else { return false };
        let Some(leaf) = version_1(leaf) else {
            return self.verifier.verify_client_cert(leaf, intermediates, now).is_ok();
        };
        let now = i64::try_from(now.as_secs()).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
        let is_current =
            |certificate: &X509Certificate<'_>| now.is_some_and(|now| certificate.validity().is_valid_at(now));
        let mut issuers = self.certificates.iter().filter_map(|issuer| parse_x509_certificate(issuer).ok());
        // Only the simplest case: issued directly, with no revocation list to consult.
        self.revocations.is_empty()
            && is_current(&leaf)
            && issuers.any(|(_, issuer)| {
                issuer.subject() == leaf.issuer()
                    && is_current(&issuer)
                    && leaf.verify_signature(Some(issuer.public_key())).is_ok()
            })
    }
}

fn version_1(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    parse_x509_certificate(certificate)
        .ok()
        .map(|(_, parsed)| parsed)
        .filter(|parsed| parsed.version() == X509Version::V1)
}

/// Asks for a certificate, and accepts any whose key the client has.
#[derive(Debug)]
pub struct CertificateRequest {
    /// The CAs that a client should choose its certificate by.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl CertificateRequest {
    pub fn new<'a>(authorities: impl Iterator<Item = &'a Arc<Authority>>) -> Self {
        let hints = authorities.flat_map(|authority| authority.roots.subjects()).collect();
        Self { hints, algorithms: provider().signature_verification_algorithms }
    }
}

impl ClientCertVerifier for CertificateRequest {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(old) = version_1(certificate) else {
            return crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms);
        };
        let key = &old.public_key().subject_public_key.data;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
        let is_valid = algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok());
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match version_1(certificate) {
            Some(old) => crypto::verify_tls13_signature_with_raw_key(
                message,
                &old.public_key().raw.into(),
                signed,
                &self.algorithms,
            ),
            None => crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
