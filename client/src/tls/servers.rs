//! Verifies server certificates against a CA bundle, or accepts any.

use super::{algorithms, check_time, parse, signature};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use x509_parser::public_key::PublicKey;

/// The shortest RSA modulus that ring verifies.
const SHORTEST_MODULUS_BYTES: usize = 256;
/// The size of an uncompressed point on P-521, which ring lacks.
const P521_POINT_BYTES: usize = 133;

/// Decides whether a client trusts a server.
#[derive(Debug)]
pub struct ServerVerifier(Option<Bundle>);

#[derive(Debug)]
struct Bundle {
    certificates: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

impl ServerVerifier {
    /// Accepts any certificate. The peer is anonymous, so its certificate must not be used after the handshake.
    pub fn insecure() -> Self {
        Self(None)
    }

    /// Accepts a chain that ends in `roots`, and a certificate that is itself one of `certificates`, as with
    /// self-signed webhooks.
    pub fn trusting(
        certificates: Vec<CertificateDer<'static>>,
        roots: RootCertStore,
    ) -> Result<Self, VerifierBuilderError> {
        let provider = Arc::new(ring::default_provider());
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
        Ok(Self(Some(Bundle { certificates, chains })))
    }

    /// Where any certificate is accepted, the signature authenticates nobody. So one that Go can verify and ring
    /// cannot is no reason to fail.
    fn skips(&self, certificate: &CertificateDer<'_>, scheme: SignatureScheme) -> bool {
        let has_unsupported_key = || {
            parse(certificate).is_ok_and(|certificate| match certificate.public_key().parsed() {
                Ok(PublicKey::RSA(key)) => key.modulus.len() < SHORTEST_MODULUS_BYTES,
                Ok(PublicKey::EC(point)) => point.data().len() == P521_POINT_BYTES,
                _ => false,
            })
        };
        self.0.is_none() && (scheme == SignatureScheme::ECDSA_NISTP521_SHA512 || has_unsupported_key())
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        revocation: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(bundle) = &self.0 else { return Ok(ServerCertVerified::assertion()) };
        if !bundle.certificates.contains(certificate) {
            return bundle.chains.verify_server_cert(certificate, intermediates, name, revocation, now);
        }
        check_time(&parse(certificate)?, now)?;
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.skips(certificate, signed.scheme) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => signature::tls12(message, certificate, signed, &algorithms()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.skips(certificate, signed.scheme) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => signature::tls13(message, certificate, signed, &algorithms()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = algorithms().supported_schemes();
        schemes.extend(self.0.is_none().then_some(SignatureScheme::ECDSA_NISTP521_SHA512));
        schemes
    }
}
